//! What a node reports about itself: its room, its certificate and its part of the archive.

use std::net::{IpAddr, SocketAddr};

use pyql_base::invariant::{Violations, violations};
use pyql_base::platform::{machine_bytes, resident_bytes};
use pyql_manager::GroupServices;
use pyql_raft::DamageSummary;
use serde::{Deserialize, Serialize};

use super::Http;

/// The maximum number of damaged members, and of directories with their files, that a node reports.
const DAMAGED_MAX: usize = 20;

/// A node's report on its own state. Times are in microseconds since 1970.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Vitals {
    /// The node's wall clock when it made the report.
    pub time: i64,
    /// Whether the node leads the system group with a majority, or follows its leader.
    pub in_quorum: bool,
    /// Whether a load balancer should send clients to the node.
    pub ready: bool,
    /// The free and the total bytes of the log's disk.
    pub disk: Option<[u64; 2]>,
    /// Whether the disk is too full for writes.
    pub refuses_writes: bool,
    /// Whether the node was started from an older copy of its directory, and therefore may not
    /// vote.
    pub is_rolled_back: bool,
    /// The data clusters whose members on this node are damaged.
    pub damaged: Vec<DamageSummary>,
    /// The name of the database and the path for each directory with files of a damaged member.
    pub kept_files: Vec<(String, String)>,
    /// A node of another cluster that expects one of its members at this node's address.
    pub foreign_caller: Option<IpAddr>,
    /// Why copies of external replicas have lately not been allowed to join.
    #[serde(default)]
    pub refused_copies: Vec<String>,
    /// The checks of invariants that have failed since the node started.
    pub violations: Option<Violations>,
    /// When the certificate for clients expires; `None` if it was generated.
    pub certificate_ends: Option<i64>,
    /// The resident bytes of the process, and the most that it may have.
    pub memory: Option<[u64; 2]>,
    /// `None` if the node has no archive.
    pub archive: Option<ArchiveVitals>,
    /// Why the node does not write to the store that the cluster expects.
    pub archive_mismatch: Option<String>,
    /// The databases of which a proxy's directory has the only copy.
    #[serde(default)]
    pub only_in_directory: Vec<String>,
    /// Another cluster whose archive was in the store first.
    pub archive_other_cluster: Option<uuid::Uuid>,
    /// Where the node listens for PostgreSQL clients.
    pub pg: Option<SocketAddr>,
}

/// The worst state of the archive among the groups that a node leads.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct ArchiveVitals {
    /// For how long changes have waited to be archived.
    pub lag_seconds: f64,
    /// The age of the last backup of a data cluster that has changed since.
    pub backup_age_seconds: f64,
    /// For how long a backup has been due.
    pub backup_overdue_seconds: f64,
    /// Why the last attempt to use the store has failed.
    pub failure: Option<String>,
}

impl ArchiveVitals {
    pub(super) fn of(services: &GroupServices) -> Option<ArchiveVitals> {
        let now = services.group.log.node.clock.now();
        let raise = |most: &mut f64, since: Option<i64>| {
            *most = most.max(since.map_or(0.0, |since| (now - since) as f64 / 1e6));
        };
        let mut vitals = ArchiveVitals::default();
        for progress in services
            .node_services
            .all_leading()
            .iter()
            .filter_map(|leading| leading.archive())
        {
            let state = progress.state.lock().clone();
            raise(&mut vitals.lag_seconds, state.behind_since);
            if state.lacks_backup {
                raise(&mut vitals.lag_seconds, state.due_since);
            }
            raise(&mut vitals.backup_age_seconds, state.outdated_backup);
            raise(&mut vitals.backup_overdue_seconds, state.due_since);
            vitals.failure = vitals.failure.or_else(|| progress.failure());
        }
        let parts = &services.group.parts;
        vitals.failure = vitals
            .failure
            .or_else(|| parts.archive.lock().failure.clone());
        parts.log_retention.is_archived.then_some(vitals)
    }
}

pub(super) async fn vitals(http: &Http) -> Vitals {
    let quorum = http.check_quorum().await;
    let services = &http.services;
    Vitals {
        memory: resident_bytes().map(|resident| [resident, machine_bytes()]),
        archive: ArchiveVitals::of(services),
        archive_mismatch: services.group.parts.archive_mismatch(),
        only_in_directory: services.group.parts.only_in_directory(),
        archive_other_cluster: services.catalog().archive.other_cluster,
        in_quorum: quorum.in_quorum,
        ready: quorum.ready,
        disk: services.group.log.node.disk_bytes(),
        is_rolled_back: services.group.log.node.is_rolled_back(),
        damaged: damaged(services).take(DAMAGED_MAX).collect(),
        kept_files: kept_files(services),
        foreign_caller: services.group.parts.foreign_caller(),
        refused_copies: services
            .group
            .parts
            .refused_copies
            .recent(services.runtime().now()),
        refuses_writes: services.group.log.node.check_disk_space().is_err(),
        certificate_ends: *services.metrics().certificate_ends.lock(),
        time: services.runtime().unix_micros(),
        violations: violations(),
        pg: Some(http.node.pg),
    }
}

/// Describes the existing data clusters whose members on this node are damaged.
pub(super) fn damaged(services: &GroupServices) -> impl Iterator<Item = DamageSummary> {
    let node = &services.group.log.node;
    node.damaged
        .all()
        .into_values()
        .filter_map(|damage| node.damage_summary(damage.cluster))
}

fn kept_files(services: &GroupServices) -> Vec<(String, String)> {
    let catalog = services.catalog();
    let kept = services.group.parts.host.kept_directories().into_iter();
    let described = kept.take(DAMAGED_MAX).map(|(id, path)| {
        let name = catalog.cluster(id).map(|cluster| cluster.name.clone());
        (
            name.unwrap_or_else(|| id.to_string()),
            path.display().to_string(),
        )
    });
    described.collect()
}
