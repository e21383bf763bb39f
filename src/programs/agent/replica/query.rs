//! Runs queries on a replica whose exact values only pyql can read: one in SQLite or
//! MySQL. They see the last applied entry, without asking a node.

use std::sync::Arc;

use futures::future::BoxFuture;
use pyql_base::error::{Error, Result, SqlState};
use pyql_base::limits::NodeLimits;
use pyql_binder::constant_context;
use pyql_catalog::EngineKind;
use pyql_catalog::schema::Schema;
use pyql_endpoint::{Fault, LocalEndpoint, Read, ReadError, ReadLevel, RowStream};
use pyql_engine::StorageError;
use pyql_expression::binding::Binding;
use pyql_json::Translation;
use pyql_local_endpoint::OpenReplica;
use pyql_parser::parse;
use pyql_plan::statement::Statement;
use pyql_remote_endpoint::RowFetcher;
use pyql_source::shard_tables;
use pyql_types::Type;
use pyql_types::id::ClusterId;
use tokio_util::sync::CancellationToken;

use super::{AgentReplica, chunks};

/// The types of a result's columns, and its rows.
type TypedRows = (Vec<Type>, RowStream);

impl AgentReplica {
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

    /// Those tables of a schema that the database has given to its data cluster; `None` unless it
    /// has joined with a list of tables.
    pub(crate) async fn held_tables(&self, schema: &Schema) -> Result<Option<Vec<String>>> {
        if !self.is_replica() {
            return Ok(None);
        }
        let read = async {
            let mut connection = self.database.source().connect(&self.runtime).await?;
            shard_tables::own(&mut *connection).await
        };
        let holding = read
            .await
            .map_err(|error: StorageError| unavailable(&error))?;
        Ok(holding.map(|holding| {
            let names = schema
                .tables
                .values()
                .map(|table| table.flat_name().into_owned());
            names
                .filter(|name| holding.any_of(std::slice::from_ref(name)).is_some())
                .collect()
        }))
    }

    /// Runs a query, and returns its rows with their types. `None` if other programs
    /// can read the tables.
    pub fn select<'a>(
        &'a self,
        statement: &'a Translation,
    ) -> BoxFuture<'a, Result<Option<TypedRows>>> {
        Box::pin(async move {
            let engine = self.database.engine();
            if engine == EngineKind::Postgres || engine == EngineKind::Mysql && !self.is_replica() {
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
            let plan = pyql_planner::plan(parsed, &binding, &statement.types)?;
            let Statement::Query(query) = plan.statement else {
                return Err(Error::internal("a request to read is no query"));
            };
            let replica = self.replica(cluster).await;
            let OpenReplica {
                replica, reader, ..
            } = replica.map_err(|fault: Fault| unavailable(&fault))?;
            let position = replica.position().await;
            let position = position.map_err(|fault| unavailable(&fault))?;
            let read = Read {
                incarnation: position.incarnation,
                level: ReadLevel::Session(position.applied),
                schema: schema.version,
                query: Arc::new(*query),
                parameters: statement.parameters.clone().into(),
                context,
                overlay: None,
                snapshot: None,
                cancel: CancellationToken::new(),
                until_rows: None,
                holds_locks: false,
                delegation: pyql_endpoint::Delegation::default(),
            };
            let rows = match reader {
                Some(reader) => reader.read(read).await,
                None => self.fetching(cluster, replica).await.read(read).await,
            };
            let rows = rows.map_err(|error| match error {
                ReadError::Statement(error) => error,
                other => unavailable(&other),
            })?;
            let types = plan.columns.into_iter().map(|column| column.ty);
            Ok(Some((types.collect(), rows.stream)))
        })
    }

    /// Runs queries on fetched rows, as a node does. Their files are removed with the chunks.
    async fn fetching(
        &self,
        cluster: ClusterId,
        replica: Arc<dyn LocalEndpoint>,
    ) -> Arc<RowFetcher> {
        let new = || {
            let limits = Arc::new(NodeLimits::new(None, &self.directory));
            Arc::new(RowFetcher::local(
                replica,
                cluster,
                &self.runtime,
                chunks(&self.directory),
                &limits,
            ))
        };
        self.fetching.lock().await.get_or_insert_with(new).clone()
    }
}

fn unavailable(reason: &impl std::fmt::Display) -> Error {
    Error::of_engine(
        SqlState::CANNOT_CONNECT_NOW,
        "the replica cannot be read now",
        reason,
    )
}
