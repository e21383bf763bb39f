//! The registry of this node's sessions, for `pg_stat_activity` and for interrupting sessions.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use dashmap::DashMap;
use parking_lot::Mutex;
use pyql_expression::monitor::Interrupt;
use pyql_macros::Msgpack;
use pyql_system_views::SessionView;
use pyql_system_views::work::{Activity, ClientInfo, Word};
use pyql_types::id::NodeId;
use serde::{Deserialize, Serialize};

/// The sessions of this node by process id.
pub struct SessionRegistry {
    all: DashMap<i32, Arc<SessionEntry>>,
    /// The time at which the nodes were last polled, and their follower reads by process id.
    reads: Mutex<(i64, HashMap<i32, Activity>)>,
    /// The sessions that run on other nodes, as of the last poll. It is locked after `reads`.
    remote: Mutex<HashMap<i32, Arc<SessionEntry>>>,
    /// When the node began to serve sessions, in microseconds since 2000-01-01 UTC.
    pub since: i64,
}

/// The identity and current state of a registered session.
pub struct SessionEntry {
    /// The name with which the client has logged in.
    pub user: Arc<str>,
    /// The oid of the session's data cluster.
    pub database: u32,
    /// The current value of `application_name`.
    pub application: Mutex<String>,
    /// The connection of the client, as the system views show it.
    pub client: ClientInfo,
    /// The node to which the client is connected, if that node may answer the session's reads. In a
    /// follower's registry it marks the sessions that the leader does not have.
    pub reader: Option<NodeId>,
    /// The running or last statement, and the state of the transaction.
    pub activity: Mutex<Activity>,
    /// Cancels the statement or ends the session, as for `pg_terminate_backend`.
    pub interrupt: Box<dyn Fn(Interrupt) + Send + Sync>,
    /// The session's owner id in the lock manager of its data cluster.
    pub owner: u64,
    /// `None` if the session runs on this node.
    pub elsewhere: Option<Elsewhere>,
}

/// What is known of a session on another node.
#[derive(Clone, Serialize, Deserialize, Msgpack)]
pub struct Elsewhere {
    /// The node to which interrupts for the session must be sent.
    pub node: NodeId,
    /// The process ids of the sessions for whose locks it waits.
    pub blockers: Vec<i32>,
}

/// A session as its node reports it.
#[derive(Serialize, Deserialize)]
pub(crate) struct RemoteSession {
    pub(crate) process: i32,
    elsewhere: Elsewhere,
    reader: Option<NodeId>,
    owner: u64,
    user: String,
    database: u32,
    application: String,
    client: ClientInfo,
    activity: Activity,
}

impl RemoteSession {
    fn into_entry(self) -> (i32, Arc<SessionEntry>) {
        let entry = SessionEntry {
            user: self.user.into(),
            database: self.database,
            application: Mutex::new(self.application),
            client: self.client,
            reader: self.reader,
            activity: Mutex::new(self.activity),
            // It is interrupted through its node.
            interrupt: Box::new(|_| {}),
            owner: self.owner,
            elsewhere: Some(self.elsewhere),
        };
        (self.process, Arc::new(entry))
    }
}

/// Removes a session from the registry when it is dropped.
pub struct Registration {
    list: Arc<SessionRegistry>,
    process: i32,
    /// The entry that other sessions see. The session updates it as it runs.
    pub entry: Arc<SessionEntry>,
}

impl SessionRegistry {
    /// Creates an empty registry. `since` is in microseconds since 2000-01-01 UTC.
    pub fn new(since: i64) -> SessionRegistry {
        SessionRegistry {
            all: DashMap::new(),
            reads: Mutex::default(),
            remote: Mutex::default(),
            since,
        }
    }

    /// Returns the process id of the session with this lock owner id in a data cluster.
    pub(crate) fn process_of(&self, database: u32, owner: u64) -> Option<i32> {
        let mut all = self.all.iter();
        all.find(|session| (session.database, session.owner) == (database, owner))
            .map(|session| *session.key())
    }

    /// Lists a session until the result is dropped. It replaces an entry with the same process id.
    pub fn enter(self: &Arc<Self>, process: i32, entry: SessionEntry) -> Registration {
        let entry = Arc::new(entry);
        self.all.insert(process, entry.clone());
        Registration {
            list: self.clone(),
            process,
            entry,
        }
    }

    /// Whether a session of the data cluster with this oid runs on this node.
    pub(crate) fn has_database(&self, database: u32) -> bool {
        self.all.iter().any(|session| session.database == database)
    }

    /// When the oldest open transaction or statement of a data cluster began, in microseconds since
    /// 2000-01-01 UTC.
    pub(crate) fn oldest_work(&self, database: u32) -> Option<i64> {
        let sessions = self
            .all
            .iter()
            .filter(|session| session.database == database);
        let starts = sessions.filter_map(|session| {
            let activity = session.activity.lock();
            let statement = activity.is_active.then_some(activity.changed_at);
            activity.block.map(|(began, _)| began).or(statement)
        });
        starts.min()
    }

    /// The oids of the data clusters that have a session on this node.
    pub(crate) fn databases(&self) -> HashSet<u32> {
        self.all.iter().map(|session| session.database).collect()
    }

    /// Returns a session that runs on this node.
    pub(crate) fn local(&self, process: i32) -> Option<Arc<SessionEntry>> {
        self.all.get(&process).map(|session| session.clone())
    }

    /// Forgets a session of another node, because it has ended.
    pub(crate) fn forget(&self, process: i32) {
        self.remote.lock().remove(&process);
    }

    /// Finds a session on this node, or among those that other nodes reported in the last poll.
    pub fn get(&self, process: i32) -> Option<Arc<SessionEntry>> {
        self.local(process)
            .or_else(|| self.remote.lock().get(&process).cloned())
    }

    /// Describes the sessions for another node. `blockers` returns `None` for those to leave out.
    pub(crate) fn report(
        &self,
        node: NodeId,
        blockers: impl Fn(&SessionEntry) -> Option<Vec<i32>>,
    ) -> Vec<RemoteSession> {
        let reported = |(process, entry): (i32, Arc<SessionEntry>)| {
            let blockers = blockers(&entry)?;
            Some(RemoteSession {
                process,
                elsewhere: Elsewhere { node, blockers },
                reader: entry.reader,
                owner: entry.owner,
                user: entry.user.to_string(),
                database: entry.database,
                application: entry.application.lock().clone(),
                client: entry.client,
                activity: entry.activity.lock().clone(),
            })
        };
        let all: Vec<_> = self
            .all
            .iter()
            .map(|session| (*session.key(), session.value().clone()))
            .collect();
        all.into_iter().filter_map(reported).collect()
    }

    /// The sessions that show a statement, by process id.
    pub(crate) fn with_statements(&self) -> Vec<(i32, Activity)> {
        let all = self
            .all
            .iter()
            .map(|session| (*session.key(), session.activity.lock().clone()));
        all.filter(|entry| entry.1.statement_at.is_some()).collect()
    }

    /// Stores the reads and sessions that the nodes have reported, unless a later poll has finished
    /// already.
    pub(crate) fn learn_reads(
        &self,
        asked_at: i64,
        reads: HashMap<i32, Activity>,
        remote: Vec<RemoteSession>,
    ) {
        let mut known = self.reads.lock();
        if known.0 <= asked_at {
            *known = (asked_at, reads);
            *self.remote.lock() = remote.into_iter().map(RemoteSession::into_entry).collect();
        }
    }

    /// Returns the sessions as this node knows them, without follower reads.
    pub fn views(&self) -> Vec<SessionView> {
        self.views_with(&HashMap::new(), |_, activity| activity)
    }

    /// Returns the sessions, merged with the follower reads of the last poll.
    pub fn views_with_reads(&self) -> Vec<SessionView> {
        let (asked_at, reads) = &*self.reads.lock();
        let remote = self.remote.lock().clone();
        self.views_with(&remote, |process, own| match reads.get(&process) {
            Some(read) if !own.is_active && own.changed_at <= *asked_at => Activity {
                connected_at: own.connected_at,
                ..read.clone()
            },
            _ => own,
        })
    }

    fn views_with(
        &self,
        remote: &HashMap<i32, Arc<SessionEntry>>,
        shown: impl Fn(i32, Activity) -> Activity,
    ) -> Vec<SessionView> {
        let view = |process: i32, entry: &SessionEntry| {
            let activity = shown(process, entry.activity.lock().clone());
            SessionView {
                id: u64::try_from(process).unwrap_or_default(),
                user: entry.user.to_string(),
                database: entry.database,
                owner: entry.owner,
                began: activity.block.map(|(began, _)| began),
                application: entry.application.lock().clone(),
                state: Word::from(match activity.block {
                    _ if activity.is_active => "active",
                    Some((_, true)) => "idle in transaction (aborted)",
                    Some(_) => "idle in transaction",
                    None => "idle",
                }),
                client: entry.client,
                activity,
            }
        };
        let mut views: Vec<SessionView> = self
            .all
            .iter()
            .map(|session| view(*session.key(), session.value()))
            .chain(
                remote
                    .iter()
                    .filter(|entry| !self.all.contains_key(entry.0))
                    .map(|(process, entry)| view(*process, entry)),
            )
            .collect();
        views.sort_by_key(|view| view.id);
        views
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        // Another session may have this process id by now.
        let own = |_: &i32, other: &Arc<SessionEntry>| Arc::ptr_eq(other, &self.entry);
        self.list.all.remove_if(&self.process, own);
    }
}
