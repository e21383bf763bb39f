//! Collects the rows of a restore in a file like that of a replica.
//!
//! This proves that they satisfy their keys before any of them enters the log, and log entries can
//! be applied to them by the code that applies them to replicas.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use pyql_base::error::{Error, Result, SqlState};
use pyql_base::limits::{Limits, TemporaryFile};
use pyql_base::runtime::Runtime;
use pyql_catalog::schema::Table;
use pyql_endpoint::Delivery;
use pyql_engine::StorageError;
use pyql_engine::position::LogPosition;
use pyql_engine::transfer::CopyWriter;
use pyql_sqlite::format::FileFormat;
use pyql_sqlite::transfer::{CopyBuilder, TransferSource};
use pyql_types::Row;
use pyql_types::id::Index;

use super::format::{BackupPart, Definitions, PartKind};
use super::job::wrong_call;
use super::reader::BackupReader;
use super::replay::Replay;
use super::rows::failed;

pub(super) struct Stage {
    pub(super) reader: BackupReader,
    /// Builds the file; set from the definitions until the last row.
    builder: Option<CopyBuilder>,
    /// Set while log entries are applied.
    replay: Option<Replay>,
    size: TemporaryFile,
    directory: Directory,
}

/// A directory that is removed when this is dropped.
struct Directory(PathBuf, Runtime);

impl Drop for Directory {
    fn drop(&mut self) {
        // What stays is removed at the next start.
        let _ = self.1.disk().remove_directory(&self.0);
    }
}

impl Stage {
    /// Creates a directory of its own in `parent`.
    pub(super) fn new(
        reader: BackupReader,
        parent: &Path,
        runtime: &Runtime,
        limits: &Arc<Limits>,
    ) -> Result<Stage> {
        let directory = parent.join(runtime.random_uuid().to_string());
        let made = runtime.disk().create_directory(&directory);
        made.map_err(|error| failed(StorageError::failed(error.to_string())))?;
        Ok(Stage {
            reader,
            builder: None,
            replay: None,
            size: TemporaryFile::new(limits),
            directory: Directory(directory, runtime.clone()),
        })
    }

    fn path(&self) -> PathBuf {
        self.directory.0.join("rows.db")
    }

    pub(super) fn definitions(&self) -> Result<&Definitions> {
        self.reader.definitions.as_ref().ok_or_else(wrong_call)
    }

    /// Adds the next part. After an error the stage cannot be used any more.
    pub(super) fn add(&mut self, part: &BackupPart<'_>) -> Result<()> {
        let path = self.path();
        let disk = self.directory.1.disk();
        let builder = &mut self.builder;
        let size = &mut self.size;
        self.reader.read(part, &mut |table: &Table, rows: &[Row]| {
            let builder = builder.as_mut().ok_or_else(wrong_call)?;
            builder.add(table, rows).map_err(refused)?;
            size.resize(disk.length(&path).unwrap_or(0))
        })?;
        if part.header.kind == PartKind::Definitions {
            let schema = &self.definitions()?.schema;
            let position = LogPosition {
                applied: self.reader.head.index,
                schema: schema.version,
                ..LogPosition::default()
            };
            let builder = CopyBuilder::create_as(&path, &position, schema, FileFormat::Current);
            self.builder = Some(builder.map_err(refused)?);
        }
        Ok(())
    }

    /// Builds the indexes, and so checks the unique keys over plain columns.
    pub(super) fn complete(&mut self) -> Result<()> {
        let builder = self.builder.take().ok_or_else(wrong_call)?;
        builder.finish().map_err(refused)?;
        let length = self.directory.1.disk().length(&self.path());
        self.size.resize(length.unwrap_or(0))
    }

    /// Applies the next entries of the data cluster, which are all up to an index. See
    /// [`Replay::open`] for `had_source`.
    pub(super) fn apply(
        &mut self,
        entries: &[Delivery],
        upto: Index,
        had_source: bool,
    ) -> Result<()> {
        let replay = match self.replay.take() {
            Some(replay) => replay,
            None => Replay::open(&self.path(), had_source)?,
        };
        self.replay.insert(replay).apply(entries, upto)
    }

    /// Opens the complete file for reading.
    pub(super) fn open(&mut self) -> Result<TransferSource> {
        self.replay = None;
        TransferSource::open(&self.path()).map_err(failed)
    }
}

/// Converts the file's refusal of a definition, or of rows that violate a key.
fn refused(error: StorageError) -> Error {
    let message = "the contents of the backup cannot be stored";
    match error.failure() {
        Some(failure) => Error::new(
            SqlState::DATA_EXCEPTION,
            format!("{message}: {}", failure.message),
        ),
        None => Error::of_engine(SqlState::DATA_EXCEPTION, message, error),
    }
}
