//! SQLite as the database of a replica: one file, one connection that writes on
//! its own thread, and any number of readers.
//!
//! The file is in WAL mode. A crash of the process loses nothing; a power loss
//! loses only commits after the durable index. pyql's own data are in tables
//! whose names begin with `_pyql_`.
//!
//! The engine handles entries, rows and chain hashes. Leases, incarnations and
//! stable indexes are handled by the endpoint.

pub mod apply;
pub mod background;
pub mod checkpoint;
pub mod collations;
pub mod connections;
pub mod copy;
pub mod database;
pub mod dialect;
pub mod difference;
pub mod execution;
pub mod existing;
#[cfg(test)]
mod faults;
pub mod fetch;
pub mod file;
mod folds;
pub mod functions;
pub mod gather;
mod group_table;
mod groups;
pub mod hash;
mod hash_join;
mod helpers;
mod join_table;
pub mod memory;
pub mod options;
mod parallel_scan;
mod plans;
pub mod position;
pub mod query;
pub mod read;
mod read_ahead;
pub mod row_cache;
pub mod rows;
pub mod schema;
pub mod scratch;
pub mod sizes;
mod slow;
mod stored_schema;
mod strategy;
mod table_function;
mod temporary;
mod temporary_table;
#[cfg(test)]
mod testing;
pub mod transfer;
pub mod untrusted;
pub mod user_file;
pub mod values;
mod vfs;
pub mod wal_index;
pub mod watch;
mod windows;
mod work;
pub mod writer;
mod written;

use crate::catalog::schema::Table;
use crate::error::Error;
use crate::types::Row;
use crate::types::id::{Index, TransactionId};
use crate::types::name::quote;

/// The reason why the engine could not complete an operation. It is never
/// caused by a client's statement, and the open transaction has been rolled
/// back.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum StorageError {
    /// The entries do not follow the replica's applied index.
    #[error("the replica does not stand where the entries start")]
    WrongPosition,
    #[error("{0}")]
    Tampered(String),
    /// The file is not a readable replica.
    #[error("the file is no replica: {0}")]
    Unreadable(String),
    #[error("{0}")]
    Failed(String),
    /// Another program holds a lock, which this schema change needs, or other work.
    #[error("{message}")]
    Locked {
        message: String,
        change: Option<(Index, TransactionId)>,
    },
    /// The database failed while it applied this transaction.
    #[error("transaction {transaction}: {message}")]
    Transaction {
        index: Index,
        transaction: TransactionId,
        message: String,
    },
}

impl StorageError {
    pub(crate) fn failed(message: impl Into<String>) -> StorageError {
        StorageError::Failed(message.into())
    }
}

impl From<rusqlite::Error> for StorageError {
    fn from(error: rusqlite::Error) -> StorageError {
        use rusqlite::Error as Sqlite;
        use rusqlite::ErrorCode::{DatabaseCorrupt, NotADatabase};
        let unreadable = match &error {
            Sqlite::SqliteFailure(code, _) => matches!(code.code, NotADatabase | DatabaseCorrupt),
            Sqlite::QueryReturnedNoRows | Sqlite::InvalidColumnType(..) => true,
            Sqlite::FromSqlConversionFailure(..) => true,
            _ => false,
        };
        match unreadable {
            true => StorageError::Unreadable(describe(&error)),
            false => StorageError::Failed(describe(&error)),
        }
    }
}

/// SQLite's message and extended error code, for operators and logs.
pub(crate) fn describe(error: &rusqlite::Error) -> String {
    match error {
        rusqlite::Error::SqliteFailure(code, Some(message)) => {
            format!("{message} (SQLite code {})", code.extended_code)
        }
        other => other.to_string(),
    }
}

/// Reads a table's row from a query that selects all of its columns in order.
pub(crate) fn stored_row(row: &rusqlite::Row<'_>, table: &Table) -> crate::error::Result<Row> {
    let mut found = Row::with_capacity(table.columns.len());
    for (place, column) in table.columns.iter().enumerate() {
        let stored = row
            .get_ref(place)
            .map_err(|error| Error::internal(describe(&error)))?;
        found.push(values::decode(stored, &column.ty)?);
    }
    Ok(found)
}
