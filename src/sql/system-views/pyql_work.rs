//! The relations of schema `pyql` that show the quorum, open transactions and jobs.

use pyql_catalog::UserKind;
use pyql_catalog::schema::Namespace;
use pyql_types::datetime::UNIX_EPOCH;
use pyql_types::{Type, Value};

use super::CatalogView;
use super::relation::{Relation, SparseRows};
use super::value::{int, list, optional};
use super::work::{JobView, TransactionView};

pub(super) fn relations() -> [Relation; 3] {
    let of_quorum = [
        "leader",
        "term",
        "voters",
        "reached",
        "needed",
        "applied",
        "default_voters",
    ]
    .map(|name| (name, Type::Int8));
    let of_transactions = [
        ("cluster", Type::Text),
        ("session", Type::Int8),
        ("pid", Type::Int4),
        ("user_name", Type::Text),
        ("application", Type::Text),
        ("state", Type::Text),
        ("seconds", Type::Float8),
        ("locks", Type::Int8),
        ("tables", Type::Array(Box::new(Type::Text))),
        ("waits_for", Type::Text),
        ("waiting_seconds", Type::Float8),
        ("blocked_by", Type::Array(Box::new(Type::Int8))),
    ];
    let of_jobs = [
        ("kind", Type::Text),
        ("cluster", Type::Text),
        ("replica", Type::Int8),
        ("state", Type::Text),
        ("done", Type::Int8),
        ("total", Type::Int8),
        ("unit", Type::Text),
        ("finished", Type::Timestamptz(None)),
        ("note", Type::Text),
        ("seconds_left", Type::Float8),
        ("subject", Type::Text),
    ];
    [
        Relation::new(9007, Namespace::Pyql, "quorum", &of_quorum, quorum),
        Relation::new(
            9008,
            Namespace::Pyql,
            "transactions",
            &of_transactions,
            transactions,
        ),
        Relation::new(9009, Namespace::Pyql, "jobs", &of_jobs, jobs),
    ]
}

fn quorum(view: &CatalogView) -> SparseRows {
    let quorum = view.live.quorum();
    let mut row = vec![quorum.leader.map_or(Value::Null, |leader| int(leader.0))];
    row.extend(
        [
            quorum.term,
            quorum.voters,
            quorum.reached,
            quorum.needed(),
            quorum.applied,
            u64::from(view.catalog.default_placement().voters),
        ]
        .map(int),
    );
    SparseRows::new(&[], vec![row])
}

/// `pyql.transactions`. As in `pg_stat_activity`, only admins see the clients of other users.
fn transactions(view: &CatalogView) -> SparseRows {
    let row = |open: TransactionView| {
        let client = open.client.as_ref();
        let visible = client.filter(|client| {
            view.may(|user| user.kind == UserKind::Admin || client.user == user.name)
        });
        vec![
            optional(
                view.catalog
                    .cluster(open.cluster)
                    .map(|cluster| cluster.name.as_str()),
            ),
            int(open.session),
            visible.map_or(Value::Null, |client| int(client.id)),
            optional(visible.map(|client| client.user.as_str())),
            optional(visible.map(|client| client.application.as_str())),
            Value::text(if open.waits_for.is_some() {
                "waiting"
            } else {
                client.map_or("active", |client| &client.state)
            }),
            open.seconds.map_or(Value::Null, Value::Float),
            int(open.locks),
            list(Type::Text, open.tables.into_iter().map(Value::text)),
            optional(open.waits_for.as_deref()),
            open.waiting_seconds.map_or(Value::Null, Value::Float),
            list(Type::Int8, open.blocked_by.into_iter().map(int)),
        ]
    };
    SparseRows::new(&[], view.live.transactions().into_iter().map(row).collect())
}

fn jobs(view: &CatalogView) -> SparseRows {
    let row = |job: &JobView| {
        vec![
            Value::text(&*job.kind),
            optional(job.cluster.as_deref()),
            job.replica.map_or(Value::Null, |replica| int(replica.0)),
            Value::text(&*job.state),
            job.done.map_or(Value::Null, int),
            job.total.map_or(Value::Null, int),
            optional(job.unit.as_deref()),
            job.finished.map_or(Value::Null, |finished| {
                Value::Timestamptz(finished + UNIX_EPOCH)
            }),
            optional(job.note.as_deref()),
            job.seconds_left.map_or(Value::Null, Value::Float),
            optional(job.subject.as_deref()),
        ]
    };
    let is_shown = |job: &&JobView| job.cluster.is_some() || view.is_admin();
    SparseRows::new(
        &[],
        view.live.jobs().iter().filter(is_shown).map(row).collect(),
    )
}
