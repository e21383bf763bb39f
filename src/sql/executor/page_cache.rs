//! Keeps SQLite's page caches within one budget, and spares them a pass over all their pages at
//! most commits.
//!
//! To sort the pages of a B-tree that it balances, SQLite gives one of them a very high number for
//! a moment. The cache remembers that as its highest, and the next commit then searches all of it
//! for pages beyond the end of the file. This wrapper knows that there are none.
//!
//! Source of the interface: <https://sqlite.org/c3ref/pcache_methods2.html>.

#![allow(unsafe_code, reason = "implements SQLite's page cache")]

use std::ffi::{c_int, c_uint};
use std::sync::OnceLock;

use rusqlite::ffi::{self, sqlite3_pcache, sqlite3_pcache_methods2, sqlite3_pcache_page};

use crate::cache_budget::{CacheBudget, CacheShare};

/// The offset of the page whose number SQLite borrows, since no file has data in it.
const LOCK_BYTE: c_uint = 1 << 30;

/// The methods of SQLite's own cache.
struct Inner(sqlite3_pcache_methods2);

// SAFETY: the only pointer that is not a function is `pArg`, which SQLite's cache leaves null.
unsafe impl Send for Inner {}
// SAFETY: as above.
unsafe impl Sync for Inner {}

static INNER: OnceLock<Inner> = OnceLock::new();

pub(crate) static BUDGET: CacheBudget = CacheBudget::new(usize::MAX);

/// The cache of one connection to one file, which only one thread uses at a time.
struct Cache {
    inner: *mut sqlite3_pcache,
    borrowed_key: c_uint,
    /// Whether a page has `borrowed_key` now.
    is_borrowed: bool,
    /// No other page has a higher number.
    highest_key: c_uint,
    /// The size of a page with its header.
    page_bytes: usize,
    share: CacheShare<'static>,
}

impl Cache {
    /// Gives SQLite's cache the size of the share. It frees the unused pages beyond that.
    fn resize(&mut self) {
        let pages = c_int::try_from(self.share.bytes() / self.page_bytes).unwrap_or(c_int::MAX);
        // SAFETY: the inner cache lives as long as this one.
        unsafe { inner(|methods| methods.xCachesize)(self.inner, pages) }
    }
}

/// Wraps the page cache, and returns SQLite's result code. Must precede the first use of SQLite.
pub(crate) fn install() -> c_int {
    // SAFETY: the struct consists of integers and nullable pointers. SQLite fills or copies it
    // during each call, and returns an error if it is in use.
    unsafe {
        let mut inner: sqlite3_pcache_methods2 = std::mem::zeroed();
        let code = ffi::sqlite3_config(ffi::SQLITE_CONFIG_GETPCACHE2, &raw mut inner);
        if code != ffi::SQLITE_OK || INNER.set(Inner(inner)).is_err() {
            return code;
        }
        let wrapped = sqlite3_pcache_methods2 {
            xCreate: Some(create),
            xCachesize: Some(set_size),
            xPagecount: Some(count),
            xFetch: Some(fetch),
            xUnpin: Some(unpin),
            xRekey: Some(rekey),
            xTruncate: Some(truncate),
            xDestroy: Some(destroy),
            xShrink: Some(shrink),
            ..inner
        };
        ffi::sqlite3_config(ffi::SQLITE_CONFIG_PCACHE2, &raw const wrapped)
    }
}

fn inner<F>(method: impl FnOnce(&sqlite3_pcache_methods2) -> Option<F>) -> F {
    let found = INNER.get().and_then(|methods| method(&methods.0));
    found.expect("SQLite's cache has all methods, and they are stored before they are wrapped")
}

/// # Safety
/// `cache` comes from [`create`], has not been destroyed, and has no other reference.
unsafe fn own<'a>(cache: *mut sqlite3_pcache) -> &'a mut Cache {
    // SAFETY: the caller promises that this is a live `Cache` without another reference.
    unsafe { &mut *cache.cast() }
}

unsafe extern "C" fn create(page: c_int, extra: c_int, purgeable: c_int) -> *mut sqlite3_pcache {
    // SAFETY: these are SQLite's arguments, unchanged.
    let created = unsafe { inner(|methods| methods.xCreate)(page, extra, purgeable) };
    if created.is_null() {
        return created;
    }
    let cache = Box::new(Cache {
        inner: created,
        borrowed_key: LOCK_BYTE / page.unsigned_abs().max(1) + 1,
        is_borrowed: false,
        highest_key: 0,
        page_bytes: (page + extra).unsigned_abs().max(1) as usize,
        share: CacheShare::new(&BUDGET, 0),
    });
    Box::into_raw(cache).cast()
}

unsafe extern "C" fn fetch(
    cache: *mut sqlite3_pcache,
    key: c_uint,
    creates: c_int,
) -> *mut sqlite3_pcache_page {
    // SAFETY: SQLite passes a live cache from `create`, and uses it on one thread at a time.
    let cache = unsafe { own(cache) };
    // SQLite asks for a number without creating a page before it borrows that.
    if creates != 0 {
        cache.highest_key = cache.highest_key.max(key);
        // SAFETY: the inner cache lives as long as this one.
        let pages = || unsafe { inner(|methods| methods.xPagecount)(cache.inner) }.unsigned_abs();
        if cache.share.adjust(|| pages() as usize * cache.page_bytes) {
            cache.resize();
        }
    }
    // SAFETY: the inner cache is live, and gets SQLite's arguments unchanged.
    unsafe { inner(|methods| methods.xFetch)(cache.inner, key, creates) }
}

unsafe extern "C" fn rekey(
    cache: *mut sqlite3_pcache,
    page: *mut sqlite3_pcache_page,
    old: c_uint,
    new: c_uint,
) {
    // SAFETY: SQLite passes a live cache from `create`, and uses it on one thread at a time.
    let cache = unsafe { own(cache) };
    cache.is_borrowed &= old != cache.borrowed_key;
    if new == cache.borrowed_key {
        cache.is_borrowed = true;
    } else {
        cache.highest_key = cache.highest_key.max(new);
    }
    // SAFETY: the inner cache is live, and the page is one that it has returned.
    unsafe { inner(|methods| methods.xRekey)(cache.inner, page, old, new) }
}

/// Removes the pages from the number `limit` on.
unsafe extern "C" fn truncate(cache: *mut sqlite3_pcache, limit: c_uint) {
    // SAFETY: SQLite passes a live cache from `create`, and uses it on one thread at a time.
    let cache = unsafe { own(cache) };
    if cache.is_borrowed || limit <= cache.highest_key {
        cache.highest_key = cache.highest_key.min(limit.saturating_sub(1));
        // SAFETY: the inner cache is live, and gets SQLite's argument unchanged.
        unsafe { inner(|methods| methods.xTruncate)(cache.inner, limit) }
    }
}

unsafe extern "C" fn unpin(
    cache: *mut sqlite3_pcache,
    page: *mut sqlite3_pcache_page,
    ends: c_int,
) {
    // SAFETY: SQLite passes a live cache from `create`, and a page that its inner cache returned.
    unsafe { inner(|methods| methods.xUnpin)(own(cache).inner, page, ends) }
}

unsafe extern "C" fn set_size(cache: *mut sqlite3_pcache, pages: c_int) {
    // SAFETY: SQLite passes a live cache from `create`, and uses it on one thread at a time.
    let cache = unsafe { own(cache) };
    cache
        .share
        .want(pages.unsigned_abs() as usize * cache.page_bytes);
    cache.resize();
}

unsafe extern "C" fn count(cache: *mut sqlite3_pcache) -> c_int {
    // SAFETY: SQLite passes a live cache from `create`, and uses it on one thread at a time.
    unsafe { inner(|methods| methods.xPagecount)(own(cache).inner) }
}

unsafe extern "C" fn shrink(cache: *mut sqlite3_pcache) {
    // SAFETY: SQLite passes a live cache from `create`, and uses it on one thread at a time.
    unsafe { inner(|methods| methods.xShrink)(own(cache).inner) }
}

unsafe extern "C" fn destroy(cache: *mut sqlite3_pcache) {
    // SAFETY: `create` made this pointer from a box, and SQLite never uses it again.
    unsafe { inner(|methods| methods.xDestroy)(Box::from_raw(cache.cast::<Cache>()).inner) }
}
