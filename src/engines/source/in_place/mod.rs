//! The source as a replica, in its own tables and types.
//!
//! It is a [server](pyql_db_server) like any other, so outcomes are decided by the code of all
//! replicas, and only the changed rows and columns are written. No foreign key or trigger of the
//! user runs for them, since the log has their effects. Each commit is durable.
//!
//! The source has no side tables, so only the leader checks unique indexes over expressions. Tables
//! without a key need copies of their rows, see `keyless`.
//!
//! The tables that the source has not brought are in `managed` and `mirrored`.
//!
//! A PostgreSQL mirror has the same writer and reader, see `mirror`.

mod alter;
mod assumed;
mod batch;
mod drops;
mod key_changes;
mod locate;
mod managed;
mod migrating;
mod mirror;
mod mirrored;
mod read_back;
mod reader;
mod referenced;
mod reinsert;
mod repair;
mod replace;
mod rows;
mod sequences;
mod spellings;
mod storing;
mod tables;
mod tampering;
mod undo;
mod unlogged;
mod writer;

use std::sync::Arc;

use parking_lot::Mutex;
use pyql_base::runtime::Runtime;
use pyql_catalog::EngineKind;
use pyql_catalog::schema::Schema;
use pyql_db_server::connection::{QueryConnection, Result, Server, WriteConnection};
use pyql_db_server::index_builder::IndexBuilder;
use pyql_engine::StorageError;
use pyql_engine::position::LogPosition;
use pyql_macros::boxed_async;
use pyql_plan::Planner;
use pyql_types::id::{Index, Term};

pub(crate) use self::alter::accept;
pub(crate) use self::managed::ReadableTables;
pub(crate) use self::mirror::MirrorWriter;
pub(crate) use self::reader::Reader;
pub(crate) use self::sequences::SequenceEntries;
use self::tables::{LayoutCache, shapes};
pub(crate) use self::unlogged::Overwritable;
use crate::engine::{Connection, Engine};
use crate::fingerprint::shape_statements;
use crate::state::{self, entry};

pub(crate) struct InPlace {
    engine: Arc<dyn Engine>,
    database: uuid::Uuid,
    layouts: Arc<LayoutCache>,
    may_repair: Arc<Mutex<Overwritable>>,
    planner: Planner,
}

impl InPlace {
    pub(crate) fn new(
        engine: Arc<dyn Engine>,
        database: uuid::Uuid,
        may_repair: Arc<Mutex<Overwritable>>,
        planner: Planner,
    ) -> InPlace {
        InPlace {
            engine,
            database,
            layouts: Arc::default(),
            may_repair,
            planner,
        }
    }
}

#[boxed_async]
impl Server for InPlace {
    fn engine(&self) -> EngineKind {
        self.engine.kind()
    }

    fn location(&self) -> String {
        self.engine.location()
    }

    fn server_address(&self) -> String {
        self.engine.server_address()
    }

    fn term(&self) -> Option<Term> {
        self.engine.term()
    }

    async fn reading(&self, runtime: &Runtime) -> Result<Box<dyn QueryConnection>> {
        let mut connection = self.engine.connect(runtime).await?;
        connection.become_reader().await?;
        // A crash ends all connections, so no read can come before the writer has noticed it.
        if unlogged::is_emptied(&mut *connection).await? == Some(true) {
            return Err(StorageError::failed(
                "the server has emptied the unlogged tables",
            ));
        }
        Ok(Box::new(Reader::new(
            connection,
            self.database,
            self.layouts.clone(),
        )))
    }

    fn index_builder(&self) -> Option<Arc<dyn IndexBuilder>> {
        self.engine.index_builder()
    }

    async fn writing(&self, runtime: &Runtime, _: Index) -> Result<Box<dyn WriteConnection>> {
        let connection = self.engine.connect(runtime).await?;
        let mut writer = writer::Writer::new(
            connection,
            self.database,
            self.may_repair.clone(),
            self.layouts.clone(),
            runtime,
        );
        writer.planner = Some(self.planner);
        Ok(Box::new(writer))
    }
}

/// Returns the statements that make the tables a replica at a position.
pub(crate) async fn adoption(
    connection: &mut dyn Connection,
    schema: &Arc<Schema>,
    position: &LogPosition,
) -> Result<String> {
    state::expect_fenced(connection).await?;
    connection.survey(schema, true).await?;
    let syntax = connection.syntax();
    let shapes = shapes(schema, &connection.layouts(schema).await?)?;
    let statements = [
        format!("DELETE FROM {}", syntax.own("source_outcomes")),
        state::removal(syntax, entry::VERSIONS),
        state::put_statements(syntax, entry::SCHEMA, 0, schema)?,
        shape_statements(syntax, &shapes)?,
        state::put_statements(syntax, entry::POSITION, position.applied.0, position)?,
    ];
    let marker = unlogged::renewal(syntax, schema);
    Ok(statements
        .into_iter()
        .chain(marker)
        .collect::<Vec<_>>()
        .join("; "))
}
