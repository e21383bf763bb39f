//! How entries are applied for a database server: on a local copy of just the rows that they touch.
//!
//! Outcomes, messages and hashes thus come from the same code on all engines.
//! The caller loads the rows that this code looks up, in as many rounds as it
//! takes: [`PartialReplica::decide`] returns `None` until no row is missing. The
//! changes are then read with [`PartialReplica::changes`] and written to the other
//! database.
//!
//! A row that is neither written nor searched for cannot affect an outcome:
//! unique indexes depend only on rows with equal values, foreign keys on the
//! parents of new rows and on the existence of children of removed ones.

use std::collections::BTreeMap;
use std::sync::Arc;

use pyql_catalog::schema::{Schema, Table};
use pyql_types::id::{Index, ObjectId, TableId};
use pyql_types::write::{Failure, Outcome, Write};
use pyql_types::{Row, Value};

use crate::StorageError;
use crate::apply::{ApplyEntry, StepRows};

/// Creates a [`PartialReplica`] with the tables of a schema and no rows.
pub type NewPartialReplica = fn(Arc<Schema>) -> Result<Box<dyn PartialReplica>, StorageError>;

/// A local database with the tables of a replica and a subset of its rows.
pub trait PartialReplica: Send {
    /// Adds the searches that follow from writes that will be applied.
    fn expect(&mut self, writes: &[Write]) -> Result<(), StorageError>;

    /// The searches whose results must be loaded before the next attempt.
    fn take_searches(&mut self) -> BTreeMap<Search, Vec<Vec<Value>>>;

    /// The maximum number of rows that a search must return, once all writes are expected. One
    /// more than the number of written rows of the table is enough, because then one of them
    /// remains.
    fn search_limit(&mut self, table: TableId) -> Result<u64, StorageError>;

    /// Loads the results of a search: rows, or entries with their owners.
    fn load(&mut self, search: &Search, found: Vec<Row>) -> Result<(), StorageError>;

    /// Applies transactions. `None` if their outcomes depend on rows that are
    /// not loaded yet; then nothing was changed.
    fn decide(
        &mut self,
        entries: &[ApplyEntry<'_>],
        changed: &mut BTreeMap<TableId, Index>,
    ) -> Result<Option<Vec<Vec<Outcome>>>, StorageError>;

    /// Applies a piece after those that have resulted in `written`, and adds its searches itself.
    /// `None` if rows are missing, as in [`PartialReplica::decide`].
    fn decide_piece(
        &mut self,
        piece: &Piece<'_>,
        written: &StepRows,
    ) -> Result<Option<Result<StepRows, Failure>>, StorageError>;

    /// Checks the keys that pieces have left for the end, once the other database has all pieces.
    /// `None` if rows are missing. The replica must not be used again after a refusal.
    fn check_keys(&mut self) -> Result<Option<Result<(), Failure>>, StorageError>;

    /// The changes of a table by the last attempt. They can be read once.
    fn changes(&mut self, table: TableId) -> Result<TableChanges, StorageError>;

    /// Removes all rows, before other entries are applied.
    fn clear(&mut self) -> Result<(), StorageError>;
}

/// As many writes of a large transaction, or of a step of a schema entry, as are in memory at a time.
pub struct Piece<'a> {
    /// The writes of successive chunks.
    pub chunks: Vec<Vec<Write>>,
    /// The writes after the last chunk, if this is the last piece.
    pub writes: &'a [Write],
    /// Whether foreign keys and deferrable constraints are [checked](PartialReplica::check_keys) at
    /// the end. In a schema entry they are left to the leader.
    pub checks_keys: bool,
}

impl Piece<'_> {
    /// All writes in their order.
    pub fn parts(&self) -> impl Iterator<Item = &[Write]> {
        let chunks = self.chunks.iter().map(Vec::as_slice);
        chunks.chain([self.writes])
    }
}

/// A kind of search, which is run for many lists of values.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Search {
    /// The rows that have the values in the columns at `positions`, and NULL in
    /// those at `nulls`.
    Rows {
        /// The table to search.
        table: TableId,
        /// The positions of the compared columns in a row.
        positions: Vec<usize>,
        /// The positions of the columns that must be NULL.
        nulls: Vec<usize>,
    },
    /// The entries of an index's side table. The value is the encoded entry.
    Entries {
        /// The indexed table.
        table: TableId,
        /// The unique index that the side table enforces.
        index: ObjectId,
    },
}

/// The changes of one table, in the order in which they must be written. A writer that does not
/// update in place deletes the [`old_keys`](Self::old_keys) and inserts the [`new_rows`](Self::new_rows).
#[derive(Debug)]
pub struct TableChanges {
    /// The definition that the rows follow.
    pub table: Arc<Table>,
    /// Whether all existing rows and entries are deleted.
    pub emptied: bool,
    /// The keys of existing rows to delete.
    pub removed: Vec<Row>,
    /// The new values of existing rows, which can be written in any order.
    pub updated: Vec<Row>,
    /// The rows to insert. One that takes a unique value from another changed row is removed and added.
    pub added: Vec<Row>,
    /// The changes of the table's side tables.
    pub entries: Vec<EntryChanges>,
}

/// The changes of an index's side table.
#[derive(Debug)]
pub struct EntryChanges {
    /// The unique index that the side table enforces.
    pub index: ObjectId,
    /// The entries to delete, each as a row with one value.
    pub removed: Vec<Row>,
    /// Entries and their owners.
    pub added: Vec<Row>,
}

impl TableChanges {
    /// Changes that leave a table as it is.
    pub fn none(table: &Arc<Table>) -> TableChanges {
        TableChanges {
            table: table.clone(),
            emptied: false,
            removed: Vec::new(),
            updated: Vec::new(),
            added: Vec::new(),
            entries: Vec::new(),
        }
    }

    /// The keys of the existing rows that are removed or updated.
    pub fn old_keys(&self) -> impl Iterator<Item = Row> {
        let removed = self.removed.iter().cloned();
        removed.chain(self.keys_of(&self.updated))
    }

    /// The rows that are updated or added.
    pub fn new_rows(&self) -> impl Iterator<Item = &Row> {
        self.updated.iter().chain(&self.added)
    }

    /// The keys of some rows of the table.
    pub fn keys_of<'a>(&self, rows: &'a [Row]) -> impl Iterator<Item = Row> + use<'a> {
        let key = self.table.key_positions();
        rows.iter()
            .map(move |row| key.iter().map(|position| row[*position].clone()).collect())
    }
}
