//! The route for the state of the nodes, data clusters and replicas, which `pyql
//! status` shows.

use axum::Router;
use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use pyql_base::error::{Error, Result};
use pyql_catalog::SYSTEM_CLUSTER;
use pyql_endpoint::RowStream;
use pyql_json::Translation;
use pyql_session::Reply;
use serde_json::json;

use super::Http;
use super::encode::{JsonText, RowEncoder};
use super::error::{Failure, ok};
use super::request::{KnownUser, RestCaller};
use super::write::{RunningStatement, open, start};

/// The relations of schema `pyql` that are returned.
const SHOWN: [(&str, &str); 8] = [
    ("quorum", "term"),
    ("nodes", "id"),
    ("clusters", "name, id"),
    ("members", "cluster, node"),
    ("replicas", "cluster, id"),
    ("source", "cluster"),
    ("transactions", "cluster, session"),
    ("jobs", "cluster, kind, replica"),
];

pub(super) fn routes() -> Router {
    Router::new()
        .route("/pyql/status", get(status))
        .route("/pyql/status/node", get(own_status))
}

/// Returns what this node knows without the leader, in the same form. It may be out of date.
/// Fails on a node that was removed, which no longer hears of the group.
pub(super) async fn own_status(http: Http, KnownUser(user): KnownUser) -> Response {
    if http.services.group.log.node.removed().is_cancelled() {
        let message = format!("node {} was removed from its cluster", http.services.node());
        return Failure::read(&Error::unavailable(message)).into_response();
    }
    let services = &http.services;
    let in_quorum = http.check_quorum().await.in_quorum;
    let catalog = services.catalog();
    let view = services.group.quorum_view();
    let mut clusters = Vec::new();
    let mut replicas = Vec::new();
    for cluster in catalog
        .clusters
        .values()
        .filter(|cluster| cluster.is_visible_to(&user))
    {
        let state = services
            .group
            .parts
            .logs
            .get(cluster.id)
            .and_then(|log| log.cluster());
        clusters.push(json!({
            "id": cluster.id.to_string(),
            "name": cluster.name,
            "owner": catalog.users.get(&cluster.owner).map(|owner| &owner.name),
            "replicas": state.as_ref().map(|state| state.replicas.len()),
            "in_sync": state.as_ref().map(|state| state.in_sync().count()),
        }));
        let Some(state) = state else { continue };
        for replica in state.replicas.values() {
            replicas.push(json!({
                "id": replica.id.0,
                "cluster": cluster.name,
                "engine": replica.engine.name(),
                "address": catalog.shown_address_of(replica),
                "role": state.schema.role_of(replica),
                "location": replica.place().map(|place| &place.location),
                "state": replica.state.name(),
                "reason": replica.reason,
            }));
        }
    }
    ok(&json!({
        "node": services.node().0,
        "in_quorum": in_quorum,
        "quorum": [{
                "leader": if in_quorum { view.leader.map(|leader| leader.0) } else { None },
            "term": view.term,
            "voters": view.voters,
            "reached": view.reached,
            "needed": view.needed(),
            "applied": view.applied,
        }],
        "nodes": known_nodes(&http),
        "clusters": clusters,
        "replicas": replicas,
    }))
}

/// The nodes as this one sees them.
fn known_nodes(http: &Http) -> Vec<serde_json::Value> {
    let services = &http.services;
    let missing = services.group.log.node.neighbours.missing();
    let mut nodes = Vec::new();
    let rolled_back = services.group.log.rolled_back();
    for (id, node) in &services.catalog().nodes {
        let is_asked = *id == services.node();
        let state =
            if rolled_back.contains(id) || is_asked && services.group.log.node.is_rolled_back() {
                "rolled_back"
            } else if missing.contains_key(id) {
                "missing"
            } else if is_asked {
                "asked"
            } else {
                "reached"
            };
        nodes.push(json!({"id": id.0, "name": node.name, "address": node.address, "state": state}));
    }
    nodes
}

/// Returns the rows of each relation as the user sees them in the database `pyql`.
pub(super) async fn status(http: Http, caller: RestCaller) -> Result<Response, Failure> {
    let text = status_text(&http, &caller, &SHOWN).await?;
    Ok(([(CONTENT_TYPE, "application/json")], text).into_response())
}

/// The rows that a user may see, as JSON. `views` has the name and the sort order of each view.
pub(super) async fn status_text(
    http: &Http,
    caller: &RestCaller,
    views: &[(&str, &str)],
) -> Result<String, Failure> {
    let mut text = String::new();
    for (relation, order) in views {
        text.push_str(if text.is_empty() { "{" } else { "," });
        text.push_str(&format!("\"{relation}\":["));
        let sql = format!("SELECT * FROM pyql.{relation} ORDER BY {order}");
        let appended = async {
            let session = open(http, caller, SYSTEM_CLUSTER).await?;
            let running = start(http, caller, session, Translation::of(sql)).await?;
            append_rows(running, &mut text).await
        };
        appended.await.map_err(|error| Failure::read(&error))?;
        text.push(']');
    }
    text.push_str("}\n");
    Ok(text)
}

async fn append_rows(running: RunningStatement, text: &mut String) -> Result<()> {
    let columns = &running.plan.columns;
    let names = columns.iter().map(|column| column.name.as_str());
    let encoder = RowEncoder::new(
        names,
        columns.iter().map(|column| column.ty.clone()),
        JsonText::Quoted,
    );
    let Reply::Rows {
        rows: RowStream::Ready(rows),
        ..
    } = running.reply
    else {
        return Err(Error::internal("a system relation gave no rows"));
    };
    for (number, row) in rows.iter().enumerate() {
        if number > 0 {
            text.push(',');
        }
        encoder.row(row, text);
    }
    running.session.close().await;
    Ok(())
}
