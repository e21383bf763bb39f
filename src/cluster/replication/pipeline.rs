//! The entries that the sequencer has proposed, and whose commit it has not seen yet.
//!
//! Only plain batches overlap. Schema changes and transactions in chunks drain the pipeline, and so
//! does every entry that a source may refuse.

use std::collections::VecDeque;
use std::sync::Arc;

use pyql_base::error::{Error, Result, SqlState};
use pyql_base::invariant;
use pyql_base::runtime::Instant;
use pyql_raft::command::{Batch, Command};
use pyql_raft::{PendingProposal, Proposed};
use pyql_transaction::error::StatementError;
use pyql_transaction::read_set::ReadSet;
use pyql_transaction::recent_writes::RecentWrites;
use pyql_transaction::sequence::SequenceAllocator;
use pyql_types::id::{Index, TransactionId};
use pyql_types::write::Write;
use tokio::sync::oneshot;

use crate::replica::Replicas;
use crate::sequencer::outcome_unknown;

/// The maximum number of entries in flight. Each has at most
/// [`ENTRY_BYTES_MAX`](pyql_transaction::chunks::ENTRY_BYTES_MAX), so they fit in one delivery.
const IN_FLIGHT_MAX: usize = 3;

/// Receives the reason if a transaction is not logged.
pub(super) type Refusal = oneshot::Sender<StatementError>;

pub(super) struct Pipeline {
    replicas: Arc<Replicas>,
    allocator: Arc<SequenceAllocator>,
    in_flight: VecDeque<ProposedBatch>,
    /// The writes of the committed entries.
    pub(super) recent: RecentWrites,
    /// The last committed entry.
    pub(super) last_entry: Index,
}

struct ProposedBatch {
    batch: Arc<Batch>,
    /// One for each transaction.
    refusals: Vec<Refusal>,
    began: Instant,
    committed: PendingProposal,
}

impl Pipeline {
    pub(super) fn new(
        replicas: Arc<Replicas>,
        allocator: Arc<SequenceAllocator>,
        recent: RecentWrites,
    ) -> Pipeline {
        Pipeline {
            replicas,
            allocator,
            in_flight: VecDeque::new(),
            recent,
            last_entry: Index(0),
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.in_flight.is_empty()
    }

    /// Whether another entry would neither have to wait, nor run too far ahead of the replicas.
    pub(super) fn has_room(&self) -> bool {
        let unapplied = self.last_entry.0.saturating_sub(self.replicas.stable().0);
        self.in_flight.len() < IN_FLIGHT_MAX && unapplied <= IN_FLIGHT_MAX as u64
    }

    /// Like [`RecentWrites::conflict`], but includes the entries in flight, which commit first.
    pub(super) fn conflict<'a>(
        &'a self,
        reads: &ReadSet,
        snapshot: Index,
        admitted: impl Iterator<Item = &'a Write>,
    ) -> bool {
        #[cfg(debug_assertions)]
        if pyql_base::runtime::Rule::InFlightWrites.is_off() {
            return self.recent.conflict(reads, snapshot, admitted);
        }
        let in_flight = self
            .in_flight
            .iter()
            .flat_map(|entry| &entry.batch.transactions);
        let earlier = in_flight
            .flat_map(|transaction| &transaction.writes)
            .chain(admitted);
        self.recent.conflict(reads, snapshot, earlier)
    }

    /// Proposes a batch with the changed sequence values. It may still be in flight afterwards.
    pub(super) async fn push(&mut self, mut batch: Batch, refusals: Vec<Refusal>) {
        if self.in_flight.len() == IN_FLIGHT_MAX {
            self.settle_oldest().await;
        }

        // An entry in flight may still be refused, and these rows may use its values.
        for earlier in &self.in_flight {
            self.allocator.put_back(&earlier.batch.sequence_values);
        }
        batch.sequence_values = self.allocator.take_moved();

        // A source may refuse the entry after it is logged, so no other entry may be in flight with
        // it.
        let batch = Arc::new(batch);
        let log = &self.replicas.log;
        let has_source = log.with_cluster(|cluster| cluster.schema.source.is_some()) == Some(true);
        let began = self.replicas.runtime.now();
        let submitted = log.submit(Command::Batch(batch.clone())).await;
        match submitted {
            Ok(committed) => self.in_flight.push_back(ProposedBatch {
                batch,
                refusals,
                began,
                committed,
            }),
            Err(error) => self.refuse(&batch, refusals, &error),
        }
        if has_source {
            self.prevent_overlap().await;
        }
    }

    /// Waits until the oldest entry in flight is committed or has failed. Safe to cancel.
    pub(super) async fn settle_oldest(&mut self) {
        let Some(oldest) = self.in_flight.front_mut() else {
            return;
        };
        let result = (&mut oldest.committed).await;
        let oldest = self.in_flight.pop_front().expect("it was just awaited");
        match result.and_then(|committed| self.accept(committed, oldest.began)) {
            Ok(Proposed { index, answer, .. }) => {
                for (transaction, refusal) in oldest.batch.transactions.iter().zip(oldest.refusals)
                {
                    // The replicas never see this transaction, so no outcome will answer its client.
                    if answer.forgotten.contains(&transaction.id) {
                        let _ = refusal.send(too_old().into());
                    }
                }
                self.recent.add(index, oldest.batch);
            }
            Err(error) => self.refuse(&oldest.batch, oldest.refusals, &error),
        }
    }

    pub(super) async fn drain(&mut self) {
        while !self.is_empty() {
            self.settle_oldest().await;
        }
    }

    /// Drains the pipeline for an entry that must be alone in it.
    pub(super) async fn prevent_overlap(&mut self) {
        #[cfg(debug_assertions)]
        if pyql_base::runtime::Rule::DrainedPipeline.is_off() {
            return;
        }
        self.drain().await;
    }

    /// Logs the entry of one transaction, and waits for its commit. The pipeline must be drained.
    pub(super) async fn propose_alone(
        &mut self,
        id: TransactionId,
        command: Command,
    ) -> Result<Index> {
        invariant!(
            self.is_empty(),
            "an entry that must be alone overlaps another"
        )?;
        let began = self.replicas.runtime.now();
        let proposed = self.replicas.log.propose(command).await?;
        let proposed = self.accept(proposed, began)?;
        if proposed.answer.forgotten.contains(&id) {
            return Err(too_old());
        }
        Ok(proposed.index)
    }

    fn accept(&mut self, proposed: Proposed, began: Instant) -> Result<Proposed> {
        let Replicas { log, cluster, .. } = &*self.replicas;
        let took = self.replicas.runtime.now().since(began);
        self.replicas.metrics.log.record(took);
        if let Some((state, message)) = proposed.answer.refused {
            return Err(Error::new(SqlState(state), message));
        }
        let last = self.last_entry;
        let index = proposed.index;
        if let Err(violation) =
            invariant!(last < index, "entry {index} is logged after entry {last}")
        {
            let reason = violation.to_string();
            log.node.fail_member(*cluster, log.member().number, &reason);
            return Err(Error::new(SqlState::OUTCOME_UNKNOWN, reason));
        }
        self.last_entry = index;
        Ok(proposed)
    }

    fn refuse(&self, batch: &Batch, refusals: Vec<Refusal>, error: &Error) {
        // The next entry must carry these values, or a later leader could hand them out again.
        self.allocator.put_back(&batch.sequence_values);
        for refusal in refusals {
            let _ = refusal.send(error.clone().into());
        }
    }
}

/// The error for a transaction id that is so old that the log could not detect a repetition.
fn too_old() -> Error {
    outcome_unknown().detail("The log no longer remembers transactions of that age.")
}
