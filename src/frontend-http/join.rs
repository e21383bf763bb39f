//! The route by which nodes join the group, and databases a data cluster.

use std::sync::Arc;

use axum::Router;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::response::Response;
use axum::routing::{delete, get, post};
use pyql_auth::account;
use pyql_base::error::{Error, SqlState};
use pyql_catalog::SYSTEM_CLUSTER;
use pyql_catalog::group::Version;
use pyql_leader::refused::dropped;
use pyql_manager::joining::{Applicant, known_replica};
use pyql_manager::members::NodeRecord;
use pyql_planner::pyql::{Json, check_description};
use pyql_session::joining;
use pyql_session::joining::JoinOptions;
use pyql_types::id::NodeId;
use serde_json::json;
use tokio_util::sync::CancellationToken;

use super::Http;
use super::body::Body;
use super::clusters::create_named;
use super::error::{Failure, ok};
use super::request::{Admin, Joiner, NamedCluster, RestCaller};

/// The members of a request to join a data cluster. The original's endpoints send `consistency`,
/// which every table has here.
const JOIN_MEMBERS: &[&str] = &[
    "name",
    "path",
    "token",
    "database",
    "tables",
    "consistency",
    "replace",
    "embedded",
];

pub(super) fn routes() -> Router<Arc<Http>> {
    Router::new()
        .route("/cluster/{cluster}/join", get(sample).post(join))
        .route("/cluster/{cluster}/endpoint/{endpoint}", delete(remove))
        .route(
            "/cluster/{cluster}/endpoint/{endpoint}/weight",
            post(set_weight),
        )
        .route("/cluster/{cluster}/embedded", post(set_embedded))
        .route("/cluster/{cluster}/node/{node}", delete(remove_node))
}

/// Removes the node with an id or a name from the group.
async fn remove_node(
    State(http): State<Arc<Http>>,
    _: Admin,
    Path((cluster, node)): Path<(String, String)>,
) -> Result<Response, Failure> {
    let missing = || {
        Failure::error(
            StatusCode::NOT_FOUND,
            format!("node {node} was not found in cluster {cluster}"),
        )
    };
    let named = http
        .dispatch
        .catalog()
        .nodes
        .values()
        .find(|it| it.name == node)
        .map(|it| it.id);
    let id = named
        .or(node.parse().ok().map(NodeId))
        .filter(|_| cluster == SYSTEM_CLUSTER);
    let removed = http
        .manager()?
        .nodes
        .remove_node(id.ok_or_else(missing)?)
        .await;
    let note = removed.map_err(|error| match error.state() {
        SqlState::UNDEFINED_OBJECT => missing(),
        _ => Failure::request(&error),
    })?;
    let message = note.unwrap_or_else(|| format!("node {node} was removed"));
    Ok(ok(&json!({ "message": message })))
}

/// Removes the replica of an agent from a data cluster. Its tables stay.
async fn remove(
    State(http): State<Arc<Http>>,
    caller: RestCaller,
    Path((name, endpoint)): Path<(String, String)>,
) -> Result<Response, Failure> {
    let missing = || no_endpoint(&endpoint, &name);
    let NamedCluster::Data(cluster) = changed_cluster(&http, &caller, &name)? else {
        return Err(missing());
    };
    let uuid = uuid::Uuid::parse_str(&endpoint).map_err(|_| missing())?;
    let removed = joining::remove(&http.dispatch, &caller.user, &cluster, uuid).await;
    let note = removed.map_err(|error| match error.state() {
        SqlState::UNDEFINED_OBJECT => missing(),
        _ => Failure::request(&error),
    })?;
    let message = format!("endpoint {endpoint} removed from cluster {name}");
    Ok(ok(&json!({ "message": note.unwrap_or(&message) })))
}

/// Sets the share of the reads of the replica at an endpoint.
async fn set_weight(
    State(http): State<Arc<Http>>,
    caller: RestCaller,
    Path((name, endpoint)): Path<(String, String)>,
    body: Body,
) -> Result<Response, Failure> {
    let missing = || no_endpoint(&endpoint, &name);
    let NamedCluster::Data(cluster) = changed_cluster(&http, &caller, &name)? else {
        return Err(missing());
    };
    let uuid = uuid::Uuid::parse_str(&endpoint).map_err(|_| missing())?;
    let replica = known_replica(&cluster, uuid).ok_or_else(missing)?;
    let weight = match body.json_of(&["weight"])?.get("weight") {
        Some(Json::Number(number)) => number.as_i64(),
        _ => None,
    };
    let wrong = || Failure::error(StatusCode::BAD_REQUEST, "weight must be an integer");
    let weight = weight.ok_or_else(wrong)?;
    let joins = &http.manager()?.joins;
    let set = joins.set_weight(&cluster, replica.id, weight).await;
    set.map_err(|error| Failure::request(&error))?;
    let message = format!("endpoint {endpoint} has the weight {weight}");
    Ok(ok(&json!({ "message": message })))
}

fn no_endpoint(endpoint: &str, cluster: &str) -> Failure {
    let text = format!("endpoint {endpoint} was not found in cluster {cluster}");
    Failure::error(StatusCode::NOT_FOUND, text)
}

/// Finds a data cluster whose replicas a user changes. Every write waits for these, so
/// only its owner and admins can add or remove any.
fn changed_cluster(http: &Http, caller: &RestCaller, name: &str) -> Result<NamedCluster, Failure> {
    let found = caller.home(http, name);
    match &found {
        Ok(NamedCluster::Data(cluster)) if !cluster.is_administered_by(&caller.user) => {
            Err(Failure::unauthorized())
        }
        Err(_) if account::is_admin(&caller.user) => {
            // Admins need no access to the rows.
            let catalog = http.dispatch.catalog();
            match catalog.clusters_named(name, &caller.user).as_slice() {
                [cluster] => Ok(NamedCluster::Data((*cluster).clone())),
                _ => found,
            }
        }
        _ => found,
    }
}

/// Sets whether nodes keep replicas of a data cluster, or only joined databases.
async fn set_embedded(
    State(http): State<Arc<Http>>,
    caller: RestCaller,
    Path(name): Path<String>,
    body: Body,
) -> Result<Response, Failure> {
    let NamedCluster::Data(cluster) = changed_cluster(&http, &caller, &name)? else {
        return Err(Failure::unauthorized());
    };
    let embedded = embedded(&body.json_of(&["embedded"])?)?;
    let missing = || Failure::error(StatusCode::BAD_REQUEST, "missing embedded");
    let embedded = embedded.ok_or_else(missing)?;
    let set = http.manager()?.joins.set_embedded(&cluster, embedded).await;
    set.map_err(|error| Failure::request(&error))?;
    let message = if embedded {
        format!("the nodes keep replicas of cluster {name}")
    } else {
        format!("cluster {name} lives on joined databases alone")
    };
    Ok(ok(&json!({ "message": message })))
}

/// Whether nodes are to keep replicas, if the request says so.
fn embedded(body: &Json) -> Result<Option<bool>, Failure> {
    match body.get("embedded") {
        None | Some(Json::Null) => Ok(None),
        Some(Json::Bool(embedded)) => Ok(Some(*embedded)),
        Some(_) => {
            let text = "embedded must be true or false";
            Err(Failure::error(StatusCode::BAD_REQUEST, text))
        }
    }
}

/// Returns an example of a request body.
async fn sample(_: Joiner, Path(name): Path<String>) -> Response {
    ok(&json!({
        "name": "endpoint-name",
        "path": "host:port",
        "token": "the endpoint's local service token",
        "database": {"name": name, "uuid": "the database's uuid"},
        "tables": [{"table": {
            "columns": [{"name": "id", "type": "int", "mods": "NOT NULL"}],
            "primary_key": "id",
            "foreign_keys": null,
        }}],
        "consistency": ["table"],
        "replace": false,
        "embedded": true,
    }))
}

async fn join(
    State(http): State<Arc<Http>>,
    Joiner(caller): Joiner,
    Path(name): Path<String>,
    body: Body,
) -> Result<Response, Failure> {
    if name == SYSTEM_CLUSTER {
        return join_node(&http, &caller, &body).await;
    }
    let body = body.json_of(JOIN_MEMBERS)?;
    check_join(&body).map_err(|error| Failure::request(&error))?;
    let database = body.get("database");
    let field = |name: &str, value: Option<&Json>| {
        let text = value.and_then(Json::as_text).map(str::to_owned);
        text.ok_or_else(|| Failure::error(StatusCode::BAD_REQUEST, format!("missing {name}")))
    };
    let endpoint = field("name", body.get("name"))?;
    let address = field("path", body.get("path"))?;
    let token = field("token", body.get("token"))?;
    field("database.name", database.and_then(|it| it.get("name")))?;
    let uuid = field("database.uuid", database.and_then(|it| it.get("uuid")))?;
    let wrong = |_| Failure::error(StatusCode::BAD_REQUEST, "database.uuid is not a uuid");
    let joining = JoinOptions {
        applicant: Applicant {
            address,
            token,
            database: Some(uuid::Uuid::parse_str(&uuid).map_err(wrong)?),
            by_admin: account::is_admin(&caller.user),
            replace: matches!(body.get("replace"), Some(Json::Bool(true))),
        },
        tables: match body.get("tables") {
            Some(Json::Text(all)) if all == "ALL" => None,
            tables => Some(table_names(tables)?),
        },
        embedded: embedded(&body)?,
        cancel: CancellationToken::new(),
    };
    let (cluster, is_new) = match changed_cluster(&http, &caller, &name) {
        Ok(NamedCluster::Data(cluster)) => (cluster, false),
        Err(failure) if failure.status != StatusCode::NOT_FOUND => return Err(failure),
        _ => {
            let id = create_named(&http, &caller, &name, None).await?;
            let created = http.dispatch.catalog().cluster(id).cloned();
            (created.ok_or_else(|| Failure::request(&dropped()))?, true)
        }
    };
    let joined = joining::join(&http.dispatch, &caller.user, &cluster, joining);
    if let Err(error) = joined.await {
        let current = http.dispatch.catalog().cluster(cluster.id).cloned();
        // If the join can be resumed, the data cluster has hidden tables.
        if is_new && current.is_some_and(|it| it.schema.tables.is_empty()) {
            let _ = http.manager()?.admin.drop_cluster(cluster.id, None).await;
        }
        return Err(Failure::request(&error));
    }
    let message = format!("join cluster {name} for endpoint {endpoint} completed successfully");
    Ok(ok(&json!({ "message": message })))
}

/// Checks the members of a request to join that are not read one by one.
fn check_join(body: &Json) -> Result<(), Error> {
    let wrong = |message| Err(Error::new(SqlState::SYNTAX_ERROR, message));
    if !matches!(body.get("replace"), None | Some(Json::Null | Json::Bool(_))) {
        return wrong("replace must be true or false");
    }
    match body.get("consistency") {
        None | Some(Json::Null) => {}
        Some(Json::List(names)) if names.iter().all(|name| name.as_text().is_some()) => {}
        Some(_) => return wrong("consistency must be a list of tables"),
    }
    if let Some(database) = body.get("database") {
        database.check_members(&["name", "uuid"])?;
    }
    let Some(Json::List(tables)) = body.get("tables") else {
        return Ok(());
    };
    for table in tables {
        let Json::Object(named) = table else { continue };
        for (name, description) in named {
            // The original's endpoints wrap a description in its name twice.
            match description.get(name) {
                Some(inner @ Json::Object(_)) => {
                    description.check_members(&[name.as_str()])?;
                    check_description(inner)?;
                }
                _ => check_description(description)?,
            }
        }
    }
    Ok(())
}

/// Fails if a request has a member that is missing from what was `read` of it, at any depth.
fn check_all_read(sent: &Json, read: &serde_json::Value) -> Result<(), Error> {
    let Some(read) = read.as_object() else {
        return Ok(());
    };
    sent.check_members(&read.keys().map(String::as_str).collect::<Vec<_>>())?;
    for (name, value) in read {
        if let Some(member) = sent.get(name) {
            check_all_read(member, value)?;
        }
    }
    Ok(())
}

/// Returns the names of the tables to import: a list of names, or of
/// objects whose members are named after the tables.
fn table_names(tables: Option<&Json>) -> Result<Vec<String>, Failure> {
    let wrong = || Failure::error(StatusCode::BAD_REQUEST, "expected a list of tables");
    let tables = match tables {
        None | Some(Json::Null) => return Ok(Vec::new()),
        Some(Json::List(tables)) => tables,
        Some(_) => return Err(wrong()),
    };
    let mut names = Vec::new();
    for table in tables {
        match table {
            Json::Text(name) => names.push(name.clone()),
            Json::Object(members) => names.extend(members.iter().map(|(name, _)| name.clone())),
            _ => return Err(wrong()),
        }
    }
    Ok(names)
}

/// Admits a node to the group, on behalf of an administrator.
async fn join_node(http: &Http, caller: &RestCaller, body: &Body) -> Result<Response, Failure> {
    if !account::is_admin(&caller.user) {
        return Err(Failure::unauthorized());
    }
    let record: NodeRecord = serde_json::from_slice(&body.0).map_err(|error| {
        let text = format!("expected the description of a node: {error}");
        Failure::error(StatusCode::BAD_REQUEST, text)
    })?;
    let sent = body.json_or_error()?;
    // During an upgrade, a node of another version may tell more than this one knows.
    if record.version == Version::current() {
        check_all_read(&sent, &json!(record)).map_err(|error| Failure::request(&error))?;
    }
    let admitted = http.manager()?.nodes.admit(&record).await;
    let admission = admitted.map_err(|error| Failure::request(&error))?;
    Ok(ok(&json!(admission)))
}
