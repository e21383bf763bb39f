//! Tracks which rows of each table a row cache contains.

use std::collections::{BTreeMap, HashSet};

use pyql_types::encode::encode_key;
use pyql_types::fetch::{Condition, RowFilter, RowRequest};
use pyql_types::id::TableId;
use pyql_types::{Row, Value};

/// The maximum number of searches in one table that are remembered.
const SEARCHES_MAX: usize = 1 << 16;

/// The maximum number of lists of conditions for one table. Beyond it, the oldest is forgotten.
const CONDITIONS_MAX: usize = 1 << 10;

/// The tables of which rows were fetched.
#[derive(Default)]
pub(super) struct CachedTables(BTreeMap<TableId, CachedExtent>);

enum CachedExtent {
    All,
    Some(CachedSearches),
}

#[derive(Default)]
struct CachedSearches {
    /// The searches whose results are cached, each as its encoded columns and values.
    searches: HashSet<Vec<u8>>,
    /// The same for searches by the collations of the columns.
    collated: HashSet<Vec<u8>>,
    /// Conjunctions of conditions for which all matching rows are cached.
    conditions: Vec<Vec<Condition>>,
}

impl CachedTables {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn tables(&self) -> Vec<TableId> {
        self.0.keys().copied().collect()
    }

    /// Returns the tables that are only partly cached.
    pub(super) fn partial(&self) -> Vec<TableId> {
        let partial = self
            .0
            .iter()
            .filter(|(_, extent)| !matches!(extent, CachedExtent::All));
        partial.map(|(table, _)| *table).collect()
    }

    pub(super) fn has_some(&self, table: TableId) -> bool {
        self.0.contains_key(&table)
    }

    pub(super) fn has_all(&self, table: TableId) -> bool {
        matches!(self.0.get(&table), Some(CachedExtent::All))
    }

    /// Returns the subset of these rows that is not cached yet.
    pub(super) fn missing(&self, table: TableId, rows: &[RowFilter]) -> Vec<RowRequest> {
        let extent = self.0.get(&table);
        let missing = rows.iter().filter_map(|rows| match extent {
            Some(CachedExtent::All) => None,
            Some(CachedExtent::Some(parts)) => parts.missing(rows),
            None => Some(rows.clone()),
        });
        let wanted = |rows| RowRequest {
            table,
            rows,
            or_all: extent.is_none(),
        };
        missing.map(wanted).collect()
    }

    /// Records rows that were added.
    pub(super) fn add(&mut self, wanted: RowRequest) {
        let none = || CachedExtent::Some(CachedSearches::default());
        let extent = self.0.entry(wanted.table).or_insert_with(none);
        let CachedExtent::Some(parts) = extent else {
            return;
        };
        match wanted.rows {
            RowFilter::All { .. } => *extent = CachedExtent::All,
            RowFilter::With { positions, values } => {
                let searches = values.iter().map(|values| search(&positions, values));
                parts.searches.extend(searches);
            }
            RowFilter::Collated { positions, values } => {
                let searches = values.iter().map(|values| search(&positions, values));
                parts.collated.extend(searches);
            }
            RowFilter::Where(conditions) => parts.add(conditions),
            // The ranges that the replica has chosen are recorded instead.
            RowFilter::First(_) => {}
        }
    }

    pub(super) fn add_all(&mut self, table: TableId) {
        self.0.insert(table, CachedExtent::All);
    }

    pub(super) fn remove(&mut self, table: TableId) {
        self.0.remove(&table);
    }

    pub(super) fn retain(&mut self, is_kept: impl Fn(TableId) -> bool) {
        self.0.retain(|table, _| is_kept(*table));
    }

    /// Whether no more rows can be remembered.
    pub(super) fn is_full(&self) -> bool {
        self.0.values().any(|extent| match extent {
            CachedExtent::Some(parts) => parts.searches.len() + parts.collated.len() > SEARCHES_MAX,
            CachedExtent::All => false,
        })
    }
}

impl CachedSearches {
    fn add(&mut self, conditions: Vec<Condition>) {
        self.conditions.retain(|known| !implies(known, &conditions));
        if self.conditions.len() == CONDITIONS_MAX {
            self.conditions.remove(0);
        }
        self.conditions.push(conditions);
    }

    fn missing(&self, rows: &RowFilter) -> Option<RowFilter> {
        match rows {
            RowFilter::With { positions, values } => {
                let is_new = |values: &&Row| !self.searches.contains(&search(positions, values));
                let values: Vec<Row> = values.iter().filter(is_new).cloned().collect();
                let positions = positions.clone();
                (!values.is_empty()).then_some(RowFilter::With { positions, values })
            }
            RowFilter::Collated { positions, values } => {
                let is_new = |values: &&Row| !self.collated.contains(&search(positions, values));
                let values: Vec<Row> = values.iter().filter(is_new).cloned().collect();
                let positions = positions.clone();
                (!values.is_empty()).then_some(RowFilter::Collated { positions, values })
            }
            RowFilter::Where(conditions) => {
                let is_known = self
                    .conditions
                    .iter()
                    .any(|condition| implies(conditions, condition));
                (!is_known).then(|| rows.clone())
            }
            RowFilter::All { .. } | RowFilter::First(_) => Some(rows.clone()),
        }
    }
}

/// Whether every row that satisfies all of `narrow` satisfies all of `wide`.
fn implies(narrow: &[Condition], wide: &[Condition]) -> bool {
    let follows = |term| narrow.iter().any(|condition| condition.implies(term));
    wide.iter().all(follows)
}

/// Identifies a search for values in the columns at these positions.
fn search(positions: &[usize], values: &[Value]) -> Vec<u8> {
    let positions = positions
        .iter()
        .map(|position| Value::Int(*position as i64));
    let all: Vec<Value> = positions.chain(values.iter().cloned()).collect();
    encode_key(&all)
}

#[cfg(test)]
mod tests {
    use pyql_types::fetch::Comparison;
    use pyql_types::fetch::Comparison::{Equal, Greater, Less};

    use super::*;

    const TABLE: TableId = TableId(5);

    fn at(position: usize, comparison: Comparison, value: i64) -> Condition {
        Condition {
            position,
            comparison,
            value: Value::Int(value),
        }
    }

    fn with(values: &[i64]) -> RowFilter {
        RowFilter::With {
            positions: vec![0],
            values: values
                .iter()
                .map(|value| vec![Value::Int(*value)])
                .collect(),
        }
    }

    #[test]
    fn the_oldest_conditions_are_forgotten() {
        let mut searches = CachedSearches::default();
        let equal = |value| vec![at(0, Equal, value)];
        (0..=CONDITIONS_MAX as i64).for_each(|value| searches.add(equal(value)));
        assert!(searches.missing(&RowFilter::Where(equal(0))).is_some());
        assert!(searches.missing(&RowFilter::Where(equal(1))).is_none());
        searches.add(vec![at(0, Greater, 1)]);
        assert_eq!(searches.conditions.len(), 2);
    }

    #[test]
    fn only_what_is_missing_is_fetched() {
        let mut contents = CachedTables::default();
        let mut fetch = |rows: &RowFilter| {
            let missing = contents.missing(TABLE, std::slice::from_ref(rows));
            let missing = missing.into_iter().next()?;
            contents.add(missing.clone());
            Some((missing.rows, missing.or_all))
        };
        assert_eq!(fetch(&with(&[1, 2])), Some((with(&[1, 2]), true)));
        assert_eq!(fetch(&with(&[2, 3])), Some((with(&[3]), false)));
        assert_eq!(fetch(&with(&[1, 3])), None);
        let narrow = RowFilter::Where(vec![at(1, Greater, 5), at(2, Equal, 7)]);
        assert!(fetch(&narrow).is_some());
        assert!(fetch(&narrow).is_none());
        let wide = RowFilter::Where(vec![at(1, Greater, 5)]);
        assert!(fetch(&wide).is_some());
        let within = RowFilter::Where(vec![at(1, Less, 9), at(1, Greater, 6)]);
        assert!(fetch(&within).is_none());
        let around = RowFilter::Where(vec![at(1, Greater, 4)]);
        assert!(fetch(&around).is_some());
        let all = RowFilter::All { after: None };
        assert!(fetch(&all).is_some());
        assert!(fetch(&with(&[8])).is_none());
        assert!(fetch(&all).is_none());
    }
}
