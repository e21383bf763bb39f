//! The choice of the thread pool that runs a task.
//!
//! Statements may occupy all threads of the main runtime for a moment. The nodes
//! of a group would then take this one for dead, so their calls have threads of
//! their own.

use std::future::Future;
use std::io;
use std::sync::OnceLock;

use tokio::runtime::{Builder, Handle, Runtime};

use super::{STACK_BYTES, Task};

/// The number of threads for the calls of other nodes.
const NODE_THREADS: usize = 2;

/// A handle to a thread pool that runs tasks.
#[derive(Clone)]
pub struct Threads(Handle);

impl Threads {
    /// The thread pool of the calling task.
    pub fn current() -> Threads {
        Threads(Handle::current())
    }

    /// The threads for the log and for the calls of other nodes.
    pub fn of_nodes() -> io::Result<Threads> {
        static THREADS: OnceLock<Runtime> = OnceLock::new();
        if let Some(runtime) = THREADS.get() {
            return Ok(Threads(runtime.handle().clone()));
        }
        let runtime = Builder::new_multi_thread()
            .enable_all()
            .worker_threads(NODE_THREADS)
            .thread_name("pyql-nodes")
            // A call may apply a small delivery, which evaluates expressions.
            .thread_stack_size(STACK_BYTES)
            .build()?;
        let handle = runtime.handle().clone();
        match THREADS.set(runtime) {
            Ok(()) => Ok(Threads(handle)),
            // Another thread was faster. A runtime must not be dropped by a task.
            Err(runtime) => {
                runtime.shutdown_background();
                Threads::of_nodes()
            }
        }
    }

    /// Runs a future, and the tasks that it spawns, on these threads.
    pub fn spawn<F>(&self, name: &'static str, future: F) -> Task<F::Output>
    where
        F: Future + Send + 'static,
        F::Output: Send + 'static,
    {
        Task::spawn_on(&self.0, name, future)
    }
}
