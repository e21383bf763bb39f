//! Prepares the changes of a schema entry, without changing a table that is in use.
//!
//! Rows stay where they are for as long as possible, so that most entries end in an ALTER TABLE.
//! If values must be converted, or rows with new columns are written, the table is copied to a
//! spare one. All rows are written in the writer's transaction. Tables are created on a second
//! connection, where the implicit commits do no harm.

use std::collections::BTreeMap;
use std::sync::Arc;

use pyql_catalog::change::SchemaChange;
use pyql_catalog::schema::{Schema, Table};
use pyql_db_server::connection::{Result, Schemas, failed, table_of};
use pyql_db_server::pages::Pages;
use pyql_engine::StorageError;
use pyql_engine::apply::DdlBatch;
use pyql_engine::expression::TypeConversion;
use pyql_types::id::{ColumnId, TableId};
use pyql_types::name::quote;
use pyql_types::{Row, Value};

use super::alter::{self, Fills};
use super::column_types::Literal;
use super::fetch::ALL;
use super::layout::Layout;
use super::names::table_name;
use super::session::Session;
use super::settings::LONG_IDLE;
use super::switch::{self, Move, Switch};
use super::{entries, write_fence};

/// The tables that a schema entry has changed so far.
pub(super) struct StagedTables {
    /// The connection for DDL.
    second: Session,
    tables: BTreeMap<TableId, StagedTable>,
}

#[derive(Default)]
struct StagedTable {
    /// The name of the table before the entry; `None` if it is new.
    name: Option<String>,
    /// The table that currently holds the rows; `None` for a new table without rows.
    rows: Option<Arc<Layout>>,
    /// The columns that these rows lack.
    fills: Fills,
}

/// A column whose values are computed from the other ones while rows are copied.
type ComputedColumn<'a> = (ColumnId, &'a mut (dyn FnMut(&Row) -> Result<Value> + Send));

impl StagedTables {
    /// Starts staging a schema entry. `None` if the entry changes no table. Fails if other
    /// programs use one that it changes.
    pub(super) async fn begin(
        session: &Session,
        before: &Schema,
        steps: &[DdlBatch<'_>],
    ) -> Result<Option<StagedTables>> {
        let changes = || steps.iter().flat_map(|step| step.changes);
        if changes().all(|change| change.table().is_none()) {
            return Ok(None);
        }
        let altered = changes()
            .filter(|change| shows_on_server(change))
            .filter_map(|change| before.table(change.table()?));
        let mut altered: Vec<String> = altered.map(|table| table_name(table)).collect();
        altered.sort();
        altered.dedup();
        let mut second = Session::connect(&session.config, &session.runtime).await?;
        // It is idle while the other connection copies rows, and holds no locks then.
        second.run(LONG_IDLE).await?;
        switch::expect_unused(&mut second, &altered).await?;
        Ok(Some(StagedTables {
            second,
            tables: BTreeMap::new(),
        }))
    }

    pub(super) async fn change(
        &mut self,
        session: &mut Session,
        change: &SchemaChange,
        schemas: Schemas<'_>,
    ) -> Result<()> {
        // The triggers of a view change no table.
        let Some(id) = change.table().filter(|id| {
            schemas
                .before
                .table(*id)
                .or(schemas.after.table(*id))
                .is_some()
        }) else {
            return Ok(());
        };

        let old = table_of(schemas.before, id);
        let new = table_of(schemas.after, id);
        let staged = self.tables.entry(id).or_insert_with(|| {
            let rows = schemas
                .before
                .table(id)
                .map(|table| Arc::new(Layout::of(table)));
            StagedTable {
                name: rows.as_ref().map(|layout| layout.name.clone()),
                rows,
                fills: Fills::new(),
            }
        });

        // A new table without rows is created at the end, with all of its changes.
        let Some(rows) = &mut staged.rows else {
            return Ok(());
        };

        // Only changed values need a copy of the rows now. Other changes wait for the end of the
        // entry.
        match change {
            SchemaChange::AddColumn { column, fill, .. } => {
                // Each conversion of a column adds and drops a column with the same id. The new
                // column must not inherit the type and the values of the dropped one.
                if rows.table.position(column.id).is_some() {
                    self.rows_of(session, old?).await?;
                }
                let staged = self.tables.entry(id).or_default();
                staged.fills.insert(column.id, fill.clone());
            }
            SchemaChange::Redeclare {
                column, declared, ..
            } => {
                if let Some(position) = rows.table.position(*column) {
                    Arc::make_mut(&mut Arc::make_mut(rows).table).columns[position].ty =
                        declared.base();
                }
            }
            SchemaChange::SetType {
                column, ty, using, ..
            } => {
                let old = old?;
                let conversion =
                    TypeConversion::parse(using, old, schemas.before, ty).map_err(failed)?;
                let mut convert = |row: &Row| conversion.of(row).map_err(failed);
                self.copy(session, old, new?, Some((*column, &mut convert)))
                    .await?;
            }
            SchemaChange::DropPrimaryKey { hidden, .. } => {
                // The rows are numbered in the order of the old key, as on every replica.
                let old = old?;
                let mut last = 0;
                self.rows_of(session, old).await?;
                let mut number = |_: &Row| {
                    last += 1;
                    Ok(Value::Int(last))
                };
                self.copy(session, old, new?, Some((hidden.id, &mut number)))
                    .await?;
            }
            _ => {}
        }

        self.change_entries(session, change, id, schemas).await
    }

    /// Empties the side tables that a change removes or invalidates, and fills the new ones.
    async fn change_entries(
        &mut self,
        session: &mut Session,
        change: &SchemaChange,
        id: TableId,
        schemas: Schemas<'_>,
    ) -> Result<()> {
        let is_rewritten = matches!(
            change,
            SchemaChange::SetType { .. }
                | SchemaChange::AddPrimaryKey { .. }
                | SchemaChange::DropPrimaryKey { .. }
        );
        let old = table_of(schemas.before, id)?;
        let new = schemas.after.table(id);
        let stays_in = |table: &Table, id| {
            !is_rewritten && entries::indexes(table).any(|index| index.id == id)
        };
        for index in entries::indexes(old) {
            if !new.is_some_and(|new| stays_in(new, index.id)) {
                entries::clear(session, index.id).await?;
            }
        }
        let Some(new) = new else { return Ok(()) };
        for index in entries::indexes(new) {
            if !stays_in(old, index.id) {
                let rows = self.rows_of(session, new).await?;
                entries::fill(session, &rows, index, (new, schemas.after)).await?;
            }
        }
        Ok(())
    }

    pub(super) fn has(&self, table: TableId) -> bool {
        self.tables.contains_key(&table)
    }

    /// Returns where the rows of a changed table can be read and written.
    pub(super) async fn rows_of(
        &mut self,
        session: &mut Session,
        table: &Arc<Table>,
    ) -> Result<Arc<Layout>> {
        let fits = |rows: &Arc<Layout>| {
            let ids = |table: &Table| {
                table
                    .columns
                    .iter()
                    .map(|column| column.id)
                    .collect::<Vec<_>>()
            };
            ids(&rows.table) == ids(table) && rows.key == table.key_positions()
        };
        match self
            .tables
            .get(&table.id)
            .and_then(|staged| staged.rows.clone())
            .filter(fits)
        {
            Some(rows) => Ok(rows),
            None => self.copy(session, table, table, None).await,
        }
    }

    /// Copies the rows of `old` to a spare table with the layout of `new`.
    async fn copy(
        &mut self,
        session: &mut Session,
        old: &Table,
        new: &Arc<Table>,
        mut computed: Option<ComputedColumn<'_>>,
    ) -> Result<Arc<Layout>> {
        let target = Arc::new(switch::create_spare(&mut self.second, Layout::of(new)).await?);
        write_fence::watch(&mut self.second, &target.name, new.id.0).await?;
        let staged = self.tables.entry(new.id).or_default();
        let fills = std::mem::take(&mut staged.fills);

        // A new table has no rows to copy.
        let Some(source) = staged.rows.replace(target.clone()) else {
            return Ok(target);
        };

        // Values are computed from the columns as the log knows them now, which the stored rows may
        // lack.
        let to_old = projection(&source.table, old, &fills);
        let to_new = projection(&source.table, new, &fills);
        let mut pages = Pages::after(None);
        while let Some(mut rows) = source.next_page(session, ALL, &mut pages).await? {
            for row in &mut rows {
                let mut copied = to_new(row);
                if let Some((column, compute)) = &mut computed {
                    let position = new
                        .position(*column)
                        .ok_or_else(|| StorageError::failed("no such column"))?;
                    copied[position] = compute(&to_old(row))?;
                }
                *row = copied;
            }
            target.inserts(&rows).queue(session).await?;
        }
        Ok(target)
    }

    /// Returns the steps that remain after the commit.
    pub(super) async fn finish(mut self, session: &mut Session, schema: &Schema) -> Result<Switch> {
        let mut switch = Switch::default();
        let staged: Vec<_> = self
            .tables
            .iter()
            .map(|(id, staged)| (*id, staged.name.clone()))
            .collect();
        for (id, name) in staged {
            let Some(table) = schema.table(id) else {
                switch.dropped.extend(name);
                continue;
            };
            let target = Layout::of(table);
            let (rows, clauses) = match self.alteration(&target).await? {
                Some(alteration) => alteration,
                None => (self.copy(session, table, table, None).await?, Vec::new()),
            };
            switch
                .dropped
                .extend(name.filter(|name| *name != rows.name));
            if rows.name != target.name || !clauses.is_empty() {
                switch
                    .moves
                    .push(Move::new(session, &rows.name, &target.name, clauses));
            }
        }
        Ok(switch)
    }

    /// Returns where the rows of a table are, and the clauses that give it a layout. `None` if
    /// there are no such clauses, or if the server refuses them for an empty copy of the table.
    async fn alteration(&mut self, target: &Layout) -> Result<Option<(Arc<Layout>, Vec<String>)>> {
        let Some(StagedTable {
            rows: Some(rows),
            fills,
            ..
        }) = self.tables.get(&target.table.id)
        else {
            return Ok(None);
        };

        let Some(clauses) = alter::clauses(rows, target, fills) else {
            return Ok(None);
        };

        // Dropping a column or an index could break a foreign key that another program has added.
        let drops = clauses.iter().any(|clause| clause.starts_with("DROP"));
        if drops && has_foreign_keys(&mut self.second, &rows.name).await? {
            return Ok(None);
        }

        // The real ALTER TABLE runs after the commit, where it must not fail. So it is tried on an
        // empty table first.
        if !clauses.is_empty() {
            let empty = switch::spare_name(&self.second);
            self.second
                .run(&format!("CREATE TABLE {empty} LIKE {}", quote(&rows.name)))
                .await?;
            if let Err(error) = self
                .second
                .run(&format!("ALTER TABLE {empty} {}", clauses.join(", ")))
                .await
            {
                tracing::info!(%error, table = target.name, "the table is copied instead of altered");
                return Ok(None);
            }
        }
        Ok(Some((rows.clone(), clauses)))
    }
}

/// Whether other programs have added foreign keys from or to a table. A copy has none.
async fn has_foreign_keys(session: &mut Session, table: &str) -> Result<bool> {
    let sql = format!(
        "SELECT 1 FROM information_schema.referential_constraints \
         WHERE constraint_schema = database() AND {} IN (table_name, referenced_table_name)",
        Literal::text(table)
    );
    Ok(!session.fetch(&sql).await?.is_empty())
}

/// Returns a function that gives a row of one version of a table the columns of a later one.
fn projection(from: &Table, to: &Table, fills: &Fills) -> impl Fn(&Row) -> Row + use<> {
    let source = |id| {
        (
            from.position(id),
            fills.get(&id).cloned().unwrap_or(Value::Null),
        )
    };
    let sources: Vec<_> = to.columns.iter().map(|column| source(column.id)).collect();
    move |row| {
        sources
            .iter()
            .map(|(position, fill)| position.map_or(fill, |position| &row[position]).clone())
            .collect()
    }
}

/// Whether a change needs DDL for an existing table.
fn shows_on_server(change: &SchemaChange) -> bool {
    change.table_of_rows().is_some()
        || matches!(
            change,
            SchemaChange::SetNamespace { .. }
                | SchemaChange::RenameTable { .. }
                | SchemaChange::RenameColumn { .. }
                | SchemaChange::AddPrimaryKey { .. }
                | SchemaChange::DropPrimaryKey { .. }
                | SchemaChange::AddIndex { .. }
                | SchemaChange::DropIndex { .. }
                | SchemaChange::RenameIndex { .. }
                | SchemaChange::RenameConstraint { .. }
        )
}
