//! The schema `pyql`: the current state of the nodes, data clusters and
//! replicas.

use pyql_catalog::placement::label_texts;
use pyql_catalog::schema::{Namespace, Sequence};
use pyql_catalog::{Cluster, UserKind};
use pyql_types::datetime::UNIX_EPOCH;
use pyql_types::difference::Difference;
use pyql_types::id::ReplicaId;
use pyql_types::{Row, Type, Value};

use super::relation::{Relation, SparseRows};
use super::value::{int, list, oid, optional};
use super::{CatalogView, ClusterSummary, object};

/// The columns of `pyql.replicas`.
const REPLICAS: [(&str, Type); 25] = [
    ("id", Type::Int8),
    ("endpoint", Type::Uuid),
    ("engine", Type::Text),
    ("state", Type::Text),
    ("applied", Type::Int8),
    ("durable", Type::Int8),
    ("behind", Type::Int8),
    ("in_flight", Type::Int8),
    ("phase", Type::Text),
    ("rows_done", Type::Int8),
    ("rows_total", Type::Int8),
    ("rows_per_second", Type::Float8),
    ("seconds_left", Type::Float8),
    ("reason", Type::Text),
    ("cluster", Type::Text),
    ("address", Type::Text),
    ("lease_seconds", Type::Float8),
    ("weight", Type::Int4),
    ("reads", Type::Int8),
    ("whole_reads", Type::Int8),
    ("decides_first", Type::Bool),
    ("role", Type::Text),
    ("location", Type::Text),
    ("is_proxied", Type::Bool),
    ("is_slow", Type::Bool),
];

/// The relations of schema `pyql`.
pub(crate) fn relations() -> Vec<Relation> {
    let mut all = of_catalog();
    all.push(super::pyql_limits::relation());
    all.push(super::pyql_members::relation());
    all.push(super::pyql_members::scaling_relation());
    all.extend(super::pyql_source::relations());
    all.extend(super::pyql_joins::relations());
    all.extend(super::pyql_work::relations());
    all.push(super::pg_catalog::statistics::statements_relation());
    all
}

fn of_catalog() -> Vec<Relation> {
    let relation = |oid, name, columns: Vec<(&str, Type)>, source| {
        Relation::new(oid, Namespace::Pyql, name, &columns, source)
    };
    vec![
        relation(9001, "nodes", node_columns(), |view| {
            SparseRows::new(&[], nodes(view))
        }),
        relation(9002, "clusters", cluster_columns(), |view| {
            SparseRows::new(&[], clusters(view))
        }),
        relation(9003, "replicas", REPLICAS.to_vec(), |view| {
            SparseRows::new(&[], replicas(view))
        }),
        relation(
            9005,
            "differences",
            vec![
                ("replica", Type::Int8),
                ("noticed", Type::Timestamptz(None)),
                ("table_name", Type::Text),
                ("held", Type::Text),
                ("agreed", Type::Text),
            ],
            |view| SparseRows::new(&[], differences(view)),
        ),
        relation(
            9006,
            "sequences",
            vec![
                ("oid", Type::Oid),
                ("name", Type::Name),
                ("last_value", Type::Int8),
                ("log_cnt", Type::Int8),
                ("is_called", Type::Bool),
            ],
            |view| SparseRows::new(&[], sequences(view)),
        ),
        relation(
            9004,
            "users",
            vec![
                ("id", Type::Uuid),
                ("name", Type::Text),
                ("email", Type::Text),
                ("kind", Type::Text),
            ],
            |view| SparseRows::new(&[], users(view)),
        ),
    ]
}

fn node_columns() -> Vec<(&'static str, Type)> {
    vec![
        ("id", Type::Int8),
        ("name", Type::Text),
        ("address", Type::Text),
        ("state", Type::Text),
        ("behind", Type::Int8),
        ("version", Type::Text),
        ("zone", Type::Text),
        ("labels", Type::Array(Box::new(Type::Text))),
    ]
}

fn cluster_columns() -> Vec<(&'static str, Type)> {
    vec![
        ("id", Type::Uuid),
        ("name", Type::Text),
        ("owner", Type::Text),
        ("created", Type::Text),
        ("replicas", Type::Int8),
        ("in_sync", Type::Int8),
        ("access", Type::Array(Box::new(Type::Text))),
        ("leader", Type::Int8),
        ("nodes", Type::Array(Box::new(Type::Int8))),
        ("voters", Type::Int4),
        ("read_replicas", Type::Int4),
        ("labels", Type::Array(Box::new(Type::Text))),
        ("max_read_replicas", Type::Int4),
    ]
}

/// The position of each sequence in the data cluster. A SELECT from a sequence
/// reads this relation.
fn sequences(view: &CatalogView) -> Vec<Row> {
    let row = |sequence: &Sequence| {
        let sequence_value = view.sequence_values.get(&sequence.id);
        vec![
            oid(sequence.id.0),
            Value::text(sequence.name.as_str()),
            Value::Int(
                sequence_value.map_or(sequence.start, |sequence_value| sequence_value.last_value),
            ),
            // No values are prefetched.
            Value::Int(0),
            Value::Bool(sequence_value.is_some_and(|sequence_value| sequence_value.is_called)),
        ]
    };
    let all = object::sequences(&view.schema);
    all.filter(|sequence| view.may_see_position(sequence.id))
        .map(row)
        .collect()
}

fn nodes(view: &CatalogView) -> Vec<Row> {
    let nodes = view.catalog.nodes.values();
    let states = view.live.nodes();
    nodes
        .map(|node| {
            let seen = states.get(&node.id);
            vec![
                int(node.id.0),
                Value::text(&*node.name),
                Value::text(&*node.address),
                Value::text(seen.map_or("unknown", |seen| &seen.state)),
                seen.and_then(|seen| seen.behind).map_or(Value::Null, int),
                Value::text(&*node.version.release),
                optional(node.zone.as_deref()),
                list(Type::Text, label_texts(&node.labels).map(Value::text)),
            ]
        })
        .collect()
}

/// The data clusters that the user may see.
fn clusters(view: &CatalogView) -> Vec<Row> {
    let owner = |id| view.catalog.users.get(id).map(|user| user.name.clone());
    view.clusters()
        .map(|cluster| {
            let summary = view.live.summary(cluster.id);
            let told = |read: fn(&ClusterSummary) -> u64| {
                summary.as_ref().map(read).map_or(Value::Null, int)
            };
            let leader = summary.as_ref().and_then(|summary| summary.leader);
            let placement = &cluster.placement;
            let max_read_replicas = placement.read_replicas.maximum();
            let nodes = cluster
                .group
                .assignment
                .members
                .keys()
                .map(|member| int(member.node.0));
            vec![
                Value::Uuid(*cluster.id.0.as_bytes()),
                Value::text(&*cluster.name),
                optional(owner(&cluster.owner).as_deref()),
                Value::text(&*cluster.created),
                told(|summary| summary.replicas),
                told(|summary| summary.in_sync),
                list(Type::Text, access(view, cluster)),
                leader.map_or(Value::Null, |leader| int(leader.0)),
                list(Type::Int8, nodes),
                int(placement.voters.into()),
                Value::Int(placement.read_replicas.number()),
                list(Type::Text, label_texts(&placement.labels).map(Value::text)),
                max_read_replicas.map_or(Value::Null, |count| int(count.into())),
            ]
        })
        .collect()
}

/// The names of the users who share a data cluster, the owner first.
fn access(view: &CatalogView, cluster: &Cluster) -> Vec<Value> {
    let others = cluster.access.iter().filter(|id| **id != cluster.owner);
    let ids = std::iter::once(&cluster.owner).chain(others);
    ids.map(|id| Value::text(view.role_name(id.oid())))
        .collect()
}

fn replicas(view: &CatalogView) -> Vec<Row> {
    let row = |replica: &super::ReplicaView| {
        vec![
            replica.id.map_or(Value::Null, |id| int(id.0)),
            Value::Uuid(*replica.endpoint.as_bytes()),
            Value::text(&*replica.engine),
            Value::text(&*replica.state),
            int(replica.applied),
            int(replica.durable),
            int(replica.behind),
            int(replica.in_flight),
            optional(replica.phase.as_deref()),
            replica.rows_done.map_or(Value::Null, int),
            replica.rows_total.map_or(Value::Null, int),
            replica.rows_per_second.map_or(Value::Null, Value::Float),
            replica.seconds_left.map_or(Value::Null, Value::Float),
            optional(replica.reason.as_deref()),
            Value::text(&*replica.cluster),
            Value::text(&*replica.address),
            replica.lease_seconds.map_or(Value::Null, Value::Float),
            replica
                .weight
                .map_or(Value::Null, |weight| int(weight.into())),
            int(replica.reads),
            int(replica.whole_reads),
            Value::Bool(replica.decides_first),
            optional(replica.role.as_deref()),
            optional(replica.location.as_deref()),
            Value::Bool(replica.is_proxied),
            Value::Bool(replica.is_slow),
        ]
    };
    view.live.replicas().iter().map(row).collect()
}

/// The differing rows of replicas that diverged, with the rows that the
/// other replicas have.
fn differences(view: &CatalogView) -> Vec<Row> {
    let row = |(replica, difference): &(ReplicaId, Difference)| {
        vec![
            int(replica.0),
            Value::Timestamptz(difference.noticed + UNIX_EPOCH),
            Value::text(&*difference.table),
            optional(difference.held.as_deref()),
            optional(difference.agreed.as_deref()),
        ]
    };
    view.live.differences().iter().map(row).collect()
}

/// The user itself, or all users for an admin. Secrets are not included.
fn users(view: &CatalogView) -> Vec<Row> {
    let seen = |id| view.may(|user| user.kind == UserKind::Admin || user.id == id);
    let users = view.catalog.users.values();
    let people = users.filter(|user| user.kind != UserKind::Service && seen(user.id));
    people
        .map(|user| {
            let kind = if user.kind == UserKind::Admin {
                "admin"
            } else {
                "user"
            };
            vec![
                Value::Uuid(*user.id.0.as_bytes()),
                Value::text(&*user.name),
                optional(user.email.as_deref()),
                Value::text(kind),
            ]
        })
        .collect()
}
