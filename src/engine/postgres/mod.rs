//! PostgreSQL 13 or later as the database of a replica.
//!
//! The tables are in schemas of the same names, with native types, and can be read
//! by other programs. pyql's own data are in the schema `pyql`.
//!
//! Entries are applied as on all [servers](super::server).
//!
//! Tables of other programs are left alone unless they have the name of one of
//! pyql's; see [`room`].

mod bulk;
mod change;
mod config;
mod connection;
mod copy;
pub mod database;
mod edits;
pub mod existing;
mod fetch;
mod locks;
mod position;
mod privileges;
mod reading;
mod release;
mod release_partitions;
mod release_types;
pub mod room;
mod rows;
mod schema;
pub mod seed;
pub mod session;
mod stored;
#[cfg(test)]
pub(super) mod testing;
#[cfg(test)]
mod tests;
mod tls;
mod values;
mod write;
mod writing;

pub use config::Config;
pub use edits::set_write_to;
pub use room::describe;

use crate::catalog::EngineKind;
use crate::engine::server::connection::{Reading, Result, Server, Writing, failed};
use crate::engine::sqlite::StorageError;
use crate::runtime::Runtime;
use crate::types::id::Index;
use session::Session;

#[async_trait::async_trait]
impl Server for Config {
    fn engine(&self) -> EngineKind {
        EngineKind::Postgres
    }

    fn place(&self) -> String {
        let hosts: Vec<String> = self
            .driver
            .get_hosts()
            .iter()
            .map(|host| format!("{host:?}"))
            .collect();
        let database = self.driver.get_dbname().unwrap_or_default();
        format!("PostgreSQL database {database} at {}", hosts.join(", "))
    }

    async fn reading(&self, runtime: &Runtime) -> Result<Box<dyn Reading>> {
        let session = Session::connect(self, runtime).await?;
        Ok(Box::new(reading::Reader {
            session,
            cursor: None,
        }))
    }

    async fn writing(&self, runtime: &Runtime, born: Index) -> Result<Box<dyn Writing>> {
        let mut session = Session::connect_writer(self, runtime).await?;
        position::prepare(&mut session, born).await?;
        Ok(Box::new(session))
    }
}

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
