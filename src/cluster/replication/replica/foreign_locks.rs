//! Watches the locks that other programs hold in external replicas.
//!
//! A *probe* asks an agent again and again whether a lock is in the way, until it is not. All
//! statements that need the same table share one probe, and wait for it without a connection.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use parking_lot::Mutex;
use pyql_base::runtime::Instant;
use pyql_engine::ownership::ReplicaKind;
use pyql_engine::source::message::{LockProbe, SourceAnswer, SourceRequest, TableAccess};
use pyql_types::encode::encode_key;
use pyql_types::id::TableId;
use pyql_types::write::Write;
use pyql_types::{Row, Value};
use tokio::sync::{Semaphore, watch};

use super::{ReplicaHandle, Replicas};

/// The maximum number of probes for one replica. Further locks are not watched.
const PROBES_MAX: usize = 4096;

/// The number of calls to one agent that answer at once, and of those that wait for a lock. Each takes
/// a connection to the database.
const CALLS_MAX: usize = 2;

/// The timeout for a call. The database's own timeout for locks is two seconds.
const ANSWER_MAX: Duration = Duration::from_secs(15);

/// The pause between two calls of a probe, in case the agent answers without waiting.
const CALL_PAUSE: Duration = Duration::from_millis(20);

/// The time for which slow reads share the answer that their table is not locked.
const FREE_FOR: Duration = Duration::from_millis(250);

/// A probe ends if no statement has needed its table for this time.
const UNWANTED_AFTER: Duration = Duration::from_secs(60);

/// The maximum number of rows that a probe locks.
const KEYS_MAX: usize = 500;

/// The probes for one replica.
pub(super) struct Probes {
    all: Mutex<Vec<Arc<Probe>>>,
    quick_calls: Semaphore,
    waiting_calls: Semaphore,
}

impl Default for Probes {
    fn default() -> Probes {
        Probes {
            all: Mutex::default(),
            quick_calls: Semaphore::new(CALLS_MAX),
            waiting_calls: Semaphore::new(CALLS_MAX),
        }
    }
}

/// Watches whether a lock keeps pyql from using one table of one replica.
pub struct Probe {
    table: TableId,
    need: Need,
    verdict: watch::Sender<Verdict>,
    began: Instant,
    /// When a statement last needed the table.
    wanted: Mutex<Instant>,
}

/// A [`TableAccess`] with encoded keys.
#[derive(PartialEq)]
enum Need {
    Read,
    Write,
    Rows(BTreeSet<Vec<u8>>),
}

#[derive(Clone, Copy, PartialEq)]
enum Verdict {
    Unknown,
    Locked,
    /// The probe has ended. After a failure, the statement finds out by itself.
    Free,
}

impl Probe {
    /// Completes when the lock is no longer in the way.
    pub async fn ended(&self) {
        let mut verdict = self.verdict.subscribe();
        let _ = verdict.wait_for(|now| *now == Verdict::Free).await;
    }

    /// Waits for the agent's first answer, and returns whether the lock is in the way.
    pub(super) async fn finds_lock(&self) -> bool {
        let mut verdict = self.verdict.subscribe();
        let _ = verdict.wait_for(|now| *now != Verdict::Unknown).await;
        self.is_locked()
    }

    pub(super) fn table(&self) -> TableId {
        self.table
    }

    pub(super) fn is_locked(&self) -> bool {
        *self.verdict.borrow() == Verdict::Locked
    }

    pub(super) fn has_ended(&self) -> bool {
        *self.verdict.borrow() == Verdict::Free
    }

    fn is_awaited(&self) -> bool {
        self.verdict.receiver_count() > 0
    }
}

/// The keys of the existing rows that a write changes in a table.
fn old_keys(write: &Write, table: TableId) -> impl Iterator<Item = &Vec<Value>> {
    let (key, changes) = match write {
        _ if write.tables() != [table] => (None, &[][..]),
        Write::Update { key, .. } | Write::Delete { key, .. } => (Some(key), &[][..]),
        Write::Rows { changes, .. } => (None, &changes[..]),
        Write::Insert { .. } | Write::Truncate { .. } | Write::EndOfStatement => (None, &[][..]),
    };
    let existing = changes.iter().filter(|change| change.before.is_some());
    key.into_iter().chain(existing.map(|change| &change.key))
}

/// Starts probes, and tells which statements they hold up.
#[derive(Clone, Copy)]
pub struct ForeignLocks<'a> {
    pub(super) replicas: &'a Arc<Replicas>,
}

impl ForeignLocks<'_> {
    /// Asks a replica whether a lock keeps new queries from one of these tables.
    pub async fn finds_read_lock(self, handle: &Arc<ReplicaHandle>, tables: &[TableId]) -> bool {
        let start = |table: &TableId| self.probe(handle, *table, TableAccess::Read);
        let probes: Vec<_> = tables.iter().filter_map(start).collect();
        let found = join_all(probes.iter().map(|probe| probe.finds_lock())).await;
        found.contains(&true)
    }

    /// The probe of a lock that is known to keep new queries from a table which `reads` accepts.
    pub fn read_lock(
        self,
        handle: &ReplicaHandle,
        reads: impl Fn(TableId) -> bool,
    ) -> Option<Arc<Probe>> {
        self.find(handle, |probe| {
            probe.need == Need::Read && probe.is_locked() && reads(probe.table)
        })
    }

    /// Whether any probe is running.
    pub fn is_watching(self) -> bool {
        let handles = self.replicas.handles.load();
        handles
            .values()
            .any(|handle| !handle.probes.all.lock().is_empty())
    }

    /// Whether a lock has stopped a replica that is in sync, and the replica has applied nothing since.
    pub(crate) fn stops_the_log(self) -> bool {
        let definition = self.replicas.definition();
        let in_sync = definition.iter().flat_map(|cluster| cluster.in_sync());
        in_sync
            .filter_map(|replica| self.replicas.handle(replica.id))
            .any(|handle| {
                let applied = handle.applied();
                handle.status().locked_at == Some(applied)
            })
    }

    /// The probe for which a transaction must wait. `tables` are all that it writes, also in chunks.
    pub(crate) fn write_lock(self, tables: &[TableId], writes: &[Write]) -> Option<Arc<Probe>> {
        let is_in_the_way = |probe: &Probe| match &probe.need {
            _ if probe.has_ended() || !tables.contains(&probe.table) => false,
            Need::Read => false,
            Need::Write => true,
            Need::Rows(locked) => writes
                .iter()
                .flat_map(|write| old_keys(write, probe.table))
                .any(|key| locked.contains(&encode_key(key))),
        };
        let handles = self.replicas.handles.load();
        handles
            .values()
            .find_map(|handle| self.find(handle, is_in_the_way))
    }

    /// The table for whose lock statements have waited longest, and how long the lock has been known.
    pub(super) fn oldest(self, handle: &ReplicaHandle) -> Option<(TableId, Duration)> {
        let all = handle.probes.all.lock();
        let probe = all
            .iter()
            .find(|probe| probe.is_locked() && probe.is_awaited())?;
        Some((probe.table, self.replicas.runtime.now().since(probe.began)))
    }

    fn find(self, handle: &ReplicaHandle, test: impl Fn(&Probe) -> bool) -> Option<Arc<Probe>> {
        let all = handle.probes.all.lock();
        let probe = all.iter().find(|probe| test(probe))?;
        *probe.wanted.lock() = self.replicas.runtime.now();
        Some(probe.clone())
    }

    /// Watches the locks on the rows that some writes change in a table.
    pub(super) fn probe_rows(self, handle: &Arc<ReplicaHandle>, table: TableId, writes: &[Write]) {
        let keys = writes.iter().flat_map(|write| old_keys(write, table));
        let keys: Vec<Row> = keys.take(KEYS_MAX).cloned().collect();
        if !keys.is_empty() {
            self.probe(handle, table, TableAccess::Rows(table, keys));
        }
    }

    /// Starts a probe, or returns the same one that is running. `None` if the replica cannot be asked.
    pub(super) fn probe(
        self,
        handle: &Arc<ReplicaHandle>,
        table: TableId,
        access: TableAccess,
    ) -> Option<Arc<Probe>> {
        let replicas = self.replicas;
        handle.endpoint.agent()?;
        let kind = if replicas.is_source(handle.id) {
            ReplicaKind::Source(handle.endpoint.engine())
        } else {
            ReplicaKind::Mirror(handle.endpoint.engine())
        };
        let name = kind.table_name(replicas.definition()?.schema.table(table)?);
        let need = match &access {
            TableAccess::Read => Need::Read,
            TableAccess::Write => Need::Write,
            TableAccess::Rows(_, keys) => {
                Need::Rows(keys.iter().map(|key| encode_key(key)).collect())
            }
        };

        let mut all = handle.probes.all.lock();
        let is_same = |probe: &&Arc<Probe>| {
            probe.table == table && probe.need == need && (need == Need::Read || !probe.has_ended())
        };
        if let Some(running) = all.iter().find(is_same) {
            *running.wanted.lock() = replicas.runtime.now();
            return Some(running.clone());
        }
        if all.len() >= PROBES_MAX {
            return None;
        }
        let request = LockProbe {
            name,
            waits: matches!(need, Need::Rows(_)),
            access,
        };
        let probe = Arc::new(Probe {
            table,
            need,
            verdict: watch::Sender::new(Verdict::Unknown),
            began: replicas.runtime.now(),
            wanted: Mutex::new(replicas.runtime.now()),
        });
        all.push(probe.clone());
        drop(all);
        let running = run(replicas.clone(), handle.clone(), probe.clone(), request);
        replicas.tasks.spawn("probe a lock", Box::pin(running));
        Some(probe)
    }
}

async fn run(
    replicas: Arc<Replicas>,
    handle: Arc<ReplicaHandle>,
    probe: Arc<Probe>,
    request: LockProbe,
) {
    tokio::select! {
        biased;
        () = replicas.stopped().cancelled() => {}
        // The statements go on with the other replicas.
        () = replicas.readers().out_of_sync(&handle) => {}
        () = ask_while_locked(&replicas, &handle, &probe, request) => {}
    }
    probe.verdict.send_replace(Verdict::Free);
    if probe.need == Need::Read {
        replicas.runtime.sleep(FREE_FOR).await;
    }
    let mut all = handle.probes.all.lock();
    all.retain(|other| !Arc::ptr_eq(other, &probe));
}

async fn ask_while_locked(
    replicas: &Replicas,
    handle: &ReplicaHandle,
    probe: &Probe,
    mut request: LockProbe,
) {
    let runtime = &replicas.runtime;
    while probe.is_awaited() || runtime.now().since(*probe.wanted.lock()) < UNWANTED_AFTER {
        let calls = if request.waits {
            &handle.probes.waiting_calls
        } else {
            &handle.probes.quick_calls
        };
        let turn = calls.acquire().await;
        let asked = handle
            .endpoint
            .ask_source(SourceRequest::ProbeLock(request.clone()));
        match runtime.timeout(ANSWER_MAX, asked).await {
            Ok(Ok(SourceAnswer::IsLocked(true))) => {}
            Ok(Err(error)) => {
                return tracing::debug!(replica = %handle.id, reason = error.reason(), "a lock is not probed");
            }
            _ => return,
        }
        drop(turn);
        probe.verdict.send_replace(Verdict::Locked);
        request.waits = true;
        runtime.sleep(CALL_PAUSE).await;
    }
}
