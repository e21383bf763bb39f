//! The receipts of recent transactions. Applying an entry never depends on them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use pyql_types::id::{Boot, ClusterId, Index, NodeId, TransactionId};
use pyql_types::receipt::{Receipt, Relayed};
use serde::{Deserialize, Serialize};

use super::signals::Signals;

/// The number of relayed sessions whose last receipt is kept.
const SESSIONS_MAX: usize = 16_384;

/// The number of clients' request ids that are kept for each data cluster.
const REQUESTS_MAX: usize = 65_536;

/// Fewer are kept if their results have more bytes than this.
const BYTES_MAX: usize = 16 << 20;

/// The memory for the request ids of all data clusters together, and that which one takes
/// besides its result. Beyond it, the data cluster that keeps the most forgets its oldest.
const ALL_REQUESTS_BYTES_MAX: usize = 48 << 20;
const REQUEST_BYTES: usize = 256;

/// The same for notifications.
const ALL_NOTIFICATIONS_BYTES_MAX: usize = 8 << 20;

/// Stands for the transaction of an entry that changes the catalog. No node has the id 0.
const NO_TRANSACTION: TransactionId = TransactionId {
    node: NodeId(0),
    boot: Boot(0),
    number: 0,
};

/// A receipt with the place of its transaction in the log.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct LoggedReceipt {
    pub index: Index,
    pub transaction: TransactionId,
    pub receipt: Arc<Receipt>,
}

impl LoggedReceipt {
    /// Whether its entry has changed users or data clusters, and no rows.
    pub fn is_of_catalog(&self) -> bool {
        self.transaction == NO_TRANSACTION
    }
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Receipts {
    sessions: Newest<u64>,
    clients: BTreeMap<ClusterId, Newest<u128>>,
    signals: BTreeMap<ClusterId, Signals>,
}

/// The newest receipts by their keys.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
struct Newest<K: Ord> {
    by_key: BTreeMap<K, LoggedReceipt>,
    by_age: BTreeSet<(Index, K)>,
    bytes: usize,
    /// Receipts up to this entry may be missing.
    forgotten: Index,
}

impl Receipts {
    pub(crate) fn of_client(&self, cluster: ClusterId, request: u128) -> Option<LoggedReceipt> {
        self.clients.get(&cluster)?.by_key.get(&request).cloned()
    }

    /// The last receipt of a session; `None` if it is unknown whether it has one after `since`.
    pub(crate) fn of_session(&self, session: u64, since: Index) -> Option<Option<LoggedReceipt>> {
        let found = self.sessions.by_key.get(&session).cloned();
        (found.is_some() || since >= self.sessions.forgotten).then_some(found)
    }

    pub(crate) fn with_signals<T>(
        &self,
        cluster: ClusterId,
        read: impl FnOnce(&Signals) -> T,
    ) -> T {
        read(self.signals.get(&cluster).unwrap_or(&Signals::default()))
    }

    pub(super) fn note(
        &mut self,
        cluster: ClusterId,
        index: Index,
        transaction: TransactionId,
        receipt: &Arc<Receipt>,
    ) {
        let logged = || LoggedReceipt {
            index,
            transaction,
            receipt: receipt.clone(),
        };
        if receipt.signal.is_some() || receipt.phase.is_some() {
            let signals = self.signals.entry(cluster).or_default();
            if let Some(signal) = &receipt.signal {
                signals.note(index, transaction, signal);
            }
            if let Some(phase) = &receipt.phase {
                signals.prepared.note(index, transaction, phase);
            }
            while let Some(largest) = largest_beyond(
                &mut self.signals,
                Signals::bytes,
                ALL_NOTIFICATIONS_BYTES_MAX,
            ) && largest.forget_oldest()
            {}
        }
        if let Some(relayed) = receipt.relayed {
            self.sessions
                .insert(relayed.session, logged(), SESSIONS_MAX);
        }
        if let Some(request) = receipt.client {
            self.clients
                .entry(cluster)
                .or_default()
                .insert(request, logged(), REQUESTS_MAX);
            let bytes = |kept: &Newest<u128>| kept.bytes + kept.by_key.len() * REQUEST_BYTES;
            while let Some(largest) =
                largest_beyond(&mut self.clients, bytes, ALL_REQUESTS_BYTES_MAX)
                && largest.forget_oldest()
            {}
        }
    }

    pub(crate) fn note_catalog_change(&mut self, index: Index, request: Relayed) {
        let logged = LoggedReceipt {
            index,
            transaction: NO_TRANSACTION,
            receipt: Arc::new(Receipt {
                relayed: Some(request),
                ..Receipt::default()
            }),
        };
        self.sessions.insert(request.session, logged, SESSIONS_MAX);
    }

    /// Frees the request id of a transaction that has no effect.
    pub(super) fn void(&mut self, cluster: ClusterId, transaction: TransactionId) {
        if let Some(signals) = self.signals.get_mut(&cluster) {
            signals.void(transaction);
        }
        if let Some(clients) = self.clients.get_mut(&cluster)
            && let Some((key, _)) = clients
                .by_key
                .iter()
                .find(|(_, it)| it.transaction == transaction)
        {
            clients.remove(*key);
        }
    }

    pub(super) fn retain(&mut self, exists: impl Fn(&ClusterId) -> bool) {
        self.signals.retain(|cluster, _| exists(cluster));
        self.clients.retain(|cluster, _| exists(cluster));
    }
}

/// What the data cluster with the most bytes keeps, if all together have more than `limit`.
fn largest_beyond<T>(
    all: &mut BTreeMap<ClusterId, T>,
    bytes: impl Fn(&T) -> usize,
    limit: usize,
) -> Option<&mut T> {
    if all.values().map(&bytes).sum::<usize>() <= limit {
        return None;
    }
    all.values_mut().max_by_key(|kept| bytes(kept))
}

impl<K: Ord + Copy> Newest<K> {
    fn insert(&mut self, key: K, logged: LoggedReceipt, count_max: usize) {
        let index = logged.index;
        self.bytes += logged.receipt.bytes();
        if let Some(earlier) = self.by_key.insert(key, logged) {
            self.uncount(key, &earlier);
        }
        self.by_age.insert((index, key));
        while (self.by_key.len() > count_max || self.bytes > BYTES_MAX) && self.forget_oldest() {}
    }

    /// Returns whether there was a receipt to forget.
    fn forget_oldest(&mut self) -> bool {
        let Some((index, oldest)) = self.by_age.pop_first() else {
            return false;
        };
        self.forgotten = index;
        self.remove(oldest);
        true
    }

    fn remove(&mut self, key: K) {
        if let Some(logged) = self.by_key.remove(&key) {
            self.uncount(key, &logged);
        }
    }

    fn uncount(&mut self, key: K, logged: &LoggedReceipt) {
        self.by_age.remove(&(logged.index, key));
        self.bytes = self.bytes.saturating_sub(logged.receipt.bytes());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_forgotten_receipt_is_not_taken_for_a_missing_one() {
        let mut receipts = Receipts::default();
        for number in 0..=SESSIONS_MAX as u64 {
            let relayed = Relayed {
                session: number,
                request: 0,
                is_first: true,
            };
            let id = TransactionId {
                node: NodeId(1),
                boot: Boot(1),
                number,
            };
            receipts.note(
                ClusterId(uuid::Uuid::nil()),
                Index(2 + number),
                id,
                &Arc::new(Receipt::of_statement(relayed, None, &[])),
            );
        }
        assert_eq!(receipts.of_session(0, Index(1)), None);
        assert_eq!(receipts.of_session(0, Index(2)), Some(None));
        assert!(matches!(receipts.of_session(1, Index(1)), Some(Some(_))));
    }
}
