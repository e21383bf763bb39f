//! Reduces the background work of a data cluster that nobody uses.
//!
//! The replicas of an idle data cluster get no leases, and are checked less and less often. The
//! next statement wakes it, and a strong read waits for the two deliveries that a new lease takes.
//! A data cluster is never idle while a statement runs, because a pushed-down query needs the lease
//! at its end.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use pyql_base::runtime::{Instant, Runtime, idle_pause};
use pyql_catalog::ClusterState;
use pyql_endpoint::{RunningCount, RunningGuard};
use tokio::sync::watch;

/// The time without use after which a data cluster is idle.
const UNUSED_MAX: Duration = Duration::from_secs(5);

/// Whether a data cluster is in use, idle or about to hibernate.
#[derive(Default)]
pub struct IdleState {
    /// Whether the data cluster was used since the last [`IdleState::consider`].
    is_used: AtomicBool,
    running: RunningCount,
    /// When the data cluster was last found in use, and its definition then.
    last_use: Mutex<Option<(Instant, Arc<ClusterState>)>>,
    phase: watch::Sender<UsePhase>,
}

#[derive(Clone, Copy, Default, PartialEq)]
enum UsePhase {
    #[default]
    Awake,
    Idle,
    /// The replicas are not called any more, since their nodes are about to close them.
    Hibernating,
}

impl IdleState {
    /// Wakes the data cluster. This is cheap enough to call for every statement.
    pub fn note_use(&self) {
        // Sessions on other cores only read the flag.
        if !self.is_used.load(Ordering::Relaxed) {
            self.is_used.store(true, Ordering::Relaxed);
            self.change(|_| UsePhase::Awake);
        }
    }

    /// Wakes the data cluster, and keeps it awake until the guard is dropped.
    pub fn keep_awake(&self) -> RunningGuard {
        let running = self.running.begin();
        self.note_use();
        running
    }

    /// Decides whether the data cluster is idle. Any change in the log counts as a use. `state` is
    /// `None` while there is other work, such as a repair.
    pub fn consider(&self, state: Option<Arc<ClusterState>>, now: Instant) {
        // The phase is locked meanwhile, so that a concurrent use is not overwritten.
        self.change(|phase| {
            let is_used = self.is_used.swap(false, Ordering::Relaxed) || !self.running.is_zero();
            let mut last_use = self.last_use.lock();
            match (state, &*last_use) {
                (Some(state), Some((at, before))) if !is_used && Arc::ptr_eq(&state, before) => {
                    let is_due = phase == UsePhase::Awake && now.since(*at) >= UNUSED_MAX;
                    if is_due { UsePhase::Idle } else { phase }
                }
                (state, _) => {
                    *last_use = state.map(|state| (now, state));
                    UsePhase::Awake
                }
            }
        });
    }

    /// Ends the calls to the replicas until the next use. Does nothing unless the data cluster is idle.
    pub fn begin_hibernation(&self) {
        self.change(|phase| match phase {
            UsePhase::Idle => UsePhase::Hibernating,
            other => other,
        });
    }

    /// Whether the data cluster is idle or about to hibernate.
    pub fn is_idle(&self) -> bool {
        *self.phase.borrow() != UsePhase::Awake
    }

    /// Whether calls to the replicas have ended so that the data cluster can hibernate.
    pub fn is_hibernating(&self) -> bool {
        *self.phase.borrow() == UsePhase::Hibernating
    }

    /// The time since the last use; `None` unless the data cluster is idle.
    pub fn unused_for(&self, now: Instant) -> Option<Duration> {
        let last_use = self.last_use.lock().as_ref()?.0;
        self.is_idle().then(|| now.since(last_use))
    }

    /// Waits until the next periodic check, or until the data cluster is used. The pause starts at
    /// `usual` and grows with the idle time.
    pub(super) async fn pause(&self, usual: Duration, runtime: &Runtime) {
        let unused = self.unused_for(runtime.now()).unwrap_or_default();
        let pause = idle_pause(unused.saturating_sub(UNUSED_MAX), usual);
        if runtime.timeout(pause, self.awake()).await.is_err() && self.is_hibernating() {
            self.awake().await;
        }
    }

    /// Completes when the data cluster is not idle.
    pub async fn awake(&self) {
        let mut phase = self.phase.subscribe();
        drop(phase.wait_for(|phase| *phase == UsePhase::Awake).await);
    }

    fn change(&self, next: impl FnOnce(UsePhase) -> UsePhase) {
        self.phase.send_if_modified(|phase| {
            let next = next(*phase);
            std::mem::replace(phase, next) != next
        });
    }
}
