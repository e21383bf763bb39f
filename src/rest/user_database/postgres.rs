//! A PostgreSQL database of a user as a replica.

use std::path::PathBuf;
use std::sync::Arc;

use async_trait::async_trait;
use pyql_base::runtime::Runtime;
use pyql_catalog::EngineKind;
use pyql_catalog::schema::Schema;
use pyql_endpoint::Fault;
use pyql_endpoint::user_database::{
    DatabaseContents, ImportSource, OpenReplica, Sizes, UserDatabase,
};
use pyql_existing::Existing;
use pyql_postgres::session::Session;
use pyql_postgres::{Config, existing, import, room};
use pyql_sqlite::StorageError;
use pyql_types::Row;
use pyql_types::id::ClusterId;

/// A database on a PostgreSQL server.
pub(crate) struct PostgresServer(pub(crate) Config);

#[async_trait]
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

    async fn describe(&self, runtime: &Runtime) -> Result<DatabaseContents, StorageError> {
        pyql_postgres::describe(&self.0, runtime).await
    }

    async fn refuse_pooler(&self, runtime: &Runtime) -> Result<(), StorageError> {
        pyql_postgres::refuse_pooler(&self.0, runtime).await
    }

    async fn sizes(&self, names: &[String], runtime: &Runtime) -> Result<Sizes, StorageError> {
        room::sizes(&mut Session::connect(&self.0, runtime).await?, names).await
    }

    async fn set_write_to(&self, location: &str, runtime: &Runtime) -> Result<(), StorageError> {
        pyql_postgres::set_write_to(&mut Session::connect(&self.0, runtime).await?, location).await
    }

    async fn examine(&self, own: &[String], runtime: &Runtime) -> Result<Existing, StorageError> {
        let mut found = existing::read(&mut Session::connect(&self.0, runtime).await?).await?;
        found.leave_out_tables(own);
        Ok(found)
    }

    async fn replica_schema(
        &self,
        runtime: &Runtime,
    ) -> Result<Option<(ClusterId, Arc<Schema>)>, StorageError> {
        room::replica(&mut Session::connect(&self.0, runtime).await?).await
    }

    async fn open_import(
        &self,
        names: &[String],
        runtime: &Runtime,
    ) -> Result<(Box<dyn ImportSource>, Existing), StorageError> {
        let (import, existing) = import::PostgresImport::open(&self.0, runtime, names).await?;
        Ok((Box::new(LockedTables(import)), existing))
    }
}

/// The tables of the database while they are imported.
struct LockedTables(import::PostgresImport);

#[async_trait]
impl ImportSource for LockedTables {
    fn rows(&self) -> Option<u64> {
        self.0.rows
    }

    async fn begin(&mut self, position: usize) -> Result<(), StorageError> {
        self.0.begin(position).await
    }

    async fn next(&mut self) -> Result<Vec<Row>, StorageError> {
        self.0.next().await
    }

    async fn seal(&mut self) -> Result<(), StorageError> {
        self.0.seal().await
    }

    async fn is_lost(&mut self) -> bool {
        self.0.is_lost().await
    }

    async fn finish(self: Box<Self>) -> Result<(), StorageError> {
        self.0.finish().await
    }
}
