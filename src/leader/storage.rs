//! The disk space that the data clusters of an owner may still take.
//!
//! The leader measures its own replicas once a second. Between two measurements the sequencers
//! subtract an estimate for each transaction that they admit.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;

use super::order::Content;
use super::pieces::{self, ENTRY_BYTES_MAX};
use crate::catalog::budget::Limit;
use crate::catalog::schema::{IndexKey, Schema, Table};
use crate::error::{Error, Result};
use crate::log::command::{PieceList, SchemaEntry};
use crate::types::id::{Index, TableId};
use crate::types::write::Write;

/// What the data clusters of one owner leave of its limit. They share it.
pub struct Allowance {
    limit: u64,
    left: AtomicU64,
}

impl Allowance {
    /// Both are in bytes.
    pub fn new(limit: u64, used: u64) -> Arc<Allowance> {
        let left = AtomicU64::new(limit.saturating_sub(used));
        Arc::new(Allowance { limit, left })
    }

    fn exceeded(&self) -> Error {
        Limit::StorageBytesPerUser.exceeded(self.limit)
    }
}

/// The size of a replica's file after an entry of the log.
#[derive(Clone, Copy, Default)]
pub struct Measurement {
    pub at: Index,
    pub file_bytes: u64,
    /// The part of the file that is free pages.
    pub free_bytes: u64,
}

/// The storage of one data cluster.
#[derive(Default)]
pub struct Storage(Mutex<State>);

#[derive(Default)]
struct State {
    /// `None` if the owner has no limit.
    allowance: Option<Arc<Allowance>>,
    measured: Measurement,
    /// The estimated bytes of the transactions that the measurement may not include.
    unmeasured: u64,
    /// An entry, and the part of `unmeasured` that a measurement after it includes.
    awaited: Option<(Index, u64)>,
}

impl State {
    /// Files never shrink, so deleted rows make room only in their own data cluster.
    fn free_bytes(&self) -> u64 {
        self.measured.free_bytes.saturating_sub(self.unmeasured)
    }
}

impl Storage {
    pub fn measured(&self) -> Measurement {
        self.0.lock().measured
    }

    /// The bytes of the file once the admitted transactions are applied.
    pub fn used(&self) -> u64 {
        let state = self.0.lock();
        let beyond_free = state.unmeasured.saturating_sub(state.measured.free_bytes);
        state.measured.file_bytes.saturating_add(beyond_free)
    }

    /// Called before a measurement, with the last entry that has changed the data cluster.
    pub fn await_measurement(&self, last_write: Index) {
        let mut state = self.0.lock();
        let unmeasured = state.unmeasured;
        state.awaited.get_or_insert((last_write, unmeasured));
    }

    /// Replaces the estimates of the transactions that a measurement includes.
    pub fn record(&self, measured: Measurement) {
        let mut state = self.0.lock();
        state.measured = measured;
        if let Some((_, included)) = state.awaited.take_if(|(entry, _)| *entry <= measured.at) {
            state.unmeasured -= included;
        }
    }

    pub fn allow(&self, allowance: Option<Arc<Allowance>>) {
        self.0.lock().allowance = allowance;
    }

    /// The bytes that a transaction may add now; `None` if there is no limit.
    pub fn room(&self) -> Option<u64> {
        let state = self.0.lock();
        let left = state.allowance.as_ref()?.left.load(Ordering::Relaxed);
        Some(left.saturating_add(state.free_bytes()))
    }

    /// Fails with 53400 if there is no room for so many bytes.
    pub fn check(&self, bytes: u64) -> Result<()> {
        let is_short = self.room().is_some_and(|room| room < bytes);
        match &self.0.lock().allowance {
            Some(allowance) if is_short => Err(allowance.exceeded()),
            _ => Ok(()),
        }
    }

    /// Counts a transaction that was planned against `schema`. Fails with 53400 if it would add
    /// more than is left.
    pub(super) fn take(&self, content: &Content, schema: &Schema) -> Result<()> {
        let mut state = self.0.lock();
        let Some(allowance) = &state.allowance else {
            return Ok(());
        };
        let bytes = match content {
            Content::Writes(writes) => growth_by_writes(writes.iter(), schema),
            Content::Pieced(completed) => {
                growth_by_pieces(&completed.pieced, &completed.tables, schema)
                    + growth_by_writes(completed.last.iter(), schema)
            }
            Content::Schema { growth, .. } => *growth,
        };
        let beyond_free = bytes.saturating_sub(state.free_bytes());
        let subtract = |left: u64| left.checked_sub(beyond_free);
        let taken = (allowance.left).fetch_update(Ordering::Relaxed, Ordering::Relaxed, subtract);
        taken.map_err(|_| allowance.exceeded())?;
        state.unmeasured += bytes;
        Ok(())
    }
}

/// The bytes that the rows of an entry may add. `after` is the schema after it.
pub fn growth_by_rows(entry: &SchemaEntry, in_pieces: &BTreeSet<TableId>, after: &Schema) -> u64 {
    let pieces = entry.pieces.as_ref();
    pieces.map_or(0, |list| growth_by_pieces(list, in_pieces, after))
        + growth_by_writes(entry.all_writes(), after)
}

/// What is in pieces is not looked at, and counts in full.
fn growth_by_pieces(list: &PieceList, tables: &BTreeSet<TableId>, schema: &Schema) -> u64 {
    (list.pieces.len() * ENTRY_BYTES_MAX) as u64 * most_copies(tables.iter(), schema)
}

fn growth_by_writes<'a>(writes: impl Iterator<Item = &'a Write>, schema: &Schema) -> u64 {
    let growth = |write: &Write| match write {
        Write::Delete { .. } | Write::Truncate { .. } | Write::EndOfStatement => 0,
        Write::Rows { changes, .. } if changes.iter().all(|change| change.after.is_none()) => 0,
        _ => {
            let bytes = pieces::size_of(std::slice::from_ref(write)) as u64;
            bytes * most_copies(write.tables().iter(), schema)
        }
    };
    writes.map(growth).sum()
}

fn most_copies<'a>(tables: impl Iterator<Item = &'a TableId>, schema: &Schema) -> u64 {
    let tables = tables.filter_map(|id| schema.table(*id));
    tables.map(|table| copies(table)).max().unwrap_or(1)
}

/// How often the table and its indexes store the value that they store most often.
fn copies(table: &Table) -> u64 {
    if table.indexes.is_empty() {
        return 1;
    }
    // Each index entry has the primary key, and an expression may have any column.
    let key = table.key_positions();
    let is_key_large = key.iter().any(|at| !table.columns[*at].ty.has_fixed_size());
    let mut of_any = if is_key_large { table.indexes.len() } else { 0 };
    let mut by_column = BTreeMap::new();
    for part in table.indexes.iter().flat_map(|index| &index.columns) {
        match part.key {
            IndexKey::Column(id) => *by_column.entry(id).or_insert(0) += 1,
            IndexKey::Expression(..) => of_any += 1,
        }
    }
    (1 + of_any + by_column.into_values().max().unwrap_or(0)) as u64
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::Value;

    /// Takes about 1,000 bytes.
    fn insert(storage: &Storage) -> bool {
        let write = Write::Insert {
            table: TableId(1),
            rows: vec![vec![Value::text("x".repeat(950))]],
        };
        let content = Content::Writes(vec![write]);
        storage.take(&content, &Schema::empty()).is_ok()
    }

    fn measured(at: u64, file_bytes: u64, free_bytes: u64) -> Measurement {
        Measurement {
            at: Index(at),
            file_bytes,
            free_bytes,
        }
    }

    #[test]
    fn data_clusters_share_the_limit_but_not_their_free_pages() {
        let both = [Storage::default(), Storage::default()];
        both[0].record(measured(1, 5000, 1000));
        let allowance = Allowance::new(6000, 5000);
        for storage in &both {
            storage.allow(Some(allowance.clone()));
        }
        assert!(insert(&both[1]) && !insert(&both[1]));
        assert!(insert(&both[0]) && !insert(&both[0]));
    }

    #[test]
    fn an_estimate_counts_until_a_measurement_includes_its_transaction() {
        let storage = Storage::default();
        storage.allow(Some(Allowance::new(1 << 20, 0)));
        assert!(insert(&storage));
        let estimate = storage.used();
        storage.await_measurement(Index(5));
        storage.record(measured(4, 100, 0));
        assert_eq!(storage.used(), 100 + estimate);
        assert!(insert(&storage));
        storage.await_measurement(Index(6));
        storage.record(measured(5, 700, 0));
        assert_eq!(storage.used(), 700 + estimate);
    }
}
