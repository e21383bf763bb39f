//! Lists open transactions and their waits, from the locks and the sessions.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use pyql_replication::cluster::DataCluster;
use pyql_system_views::work::{SessionView, TransactionView, WaitTarget};
use pyql_transaction::lock::{LockKey, Owner, SessionLocks, Wait};
use pyql_types::datetime::UNIX_EPOCH;

/// The sessions of these data clusters that are in a transaction, hold locks or wait.
pub fn open_transactions(
    clusters: &[Arc<DataCluster>],
    sessions: &[SessionView],
) -> Vec<TransactionView> {
    clusters
        .iter()
        .flat_map(|cluster| of_cluster(cluster, sessions))
        .collect()
}

fn of_cluster(cluster: &DataCluster, sessions: &[SessionView]) -> Vec<TransactionView> {
    let Ok(definition) = cluster.definition() else {
        return Vec::new();
    };
    let tables = definition.schema.visible_tables();
    let tables: BTreeMap<_, _> = tables
        .map(|table| (LockKey::table(table.id), table))
        .collect();
    let name = |key: &LockKey| {
        tables
            .get(key)
            .map(|table| String::from(&*table.flat_name()))
    };
    let mut locks_by_session = cluster
        .locks
        .overview(&tables.keys().copied().collect::<Vec<_>>());
    let mut clients = BTreeMap::new();
    for session in sessions
        .iter()
        .filter(|session| session.database == cluster.id.oid())
    {
        clients.insert(Owner(session.owner), session);
        if session.began.is_some() {
            locks_by_session.entry(Owner(session.owner)).or_default();
        }
    }
    let awaited = |wait: &Wait| match tables.get(&wait.key) {
        Some(table) => WaitTarget::Table(table.id, wait.mode),
        None if [LockKey::schema(), LockKey::schema_turn()].contains(&wait.key) => {
            WaitTarget::Schema
        }
        None if wait.is_advisory => WaitTarget::Advisory,
        None => WaitTarget::Row,
    };
    let described = |wait: &Wait| match awaited(wait) {
        WaitTarget::Table(..) => format!("table {}", name(&wait.key).unwrap_or_default()),
        WaitTarget::Advisory => "advisory lock".to_owned(),
        WaitTarget::Schema => "schema".to_owned(),
        WaitTarget::Row => "row".to_owned(),
    };
    let now = cluster.runtime.now();
    let micros = cluster.runtime.unix_micros() + UNIX_EPOCH;
    let view = |(owner, session_locks): (Owner, SessionLocks)| {
        let client = clients.get(&owner).copied();
        let wait = session_locks.wait.as_ref();
        let of_block = client
            .and_then(|client| client.began)
            .map(|at| (micros - at).max(0) as f64 / 1e6);
        let held = || session_locks.tables.iter();
        let names: BTreeSet<String> = held().filter_map(|(key, _)| name(key)).collect();
        TransactionView {
            cluster: cluster.id,
            session: owner.0,
            client: client.cloned(),
            seconds: of_block.or(session_locks.since.map(|at| now.since(at).as_secs_f64())),
            locks: session_locks.locks as u64,
            tables: names.into_iter().collect(),
            table_locks: held()
                .filter_map(|(key, mode)| Some((tables.get(key)?.id, *mode)))
                .collect(),
            awaited: wait.map(awaited),
            waits_for: wait.map(described),
            waiting_seconds: wait.map(|wait| now.since(wait.since).as_secs_f64()),
            blocked_by: wait
                .iter()
                .flat_map(|wait| &wait.blockers)
                .map(|blocker| blocker.0)
                .collect(),
        }
    };
    locks_by_session.into_iter().map(view).collect()
}
