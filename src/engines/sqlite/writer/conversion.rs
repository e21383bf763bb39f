//! Writes the file of an embedded replica anew, in the current format and with the best layout for
//! each table. The endpoint lets the new file catch up with the log, and then exchanges the files.

use std::fs::File;
use std::path::Path;

use pyql_engine::StorageError;
use pyql_engine::copy::{io, remove_log};
use pyql_executor::sizes::overflowing_share;

use super::Writer;
use crate::definitions;
use crate::format::FileFormat;
use crate::transfer::{CopyBuilder, TransferSource, fill};

/// The share of a clustered table's rows that may overflow. A search compares about 20 rows, so it
/// then reads one more page.
const OVERFLOWING_MAX: f64 = 0.05;

/// The distance between SQLite's schema versions in the old and the new file. While snapshots of
/// both are open, the optimizer tells its samples apart by this version.
const VERSION_DISTANCE: i32 = 1 << 20;

/// The number of SQLite's steps between two calls of a conversion's `goes_on`.
const STEPS_PER_CALL: i32 = 20_000;

/// The new file is synced whenever it has grown by this much, since the log shares its disk.
const UNSYNCED_BYTES_MAX: u64 = 4 << 20;

impl Writer {
    /// Whether the file has the portable format, or a table whose rows have outgrown its layout. A
    /// user's file is never converted.
    pub fn needs_conversion(&self) -> Result<bool, StorageError> {
        let database = &self.database;
        if database.format == FileFormat::Portable {
            return Ok(database.is_embedded());
        }
        for table in self.schema.tables.values() {
            if database.has_outgrown_layout(table)? {
                let root = definitions::root_page(database, &table.storage_name())?;
                if overflowing_share(database.connection(), root) > Some(OVERFLOWING_MAX) {
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }

    /// Whether an index is being built ahead. Another file would lack that work.
    pub fn is_building(&self) -> bool {
        !self.builds.is_empty()
    }

    /// Writes a snapshot of the replica at `path` to `target`, and opens that. `goes_on` is called
    /// often, may pause, and ends the work with `false`.
    pub fn open_converted(
        path: &Path,
        target: &Path,
        on_progress: &dyn Fn(u64, u64),
        mut goes_on: impl FnMut() -> bool + Send + 'static,
    ) -> Result<Writer, StorageError> {
        let source = TransferSource::open(path)?;
        let position = source.log_position;
        let mut builder =
            CopyBuilder::create_as(target, &position, &source.schema, FileFormat::Current)?;
        let version: i32 = source
            .connection
            .query_row("PRAGMA schema_version", [], |row| row.get(0))?;
        let connection = builder.database.connection_mut();
        connection.pragma_update(
            None,
            "schema_version",
            version.wrapping_add(VERSION_DISTANCE),
        )?;
        let file = File::open(target).map_err(io)?;
        let growing = File::open(target).map_err(io)?;
        let mut synced = 0;
        let mut sync = move || {
            let length = growing.metadata()?.len();
            if length < synced + UNSYNCED_BYTES_MAX {
                return Ok(());
            }
            synced = length;
            growing.sync_data()
        };
        connection.progress_handler(STEPS_PER_CALL, Some(move || sync().is_err() || !goes_on()))?;
        fill(builder, source, on_progress)?;
        file.sync_all().map_err(io)?;
        // Closing it later would release the writer's locks.
        drop(file);
        Writer::open(target, position.applied)
    }

    /// Moves the whole write-ahead log into a file that has no readers, and syncs the file.
    pub fn empty_log(&self) -> Result<(), StorageError> {
        self.cut_log()?;
        match self.watch.log_path().metadata().map_err(io)?.len() {
            0 => Ok(()),
            _ => Err(StorageError::failed("the write-ahead log is still in use")),
        }
    }

    /// Closes a file that has no readers, so that it can be moved without its write-ahead log.
    pub fn close_whole(self) -> Result<(), StorageError> {
        self.empty_log()?;
        let path = self.path.clone();
        drop(self);
        remove_log(&path)
    }
}
