//! The `pyql` program.

use std::ffi::c_long;

use mimalloc::MiMalloc;
use pyql_base::limits::memory::{Counting, set_purge};

/// Values are often created on one thread and dropped on another, for which the
/// C library's allocator is slow. The allocator also counts what it hands out,
/// since statements have a memory limit.
#[global_allocator]
static ALLOCATOR: Counting<MiMalloc> = Counting(MiMalloc);

/// The time after which freed memory returns to the system. Until then no limit counts it, and with
/// the default of a second, that of several large statements adds up.
const PURGE_DELAY_MILLIS: c_long = 100;

fn main() -> std::process::ExitCode {
    mimalloc::option_set(mimalloc::sys::mi_option_purge_delay, PURGE_DELAY_MILLIS);
    set_purge(|| mimalloc::collect(true));
    pyql::run()
}
