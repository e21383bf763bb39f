//! The route by which nodes join the group, and databases a data cluster.

use std::sync::Arc;

use axum::Router;
use axum::extract::Path;
use axum::http::StatusCode;
use axum::response::Response;
use axum::routing::{delete, get, post};
use pyql_auth::account;
use pyql_base::error::{Error, SqlState};
use pyql_catalog::consent::{
    Consent, DIFFERENT_VIEWS, END_NATIVE_MODE, MISSING_OBJECTS, SOURCE_RULES,
};
use pyql_catalog::group::Version;
use pyql_catalog::{ClusterState, ReplicaState, SYSTEM_CLUSTER};
use pyql_json::{Json, check_description};
use pyql_manager::admission::NodeRecord;
use pyql_manager::joining::{Applicant, Intent, known_replica};
use pyql_session::joining::{self, JoinOptions, StartFlags};
use pyql_types::id::{ClusterId, NodeId, ReplicaId};
use serde_json::json;
use tokio_util::sync::CancellationToken;

use super::Http;
use super::body::Body;
use super::clusters::create_named;
use super::error::{Failure, ok};
use super::request::{Admin, Joiner, NamedCluster, RestCaller, ServedCluster};
use super::unused_input::NoBody;

/// The members of a request to join a data cluster. The original's endpoints send `consistency`,
/// which every table has here. Agents of 0.6.0 send `set_aside` at each start.
const JOIN_MEMBERS: &[&str] = &[
    "name",
    "path",
    "token",
    "database",
    "tables",
    "consistency",
    "replace",
    "embedded",
    "follow",
    "set_aside",
    "rejoin",
    "accept",
];

pub(super) fn routes() -> Router {
    Router::new()
        .route("/cluster/{cluster}/join", get(sample).post(join))
        .route("/cluster/{cluster}/endpoint/{endpoint}", delete(remove))
        .route(
            "/cluster/{cluster}/endpoint/{endpoint}/weight",
            post(set_weight),
        )
        .route(
            "/cluster/{cluster}/endpoint/{endpoint}/repair",
            post(repair),
        )
        .route(
            "/cluster/{cluster}/endpoint/{endpoint}/promote",
            post(promote),
        )
        .route("/cluster/{cluster}/embedded", post(set_embedded))
        .route("/cluster/{cluster}/node/{node}", delete(remove_node))
}

/// Removes the node with an id or a name from the group.
async fn remove_node(
    http: Http,
    Admin(admin): Admin,
    Path((cluster, node)): Path<(String, String)>,
) -> Result<Response, Failure> {
    let missing = || {
        Failure::error(
            StatusCode::NOT_FOUND,
            format!("node {node} was not found in cluster {cluster}"),
        )
    };
    let named = http
        .services
        .catalog()
        .nodes
        .values()
        .find(|record| record.name == node)
        .map(|record| record.id);
    let id = if cluster == SYSTEM_CLUSTER {
        named.or(node.parse().ok().map(NodeId))
    } else {
        None
    };
    let removed = http
        .admin(&admin)?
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
    http: Http,
    caller: RestCaller,
    Path((name, endpoint)): Path<(String, String)>,
) -> Result<Response, Failure> {
    let missing = || no_endpoint(&endpoint, &name);
    let NamedCluster::Data(cluster) = changed_cluster(&http, &caller, &name)? else {
        return Err(missing());
    };
    let uuid = uuid::Uuid::parse_str(&endpoint).map_err(|_| missing())?;
    let removed = joining::remove(&http.services, &cluster.state, uuid).await;
    let notes = removed.map_err(|error| match error.state() {
        SqlState::UNDEFINED_OBJECT => missing(),
        _ => Failure::request(&error),
    })?;
    let message = format!("endpoint {endpoint} removed from cluster {name}");
    Ok(with_notes(&message, &notes))
}

/// An answer that has the member `notes` only if there are any, since the original has none.
fn with_notes(message: &str, notes: &[String]) -> Response {
    match notes {
        [] => ok(&json!({ "message": message })),
        _ => ok(&json!({ "message": message, "notes": notes })),
    }
}

/// Finds the replica at an endpoint, in a data cluster that the caller may change.
fn changed_replica(
    http: &Http,
    caller: &RestCaller,
    name: &str,
    endpoint: &str,
) -> Result<(Arc<ClusterState>, ReplicaId), Failure> {
    let missing = || no_endpoint(endpoint, name);
    let NamedCluster::Data(cluster) = changed_cluster(http, caller, name)? else {
        return Err(missing());
    };
    let uuid = uuid::Uuid::parse_str(endpoint).map_err(|_| missing())?;
    let replica = known_replica(&cluster.state, uuid).ok_or_else(missing)?;
    Ok((cluster.state.clone(), replica.id))
}

/// Makes the replica at an endpoint decide first.
async fn promote(
    http: Http,
    caller: RestCaller,
    Path((name, endpoint)): Path<(String, String)>,
    _: NoBody,
) -> Result<Response, Failure> {
    let (cluster, replica) = changed_replica(&http, &caller, &name, &endpoint)?;
    let promoted = http.manager()?.joins.promote(&cluster, replica).await;
    promoted.map_err(|error| Failure::request(&error))?;
    Ok(ok(
        &json!({ "message": format!("endpoint {endpoint} decides first") }),
    ))
}

/// Sets the share of the reads of the replica at an endpoint.
async fn set_weight(
    http: Http,
    caller: RestCaller,
    Path((name, endpoint)): Path<(String, String)>,
    body: Body,
) -> Result<Response, Failure> {
    let (cluster, replica) = changed_replica(&http, &caller, &name, &endpoint)?;
    let weight = match body.json_of(&["weight"])?.get("weight") {
        Some(Json::Number(number)) => number.as_i64(),
        _ => None,
    };
    let wrong = || Failure::error(StatusCode::BAD_REQUEST, "weight must be an integer");
    let weight = weight.ok_or_else(wrong)?;
    let joins = &http.manager()?.joins;
    let set = joins.set_weight(&cluster, replica, weight).await;
    set.map_err(|error| Failure::request(&error))?;
    let message = format!("endpoint {endpoint} has the weight {weight}");
    Ok(ok(&json!({ "message": message })))
}

/// Starts the repair of the replica at an endpoint, unless it is in sync. Only for admins.
async fn repair(
    http: Http,
    caller: RestCaller,
    Path((name, endpoint)): Path<(String, String)>,
    _: NoBody,
) -> Result<Response, Failure> {
    if !account::is_admin(&caller.user) {
        return Err(Failure::unauthorized());
    }
    let missing = || no_endpoint(&endpoint, &name);
    let NamedCluster::Data(cluster) = changed_cluster(&http, &caller, &name)? else {
        return Err(missing());
    };
    let uuid = uuid::Uuid::parse_str(&endpoint).map_err(|_| missing())?;
    let replica = known_replica(&cluster.state, uuid).ok_or_else(missing)?;
    let id = replica.id.0;
    if cluster.state.schema.is_source(uuid) {
        let text = format!("replica {id} is the source of {name}; see `pyql move repair --help`");
        return Err(Failure::error(StatusCode::BAD_REQUEST, text));
    }
    let message = if replica.state == ReplicaState::InSync {
        format!("Replica {id} is in sync, and needs no repair.")
    } else {
        let replicas = &http.manager()?.cluster.replicas;
        let requested = replicas.in_sync_set().request_repair(replica.id, false);
        requested.await.map_err(|error| Failure::request(&error))?;
        format!("Requested the repair of replica {id}.")
    };
    Ok(ok(&json!({ "message": message })))
}

fn no_endpoint(endpoint: &str, cluster: &str) -> Failure {
    let text = format!("endpoint {endpoint} was not found in cluster {cluster}");
    Failure::error(StatusCode::NOT_FOUND, text)
}

/// Finds a data cluster whose replicas a user changes. An admin must name the owner if another
/// user's data cluster has, or had, the same name.
pub(super) fn changed_cluster(
    http: &Http,
    caller: &RestCaller,
    name: &str,
) -> Result<NamedCluster, Failure> {
    let found = administered_cluster(http, caller, name)?;
    let catalog = http.services.catalog();
    if let NamedCluster::Data(cluster) = &found
        && catalog.unambiguous_name(&cluster.entry) != name
    {
        let named = catalog.require_named_owner(name, &cluster.entry, caller.user.id);
        named.map_err(|error| Failure::request(&error))?;
    }
    Ok(found)
}

/// Finds a data cluster whose replicas a user may change. Every write waits for these, so
/// only its owner and admins can add or remove any.
fn administered_cluster(
    http: &Http,
    caller: &RestCaller,
    name: &str,
) -> Result<NamedCluster, Failure> {
    let found = caller.home(http, name);
    match &found {
        Ok(NamedCluster::Data(cluster)) if !cluster.entry.is_administered_by(&caller.user) => {
            Err(Failure::unauthorized())
        }
        Err(_) if account::is_admin(&caller.user) => {
            // Admins need no access to the rows.
            let catalog = http.services.catalog();
            match catalog.clusters_named(name, &caller.user).as_slice() {
                [cluster] => ServedCluster::of(http, cluster).map(NamedCluster::Data),
                _ => found,
            }
        }
        _ => found,
    }
}

/// Sets whether nodes keep replicas of a data cluster, or only external replicas.
async fn set_embedded(
    http: Http,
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
    let set = http.manager()?.set_embedded(&cluster.state, embedded).await;
    set.map_err(|error| Failure::request(&error))?;
    let message = if embedded {
        format!("the nodes keep replicas of cluster {name}")
    } else {
        format!("cluster {name} has only external replicas")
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
    http: Http,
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
    field(
        "database.name",
        database.and_then(|database| database.get("name")),
    )?;
    let uuid = field(
        "database.uuid",
        database.and_then(|database| database.get("uuid")),
    )?;
    let wrong = |_| Failure::error(StatusCode::BAD_REQUEST, "database.uuid is not a uuid");
    let tables = match body.get("tables") {
        Some(Json::Text(all)) if all == "ALL" => None,
        tables => Some(table_names(tables)?),
    };
    let joining = JoinOptions {
        imports_empty: false,
        applicant: Applicant {
            address,
            token,
            database: Some(uuid::Uuid::parse_str(&uuid).map_err(wrong)?),
            by_admin: account::is_admin(&caller.user),
            replace: matches!(body.get("replace"), Some(Json::Bool(true))),
            intent: Intent::of_tables(tables.as_deref()),
        },
        tables,
        embedded: embedded(&body)?,
        follow: matches!(body.get("follow"), Some(Json::Bool(true))),
        consent: consent(&body).map_err(|error| Failure::request(&error))?,
        cancel: CancellationToken::new(),
        start: Some(start_flags(&name, &body)?),
    };
    let joined = match administered_cluster(&http, &caller, &name) {
        Ok(NamedCluster::Data(cluster)) => {
            join_existing(&http, &caller, &name, &cluster, joining).await
        }
        Err(failure) if failure.status != StatusCode::NOT_FOUND => return Err(failure),
        _ => {
            let id = create_named(&http, &caller, &name, None, Some(http.services.node())).await?;
            join_new(&http, &caller, id, joining).await
        }
    };
    let notes = joined.map_err(|error| Failure::request(&error))?;
    let message = format!("join cluster {name} for endpoint {endpoint} completed successfully");
    Ok(with_notes(&message, &notes))
}

/// Joins the data cluster that a name has selected. An agent that has joined before may return
/// under a name without the owner, which the data cluster may have changed since.
async fn join_existing(
    http: &Http,
    caller: &RestCaller,
    name: &str,
    cluster: &ServedCluster,
    joining: JoinOptions,
) -> Result<Vec<String>, Error> {
    let catalog = http.services.catalog();
    if let Err(error) = catalog.require_named_owner(name, &cluster.entry, caller.user.id)
        && !joining::only_returns(&http.services, &cluster.state, &joining).await?
    {
        return Err(
            error.detail("To join a database of your own, first run `pyql databases create`.")
        );
    }
    joining::join(&http.services, &caller.user, &cluster.state, joining).await
}

/// An agent sends its request at each start, so the request counts as a consent only once.
fn start_flags(cluster: &str, body: &Json) -> Result<StartFlags, Failure> {
    let codes = match body.get("rejoin") {
        None | Some(Json::Null) => Some(Vec::new()),
        Some(Json::List(codes)) => codes
            .iter()
            .map(|code| code.as_text().map(str::to_owned))
            .collect(),
        Some(_) => None,
    };
    let wrong = || Failure::error(StatusCode::BAD_REQUEST, "rejoin must be a list of codes");
    Ok(StartFlags {
        cluster: cluster.to_owned(),
        rejoin: codes.ok_or_else(wrong)?,
    })
}

/// Joins a data cluster that was created for this, and drops it again after a failure.
async fn join_new(
    http: &Http,
    caller: &RestCaller,
    id: ClusterId,
    joining: JoinOptions,
) -> Result<Vec<String>, Error> {
    let first = http.services.node_services.first_term(id).await?;
    let cluster = &first.manager()?.cluster;
    let joined = joining::join(&first, &caller.user, &*cluster.definition()?, joining).await;
    // If the join can be resumed, the data cluster has hidden tables.
    let is_unused = cluster.definition().is_ok_and(|definition| {
        definition.schema.tables.is_empty() && definition.schema.source.is_none()
    });
    if joined.is_err() && is_unused && first.group.prove_leadership().await.is_ok() {
        let _ = http.services.admin().drop_cluster(id).await;
    }
    joined
}

/// The consent that the member `accept` gives.
fn consent(body: &Json) -> Result<Consent, Error> {
    let names: Option<Vec<String>> = match body.get("accept") {
        None | Some(Json::Null) => Some(Vec::new()),
        Some(Json::List(names)) => names
            .iter()
            .map(|name| name.as_text().map(str::to_owned))
            .collect(),
        Some(_) => None,
    };
    let wrong = || Error::new(SqlState::SYNTAX_ERROR, "accept must be a list of names");
    let mut consent = Consent::new(names.ok_or_else(wrong)?);
    // An agent of 0.6.0 must be able to restart with its flags during a rolling upgrade.
    if matches!(body.get("set_aside"), Some(Json::Bool(true))) {
        for name in [
            SOURCE_RULES,
            DIFFERENT_VIEWS,
            END_NATIVE_MODE,
            MISSING_OBJECTS,
        ] {
            consent.accept(name);
        }
    }
    Ok(consent)
}

/// Checks the members of a request to join that are not read one by one.
fn check_join(body: &Json) -> Result<(), Error> {
    let wrong = |message| Err(Error::new(SqlState::SYNTAX_ERROR, message));
    let is_flag = |name| matches!(body.get(name), None | Some(Json::Null | Json::Bool(_)));
    if let Some(name) = ["replace", "follow", "set_aside"]
        .into_iter()
        .find(|name| !is_flag(name))
    {
        return Err(Error::new(
            SqlState::SYNTAX_ERROR,
            format!("{name} must be true or false"),
        ));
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
    let record: NodeRecord = body.parse()?;
    let sent = body.json()?;
    // During an upgrade, a node of another version may tell more than this one knows.
    if record.version == Version::current() {
        check_all_read(&sent, &json!(record)).map_err(|error| Failure::request(&error))?;
    }
    let admitted = async { http.services.system_manager()?.nodes.admit(&record).await }.await;
    let admission = admitted.map_err(|error| Failure::request(&error))?;
    Ok(ok(&json!(admission)))
}
