//! Routes for users and their tokens.

use std::sync::Arc;

use axum::Router;
use axum::extract::Path;
use axum::http::StatusCode;
use axum::response::Response;
use axum::routing::{get, post};
use pyql_auth::password::{MAX_PASSWORD_BYTES, MIN_PASSWORD_CHARACTERS, random_verifier};
use pyql_auth::{account, token};
use pyql_base::error::{Error, SqlState};
use pyql_base::limits::MAX_IDENTIFIER_BYTES;
use pyql_catalog::UserKind;
use pyql_catalog::joins::{JoinChange, JoinToken};
use pyql_json::Json;
use pyql_raft::command::CatalogCommand;
use pyql_rpc::keys::Key;
use pyql_types::id::UserId;
use serde::Deserialize;
use serde_json::json;

use super::body::Body;
use super::error::{Failure, answer, ok};
use super::request::{Admin, AdminWithoutQuorum, Creation, RestCaller, token_key};
use super::{Http, now};

/// The maximum lifetime of a join token.
const JOIN_TOKEN_SECONDS_MAX: u32 = 366 * 86_400;
/// The fields of a registration. All are required, and no others are allowed.
const FIELDS: [&str; 3] = ["username", "email", "password"];

pub(super) fn routes() -> Router {
    Router::new()
        .route("/auth/{kind}/register", post(register))
        .route("/auth/token/user", get(user_token))
        .route("/auth/token/cluster", get(cluster_token))
        .route("/auth/token/join", get(join_token).post(limited_join_token))
        .route("/auth/token/local", get(local_token))
}

/// Creates a user and its service account.
async fn register(
    http: Http,
    Admin(admin): Admin,
    creation: Creation,
    Path(kind): Path<String>,
    body: Body,
) -> Result<Response, Failure> {
    let message = json!({"message": "user created successfully"});
    let Creation::Due(request) = creation else {
        return Ok(answer(StatusCode::CREATED, &message));
    };
    let wrong = |text: String| Failure::error(StatusCode::BAD_REQUEST, text);
    let kind = match kind.as_str() {
        "user" => UserKind::User,
        "admin" => UserKind::Admin,
        other => {
            return Err(wrong(format!(
                "unknown type {other}, expected user or admin"
            )));
        }
    };
    let body = body.json()?;
    let Json::Object(members) = &body else {
        return Err(wrong("expected an object".to_owned()));
    };
    for field in FIELDS {
        if body.get(field).and_then(Json::as_text).is_none() {
            return Err(wrong(format!("missing {field}")));
        }
    }
    if let Some((extra, _)) = members
        .iter()
        .find(|(name, _)| !FIELDS.contains(&name.as_str()))
    {
        return Err(extra_field(&http, extra));
    }
    let field = |name| body.get(name).and_then(Json::as_text).unwrap_or_default();
    let name = field("username");
    let email = field("email");
    let password = field("password");
    check_name(name).map_err(&wrong)?;
    if !account::is_email(email) {
        return Err(wrong("enter a valid email".to_owned()));
    }
    check_length(password).map_err(&wrong)?;
    let catalog = http.services.catalog();
    if catalog.user_named(name).is_some() {
        return Err(wrong(format!("username {name} is taken")));
    }
    let taken = |user: &Arc<pyql_catalog::User>| user.email.as_deref() == Some(email);
    if catalog.users.values().any(taken) {
        return Err(wrong(format!("email {email} is taken")));
    }
    let verifier = random_verifier(password, http.services.runtime());
    http.admin(&admin)?
        .for_request(request)
        .create_user(name, Some(email), kind, Some(verifier))
        .await
        .map_err(|error| Failure::request(&error))?;
    Ok(answer(StatusCode::CREATED, &message))
}

/// Returns the original API's error for an unknown field. It contains no
/// values.
fn extra_field(http: &Http, field: &str) -> Failure {
    let error = Error::new(
        SqlState::UNDEFINED_COLUMN,
        format!("invalid key provided '{field}' not found in table auth"),
    );
    let catalog = http.services.catalog();
    let nodes: Vec<String> = catalog.nodes.values().map(|n| n.name.clone()).collect();
    Failure::write(&error, &nodes, "auth", "the user")
}

fn check_name(name: &str) -> Result<(), String> {
    // In Basic credentials a colon ends the name, and in `owner/name` a slash
    // ends the owner.
    let forbidden = |c: char| c == ':' || c == '/' || c.is_control();
    if name.trim().is_empty() || name.len() > MAX_IDENTIFIER_BYTES || name.contains(forbidden) {
        return Err(format!(
            "enter a valid username: up to {MAX_IDENTIFIER_BYTES} bytes without ':' and '/'"
        ));
    }
    Ok(())
}

fn check_length(password: &str) -> Result<(), String> {
    if password.chars().count() < MIN_PASSWORD_CHARACTERS || password.len() > MAX_PASSWORD_BYTES {
        return Err(format!(
            "password must have at least {MIN_PASSWORD_CHARACTERS} characters and at most {MAX_PASSWORD_BYTES} bytes"
        ));
    }
    Ok(())
}

async fn user_token(http: Http, caller: RestCaller) -> Result<Response, Failure> {
    let key = signing_key(&http, &caller)?;
    signed("token", token::user_token(&key, caller.id, now()))
}

/// Returns an admin's ordinary token, under the name of the original's token that never expired.
async fn cluster_token(http: Http, caller: RestCaller) -> Result<Response, Failure> {
    caller.require_admin()?;
    let key = signing_key(&http, &caller)?;
    signed(
        "PYQL_CLUSTER_SERVICE_TOKEN",
        token::user_token(&key, caller.id, now()),
    )
}

/// The limits of a join token.
#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields)]
struct TokenScope {
    cluster: Option<String>,
    seconds: Option<u32>,
}

/// Lists a new join token in the catalog, and returns its id.
async fn list_token(
    http: &Http,
    caller: &RestCaller,
    scope: TokenScope,
) -> Result<uuid::Uuid, Failure> {
    let seconds = scope.seconds.unwrap_or(token::JOIN_TOKEN_SECONDS);
    if !(1..=JOIN_TOKEN_SECONDS_MAX).contains(&seconds) {
        let text = format!("seconds must be between 1 and {JOIN_TOKEN_SECONDS_MAX}");
        return Err(Failure::error(StatusCode::BAD_REQUEST, text));
    }
    // The name may have that of the owner and a slash before it.
    let lengths = 1..=2 * MAX_IDENTIFIER_BYTES + 1;
    if scope
        .cluster
        .as_ref()
        .is_some_and(|name| !lengths.contains(&name.len()))
    {
        return Err(Failure::error(
            StatusCode::BAD_REQUEST,
            "cluster is not the name of a cluster",
        ));
    }
    let id = http.services.runtime().random_uuid();
    let created = http.services.runtime().unix_micros();
    let token = JoinToken {
        user: caller.user.id,
        cluster: scope.cluster,
        created,
        expires: created + i64::from(seconds) * 1_000_000,
    };
    let command = CatalogCommand::Joins(JoinChange::AddToken(id, token));
    let listed = http.admin(&caller.user)?.change(command).await;
    listed.map_err(|error| Failure::request(&error))?;
    Ok(id)
}

async fn join_token(http: Http, caller: RestCaller) -> Result<Response, Failure> {
    issue_join_token(http, caller, TokenScope::default()).await
}

async fn limited_join_token(
    http: Http,
    caller: RestCaller,
    body: Body,
) -> Result<Response, Failure> {
    issue_join_token(http, caller, body.parse()?).await
}

/// Returns a join token with the id of the user's service account.
async fn issue_join_token(
    http: Http,
    caller: RestCaller,
    scope: TokenScope,
) -> Result<Response, Failure> {
    let service: UserId = account::service_account(&http.services.catalog(), caller.user.id)
        .ok_or_else(|| {
            Failure::error(StatusCode::BAD_REQUEST, "the user has no service account")
        })?;
    let key = signing_key(&http, &caller)?;
    let id = list_token(&http, &caller, scope).await?;
    let catalog = http.services.catalog();
    let mut token = token::join_token(&key, service, now(), id, catalog.key_rotation.completed);
    // Its holder then insists on TLS, at whichever node.
    if let Some(secret) = &catalog.token_key {
        token = token.and_then(|token| {
            token::with_public_key(&key, &token, Key::of_server(&secret.0).ok()?.public())
        });
    }
    signed("join", token)
}

/// Returns the token of this process's own service account. It is valid until
/// the process ends, or its local key is rotated.
async fn local_token(http: Http, _: AdminWithoutQuorum) -> Result<Response, Failure> {
    let id = UserId(uuid::Uuid::nil());
    signed(
        "PYQL_LOCAL_SERVICE_TOKEN",
        token::service_token(&http.node.local_key(), id),
    )
}

fn signing_key(http: &Http, caller: &RestCaller) -> Result<[u8; token::KEY_BYTES], Failure> {
    let catalog = http.services.catalog();
    let key = token_key(&catalog, &caller.user);
    key.ok_or_else(|| {
        Failure::message(
            StatusCode::SERVICE_UNAVAILABLE,
            "the cluster has no signing key yet",
        )
    })
}

fn signed(name: &str, token: Option<String>) -> Result<Response, Failure> {
    let text = "the token could not be signed";
    let token = token.ok_or_else(|| Failure::message(StatusCode::INTERNAL_SERVER_ERROR, text))?;
    Ok(ok(&json!({ name: token })))
}
