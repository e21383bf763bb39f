//! Schema changes in a source that commits each DDL statement at once, as MySQL does.
//!
//! The engine makes all changes of a step together, and only in ways that it can undo: it hides what
//! they drop. Before that it commits a journal. The transaction with the entry's rows and position marks
//! the journal as committed. [`settle`] then drops what is hidden, or after a failure undoes everything.

use std::collections::BTreeSet;
use std::sync::Arc;

use pyql_base::error::{Error, SqlState};
use pyql_catalog::change::SchemaChange;
use pyql_catalog::index_method::IndexMethod;
use pyql_catalog::schema::{ForeignKey, Index, Schema};
use pyql_db_server::connection::{Result, failed, table_of};
use pyql_engine::{Reason, StorageError};
use pyql_macros::boxed_async;
use pyql_types::id::TableId;

use crate::conversion::RowConversion;
use crate::engine::{Connection, SchemaStep, Translation};
use crate::keyless;
use crate::layout::Syntax;
use crate::state;

/// The [entry](crate::state) with the journal. Its content is the engine's, and its number is 1 once
/// the migration has committed.
pub const JOURNAL: &str = "migration";

/// Schema changes without rows between them.
pub struct Migration {
    /// The schema before the first change.
    pub before: Arc<Schema>,
    /// The schema after the last change.
    pub after: Arc<Schema>,
    /// The uuid of the source.
    database: uuid::Uuid,
    /// The changes of the source's own objects, each with the schemas before and after it.
    changes: Vec<(SchemaChange, [Arc<Schema>; 2])>,
}

/// What an engine without transactional DDL implements.
#[boxed_async]
pub trait Migrator: Send {
    /// Whether a migration needs DDL. The inner error names what the database cannot do.
    async fn needs_ddl(&mut self, migration: &Migration) -> Result<Translation<bool>>;

    /// Extends the [`JOURNAL`], and makes the changes. If they need DDL, it commits the open
    /// transaction and begins another.
    async fn migrate(&mut self, migration: &Migration) -> Result<()>;

    /// Drops what a committed migration has hidden. It can be repeated.
    async fn complete(&mut self) -> Result<()>;

    /// Gives the tables in the journal their old definitions. It can be repeated, and must be if it returns
    /// false: the tables then take their old rows again, but another program's lock holds up the rest.
    async fn undo(&mut self) -> Result<bool>;

    /// Keeps other sessions from migrating, or lets them again. Fails while another session migrates,
    /// which the server goes on with after its client has crashed.
    async fn lock(&mut self, is_locked: bool) -> Result<()>;
}

impl Migration {
    /// Keeps the changes that concern the source with the uuid `database`.
    pub fn new(
        database: uuid::Uuid,
        first: &Arc<Schema>,
        all: &[SchemaChange],
    ) -> Result<Migration> {
        let mut before = first.clone();
        let mut changes = Vec::new();
        for change in all {
            let after = Arc::new(before.apply(std::slice::from_ref(change)).map_err(failed)?);
            if before.concerns(database, change) {
                changes.push((change.clone(), [before, after.clone()]));
            }
            before = after;
        }
        Ok(Migration {
            before: first.clone(),
            after: before,
            database,
            changes,
        })
    }

    /// The changes in their order.
    pub fn steps(&self) -> impl Iterator<Item = SchemaStep<'_>> {
        self.changes
            .iter()
            .map(|(change, [before, after])| SchemaStep {
                change,
                first: &self.before,
                before,
                after,
                last: &self.after,
                end: &self.after,
            })
    }

    /// The changes of one table.
    pub fn steps_of(&self, table: TableId) -> impl Iterator<Item = SchemaStep<'_>> {
        self.steps()
            .filter(move |step| step.change.table() == Some(table))
    }

    /// The tables that are created, altered or dropped.
    pub fn tables(&self) -> BTreeSet<TableId> {
        let tables = self.steps().filter_map(|step| step.change.table());
        tables.collect()
    }

    /// Whether the source has both ends of a foreign key. Otherwise only pyql enforces the key.
    pub fn has_key(&self, child: TableId, key: &ForeignKey) -> bool {
        [child, key.parent]
            .iter()
            .all(|table| !self.after.is_managed_in(self.database, *table))
    }

    /// The conversions that lead from the old rows of a table to its new rows.
    pub fn conversions(&self, table: TableId) -> Result<Vec<RowConversion>> {
        let steps = self.steps_of(table).filter(|step| changes_rows(*step));
        steps
            .map(|step| {
                let old = table_of(step.before, table)?;
                RowConversion::new(step.change, step.before, old, table_of(step.after, table)?)
            })
            .collect()
    }
}

/// Whether MySQL cannot have an index that enforces nothing. A release names such an index.
pub fn is_left_out_of_mysql(index: &Index) -> bool {
    let is_tree = matches!(index.options.method, IndexMethod::Btree | IndexMethod::Hash);
    !index.unique && !index.is_exclusion() && (!is_tree || index.plain_columns().is_none())
}

/// Whether the rows of a table get other columns, values or keys.
pub(crate) fn changes_rows(step: SchemaStep<'_>) -> bool {
    step.change.rewritten_table(step.before).is_some()
        || matches!(
            step.change,
            SchemaChange::AddColumn { .. } | SchemaChange::DropColumn { .. }
        )
}

/// The statements with which the open transaction commits the migration.
pub(crate) fn commitment(syntax: &Syntax) -> String {
    format!(
        "UPDATE {} SET number = 1 WHERE name = '{JOURNAL}'; {}",
        syntax.own("source"),
        keyless::backup_removal(syntax)
    )
}

/// Whether anything is left of a migration. Unlike [`is_committed`], it works while a dump has locked
/// pyql's tables. No transaction may be open.
pub(crate) async fn has_journal(connection: &mut dyn Connection) -> Result<bool> {
    if connection.migrator().is_none() {
        return Ok(false);
    }
    let table = connection.syntax().own("source");
    let sql = format!("SELECT 1 FROM {table} WHERE name = '{JOURNAL}'");
    Ok(state::number(connection, &sql).await?.is_some())
}

/// Whether the last migration has committed; `None` if nothing is left of it.
pub(crate) async fn is_committed(connection: &mut dyn Connection) -> Result<Option<bool>> {
    if connection.migrator().is_none() {
        return Ok(None);
    }
    let table = connection.syntax().own("source");
    // The lock waits for a commit that is under way.
    let sql = format!("SELECT number FROM {table} WHERE name = '{JOURNAL}' FOR UPDATE");
    Ok(state::number(connection, &sql).await?.map(|own| own == 1))
}

/// Completes or undoes the last migration, if that is still due. No transaction may be open.
pub(crate) async fn settle(connection: &mut dyn Connection) -> Result<()> {
    if try_settle(connection).await? {
        return Ok(());
    }
    let message = "another program's lock keeps the source from undoing a failed migration";
    let error = Error::new(SqlState::LOCK_NOT_AVAILABLE, message);
    Err(StorageError::locked(
        Reason::from(message).for_client(error),
    ))
}

/// Like [`settle`], with the result of [`Migrator::undo`].
pub(crate) async fn try_settle(connection: &mut dyn Connection) -> Result<bool> {
    if is_committed(connection).await?.is_none() {
        return Ok(true);
    }
    migrator_of(connection)?.lock(true).await?;
    let settled = settle_alone(connection).await;
    migrator_of(connection)?.lock(false).await.and(settled)
}

async fn settle_alone(connection: &mut dyn Connection) -> Result<bool> {
    let syntax = connection.syntax();
    match is_committed(connection).await? {
        Some(true) => migrator_of(connection)?.complete().await?,
        Some(false) => {
            let sql = format!(
                "{}; {}; COMMIT",
                syntax.begin_write,
                keyless::restoration(syntax)
            );
            connection.run(&sql).await?;
            if !migrator_of(connection)?.undo().await? {
                return Ok(false);
            }
        }
        None => {}
    }
    connection
        .run(&state::removal(syntax, JOURNAL))
        .await
        .map(|_| true)
}

pub(crate) fn migrator_of(connection: &mut dyn Connection) -> Result<&mut dyn Migrator> {
    let lacks = || StorageError::failed("the database has transactional DDL");
    connection.migrator().ok_or_else(lacks)
}
