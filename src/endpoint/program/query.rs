//! Runs queries on a replica whose tables only pyql can read: those of a SQLite
//! file. They see the last applied entry, without asking a node.

use std::sync::Arc;

use tokio_util::sync::CancellationToken;

use super::Program;
use crate::catalog::EngineKind;
use crate::catalog::schema::Schema;
use crate::endpoint::{Fault, Level, Read, ReadError, RowStream};
use crate::engine::sqlite::StorageError;
use crate::engine::sqlite::apply::constant_context;
use crate::error::{Error, Result};
use crate::plan::bind::{self, Binding};
use crate::plan::parse;
use crate::plan::pyql::Translation;
use crate::plan::statement::Statement;
use crate::types::Type;

impl Program {
    /// The schema of the replica; `None` if the database is no replica.
    pub async fn schema(&self) -> Result<Option<Arc<Schema>>> {
        if self.database.engine() != EngineKind::Sqlite && !self.is_replica() {
            // Asking a server takes a connection.
            return Ok(None);
        }
        let found = self.database.replica_schema(&self.runtime).await;
        let found = found.map_err(|error: StorageError| unavailable(&error))?;
        Ok(found.map(|(_, schema)| schema))
    }

    /// Runs a query, and returns its rows with their types. `None` if other programs
    /// can read the tables.
    pub async fn select(&self, statement: &Translation) -> Result<Option<(Vec<Type>, RowStream)>> {
        if self.database.engine() != EngineKind::Sqlite {
            return Ok(None);
        }
        let found = self.database.replica_schema(&self.runtime).await;
        let found = found.map_err(|error: StorageError| unavailable(&error))?;
        let Some((cluster, schema)) = found else {
            return Ok(None);
        };
        let context = Arc::new(constant_context(&schema));
        let binding = Binding {
            schema: &schema,
            system: &context.system,
            context: &context,
        };
        let parsed = parse::parse(&statement.sql)?;
        let parsed = parsed.first().ok_or_else(|| unavailable(&"no query"))?;
        let plan = bind::plan(parsed, &binding, &statement.types)?;
        let Statement::Query(query) = plan.statement else {
            return Err(Error::internal("a request to read is no query"));
        };
        let replica = self.replica(cluster).await;
        let replica = replica.map_err(|fault: Fault| unavailable(&fault))?.replica;
        let position = replica.position().await;
        let position = position.map_err(|fault| unavailable(&fault))?;
        let rows = replica.read(Read {
            incarnation: position.incarnation,
            level: Level::Any,
            schema: schema.version,
            query: Arc::new(*query),
            parameters: statement.parameters.clone().into(),
            context,
            overlay: None,
            snapshot: None,
            cancel: CancellationToken::new(),
        });
        let rows = rows.await.map_err(|error| match error {
            ReadError::Statement(error) => error,
            other => unavailable(&other),
        })?;
        let types = plan.columns.into_iter().map(|column| column.ty);
        Ok(Some((types.collect(), rows.stream)))
    }
}

fn unavailable(reason: &impl std::fmt::Display) -> Error {
    Error::unavailable(format!("the replica cannot be read now: {reason}"))
}
