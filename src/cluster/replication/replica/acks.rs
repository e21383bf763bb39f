//! Acknowledges a write once every in-sync replica has applied it with the same outcome.

use std::collections::HashMap;

use parking_lot::Mutex;
use pyql_base::runtime::Instant;
use pyql_catalog::Settled;
use pyql_endpoint::SharedIndex;
use pyql_types::id::{Index, ReplicaId, TableId, TransactionId};
use pyql_types::write::Outcome;
use tokio::sync::{oneshot, watch};

use super::results::{Reporter, ResultComparison};

/// The time that a write in the log waits while the last in-sync replica fails.
/// Then its client gets error 08007.
pub(super) const STALLED_ANSWER_MAX: std::time::Duration = std::time::Duration::from_secs(10);

/// A client's request that waits for the outcome of a transaction, and since
/// when.
struct OutcomeWaiter {
    since: Instant,
    answer: oneshot::Sender<Decided>,
    /// The tables that the transaction writes, if it is [proposed again](crate::retry) after a lock.
    tables_to_retry: Option<Vec<TableId>>,
}

/// The index of the entry that contains a transaction, and the transaction's
/// outcome.
pub type Decided = (Index, Outcome);

/// The writes that wait for the replicas, and how far the replicas agree.
pub struct Acknowledgements {
    /// Locked before the other fields.
    results: Mutex<ResultComparison>,
    waiters: Mutex<HashMap<TransactionId, OutcomeWaiter>>,
    stable: SharedIndex,
    settled: Mutex<Option<Settled>>,
}

impl Acknowledgements {
    pub(super) fn new() -> Acknowledgements {
        Acknowledgements {
            results: Mutex::default(),
            waiters: Mutex::default(),
            stable: SharedIndex::new(Index(0)),
            settled: Mutex::default(),
        }
    }

    pub(super) fn stable(&self) -> Index {
        self.stable.get()
    }

    pub(super) fn stable_watch(&self) -> watch::Receiver<Index> {
        self.stable.subscribe()
    }

    /// Raises the stable index and answers the writes on which all `reporters` agree, up to `hold`.
    /// Returns the replicas that disagree. `publish` tells the replicas a new stable index.
    pub(super) fn decide(
        &self,
        reporters: &[Reporter],
        hold: Option<Index>,
        publish: impl FnOnce(Index),
    ) -> Vec<ReplicaId> {
        // The lock is held until the answers are sent, so that they are sent in
        // log order.
        let mut results = self.results.lock();
        let decision = results.decide(reporters, hold);
        if let Some((index, checksum)) = decision.checksum {
            *self.settled.lock() = Some(Settled { index, checksum });
        }

        // While replicas disagree, reads must not see the disputed entry. The stable index moves on
        // once the minority is out of sync.
        if decision.divergent.is_empty() {
            let reached = reporters
                .iter()
                .map(|reporter| reporter.applied)
                .chain(hold)
                .min();
            // A replica that rejoins or restarts can be behind the stable index, which must never
            // go back.
            let moved = self
                .stable
                .update(|stable| reached.map_or(stable, |reached| reached.max(stable)));
            if moved {
                // This must happen before the writes are answered, because
                // their clients may read at once.
                publish(self.stable());
            }
            debug_assert!(
                decision
                    .settled
                    .iter()
                    .all(|(index, _)| *index <= self.stable()),
                "a write is answered before it is stable"
            );
        }

        if !decision.settled.is_empty() {
            let mut waiters = self.waiters.lock();
            for (index, outcomes) in decision.settled {
                // Nobody waits for the entries of an earlier leader, or for outcomes that are
                // reported again.
                for outcome in outcomes {
                    if let Some(waiter) = waiters.remove(&outcome.id) {
                        let _ = waiter.answer.send((index, outcome));
                    }
                }
            }
        }
        decision.divergent
    }

    /// The index and running checksum on which the in-sync replicas last agreed. The
    /// next log entry contains them.
    pub fn settled(&self) -> Option<Settled> {
        *self.settled.lock()
    }

    /// Registers a request for the outcome of a transaction. Must be called
    /// before the transaction is proposed.
    pub fn register(&self, id: TransactionId, since: Instant) -> oneshot::Receiver<Decided> {
        let (answer, receiver) = oneshot::channel();
        let waiter = OutcomeWaiter {
            since,
            answer,
            tables_to_retry: None,
        };
        let earlier = self.waiters.lock().insert(id, waiter);
        debug_assert!(earlier.is_none(), "transaction {id:?} is submitted twice");
        receiver
    }

    /// Records that a registered transaction is proposed again if a lock on these tables stops it.
    pub(crate) fn allow_retry(&self, id: TransactionId, tables: Vec<TableId>) {
        if let Some(waiter) = self.waiters.lock().get_mut(&id) {
            waiter.tables_to_retry = Some(tables);
        }
    }

    /// The tables of [`Self::allow_retry`], until the transaction is answered.
    pub(crate) fn tables_to_retry(&self, id: TransactionId) -> Option<Vec<TableId>> {
        self.waiters.lock().get(&id)?.tables_to_retry.clone()
    }

    /// How long the oldest request has waited.
    pub(super) fn longest_wait(&self, now: Instant) -> std::time::Duration {
        let waiters = self.waiters.lock();
        let waits = waiters.values().map(|waiter| now.since(waiter.since));
        waits.max().unwrap_or_default()
    }

    /// Removes the request for a transaction that did not enter the log.
    pub fn forget(&self, id: TransactionId) {
        self.waiters.lock().remove(&id);
    }

    /// Sends the outcome of a transaction to the request that waits for it.
    pub fn answer(&self, index: Index, outcome: Outcome) {
        if let Some(waiter) = self.waiters.lock().remove(&outcome.id) {
            let _ = waiter.answer.send((index, outcome));
        }
    }

    /// Ends requests that have waited too long while the last in-sync replica
    /// fails. Their clients are told that the outcome is unknown, because the
    /// transactions are in the log. Writes that were not in the log were
    /// refused at once.
    pub(crate) fn give_up_waiting(&self, now: Instant) {
        let mut waiters = self.waiters.lock();
        waiters.retain(|_, waiter| now.since(waiter.since) < STALLED_ANSWER_MAX);
    }

    /// Ends all waiting requests, because the data cluster was dropped.
    pub fn abandon(&self) {
        self.waiters.lock().clear();
    }

    pub(crate) fn with_results<T>(&self, act: impl FnOnce(&mut ResultComparison) -> T) -> T {
        act(&mut self.results.lock())
    }
}
