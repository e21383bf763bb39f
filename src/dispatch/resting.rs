//! Looks for data clusters that nobody uses, so that they cost nothing.

use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;

use super::Dispatch;

/// How soon a data cluster that rests notices a change in the log.
const LOOK_EVERY: Duration = Duration::from_millis(100);

impl Dispatch {
    pub(super) fn start_resting(self: &Arc<Self>) {
        let seen = Mutex::new(Weak::new());
        self.repeat("rest", LOOK_EVERY, move |dispatch| {
            let now = dispatch.runtime.now();
            let catalog = dispatch.catalog();
            let before = std::mem::replace(&mut *seen.lock(), Arc::downgrade(&catalog));
            let has_changed = before.as_ptr() != Arc::as_ptr(&catalog);
            for cluster in &dispatch.clusters {
                let replicas = &cluster.replicas;
                if replicas.is_stalled() {
                    replicas.rest.note_use();
                }
                if has_changed || !replicas.rest.is_undisturbed() {
                    replicas.rest.consider(replicas.definition(), now);
                }
            }
            std::future::ready(())
        });
    }
}
