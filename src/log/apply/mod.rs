//! The state machine: applies commands in log order to the replicated state.
//!
//! It works only in memory and is deterministic: it uses no endpoint, clock or
//! random numbers, so all nodes have the same state after the same entry. A
//! command that the state does not allow is refused in its [`Answer`] and
//! changes nothing; applying never fails.

mod directory;
mod nodes;
mod prepared;
mod receipts;
mod recent;
mod roles;
mod signals;

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use pyql_base::error::{Error, Result, SqlState};
use pyql_catalog::group::Format;
use pyql_catalog::schema::Schema;
use pyql_catalog::{Catalog, Cluster, SchemaUndo, Settled};
use pyql_types::id::{
    Boot, ClusterId, Index, NodeId, ObjectId, SchemaVersion, Term, TransactionId,
};
use pyql_types::piece::Piece;
use serde::{Deserialize, Serialize};

pub use self::receipts::LoggedReceipt;
pub(super) use self::receipts::Receipts;
use self::recent::{Recent, Seen};
pub use self::signals::Signals;
use super::command::{Answer, Batch, Command, PieceEntry, PieceList, SchemaEntry};

/// The number of reverted schema versions that are stored for each data
/// cluster. Entries that were written with such a version follow it closely.
const VOIDED_VERSIONS_MAX: usize = 64;

/// The number of spans of voids that are stored for each data cluster.
const VOID_SPANS_MAX: usize = 64;

/// An immutable snapshot of the replicated state on a node.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct State {
    pub catalog: Arc<Catalog>,
    /// The index of the last applied entry, and its term.
    pub applied: Index,
    pub term: Term,
    /// The start of the current sequencer.
    pub opening: Option<Opening>,
    /// Entries up to this index may have been deleted.
    pub floor: Index,
}

/// The start of a sequencer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Opening {
    pub node: NodeId,
    pub boot: Boot,
    pub index: Index,
    pub term: Term,
}

/// The complete replicated state, including data that are needed only to apply
/// entries.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Machine {
    catalog: Arc<Catalog>,
    applied: Index,
    term: Term,
    opening: Option<Opening>,
    recent: Recent,
    pub(super) receipts: Receipts,
    /// The pieces of transactions whose last entry has not arrived yet, by the
    /// id that they have in common.
    parts: BTreeMap<TransactionId, Vec<Index>>,
    /// The entries that complete transactions with pieces, each with the first
    /// of its pieces.
    completed: BTreeMap<Index, Index>,
    /// For entries above the floor, the transactions that deliverers must skip.
    skips: BTreeMap<Index, Vec<TransactionId>>,
    floor: Index,
}

/// Returns the catalog as it would be after commands about roles, or the error of the log.
pub fn preview<'a>(
    catalog: Arc<Catalog>,
    commands: impl IntoIterator<Item = &'a Command>,
) -> Result<Arc<Catalog>> {
    let mut machine = Machine {
        catalog,
        ..Machine::default()
    };
    for command in commands {
        machine.directory(Index(0), command)?;
    }
    Ok(machine.catalog)
}

impl Machine {
    /// Applies an entry. A command of `None` stands for an entry of Raft itself.
    /// `opening` is the entry with which the proposer's sequencer started.
    pub(super) fn apply(
        &mut self,
        index: Index,
        term: Term,
        opening: Option<Index>,
        command: Option<&Command>,
    ) -> Answer {
        debug_assert!(
            command.is_none_or(|command| command.format() <= Format::own()),
            "entry {index} was proposed before all nodes knew its format"
        );
        self.applied = index;
        self.term = term;
        let newest = self.opening.map(|opening| opening.index);
        #[cfg(any(test, feature = "testing"))]
        let opening = opening.filter(|_| !pyql_base::runtime::Rule::Fence.is_off());
        let result = match command {
            None => Ok(Answer::default()),
            Some(command) if opening.is_some() && opening != newest => {
                Err(self.refuse_late(index, command))
            }
            Some(Command::Batch(batch)) => Ok(self.batch(index, batch)),
            Some(Command::Piece(piece)) => self.piece(index, piece),
            Some(Command::Abandon(of)) => {
                self.parts.remove(of);
                Ok(Answer::default())
            }
            Some(Command::Schema(entry)) => Ok(self.schema(index, entry)),
            Some(Command::Opened { node, boot }) => {
                self.open(Opening {
                    node: *node,
                    boot: *boot,
                    index,
                    term,
                });
                Ok(Answer::default())
            }
            Some(Command::Void {
                cluster,
                index: at,
                transaction,
            }) => self.void(*cluster, *at, *transaction),
            Some(Command::Floor(floor)) => {
                self.raise_floor(*floor);
                Ok(Answer::default())
            }
            Some(other) => self.directory(index, other),
        };
        self.recent.advance(index);
        result.unwrap_or_else(|error| Answer::refuse(&error))
    }

    /// The part of the state that other modules use.
    pub(super) fn state(&self) -> State {
        State {
            catalog: self.catalog.clone(),
            applied: self.applied,
            term: self.term,
            opening: self.opening,
            floor: self.floor,
        }
    }

    /// The transactions of an entry that have no effect: repeated, refused and
    /// voided ones.
    pub(super) fn skipped(&self, index: Index, command: Option<&Command>) -> Vec<TransactionId> {
        let mut skipped = self.skips.get(&index).cloned().unwrap_or_default();
        let cluster = match command {
            Some(Command::Batch(batch)) => batch.cluster,
            Some(Command::Schema(entry)) => entry.cluster,
            _ => return skipped,
        };
        let voids = self.catalog.cluster(cluster).map(|cluster| &cluster.voids);
        if let Some(voided) = voids.and_then(|voids| voids.get(&index)) {
            skipped.extend(voided);
        }
        if let (Some(Command::Batch(batch)), Some(cluster)) =
            (command, self.catalog.cluster(cluster))
            && cluster.voided_versions.contains(&batch.schema)
        {
            skipped.extend(batch.transactions.iter().map(|it| it.id));
        }
        skipped
    }

    /// Whether an entry is a schema change that was reverted.
    pub(super) fn is_voided_change(&self, index: Index, command: Option<&Command>) -> bool {
        let Some(Command::Schema(entry)) = command else {
            return false;
        };
        let cluster = self.catalog.cluster(entry.cluster);
        let voided = cluster.and_then(|cluster| cluster.voids.get(&index));
        voided.is_some_and(|voided| voided.contains(&entry.id))
    }

    fn open(&mut self, opening: Opening) {
        self.opening = Some(opening);
        // The transactions of these pieces ended with the previous sequencer.
        self.parts.clear();
        let catalog = Arc::make_mut(&mut self.catalog);
        if let Some(node) = catalog.nodes.get_mut(&opening.node) {
            node.boot = Some(opening.boot);
        }
    }

    /// Refuses a command of a sequencer after which another one has started.
    fn refuse_late(&mut self, index: Index, command: &Command) -> Error {
        let transactions = match command {
            Command::Batch(batch) => batch.transactions.iter().map(|it| it.id).collect(),
            Command::Schema(entry) => vec![entry.id],
            _ => Vec::new(),
        };
        if !transactions.is_empty() {
            self.skips.insert(index, transactions);
        }
        leader_has_changed()
    }

    fn batch(&mut self, index: Index, batch: &Batch) -> Answer {
        let ids: Vec<TransactionId> = batch.transactions.iter().map(|it| it.id).collect();
        let mut answer = self.check_ids(&ids);
        if let Err(error) = self.check_batch(batch, &ids) {
            self.skips.insert(index, ids);
            answer.refused = Answer::refuse(&error).refused;
            return answer;
        }
        let skipped = [&answer.repeated[..], &answer.forgotten].concat();
        if skipped.is_empty() {
            self.complete(index, batch.pieces.as_ref());
        }
        for id in ids.iter().filter(|id| !skipped.contains(id)) {
            self.recent.note(*id, index);
        }
        for (place, receipt) in &batch.receipts {
            if let Some(id) = ids.get(*place).filter(|id| !skipped.contains(id)) {
                self.receipts.note(batch.cluster, index, *id, receipt);
            }
        }
        if !skipped.is_empty() {
            self.skips.insert(index, skipped);
        }
        if let Some(cluster) = self.cluster_mut(batch.cluster) {
            cluster.counters.extend(batch.counters.iter().copied());
            store_agreed_chain(cluster, batch.settled);
            cluster.last_write = index;
        }
        answer
    }

    /// Registers a piece for the last entry of its transaction.
    fn piece(&mut self, index: Index, piece: &PieceEntry) -> Result<Answer> {
        self.cluster(piece.cluster)?;
        self.parts.entry(piece.of).or_default().push(index);
        Ok(Answer::default())
    }

    /// Keeps the pieces that an entry names for its deliverers; other pieces of
    /// the transaction are no longer needed.
    fn complete(&mut self, index: Index, pieced: Option<&PieceList>) {
        let Some(pieced) = pieced else { return };
        if let Some(first) = pieced.pieces.iter().map(|piece| piece.index).min() {
            self.completed.insert(index, first);
        }
        self.parts.remove(&pieced.of);
    }

    fn check_batch(&self, batch: &Batch, ids: &[TransactionId]) -> Result<()> {
        let cluster = self.cluster(batch.cluster)?;
        if cluster.schema.version != batch.schema {
            return Err(stale_schema());
        }
        let mut sorted = ids.to_vec();
        sorted.sort_unstable();
        if sorted.windows(2).any(|pair| pair[0] == pair[1]) {
            return Err(Error::internal("an entry contains a transaction twice"));
        }
        let Some(pieced) = &batch.pieces else {
            return Ok(());
        };
        let [id] = ids else {
            return Err(Error::internal(
                "an entry with pieces must have exactly one transaction",
            ));
        };
        // If the transaction is repeated, its pieces were completed before.
        match self.recent.status(*id) {
            Seen::New => self.check_pieces(pieced),
            _ => Ok(()),
        }
    }

    fn check_pieces(&self, pieced: &PieceList) -> Result<()> {
        let known = self.parts.get(&pieced.of).map_or(&[][..], |parts| parts);
        let is_known = |piece: &Piece| known.binary_search(&piece.index).is_ok();
        if pieced.pieces.iter().all(is_known) {
            return Ok(());
        }
        Err(leader_has_changed())
    }

    fn schema(&mut self, index: Index, entry: &SchemaEntry) -> Answer {
        let mut answer = self.check_ids(&[entry.id]);
        if !answer.repeated.is_empty() || !answer.forgotten.is_empty() {
            self.skips.insert(index, vec![entry.id]);
            return answer;
        }
        match self.next_schema(entry) {
            Err(error) => {
                self.skips.insert(index, vec![entry.id]);
                answer.refused = Answer::refuse(&error).refused;
            }
            Ok(schema) => {
                self.recent.note(entry.id, index);
                for (_, receipt) in &entry.receipts {
                    self.receipts.note(entry.cluster, index, entry.id, receipt);
                }
                self.complete(index, entry.pieces.as_ref());
                if let Some(cluster) = self.cluster_mut(entry.cluster) {
                    cluster.undo = Some(SchemaUndo {
                        index,
                        transaction: entry.id,
                        schema: cluster.schema.clone(),
                        counters: cluster.counters.clone(),
                    });
                    remove_dropped_counters(cluster, entry, &schema);
                    cluster.schema = Arc::new(schema);
                    cluster.counters.extend(entry.counters.iter().copied());
                    store_agreed_chain(cluster, entry.settled);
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
        if let Some(pieced) = &entry.pieces {
            self.check_pieces(pieced)?;
        }
        cluster.schema.apply(&entry.all_changes())
    }

    fn void(
        &mut self,
        cluster: ClusterId,
        at: Index,
        transaction: TransactionId,
    ) -> Result<Answer> {
        if at >= self.applied {
            return Err(Error::internal("only an earlier entry can be voided"));
        }
        self.cluster(cluster)?;
        self.receipts.void(cluster, transaction);
        let above = at > self.floor;
        let span = at..self.applied;
        if let (Some(cluster), true) = (self.cluster_mut(cluster), above) {
            let voided = cluster.voids.entry(at).or_default();
            if voided.contains(&transaction) {
                return Ok(Answer::default());
            }
            voided.push(transaction);
            store_void_span(&mut cluster.void_spans, span);
            revert_schema_change(cluster, at, transaction);
        }
        Ok(Answer::default())
    }

    /// Raises the floor as far as the pieces of transactions allow, and removes
    /// data that only entries below it need.
    fn raise_floor(&mut self, wanted: Index) {
        let mut floor = wanted.min(self.applied);
        let before = |index: Index| Index(index.0.saturating_sub(1));
        for first in self.parts.values().filter_map(|parts| parts.first()) {
            floor = floor.min(before(*first));
        }
        // Lowering the floor below the pieces of one transaction may put it
        // between the pieces of another. The loop ends because each step lowers
        // the floor, and at the old floor there is nothing to keep.
        while floor > self.floor {
            let behind = self.completed.range(Index(floor.0 + 1)..);
            match behind.map(|(_, first)| *first).min() {
                Some(first) if first <= floor => floor = before(first),
                _ => break,
            }
        }
        if floor <= self.floor {
            return;
        }
        assert!(floor <= self.applied, "only applied entries are removed");
        self.floor = floor;
        self.receipts
            .retain(|id| self.catalog.clusters.contains_key(id));
        let next = Index(floor.0 + 1);
        self.skips = self.skips.split_off(&next);
        self.completed = self.completed.split_off(&next);
        let stale: Vec<ClusterId> = self
            .catalog
            .clusters
            .values()
            .filter(|cluster| {
                let undo = cluster.undo.iter().map(|undo| &undo.index);
                undo.chain(cluster.voids.keys())
                    .any(|index| *index <= floor)
            })
            .map(|cluster| cluster.id)
            .collect();
        for id in stale {
            if let Some(cluster) = self.cluster_mut(id) {
                cluster.voids = cluster.voids.split_off(&next);
                cluster.undo.take_if(|undo| undo.index <= floor);
            }
        }
    }

    /// Finds the transactions that are already in the log or too old to tell.
    fn check_ids(&self, ids: &[TransactionId]) -> Answer {
        let which = |seen: Seen| {
            let those = ids
                .iter()
                .filter(move |id| self.recent.status(**id) == seen);
            those.copied().collect()
        };
        Answer {
            repeated: which(Seen::Before),
            forgotten: which(Seen::Forgotten),
            refused: None,
        }
    }

    fn cluster(&self, id: ClusterId) -> Result<&Arc<Cluster>> {
        self.catalog.cluster(id).ok_or_else(no_cluster)
    }

    /// A data cluster to be changed. If a reader still has the last snapshot,
    /// this copies the top level of the catalog and the fields of the data
    /// cluster, but never a schema.
    fn cluster_mut(&mut self, id: ClusterId) -> Option<&mut Cluster> {
        let catalog = Arc::make_mut(&mut self.catalog);
        catalog.clusters.get_mut(&id).map(Arc::make_mut)
    }
}

/// Removes the counters of the sequences that an entry drops. `next` is the schema after it.
fn remove_dropped_counters(cluster: &mut Cluster, entry: &SchemaEntry, next: &Schema) {
    let is_kept = |id: &ObjectId| next.sequences.contains_key(id);
    let Some(touched) = cluster.schema.touched_by(&entry.all_changes()) else {
        return cluster.counters.retain(|id, _| is_kept(id));
    };
    for id in touched.into_iter().map(ObjectId).filter(|id| !is_kept(id)) {
        cluster.counters.remove(&id);
    }
}

/// Stores a chain that replicas agreed on, if it is newer.
fn store_agreed_chain(cluster: &mut Cluster, settled: Option<Settled>) {
    if let Some(new) = settled
        && cluster.settled.is_none_or(|old| old.index < new.index)
    {
        cluster.settled = Some(new);
    }
}

/// Adds a span. If there are too many, the oldest two become one that covers both.
fn store_void_span(spans: &mut Vec<Range<Index>>, span: Range<Index>) {
    spans.push(span);
    if spans.len() > VOID_SPANS_MAX {
        let oldest = spans.remove(0);
        spans[0].start = spans[0].start.min(oldest.start);
    }
}

/// Reverts a schema change. The schema gets a new version number, so that plans
/// for the reverted version cannot be mistaken for plans for this one.
fn revert_schema_change(cluster: &mut Cluster, at: Index, transaction: TransactionId) {
    let is_it = |undo: &mut SchemaUndo| undo.index == at && undo.transaction == transaction;
    let Some(undo) = cluster.undo.take_if(is_it) else {
        return;
    };
    let voided = cluster.schema.version;
    let mut schema = Schema::clone(&undo.schema);
    schema.version = SchemaVersion(voided.0 + 1);
    // Sequences keep their positions, so that no value is returned twice.
    let moved = std::mem::replace(&mut cluster.counters, undo.counters);
    let known = moved
        .iter()
        .filter(|(id, _)| schema.sequences.contains_key(id))
        .map(|(id, counter)| (*id, *counter));
    cluster.counters.extend(known);
    cluster.schema = Arc::new(schema);
    cluster.voided_versions.push(voided);
    let surplus = cluster
        .voided_versions
        .len()
        .saturating_sub(VOIDED_VERSIONS_MAX);
    cluster.voided_versions.drain(..surplus);
}

fn no_cluster() -> Error {
    Error::new(
        SqlState::INVALID_CATALOG_NAME,
        "the database does not exist",
    )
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
