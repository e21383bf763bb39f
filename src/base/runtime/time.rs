//! Points in time and timers, with the same types for the real and the
//! simulated clock.

use std::fmt;
use std::future::Future;
use std::ops::{Add, AddAssign, Sub, SubAssign};
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};
use std::time::Duration;

use super::Runtime;
use super::simulated::{Simulation, TimerKey};

/// The value of the clock at the start of the process, so that a time-out can
/// be subtracted from an early time without reaching zero.
const BEFORE_START: Duration = Duration::from_secs(86_400);

/// A point in time on the monotonic clock of this process; meaningless in other
/// processes.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Instant(Duration);

impl Instant {
    /// The current time of this thread's runtime; see [`Runtime::current`].
    pub fn current() -> Instant {
        Runtime::current().now()
    }

    pub(super) fn since_start(elapsed: Duration) -> Instant {
        Instant(BEFORE_START + elapsed)
    }

    /// The time since the start of the clock.
    pub fn elapsed_since_start(self) -> Duration {
        self.0.saturating_sub(BEFORE_START)
    }

    /// The time since `earlier`; zero if `earlier` is later.
    pub fn since(self, earlier: Instant) -> Duration {
        self.0.saturating_sub(earlier.0)
    }
}

impl fmt::Debug for Instant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}", self.elapsed_since_start())
    }
}

impl Add<Duration> for Instant {
    type Output = Instant;
    fn add(self, duration: Duration) -> Instant {
        Instant(self.0.saturating_add(duration))
    }
}

impl AddAssign<Duration> for Instant {
    fn add_assign(&mut self, duration: Duration) {
        *self = *self + duration;
    }
}

impl Sub<Duration> for Instant {
    type Output = Instant;
    fn sub(self, duration: Duration) -> Instant {
        Instant(self.0.saturating_sub(duration))
    }
}

impl SubAssign<Duration> for Instant {
    fn sub_assign(&mut self, duration: Duration) {
        *self = *self - duration;
    }
}

impl Sub<Instant> for Instant {
    type Output = Duration;
    fn sub(self, earlier: Instant) -> Duration {
        self.since(earlier)
    }
}

pub(super) fn real_now() -> Instant {
    static START: OnceLock<Duration> = OnceLock::new();
    let start = *START.get_or_init(since_boot);
    Instant::since_start(since_boot().saturating_sub(start))
}

/// Reads a clock that goes on while the machine sleeps, so that no lease outlasts a sleep.
fn since_boot() -> Duration {
    #[cfg(target_os = "linux")]
    const CLOCK: libc::clockid_t = libc::CLOCK_BOOTTIME;
    #[cfg(not(target_os = "linux"))]
    const CLOCK: libc::clockid_t = libc::CLOCK_MONOTONIC;
    let mut time = libc::timespec {
        tv_sec: 0,
        tv_nsec: 0,
    };
    // SAFETY: the pointer is valid for writes.
    let result = unsafe { libc::clock_gettime(CLOCK, &raw mut time) };
    assert_eq!(result, 0, "the system has a monotonic clock");
    Duration::new(time.tv_sec as u64, time.tv_nsec as u32)
}

/// A future that completes at its deadline.
pub struct Sleep(Timer);

enum Timer {
    Real(Pin<Box<tokio::time::Sleep>>),
    Simulated {
        simulation: Arc<Simulation>,
        deadline: Instant,
        key: Option<TimerKey>,
    },
}

impl Sleep {
    pub(super) fn real(deadline: Instant) -> Sleep {
        let left = deadline.since(real_now());
        Sleep(Timer::Real(Box::pin(tokio::time::sleep(left))))
    }

    pub(super) fn simulated(simulation: Arc<Simulation>, deadline: Instant) -> Sleep {
        Sleep(Timer::Simulated {
            simulation,
            deadline,
            key: None,
        })
    }
}

impl Future for Sleep {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        match &mut self.0 {
            Timer::Real(sleep) => sleep.as_mut().poll(context),
            Timer::Simulated {
                simulation,
                deadline,
                key,
            } => simulation.poll_timer(*deadline, key, context),
        }
    }
}

impl Drop for Sleep {
    fn drop(&mut self) {
        if let Timer::Simulated {
            simulation,
            key: Some(key),
            ..
        } = &self.0
        {
            simulation.forget_timer(*key);
        }
    }
}

/// The error of a future that exceeded its time limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Elapsed;

impl fmt::Display for Elapsed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the time limit has passed")
    }
}

impl std::error::Error for Elapsed {}

/// A future with a time limit. The future is polled before the timer.
pub struct Timeout<F> {
    sleep: Sleep,
    future: Pin<Box<F>>,
}

impl<F: Future> Timeout<F> {
    pub(super) fn new(sleep: Sleep, future: F) -> Timeout<F> {
        Timeout {
            sleep,
            future: Box::pin(future),
        }
    }
}

impl<F: Future> Future for Timeout<F> {
    type Output = Result<F::Output, Elapsed>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        if let Poll::Ready(output) = self.future.as_mut().poll(context) {
            return Poll::Ready(Ok(output));
        }
        Pin::new(&mut self.sleep)
            .poll(context)
            .map(|()| Err(Elapsed))
    }
}

/// A periodic timer.
pub struct Interval {
    runtime: Runtime,
    period: Duration,
    next: Instant,
}

impl Interval {
    pub(super) fn new(runtime: Runtime, period: Duration) -> Interval {
        let next = runtime.now() + period;
        Interval {
            runtime,
            period,
            next,
        }
    }

    /// Waits for the next tick. Safe to cancel.
    pub async fn tick(&mut self) {
        self.runtime.sleep_until(self.next).await;
        let now = self.runtime.now();
        self.next += self.period;
        if self.next < now {
            self.next = now + self.period;
        }
    }
}
