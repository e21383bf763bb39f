//! MariaDB 10.11 or MySQL 8.0.30, or later, as the database of a replica.
//!
//! Entries are applied as on all [servers](super::server). The tables have native types and
//! can be read by other programs; invisible columns keep what those types cannot ([`layout`]).
//! pyql's own tables have names that begin with `_pyql_` ([`position`]).
//!
//! The server commits at every DDL statement. Schema changes and copies are atomic anyway:
//! they are prepared beside the tables ([`stage`]), committed with a list of the statements
//! that are left, and then finished ([`switch`]), after a crash by the next connection.
//!
//! Tables of other programs are left alone unless they have the name of one of pyql's; see
//! [`room`].

mod alter;
mod config;
mod copy;
pub mod database;
mod edits;
mod entries;
pub mod existing;
mod fetch;
mod layout;
mod names;
mod native;
mod ordinary;
mod position;
mod reading;
mod release;
mod requirements;
pub mod room;
mod rows;
pub mod seed;
pub mod session;
mod stage;
mod switch;
#[cfg(test)]
pub(super) mod testing;
#[cfg(test)]
mod tests;
mod writing;

pub use config::Config;

use crate::catalog::EngineKind;
use crate::engine::server::connection::{Reading, Result, Server, Writing};
use crate::engine::sqlite::StorageError;
use crate::runtime::Runtime;
use crate::types::id::Index;

/// The server's errors for a lock that was not granted in time, and for a deadlock.
const LOCKED: [u16; 2] = [1205, 1213];

/// The server's errors for a table, column or index that is missing or in the way, a value that
/// does not fit, a violated constraint, and a trigger's signal. Every write was checked before,
/// so another program has changed the tables.
const TAMPERED: [u16; 21] = [
    1017, 1048, 1051, 1054, 1060, 1061, 1062, 1072, 1091, 1146, 1176, 1264, 1265, 1292, 1364, 1366,
    1406, 1644, 1932, 3819, 4025,
];

#[async_trait::async_trait]
impl Server for Config {
    fn engine(&self) -> EngineKind {
        EngineKind::Mysql
    }

    fn place(&self) -> String {
        format!("MySQL database {} at {}", self.database(), self.address())
    }

    async fn reading(&self, runtime: &Runtime) -> Result<Box<dyn Reading>> {
        Ok(Box::new(reading::Reader::connect(self, runtime).await?))
    }

    async fn writing(&self, runtime: &Runtime, born: Index) -> Result<Box<dyn Writing>> {
        Ok(Box::new(
            writing::Writer::connect(self, runtime, born).await?,
        ))
    }
}

/// The number of an error that the server has sent.
fn error_number(error: &StorageError) -> Option<u16> {
    let message = error.to_string();
    message
        .strip_suffix(')')?
        .rsplit_once("(MySQL error ")?
        .1
        .parse()
        .ok()
}

/// The server's message and error number, for operators and logs.
impl From<mysql_async::Error> for StorageError {
    fn from(error: mysql_async::Error) -> StorageError {
        let found = match error {
            mysql_async::Error::Server(found) => found,
            mysql_async::Error::Io(error) => return StorageError::Failed(error.to_string()),
            other => return StorageError::Failed(other.to_string()),
        };
        let message = format!("{} (MySQL error {})", found.message, found.code);
        match found.code {
            code if LOCKED.contains(&code) => StorageError::Locked {
                message,
                change: None,
            },
            code if TAMPERED.contains(&code) => StorageError::Tampered(message),
            _ => StorageError::Failed(message),
        }
    }
}
