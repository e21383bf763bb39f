//! The prepared transactions of a data cluster.

use std::collections::BTreeMap;
use std::sync::Arc;

use pyql_macros::Msgpack;
use pyql_types::id::{Index, TransactionId};
use pyql_types::two_phase::{PreparedTransaction, TwoPhaseRecord, TwoPhaseStep};
use serde::{Deserialize, Serialize};

/// The transactions between PREPARE TRANSACTION and their commit or rollback.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, Msgpack)]
pub struct PreparedTransactions {
    /// The open prepared transactions by name, each with the id of the transaction that logged it.
    open: BTreeMap<String, (TransactionId, Arc<PreparedTransaction>)>,
    /// Finished prepared transactions, which reopen if the finishing transaction is skipped.
    finished: Vec<FinishedTransaction>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct FinishedTransaction {
    index: Index,
    by: TransactionId,
    before: (TransactionId, Arc<PreparedTransaction>),
}

impl PreparedTransactions {
    /// Finds an open transaction by the name given in PREPARE TRANSACTION.
    pub fn get(&self, name: &str) -> Option<Arc<PreparedTransaction>> {
        self.open.get(name).map(|(_, prepared)| prepared.clone())
    }

    /// The open transactions, ordered by name.
    pub fn all(&self) -> Vec<Arc<PreparedTransaction>> {
        self.open
            .values()
            .map(|(_, prepared)| prepared.clone())
            .collect()
    }

    /// The estimated bytes that they add to a replica when they commit.
    pub fn growth(&self) -> u64 {
        self.open
            .values()
            .map(|(_, prepared)| prepared.growth)
            .sum()
    }

    pub(super) fn note(&mut self, index: Index, by: TransactionId, phase: &TwoPhaseRecord) {
        self.finished
            .retain(|finished| finished.index > phase.stable);
        match &phase.step {
            TwoPhaseStep::Prepare(prepared) => drop(
                self.open
                    .insert(prepared.name.clone(), (by, prepared.clone())),
            ),
            TwoPhaseStep::Finish(name) => {
                let before = self.open.remove(name);
                self.finished
                    .extend(before.map(|before| FinishedTransaction { index, by, before }));
            }
        }
    }

    pub(super) fn note_skipped(&mut self, transaction: TransactionId) {
        self.open.retain(|_, (by, _)| *by != transaction);
        for undone in self
            .finished
            .extract_if(.., |finished| finished.by == transaction)
        {
            self.open
                .insert(undone.before.1.name.clone(), undone.before);
        }
    }
}

#[cfg(test)]
mod tests {
    use pyql_types::id::{Boot, NodeId, UserId};

    use super::*;

    fn id(number: u64) -> TransactionId {
        TransactionId {
            node: NodeId(1),
            boot: Boot(1),
            number,
        }
    }

    #[test]
    fn a_skipped_commit_leaves_its_transaction_prepared() {
        let prepare = TwoPhaseStep::Prepare(Arc::new(PreparedTransaction {
            name: "one".to_owned(),
            number: 1,
            user: UserId(uuid::Uuid::nil()),
            prepared_at: 0,
            writes: Vec::new(),
            locks: Vec::new(),
            bytes: 0,
            growth: 0,
        }));
        let mut all = PreparedTransactions::default();
        let finish = TwoPhaseStep::Finish("one".to_owned());
        let note = |all: &mut PreparedTransactions, number: u64, step: &TwoPhaseStep| {
            let step = step.clone();
            let stable = Index(number - 1);
            all.note(Index(number), id(number), &TwoPhaseRecord { step, stable });
        };
        note(&mut all, 1, &prepare);
        note(&mut all, 2, &finish);
        assert!(all.get("one").is_none());
        all.note_skipped(id(2));
        assert!(all.get("one").is_some());
        note(&mut all, 3, &finish);
        note(&mut all, 4, &prepare);
        all.note_skipped(id(4));
        assert_eq!(all, PreparedTransactions::default());
    }
}
