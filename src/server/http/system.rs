//! Routes for the state of the node, its quorum and the endpoints of tables,
//! and for requesting repairs.

use std::sync::Arc;

use axum::Router;
use axum::extract::Path;
use axum::http::StatusCode;
use axum::response::Response;
use axum::routing::{get, post};
use futures::future::join_all;
use http_body_util::BodyExt;
use pyql_base::runtime::Scaled;
use pyql_catalog::{Catalog, ClusterState, ReplicaLocation, ReplicaState, SYSTEM_CLUSTER};
use pyql_manager::Quorum;
use pyql_types::id::NodeId;
use serde_json::{Map, Value as Json, json};

use super::body::Body;
use super::error::{Failure, ok};
use super::quorum::quorum_json;
use super::replica_urls::{self, SYSTEM_DATABASE};
use super::request::{
    Admin, LocalService, NamedCluster, RestCaller, ServedCluster, cluster_of, find_table,
};
use super::run_site::declined;
use super::unused_input::NoBody;
use super::views::RestSystemTable;
use super::write::acknowledged;
use super::{Http, checkup, metrics, openapi};

const READY: &str = "/cluster/pyql/ready";
const ALIVE: &str = "/healthz";
const METRICS: &str = "/metrics";
pub(super) const NODE: &str = "/pyql/node";

/// The timeout for another node to tell its view of the quorum.
const QUORUM_ANSWER_MAX: Scaled = Scaled::from_secs(1);

/// Whether monitoring systems use this path to check the node.
pub(super) fn is_probe(path: &str) -> bool {
    [READY, ALIVE, METRICS].contains(&path)
}

/// Whether a request asks for the state of the node that receives it, or for its console.
pub(super) fn is_about_node(path: &str) -> bool {
    is_probe(path)
        || (path.starts_with("/console/") && !path.starts_with("/console/leader/"))
        || [
            "/",
            "/console",
            NODE,
            openapi::PATH,
            checkup::GROUP,
            checkup::NODE,
            crate::doctor::FINDINGS_OF_NODE,
            "/pyql/quorum",
            "/pyql/status/node",
            "/auth/token/local",
            "/auth/key/local",
        ]
        .contains(&path)
}

pub(super) fn routes() -> Router {
    Router::new()
        .route(READY, get(ready))
        .route(ALIVE, get(alive))
        .route(METRICS, get(metrics::render))
        .route(NODE, get(node))
        .route("/pyql/quorum", get(local_quorum).post(local_quorum))
        .route("/pyql/quorum/check", post(check_quorum))
        .route(
            "/cluster/{cluster}/table/{table}/state/{endpoint}",
            post(set_state),
        )
        .route(
            "/cluster/{cluster}/tablelogs/{table}/{endpoint}/{action}",
            get(table_logs),
        )
        .route("/cluster/jobqueue/{kind}", post(next_job))
        .route("/internal/jobs", get(internal_jobs))
        .route("/internal/job", get(internal_job))
}

/// Checks the quorum. Requires no authentication, so that monitoring probes can
/// use it.
async fn ready(http: Http) -> Result<Response, Failure> {
    readiness(&http.check_quorum().await)
}

/// Shows that the process answers, whatever the state of the others. It ends if its log fails.
async fn alive() -> Response {
    ok(&json!({"alive": true}))
}

fn readiness(quorum: &Quorum) -> Result<Response, Failure> {
    let body = quorum_json(quorum);
    if quorum.ready {
        return Ok(ok(&body));
    }
    let message = match quorum.node.as_str() {
        "" => "the node is not ready: no leader has reached it yet".to_owned(),
        name => format!("node {name} is not ready"),
    };
    let body = json!({"message": message, "quorum": body});
    Err(Failure::new(StatusCode::BAD_REQUEST, body))
}

async fn node(http: Http) -> Response {
    let mut answer = json!({"uuid": node_name(&http)});
    if let Some(identity) = &*http.services.group.parts.proxy_identity.lock() {
        answer["proxy"] = json!(identity);
    }
    ok(&answer)
}

fn node_name(http: &Http) -> String {
    let catalog = http.services.catalog();
    let node = catalog.nodes.get(&http.services.node());
    node.map_or_else(String::new, |node| node.name.clone())
}

async fn local_quorum(http: Http, _: LocalService, _: NoBody) -> Response {
    ok(&quorum_json(&http.check_quorum().await))
}

async fn check_quorum(http: Http, _: Admin, _: NoBody) -> Result<Response, Failure> {
    let quorum = http.check_quorum().await;
    let node = quorum.node.clone();
    if !quorum.in_quorum {
        return Err(Failure::message(
            StatusCode::SERVICE_UNAVAILABLE,
            format!("node {node} is not in quorum"),
        ));
    }
    let catalog = http.services.catalog();
    let others = catalog.nodes.values().filter(|other| other.name != node);
    let mut quorums =
        join_all(others.map(async |node| (node.name.clone(), quorum_of(&http, node.id).await)))
            .await;
    quorums.push((node.clone(), Some(quorum_json(&quorum))));
    let result = |(node, quorum): (String, Option<Json>)| {
        let (status, message) = match quorum {
            Some(_) => (
                200,
                format!("cluster_quorum_update on node {node} updated successfully"),
            ),
            None => (503, format!("node {node} does not answer")),
        };
        (
            node,
            json!({"content": {"message": message, "quorum": quorum}, "status": status}),
        )
    };
    let results: Map<String, Json> = quorums.into_iter().map(result).collect();
    Ok(ok(
        &json!({"message": format!("cluster_quorum_check completed on {node}"), "results": results}),
    ))
}

/// Asks another node for its view of the quorum.
pub(super) async fn quorum_of(http: &Http, node: NodeId) -> Option<Json> {
    let asking = async {
        let request = hyper::Request::get(READY)
            .body(pyql_rpc::body(Vec::new()))
            .ok()?;
        let answer = http.services.peers()?.forward(node, request).await.ok()?;
        let body: Json = serde_json::from_slice(&answer.collect().await.ok()?.to_bytes()).ok()?;
        Some(body.get("quorum").unwrap_or(&body).clone())
    };
    tokio::time::timeout(QUORUM_ANSWER_MAX.get(), asking)
        .await
        .ok()?
}

/// Handles `GET …/path`: the URL of the table at each endpoint.
pub(super) fn paths(
    http: &Http,
    caller: &RestCaller,
    cluster: &str,
    table: &str,
) -> Result<Response, Failure> {
    let scheme = if caller.client.is_encrypted {
        "https"
    } else {
        "http"
    };
    let segment = replica_urls::escaped(table);
    let sides = both_sides(http, caller, cluster, table, |entry| {
        json!(format!("{scheme}://{}/table/{segment}", entry.url))
    })?;
    let (in_sync, out_of_sync, _) = sides;
    Ok(ok(&json!({"in_sync": in_sync, "out_of_sync": out_of_sync})))
}

/// Handles `GET …/endpoints`: the state of each endpoint, without its token.
pub(super) fn endpoints(
    http: &Http,
    caller: &RestCaller,
    cluster: &str,
    table: &str,
) -> Result<Response, Failure> {
    let sides = both_sides(http, caller, cluster, table, |entry| {
        describe(entry, cluster, table)
    })?;
    let (in_sync, out_of_sync, name) = sides;
    Ok(ok(&json!({
        "clusterName": name,
        "cluster_name": name,
        "in_sync": in_sync,
        "out_of_sync": out_of_sync,
    })))
}

/// Whether a path names a data cluster by its id, as the routes for admins do.
pub(super) fn is_cluster_id(http: &Http, caller: &RestCaller, cluster: &str) -> bool {
    uuid::Uuid::try_parse(cluster).is_ok()
        && http
            .services
            .catalog()
            .clusters_named(cluster, &caller.user)
            .is_empty()
}

/// Handles `GET …/{endpoint}`: one entry of [`endpoints`].
pub(super) fn endpoint(
    http: &Http,
    caller: &RestCaller,
    cluster: &str,
    table: &str,
    endpoint: &str,
) -> Result<Response, Failure> {
    // A follower may not know the latest state of a replica.
    if caller.place.is_follower() {
        return Err(declined());
    }
    let (in_sync, out_of_sync, _) = both_sides(http, caller, cluster, table, |entry| {
        describe(entry, cluster, table)
    })?;
    let found = in_sync.get(endpoint).or(out_of_sync.get(endpoint));
    found.map(ok).ok_or_else(|| no_endpoint(cluster, endpoint))
}

fn no_endpoint(cluster: &str, endpoint: &str) -> Failure {
    Failure::message(
        StatusCode::NOT_FOUND,
        format!("endpoint {endpoint} was not found in cluster {cluster}"),
    )
}

fn describe(entry: &TableEndpoint, cluster: &str, table: &str) -> Json {
    json!({
        "cluster": cluster,
        "db_name": entry.database,
        "dbname": entry.database,
        "in_sync": entry.in_sync,
        "lastModTime": null,
        "last_mod_time": null,
        "name": format!("{}{table}", entry.endpoint),
        "path": entry.path,
        "state": entry.state,
        "table_name": table,
        "token": null,
        "uuid": entry.endpoint,
    })
}

/// An endpoint of a table.
struct TableEndpoint {
    endpoint: String,
    path: String,
    /// The URL at which a node serves the endpoint's tables, without the scheme.
    url: String,
    database: String,
    state: &'static str,
    in_sync: bool,
}

type Sides = (Map<String, Json>, Map<String, Json>, String);

fn both_sides(
    http: &Http,
    caller: &RestCaller,
    cluster: &str,
    table: &str,
    show: impl Fn(&TableEndpoint) -> Json,
) -> Result<Sides, Failure> {
    caller.require_admin()?;
    let catalog = http.services.catalog();
    let (entries, name) = match cluster_of(http, cluster)? {
        NamedCluster::System => {
            RestSystemTable::named(table)?;
            (node_entries(&catalog), SYSTEM_CLUSTER.to_owned())
        }
        NamedCluster::Data(cluster) => {
            find_table(&cluster.state, &cluster.entry.name, table)?;
            (
                replica_entries(&catalog, &cluster, http.services.node()),
                cluster.entry.name.clone(),
            )
        }
    };
    let mut in_sync = Map::new();
    let mut out_of_sync = Map::new();
    for entry in entries {
        let side = if entry.in_sync {
            &mut in_sync
        } else {
            &mut out_of_sync
        };
        side.insert(entry.endpoint.clone(), show(&entry));
    }
    Ok((in_sync, out_of_sync, name))
}

fn node_entries(catalog: &Catalog) -> Vec<TableEndpoint> {
    let nodes = catalog.nodes.values().map(|node| TableEndpoint {
        endpoint: node.name.clone(),
        path: node.address.clone(),
        url: format!("{}/db/{SYSTEM_DATABASE}", node.address),
        database: SYSTEM_DATABASE.to_owned(),
        state: "loaded",
        in_sync: true,
    });
    nodes.collect()
}

fn replica_entries(
    catalog: &Catalog,
    cluster: &ServedCluster,
    leader: NodeId,
) -> Vec<TableEndpoint> {
    // An agent knows no users and no privileges, so the leader serves the URL of its replica.
    let host = |location: &ReplicaLocation| {
        let node = match location {
            ReplicaLocation::Embedded(node) => *node,
            ReplicaLocation::Remote(_) => leader,
        };
        catalog
            .nodes
            .get(&node)
            .map_or("", |node| node.address.as_str())
    };
    let replicas = cluster
        .state
        .replicas
        .values()
        .map(|replica| TableEndpoint {
            endpoint: replica.endpoint.to_string(),
            path: catalog.address_of(replica).to_owned(),
            url: format!(
                "{}/db/{}",
                host(&replica.location),
                replica_urls::segment(catalog, &cluster.entry, replica.endpoint)
            ),
            database: cluster.entry.name.clone(),
            state: state_name(replica.state),
            in_sync: replica.state == ReplicaState::InSync,
        });
    replicas.collect()
}

/// Returns the state of a replica as one of the two words that the original API
/// has.
pub(super) fn state_name(state: ReplicaState) -> &'static str {
    match state {
        ReplicaState::New | ReplicaState::Copying => "new",
        ReplicaState::CatchingUp
        | ReplicaState::InSync
        | ReplicaState::OutOfSync
        | ReplicaState::Followed
        | ReplicaState::Quarantined => "loaded",
    }
}

/// Handles `POST …/sync` and `POST …/recovery`.
pub(super) fn automatic(caller: &RestCaller) -> Failure {
    match caller.require_admin() {
        Ok(()) => Failure::gone(
            "tables need no sync, because replicas are repaired automatically: for a quarantined replica, run `pyql replicas repair`",
        ),
        Err(failure) => failure,
    }
}

/// Requests the repair of a replica. With `in_sync` true, it is repaired only
/// if it is not in sync. With `in_sync` false, it is repaired in any case, and
/// the state `new` requests a new copy. A client cannot declare a replica to be
/// in sync.
async fn set_state(
    http: Http,
    _: Admin,
    Path((cluster, table, endpoint)): Path<(String, String, String)>,
    body: Body,
) -> Result<Response, Failure> {
    let (cluster, replica) = replica_of(&http, &cluster, &table, &endpoint)?;
    let body = body.json_of(&["in_sync", "state"])?;
    let wanted = body.get("state").map(pyql_json::Json::as_text);
    let in_sync = match (body.get("in_sync"), wanted) {
        (Some(pyql_json::Json::Bool(in_sync)), None | Some(Some("new" | "loaded"))) => *in_sync,
        _ => {
            return Err(Failure::error(
                StatusCode::BAD_REQUEST,
                "expected {\"in_sync\": true or false, \"state\": \"new\" or \"loaded\"}",
            ));
        }
    };
    let copy = wanted == Some(Some("new"));
    let state = cluster.replicas.get(&replica).map(|replica| replica.state);
    if !(in_sync && state == Some(ReplicaState::InSync)) {
        let served = &http.manager()?.cluster;
        let repair = served
            .replicas
            .in_sync_set()
            .request_repair(replica, copy && !in_sync);
        repair.await.map_err(|error| Failure::request(&error))?;
    }
    Ok(ok(&acknowledged(&[node_name(&http)], "OK")))
}

/// Returns the number of log entries that an endpoint has not applied yet,
/// which is 0 if it is in sync. The number is for the whole data cluster,
/// because replicas are repaired as a whole.
async fn table_logs(
    http: Http,
    _: Admin,
    Path((cluster, table, endpoint, action)): Path<(String, String, String, String)>,
) -> Result<Response, Failure> {
    if action != "count" {
        return Err(Failure::gone(
            "log entries are not listed, because a replica receives them automatically: use the action count",
        ));
    }
    let (_, replica) = replica_of(&http, &cluster, &table, &endpoint)?;
    let served = &http.manager()?.cluster;
    let lacking = served.replicas.missing_entries(replica);
    Ok(ok(&json!({ "availableTxns": lacking })))
}

type ClusterAndReplica = (Arc<ClusterState>, pyql_types::id::ReplicaId);

fn replica_of(
    http: &Http,
    cluster: &str,
    table: &str,
    endpoint: &str,
) -> Result<ClusterAndReplica, Failure> {
    let missing = || no_endpoint(cluster, endpoint);
    let NamedCluster::Data(ServedCluster {
        entry,
        state: found,
    }) = cluster_of(http, cluster)?
    else {
        return Err(missing());
    };
    find_table(&found, &entry.name, table)?;
    let replica = found
        .replicas
        .values()
        .find(|replica| replica.endpoint.to_string() == endpoint)
        .map(|replica| replica.id)
        .ok_or_else(missing)?;
    Ok((found, replica))
}

/// Always returns that there are no jobs, because repairs run automatically.
async fn next_job(_: Admin, Path(_): Path<String>, _: NoBody) -> Response {
    ok(&json!({"message": "no jobs to process at this time"}))
}

async fn internal_jobs(_: LocalService) -> Response {
    ok(&json!({"jobs": []}))
}

async fn internal_job(_: LocalService) -> Response {
    ok(&json!({"status": 200, "message": "no jobs in queue"}))
}
