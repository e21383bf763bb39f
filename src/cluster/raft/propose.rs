//! Adds commands to the log, and reports their outcomes.

use futures::StreamExt;
use futures::future::BoxFuture;
use openraft::errors::{ClientWriteError, Fatal};
use openraft::raft::{WriteOption, WriteResult};
use pyql_base::error::{Error, Result};
use pyql_catalog::group::Format;
use pyql_types::id::{Index, Term};
use pyql_types::idempotency::Relayed;

use super::command::{Answer, Command};
use super::raft::{Group, LeaderId, Proposal, member_of, raft_id};
use super::{Log, bounds, budget, catalog_budget, outcome_unknown};

/// The result of a proposal that is committed and applied on this node.
#[derive(Clone, Debug, PartialEq)]
pub struct Proposed {
    /// The position of the entry in its group's log.
    pub index: Index,
    /// The term of the leader that appended the entry.
    pub term: Term,
    /// Says whether the state machine has refused the command.
    pub answer: Answer,
}

/// Completes when this node has applied a [submitted](Log::submit) command. Dropping it does not
/// cancel the proposal.
pub type PendingProposal = BoxFuture<'static, Result<Proposed>>;

impl Log {
    /// Adds a command to the log and waits until this node has applied it.
    ///
    /// After an error of kind `Unavailable` the command has no effect; after
    /// `OutcomeUnknown` (08007) it may still take effect. A command that is too
    /// large fails with 54000, and one for which the disk has no space with
    /// 53100, both without effect. A refusal is not an error here: see
    /// [`Answer`]. Dropping the future does not cancel the proposal.
    pub async fn propose(&self, command: Command) -> Result<Proposed> {
        self.propose_for(command, None).await
    }

    /// Like [`Log::propose`], with an idempotency record for the request unless the command is
    /// refused.
    pub fn propose_for(
        &self,
        command: Command,
        request: Option<Relayed>,
    ) -> BoxFuture<'_, Result<Proposed>> {
        Box::pin(async move { self.submit_for(command, request).await?.await })
    }

    /// The first half of [`Log::propose`]: returns once the command is queued, so that commands
    /// enter the log in the order of these calls. After an error of this call, the command has no
    /// effect. A command that changes the schema or the catalog waits until the previous such
    /// command's result has been awaited.
    pub fn submit(&self, command: Command) -> BoxFuture<'_, Result<PendingProposal>> {
        Box::pin(self.submit_for(command, None))
    }

    async fn submit_for(
        &self,
        command: Command,
        request: Option<Relayed>,
    ) -> Result<PendingProposal> {
        self.check_leading()?;
        // During a rolling upgrade, an older node could not apply the entry.
        if command.format() > Format::OLDEST {
            self.node.catalog().require_format(command.format())?;
        }
        let option = match &self.fenced_term {
            // Otherwise a command could follow in a later term on a command that was refused.
            Some(fenced) => WriteOption::expect_leader(LeaderId {
                term: fenced.term.0,
                node_id: raft_id(self.member),
            }),
            None => {
                self.wait_for_first_commit().await?;
                WriteOption::default()
            }
        };
        let time = Some(self.node.clock.stamp());
        let proposal = Proposal::new(command, self.fencing_index(), request, time);
        let proposal = proposal.map_err(|error| Error::internal(error.to_string()))?;
        bounds::check(&proposal.command, proposal.size())?;
        let mut alone = None;
        if budget::concerns(&proposal.command) {
            let account = budget::sender(&proposal.command)
                .map(|sender| self.node.catalog().account_of(sender));
            alone = Some(self.budget.lock(account).await);
            self.check_leading()?;
            self.check_budget(&proposal.command).await?;
        }
        // Other commands may use the disk's reserve: elections and compaction must work on a
        // full disk.
        if proposal.command.adds_data() {
            self.check_other_disks()?;
            self.node.file.room().take(proposal.size())?;
        }
        let queued = self.raft.client_write_many([proposal], option).await;
        let log = self.clone();
        Ok(Box::pin(async move {
            let result = match queued {
                Ok(mut results) => tokio::select! {
                    biased;
                    written = results.next() => outcome(written.unwrap_or(Err(Fatal::Stopped))),
                    // openraft would wait for a majority for ever. The entry may still commit later.
                    reason = log.cut_off() => return Err(outcome_unknown(reason.message())),
                },
                Err(stopped) => Err(Error::unavailable(stopped.to_string())),
            };
            if alone.is_some()
                && let Some(cluster) = log.cluster_id
            {
                let version = log.with_state(|state| {
                    state.cluster.as_ref().map(|cluster| cluster.schema.version)
                });
                log.node.schema_sizes.lock().settle(cluster, version);
            }
            result.inspect_err(|_| log.end_fenced_term())
        }))
    }

    /// If this member has just been elected, waits until its first entry is committed. Until then
    /// openraft may refuse commands and changes of the members.
    pub(super) async fn wait_for_first_commit(&self) -> Result<()> {
        let ready = self.wait_for_metrics(|metrics| {
            let committed = metrics.cluster_committed.map(|id| id.leader_id);
            !metrics.state.is_leader() || committed == Some(metrics.vote.leader_id)
        });
        tokio::select! {
            biased;
            ready = ready => ready.map(drop),
            reason = self.cut_off() => Err(reason),
        }
    }

    async fn check_budget(&self, command: &Command) -> Result<()> {
        let catalog = self.node.catalog();
        if let Command::Catalog(change) = command {
            let change = change.clone();
            let check = move || catalog_budget::check(&catalog, &change);
            return self.runtime.blocking(check).await;
        }
        let states = self.node.clusters.read();
        let state = |id| states.get(&id)?.with_state(|state| state.cluster.clone());
        let mut sizes = self.node.schema_sizes.lock();
        sizes.check(&catalog, state, command)
    }
}

fn outcome(written: Result<WriteResult<Group>, Fatal<Group>>) -> Result<Proposed> {
    match written {
        Ok(Ok(done)) => Ok(Proposed {
            index: Index(done.log_id.index),
            term: Term(done.log_id.leader_id.term),
            answer: done.response,
        }),
        Ok(Err(ClientWriteError::ForwardToLeader(forward))) => {
            Err(Error::unavailable(match forward.leader_id.map(member_of) {
                Some(leader) => format!("this node is not the leader, node {} is", leader.node),
                None => "no leader is known".to_owned(),
            }))
        }
        // Other nodes may have received the entry, even if this node has removed it again.
        Ok(Err(_)) => Err(outcome_unknown("this node no longer leads")),
        Err(stopped) => Err(outcome_unknown(&stopped.to_string())),
    }
}
