//! The routes that show and change on which nodes a data cluster lives. They need only the system
//! group, so they also work for a data cluster without a leader.

use std::sync::Arc;

use axum::Router;
use axum::extract::Path;
use axum::http::StatusCode;
use axum::response::Response;
use axum::routing::{get, post};
use pyql_backup::format::shown_time;
use pyql_base::error::Error;
use pyql_catalog::placement::label_texts;
use pyql_catalog::{Cluster, User};
use pyql_raft::command::CatalogCommand;
use pyql_types::id::NodeId;
use serde::Deserialize;
use serde_json::json;

use super::Http;
use super::body::Body;
use super::error::{Failure, ok};
use super::request::{Admin, RestCaller};

type RouteResult = Result<Response, Failure>;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct LeaderMove {
    node: NodeId,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct ReplicaMove {
    from_node: NodeId,
    to_node: NodeId,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Balancer {
    paused: bool,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Recover {
    dry_run: bool,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct DefaultPlacement {
    voters: i64,
    #[serde(default)]
    existing: bool,
}

pub(super) fn routes() -> Router {
    Router::new()
        .route("/cluster/{cluster}/placement", get(show).post(change))
        .route("/cluster/{cluster}/placement/leader", post(move_leader))
        .route("/cluster/{cluster}/placement/replica", post(move_replica))
        .route("/cluster/{cluster}/placement/recover", post(recover))
        .route("/pyql/balancer", get(balancer).post(pause))
        .route("/pyql/placement", get(show_default).post(set_default))
}

async fn show(http: Http, caller: RestCaller, Path(name): Path<String>) -> RouteResult {
    let cluster = visible(&http, &caller.user, &name)?;
    let placement = &cluster.placement;
    let group = &cluster.group;
    let answers = |node| http.services.group.silence_of(node).is_none();
    let is_led = group.closure().is_none() && group.assignment.has_majority(answers);
    let members = group.assignment.members.iter();
    let members = members.map(|(member, role)| json!({"node": member.node, "role": role.name()}));
    let decisions = group.scaling.iter().map(|decision| {
        json!({
            "decided": shown_time(decision.at),
            "action": decision.action.name(),
            "node": decision.action.node(),
            "read_replicas": decision.read_replicas,
            "reason": decision.reason,
        })
    });
    Ok(ok(&json!({
        "voters": placement.voters,
        "read_replicas": placement.read_replicas.number(),
        "max_read_replicas": placement.read_replicas.maximum(),
        "labels": label_texts(&placement.labels).collect::<Vec<_>>(),
        "members": members.into_iter().collect::<Vec<_>>(),
        "leader": group.report.leader.filter(|leader| is_led && answers(*leader)),
        "is_moving": group.is_moving(),
        "reason": group.reason,
        "scaling": decisions.into_iter().collect::<Vec<_>>(),
    })))
}

async fn change(
    http: Http,
    caller: RestCaller,
    Path(name): Path<String>,
    body: Body,
) -> RouteResult {
    let admin = http.admin(&caller.user)?;
    let cluster = visible(&http, &caller.user, &name)?;
    if !cluster.is_administered_by(&caller.user) {
        return Err(Failure::unauthorized());
    }
    begun(admin.set_placement(&cluster, &body.parse()?).await)
}

async fn move_leader(
    http: Http,
    Admin(user): Admin,
    Path(name): Path<String>,
    body: Body,
) -> RouteResult {
    let cluster = visible(&http, &user, &name)?;
    let LeaderMove { node } = body.parse()?;
    begun(http.admin(&user)?.move_leader(&cluster, node).await)
}

async fn move_replica(
    http: Http,
    Admin(user): Admin,
    Path(name): Path<String>,
    body: Body,
) -> RouteResult {
    let cluster = visible(&http, &user, &name)?;
    let ReplicaMove { from_node, to_node } = body.parse()?;
    begun(
        http.admin(&user)?
            .move_replica(&cluster, from_node, to_node)
            .await,
    )
}

async fn recover(
    http: Http,
    Admin(user): Admin,
    Path(name): Path<String>,
    body: Body,
) -> RouteResult {
    let cluster = visible(&http, &user, &name)?;
    let Recover { dry_run } = body.parse()?;
    let admin = http.admin(&user)?;
    let recovery = http.services.recover_cluster(&admin, &cluster, dry_run);
    let recovery = recovery.await.map_err(|error| Failure::request(&error))?;
    Ok(ok(&json!(recovery)))
}

async fn show_default(http: Http, _: RestCaller) -> Response {
    ok(&json!({"voters": http.services.catalog().default_placement().voters}))
}

async fn set_default(http: Http, Admin(user): Admin, body: Body) -> RouteResult {
    let DefaultPlacement { voters, existing } = body.parse()?;
    let admin = http.admin(&user)?;
    begun(admin.set_default_voters(voters, existing).await)
}

async fn balancer(http: Http, _: RestCaller) -> Response {
    ok(&json!({"paused": http.services.catalog().is_balancer_paused}))
}

async fn pause(http: Http, Admin(user): Admin, body: Body) -> RouteResult {
    let Balancer { paused } = body.parse()?;
    let changed = http
        .admin(&user)?
        .change(CatalogCommand::PauseBalancer(paused))
        .await;
    changed.map_err(|error| Failure::request(&error))?;
    Ok(ok(&json!({ "paused": paused })))
}

fn visible(http: &Http, user: &User, name: &str) -> Result<Arc<Cluster>, Failure> {
    match http.services.catalog().clusters_named(name, user)[..] {
        [found] => Ok(found.clone()),
        [] => Err(Failure::error(
            StatusCode::NOT_FOUND,
            format!("cluster {name} was not found"),
        )),
        _ => Err(Failure::error(
            StatusCode::CONFLICT,
            format!("several users have a cluster {name}; use owner%2F{name}"),
        )),
    }
}

fn begun(result: Result<Option<String>, Error>) -> RouteResult {
    let note = result.map_err(|error| Failure::request(&error))?;
    Ok(ok(
        &json!({"message": "the change has begun", "note": note}),
    ))
}
