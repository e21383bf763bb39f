//! A PostgreSQL database as a [source](pyql_source).
//!
//! Its changes come from a logical replication slot and a publication of the imported tables, both
//! named after pyql.

mod access;
mod added;
mod capture;
mod catalog;
mod closure;
pub(crate) mod connection;
mod definitions;
mod exchange;
pub(crate) mod fence;
mod intervals;
mod large_objects;
pub(crate) mod layouts;
mod maintenance;
mod opaque;
mod other_users;
mod outlines;
mod padded_keys;
mod pgoutput;
pub(crate) mod publications;
mod queries;
mod reading;
mod remainder;
mod replication;
pub(crate) mod requirements;
mod restore;
mod server_objects;
mod settings;
mod snapshot;
mod stream;
mod workload;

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
use crate::index_build::ConcurrentBuilder;

#[boxed_async]
impl Engine for Config {
    fn kind(&self) -> EngineKind {
        EngineKind::Postgres
    }

    fn location(&self) -> String {
        pyql_db_server::connection::Server::location(self)
    }

    fn index_builder(&self) -> Option<Arc<dyn IndexBuilder>> {
        Some(Arc::new(ConcurrentBuilder {
            config: self.clone(),
            is_source: true,
        }))
    }

    fn term(&self) -> Option<pyql_types::id::Term> {
        self.term
    }

    fn server_address(&self) -> String {
        pyql_db_server::connection::Server::server_address(self)
    }

    async fn connect(&self, runtime: &Runtime) -> Result<Box<dyn Connection>> {
        Ok(Box::new(SourceConnection::open(self, runtime).await?))
    }

    async fn snapshot(
        &self,
        _: &Schema,
        runtime: &Runtime,
    ) -> Result<(Box<dyn Connection>, Position)> {
        let mut connection = SourceConnection::open(self, runtime).await?;
        let position = snapshot::open(&mut connection).await?;
        Ok((Box::new(connection), position))
    }

    async fn stream(
        &self,
        following: &Following,
        link: StreamLink,
        runtime: &Runtime,
    ) -> SourceError {
        let Err(error) = stream::run(self, following, link, runtime).await;
        error
    }
}
