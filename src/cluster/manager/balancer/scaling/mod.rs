//! Decides when a data cluster with a range of read replicas gets or loses a replica.
//!
//! [`Scaler::decide`] reads no clock and asks no node. The directory has the replicas and the
//! decisions, so a failover only restarts the waiting periods.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::time::Duration;

use pyql_catalog::budget::Limit;
use pyql_catalog::placement::MemberRole::ReadReplica;
use pyql_catalog::placement::Placement;
use pyql_catalog::scaling::{ScalingAction, ScalingDecision};
use pyql_catalog::{Catalog, Cluster};
use pyql_raft::command::CatalogCommand;
use pyql_types::id::{ClusterId, Index, NodeId};

use super::load::{Health, Loads, added_for_load, nodes_with, weight};
use super::plan::{OWNER_MOVES_MAX, WISHED_MOVES_MAX};
use super::usage::Usage;

/// The mean share of their capacity from which the replicas are busy.
const BUSY_MIN: f64 = 0.7;

/// A replica can go if the other replicas would then stay below this share. The gap to
/// [`BUSY_MIN`] keeps a change from causing the opposite change.
const QUIET_MAX: f64 = 0.4;

/// A node that uses more of its CPUs gets no replica. Nodes without a replica relay the reads of
/// their own clients, so they are rarely idle.
const TARGET_CPU_MAX: f64 = 0.7;

/// A node needs this multiple of the replica's size, since a copy arrives as a file first.
const DISK_FACTOR: u64 = 3;

/// The number of measurements in the shorter waiting period, and their minimum interval.
const SAMPLES: u32 = 3;
const SAMPLE_EVERY_MIN: Duration = Duration::from_secs(1);

/// The time after which an obstacle is recorded again.
const HOLD_REPEAT_MICROS: i64 = 6 * 3600 * 1_000_000;

/// A node's settings for autoscaling.
#[derive(Clone, Copy, Debug)]
pub struct ScalingConfig {
    /// How long the replicas must be busy before a read replica is added.
    pub out_after: Duration,
    /// How long the replicas must be quiet before a read replica is removed.
    pub in_after: Duration,
    /// The most voters that a user can ask for: the nodes that an autoscaler always keeps.
    pub max_voters: u32,
}

impl ScalingConfig {
    /// The settings without flags.
    pub const DEFAULT: ScalingConfig = ScalingConfig {
        out_after: Duration::from_secs(60),
        in_after: Duration::from_secs(600),
        max_voters: Placement::VOTERS_MAX,
    };

    pub(super) fn sample_every(&self) -> Duration {
        (self.out_after.min(self.in_after) / SAMPLES).max(SAMPLE_EVERY_MIN)
    }
}

/// What one round of decisions depends on.
pub(super) struct Facts<'a> {
    pub(super) catalog: &'a Catalog,
    pub(super) health: &'a BTreeMap<NodeId, Health>,
    pub(super) usage: &'a Usage,
    /// The data clusters that are moving.
    pub(super) in_flight: Vec<ClusterId>,
    /// The size of this node's disk, on which the default storage quota depends.
    pub(super) disk_bytes: Option<u64>,
    pub(super) unix_micros: i64,
}

/// Remembers how long each data cluster has been busy or quiet.
pub(super) struct Scaler {
    config: ScalingConfig,
    trends: BTreeMap<ClusterId, Trend>,
}

#[derive(Default)]
struct Trend {
    /// The version of the assignment that was measured.
    version: Index,
    busy_for: Duration,
    quiet_for: Duration,
}

/// The load of one data cluster on all its members.
#[derive(Default)]
struct Demand {
    /// The members that answer reads, and the sum of their busy shares.
    serving: u32,
    busy: f64,
    reads: u64,
    writes: u64,
    has_silent_member: bool,
    /// False while the data cluster hibernates.
    is_open: bool,
}

impl Demand {
    fn of(cluster: &Cluster, usage: &Usage) -> Demand {
        let mut demand = Demand::default();
        for member in cluster.group.assignment.members.keys() {
            let node = usage.nodes.get(&member.node);
            demand.has_silent_member |= node.is_none();
            if let Some(own) = node.and_then(|usage| usage.clusters.get(&cluster.id)) {
                demand.serving += u32::from(own.busy.is_some());
                demand.busy += own.busy.unwrap_or(0.0);
                demand.reads += own.reads;
                demand.writes += own.writes;
                demand.is_open = true;
            }
        }
        demand
    }

    /// The mean busy share if so many replicas were removed.
    fn mean_without(&self, removed: u32) -> f64 {
        self.busy / f64::from(self.serving.saturating_sub(removed).max(1))
    }
}

impl Scaler {
    pub(super) fn new(config: ScalingConfig) -> Scaler {
        Scaler {
            config,
            trends: BTreeMap::new(),
        }
    }

    /// Takes in the usage since the last call, and returns the decisions that are due.
    pub(super) fn decide(&mut self, mut facts: Facts<'_>) -> Vec<CatalogCommand> {
        let catalog = facts.catalog;
        let mut earlier = std::mem::take(&mut self.trends);
        let mut commands = Vec::new();
        let mut taken = Vec::new();
        for cluster in catalog.clusters.values() {
            // A copy slows reads down, so only intervals without any move count.
            if cluster.placement.read_replicas.maximum().is_none() || cluster.group.is_moving() {
                continue;
            }
            let demand = Demand::of(cluster, facts.usage);
            let version = cluster.group.assignment.version;
            let mut trend = Trend {
                version,
                ..Trend::default()
            };
            if let Some(old) = earlier
                .remove(&cluster.id)
                .filter(|state| state.version == version)
            {
                if demand.mean_without(0) >= BUSY_MIN {
                    trend.busy_for = old.busy_for + facts.usage.interval;
                } else if demand.mean_without(1) < QUIET_MAX && !demand.has_silent_member {
                    trend.quiet_for = old.quiet_for + facts.usage.interval;
                }
            }
            let cannot_scale = demand.is_open && demand.serving == 0 && !demand.has_silent_member;
            let decision = if !facts.may_move(cluster) {
                None
            } else if trend.busy_for >= self.config.out_after {
                facts.scale_out(cluster, &demand, trend.busy_for, &taken)
            } else if trend.quiet_for >= self.config.in_after {
                facts.scale_in(cluster, &demand, trend.quiet_for)
            } else {
                None
            };
            let decision = decision.or_else(|| {
                let reason = "no embedded replica serves reads, and pyql adds no external replicas";
                facts.hold(cluster, cannot_scale.then(|| reason.to_owned())?)
            });
            self.trends.insert(cluster.id, trend);
            let Some(decision) = decision else { continue };
            if let Some(node) = decision.action.node() {
                facts.in_flight.push(cluster.id);
                taken.push(node);
            }
            commands.push(CatalogCommand::Scale {
                cluster: cluster.id,
                replaces: version,
                decision,
            });
        }
        commands
    }
}

impl Facts<'_> {
    /// Scaling shares the limits of the other moves that owners cause.
    fn may_move(&self, cluster: &Cluster) -> bool {
        let moving = self
            .in_flight
            .iter()
            .filter_map(|id| self.catalog.cluster(*id));
        self.in_flight.len() < WISHED_MOVES_MAX
            && moving.filter(|other| other.owner == cluster.owner).count() < OWNER_MOVES_MAX
    }

    /// The usage of the `taken` nodes is out of date, because this round has changed their members.
    fn scale_out(
        &self,
        cluster: &Cluster,
        demand: &Demand,
        lasted: Duration,
        taken: &[NodeId],
    ) -> Option<ScalingDecision> {
        let count = read_replicas(cluster);
        let hold =
            |obstacle: &str| self.hold(cluster, format!("the replicas are busy, but {obstacle}"));
        if count >= cluster.placement.read_replicas.maximum()? {
            return hold("max_read_replicas is reached");
        }
        if self.catalog.is_balancer_paused {
            return hold("the balancer is paused");
        }
        if demand.writes > demand.reads {
            return hold("writes outnumber reads, and each write waits for every replica");
        }
        if self.is_over_quota(cluster) {
            return hold("the owner has reached the limit storage_bytes_per_user");
        }
        let loads = Loads::empty(self.catalog, self.health);
        let open = loads.open_nodes(&cluster.placement);
        let mut nodes: Vec<_> = open.filter(|node| self.has_room(cluster, *node)).collect();
        if nodes.is_empty() {
            return hold("no other node qualifies and has spare CPU time, memory and disk space");
        }
        nodes.retain(|node| !taken.contains(node));
        let node = nodes
            .into_iter()
            .min_by_key(|node| self.cpu_percent(*node))?;
        Some(ScalingDecision {
            at: self.unix_micros,
            action: ScalingAction::Add(node),
            read_replicas: count + 1,
            reason: explain("busy", lasted, demand),
        })
    }

    fn scale_in(
        &self,
        cluster: &Cluster,
        demand: &Demand,
        lasted: Duration,
    ) -> Option<ScalingDecision> {
        let added = added_for_load(cluster, &cluster.group.assignment.roles());
        // Kubernetes removes the newest node first, which then has less to move.
        let node = added.into_iter().max()?;
        if self.catalog.is_balancer_paused {
            let reason = "the replicas are quiet, but the balancer is paused";
            return self.hold(cluster, reason.to_owned());
        }
        Some(ScalingDecision {
            at: self.unix_micros,
            action: ScalingAction::Remove(node),
            read_replicas: read_replicas(cluster) - 1,
            reason: explain("quiet", lasted, demand),
        })
    }

    /// Returns `None` if the obstacle was recorded recently, and nothing has changed since.
    fn hold(&self, cluster: &Cluster, reason: String) -> Option<ScalingDecision> {
        let history = cluster.group.scaling.iter().rev();
        let is_known = history
            .take_while(|event| event.action == ScalingAction::Hold)
            .any(|event| {
                event.reason == reason && self.unix_micros - event.at < HOLD_REPEAT_MICROS
            });
        (!is_known).then(|| ScalingDecision {
            at: self.unix_micros,
            action: ScalingAction::Hold,
            read_replicas: read_replicas(cluster),
            reason,
        })
    }

    fn is_over_quota(&self, cluster: &Cluster) -> bool {
        let limit = Limit::StorageBytesPerUser;
        let counted = self.catalog.counted(limit, cluster.owner);
        let used: u64 = counted
            .map(|cluster| cluster.group.report.storage_bytes)
            .sum();
        let quota = self.catalog.limit(limit, cluster.owner, self.disk_bytes);
        quota.is_some_and(|quota| used >= quota)
    }

    fn has_room(&self, cluster: &Cluster, id: NodeId) -> bool {
        let (Some(node), Some(usage)) = (self.catalog.nodes.get(&id), self.usage.nodes.get(&id))
        else {
            return false;
        };
        let clusters = self.catalog.clusters.values();
        let hosted: Vec<_> = clusters
            .filter(|cluster| cluster.group.assignment.on(id).is_some())
            .collect();
        // The copies of moving data clusters may still be on their way.
        let arriving = hosted.iter().filter(|cluster| cluster.group.is_moving());
        let bytes = arriving.fold(weight(cluster), |sum, cluster| {
            sum.saturating_add(weight(cluster))
        });
        let needed = bytes.saturating_mul(DISK_FACTOR * u64::from(node.replicas));
        cluster.group.assignment.on(id).is_none()
            && self.health.get(&id) >= Some(&Health::Answers)
            && node.replicas > 0
            && node
                .members_max()
                .is_none_or(|members_max| members_max > hosted.len() as u64)
            && usage.cpu < TARGET_CPU_MAX
            && usage
                .free_disk_bytes
                .is_none_or(|free_bytes| free_bytes >= needed)
    }

    fn cpu_percent(&self, node: NodeId) -> Option<u32> {
        self.usage
            .nodes
            .get(&node)
            .map(|usage| (100.0 * usage.cpu) as u32)
    }
}

fn read_replicas(cluster: &Cluster) -> u32 {
    nodes_with(&cluster.group.assignment.roles(), ReadReplica).count() as u32
}

fn explain(state: &str, lasted: Duration, demand: &Demand) -> String {
    let seconds = lasted.as_secs();
    let percent = 100.0 * demand.mean_without(0);
    format!("the replicas were {state} for {seconds} s: reads took {percent:.0}% of their capacity")
}
