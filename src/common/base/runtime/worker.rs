//! A thread that processes a queue in batches: each call receives all jobs that
//! have arrived since the last one. In a simulation it is a task.

use std::sync::mpsc;
use std::thread::JoinHandle;
use std::time::Duration;

use parking_lot::Mutex;

use super::{Runtime, Task};

/// The maximum number of jobs in one call.
const JOBS_PER_CALL: usize = 1024;

/// What a worker waits for after a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Next {
    /// The next job.
    Job,
    /// The next job, but at most this long; then it is called without jobs.
    JobOrTimeout(Duration),
}

/// A handle to the queue. When it is dropped, the worker finishes the queued
/// jobs and ends.
pub struct Worker<J> {
    queue: Mutex<JobQueue<J>>,
}

enum JobQueue<J> {
    Thread(mpsc::Sender<J>, JoinHandle<()>),
    Inline(tokio::sync::mpsc::UnboundedSender<J>, Task<()>),
    Closed,
}

impl<J: Send + 'static> Worker<J> {
    pub(super) fn thread<F>(stack_bytes: usize, name: &str, run: F) -> std::io::Result<Worker<J>>
    where
        F: FnMut(Vec<J>) -> Next + Send + 'static,
    {
        let (sender, receiver) = mpsc::channel();
        let thread = std::thread::Builder::new()
            .name(name.to_owned())
            .stack_size(stack_bytes)
            .spawn(move || work(&receiver, run))?;
        Ok(Worker {
            queue: Mutex::new(JobQueue::Thread(sender, thread)),
        })
    }

    pub(super) fn inline<F>(runtime: &Runtime, name: &'static str, mut run: F) -> Worker<J>
    where
        F: FnMut(Vec<J>) -> Next + Send + 'static,
    {
        let (sender, mut receiver) = tokio::sync::mpsc::unbounded_channel();
        let clock = runtime.clone();
        let task = runtime.spawn(name, async move {
            let mut next = Next::Job;
            loop {
                let mut jobs = Vec::new();
                let receive = receiver.recv_many(&mut jobs, JOBS_PER_CALL);
                let received = match next {
                    Next::Job => Ok(receive.await),
                    Next::JobOrTimeout(wait) => clock.timeout(wait, receive).await,
                };
                if received == Ok(0) {
                    return;
                }
                #[cfg(debug_assertions)]
                if let Some(time) = super::scheduler::Pid::current().delay_of(name) {
                    clock.sleep(time).await;
                }
                next = run(jobs);
            }
        });
        Worker {
            queue: Mutex::new(JobQueue::Inline(sender, task)),
        }
    }

    /// Queues a job; returns it if the worker has ended.
    pub fn send(&self, job: J) -> Result<(), J> {
        match &*self.queue.lock() {
            JobQueue::Thread(sender, _) => sender.send(job).map_err(|error| error.0),
            JobQueue::Inline(sender, _) => sender.send(job).map_err(|error| error.0),
            JobQueue::Closed => Err(job),
        }
    }

    /// The CPU time that the worker's thread has used; `None` if it has
    /// no thread. It does not include waiting, such as for a disk.
    pub fn busy_time(&self) -> Option<Duration> {
        match &*self.queue.lock() {
            JobQueue::Thread(_, thread) => crate::platform::cpu_time(thread),
            JobQueue::Inline(..) | JobQueue::Closed => None,
        }
    }

    /// Stops accepting jobs and waits until the queued ones are done.
    pub async fn close(&self, runtime: &Runtime) {
        let queue = std::mem::replace(&mut *self.queue.lock(), JobQueue::Closed);
        match queue {
            JobQueue::Thread(sender, thread) => {
                drop(sender);
                let joined = runtime.blocking(move || thread.join()).await;
                if joined.is_err() {
                    tracing::error!("a worker thread panicked");
                }
            }
            JobQueue::Inline(sender, task) => {
                drop(sender);
                let _ = task.await;
            }
            JobQueue::Closed => {}
        }
    }
}

fn work<J>(receiver: &mpsc::Receiver<J>, mut run: impl FnMut(Vec<J>) -> Next) {
    let mut next = Next::Job;
    loop {
        let first = match next {
            Next::Job => receiver
                .recv()
                .map_err(|_| mpsc::RecvTimeoutError::Disconnected),
            Next::JobOrTimeout(wait) => receiver.recv_timeout(wait),
        };
        let mut jobs = Vec::new();
        match first {
            Ok(job) => jobs.push(job),
            Err(mpsc::RecvTimeoutError::Timeout) => {}
            Err(mpsc::RecvTimeoutError::Disconnected) => return,
        }
        jobs.extend(receiver.try_iter().take(JOBS_PER_CALL - jobs.len()));
        next = run(jobs);
    }
}
