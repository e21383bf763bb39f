//! What the optimizer knows of stored tables.

use std::sync::Arc;

use pyql_catalog::schema::Table;
use pyql_expression::entry_table::EntryTable;
use pyql_types::Value;
use pyql_types::compare::compare;
use pyql_types::id::TableId;

/// A column follows the order of its table if its values are on average at most this part of the
/// table away from their sorted places.
const CLUSTERED_DISTANCE: f64 = 0.02;

/// The source of statistics for one query.
pub trait Statistics {
    /// `None` if the table's rows are not in the file, or cannot be sampled.
    fn table(&self, table: &Arc<Table>) -> Option<Arc<TableStatistics>>;

    /// The sample of a column of a table for which [`Statistics::table`] has answered.
    fn column(&self, table: &Table, position: usize) -> Option<Arc<ColumnSample>>;

    /// The indexes of a table that the file has as tables of their own. These have statistics too.
    fn entry_tables(&self, table: &Arc<Table>) -> Vec<Arc<EntryTable>>;

    /// Counts the entries whose first column is within the bounds, but no further than `limit`.
    fn count(&self, entries: &Table, bounds: [&Value; 2], limit: usize) -> Option<usize>;

    /// The number of rows of the table that the query's transaction has written, if it has.
    fn written_rows(&self, table: &Table) -> Option<usize>;
}

/// The size and the B-trees of a table.
#[derive(Debug)]
pub struct TableStatistics {
    /// The table that a user must be allowed to read in order to know these values. For an entry
    /// table, that is the indexed one.
    pub source: TableId,
    /// The estimated number of rows.
    pub rows: f64,
    /// The estimated size of the table.
    pub bytes: f64,
    /// The B-tree with the rows.
    pub primary: Arc<StoredIndex>,
    /// The B-trees of the other indexes.
    pub secondary: Vec<Arc<StoredIndex>>,
}

impl TableStatistics {
    /// All B-trees of the table, beginning with the primary one.
    pub fn indexes(&self) -> impl Iterator<Item = &Arc<StoredIndex>> {
        std::iter::once(&self.primary).chain(&self.secondary)
    }
}

/// A B-tree of a table.
#[derive(Debug)]
pub struct StoredIndex {
    /// The name that users know.
    pub name: String,
    /// SQLite's name; `None` for a table that is sorted by its rowid.
    pub stored_name: Option<String>,
    /// The positions of the columns by which it is sorted. Those of the table's key come last.
    pub columns: Vec<usize>,
    /// The number of leading columns that identify a row, if any do.
    pub unique_prefix: Option<usize>,
    /// Whether it has the rows of a table in the order of their insertion, by hidden row numbers.
    pub is_heap: bool,
}

/// The values of a column in rows from all over its table.
#[derive(Debug)]
pub struct ColumnSample {
    /// Those that are not NULL, sorted. They serve as histogram and as list of common values.
    pub values: Vec<Value>,
    /// The number of sampled rows in which the column is NULL.
    pub nulls: usize,
    /// The estimated number of different values in the table, at least 1.
    pub distinct: f64,
    /// Whether rows with close values are stored close to each other.
    pub is_clustered: bool,
}

impl ColumnSample {
    /// Describes values that are in the order of a table with so many rows. `None` if there are none.
    pub fn new(sampled: Vec<Value>, rows: f64) -> Option<ColumnSample> {
        let size = sampled.len();
        let mut placed: Vec<_> = sampled
            .into_iter()
            .filter(|value| !value.is_null())
            .enumerate()
            .collect();
        placed.sort_by(|a, b| compare(&a.1, &b.1));
        let distance: usize = placed
            .iter()
            .enumerate()
            .map(|(at, entry)| at.abs_diff(entry.0))
            .sum();
        let values: Vec<_> = placed.into_iter().map(|entry| entry.1).collect();
        let count = values.len() as f64;
        (size > 0).then(|| ColumnSample {
            nulls: size - values.len(),
            distinct: distinct(&values, rows * count / size as f64),
            is_clustered: distance as f64 <= CLUSTERED_DISTANCE * count * count,
            values,
        })
    }

    /// The number of sampled rows.
    pub fn size(&self) -> f64 {
        (self.values.len() + self.nulls) as f64
    }
}

/// The estimator Duj1 of Haas and Stokes, "Estimating the Number of Classes in a Finite
/// Population" (1998).
fn distinct(sorted: &[Value], rows: f64) -> f64 {
    let runs = || sorted.chunk_by(|a, b| compare(a, b).is_eq());
    let size = sorted.len() as f64;
    let single = runs().filter(|run| run.len() == 1).count() as f64;
    (size * runs().count() as f64 / (size - single + single * size / rows.max(size))).max(1.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn describe(value: fn(i64) -> Value) -> (f64, bool) {
        let sample = ColumnSample::new((0..1000).map(value).collect(), 1e6).unwrap();
        (sample.distinct.round(), sample.is_clustered)
    }

    #[test]
    fn a_sample_tells_the_number_of_values_and_their_order() {
        assert_eq!(describe(Value::Int), (1e6, true));
        assert_eq!(describe(|number| Value::Int(number % 7)), (7.0, false));
        assert_eq!(describe(|number| Value::Int(number / 100)), (10.0, true));
        assert_eq!(describe(|_| Value::Null), (1.0, true));
        assert!(ColumnSample::new(Vec::new(), 0.0).is_none());
    }
}
