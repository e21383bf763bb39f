//! The sessions that are connected to this node, for `pg_stat_activity`.

use std::collections::HashMap;
use std::sync::Arc;

use dashmap::DashMap;
use parking_lot::Mutex;
use pyql_expression::monitor::Interrupt;
use pyql_system::SessionView;
use pyql_system::work::{Activity, Client};
use pyql_types::id::NodeId;

/// The sessions of this node by process id.
pub struct Presences {
    all: DashMap<i32, Arc<Presence>>,
    /// When the nodes were last asked for the reads that they answer, and these by process id.
    reads: Mutex<(i64, HashMap<i32, Activity>)>,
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
    /// The client's node, if that may answer its reads.
    pub reader: Option<NodeId>,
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
            reads: Mutex::default(),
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

    /// The sessions that show a statement, by process id.
    pub(super) fn with_statements(&self) -> Vec<(i32, Activity)> {
        let all = self
            .all
            .iter()
            .map(|it| (*it.key(), it.activity.lock().clone()));
        all.filter(|it| it.1.statement_at.is_some()).collect()
    }

    /// Keeps the answers of the nodes, unless later ones are known.
    pub(super) fn learn_reads(&self, asked_at: i64, reads: HashMap<i32, Activity>) {
        let mut known = self.reads.lock();
        if known.0 <= asked_at {
            *known = (asked_at, reads);
        }
    }

    /// The sessions as this node knows them.
    pub fn views(&self) -> Vec<SessionView> {
        self.views_with(|_, activity| activity)
    }

    /// The same with the reads that were last gathered from the nodes.
    pub(super) fn views_with_reads(&self) -> Vec<SessionView> {
        let (asked_at, reads) = &*self.reads.lock();
        self.views_with(|process, own| match reads.get(&process) {
            Some(read) if !own.is_active && own.changed_at <= *asked_at => Activity {
                connected_at: own.connected_at,
                ..read.clone()
            },
            _ => own,
        })
    }

    fn views_with(&self, shown: impl Fn(i32, Activity) -> Activity) -> Vec<SessionView> {
        let view = |process: i32, presence: &Presence| {
            let activity = shown(process, presence.activity.lock().clone());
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
