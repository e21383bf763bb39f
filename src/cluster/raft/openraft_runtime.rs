//! Implements openraft's runtime on top of [`Runtime`], which the simulation replaces.

use std::future::{Future, Ready, ready};
use std::ops::{Add, AddAssign, Sub, SubAssign};
use std::time::Duration;

use futures::future::Either;
use openraft::{AsyncRuntime, OptionalSend};
use openraft_rt_tokio::{TokioMpsc, TokioMutex, TokioOneshot, TokioWatch};
use pyql_base::runtime::{Elapsed, Instant, Runtime, Sleep, Timeout};

/// Shorter pauses are skipped. openraft pauses for a microsecond between two completed appends,
/// which a timer would round up to a millisecond or two.
const SLEEP_MIN: Duration = Duration::from_micros(10);

/// Forwards all calls to the [`Runtime`] of the thread.
#[derive(Debug)]
pub(super) struct RaftRuntime;

impl AsyncRuntime for RaftRuntime {
    type JoinError = tokio::task::JoinError;
    type JoinHandle<T: OptionalSend + 'static> = tokio::task::JoinHandle<T>;
    type Sleep = Either<Ready<()>, Sleep>;
    type Instant = RaftInstant;
    type TimeoutError = Elapsed;
    type Timeout<R, T: Future<Output = R> + OptionalSend> = Timeout<T>;
    type ThreadLocalRng = ShortestTimeout;
    type Mpsc = TokioMpsc;
    type Watch = TokioWatch;
    type Oneshot = TokioOneshot;
    type Mutex<T: OptionalSend + 'static> = TokioMutex<T>;

    fn new(_threads: usize) -> RaftRuntime {
        RaftRuntime
    }

    fn block_on<F: Future<Output = T>, T>(&mut self, future: F) -> T {
        let output = Runtime::current().block_on(future);
        output.expect("only tests start a runtime through openraft")
    }

    #[allow(clippy::disallowed_methods)] // openraft owns its tasks, which end with it
    fn spawn<T>(future: T) -> Self::JoinHandle<T::Output>
    where
        T: Future + OptionalSend + 'static,
        T::Output: OptionalSend + 'static,
    {
        #[cfg(debug_assertions)]
        let future = pyql_base::runtime::scheduler::scheduled("openraft", Box::pin(future));
        tokio::spawn(future)
    }

    fn sleep(duration: Duration) -> Self::Sleep {
        if duration < SLEEP_MIN {
            return Either::Left(ready(()));
        }
        Either::Right(Runtime::current().sleep(duration))
    }

    fn sleep_until(deadline: RaftInstant) -> Self::Sleep {
        Self::sleep(deadline.0.since(Instant::current()))
    }

    fn timeout<R, F: Future<Output = R> + OptionalSend>(limit: Duration, future: F) -> Timeout<F> {
        Runtime::current().timeout(limit, future)
    }

    fn timeout_at<R, F: Future<Output = R> + OptionalSend>(
        deadline: RaftInstant,
        future: F,
    ) -> Timeout<F> {
        Runtime::current().timeout_at(deadline.0, future)
    }

    fn is_panic(join_error: &Self::JoinError) -> bool {
        join_error.is_panic()
    }

    fn thread_rng() -> ShortestTimeout {
        ShortestTimeout
    }
}

/// The runtime's clock, with the operators that openraft requires.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct RaftInstant(Instant);

impl openraft::Instant for RaftInstant {
    fn now() -> RaftInstant {
        RaftInstant(Instant::current())
    }

    fn checked_add(&self, duration: Duration) -> Option<RaftInstant> {
        Some(*self + duration).filter(|later| *later - *self == duration)
    }

    fn checked_sub(&self, duration: Duration) -> Option<RaftInstant> {
        Some(*self - duration).filter(|earlier| *self - *earlier == duration)
    }
}

impl Add<Duration> for RaftInstant {
    type Output = RaftInstant;
    fn add(self, duration: Duration) -> RaftInstant {
        RaftInstant(self.0 + duration)
    }
}

impl AddAssign<Duration> for RaftInstant {
    fn add_assign(&mut self, duration: Duration) {
        self.0 += duration;
    }
}

impl Sub<Duration> for RaftInstant {
    type Output = RaftInstant;
    fn sub(self, duration: Duration) -> RaftInstant {
        RaftInstant(self.0 - duration)
    }
}

impl SubAssign<Duration> for RaftInstant {
    fn sub_assign(&mut self, duration: Duration) {
        self.0 -= duration;
    }
}

impl Sub for RaftInstant {
    type Output = Duration;
    fn sub(self, earlier: RaftInstant) -> Duration {
        self.0.since(earlier.0)
    }
}

/// Takes the place of random numbers, from which openraft draws only its election timeout. It must
/// get the minimum, because the maximum is endless; see [`super::start::raft_config`].
pub(super) struct ShortestTimeout;

impl rand_core::TryRng for ShortestTimeout {
    type Error = !;

    fn try_next_u32(&mut self) -> Result<u32, !> {
        Ok(0)
    }

    fn try_next_u64(&mut self) -> Result<u64, !> {
        Ok(0)
    }

    fn try_fill_bytes(&mut self, bytes: &mut [u8]) -> Result<(), !> {
        bytes.fill(0);
        Ok(())
    }
}
