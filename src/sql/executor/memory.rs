//! Makes SQLite use this program's allocator, which counts the memory. If a
//! statement uses too much, further allocations fail; SQLite then ends it with
//! `SQLITE_NOMEM`, and other statements are not affected.

#![allow(unsafe_code, reason = "implements SQLite's allocator")]

use std::alloc::{Layout, alloc, dealloc, realloc};
use std::cell::Cell;
use std::ffi::{c_int, c_void};
use std::sync::OnceLock;

use pyql_base::limits::{NodeLimits, scope};
use rusqlite::ffi::{self, sqlite3_mem_methods};

/// The number of bytes before each allocation, which store its size.
const HEAD: usize = size_of::<usize>();

/// The page caches may use the memory of the process divided by this number.
const PAGE_CACHES_PART: usize = 4;

thread_local! {
    static MAY_REFUSE: Cell<bool> = const { Cell::new(true) };
}

/// Makes SQLite allocate through this program, and wraps its page cache. Must be called before SQLite is
/// first used; later it has no effect.
pub fn install() {
    static INSTALLED: OnceLock<()> = OnceLock::new();
    INSTALLED.get_or_init(|| {
        let methods = sqlite3_mem_methods {
            xMalloc: Some(allocate),
            xFree: Some(free),
            xRealloc: Some(reallocate),
            xSize: Some(size),
            xRoundup: Some(round_up),
            xInit: Some(begin),
            xShutdown: Some(end),
            pAppData: std::ptr::null_mut(),
        };
        // SAFETY: SQLite copies the methods, and returns an error if it has
        // already allocated memory.
        let codes = unsafe {
            [
                ffi::sqlite3_config(ffi::SQLITE_CONFIG_MALLOC, &raw const methods),
                // SQLite's own statistics use a lock that all threads share.
                ffi::sqlite3_config(ffi::SQLITE_CONFIG_MEMSTATUS, 0 as c_int),
                super::page_cache::install(),
            ]
        };
        if codes != [ffi::SQLITE_OK; 3] {
            tracing::warn!(?codes, "SQLite's memory is not counted");
        }
    });
}

/// Limits what the page caches of this process take together to a part of its memory.
pub fn limit_page_caches(limits: &NodeLimits) {
    super::page_cache::BUDGET.set_limit(limits.process_bytes / PAGE_CACHES_PART);
}

/// Runs work in which no allocation may fail: in a virtual table, rusqlite would end the process.
/// Its allocations still count, so the statement ends soon afterwards.
pub fn without_refusals<T>(step: impl FnOnce() -> T) -> T {
    let before = MAY_REFUSE.replace(false);
    let result = step();
    MAY_REFUSE.set(before);
    result
}

fn may_allocate(bytes: usize) -> bool {
    scope::may_allocate(bytes) || !MAY_REFUSE.get()
}

fn layout(size: usize) -> Option<Layout> {
    Layout::from_size_align(size.checked_add(HEAD)?, HEAD).ok()
}

// SAFETY of all functions below: SQLite passes only pointers that it got from
// `allocate` or `reallocate` and has not freed. The size is stored before each
// of them.

unsafe extern "C" fn allocate(wanted: c_int) -> *mut c_void {
    let wanted = usize::try_from(wanted).unwrap_or(0);
    let layout = match layout(wanted) {
        Some(layout) if may_allocate(wanted) => layout,
        _ => return std::ptr::null_mut(),
    };
    // SAFETY: the layout is never empty and includes the size field.
    unsafe { with_head(alloc(layout), wanted) }
}

unsafe extern "C" fn free(allocated: *mut c_void) {
    if allocated.is_null() {
        return;
    }
    // SAFETY: see above.
    unsafe {
        let start = allocated.cast::<u8>().sub(HEAD);
        if let Some(layout) = layout(start.cast::<usize>().read()) {
            dealloc(start, layout);
        }
    }
}

unsafe extern "C" fn reallocate(allocated: *mut c_void, wanted: c_int) -> *mut c_void {
    let wanted = usize::try_from(wanted).unwrap_or(0);
    // SAFETY: see above.
    unsafe {
        let start = allocated.cast::<u8>().sub(HEAD);
        let now = start.cast::<usize>().read();
        let (Some(old), Some(new)) = (layout(now), layout(wanted)) else {
            return std::ptr::null_mut();
        };
        if !may_allocate(wanted.saturating_sub(now)) {
            return std::ptr::null_mut();
        }
        with_head(realloc(start, old, new.size()), wanted)
    }
}

/// Writes the size field and returns the address after it.
unsafe fn with_head(start: *mut u8, size: usize) -> *mut c_void {
    if start.is_null() {
        return std::ptr::null_mut();
    }
    // SAFETY: the allocation is aligned for the size field and longer than it.
    unsafe {
        start.cast::<usize>().write(size);
        start.add(HEAD).cast()
    }
}

unsafe extern "C" fn size(allocated: *mut c_void) -> c_int {
    if allocated.is_null() {
        return 0;
    }
    // SAFETY: see above.
    let size = unsafe { allocated.cast::<u8>().sub(HEAD).cast::<usize>().read() };
    size as c_int
}

unsafe extern "C" fn round_up(wanted: c_int) -> c_int {
    wanted.saturating_add(7) & !7
}

unsafe extern "C" fn begin(_: *mut c_void) -> c_int {
    ffi::SQLITE_OK
}

unsafe extern "C" fn end(_: *mut c_void) {}
