//! The `pyql` program.

#![allow(unsafe_code, reason = "implements the global allocator")]

use std::alloc::{GlobalAlloc, Layout};
use std::ffi::{c_int, c_long, c_void};

use mimalloc::MiMalloc;
use pyql_base::limits::memory::{Counting, set_purge};

/// Values are often created on one thread and dropped on another, for which the
/// C library's allocator is slow. The allocator also counts what it hands out,
/// since statements have a memory limit.
#[global_allocator]
static ALLOCATOR: Counting<Allocator> = Counting(Allocator);

/// `mi_option_purge_delay` of `mimalloc.h`, which the crate does not name.
const PURGE_DELAY: c_int = 15;

/// The time after which freed memory returns to the system. Until then no limit counts it, and with
/// the default of a second, that of several large statements adds up.
const PURGE_DELAY_MILLIS: c_long = 100;

unsafe extern "C" {
    fn mi_option_set_default(option: c_int, value: c_long);
    safe fn mi_collect(force: bool);
    safe fn mi_malloc(size: usize) -> *mut c_void;
}

/// [`MiMalloc`] always asks for an alignment, for which most sizes take a slow path and a larger block.
struct Allocator;

// SAFETY: all blocks are mimalloc's, which aligns each of them to a word.
unsafe impl GlobalAlloc for Allocator {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        if layout.align() <= align_of::<usize>() {
            return mi_malloc(layout.size()).cast();
        }
        // SAFETY: the caller keeps the contract of this same method.
        unsafe { MiMalloc.alloc(layout) }
    }

    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        // SAFETY: the caller keeps the contract of this same method.
        unsafe { MiMalloc.alloc_zeroed(layout) }
    }

    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        // SAFETY: the block is mimalloc's, which frees it however it was allocated.
        unsafe { MiMalloc.dealloc(block, layout) }
    }

    unsafe fn realloc(&self, block: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        // SAFETY: the block is mimalloc's, and has the alignment of `layout`.
        unsafe { MiMalloc.realloc(block, layout, size) }
    }
}

fn main() -> std::process::ExitCode {
    // SAFETY: no other thread runs yet that could read the option.
    unsafe { mi_option_set_default(PURGE_DELAY, PURGE_DELAY_MILLIS) };
    set_purge(|| mi_collect(true));
    pyql::run()
}
