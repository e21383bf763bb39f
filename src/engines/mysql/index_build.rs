//! Builds indexes with online DDL before their schema change is logged.
//!
//! The provisional name has a hash of the definition, so a schema change takes over only an index
//! that is exactly what it would have built. The `catalog` hides such indexes.

use std::sync::Arc;
use std::time::Duration;

use pyql_base::runtime::Runtime;
use pyql_catalog::schema::Schema;
use pyql_db_server::connection::{Result, SMALL_BYTES};
use pyql_db_server::index_builder::{IndexBuilder, PROVISIONAL_PREFIX, ProvisionalIndex};
use pyql_engine::index_build::PlannedChange;
use pyql_engine::ownership::ObjectName;
use pyql_macros::boxed_async;
use pyql_source::migration::Migration;
use pyql_types::name::{joined, quote};
use xxhash_rust::xxh3::xxh3_64;

use super::alter::{self, Fills};
use super::column_types::Literal;
use super::existing::catalog;
use super::existing::listed::{ListedKey, ListedTable};
use super::layout::Layout;
use super::reading::SMALL_ROWS;
use super::session::Session;
use super::switch::end_snapshots;
use super::{Config, ownership, source};

/// Online DDL locks its table for a moment at its start and end. The writer queues behind that
/// request, so the request must give up before the writer does.
const SETTINGS: &str = "SET lock_wait_timeout = 1";

/// The interval at which the server is asked whether a build waits for its lock.
const ASK_EVERY: Duration = Duration::from_millis(200);

const ONLINE: &str = "LOCK = NONE";

pub(crate) struct OnlineBuilder {
    pub(crate) config: Config,
    pub(crate) is_source: bool,
}

/// A clause of ALTER TABLE that adds an index.
struct Addition<'a> {
    start: &'a str,
    quoted_name: &'a str,
    columns: &'a str,
    provisional: String,
}

impl<'a> Addition<'a> {
    fn parse(table: &str, clause: &'a str) -> Option<Addition<'a>> {
        let start = ["ADD INDEX ", "ADD UNIQUE "]
            .into_iter()
            .find(|start| clause.starts_with(*start))?;
        let mut is_quoted = false;
        let (quoted_name, columns) =
            clause.strip_prefix(start)?.split_once(|character: char| {
                is_quoted ^= character == '"';
                character == ' ' && !is_quoted
            })?;
        let hash = xxh3_64(format!("{table} {clause}").as_bytes());
        Some(Addition {
            start,
            quoted_name,
            columns,
            provisional: format!("{PROVISIONAL_PREFIX}{hash:016x}"),
        })
    }
}

/// Returns a clause that takes over the index which was built for `clause`, or else `clause` itself.
pub(crate) async fn adopting(session: &mut Session, table: &str, clause: &str) -> Result<String> {
    if let Some(added) = Addition::parse(table, clause) {
        let sql = format!(
            "SELECT 1 FROM information_schema.statistics WHERE table_schema = database() \
             AND table_name = {} AND index_name = '{}'",
            Literal::text(table),
            added.provisional
        );
        if !session.fetch(&sql).await?.is_empty() {
            return Ok(format!(
                "RENAME INDEX {} TO {}",
                added.provisional, added.quoted_name
            ));
        }
    }
    Ok(clause.to_owned())
}

/// Ends the running builds. Returns the statements that drop all provisional indexes but `kept`.
pub(crate) async fn removal(session: &mut Session, kept: &[String]) -> Result<Vec<String>> {
    // The server would finish a build without its client.
    let running = format!(
        "SELECT id, info FROM information_schema.processlist WHERE db = database() \
         AND info REGEXP '^ALTER TABLE .* ADD (INDEX|UNIQUE) {PROVISIONAL_PREFIX}.*{ONLINE}$'"
    );
    for row in session.fetch(&running).await? {
        let id: u64 = row.parsed(0)?;
        let table = row
            .string(1)
            .split('"')
            .nth(1)
            .unwrap_or_default()
            .to_owned();
        if !ownership::is_outside(session, &table).await? {
            session.run(&format!("KILL {id}")).await?;
        }
    }
    let built = format!(
        "SELECT DISTINCT table_name, index_name FROM information_schema.statistics \
         WHERE table_schema = database() AND index_name REGEXP '^{PROVISIONAL_PREFIX}[0-9a-f]{{16}}$'"
    );
    let mut found = session.fetch(&built).await?;
    found.retain(|row| !kept.contains(&row.string(1)));
    let mut statements = Vec::new();
    if !found.is_empty() {
        let mut tables = catalog::read(session).await?.tables;
        for row in found {
            if ownership::is_outside(session, &row.string(0)).await? {
                continue;
            }
            let mut clauses = vec![format!("DROP INDEX {}", row.string(1))];
            clauses.extend(
                tables
                    .remove(&row.string(0))
                    .iter()
                    .flat_map(implicit_indexes),
            );
            statements.push(format!(
                "ALTER TABLE {} {}, {ONLINE}",
                quote(&row.string(0)),
                joined(clauses)
            ));
        }
    }
    Ok(statements)
}

/// The server drops the index that it has made for a foreign key as soon as another index can serve
/// that key. Returns the clauses that bring such indexes back, under the names that it gives them.
fn implicit_indexes(table: &ListedTable) -> Vec<String> {
    let mut clauses = Vec::new();
    for (name, reference) in &table.references {
        let serves = |key: &ListedKey| {
            let first = key.parts.iter().take(reference.columns.len());
            first.map(|part| &part.column).eq(&reference.columns)
        };
        if !table.keys.values().any(serves) {
            let is_unnamed = name.contains("_ibfk_") || table.keys.contains_key(name);
            let name = if is_unnamed {
                String::new()
            } else {
                quote(name)
            };
            let columns = joined(reference.columns.iter().map(|column| quote(column)));
            clauses.push(format!("ADD INDEX {name} ({columns})"));
        }
    }
    clauses
}

impl OnlineBuilder {
    /// The name of the table, and the clause by which the writer would add the index.
    async fn clause(
        &self,
        session: &mut Session,
        schema: &Arc<Schema>,
        planned: &PlannedChange,
    ) -> Result<(String, Option<String>)> {
        if !self.is_source {
            let [old, new] = [&planned.table, &planned.changed_table].map(Layout::of);
            let mut clauses = alter::clauses(&old, &new, &Fills::new()).unwrap_or_default();
            return Ok((old.name, clauses.pop()));
        }
        let database = schema.adopter(planned.table.id.0).unwrap_or_default();
        let migration = Migration::new(database, schema, std::slice::from_ref(&planned.change))?;
        let clause = source::migration::only_clause(session, &migration).await?;
        Ok((planned.table.name.clone(), clause))
    }

    /// Runs online DDL, and ends the agent's snapshots if it waits for a lock.
    async fn alter(&self, sql: &str, runtime: &Runtime) -> Result<()> {
        let mut session = Session::connect(&self.config, runtime).await?;
        let mut watcher = Session::connect(&self.config, runtime).await?;
        session.run(SETTINGS).await?;
        let waits = format!(
            "SELECT 1 FROM information_schema.processlist \
             WHERE id = is_used_lock({}) AND state LIKE 'Waiting for%metadata lock'",
            session.name.lock()
        );
        let mut running = std::pin::pin!(session.run(sql));
        loop {
            if let Ok(done) = runtime.timeout(ASK_EVERY, &mut running).await {
                return done;
            }
            if !watcher.fetch(&waits).await?.is_empty() {
                end_snapshots(&mut watcher).await?;
            }
        }
    }
}

#[boxed_async]
impl IndexBuilder for OnlineBuilder {
    async fn plan(
        &self,
        schema: &Arc<Schema>,
        planned: &PlannedChange,
        runtime: &Runtime,
    ) -> Result<Option<ProvisionalIndex>> {
        let mut session = Session::connect(&self.config, runtime).await?;
        let (table, clause) = self.clause(&mut session, schema, planned).await?;
        let Some(added) = clause
            .as_deref()
            .and_then(|clause| Addition::parse(&table, clause))
        else {
            return Ok(None);
        };
        let names = [ObjectName::flat(&table)];
        if !ownership::inventory(&mut session, &names)
            .await?
            .owns(&names[0])
        {
            return Ok(None);
        }
        let quoted = quote(&table);
        let size = format!(
            "SELECT greatest(table_rows, 1) FROM information_schema.tables WHERE table_schema = database() AND table_name = {} \
             AND (data_length > {SMALL_BYTES} OR (SELECT 1 FROM {quoted} LIMIT {SMALL_ROWS}, 1) IS NOT NULL)",
            Literal::text(&table)
        );
        let rows = session.value::<u64>(&size).await?;
        let statement = format!(
            "ALTER TABLE {quoted} {}{} {}, {ONLINE}",
            added.start, added.provisional, added.columns
        );
        Ok(rows.map(|rows| ProvisionalIndex {
            name: added.provisional,
            statement,
            rows,
            proves_rows: false,
        }))
    }

    async fn build(&self, index: &ProvisionalIndex, runtime: &Runtime) -> Result<()> {
        self.alter(&index.statement, runtime).await
    }

    async fn drop_except(&self, names: &[String], runtime: &Runtime) -> Result<()> {
        let mut session = Session::connect(&self.config, runtime).await?;
        for sql in removal(&mut session, names).await? {
            self.alter(&sql, runtime).await?;
        }
        Ok(())
    }
}
