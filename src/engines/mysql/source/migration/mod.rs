//! Makes [migrations](pyql_source::migration) in a source: the changes of tables, columns, keys, indexes
//! and checks. Comments, privileges and sequences stay in the data cluster.
//!
//! The [`plan`] edits the server's own [`definition`] of each table, and a [`transition`] turns the
//! difference into one ALTER TABLE. Nothing is destroyed before the commit:
//! - a dropped column or table only gets a hidden name;
//! - a column whose values change gets a successor, which [`conversion`] fills;
//! - a new table gets its name last, in the one statement that renames all tables.
//!
//! So the [`journal`] can undo a migration at any point, also after the server has refused its rows.

mod columns;
mod conversion;
mod definition;
mod dependents;
mod journal;
pub(super) mod original;
mod parts;
mod plan;
mod references;
mod transition;
mod types;

use pyql_base::error::{Error, SqlState};
use pyql_db_server::connection::Result;
use pyql_engine::StorageError;
use pyql_macros::boxed_async;
use pyql_source::engine::{Queries, Translation, untranslatable};
use pyql_source::migration::{JOURNAL, Migration, Migrator};
use pyql_source::state;
use pyql_types::name::{joined, quote};

use self::definition::Definition;
use self::journal::{Journal, JournaledTable};
use self::plan::TablePlan;
use self::transition::{COPY, Transition, reference_statements, renaming};
use super::connection::SourceConnection;
use super::fence;
use crate::errors::{NOT_INSTANT, TRANSIENT, error_number, is_among};
use crate::index_build::adopting;
use crate::requirements::is_denied;
use crate::session::Session;

/// The beginnings of the names of a column that is dropped after the commit, and of a successor while
/// it is filled.
const DROPPED_COLUMN: &str = "_pyql_dropped_";
const NEW_COLUMN: &str = "_pyql_new_";

/// The beginning of the name that a table has within RENAME TABLE, after the prefix of pyql's tables.
const MOVED_TABLE: &str = "moved_";

/// The clause of ALTER TABLE that makes a migration, if it has only one.
pub(crate) async fn only_clause(
    session: &mut Session,
    migration: &Migration,
) -> Result<Option<String>> {
    let tables = plan::plan(session, migration, &Journal::default())
        .await?
        .unwrap_or_default();
    let clauses = tables
        .iter()
        .flat_map(|table| table.whole().clauses(session.is_mariadb));
    Ok(<[String; 1]>::try_from(clauses.collect::<Vec<_>>())
        .ok()
        .map(|[only]| only))
}

#[boxed_async]
impl Migrator for SourceConnection {
    async fn needs_ddl(&mut self, migration: &Migration) -> Result<Translation<bool>> {
        let tables = checked_plan(self, migration, &Journal::default()).await?;
        Ok(tables.map(|tables| tables.iter().any(TablePlan::changes)))
    }

    async fn migrate(&mut self, migration: &Migration) -> Result<()> {
        let journal = Journal::load(self).await?;
        let tables = checked_plan(self, migration, &journal)
            .await?
            .map_err(untranslatable)?;
        if !tables.iter().any(TablePlan::changes) {
            return Ok(());
        }
        self.lock(true).await?;
        let made = make(self, migration, &tables, journal).await;
        made.map_err(as_refusal).and(self.lock(false).await)
    }

    async fn complete(&mut self) -> Result<()> {
        Journal::load(self).await?.complete(self).await
    }

    async fn undo(&mut self) -> Result<bool> {
        Journal::load(self).await?.undo(self).await
    }

    async fn lock(&mut self, is_locked: bool) -> Result<()> {
        let name = fence::lock_name(self.config.shard, "migration");
        // Foreign keys are added without a scan. A failed renaming leaves the other setting.
        // An old key may refer to an index that is not unique.
        self.run("SET foreign_key_checks = 0 /*!80400 , restrict_fk_on_non_standard_key = 0 */")
            .await?;
        if !is_locked {
            return self
                .run(&format!("DO release_lock({name})"))
                .await
                .map(drop);
        }
        let sql =
            format!("SELECT if(is_used_lock({name}) = connection_id(), 1, get_lock({name}, 1))");
        match state::number(self, &sql).await? {
            Some(1) => Ok(()),
            _ => Err(StorageError::failed(
                "the server is still working on a migration",
            )),
        }
    }
}

async fn checked_plan(
    connection: &mut SourceConnection,
    migration: &Migration,
    journal: &Journal,
) -> Result<Translation<Vec<TablePlan>>> {
    let planned = plan::plan(connection.session().await?, migration, journal).await?;
    if let Ok(tables) = &planned
        && let Some(object) = dependents::broken(connection, tables).await?
    {
        return Ok(Err(format!(
            "a change that would break {object} of the source"
        )));
    }
    Ok(planned)
}

async fn make(
    connection: &mut SourceConnection,
    migration: &Migration,
    tables: &[TablePlan],
    mut journal: Journal,
) -> Result<()> {
    let creations = record(connection, tables, &mut journal).await?;
    journal.commit(connection).await?;
    for table in tables.iter().filter(|table| !table.successors.is_empty()) {
        alter(connection, table.stage(0)).await?;
        conversion::fill(connection, migration, table).await?;
    }

    // A new table may take the names of constraints that the others give up.
    let all: Vec<_> = tables.iter().map(TablePlan::whole).collect();
    let [drops, additions] = reference_statements(&all);
    if !drops.is_empty() {
        check_may_refer(connection).await?;
    }
    run_all(connection, &drops).await?;
    for table in tables {
        alter(connection, table.stage(1)).await?;
        alter(connection, table.stage(2)).await?;
    }
    run_all(connection, &[creations, additions].concat()).await?;
    if migration.steps().any(|step| step.before.is_restoring()) {
        keep_index_names(connection, tables).await?;
    }
    let names: Vec<_> = tables
        .iter()
        .map(|table| [&*table.states[0].name, &table.name])
        .collect();
    let syntax = connection.syntax();
    run_all(
        connection,
        renaming(&names, &syntax.own(MOVED_TABLE)).as_slice(),
    )
    .await?;

    // This lock keeps other sessions from undoing the migration until its transaction has ended.
    let sql = format!(
        "{}; SELECT 1 FROM {} WHERE name = '{JOURNAL}' FOR UPDATE",
        syntax.begin_write,
        syntax.own("source")
    );
    connection.run(&sql).await.map(drop)
}

/// Renames the indexes of added foreign keys back. The server replaces an index that it has created
/// for an earlier key by one with the name of the new key.
async fn keep_index_names(connection: &mut SourceConnection, tables: &[TablePlan]) -> Result<()> {
    for table in tables.iter().filter(|own| !own.is_new && own.changes()) {
        let to = table.whole().to;
        let from = &Definition::read(connection.session().await?, &to.name).await?;
        let lacks = |table: &Definition, name: &str| table.parts.iter().all(|own| own.name != name);
        let clauses = from.parts.iter().filter_map(|found| {
            let mut planned = to.parts.iter();
            let old = planned.find(|own| {
                (&own.kind, &own.body) == (&found.kind, &found.body) && lacks(from, &own.name)
            })?;
            let is_of_key = to.references.iter().any(|key| key.name == found.name);
            (is_of_key && lacks(to, &found.name)).then(|| {
                format!(
                    "RENAME INDEX {} TO {}",
                    quote(&found.name),
                    quote(&old.name)
                )
            })
        });
        let statement = Transition { from, to }.statement(clauses.collect());
        run_all(connection, statement.as_slice()).await?;
    }
    Ok(())
}

/// Fails unless the user could add a dropped foreign key again.
async fn check_may_refer(connection: &mut SourceConnection) -> Result<()> {
    // The server checks the privileges before it finds that the table exists.
    let own = connection.syntax().own("source");
    let probe = format!("CREATE TABLE {own} (a int, FOREIGN KEY (a) REFERENCES {own} (a))");
    if is_denied(connection.session().await?, &probe).await? {
        let message = "to change foreign keys or their columns, pyql's user in the source needs the privilege REFERENCES";
        return Err(StorageError::rejected(Error::new(
            SqlState::INSUFFICIENT_PRIVILEGE,
            message,
        )));
    }
    Ok(())
}

/// Adds tables to the journal. Returns the statements that create the new ones with their write fences.
async fn record(
    connection: &mut SourceConnection,
    tables: &[TablePlan],
    journal: &mut Journal,
) -> Result<Vec<String>> {
    let mut fenced = fence::fenced_tables(connection).await?;
    let mut creations = Vec::new();
    for table in tables {
        let first = &table.states[0];
        if let Some(options) = &table.options {
            let fields = first.fields.iter().map(ToString::to_string);
            let items = joined(fields.chain(first.parts.iter().map(ToString::to_string)));
            creations.push(format!(
                "CREATE TABLE {} ({items}) {options}",
                quote(&first.name)
            ));
            for event in fence::EVENTS {
                let (trigger, statement) = fence::new_trigger(connection, &first.name, event);
                fenced.insert(trigger, first.name.clone());
                creations.push(statement);
            }
        }
        let Some((trigger, _)) = fenced.iter().find(|(_, name)| **name == first.name) else {
            return Err(StorageError::tampered(format!(
                "table {} has lost its write fence",
                first.name
            )));
        };
        let known = journal
            .tables
            .entry(table.id)
            .or_insert_with(|| JournaledTable {
                trigger: trigger.clone(),
                is_new: table.is_new,
                ..JournaledTable::default()
            });
        known.is_dropped = table.is_dropped;
        known.states.extend(table.states.iter().cloned());
        known.states.dedup();
    }
    Ok(creations)
}

async fn alter(connection: &mut SourceConnection, transition: Transition<'_>) -> Result<()> {
    let session = connection.session().await?;
    let mut clauses = transition.clauses(session.is_mariadb);
    // Otherwise an index that was built ahead may cover other columns than its clause names now.
    if transition.renames().is_empty() {
        for clause in &mut clauses {
            *clause = adopting(session, &transition.from.name, clause).await?;
        }
    }
    run_alter(connection, transition, clauses).await
}

/// Runs the ALTER TABLE of a transition.
///
/// MySQL 8.4 finds the stored position of a column by its new name when it alters a table in place. If
/// that name has passed from another column, the next statement reads wrong values or crashes the
/// server. Instant changes and rebuilds do not have this defect.
async fn run_alter(
    connection: &mut SourceConnection,
    transition: Transition<'_>,
    clauses: Vec<String>,
) -> Result<()> {
    let is_safe = connection.session().await?.is_mariadb
        || !transition.passes_name_on()
        || clauses.iter().any(|clause| clause == COPY);
    let Some(statement) = transition.statement(clauses) else {
        return Ok(());
    };
    if is_safe {
        return connection.run(&statement).await.map(drop);
    }
    let instant = format!("{statement}, ALGORITHM = INSTANT");
    match connection.run(&instant).await {
        Err(error) if is_among(&error, &NOT_INSTANT) => {
            let rebuilding = format!("{statement}, FORCE");
            connection.run(&rebuilding).await.map(drop)
        }
        done => done.map(drop),
    }
}

async fn run_all(connection: &mut SourceConnection, statements: &[String]) -> Result<()> {
    for statement in statements {
        connection.run(statement).await?;
    }
    Ok(())
}

/// The server has hundreds of errors for definitions that it cannot have. They are not transient.
fn as_refusal(error: StorageError) -> StorageError {
    if error.failure().is_some() || error_number(&error).is_none_or(|own| TRANSIENT.contains(&own))
    {
        return error;
    }
    StorageError::rejected(Error::new(
        SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE,
        error.to_string(),
    ))
}
