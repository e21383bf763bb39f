//! Writes this node's heartbeat to the archive, whether or not the node leads anything.
//!
//! The log of an idle database looks like that of a dead cluster. Heartbeats tell them apart: they
//! say up to which time the archive is complete. They also show early that a node has the wrong
//! store or key, and they set the time before which files expire.

use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, join_all};
use pyql_base::error::{Error, Result, SqlState};
use pyql_base::runtime::Instant;
use pyql_manager::{GroupServices, Leaders};
use pyql_raft::clock::{ClockState, micros};
use pyql_types::id::{ClusterId, Index};

use crate::archiver::Archiver;
use crate::coverage::heartbeats;
use crate::layout::{File, NODES, cluster_folder};
use crate::records::{Complete, Heartbeat};

/// The bounds on the interval between two heartbeats, which is otherwise that of the log.
const INTERVAL_MIN: Duration = Duration::from_millis(200);
const INTERVAL_MAX: Duration = Duration::from_secs(10);

/// Never returns.
pub(crate) fn run(archiver: Arc<Archiver>, leaders: Arc<Leaders>) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let parts = &archiver.parts;
        let interval = archiver.config.log_every.clamp(INTERVAL_MIN, INTERVAL_MAX);
        let mut last = None;
        let mut pause = INTERVAL_MIN;
        loop {
            // The first pauses are short, since the archive may not have begun at the first attempt.
            parts.runtime.sleep(pause).await;
            pause = interval.min(2 * pause);
            let failure = beat(&archiver, &leaders, &mut last).await.err();
            parts.archive.lock().failure = failure.map(|error| error.message().to_owned());
        }
    })
}

/// Writes a heartbeat. `last` is the previous heartbeat of this process, with its monotonic time.
async fn beat(
    archiver: &Archiver,
    leaders: &Leaders,
    last: &mut Option<(Heartbeat, Instant)>,
) -> Result<()> {
    archiver.check_store().await?;
    let node = &archiver.parts.logs.node;
    let runtime = &archiver.parts.runtime;
    match node.clock.state() {
        ClockState::Alone | ClockState::Confirmed => {}
        ClockState::Unknown => return Ok(()),
        ClockState::Disputed => {
            let message = "a clock has jumped or differs from the others, and no majority decides; \
                point-in-time recovery and expiry pause until the clocks are synchronized";
            return Err(Error::new(
                SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE,
                message,
            ));
        }
    }
    let (heartbeat, instant) = match last {
        Some(last) => last,
        None => last.insert((resume(archiver).await?, runtime.now())),
    };
    let time = archiver.now();
    let now = runtime.now();
    let elapsed = micros(now.since(std::mem::replace(instant, now)));
    let oldest = heartbeat
        .timeline
        .advance(time, elapsed, micros(archiver.config.keep));
    heartbeat.timeline.jumps.add_all(&node.clock.jumps());
    archiver.oldest_restorable.send_replace(Some(oldest));

    let leading = leaders.groups.node_services.all_leading();
    let found = join_all(leading.into_iter().map(complete_databases)).await;
    for (cluster, last_write) in found.into_iter().flatten() {
        heartbeat
            .databases
            .insert(cluster, Complete { time, last_write });
    }
    let catalog = node.catalog();
    // What a clock that was ahead has claimed must not hold for writes that are still to come.
    heartbeat.databases.retain(|_, claim| claim.time <= time);
    // What is known of a dropped database moves to its folder, and expires with that folder.
    for (id, Complete { time, last_write }) in heartbeat.databases.clone() {
        if catalog.cluster(id).is_none() {
            let file = File::Complete { time, last_write };
            archiver.archive.put(&cluster_folder(id), file, ()).await?;
            heartbeat.databases.remove(&id);
        }
    }
    heartbeat.last_catalog = archiver.last_catalog.lock().or(heartbeat.last_catalog);
    heartbeat.log_every = micros(archiver.config.log_every);
    let file = File::Node(node.id());
    archiver.archive.put(NODES, file, heartbeat.clone()).await
}

/// Reads the heartbeat from before this process started.
async fn resume(archiver: &Archiver) -> Result<Heartbeat> {
    let mut all = heartbeats(&archiver.archive).await?;
    let now = archiver.now();
    if let Some(mut own) = all.remove(&archiver.parts.logs.node.id()) {
        own.timeline.note_restart(now);
        return Ok(own);
    }
    let newest = all
        .values()
        .map(|heartbeat| &heartbeat.timeline)
        .max_by_key(|timeline| timeline.time);
    Ok(Heartbeat {
        timeline: newest
            .map(|timeline| timeline.inherited(now))
            .unwrap_or_default(),
        ..Heartbeat::default()
    })
}

/// The databases for which the leader of a group can confirm that the archive has all writes, each
/// with its last write. The system group answers for the hibernating databases.
async fn complete_databases(services: Arc<GroupServices>) -> Vec<(ClusterId, Index)> {
    let group = &services.group;
    // The proof would wake the other members of a database that begins to hibernate.
    let is_closing = services
        .cluster
        .get()
        .is_ok_and(|cluster| cluster.replicas.idle.is_hibernating());
    if is_closing || group.prove_leadership().await.is_err() {
        return Vec::new();
    }
    if let Some(id) = group.log.cluster_id() {
        let is_archived = |last: &Index| {
            services
                .archive()
                .is_some_and(|archive| archive.has_writes(*last))
        };
        let last_write = group.log.with_cluster(|cluster| cluster.last_write);
        return last_write
            .filter(is_archived)
            .map(|last_write| (id, last_write))
            .into_iter()
            .collect::<Vec<_>>();
    }
    // While the cluster expects a store, a database hibernates only after it is archived there.
    let catalog = group.catalog();
    let own_store = group.parts.archive.lock().store;
    let Some(store) = catalog
        .archive
        .store
        .as_ref()
        .filter(|store| Some(store.id) == own_store)
    else {
        return Vec::new();
    };
    let all = catalog.clusters.values();
    all.filter_map(|cluster| Some((cluster.id, cluster.group.closure()?)))
        .filter(|(_, hibernation)| hibernation.at >= store.since)
        .map(|(id, hibernation)| (id, hibernation.last_write))
        .collect()
}
