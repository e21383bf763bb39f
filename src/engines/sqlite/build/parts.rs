//! The trees of a build, and the records that a row has in each.

use std::borrow::Cow;
use std::sync::Arc;

use pyql_base::error::{Error, Result};
use pyql_base::limits::Limits;
use pyql_catalog::change::SchemaChange;
use pyql_catalog::schema::{Index, IndexKey, Schema, Table};
use pyql_engine::expression::TypeConversion;
use pyql_engine::index_build::PlannedChange;
use pyql_engine::unique::SideEntries;
use pyql_executor::layout::{Layout, has_side_table};
use pyql_expression::entry_table::EntryTable;
use pyql_plan::constraints::entry_size;
use pyql_types::Row;
use pyql_types::id::ColumnId;

use super::tree::Tree;
use crate::apply::StoredEntries;

/// What computes the records of some of an index's trees.
pub(super) enum RecordSource {
    /// The row itself.
    Row,
    Side(Box<SideEntries>, Arc<Limits>),
    Entries(Box<StoredEntries>),
}

/// Trees that are made from the same records.
pub(super) struct IndexPart {
    pub(super) source: RecordSource,
    pub(super) trees: Vec<Tree>,
    /// The positions of the index's plain columns in a row.
    columns: Vec<usize>,
}

/// What a row has in the trees of an [`IndexPart`].
pub(super) struct Records<'a> {
    pub(super) rows: Cow<'a, [Row]>,
    /// Whether the row may violate the index: an expression has failed, or an entry is
    /// [too large](entry_size) for an external replica.
    pub(super) is_doubtful: bool,
}

/// Makes the rows of a table that is written again from those before the change.
pub(super) struct RowConversion {
    /// For each new column, its old position.
    positions: Vec<usize>,
    /// The new position of the column that gets another type.
    converted: Option<(usize, TypeConversion)>,
}

impl RowConversion {
    pub(super) fn new(planned: &PlannedChange, schema: &Arc<Schema>) -> Result<RowConversion> {
        let old = &planned.table;
        let new = &planned.changed_table;
        let unknown = || Error::internal("a column comes from nowhere");
        let converted = match &planned.change {
            SchemaChange::SetType { column, using, .. } => {
                let at = new.position(*column).ok_or_else(unknown)?;
                Some((
                    at,
                    TypeConversion::parse(using, old, schema, &new.columns[at].ty)?,
                ))
            }
            _ => None,
        };
        let positions = new
            .columns
            .iter()
            .map(|column| old.position(column.id).ok_or_else(unknown));
        Ok(RowConversion {
            positions: positions.collect::<Result<_>>()?,
            converted,
        })
    }

    /// Converts a row, which ends with its number.
    pub(super) fn of(&self, old: &Row) -> Result<Row> {
        let mut new: Vec<_> = self.positions.iter().map(|at| old[*at].clone()).collect();
        if let Some((at, conversion)) = &self.converted {
            new[*at] = conversion.of(old)?;
        }
        new.extend(old.last().cloned());
        Ok(new)
    }
}

impl IndexPart {
    /// Everything that a change makes.
    pub(super) fn all(
        planned: &PlannedChange,
        layout: Layout,
        schema: &Arc<Schema>,
    ) -> Result<Vec<IndexPart>> {
        let table = &planned.changed_table;
        match planned.index() {
            Some(index) => IndexPart::of_index(table, layout, index, schema),
            None => IndexPart::of_table(table, layout, schema),
        }
    }

    /// A table, followed by its indexes.
    pub(super) fn of_table(
        table: &Arc<Table>,
        layout: Layout,
        schema: &Arc<Schema>,
    ) -> Result<Vec<IndexPart>> {
        let mut parts = vec![IndexPart {
            source: RecordSource::Row,
            trees: Tree::of_table(table, layout, schema),
            columns: Vec::new(),
        }];
        for index in &table.indexes {
            parts.extend(IndexPart::of_index(table, layout, index, schema)?);
        }
        Ok(parts)
    }

    fn of_index(
        table: &Arc<Table>,
        layout: Layout,
        index: &Index,
        schema: &Arc<Schema>,
    ) -> Result<Vec<IndexPart>> {
        let mut parts = Vec::new();
        let columns: Vec<_> = index
            .columns
            .iter()
            .filter_map(|part| match part.key {
                IndexKey::Column(id) if index.is_built() => table.position(id),
                _ => None,
            })
            .collect();
        let mut add = |source, trees| {
            parts.push(IndexPart {
                source,
                trees,
                columns: columns.clone(),
            })
        };
        if let Some(tree) = Tree::of_index(table, layout, index) {
            add(RecordSource::Row, vec![tree]);
        }
        if has_side_table(index) {
            let entries = Box::new(SideEntries::new(index, table, schema)?);
            let source = RecordSource::Side(entries, Arc::new(Limits::for_entries(1)));
            add(source, vec![Tree::of_side_table(index)]);
        }
        if let Some(entries) = EntryTable::of(index, table, schema, &pyql_binder::Stored)? {
            let stored = &entries.table;
            let mut trees = Tree::of_table(stored, Layout::Clustered, schema);
            let sorted = stored.indexes.iter();
            trees.extend(
                sorted.filter_map(|index| Tree::of_index(stored, Layout::Clustered, index)),
            );
            let entries = Box::new(StoredEntries::new(entries, schema));
            add(RecordSource::Entries(entries), trees);
        }
        Ok(parts)
    }

    /// The columns of `table` on which the records depend.
    pub(super) fn used_columns(&self, table: &Table) -> Vec<ColumnId> {
        let mut positions: Vec<usize> = Vec::new();
        match &self.source {
            RecordSource::Row => {
                positions.extend(self.trees.iter().flat_map(|tree| &tree.positions))
            }
            // An expression may use the whole row.
            RecordSource::Side(..) => positions.extend(0..table.columns.len()),
            RecordSource::Entries(entries) => {
                positions.extend(&entries.definition.used);
                positions.extend(table.key_positions());
            }
        }
        positions
            .into_iter()
            .filter_map(|at| Some(table.columns.get(at)?.id))
            .collect()
    }

    /// The records to store for a row, which ends with its number.
    pub(super) fn records<'a>(&self, row: &'a Row) -> Result<Records<'a>> {
        let (rows, is_sound) = match &self.source {
            RecordSource::Row => (Cow::Borrowed(std::slice::from_ref(row)), true),
            RecordSource::Side(entries, limits) => match limits.run(|| entries.measured(row))? {
                Some((record, fits)) => (Cow::Owned(vec![record]), fits),
                None => (Cow::Owned(Vec::new()), true),
            },
            RecordSource::Entries(entries) => {
                let rows = entries.of(row);
                let is_marker = |entry: &Row| entry[0] == entries.definition.marker();
                let has_failed = rows.first().is_some_and(is_marker);
                (Cow::Owned(rows), !has_failed)
            }
        };
        let is_doubtful = !is_sound || !entry_size::fits(self.columns.iter().map(|at| &row[*at]));
        Ok(Records { rows, is_doubtful })
    }

    /// The record that a row has if its entries could not be computed.
    pub(super) fn marker(&self, row: &Row) -> Option<Row> {
        match &self.source {
            RecordSource::Entries(entries) => Some(entries.definition.marker_entry(row)),
            _ => None,
        }
    }

    /// The records that were stored for a row without a marker.
    pub(super) fn stored_records(&self, row: &Row) -> Result<Vec<Row>> {
        match &self.source {
            RecordSource::Entries(entries) => (entries.computed_before(row))
                .ok_or_else(|| Error::internal("the entries of a row cannot be computed again")),
            _ => self.records(row).map(|records| records.rows.into_owned()),
        }
    }
}
