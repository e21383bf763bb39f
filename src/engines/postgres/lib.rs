//! PostgreSQL 13 or later as the database of a replica.
//!
//! The tables are in schemas of the same names, with native types, and can be read
//! by other programs. pyql's own data are in the schema `pyql`.
//!
//! Entries are applied as on all [servers](pyql_db_server). Queries that mean the same in
//! PostgreSQL as in pyql are translated, and pushed down.
//!
//! Tables of other programs are left alone unless they have the name of one of
//! pyql's; see [`name_conflicts`]. A database that keeps its own tables is a [`pyql_source`].
//!
//! No other crate uses the driver of PostgreSQL. This one knows nothing of nodes or the log.

mod bulk;
mod change;
mod collations;
mod config;
mod connection;
mod convert;
mod copy;
pub mod database;
mod errors;
mod existing;
mod extra_indexes;
mod fetch;
mod identity;
mod index_build;
mod large_objects;
mod layout;
mod locks;
mod look_up;
pub mod name_conflicts;
mod named_objects;
mod objects;
mod ownership;
mod pipeline;
mod pooler;
mod position;
mod privileges;
mod profile;
mod pushdown;
mod reading;
mod release;
mod release_collations;
mod release_names;
mod release_partitions;
mod release_types;
mod release_views;
mod rows;
mod running;
mod schema;
mod server_table;
pub mod session;
mod source;
mod staged;
mod statements;
mod statistics;
mod stored;
#[cfg(test)]
mod testing;
#[cfg(test)]
mod tests;
mod tls;
mod translate;
mod values;
mod write;
mod write_fence;
mod writing;

use std::sync::Arc;

use pyql_base::runtime::Runtime;
use pyql_catalog::EngineKind;
use pyql_db_server::connection::{QueryConnection, Result, Server, WriteConnection, failed};
use pyql_db_server::index_builder::IndexBuilder;
use pyql_types::id::Index;
use tokio_postgres::config::Host;

pub use config::Config;
pub use name_conflicts::describe;
pub use pooler::refuse_pooler;
use session::Session;
pub use write_fence::set_write_to;

#[pyql_macros::boxed_async]
impl Server for Config {
    fn engine(&self) -> EngineKind {
        EngineKind::Postgres
    }

    fn server_address(&self) -> String {
        let host = match self.driver.get_hosts().first() {
            Some(Host::Tcp(name)) => name.clone(),
            Some(Host::Unix(path)) => path.display().to_string(),
            None => String::new(),
        };
        let port = self.driver.get_ports().first().unwrap_or(&5432);
        format!("{host}:{port}")
    }

    fn location(&self) -> String {
        let database = self
            .driver
            .get_dbname()
            .or(self.driver.get_user())
            .unwrap_or_default();
        format!(
            "PostgreSQL database {database} at {}",
            self.server_address()
        )
    }

    async fn reading(&self, runtime: &Runtime) -> Result<Box<dyn QueryConnection>> {
        let mut session = Session::connect(self, runtime).await?;
        session.become_reader(position::APPLIED).await?;
        Ok(Box::new(reading::PostgresReader {
            session,
            cursor: None,
        }))
    }

    fn index_builder(&self) -> Option<Arc<dyn IndexBuilder>> {
        Some(Arc::new(index_build::ConcurrentBuilder {
            config: self.clone(),
            is_source: false,
        }))
    }

    async fn writing(&self, runtime: &Runtime, born: Index) -> Result<Box<dyn WriteConnection>> {
        let mut session = Session::connect_writer(self, runtime).await?;
        position::prepare(&mut session, born).await?;
        Ok(Box::new(session))
    }
}
