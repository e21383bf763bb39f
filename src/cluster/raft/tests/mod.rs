//! Tests of complete logs: one node on the real runtime, groups of three in
//! simulations.

mod compatibility;
mod group;
mod single;

use std::path::Path;

use pyql_types::id::{Boot, ReplicaId};
use pyql_types::write::{Transaction, Write};

use super::*;

const CLUSTER: pyql_types::id::ClusterId = pyql_types::id::ClusterId(uuid::Uuid::from_u128(100));

/// Founds a data cluster for batches to write to.
async fn make_cluster(log: &Log) -> Result<()> {
    let found = Command::Found {
        cluster: CLUSTER,
        replicas: vec![(ReplicaId(0), uuid::Uuid::from_u128(3), NodeId(1))],
        assignment: Default::default(),
    };
    log.propose(found).await?.answer.check()
}

/// A batch with one transaction that has this number.
fn batch(number: u64) -> command::Batch {
    command::Batch {
        cluster: CLUSTER,
        schema: pyql_types::id::SchemaVersion(0),
        transactions: vec![Transaction {
            id: TransactionId {
                node: NodeId(1),
                boot: Boot(1),
                number,
            },
            writes: vec![Write::EndOfStatement],
        }],
        sequence_values: Vec::new(),
        settled: None,
        idempotency_records: Vec::new(),
        chunks: None,
    }
}

fn write(number: u64) -> Command {
    Command::Batch(Arc::new(batch(number)))
}

/// The numbers of the transactions that have an effect, in log order.
async fn numbers(log: &Log) -> Vec<u64> {
    let mut found = Vec::new();
    let mut from = log.first_index();
    loop {
        let entries = log.entries(from, 1000).await.expect("they can be read");
        let Some(last) = entries.last() else {
            return found;
        };
        let expected: Vec<_> = (from.0..=last.index.0).map(Index).collect();
        let indexes: Vec<_> = entries.iter().map(|entry| entry.index).collect();
        assert_eq!(indexes, expected, "no gaps");
        from = Index(last.index.0 + 1);
        for entry in entries {
            if let Some(Command::Batch(batch)) = entry.command.as_deref() {
                let ids = batch.transactions.iter().map(|transaction| transaction.id);
                let ids = ids.filter(|id| !entry.skip.contains(id));
                found.extend(ids.map(|id| id.number));
            }
        }
    }
}
