//! Tasks with owners: dropping a handle aborts its task; a set waits for its
//! tasks at shutdown.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::task::{AbortHandle, JoinError, JoinHandle, JoinSet};
use tokio_util::sync::CancellationToken;

use super::Runtime;

/// A running task. Dropping it aborts the task; awaiting it returns the result,
/// or an error if the task panicked.
pub struct Task<T> {
    name: &'static str,
    handle: JoinHandle<T>,
}

impl<T: Send + 'static> Task<T> {
    #[allow(clippy::disallowed_methods)] // the one place that spawns
    pub(super) fn spawn(
        name: &'static str,
        future: impl Future<Output = T> + Send + 'static,
    ) -> Task<T> {
        #[cfg(debug_assertions)]
        let future = super::scheduler::scheduled(name, Box::pin(future));
        Task {
            name,
            handle: tokio::spawn(future),
        }
    }

    pub(super) fn spawn_on(
        threads: &Handle,
        name: &'static str,
        future: impl Future<Output = T> + Send + 'static,
    ) -> Task<T> {
        Task {
            name,
            handle: threads.spawn(future),
        }
    }
}

impl<T: Send + 'static> Task<T> {
    /// Runs the future on a thread of its own. Dropping the task does not end it.
    pub(super) fn spawn_on_thread(
        name: &'static str,
        future: impl Future<Output = T> + Send + 'static,
    ) -> Task<T> {
        let runtime = Handle::current();
        Task {
            name,
            handle: tokio::task::spawn_blocking(move || runtime.block_on(future)),
        }
    }
}

impl<T> Task<T> {
    /// The name that the task was spawned with, for log messages.
    pub fn name(&self) -> &'static str {
        self.name
    }

    /// Cancels the task at its next `await`, without waiting for that.
    pub fn abort(&self) {
        self.handle.abort();
    }
}

impl<T> Future for Task<T> {
    type Output = Result<T, JoinError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        Pin::new(&mut self.handle).poll(context)
    }
}

impl<T> Drop for Task<T> {
    fn drop(&mut self) {
        self.handle.abort();
    }
}

/// The tasks of one owner. They watch the owner's token and end together;
/// dropping the set aborts the tasks that still run.
#[derive(Clone)]
pub struct TaskSet {
    runtime: Runtime,
    token: CancellationToken,
    tasks: Arc<Mutex<JoinSet<()>>>,
}

impl TaskSet {
    /// Creates an empty set, whose tasks will run on this runtime.
    pub fn new(runtime: &Runtime) -> TaskSet {
        TaskSet {
            runtime: runtime.clone(),
            token: CancellationToken::new(),
            tasks: Arc::new(Mutex::new(JoinSet::new())),
        }
    }

    /// The token that is cancelled when the set shuts down. Tasks must stop
    /// waiting when it is.
    pub fn token(&self) -> &CancellationToken {
        &self.token
    }

    /// Adds a task. A panic in it is logged with its name.
    pub fn spawn(
        &self,
        name: &'static str,
        future: impl Future<Output = ()> + Send + 'static,
    ) -> AbortHandle {
        #[cfg(debug_assertions)]
        let future = super::scheduler::scheduled(name, Box::pin(future));
        let mut tasks = self.tasks.lock();
        // Remove finished tasks here, so that the set does not grow.
        while let Some(ended) = tasks.try_join_next() {
            report(ended);
        }
        tasks.spawn(async move {
            let guard = NameOnPanic(name);
            future.await;
            std::mem::forget(guard);
        })
    }

    /// Cancels the token, waits for all tasks, and aborts those that take
    /// longer than `limit`.
    pub async fn shutdown(&self, limit: Duration) {
        self.token.cancel();
        let mut tasks = std::mem::take(&mut *self.tasks.lock());
        let drained = self.runtime.timeout(limit, async {
            while let Some(ended) = tasks.join_next().await {
                report(ended);
            }
        });
        if drained.await.is_err() {
            tracing::info!("tasks did not end in time and are aborted");
            tasks.shutdown().await;
        }
    }
}

fn report(ended: Result<(), JoinError>) {
    if let Err(error) = ended
        && error.is_panic()
    {
        tracing::error!(%error, "a task panicked");
    }
}

/// Logs the name of a task that panics. It is forgotten when the task ends
/// normally.
struct NameOnPanic(&'static str);

impl Drop for NameOnPanic {
    fn drop(&mut self) {
        if std::thread::panicking() {
            tracing::error!(task = self.0, "task panicked");
        }
    }
}
