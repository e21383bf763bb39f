//! Detects idle data clusters, so that their background work is reduced.

use std::sync::{Arc, Weak};
use std::time::Duration;

use super::clusters::OpenClusters;

/// The interval between checks, which bounds how late an idle data cluster notices a change in the
/// log.
const LOOK_EVERY: Duration = Duration::from_millis(100);

/// Updates the idle state of all data clusters at intervals. Never returns.
pub(super) async fn run(clusters: Arc<OpenClusters>) {
    let group = &clusters.group;
    let mut seen = Weak::new();
    loop {
        group.runtime.sleep(LOOK_EVERY).await;
        let now = group.runtime.now();
        let catalog = Arc::downgrade(&group.catalog());
        let has_changed = !catalog.ptr_eq(&seen);
        seen = catalog;
        for cluster in &clusters.by_id {
            let replicas = &cluster.replicas;
            if replicas.is_stalled() {
                replicas.idle.note_use();
            }
            if has_changed || !replicas.idle.is_undisturbed() {
                replicas.idle.consider(replicas.definition(), now);
            }
        }
    }
}
