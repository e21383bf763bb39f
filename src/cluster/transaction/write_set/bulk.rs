//! Large open transactions, whose changes are not kept in the leader's memory.
//!
//! When a transaction exceeds its memory limit, it locks the tables that it
//! writes as a whole and moves its rows to a scratch file. From then on its
//! changes are logged in chunks, which have no effect yet. The last entry names
//! the chunks and how many changes of each take effect, which excludes changes
//! that were rolled back. A transaction that does not commit abandons its
//! chunks. If the process ends before that, the chunks are removed at the next
//! start.
//!
//! A schema change begins a new step. The chunks before it are logged as they
//! are. If it changes a table's row format, the converted rows are written to
//! the scratch file beside the old ones.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use pyql_base::error::{Error, Result, SqlState};
use pyql_base::limits::{Limits, TemporaryFile};
use pyql_plan::constraints::Rules;
use pyql_raft::command::ChunkList;
use pyql_types::chunk::{self, ChunkRef};
use pyql_types::id::{Index, TableId, TransactionId};
use pyql_types::overlay::{Overlay, Spilled};
use pyql_types::write::RowHash;
use pyql_types::{Row, Value, encode};
use tokio::sync::oneshot;

use super::changes::{ChunkChanges, weight};
use super::scratch::Scratch;
use crate::ClusterServices;
use crate::chunks::{abandon, log_chunk};
use crate::commit::ChunkedCommit;
use crate::conversion::{SchemaChangeEffects, TableConversion};
use crate::lock::LockKey;

/// The approximate size of a chunk.
const CHUNK_BYTES: usize = 512 << 10;

/// With random keys, each commit of the scratch file writes most pages of its indexes again.
const CHUNKS_PER_COMMIT: usize = 16;

/// The maximum total size of the chunks of an open transaction.
const CHUNKS_BYTES_MAX: u64 = 64 << 30;

/// The changes of a large transaction, which are kept in a scratch file and logged in chunks.
pub struct SpilledWrites {
    cluster: Arc<dyn ClusterServices>,
    /// The id that the chunks have in common.
    of: TransactionId,
    /// The number of schema changes before the first row.
    began: usize,
    scratch: Scratch,
    rules: BTreeMap<TableId, Arc<Rules>>,
    /// The truncated tables, each with the number of the change.
    emptied: Vec<(u64, TableId)>,
    /// Tables whose rows are all in the scratch file although they were not
    /// truncated.
    whole: BTreeSet<TableId>,
    /// The schema changes since this was created, with the state before each.
    steps: Vec<BulkStep>,
    /// The number of changes so far.
    number: u64,
    changes: ChunkChanges,
    sent: Vec<LoggedChunk>,
    flight: Option<PendingChunk>,
    /// The total size of the chunks so far.
    bytes: u64,
    /// The scratch file's size, which counts towards the limits of the session.
    file: Option<TemporaryFile>,
    /// An error that occurred in a function that cannot return it. Later calls
    /// return it.
    failure: Option<Error>,
    /// Whether the chunks have to be abandoned when this is dropped.
    open: bool,
}

/// The position of a schema change, and the state before it.
struct BulkStep {
    /// The number of the transaction's step that begins here.
    step: usize,
    /// The number of row changes before the schema change.
    number: u64,
    /// The number of the transaction's schema changes before the following
    /// rows.
    changes: usize,
    rules: BTreeMap<TableId, Arc<Rules>>,
    whole: BTreeSet<TableId>,
}

/// A chunk that is in the log or being logged.
#[derive(Clone, Copy, Debug)]
struct LoggedChunk {
    /// The number of changes before this chunk.
    from: u64,
    /// The number of its changes that take effect.
    changes: u64,
    index: Index,
}

/// A chunk that is being logged.
struct PendingChunk {
    position: usize,
    logged: oneshot::Receiver<Result<ChunkRef>>,
}

impl SpilledWrites {
    /// Creates the scratch file. `changes` is the number of schema changes that
    /// the transaction has already made.
    pub(crate) fn new(cluster: Arc<dyn ClusterServices>, changes: usize) -> Result<SpilledWrites> {
        let name = format!("{:016x}", cluster.runtime().random_u64());
        Ok(SpilledWrites {
            of: cluster.next_transaction_id(),
            began: changes,
            scratch: Scratch::create(&cluster.space().directory, &name)?,
            rules: BTreeMap::new(),
            emptied: Vec::new(),
            whole: BTreeSet::new(),
            steps: Vec::new(),
            number: 0,
            changes: ChunkChanges::default(),
            sent: Vec::new(),
            flight: None,
            bytes: 0,
            file: None,
            failure: None,
            open: false,
            cluster,
        })
    }

    /// Counts the file towards the limits of the session. Fails with 53400 if
    /// it is too large.
    pub fn count_file(&mut self, limits: &Arc<Limits>) -> Result<()> {
        let file = self.file.get_or_insert_with(|| TemporaryFile::new(limits));
        file.resize(self.bytes)
    }

    /// Returns the number of changes so far, to be passed to [`SpilledWrites::undo_to`].
    pub(crate) fn mark(&self) -> u64 {
        self.number
    }

    /// Whether there are no changes and no loaded rows.
    pub(crate) fn is_empty(&self) -> bool {
        self.number == 0 && self.rules.is_empty() && self.whole.is_empty()
    }

    /// The constraints of each table that has rows in the scratch file.
    pub(crate) fn rules(&self) -> &BTreeMap<TableId, Arc<Rules>> {
        &self.rules
    }

    /// Whether the scratch file has all rows of a table, so that replicas are
    /// not asked.
    pub(crate) fn is_emptied(&self, table: TableId) -> bool {
        let mut emptied = self.emptied.iter();
        self.whole.contains(&table) || emptied.any(|(_, emptied)| *emptied == table)
    }

    /// The tables that were written, loaded or truncated.
    pub fn tables(&self) -> BTreeSet<TableId> {
        let emptied = self.emptied.iter().map(|(_, table)| *table);
        let known = self.rules.keys().chain(&self.whole).copied();
        known.chain(emptied).collect()
    }

    /// Returns the written rows in the form in which reads combine them with
    /// the tables.
    pub(crate) fn overlay(&mut self) -> Result<Arc<Overlay>> {
        self.check()?;
        let tables = self.tables().into_iter();
        let tables = tables
            .map(|table| (table, self.is_emptied(table)))
            .collect();
        let rows = self.scratch.view(self.number)?;
        Ok(Arc::new(Overlay {
            tables: BTreeMap::new(),
            spilled: Some(Spilled { tables, rows }),
            memory_tables: BTreeMap::new(),
            temporary: None,
        }))
    }

    /// Whether the transaction has written this key or has all rows of the
    /// table, so that replicas are not asked.
    pub(crate) fn has_written(&self, table: TableId, key: &[Value]) -> Result<bool> {
        let written = self.rules.contains_key(&table);
        Ok(self.is_emptied(table) || (written && self.scratch.get(table, key)?.is_some()))
    }

    /// Returns `Some` if the row with a primary key was written or deleted.
    pub(crate) fn get(&self, table: TableId, key: &[Value]) -> Result<Option<Option<Row>>> {
        if !self.rules.contains_key(&table) {
            return Ok(None);
        }
        Ok(self.scratch.get(table, key)?.map(|written| written.row))
    }

    /// Returns the existing rows that have a unique key. `key` has the values
    /// if it is the primary key.
    pub(crate) fn rows_with(
        &self,
        table: TableId,
        lock: LockKey,
        key: Option<&[Value]>,
    ) -> Result<Vec<Row>> {
        let Some(rules) = self.rules.get(&table) else {
            return Ok(Vec::new());
        };
        if let Some(key) = key {
            let found = self.scratch.get(table, key)?;
            return Ok(found.and_then(|version| version.row).into_iter().collect());
        }
        let mut found = Vec::new();
        for key in self.scratch.noted(lock.bits(), table)? {
            let row = self
                .scratch
                .get(table, &key)?
                .and_then(|written| written.row);
            if let Some(row) = row
                && rules.unique_keys(&row)?.iter().any(|own| own.lock == lock)
            {
                found.push(row);
            }
        }
        Ok(found)
    }

    /// Returns the existing rows with these values at these positions.
    pub(crate) fn rows_equal(
        &self,
        table: TableId,
        positions: &[usize],
        values: &[Value],
    ) -> Result<Vec<Row>> {
        if !self.rules.contains_key(&table) {
            return Ok(Vec::new());
        }
        let equal: Vec<(usize, Value)> = positions
            .iter()
            .copied()
            .zip(values.iter().cloned())
            .collect();
        self.scratch.rows_with(table, &equal)
    }

    /// The number of a table's rows in the scratch file, without deleted rows.
    pub(crate) fn count_rows(&self, table: TableId) -> Result<u64> {
        if self.rules.contains_key(&table) {
            self.scratch.count_rows(table)
        } else {
            Ok(0)
        }
    }

    /// Writes a row, or deletes it if `row` is `None`. `committed` is the hash
    /// of the row on the replicas. It is used only for the first change of a
    /// key. `weight` is the [`weight`] of the change.
    pub(crate) fn put(
        &mut self,
        rules: &Arc<Rules>,
        key: Vec<Value>,
        committed: Option<RowHash>,
        row: Option<Row>,
        weight: usize,
    ) -> Result<()> {
        self.check()?;
        let table = rules.table.id;
        self.add_table(rules)?;
        let number = self.number + 1;
        let fresh = match &row {
            Some(row) if committed.is_none() => self.scratch.add(table, row, number)?,
            _ => false,
        };
        let before = if fresh {
            None
        } else {
            let previous = self.scratch.get(table, &key)?;
            let known = previous.is_some();
            self.scratch.put(table, &key, row.as_ref(), number, known)?;
            match previous {
                Some(version) => version.row.map(|row| encode::row_hash(&row)),
                None if self.is_emptied(table) => None,
                None => committed,
            }
        };
        self.note_uniques(rules, &key, row.as_ref())?;
        self.number = number;
        self.changes.push(table, key, before, row, weight);
        Ok(())
    }

    /// Adds a row whose key no other transaction can have. If this transaction
    /// already has a row with the key, returns the new row without adding it.
    pub(crate) fn add(&mut self, rules: &Arc<Rules>, row: Row) -> Result<Option<Row>> {
        self.check()?;
        self.add_table(rules)?;
        let number = self.number + 1;
        if !self.scratch.add(rules.table.id, &row, number)? {
            let key = rules.key_of(&row);
            let previous = self.scratch.get(rules.table.id, &key)?;
            if previous.is_some_and(|version| version.row.is_some()) {
                return Ok(Some(row));
            }
            let weight = weight(None, Some(&row));
            self.put(rules, key, None, Some(row), weight)?;
            return Ok(None);
        }
        if rules.uniques.len() > 1 {
            self.note_uniques(rules, &rules.key_of(&row), Some(&row))?;
        }
        self.number = number;
        self.changes.add(rules.table.id, row);
        Ok(None)
    }

    /// Stores a row as it was before the first change, or before the first
    /// change since the last schema change. Does nothing if the key is already
    /// stored.
    pub(crate) fn take_in(
        &mut self,
        rules: &Arc<Rules>,
        key: &[Value],
        row: Option<&Row>,
    ) -> Result<()> {
        self.check()?;
        self.add_table(rules)?;
        let table = rules.table.id;
        if self.scratch.get(table, key)?.is_some() {
            return Ok(());
        }
        let number = self.steps.last().map_or(0, |step| step.number);
        self.scratch.put(table, key, row, number, false)?;
        self.note_uniques(rules, key, row)
    }

    /// Records that the scratch file has all rows of a table.
    pub(crate) fn mark_fully_loaded(&mut self, table: TableId) {
        self.whole.insert(table);
    }

    /// Returns the next existing rows after a given one, in the order of their
    /// keys.
    pub(crate) fn next_rows(&mut self, table: TableId, after: Option<&Row>) -> Result<Vec<Row>> {
        if self.rules.contains_key(&table) {
            self.scratch
                .view(self.number)?
                .rows(table, &[], None, after)
        } else {
            Ok(Vec::new())
        }
    }

    /// Begins a new step after a schema change. The rows written so far come
    /// before it in the log. `changes` is the number of the transaction's
    /// schema changes, including this one.
    pub(crate) async fn begin_step(
        &mut self,
        effects: &SchemaChangeEffects,
        step: usize,
        changes: usize,
    ) -> Result<()> {
        self.send().await?;
        self.steps.push(BulkStep {
            step,
            number: self.number,
            changes,
            rules: self.rules.clone(),
            whole: self.whole.clone(),
        });
        self.whole.extend(effects.created);
        if let Some(table) = effects.dropped {
            self.rules.remove(&table);
            self.whole.remove(&table);
        }
        for (table, rules) in &effects.rules {
            let Some(old) = self.rules.get(table).cloned() else {
                continue;
            };
            let conversion = effects
                .conversion
                .as_ref()
                .filter(|conversion| conversion.table == *table);
            let indexed = |rules: &Rules| {
                let uniques: Vec<_> = rules.uniques.iter().map(|unique| unique.object).collect();
                (uniques, searched(rules))
            };
            if conversion.is_some() || indexed(&old) != indexed(rules) {
                self.convert_rows(rules, conversion.map(|conversion| &**conversion))?;
            }
            self.rules.insert(*table, rules.clone());
        }
        Ok(())
    }

    /// Writes a table's rows again in the format after the last schema change.
    fn convert_rows(&mut self, rules: &Rules, conversion: Option<&TableConversion>) -> Result<()> {
        let table = &rules.table;
        let moves = conversion.is_some_and(TableConversion::moves_keys);
        let step = self.steps.last().map_or(0, |step| step.step);
        let old = self.scratch.begin_anew(table, &searched(rules), step)?;
        let number = self.steps.last().map_or(0, |step| step.number);
        let mut after = None;
        let mut count = 0;
        loop {
            let rows = self.scratch.versions(&old, after.as_deref(), moves)?;
            let Some(last) = rows.last() else {
                return Ok(());
            };
            after = Some(last.0.clone());
            for (key, row) in rows {
                count += 1;
                let row = match (row, conversion) {
                    (Some(row), Some(conversion)) => Some(conversion.row(&row, count)?),
                    (row, _) => row,
                };
                let key = match &row {
                    Some(row) => rules.key_of(row),
                    None => key,
                };
                let row = row.as_ref();
                self.scratch.put(table.id, &key, row, number, false)?;
                self.note_uniques(rules, &key, row)?;
            }
        }
    }

    fn add_table(&mut self, rules: &Arc<Rules>) -> Result<()> {
        let table = &rules.table;
        if !self.rules.contains_key(&table.id) {
            self.scratch.add_table(table, &searched(rules))?;
            self.rules.insert(table.id, rules.clone());
        }
        Ok(())
    }

    fn note_uniques(&mut self, rules: &Rules, key: &[Value], row: Option<&Row>) -> Result<()> {
        if rules.uniques.len() <= 1 {
            return Ok(());
        }
        let Some(row) = row else {
            return Ok(());
        };
        for unique in rules
            .unique_keys(row)?
            .iter()
            .filter(|key| !key.is_primary())
        {
            self.scratch
                .note_unique(unique.lock.bits(), rules.table.id, key)?;
        }
        Ok(())
    }

    /// Truncates a table.
    pub(crate) fn truncate(&mut self, table: TableId) {
        self.number += 1;
        self.emptied.push((self.number, table));
        self.changes.truncate(table);
        if self.rules.contains_key(&table)
            && let Err(error) = self.scratch.empty(table, self.number)
        {
            self.failure.get_or_insert(error);
        }
    }

    /// Undoes all changes after a mark that was set in a step.
    pub(crate) fn undo_to(&mut self, mark: u64, step: usize) {
        let kept = self.steps.partition_point(|earlier| earlier.step <= step);
        if mark >= self.number && kept == self.steps.len() {
            return;
        }
        if let Some(first) = self.steps.drain(kept..).next() {
            self.rules = first.rules;
            self.whole = first.whole;
        }
        let has = |table| self.rules.contains_key(&table);
        if let Err(error) = self.scratch.return_to(mark, step, has) {
            self.failure.get_or_insert(error);
        }
        self.emptied.retain(|(number, _)| *number <= mark);
        let buffered_from = self.number - self.changes.count();
        self.changes.keep(mark.saturating_sub(buffered_from));
        // Logged chunks cannot be taken back. The last entry says how many of their changes count.
        for sent in &mut self.sent {
            sent.changes = sent.changes.min(mark.saturating_sub(sent.from));
        }
        self.number = mark;
    }

    /// Whether enough changes are collected to [send](Self::send) a chunk.
    pub fn is_due(&self) -> bool {
        self.changes.bytes() >= CHUNK_BYTES
    }

    /// Logs the collected changes as a chunk. While one chunk is being logged,
    /// the next is collected.
    pub async fn send(&mut self) -> Result<()> {
        self.await_chunk().await?;
        if self.changes.is_empty() {
            return Ok(());
        }
        self.bytes += self.changes.bytes() as u64;
        if self.bytes > CHUNKS_BYTES_MAX {
            return Err(Error::new(
                SqlState::PROGRAM_LIMIT_EXCEEDED,
                "the transaction has written more than may be kept for it",
            ));
        }
        if self.sent.len().is_multiple_of(CHUNKS_PER_COMMIT) {
            self.scratch.commit()?;
        }
        let mut from = self.number - self.changes.count();
        for writes in self.changes.take_cut(CHUNK_BYTES) {
            self.await_chunk().await?;
            let changes = chunk::changes(&writes);
            let (tell, logged) = oneshot::channel();
            self.flight = Some(PendingChunk {
                position: self.sent.len(),
                logged,
            });
            self.sent.push(LoggedChunk {
                from,
                changes,
                index: Index(0),
            });
            from += changes;
            self.open = true;
            self.cluster.count_rows(&writes);
            let log = self.cluster.log().clone();
            let cluster = self.cluster.id();
            let of = (self.of, self.sent.len() - 1);
            self.cluster.tasks().spawn("chunk", async move {
                let _ = tell.send(log_chunk(&log, cluster, of, &writes).await);
            });
        }
        Ok(())
    }

    /// Waits until the current chunk is logged.
    async fn await_chunk(&mut self) -> Result<()> {
        if let Some(flight) = &mut self.flight {
            // The receiver stays in `self` during the wait, so that a cancelled statement does not
            // lose the chunk's index.
            let logged = (&mut flight.logged).await;
            let position = flight.position;
            self.flight = None;
            let gone = || Error::unavailable("the node is shutting down");
            match logged.map_err(|_| gone()).and_then(|logged| logged) {
                Ok(chunk) => self.sent[position].index = chunk.index,
                Err(error) => drop(self.failure.get_or_insert(error)),
            }
        }
        self.check()
    }

    fn check(&self) -> Result<()> {
        match &self.failure {
            Some(error) => Err(error.clone()),
            None => Ok(()),
        }
    }

    /// The logged chunks that take effect, once the last of them is committed.
    pub async fn logged_chunks(&mut self) -> Result<ChunkList> {
        self.await_chunk().await?;
        self.sent.retain(|sent| sent.changes > 0);
        let chunks = self.sent.iter().map(|sent| ChunkRef {
            index: sent.index,
            changes: sent.changes,
        });
        Ok(ChunkList {
            of: self.of,
            chunks: chunks.collect(),
        })
    }

    /// Returns the content of the last entry after everything was written.
    pub async fn complete(mut self) -> Result<ChunkedCommit> {
        let chunked = self.logged_chunks().await?;
        let step = |step: &BulkStep| {
            let before = self.sent.partition_point(|sent| sent.from < step.number);
            (step.changes, before)
        };
        let steps = self.steps.iter().map(step);
        let steps = std::iter::once((self.began, 0)).chain(steps).collect();
        // From here on, the caller abandons the chunks if the last entry is not
        // logged.
        self.open = false;
        Ok(ChunkedCommit {
            chunked,
            last: self.changes.take(),
            tables: self.tables(),
            steps,
        })
    }
}

/// Returns the columns that need an index in the scratch file.
fn searched(rules: &Rules) -> Vec<Vec<usize>> {
    let parents = rules.parents.iter();
    parents
        .map(|parent| parent.child_positions.clone())
        .collect()
}

impl Drop for SpilledWrites {
    fn drop(&mut self) {
        if !self.open {
            return;
        }
        let flight = self.flight.take();
        let log = self.cluster.log().clone();
        let of = self.of;
        self.cluster.tasks().spawn("abandon", async move {
            if let Some(flight) = flight {
                // The chunk has to be in the log before it can be abandoned.
                let _ = flight.logged.await;
            }
            abandon(&log, of).await;
        });
    }
}
