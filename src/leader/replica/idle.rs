//! Reduces the background work of a data cluster that nobody uses.
//!
//! The replicas of an idle data cluster get no leases, and are checked less and less often. The
//! next statement wakes it, and a strong read waits for the two deliveries that a new lease takes.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use pyql_base::runtime::{Instant, idle_pause};
use pyql_catalog::ClusterState;
use tokio::sync::watch;

/// The time without use after which a data cluster is idle.
const UNUSED_MAX: Duration = Duration::from_secs(5);

#[derive(Default)]
pub struct IdleState {
    /// Whether the data cluster was used since the last [`IdleState::consider`].
    is_used: AtomicBool,
    /// When the data cluster was last found in use, and its definition then.
    last_use: Mutex<Option<(Instant, Arc<ClusterState>)>>,
    is_idle: watch::Sender<bool>,
}

impl IdleState {
    pub fn note_use(&self) {
        // Sessions on other cores only read the flag.
        if !self.is_used.load(Ordering::Relaxed) {
            self.is_used.store(true, Ordering::Relaxed);
            self.set(false);
        }
    }

    /// Decides whether the data cluster is idle. Any change in the log counts as a use, and so
    /// does a repair.
    pub fn consider(&self, definition: Option<Arc<ClusterState>>, now: Instant) {
        let is_used = self.is_used.swap(false, Ordering::Relaxed);
        let is_sound = |it: &Arc<ClusterState>| it.in_sync().count() == it.replicas.len();
        let mut last_use = self.last_use.lock();
        match (definition.filter(is_sound), &*last_use) {
            (Some(it), Some((at, before))) if !is_used && Arc::ptr_eq(&it, before) => {
                self.set(now.since(*at) >= UNUSED_MAX);
            }
            (definition, _) => {
                *last_use = definition.map(|it| (now, it));
                self.set(false);
            }
        }
    }

    pub fn is_idle(&self) -> bool {
        *self.is_idle.borrow()
    }

    /// The time until the next periodic check. It starts at `usual` and grows with the idle time.
    pub(super) fn pause(&self, usual: Duration, now: Instant) -> Duration {
        let last_use = self.last_use.lock().as_ref().map_or(now, |(at, _)| *at);
        idle_pause(now.since(last_use).saturating_sub(UNUSED_MAX), usual)
    }

    /// Completes when the data cluster is not idle.
    pub async fn awake(&self) {
        drop(self.is_idle.subscribe().wait_for(|it| !it).await);
    }

    fn set(&self, is_idle: bool) {
        let change = |it: &mut bool| std::mem::replace(it, is_idle) != is_idle;
        self.is_idle.send_if_modified(change);
    }
}
