//! The state that the handlers of requests share.

use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use pyql_backup::Backups;
use pyql_dispatch::Dispatch;
use pyql_frontend::logins::Logins;
use pyql_manager::{Manager, Quorum};

use super::credentials::Passwords;
use super::error::Failure;
use super::plans::PlanCache;

/// How long the result of a quorum check is reused. This is safe because reads
/// and writes check the leadership again themselves.
const QUORUM_AGE: Duration = Duration::from_secs(1);

/// The state that all requests of a term share.
pub(crate) struct Http {
    pub(crate) dispatch: Arc<Dispatch>,
    pub(crate) backups: Backups,
    pub(crate) passwords: Passwords,
    pub(crate) logins: Arc<Logins>,
    /// Signs this process's own service token. No other process has this key.
    pub(crate) local_key: [u8; 32],
    pub(crate) plans: PlanCache,
    /// The last quorum check. The lock is never held across an await.
    quorum: Mutex<Option<(Instant, Quorum)>>,
}

impl Http {
    pub(crate) fn new(
        dispatch: Arc<Dispatch>,
        local_key: [u8; 32],
        logins: Arc<Logins>,
    ) -> Arc<Http> {
        Arc::new(Http {
            backups: Backups::new(dispatch.clone()),
            dispatch,
            passwords: Passwords::new(rand::random()),
            logins,
            local_key,
            plans: PlanCache::new(),
            quorum: Mutex::new(None),
        })
    }

    /// Returns the parts that manage the group, which a follower does not have.
    pub(crate) fn manager(&self) -> Result<&Arc<Manager>, Failure> {
        self.dispatch
            .manager()
            .map_err(|error| Failure::request(&error))
    }

    /// Returns the state of the quorum, which is at most [`QUORUM_AGE`] old.
    pub(crate) async fn recent_quorum(&self) -> Quorum {
        let cached = self.quorum.lock().clone();
        match cached {
            Some((at, quorum)) if quorum.in_quorum && at.elapsed() < QUORUM_AGE => quorum,
            _ => self.check_quorum().await,
        }
    }

    pub(crate) async fn check_quorum(&self) -> Quorum {
        let quorum = Quorum::check(&self.dispatch.clusters).await;
        *self.quorum.lock() = Some((Instant::now(), quorum.clone()));
        quorum
    }
}
