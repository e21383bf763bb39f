//! Skips transactions that no replica can apply, so that they do not stop all later
//! ones, and transactions that the [source refuses](super::source_first). Their clients get an error.
//!
//! Only the replicas in sync are asked. Any other may have applied the transaction, even
//! without the leader's knowledge. Its applied index then lies between the skipped entry
//! and the skip command. No leader delivers to it from there or puts it back in sync: it is copied.
//! The exception is a position to which the leader itself has brought it after the skip.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use pyql_base::error::{Error, SqlState};
use pyql_endpoint::{Apply, DeliveryContent};
use pyql_raft::command::Command;
use pyql_types::id::{Index, TransactionId};
use pyql_types::write::{Failure, Outcome};

use super::deliver::Sender;
use super::source_first::Veto;
use super::{ReplicaHandle, Replicas};

/// The number of times that the last replica refuses an entry before the entry is skipped.
const REFUSALS_MAX: u32 = 4;

/// The interval at which a replica that failed to apply a transaction checks the state of the
/// others.
const POLL_PERIOD: Duration = Duration::from_millis(50);

const IN_DOUBT: &str = "The source refuses a write that may have been acknowledged before a restart or failover. \
    Remove the cause in the source, or CALL pyql.reimport() to give the write up.";

/// Decides whether a transaction that fails on one replica is skipped on all.
#[derive(Clone, Copy)]
pub(super) struct Skipper<'a> {
    pub(super) sender: &'a Sender,
    pub(super) replicas: &'a Arc<Replicas>,
    pub(super) handle: &'a Arc<ReplicaHandle>,
}

impl Skipper<'_> {
    /// Skips a transaction, unless a replica has come back in sync that has not failed at it.
    /// Returns `false` if the log refuses.
    pub(super) async fn skip_if_failed_everywhere(
        self,
        index: Index,
        id: TransactionId,
        failure: Failure,
    ) -> bool {
        // Check again under the lock: a replica that has just come back in sync may be able to
        // apply the transaction.
        let _deciding = self.replicas.deciding.lock().await;
        self.failure_scope(index, id) != FailureScope::Everywhere
            || self.skip(index, id, failure).await
    }

    /// Makes a transaction that the source refuses fail on all replicas. Returns `false` if it is
    /// too late for that. Otherwise the next delivery leaves it out, or is refused again.
    pub(super) async fn skip_refused(
        self,
        index: Index,
        id: TransactionId,
        failure: Failure,
    ) -> bool {
        let replicas = self.replicas;
        // A source that was restored can refuse what it has accepted under an earlier leader.
        let is_locked = failure.sql_state() == SqlState::LOCK_NOT_AVAILABLE;
        if self.is_acknowledged(index, is_locked) {
            return false;
        }
        if self.is_up_to_owner(index) {
            replicas.health.set_way_out(IN_DOUBT.to_owned());
            return false;
        }
        let deciding = replicas.deciding.lock().await;
        // This comes before the check, since another task may take the source out at any time.
        *replicas.source_progress.refused.lock() = Some(index);
        let veto = self.sender.source_first().veto(index);
        let result = Err(failure);
        let is_skipped =
            veto == Veto::Possible && self.log_skip(index, Outcome { id, result }).await;
        // If the leadership has ended, the next leader may still commit the command.
        if replicas.log.check_leading().is_ok() {
            *replicas.source_progress.refused.lock() = None;
        }
        drop(deciding);
        if !is_skipped {
            replicas.runtime.sleep(POLL_PERIOD).await;
        } else if Some(index) <= replicas.leases().fencing_index() {
            tracing::warn!(database = replicas.log.database(), %index, transaction = %id, "the source refuses a transaction of an earlier leader, so it is skipped");
        }
        veto != Veto::TooLate
    }

    /// Like [`Self::skip_refused`], for a transaction that a lock keeps from the source or from the last
    /// replica.
    pub(super) async fn skip_locked(
        self,
        index: Index,
        id: TransactionId,
        failure: Failure,
    ) -> bool {
        let order = self.sender.source_first();
        if order.is_first() {
            return self.skip_refused(index, id, failure).await;
        }
        // No replica comes back in sync under this lock.
        let _deciding = self.replicas.deciding.lock().await;
        let result = Err(failure);
        self.sender.is_in_sync()
            && !order.has_others()
            && !self.is_acknowledged(index, true)
            && self.log_skip(index, Outcome { id, result }).await
    }

    /// Whether an earlier leader may have acknowledged an entry which the source has lost since. Only
    /// a reopened source can have lost it, and another replica would show that.
    fn is_up_to_owner(self, index: Index) -> bool {
        let replicas = self.replicas;
        let order = self.sender.source_first();
        self.is_acknowledged(index, true)
            && !order.has_others()
            && order.source().is_some_and(|(_, since)| since > index)
            && !replicas.health.may_refuse_inherited.load(Ordering::Relaxed)
    }

    /// The error for a transaction that no replica can apply. `is_locked` says that another program's
    /// lock caused the failure.
    pub(super) fn inapplicable(self, is_locked: bool, message: &str) -> Failure {
        let state = if is_locked {
            SqlState::LOCK_NOT_AVAILABLE
        } else if self.handle.has_damaged_page() {
            SqlState::DATA_CORRUPTED
        } else {
            SqlState::IO_ERROR
        };
        let message = format!("no replica can apply the transaction: {message}");
        Error::new(state, message).into()
    }

    /// Skips a transaction that fails everywhere. Returns `false` if the log refuses.
    async fn skip(self, index: Index, id: TransactionId, failure: Failure) -> bool {
        tracing::error!(database = self.replicas.log.database(), %index, transaction = %id, reason = failure.message, "no replica can apply a transaction, so it is skipped");
        let result = Err(failure);
        self.log_skip(index, Outcome { id, result }).await
    }

    /// Logs a [`Command::Skip`], and answers the client. Returns `false` if the log refuses.
    async fn log_skip(self, index: Index, outcome: Outcome) -> bool {
        let replicas = self.replicas;
        let cluster = replicas.cluster;
        let transaction = outcome.id;
        let skipped = replicas
            .log
            .propose(Command::Skip {
                cluster,
                index,
                transaction,
            })
            .await;
        let skipped = skipped.is_ok_and(|committed| committed.answer.refused.is_none());
        // No replica will report an outcome for this transaction.
        if skipped {
            replicas.acks.answer(index, outcome);
        }
        skipped
    }

    /// Skips a delivery that the last replica keeps refusing because its tables were
    /// changed. There is nothing from which to repair these.
    pub(super) async fn skip_if_refused_again(self, request: &Apply, message: &str) {
        let applied = self.handle.applied();
        let refusals = self.handle.update(|status| {
            let (at, count) = status.refusals;
            status.refusals = (applied, if at == applied { count + 1 } else { 1 });
            status.refusals.1
        });
        let mut indexes = request.entries.iter().map(|entry| entry.index);
        let is_new = indexes.all(|index| index > applied && !self.is_acknowledged(index, true));
        let _deciding = self.replicas.deciding.lock().await;
        // An entry that may have been acknowledged is never skipped. If another replica is in sync,
        // this replica is repaired from it instead.
        if refusals < REFUSALS_MAX || !is_new || self.sender.positions().has_other_in_sync() {
            return;
        }
        // Later ones first, since they may depend on earlier ones.
        for entry in request.entries.iter().rev() {
            let ids = match &entry.content {
                DeliveryContent::Batch(batch) | DeliveryContent::Chunked(batch, _) => batch
                    .transactions
                    .iter()
                    .map(|transaction| transaction.id)
                    .collect(),
                DeliveryContent::Schema(change) | DeliveryContent::ChunkedSchema(change, _) => {
                    vec![change.id]
                }
            };
            for id in ids.into_iter().filter(|id| !entry.skip.contains(id)) {
                self.skip(entry.index, id, self.inapplicable(false, message))
                    .await;
            }
        }
    }

    /// Whether an entry that a restored database receives again was acknowledged to clients. For
    /// the last entries of an earlier leader that is unknown, and `in_doubt` counts them too.
    pub(super) fn is_acknowledged(self, index: Index, in_doubt: bool) -> bool {
        let definition = self.replicas.definition();
        #[cfg(debug_assertions)]
        let definition = if pyql_base::runtime::Rule::SettledEntries.is_off() {
            None
        } else {
            definition
        };
        let settled = definition
            .as_ref()
            .and_then(|definition| definition.settled);
        // A power loss may have taken the entry from replicas that were all reopened since. If
        // there is a source, its owner decides instead.
        let may_be_lost = definition.is_some_and(|definition| {
            let mut in_sync = definition.in_sync();
            in_sync.all(|replica| {
                replica.since > index && !definition.schema.is_source(replica.endpoint)
            })
        });
        index <= self.replicas.stable()
            || settled.is_some_and(|settled| index <= settled.index)
            || (in_doubt || may_be_lost) && Some(index) <= self.replicas.leases().fencing_index()
    }

    /// Records that a transaction keeps failing on a replica, and waits until the others have
    /// tried it, failed or left. A retry in the meantime could succeed while the transaction is
    /// being skipped.
    pub(super) async fn await_failure_scope(self, index: Index, id: TransactionId) -> FailureScope {
        self.handle
            .update(|status| status.poisoned = Some((index, id)));
        let first = self.failure_scope(index, id);
        while first == FailureScope::Unknown
            && !self.is_skipped(index, id)
            && !self.replicas.stopped().is_cancelled()
        {
            self.replicas.runtime.sleep(POLL_PERIOD).await;
            match self.failure_scope(index, id) {
                // The replica still has every acknowledged write, and can answer reads while it
                // waits.
                FailureScope::Unknown => self.sender.renew_lease().await,
                FailureScope::Everywhere => return FailureScope::Everywhere,
                FailureScope::Here => break,
            }
        }
        first
    }

    pub(super) fn is_skipped(self, index: Index, id: TransactionId) -> bool {
        self.replicas.definition().is_some_and(|definition| {
            definition
                .skips
                .get(&index)
                .is_some_and(|ids| ids.contains(&id))
        })
    }

    fn failure_scope(self, index: Index, id: TransactionId) -> FailureScope {
        // Another sender has logged the skip, so the next delivery leaves the transaction out.
        if self.is_skipped(index, id) {
            return FailureScope::Unknown;
        }
        // The others get the transaction only when the source has left.
        if self.sender.source_first().holds_others() {
            return FailureScope::Here;
        }
        let definition = self.replicas.definition();
        let in_sync = definition.iter().flat_map(|cluster| cluster.in_sync());
        let others: Vec<_> = in_sync
            .filter_map(|replica| self.replicas.handle(replica.id))
            .collect();
        // Replicas that fail at different transactions must not wait for each other.
        let fails_later = |other: &ReplicaHandle| {
            other.status().poisoned.is_some_and(|poisoned| {
                poisoned > (index, id) && !self.is_skipped(poisoned.0, poisoned.1)
            })
        };
        if others
            .iter()
            .any(|other| other.applied() >= index || fails_later(other))
        {
            return FailureScope::Here;
        }
        let everywhere = others
            .iter()
            .all(|other| other.status().poisoned == Some((index, id)));
        if everywhere {
            FailureScope::Everywhere
        } else {
            FailureScope::Unknown
        }
    }
}

/// On which replicas a transaction cannot be applied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FailureScope {
    Everywhere,
    /// Only this replica fails: another has applied the transaction, or fails at a later one.
    Here,
    /// Not decided yet, so the replica should try again.
    Unknown,
}
