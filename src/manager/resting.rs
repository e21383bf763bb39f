//! Looks for data clusters that nobody uses, so that they cost nothing.

use std::sync::{Arc, Weak};
use std::time::Duration;

use super::clusters::OpenClusters;

/// How soon a data cluster that rests notices a change in the log.
const LOOK_EVERY: Duration = Duration::from_millis(100);

/// Begins and ends the rest of data clusters. Never returns.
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
                replicas.rest.note_use();
            }
            if has_changed || !replicas.rest.is_undisturbed() {
                replicas.rest.consider(replicas.definition(), now);
            }
        }
    }
}
