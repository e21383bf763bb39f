//! The sessions that are connected to this node, for `pg_stat_activity`.

use std::sync::Arc;

use dashmap::DashMap;
use parking_lot::Mutex;

use crate::plan::monitor::Interrupt;
use crate::system::SessionView;
use crate::system::work::{Activity, Client};

/// The sessions of this node by process id.
pub struct Presences {
    all: DashMap<i32, Arc<Presence>>,
    /// When the node began to serve sessions, in microseconds since 2000-01-01 UTC.
    pub since: i64,
}

/// The current state of a session.
pub struct Presence {
    pub user: Arc<str>,
    /// The oid of its data cluster.
    pub database: u32,
    pub application: Mutex<String>,
    pub client: Client,
    pub activity: Mutex<Activity>,
    pub interrupt: Box<dyn Fn(Interrupt) + Send + Sync>,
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
    pub fn new(since: i64) -> Presences {
        Presences {
            all: DashMap::new(),
            since,
        }
    }

    /// The process id of the session that the claims of a data cluster know by a number.
    pub fn process_of(&self, database: u32, owner: u64) -> Option<i32> {
        let mut all = self.all.iter();
        all.find(|it| (it.database, it.owner) == (database, owner))
            .map(|it| *it.key())
    }

    pub fn enter(self: &Arc<Self>, process: i32, presence: Presence) -> Present {
        let presence = Arc::new(presence);
        self.all.insert(process, presence.clone());
        Present {
            list: self.clone(),
            process,
            presence,
        }
    }

    pub fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    pub fn get(&self, process: i32) -> Option<Arc<Presence>> {
        self.all.get(&process).map(|it| it.clone())
    }

    pub fn views(&self) -> Vec<SessionView> {
        let view = |process: i32, presence: &Presence| {
            let activity = presence.activity.lock().clone();
            SessionView {
                id: u64::try_from(process).unwrap_or_default(),
                user: presence.user.to_string(),
                database: presence.database,
                owner: presence.owner,
                began: activity.block.map(|(began, _)| began),
                application: presence.application.lock().clone(),
                state: match activity.block {
                    _ if activity.is_active => "active",
                    Some((_, true)) => "idle in transaction (aborted)",
                    Some(_) => "idle in transaction",
                    None => "idle",
                },
                client: presence.client,
                activity,
            }
        };
        let mut views: Vec<SessionView> = self
            .all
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
        self.list.all.remove_if(&self.process, own);
    }
}
