//! Creates the rows of the tables in the data cluster `pyql`. Values are in the
//! order of the columns.

use std::collections::BTreeMap;
use std::sync::Arc;

use pyql_catalog::schema::{Namespace, Table};
use pyql_catalog::{Catalog, Cluster, ClusterState, Node, ReplicaState, SYSTEM_CLUSTER, UserKind};
use pyql_manager::GroupServices;
use pyql_types::id::ClusterId;
use pyql_types::{Row, Value};
use serde_json::{Value as JsonValue, json};

use super::definition::{RestSystemTable, describe};
use crate::quorum::quorum_json;
use crate::{Http, system};

/// The states of the data clusters that could be learnt.
pub(super) type States = BTreeMap<ClusterId, Arc<ClusterState>>;

fn known<'a>(
    catalog: &'a Catalog,
    states: &'a States,
) -> impl Iterator<Item = (&'a Cluster, &'a ClusterState)> {
    states
        .values()
        .filter_map(|state| Some((&**catalog.cluster(state.id)?, &**state)))
}

fn text(value: impl ToString) -> Value {
    Value::text(value.to_string())
}

pub(super) fn cluster_row(cluster: &Cluster) -> Row {
    let mut allow = vec![cluster.owner.to_string()];
    allow.extend(cluster.access.iter().map(ToString::to_string));
    vec![
        text(cluster.id),
        text(&cluster.name),
        text(cluster.owner),
        text(json!({ "allow": allow })),
        Value::Null,
        text(&cluster.created_by),
        text(&cluster.created),
    ]
}

pub(super) fn cluster_rows(catalog: &Catalog) -> Vec<Row> {
    let mut rows: Vec<Row> = catalog.clusters.values().map(|c| cluster_row(c)).collect();
    if let Some(id) = catalog.system_cluster {
        let admins: Vec<String> = catalog
            .users
            .values()
            .filter(|user| user.kind == UserKind::Admin)
            .map(|user| user.id.to_string())
            .collect();
        rows.push(vec![
            text(id),
            text(SYSTEM_CLUSTER),
            admins.first().map_or(Value::Null, text),
            text(json!({ "allow": admins })),
            Value::Null,
            Value::Null,
            Value::Null,
        ]);
    }
    rows
}

/// Returns a row for each node, which stores the system's tables, and for each
/// replica of a data cluster.
pub(super) fn endpoint_rows(catalog: &Catalog, states: &States) -> Vec<Row> {
    let system = catalog.system_cluster.map_or(Value::Null, text);
    let mut rows: Vec<Row> = Vec::new();
    for node in catalog.nodes.values() {
        rows.push(vec![
            text(&node.name),
            text("cluster"),
            text(&node.address),
            Value::Null,
            system.clone(),
        ]);
    }
    for (cluster, state) in known(catalog, states) {
        for replica in state.replicas.values() {
            rows.push(vec![
                text(replica.endpoint),
                text(&cluster.name),
                text(catalog.address_of(replica)),
                Value::Null,
                text(cluster.id),
            ]);
        }
    }
    rows
}

pub(super) fn table_rows(catalog: &Catalog, states: &States) -> Vec<Row> {
    let row = |id: String, name: &str, database: Value, cluster: String, config: JsonValue| {
        vec![
            text(id),
            text(name),
            database,
            text(cluster),
            text(json!({ name: config })),
            Value::Bool(true),
            Value::Bool(false),
        ]
    };
    let mut rows = Vec::new();
    if let Some(system) = catalog.system_cluster {
        for view in RestSystemTable::ALL {
            let id = format!("{system}.{}", view.name());
            let config = describe(&view.table());
            rows.push(row(
                id,
                view.name(),
                Value::Null,
                system.to_string(),
                config,
            ));
        }
    }
    for (cluster, state) in known(catalog, states) {
        for table in user_tables(state) {
            let id = format!("{}.{}", cluster.id, table.id);
            let config = pyql_json::describe(&state.schema, table);
            let database = text(&cluster.name);
            rows.push(row(
                id,
                &table.name,
                database,
                cluster.id.to_string(),
                config,
            ));
        }
    }
    rows
}

fn user_tables(cluster: &ClusterState) -> impl Iterator<Item = &Arc<Table>> {
    cluster
        .schema
        .visible_tables()
        .filter(|table| table.namespace == Namespace::Public)
}

pub(super) fn state_rows(catalog: &Catalog, states: &States) -> Vec<Row> {
    let row = |endpoint: String, table: &str, cluster: String, state: &str, in_sync: bool| {
        vec![
            text(format!("{endpoint}{table}")),
            text(state),
            Value::Bool(in_sync),
            text(table),
            text(cluster),
            text(endpoint),
            Value::Null,
        ]
    };
    let mut rows = Vec::new();
    if let Some(system) = catalog.system_cluster {
        for node in catalog.nodes.values() {
            for view in RestSystemTable::ALL {
                let name = node.name.clone();
                let id = system.to_string();
                rows.push(row(name, view.name(), id, "loaded", true));
            }
        }
    }
    for cluster in states.values() {
        for replica in cluster.replicas.values() {
            for table in user_tables(cluster) {
                rows.push(row(
                    replica.endpoint.to_string(),
                    &table.name,
                    cluster.id.to_string(),
                    system::state_name(replica.state),
                    replica.state == ReplicaState::InSync,
                ));
            }
        }
    }
    rows
}

pub(super) fn everything_in_sync(states: &States) -> bool {
    states
        .values()
        .flat_map(|cluster| cluster.replicas.values())
        .all(|replica| !replica.state.needs_repair())
}

/// Returns a row for each repair that is running or waiting.
pub(super) fn job_rows(states: &States) -> Vec<Row> {
    let mut rows = Vec::new();
    for cluster in states.values() {
        for replica in cluster.replicas.values() {
            let status = match replica.state {
                ReplicaState::InSync | ReplicaState::Followed => continue,
                ReplicaState::Copying | ReplicaState::CatchingUp => "running",
                ReplicaState::New | ReplicaState::OutOfSync => "queued",
                ReplicaState::Quarantined => "waiting",
            };
            let config = json!({
                "cluster": cluster.id.to_string(),
                "endpoint": replica.endpoint.to_string(),
                "state": replica.state.name(),
            });
            rows.push(vec![
                text(replica.endpoint),
                text(format!("sync_{}", replica.endpoint)),
                text("syncjobs"),
                text(status),
                Value::Null,
                text("table_sync_run"),
                text(config),
                Value::Null,
                Value::Null,
                replica.reason.as_ref().map_or(Value::Null, text),
            ]);
        }
    }
    rows
}

/// Returns a row for each job that is not a repair.
pub(super) async fn other_job_rows(services: &GroupServices) -> Vec<Row> {
    let node = services
        .catalog()
        .nodes
        .get(&services.node())
        .map_or(Value::Null, |node| text(&node.name));
    let gathered = services.gather().await;
    let details = gathered
        .clusters
        .values()
        .filter_map(|cluster| cluster.details.as_ref());
    let jobs = details
        .flat_map(|details| &details.jobs)
        .chain(&gathered.system.jobs)
        .cloned();
    let rows = jobs.filter(|job| job.replica.is_none()).map(|job| {
        let name = job.subject.map_or(job.kind.to_string(), |subject| {
            format!("{}_{subject}", job.kind)
        });
        let recurs = ["compare", "compact_log"].contains(&&*job.kind);
        vec![
            text(&name),
            text(&name),
            text(if recurs { "cron" } else { "jobs" }),
            text(job.state),
            node.clone(),
            text(job.kind),
            text(json!({"done": job.done, "total": job.total, "unit": job.unit})),
            Value::Null,
            Value::Null,
            match job.note {
                Some(note) if recurs => text(note),
                _ => Value::Null,
            },
        ]
    });
    rows.collect()
}

/// Returns what each node says of the quorum: nulls if it does not answer.
pub(super) async fn quorum_rows(http: &Http) -> Vec<Row> {
    let catalog = http.services.catalog();
    let asked: Vec<_> = catalog
        .nodes
        .values()
        .map(|node| quorum_row(http, node))
        .collect();
    futures::future::join_all(asked).await
}

async fn quorum_row(http: &Http, node: &Node) -> Row {
    let said = if node.id == http.services.node() {
        quorum_json(&http.check_quorum().await)
    } else {
        system::quorum_of(http, node.id).await.unwrap_or_default()
    };
    let values = RestSystemTable::Quorum
        .columns()
        .iter()
        .map(|(column, _)| match &said[*column] {
            _ if *column == "node" => text(&node.name),
            JsonValue::Null => Value::Null,
            JsonValue::Bool(value) => Value::Bool(*value),
            JsonValue::Number(number) => number.as_f64().map_or(Value::Null, Value::Float),
            JsonValue::String(word) => text(word),
            other => text(other),
        });
    values.collect()
}

pub(super) fn user_rows(catalog: &Catalog) -> Vec<Row> {
    let kind = |kind| match kind {
        UserKind::Admin => "admin",
        UserKind::User => "user",
        UserKind::Service => "service",
    };
    let users = catalog.users.values().map(|user| {
        vec![
            text(user.id),
            text(&user.name),
            user.email.as_ref().map_or(Value::Null, text),
            text(kind(user.kind)),
            Value::Null,
            user.parent.map_or(Value::Null, text),
        ]
    });
    users.collect()
}
