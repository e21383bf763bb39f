//! The interface to everything that is not deterministic: clock, randomness,
//! tasks, threads and disk.
//!
//! The log, the dispatcher and the replicas use them only through [`Runtime`],
//! so that they can run in a seeded simulation. In a simulation the time is
//! virtual and jumps to the next timer when no task can run, random numbers
//! come from the seed, blocking calls run inline, and everything runs on one
//! thread.
//!
//! Not handled: the simulated disk is a real directory without lost or torn
//! writes, and the simulated network is a part of the tests in
//! `simulation`. `tokio::select!` without `biased` chooses at random,
//! independently of the seed; code that runs in simulations must use `biased`.

mod access;
mod disk;
mod instant;
mod keyed_locks;
mod offload;
mod pause;
#[cfg(debug_assertions)]
mod rule;
mod scaled;
#[cfg(debug_assertions)]
pub mod scheduler;
mod shared_worker;
mod shares;
mod simulated;
mod task;
mod threads;
mod time;
mod worker;

use std::future::Future;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use rand::Rng;

pub use access::Unprotected;
pub use disk::{DirectoryLock, Disk, FileLock, OpenFile, SpaceClaim};
pub use instant::Instant;
pub use keyed_locks::KeyedLocks;
pub use offload::offload;
pub use pause::{idle_pause, shortened_in_tests};
#[cfg(debug_assertions)]
pub use rule::Rule;
pub use scaled::{Scaled, TIMEOUT_SCALE_MAX, set_timeout_scale, timeout_scale};
pub use shared_worker::SharedWorker;
pub use shares::{Share, Shares};
use simulated::{CURRENT, Simulation};
pub use task::{Task, TaskSet};
pub use threads::Threads;
pub use time::{Elapsed, Sleep, Timeout};
pub use worker::{Next, Worker};

/// The maximum number of threads for short blocking calls. Each call of [`offload()`]
/// needs one more.
const BLOCKING_THREADS: usize = 64;

/// How long shutdown waits for blocking calls, such as DNS lookups, which cannot be cancelled.
const BLOCKED_MAX: Duration = Duration::from_secs(2);

/// The maximum number of concurrent calls of [`offload()`]. Each takes two threads.
const OFFLOADED_MAX: usize = 512;

/// The stack size of threads that plan or run statements. Deeply nested
/// statements must reach the limits for nesting before the end of the stack.
/// Only the part in use takes memory.
pub const STACK_BYTES: usize = 64 << 20;

/// The stack size of threads that only read and write files.
const SMALL_STACK_BYTES: usize = 2 << 20;

/// The clock, randomness, threads and disk of a process. Cheap to clone.
#[derive(Clone)]
pub struct Runtime(RuntimeKind);

#[derive(Clone)]
enum RuntimeKind {
    Real,
    Simulated(Arc<Simulation>),
}

impl Runtime {
    /// The clock, randomness, threads and disk of this machine.
    pub fn real() -> Runtime {
        Runtime(RuntimeKind::Real)
    }

    /// A simulation that runs in the same way whenever the seed is the same.
    /// Futures that use it must run in its [`Runtime::block_on`].
    pub fn simulated(seed: u64) -> Runtime {
        Runtime(RuntimeKind::Simulated(Arc::new(Simulation::new(seed))))
    }

    /// The runtime of this thread: the simulation that runs on it, else the real one.
    pub fn current() -> Runtime {
        CURRENT.with_borrow(|current| match current {
            Some(simulation) => Runtime(RuntimeKind::Simulated(simulation.clone())),
            None => Runtime::real(),
        })
    }

    /// Whether time is virtual and randomness comes from a seed.
    pub fn is_simulated(&self) -> bool {
        matches!(self.0, RuntimeKind::Simulated(_))
    }

    /// Runs a future and the tasks that it spawns, on all cores unless
    /// simulated.
    pub fn block_on<F: Future>(&self, future: F) -> std::io::Result<F::Output> {
        match &self.0 {
            RuntimeKind::Real => {
                let runtime = tokio::runtime::Builder::new_multi_thread()
                    .enable_all()
                    .max_blocking_threads(BLOCKING_THREADS + OFFLOADED_MAX)
                    .thread_name("pyql")
                    .thread_stack_size(STACK_BYTES)
                    .build()?;
                let output = runtime.block_on(future);
                runtime.shutdown_timeout(BLOCKED_MAX);
                Ok(output)
            }
            RuntimeKind::Simulated(simulation) => simulated::block_on(simulation, future),
        }
    }

    /// The monotonic clock.
    pub fn now(&self) -> Instant {
        match &self.0 {
            RuntimeKind::Real => instant::real_now(),
            RuntimeKind::Simulated(simulation) => simulation.now(),
        }
    }

    /// The wall clock: microseconds since 1970-01-01 UTC.
    pub fn unix_micros(&self) -> i64 {
        match &self.0 {
            RuntimeKind::Real => match SystemTime::now().duration_since(UNIX_EPOCH) {
                Ok(since) => i64::try_from(since.as_micros()).unwrap_or(i64::MAX),
                Err(_) => 0,
            },
            RuntimeKind::Simulated(simulation) => simulation.unix_micros(),
        }
    }

    /// Waits for a duration, which counts from this call and not from the first poll.
    pub fn sleep(&self, duration: Duration) -> Sleep {
        self.sleep_until(self.now() + duration)
    }

    /// Sleeps for 0.5 to 1.5 intervals, until a multiple of the interval since the start. Periodic
    /// tasks then wake together, and waking a thread costs more than most of them do.
    pub fn tick(&self, interval: Duration) -> Sleep {
        let latest = self.now() + interval * 3 / 2;
        let late = latest.elapsed_since_start().as_nanos() % interval.as_nanos().max(1);
        self.sleep_until(latest - Duration::from_nanos(late as u64))
    }

    /// Waits until the monotonic clock reaches a deadline.
    pub fn sleep_until(&self, deadline: Instant) -> Sleep {
        match &self.0 {
            RuntimeKind::Real => Sleep::real(deadline),
            RuntimeKind::Simulated(simulation) => Sleep::simulated(simulation.clone(), deadline),
        }
    }

    /// Limits the duration of a future; returns [`Elapsed`] if it takes longer.
    pub fn timeout<F: Future>(&self, duration: Duration, future: F) -> Timeout<F> {
        Timeout::new(self.sleep(duration), future)
    }

    /// Like [`Runtime::timeout`], with a deadline instead of a duration.
    pub fn timeout_at<F: Future>(&self, deadline: Instant, future: F) -> Timeout<F> {
        Timeout::new(self.sleep_until(deadline), future)
    }

    /// Ticks every `period`, for the first time after one period. Missed ticks
    /// are skipped.
    pub fn interval(&self, period: Duration) -> Interval {
        Interval::new(self.clone(), period)
    }

    /// A uniformly distributed number. In a simulation it follows from the seed.
    pub fn random_u64(&self) -> u64 {
        match &self.0 {
            RuntimeKind::Real => rand::rng().next_u64(),
            RuntimeKind::Simulated(simulation) => simulation.random(|rng| rng.next_u64()),
        }
    }

    /// Fills a buffer with random bytes that are suitable for keys and salts
    /// (in a simulation, from the seed).
    pub fn random_bytes(&self, bytes: &mut [u8]) {
        match &self.0 {
            RuntimeKind::Real => rand::rng().fill_bytes(bytes),
            RuntimeKind::Simulated(simulation) => simulation.random(|rng| rng.fill_bytes(bytes)),
        }
    }

    /// A random (version 4) uuid.
    pub fn random_uuid(&self) -> uuid::Uuid {
        let mut bytes = [0; 16];
        self.random_bytes(&mut bytes);
        uuid::Builder::from_random_bytes(bytes).into_uuid()
    }

    /// Spawns a task that is aborted when its handle is dropped.
    pub fn spawn<F>(&self, name: &'static str, future: F) -> Task<F::Output>
    where
        F: Future + Send + 'static,
        F::Output: Send + 'static,
    {
        Task::spawn(name, future)
    }

    /// Like [`Runtime::spawn`], for a future that uses the CPU for long at a time.
    /// It runs on a thread of its own and continues if its handle is dropped. On the
    /// async threads, it would keep the process from seeing new messages.
    pub fn spawn_long<F>(&self, name: &'static str, future: F) -> Task<F::Output>
    where
        F: Future + Send + 'static,
        F::Output: Send + 'static,
    {
        match &self.0 {
            RuntimeKind::Simulated(_) => Task::spawn(name, future),
            RuntimeKind::Real => Task::spawn_on_thread(name, future),
        }
    }

    /// Runs a short blocking call outside of the async threads.
    pub async fn blocking<T, F>(&self, call: F) -> T
    where
        F: FnOnce() -> T + Send + 'static,
        T: Send + 'static,
    {
        match &self.0 {
            RuntimeKind::Simulated(_) => call(),
            RuntimeKind::Real => match tokio::task::spawn_blocking(call).await {
                Ok(value) => value,
                Err(error) => std::panic::resume_unwind(error.into_panic()),
            },
        }
    }

    /// Starts a named thread that processes a queue; see [`Worker`].
    pub fn worker<J, F>(&self, name: &'static str, run: F) -> std::io::Result<Worker<J>>
    where
        J: Send + 'static,
        F: FnMut(Vec<J>) -> Next + Send + 'static,
    {
        self.worker_with_stack(SMALL_STACK_BYTES, name, run)
    }

    /// Like [`Runtime::worker`], for a thread that evaluates expressions.
    pub fn evaluating_worker<J, F>(&self, name: &'static str, run: F) -> std::io::Result<Worker<J>>
    where
        J: Send + 'static,
        F: FnMut(Vec<J>) -> Next + Send + 'static,
    {
        self.worker_with_stack(STACK_BYTES, name, run)
    }

    fn worker_with_stack<J, F>(
        &self,
        stack_bytes: usize,
        name: &'static str,
        run: F,
    ) -> std::io::Result<Worker<J>>
    where
        J: Send + 'static,
        F: FnMut(Vec<J>) -> Next + Send + 'static,
    {
        match &self.0 {
            RuntimeKind::Real => Worker::thread(stack_bytes, name, run),
            RuntimeKind::Simulated(_) => Ok(Worker::inline(self, name, run)),
        }
    }

    /// Access to files. A simulation also uses real files.
    pub fn disk(&self) -> Disk {
        Disk::new()
    }
}

impl std::fmt::Debug for Runtime {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self.0 {
            RuntimeKind::Real => "Runtime::Real",
            RuntimeKind::Simulated(_) => "Runtime::Simulated",
        })
    }
}

impl Instant {
    /// The current time of this thread's runtime; see [`Runtime::current`].
    pub fn current() -> Instant {
        Runtime::current().now()
    }
}

/// A periodic timer.
pub struct Interval {
    runtime: Runtime,
    period: Duration,
    next: Instant,
}

impl Interval {
    fn new(runtime: Runtime, period: Duration) -> Interval {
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

#[cfg(test)]
mod tests;
