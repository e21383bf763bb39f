//! The databases of `pyql proxy` as its node knows them, and the orders to create and drop them.
//!
//! Only the proxy's own process has the URLs of the servers, so it carries the orders out.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;

use parking_lot::{Mutex, RwLock};
use pyql_base::error::{Error, Result, SqlState};
use pyql_catalog::Cluster;
use pyql_catalog::source::RoleOrigin;
use pyql_types::id::{ClusterId, UserId};
use tokio::sync::{mpsc, oneshot};
use tokio_util::sync::CancellationToken;

use super::group::NodeParts;

/// The maximum number of orders that the proxy has not begun.
const ORDERS_MAX: usize = 64;

/// A database of a proxy.
#[derive(Clone, Default)]
pub struct ProxiedDatabase {
    /// Its data cluster, which may have been dropped since; `None` until that is created.
    pub id: Option<ClusterId>,
    /// Whether the data cluster has taken over the source's tables.
    pub is_ready: bool,
    /// Whether CREATE DATABASE has created it through this proxy.
    pub is_created: bool,
    /// What its first import is to derive the ids of roles from.
    pub role_origin: Option<RoleOrigin>,
}

/// A statement that the proxy runs on its servers.
pub enum DatabaseOrder {
    /// `CREATE DATABASE`.
    Create(NewDatabase),
    /// `DROP DATABASE`.
    Drop {
        /// The data cluster.
        id: ClusterId,
        /// A role that does not administer the data cluster, and so must own the server's database.
        claimant: Option<UserId>,
        /// Whether other sessions in the server's database are ended.
        force: bool,
    },
}

/// What CREATE DATABASE asks for. Nobody has checked the privileges, which are the server's.
pub struct NewDatabase {
    /// The name, on the servers and in pyql.
    pub name: String,
    /// The client's current role.
    pub user: UserId,
    /// The role after `OWNER`.
    pub owner: Option<UserId>,
    /// The other options, with names in lower case.
    pub options: Vec<(String, String)>,
    /// The data cluster of the client's session.
    pub current: ClusterId,
    /// Makes the proxy undo its steps, unless it has finished.
    pub cancel: CancellationToken,
}

/// The orders, each with the receiver of its notices or its error.
pub type DatabaseOrders = mpsc::Receiver<(DatabaseOrder, Reply)>;

type Reply = oneshot::Sender<Result<Vec<String>>>;

/// The databases of a proxy, by the names that they have on their servers.
pub struct ProxiedDatabases {
    all: RwLock<BTreeMap<String, ProxiedDatabase>>,
    orders: mpsc::Sender<(DatabaseOrder, Reply)>,
    unclaimed: Mutex<Option<DatabaseOrders>>,
}

impl Default for ProxiedDatabases {
    fn default() -> ProxiedDatabases {
        let (orders, unclaimed) = mpsc::channel(ORDERS_MAX);
        ProxiedDatabases {
            all: RwLock::default(),
            orders,
            unclaimed: Mutex::new(Some(unclaimed)),
        }
    }
}

impl ProxiedDatabases {
    /// Adds a database, or replaces what is known of it.
    pub fn set(&self, name: &str, database: ProxiedDatabase) {
        self.all.write().insert(name.to_owned(), database);
    }

    /// Frees a name.
    pub fn remove(&self, name: &str) {
        self.all.write().remove(name);
    }

    /// All databases, including released databases that the flags still name.
    pub fn all(&self) -> BTreeMap<String, ProxiedDatabase> {
        self.all.read().clone()
    }

    /// The database of a data cluster.
    pub fn get(&self, id: ClusterId) -> Option<ProxiedDatabase> {
        let all = self.all.read();
        let found = all.values().find(|database| database.id == Some(id));
        found.cloned()
    }

    /// Whether a data cluster is that of one of the databases.
    pub fn has(&self, id: ClusterId) -> bool {
        self.get(id).is_some()
    }

    /// Fails with 57P03 while the proxy takes over the source of a data cluster. An application would
    /// find an empty database, and begin to create its tables.
    pub fn check_ready(&self, cluster: &Cluster) -> Result<()> {
        match self.all.read().get(&cluster.name) {
            Some(own) if !own.is_ready && own.id.is_none_or(|id| id == cluster.id) => {
                Err(starting_up())
            }
            _ => Ok(()),
        }
    }

    /// Returns the orders to the first caller.
    pub fn take_orders(&self) -> Option<DatabaseOrders> {
        self.unclaimed.lock().take()
    }

    /// Waits until the proxy has carried out an order, and returns its notices. The order goes on if the
    /// future is dropped.
    pub async fn order(&self, order: DatabaseOrder) -> Result<Vec<String>> {
        let (reply, answer) = oneshot::channel();
        let sent = self.orders.try_send((order, reply));
        sent.map_err(|_| Error::unavailable("the proxy cannot create or drop a database now"))?;
        answer.await.map_err(|_| {
            let message = "the proxy has stopped during the statement";
            Error::new(SqlState::OUTCOME_UNKNOWN, message)
        })?
    }
}

/// The error for a database without a source that would get the name of a proxy's database.
pub fn proxied_name_error(name: &str) -> Error {
    let message = format!(
        "no other database can be named \"{name}\" in this proxy: applications would write to it, and their rows would not reach your server"
    );
    Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message).hint(
        "To set your server's database back, restore with --replace. If you have dropped it in pyql, first start the proxy with a new --data directory. For a copy, choose another name.",
    )
}

fn starting_up() -> Error {
    Error::unavailable("the database system is starting up")
        .detail("The proxy is importing the schema of its source.")
}

impl NodeParts {
    /// Fails with 55000 if a database would take the place of one that a proxy serves. `id` is
    /// `None` for a new database.
    pub fn check_not_proxied(&self, name: &str, id: Option<ClusterId>) -> Result<()> {
        match self.proxied.all.read().get(name) {
            Some(own) if id.is_none() || own.id != id => Err(proxied_name_error(name)),
            _ => Ok(()),
        }
    }

    /// Whether this node is a proxy, to which no ordinary nodes were added. A database without a source
    /// would then exist only in the proxy's directory, although its owner expects all data on the server.
    pub fn has_only_proxies(&self) -> bool {
        self.proxy_identity.lock().is_some()
            || self.is_proxy && self.logs.node.catalog().nodes.len() <= 1
    }

    /// The databases of a proxy that neither an ordinary node nor a database server has.
    pub fn only_in_directory(&self) -> Vec<String> {
        if !self.has_only_proxies() || self.check_taken_over().is_err() {
            return Vec::new();
        }
        let catalog = self.logs.node.catalog();
        let all = catalog.clusters.values();
        all.filter(|cluster| cluster.joined.is_empty() && !self.proxied.has(cluster.id))
            .map(|cluster| catalog.qualified_name(cluster))
            .collect()
    }

    /// Fails with 0A000 if a new data cluster would exist only in the directory of a proxy.
    pub fn check_stores_databases(&self, name: &str) -> Result<()> {
        if !self.has_only_proxies() {
            return Ok(());
        }
        let message = format!(
            "database \"{name}\" would exist only in the proxy's directory: create it with CREATE DATABASE"
        );
        Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message))
    }

    /// Fails with 57P03 until a proxy can serve one of its databases.
    pub fn check_taken_over(&self) -> Result<()> {
        if self.is_taking_over.load(Ordering::Relaxed) {
            return Err(starting_up());
        }
        Ok(())
    }
}
