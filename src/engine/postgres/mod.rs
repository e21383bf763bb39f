//! PostgreSQL 13 or later as the database of a replica.
//!
//! The tables are in schemas of the same names, with native types, and can be read
//! by other programs. pyql's own data are in the schema `pyql`.
//!
//! No rule of the server decides an outcome. The rows that entries may touch
//! are fetched into a [`Partial`](crate::engine::sqlite::apply::Partial)
//! database, on which the code of the embedded replicas applies them. The
//! changes are then written in one transaction with the position, see
//! [`writer`].
//!
//! Tables of other programs are left alone unless they have the name of one of
//! pyql's; see [`room`].
//!
//! Not handled: TLS.

mod bulk;
mod change;
mod connection;
pub mod copy;
pub mod database;
mod edits;
pub mod existing;
mod fetch;
mod groups;
pub mod hash;
mod locks;
mod position;
mod privileges;
mod release;
mod release_types;
pub mod room;
mod rows;
mod schema;
pub mod seed;
pub mod session;
pub mod snapshot;
mod stored;
#[cfg(test)]
mod testing;
#[cfg(test)]
mod tests;
mod values;
mod write;
pub mod writer;

pub use room::describe;
pub use tokio_postgres::Config;

use crate::engine::sqlite::StorageError;
use crate::error::Error;

/// The server's message and SQLSTATE, for operators and logs.
impl From<tokio_postgres::Error> for StorageError {
    fn from(error: tokio_postgres::Error) -> StorageError {
        let Some(found) = error.as_db_error() else {
            let source = std::error::Error::source(&error);
            let source = source.map(|it| format!(": {it}")).unwrap_or_default();
            return StorageError::Failed(format!("{error}{source}"));
        };
        let detail = found.detail().map(|it| format!(": {it}"));
        let (code, detail) = (found.code().code(), detail.unwrap_or_default());
        let message = format!("{}{detail} (SQLSTATE {code})", found.message());
        // Every write was checked before. If a table or column is missing or has
        // another type, or a constraint is violated, another program has
        // changed the tables.
        match code.get(..2) {
            Some("0A" | "23" | "3F" | "42") => StorageError::Tampered(message),
            // PostgreSQL 13 has no infinite numerics. It would refuse the write for ever.
            _ if code == "22P03" => StorageError::Tampered(message),
            _ if code == "55P03" => StorageError::Locked {
                message,
                change: None,
            },
            _ => StorageError::Failed(message),
        }
    }
}

fn failed(error: Error) -> StorageError {
    StorageError::failed(error.to_string())
}
