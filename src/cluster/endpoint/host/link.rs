//! What an embedded replica needs of its node to create, load and convert its file.

use std::sync::{Arc, Weak};

use pyql_engine::index_build::PlannedLoad;
use pyql_raft::Logs;
use pyql_raft::command::ChunkList;
use pyql_types::chunk::ChunkReader;
use pyql_types::id::{ClusterId, Index};
use tokio::sync::{Mutex, OwnedMutexGuard};

use super::not_open;
use crate::delivery::{DELIVERY_BYTES_MAX, delivery};
use crate::{Delivery, Fault};

/// The link from a replica to the node that hosts it.
#[derive(Clone, Debug)]
pub struct HostLink {
    logs: Weak<Logs>,
    converting: Arc<Mutex<()>>,
}

impl HostLink {
    pub(super) fn new(logs: &Arc<Logs>) -> HostLink {
        HostLink {
            logs: Arc::downgrade(logs),
            converting: Arc::default(),
        }
    }

    /// Returns `None` while the node converts another file. Each conversion takes disk space.
    pub fn begin_conversion(&self) -> Option<OwnedMutexGuard<()>> {
        self.converting.clone().try_lock_owned().ok()
    }

    /// The chunks of a load. Fails until this node knows that all are committed, since its log may
    /// have other entries at their indexes before.
    pub fn chunks(
        &self,
        cluster: ClusterId,
        load: &PlannedLoad,
    ) -> Result<Arc<dyn ChunkReader>, Fault> {
        let log = self.logs.upgrade().and_then(|logs| logs.get(cluster));
        let log = log.ok_or_else(not_open)?;
        let applied = *log.applied().borrow();
        let list = ChunkList {
            of: load.of,
            chunks: load.chunks.clone(),
        };
        let has_all = list.chunks.iter().all(|chunk| chunk.index <= applied);
        let behind = || Fault::Unreachable("its node lacks chunks of a load".to_owned());
        log.chunks(has_all.then_some(&list)).ok_or_else(behind)
    }

    /// Reads the next entries after `after`, but none beyond `upto`. Also returns the last index read.
    pub async fn entries(
        &self,
        cluster: ClusterId,
        [after, upto]: [Index; 2],
    ) -> Result<(Vec<Delivery>, Index), Fault> {
        let log = self.logs.upgrade().and_then(|logs| logs.get(cluster));
        let log = log.ok_or_else(not_open)?;
        let read = log.entries(Index(after.0 + 1), DELIVERY_BYTES_MAX).await;
        let mut read = read.map_err(|error| Fault::Failed(error.to_string()))?;
        read.retain(|entry| entry.index <= upto);
        let missing = || Fault::Failed(format!("its node's log ends at entry {after}"));
        let last = read.last().ok_or_else(missing)?.index;
        let entries = read
            .into_iter()
            .filter_map(|entry| delivery(&log, cluster, entry));
        Ok((entries.collect(), last))
    }
}
