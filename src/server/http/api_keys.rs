//! The routes that create, list and revoke API keys, and the routes that such a key may use.
//!
//! A key reads and writes rows, and nothing else. [`check_route`] keeps it from all other routes,
//! [`RestCaller::home`] from other databases, and its session from statements that administer.

use axum::Router;
use axum::extract::Path;
use axum::http::StatusCode;
use axum::http::header::CACHE_CONTROL;
use axum::response::{IntoResponse, Response};
use axum::routing::{delete, get};
use percent_encoding::percent_decode_str;
use pyql_auth::{account, api_key};
use pyql_base::error::{Error, SqlState};
use pyql_base::limits::MAX_IDENTIFIER_BYTES;
use pyql_catalog::api_key::{ApiKey, ApiKeyChange};
use pyql_catalog::{Catalog, SYSTEM_CLUSTER, User};
use pyql_raft::command::CatalogCommand;
use pyql_types::datetime::format::{write_date, write_time};
use pyql_types::datetime::{MICROSECONDS_PER_DAY, UNIX_EPOCH_DAYS};
use pyql_types::id::ClusterId;
use pyql_types::settings::Settings;
use serde::Deserialize;
use serde_json::{Value as Json, json};
use uuid::Uuid;

use super::body::Body;
use super::credentials::wrong_password;
use super::error::{Failure, answer, ok};
use super::request::RestCaller;
use super::{Http, audit};

pub(super) fn routes() -> Router {
    Router::new()
        .route("/auth/api-keys", get(list).post(create))
        .route("/auth/api-keys/{id}", delete(revoke))
}

/// Fails with 403 if the caller has an API key, and the path is not about the rows of a database.
pub(super) fn check_route(caller: &RestCaller, path: &str) -> Result<(), Failure> {
    if caller.key.is_none() || is_about_rows(path) {
        return Ok(());
    }
    Err(denied(
        "an API key can only read and write the rows of a database: use a password or a login token",
    ))
}

fn is_about_rows(path: &str) -> bool {
    match path.split('/').collect::<Vec<_>>()[..] {
        ["", "cluster", name, ..] if percent_decode_str(name).eq(SYSTEM_CLUSTER.bytes()) => false,
        [
            "",
            "cluster",
            _,
            "tables" | "sql" | "batch" | "openapi.json",
        ]
        | ["", "cluster", _, "table", _]
        | ["", "cluster", _, "table", _, _] => true,
        _ => false,
    }
}

/// The response to a request that the limits of its API key forbid.
pub(super) fn denied(message: &str) -> Failure {
    Failure::request(&Error::new(SqlState::INSUFFICIENT_PRIVILEGE, message))
}

/// The body of a request for a key.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct WantedKey {
    name: String,
    database: Option<String>,
    #[serde(default)]
    read_only: bool,
    seconds: Option<u32>,
}

impl WantedKey {
    fn parse(body: &Body) -> Result<WantedKey, Failure> {
        let wrong =
            |text: String| Failure::request(&Error::new(SqlState::INVALID_PARAMETER_VALUE, text));
        let wanted: WantedKey = body.parse()?;
        let name = &wanted.name;
        if !(1..=MAX_IDENTIFIER_BYTES).contains(&name.len()) || name.contains(char::is_control) {
            return Err(wrong(format!(
                "name must have 1 to {MAX_IDENTIFIER_BYTES} bytes, and no control characters"
            )));
        }
        if wanted.seconds == Some(0) {
            return Err(wrong("seconds must be at least 1".to_owned()));
        }
        Ok(wanted)
    }
}

/// Creates a key of the caller. Only this response has the key's text.
async fn create(http: Http, caller: RestCaller, body: Body) -> Result<Response, Failure> {
    let wanted = WantedKey::parse(&body)?;
    let catalog = http.services.catalog();
    let database = wanted.database.as_deref();
    let cluster = database.map(|name| find_database(&catalog, &caller, name));
    let runtime = http.services.runtime();
    let id = runtime.random_uuid();
    let mut secret = [0; api_key::SECRET_BYTES];
    runtime.random_bytes(&mut secret);
    let text = api_key::text(id, &secret);
    let created = runtime.unix_micros();
    let key = ApiKey {
        user: caller.user.id,
        name: wanted.name,
        cluster: cluster.transpose()?,
        is_read_only: wanted.read_only,
        created,
        expires: wanted
            .seconds
            .map(|seconds| created + i64::from(seconds) * 1_000_000),
        hash: Some(api_key::hash(&text)),
    };
    let mut described = describe(&catalog, &caller.user, id, &key);
    audit::note(|| described.to_string());
    change(&http, &caller, ApiKeyChange::Add(id, key)).await?;
    described["key"] = text.into();
    let response = answer(StatusCode::CREATED, &described);
    Ok(([(CACHE_CONTROL, "no-store")], response).into_response())
}

/// Finds a database to which the caller may connect.
fn find_database(catalog: &Catalog, caller: &RestCaller, name: &str) -> Result<ClusterId, Failure> {
    match catalog.clusters_named(name, &caller.user)[..] {
        [found] if found.admits(caller.user.id) => Ok(found.id),
        [_, _, ..] => Err(Failure::error(
            StatusCode::BAD_REQUEST,
            format!("several users have a database {name}; use owner/{name}"),
        )),
        _ => Err(Failure::request(&Error::new(
            SqlState::INVALID_CATALOG_NAME,
            format!("database {name} does not exist, or is not shared with you"),
        ))),
    }
}

async fn list(http: Http, caller: RestCaller) -> Response {
    ok(&json!({"keys": managed(&http, &caller.user, |_| true)}))
}

/// Describes the keys that a user manages and that are wanted, the oldest first.
pub(super) fn managed(http: &Http, user: &User, is_wanted: fn(&ApiKey) -> bool) -> Vec<Json> {
    let catalog = http.services.catalog();
    let all = catalog.api_keys.iter();
    let mut keys: Vec<_> = all
        .filter(|(_, key)| is_managed(http, user, key) && is_wanted(key))
        .collect();
    keys.sort_by_key(|(_, key)| key.created);
    keys.into_iter()
        .map(|(id, key)| describe(&catalog, user, *id, key))
        .collect()
}

/// Returns when no node accepts the key any more.
async fn revoke(
    http: Http,
    caller: RestCaller,
    Path(id): Path<String>,
) -> Result<Response, Failure> {
    let catalog = http.services.catalog();
    let id = Uuid::try_parse(&id).ok();
    let found = id.and_then(|id| catalog.api_keys.get_key_value(&id));
    let Some((id, key)) = found.filter(|(_, key)| is_managed(&http, &caller.user, key)) else {
        let text = "you have no API key with this id: GET /auth/api-keys lists the ids";
        return Err(Failure::error(StatusCode::NOT_FOUND, text));
    };
    change(&http, &caller, ApiKeyChange::Revoke(*id)).await?;
    Ok(ok(&describe(&catalog, &caller.user, *id, key)))
}

/// Whether a user sees a key and may revoke it. An expired key counts as gone.
fn is_managed(http: &Http, user: &User, key: &ApiKey) -> bool {
    (key.user == user.id || account::is_admin(user))
        && !key.has_expired(http.services.runtime().unix_micros())
}

async fn change(http: &Http, caller: &RestCaller, change: ApiKeyChange) -> Result<(), Failure> {
    let admin = http.admin(&caller.user)?;
    // A new password ends all keys, so a request that has begun before it must not add one.
    let current = http.services.catalog().users.get(&caller.user.id).cloned();
    if current.is_none_or(|current| current.verifier != caller.user.verifier) {
        return Err(wrong_password());
    }
    let changed = admin.change(CatalogCommand::ApiKeys(change)).await;
    changed.map_err(|error| Failure::request(&error))
}

fn describe(catalog: &Catalog, viewer: &User, id: Uuid, key: &ApiKey) -> Json {
    let database = key.cluster.and_then(|id| catalog.cluster(id));
    json!({
        "id": id,
        "name": key.name,
        "user": catalog.users.get(&key.user).map(|user| &user.name),
        "database": database.map(|database| catalog.name_for(database, viewer)),
        "read_only": key.is_read_only,
        "created": timestamp(key.created),
        "expires": key.expires.map(timestamp),
        "survives_rotation": !key.is_signed(),
    })
}

/// Prints microseconds since 1970 as the API prints a timestamptz.
fn timestamp(microseconds: i64) -> String {
    let days = microseconds.div_euclid(MICROSECONDS_PER_DAY) + i64::from(UNIX_EPOCH_DAYS);
    let mut text = String::new();
    write_date(days as i32, Settings::default().date_style, &mut text);
    text.push('T');
    write_time(microseconds.rem_euclid(MICROSECONDS_PER_DAY), &mut text);
    text + "+00:00"
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_printed_in_utc() {
        let printed = timestamp(1_700_000_000_500_000);
        assert_eq!(printed, "2023-11-14T22:13:20.5+00:00");
    }
}
