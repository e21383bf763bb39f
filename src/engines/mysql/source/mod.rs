//! A MariaDB or MySQL database as a [source](pyql_source).
//!
//! Its changes come from the binary log, in which a position is a file's number and an offset. The
//! server keeps that log as long as its own settings say, whatever pyql has read.

mod added;
mod binlog;
mod capture;
mod catalog;
mod clauses;
mod connection;
mod elsewhere;
mod fence;
mod fingerprint;
mod json;
pub(crate) mod migration;
mod reading;
mod remainder;
mod requirements;
mod row_events;
mod settings;
mod statement;
mod text;
pub(crate) mod values;

use std::sync::Arc;

use pyql_base::runtime::Runtime;
use pyql_catalog::EngineKind;
use pyql_catalog::schema::Schema;
use pyql_db_server::connection::Result;
use pyql_db_server::index_builder::IndexBuilder;
use pyql_engine::source::message::{Following, Position, SourceError};
use pyql_macros::boxed_async;
use pyql_source::engine::{Connection, Engine, StreamLink};

use self::connection::SourceConnection;
use crate::Config;
use crate::index_build::OnlineBuilder;

#[boxed_async]
impl Engine for Config {
    fn kind(&self) -> EngineKind {
        EngineKind::Mysql
    }

    fn location(&self) -> String {
        pyql_db_server::connection::Server::location(self)
    }

    fn index_builder(&self) -> Option<Arc<dyn IndexBuilder>> {
        Some(Arc::new(OnlineBuilder {
            config: self.clone(),
            is_source: true,
        }))
    }

    fn term(&self) -> Option<pyql_types::id::Term> {
        self.term
    }

    fn server_address(&self) -> String {
        self.address()
    }

    async fn connect(&self, runtime: &Runtime) -> Result<Box<dyn Connection>> {
        Ok(Box::new(SourceConnection::open(self, runtime).await?))
    }

    async fn snapshot(
        &self,
        schema: &Schema,
        runtime: &Runtime,
    ) -> Result<(Box<dyn Connection>, Position)> {
        let mut connection = SourceConnection::open(self, runtime).await?;
        let position = capture::open_snapshot(&mut connection, schema).await?;
        Ok((Box::new(connection), position))
    }

    async fn stream(
        &self,
        following: &Following,
        link: StreamLink,
        runtime: &Runtime,
    ) -> SourceError {
        let Err(error) = binlog::run(self, following, link, runtime).await;
        error
    }
}
