//! The state machine: applies commands in log order to the replicated state.
//!
//! It works only in memory and is deterministic: it uses no endpoint, clock or
//! random numbers, so all nodes have the same state after the same entry. A
//! command that the state does not allow is refused in its [`Answer`] and
//! changes nothing; applying never fails.

mod catalog;
mod idempotency;
mod prepared;
mod recent;
mod replicas;
mod signals;

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use pyql_base::error::{Error, Result, SqlState};
use pyql_catalog::schema::Schema;
use pyql_catalog::{Catalog, ClusterState, SchemaUndo, Settled};
use pyql_macros::Msgpack;
use pyql_types::chunk::ChunkRef;
use pyql_types::id::{
    Boot, ClusterId, Index, NodeId, ObjectId, SchemaVersion, Term, TransactionId,
};
use serde::{Deserialize, Serialize};

use self::catalog::{CatalogMachine, no_cluster};
pub use self::catalog::{preview, preview_checked};
pub(super) use self::idempotency::IdempotencyTable;
pub use self::idempotency::LoggedRecord;
use self::recent::{Duplication, RecentTransactions};
pub use self::signals::Signals;
use super::command::{Answer, Batch, ChunkEntry, ChunkList, Command, SchemaEntry};

/// The number of reverted schema versions that are stored.
/// Entries that were written with such a version follow it closely.
const SKIPPED_VERSIONS_MAX: usize = 64;

/// The number of index ranges from a skipped transaction to its [`Command::Skip`] that are stored
/// for each data cluster.
const SKIP_SPANS_MAX: usize = 64;

/// The same while the log still has their entries. A merged range would force a copy of a replica
/// that could replay these.
const RETAINED_SKIP_SPANS_MAX: usize = 4096;

/// An immutable snapshot of the replicated state of one group on a node.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ReplicatedState {
    /// It is empty except in the system group; see [`crate::LocalNode::catalog`].
    pub(crate) catalog: Arc<Catalog>,
    /// `None` in the system group, and before the data cluster is founded.
    pub cluster: Option<Arc<ClusterState>>,
    /// The index of the last applied entry.
    pub applied: Index,
    /// The term of the last applied entry.
    pub term: Term,
    /// The latest fencing entry, which identifies the current leader.
    pub fencing_entry: Option<FencingEntry>,
    /// Entries up to this index may have been deleted.
    pub truncation_index: Index,
}

/// The log entry with which a leader starts. Proposals made under an earlier one have no effect
/// after it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, Msgpack)]
pub struct FencingEntry {
    /// The node of the new leader.
    pub node: NodeId,
    /// Tells the leader's process from earlier processes of that node.
    pub boot: Boot,
    /// The entry's position, which each proposal of that leader carries.
    pub index: Index,
    /// The term of the leader that appended the entry.
    pub term: Term,
}

/// The complete replicated state, including data that are needed only to apply
/// entries.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct CommandMachine {
    system: CatalogMachine,
    cluster: Option<Arc<ClusterState>>,
    applied: Index,
    term: Term,
    fencing_entry: Option<FencingEntry>,
    recent: RecentTransactions,
    pub(super) idempotency_records: IdempotencyTable,
    /// The chunks of transactions whose last entry has not arrived yet, by the
    /// id that they have in common.
    parts: BTreeMap<TransactionId, Vec<Index>>,
    /// The entries that complete transactions with chunks, each with the first
    /// of its chunks.
    completed: BTreeMap<Index, Index>,
    /// For entries above the truncation index, the transactions that were duplicates or refused.
    ineffective: BTreeMap<Index, Vec<TransactionId>>,
    truncation_index: Index,
}

impl CommandMachine {
    /// Applies an entry. `command` is `None` for an entry of Raft itself. `fencing_index` is the
    /// index of the proposer's fencing entry.
    pub(super) fn apply(
        &mut self,
        index: Index,
        term: Term,
        fencing_index: Option<Index>,
        command: Option<&Command>,
    ) -> Answer {
        self.applied = index;
        self.term = term;
        let newest = self.fencing_entry.map(|entry| entry.index);
        #[cfg(debug_assertions)]
        let fencing_index = if pyql_base::runtime::Rule::Fence.is_off() {
            None
        } else {
            fencing_index
        };
        let result = match command {
            None => Ok(Answer::default()),
            // The command was evaluated under locks that ended with its fenced term.
            Some(command) if fencing_index.is_some() && fencing_index != newest => {
                Err(self.refuse_late(index, command))
            }
            Some(Command::Catalog(change)) => Ok(self.system.apply(index, change)),
            Some(Command::Batch(batch)) => Ok(self.batch(index, batch)),
            Some(Command::Chunk(chunk)) => self.chunk(index, chunk),
            Some(Command::Abandon(of)) => {
                self.parts.remove(of);
                Ok(Answer::default())
            }
            Some(Command::Schema(entry)) => {
                let answer = self.schema(index, entry);
                if answer.refused.is_none() {
                    self.note_definition(index);
                }
                Ok(answer)
            }
            Some(Command::Fence { node, boot }) => {
                self.fence(FencingEntry {
                    node: *node,
                    boot: *boot,
                    index,
                    term,
                });
                Ok(Answer::default())
            }
            Some(Command::Skip {
                cluster,
                index: at,
                transaction,
            }) => self.skip(*cluster, *at, *transaction),
            Some(Command::TruncateLog(truncation_index)) => {
                self.raise_truncation_index(*truncation_index);
                Ok(Answer::default())
            }
            Some(other) => self
                .change_replicas(index, other)
                .map(|()| Answer::default()),
        };
        self.recent.advance(index);
        result.unwrap_or_else(|error| Answer::refuse(&error))
    }

    /// The part of the state that other modules use.
    pub(super) fn state(&self) -> ReplicatedState {
        ReplicatedState {
            catalog: self.system.catalog.clone(),
            cluster: self.cluster.clone(),
            applied: self.applied,
            term: self.term,
            fencing_entry: self.fencing_entry,
            truncation_index: self.truncation_index,
        }
    }

    /// The transactions of an entry that have no effect: duplicates, refused ones, and those named
    /// by a [`Command::Skip`].
    pub(super) fn skipped(&self, index: Index, command: Option<&Command>) -> Vec<TransactionId> {
        let mut skipped = self.ineffective.get(&index).cloned().unwrap_or_default();
        let cluster = match command {
            Some(Command::Batch(batch)) => batch.cluster,
            Some(Command::Schema(entry)) => entry.cluster,
            _ => return skipped,
        };
        let skips = self.cluster(cluster).ok().map(|cluster| &cluster.skips);
        if let Some(ids) = skips.and_then(|skips| skips.get(&index)) {
            skipped.extend(ids);
        }
        if let (Some(Command::Batch(batch)), Some(cluster)) = (command, &self.cluster)
            && cluster.skipped_versions.contains(&batch.schema)
        {
            skipped.extend(batch.transactions.iter().map(|transaction| transaction.id));
        }
        skipped
    }

    /// Whether an entry is a schema change that was reverted.
    pub(super) fn is_skipped_change(&self, index: Index, command: Option<&Command>) -> bool {
        let Some(Command::Schema(entry)) = command else {
            return false;
        };
        let cluster = self.cluster.as_ref();
        let skipped = cluster.and_then(|cluster| cluster.skips.get(&index));
        skipped.is_some_and(|skipped| skipped.contains(&entry.id))
    }

    fn fence(&mut self, entry: FencingEntry) {
        self.fencing_entry = Some(entry);
        // The transactions of these chunks ended with the previous sequencer.
        self.parts.clear();
    }

    /// Records that an entry has changed more of the state than the positions of writes.
    fn note_definition(&mut self, index: Index) {
        if let Some(cluster) = &mut self.cluster {
            Arc::make_mut(cluster).defined_at = index;
        }
    }

    /// Refuses a command that was proposed under an outdated fencing entry.
    fn refuse_late(&mut self, index: Index, command: &Command) -> Error {
        let transactions = match command {
            Command::Batch(batch) => batch
                .transactions
                .iter()
                .map(|transaction| transaction.id)
                .collect(),
            Command::Schema(entry) => vec![entry.id],
            _ => Vec::new(),
        };
        if !transactions.is_empty() {
            self.ineffective.insert(index, transactions);
        }
        leader_has_changed()
    }

    fn batch(&mut self, index: Index, batch: &Batch) -> Answer {
        let ids: Vec<TransactionId> = batch
            .transactions
            .iter()
            .map(|transaction| transaction.id)
            .collect();
        let mut answer = self.check_ids(&ids);
        if let Err(error) = self.check_batch(batch, &ids) {
            self.ineffective.insert(index, ids);
            answer.refused = Answer::refuse(&error).refused;
            return answer;
        }
        let skipped = [&answer.repeated[..], &answer.forgotten].concat();
        if skipped.is_empty() {
            self.complete(index, batch.chunks.as_ref());
        }
        for id in ids.iter().filter(|id| !skipped.contains(id)) {
            self.recent.note(*id, index);
        }
        for (position, record) in &batch.idempotency_records {
            if let Some(id) = ids.get(*position).filter(|id| !skipped.contains(id)) {
                self.idempotency_records.note(index, *id, record);
            }
        }
        if !skipped.is_empty() {
            self.ineffective.insert(index, skipped);
        }
        if let Some(cluster) = self.cluster_mut(batch.cluster) {
            cluster
                .sequence_values
                .extend(batch.sequence_values.iter().copied());
            store_agreed_checksum(cluster, batch.settled);
            cluster.last_write = index;
        }
        answer
    }

    /// Registers a chunk for the last entry of its transaction.
    fn chunk(&mut self, index: Index, chunk: &ChunkEntry) -> Result<Answer> {
        self.cluster(chunk.cluster)?;
        self.parts.entry(chunk.of).or_default().push(index);
        Ok(Answer::default())
    }

    /// Keeps the chunks that an entry names for its replication senders; other chunks of
    /// the transaction are no longer needed.
    fn complete(&mut self, index: Index, chunked: Option<&ChunkList>) {
        let Some(chunked) = chunked else { return };
        if let Some(first) = chunked.chunks.iter().map(|chunk| chunk.index).min() {
            self.completed.insert(index, first);
        }
        self.parts.remove(&chunked.of);
    }

    fn check_batch(&self, batch: &Batch, ids: &[TransactionId]) -> Result<()> {
        let cluster = self.cluster(batch.cluster)?;
        // The rows have the columns of another schema version.
        if cluster.schema.version != batch.schema {
            return Err(stale_schema());
        }
        let mut sorted = ids.to_vec();
        sorted.sort_unstable();
        if sorted.windows(2).any(|pair| pair[0] == pair[1]) {
            return Err(Error::internal("an entry contains a transaction twice"));
        }
        let Some(chunked) = &batch.chunks else {
            return Ok(());
        };
        let [id] = ids else {
            return Err(Error::internal(
                "an entry with chunks must have exactly one transaction",
            ));
        };
        // If the transaction is repeated, its chunks were completed before.
        match self.recent.status(*id) {
            Duplication::New => self.check_chunks(chunked),
            _ => Ok(()),
        }
    }

    fn check_chunks(&self, chunked: &ChunkList) -> Result<()> {
        let known = self.parts.get(&chunked.of).map_or(&[][..], |parts| parts);
        let is_known = |chunk: &ChunkRef| known.binary_search(&chunk.index).is_ok();
        if chunked.chunks.iter().all(is_known) {
            return Ok(());
        }
        Err(leader_has_changed())
    }

    fn schema(&mut self, index: Index, entry: &SchemaEntry) -> Answer {
        let mut answer = self.check_ids(&[entry.id]);
        if !answer.repeated.is_empty() || !answer.forgotten.is_empty() {
            self.ineffective.insert(index, vec![entry.id]);
            return answer;
        }
        match self.next_schema(entry) {
            Err(error) => {
                self.ineffective.insert(index, vec![entry.id]);
                answer.refused = Answer::refuse(&error).refused;
            }
            Ok(schema) => {
                self.recent.note(entry.id, index);
                for (_, record) in &entry.idempotency_records {
                    self.idempotency_records.note(index, entry.id, record);
                }
                self.complete(index, entry.chunks.as_ref());
                if let Some(cluster) = self.cluster_mut(entry.cluster) {
                    cluster.undo = Some(SchemaUndo {
                        index,
                        transaction: entry.id,
                        schema: cluster.schema.clone(),
                        sequence_values: cluster.sequence_values.clone(),
                    });
                    remove_dropped_sequences(cluster, entry, &schema);
                    cluster.schema = Arc::new(schema);
                    cluster
                        .sequence_values
                        .extend(entry.sequence_values.iter().copied());
                    store_agreed_checksum(cluster, entry.settled);
                    cluster.last_write = index;
                }
            }
        }
        answer
    }

    fn next_schema(&self, entry: &SchemaEntry) -> Result<Schema> {
        let cluster = self.cluster(entry.cluster)?;
        if cluster.schema.version != entry.before {
            return Err(stale_schema());
        }
        if let Some(chunked) = &entry.chunks {
            self.check_chunks(chunked)?;
        }
        cluster.schema.apply(&entry.all_changes())
    }

    fn skip(
        &mut self,
        cluster: ClusterId,
        at: Index,
        transaction: TransactionId,
    ) -> Result<Answer> {
        // `applied` is already the index of the skip command itself.
        if at >= self.applied {
            return Err(Error::internal("only an earlier entry can be skipped"));
        }
        self.cluster(cluster)?;
        self.idempotency_records.note_skipped(transaction);
        let truncation_index = self.truncation_index;
        let above = at > truncation_index;
        let span = at..self.applied;
        if let (Some(cluster), true) = (self.cluster_mut(cluster), above) {
            let skipped = Arc::make_mut(&mut cluster.skips).entry(at).or_default();
            if skipped.contains(&transaction) {
                return Ok(Answer::default());
            }
            skipped.push(transaction);
            store_skip_span(
                Arc::make_mut(&mut cluster.skip_spans),
                span,
                truncation_index,
            );
            revert_schema_change(cluster, at, transaction);
        }
        Ok(Answer::default())
    }

    /// Raises the truncation index as far as the chunks of transactions allow, and removes
    /// data that only entries below it need.
    fn raise_truncation_index(&mut self, wanted: Index) {
        let mut truncation_index = wanted.min(self.applied);
        let before = |index: Index| Index(index.0.saturating_sub(1));
        for first in self.parts.values().filter_map(|parts| parts.first()) {
            truncation_index = truncation_index.min(before(*first));
        }
        // Lowering the truncation index below the chunks of one transaction may put it
        // between the chunks of another. The loop ends because each step lowers
        // the truncation index, and at the old truncation index there is nothing to keep.
        while truncation_index > self.truncation_index {
            let behind = self.completed.range(Index(truncation_index.0 + 1)..);
            match behind.map(|(_, first)| *first).min() {
                Some(first) if first <= truncation_index => truncation_index = before(first),
                _ => break,
            }
        }
        if truncation_index <= self.truncation_index {
            return;
        }
        self.truncation_index = truncation_index;
        let next = Index(truncation_index.0 + 1);
        self.ineffective = self.ineffective.split_off(&next);
        self.completed = self.completed.split_off(&next);
        let is_stale = |cluster: &&mut Arc<ClusterState>| {
            let undo = cluster.undo.iter().map(|undo| &undo.index);
            undo.chain(cluster.skips.keys())
                .any(|index| *index <= truncation_index)
        };
        if let Some(cluster) = self.cluster.as_mut().filter(is_stale).map(Arc::make_mut) {
            Arc::make_mut(&mut cluster.skips).retain(|index, _| *index >= next);
            cluster.undo.take_if(|undo| undo.index <= truncation_index);
        }
    }

    /// Finds the transactions that are already in the log, or too old for duplicate detection.
    fn check_ids(&self, ids: &[TransactionId]) -> Answer {
        let which = |seen: Duplication| {
            let those = ids
                .iter()
                .filter(move |id| self.recent.status(**id) == seen);
            those.copied().collect()
        };
        Answer {
            repeated: which(Duplication::Before),
            forgotten: which(Duplication::Forgotten),
            ..Answer::default()
        }
    }

    fn cluster(&self, id: ClusterId) -> Result<&Arc<ClusterState>> {
        let cluster = self.cluster.as_ref().filter(|cluster| cluster.id == id);
        cluster.ok_or_else(no_cluster)
    }

    /// Returns the data cluster for modification. If a reader still has the last snapshot, this
    /// copies its fields, but never a schema.
    fn cluster_mut(&mut self, id: ClusterId) -> Option<&mut ClusterState> {
        let cluster = self.cluster.as_mut().filter(|cluster| cluster.id == id);
        cluster.map(Arc::make_mut)
    }
}

/// Removes the sequence values of the sequences that an entry drops. `next` is the schema after it.
fn remove_dropped_sequences(cluster: &mut ClusterState, entry: &SchemaEntry, next: &Schema) {
    let is_kept = |id: &ObjectId| next.sequences.contains_key(id);
    let Some(touched) = cluster.schema.touched_by(&entry.all_changes()) else {
        return cluster.sequence_values.retain(|id, _| is_kept(id));
    };
    for id in touched.into_iter().map(ObjectId).filter(|id| !is_kept(id)) {
        cluster.sequence_values.remove(&id);
    }
}

/// Stores a running checksum that replicas agreed on, if it is newer.
fn store_agreed_checksum(cluster: &mut ClusterState, settled: Option<Settled>) {
    if let Some(new) = settled
        && cluster.settled.is_none_or(|old| old.index < new.index)
    {
        cluster.settled = Some(new);
    }
}

/// Adds the index range of a skipped transaction. If there are too many, the oldest two are
/// merged.
fn store_skip_span(spans: &mut Vec<Range<Index>>, mut span: Range<Index>, truncation_index: Index) {
    // One lock can cause many skips at once. Their spans overlap, and must not displace older ones.
    while let Some(last) = spans.pop_if(|last| span.start < last.end) {
        span.start = span.start.min(last.start);
    }
    spans.push(span);
    while spans.len() > RETAINED_SKIP_SPANS_MAX
        || spans.len() > SKIP_SPANS_MAX && spans[1].end <= truncation_index
    {
        let oldest = spans.remove(0);
        spans[0].start = spans[0].start.min(oldest.start);
    }
}

/// Reverts a schema change. The schema gets a new version number, so that plans
/// for the reverted version cannot be mistaken for plans for this one.
fn revert_schema_change(cluster: &mut ClusterState, at: Index, transaction: TransactionId) {
    // Sequences keep their positions, so that no value is returned twice.
    let mut sequence_values = cluster.sequence_values_with_dropped();
    let is_it = |undo: &mut SchemaUndo| undo.index == at && undo.transaction == transaction;
    let Some(undo) = cluster.undo.take_if(is_it) else {
        return;
    };
    let skipped = cluster.schema.version;
    let mut schema = Schema::clone(&undo.schema);
    schema.version = SchemaVersion(skipped.0 + 1);
    sequence_values.retain(|id, _| schema.sequences.contains_key(id));
    cluster.sequence_values = sequence_values;
    cluster.schema = Arc::new(schema);
    cluster.skipped_versions.push(skipped);
    let surplus = cluster
        .skipped_versions
        .len()
        .saturating_sub(SKIPPED_VERSIONS_MAX);
    cluster.skipped_versions.drain(..surplus);
}

fn leader_has_changed() -> Error {
    Error::new(
        SqlState::SERIALIZATION_FAILURE,
        "could not complete the transaction because the leader has changed",
    )
}

fn stale_schema() -> Error {
    Error::new(
        SqlState::SERIALIZATION_FAILURE,
        "could not apply the transaction because the schema has changed",
    )
}

#[cfg(test)]
mod tests;
