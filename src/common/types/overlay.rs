//! Rows that an open transaction has written. Its queries see them instead of
//! the replica's own rows with the same keys.
//!
//! They are kept in memory while there are few. A transaction that writes many
//! keeps them elsewhere and provides a view of them ([`Spilled`]).

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::fmt;
use std::sync::{Arc, OnceLock};

use pyql_base::error::Result;

use super::id::TableId;
use super::{Row, Value, encode};

/// The number of a table's written rows up to which a search reads all of them.
pub const SCANNED_ROWS_MAX: usize = 256;

/// The maximum number of indexes that are built on demand for the written rows of one table.
pub const INDEXES_MAX: usize = 4;

/// The written rows of an open transaction, by table and key.
#[derive(Clone, Debug, Default)]
pub struct Overlay {
    /// One `Arc` for each table, so that cloning the overlay is cheap.
    pub tables: BTreeMap<TableId, Arc<OverlayTable>>,
    /// Replaces `tables` when there are too many rows to keep in memory.
    pub spilled: Option<Spilled>,
    /// Rows passed to a query, in this order, as tables that no replica has.
    pub memory_tables: BTreeMap<TableId, Arc<Vec<Row>>>,
    /// The temporary tables of the session.
    pub temporary: Option<Arc<dyn TemporaryRows>>,
}

/// A snapshot of temporary tables. Later writes do not change it.
pub trait TemporaryRows: Send + Sync + fmt::Debug {
    /// Returns at least the rows that satisfy a search.
    fn rows(&self, table: TableId, search: RowSearch) -> Result<FoundRows>;
}

/// The rows that a search finds. Reading each row can fail.
pub type FoundRows = Box<dyn Iterator<Item = Result<Row>> + Send>;

/// Conditions on columns, by their positions. No value is NULL.
#[derive(Default)]
pub struct RowSearch {
    /// `column = value`.
    pub equal: Vec<(usize, Value)>,
    /// `column >= value`.
    pub at_least: Vec<(usize, Value)>,
    /// `column <= value`.
    pub at_most: Vec<(usize, Value)>,
    /// Set if the rows must be in the order of the primary key.
    pub descending: Option<bool>,
}

/// The rows of one table that a transaction wrote, by their encoded key.
#[derive(Clone, Debug, Default)]
pub struct OverlayTable {
    /// The transaction emptied or rewrote the table: the replica's own rows are
    /// hidden.
    pub truncated: bool,
    rows: HashMap<Vec<u8>, OverlayRow>,
    indexes: [OnceLock<ColumnIndex>; INDEXES_MAX],
}

/// The keys of the existing rows, by a hash of their values in some columns.
#[derive(Clone, Debug)]
struct ColumnIndex {
    positions: Vec<usize>,
    entries: BTreeSet<(u64, Vec<u8>)>,
}

impl OverlayTable {
    /// Takes rows by their encoded keys.
    pub fn new(truncated: bool, rows: HashMap<Vec<u8>, OverlayRow>) -> OverlayTable {
        OverlayTable {
            truncated,
            rows,
            indexes: Default::default(),
        }
    }

    /// The latest state of each written row.
    pub fn rows(&self) -> &HashMap<Vec<u8>, OverlayRow> {
        &self.rows
    }

    /// Sets the state of a key, or with `None` forgets the key. Returns its previous state.
    pub fn replace(&mut self, key: Vec<u8>, new: Option<OverlayRow>) -> Option<OverlayRow> {
        for ColumnIndex { positions, entries } in
            self.indexes.iter_mut().filter_map(OnceLock::get_mut)
        {
            if let Some(old) = self
                .rows
                .get(&key)
                .and_then(|written| entry(positions, &key, written))
            {
                entries.remove(&old);
            }
            entries.extend(
                new.as_ref()
                    .and_then(|written| entry(positions, &key, written)),
            );
        }
        match new {
            Some(new) => self.rows.insert(key, new),
            None => self.rows.remove(&key),
        }
    }

    /// Returns at least the rows with these values, which must have the types of their columns.
    /// The first search of some columns builds an index, since a trigger may repeat it for each row.
    pub fn candidates(&self, positions: &[usize], values: &[Value]) -> Vec<&OverlayRow> {
        let build = || ColumnIndex {
            positions: positions.to_vec(),
            entries: self
                .rows
                .iter()
                .filter_map(|(key, written)| entry(positions, key, written))
                .collect(),
        };
        let mut indexes = self.indexes.iter().map(|index| index.get_or_init(build));
        if !positions.is_empty()
            && self.rows.len() > SCANNED_ROWS_MAX
            && let Some(index) = indexes.find(|index| index.positions == positions)
        {
            let wanted = hash(values);
            let found = index
                .entries
                .range((wanted, Vec::new())..)
                .take_while(|entry| entry.0 == wanted);
            return found.filter_map(|entry| self.rows.get(&entry.1)).collect();
        }
        self.rows.values().collect()
    }
}

fn entry(positions: &[usize], key: &[u8], written: &OverlayRow) -> Option<(u64, Vec<u8>)> {
    let row = written.row.as_ref()?;
    let values: Option<Row> = positions
        .iter()
        .map(|position| row.get(*position).cloned())
        .collect();
    Some((hash(&values?), key.to_vec()))
}

fn hash(values: &[Value]) -> u64 {
    xxhash_rust::xxh3::xxh3_64(&encode::encode_key(values))
}

/// The latest state of a row that a transaction has written.
#[derive(Clone, Debug)]
pub struct OverlayRow {
    /// The values of the primary key.
    pub key: Vec<Value>,
    /// The row as written; `None` if it was deleted.
    pub row: Option<Row>,
}

/// A snapshot of written rows that are not in memory.
#[derive(Clone)]
pub struct Spilled {
    /// The tables written to, and whether the replica's own rows of each are
    /// hidden.
    pub tables: BTreeMap<TableId, bool>,
    /// Reads the rows from where they were spilled.
    pub rows: Arc<dyn SpilledRows>,
}

/// The least and the greatest integer with which a key may begin.
pub type KeyRange = [i64; 2];

/// Access to a snapshot of written rows. Later writes of the transaction do not
/// change it.
pub trait SpilledRows: Send + Sync {
    /// Whether the transaction wrote or deleted the row with this key.
    fn holds(&self, table: TableId, key: &[Value]) -> Result<bool>;

    /// Returns the next rows that are not deleted, in key order: those after
    /// the row `after` that have the values `equal` in these columns (by
    /// position), and whose key begins with an integer in `keys` if that is given. An
    /// empty result means that there are no more.
    fn rows(
        &self,
        table: TableId,
        equal: &[(usize, Value)],
        keys: Option<KeyRange>,
        after: Option<&Row>,
    ) -> Result<Vec<Row>>;
}

impl Overlay {
    /// Whether the overlay holds all rows of a table; `None` for a table that
    /// it does not contain.
    pub fn table(&self, table: TableId) -> Option<bool> {
        if table.is_temporary() || self.memory_tables.contains_key(&table) {
            return Some(true);
        }
        match &self.spilled {
            Some(spilled) => spilled.tables.get(&table).copied(),
            None => self.tables.get(&table).map(|table| table.truncated),
        }
    }
}

impl fmt::Debug for Spilled {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Spilled")
            .field("tables", &self.tables)
            .finish_non_exhaustive()
    }
}
