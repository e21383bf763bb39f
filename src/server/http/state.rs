//! The state that the handlers of requests share.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::extract::FromRequestParts;
use axum::http::request::Parts;
use parking_lot::Mutex;
use pyql_backup::Backups;
use pyql_base::error::Error;
use pyql_catalog::User;
use pyql_listener::logins::Logins;
use pyql_manager::admin::CatalogAdmin;
use pyql_manager::{ClusterManager, GroupServices, Quorum};

use super::credentials::Passwords;
use super::database_load::DatabaseLoad;
use super::error::Failure;
use super::history::History;
use super::plans::PlanCache;

/// How long the result of a quorum check is reused for the metrics.
const QUORUM_AGE: Duration = Duration::from_secs(1);

/// The context of a request, which it carries as an extension.
#[derive(Clone)]
pub(crate) struct Http {
    /// The services of the group to which the request was routed.
    pub(crate) services: Arc<GroupServices>,
    pub(crate) node: Arc<NodeState>,
}

/// The state that all requests on a node share.
pub(crate) struct NodeState {
    pub(crate) backups: Backups,
    pub(crate) passwords: Passwords,
    pub(crate) logins: Arc<Logins>,
    /// Signs this process's own service token. No other process has this key.
    local_key: Mutex<[u8; 32]>,
    pub(crate) plans: Arc<PlanCache>,
    pub(crate) history: History,
    pub(crate) database_load: DatabaseLoad,
    /// Where this node listens for PostgreSQL clients.
    pub(crate) pg: SocketAddr,
    /// The last examination for the console.
    pub(crate) health: tokio::sync::Mutex<Option<Arc<Health>>>,
    pub(crate) health_without_leader: tokio::sync::Mutex<Option<Arc<Health>>>,
    /// The last quorum check. The lock is never held across an await.
    quorum: Mutex<Option<(Instant, Quorum)>>,
}

/// An examination of the group, as the console shows it.
pub(crate) struct Health {
    pub(crate) at: Instant,
    /// What every user may see. The other fields are for admins.
    pub(crate) summary: serde_json::Value,
    pub(crate) findings: serde_json::Value,
    pub(crate) nodes: serde_json::Value,
}

impl NodeState {
    pub(crate) fn new(logins: Arc<Logins>, pg: SocketAddr) -> Arc<NodeState> {
        Arc::new(NodeState {
            backups: Backups::new(pyql_session::checked_default),
            passwords: Passwords::new(rand::random()),
            logins,
            local_key: Mutex::new(rand::random()),
            plans: PlanCache::new(),
            history: History::default(),
            database_load: DatabaseLoad::default(),
            pg,
            health: Default::default(),
            health_without_leader: Default::default(),
            quorum: Mutex::new(None),
        })
    }

    pub(crate) fn local_key(&self) -> [u8; 32] {
        *self.local_key.lock()
    }

    pub(crate) fn set_local_key(&self, key: [u8; 32]) {
        *self.local_key.lock() = key;
    }
}

impl FromRequestParts<()> for Http {
    type Rejection = Failure;

    async fn from_request_parts(parts: &mut Parts, (): &()) -> Result<Http, Failure> {
        Http::of(parts)
    }
}

impl Http {
    pub(crate) fn of(parts: &Parts) -> Result<Http, Failure> {
        let http = parts.extensions.get::<Http>().cloned();
        http.ok_or_else(|| Failure::request(&Error::internal("the request was not routed")))
    }

    /// Returns the parts that manage the data cluster, which a follower does not have.
    pub(crate) fn manager(&self) -> Result<&Arc<ClusterManager>, Failure> {
        self.services
            .manager()
            .map_err(|error| Failure::request(&error))
    }

    /// Returns the means to change the catalog as long as a user keeps the privileges with which it
    /// has authenticated. Fails if it has lost them already.
    pub(crate) fn admin(&self, user: &User) -> Result<CatalogAdmin, Failure> {
        let admin = self.services.admin().on_behalf_of(vec![user.id]);
        let now = self.services.catalog().users.get(&user.id).cloned();
        // Memberships do not count: no route depends on them, and other users can change them.
        let rights = |user: &User| (user.kind, user.options.no_login, user.options.no_createdb);
        let is_same = now.is_some_and(|current| rights(&current) == rights(user));
        is_same.then_some(admin).ok_or_else(Failure::unauthorized)
    }

    /// Returns the state of the quorum, which is at most [`QUORUM_AGE`] old.
    pub(crate) async fn recent_quorum(&self) -> Quorum {
        let cached = self.node.quorum.lock().clone();
        match cached {
            Some((at, quorum)) if quorum.in_quorum && at.elapsed() < QUORUM_AGE => quorum,
            _ => self.check_quorum().await,
        }
    }

    pub(crate) async fn check_quorum(&self) -> Quorum {
        let quorum = Quorum::check(&self.services.group).await;
        *self.node.quorum.lock() = Some((Instant::now(), quorum.clone()));
        quorum
    }
}
