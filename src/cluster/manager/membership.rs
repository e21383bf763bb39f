//! Makes the members and the embedded replicas of a data cluster follow the directory, and reports
//! back.
//!
//! A new member receives the log, then gets its replica, and votes once that is in sync. Only then
//! does an old one leave: its replica is taken out, its lease ends, and it is removed. Each step is
//! in the log, so any later leader continues.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use pyql_base::error::Result;
use pyql_base::runtime::{Instant, Scaled};
use pyql_catalog::placement::{GroupReport, Hibernation, MemberId, MemberRole, majority_of};
use pyql_catalog::{Catalog, Cluster, ClusterState, Replica, ReplicaLocation, ReplicaState};
use pyql_raft::command::{CatalogCommand, Command};
use pyql_replication::cluster::DataCluster;
use pyql_types::id::NodeId;

use super::admin::CatalogAdmin;
use super::drain::is_long_work;
use super::group::GroupHandle;
use super::open_cluster::OpenCluster;
use super::ticker::Ticker;

/// The interval at which the members are compared with the directory.
const POLL_EVERY: Duration = Duration::from_millis(100);

/// The time for which one round waits for a learner to catch up.
const CATCH_UP_MAX: Scaled = Scaled::from_secs(2);

/// The pause after a replacement of damaged members. It doubles each time, since a bad disk may
/// damage every new member too.
const REPLACE_PAUSE_MIN: Duration = Duration::from_secs(1);
const REPLACE_PAUSE_MAX: Duration = Duration::from_secs(300);

/// A size is reported again when it has changed by this part of it, and by this many bytes.
const REPORTED_PART: u64 = 16;
const REPORTED_BYTES_MIN: u64 = 64 << 10;

/// The minimum time between two reports that only tell of sizes.
const REPORT_EVERY: Duration = Duration::from_secs(1);

/// The leader's view of the members of its data cluster.
pub(super) struct Membership {
    group: Arc<GroupHandle>,
    open: Arc<OpenCluster>,
    cluster: Arc<DataCluster>,
    /// Since when the members that are no longer assigned could be removed.
    removable_since: Mutex<Option<Instant>>,
}

impl Membership {
    pub(super) fn new(open: &Arc<OpenCluster>, cluster: &Arc<DataCluster>) -> Membership {
        Membership {
            group: open.group.clone(),
            open: open.clone(),
            cluster: cluster.clone(),
            removable_since: Mutex::default(),
        }
    }

    /// Changes the members and reports at intervals. Never returns.
    pub(super) async fn run(self) {
        let ticker = || Ticker::new(&self.group, Some(self.cluster.replicas.clone()), POLL_EVERY);
        let changing = async {
            let mut ticker = ticker();
            let mut last_error = None;
            loop {
                let result = self.reconcile().await;
                match result {
                    Ok(true) => ticker.next().await,
                    _ => ticker.soon().await,
                }
                self.group
                    .warn_once("change the members", &mut last_error, result.map(drop));
            }
        };
        let reporting = async {
            let mut ticker = ticker();
            let mut sized_at = None;
            // No join runs yet, so this forgets only what an earlier leader has left.
            let _ = self.release_former_joins().await;
            loop {
                let now = self.group.runtime.now();
                let has_sizes = sized_at.is_none_or(|at| now.since(at) >= REPORT_EVERY);
                if has_sizes {
                    sized_at = Some(now);
                }
                match self.report(has_sizes).await {
                    Ok(()) => ticker.next().await,
                    Err(_) => ticker.soon().await,
                }
            }
        };
        futures::join!(changing, reporting, self.replace_damaged());
    }

    /// Has the directory replace the damaged members by new ones. Never returns.
    async fn replace_damaged(&self) {
        let mut changes = self.group.directory_changes();
        let mut pause = REPLACE_PAUSE_MIN;
        loop {
            let damaged = self.replaceable_members();
            if damaged.is_empty() {
                // The group has the sender.
                let _ = changes.changed().await;
                continue;
            }
            // Without a majority a member must keep its id, in case its files are put back.
            if self.group.log.prove_leadership().await.is_err() {
                self.group.runtime.sleep(REPLACE_PAUSE_MIN).await;
                continue;
            }
            for member in damaged {
                let cluster = self.cluster.id;
                let command = CatalogCommand::ReplaceMember { cluster, member };
                let replaced = CatalogAdmin::new(&self.group).change(command).await;
                let database = self.group.log.database();
                let node = member.node;
                match replaced {
                    Ok(()) => tracing::warn!(database, %node, "a damaged member is rebuilt"),
                    Err(error) => {
                        tracing::warn!(database, %node, %error, "a damaged member is not rebuilt yet")
                    }
                }
            }
            self.group.runtime.sleep(pause).await;
            pause = REPLACE_PAUSE_MAX.min(pause * 2);
        }
    }

    /// The assigned members that are damaged. If this leader is listed, its node is about to withdraw
    /// that report.
    fn replaceable_members(&self) -> Vec<MemberId> {
        let Ok(entry) = self.cluster.entry() else {
            return Vec::new();
        };
        let assigned = entry.group.assignment.members.keys().copied();
        assigned
            .filter(|member| entry.group.damaged.contains(member) && member.node != self.group.node)
            .collect()
    }

    /// Takes the next steps. Returns whether none is left.
    async fn reconcile(&self) -> Result<bool> {
        let log = &self.group.log;
        let assigned = self.cluster.entry()?.group.assignment.clone();
        // A later leader may have an older copy of the directory, and must not go back to it.
        if assigned.version > self.cluster.definition()?.assignment.version {
            self.group.agree(Command::Assign(assigned)).await?;
        }
        log.complete_change().await?;
        let state = self.cluster.definition()?;
        let catalog = self.group.catalog();
        let members = log.members();
        for member in state.assignment.members.keys() {
            if !members.contains_key(member) {
                log.add_learner(*member).await?;
            }
            for _ in replicas_on(&state, member.node).count()..wanted(&catalog, &state, member.node)
            {
                self.open
                    .add_replica(ReplicaLocation::Embedded(member.node), None, false)
                    .await?;
            }
        }
        self.remove_unwanted_replicas(&catalog, &state).await?;
        self.open.refresh().await?;
        if self.is_fulfilled(&state) {
            *self.removable_since.lock() = None;
            return Ok(true);
        }
        if self.promote(&catalog).await? {
            self.retire().await?;
        }
        Ok(false)
    }

    fn is_fulfilled(&self, state: &ClusterState) -> bool {
        let log = &self.group.log;
        let mut locations = state.replicas.values().map(|replica| &replica.location);
        log.members() == state.assignment.members
            && log.has_settled_members()
            && !locations.any(|location| state.is_retiring(location))
    }

    /// Gives the vote to the new voters that are ready. Returns whether all new members are.
    async fn promote(&self, catalog: &Catalog) -> Result<bool> {
        let log = &self.group.log;
        let state = self.cluster.definition()?;
        let members = log.members();
        let mut are_ready = true;
        for (member, role) in &state.assignment.members {
            if members.get(member) == Some(&MemberRole::Voter) {
                continue;
            }
            let answers = log.node.neighbours.answers(member.node);
            let replicas =
                replicas_on(&state, member.node).filter(|replica| self.is_durable(replica));
            let has_rows = replicas.count() >= wanted(catalog, &state, member.node);
            #[cfg(debug_assertions)]
            let has_rows = has_rows || pyql_base::runtime::Rule::RowsBeforeVote.is_off();
            let caught_up = self
                .group
                .runtime
                .timeout(CATCH_UP_MAX.get(), log.caught_up(*member));
            match role {
                MemberRole::ReadReplica => are_ready &= has_rows || !answers,
                MemberRole::Voter
                    if answers && has_rows && matches!(caught_up.await, Ok(Ok(()))) =>
                {
                    log.promote(*member).await?;
                }
                MemberRole::Voter => are_ready = false,
            }
        }
        Ok(are_ready)
    }

    /// Whether a replica is in sync and compared, and after a crash would lack only entries that the log has.
    fn is_durable(&self, replica: &Replica) -> bool {
        let member = self.cluster.replicas.handle(replica.id);
        let position = member.and_then(|handle| handle.status().position);
        let first = self.group.log.first_index();
        replica.state == ReplicaState::InSync
            && !replica.is_uncompared()
            && position.is_some_and(|position| position.durable.0 + 1 >= first.0)
    }

    /// Removes the members that are no longer assigned, and the votes that are no longer wanted.
    async fn retire(&self) -> Result<()> {
        let log = &self.group.log;
        let state = self.cluster.definition()?;
        let assigned = &state.assignment.members;
        let is_voter = |member: &MemberId| assigned.get(member) == Some(&MemberRole::Voter);
        let voters: Vec<_> = assigned.keys().filter(|member| is_voter(member)).collect();
        let answering = voters
            .iter()
            .filter(|voter| !log.node.neighbours.is_quiet(voter.node));
        if answering.count() < majority_of(voters.len()) {
            return Ok(());
        }
        if !is_voter(&log.member()) {
            let successor = voters.iter().map(|voter| voter.node);
            let successor = successor.max_by_key(|node| has_rows(&state, *node));
            if has_joined(&state) || successor.is_some_and(|successor| has_rows(&state, successor))
            {
                self.group.request_transfer(successor);
            }
            return Ok(());
        }
        if self.spares_long_work(&state).await {
            return Ok(());
        }
        for replica in state
            .replicas
            .values()
            .filter(|replica| state.is_retiring(&replica.location))
        {
            if self.cluster.replicas.in_sync_set().withdraw(replica.id) {
                self.open.remove_replica(replica.id).await?;
            }
        }
        self.remove_members().await
    }

    /// Takes all unwanted votes at once, and then the log from those that are no longer assigned. One
    /// vote after the other could leave a lost node as half of the voters.
    async fn remove_members(&self) -> Result<()> {
        let log = &self.group.log;
        let state = self.cluster.definition()?;
        let assigned = &state.assignment.members;
        // Its replica needs the log until it is removed.
        let has_replica = |member: &MemberId| {
            state.assignment.on(member.node).is_none()
                && replicas_on(&state, member.node).next().is_some()
        };
        let unwanted = log.members().into_iter().filter(|(member, role)| {
            *role == MemberRole::Voter && assigned.get(member) != Some(role)
        });
        let unwanted: Vec<_> = unwanted.map(|entry| entry.0).collect();
        if !unwanted.is_empty()
            && !unwanted
                .iter()
                .any(|member| has_replica(member) || *member == log.member())
            && log.has_majority_among(|node| state.assignment.voters().contains(&node))
        {
            log.demote(&unwanted).await?;
        }
        for (member, role) in log.members() {
            if role != MemberRole::Voter && !assigned.contains_key(&member) && !has_replica(&member)
            {
                log.remove_learner(member).await?;
            }
        }
        Ok(())
    }

    /// Whether the retiring replicas stay for now, since they may hold snapshots of long transactions.
    async fn spares_long_work(&self, state: &ClusterState) -> bool {
        let now = self.group.runtime.now();
        let waited = now.since(*self.removable_since.lock().get_or_insert(now));
        for member in self.group.log.members().into_keys() {
            if state.assignment.on(member.node).is_none()
                && has_rows(state, member.node)
                && waited < self.group.drain_timeout(member.node)
                && is_long_work(self.group.log.oldest_work_at(member).await, waited)
            {
                return true;
            }
        }
        false
    }

    /// Removes the embedded replicas that the data cluster or their node does not want, once the
    /// leader can read from another in-sync replica.
    async fn remove_unwanted_replicas(
        &self,
        catalog: &Catalog,
        state: &ClusterState,
    ) -> Result<()> {
        let is_wanted = |replica: &Replica| match replica.location {
            ReplicaLocation::Embedded(node) => wanted(catalog, state, node) > 0,
            ReplicaLocation::Remote(_) => true,
        };
        let here = ReplicaLocation::Embedded(self.group.node);
        let is_readable =
            |replica: &Replica| replica.location.is_remote() || replica.location == here;
        if state
            .in_sync()
            .any(|replica| is_wanted(replica) && is_readable(replica))
        {
            for replica in state
                .replicas
                .values()
                .filter(|replica| !is_wanted(replica))
            {
                self.open.remove_replica(replica.id).await?;
            }
        }
        Ok(())
    }

    async fn release_former_joins(&self) -> Result<()> {
        let state = self.cluster.definition()?;
        let current: BTreeSet<_> = state
            .replicas
            .values()
            .map(|replica| replica.endpoint)
            .collect();
        for joined in self.cluster.entry()?.joined.difference(&current) {
            self.open.release_joined(*joined).await?;
        }
        Ok(())
    }

    /// Tells the system group who leads, which assignment is fulfilled, and with `has_sizes` how
    /// large the data cluster is, unless it knows.
    async fn report(&self, has_sizes: bool) -> Result<()> {
        let entry = self.cluster.entry()?;
        let state = self.cluster.definition()?;
        let known = &entry.group.report;
        let mut report = GroupReport {
            leader: Some(self.group.node),
            fencing_index: self.group.fencing_index().unwrap_or_default(),
            closure: self.closure(&state, known.closure.as_ref()),
            is_stalled: self.cluster.replicas.health.is_stalled(),
            ..known.clone()
        };
        if entry.group.is_moving() && self.is_fulfilled(&state) {
            report.fulfilled = state.assignment.version;
        }
        if has_sizes || report.closure.is_some() {
            self.add_sizes(&entry, &mut report);
        }
        if report == *known || report.fencing_index < known.fencing_index {
            return Ok(());
        }
        let cluster = entry.id;
        let command = CatalogCommand::Report { cluster, report };
        CatalogAdmin::new(&self.group).change(command).await
    }

    /// The hibernation to report. It is the `known` one while the log has no new entry.
    fn closure(&self, state: &ClusterState, known: Option<&Hibernation>) -> Option<Hibernation> {
        let index = self.group.log.position().applied;
        let known = known.filter(|closure| closure.index == index);
        self.cluster
            .replicas
            .idle
            .is_hibernating()
            .then(|| Hibernation {
                at: known.map_or_else(|| self.group.log.node.clock.now(), |closure| closure.at),
                index,
                last_write: state.last_write,
                replicas: state.replicas.values().cloned().collect(),
            })
    }

    fn add_sizes(&self, entry: &Cluster, report: &mut GroupReport) {
        let update = |known: &mut u64, now: u64| {
            if *known == 0 || known.abs_diff(now) > REPORTED_BYTES_MIN.max(now / REPORTED_PART) {
                *known = now;
            }
        };
        let storage = &self.cluster.sequencer.storage;
        if storage.is_measured() {
            update(&mut report.storage_bytes, storage.used());
        }
        update(
            &mut report.definition_bytes,
            self.group.log.node.definition_bytes(entry),
        );
    }
}

/// The number of embedded replicas that a data cluster is to have on a node. If no voter wants
/// one and no external replica is in sync, one voter keeps the rows anyway.
pub(super) fn wanted(catalog: &Catalog, state: &ClusterState, node: NodeId) -> usize {
    let asked = |node: &NodeId| {
        let count = catalog.nodes.get(node).map_or(1, |node| node.replicas);
        if state.no_embedded { 0 } else { count as usize }
    };
    if asked(&node) > 0 || has_joined(state) {
        return asked(&node);
    }
    let voters = state.assignment.voters();
    let rank = |node: &&NodeId| (has_rows(state, **node), replicas_on(state, **node).count());
    let is_keeper = voters.iter().max_by_key(rank) == Some(&node);
    usize::from(is_keeper && voters.iter().all(|voter| asked(voter) == 0))
}

/// Whether an external replica is in sync.
pub(super) fn has_joined(state: &ClusterState) -> bool {
    state.in_sync().any(|replica| replica.location.is_remote())
}

/// Whether a node has a replica in sync.
pub(super) fn has_rows(state: &ClusterState, node: NodeId) -> bool {
    replicas_on(state, node).any(|replica| replica.state == ReplicaState::InSync)
}

pub(super) fn replicas_on(state: &ClusterState, node: NodeId) -> impl Iterator<Item = &Replica> {
    let all = state.replicas.values();
    all.filter(move |replica| replica.location == ReplicaLocation::Embedded(node))
}
