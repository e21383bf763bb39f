//! A cache of plans for all requests. Each request has its own session, so the
//! plan cache of a session would not help.

use std::sync::Arc;

use pyql_base::limits::caches::{self, SharedCache};
use pyql_json::Translation;
use pyql_plan::Plan;
use pyql_session::Session;
use pyql_types::id::{ClusterId, UserId};
use pyql_types::settings::Settings;
use quick_cache::sync::Cache;

/// The maximum number of plans.
const CACHED_PLANS: usize = 2048;
/// The maximum length of a cached statement. Longer ones usually have long
/// lists and are planned each time.
const CACHED_TEXT_BYTES_MAX: usize = 4096;

/// The data cluster, user, settings, statement text and parameter types of a plan. A plan may have
/// constants that were read under its settings.
type PlanKey = (ClusterId, UserId, Arc<Settings>, String, Vec<u32>);

/// The cached plans. A session checks whether a plan is still valid.
pub(super) struct PlanCache(Cache<PlanKey, Arc<Plan>>);

impl SharedCache for PlanCache {
    fn clear(&self) {
        self.0.clear();
    }
}

impl PlanCache {
    pub(super) fn new() -> Arc<PlanCache> {
        caches::register(PlanCache(Cache::new(CACHED_PLANS)))
    }

    /// Returns the cache key of a statement, or `None` if it is too long to be
    /// cached.
    pub(super) fn key(
        cluster: ClusterId,
        session: &Session,
        statement: &Translation,
    ) -> Option<PlanKey> {
        if statement.sql.len() > CACHED_TEXT_BYTES_MAX {
            return None;
        }
        let types = statement.types.iter().flatten().map(|ty| ty.oid());
        let user = session.user().id;
        let settings = session.settings().clone();
        Some((
            cluster,
            user,
            settings,
            statement.sql.clone(),
            types.collect(),
        ))
    }

    pub(super) fn get(&self, key: &PlanKey) -> Option<Arc<Plan>> {
        self.0.get(key)
    }

    pub(super) fn keep(&self, key: PlanKey, plan: Arc<Plan>) {
        self.0.insert(key, plan);
    }
}
