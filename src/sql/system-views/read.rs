//! Runs queries over system relations, which it first fills with their rows.

use std::sync::Arc;

use pyql_base::error::{Error, Result, SqlState};
use pyql_base::limits;
use pyql_catalog::schema::Schema;
use pyql_executor::dialect::Overlaid;
use pyql_executor::execution::Execution;
use pyql_executor::query::Failure;
use pyql_executor::{dialect, query, values};
use pyql_expression::context::Context;
use pyql_expression::query::Query;
use pyql_types::id::TableId;
use pyql_types::{Row, Value};

use super::connection_cache::{self, CachedConnection, ConnectionCache};
use super::relation::Relation;
use super::subjects::subjects;
use super::{CatalogView, SystemTable, registry, server_figures};

/// SQLite instructions between two checks of the statement's limits.
const STEPS_PER_TICK: i32 = 1_000;

/// The units of work that [`STEPS_PER_TICK`] instructions count as.
const UNITS_PER_TICK: usize = 8_000;

/// Relations that are not cached, but need nothing except the catalog and the clock.
const ON_EVERY_NODE: [&str; 3] = ["pg_database", "pg_db_role_setting", "pg_timezone_names"];

/// The system's relations.
pub struct System {
    schema: Arc<Schema>,
    tables: Arc<[SystemTable]>,
    connection_cache: ConnectionCache,
}

impl Default for System {
    fn default() -> System {
        System::new()
    }
}

impl System {
    /// Builds the definitions of all system relations. Their rows are computed on demand.
    pub fn new() -> System {
        let table = |relation: &Relation| SystemTable {
            table: Arc::new(relation.table.clone()),
            kind: relation.kind,
        };
        let tables: Arc<[SystemTable]> = registry::all().iter().map(table).collect();
        let mut schema = Schema::default();
        for SystemTable { table, .. } in tables.iter() {
            schema.tables.insert(table.id, table.clone());
        }
        System {
            schema: Arc::new(schema),
            tables,
            connection_cache: ConnectionCache::default(),
        }
    }

    /// The relations as a schema, for the planner.
    pub fn schema(&self) -> &Arc<Schema> {
        &self.schema
    }

    /// The definitions of the relations, for a [`CatalogView`].
    pub fn tables(&self) -> &Arc<[SystemTable]> {
        &self.tables
    }

    /// Whether a table is a system relation that shows what only the leader knows, such as
    /// sessions, locks, statistics and the values of sequences.
    pub fn needs_leader(table: TableId) -> bool {
        registry::find(table).is_some_and(|relation| {
            !connection_cache::is_cacheable(relation)
                && !ON_EVERY_NODE.contains(&relation.table.name.as_str())
        })
    }

    /// Whether a query may show [figures](pyql_catalog::server_statistics) in system relations.
    pub fn shows_server_figures(query: &Query) -> bool {
        let mut relations = dialect::tables(query)
            .into_iter()
            .filter_map(registry::find);
        relations.any(|relation| server_figures::are_used(query, &relation.table))
    }

    /// Runs a query over system relations.
    pub fn read(
        &self,
        view: &CatalogView,
        query: &Query,
        parameters: &Arc<[Value]>,
        context: &Arc<Context>,
    ) -> Result<Vec<Row>> {
        let mut cached = match self.connection_cache.take(view) {
            Some(cached) => cached,
            None => {
                let connection = rusqlite::Connection::open_in_memory().map_err(failed)?;
                query::prepare_connection(&connection).map_err(failed)?;
                CachedConnection::new(connection, view)
            }
        };
        let mut volatile = Vec::new();
        let mut is_complete = Ok(());
        let mut subjects = subjects(query, parameters, context);
        for id in dialect::tables(query) {
            let Some(relation) = registry::find(id) else {
                continue;
            };
            let has_estimates = server_figures::are_used(query, &relation.table);
            if has_estimates && cached.relations.remove(&id) {
                discard(&cached.connection, relation)?;
            }
            if cached.relations.contains(&id) {
                continue;
            }
            let narrowed = subjects.remove(&id).map(|subjects| CatalogView {
                subjects: Some(subjects),
                ..view.clone()
            });
            let view = narrowed.as_ref().unwrap_or(view);
            let mut rows = relation.rows(view);
            if has_estimates {
                server_figures::add(view, &relation.table, &mut rows);
            }
            // Once the work must end, texts no longer parse, and the rows from them are missing.
            is_complete = limits::scope::check();
            if is_complete.is_err() {
                break;
            }
            fill(&cached.connection, relation, rows).map_err(failed)?;
            if connection_cache::is_cacheable(relation) && narrowed.is_none() && !has_estimates {
                cached.relations.insert(id);
            } else {
                volatile.push(relation);
            }
        }
        let rows =
            is_complete.and_then(|()| run(&mut cached.connection, query, parameters, context));
        for relation in volatile {
            discard(&cached.connection, relation)?;
        }
        self.connection_cache.put(cached);
        rows
    }
}

fn discard(connection: &rusqlite::Connection, relation: &Relation) -> Result<()> {
    let name = dialect::stored_name(&relation.table);
    connection
        .execute_batch(&format!("DROP TABLE {name}"))
        .map_err(failed)
}

/// Runs a query over relations that have been filled.
fn run(
    connection: &mut rusqlite::Connection,
    query: &Query,
    parameters: &Arc<[Value]>,
    context: &Arc<Context>,
) -> Result<Vec<Row>> {
    let rendered = Arc::new(dialect::render(query, &Overlaid::new())?);
    let execution = Arc::new(Execution {
        rendered,
        parameters: parameters.clone(),
        context: context.clone(),
        overlay: None,
    });
    // What the query may take is looked at only while it runs, so that filled
    // relations are kept when it may not go on.
    let stop = || limits::spend(UNITS_PER_TICK).is_err();
    let handled = connection.progress_handler(STEPS_PER_TICK, Some(stop));
    handled.map_err(failed)?;
    let rows = query::collect(connection, &execution);
    let handled = connection.progress_handler(0, None::<fn() -> bool>);
    handled.map_err(failed)?;
    rows.map_err(|failure| match failure {
        Failure::Statement(error) => error,
        Failure::Interrupted => Error::new(SqlState::QUERY_CANCELED, "the query was interrupted"),
        Failure::Database(cause) => failed(cause),
    })
}

fn failed(cause: impl std::fmt::Display) -> Error {
    Error::of_engine(
        SqlState::INTERNAL_ERROR,
        "the system relations cannot be read",
        cause,
    )
}

fn fill(
    connection: &rusqlite::Connection,
    relation: &Relation,
    rows: Vec<Row>,
) -> rusqlite::Result<()> {
    let table = &relation.table;
    let name = dialect::stored_name(table);
    let columns = table.columns.iter().map(|column| {
        let collation = values::collation(&column.ty).map(|name| format!(" COLLATE {name}"));
        format!(
            "{}{}",
            dialect::quoted(&column.name),
            collation.unwrap_or_default()
        )
    });
    let columns: Vec<String> = columns.collect();
    // Insert all rows in one transaction; otherwise each insert would be one.
    connection.execute_batch(&format!("CREATE TABLE {name} ({})", columns.join(", ")))?;
    let transaction = connection.unchecked_transaction()?;
    let placeholders = vec!["?"; table.columns.len()].join(", ");
    let mut insert = connection.prepare(&format!("INSERT INTO {name} VALUES ({placeholders})"))?;
    for row in rows {
        insert.execute(rusqlite::params_from_iter(row.iter().map(values::encode)))?;
    }
    drop(insert);
    transaction.commit()
}
