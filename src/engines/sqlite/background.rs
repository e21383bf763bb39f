//! Runs work on a replica's file that must not slow down reads and writes, such
//! as hashing tables and copying. It runs at low priority and pauses between
//! chunks.

use std::sync::Arc;
use std::time::{Duration, Instant};

use pyql_base::runtime::Runtime;
use pyql_engine::StorageError;
use pyql_executor::slow::SlowThreads;
use tokio::sync::oneshot;

/// Runs jobs on threads with low priority. In a simulation, jobs run on the
/// calling thread.
#[derive(Clone)]
pub struct Background(Option<Arc<SlowThreads>>);

impl Background {
    /// Starts a pool of its own, unless the runtime is simulated.
    pub fn on(runtime: &Runtime) -> Background {
        Background((!runtime.is_simulated()).then(|| Arc::new(SlowThreads::throttled())))
    }

    /// Runs a blocking job, and waits for its result.
    pub async fn run<T: Send + 'static>(
        &self,
        job: impl FnOnce() -> Result<T, StorageError> + Send + 'static,
    ) -> Result<T, StorageError> {
        let Some(threads) = &self.0 else {
            return job();
        };
        let (sender, done) = oneshot::channel();
        let job = Box::new(move |_: &_| {
            let _ = sender.send(job());
        });
        let queued = threads.run(&Arc::from("background"), Box::new(|| false), job);
        let refused = || StorageError::failed("too much work in the background");
        queued.map_err(|_| refused())?;
        done.await
            .map_err(|_| StorageError::failed("work in the background broke off"))?
    }
}

/// Adds pauses between pieces of work, so that it takes only a share of the
/// time.
pub struct Throttle {
    /// The length of the pause as a multiple of the time worked.
    pause_factor: f64,
    began: Instant,
}

/// The maximum length of a pause. Longer ones would not help, because the other
/// load changes quickly.
const PAUSE_MAX: Duration = Duration::from_millis(250);

impl Throttle {
    /// For work that may use this share of one thread.
    pub fn of_share(share: f64) -> Throttle {
        Throttle {
            pause_factor: (1.0 - share) / share,
            began: Instant::now(),
        }
    }

    /// Pauses after a piece of work.
    pub fn throttle(&mut self) {
        let worked = self.began.elapsed();
        std::thread::sleep(worked.mul_f64(self.pause_factor).min(PAUSE_MAX));
        self.began = Instant::now();
    }
}
