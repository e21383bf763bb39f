//! Makes a stopped member the only one of its group, without the consent of the others.

use std::path::Path;
use std::sync::Arc;

use futures::future::BoxFuture;
use openraft::EntryPayload;
use pyql_base::error::Result;
use pyql_base::runtime::Runtime;
use pyql_catalog::Catalog;
use pyql_catalog::placement::MemberId;
use pyql_types::id::{Index, NodeId, Term};

use super::apply::ReplicatedState;
use super::command::Command;
use super::raft::{Entry, Proposal, Vote, log_id, member_of, only_voters, raft_id};
use super::state_machine::StateMachine;
use super::store::{Identity, LogFile, Store};
use super::witness::WitnessRecord;
use super::{Log, Logs, fatal};

/// The number of terms in an epoch. A recovery skips at least so many. Replicas refuse terms below
/// the highest that they have seen, which fences the lost nodes if they return.
const EPOCH_TERMS: u64 = 1 << 20;

/// The size of the entries that are read at once.
const READ_BYTES: usize = 8 << 20;

/// The logs of a stopped node.
pub struct StoppedLogs {
    runtime: Runtime,
    node: NodeId,
    file: LogFile,
}

/// The log of one group on a stopped node.
pub struct StoppedLog {
    member: MemberId,
    machine: StateMachine,
}

impl Logs {
    /// Gives access to the logs of members that are closed.
    pub fn stopped(&self) -> StoppedLogs {
        StoppedLogs {
            runtime: self.node.runtime.clone(),
            node: self.node.id(),
            file: self.node.file.clone(),
        }
    }
}

impl Log {
    /// Whether a vote is from before a recovery. Its sender must get no answer: the members that were
    /// given up would learn the new term from it, and could elect a leader with a higher one.
    pub(super) fn is_of_earlier_epoch(&self, vote: Vote) -> bool {
        let epoch = |vote: Vote| vote.leader_id.term / EPOCH_TERMS;
        Some(epoch(vote)) < self.machine.store().vote().map(epoch)
    }

    /// The term and the index of the last entry, committed or not.
    pub fn end(&self) -> (Term, Index) {
        let last = self.machine.store().last().unwrap_or(log_id(0, 0, 0));
        (Term(last.leader_id.term), Index(last.index))
    }
}

impl StoppedLogs {
    /// Opens the file of the logs without starting Raft. Fails with 58030 if it is empty or
    /// unreadable.
    pub async fn open(runtime: &Runtime, directory: &Path) -> Result<StoppedLogs> {
        let stored =
            |identity: Option<Identity>| identity.ok_or_else(|| "the log is empty".to_owned());
        let (file, identity) = LogFile::open(runtime, directory, stored)
            .await
            .map_err(fatal)?;
        Ok(StoppedLogs {
            runtime: runtime.clone(),
            node: NodeId(identity.node),
            file,
        })
    }

    /// Whether the member with this number has a log here.
    pub fn has(&self, number: u64) -> bool {
        self.file.cluster_of(number).is_some()
    }

    /// Applies all entries of a member in memory, including those not known to be committed, since
    /// they may have been acknowledged. The member of the system group has the number 0.
    pub fn load(&self, number: u64) -> BoxFuture<'_, Result<StoppedLog>> {
        Box::pin(async move {
            let store = Store::open(&self.file, number).await.map_err(fatal)?;
            let machine = StateMachine::load(&self.runtime, &store)
                .await
                .map_err(fatal)?;
            let mut next = machine
                .contents()
                .applied
                .map_or(0, |applied| applied.index + 1);
            while next < store.end() {
                let entries = store.entries(next, store.end() - 1, READ_BYTES).await;
                let entries = entries.map_err(fatal)?;
                next += entries.len() as u64;
                machine.apply_entries(entries)?;
            }
            let node = self.node;
            let member = MemberId { node, number };
            Ok(StoppedLog { member, machine })
        })
    }

    /// Forgets what this node knows of the others, which are about to be removed.
    pub async fn forget_others(&self) -> Result<()> {
        let known: Option<WitnessRecord> = self.file.witness().await.map_err(fatal)?;
        let record = known.unwrap_or_default().after_recovery();
        self.file.save_witness(&record).await.map_err(fatal)
    }

    /// Closes the file, which all logs of the node share.
    pub async fn close(self) {
        self.file.close().await;
    }
}

impl StoppedLog {
    /// The state after all entries, committed or not.
    pub fn state(&self) -> Arc<ReplicatedState> {
        self.machine.state()
    }

    /// The names of the transactions that are prepared, and neither committed nor rolled back.
    pub fn prepared_transactions(&self) -> Vec<String> {
        let all = self
            .machine
            .with_idempotency_table(|table| table.signals.prepared.all());
        all.iter().map(|prepared| prepared.name.clone()).collect()
    }

    /// The catalog, if this is the log of the system group.
    pub fn catalog(&self) -> Arc<Catalog> {
        self.state().catalog.clone()
    }

    /// The id of this member, whose number is 0 in the system group.
    pub fn member(&self) -> MemberId {
        self.member
    }

    /// Whether the last membership has no other voter or learner.
    pub fn is_alone(&self) -> bool {
        let membership = self.machine.contents().membership;
        membership
            .nodes()
            .all(|(id, _)| *id == raft_id(self.member))
    }

    /// The index of the first entry that compaction has kept.
    pub fn first_index(&self) -> Index {
        Index(self.machine.store().first())
    }

    /// The nodes that vote according to the last membership.
    pub fn voters(&self) -> Vec<NodeId> {
        let membership = self.machine.contents().membership;
        membership
            .voter_ids()
            .map(|id| member_of(id).node)
            .collect()
    }

    /// Appends a command, and a membership of this member alone. The log cannot be used after that.
    pub fn recover(&self, command: Command) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move {
            let state = self.state();
            let id = raft_id(self.member);
            let term = (state.term.0 / EPOCH_TERMS + 2) * EPOCH_TERMS;
            let entry = |offset: u64, payload| Entry {
                log_id: log_id(term, id, state.applied.0 + offset),
                payload,
            };
            let proposal = Proposal::new(command, None, None, None).map_err(fatal)?;
            let entries = [
                entry(1, EntryPayload::Normal(proposal)),
                entry(2, EntryPayload::Membership(only_voters([self.member]))),
            ];
            let store = self.machine.store();
            store
                .force(Vote::new_committed(term, id), &entries)
                .await
                .map_err(fatal)
        })
    }
}
