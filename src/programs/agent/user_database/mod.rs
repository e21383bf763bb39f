//! The databases of users that agents serve as replicas: what differs between
//! the engines.

pub(crate) mod mysql;
pub(crate) mod postgres;
mod sqlite;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use pyql_base::runtime::Runtime;
use pyql_catalog::EngineKind;
use pyql_catalog::native::ServerProfile;
use pyql_catalog::schema::Schema;
use pyql_catalog::server_objects::Approvals;
use pyql_endpoint::Fault;
use pyql_engine::StorageError;
use pyql_local_endpoint::OpenReplica;
use pyql_macros::boxed_async;
use pyql_source::engine::Engine;
use pyql_types::id::ClusterId;

pub use sqlite::SqliteFile;

/// A database of a user, which may have tables that are not the replica's.
#[boxed_async]
pub trait UserDatabase: Send + Sync {
    /// The kind of database, which is known without connecting.
    fn engine(&self) -> EngineKind;

    /// Opens the replica, or makes the database one, with the rows of this data
    /// cluster. The files of copies are named after `copies`.
    async fn open(
        &self,
        cluster: ClusterId,
        copies: PathBuf,
        runtime: &Runtime,
    ) -> Result<OpenReplica, Fault>;

    /// Lets a mirror have the functions of the data cluster's owner. Only PostgreSQL can run them.
    fn trust_functions(&mut self) {}

    /// Lets clients use extensions and functions of the server. Only PostgreSQL has such.
    fn approve(&mut self, _approvals: &Arc<Approvals>) {}

    /// The data cluster whose rows the database has, and the tables of other
    /// programs. Changes nothing.
    async fn describe(&self, runtime: &Runtime) -> Result<DatabaseContents, StorageError>;

    /// Fails if a pooler lets connections share the sessions of the server, in which all other
    /// methods would leave their settings.
    async fn refuse_pooler(&self, runtime: &Runtime) -> Result<(), StorageError>;

    /// Estimates the bytes of the tables with these names, without reading them.
    async fn sizes(&self, names: &[String], runtime: &Runtime) -> Result<Sizes, StorageError>;

    /// Whether triggers can be created that refuse the writes of other programs.
    async fn can_fence_writes(&self, runtime: &Runtime) -> Result<bool, StorageError>;

    /// Stores the location that these triggers name in their error, if the engine permits that.
    async fn set_write_to(&self, location: &str, runtime: &Runtime) -> Result<(), StorageError>;

    /// The schema of the replica and its data cluster; `None` if it is no replica.
    async fn replica_schema(
        &self,
        runtime: &Runtime,
    ) -> Result<Option<(ClusterId, Arc<Schema>)>, StorageError>;

    /// What the answers of a PostgreSQL database depend on; `None` for other engines.
    async fn profile(&self, _runtime: &Runtime) -> Result<Option<ServerProfile>, StorageError> {
        Ok(None)
    }

    /// The database as a source.
    fn source(&self) -> Arc<dyn Engine>;
}

/// The bytes of tables, by their names.
pub type Sizes = BTreeMap<String, u64>;

/// The data cluster whose rows a database has, and its other tables.
pub type DatabaseContents = (Option<ClusterId>, Vec<String>);
