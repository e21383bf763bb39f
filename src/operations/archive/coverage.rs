//! Finds out up to which time an archive is complete, and when its timestamps are unreliable.

use std::collections::BTreeMap;

use pyql_base::error::Result;
use pyql_raft::clock::Jumps;
use pyql_types::id::{ClusterId, Index, NodeId};

use crate::archive::{Archive, unless_damaged};
use crate::layout::{CATALOGS, File, NODES, cluster_folder};
use crate::records::{Complete, Heartbeat};

/// A database whose archive works is behind the last heartbeat by at most this many intervals of the
/// log, or by [`USUAL_LAG_MIN`] microseconds.
const USUAL_LAG_INTERVALS: i64 = 3;
const USUAL_LAG_MIN: i64 = 3_000_000;

/// What the heartbeats of all nodes say. Times are in microseconds since 1970.
#[derive(Default)]
pub struct Coverage {
    /// The last time at which the cluster is known to have run.
    pub last_seen: i64,
    /// The periods in which some node's timestamps are unreliable.
    pub jumps: Jumps,
    databases: BTreeMap<ClusterId, Complete>,
    /// The longest `--archive-log-every` of any node, in microseconds.
    log_every: i64,
    /// Whether the store has no heartbeat, so that `last_seen` is unknown.
    pub lacks_heartbeats: bool,
    /// The time of the newest catalog, if the store has lost it.
    pub lost_catalog: Option<i64>,
}

impl Coverage {
    /// Call this before listing a log, so that the listing has all that the result promises.
    pub async fn read(archive: &Archive) -> Result<Coverage> {
        let mut coverage = Coverage::default();
        let heartbeats = heartbeats(archive).await?;
        for Heartbeat {
            timeline,
            databases,
            log_every,
            ..
        } in heartbeats.values()
        {
            coverage.log_every = coverage.log_every.max(*log_every);
            coverage.last_seen = coverage.last_seen.max(timeline.time);
            coverage.jumps.add_all(&timeline.jumps);
            // A single node has no other witness of its clock than this machine.
            if heartbeats.len() == 1
                && let Some(period) = timeline.ahead_of(archive.runtime().unix_micros())
            {
                coverage.jumps.add(period);
            }
            for (id, complete) in databases {
                let known = coverage.databases.entry(*id).or_insert(*complete);
                *known = (*known).max(*complete);
            }
        }
        let written = heartbeats
            .values()
            .filter_map(|heartbeat| heartbeat.last_catalog)
            .max();
        let stored = archive.files(CATALOGS).await?.pop();
        coverage.lost_catalog = written.filter(|&time| stored < Some(File::Catalog { time }));
        coverage.lacks_heartbeats = heartbeats.is_empty();
        Ok(coverage)
    }

    /// The time up to which a database has no writes after the index `archived`, if that is known.
    /// It is `i64::MAX` for a dropped database whose archive has the last write.
    pub async fn until(
        &self,
        archive: &Archive,
        cluster: ClusterId,
        archived: Index,
    ) -> Result<Option<i64>> {
        let claims = self.claims(archive, cluster).await?;
        let held = claims.iter().filter(|claim| claim.last_write <= archived);
        Ok(held.map(|claim| claim.time).max())
    }

    /// What the leaders of a database have said about its archive.
    pub(crate) async fn claims(
        &self,
        archive: &Archive,
        cluster: ClusterId,
    ) -> Result<Vec<Complete>> {
        let mut claims: Vec<_> = self.databases.get(&cluster).copied().into_iter().collect();
        for file in archive.files(&cluster_folder(cluster)).await? {
            if let File::Complete { time, last_write } = file {
                // Anybody with access to the store can make up a name, but not the encrypted content.
                let read = archive
                    .read(&cluster_folder(cluster), file, |_, _| Ok(()))
                    .await;
                claims.extend(unless_damaged(read)?.map(|()| Complete { time, last_write }));
            }
        }
        Ok(claims)
    }

    /// Whether the cluster ran on for longer after this time than archiving usually lags.
    pub fn ran_long_after(&self, time: i64) -> bool {
        let usual = self.log_every.saturating_mul(USUAL_LAG_INTERVALS);
        self.last_seen.saturating_sub(time) > usual.max(USUAL_LAG_MIN)
    }
}

/// The last heartbeat of each node. Damaged files are left out: `verify` reports them.
pub(crate) async fn heartbeats(archive: &Archive) -> Result<BTreeMap<NodeId, Heartbeat>> {
    let mut all = BTreeMap::new();
    for file in archive.files(NODES).await? {
        if let File::Node(node) = file
            && let Some(heartbeat) = unless_damaged(archive.get(NODES, file).await)?
        {
            all.insert(node, heartbeat);
        }
    }
    Ok(all)
}
