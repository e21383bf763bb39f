//! Applies the [limits](pyql_catalog::budget) on storage to the data clusters that this node leads.
//!
//! The data clusters of an owner share one limit. Those that other nodes lead count with the sizes
//! that their leaders have last reported, so an owner can exceed it by what these write in a second.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use pyql_catalog::Cluster;
use pyql_catalog::budget::Limit;
use pyql_catalog::footprint::Footprint;
use pyql_replication::cluster::DataCluster;
use pyql_transaction::storage::StorageAllowance;
use pyql_types::id::UserId;

use super::group::NodeParts;

/// The interval at which the data clusters with new writes are measured.
const MEASURE_EVERY: Duration = Duration::from_secs(1);

const STORAGE: Limit = Limit::StorageBytesPerUser;

/// Measures the storage at intervals, and when a limit has changed. Never returns.
pub(crate) async fn keep_measuring(parts: &NodeParts) {
    let node = &parts.logs.node;
    let mut applied = node.catalog_applied();
    loop {
        let limits = node.catalog().limits.clone();
        measure_storage(parts).await;
        let changed = applied.wait_for(|_| node.with_catalog(|catalog| catalog.limits != limits));
        drop(parts.runtime.timeout(MEASURE_EVERY, changed).await);
    }
}

/// The value of a limit for the data clusters of an owner, and how much of it they use.
pub fn usage(parts: &NodeParts, limit: Limit, owner: UserId) -> (Option<u64>, u64) {
    let node = &parts.logs.node;
    let catalog = node.catalog();
    let counted = catalog.counted(limit, owner);
    let stored = |cluster: &Arc<Cluster>| match parts.led(cluster.id) {
        Some(led) => led.sequencer.storage.measured().file_bytes,
        None => cluster.group.report.storage_bytes,
    };
    let used = match limit {
        Limit::Databases | Limit::DatabasesPerUser => counted.count() as u64,
        Limit::DefinitionBytes | Limit::DefinitionBytesPerUser => {
            counted.map(|cluster| node.definition_bytes(cluster)).sum()
        }
        Limit::StorageBytesPerUser => counted.map(stored).sum(),
        Limit::CatalogBytes | Limit::CatalogBytesPerUser => {
            Footprint::of(&catalog).used(limit, owner)
        }
    };
    (node.limit(limit, owner), used)
}

/// Tells each sequencer on this node how much the data clusters of its owner have left.
pub async fn measure_storage(parts: &NodeParts) {
    // An older measurement must not replace the allowances of a newer one.
    let _alone = parts.measuring.lock().await;
    let catalog = parts.logs.node.catalog();
    let holder = |entry: &Cluster| catalog.quota_holder(STORAGE, entry.owner);
    let mut by_owner = BTreeMap::<UserId, Vec<_>>::new();
    for cluster in parts.all_led() {
        if let Some(entry) = catalog.cluster(cluster.id) {
            cluster.measure_storage().await;
            by_owner.entry(holder(entry)).or_default().push(cluster);
        }
    }
    if by_owner.is_empty() {
        return;
    }
    let mut used = BTreeMap::<UserId, u64>::new();
    for entry in catalog.clusters.values() {
        *used.entry(holder(entry)).or_default() += used_by(parts, entry);
    }
    for (owner, clusters) in by_owner {
        let limit = parts.logs.node.limit(STORAGE, owner);
        let allowance = limit.map(|limit| StorageAllowance::new(limit, used[&owner]));
        for cluster in clusters {
            cluster.sequencer.storage.allow(allowance.clone());
        }
    }
}

/// Gives a data cluster whose term begins here what the owner's data clusters leave.
pub(super) fn admit(parts: &NodeParts, cluster: &Arc<DataCluster>) {
    let catalog = parts.logs.node.catalog();
    if let Some(owner) = catalog.cluster(cluster.id).map(|cluster| cluster.owner)
        && let Some(limit) = parts.logs.node.limit(STORAGE, owner)
    {
        let owned = || catalog.counted(STORAGE, owner);
        let shared =
            owned().find_map(|cluster| parts.led(cluster.id)?.sequencer.storage.allowance());
        let new =
            || StorageAllowance::new(limit, owned().map(|cluster| used_by(parts, cluster)).sum());
        cluster
            .sequencer
            .storage
            .allow(Some(shared.unwrap_or_else(new)));
    }
    parts.note_led(cluster);
}

fn used_by(parts: &NodeParts, entry: &Cluster) -> u64 {
    let reported = entry.group.report.storage_bytes;
    match parts.led(entry.id) {
        Some(led) if led.sequencer.storage.is_measured() => led.sequencer.storage.used(),
        Some(led) => reported + led.sequencer.storage.used(),
        None => reported,
    }
}
