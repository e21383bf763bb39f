//! Which replicas answer reads, and what the nodes that read them must know.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use pyql_base::runtime::Instant;
use pyql_catalog::{ClusterState, Replica, ReplicaLocation, ReplicaState};
use pyql_endpoint::{Endpoint, LeasedPosition, QueryMode};
use pyql_types::id::Index;

use super::{ReplicaHandle, Replicas, Role};

impl ReplicaHandle {
    /// Lets reads prefer other replicas until this time.
    pub fn rest_until(&self, end: Instant) {
        let micros = end.elapsed_since_start().as_micros() as u64;
        self.rests_until.fetch_max(micros, Ordering::Relaxed);
    }

    /// Whether the replica has recently failed, or turned a read away.
    pub fn is_resting(&self, now: Instant) -> bool {
        now.elapsed_since_start().as_micros() < u128::from(self.rests_until.load(Ordering::Relaxed))
    }

    /// The number of reads that the replica has answered for this node.
    pub fn answered(&self) -> u64 {
        let counts = self.reads.get();
        counts.whole + counts.fetched
    }

    /// Whether the replica is known to have a page with a wrong checksum.
    pub(super) fn has_damaged_page(&self) -> bool {
        self.endpoint.has_damaged_page()
            || self
                .status()
                .position
                .is_some_and(|position| position.is_damaged)
    }

    /// Returns a number by which a node's own replicas are ordered, the least busy first.
    pub fn load(&self, weight: u32) -> usize {
        let waiting = self.in_flight.load(Ordering::Relaxed) + 1;
        let scaled = waiting * Replica::WEIGHT_MAX as usize;
        scaled.checked_div(weight as usize).unwrap_or(usize::MAX)
    }
}

/// Tells a node which replicas it can read, whether it leads or follows.
#[derive(Clone, Copy)]
pub struct Readers<'a> {
    pub(super) replicas: &'a Replicas,
}

impl Readers<'_> {
    /// On a follower, makes the handles match the catalog. They only answer reads, since the leader
    /// delivers to them. `open` returns the endpoint of a replica if this node can read it.
    pub fn follow(self, open: impl Fn(&Replica) -> Option<Arc<dyn Endpoint>>) {
        let replicas = self.replicas;
        let Role::Follower { followed_at } = &replicas.role else {
            return;
        };
        let mut followed_at = followed_at.lock();
        let Some(definition) = replicas
            .definition()
            .filter(|definition| *followed_at != Some(definition.defined_at))
        else {
            return;
        };
        replicas.handles.rcu(|handles| {
            let mut handles = BTreeMap::clone(handles);
            // Only the leader has sessions in the databases that follow it.
            let is_readable = |replica: &Replica| !replica.follows_leader();
            handles.retain(|id, _| definition.replicas.get(id).is_some_and(is_readable));
            handles
        });
        let here = ReplicaLocation::Embedded(replicas.log.node());
        let mut is_complete = true;
        for replica in definition.replicas.values() {
            match (replicas.handle(replica.id), &replica.location) {
                (Some(known), ReplicaLocation::Remote(agent)) => known.endpoint.moved_to(agent),
                (Some(_), ReplicaLocation::Embedded(_)) => {}
                (None, _) if replica.follows_leader() => {}
                (None, location) => match open(replica) {
                    Some(endpoint) => drop(replicas.insert(replica.id, endpoint, true)),
                    // The node opens its replicas when the leader first calls them.
                    None => is_complete &= *location != here,
                },
            }
        }
        *followed_at = is_complete.then_some(definition.defined_at);
    }

    /// Whether reads of followers may be waiting until a replica hears of the stable index.
    pub(super) fn needs_stable_index(self, handle: &ReplicaHandle) -> bool {
        if handle.endpoint.queries() != QueryMode::FetchRows {
            return self.is_read_by_followers(handle);
        }
        let is_read = self.replicas.definition().is_some_and(|definition| {
            definition.in_sync().any(|replica| replica.id == handle.id)
                && self.answers_queries(&definition, handle)
        });
        is_read && self.is_read_by_followers(handle)
    }

    /// Whether nodes other than the leader may read a replica.
    pub(super) fn is_read_by_followers(self, handle: &ReplicaHandle) -> bool {
        match handle.endpoint.queries() {
            QueryMode::OnItsNode => true,
            QueryMode::FetchRows => {
                let log = &self.replicas.log;
                let has_agent = |cluster: &Arc<ClusterState>| {
                    !cluster
                        .replicas
                        .get(&handle.id)
                        .is_some_and(Replica::follows_leader)
                };
                log.node.with_catalog(|catalog| catalog.nodes.len() > 1)
                    && log.with_cluster(has_agent) != Some(false)
            }
            QueryMode::Run | QueryMode::Refuse => false,
        }
    }

    /// Whether this node has applied the log as far as the leader had when it last granted leases
    /// to the local replicas.
    pub fn is_informed(self) -> bool {
        let applied = self.replicas.log.with_state(|state| state.applied);
        let handles = self.replicas.handles.load();
        let mut granted = handles
            .values()
            .map(|handle| handle.endpoint.log_at_grant());
        granted.all(|log| log <= applied)
    }

    /// Whether this is a follower that can read only external replicas. These answer only if the
    /// node's catalog is current, which the node itself cannot tell.
    pub fn reads_only_external(self) -> bool {
        let is_own = |handle: &Arc<ReplicaHandle>| handle.endpoint.queries() == QueryMode::Run;
        !self.replicas.leads() && !self.replicas.handles.load().values().any(is_own)
    }

    /// Whether this is a leader whose lookups go to external replicas, and so take round trips.
    pub fn looks_up_externally(self) -> bool {
        let handles = self.replicas.handles.load();
        let has = |mode| {
            handles
                .values()
                .any(|handle| handle.endpoint.queries() == mode)
        };
        !has(QueryMode::Run) && has(QueryMode::FetchRows) && self.replicas.leads()
    }

    /// Whether the leader may send queries to this replica when it is in sync.
    pub fn answers_queries(self, definition: &ClusterState, handle: &ReplicaHandle) -> bool {
        let runs = |replica: &Replica| {
            let handles = self.replicas.handles.load();
            let other = handles.get(&replica.id);
            other.is_some_and(|other| other.endpoint.queries() == QueryMode::Run)
        };
        let replica = definition.replicas.get(&handle.id);
        match handle.endpoint.queries() {
            QueryMode::Run => true,
            QueryMode::FetchRows => {
                replica.is_some_and(|replica| replica.weight > 0) || !definition.in_sync().any(runs)
            }
            QueryMode::OnItsNode | QueryMode::Refuse => false,
        }
    }

    /// Whether a replica is in sync of which no damaged page is known.
    pub fn has_intact(self) -> bool {
        let is_intact = |replica: &Replica| {
            self.replicas
                .handle(replica.id)
                .is_none_or(|handle| !handle.has_damaged_page())
        };
        self.replicas
            .definition()
            .is_some_and(|definition| definition.in_sync().any(is_intact))
    }

    /// Whether a replica of this node has a damaged page, and another replica can take its reads.
    pub fn avoids(self, handle: &ReplicaHandle) -> bool {
        handle.endpoint.has_damaged_page() && self.has_intact()
    }

    /// Whether a replica of this node is damaged and is being repaired. Meanwhile the leader reads
    /// the replicas of other nodes.
    pub fn awaits_own_repair(self) -> bool {
        self.replicas.handles.load().values().any(|handle| {
            handle.endpoint.queries() == QueryMode::Run
                && (handle.damaged.load(Ordering::Relaxed) || self.avoids(handle))
                && self
                    .replicas
                    .replica(handle.id)
                    .is_some_and(|replica| replica.state != ReplicaState::Quarantined)
        })
    }

    /// The least busy of this node's in-sync replicas that have a weight. The first one wins a tie.
    pub fn least_busy(self, definition: &ClusterState) -> Option<Arc<ReplicaHandle>> {
        let handles = self.replicas.handles.load();
        let weighted = definition.in_sync().filter(|replica| replica.weight > 0);
        let served =
            weighted.filter_map(|replica| Some((handles.get(&replica.id)?, replica.weight)));
        served
            .filter(|(handle, _)| handle.endpoint.queries() == QueryMode::Run)
            .min_by_key(|(handle, weight)| handle.load(*weight))
            .map(|(handle, _)| handle.clone())
    }

    /// Completes when the catalog no longer has a replica in sync.
    pub async fn out_of_sync(self, handle: &ReplicaHandle) {
        let mut applied = self.replicas.log.applied();
        let is_in_sync = |replica: Replica| replica.state == ReplicaState::InSync;
        while self.replicas.replica(handle.id).is_some_and(is_in_sync)
            && applied.changed().await.is_ok()
        {}
    }

    /// Whether the catalog of a follower has every change of users, data clusters and this schema
    /// that was acknowledged before the call. Its own lease and that of a replica prove that.
    pub fn has_current_catalog(self) -> bool {
        self.has_applied(|position| position.schema_change)
            && self.replicas.log.node.lease.is_valid()
    }

    /// Whether a follower has applied every acknowledged entry of this data cluster to its own
    /// state, which holds the notifications.
    pub fn has_current_log(self) -> bool {
        self.has_applied(|position| position.applied)
    }

    fn has_applied(self, needed: impl Fn(LeasedPosition) -> Index) -> bool {
        let handles = self.replicas.handles.load();
        let mut leased = handles
            .values()
            .filter_map(|handle| handle.endpoint.leased_position());
        let has_it =
            |position| needed(position) <= self.replicas.log.with_state(|state| state.applied);
        leased.any(has_it) && self.is_informed()
    }
}
