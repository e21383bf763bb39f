//! Counts the bytes that this process and each of its threads have allocated.
//!
//! The count of a thread is exact. The count of the process lags behind by at
//! most [`UNREPORTED_MAX`] for each thread, so that most allocations do not
//! change a shared counter.

#![allow(unsafe_code, reason = "implements an allocator")]

use std::alloc::{GlobalAlloc, Layout};
use std::cell::Cell;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicIsize, Ordering};
use std::thread::{self, Thread};
use std::time::Duration;

use super::attribution;

/// The number of bytes by which a thread's count may differ from what it has
/// added to the count of the process.
const UNREPORTED_MAX: usize = 256 << 10;

/// The sum of the bytes that all threads have reported.
static PROCESS_BYTES: AtomicIsize = AtomicIsize::new(0);

/// The value of [`PROCESS_BYTES`] above which [`WAITING`] is woken.
static WAKE_ABOVE: AtomicIsize = AtomicIsize::new(isize::MAX);
static WAITING: OnceLock<Thread> = OnceLock::new();

static PURGE: OnceLock<fn()> = OnceLock::new();

/// A statement checks its limits whenever it has allocated this much, however little work it has
/// counted meanwhile.
pub(super) const CHECK_EVERY_BYTES: isize = 16 << 20;

thread_local! {
    /// The units of work that are left until the thread checks the limits of its statement.
    pub(super) static UNITS: Cell<usize> = const { Cell::new(usize::MAX) };
    /// The value of [`THREAD_BYTES`] above which that check is due at once.
    pub(super) static CHECK_ABOVE: Cell<isize> = const { Cell::new(isize::MAX) };
    /// Bytes allocated minus bytes freed by this thread. Negative for a thread
    /// that frees memory that other threads have allocated.
    static THREAD_BYTES: Cell<isize> = const { Cell::new(0) };
    /// The part of [`THREAD_BYTES`] that is included in [`PROCESS_BYTES`].
    static REPORTED_BYTES: Cell<isize> = const { Cell::new(0) };
    /// By how much these may differ: not at all, unless [`LAST_REPORT`] is still to come.
    static ALLOWANCE: Cell<usize> = const { Cell::new(0) };
    static LAST_REPORT: LastReport = const { LastReport };
}

/// Reports when its thread ends. Otherwise the count of the process would drift with each thread.
struct LastReport;

impl Drop for LastReport {
    fn drop(&mut self) {
        report();
    }
}

/// An allocator that counts the bytes allocated by the allocator that it wraps.
pub struct Counting<A>(pub A);

// SAFETY: every call is passed to the wrapped allocator with the same
// arguments, and counting neither allocates nor panics.
unsafe impl<A: GlobalAlloc> GlobalAlloc for Counting<A> {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        // SAFETY: see above.
        let allocated = unsafe { self.0.alloc(layout) };
        count_allocated(allocated, layout.size());
        allocated
    }

    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        // SAFETY: see above.
        let allocated = unsafe { self.0.alloc_zeroed(layout) };
        count_allocated(allocated, layout.size());
        allocated
    }

    unsafe fn dealloc(&self, allocated: *mut u8, layout: Layout) {
        attribution::freeing(allocated as usize, layout.size());
        // SAFETY: see above.
        unsafe { self.0.dealloc(allocated, layout) };
        count(-(layout.size() as isize));
    }

    unsafe fn realloc(&self, allocated: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        attribution::freeing(allocated as usize, layout.size());
        // SAFETY: see above.
        let moved = unsafe { self.0.realloc(allocated, layout, size) };
        if moved.is_null() {
            attribution::allocated(allocated as usize, layout.size());
        } else {
            attribution::allocated(moved as usize, size);
            count(size as isize - layout.size() as isize);
        }
        moved
    }
}

fn count_allocated(allocated: *mut u8, size: usize) {
    if !allocated.is_null() {
        attribution::allocated(allocated as usize, size);
        count(size as isize);
    }
}

#[inline]
fn count(change: isize) {
    let bytes = THREAD_BYTES.get() + change;
    THREAD_BYTES.set(bytes);
    if (bytes - REPORTED_BYTES.get()).unsigned_abs() > ALLOWANCE.get() {
        report();
    }
}

/// Adds the unreported bytes of this thread to the count of the process.
#[cold]
pub fn report() {
    // The first access registers the destructor. From its start on, an access fails.
    ALLOWANCE.set(LAST_REPORT.try_with(|_| UNREPORTED_MAX).unwrap_or(0));
    let bytes = THREAD_BYTES.get();
    let unreported = bytes - REPORTED_BYTES.replace(bytes);
    let process = PROCESS_BYTES.fetch_add(unreported, Ordering::Relaxed) + unreported;
    if bytes > CHECK_ABOVE.get() {
        CHECK_ABOVE.set(bytes + CHECK_EVERY_BYTES);
        // Zero would mean that the work has already failed.
        UNITS.set(UNITS.get().min(1));
    }
    if process > WAKE_ABOVE.load(Ordering::Relaxed)
        && let Some(waiting) = WAITING.get()
    {
        waiting.unpark();
    }
}

/// Blocks until the process has allocated more than `bytes`, at most for `timeout`. May return
/// early. Only one thread of a process can use this.
pub(super) fn wait_until_above(bytes: usize, timeout: Duration) {
    WAITING.get_or_init(thread::current);
    WAKE_ABOVE.store(bytes as isize, Ordering::Relaxed);
    if of_process() <= bytes {
        thread::park_timeout(timeout);
    }
    WAKE_ABOVE.store(isize::MAX, Ordering::Relaxed);
}

/// Sets the function that makes the allocator return its free memory to the system.
pub fn set_purge(purge: fn()) {
    PURGE.get_or_init(|| purge);
}

pub(super) fn purge() {
    if let Some(purge) = PURGE.get() {
        purge();
    }
}

/// Bytes that this thread has allocated minus those that it has freed.
pub fn of_thread() -> isize {
    THREAD_BYTES.get()
}

/// Bytes that the process has allocated and not freed. Zero if the program does
/// not use [`Counting`] as its allocator.
pub fn of_process() -> usize {
    usize::try_from(PROCESS_BYTES.load(Ordering::Relaxed)).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use std::alloc::System;

    use super::*;

    #[test]
    fn what_is_allocated_and_freed_is_counted() {
        let allocator = Counting(System);
        let layout = Layout::from_size_align(1 << 20, 8).expect("a valid layout");
        let larger = Layout::from_size_align(3 << 20, 8).expect("a valid layout");
        let before = of_thread();
        // SAFETY: the memory is freed with the layout that it has.
        unsafe {
            let allocated = allocator.alloc(layout);
            assert_eq!(of_thread() - before, 1 << 20);
            assert!(
                of_process() >= 1 << 20,
                "a large change is reported at once"
            );
            let allocated = allocator.realloc(allocated, layout, larger.size());
            assert_eq!(of_thread() - before, 3 << 20);
            allocator.dealloc(allocated, larger);
        }
        assert_eq!(of_thread(), before);
    }

    #[test]
    fn a_thread_reports_when_it_ends() {
        static UNREPORTED: AtomicIsize = AtomicIsize::new(1);
        struct Witness;
        impl Drop for Witness {
            fn drop(&mut self) {
                count(7);
                UNREPORTED.store(of_thread() - REPORTED_BYTES.get(), Ordering::Relaxed);
            }
        }
        thread_local!(static WITNESS: Witness = const { Witness });
        let thread = std::thread::spawn(|| {
            // Destructors run in the reverse order of the first uses.
            WITNESS.with(|_| ());
            count(100);
            count(100);
        });
        thread.join().expect("it ends");
        assert_eq!(UNREPORTED.load(Ordering::Relaxed), 0);
    }
}
