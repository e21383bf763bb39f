//! Pins or copies a data cluster at one index of its log, while clients go on.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use pyql_base::error::{Error, Result, SqlState};
use pyql_catalog::schema::Schema;
use pyql_catalog::source::Phase;
use pyql_catalog::{Replica, ReplicaLocation, ReplicaState, SequenceValues};
pub use pyql_endpoint::CopyFile;
use pyql_endpoint::{CopyProgress, CopySource, Fault};
use pyql_manager::GroupServices;
use pyql_manager::source::Order;
use pyql_replication::cluster::DataCluster;
use pyql_replication::originals;
use pyql_sqlite::transfer::TransferSource;
use pyql_transaction::error::dropped;
use pyql_types::id::Index;
use tokio_util::sync::CancellationToken;

use super::format::Head;
use super::row_source::RowSource;
use super::rows::failed;
use super::sequences::ReplayedSequences;
use super::{history, lacks};

/// The timeout for the replicas in sync to apply an entry.
const STABLE_MAX: Duration = Duration::from_secs(60);

/// The timeout for copying a replica; then another one is tried.
const COPY_MAX: Duration = Duration::from_secs(24 * 3600);

/// The timeout for getting the counters of a source that is followed.
const CATCH_UP_MAX: Duration = Duration::from_secs(10);

/// The words in the errors for a replica from which no snapshot could be taken.
pub const COPY_FAILED: &str = "cannot be copied";

/// What is needed to take a [`Snapshot`].
pub struct SnapshotRequest<'a> {
    /// The services of the data cluster's leader.
    pub services: &'a GroupServices,
    /// The data cluster from one of whose replicas the rows are copied.
    pub cluster: &'a DataCluster,
    /// Once this is cancelled, no other replica is tried.
    pub cancel: &'a CancellationToken,
    /// Called for each replica that is tried. It returns the counter of the copied rows.
    pub begin: &'a (dyn Fn(&ReplicaLocation) -> Arc<CopyProgress> + Sync),
}

/// A data cluster at one index.
pub struct Snapshot {
    /// A file like that of an embedded replica.
    pub file: CopyFile,
    /// Only [`take`] counts the rows.
    pub head: Head,
    /// The schema of the file, with the hidden tables of a source.
    pub schema: Arc<Schema>,
    /// The position of each sequence when the rows were copied.
    pub sequence_values: SequenceValues,
}

/// Copies the data cluster for a backup, with all writes that were acknowledged before.
pub async fn take(request: &SnapshotRequest<'_>) -> Result<Snapshot> {
    let (mut snapshot, _) = for_backup(request, false).await?;
    let count = move || {
        let reader = TransferSource::open(snapshot.file.path()).map_err(failed)?;
        snapshot.head.rows = reader.count(&snapshot.schema).map_err(failed)?;
        Ok(snapshot)
    };
    request.cluster.runtime.blocking(count).await
}

/// Like [`take_or_pin`], after the source was asked for its definitions and for what stays in it.
pub(super) async fn for_backup(
    request: &SnapshotRequest<'_>,
    may_pin: bool,
) -> Result<(Snapshot, Option<RowSource>)> {
    originals::save(&request.services.cluster.get()?, originals::BACKUP_WAIT).await;
    let (mut snapshot, pinned) = take_or_pin(request, may_pin).await?;
    snapshot.head.lacks = Box::pin(lacks::list(request.cluster, &snapshot.schema)).await;
    Ok((snapshot, pinned))
}

/// Like [`take`]. With `may_pin`, a replica of this node is not copied. The rows must then be read
/// from the returned source, since the snapshot's file is that of the replica.
pub(super) async fn take_or_pin(
    request: &SnapshotRequest<'_>,
    may_pin: bool,
) -> Result<(Snapshot, Option<RowSource>)> {
    let cluster = request.cluster;
    request.services.group.prove_leadership().await?;
    cluster.replicas.idle.note_use();
    let mut time = cluster.log.node.clock.now();
    let state = cluster.log.state();
    let _hold = request
        .services
        .manager()?
        .compactor
        .hold_log(state.applied);
    let catalog = &request.services.catalog();
    let entry = cluster.entry()?;
    let before = state.cluster.as_ref().ok_or_else(dropped)?;
    // The positions of sequences are not in the replicas. The log may have a restart that is refused.
    let mut sequences = ReplayedSequences::new(before.sequence_values_with_dropped());
    sequences.advance(&cluster.allocator.possible_positions(), true);
    // Replicas that were just opened pass the fencing entry only after their checks.
    let fencing_index = cluster.log.fencing_index().unwrap_or_default();
    wait_until_stable(cluster, before.last_write.max(fencing_index)).await?;
    let (copy, pinned) = copy_any(request, before.last_write, may_pin).await?;
    history::scan(&cluster.log, state.applied, copy.index, |entry| {
        if let Some(moved) = history::sequence_values(entry, cluster.id) {
            sequences.advance(moved, history::has_refusal(entry));
            time = time.max(entry.time.unwrap_or(time));
        }
    })
    .await?;
    let mut sequence_values = sequences.finish(&copy.schema);
    if copy.schema.is_hidden() {
        let message = "the pyql database has no tables to back up until its source is imported";
        return Err(Error::new(
            SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE,
            message,
        ));
    }
    if copy
        .schema
        .source
        .as_ref()
        .is_some_and(|source| source.phase == Phase::Following)
    {
        sequence_values = counters_of_source(request).await?;
    }
    let head = Head {
        format: catalog.common_format(),
        group: cluster.log.node.group(),
        epoch: before.epoch.map_or(0, |epoch| epoch.number),
        cluster: cluster.id,
        name: entry.name.clone(),
        owner: catalog
            .principal(entry.owner)
            .map(|owner| owner.name.clone())
            .unwrap_or_default(),
        index: copy.index.max(state.applied),
        time,
        rows: 0,
        lacks_imports: copy.schema.without_imports().tables.len() != copy.schema.tables.len(),
        lacks: Vec::new(),
    };
    let snapshot = Snapshot {
        file: copy.file,
        head,
        schema: copy.schema,
        sequence_values,
    };
    Ok((snapshot, pinned))
}

/// The positions of sequences after the rows that were followed. These arrive before their counters.
async fn counters_of_source(request: &SnapshotRequest<'_>) -> Result<SequenceValues> {
    let cluster = request.cluster;
    let manager = request.services.manager()?;
    let caught_up = cluster
        .runtime
        .timeout(CATCH_UP_MAX, manager.source.order(Order::CatchUp));
    if !matches!(caught_up.await, Ok(Ok(_))) {
        tracing::warn!(
            database = cluster.log.database(),
            "the source does not answer, so the sequences of a backup may be behind its rows"
        );
    }
    Ok(cluster.definition()?.sequence_values.clone())
}

/// Copies a replica in sync, if possible one of this node.
async fn copy_any(
    request: &SnapshotRequest<'_>,
    at_least: Index,
    may_pin: bool,
) -> Result<(CopySource, Option<RowSource>)> {
    let state = request.cluster.definition()?;
    let mut sources: Vec<&Replica> = state.in_sync().collect();
    let here = ReplicaLocation::Embedded(request.services.node());
    sources.sort_by_key(|replica| (replica.location != here, replica.location.is_remote()));
    let mut copied = Err(Error::unavailable("no replica is in sync"));
    for replica in sources {
        if copied.is_err() && !request.cancel.is_cancelled() {
            copied = copy(request, replica, at_least, may_pin).await;
        }
    }
    copied
}

async fn copy(
    request: &SnapshotRequest<'_>,
    replica: &Replica,
    at_least: Index,
    may_pin: bool,
) -> Result<(CopySource, Option<RowSource>)> {
    let cluster = request.cluster;
    let unusable = |reason: &dyn std::fmt::Display| {
        Error::unavailable(format!("replica {} {COPY_FAILED}: {reason}", replica.id))
    };
    let failed = |fault: Fault| {
        tracing::warn!(%fault, "replica {} {COPY_FAILED}", replica.id);
        unusable(&"the leader's log says why")
    };
    let handle = cluster.replicas.handle(replica.id);
    let handle = handle.ok_or_else(|| unusable(&"it is not served yet"))?;
    let local = request.services.group.parts.host.replica(replica.id);
    let progress = (request.begin)(&replica.location);
    let runtime = cluster.runtime.clone();
    let copying = async {
        let local = match local {
            Some(local) if may_pin => local,
            _ => {
                return handle
                    .endpoint
                    .copy_out(progress)
                    .await
                    .map(|copy| (copy, None));
            }
        };
        match cluster
            .runtime
            .blocking(move || RowSource::pin(local, runtime))
            .await
        {
            Ok((described, pinned)) => Ok((described, Some(pinned))),
            Err(error) => Err(Fault::Failed(error.to_string())),
        }
    };
    let copied = cluster.runtime.timeout(COPY_MAX, copying).await;
    let copied = copied.map_err(|_| unusable(&"it takes too long"))?;
    if copied.is_err() && !cluster.replicas.readers().has_intact() {
        return Err(pyql_executor::query::damaged_page());
    }
    let (copy, pinned) = copied.map_err(failed)?;
    handle.endpoint.check().await.map_err(failed)?;
    // The replica may have been ahead of the others, and diverge from them in its last entries.
    wait_until_stable(cluster, copy.index.min(cluster.definition()?.last_write)).await?;
    let now = cluster.replicas.replica(replica.id);
    let has_stayed = now.is_some_and(|current| {
        current.state == ReplicaState::InSync
            && (current.since == replica.since || replica.incarnation.is_none())
    });
    if has_stayed && copy.index >= at_least && !handle.damaged.load(Ordering::Relaxed) {
        Ok((copy, pinned))
    } else {
        Err(unusable(&"it has not stayed in sync"))
    }
}

async fn wait_until_stable(cluster: &DataCluster, index: Index) -> Result<()> {
    let mut stable = cluster.replicas.stable_watch();
    let reached = async { stable.wait_for(|stable| *stable >= index).await.is_ok() };
    match cluster.runtime.timeout(STABLE_MAX, reached).await {
        Ok(true) => Ok(()),
        _ => Err(Error::unavailable("the replicas do not apply the log")),
    }
}
