//! Runs long computations on a dedicated thread, for synchronous callers inside the runtime.

use std::panic::resume_unwind;
use std::sync::{Arc, LazyLock};
use std::{io, thread};

use tokio::runtime::{Handle, RuntimeFlavor};

use super::{OFFLOADED_MAX, STACK_BYTES, Shares};

/// The slots of the running calls of [`offload`], by user.
static RUNNING: LazyLock<Arc<Shares<Arc<str>>>> = LazyLock::new(|| Shares::new(OFFLOADED_MAX));

/// Runs work on a low-priority thread and blocks until it ends. Meanwhile another thread takes
/// over the tasks of the calling worker. Outside a multi-threaded runtime the work runs inline.
///
/// Fails without running it if the user has no free slot or no thread can be started.
pub fn offload<T: Send>(user: &Arc<str>, work: impl FnOnce() -> T + Send) -> io::Result<T> {
    let runtime = Handle::try_current();
    if !runtime.is_ok_and(|runtime| runtime.runtime_flavor() == RuntimeFlavor::MultiThread) {
        return Ok(work());
    }
    let too_many = || io::Error::other("too many long calculations run at once");
    let _running = RUNNING.take(user).ok_or_else(too_many)?;
    tokio::task::block_in_place(|| {
        thread::scope(|scope| {
            let thread = thread::Builder::new()
                .name("long-work".to_owned())
                .stack_size(STACK_BYTES)
                .spawn_scoped(scope, || {
                    crate::platform::lower_priority(None);
                    work()
                })?;
            Ok(thread.join().unwrap_or_else(|panic| resume_unwind(panic)))
        })
    })
}
