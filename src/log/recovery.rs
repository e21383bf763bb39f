//! Makes a stopped node the only voter of its group, without the consent of the others.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use futures::future::BoxFuture;
use openraft::storage::RaftStateMachine;
use openraft::{BasicNode, CommittedLeaderId, EntryPayload, Membership};
use pyql_base::error::Result;
use pyql_base::runtime::Runtime;
use pyql_types::id::{ClusterId, Index, NodeId};

use super::apply::ReplicatedState;
use super::command::Command;
use super::fatal;
use super::raft::{Entry, LogId, Proposal, Vote};
use super::state_machine::StateMachine;
use super::store::{Identity, Store};
use super::witness::WitnessRecord;

/// The number of terms that a recovery skips. Joined databases refuse terms below the highest that
/// they have seen, which fences the lost nodes if they return.
const SKIPPED_TERMS: u64 = 1 << 20;

/// The size of the entries that are read at once.
const READ_BYTES: usize = 8 << 20;

/// The log of a stopped node.
pub struct StoppedLog {
    node: u64,
    machine: StateMachine,
}

impl StoppedLog {
    /// Opens the log and applies all entries in memory, including those not known to be committed,
    /// since they may have been acknowledged.
    pub fn open<'a>(
        runtime: &'a Runtime,
        directory: &'a Path,
    ) -> BoxFuture<'a, Result<StoppedLog>> {
        Box::pin(async move {
            let stored = |it: Option<Identity>| it.ok_or_else(|| "the log is empty".to_owned());
            let (store, identity) = Store::open(runtime, directory, stored)
                .await
                .map_err(fatal)?;
            let mut machine = StateMachine::load(runtime, &store).await.map_err(fatal)?;
            let mut next = machine.contents().applied.map_or(0, |it| it.index + 1);
            while next < store.end() {
                let entries = store
                    .entries(next, store.end() - 1, READ_BYTES)
                    .await
                    .map_err(fatal)?;
                next += entries.len() as u64;
                machine.apply(entries).await.map_err(fatal)?;
            }
            Ok(StoppedLog {
                node: identity.node,
                machine,
            })
        })
    }

    pub fn state(&self) -> Arc<ReplicatedState> {
        self.machine.state()
    }

    pub fn first_index(&self) -> Index {
        Index(self.machine.store().first())
    }

    pub fn voters(&self) -> Vec<NodeId> {
        self.machine
            .contents()
            .membership
            .voter_ids()
            .map(NodeId)
            .collect()
    }

    /// Appends [`Command::Recover`] and the new membership. The log must then be closed.
    pub fn recover(&self, sources: Vec<(ClusterId, uuid::Uuid)>) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move {
            let state = self.state();
            let node = self.node;
            let term = state.term.0 + SKIPPED_TERMS;
            let entry = |offset: u64, payload| Entry {
                log_id: LogId::new(CommittedLeaderId::new(term, node), state.applied.0 + offset),
                payload,
            };
            let command = Command::Recover {
                survivor: NodeId(node),
                sources,
            };
            let alone = Membership::new(
                vec![[node].into()],
                BTreeMap::from([(node, BasicNode::default())]),
            );
            let entries = [
                entry(
                    1,
                    EntryPayload::Normal(Proposal::new(command, None, None, None).map_err(fatal)?),
                ),
                entry(2, EntryPayload::Membership(alone)),
            ];
            // A node that was rolled back has nobody left who could readmit it.
            let forgotten = self
                .machine
                .store()
                .save_witness(&WitnessRecord::default())
                .await;
            forgotten.map_err(fatal)?;
            self.machine
                .store()
                .force(Vote::new_committed(term, node), &entries)
                .await
                .map_err(fatal)
        })
    }

    pub async fn close(self) {
        self.machine.store().close().await;
    }
}
