//! Log entries in the form in which an engine applies them, and the running checksum of their
//! outcomes.

use std::collections::BTreeMap;
use std::ops::Range;

use pyql_base::error::SqlState;
use pyql_base::invariant;
use pyql_catalog::change::{SchemaChange, SchemaStep};
use pyql_types::chunk::ChunkReader;
use pyql_types::id::{Index, SchemaVersion, TableId, Term, TransactionId};
use pyql_types::write::{Applied, Outcome, RowHash, Transaction, Write};
use xxhash_rust::xxh3::Xxh3;

use crate::StorageError;

/// The log entries after `after` and up to `upto`, which a replica applies in one call.
pub struct ApplyBatch<'a> {
    /// The term of the leader that sends the entries.
    pub term: Term,
    /// The index that the replica must already have applied.
    pub after: Index,
    /// The replica's applied index afterwards.
    pub upto: Index,
    /// The entries in ascending order. Those that do not concern a replica are left out.
    pub entries: Vec<ApplyEntry<'a>>,
}

impl ApplyBatch<'_> {
    /// Whether the indexes of the entries ascend and are after `after` and up
    /// to `upto`.
    pub fn is_in_order(&self) -> bool {
        let entries = self.entries.iter().map(|entry| entry.index);
        let mut last = self.after;
        for index in entries {
            if index <= last {
                return false;
            }
            last = index;
        }
        last <= self.upto
    }

    /// Reports a violated invariant and fails, unless the batch [is in order](Self::is_in_order).
    pub fn check_order(&self) -> Result<(), StorageError> {
        let after = self.after;
        let upto = self.upto;
        invariant!(
            self.is_in_order(),
            "the entries after {after} and up to {upto} are out of order"
        )?;
        Ok(())
    }
}

/// The tables and the schema that a transaction is about to change.
pub struct PendingChange<'a> {
    /// For each changed table, the last entry that changes it.
    pub tables: &'a BTreeMap<TableId, Index>,
    /// The entry that changes the schema.
    pub schema: Option<Index>,
}

/// Called with a change before it becomes visible.
pub type Announce<'a> = &'a mut dyn FnMut(&PendingChange<'_>);

/// One log entry in the form that the engine uses.
#[derive(Clone, Copy)]
pub struct ApplyEntry<'a> {
    /// The entry's index in the log.
    pub index: Index,
    /// What the entry changes.
    pub content: ApplyContent<'a>,
    /// Transactions to skip: duplicates, and those that no replica can apply.
    pub skip: &'a [TransactionId],
}

/// The two kinds of log entry that change a replica.
#[derive(Clone, Copy)]
pub enum ApplyContent<'a> {
    /// Client transactions that write rows. Each succeeds or is refused on its own.
    Transactions {
        /// The schema version that the replica must have.
        schema: SchemaVersion,
        /// The transactions in commit order.
        transactions: &'a [Transaction],
        /// The chunks that come before the writes of the first transaction,
        /// which is then the only one.
        chunks: Option<&'a dyn ChunkReader>,
    },
    /// One transaction that changes the schema, and may write rows between its changes.
    Schema {
        /// The transaction under which the outcome is stored.
        id: TransactionId,
        /// The schema version that the replica must have.
        before: SchemaVersion,
        /// The schema changes of the first step.
        changes: &'a [SchemaChange],
        /// The rows that are written after `changes`.
        writes: &'a [Write],
        /// The steps after the first.
        then: &'a [SchemaStep],
        /// Whether the change was reverted because no replica could apply it.
        /// Then only the schema version changes.
        reverted: bool,
        /// The writes that were too large for the entry itself, for all steps.
        chunks: Option<&'a dyn ChunkReader>,
    },
}

impl ApplyEntry<'_> {
    /// Checks the stored outcomes of an entry that is repeated. A replica that has applied a
    /// transaction before it was skipped has diverged and must stop applying.
    pub fn check_stored(&self, stored: Option<Vec<Outcome>>) -> Result<Vec<Outcome>, StorageError> {
        stored
            .filter(|outcomes| {
                outcomes
                    .iter()
                    .all(|outcome| !self.skip.contains(&outcome.id))
            })
            .ok_or(StorageError::WrongPosition)
    }

    /// Whether the entry changes the schema, and so needs a database transaction of its own.
    pub fn is_schema(&self) -> bool {
        matches!(self.content, ApplyContent::Schema { .. })
    }

    /// Records which tables the entry's own writes may change. The tables of
    /// chunks are recorded when these are applied.
    pub fn note_tables(&self, changed: &mut BTreeMap<TableId, Index>) {
        let mut note = |write: &Write| note_table(write, self.index, changed);
        match self.content {
            ApplyContent::Transactions { transactions, .. } => {
                transactions.iter().flat_map(|t| &t.writes).for_each(note);
            }
            ApplyContent::Schema { writes, then, .. } => {
                writes.iter().for_each(&mut note);
                then.iter().flat_map(|step| &step.writes).for_each(note);
            }
        }
    }
}

/// Records which tables a write may change.
pub fn note_table(write: &Write, index: Index, changed: &mut BTreeMap<TableId, Index>) {
    match write {
        Write::Insert { table, .. }
        | Write::Update { table, .. }
        | Write::Delete { table, .. }
        | Write::Rows { table, .. } => {
            changed.insert(*table, index);
        }
        Write::Truncate { tables } => {
            changed.extend(tables.iter().map(|table| (*table, index)));
        }
        Write::EndOfStatement => {}
    }
}

/// The changes and rows of a schema entry.
pub struct SchemaWork<'a> {
    /// The schema changes of the first step.
    pub changes: &'a [SchemaChange],
    /// The rows that are written after `changes`.
    pub writes: &'a [Write],
    /// The steps after the first.
    pub then: &'a [SchemaStep],
    /// The writes that were too large for the entry itself, for all steps.
    pub chunks: Option<&'a dyn ChunkReader>,
}

/// One step of a schema entry: consecutive schema changes, and the rows that were written between
/// them and the next step.
pub struct DdlBatch<'a> {
    /// The schema changes, which come first.
    pub changes: &'a [SchemaChange],
    /// The rows that are written last.
    pub writes: &'a [Write],
    /// The writes that were too large for the entry itself, for all steps.
    pub chunks: Option<&'a dyn ChunkReader>,
    /// The range of chunks that come before `writes`.
    pub positions: Range<usize>,
}

/// The result of the steps of a schema entry so far.
#[derive(Clone, Default)]
pub struct StepRows {
    /// The number of rows that each write or chunk has changed.
    pub rows: Vec<u64>,
    /// The running hash of the new rows; `None` until one is written.
    pub hash: Option<Box<Xxh3>>,
}

impl<'a> SchemaWork<'a> {
    /// Splits the entry into its steps, and assigns each its range of chunks.
    pub fn steps(&self) -> Vec<DdlBatch<'a>> {
        let all = self.chunks.map_or(0, |chunks| chunks.count());
        let later: usize = self.then.iter().map(|step| step.chunks).sum();
        let first = (self.changes, self.writes, all.saturating_sub(later));
        let then = self.then.iter();
        let then = then.map(|step| (&step.changes[..], &step.writes[..], step.chunks));
        let mut position = 0;
        let step = |(changes, writes, chunks)| {
            position += chunks;
            DdlBatch {
                changes,
                writes,
                chunks: self.chunks,
                positions: position - chunks..position,
            }
        };
        std::iter::once(first).chain(then).map(step).collect()
    }
}

impl StepRows {
    /// Returns the outcome of the entry, after its last step.
    pub fn applied(self) -> Applied {
        Applied {
            rows: self.rows,
            hash: RowHash(self.hash.map_or(0, |hash| hash.digest128())),
        }
    }
}

/// The running checksum after these outcomes. It does not change if there are none.
pub fn checksum_after(checksum: u128, outcomes: &[Outcome]) -> u128 {
    if outcomes.is_empty() {
        return checksum;
    }
    let mut hash = Xxh3::new();
    hash.update(&checksum.to_be_bytes());
    for Outcome { id, result } in outcomes {
        hash.update(&id.node.0.to_be_bytes());
        hash.update(&id.boot.0.to_be_bytes());
        hash.update(&id.number.to_be_bytes());
        match result {
            Ok(applied) => {
                hash.update(&SqlState::SUCCESS.0);
                hash.update(&(applied.rows.len() as u64).to_be_bytes());
                for rows in &applied.rows {
                    hash.update(&rows.to_be_bytes());
                }
                hash.update(&applied.hash.0.to_be_bytes());
            }
            Err(failure) => hash.update(&failure.state),
        }
    }
    hash.digest128()
}
