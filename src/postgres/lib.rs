//! PostgreSQL 13 or later as the database of a replica.
//!
//! The tables are in schemas of the same names, with native types, and can be read
//! by other programs. pyql's own data are in the schema `pyql`.
//!
//! Entries are applied as on all [servers](pyql_db_server). Queries that mean the same in
//! PostgreSQL as in pyql are translated, and run there whole.
//!
//! Tables of other programs are left alone unless they have the name of one of
//! pyql's; see [`room`].
//!
//! No other crate uses the driver of PostgreSQL. This one knows nothing of nodes or the log.

mod bulk;
mod change;
mod config;
mod connection;
mod copy;
pub mod database;
mod edits;
mod errors;
pub mod existing;
mod fetch;
pub mod import;
mod locks;
mod pooler;
mod position;
mod privileges;
mod reading;
mod release;
mod release_partitions;
mod release_types;
pub mod room;
mod rows;
mod running;
mod schema;
pub mod session;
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
mod writing;

use pyql_base::runtime::Runtime;
use pyql_catalog::EngineKind;
use pyql_db_server::connection::{QueryConnection, Result, Server, WriteConnection, failed};
use pyql_types::id::Index;

pub use config::Config;
pub use edits::set_write_to;
pub use pooler::refuse_pooler;
pub use room::describe;
use session::Session;

#[async_trait::async_trait]
impl Server for Config {
    fn engine(&self) -> EngineKind {
        EngineKind::Postgres
    }

    fn location(&self) -> String {
        let hosts: Vec<String> = self
            .driver
            .get_hosts()
            .iter()
            .map(|host| format!("{host:?}"))
            .collect();
        let database = self.driver.get_dbname().unwrap_or_default();
        format!("PostgreSQL database {database} at {}", hosts.join(", "))
    }

    async fn reading(&self, runtime: &Runtime) -> Result<Box<dyn QueryConnection>> {
        let mut session = Session::connect(self, runtime).await?;
        session.end_queries_with_connection().await;
        Ok(Box::new(reading::PostgresReader {
            session,
            cursor: None,
            scope: session::QueryScope::UNLIMITED,
        }))
    }

    async fn writing(&self, runtime: &Runtime, born: Index) -> Result<Box<dyn WriteConnection>> {
        let mut session = Session::connect_writer(self, runtime).await?;
        position::prepare(&mut session, born).await?;
        Ok(Box::new(session))
    }
}
