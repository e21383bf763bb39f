//! A PostgreSQL database of a user as a replica.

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
use pyql_postgres::session::Session;
use pyql_postgres::{Config, name_conflicts};
use pyql_source::engine::Engine;
use pyql_types::id::ClusterId;

use super::{DatabaseContents, Sizes, UserDatabase};

/// A database on a PostgreSQL server.
pub(crate) struct PostgresServer(pub(crate) Config);

#[boxed_async]
impl UserDatabase for PostgresServer {
    fn engine(&self) -> EngineKind {
        EngineKind::Postgres
    }

    async fn open(
        &self,
        cluster: ClusterId,
        copies: PathBuf,
        runtime: &Runtime,
    ) -> Result<OpenReplica, Fault> {
        Ok(OpenReplica::in_server(
            Arc::new(self.0.clone()),
            cluster,
            copies,
            runtime,
        ))
    }

    fn trust_functions(&mut self) {
        self.0.trusts_functions = true;
    }

    fn approve(&mut self, approvals: &Arc<Approvals>) {
        self.0.approvals = approvals.clone();
    }

    async fn describe(&self, runtime: &Runtime) -> Result<DatabaseContents, StorageError> {
        pyql_postgres::describe(&self.0, runtime).await
    }

    async fn refuse_pooler(&self, runtime: &Runtime) -> Result<(), StorageError> {
        pyql_postgres::refuse_pooler(&self.0, runtime).await
    }

    async fn sizes(&self, names: &[String], runtime: &Runtime) -> Result<Sizes, StorageError> {
        name_conflicts::sizes(&mut Session::connect(&self.0, runtime).await?, names).await
    }

    async fn set_write_to(&self, location: &str, runtime: &Runtime) -> Result<(), StorageError> {
        pyql_postgres::set_write_to(&self.0, location, runtime).await
    }

    async fn replica_schema(
        &self,
        runtime: &Runtime,
    ) -> Result<Option<(ClusterId, Arc<Schema>)>, StorageError> {
        name_conflicts::replica(&self.0, runtime).await
    }

    /// Whoever may create the tables may also create their triggers.
    async fn can_fence_writes(&self, _: &Runtime) -> Result<bool, StorageError> {
        Ok(true)
    }

    async fn profile(&self, runtime: &Runtime) -> Result<Option<ServerProfile>, StorageError> {
        let session = Session::connect(&self.0, runtime).await?;
        Ok(Some(session.profile().clone()))
    }

    fn source(&self) -> Arc<dyn Engine> {
        Arc::new(self.0.clone())
    }
}
