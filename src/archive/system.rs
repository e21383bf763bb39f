//! Begins the archive while this node leads the system group, keeps the catalog in it, deletes what
//! has expired, and has closed data clusters opened so that their leaders look after them.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use pyql_base::error::{Error, Result};
use pyql_catalog::SYSTEM_CLUSTER;
use pyql_dispatch::leaders::Leaders;
use pyql_manager::GroupHandle;
use pyql_manager::archive::ArchiveProgress;
use pyql_types::id::ClusterId;

use crate::archiver::{Archiver, micros};
use crate::catalogs::CatalogArchiver;
use crate::generations;
use crate::layout::{CATALOGS, File, cluster_folder};

/// The longest interval between two searches for what has expired or is closed.
const SWEEP_EVERY: Duration = Duration::from_secs(3600);

/// The pause after a closed data cluster was opened.
const OPEN_EVERY: Duration = Duration::from_secs(1);

/// Never returns.
pub(crate) fn run(
    archiver: Arc<Archiver>,
    group: Arc<GroupHandle>,
    leaders: Arc<Leaders>,
    progress: Arc<ArchiveProgress>,
) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        loop {
            let catalogs = CatalogArchiver::new(&archiver, &group, &progress);
            let until_lost = async {
                let begun = archiver
                    .persist(&progress.changes, name, || begin(&archiver))
                    .await;
                tokio::select! {
                    biased;
                    () = catalogs.write() => {}
                    () = sweep(&archiver, || open_closed(&archiver, &group, &leaders, begun)) => {}
                    () = sweep(&archiver, || delete_expired(&archiver, &group, &progress)) => {}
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

/// Repeats a search at intervals. Never returns.
async fn sweep<F: Future<Output = ()>>(archiver: &Archiver, search: impl Fn() -> F) {
    loop {
        search().await;
        let pause = SWEEP_EVERY.min(archiver.config.backup_every);
        archiver.archive.runtime().sleep(pause).await;
    }
}

/// Nothing waits for this, so a store that refuses deletions still gets all backups.
async fn delete_expired(archiver: &Archiver, group: &GroupHandle, progress: &ArchiveProgress) {
    let attempt = || async {
        expire(archiver, group).await.map_err(|error| {
            let message = format!("expired files are not deleted: {}", error.message());
            Error::new(error.state(), message)
        })
    };
    archiver.persist(&progress.backups, name, attempt).await;
    progress
        .backups
        .end(Ok(archiver.now()), group.runtime.now());
}

fn name() -> String {
    SYSTEM_CLUSTER.to_owned()
}

/// Begins the archive unless the store has it. Returns the time of its first catalog.
async fn begin(archiver: &Archiver) -> Result<i64> {
    let archive = &archiver.archive;
    if !archive.files("").await?.contains(&File::Group) {
        archive.put("", File::Group, archive.group).await?;
    }
    archiver.check_store().await?;
    Ok(match archive.files(CATALOGS).await?.first() {
        Some(File::Catalog { time }) => *time,
        _ => archiver.now(),
    })
}

/// Opens the data clusters that were closed before the archive began, or before the last interval
/// between backups.
async fn open_closed(archiver: &Archiver, group: &GroupHandle, leaders: &Leaders, begun: i64) {
    let before = begun.max(
        archiver
            .now()
            .saturating_sub(micros(archiver.config.backup_every)),
    );
    for cluster in group.catalog().clusters.values() {
        if cluster.group.closure().is_some_and(|it| it.at < before) {
            // One without a majority is reported elsewhere, and tried again the next time.
            let _ = leaders.of(Some(cluster.id)).find_node().await;
            group.runtime.sleep(OPEN_EVERY).await;
        }
    }
}

/// Deletes the catalogs, generations and dropped data clusters that no moment needs any more.
async fn expire(archiver: &Archiver, group: &GroupHandle) -> Result<()> {
    let (archive, oldest) = (&archiver.archive, archiver.oldest_moment());
    let catalogs = archive.files(CATALOGS).await?;
    let earlier = catalogs.partition_point(|it| *it <= File::Catalog { time: oldest });
    archive
        .delete(CATALOGS, &catalogs[..earlier.saturating_sub(1)])
        .await?;
    let clusters = archive.clusters().await?;
    group.prove_leadership().await?;
    let catalog = group.catalog();
    for cluster in clusters {
        match catalog.cluster(cluster) {
            Some(_) => generations::expire(archive, cluster, oldest).await?,
            None => expire_dropped(archiver, cluster, oldest).await?,
        }
    }
    Ok(())
}

async fn expire_dropped(archiver: &Archiver, cluster: ClusterId, oldest: i64) -> Result<()> {
    let (archive, folder) = (&archiver.archive, cluster_folder(cluster));
    let files = archive.files(&folder).await?;
    match files.first() {
        Some(File::Dropped { time }) if *time <= oldest => {
            generations::delete(archive, &generations::list(archive, cluster).await?).await?;
            archive.delete(&folder, &files).await
        }
        Some(_) => Ok(()),
        None => {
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
