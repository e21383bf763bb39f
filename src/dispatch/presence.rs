//! The sessions that are connected to this node, for `pg_stat_activity`.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};

use dashmap::DashMap;
use parking_lot::Mutex;

use crate::system::SessionView;

/// The sessions of this node by process id.
#[derive(Default)]
pub struct Presences(DashMap<i32, Arc<Presence>>);

/// The current state of a session.
pub struct Presence {
    pub user: Arc<str>,
    /// The oid of its data cluster.
    pub database: u32,
    pub application: Mutex<String>,
    /// Whether the session is running a statement.
    pub active: AtomicBool,
    pub in_transaction: AtomicBool,
    /// When that transaction began, in microseconds since 2000-01-01 UTC.
    pub began: AtomicI64,
    /// The number by which the claims of its data cluster know it.
    pub owner: u64,
}

/// Removes a session from the list when it is dropped.
pub struct Present {
    list: Arc<Presences>,
    process: i32,
    pub presence: Arc<Presence>,
}

impl Presences {
    pub fn enter(self: &Arc<Self>, process: i32, presence: Presence) -> Present {
        let presence = Arc::new(presence);
        self.0.insert(process, presence.clone());
        Present {
            list: self.clone(),
            process,
            presence,
        }
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn views(&self) -> Vec<SessionView> {
        let view = |process: i32, presence: &Presence| SessionView {
            id: u64::try_from(process).unwrap_or_default(),
            user: presence.user.to_string(),
            database: presence.database,
            owner: presence.owner,
            began: presence
                .in_transaction
                .load(Ordering::Acquire)
                .then(|| presence.began.load(Ordering::Relaxed)),
            application: presence.application.lock().clone(),
            state: match () {
                () if presence.active.load(Ordering::Relaxed) => "active",
                () if presence.in_transaction.load(Ordering::Relaxed) => "idle in transaction",
                () => "idle",
            },
        };
        let mut views: Vec<SessionView> = self
            .0
            .iter()
            .map(|entry| view(*entry.key(), entry.value()))
            .collect();
        views.sort_by_key(|view| view.id);
        views
    }
}

impl Drop for Present {
    fn drop(&mut self) {
        // Another session may have this process id by now.
        let own = |_: &i32, other: &Arc<Presence>| Arc::ptr_eq(other, &self.presence);
        self.list.0.remove_if(&self.process, own);
    }
}
