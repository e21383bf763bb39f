//! Prices the ways to read the rows of one item, in about nanoseconds.

use std::sync::Arc;

use super::item::{ItemModel, ItemSet, Search};
use crate::plan::{Access, Methods};
use crate::statistics::{StoredIndex, TableStatistics};

/// The cost of passing to the next entry of a B-tree, and of each of its bytes.
pub(super) const NEXT_ROW: f64 = 50.0;
const BYTE: f64 = 0.5;

/// The cost of a search in a B-tree whose pages are in the cache, and of the pages that are not.
const SEARCH: f64 = 300.0;
const CACHE_MISS: f64 = 1200.0;

/// The size up to which a B-tree stays in the cache of a connection.
const CACHED_BYTES: f64 = 4e6;

/// The assumed size of an entry in an index.
const ENTRY_BYTES: f64 = 16.0;

/// How much longer a search takes in a table without a rowid, whose inner pages hold whole rows.
const DEEP_TREE: f64 = 2.5;

/// The cost of searching the rows that a transaction has written, and how much longer it takes to
/// read stored rows that these may replace.
const WRITTEN_SEARCH: f64 = 2500.0;
const WRITTEN_FACTOR: f64 = 3.0;

/// The cost that is added for a method that the session has turned off.
const DISABLED: f64 = 1e13;

pub(super) fn penalty(is_enabled: bool) -> f64 {
    if is_enabled { 0.0 } else { DISABLED }
}

/// A way to read an item once.
pub(super) struct AccessPath {
    pub(super) access: Access,
    pub(super) cost: f64,
    /// The number of leading columns of its index that have one value. `None` if the rows do not
    /// come in its order.
    fixed: Option<usize>,
}

impl AccessPath {
    /// The number of leading `keys`, which are columns, in whose order the rows come.
    pub(super) fn presorted(&self, keys: impl Iterator<Item = usize>) -> usize {
        let (Access::Scan(tree) | Access::Index(tree), Some(fixed)) = (&self.access, self.fixed)
        else {
            return 0;
        };
        let (fixed, sorted) = tree.columns.split_at(fixed);
        let mut sorted = sorted.iter();
        keys.take_while(|key| fixed.contains(key) || sorted.next() == Some(key))
            .count()
    }
}

/// The loops around the one that reads an item.
#[derive(Clone, Copy, Default)]
pub(super) struct OuterLoops {
    pub(super) items: ItemSet,
    /// The outermost item, if it is scanned.
    pub(super) scanned: ItemSet,
}

/// All ways to read an item. The first one reads all its rows.
pub(super) fn paths(item: &ItemModel, outer: OuterLoops, methods: Methods) -> Vec<AccessPath> {
    let Some(table) = &item.table else {
        return vec![AccessPath {
            access: Access::Derived,
            cost: item.whole.rows * NEXT_ROW,
            fixed: None,
        }];
    };
    let mut paths = vec![AccessPath {
        access: Access::Scan(table.primary.clone()),
        // An empty table may have grown since it was sampled.
        cost: 4.0 * SEARCH + table.rows * NEXT_ROW + table.bytes * BYTE + penalty(methods.scans),
        fixed: Some(0),
    }];
    for index in table.indexes() {
        let (path, is_searched) = by_index(item, table, index, &[], outer);
        if is_searched || !Arc::ptr_eq(index, &table.primary) {
            paths.push(path);
        }
    }
    for arms in &item.alternatives {
        let cheapest = |searches: &Vec<Search>| {
            let paths = table
                .indexes()
                .map(|index| by_index(item, table, index, searches, outer));
            paths
                .filter(|path| path.1)
                .map(|path| path.0.cost)
                .reduce(f64::min)
        };
        let cost: Option<f64> = arms.iter().map(cheapest).sum();
        paths.extend(cost.map(|cost| AccessPath {
            access: Access::SeveralIndexes,
            cost,
            fixed: None,
        }));
    }
    if item.has_written_rows {
        for path in paths.iter_mut() {
            (path.cost, path.fixed) = (WRITTEN_SEARCH + path.cost * WRITTEN_FACTOR, None);
        }
    }
    paths
}

/// The path through an index, and whether it reads only a part of it. `searches` are those of an arm
/// of OR, besides the item's own.
fn by_index(
    item: &ItemModel,
    table: &TableStatistics,
    index: &Arc<StoredIndex>,
    searches: &[Search],
    outer: OuterLoops,
) -> (AccessPath, bool) {
    let on = |column: usize| {
        searches
            .iter()
            .chain(&item.searches)
            .filter(move |search| search.column == column && search.needs & !outer.items == 0)
    };
    let mut rows = table.rows;
    let mut lookups = 1.0;
    let mut fixed = 0;
    let mut is_unique = false;
    for (position, column) in index.columns.iter().enumerate() {
        let equal = on(*column).filter_map(|search| Some((search.values?, search.selectivity)));
        let Some((values, selectivity)) =
            equal.min_by(|a, b| a.0.total_cmp(&b.0).then(a.1.total_cmp(&b.1)))
        else {
            rows *= on(*column)
                .map(|search| search.selectivity)
                .product::<f64>();
            break;
        };
        rows *= selectivity;
        lookups *= values;
        fixed += usize::from(lookups <= 1.0);
        is_unique |= index.unique_prefix == Some(position + 1);
    }
    // An estimate of a few rows may be far too low, unless the index is unique.
    rows = if is_unique {
        rows.min(lookups)
    } else {
        rows + lookups
    };
    let leading = || index.columns.iter().take(1).flat_map(|column| on(*column));
    let ascends = leading().any(|search| search.ascends && search.needs == outer.scanned);
    let depth = if table.primary.stored_name.is_some() {
        DEEP_TREE
    } else {
        1.0
    };
    let row = NEXT_ROW + table.bytes / table.rows * BYTE;
    let cost = if Arc::ptr_eq(index, &table.primary) {
        lookups * depth * search(table.bytes, ascends) + rows * row
    } else {
        let is_covering = item
            .used
            .iter()
            .all(|column| index.columns.contains(column));
        let fetch = row + depth * search(table.bytes, leading().any(|search| search.is_clustered));
        let entry = NEXT_ROW + ENTRY_BYTES * BYTE + if is_covering { 0.0 } else { fetch };
        lookups * search(table.rows * ENTRY_BYTES, ascends) + rows * entry
    };
    let path = AccessPath {
        access: Access::Index(index.clone()),
        cost,
        fixed: Some(fixed),
    };
    (path, leading().next().is_some())
}

/// The cost of one search in a B-tree. If the keys ascend, it finds the pages of the last one.
fn search(bytes: f64, ascends: bool) -> f64 {
    let missed = if ascends {
        0.0
    } else {
        (1.0 - CACHED_BYTES / bytes).max(0.0)
    };
    SEARCH + CACHE_MISS * missed
}
