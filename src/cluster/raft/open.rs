//! Starts a member of a group and its tasks, and stops it.

use std::sync::Arc;
use std::time::Duration;

use openraft::Raft;
use openraft::async_runtime::WatchReceiver;
use pyql_base::error::{Error, Result};
use pyql_base::runtime::TaskSet;
use pyql_catalog::placement::MemberId;
use pyql_types::id::{ClusterId, Index};
use tokio::sync::watch;

use super::election::ElectionState;
use super::leadership::{Leadership, read_leadership};
use super::network::Network;
use super::raft::raft_id;
use super::sender::Senders;
use super::start::raft_config;
use super::state_machine::StateMachine;
use super::{Log, SHUTDOWN_LIMIT, fatal};

/// The timeout for a single voter to become leader after its start.
const FIRST_LEAD_LIMIT: Duration = Duration::from_secs(10);

impl Log {
    /// Starts a member. Unless it `is_new`, it may have supported a leader until it was closed.
    pub(super) async fn start(
        network: &Arc<Network>,
        (cluster_id, member): (Option<ClusterId>, MemberId),
        machine: StateMachine,
        is_new: bool,
    ) -> Result<Arc<Log>> {
        let node = network.node.clone();
        let store = machine.store().clone();
        let found_end = Index(store.end().saturating_sub(1));
        let supported = (!is_new).then(|| *node.closed_support.lock());
        let election = Arc::new(ElectionState::new(&node.runtime, &store, supported));
        let senders = Senders {
            network: network.clone(),
            election: election.clone(),
            machine: machine.clone(),
        };
        store.join_group(raft_id(member));
        machine.replay().await.map_err(fatal)?;
        let settings = Arc::new(raft_config());
        let raft = Raft::new(raft_id(member), settings, senders, store, machine.clone());
        let raft = raft.await.map_err(fatal)?;
        machine.set_running();
        // openraft publishes its members and its leader before it takes its first request.
        raft.is_initialized().await.map_err(fatal)?;
        let (leaders, leadership) = watch::channel(read_leadership(
            &raft.server_metrics().borrow_watched(),
            None,
            None,
        ));
        let log = Arc::new(Log {
            runtime: node.runtime.clone(),
            tasks: TaskSet::new(&node.runtime),
            node,
            network: network.clone(),
            cluster_id,
            member,
            raft,
            machine,
            found_end,
            leadership,
            election,
            connectivity: Default::default(),
            oldest_work: Arc::default(),
            budget: Arc::default(),
            partial_snapshot: Arc::default(),
            fenced_term: None,
        });
        if log.is_alone() {
            // No other leader can exist, so the member need not wait before it campaigns.
            log.election.forget_support();
        } else if !is_new {
            // Its leader may be closed too, and gets the time to open.
            log.election.note_vote();
        }
        log.follow_raft(leaders);
        log.watch_truncation_index();
        log.watch_group();
        Ok(log)
    }

    /// Whether this is the only member of its group.
    pub fn is_alone(&self) -> bool {
        self.members().into_keys().eq([self.member])
    }

    /// Ensures that this member leads if it is the only voter.
    pub(super) async fn lead_alone(&self) -> Result<()> {
        if self.voters().iter().any(|voter| *voter != self.node()) {
            return Ok(());
        }
        if !self.is_leader() {
            self.campaign(None).await;
        }
        let mut leadership = self.watch_leadership();
        let leads = leadership.wait_for(|leadership| leadership.leads);
        if !matches!(
            self.runtime.timeout(FIRST_LEAD_LIMIT, leads).await,
            Ok(Ok(_))
        ) {
            return Err(Error::unavailable(
                "the only node did not become the leader",
            ));
        }
        // The watcher of the group may campaign too, and no proof succeeds during a campaign.
        let deadline = self.runtime.now() + FIRST_LEAD_LIMIT;
        loop {
            self.confirm_election().await?;
            let proven = self.prove_leadership().await;
            if proven.is_ok() || self.runtime.now() >= deadline {
                return proven.map(drop);
            }
        }
    }

    /// Starts the task that publishes who leads, and the failure of openraft.
    fn follow_raft(&self, leaders: watch::Sender<Leadership>) {
        let log = self.clone();
        let task = Box::pin(async move {
            let mut metrics = log.raft.server_metrics();
            let mut announced = log.election.announced.subscribe();
            let mut abandoned = log.election.abandoned.subscribe();
            let mut members = None;
            let following = async {
                loop {
                    let current = metrics.borrow_and_update().clone();
                    let now = read_leadership(
                        &current,
                        *announced.borrow_and_update(),
                        *abandoned.borrow_and_update(),
                    );
                    let before = *leaders.borrow();
                    leaders.send_if_modified(|known| std::mem::replace(known, now) != now);
                    // A later vote has deposed this leader. That candidate may never win, and the
                    // followers would keep trusting this node.
                    if before.leads && !now.leads && log.check_willing().is_ok() {
                        log.node.note_resignation();
                    }
                    // On a follower, the metrics also change with each message of the leader.
                    let changed_at = *current.membership_config.log_id();
                    if members.replace(changed_at) != Some(changed_at) || before != now {
                        log.election.requests.wake.notify_one();
                    }
                    tokio::select! {
                        biased;
                        // These close when openraft ends.
                        changed = metrics.changed() => if changed.is_err() { break },
                        Ok(()) = announced.changed() => {}
                        Ok(()) = abandoned.changed() => {}
                    }
                }
                let reason = log
                    .raft
                    .metrics()
                    .borrow_watched()
                    .running_state
                    .clone()
                    .err();
                let reason = reason.map_or("it has ended".to_owned(), |error| error.to_string());
                format!("the log has failed: {reason}")
            };
            let failure = tokio::select! {
                biased;
                () = log.tasks.token().cancelled() => None,
                reason = following => Some(reason),
                reason = log.unreadable_entry() => Some(reason),
            };
            match (failure, log.cluster_id) {
                (Some(reason), Some(cluster)) => {
                    log.node.fail_member(cluster, log.member.number, &reason)
                }
                // Without the system log the node has no catalog, and so can serve no database.
                (Some(reason), None) => log.node.fail(fatal(reason)),
                (None, _) => {}
            }
            leaders.send_replace(Leadership::default());
        });
        self.tasks.spawn("log-leadership", task);
    }

    /// Deletes entries on this node when the replicated truncation index has passed them, and takes
    /// the snapshots that are due.
    fn watch_truncation_index(&self) {
        let log = self.clone();
        self.tasks.spawn("log-truncation", async move {
            let mut deletable = log.machine.deletable();
            let deleting = async {
                while deletable.changed().await.is_ok() {
                    let truncation_index = log.state().truncation_index;
                    if log.first_index() <= truncation_index
                        && let Err(error) = log.forget(truncation_index).await
                    {
                        tracing::warn!(%error, "the log could not be compacted");
                    }
                    let applied = log.position().applied.0;
                    let due = applied - applied % super::state_machine::SNAPSHOT_EVERY;
                    if due > 0
                        && let Err(error) = log.snapshot_up_to(Index(due)).await
                    {
                        tracing::warn!(%error, "no snapshot of the log was stored");
                    }
                }
            };
            log.tasks.token().run_until_cancelled(deleting).await;
        });
    }

    pub(super) async fn shutdown(&self) {
        self.tasks.shutdown(SHUTDOWN_LIMIT).await;
        if let Err(error) = self.raft.shutdown().await {
            tracing::error!(%error, "the log did not shut down properly");
        }
        self.machine.store().close().await;
        self.machine.store().release_memory();
        // The promise not to vote must outlive the member, which may be opened again at once.
        let supported = self.runtime.now() - self.election.since_any_support();
        let mut latest = self.node.closed_support.lock();
        *latest = supported.max(*latest);
    }
}
