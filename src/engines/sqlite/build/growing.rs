//! A tree of an index while it is being built.

use rusqlite::{ToSql, params, params_from_iter};

use super::tree::Tree;
use crate::apply::ApplyConnection;
use crate::{definitions, loose};

/// The number of values that one statement loads, unless a single record has more.
const LOADED_VALUES: usize = 256;

/// A loose tree, and the statements that change it through an imposter table.
pub(super) struct GrowingTree {
    pub(super) tree: Tree,
    pub(super) name: String,
    imposter: String,
    insert: String,
    delete: String,
    /// The query for a record with given values in the unique columns.
    find: String,
    /// The number of records that would have to be removed for the others to be unique.
    pub(super) duplicates: u64,
}

impl GrowingTree {
    /// Creates the tree. No other one on this connection may ever have had its `serial`.
    pub(super) fn create(
        database: &ApplyConnection,
        tree: &Tree,
        serial: u64,
    ) -> rusqlite::Result<GrowingTree> {
        let imposter = format!("_pyql_growing_{serial}");
        let condition = |count: usize, operator: &str| {
            (0..count)
                .map(|at| format!("c{at} {operator} ?"))
                .collect::<Vec<_>>()
                .join(" AND ")
        };
        let whole = condition(tree.positions.len(), "IS");
        let unique = condition(tree.unique_columns, "=");
        Ok(GrowingTree {
            name: loose::create(database, &tree.declaration())?,
            insert: tree.insert_into(&imposter, 1),
            delete: format!("DELETE FROM {imposter} WHERE {whole}"),
            find: format!("SELECT 1 FROM {imposter} WHERE {unique}"),
            imposter,
            tree: tree.clone(),
            duplicates: 0,
        })
    }

    /// Must precede the changes of the tree in each transaction, and follow any schema change.
    pub(super) fn open(&self, database: &ApplyConnection) -> rusqlite::Result<()> {
        let root = definitions::root_page(database, &self.name)?;
        definitions::declare_imposter(database, &self.imposter, &self.tree.declaration(), root)
    }

    /// Appends sorted records, whose values follow each other. The caller counts their duplicates.
    pub(super) fn load(
        &self,
        database: &ApplyConnection,
        values: &[impl ToSql],
    ) -> rusqlite::Result<()> {
        let width = self.tree.positions.len();
        // Within one statement, SQLite finds the end of the tree without a search.
        let together = LOADED_VALUES.div_ceil(width);
        let (most, rest) = values.split_at(values.len() - values.len() % (together * width));
        for (values, records) in [(most, together), (rest, 1)] {
            let mut insert = database.prepare(&self.tree.insert_into(&self.imposter, records))?;
            for values in values.chunks(records * width) {
                database.execute_by(&mut insert, params_from_iter(values))?;
            }
        }
        Ok(())
    }

    pub(super) fn insert(
        &mut self,
        database: &ApplyConnection,
        record: &[impl ToSql],
    ) -> rusqlite::Result<()> {
        self.duplicates += u64::from(self.has_duplicate_of(database, record)?);
        database
            .execute(&self.insert, params_from_iter(record))
            .map(drop)
    }

    /// Returns whether the tree had the record.
    pub(super) fn delete(
        &mut self,
        database: &ApplyConnection,
        record: &[impl ToSql],
    ) -> rusqlite::Result<bool> {
        let was_there = database.execute(&self.delete, params_from_iter(record))? > 0;
        if was_there && self.duplicates > 0 {
            self.duplicates -= u64::from(self.has_duplicate_of(database, record)?);
        }
        Ok(was_there)
    }

    fn has_duplicate_of(
        &self,
        database: &ApplyConnection,
        record: &[impl ToSql],
    ) -> rusqlite::Result<bool> {
        let unique = &record[..self.tree.unique_columns];
        let find = || database.first(&self.find, params_from_iter(unique), |_| Ok(()));
        Ok(!unique.is_empty() && find()?.is_some())
    }

    /// Makes the tree a part of the schema, within [`definitions::edit`]. It gets a new row, since
    /// SQLite reads them in their order and needs a table before its indexes.
    pub(super) fn define(&self, database: &ApplyConnection) -> rusqlite::Result<()> {
        let root = definitions::root_page(database, &self.name)?;
        database.execute("DELETE FROM sqlite_schema WHERE name = ?", [&self.name])?;
        let definition = &self.tree.definition;
        let row = params![
            definition.kind,
            definition.name,
            definition.table,
            root,
            definition.sql
        ];
        database.execute("INSERT INTO sqlite_schema VALUES (?, ?, ?, ?, ?)", row)?;
        Ok(())
    }
}
