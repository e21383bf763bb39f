//! Divides a fixed amount of memory among the page caches of a process.
//!
//! A full cache grows while it has less than is still free, and one that has more gives some back
//! when it is next used. So busy caches approach equal shares, without a lock between them.

use std::sync::atomic::{AtomicUsize, Ordering};

/// The size that a cache may have outside the budget. It covers SQLite's default.
const OWN_BYTES: usize = 2 << 20;

/// The amount by which a cache grows or shrinks at a time.
const STEP_BYTES: usize = 512 << 10;

/// The memory for all caches.
pub(crate) struct CacheBudget {
    limit: AtomicUsize,
    taken: AtomicUsize,
    /// The sum of all [`Allowance`]s.
    allowed: AtomicUsize,
}

impl CacheBudget {
    pub(crate) const fn new(bytes: usize) -> CacheBudget {
        CacheBudget {
            limit: AtomicUsize::new(bytes),
            taken: AtomicUsize::new(0),
            allowed: AtomicUsize::new(0),
        }
    }

    pub(crate) fn set_limit(&self, bytes: usize) {
        self.limit.store(bytes, Ordering::Relaxed);
    }

    /// Allows one cache to want this unusual size, unless such caches would want over half the budget.
    /// A process without a limit, such as an agent, allows none.
    pub(crate) fn allow(&self, bytes: usize) -> Option<Allowance<'_>> {
        let total = self.allowed.fetch_add(bytes, Ordering::Relaxed) + bytes;
        let allowance = Allowance(self, bytes);
        let limit = self.limit.load(Ordering::Relaxed);
        (limit < usize::MAX && total <= limit / 2).then_some(allowance)
    }

    fn free(&self) -> usize {
        let limit = self.limit.load(Ordering::Relaxed);
        limit.saturating_sub(self.taken.load(Ordering::Relaxed))
    }
}

/// The permission for a large cache, until it is dropped.
pub(crate) struct Allowance<'a>(&'a CacheBudget, usize);

impl Drop for Allowance<'_> {
    fn drop(&mut self) {
        self.0.allowed.fetch_sub(self.1, Ordering::Relaxed);
    }
}

/// The part of a budget that one cache has, until it is dropped.
pub(crate) struct CacheShare<'a> {
    budget: &'a CacheBudget,
    wanted: usize,
    taken: usize,
}

impl<'a> CacheShare<'a> {
    /// The share of a cache that would like to grow to `wanted` bytes.
    pub(crate) fn new(budget: &'a CacheBudget, wanted: usize) -> CacheShare<'a> {
        CacheShare {
            budget,
            wanted,
            taken: 0,
        }
    }

    /// Changes the size that the cache would like to have. A smaller one starts anew.
    pub(crate) fn want(&mut self, bytes: usize) {
        if bytes < self.wanted {
            *self = CacheShare::new(self.budget, bytes);
        } else {
            self.wanted = bytes;
        }
    }

    /// The size that the cache may have now.
    pub(crate) fn bytes(&self) -> usize {
        self.wanted.min(OWN_BYTES + self.taken)
    }

    /// Grows or shrinks by a step, given the bytes in the cache. Returns whether it did.
    #[inline]
    pub(crate) fn adjust(&mut self, used: impl FnOnce() -> usize) -> bool {
        if self.wanted <= OWN_BYTES {
            return false;
        }
        let free = self.budget.free();
        let size = self.bytes();
        if self.taken > free.saturating_add(STEP_BYTES) {
            self.taken -= STEP_BYTES;
            self.budget.taken.fetch_sub(STEP_BYTES, Ordering::Relaxed);
            return true;
        }
        // SQLite starts to write out changed pages when they fill nine tenths of a cache.
        let grows = size < self.wanted && self.taken + STEP_BYTES <= free && used() >= size / 8 * 7;
        if grows {
            self.taken += STEP_BYTES;
            self.budget.taken.fetch_add(STEP_BYTES, Ordering::Relaxed);
        }
        grows
    }
}

impl Drop for CacheShare<'_> {
    fn drop(&mut self) {
        if self.taken > 0 {
            self.budget.taken.fetch_sub(self.taken, Ordering::Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: usize = 1 << 20;

    /// Uses full caches in turn until none changes, and returns their sizes in MiB.
    fn settle(shares: &mut [CacheShare]) -> Vec<usize> {
        for _ in 0..1000 {
            let changes = shares.iter_mut().map(|share| share.adjust(|| usize::MAX));
            if changes.filter(|has_changed| *has_changed).count() == 0 {
                return shares.iter().map(|share| share.bytes() / MIB).collect();
            }
        }
        panic!("the sizes swing");
    }

    #[test]
    fn large_caches_leave_half_the_budget() {
        let budget = CacheBudget::new(40 * MIB);
        let first = budget.allow(15 * MIB);
        assert!(first.is_some() && budget.allow(15 * MIB).is_none());
        drop(first);
        assert!(budget.allow(15 * MIB).is_some());
    }

    #[test]
    fn a_cache_grows_only_when_full_and_to_what_it_wants() {
        let budget = CacheBudget::new(usize::MAX);
        let mut shares = [MIB, 64 * MIB].map(|bytes| CacheShare::new(&budget, bytes));
        assert!(!shares[1].adjust(|| MIB));
        assert_eq!(settle(&mut shares), [1, 64]);
    }

    #[test]
    fn busy_caches_share_the_budget_and_return_it() {
        let budget = CacheBudget::new(40 * MIB);
        let share = || CacheShare::new(&budget, 64 * MIB);
        let mut shares = vec![share()];
        assert_eq!(settle(&mut shares), [22]);
        shares.extend([share(), share()]);
        assert!(
            settle(&mut shares)
                .iter()
                .all(|size| size.abs_diff(12) <= 1)
        );
        shares.resize_with(200, share);
        settle(&mut shares);
        assert!(shares.iter().map(|share| share.taken).sum::<usize>() <= 40 * MIB);
        shares.clear();
        assert_eq!(budget.free(), 40 * MIB);
    }
}
