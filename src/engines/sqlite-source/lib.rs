//! A SQLite file as a source.
//!
//! It has no change stream, so its write fence is closed before its rows are read. pyql's connections run no
//! trigger or foreign key of the file, apart from the triggers that fill its virtual tables. The file
//! has a write-ahead log as long as it is a source, so that its readers and pyql's writer do not wait
//! for each other.

mod alter;
mod bounds;
mod catalog;
mod connection;
mod fence;
mod first_check;
mod layouts;
mod open_file;
mod probes;
mod query;
mod spelling;
mod storage;
mod typing;
mod values;

use std::path::PathBuf;

use pyql_base::runtime::Runtime;
use pyql_catalog::EngineKind;
use pyql_catalog::schema::Schema;
use pyql_db_server::connection::Result;
use pyql_engine::source::message::{Following, Position, SourceError};
use pyql_macros::boxed_async;
use pyql_source::engine::{Connection, Engine, StreamLink};
use pyql_source::shard::Shard;

use self::connection::{FileConnection, no_stream};

/// The path of the file, and the part of it that connections work with.
pub struct SourceFile(pub PathBuf, pub Shard);

#[boxed_async]
impl Engine for SourceFile {
    fn kind(&self) -> EngineKind {
        EngineKind::Sqlite
    }

    fn location(&self) -> String {
        format!("SQLite file {}", self.0.display())
    }

    fn server_address(&self) -> String {
        self.location()
    }

    async fn connect(&self, runtime: &Runtime) -> Result<Box<dyn Connection>> {
        Ok(Box::new(
            FileConnection::open(&self.0, self.1, runtime).await?,
        ))
    }

    async fn snapshot(&self, _: &Schema, _: &Runtime) -> Result<(Box<dyn Connection>, Position)> {
        Err(no_stream())
    }

    async fn stream(&self, _: &Following, _: StreamLink, _: &Runtime) -> SourceError {
        no_stream().into()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use pyql_engine::source::message::{Scope, SourceRequest, SwitchStep};
    use pyql_source::service::{RETAINED_BYTES_MAX, SourceService};
    use pyql_types::id::ClusterId;

    use super::*;

    #[tokio::test]
    async fn stale_step_cannot_open_the_write_fence() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("own.db");
        let application = rusqlite::Connection::open(&path).unwrap();
        application
            .execute_batch("CREATE TABLE t (id INTEGER PRIMARY KEY)")
            .unwrap();
        let engine = Arc::new(SourceFile(path, Shard::FIRST));
        let runtime = Runtime::real();
        let schema = engine
            .connect(&runtime)
            .await
            .unwrap()
            .examine(&Scope::default(), pyql_planner::plan)
            .await
            .unwrap()
            .schema;
        let service = SourceService::new(
            engine,
            pyql_planner::plan,
            uuid::Uuid::nil(),
            RETAINED_BYTES_MAX,
            &runtime,
        );
        let cluster = ClusterId(uuid::Uuid::from_u128(1));
        let step = |number, step| service.answer(cluster, SourceRequest::Switch(number, step));
        let write = || application.execute("INSERT INTO t DEFAULT VALUES", []);
        service
            .answer(
                cluster,
                SourceRequest::Claim {
                    write_to: "elsewhere".to_owned(),
                },
            )
            .await
            .unwrap();
        step(0, SwitchStep::InstallFence(schema)).await.unwrap();
        assert!(write().is_ok());
        step(3, SwitchStep::CloseFence).await.unwrap();
        assert!(matches!(
            step(2, SwitchStep::OpenFence).await,
            Err(SourceError::Refused(_))
        ));
        assert!(write().unwrap_err().to_string().contains("elsewhere"));
        step(4, SwitchStep::OpenFence).await.unwrap();
        assert!(matches!(
            step(3, SwitchStep::CloseFence).await,
            Err(SourceError::Refused(_))
        ));
        assert!(write().is_ok());
    }
}
