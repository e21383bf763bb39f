//! Long work on a thread of its own, asked for where nothing can be awaited.

use std::panic::resume_unwind;
use std::sync::{Arc, LazyLock};
use std::{io, thread};

use tokio::runtime::{Handle, RuntimeFlavor};

use super::{APART_MAX, STACK_BYTES, Shares};

/// Ten steps down: work that takes long gives way to work that does not.
const NICENESS: i32 = 10;

/// The running calls, by the users for whom they work.
static RUNNING: LazyLock<Arc<Shares<Arc<str>>>> = LazyLock::new(|| Shares::new(APART_MAX));

/// Runs work on a thread of low priority and waits for it, while another
/// thread takes over the tasks of the runtime's worker that calls. Fails, with
/// nothing done, when the user has too many already or no thread can be started.
/// Outside a runtime with several workers the work runs where it is called.
pub fn apart<T: Send>(user: &Arc<str>, work: impl FnOnce() -> T + Send) -> io::Result<T> {
    let runtime = Handle::try_current();
    if !runtime.is_ok_and(|it| it.runtime_flavor() == RuntimeFlavor::MultiThread) {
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
                    lower_priority();
                    work()
                })?;
            Ok(thread.join().unwrap_or_else(|panic| resume_unwind(panic)))
        })
    })
}

/// Lets other threads go first. On Linux a priority belongs to a thread;
/// elsewhere it stays as it is.
pub fn lower_priority() {
    #[cfg(target_os = "linux")]
    // SAFETY: no memory is passed; failure leaves the priority as it is.
    unsafe {
        let thread = libc::syscall(libc::SYS_gettid) as libc::id_t;
        libc::setpriority(libc::PRIO_PROCESS, thread, NICENESS);
    }
}
