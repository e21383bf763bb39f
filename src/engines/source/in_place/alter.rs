//! Makes schema changes in the source's own tables.
//!
//! Where DDL commits at once, [`super::migrating`] makes the changes, and this module only keeps count.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::sync::Arc;

use pyql_catalog::EngineKind;
use pyql_catalog::change::SchemaChange;
use pyql_catalog::schema::{Column, Schema, Table};
use pyql_db_server::connection::{Result, Schemas, failed, table_of};
use pyql_db_server::pages::Pages;
use pyql_engine::StorageError;
use pyql_engine::apply::DdlBatch;
use pyql_engine::hash::key_of;
use pyql_engine::ownership::Footprint;
use pyql_engine::partial::Piece;
use pyql_engine::source::message::{KeylessChange, SourceError, is_reimport};
use pyql_plan::statement::CONVERTED_COLUMN;
use pyql_types::encode::{encode_key, row_hash};
use pyql_types::id::TableId;
use pyql_types::write::{RowHash, Write};
use pyql_types::{Row, Value};

use super::drops::WaitingDrops;
use super::tables::Tables;
use crate::conversion::RowConversion;
use crate::engine::{Alteration, Connection, SchemaStep, untranslatable};
use crate::fingerprint::stored_shapes;
use crate::keyless;
use crate::layout::{KeyOrder, is_keyless};
use crate::migration::Migration;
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
    if connection.migrator().is_some() {
        let migration = Migration::new(database, schema, changes)?;
        return super::migrating::accept(connection, &migration, has_written).await;
    }
    let mut before = schema.clone();
    for change in changes {
        let after = Arc::new(before.apply(std::slice::from_ref(change)).map_err(failed)?);
        // Such a change needs no DDL on the user's tables.
        if !is_made_in_place(connection.syntax().engine, database, &before, change) {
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
        connection
            .alteration(step)
            .await?
            .map_err(SourceError::Refused)?;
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

/// A schema entry that is being applied.
#[derive(Default)]
pub(super) struct SchemaEntry {
    /// For each change that is left, the schema after its step.
    lasts: VecDeque<Arc<Schema>>,
    at_end: Vec<String>,
    drops: WaitingDrops,
    /// The tables that the entry has created so far.
    created: Vec<TableId>,
    /// Whether [`SchemaEntry::end_mirrored`] has something to do.
    has_due_parts: bool,
    /// Whether other programs have made the changes; see [`is_reimport`].
    pub(super) is_reimport: bool,
    /// The table and position of a generated column that the last change has added. The server has
    /// computed its values at once, but for the log they are NULL until the step's rows are written.
    pub(super) unfilled: Option<(TableId, usize)>,
    /// For the encoded keys that the present piece changes in that table, the rows that it expects.
    expected: HashMap<Vec<u8>, Option<RowHash>>,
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
            lasts,
            ..SchemaEntry::default()
        })
    }

    pub(super) async fn begin(
        tables: &mut Tables,
        before: &Schema,
        steps: &[DdlBatch<'_>],
    ) -> Result<SchemaEntry> {
        // The tables have these changes already, so there is nothing to translate.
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

        let connection = &mut *tables.connection;
        let footprint = Footprint::in_source(
            ownership::kind(connection),
            Some(tables.database),
            before,
            steps.iter().flat_map(|step| step.changes),
        )?;
        ownership::check_changes(connection, before, &footprint).await?;
        SchemaEntry::of_steps(before, steps)
    }

    /// Whether the entry has created the table, which may not have its write fence yet.
    pub(super) fn has_created(&self, table: TableId) -> bool {
        self.created.contains(&table)
    }

    /// Notes which rows of a table with an unfilled column a piece expects.
    pub(super) fn begin_piece(&mut self, piece: &Piece<'_>) {
        self.expected.clear();
        for write in piece.parts().flatten() {
            if let Write::Rows { table, changes } = write
                && self.unfilled_in(*table).is_some()
            {
                for change in changes {
                    let expected = self.expected.entry(encode_key(&change.key));
                    expected.or_insert(change.before);
                }
            }
        }
    }

    /// Makes stored rows look as the log expects them: NULL in a generated column that it has yet to
    /// fill. A row that an earlier piece has filled is expected as it is.
    pub(super) fn hide_unfilled(&self, table: &Table, rows: &mut [Row]) {
        let Some(position) = self.unfilled_in(table.id) else {
            return;
        };
        for row in rows {
            let expected = self.expected.get(&encode_key(&key_of(table, row)));
            if expected != Some(&Some(row_hash(row))) {
                row[position] = Value::Null;
            }
        }
    }

    /// The position of the generated column that the step's rows of a table fill.
    pub(super) fn unfilled_in(&self, table: TableId) -> Option<usize> {
        let unfilled = self.unfilled.filter(|unfilled| unfilled.0 == table);
        unfilled.map(|unfilled| unfilled.1)
    }

    /// Passes over a change that does not concern the adopted objects.
    pub(super) fn skip(&mut self) {
        self.lasts.pop_front();
        self.unfilled = None;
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
        self.unfilled = unfilled_column(change, schemas.after, false);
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
        // rows are left.
        let is_migrated = tables.connection.migrator().is_some();
        if self.is_reimport {
            if let SchemaChange::DropTable(_) = change {
                change_copies(tables, step).await?;
            }
        } else if !is_migrated {
            let Alteration { now, at_end } = tables
                .connection
                .alteration(step)
                .await?
                .map_err(untranslatable)?;
            self.at_end.extend(at_end);
            self.make(tables, step, &now).await?;
            tables.connection.alter(step).await?;
        }

        // A new table needs its write fence. With transactional DDL, `end` adds it, and otherwise the migration has.
        let syntax = tables.connection.syntax();
        if let SchemaChange::CreateTable(table) = change {
            self.created.push(table.id);
        }
        if is_migrated
            && self.is_reimport
            && let SchemaChange::CreateTable(table) = change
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

        self.unfilled = unfilled_column(change, schemas.after, is_migrated);
        tables.use_schema(schemas.after);
        Ok(())
    }

    async fn make(
        &mut self,
        tables: &mut Tables,
        step: SchemaStep<'_>,
        statements: &[String],
    ) -> Result<()> {
        let syntax = tables.connection.syntax();
        change_copies(tables, step).await?;
        let connection = &mut *tables.connection;
        if statements.is_empty() {
            return Ok(());
        }
        if WaitingDrops::takes(syntax.engine, step.change) {
            return self.drops.attempt(connection, statements.join("; ")).await;
        }
        self.drops.make_room(connection, step).await?;

        for statement in statements {
            connection.anticipate(statement).await?;
            connection.run(statement).await?;
        }
        Ok(())
    }

    /// Runs what has waited for the entry's rows, and fences the new tables.
    pub(super) async fn end(mut self, tables: &mut Tables, after: &Schema) -> Result<()> {
        let connection = &mut *tables.connection;
        self.drops.finish(connection).await?;
        connection.end_alterations(&tables.logged).await?;
        let syntax = connection.syntax();
        let mut statements = self.at_end;
        if syntax.has_transactional_ddl {
            statements.extend(
                connection
                    .missing_triggers(&with_only(after, &self.created))
                    .await?,
            );
        }
        if self.is_reimport {
            statements.push(state::removal(syntax, entry::ALTERED));
        }
        for statement in statements {
            connection.run(&statement).await?;
        }
        Ok(())
    }
}

/// The table and position of the generated column that a change adds without a value. A migration
/// also gives values to a column whose default is not constant.
fn unfilled_column(
    change: &SchemaChange,
    after: &Schema,
    is_migrated: bool,
) -> Option<(TableId, usize)> {
    match change {
        SchemaChange::AddColumn {
            table,
            column,
            fill,
        } if fill.is_null()
            && (column.generated.is_some() || is_migrated && is_filled_by_rows(column)) =>
        {
            Some((*table, after.table(*table)?.position(column.id)?))
        }
        _ => None,
    }
}

fn is_filled_by_rows(column: &Column) -> bool {
    column.default.is_some() || column.identity.is_some() || column.name == CONVERTED_COLUMN
}

/// Returns the stored shapes that tables have lost by the changes of other programs.
pub(super) async fn lost_shapes(tables: &mut Tables) -> Result<BTreeMap<TableId, u64>> {
    let mut shapes = stored_shapes(&mut *tables.connection).await?;
    let layouts = tables.connection.layouts(&tables.present).await?;
    shapes.retain(|id, shape| layouts.get(id).is_some_and(|layout| layout.shape != *shape));
    Ok(shapes)
}

/// Limits a schema to new tables. Any other table without a write fence may be the owner's.
fn with_only(schema: &Schema, tables: &[TableId]) -> Schema {
    let mut schema = schema.clone();
    schema.tables.retain(|id| tables.contains(id));
    schema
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
        SchemaChange::DropPrimaryKey { .. } => {
            let new = table_of(step.after, table.id)?;
            let conversion = RowConversion::new(step.change, step.before, table, new)?;
            number_rows(tables, table, &mut [conversion]).await
        }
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
/// One of the conversions drops that key.
pub(super) async fn number_rows(
    tables: &mut Tables,
    table: &Table,
    conversions: &mut [RowConversion],
) -> Result<()> {
    let mut pages = Pages::after(None);
    // A migration that has failed may have left copies.
    keyless::change(&mut *tables.connection, &[KeylessChange::Clear(table.id)]).await?;
    while let Some((after, limit)) = pages.wanted() {
        tables
            .open_ordered(table, after, limit as u64, KeyOrder::OfCluster)
            .await?;
        let rows = tables.rest(|_| true).await?;
        pages.advance(table, &rows);
        let mut copies = Vec::new();
        for row in rows {
            let row = RowConversion::convert_all(conversions, row)?;
            copies.push(KeylessChange::Put(table.id, row));
        }
        keyless::change(&mut *tables.connection, &copies).await?;
    }
    Ok(())
}
