//! A user's SQLite file as an external replica.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use pyql_base::runtime::{FileLock, Runtime};
use pyql_catalog::EngineKind;
use pyql_catalog::schema::Schema;
use pyql_endpoint::{EmbeddedConfig, Fault};
use pyql_engine::StorageError;
use pyql_local_endpoint::OpenReplica;
use pyql_macros::boxed_async;
use pyql_source::engine::Engine;
use pyql_source::shard::Shard;
use pyql_sqlite::user_file;
use pyql_sqlite_source::SourceFile;
use pyql_types::id::{ClusterId, Index};

use super::{DatabaseContents, Sizes, UserDatabase};

/// A SQLite file of a user.
pub struct SqliteFile {
    path: PathBuf,
    pub(crate) shard: Shard,
    /// Keeps other agents from serving the same file.
    lock: parking_lot::Mutex<Option<FileLock>>,
}

impl SqliteFile {
    /// Opens nothing yet. Fails if the path cannot be made absolute.
    pub fn new(path: &Path) -> std::io::Result<SqliteFile> {
        Ok(SqliteFile {
            // Files beside it are searched for in its directory.
            path: std::path::absolute(path)?,
            shard: Shard::FIRST,
            lock: parking_lot::Mutex::default(),
        })
    }

    fn lock(&self, runtime: &Runtime) -> Result<(), Fault> {
        let mut lock = self.lock.lock();
        if lock.is_none() {
            let path = user_file::lock_path(&self.path);
            let locked = runtime.disk().lock_file(&path);
            let failed = |error| Fault::Failed(format!("{}: {error}", path.display()));
            *lock = Some(locked.map_err(failed)?);
        }
        Ok(())
    }
}

#[boxed_async]
impl UserDatabase for SqliteFile {
    fn engine(&self) -> EngineKind {
        EngineKind::Sqlite
    }

    async fn open(
        &self,
        cluster: ClusterId,
        copies: PathBuf,
        runtime: &Runtime,
    ) -> Result<OpenReplica, Fault> {
        self.lock(runtime)?;
        let config = EmbeddedConfig {
            path: self.path.clone(),
            cluster,
            born: Index(0),
            user_copies: Some(copies.clone()),
            host: None,
        };
        OpenReplica::in_file(config, &copies, runtime).await
    }

    async fn describe(&self, runtime: &Runtime) -> Result<DatabaseContents, StorageError> {
        let path = self.path.clone();
        runtime.blocking(move || user_file::describe(&path)).await
    }

    async fn sizes(&self, names: &[String], runtime: &Runtime) -> Result<Sizes, StorageError> {
        let path = self.path.clone();
        let names = names.to_vec();
        runtime
            .blocking(move || user_file::sizes(&path, names))
            .await
    }

    async fn replica_schema(
        &self,
        runtime: &Runtime,
    ) -> Result<Option<(ClusterId, Arc<Schema>)>, StorageError> {
        let path = self.path.clone();
        runtime.blocking(move || user_file::schema(&path)).await
    }

    /// A file is opened directly.
    async fn refuse_pooler(&self, _: &Runtime) -> Result<(), StorageError> {
        Ok(())
    }

    /// Whoever may create the tables may also create their triggers.
    async fn can_fence_writes(&self, _: &Runtime) -> Result<bool, StorageError> {
        Ok(true)
    }

    /// The error of this write fence has a fixed text.
    async fn set_write_to(&self, _: &str, _: &Runtime) -> Result<(), StorageError> {
        Ok(())
    }

    fn source(&self) -> Arc<dyn Engine> {
        Arc::new(SourceFile(self.path.clone(), self.shard))
    }
}
