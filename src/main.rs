//! The `pyql` program.

use std::ffi::{c_int, c_long};

use pyql_base::limits::memory::{Counting, set_purge};

/// Values are often created on one thread and dropped on another, for which the
/// C library's allocator is slow. The allocator also counts what it hands out,
/// since statements have a memory limit.
#[global_allocator]
static ALLOCATOR: Counting<mimalloc::MiMalloc> = Counting(mimalloc::MiMalloc);

/// `mi_option_purge_delay` of `mimalloc.h`, which the crate does not name.
const PURGE_DELAY: c_int = 15;

/// The time after which freed memory returns to the system. Until then no limit counts it, and with
/// the default of a second, that of several large statements adds up.
const PURGE_DELAY_MILLIS: c_long = 100;

unsafe extern "C" {
    fn mi_option_set_default(option: c_int, value: c_long);
    safe fn mi_collect(force: bool);
}

fn main() -> std::process::ExitCode {
    // SAFETY: no other thread runs yet that could read the option.
    unsafe { mi_option_set_default(PURGE_DELAY, PURGE_DELAY_MILLIS) };
    set_purge(|| mi_collect(true));
    pyql::run()
}
