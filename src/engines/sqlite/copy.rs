//! Copies a complete replica file from a snapshot, and replaces a file with a
//! copy.
//!
//! The pages are copied unchanged, so both replicas must use the same version
//! of SQLite.

use std::path::Path;
use std::sync::Arc;

use pyql_catalog::schema::Schema;
use pyql_engine::StorageError;
use pyql_engine::copy::{beside, io, remove, remove_log};
use pyql_engine::position::LogPosition;
use pyql_executor::connections::FILE_NAMES;
use pyql_vfs::checksum::{self, WalState};
use pyql_vfs::wal_index;
use rusqlite::backup::{Backup, StepResult};
use rusqlite::{Connection, OpenFlags};

use super::position;
use super::{file, stored_schema};

/// The number of pages that are copied in one step, which takes a few
/// milliseconds.
const STEP_PAGES: i32 = 128;

/// The number of steps after which the copied pages are synced.
const SYNC_STEPS: u32 = 8;

/// Writes a copy of the file at its applied index to `target`, which must not
/// exist. Its progress is passed to `on_progress`, which may pause: the
/// rows copied and the total number of rows.
pub fn copy_out(
    path: &Path,
    target: &Path,
    on_progress: &dyn Fn(u64, u64),
) -> Result<(LogPosition, Arc<Schema>), StorageError> {
    copy_from(&file::open_reader(path)?, target, on_progress)
}

/// Like [`copy_out`], but copies from a connection, and ends its snapshot if it has one.
pub(super) fn copy_from(
    source: &Connection,
    target: &Path,
    on_progress: &dyn Fn(u64, u64),
) -> Result<(LogPosition, Arc<Schema>), StorageError> {
    let losses = wal_index::losses();
    if source.is_autocommit() {
        source.execute_batch("BEGIN")?;
    }
    // The first read opens the snapshot that is then copied.
    let log_position = position::load(source)?;
    let schema = stored_schema::load(source)?;
    let rows = count_rows(source, &schema)?;
    on_progress(0, rows);
    let mut copy = Connection::open(target)?;
    // The copy needs no journal, because it is used only once it is complete
    // and synced.
    copy.execute_batch("PRAGMA journal_mode = OFF; PRAGMA synchronous = OFF")?;
    let file = std::fs::File::open(target).map_err(io)?;
    {
        let backup = Backup::new(source, &mut copy)?;
        let mut steps = 0_u32;
        loop {
            match backup.step(STEP_PAGES)? {
                StepResult::Done => break,
                StepResult::More => {}
                other => return Err(StorageError::failed(format!("the copy ended as {other:?}"))),
            }
            let progress = backup.progress();
            let pages = u64::try_from(progress.pagecount).unwrap_or(0).max(1);
            let left = u64::try_from(progress.remaining).unwrap_or(0);
            on_progress(rows * pages.saturating_sub(left) / pages, rows);
            steps += 1;
            // Sync in small steps, because other files are synced to the same
            // disk.
            if steps.is_multiple_of(SYNC_STEPS) {
                file.sync_data().map_err(io)?;
            }
        }
    }
    source.execute_batch("COMMIT")?;
    if wal_index::losses() != losses {
        let lost = "the index of a write-ahead log was truncated meanwhile";
        return Err(StorageError::failed(lost));
    }
    drop(copy);
    file.sync_all().map_err(io)?;
    on_progress(rows, rows);
    Ok((log_position, schema))
}

pub(super) fn count_rows(source: &Connection, schema: &Schema) -> Result<u64, StorageError> {
    let mut rows = 0;
    for table in schema.tables.values() {
        let count = format!(
            "SELECT count(*) FROM {}",
            pyql_types::name::quote(&table.storage_name())
        );
        let count: i64 = source.query_row(&count, [], |row| row.get(0))?;
        rows += count.unsigned_abs();
    }
    Ok(rows)
}

/// Has the flipped bits of a closed copy corrected when it is read. Fails if it could mix old and new pages.
pub fn correct(copy: &Path) -> Result<(), StorageError> {
    pyql_vfs::register().map_err(StorageError::failed)?;
    checksum::correct_flipped_bits(copy);
    if checksum::prepare_wal(copy).map_err(io)? == WalState::Inconsistent {
        return Err(StorageError::failed("its write-ahead log is damaged"));
    }
    Ok(())
}

/// The position of a copy in the log.
pub fn inspect(copy: &Path) -> Result<LogPosition, StorageError> {
    let connection = Connection::open_with_flags(copy, OpenFlags::SQLITE_OPEN_READ_WRITE)?;
    position::load(&connection)
}

/// Replaces the database with a copy, whose file is moved or deleted. Only
/// readers that do not change the files when they close may still have the old
/// database open.
///
/// After a crash there is the old database, the new one, or a marker file by
/// which `finish_replacement` knows that it has work left.
pub fn replace(path: &Path, copy: &Path) -> Result<(), StorageError> {
    let incoming = beside(path, ".incoming");
    if std::fs::rename(copy, &incoming).is_err() {
        // The copy is on another file system.
        std::fs::copy(copy, &incoming).map_err(io)?;
        remove(copy)?;
    }
    sync(&incoming)?;
    sync_directory(path)?;
    std::fs::File::create(beside(path, ".replacing")).map_err(io)?;
    sync_directory(path)?;
    finish_replacement(path)
}

/// Completes a replacement that has begun, also after a crash. The copy may be the only replica.
pub(crate) fn finish_replacement(path: &Path) -> Result<(), StorageError> {
    let [mark, incoming] = [".replacing", ".incoming"].map(|suffix| beside(path, suffix));
    if !mark.try_exists().map_err(io)? {
        return remove(&incoming);
    }
    // Freeing large files is slow, and must happen after the lock is released.
    let _old = ["", "-wal"].map(|suffix| std::fs::File::open(beside(path, suffix)));
    {
        let _names = FILE_NAMES.write();
        remove_log(path)?;
        if incoming.try_exists().map_err(io)? {
            std::fs::rename(&incoming, path).map_err(io)?;
        }
    }
    sync_directory(path)?;
    remove(&mark)?;
    sync_directory(path)
}

/// Renames a file that cannot be used, with its write-ahead log, so that the operator can examine it.
pub fn set_aside(path: &Path) -> Result<(), StorageError> {
    let target = beside(path, ".damaged");
    remove_log(&target)?;
    // The database comes first, because it may look intact without its log.
    for ending in ["", "-wal"] {
        match std::fs::rename(beside(path, ending), beside(&target, ending)) {
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => return Err(io(error)),
            _ => {}
        }
    }
    remove_log(path)
}

fn sync(path: &Path) -> Result<(), StorageError> {
    let file = std::fs::File::open(path).map_err(io)?;
    file.sync_all().map_err(io)
}

fn sync_directory(path: &Path) -> Result<(), StorageError> {
    match path.parent() {
        Some(directory) if !directory.as_os_str().is_empty() => sync(directory),
        _ => Ok(()),
    }
}
