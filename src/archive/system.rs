//! Archives the catalog while this node leads the system group, deletes what has expired, and has
//! closed data clusters opened so that their leaders look after them.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use pyql_base::error::Result;
use pyql_catalog::{Catalog, SYSTEM_CLUSTER};
use pyql_dispatch::leaders::Leaders;
use pyql_manager::GroupHandle;
use pyql_manager::archive::ArchiveProgress;
use pyql_types::id::ClusterId;

use crate::archiver::{Archiver, micros};
use crate::layout::{CATALOGS, File, cluster_folder};
use crate::records::CatalogRecord;
use crate::{excerpt, generations};

/// The shortest interval between two catalogs.
const CATALOG_EVERY: Duration = Duration::from_millis(500);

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
            progress.state.lock().behind_since = Some(archiver.now());
            let begun = archiver
                .persist(&progress.changes, name, || begin(&archiver))
                .await;
            tokio::select! {
                biased;
                () = write_catalogs(&archiver, &group, &progress) => {}
                () = sweep(&archiver, &group, &leaders, &progress, begun) => {}
                () = loss(&archiver, &progress) => {}
            }
            tracing::warn!(
                "the store has lost the archive, which begins anew; earlier moments cannot be restored"
            );
        }
    })
}

/// Opens closed data clusters and deletes what has expired, at intervals. Never returns.
async fn sweep(
    archiver: &Archiver,
    group: &GroupHandle,
    leaders: &Leaders,
    progress: &ArchiveProgress,
    begun: i64,
) {
    let job = &progress.backups;
    loop {
        open_closed(archiver, group, leaders, begun).await;
        archiver
            .persist(job, name, || expire(archiver, group))
            .await;
        job.end(Ok(archiver.now()), group.runtime.now());
        let pause = SWEEP_EVERY.min(archiver.config.backup_every);
        group.runtime.sleep(pause).await;
    }
}

/// Returns when the store answers, but no longer has the archive or any of its catalogs.
async fn loss(archiver: &Archiver, progress: &ArchiveProgress) {
    let archive = &archiver.archive;
    let is_lost = || async {
        let has_written = progress.state.lock().behind_since.is_none();
        Ok(!archive.files("").await?.contains(&File::Group)
            || has_written && archive.files(CATALOGS).await?.is_empty())
    };
    loop {
        archive.runtime().sleep(archiver.check_every()).await;
        if archiver.persist(&progress.backups, name, is_lost).await {
            return;
        }
    }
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

/// Writes the catalog whenever its archived part has changed. Never returns.
async fn write_catalogs(archiver: &Archiver, group: &GroupHandle, progress: &ArchiveProgress) {
    let mut applied = group.log.node.catalog_applied();
    let mut written: Option<Arc<Catalog>> = None;
    let list = || archiver.archive.files(CATALOGS);
    let mut previous = match archiver.persist(&progress.changes, name, list).await.last() {
        Some(File::Catalog { time }) => Some(*time),
        _ => None,
    };
    loop {
        applied.mark_unchanged();
        let catalog = Arc::new(excerpt::archived(&group.catalog()));
        if written.as_ref() != Some(&catalog) {
            // The clock of the last leader may have been ahead.
            let time = archiver
                .now()
                .max(previous.map_or(0, |it| it.saturating_add(1)));
            progress.state.lock().behind_since = Some(time);
            let write = || async {
                // A deposed leader's catalog would seem newer than it is.
                group.prove_leadership().await?;
                let catalog = catalog.clone();
                archiver
                    .archive
                    .put(
                        CATALOGS,
                        File::Catalog { time },
                        CatalogRecord { catalog, previous },
                    )
                    .await
            };
            archiver.persist(&progress.changes, name, write).await;
            progress.state.lock().behind_since = None;
            progress.changes.end(Ok(time), group.runtime.now());
            (written, previous) = (Some(catalog), Some(time));
        }
        group.runtime.sleep(CATALOG_EVERY).await;
        if applied.changed().await.is_err() {
            return std::future::pending().await;
        }
    }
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
