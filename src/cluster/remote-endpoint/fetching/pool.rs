//! The row caches of one replica.
//!
//! A cache is locked while rows are fetched into it. Queries normally share the first one. A query
//! that finds it locked by a long fetch goes on to the next, unless it needs the same tables.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use pyql_base::limits::Limits;
use pyql_base::runtime::Runtime;
use pyql_endpoint::ReadError;
use pyql_types::id::{Incarnation, TableId};
use tokio::sync::OwnedMutexGuard;

use super::cache::{RowCacheState, SharedRowCache, Usage};
use super::spec::FetchSpec;

/// The maximum number of caches, and so of long fetches at once. Queries wait for the last one.
const POOL_MAX: usize = 8;

/// The time after which a fetch counts as long.
const LONG_AFTER: Duration = Duration::from_millis(100);

/// The time after which an unused cache is deleted, unless it is the first.
const IDLE_MAX: Duration = Duration::from_secs(60);

pub(super) struct CachePool {
    pub(super) runtime: Runtime,
    pub(super) directory: PathBuf,
    /// The limits of all files of fetched rows.
    pub(super) limits: Arc<Limits>,
    /// Locked while a cache is created.
    caches: tokio::sync::Mutex<Vec<Arc<SharedRowCache>>>,
}

/// A cache whose state one query has locked.
pub(super) struct LockedCache {
    pub(super) cache: Arc<SharedRowCache>,
    pub(super) state: OwnedMutexGuard<RowCacheState>,
}

impl Drop for LockedCache {
    fn drop(&mut self) {
        self.cache.usage.lock().whole = None;
    }
}

impl CachePool {
    pub(super) fn new(runtime: Runtime, directory: PathBuf, limits: Arc<Limits>) -> CachePool {
        CachePool {
            runtime,
            directory,
            limits,
            caches: tokio::sync::Mutex::default(),
        }
    }

    /// Creates a cache without tables, which is not in the pool.
    pub(super) async fn create(
        &self,
        incarnation: Incarnation,
    ) -> Result<Arc<SharedRowCache>, ReadError> {
        let directory = self.directory.clone();
        let cache = SharedRowCache::create(incarnation, directory, &self.limits, &self.runtime);
        cache.await.map(Arc::new)
    }

    /// The first cache, if that can be told without waiting.
    pub(super) fn first(&self) -> Option<Arc<SharedRowCache>> {
        self.caches.try_lock().ok()?.first().cloned()
    }

    /// Returns the cache with this number, or a new one without tables.
    pub(super) async fn get(
        &self,
        number: usize,
        incarnation: Incarnation,
    ) -> Result<Arc<SharedRowCache>, ReadError> {
        let mut caches = self.caches.lock().await;
        caches.retain(|cache| cache.incarnation == incarnation);
        let now = self.runtime.now();
        let is_idle = |cache: &Arc<SharedRowCache>| {
            let usage = cache.usage.lock();
            usage.whole.is_none() && now >= usage.since + IDLE_MAX
        };
        while caches.len() > number + 1 && caches.last().is_some_and(is_idle) {
            caches.pop();
        }
        if let Some(cache) = caches.get(number) {
            return Ok(cache.clone());
        }
        let cache = self.create(incarnation).await?;
        caches.push(cache.clone());
        Ok(cache)
    }

    /// Locks the first cache that no long fetch occupies.
    pub(super) async fn lock(&self, spec: &FetchSpec<'_>) -> Result<LockedCache, ReadError> {
        let whole = spec.whole_tables();
        let mut number = 0;
        loop {
            let cache = self.get(number, spec.incarnation).await?;
            number += 1;
            // A pinned snapshot serves one fetch at a time.
            let must_wait = number == POOL_MAX || spec.pinned.is_some();
            let state = match cache.state.clone().try_lock_owned() {
                Ok(state) => Some(state),
                Err(_) => {
                    if let Some(needed) = &spec.rows {
                        cache.queue.add(spec.schema, needed);
                    }
                    self.wait_for(&cache, &whole, must_wait).await
                }
            };
            if let Some(state) = state {
                let mut whole = whole;
                whole.retain(|table| !state.contents.has_all(*table));
                *cache.usage.lock() = Usage {
                    since: self.runtime.now(),
                    whole: Some(whole),
                };
                return Ok(LockedCache { cache, state });
            }
        }
    }

    /// Waits for the lock, unless a long fetch has it that reads other tables than `whole`.
    async fn wait_for(
        &self,
        cache: &SharedRowCache,
        whole: &[TableId],
        must_wait: bool,
    ) -> Option<OwnedMutexGuard<RowCacheState>> {
        let mut locking = std::pin::pin!(cache.state.clone().lock_owned());
        if must_wait {
            return Some(locking.await);
        }
        loop {
            let now = self.runtime.now();
            let deadline = {
                let usage = cache.usage.lock();
                let helps = |fetched: &Vec<TableId>| {
                    !fetched.is_empty() && fetched.iter().all(|table| whole.contains(table))
                };
                match &usage.whole {
                    Some(fetched) if !helps(fetched) => usage.since + LONG_AFTER,
                    _ => now + LONG_AFTER,
                }
            };
            if deadline <= now {
                return None;
            }
            if let Ok(state) = self.runtime.timeout_at(deadline, &mut locking).await {
                return Some(state);
            }
        }
    }

    /// Removes all caches. Queries that use one keep it until they end.
    pub(super) async fn clear(&self) {
        self.caches.lock().await.clear();
    }

    /// Removes a cache. If it has had no room, the others that nobody uses go too.
    pub(super) async fn discard(&self, useless: &Arc<SharedRowCache>, needs_room: bool) {
        self.caches.lock().await.retain(|cache| {
            let is_spare = needs_room && cache.usage.lock().whole.is_none();
            !is_spare && !Arc::ptr_eq(cache, useless)
        });
    }
}
