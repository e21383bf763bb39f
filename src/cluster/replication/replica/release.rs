//! Lets a replica's own task give its database back, so that no delivery can follow the release.
//!
//! A replica that is removed in any other way stays fenced.

use std::sync::Arc;

use pyql_catalog::group::Format;
use pyql_catalog::permit::Permit;
use pyql_catalog::{ClusterState, ReplicaState};
use pyql_endpoint::RunningGuard;
use pyql_types::id::ReplicaId;

use super::{ReplicaHandle, Replicas};

/// How far the leader has come with a replica that may be released.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum ReleaseStage {
    /// The replica is served as usual.
    #[default]
    Unwanted,
    /// Unless the replica is in sync, its task is to stop after the present step.
    Stopping,
    /// The task has stopped.
    Stopped,
    /// The task is to release the database once the log has released or removed the replica.
    Permitted,
    /// The agent has confirmed the release.
    Confirmed,
    /// The agent has not.
    Failed,
}

/// Stops the repair of a replica, until it is dropped.
pub struct PendingRelease {
    handle: Arc<ReplicaHandle>,
    /// The tasks of an idle data cluster would not look at the stage.
    _awake: RunningGuard,
}

impl PendingRelease {
    /// Waits until nothing is delivered or copied to the replica, which must not be in sync.
    pub async fn stopped(&self) {
        let mut stage = self.handle.release.subscribe();
        let stopped = stage.wait_for(|stage| *stage != ReleaseStage::Stopping);
        drop(stopped.await);
    }

    /// Has the database released as soon as the log has released or removed its replica, or the data
    /// cluster is dropped.
    pub fn permit(&self, _permit: &Permit) {
        self.handle.release.send_replace(ReleaseStage::Permitted);
    }

    /// Waits for the outcome of a permitted release. Returns whether the agent has confirmed it.
    pub async fn outcome(&self) -> bool {
        let mut stage = self.handle.release.subscribe();
        let ended = stage.wait_for(|stage| *stage != ReleaseStage::Permitted);
        let ended = ended.await.map(|stage| *stage);
        matches!(ended, Ok(ReleaseStage::Confirmed))
    }
}

impl Drop for PendingRelease {
    fn drop(&mut self) {
        self.handle.release.send_replace(ReleaseStage::Unwanted);
    }
}

impl Replicas {
    /// Prepares the release of a replica. `None` if this node has not opened the replica, or its
    /// release is pending already.
    pub fn begin_release(&self, id: ReplicaId) -> Option<PendingRelease> {
        let handle = self.handle(id)?;
        let is_first = handle.advance_release(ReleaseStage::Unwanted, ReleaseStage::Stopping);
        is_first.then(|| PendingRelease {
            handle,
            _awake: self.idle.keep_awake(),
        })
    }

    /// Does what a [`PendingRelease`] asks of a replica's task. Returns whether the task must leave the
    /// replica alone. `last` is the last definition of the data cluster, which may have been dropped.
    pub(super) async fn attend_release(
        &self,
        handle: &ReplicaHandle,
        last: Option<&ClusterState>,
    ) -> bool {
        let stage = *handle.release.borrow();
        if stage == ReleaseStage::Unwanted {
            return false;
        }
        match (stage, self.replica(handle.id).map(|replica| replica.state)) {
            (_, Some(ReplicaState::InSync)) => return false,
            (ReleaseStage::Stopping, _) => {
                handle.advance_release(stage, ReleaseStage::Stopped);
            }
            (ReleaseStage::Permitted, Some(ReplicaState::Released)) => {
                self.release(handle, last).await;
            }
            _ => {}
        }
        true
    }

    /// Releases the database of a replica that the log no longer has, if that is permitted.
    pub(super) async fn release_removed(
        &self,
        handle: &ReplicaHandle,
        last: Option<&ClusterState>,
    ) {
        // A node of 0.6.0 drops a data cluster without asking its leader.
        if self.definition().is_none() && self.log.node.catalog().common_format() < Format::V0_7 {
            handle.advance_release(ReleaseStage::Unwanted, ReleaseStage::Permitted);
        }
        let stage = *handle.release.borrow();
        if stage == ReleaseStage::Permitted {
            self.release(handle, last).await;
        }
    }

    async fn release(&self, handle: &ReplicaHandle, last: Option<&ClusterState>) {
        let outcome = if handle.endpoint.release(self.final_sequences(last)).await {
            ReleaseStage::Confirmed
        } else {
            ReleaseStage::Failed
        };
        handle.advance_release(ReleaseStage::Permitted, outcome);
    }
}

impl ReplicaHandle {
    /// Whether the database may be an ordinary one by now. Any call would make its agent open it as a new
    /// mirror.
    pub(super) fn is_given_back(&self) -> bool {
        let stage = *self.release.borrow();
        matches!(stage, ReleaseStage::Permitted | ReleaseStage::Confirmed)
    }

    /// Does nothing unless the release is at the stage `from`, since its [`PendingRelease`] may be gone.
    fn advance_release(&self, from: ReleaseStage, to: ReleaseStage) -> bool {
        self.release.send_if_modified(|stage| {
            let is_due = *stage == from;
            if is_due {
                *stage = to;
            }
            is_due
        })
    }
}
