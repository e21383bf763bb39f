//! Begins the archive while this node leads the system group, keeps the catalog in it, deletes what
//! has expired, and wakes hibernating data clusters so that their leaders look after them.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use pyql_base::error::{Error, Result};
use pyql_catalog::SYSTEM_CLUSTER;
use pyql_catalog::archive::{ArchiveChange, ExpectedStore};
use pyql_manager::archive::ArchiveProgress;
use pyql_manager::{GroupHandle, Leaders};
use pyql_raft::clock::micros;
use pyql_raft::command::CatalogCommand;
use pyql_types::id::ClusterId;
use uuid::Uuid;

use crate::archiver::Archiver;
use crate::catalogs::CatalogArchiver;
use crate::coverage::heartbeats;
use crate::generations;
use crate::layout::{CATALOGS, File, NODES, cluster_folder};

/// The longest interval between two searches for what has expired or hibernates.
const SWEEP_EVERY: Duration = Duration::from_secs(3600);

/// The pause after a hibernating data cluster was woken.
const WAKE_EVERY: Duration = Duration::from_secs(1);

/// The interval between checks whether the cluster expects another store.
const POLL_EVERY: Duration = Duration::from_secs(1);

/// The number of characters of the store's address that the catalog keeps.
const ADDRESS_CHARACTERS_MAX: usize = 200;

/// Never returns.
pub(crate) fn run(
    archiver: Arc<Archiver>,
    group: Arc<GroupHandle>,
    leaders: Arc<Leaders>,
    progress: Arc<ArchiveProgress>,
) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        // The catalog of a new cluster is not complete until its founder is registered.
        let mut applied = group.log.node.catalog_applied();
        while group.catalog().nodes.is_empty() && applied.changed().await.is_ok() {}
        loop {
            let catalogs = CatalogArchiver::new(&archiver, &group, &progress);
            let until_lost = async {
                let begun = archiver
                    .retry(&progress.changes, name, || begin(&archiver, &group))
                    .await;
                tokio::select! {
                    biased;
                    () = catalogs.write() => {}
                    () = remember_store(&archiver, &group, &progress) => {}
                    () = keep_waking(&archiver, &group, &leaders, begun) => {}
                    () = keep_expiring(&archiver, &group, &progress) => {}
                }
            };
            tokio::select! {
                biased;
                () = catalogs.observe() => {}
                () = until_lost => {}
            }
            tracing::warn!(
                "the store has lost files, and the archive begins anew; pyql archive verify shows what is left"
            );
        }
    })
}

/// Deletes expired files at intervals. Never returns.
async fn keep_expiring(archiver: &Archiver, group: &GroupHandle, progress: &ArchiveProgress) {
    let mut oldest = archiver.oldest_restorable.subscribe();
    drop(oldest.wait_for(Option::is_some).await);
    loop {
        delete_expired(archiver, group, progress).await;
        group
            .runtime
            .sleep(SWEEP_EVERY.min(archiver.config.backup_every))
            .await;
    }
}

/// Wakes hibernating data clusters at intervals, and when the cluster expects another store. Never returns.
async fn keep_waking(archiver: &Archiver, group: &GroupHandle, leaders: &Leaders, begun: i64) {
    let node = &group.log.node;
    let expected_since =
        || node.with_catalog(|catalog| Some(catalog.archive.store.as_ref()?.since));
    loop {
        let since = expected_since();
        wake_hibernating(archiver, group, leaders, since.unwrap_or(begun).max(begun)).await;
        let next = group.runtime.now() + SWEEP_EVERY.min(archiver.config.backup_every);
        while expected_since() == since && group.runtime.now() < next {
            group.runtime.sleep(POLL_EVERY).await;
        }
    }
}

/// Has the cluster expect this node's store whenever it expects none. Never returns.
async fn remember_store(archiver: &Archiver, group: &GroupHandle, progress: &ArchiveProgress) {
    let attempt = || async {
        let address = archiver.config.location.address.chars();
        let store = ExpectedStore {
            id: identify_store(archiver).await?,
            address: address.take(ADDRESS_CHARACTERS_MAX).collect(),
            since: archiver.now(),
        };
        let command = CatalogCommand::Archive(ArchiveChange::Expect(store));
        group.agree(command).await
    };
    let mut applied = group.log.node.catalog_applied();
    loop {
        if group.catalog().archive.store.is_none() {
            archiver.retry(&progress.changes, name, attempt).await;
        }
        if applied.changed().await.is_err() {
            return std::future::pending().await;
        }
    }
}

/// Returns the id of the store, which gets one if it has none.
async fn identify_store(archiver: &Archiver) -> Result<Uuid> {
    if let Some(id) = archiver.read_store_id().await? {
        return Ok(id);
    }
    let id = archiver.archive.runtime().random_uuid();
    archiver.archive.put("", File::StoreId, id).await?;
    archiver.parts.archive.lock().store = Some(id);
    Ok(id)
}

/// Nothing waits for this, so a store that refuses deletions still gets all backups.
async fn delete_expired(archiver: &Archiver, group: &GroupHandle, progress: &ArchiveProgress) {
    let attempt = || async {
        expire(archiver, group).await.map_err(|error| {
            let message = format!("expired files are not deleted: {}", error.message());
            Error::new(error.state(), message)
        })
    };
    archiver.retry(&progress.backups, name, attempt).await;
    progress
        .backups
        .end(Ok(archiver.now()), group.runtime.now());
}

fn name() -> String {
    SYSTEM_CLUSTER.to_owned()
}

/// Begins the archive unless the store has it. Returns the time of its first catalog.
async fn begin(archiver: &Archiver, group: &GroupHandle) -> Result<i64> {
    let archive = &archiver.archive;
    if !archive.files("").await?.contains(&File::Group) {
        if group.catalog().archive.store.is_none()
            && let Some(other) = archive.other_cluster().await?
        {
            tracing::warn!(%other, "the store has the archive of another cluster; pyql doctor says what to do");
            let change = ArchiveChange::SetOtherCluster(Some(other));
            group.agree(CatalogCommand::Archive(change)).await?;
        }
        archive.put("", File::Group, archive.group).await?;
    }
    identify_store(archiver).await?;
    Ok(match archive.files(CATALOGS).await?.first() {
        Some(File::Catalog { time }) => *time,
        _ => archiver.now(),
    })
}

/// Wakes the data clusters that hibernated before the archive began, or before the last interval
/// between backups.
async fn wake_hibernating(archiver: &Archiver, group: &GroupHandle, leaders: &Leaders, begun: i64) {
    let before = begun.max(
        archiver
            .now()
            .saturating_sub(micros(archiver.config.backup_every)),
    );
    for cluster in group.catalog().clusters.values() {
        if cluster
            .group
            .closure()
            .is_some_and(|closure| closure.at < before)
        {
            // One without a majority is reported elsewhere, and tried again the next time.
            let _ = leaders.of(Some(cluster.id)).find_node().await;
            group.runtime.sleep(WAKE_EVERY).await;
        }
    }
}

/// Deletes the catalogs, generations and dropped data clusters that no point in time needs any more.
async fn expire(archiver: &Archiver, group: &GroupHandle) -> Result<()> {
    let archive = &archiver.archive;
    let oldest = archiver.oldest_restorable.borrow().unwrap_or(i64::MIN);
    let catalogs = archive.files(CATALOGS).await?;
    let earlier = catalogs.partition_point(|file| *file <= File::Catalog { time: oldest });
    archive
        .delete(CATALOGS, &catalogs[..earlier.saturating_sub(1)])
        .await?;
    let clusters = archive.clusters().await?;
    group.prove_leadership().await?;
    let catalog = group.catalog();
    for (node, heartbeat) in heartbeats(archive).await? {
        if !catalog.nodes.contains_key(&node) && heartbeat.timeline.time <= oldest {
            archive.delete(NODES, &[File::Node(node)]).await?;
        }
    }
    for cluster in clusters {
        match catalog.cluster(cluster) {
            Some(_) => generations::expire(archive, cluster, oldest).await?,
            None => expire_dropped(archiver, cluster, oldest).await?,
        }
    }
    Ok(())
}

async fn expire_dropped(archiver: &Archiver, cluster: ClusterId, oldest: i64) -> Result<()> {
    let archive = &archiver.archive;
    let folder = cluster_folder(cluster);
    let files = archive.files(&folder).await?;
    match files.first() {
        Some(File::Dropped { time }) if *time <= oldest => {
            generations::delete(archive, &generations::list(archive, cluster).await?).await?;
            archive.delete(&folder, &files).await
        }
        Some(File::Dropped { .. }) => Ok(()),
        _ => {
            archive
                .put(
                    &folder,
                    File::Dropped {
                        time: archiver.now(),
                    },
                    (),
                )
                .await
        }
    }
}
