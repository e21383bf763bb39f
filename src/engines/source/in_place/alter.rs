//! Makes schema changes in the source's own tables.
//!
//! Where DDL commits at once, a journal says which change of an entry was begun last, with the
//! fingerprint before it. After a crash the entry is delivered again, and each change is made once.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use pyql_base::error::Error;
use pyql_catalog::EngineKind;
use pyql_catalog::change::SchemaChange;
use pyql_catalog::schema::{Schema, Table};
use pyql_db_server::connection::{Result, Schemas, failed, table_of};
use pyql_db_server::pages::Pages;
use pyql_engine::StorageError;
use pyql_engine::apply::DdlBatch;
use pyql_engine::ownership::Footprint;
use pyql_engine::source::message::{KeylessChange, SourceError, is_reimport};
use pyql_types::id::{SchemaVersion, TableId};
use pyql_types::{Row, Value};
use serde::{Deserialize, Serialize};

use super::drops::WaitingDrops;
use super::tables::Tables;
use crate::conversion::RowConversion;
use crate::engine::{Alteration, Connection, SchemaStep};
use crate::fingerprint::{ENCODING, stored_shapes};
use crate::keyless;
use crate::layout::is_keyless;
use crate::mirror::mirror_of;
use crate::ownership;
use crate::state::{self, entry};
use crate::suspend::altered_tables;

/// Fails with [`SourceError::Refused`] unless the source can make the changes of a statement.
pub(crate) async fn accept(
    connection: &mut dyn Connection,
    database: uuid::Uuid,
    schema: &Arc<Schema>,
    changes: &[SchemaChange],
    has_written: bool,
) -> std::result::Result<(), SourceError> {
    // The owner's objects, and the owner's edits of imported objects, must survive the statement.
    let last = &Arc::new(schema.apply(changes).map_err(failed)?);
    if let Some(name) = ownership::affected_object(connection, database, schema, changes).await? {
        return Err(SourceError::Refused(format!(
            "a change that affects {name}, which pyql did not import or create,"
        )));
    }
    if let Some(name) = crate::drift::changed_object(connection, schema, last).await? {
        return Err(SourceError::Refused(format!(
            "dropping {name}, which was changed in the source,"
        )));
    }

    // Each change is translated now, while a refusal can still keep it out of the log.
    let mut before = schema.clone();
    let mut has_managed = false;
    for change in changes {
        let after = Arc::new(before.apply(std::slice::from_ref(change)).map_err(failed)?);
        // Such a change needs no DDL on the user's tables, but may write to pyql's own.
        if !is_made_in_place(connection.syntax().engine, database, &before, change) {
            has_managed |= change.table().is_some() && !before.concerns(database, change);
            before = after;
            continue;
        }

        check_row_copies(&before, change)?;
        let step = SchemaStep {
            change,
            first: schema,
            before: &before,
            after: &after,
            last,
            end: last,
        };
        let alteration = connection
            .alteration(step)
            .await?
            .map_err(SourceError::Refused)?;
        // The statement would commit what the transaction has done so far.
        if (has_written || has_managed)
            && !alteration.now.is_empty()
            && !connection.syntax().has_transactional_ddl
        {
            let earlier = if has_written {
                "writes"
            } else {
                "changes to other databases' tables"
            };
            return Err(SourceError::Refused(format!(
                "a schema change after {earlier} of the same transaction"
            )));
        }
        before = after;
    }
    Ok(())
}

/// Whether a source makes a change in its adopted objects. Only PostgreSQL has the keys of managed
/// tables, so elsewhere pyql alone enforces a foreign key that refers to one.
pub(super) fn is_made_in_place(
    engine: EngineKind,
    database: uuid::Uuid,
    before: &Schema,
    change: &SchemaChange,
) -> bool {
    let known = |table, id| {
        before
            .table(table)?
            .foreign_keys
            .iter()
            .find(|key| key.id == id)
    };
    let key = match change {
        SchemaChange::AddForeignKey { key, .. } => Some(key),
        SchemaChange::DropConstraint { table, constraint }
        | SchemaChange::RenameConstraint {
            table, constraint, ..
        }
        | SchemaChange::Validate { table, constraint } => known(*table, *constraint),
        _ => None,
    };
    let is_left_out = key.is_some_and(|key| before.is_managed_in(database, key.parent));
    before.concerns(database, change) && (engine == EngineKind::Postgres || !is_left_out)
}

/// Refuses a change that the copies of rows without a key cannot follow.
fn check_row_copies(
    before: &Schema,
    change: &SchemaChange,
) -> std::result::Result<(), SourceError> {
    // Its rows must be read to number them, but the server has changed it with its parent.
    if let SchemaChange::DropPrimaryKey { table, .. } = change
        && has_outdated_partitions(before, *table)
    {
        return Err(SourceError::Refused(
            "dropping a partitioned table's primary key and a column in one statement".to_owned(),
        ));
    }

    Ok(())
}

/// Whether a table is a partition in a tree in which a dropped column has not left all partitions yet.
fn has_outdated_partitions(schema: &Schema, table: TableId) -> bool {
    let root = schema.lineage(table).skip(1).last();
    let Some(root) = root.and_then(|root| schema.table(root)) else {
        return false;
    };
    let tree = schema.partition_tree(root.id).into_iter();
    tree.filter_map(|id| schema.table(id))
        .flat_map(|partition| partition.visible())
        .any(|(_, column)| root.column_named(&column.name).is_none())
}

#[derive(Clone, Copy, Serialize, Deserialize)]
pub(super) struct Journal {
    /// The schema before the entry.
    version: SchemaVersion,
    /// The position of the change among those of the entry.
    change: usize,
    fingerprint: u64,
    /// The [`ENCODING`] of the fingerprint.
    #[serde(default)]
    encoding: u8,
}

impl Journal {
    /// Whether the definitions may have changed since the journal was written for this step.
    async fn is_overtaken(
        self,
        connection: &mut dyn Connection,
        step: SchemaStep<'_>,
    ) -> Result<bool> {
        if self.encoding == ENCODING {
            return Ok(connection.fingerprint().await? != self.fingerprint);
        }
        // Without a fingerprint, only the names of tables and columns tell. Any other change is made
        // again, which has the same result or fails. To skip it could lose it silently.
        match (step.change, step.change.table()) {
            (SchemaChange::CreateTable(_) | SchemaChange::DropTable(_), _) => Ok(true),
            (_, Some(table)) => Ok(has_columns(connection, step.after, table).await?
                && !has_columns(connection, step.before, table).await?),
            (_, None) => Ok(false),
        }
    }
}

/// Whether the source has a table with exactly the columns that it has in a schema.
async fn has_columns(
    connection: &mut dyn Connection,
    schema: &Schema,
    table: TableId,
) -> Result<bool> {
    let layouts = connection.layouts(&with_only(schema, &[table])).await?;
    Ok(layouts
        .get(&table)
        .is_some_and(|layout| layout.unknown_column.is_none()))
}

/// A schema entry that is being applied.
#[derive(Default)]
pub(super) struct SchemaEntry {
    version: SchemaVersion,
    /// For each change that is left, the schema after its step.
    lasts: VecDeque<Arc<Schema>>,
    /// The number of changes so far.
    done: usize,
    interrupted: Option<Journal>,
    at_end: Vec<String>,
    drops: WaitingDrops,
    /// The tables that the entry has created so far.
    created: Vec<TableId>,
    /// Whether [`SchemaEntry::end_mirrored`] has something to do.
    has_due_parts: bool,
    /// Whether DDL that cannot be rolled back may have been committed.
    has_committed: bool,
    /// Whether other programs have made the changes; see [`is_reimport`].
    pub(super) is_reimport: bool,
    /// The table and position of a generated column that the last change has added. The server has
    /// computed its values at once, but for the log they are NULL until the step's rows are written.
    pub(super) unfilled: Option<(TableId, usize)>,
}

impl SchemaEntry {
    /// A change may be translated with regard to the schema at the end of its step.
    pub(super) fn of_steps(before: &Schema, steps: &[DdlBatch<'_>]) -> Result<SchemaEntry> {
        let mut lasts = VecDeque::new();
        let mut schema = Arc::new(before.clone());
        for step in steps {
            schema = Arc::new(schema.apply(step.changes).map_err(failed)?);
            lasts.extend(step.changes.iter().map(|_| schema.clone()));
        }
        Ok(SchemaEntry {
            version: before.version,
            lasts,
            ..SchemaEntry::default()
        })
    }

    pub(super) async fn begin(
        tables: &mut Tables,
        before: &Schema,
        steps: &[DdlBatch<'_>],
    ) -> Result<SchemaEntry> {
        // The tables have these changes already, so there is nothing to translate or to journal.
        if steps.iter().any(|step| is_reimport(step.changes)) {
            let lacks =
                || StorageError::tampered("the source lacks direct changes that it once had");
            altered_tables(&mut *tables.connection)
                .await?
                .ok_or_else(lacks)?;
            return Ok(SchemaEntry {
                is_reimport: true,
                ..SchemaEntry::default()
            });
        }

        // A journal for the same version means that an earlier attempt at this entry was
        // interrupted.
        let journal = state::get::<Journal>(&mut *tables.connection, entry::JOURNAL).await?;
        let interrupted = journal
            .map(|(_, journal)| journal)
            .filter(|journal| journal.version == before.version);

        // After an interruption some names are pyql's already, so each change is checked by itself.
        if interrupted.is_none() {
            let connection = &mut *tables.connection;
            let footprint = Footprint::in_source(
                ownership::kind(connection),
                Some(tables.database),
                before,
                steps.iter().flat_map(|step| step.changes),
            )?;
            ownership::check_changes(connection, before, &footprint).await?;
        }

        Ok(SchemaEntry {
            interrupted,
            has_committed: interrupted.is_some(),
            ..SchemaEntry::of_steps(before, steps)?
        })
    }

    /// Whether a rollback leaves nothing of the entry.
    pub(super) fn can_roll_back(&self) -> bool {
        !self.has_committed
    }

    /// Whether the entry has created the table, which may not have its write fence yet.
    pub(super) fn has_created(&self, table: TableId) -> bool {
        self.created.contains(&table)
    }

    /// Makes stored rows look as the log expects them: NULL in a generated column that it has yet to fill.
    pub(super) fn hide_unfilled(&self, table: TableId, rows: &mut [Row]) {
        if let Some((_, position)) = self.unfilled.filter(|unfilled| unfilled.0 == table) {
            for row in rows {
                row[position] = Value::Null;
            }
        }
    }

    /// Notes that the rows of a table are written. Returns the position of the generated column that they fill.
    pub(super) fn take_unfilled(&mut self, table: TableId) -> Option<usize> {
        self.unfilled
            .take_if(|unfilled| unfilled.0 == table)
            .map(|unfilled| unfilled.1)
    }

    /// Passes over a change that does not concern the adopted objects.
    pub(super) fn skip(&mut self) {
        self.lasts.pop_front();
        self.done += 1;
    }

    /// Returns the schemas after the step of the next change, and at the end of the entry.
    fn advance(&mut self, after: &Arc<Schema>) -> [Arc<Schema>; 2] {
        let last = self.lasts.pop_front().unwrap_or_else(|| after.clone());
        let end = self.lasts.back().unwrap_or(&last).clone();
        [last, end]
    }

    /// Whether the next change is the last of its step.
    pub(super) fn ends_step(&self) -> bool {
        let both = self.lasts.front().zip(self.lasts.get(1));
        both.is_none_or(|(own, next)| !Arc::ptr_eq(own, next))
    }

    /// Like [`SchemaEntry::change`], for an object that the database mirrors.
    pub(super) async fn change_mirrored(
        &mut self,
        tables: &mut Tables,
        change: &SchemaChange,
        schemas: Schemas<'_>,
    ) -> Result<()> {
        let [last, end] = &self.advance(schemas.after);
        let step = SchemaStep::new(change, schemas, last, end);
        change_copies(tables, step).await?;
        mirror_of(&mut *tables.connection)?.change(step).await?;
        self.has_due_parts = true;
        self.unfilled = unfilled_column(change, schemas.after);
        tables.use_schema(schemas.after);
        Ok(())
    }

    /// Completes the mirrored objects that the changes so far have concerned.
    pub(super) async fn end_mirrored(&mut self, tables: &mut Tables) -> Result<()> {
        if std::mem::take(&mut self.has_due_parts) {
            let schema = tables.logged.clone();
            mirror_of(&mut *tables.connection)?
                .end_changes(&schema)
                .await?;
            // A column may be stored in another way now.
            tables.use_schema(&schema);
        }
        Ok(())
    }

    pub(super) async fn change(
        &mut self,
        tables: &mut Tables,
        change: &SchemaChange,
        schemas: Schemas<'_>,
    ) -> Result<()> {
        let [last, end] = &self.advance(schemas.after);
        let step = SchemaStep::new(change, schemas, last, end);

        // After a reimport the user's tables have the change already, and only pyql's copies of
        // rows are left. A change that an interrupted attempt has made must not be made twice.
        if self.is_reimport {
            if let SchemaChange::DropTable(_) = change {
                change_copies(tables, step).await?;
            }
        } else if !self.was_made(&mut *tables.connection, step).await? {
            let Alteration { now, at_end } = tables
                .connection
                .alteration(step)
                .await?
                .map_err(untranslatable)?;
            self.at_end.extend(at_end);
            self.make(tables, step, &now).await?;
        }

        // A new table needs its write fence. With transactional DDL, `end` adds it.
        let syntax = tables.connection.syntax();
        if let SchemaChange::CreateTable(table) = change {
            self.created.push(table.id);
        }
        if !syntax.has_transactional_ddl
            && let SchemaChange::CreateTable(table) = change
            && self
                .interrupted
                .is_none_or(|journal| journal.change <= self.done)
            && !last.views.contains_key(&table.id)
        {
            // At the end of the entry, this would commit its rows.
            for trigger in tables
                .connection
                .missing_triggers(&with_only(schemas.after, &[table.id]))
                .await?
            {
                tables
                    .connection
                    .run(&format!("{trigger}; {}", syntax.begin_write))
                    .await?;
            }
        }

        self.unfilled = unfilled_column(change, schemas.after);
        self.done += 1;
        tables.use_schema(schemas.after);
        Ok(())
    }

    /// Whether an interrupted attempt has made the next change. If not, checks that it may be made.
    async fn was_made(
        &self,
        connection: &mut dyn Connection,
        step: SchemaStep<'_>,
    ) -> Result<bool> {
        let Some(journal) = self.interrupted else {
            return Ok(false);
        };
        if journal.change > self.done {
            return Ok(true);
        }
        let footprint = Footprint::of(ownership::kind(connection), step.before, [step.change])?;
        if journal.change == self.done
            && journal.is_overtaken(connection, step).await?
            && names_show(connection, step.change, &footprint).await?
        {
            return Ok(true);
        }
        ownership::check_changes(connection, step.before, &footprint).await?;
        Ok(false)
    }

    async fn make(
        &mut self,
        tables: &mut Tables,
        step: SchemaStep<'_>,
        statements: &[String],
    ) -> Result<()> {
        let syntax = tables.connection.syntax();
        // The copies are changed in the transaction that the journal's entry belongs to.
        if self
            .interrupted
            .is_none_or(|journal| journal.change < self.done)
        {
            change_copies(tables, step).await?;
        }

        let connection = &mut *tables.connection;
        if statements.is_empty() {
            return Ok(());
        }
        if WaitingDrops::takes(syntax.engine, step.change) {
            return self.drops.attempt(connection, statements.join("; ")).await;
        }
        self.drops.make_room(connection, step).await?;

        for statement in statements {
            if syntax.has_transactional_ddl {
                connection.anticipate(statement).await?;
                connection.run(statement).await?;
                continue;
            }

            // The DDL commits at once, so the journal is committed before it. After a crash, the
            // fingerprint helps to tell whether the statement has run.
            let journal = Journal {
                version: self.version,
                change: self.done,
                fingerprint: connection.fingerprint().await?,
                encoding: ENCODING,
            };
            let note = state::put_statements(syntax, entry::JOURNAL, 0, &journal)?;
            let is_first = !std::mem::replace(&mut self.has_committed, true);
            let sql = format!("{note}; COMMIT; {statement}; {}", syntax.begin_write);
            let done = connection.run(&sql).await;

            // If the server has refused the entry's first statement and nothing has changed, the
            // entry can still be refused as a whole.
            if is_first
                && done.as_ref().is_err_and(StorageError::is_rejection)
                && !changes_copies(step)
                && connection.fingerprint().await? == journal.fingerprint
            {
                connection
                    .run(&state::removal(syntax, entry::JOURNAL))
                    .await?;
                self.has_committed = false;
            }
            done?;
        }
        Ok(())
    }

    /// Runs what has waited for the entry's rows, and fences the new tables.
    pub(super) async fn end(mut self, tables: &mut Tables, after: &Schema) -> Result<()> {
        let connection = &mut *tables.connection;
        self.drops.finish(connection).await?;
        let syntax = connection.syntax();
        let mut statements = self.at_end;
        if syntax.has_transactional_ddl {
            statements.extend(
                connection
                    .missing_triggers(&with_only(after, &self.created))
                    .await?,
            );
        }
        statements.push(state::removal(syntax, entry::JOURNAL));
        if self.is_reimport {
            statements.push(state::removal(syntax, entry::ALTERED));
        }
        for statement in statements {
            connection.run(&statement).await?;
        }
        Ok(())
    }
}

/// The error for a change that [`accept`] has let pass before the owner changed the source.
fn untranslatable(construct: String) -> StorageError {
    StorageError::rejected(Error::unsupported(format!("in the source, {construct}")))
}

/// The table and position of the generated column that a change adds without a value.
fn unfilled_column(change: &SchemaChange, after: &Schema) -> Option<(TableId, usize)> {
    match change {
        SchemaChange::AddColumn {
            table,
            column,
            fill,
        } if column.generated.is_some() && fill.is_null() => {
            Some((*table, after.table(*table)?.position(column.id)?))
        }
        _ => None,
    }
}

/// Returns the stored shapes that tables have lost by the changes of other programs.
pub(super) async fn lost_shapes(tables: &mut Tables) -> Result<BTreeMap<TableId, u64>> {
    let mut shapes = stored_shapes(&mut *tables.connection).await?;
    let layouts = tables.connection.layouts(&tables.present).await?;
    shapes.retain(|id, shape| layouts.get(id).is_some_and(|layout| layout.shape != *shape));
    Ok(shapes)
}

/// Whether the names in the database are those after a change. The owner's own schema changes alter
/// the fingerprint too, and must not make pyql take the owner's table for the one that it has created.
async fn names_show(
    connection: &mut dyn Connection,
    change: &SchemaChange,
    footprint: &Footprint,
) -> Result<bool> {
    let found = connection.inventory(&footprint.names()).await?;
    Ok(match (change, footprint.needed.first()) {
        (_, Some(name)) if found.owns(name) => true,
        // The attempt may have ended between the table and its write fence.
        (SchemaChange::CreateTable(table), Some(name)) => {
            found.mark(name).is_some() && ownership::is_empty(connection, table).await?
        }
        (_, Some(_)) => false,
        (_, None) => !footprint.dropped.iter().any(|name| found.owns(name)),
    })
}

/// Limits a schema to new tables. Any other table without a write fence may be the owner's.
fn with_only(schema: &Schema, tables: &[TableId]) -> Schema {
    let mut schema = schema.clone();
    schema.tables.retain(|id| tables.contains(id));
    schema
}

/// Whether [`change_copies`] may write something.
fn changes_copies(step: SchemaStep<'_>) -> bool {
    let table = step.change.table().and_then(|id| step.before.table(id));
    match step.change {
        SchemaChange::DropPrimaryKey { .. } => true,
        SchemaChange::DropTable(_)
        | SchemaChange::AddPrimaryKey { .. }
        | SchemaChange::AddColumn { .. }
        | SchemaChange::SetType { .. }
        | SchemaChange::DropColumn { .. } => table.is_some_and(|table| is_keyless(table)),
        _ => false,
    }
}

/// Changes the copies of rows without a key, before the table itself is changed.
async fn change_copies(tables: &mut Tables, step: SchemaStep<'_>) -> Result<()> {
    if let SchemaChange::CreateTable(table) = step.change {
        // An import that has not committed may have numbered rows under this id.
        return keyless::change(&mut *tables.connection, &[KeylessChange::Clear(table.id)]).await;
    }
    let Some(table) = step.change.table().and_then(|id| step.before.table(id)) else {
        return Ok(());
    };
    let connection = &mut *tables.connection;
    match step.change {
        SchemaChange::DropPrimaryKey { .. } => number_rows(tables, table).await,
        _ if !is_keyless(table) => Ok(()),
        SchemaChange::DropTable(_) | SchemaChange::AddPrimaryKey { .. } => {
            keyless::change(connection, &[KeylessChange::Clear(table.id)]).await
        }
        SchemaChange::SetType { .. } if step.change.only_widens(step.before) => Ok(()),
        SchemaChange::AddColumn { .. }
        | SchemaChange::SetType { .. }
        | SchemaChange::DropColumn { .. } => {
            let new = table_of(step.after, table.id)?;
            let mut conversion = RowConversion::new(step.change, step.before, table, new)?;
            keyless::rewrite(connection, table.id, &mut conversion).await
        }
        _ => Ok(()),
    }
}

/// Gives the rows the hidden keys that all replicas give them: from 1, in the order of the old key.
async fn number_rows(tables: &mut Tables, table: &Table) -> Result<()> {
    let mut pages = Pages::after(None);
    let mut next = 1;
    while let Some((after, limit)) = pages.wanted() {
        tables.open_ordered(table, after, limit as u64).await?;
        let rows = tables.rest(|_| true).await?;
        pages.advance(table, &rows);
        keyless::add(&mut *tables.connection, table.id, rows, &mut next).await?;
    }
    Ok(())
}
