//! Settings for all connections to a replica's file.

use std::path::Path;
use std::time::Duration;

use pyql_engine::StorageError;
use pyql_executor::collations;
use pyql_executor::connections::FILE_NAMES;
use pyql_vfs::checksum::UNCHECKED_VFS;
use rusqlite::config::DbConfig;
use rusqlite::{Connection, OpenFlags};

/// The time that a connection waits for a lock.
pub(super) const BUSY_TIMEOUT: Duration = Duration::from_secs(2);

const READER_FLAGS: OpenFlags =
    OpenFlags::SQLITE_OPEN_READ_WRITE.union(OpenFlags::SQLITE_OPEN_NO_MUTEX);

/// Applies the settings that every connection to a replica's file needs. Memory
/// mapping is off, because truncating a mapped file would end the process. No
/// files are deleted when the connection is closed, because another file may
/// then be at the path. Our collations are registered.
pub(super) fn prepare(connection: &Connection) -> Result<(), StorageError> {
    connection.set_db_config(DbConfig::SQLITE_DBCONFIG_NO_CKPT_ON_CLOSE, true)?;
    connection.set_db_config(DbConfig::SQLITE_DBCONFIG_DEFENSIVE, true)?;
    // A quoted name that is not a column must be an error, not a string.
    connection.set_db_config(DbConfig::SQLITE_DBCONFIG_DQS_DML, false)?;
    connection.set_db_config(DbConfig::SQLITE_DBCONFIG_DQS_DDL, false)?;
    use_log(connection)?;
    connection.execute_batch(
        "PRAGMA synchronous = NORMAL; PRAGMA wal_autocheckpoint = 0; \
         PRAGMA checkpoint_fullfsync = ON; PRAGMA mmap_size = 0;",
    )?;
    connection.busy_timeout(BUSY_TIMEOUT)?;
    collations::register(connection)?;
    Ok(())
}

/// Opens a replica's file for reading, outside the pool of connections.
pub(super) fn open_reader(path: &Path) -> Result<Connection, StorageError> {
    let _names = FILE_NAMES.read();
    as_reader(Connection::open_with_flags(path, READER_FLAGS)?)
}

/// Like [`open_reader`], but also reads pages that are damaged, or that another program has changed.
pub(super) fn open_unchecked(path: &Path) -> Result<Connection, StorageError> {
    let _names = FILE_NAMES.read();
    as_reader(Connection::open_with_flags_and_vfs(
        path,
        READER_FLAGS,
        UNCHECKED_VFS,
    )?)
}

fn as_reader(connection: Connection) -> Result<Connection, StorageError> {
    prepare(&connection)?;
    connection.execute_batch("PRAGMA query_only = ON")?;
    Ok(connection)
}

/// Switches the database to a write-ahead log. The rows must be read to the
/// end, because SQLite makes the change, which may fail, only after it has
/// returned the mode.
fn use_log(connection: &Connection) -> Result<(), StorageError> {
    let mut statement = connection.prepare("PRAGMA journal_mode = WAL")?;
    let mut rows = statement.query([])?;
    let mut mode = String::new();
    while let Some(row) = rows.next()? {
        mode = row.get(0)?;
    }
    match mode.as_str() {
        "wal" => Ok(()),
        other => Err(StorageError::failed(format!("its journal stays {other}"))),
    }
}
