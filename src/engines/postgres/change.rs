//! Applies schema changes, one step after another, in the open transaction.
//!
//! Whether existing rows satisfy a new constraint was checked before the entry
//! was logged.

use std::sync::Arc;

use pyql_catalog::change::SchemaChange;
use pyql_catalog::schema::{Column, Index, PrimaryKey, Schema, Table};
use pyql_db_server::connection::{Schemas, table_of};
use pyql_db_server::pages::Pages;
use pyql_engine::StorageError;
use pyql_engine::apply::DdlBatch;
use pyql_engine::expression::TypeConversion;
use pyql_engine::ownership::{Footprint, LABEL};
use pyql_engine::unique::SideEntries;
use pyql_executor::layout::{has_side_table, key_columns};
use pyql_plan::statement::CONVERTED_COLUMN;
use pyql_types::Value;
use pyql_types::id::{ColumnId, ObjectId, TableId};
use pyql_types::name::quote;

use super::convert::ColumnConversion;
use super::index_build::adopting;
use super::name_conflicts::{has_dependents, make_room, move_aside};
use super::rows::next_page;
use super::schema::{
    add_primary_key, create_index, create_namespace, create_side_table, create_table, definition,
    drop_folded_key, drop_namespace, key_name, literal, names, side_table,
};
use super::server_table::ServerTable;
use super::session::Session;
use super::staged::StagedColumn;
use super::{
    collations, extra_indexes, failed, identity, ownership, privileges, statistics, write_fence,
};

/// Proves that the steps of an entry touch only pyql's tables, and frees the names that they need.
pub(super) async fn check_ownership(
    session: &mut Session,
    before: &Schema,
    steps: &[DdlBatch<'_>],
) -> Result<(), StorageError> {
    let footprint = Footprint::of(
        ownership::MIRROR,
        before,
        steps.iter().flat_map(|step| step.changes),
    )?;
    let inventory = ownership::inventory(session, &footprint.names()).await?;
    let in_the_way = inventory.check_changes(&footprint)?;
    for table in before.tables.values() {
        if footprint.tables.contains(&footprint.kind.table_name(table)) {
            ownership::queue_proof(session, table).await?;
        }
    }
    session.send().await?;
    move_aside(session, &in_the_way).await
}

pub(super) async fn apply(
    session: &mut Session,
    change: &SchemaChange,
    schemas: Schemas<'_>,
) -> Result<(), StorageError> {
    let Schemas {
        first,
        before,
        after,
    } = schemas;
    let identity = match change {
        SchemaChange::SetType { table, .. }
        | SchemaChange::DropColumn { table, .. }
        | SchemaChange::DropIndex { table, .. }
        | SchemaChange::AddPrimaryKey { table, .. }
        | SchemaChange::DropPrimaryKey { table, .. } => {
            identity::save(session, table_of(before, *table)?).await?
        }
        _ => None,
    };
    ServerSchemaChange {
        session,
        entry: first,
        before,
        after,
    }
    .run(change)
    .await?;
    match identity {
        Some(restore) => session.run(&restore).await,
        None => Ok(()),
    }
}

/// Creates a table with its indexes.
async fn create(
    session: &mut Session,
    schema: &Arc<Schema>,
    table: &Arc<Table>,
) -> Result<(), StorageError> {
    session
        .run(&create_table(table, &table.qualified()))
        .await?;
    finish(session, schema, table).await
}

/// Adds statistics, the primary key, the indexes, the trigger and earlier privileges to a table
/// that may have rows.
pub(super) async fn finish(
    session: &mut Session,
    schema: &Arc<Schema>,
    table: &Arc<Table>,
) -> Result<(), StorageError> {
    collations::assign(session, schema, table, &table.columns).await?;
    let key = extra_indexes::key_id(table).map(|id| (table.id, id));
    session.extra_work.due.extend(key);
    // This precedes the indexes, since building an index records the table's size without statistics.
    statistics::refresh(session, table).await?;
    if let Some(sql) = add_primary_key(table) {
        free_hidden_key_name(session, table).await?;
        session.run(&sql).await?;
    }
    for index in &table.indexes {
        add_index(session, schema, table, index).await?;
    }
    let trigger = write_fence::create_trigger(table);
    let privileges = privileges::restore(table.namespace, &table.name);
    let label = format!("COMMENT ON TABLE {} IS '{LABEL}'", table.qualified());
    session
        .run(&format!("{trigger}; {label}; {privileges}"))
        .await
}

/// An earlier version of the table, which its owner has renamed, may still have this name of pyql's.
async fn free_hidden_key_name(session: &mut Session, table: &Table) -> Result<(), StorageError> {
    match table.key {
        PrimaryKey::Hidden { .. } => {
            make_room(session, table.namespace.name(), &key_name(table)).await
        }
        _ => Ok(()),
    }
}

async fn add_index(
    session: &mut Session,
    schema: &Arc<Schema>,
    table: &Arc<Table>,
    index: &Index,
) -> Result<(), StorageError> {
    session.extra_work.due.insert((table.id, index.id));
    if let Some(sql) = create_index(table, index) {
        session
            .run(&adopting(table, &index.name, &sql, &sql))
            .await?;
    }
    create_entries(session, schema, table, index).await
}

/// Creates and fills the side table of an index, if it needs one.
async fn create_entries(
    session: &mut Session,
    schema: &Arc<Schema>,
    table: &Arc<Table>,
    index: &Index,
) -> Result<(), StorageError> {
    if !has_side_table(index) {
        return Ok(());
    }
    session.run(&create_side_table(index.id)).await?;
    let entries = SideEntries::new(index, table, schema).map_err(failed)?;
    let mut pages = Pages::after(None);
    loop {
        let rows = next_page(session, table, &mut pages).await?;
        if rows.is_empty() {
            return Ok(());
        }
        let found = entries.of_all(&rows).map_err(failed)?;
        ServerTable::side(index.id).insert(session, &found).await?;
    }
}

/// Drops a table with its side tables, unless another program has done so. If
/// views or foreign keys of other programs depend on it, it is moved out of the
/// way with them.
pub(super) async fn drop_table(session: &mut Session, table: &Table) -> Result<(), StorageError> {
    drop_entries(session, table).await?;
    if has_dependents(session, table.namespace, &table.name).await? {
        return make_room(session, table.namespace.name(), &table.name).await;
    }
    ownership::queue_proof(session, table).await?;
    session
        .run(&format!("DROP TABLE IF EXISTS {}", table.qualified()))
        .await
}

pub(super) async fn drop_entries(session: &mut Session, table: &Table) -> Result<(), StorageError> {
    for index in table.indexes.iter().filter(|index| has_side_table(index)) {
        let name = side_table(index.id);
        session.run(&format!("DROP TABLE IF EXISTS {name}")).await?;
    }
    Ok(())
}

/// One change between two schemas.
struct ServerSchemaChange<'a> {
    session: &'a mut Session,
    /// The schema before all of the entry's changes.
    entry: &'a Schema,
    before: &'a Arc<Schema>,
    after: &'a Arc<Schema>,
}

impl ServerSchemaChange<'_> {
    async fn run(mut self, change: &SchemaChange) -> Result<(), StorageError> {
        match change {
            SchemaChange::CreateTable(table) => {
                let table = self.table_after(table.id)?;
                create(self.session, self.after, &table).await
            }
            SchemaChange::DropTable(id) => {
                let table = self.table_before(*id)?;
                drop_table(self.session, &table).await
            }
            SchemaChange::CreateNamespace(namespace) => {
                self.session.run(&create_namespace(*namespace)).await
            }
            SchemaChange::DropNamespace(namespace) => {
                self.session.run(&drop_namespace(*namespace)).await
            }
            SchemaChange::SetNamespace { table, .. } => self.move_table(*table).await,
            SchemaChange::RenameTable { table, name } => self.rename_table(*table, name).await,
            SchemaChange::RenameColumn { .. }
            | SchemaChange::AddColumn { .. }
            | SchemaChange::DropColumn { .. }
            | SchemaChange::SetType { .. }
            | SchemaChange::SetNotNull { .. }
            | SchemaChange::AddPrimaryKey { .. }
            | SchemaChange::DropPrimaryKey { .. }
            | SchemaChange::AddIndex { .. }
            | SchemaChange::DropIndex { .. }
            | SchemaChange::RenameIndex { .. }
            | SchemaChange::RenameConstraint { .. } => self.run_within_table(change).await,
            SchemaChange::SetCollation { table, column, .. } => self.collate(*table, *column).await,
            SchemaChange::Objects(_) | SchemaChange::Extension { .. } => {
                extra_indexes::create_prerequisites(self.session, self.after).await
            }
            // These changes concern what only pyql evaluates, so the mirror's tables stay as they
            // are.
            SchemaChange::SetDefault { .. }
            | SchemaChange::SetGenerated { .. }
            | SchemaChange::Redeclare { .. }
            | SchemaChange::PutTypes(_)
            | SchemaChange::DropType(_)
            | SchemaChange::SetIdentity { .. }
            | SchemaChange::AddForeignKey { .. }
            | SchemaChange::SetTriggers { .. }
            | SchemaChange::PutTriggers { .. }
            | SchemaChange::PutPartitioning { .. }
            | SchemaChange::PutRoutine(_)
            | SchemaChange::Privileges(_)
            | SchemaChange::DropRoutine(_)
            | SchemaChange::Validate { .. }
            | SchemaChange::AddCheck { .. }
            | SchemaChange::DropConstraint { .. }
            | SchemaChange::CreateSequence(_)
            | SchemaChange::PutView(_)
            | SchemaChange::DropView(_)
            | SchemaChange::AlterSequence(_)
            | SchemaChange::DropSequence(_)
            | SchemaChange::Source(_)
            | SchemaChange::Comment { .. } => Ok(()),
        }
    }

    async fn run_within_table(mut self, change: &SchemaChange) -> Result<(), StorageError> {
        match change {
            SchemaChange::RenameColumn {
                table,
                column,
                name,
            } => {
                let old = self.table_before(*table)?;
                let column = names(&old, &[*column]);
                let change = format!("RENAME COLUMN {column} TO {}", quote(name));
                self.alter(*table, &change).await
            }
            SchemaChange::AddColumn {
                table,
                column,
                fill,
            } => {
                self.add_column(*table, column, fill).await?;
                self.collate(*table, column.id).await
            }
            SchemaChange::DropColumn { table, column } => {
                let old = self.table_before(*table)?;
                let column = names(&old, &[*column]);
                self.alter(*table, &format!("DROP COLUMN {column}")).await
            }
            SchemaChange::SetType {
                table,
                column,
                using,
                ..
            } => {
                if change.only_widens(self.before) && self.widen(*table, *column).await? {
                    return Ok(());
                }
                self.set_type(*table, *column, using).await
            }
            SchemaChange::SetNotNull { table, column, .. } => {
                self.set_not_null(*table, &[*column]).await
            }
            SchemaChange::AddPrimaryKey { table, .. } => self.declare_key(*table).await,
            SchemaChange::DropPrimaryKey { table, .. } => self.hide_key(*table).await,
            SchemaChange::AddIndex { table, index } => {
                let table = self.table_after(*table)?;
                add_index(self.session, self.after, &table, index).await
            }
            SchemaChange::DropIndex { table, index } => self.drop_index(*table, *index).await,
            SchemaChange::RenameIndex { table, index, name }
            | SchemaChange::RenameConstraint {
                table,
                constraint: index,
                name,
            } => self.rename_index(*table, *index, name).await,
            _ => Ok(()),
        }
    }

    async fn collate(&mut self, id: TableId, column: ColumnId) -> Result<(), StorageError> {
        let table = self.table_after(id)?;
        let columns = table.column(column).map_or(&[][..], std::slice::from_ref);
        collations::assign(self.session, self.after, &table, columns).await
    }

    async fn rename_table(&mut self, id: TableId, name: &str) -> Result<(), StorageError> {
        let namespace = self.table_after(id)?.namespace;
        self.alter(id, &format!("RENAME TO {}", quote(name)))
            .await?;
        self.session
            .run(&privileges::restore(namespace, name))
            .await
    }

    async fn move_table(&mut self, id: TableId) -> Result<(), StorageError> {
        let table = self.table_after(id)?;
        self.alter(id, &format!("SET SCHEMA {}", quote(table.namespace.name())))
            .await
    }

    /// Adds a column with the same constant in all rows. The rows are not
    /// rewritten.
    async fn add_column(
        &mut self,
        id: TableId,
        column: &Column,
        fill: &Value,
    ) -> Result<(), StorageError> {
        if let Some(staged) = StagedColumn::converted(table_of(self.after, id)?) {
            staged.create(self.session).await?;
        }
        if fill.is_null() {
            // Rows that the same entry writes may fill it.
            let column = Column {
                not_null: false,
                ..column.clone()
            };
            let change = format!("ADD COLUMN {}", definition(&column));
            return self.alter(id, &change).await;
        }
        let name = quote(&column.name);
        let fill = literal(fill, &column.ty);
        let change = format!("ADD COLUMN {} DEFAULT {fill}", definition(column));
        self.alter(id, &change).await?;
        self.alter(id, &format!("ALTER COLUMN {name} DROP DEFAULT"))
            .await
    }

    /// Changes the type of a column by evaluating the expression for each row. If objects of other
    /// programs use the table, they keep it, and a new one takes its place.
    async fn set_type(
        &mut self,
        id: TableId,
        column: ColumnId,
        using: &str,
    ) -> Result<(), StorageError> {
        let old = self.table_before(id)?;
        let new = self.table_after(id)?;

        // Values that the leader has converted are staged, and must be in the table before it is
        // read.
        if let Some(staged) = StagedColumn::converted(&old) {
            staged.apply(self.session, CONVERTED_COLUMN).await?;
        }

        let position = new.position(column);
        let position = position.ok_or_else(|| StorageError::failed("no such column"))?;
        let ty = &new.columns[position].ty;
        let values = TypeConversion::parse(using, &old, self.before, ty).map_err(failed)?;

        // A column that this entry has added may still be NULL, until the entry's rows are written.
        let mut filled = Table::clone(&new);
        for column in &mut filled.columns {
            column.not_null &= self.is_filled(id, column.id);
        }
        let conversion = ColumnConversion {
            old: &old,
            new: &filled,
            position,
            values,
        };

        // The table may be replaced, and its successor must get the privileges that the owner has
        // granted.
        privileges::save(self.session, old.namespace.name(), &old.name).await?;
        if has_dependents(self.session, old.namespace, &old.name).await? {
            let rebuilt = conversion.rebuild(self.session).await?;
            drop_table(self.session, &old).await?;
            let rename = format!("ALTER TABLE {rebuilt} RENAME TO {}", quote(&new.name));
            self.session.run(&rename).await?;
        } else {
            conversion.in_place(self.session).await?;
            drop_entries(self.session, &old).await?;
        }
        finish(self.session, self.after, &new).await
    }

    /// Gives a column a wider type, for which the server rewrites only integers. Does nothing and
    /// returns `false` if objects of other programs may be in the way.
    async fn widen(&mut self, id: TableId, column: ColumnId) -> Result<bool, StorageError> {
        let table = self.table_after(id)?;
        if has_dependents(self.session, table.namespace, &table.name).await? {
            return Ok(false);
        }
        let column = table.column(column);
        let column = column.ok_or_else(|| StorageError::failed("no such column"))?;
        let name = quote(&column.name);
        let ty = collations::widened(self.session, &table, column).await?;
        let change = format!("ALTER COLUMN {name} TYPE {ty}");
        self.alter(id, &change).await.map(|()| true)
    }

    /// Whether the column of all existing rows was filled before this entry.
    fn is_filled(&self, table: TableId, column: ColumnId) -> bool {
        let rows = self.entry.table(table);
        rows.is_none_or(|rows| rows.column(column).is_some())
    }

    /// Declares or removes NOT NULL according to the new schema.
    async fn set_not_null(
        &mut self,
        id: TableId,
        columns: &[ColumnId],
    ) -> Result<(), StorageError> {
        let table = self.table_after(id)?;
        let key = key_columns(&table);
        for column in columns.iter().filter_map(|id| table.column(*id)) {
            let not_null = column.not_null || key.contains(&column.id);
            if not_null && !self.is_filled(id, column.id) {
                continue;
            }
            let change = if not_null { "SET" } else { "DROP" };
            let name = quote(&column.name);
            let change = format!("ALTER COLUMN {name} {change} NOT NULL");
            self.alter(id, &change).await?;
        }
        Ok(())
    }

    /// Replaces the hidden key by a declared one.
    async fn declare_key(&mut self, id: TableId) -> Result<(), StorageError> {
        let old = self.table_before(id)?;
        let new = self.table_after(id)?;
        let hidden = names(&old, &key_columns(&old));
        self.alter(id, &format!("DROP COLUMN {hidden}")).await?;
        self.take_key(&old, &new).await
    }

    /// Replaces the declared key by a hidden one. It numbers the rows in the
    /// order of the old key, so that every replica uses the same numbers.
    async fn hide_key(&mut self, id: TableId) -> Result<(), StorageError> {
        let old = self.table_before(id)?;
        let new = self.table_after(id)?;
        let PrimaryKey::Hidden { column, .. } = &new.key else {
            return Err(StorageError::failed("the new key is not hidden"));
        };
        let column = new.column(*column);
        let column = column.ok_or_else(|| StorageError::failed("no such column"))?;
        self.add_column(id, column, &Value::Null).await?;
        let numbers = StagedColumn::new(&old, column);
        numbers.create(self.session).await?;
        numbers.number(self.session).await?;
        self.alter(id, &format!("DROP CONSTRAINT {}", quote(&key_name(&old))))
            .await?;
        numbers.apply(self.session, "NULL").await?;
        if let Some(sql) = drop_folded_key(&old) {
            self.session.run(&sql).await?;
        }
        self.take_key(&old, &new).await?;
        self.set_not_null(id, &key_columns(&old)).await
    }

    /// Adds the new primary key. The side tables are filled again, because their
    /// entries contain the keys of the rows.
    async fn take_key(&mut self, old: &Table, new: &Arc<Table>) -> Result<(), StorageError> {
        if let Some(sql) = add_primary_key(new) {
            free_hidden_key_name(self.session, new).await?;
            self.session.run(&sql).await?;
        }
        if let Some(id) = extra_indexes::key_id(old) {
            self.session.run(&extra_indexes::drop_one(old, id)).await?;
        }
        let key = extra_indexes::key_id(new).map(|id| (new.id, id));
        self.session.extra_work.due.extend(key);
        drop_entries(self.session, old).await?;
        for index in &new.indexes {
            create_entries(self.session, self.after, new, index).await?;
        }
        Ok(())
    }

    async fn drop_index(&mut self, table: TableId, id: ObjectId) -> Result<(), StorageError> {
        let table = self.table_before(table)?;
        let index = table.indexes.iter().find(|index| index.id == id);
        let index = index.ok_or_else(|| StorageError::failed("no such index"))?;
        let mut dropped = vec![extra_indexes::drop_one(&table, id)];
        if has_side_table(index) {
            dropped.push(format!("DROP TABLE {}", side_table(id)));
        }
        if create_index(&table, index).is_some() {
            dropped.push(format!(
                "DROP INDEX {}",
                table.namespace.qualify(&index.name)
            ));
        }
        self.session.run(&dropped.join("; ")).await
    }

    /// Renames an index or the primary key. Other constraints have no
    /// counterpart in the database.
    async fn rename_index(
        &mut self,
        table: TableId,
        id: ObjectId,
        name: &str,
    ) -> Result<(), StorageError> {
        let table = self.table_before(table)?;
        let index = table.indexes.iter().find(|index| index.id == id);
        let index = index.filter(|index| create_index(&table, index).is_some());
        let old = match (&table.key, index) {
            (PrimaryKey::Declared { id: key, name, .. }, _) if *key == id => name,
            (_, Some(index)) => &index.name,
            _ => return Ok(()),
        };
        let old = table.namespace.qualify(old);
        let new = quote(name);
        self.session
            .run(&format!("ALTER INDEX {old} RENAME TO {new}"))
            .await
    }

    async fn alter(&mut self, table: TableId, change: &str) -> Result<(), StorageError> {
        let name = self.table_before(table)?.qualified();
        self.session
            .run(&format!("ALTER TABLE {name} {change}"))
            .await
    }

    fn table_before(&self, id: TableId) -> Result<Arc<Table>, StorageError> {
        table_of(self.before, id).cloned()
    }

    fn table_after(&self, id: TableId) -> Result<Arc<Table>, StorageError> {
        table_of(self.after, id).cloned()
    }
}
