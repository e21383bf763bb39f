//! A MySQL database of a user as a replica.

use std::path::PathBuf;
use std::sync::Arc;

use async_trait::async_trait;
use pyql_base::runtime::Runtime;
use pyql_catalog::EngineKind;
use pyql_catalog::schema::Schema;
use pyql_endpoint::Fault;
use pyql_endpoint::user_database::{Description, Opened, Seed, Sizes, UserDatabase};
use pyql_existing::Existing;
use pyql_mysql::existing::Examined;
use pyql_mysql::session::Session;
use pyql_mysql::{Config, room, seed};
use pyql_sqlite::StorageError;
use pyql_types::Row;
use pyql_types::id::ClusterId;

/// A database on a MySQL server.
pub(crate) struct MysqlServer(pub(crate) Config);

#[async_trait]
impl UserDatabase for MysqlServer {
    fn engine(&self) -> EngineKind {
        EngineKind::Mysql
    }

    async fn open(
        &self,
        cluster: ClusterId,
        copies: PathBuf,
        runtime: &Runtime,
    ) -> Result<Opened, Fault> {
        let server = Arc::new(self.0.clone());
        Ok(Opened::in_server(server, cluster, copies, runtime))
    }

    async fn describe(&self, runtime: &Runtime) -> Result<Description, StorageError> {
        room::describe(&self.0, runtime).await
    }

    async fn sizes(&self, names: &[String], runtime: &Runtime) -> Result<Sizes, StorageError> {
        room::sizes(&mut Session::connect(&self.0, runtime).await?, names).await
    }

    async fn can_guard(&self, runtime: &Runtime) -> Result<bool, StorageError> {
        pyql_mysql::can_guard(&mut Session::connect(&self.0, runtime).await?).await
    }

    async fn set_write_to(&self, place: &str, runtime: &Runtime) -> Result<(), StorageError> {
        pyql_mysql::set_write_to(&mut Session::connect(&self.0, runtime).await?, place).await
    }

    async fn examine(&self, own: &[String], runtime: &Runtime) -> Result<Existing, StorageError> {
        Ok(Examined::new(&self.0, runtime, |name| !own.contains(name))
            .await?
            .describe())
    }

    async fn replica_schema(
        &self,
        runtime: &Runtime,
    ) -> Result<Option<(ClusterId, Arc<Schema>)>, StorageError> {
        room::replica(&mut Session::connect(&self.0, runtime).await?).await
    }

    async fn open_seed(
        &self,
        names: &[String],
        runtime: &Runtime,
    ) -> Result<(Box<dyn Seed>, Existing), StorageError> {
        let (seed, existing) = seed::Seed::open(&self.0, runtime, names).await?;
        Ok((Box::new(LockedTables(seed)), existing))
    }
}

/// The tables of the database while they are imported.
struct LockedTables(seed::Seed);

#[async_trait]
impl Seed for LockedTables {
    fn rows(&self) -> Option<u64> {
        self.0.rows
    }

    async fn begin(&mut self, place: usize) -> Result<(), StorageError> {
        self.0.begin(place).await
    }

    async fn next(&mut self) -> Result<Vec<Row>, StorageError> {
        self.0.next().await
    }

    async fn seal(&mut self) -> Result<(), StorageError> {
        self.0.ping().await
    }

    async fn is_lost(&mut self) -> bool {
        self.0.ping().await.is_err()
    }

    async fn finish(self: Box<Self>) -> Result<(), StorageError> {
        self.0.finish().await
    }
}
