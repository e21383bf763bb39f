//! Signing in and out; see [`pyql_auth::ticket`].

use std::sync::Arc;

use axum::http::StatusCode;
use axum::http::header::{ORIGIN, SET_COOKIE};
use axum::http::request::Parts;
use axum::response::{IntoResponse, Response};
use pyql_auth::account;
use pyql_auth::ticket::Ticket;
use pyql_catalog::Cluster;
use pyql_manager::monitoring::ClusterScope;
use pyql_session::ClientInfo;
use serde::Deserialize;
use serde_json::json;

use crate::body::Body;
use crate::error::{Failure, ok};
use crate::request::{KnownUser, check_password, ticket, token_key};
use crate::{Http, audit, now};

/// The maximum duration of a console session in seconds.
const SESSION_SECONDS_MAX: u64 = 12 * 3600;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct SignIn {
    user: String,
    password: String,
    /// How long the session is to last.
    seconds: u64,
}

/// Checks a password. Returns a ticket, and sets the cookie with its signature.
pub(super) async fn begin(http: Http, parts: Parts, body: Body) -> Result<Response, Failure> {
    // Unlike a syntax error, the error for a wrong shape may quote the password.
    body.json()?;
    let asked: SignIn = body.parse().map_err(|_| {
        Failure::error(
            StatusCode::BAD_REQUEST,
            "expected user, password and seconds",
        )
    })?;
    crate::host_rules::check_user(&http.services.group.parts, &parts, None, &asked.user)?;
    let user = check_password(&http, &parts, &asked.user, asked.password).await?;
    audit::note_user(&user.name);
    let key = token_key(&http.services.catalog(), &user).ok_or_else(|| {
        Failure::error(
            StatusCode::SERVICE_UNAVAILABLE,
            "the cluster has no signing key yet",
        )
    })?;
    let seconds = asked.seconds.min(SESSION_SECONDS_MAX);
    let mut nonce = [0; 16];
    http.services.runtime().random_bytes(&mut nonce);
    let ticket = Ticket::new(user.id, now() as u64 + seconds, u128::from_be_bytes(nonce));
    let cookie = cookie(&parts, &ticket, &ticket.signature(&key), seconds);
    Ok(([(SET_COOKIE, cookie)], ok(&json!({"ticket": ticket.0}))).into_response())
}

/// Signs out by deleting the cookie with the signature.
pub(super) async fn end(parts: Parts) -> Response {
    let removal =
        ticket(&parts.headers).map(|ticket| [(SET_COOKIE, cookie(&parts, &ticket, "", 0))]);
    (removal, ok(&json!({}))).into_response()
}

fn cookie(parts: &Parts, ticket: &Ticket, value: &str, seconds: u64) -> String {
    // Only the browser knows whether a proxy serves the page over TLS.
    let origin = parts.headers.get(ORIGIN).map(|header| header.as_bytes());
    let client = parts.extensions.get::<ClientInfo>();
    let is_secure = client.is_some_and(|client| client.is_encrypted)
        || origin.is_some_and(|origin| origin.starts_with(b"https:"));
    let secure = if is_secure { "; Secure" } else { "" };
    let name = ticket.cookie_name();
    format!("{name}={value}; Max-Age={seconds}; Path=/; HttpOnly; SameSite=Strict{secure}")
}

/// Tells who is signed in, and what this user can do with each data cluster.
pub(super) async fn describe(http: Http, KnownUser(user): KnownUser) -> Response {
    let catalog = http.services.catalog();
    let states = http
        .services
        .node_services
        .gather_states(ClusterScope::Open)
        .await;
    let described = |cluster: &Arc<Cluster>| {
        let closed = cluster
            .group
            .report
            .closure
            .iter()
            .flat_map(|closure| &closure.replicas);
        let replicas: Vec<_> = match states.get(&cluster.id) {
            Some(state) => state.replicas.keys().collect(),
            None => closed.map(|replica| &replica.id).collect(),
        };
        json!({
            "id": cluster.id.to_string(),
            "name": catalog.name_for(cluster, &user),
            "may_connect": cluster.admits(user.id),
            "may_manage": cluster.is_administered_by(&user),
            "replicas": replicas,
            "bytes": cluster.group.report.storage_bytes,
        })
    };
    let visible = catalog
        .clusters
        .values()
        .filter(|cluster| cluster.is_visible_to(&user));
    ok(&json!({
        "user": user.name,
        "is_admin": account::is_admin(&user),
        "node": http.services.node().0,
        "pg": http.node.pg,
        "clusters": visible.map(described).collect::<Vec<_>>(),
    }))
}
