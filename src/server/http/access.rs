//! The routes with which an owner shares a data cluster. They run GRANT and REVOKE, so the same
//! rules hold as in SQL.

use axum::Router;
use axum::extract::Path;
use axum::http::StatusCode;
use axum::response::Response;
use axum::routing::{get, put};
use pyql_catalog::{Cluster, SYSTEM_CLUSTER};
use pyql_json::Translation;
use pyql_types::name::quote;
use serde_json::json;

use super::error::{Failure, ok};
use super::request::RestCaller;
use super::unused_input::NoBody;
use super::{Http, write};

pub(super) fn routes() -> Router {
    Router::new()
        .route("/cluster/{cluster}/access", get(list))
        .route(
            "/cluster/{cluster}/access/{user}",
            put(share).delete(unshare),
        )
}

/// Returns the owner and the users with whom the data cluster is shared.
async fn list(
    http: Http,
    caller: RestCaller,
    Path(name): Path<String>,
) -> Result<Response, Failure> {
    let cluster = caller.administered(&http, &name)?;
    Ok(listed(&http, &cluster))
}

fn listed(http: &Http, cluster: &Cluster) -> Response {
    let catalog = http.services.catalog();
    let cluster = catalog
        .cluster(cluster.id)
        .map_or(cluster, |current| current);
    let name = |id| {
        catalog
            .principal(id)
            .map(|principal| principal.name.as_str())
    };
    let mut users: Vec<_> = cluster.access.iter().copied().filter_map(name).collect();
    users.sort_unstable();
    ok(&json!({"owner": name(cluster.owner), "users": users}))
}

async fn share(
    http: Http,
    caller: RestCaller,
    Path(names): Path<(String, String)>,
    _: NoBody,
) -> Result<Response, Failure> {
    change(&http, &caller, names, ("GRANT", "TO")).await
}

async fn unshare(
    http: Http,
    caller: RestCaller,
    Path(names): Path<(String, String)>,
) -> Result<Response, Failure> {
    change(&http, &caller, names, ("REVOKE", "FROM")).await
}

async fn change(
    http: &Http,
    caller: &RestCaller,
    (name, user): (String, String),
    (verb, preposition): (&str, &str),
) -> Result<Response, Failure> {
    let cluster = caller.administered(http, &name)?;
    if http.services.catalog().user_named(&user).is_none() {
        return Err(Failure::warning(
            StatusCode::NOT_FOUND,
            format!("there is no user {user}"),
        ));
    }
    let sql = format!(
        "{verb} SHARE ON DATABASE {} {preposition} {}",
        quote(&name),
        quote(&user)
    );
    let changed = write::run(http, caller, SYSTEM_CLUSTER, |_| Ok(Translation::of(sql))).await;
    changed.map_err(|error| Failure::request(&error))?;
    Ok(listed(http, &cluster))
}
