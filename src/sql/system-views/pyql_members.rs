//! `pyql.members` and `pyql.scaling`: on which nodes each data cluster lives, and why.

use pyql_catalog::Cluster;
use pyql_catalog::placement::MemberId;
use pyql_catalog::schema::Namespace;
use pyql_types::datetime::UNIX_EPOCH;
use pyql_types::{Row, Type, Value};

use super::relation::{Relation, SparseRows};
use super::value::{int, optional};
use super::{CatalogView, ClusterSummary};

pub(super) fn relation() -> Relation {
    let columns = [
        ("cluster", Type::Text),
        ("node", Type::Int8),
        ("zone", Type::Text),
        ("role", Type::Text),
        ("state", Type::Text),
        ("reason", Type::Text),
        ("cluster_id", Type::Uuid),
    ];
    Relation::new(9040, Namespace::Pyql, "members", &columns, members)
}

fn members(view: &CatalogView) -> SparseRows {
    let mut rows = Vec::new();
    for cluster in view.clusters() {
        let summary = view.live.summary(cluster.id);
        rows.extend(
            cluster
                .group
                .members()
                .map(|member| row(view, cluster, member, summary.as_ref())),
        );
    }
    SparseRows::new(&[], rows)
}

fn row(
    view: &CatalogView,
    cluster: &Cluster,
    member: MemberId,
    told: Option<&ClusterSummary>,
) -> Row {
    let role = cluster.group.assignment.members.get(&member).copied();
    let state = match (told, role) {
        _ if cluster.group.damaged.contains(&member) => "damaged",
        (None, _) => "unknown",
        (Some(_), None) => "leaving",
        _ if !view.catalog.is_usable(member) => "leaving",
        (Some(told), Some(role)) if !told.members.contains(&(member, role)) => "joining",
        (Some(told), Some(_)) if told.leader.is_none() => "closed",
        (Some(told), Some(_)) if told.leader == Some(member.node) => "leader",
        (Some(_), Some(_)) => "follower",
    };
    let node = view.catalog.nodes.get(&member.node);
    vec![
        Value::text(&*cluster.name),
        int(member.node.0),
        optional(node.and_then(|node| node.zone.as_deref())),
        optional(role.map(|role| role.name())),
        Value::text(state),
        Value::text(&*cluster.group.reason),
        Value::Uuid(*cluster.id.0.as_bytes()),
    ]
}

pub(super) fn scaling_relation() -> Relation {
    let columns = [
        ("cluster", Type::Text),
        ("decided", Type::Timestamptz(None)),
        ("action", Type::Text),
        ("node", Type::Int8),
        ("read_replicas", Type::Int4),
        ("reason", Type::Text),
        ("cluster_id", Type::Uuid),
    ];
    Relation::new(9041, Namespace::Pyql, "scaling", &columns, decisions)
}

fn decisions(view: &CatalogView) -> SparseRows {
    let mut rows = Vec::new();
    for cluster in view.clusters() {
        for decision in &cluster.group.scaling {
            rows.push(vec![
                Value::text(&*cluster.name),
                Value::Timestamptz(decision.at + UNIX_EPOCH),
                Value::text(decision.action.name()),
                decision
                    .action
                    .node()
                    .map_or(Value::Null, |node| int(node.0)),
                int(decision.read_replicas.into()),
                Value::text(&*decision.reason),
                Value::Uuid(*cluster.id.0.as_bytes()),
            ]);
        }
    }
    SparseRows::new(&[], rows)
}
