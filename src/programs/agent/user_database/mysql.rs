//! A MySQL database of a user as a replica.

use std::path::PathBuf;
use std::sync::Arc;

use pyql_base::runtime::Runtime;
use pyql_catalog::EngineKind;
use pyql_catalog::schema::Schema;
use pyql_endpoint::Fault;
use pyql_engine::StorageError;
use pyql_local_endpoint::OpenReplica;
use pyql_macros::boxed_async;
use pyql_mysql::session::Session;
use pyql_mysql::{Config, name_conflicts};
use pyql_source::engine::Engine;
use pyql_types::id::ClusterId;

use super::{DatabaseContents, Sizes, UserDatabase};

/// A database on a MySQL server.
pub(crate) struct MysqlServer(pub(crate) Config);

#[boxed_async]
impl UserDatabase for MysqlServer {
    fn engine(&self) -> EngineKind {
        EngineKind::Mysql
    }

    async fn open(
        &self,
        cluster: ClusterId,
        copies: PathBuf,
        runtime: &Runtime,
    ) -> Result<OpenReplica, Fault> {
        let server = Arc::new(self.0.clone());
        Ok(OpenReplica::in_server(server, cluster, copies, runtime))
    }

    async fn describe(&self, runtime: &Runtime) -> Result<DatabaseContents, StorageError> {
        name_conflicts::describe(&self.0, runtime).await
    }

    async fn refuse_pooler(&self, runtime: &Runtime) -> Result<(), StorageError> {
        pyql_mysql::refuse_pooler(&self.0, runtime).await
    }

    async fn sizes(&self, names: &[String], runtime: &Runtime) -> Result<Sizes, StorageError> {
        name_conflicts::sizes(&mut Session::connect(&self.0, runtime).await?, names).await
    }

    async fn can_fence_writes(&self, runtime: &Runtime) -> Result<bool, StorageError> {
        pyql_mysql::can_create_fence(&mut Session::connect(&self.0, runtime).await?).await
    }

    async fn set_write_to(&self, location: &str, runtime: &Runtime) -> Result<(), StorageError> {
        pyql_mysql::set_write_to(&mut Session::connect(&self.0, runtime).await?, location).await
    }

    async fn replica_schema(
        &self,
        runtime: &Runtime,
    ) -> Result<Option<(ClusterId, Arc<Schema>)>, StorageError> {
        name_conflicts::replica(&mut Session::connect(&self.0, runtime).await?).await
    }

    fn source(&self) -> Arc<dyn Engine> {
        Arc::new(self.0.clone())
    }
}
