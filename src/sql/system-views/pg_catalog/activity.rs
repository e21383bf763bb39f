//! Sessions and their locks.

use std::collections::HashMap;

use pyql_catalog::{Cluster, UserKind};
use pyql_expression::function::monitor;
use pyql_types::id::TableId;
use pyql_types::{Row, Value};

use crate::CatalogView;
use crate::relation::SparseRows;
use crate::value::{int, oid, optional};
use crate::work::{SessionView, TransactionView, WaitTarget};

/// The text shown instead of a statement that the user may not see.
pub(super) const HIDDEN: &str = "<insufficient privilege>";

/// The user's own sessions; for a monitor those of the data cluster, and for an admin all.
fn visible(view: &CatalogView) -> impl Iterator<Item = SessionView> {
    let sessions = view.live.sessions().into_iter();
    let is_monitor = view.is_monitor();
    sessions.filter(move |session| {
        is_own(view, session)
            || is_monitor && session.database == view.cluster.id.oid()
            || view.may(|user| user.kind == UserKind::Admin || session.user == user.name)
    })
}

/// Whether this is the session that runs the query, which stored code of any author may see.
fn is_own(view: &CatalogView, session: &SessionView) -> bool {
    let process = view.context.variables.get("pyql.backend_pid");
    session.user == view.user.name && process == Some(session.id.to_string())
}

pub(super) fn sessions(view: &CatalogView) -> SparseRows {
    const COLUMNS: &[&str] = &[
        "datid",
        "datname",
        "pid",
        "usesysid",
        "usename",
        "application_name",
        "client_addr",
        "client_port",
        "backend_start",
        "xact_start",
        "query_start",
        "state_change",
        "wait_event_type",
        "wait_event",
        "state",
        "query",
        "backend_type",
    ];
    let transactions = view.live.transactions().into_iter();
    let waits: HashMap<u64, WaitTarget> = transactions
        .filter_map(|transaction| Some((transaction.client?.id, transaction.awaited?)))
        .collect();
    let row = |session: SessionView| {
        let database = view
            .clusters()
            .find(|cluster| cluster.id.oid() == session.database);
        let user = view.catalog.user_named(&session.user);
        let activity = &session.activity;
        let address = session.client.address;
        let time = |at: Option<i64>| at.map_or(Value::Null, Value::Timestamptz);
        let running = if activity.is_active {
            activity.statement_at
        } else {
            None
        };
        let (kind, event) = wait_event(waits.get(&session.id), activity.is_active).unzip();
        let may_read = may_read_statement(view, &session, database);
        vec![
            database.map_or(Value::Null, |database| oid(database.id.oid())),
            database.map_or(Value::Null, |database| {
                Value::text(view.database_name(database))
            }),
            int(session.id),
            user.map_or(Value::Null, |user| oid(user.id.oid())),
            Value::text(session.user.as_str()),
            Value::text(session.application.as_str()),
            monitor::host(address),
            monitor::port(address),
            time(Some(activity.connected_at)),
            time(session.began.or(running)),
            time(activity.statement_at),
            time(Some(activity.changed_at)),
            optional(kind),
            optional(event),
            Value::text(session.state),
            Value::text(if may_read {
                &activity.statement
            } else {
                HIDDEN
            }),
            Value::text("client backend"),
        ]
    };
    SparseRows::new(COLUMNS, visible(view).map(row).collect())
}

/// The type and the name of the event that a session waits for.
fn wait_event(
    target: Option<&WaitTarget>,
    is_active: bool,
) -> Option<(&'static str, &'static str)> {
    match target {
        Some(WaitTarget::Table(..)) => Some(("Lock", "relation")),
        Some(WaitTarget::Advisory) => Some(("Lock", "advisory")),
        Some(WaitTarget::Schema) => Some(("Lock", "object")),
        Some(WaitTarget::Row) => Some(("Lock", "transactionid")),
        None => (!is_active).then_some(("Client", "ClientRead")),
    }
}

/// Whether the user may see the statement of a session, which is connected to `database`.
fn may_read_statement(
    view: &CatalogView,
    session: &SessionView,
    database: Option<&Cluster>,
) -> bool {
    // Statements have values of rows, which admins see only where they are granted access.
    is_own(view, session)
        || session.database == view.cluster.id.oid() && view.is_monitor()
        || view.may(|user| {
            session.user == user.name || database.is_some_and(|database| database.admits(user.id))
        })
}

pub(crate) fn ssl(view: &CatalogView) -> SparseRows {
    let row =
        |session: SessionView| vec![int(session.id), Value::Bool(session.client.is_encrypted)];
    SparseRows::new(&["pid", "ssl"], visible(view).map(row).collect())
}

pub(crate) fn gssapi(view: &CatalogView) -> SparseRows {
    let row = |session: SessionView| vec![int(session.id), Value::Bool(false), Value::Bool(false)];
    let columns = &["pid", "gss_authenticated", "encrypted"];
    SparseRows::new(columns, visible(view).map(row).collect())
}

pub(crate) fn prepared_transactions(view: &CatalogView) -> SparseRows {
    let rows = view.live.prepared().into_iter().map(|transaction| {
        vec![
            Value::Int(transaction.number),
            Value::text(transaction.name.as_str()),
            Value::Timestamptz(transaction.prepared_at),
            Value::text(view.role_name(transaction.user.oid())),
            Value::text(view.database_name(&view.cluster)),
        ]
    });
    SparseRows::new(
        &["transaction", "gid", "prepared", "owner", "database"],
        rows.collect(),
    )
}

/// The object that a row of `pg_locks` refers to.
enum LockTag {
    Table(TableId),
    /// The transaction of the session with this number.
    Transaction(u64),
    Schema,
    /// The two halves of an advisory key, and whether it was given as two integers.
    Advisory(u32, u32, bool),
}

/// The rows of `pg_locks`. As in PostgreSQL, a wait for a row lock is shown as a wait for the
/// transaction that holds it.
pub(crate) fn locks(view: &CatalogView) -> SparseRows {
    const COLUMNS: &[&str] = &[
        "locktype",
        "database",
        "relation",
        "transactionid",
        "classid",
        "objid",
        "objsubid",
        "pid",
        "mode",
        "granted",
        "fastpath",
        "virtualtransaction",
    ];
    let mut rows = Vec::new();
    let transactions = view.live.transactions();
    for transaction in transactions
        .iter()
        .filter(|transaction| transaction.cluster == view.cluster.id)
    {
        let process = transaction
            .client
            .as_ref()
            .map_or(Value::Null, |client| int(client.id));
        for (target, mode, is_granted) in locks_of(transaction) {
            let mut row = lock(view, &target, process.clone(), mode, is_granted);
            row.push(Value::text(format!("{}/1", transaction.session)));
            rows.push(row);
        }
    }
    rows.extend(view.live.locks().into_iter().map(|advisory| {
        let key = advisory.lock.key;
        let target = LockTag::Advisory((key >> 32) as u32, key as u32, advisory.lock.is_pair);
        let process = Value::Int(advisory.process.into());
        lock(
            view,
            &target,
            process,
            advisory.lock.mode_name(),
            advisory.is_granted,
        )
    }));
    SparseRows::new(COLUMNS, rows)
}

/// The locks of a transaction with their modes, and whether they are granted.
fn locks_of(transaction: &TransactionView) -> Vec<(LockTag, &'static str, bool)> {
    let tables = transaction.table_locks.iter();
    let mut all: Vec<_> = tables
        .map(|(id, mode)| (LockTag::Table(*id), *mode, true))
        .collect();
    if !all.is_empty() {
        all.push((
            LockTag::Transaction(transaction.session),
            "ExclusiveLock",
            true,
        ));
    }
    all.extend(
        match (transaction.awaited, transaction.blocked_by.first()) {
            (Some(WaitTarget::Table(id, mode)), _) => Some((LockTag::Table(id), mode, false)),
            (Some(WaitTarget::Schema), _) => Some((LockTag::Schema, "AccessExclusiveLock", false)),
            (Some(WaitTarget::Row), Some(blocker)) => {
                Some((LockTag::Transaction(*blocker), "ShareLock", false))
            }
            _ => None,
        },
    );
    all
}

fn lock(view: &CatalogView, target: &LockTag, process: Value, mode: &str, is_granted: bool) -> Row {
    const NULL: Value = Value::Null;
    let database = oid(view.cluster.id.oid());
    let (kind, object) = match *target {
        LockTag::Table(id) => ("relation", [database, oid(id.0), NULL, NULL, NULL, NULL]),
        LockTag::Transaction(id) => ("transactionid", [NULL, NULL, int(id), NULL, NULL, NULL]),
        LockTag::Schema => ("object", [database, NULL, NULL, NULL, NULL, NULL]),
        LockTag::Advisory(high, low, is_pair) => {
            let form = int(1 + u64::from(is_pair));
            (
                "advisory",
                [database, NULL, NULL, oid(high), oid(low), form],
            )
        }
    };
    let state = [
        process,
        Value::text(mode),
        Value::Bool(is_granted),
        Value::Bool(false),
    ];
    [Value::text(kind)]
        .into_iter()
        .chain(object)
        .chain(state)
        .collect()
}
