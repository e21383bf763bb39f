//! A [`Worker`] whose short jobs may run on the thread that sends them.
//!
//! Waking another thread, and being woken by it, takes longer than such a job. But the sender's
//! thread runs other tasks too, so after slow jobs the worker's thread does all for a while.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use parking_lot::Mutex;

use super::{Instant, Next, Runtime, Worker};

/// A job that takes longer than this on the sender's thread is slow.
const BRIEF_MAX: Duration = Duration::from_millis(2);

/// How long senders run no jobs after a slow one, as a multiple of that job's duration.
const PAUSE_FACTOR: u32 = 50;
const PAUSE_MAX: Duration = Duration::from_secs(60);

/// Pauses begin only when they add up to this. A job is also slow if its thread was preempted,
/// which happens now and then on any busy machine.
const PAUSE_FORGIVEN: Duration = Duration::from_millis(2500);

/// Serves jobs `J` with the state `S`, in the order in which they are sent.
pub struct SharedWorker<S, J> {
    runtime: Runtime,
    worker: Worker<J>,
    shared: Arc<WorkerState<S>>,
}

struct WorkerState<S> {
    /// The state, and the time from which senders may use it. `None` after the end or a panic.
    state: Mutex<Option<(S, Instant)>>,
    /// The number of jobs that the worker's thread has yet to begin.
    queued: AtomicUsize,
}

/// Drops the state when the worker's thread ends.
struct StateGuard<S>(Arc<WorkerState<S>>);

impl<S> Drop for StateGuard<S> {
    fn drop(&mut self) {
        self.0.state.lock().take();
    }
}

impl<S: Send + 'static, J: Send + 'static> SharedWorker<S, J> {
    /// Starts a thread like [`Runtime::evaluating_worker`].
    pub fn start(
        runtime: &Runtime,
        name: &'static str,
        state: S,
        mut run: impl FnMut(&mut S, Vec<J>) -> Next + Send + 'static,
    ) -> std::io::Result<SharedWorker<S, J>> {
        let shared = Arc::new(WorkerState {
            state: Mutex::new(Some((state, runtime.now() - PAUSE_FORGIVEN))),
            queued: AtomicUsize::new(0),
        });
        let owner = StateGuard(shared.clone());
        let worker = runtime.evaluating_worker(name, move |jobs: Vec<J>| {
            let StateGuard(shared) = &owner;
            let mut state = shared.state.lock();
            shared.queued.fetch_sub(jobs.len(), Ordering::SeqCst);
            state
                .as_mut()
                .map_or(Next::Job, |(state, _)| run(state, jobs))
        })?;
        Ok(SharedWorker {
            runtime: runtime.clone(),
            worker,
            shared,
        })
    }

    /// Queues a job. It is dropped if the worker has ended.
    pub fn send(&self, job: J) {
        self.shared.queued.fetch_add(1, Ordering::SeqCst);
        drop(self.worker.send(job));
    }

    /// Passes a job to `run` if the worker has nothing to do. Queues it otherwise, or if `run`
    /// returns it. A simulation always queues, so that it tries more orders of events.
    pub fn run_or_send(&self, job: J, run: impl FnOnce(&mut S, J) -> Result<(), J>) {
        if let Err(job) = self.try_run(job, run) {
            self.send(job);
        }
    }

    fn try_run(&self, job: J, run: impl FnOnce(&mut S, J) -> Result<(), J>) -> Result<(), J> {
        let Some(mut locked) = self.shared.state.try_lock() else {
            return Err(job);
        };
        let began = self.runtime.now();
        let is_free =
            self.shared.queued.load(Ordering::SeqCst) == 0 && !self.runtime.is_simulated();
        let Some((state, from)) = locked
            .as_mut()
            .filter(|(_, from)| is_free && *from <= began)
        else {
            return Err(job);
        };
        let Ok(ran) = catch_unwind(AssertUnwindSafe(|| run(state, job))) else {
            // As if the worker's thread had panicked.
            locked.take();
            return Ok(());
        };
        let took = self.runtime.now().since(began);
        if took > BRIEF_MAX {
            *from = after_pause(*from, began, took);
        }
        ran
    }

    /// See [`Worker::busy_time`].
    pub fn busy_time(&self) -> Option<Duration> {
        self.worker.busy_time()
    }

    /// See [`Worker::close`].
    pub async fn close(&self) {
        self.worker.close(&self.runtime).await;
    }
}

/// The time from which senders may run jobs again after a slow one.
fn after_pause(earlier: Instant, began: Instant, took: Duration) -> Instant {
    earlier.max(began - PAUSE_FORGIVEN) + took + PAUSE_MAX.min(took * PAUSE_FACTOR)
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;

    #[test]
    fn rare_slow_jobs_cause_no_pause_and_frequent_ones_get_little_time() {
        let start = Instant::current();
        let took = Duration::from_millis(10);
        let slow_jobs = |every: Duration| {
            let mut from = start - PAUSE_FORGIVEN;
            let mut count = 0;
            for now in (0..1000).map(|number| start + every * number) {
                if from <= now {
                    (from, count) = (after_pause(from, now, took), count + 1);
                }
            }
            count
        };
        assert_eq!(slow_jobs(Duration::from_secs(1)), 1000);
        assert!(slow_jobs(took) < 30);
    }

    #[test]
    fn jobs_keep_their_order_and_a_panic_ends_the_worker() {
        let runtime = Runtime::real();
        let (served, order) = mpsc::channel();
        let serve = |served: &mut mpsc::Sender<u32>, jobs: Vec<u32>| {
            jobs.into_iter().for_each(|job| served.send(job).unwrap());
            Next::Job
        };
        let worker = SharedWorker::start(&runtime, "test", served, serve).unwrap();
        for job in 0..2000 {
            worker.run_or_send(job, |served, job| match job % 7 {
                6 => Err(job),
                _ => served.send(job).map_err(|error| error.0),
            });
        }
        assert!(order.iter().take(2000).eq(0..2000));

        loop {
            worker.run_or_send(0, |_, _| panic!("on purpose"));
            if order.recv().is_err() {
                break;
            }
        }
    }
}
