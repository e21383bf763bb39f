//! Applies entries speculatively on replicas before they are committed.
//!
//! While the log writes an entry to disk and sends it to other nodes, replicas already execute it
//! in a transaction that they keep open. Once the entry is committed, the delivery only has to
//! commit this transaction; if it is not, the transaction is rolled back. A write then takes as
//! long as the slower of log and replicas, not as long as both together.
//!
//! One entry at a time is speculatively applied, because it is the one that will be delivered
//! next.
//!
//! Only simple batches are speculatively applied: no schema changes, no changes to the state of a
//! replica, and no transactions in chunks.

use pyql_catalog::ReplicaState;
use pyql_endpoint::delivery::{DELIVERY_BYTES_MAX, delivery};
use pyql_endpoint::{Apply, Delivery, DeliveryContent, QueryMode, ReplicaPosition};
use tokio::sync::watch;

use super::deliver::Sender;

impl Sender {
    /// Asks the replica to speculatively apply the next entry as soon as there is one.
    /// Never returns: the caller stops it when the entry is committed.
    pub(super) async fn speculate_on_next(&self, appended: &mut watch::Receiver<u64>) {
        if self.handle.endpoint.queries() == QueryMode::OnItsNode {
            // Announcing an entry to another node would take a call.
            return std::future::pending().await;
        }
        loop {
            let last = *appended.borrow_and_update();
            if last > self.replicas.log.applied().borrow().0
                && let Some(request) = self.next_uncommitted()
            {
                self.handle.endpoint.speculate(request);
                return std::future::pending().await;
            }
            if appended.changed().await.is_err() {
                return std::future::pending().await;
            }
        }
    }

    /// Announces the entry that the [source](super::source_first) is applying to an external replica.
    pub(super) async fn speculate_on_held(&self, position: &ReplicaPosition) {
        if self.handle.endpoint.agent().is_none() {
            return;
        }
        let logged = *self.replicas.log.applied().borrow();
        let held = self
            .deliveries()
            .entries_after(position.applied, logged)
            .await;
        let next = held
            .ok()
            .and_then(|(entries, _)| entries.into_iter().next());
        if let Some(request) = next.and_then(|entry| self.announcement(position, entry)) {
            self.handle.endpoint.speculate(request);
        }
    }

    /// The delivery that will probably come next, for a replica that has
    /// applied everything before it.
    fn next_uncommitted(&self) -> Option<Apply> {
        let replicas = &self.replicas;
        let definition = replicas.definition()?;
        let replica = definition.replicas.get(&self.handle.id)?;
        let position = self.handle.status().position?;
        let is_ready = replica.state == ReplicaState::InSync
            && replica.incarnation == Some(position.incarnation)
            && definition.last_write <= position.applied;
        // On top of missing writes, the entry would give other results than its real delivery.
        if !is_ready {
            return None;
        }
        // A mirror has time while the source commits, and would now compete with it and the log.
        if replica.location.is_remote() && self.source_first().limit().is_some() {
            return None;
        }
        let ahead = replicas.log.unapplied_entries(DELIVERY_BYTES_MAX);
        let next = ahead.into_iter().next()?;
        self.announcement(&position, delivery(&replicas.log, replicas.cluster, next)?)
    }

    fn announcement(&self, position: &ReplicaPosition, entry: Delivery) -> Option<Apply> {
        let replicas = &self.replicas;
        if !matches!(entry.content, DeliveryContent::Batch(_)) {
            return None;
        }
        Some(Apply {
            cluster: replicas.cluster,
            term: replicas.log.own_term(),
            incarnation: position.incarnation,
            after: position.applied,
            upto: entry.index,
            entries: vec![entry],
            grant: None,
            stable: replicas.stable(),
            attempt: None,
            committed: None,
            decides: false,
            may_overlap: false,
        })
    }
}
