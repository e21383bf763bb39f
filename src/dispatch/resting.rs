//! Looks for data clusters that nobody uses, so that they cost nothing.

use std::sync::Arc;
use std::time::Duration;

use super::Dispatch;

/// How soon a data cluster that rests notices a change in the log.
const LOOK_EVERY: Duration = Duration::from_millis(100);

impl Dispatch {
    pub(super) fn start_resting(self: &Arc<Self>) {
        self.repeat("rest", LOOK_EVERY, |dispatch| async move {
            let now = dispatch.runtime.now();
            for cluster in &dispatch.clusters {
                let replicas = &cluster.replicas;
                if replicas.is_stalled() {
                    replicas.rest.note_use();
                }
                replicas.rest.consider(replicas.definition(), now);
            }
        });
    }
}
