//! SQLite as the database of a replica: one file, one connection that writes on
//! its own thread, and any number of readers.
//!
//! The file is in WAL mode. A crash of the process loses nothing; a power loss
//! loses only commits after the durable index. pyql's own data are in tables
//! whose names begin with `_pyql_`.
//!
//! The engine handles entries, rows and running checksums. Leases, incarnations and
//! stable indexes are handled by the endpoint, and queries by the executor.

pub mod apply;
pub mod background;
mod build;
pub mod checkpoint;
pub mod copy;
pub mod database;
mod definitions;
pub mod difference;
pub mod existing;
#[cfg(test)]
mod fault_tests;
pub mod fetch;
mod file;
pub mod format;
pub mod hash;
mod loose;
pub mod position;
pub mod row_cache;
mod row_log;
mod schema;
mod stored_schema;
#[cfg(test)]
mod testing;
pub mod transfer;
pub mod untrusted;
pub mod user_file;
pub mod violations;
mod wal_pages;
mod watch;
pub mod writer;

use pyql_engine::{StorageError, describe};

/// Converts an error of reading: the file is damaged, unless the operation
/// itself failed.
fn damage(error: rusqlite::Error) -> StorageError {
    use rusqlite::ErrorCode::{
        CannotOpen, DatabaseBusy, DatabaseLocked, OperationInterrupted, OutOfMemory,
        SystemIoFailure,
    };
    let failed = matches!(
        error.sqlite_error_code(),
        Some(
            CannotOpen
                | DatabaseBusy
                | DatabaseLocked
                | OperationInterrupted
                | OutOfMemory
                | SystemIoFailure
        )
    );
    if failed {
        StorageError::from(error)
    } else {
        StorageError::Unreadable(describe(&error))
    }
}
