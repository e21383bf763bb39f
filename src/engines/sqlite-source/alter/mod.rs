//! Makes schema changes in a source file, within the transaction of their log entry.
//!
//! SQLite's own statements make some changes. For the others, a clause of the stored CREATE TABLE is
//! edited, and the table is [redefined](rebuild). Any error rolls the whole entry back, and refuses it.

mod columns;
mod constraints;
mod defaults;
mod definitions;
mod expression;
pub(crate) mod original;
mod rebuild;
pub(crate) mod restore;
mod retype;

use std::sync::Arc;

use pyql_base::error::{Error, SqlState};
use pyql_catalog::change::SchemaChange;
use pyql_catalog::generated::is_generated;
use pyql_catalog::schema::{Namespace, Schema, Table};
use pyql_engine::StorageError;
use pyql_source::engine::{SchemaStep, Translation, untranslatable};
use pyql_source::restore::Restore;
use pyql_sqlite::existing::programs;
use pyql_types::id::{ColumnId, TableId};
use pyql_types::name::quote;
use rusqlite::Connection;

use self::definitions::Definitions;
use self::rebuild::{OLD, TableEditor};
use crate::connection::storage_error;
use crate::fence::{copy_active_triggers, drop_trigger_copies};
use crate::probes;

/// An error that reaches the client. The usual conversion of SQLite's errors would blame the file.
pub(super) struct Refusal(StorageError);

type Result<T> = std::result::Result<T, Refusal>;

impl From<Refusal> for StorageError {
    fn from(refusal: Refusal) -> StorageError {
        refusal.0
    }
}

impl From<rusqlite::Error> for Refusal {
    fn from(error: rusqlite::Error) -> Refusal {
        Refusal(storage_error(error))
    }
}

impl From<Error> for Refusal {
    fn from(error: Error) -> Refusal {
        Refusal(StorageError::rejected(error))
    }
}

/// The text is the error of a [`Translation`].
impl From<String> for Refusal {
    fn from(construct: String) -> Refusal {
        Refusal(untranslatable(construct))
    }
}

/// Refuses a change for the sake of an object in the file.
fn breaks(object: &str, reason: &str) -> Refusal {
    let message = format!(
        "the change would break {object} in the source ({reason}): change or drop that first"
    );
    Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message).into()
}

/// The table that the file has to change, as it is afterwards unless it is dropped.
fn changed_table(step: SchemaStep<'_>) -> Translation<Option<&Arc<Table>>> {
    let is_only_in_pyql = match step.change {
        SchemaChange::AddCheck { check, .. } => is_generated(&check.name),
        // Rows may be written between the end of a limit and the change of its column.
        SchemaChange::DropConstraint { .. } => SchemaStep {
            last: step.end,
            ..step
        }
        .stays_in_cluster(),
        _ => false,
    };
    let is_restated = retype::is_restated(step) || original::restates_key(step);
    if is_only_in_pyql || step.stays_in_cluster() || is_restated {
        return Ok(None);
    }
    step.keeps_limits()?;
    if step.original().is_none() {
        step.declares_no_collation()?;
    }
    let table = step
        .change
        .table()
        .and_then(|id| step.after.table(id).or(step.before.table(id)));
    let table = table.filter(|table| table.namespace == Namespace::Public);
    Ok(Some(table.ok_or("schemas, views, functions or types")?))
}

/// Fails if SQLite cannot express a change. This cannot use the file, which lacks the earlier changes
/// of an open transaction.
pub(super) fn check(step: SchemaStep<'_>) -> Translation<()> {
    let Some(table) = changed_table(step)? else {
        return Ok(());
    };
    let new = Definitions::new(step.after, table);
    match step.change {
        SchemaChange::CreateTable(_) => match step.original() {
            Some(saved) => original::check(&table.name, saved),
            None => new.create_table().map(drop),
        },
        SchemaChange::AddColumn { column, .. } => new.column(column).map(drop),
        SchemaChange::SetDefault { column, .. } => new.default(new.find(*column)?).map(drop),
        SchemaChange::SetGenerated { column, .. } => new.generated(new.find(*column)?).map(drop),
        SchemaChange::Redeclare { column, .. } => new.declared(new.find(*column)?).map(drop),
        SchemaChange::AddIndex { index, .. } => new.index(index).map(drop),
        SchemaChange::AddForeignKey { key, .. } => new.foreign_key(key).map(drop),
        SchemaChange::AddCheck { check, .. } => new.condition(check).map(drop),
        SchemaChange::SetNamespace { .. }
        | SchemaChange::SetTriggers { .. }
        | SchemaChange::PutTriggers { .. }
        | SchemaChange::PutPartitioning { .. } => Err(NO_STATEMENT.to_owned()),
        _ => Ok(()),
    }
}

const NO_STATEMENT: &str = "this change of a table, for which SQLite has no statement";

/// What the schema changes of a transaction have left for its end.
#[derive(Default)]
pub(super) struct Migration {
    /// The new columns that are not filled by their default, and lack it so far. They may also lack NOT NULL.
    unfilled: Vec<(TableId, ColumnId)>,
    /// Which of the owner's objects have worked before the first change that takes a name away.
    dependents: Option<probes::Outcomes>,
    /// Empty unless the transaction is a restore.
    restore: restore::Plan,
}

impl Migration {
    /// Makes one change. `entries` is the table of pyql's entries.
    pub(super) fn make(
        &mut self,
        connection: &Connection,
        entries: &str,
        step: SchemaStep<'_>,
    ) -> Result<()> {
        if step.after.is_restoring() && !step.before.is_restoring() {
            let restore = Restore {
                before: step.before,
                after: step.end,
            };
            self.restore = restore::Plan::new(connection, restore).map_err(Refusal)??;
            self.restore.begin(connection).map_err(Refusal)?;
        }
        let Some(table) = changed_table(step)? else {
            return Ok(());
        };
        let Some(old) = step.before.table(table.id) else {
            match step.original() {
                Some(saved) => original::create(connection, entries, table, saved)?,
                None => {
                    let sql = Definitions::new(step.after, table).create_table()?;
                    connection.execute_batch(&sql)?;
                }
            }
            return self.restore.attach(connection, table).map_err(Refusal);
        };

        drop_trigger_copies(connection)?;
        let takes_name = matches!(
            step.change,
            SchemaChange::DropTable(_)
                | SchemaChange::DropColumn { .. }
                | SchemaChange::RenameTable { .. }
                | SchemaChange::RenameColumn { .. }
        );
        if takes_name && self.dependents.is_none() {
            self.dependents = Some(probes::dependents(connection)?);
        }
        let new = Definitions::new(step.after, table);
        let mut editor = TableEditor::open(connection, entries, step.before, old, new)?;
        self.edit(&mut editor, step)?;
        copy_active_triggers(connection).map_err(Refusal)
    }

    fn edit(&mut self, editor: &mut TableEditor<'_>, step: SchemaStep<'_>) -> Result<()> {
        use SchemaChange as Change;
        match step.change {
            Change::DropTable(_) => editor.run(&format!("DROP TABLE {}", editor.layout.name)),
            Change::RenameTable { name, .. } => rename(editor, "", name),
            Change::RenameColumn { column, name, .. } => {
                rename(editor, &quote(&editor.old_column(*column)?.name), name)
            }
            Change::AddColumn {
                table,
                column,
                fill,
            } => {
                editor.free_name(&column.name)?;
                if fill.is_null() && (column.default.is_some() || column.identity.is_some()) {
                    self.unfilled.push((*table, column.id));
                    editor.add_unfilled(column)?;
                } else if editor.add_column(column, fill)? {
                    self.unfilled.push((*table, column.id));
                }
                Ok(())
            }
            Change::DropColumn { column, .. } => editor.drop_column(*column),
            Change::SetType { column, using, .. } => editor.set_type(*column, using, step),
            Change::SetDefault { column, .. } | Change::SetIdentity { column, .. } => {
                editor.set_default(*column)
            }
            Change::SetGenerated { column, .. } => editor.set_generated(*column),
            Change::SetNotNull { column, .. } => editor.set_not_null(*column),
            Change::AddPrimaryKey { .. } | Change::DropPrimaryKey { .. } => {
                editor.set_primary_key()
            }
            Change::AddIndex { index, .. } => editor.run(&editor.new.index(index)?),
            Change::AddForeignKey { key, .. } => editor.add_foreign_key(key),
            Change::AddCheck { check, .. } => editor.add_check(check),
            Change::DropIndex { index: id, .. } | Change::DropConstraint { constraint: id, .. } => {
                editor.drop_constraint(*id, step.last)
            }
            Change::RenameIndex {
                index: id, name, ..
            }
            | Change::RenameConstraint {
                constraint: id,
                name,
                ..
            } => editor.rename_constraint(*id, name),
            Change::Validate { .. } | Change::Redeclare { .. } => Ok(()),
            _ => Err(NO_STATEMENT.to_owned().into()),
        }
    }

    /// Completes the new columns, and fails if a view, trigger or virtual table has stopped working.
    pub(super) fn end(
        self,
        connection: &Connection,
        entries: &str,
        schema: &Arc<Schema>,
    ) -> Result<()> {
        for (table, column) in self.unfilled {
            if let Some(table) = schema
                .table(table)
                .filter(|table| table.column(column).is_some())
            {
                drop_trigger_copies(connection)?;
                let new = Definitions::new(schema, table);
                let mut editor = TableEditor::open(connection, entries, schema, table, new)?;
                editor.set_not_null(column)?;
                editor.set_default(column)?;
                copy_active_triggers(connection).map_err(Refusal)?;
            }
        }
        self.restore.end(connection).map_err(Refusal)?;
        let Some(before) = self.dependents else {
            return Ok(());
        };
        for (object, error) in probes::dependents(connection)? {
            if let (Some(None), Some(error)) = (before.get(&object), error) {
                return Err(breaks(&object, &error));
            }
        }
        Ok(())
    }
}

/// Renames a column, or the table if `column` is empty. SQLite adapts its triggers, but their
/// translations in pyql would keep the old name.
fn rename(editor: &TableEditor<'_>, column: &str, name: &str) -> Result<()> {
    let triggers = || programs::triggers(editor.connection).map_err(Refusal);
    let before = triggers()?;
    if column.is_empty() && name.eq_ignore_ascii_case(&editor.old.name) {
        // For SQLite, the table itself has taken this name.
        editor.alter(&format!("RENAME TO {OLD}"))?;
        editor.run(&format!("ALTER TABLE {OLD} RENAME TO {}", quote(name)))?;
    } else {
        editor.alter(&format!("RENAME {column} TO {}", quote(name)))?;
    }

    let schema = editor.before;
    let has_translations = |table: &str| {
        schema.triggers.iter().any(|(id, translated)| {
            schema
                .heading(*id)
                .is_some_and(|own| own.name.eq_ignore_ascii_case(table))
                && translated
                    .iter()
                    .any(|trigger| !is_generated(&trigger.name))
        })
    };
    for (old, new) in before.iter().zip(triggers()?) {
        if !old.stays_active() && old.body().ne(new.body()) && has_translations(&old.table) {
            return Err(breaks(
                &format!("trigger {}", old.name),
                "pyql runs it with the old name",
            ));
        }
    }
    Ok(())
}
