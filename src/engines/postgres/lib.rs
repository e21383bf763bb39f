//! PostgreSQL 13 or later as the database of a replica.
//!
//! The tables have the user's own definitions, whether the database is a [source](pyql_source) or a
//! mirror, and both are written by the same code. pyql's own data are in the schema `pyql`.
//!
//! Entries are applied as on all [servers](pyql_db_server). Queries that mean the same in
//! PostgreSQL as in pyql are translated, and pushed down.
//!
//! Tables of other programs are left alone unless they have the name of one of
//! pyql's; see [`name_conflicts`].
//!
//! No other crate is a client of PostgreSQL. This one knows nothing of nodes or the log.

mod address;
pub mod client;
mod collations;
mod config;
mod connection;
pub mod database;
pub mod databases;
mod ddl;
mod errors;
mod existing;
mod index_build;
mod large_objects;
mod layout;
mod locale;
mod locks;
mod look_up;
mod mirror;
pub mod name_conflicts;
mod ownership;
mod pooler;
mod privileges;
mod profile;
mod protocol;
mod pushdown;
mod running;
mod search_path;
mod server_calls;
mod server_table;
pub mod session;
pub mod settings;
mod source;
mod statements;
mod statistics;
mod stored;
mod term;
#[cfg(test)]
mod testing;
#[cfg(test)]
mod tests;
mod translate;
mod values;

use std::sync::Arc;

use pyql_base::runtime::Runtime;
use pyql_catalog::EngineKind;
use pyql_db_server::connection::{QueryConnection, Result, Server, WriteConnection};
use pyql_db_server::index_builder::IndexBuilder;
use pyql_types::id::Index;

pub use address::{FormerLocation, with_database};
pub use config::Config;
pub use name_conflicts::describe;
pub use pooler::refuse_pooler;
use source::connection::SourceConnection;

/// Stores the location that the write fence of a mirror names in its error.
pub async fn set_write_to(config: &Config, location: &str, runtime: &Runtime) -> Result<()> {
    let mut connection = SourceConnection::of_mirror(config, runtime).await?;
    mirror::refuse_old_form(&mut connection).await?;
    pyql_source::mirror::set_write_to(&mut connection, location).await
}

#[pyql_macros::boxed_async]
impl Server for Config {
    fn engine(&self) -> EngineKind {
        EngineKind::Postgres
    }

    fn server_address(&self) -> String {
        self.address.hosts[0].to_string()
    }

    fn location(&self) -> String {
        format!(
            "PostgreSQL database {} at {}",
            self.database(),
            self.server_address()
        )
    }

    fn term(&self) -> Option<pyql_types::id::Term> {
        self.term
    }

    async fn reading(&self, runtime: &Runtime) -> Result<Box<dyn QueryConnection>> {
        let connection = SourceConnection::of_mirror(self, runtime).await?;
        pyql_source::mirror::reading(Box::new(connection)).await
    }

    fn index_builder(&self) -> Option<Arc<dyn IndexBuilder>> {
        Some(Arc::new(index_build::ConcurrentBuilder {
            config: self.clone(),
            is_source: false,
        }))
    }

    async fn writing(&self, runtime: &Runtime, born: Index) -> Result<Box<dyn WriteConnection>> {
        let connection = SourceConnection::of_mirror(self, runtime).await?;
        pyql_source::mirror::writing(Box::new(connection), born, runtime).await
    }
}
