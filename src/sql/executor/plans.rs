//! A cache of rendered queries, and a list of the slow ones.

use std::collections::HashMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use pyql_base::error::Result;
use pyql_base::limits::caches::{self, SharedCache};
use pyql_expression::query::Query;
use pyql_types::overlay::Overlay;
use quick_cache::sync::Cache;

use super::dialect::{self, Overlaid, OverlaidTable, Rendered};

/// The maximum number of cached queries for each replica.
const MAX_PLANS: usize = 2048;

/// The time for which a query runs on a slow thread after it was slow once.
const SLOW_TIME: Duration = Duration::from_secs(5);

/// The maximum number of queries that are marked as slow. At this number,
/// expired marks are removed.
const MAX_MARKS: usize = 4096;

pub(super) struct Plans {
    cache: Cache<(usize, Overlaid), CachedPlan>,
    marks: Mutex<HashMap<u64, Instant>>,
    /// The number of marks, so that no lock is needed if there are none.
    marked: AtomicUsize,
}

#[derive(Clone)]
struct CachedPlan {
    /// Keeps the query's allocation alive, so that no other query gets its address.
    query: Weak<Query>,
    rendered: Arc<Rendered>,
}

impl SharedCache for Plans {
    fn clear(&self) {
        self.cache.clear();
    }
}

impl Plans {
    pub(crate) fn new() -> Arc<Plans> {
        caches::register(Plans {
            cache: Cache::new(MAX_PLANS),
            marks: Mutex::new(HashMap::new()),
            marked: AtomicUsize::new(0),
        })
    }

    pub(crate) fn get(
        &self,
        query: &Arc<Query>,
        overlay: Option<&Overlay>,
    ) -> Result<Arc<Rendered>> {
        let key = (Arc::as_ptr(query) as usize, overlaid(query, overlay));
        if let Some(cached) = self.cache.get(&key)
            && std::ptr::eq(cached.query.as_ptr(), Arc::as_ptr(query))
        {
            return Ok(cached.rendered);
        }
        let rendered = Arc::new(dialect::render(query, &key.1)?);
        let cached = CachedPlan {
            query: Arc::downgrade(query),
            rendered: rendered.clone(),
        };
        self.cache.insert(key, cached);
        Ok(rendered)
    }

    pub(super) fn is_slow(&self, rendered: &Rendered) -> bool {
        if self.marked.load(Ordering::Relaxed) == 0 {
            return false;
        }
        let mut marks = self.marks.lock();
        let slow = match marks.get(&rendered.identity) {
            Some(since) if since.elapsed() < SLOW_TIME => true,
            Some(_) => {
                marks.remove(&rendered.identity);
                false
            }
            None => false,
        };
        self.marked.store(marks.len(), Ordering::Relaxed);
        slow
    }

    pub(super) fn mark_slow(&self, rendered: &Rendered) {
        let mut marks = self.marks.lock();
        if marks.len() >= MAX_MARKS {
            marks.retain(|_, since| since.elapsed() < SLOW_TIME);
        }
        if marks.len() < MAX_MARKS {
            marks.insert(rendered.identity, Instant::now());
        }
        self.marked.store(marks.len(), Ordering::Relaxed);
    }
}

/// The tables of the overlay that the query reads.
pub(super) fn overlaid(query: &Query, overlay: Option<&Overlay>) -> Overlaid {
    let Some(overlay) = overlay else {
        return Overlaid::new();
    };
    dialect::tables(query)
        .into_iter()
        .filter_map(|id| {
            let is_whole = overlay.table(id)?;
            let is_spilled = overlay
                .spilled
                .as_ref()
                .is_some_and(|spilled| spilled.tables.contains_key(&id));
            Some((
                id,
                OverlaidTable {
                    is_whole,
                    is_spilled,
                },
            ))
        })
        .collect()
}
