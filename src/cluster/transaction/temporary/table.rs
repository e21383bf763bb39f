//! The rows and indexes of one temporary table.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use pyql_base::error::{Error, Result};
use pyql_base::limits::spend;
use pyql_catalog::schema::{IndexKey, Table};
use pyql_catalog::temporary::OnCommit;
use pyql_expression::context::Context;
use pyql_plan::constraints::{Rules, UniqueKey};
use pyql_types::compare::compare;
use pyql_types::lock::LockKey;
use pyql_types::overlay::{FoundRows, RowSearch};
use pyql_types::value::{Row, Value};

use super::store::Store;
use super::tree::{Entry, Tree};
use crate::conversion::TableConversion;

/// The work that reading one row counts as.
const ROW_UNITS: usize = 64;

/// The number of rows that [`TemporaryTable::next_rows`] returns at a time.
const BATCH_ROWS: usize = 64;

/// One version of a temporary table. A clone shares the rows until either is changed.
#[derive(Clone)]
pub struct TemporaryTable {
    rules: Arc<Rules>,
    /// What happens to the table at the end of each transaction.
    pub on_commit: OnCommit,
    /// The number of rows.
    pub count: u64,
    /// Primary keys, each followed by its row.
    rows: Tree,
    /// The hashes of the other unique keys, each followed by the primary key.
    uniques: Tree,
    indexes: Vec<Index>,
}

/// A secondary index. Each entry has the values of some columns, followed by the primary key.
#[derive(Clone)]
struct Index {
    columns: Vec<usize>,
    tree: Tree,
}

impl Index {
    fn new(columns: Vec<usize>, rules: &Rules, store: &Arc<Store>) -> Index {
        Index {
            tree: Tree::new(columns.len() + rules.key.len(), store),
            columns,
        }
    }

    fn set(&mut self, key: &[Value], row: &Row, exists: bool) -> Result<()> {
        let values = self.columns.iter().map(|position| &row[*position]);
        let entry: Entry = values.chain(key).cloned().collect();
        self.tree
            .set(&entry, exists.then(|| entry.clone()))
            .map(drop)
    }
}

impl TemporaryTable {
    pub(super) fn new(rules: &Arc<Rules>, store: &Arc<Store>) -> TemporaryTable {
        let indexes = indexed(&rules.table).into_iter();
        TemporaryTable {
            rules: rules.clone(),
            on_commit: OnCommit::default(),
            count: 0,
            rows: Tree::new(rules.key.len(), store),
            uniques: Tree::new(1 + rules.key.len(), store),
            indexes: indexes
                .map(|columns| Index::new(columns, rules, store))
                .collect(),
        }
    }

    /// Returns the table after a change of its definition.
    pub(super) fn altered(
        &self,
        rules: &Arc<Rules>,
        conversion: Option<&TableConversion>,
        context: &Context,
    ) -> Result<TemporaryTable> {
        let old = &self.rules.table;
        let new = &rules.table;
        let store = &self.rows.store;
        if conversion.is_none() && old.indexes == new.indexes && indexed(old) == indexed(new) {
            return Ok(TemporaryTable {
                rules: rules.clone(),
                ..self.clone()
            });
        }
        let mut altered = TemporaryTable::new(rules, store);
        altered.on_commit = self.on_commit;
        for (row, number) in self.search(RowSearch::default(), None).zip(1..) {
            let row = match conversion {
                Some(conversion) => conversion.row(&row?, number)?,
                None => row?,
            };
            pyql_base::limits::scope::spend(pyql_types::row_bytes(&row) / 8)?;
            if let Some(key) = altered.taken_key(&row)? {
                return Err(rules.duplicate(&key, context));
            }
            altered.put(&rules.key_of(&row), Some(row))?;
            store.make_room(|| altered.spill())?;
        }
        Ok(altered)
    }

    /// Returns the table with another index.
    pub(super) fn with_index(&self, columns: Vec<usize>) -> Result<TemporaryTable> {
        let store = &self.rows.store;
        let mut index = Index::new(columns, &self.rules, store);
        for row in self.search(RowSearch::default(), None) {
            let row = row?;
            index.set(&self.rules.key_of(&row), &row, true)?;
            store.make_room(|| index.tree.spill())?;
        }
        // Comparisons give wrong results once the statement must end.
        pyql_base::limits::scope::check()?;
        let mut table = self.clone();
        table.indexes.push(index);
        Ok(table)
    }

    /// Writes or deletes a row. After an error, the table must be rolled back.
    pub(super) fn put(&mut self, key: &[Value], row: Option<Row>) -> Result<()> {
        let entry = row
            .as_ref()
            .map(|row| key.iter().chain(row).cloned().collect());
        if let Some(old) = self.rows.set(key, entry)? {
            self.count -= 1;
            self.index(key, &old[key.len()..].to_vec(), false)?;
        }
        if let Some(row) = row {
            self.count += 1;
            self.index(key, &row, true)?;
        }
        Ok(())
    }

    fn index(&mut self, key: &[Value], row: &Row, exists: bool) -> Result<()> {
        if self.rules.uniques.len() > 1 {
            for unique in self
                .rules
                .unique_keys(row)?
                .iter()
                .filter(|unique_key| !unique_key.is_primary())
            {
                let entry: Entry = [hash(unique.lock)].iter().chain(key).cloned().collect();
                self.uniques.set(&entry, exists.then(|| entry.clone()))?;
            }
        }
        self.indexes
            .iter_mut()
            .try_for_each(|index| index.set(key, row, exists))
    }

    fn trees(&mut self) -> impl Iterator<Item = &mut Tree> {
        let indexes = self.indexes.iter_mut().map(|index| &mut index.tree);
        indexes.chain([&mut self.rows, &mut self.uniques])
    }

    pub(super) fn truncate(&mut self) {
        self.count = 0;
        self.trees().for_each(Tree::clear);
    }

    pub(super) fn spill(&mut self) -> Result<()> {
        self.trees().try_for_each(Tree::spill)
    }

    /// Returns the rows with a unique key. `key` has the values if it is the primary key.
    pub fn rows_with(&self, unique: LockKey, key: Option<&[Value]>) -> Result<Vec<Row>> {
        if let Some(key) = key {
            return Ok(self
                .rows
                .get(key)?
                .iter()
                .map(|entry| entry[key.len()..].to_vec())
                .collect());
        }
        let entries = self
            .uniques
            .scan(vec![hash(unique)], vec![hash(unique)], false);
        entries
            .map(|entry| indexed_row(&self.rows, &entry?[1..]))
            .collect()
    }

    /// Returns a unique key of a new row that another row has, unless it may be shared.
    pub(crate) fn taken_key(&self, row: &Row) -> Result<Option<UniqueKey>> {
        for key in self.rules.unique_keys(row)? {
            let primary = key.is_primary().then_some(&*key.values);
            if !self.rules.unique(&key).may_be_shared()
                && !self.rows_with(key.lock, primary)?.is_empty()
            {
                return Ok(Some(key));
            }
        }
        Ok(None)
    }

    /// Returns the rows with these values at these column positions.
    pub fn rows_equal(&self, positions: &[usize], values: &[Value]) -> Result<Vec<Row>> {
        let equal = positions
            .iter()
            .copied()
            .zip(values.iter().cloned())
            .collect();
        self.search(
            RowSearch {
                equal,
                ..RowSearch::default()
            },
            None,
        )
        .collect()
    }

    /// Returns the first rows, or those after an existing one.
    pub fn next_rows(&self, after: Option<&Row>) -> Result<Vec<Row>> {
        let from = after.map(|row| self.rules.key_of(row)).unwrap_or_default();
        let entries = self
            .rows
            .scan(from, Vec::new(), false)
            .skip(after.is_some().into());
        entries
            .take(BATCH_ROWS)
            .map(|entry| Ok(entry?[self.rules.key.len()..].to_vec()))
            .collect()
    }

    /// Finds rows by the best index. `misses` counts the rows that were read without a match.
    pub(super) fn search(&self, search: RowSearch, misses: Option<Arc<AtomicU64>>) -> FoundRows {
        let key_length = self.rules.key.len();
        let rows = self.rows.clone();
        let mut best = bounds(&self.rules.key, &search);
        let mut chosen = None;
        let is_one_row = best.0.len() == key_length && best.0 == best.1;
        if !is_one_row && search.descending.is_none() {
            let rank = |(from, to): &(Row, Row)| (from.len() + to.len(), from == to);
            for index in &self.indexes {
                let own = bounds(&index.columns, &search);
                if rank(&own) > rank(&best) {
                    (best, chosen) = (own, Some(index));
                }
            }
        }
        let tree = chosen.map_or(&self.rows, |index| &index.tree);
        let entries = tree.scan(best.0, best.1, search.descending == Some(true));
        let key_start = chosen.map(|index| index.columns.len());
        let read = move |entry: Result<Entry>| {
            spend(ROW_UNITS)?;
            let row = match key_start {
                Some(start) => indexed_row(&rows, &entry?[start..])?,
                None => entry?[key_length..].to_vec(),
            };
            let matches = search
                .equal
                .iter()
                .all(|(position, value)| compare(&row[*position], value).is_eq());
            if !matches && let Some(misses) = &misses {
                misses.fetch_add(1, Ordering::Relaxed);
            }
            Ok(matches.then_some(row))
        };
        Box::new(entries.map(read).filter_map(Result::transpose))
    }
}

/// The least and the greatest prefix that a search allows in an index.
fn bounds(columns: &[usize], search: &RowSearch) -> (Row, Row) {
    let find = |list: &[(usize, Value)], column: &usize| {
        list.iter()
            .find(|condition| condition.0 == *column)
            .map(|condition| condition.1.clone())
    };
    let mut from: Row = columns
        .iter()
        .map_while(|column| find(&search.equal, column))
        .collect();
    let mut to = from.clone();
    if let Some(next) = columns.get(from.len()) {
        from.extend(find(&search.at_least, next));
        to.extend(find(&search.at_most, next));
    }
    (from, to)
}

/// The columns of a table's foreign keys, and of its indexes up to the first expression.
fn indexed(table: &Table) -> Vec<Vec<usize>> {
    let mut all: Vec<Vec<usize>> = Vec::new();
    for index in &table.indexes {
        let columns = index.columns.iter().map_while(|column| match column.key {
            IndexKey::Column(id) => table.position(id),
            IndexKey::Expression(..) => None,
        });
        all.push(columns.collect());
    }
    for key in &table.foreign_keys {
        all.push(
            key.columns
                .iter()
                .filter_map(|id| table.position(*id))
                .collect(),
        );
    }
    all.retain(|columns| !table.key_positions().starts_with(columns));
    all.sort();
    all.dedup();
    all
}

fn indexed_row(rows: &Tree, key: &[Value]) -> Result<Row> {
    let entry = rows
        .get(key)?
        .ok_or_else(|| Error::internal("an indexed row is lost"))?;
    Ok(entry[key.len()..].to_vec())
}

fn hash(unique: LockKey) -> Value {
    Value::Uuid(unique.bits().to_be_bytes())
}
