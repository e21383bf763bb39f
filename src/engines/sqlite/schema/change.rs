//! Applies schema changes to a file, one step after another.
//!
//! A change that needs no other rows only replaces the stored definition of the table. For one
//! that does, the table is created again under another name, its rows are copied, and it is
//! renamed. This requires that `foreign_keys` is off, so each schema entry has its own database
//! transaction. Whether existing rows satisfy a new constraint was checked before the entry was
//! logged.

use std::collections::BTreeSet;
use std::sync::Arc;

use pyql_catalog::change::SchemaChange;
use pyql_catalog::schema::{Column, Index, PrimaryKey, Schema, Table};
use pyql_engine::StorageError;
use pyql_engine::expression::TypeConversion;
use pyql_executor::layout::{
    all_names, create_index, create_side_table, has_side_table, index_name, names, side_table_name,
    storage_type,
};
use pyql_executor::values::{self, stored_row};
use pyql_types::Value;
use pyql_types::id::{ColumnId, ObjectId, TableId};
use pyql_types::name::quote;
use rusqlite::params_from_iter;
use rusqlite::types::ValueRef;

use super::entry_tables::{self, EntryChanges};
use super::in_place::redefine;
use super::small_table::Replacement;
use crate::apply::{ApplyConnection, fill_side_table};
use crate::build::Builds;
use crate::loose;

/// The temporary name of a table that is being created again.
const REBUILT: &str = "_pyql_rebuilt";

/// Applies a list of changes in order, and returns the new schema.
pub(crate) fn apply(
    database: &ApplyConnection,
    before: &Arc<Schema>,
    changes: &[SchemaChange],
    builds: &mut Builds,
) -> Result<Arc<Schema>, StorageError> {
    let mut schema = Arc::clone(before);
    let mut entries = EntryChanges::default();
    for change in changes {
        let step = std::slice::from_ref(change);
        let after = Arc::new(schema.apply(step).map_err(broken)?);
        entries.note(database, change, &schema)?;
        let step = FileSchemaChange {
            database,
            entry: before,
            before: &schema,
            after: &after,
        };
        if !step.use_build(change, builds, &mut entries)? {
            step.run(change)?;
            step.follow_width(change)?;
        }
        if let Some(table) = change.rewritten_table(&schema) {
            database.row_logs().end(table);
        }
        schema = after;
    }
    entry_tables::follow(database, [before, &schema], changes, &entries)?;
    if changes.len() == 1 {
        return Ok(schema);
    }
    // All changes of an entry together increase the schema version by one.
    Ok(Arc::new(before.apply(changes).map_err(broken)?))
}

fn broken(error: pyql_base::error::Error) -> StorageError {
    StorageError::failed(format!("a schema change does not fit: {error}"))
}

/// One change between two schemas.
struct FileSchemaChange<'a> {
    database: &'a ApplyConnection,
    /// The schema before all of the entry's changes.
    entry: &'a Schema,
    before: &'a Arc<Schema>,
    after: &'a Arc<Schema>,
}

impl FileSchemaChange<'_> {
    /// Makes a change with the trees that were built for it. Returns `false` if there are none.
    fn use_build(
        &self,
        change: &SchemaChange,
        builds: &mut Builds,
        entries: &mut EntryChanges,
    ) -> Result<bool, StorageError> {
        let Some(old) = change.table().and_then(|id| self.before.table(id)) else {
            return Ok(false);
        };
        let Some(build) = builds.take(self.database, |build| build.is_for(old, change))? else {
            return Ok(false);
        };
        if let SchemaChange::AddIndex { index, .. } = change {
            entries.replace_by_built(self.database, old.id, index.id)?;
            build.define(self.database)?;
            return Ok(true);
        }
        self.drop_table(old.id)?;
        for index in &old.indexes {
            entries.replace_by_built(self.database, old.id, index.id)?;
        }
        build.define(self.database)?;
        // The tables that it refers to may have other names by now.
        let new = self.table_after(old.id)?;
        let filled = self.entry.table(old.id).map(Arc::as_ref);
        redefine(self.database, [new, new], self.after, filled)?;
        Ok(true)
    }

    fn run(&self, change: &SchemaChange) -> Result<(), StorageError> {
        match change {
            SchemaChange::CreateTable(table) => self.create(table.id),
            SchemaChange::DropTable(id) => self.drop_table(*id),
            SchemaChange::RenameTable { table, .. } | SchemaChange::SetNamespace { table, .. } => {
                self.rename(*table)
            }
            SchemaChange::RenameColumn { table, column, .. } => self.rename_column(*table, *column),
            SchemaChange::AddColumn {
                table,
                column,
                fill,
            } => self.add_column(*table, column.id, fill),
            SchemaChange::SetType { .. } if change.only_widens(self.before) => Ok(()),
            SchemaChange::SetType {
                table,
                column,
                using,
                ..
            } => self.set_type(*table, *column, using),
            SchemaChange::DropColumn { table, .. } => self.drop_column(*table),
            SchemaChange::SetNotNull { table, .. } => self.redefine(*table),
            SchemaChange::AddPrimaryKey { table, .. }
            | SchemaChange::DropPrimaryKey { table, .. } => self.rebuild(*table),
            SchemaChange::AddForeignKey { table, .. }
            | SchemaChange::Validate { table, .. }
            | SchemaChange::DropConstraint { table, .. } => self.follow_foreign_keys(*table),
            SchemaChange::AddIndex { table, index } => {
                self.create_index(self.table_after(*table)?, index)
            }
            SchemaChange::DropIndex { table, index } => self.drop_index(*table, *index),
            SchemaChange::SetDefault { .. }
            | SchemaChange::SetGenerated { .. }
            | SchemaChange::Redeclare { .. }
            | SchemaChange::SetCollation { .. }
            | SchemaChange::PutTypes(_)
            | SchemaChange::DropType(_)
            | SchemaChange::SetIdentity { .. }
            | SchemaChange::RenameIndex { .. }
            | SchemaChange::SetTriggers { .. }
            | SchemaChange::PutTriggers { .. }
            | SchemaChange::PutPartitioning { .. }
            | SchemaChange::PutRoutine(_)
            | SchemaChange::Privileges(_)
            | SchemaChange::DropRoutine(_)
            | SchemaChange::Objects(_)
            | SchemaChange::AddCheck { .. }
            | SchemaChange::RenameConstraint { .. }
            | SchemaChange::CreateSequence(_)
            | SchemaChange::PutView(_)
            | SchemaChange::DropView(_)
            | SchemaChange::AlterSequence(_)
            | SchemaChange::DropSequence(_)
            | SchemaChange::CreateNamespace(_)
            | SchemaChange::DropNamespace(_)
            | SchemaChange::Source(_)
            | SchemaChange::Extension { .. }
            | SchemaChange::Comment { .. } => Ok(()),
        }
    }

    /// Makes a heap of a small table that has become wide. A large table waits for the conversion
    /// of its file.
    fn follow_width(&self, change: &SchemaChange) -> Result<(), StorageError> {
        let (SchemaChange::AddColumn { table, .. } | SchemaChange::SetType { table, .. }) = change
        else {
            return Ok(());
        };
        let new = self.table_after(*table)?;
        if self.database.has_outgrown_layout(new)? && !loose::is_large(self.database, new)? {
            let before = self.after;
            FileSchemaChange { before, ..*self }.rebuild(*table)?;
        }
        Ok(())
    }

    fn rename_column(&self, id: TableId, column: ColumnId) -> Result<(), StorageError> {
        let table = self.table_before(id)?;
        let name = &self.column_after(id, column)?.storage_name();
        if self.rename_if_small(id)? {
            return Ok(());
        }
        if (table.column(column))
            .is_some_and(|column| means_rowid(&column.name) || means_rowid(name))
        {
            let keys = self.after.children_of(id);
            let keys = keys.filter(|(_, key)| key.parent_columns.contains(&column));
            let tables: BTreeSet<_> = keys.map(|(child, _)| child.id).chain([id]).collect();
            return tables.into_iter().try_for_each(|table| self.rebuild(table));
        }
        let column = names(table, &[column]);
        self.sql(&format!(
            "ALTER TABLE {} RENAME COLUMN {column} TO {}",
            quote(&table.storage_name()),
            quote(name)
        ))
    }

    fn column_after(&self, id: TableId, column: ColumnId) -> Result<&Column, StorageError> {
        let found = self.table_after(id)?.column(column);
        found.ok_or_else(|| StorageError::failed(format!("table {id} has no column {}", column.0)))
    }

    fn create(&self, id: TableId) -> Result<(), StorageError> {
        let table = self.table_after(id)?;
        let layout = self.database.format.layout_for(table);
        self.sql(&layout.create_table(table, self.after, &table.storage_name(), None))?;
        self.create_indexes(table)
    }

    /// Renames a table in two steps, since SQLite refuses a name that differs only in case.
    fn rename(&self, id: TableId) -> Result<(), StorageError> {
        if self.rename_if_small(id)? {
            return Ok(());
        }
        let old = quote(&self.table_before(id)?.storage_name());
        let new = quote(&self.table_after(id)?.storage_name());
        self.sql(&format!(
            "ALTER TABLE {old} RENAME TO {REBUILT}; ALTER TABLE {REBUILT} RENAME TO {new}"
        ))
    }

    /// Gives a small table and its columns their new names, unless other tables contain these.
    fn rename_if_small(&self, id: TableId) -> Result<bool, StorageError> {
        let old = self.table_before(id)?;
        let mut children = self.before.children_of(id);
        Ok(children.all(|(child, _)| child.id == id)
            && self.replace_if_small(&old.storage_name(), &all_names(old), id)?)
    }

    /// See [`Replacement`].
    fn replace_if_small(
        &self,
        from: &str,
        sources: &str,
        id: TableId,
    ) -> Result<bool, StorageError> {
        let new = self.table_after(id)?;
        let replacement = Replacement {
            from,
            sources,
            new,
            create: &self.definition(new, &new.storage_name()),
        };
        replacement.run_if_small(self.database, self.after.tables.len())
    }

    fn drop_table(&self, id: TableId) -> Result<(), StorageError> {
        let table = self.table_before(id)?;
        loose::empty_table(self.database, table)?;
        self.drop_side_tables(table)?;
        self.sql(&format!("DROP TABLE {}", quote(&table.storage_name())))
    }

    /// Adds a column with the same constant in all rows. The rows of a large
    /// table are not rewritten.
    fn add_column(&self, id: TableId, column: ColumnId, fill: &Value) -> Result<(), StorageError> {
        let table = self.table_after(id)?;
        self.database.row_logs().end_unless_filled(id, column, fill);
        let column = self.column_after(id, column)?;
        let sources = self.sources(id, fill)?;
        if self.replace_if_small(&table.storage_name(), &sources, id)? {
            return Ok(());
        }
        if means_rowid(&column.name) {
            return self.rebuild_from(id, &sources);
        }
        let mut definition = format!(
            "{} {}",
            quote(&column.storage_name()),
            storage_type(&column.ty)
        );
        if !fill.is_null() {
            let not_null = if column.not_null { " NOT NULL" } else { "" };
            definition.push_str(&format!("{not_null} DEFAULT {}", literal(fill)));
        }
        self.sql(&format!(
            "ALTER TABLE {} ADD COLUMN {definition}",
            quote(&table.storage_name())
        ))
    }

    /// A user's file keeps no dropped column, since people read it.
    fn drop_column(&self, id: TableId) -> Result<(), StorageError> {
        if self.database.is_users() {
            self.rebuild(id)
        } else {
            self.redefine(id)
        }
    }

    /// Declares the table's valid foreign keys, if they have changed.
    fn follow_foreign_keys(&self, id: TableId) -> Result<(), StorageError> {
        let old = self.table_before(id)?;
        let new = self.table_after(id)?;
        if old.valid_foreign_keys().eq(new.valid_foreign_keys()) {
            return Ok(());
        }
        self.redefine(id)
    }

    /// Changes the constraints of a table or drops a column, in a time that does not grow with
    /// its rows.
    fn redefine(&self, id: TableId) -> Result<(), StorageError> {
        let old = self.table_before(id)?;
        let new = self.table_after(id)?;
        let filled = self.entry.table(id).map(Arc::as_ref);
        let sources = self.sources(id, &Value::Null)?;
        if self.replace_if_small(&old.storage_name(), &sources, id)?
            || redefine(self.database, [old, new], self.after, filled)?
        {
            return Ok(());
        }
        self.rebuild(id)
    }

    /// Changes the type of a column by evaluating the expression for each row.
    fn set_type(&self, id: TableId, column: ColumnId, using: &str) -> Result<(), StorageError> {
        let old = self.table_before(id)?;
        let new = self.table_after(id)?;
        let position = new.position(column);
        let position = position.ok_or_else(|| StorageError::failed("no such column"))?;
        self.create_rebuilt(new)?;
        let failed = StorageError::of;
        let ty = &new.columns[position].ty;
        let conversion = TypeConversion::parse(using, old, self.before, ty).map_err(failed)?;
        let placeholders: Vec<String> = (1..=new.columns.len()).map(|n| format!("?{n}")).collect();
        let insert = format!(
            "INSERT INTO {REBUILT} ({}) VALUES ({})",
            all_names(new),
            placeholders.join(", ")
        );
        let select = format!(
            "SELECT {} FROM {}",
            all_names(old),
            quote(&old.storage_name())
        );
        let mut statement = self.database.connection().prepare(&select)?;
        let mut rows = statement.query([])?;
        while let Some(row) = rows.next()? {
            let mut row = stored_row(row, old).map_err(broken)?;
            row[position] = conversion.of(&row).map_err(failed)?;
            let parameters = params_from_iter(row.iter().map(values::encode));
            self.database.execute(&insert, parameters)?;
        }
        drop(rows);
        drop(statement);
        self.swap_tables(old, new)
    }

    /// Creates the table again with its new definition, and copies its rows.
    fn rebuild(&self, id: TableId) -> Result<(), StorageError> {
        self.rebuild_from(id, &self.sources(id, &Value::Null)?)
    }

    fn rebuild_from(&self, id: TableId, sources: &str) -> Result<(), StorageError> {
        let old = self.table_before(id)?;
        let new = self.table_after(id)?;
        self.create_rebuilt(new)?;
        self.sql(&format!(
            "INSERT INTO {REBUILT} ({}) SELECT {sources} FROM {}",
            all_names(new),
            quote(&old.storage_name())
        ))?;
        self.swap_tables(old, new)
    }

    /// The values of a table's columns after the change, as expressions over those before it.
    fn sources(&self, id: TableId, fill: &Value) -> Result<String, StorageError> {
        let old = self.table_before(id)?;
        let new = self.table_after(id)?;
        let sources = new
            .columns
            .iter()
            .map(|new_column| match old.column(new_column.id) {
                Some(column) => quote(&column.storage_name()),
                None => source_of_new(old, new, new_column, fill),
            });
        Ok(sources.into_iter().collect::<Vec<_>>().join(", "))
    }

    fn create_rebuilt(&self, new: &Table) -> Result<(), StorageError> {
        self.sql(&self.definition(new, REBUILT))
    }

    /// The statement that creates a table into which the old rows will be copied.
    fn definition(&self, new: &Table, name: &str) -> String {
        let rows = self.entry.table(new.id).map(Arc::as_ref);
        let layout = self.database.format.layout_for(new);
        layout.create_table(new, self.after, name, rows)
    }

    fn swap_tables(&self, old: &Arc<Table>, new: &Arc<Table>) -> Result<(), StorageError> {
        // The rows of a heap have other numbers now.
        self.database.row_logs().end(old.id);
        self.drop_side_tables(old)?;
        self.sql(&format!("DROP TABLE {}", quote(&old.storage_name())))?;
        if self.replace_if_small(REBUILT, &all_names(new), new.id)? {
            return (new.indexes.iter()).try_for_each(|index| self.create_side_table(new, index));
        }
        self.sql(&format!(
            "ALTER TABLE {REBUILT} RENAME TO {}",
            quote(&new.storage_name())
        ))?;
        self.create_indexes(new)
    }

    fn create_indexes(&self, table: &Arc<Table>) -> Result<(), StorageError> {
        for index in &table.indexes {
            self.create_index(table, index)?;
        }
        Ok(())
    }

    fn create_index(&self, table: &Arc<Table>, index: &Index) -> Result<(), StorageError> {
        if let Some(sql) = create_index(table, index) {
            self.sql(&sql)?;
        }
        self.create_side_table(table, index)
    }

    fn create_side_table(&self, table: &Arc<Table>, index: &Index) -> Result<(), StorageError> {
        if has_side_table(index) {
            self.sql(&create_side_table(index.id))?;
            let may_share = self.database.accepts_shared_entries(self.after);
            fill_side_table(self.database, table, self.after, index, None, may_share)?;
        }
        Ok(())
    }

    fn drop_index(&self, table: TableId, id: ObjectId) -> Result<(), StorageError> {
        let table = self.table_before(table)?;
        loose::empty_index(self.database, table, id)?;
        let index = table.indexes.iter().find(|index| index.id == id);
        if index.is_some_and(has_side_table) {
            self.sql(&format!("DROP TABLE {}", quote(&side_table_name(id))))?;
        }
        // Not every index has a B-tree.
        let name = quote(&index_name(id));
        self.sql(&format!("DROP INDEX IF EXISTS {name}"))
    }

    fn drop_side_tables(&self, table: &Table) -> Result<(), StorageError> {
        for index in table.indexes.iter().filter(|index| has_side_table(index)) {
            let name = quote(&side_table_name(index.id));
            self.sql(&format!("DROP TABLE {name}"))?;
        }
        Ok(())
    }

    fn table_before(&self, id: TableId) -> Result<&Arc<Table>, StorageError> {
        let table = self.before.table(id);
        table.ok_or_else(|| StorageError::failed(format!("no table {id}")))
    }

    fn table_after(&self, id: TableId) -> Result<&Arc<Table>, StorageError> {
        let table = self.after.table(id);
        table.ok_or_else(|| StorageError::failed(format!("no table {id}")))
    }

    fn sql(&self, sql: &str) -> Result<(), StorageError> {
        Ok(self.database.run(sql)?)
    }
}

/// The expression for a column that the old table lacks. A hidden key numbers
/// the rows in the order of the old key, so that every replica uses the same
/// numbers.
fn source_of_new(old: &Table, new: &Table, column: &Column, fill: &Value) -> String {
    match &new.key {
        PrimaryKey::Hidden { column: hidden, .. } if *hidden == column.id => {
            let key = names(old, &pyql_executor::layout::key_columns(old));
            format!("row_number() OVER (ORDER BY {key})")
        }
        _ => literal(fill),
    }
}

/// Whether ALTER TABLE may refuse a column with this name, since it could hide the rowid.
fn means_rowid(name: &str) -> bool {
    ["oid", "rowid", "_rowid_"]
        .iter()
        .any(|alias| alias.eq_ignore_ascii_case(name))
}

/// Formats a stored value as an SQL literal.
fn literal(value: &Value) -> String {
    literal_of(values::encode(value).as_stored())
}

fn literal_of(stored: ValueRef<'_>) -> String {
    match stored {
        ValueRef::Null => "NULL".to_owned(),
        ValueRef::Integer(i) => format!("({i})"),
        ValueRef::Real(f) if f == f64::INFINITY => "(9e999)".to_owned(),
        ValueRef::Real(f) if f == f64::NEG_INFINITY => "(-9e999)".to_owned(),
        ValueRef::Real(f) => format!("({f:?})"),
        ValueRef::Text(text) => {
            // A zero byte would end the statement, so such text is written as a
            // blob.
            if text.contains(&0) {
                return format!("(CAST({} AS TEXT))", blob(text));
            }
            let text = String::from_utf8_lossy(text);
            format!("'{}'", text.replace('\'', "''"))
        }
        ValueRef::Blob(bytes) => blob(bytes),
    }
}

fn blob(bytes: &[u8]) -> String {
    let digits: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
    format!("x'{digits}'")
}
