//! MariaDB 10.11 or MySQL 8.0.30, or later, as the database of a replica.
//!
//! Entries are applied as on all [servers](pyql_db_server). The tables have native types and
//! can be read by other programs; invisible columns keep what those types cannot ([`layout`]).
//! pyql's own tables have names that begin with `_pyql_` ([`position`]).
//!
//! The server commits at every DDL statement. Schema changes and copies are atomic anyway:
//! they are prepared beside the tables ([`stage`]), committed with a list of the statements
//! that are left, and then finished ([`switch`]), after a crash by the next connection.
//!
//! Queries are pushed down to the server if all that they use is exact there ([`query`]).
//!
//! Tables of other programs are left alone unless they have the name of one of pyql's; see
//! [`name_conflicts`]. A database that keeps its own tables is a [`pyql_source`].
//!
//! No other crate uses the driver of MySQL. This one knows nothing of nodes or the log.

mod alter;
mod column_types;
mod config;
mod copy;
pub mod database;
mod entries;
mod errors;
mod existing;
mod fetch;
mod index_build;
mod layout;
pub mod name_conflicts;
mod names;
mod ordinary;
mod ownership;
mod pooler;
mod position;
mod query;
mod reading;
mod release;
mod requirements;
mod rows;
pub mod session;
mod settings;
mod source;
mod stage;
mod switch;
mod table_cache;
mod term;
#[cfg(test)]
pub(crate) mod testing;
#[cfg(test)]
mod tests;
mod trigger_error;
mod write_fence;
mod writing;
mod xa;

use std::sync::Arc;

use pyql_base::runtime::Runtime;
use pyql_catalog::EngineKind;
use pyql_db_server::connection::{QueryConnection, Result, Server, WriteConnection};
use pyql_db_server::index_builder::IndexBuilder;
use pyql_types::id::Index;

pub use config::Config;
pub use pooler::refuse_pooler;
pub use requirements::can_create_fence;
pub use write_fence::set_write_to;

#[pyql_macros::boxed_async]
impl Server for Config {
    fn engine(&self) -> EngineKind {
        EngineKind::Mysql
    }

    fn location(&self) -> String {
        format!("MySQL database {} at {}", self.database(), self.address())
    }

    fn index_builder(&self) -> Option<Arc<dyn IndexBuilder>> {
        Some(Arc::new(index_build::OnlineBuilder {
            config: self.clone(),
            is_source: false,
        }))
    }

    fn server_address(&self) -> String {
        self.address()
    }

    fn term(&self) -> Option<pyql_types::id::Term> {
        self.term
    }

    async fn reading(&self, runtime: &Runtime) -> Result<Box<dyn QueryConnection>> {
        Ok(Box::new(
            reading::MysqlReader::connect(self, runtime).await?,
        ))
    }

    async fn writing(&self, runtime: &Runtime, born: Index) -> Result<Box<dyn WriteConnection>> {
        Ok(Box::new(
            writing::MysqlWriter::connect(self, runtime, born).await?,
        ))
    }
}
