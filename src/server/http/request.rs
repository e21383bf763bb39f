//! Extracts the user and the data cluster from requests.

use std::sync::Arc;

use axum::extract::{FromRequestParts, Path};
use axum::http::header::COOKIE;
use axum::http::request::Parts;
use axum::http::{HeaderMap, StatusCode};
use pyql_auth::header::Credentials;
use pyql_auth::ticket::Ticket;
use pyql_auth::token::{self, Purpose, TokenError};
use pyql_auth::{account, api_key};
use pyql_base::error::{Error, SqlState};
use pyql_catalog::api_key::ApiKey;
use pyql_catalog::schema::Table;
use pyql_catalog::{Catalog, Cluster, ClusterState, SYSTEM_CLUSTER, User};
use pyql_manager::Quorum;
use pyql_session::ClientInfo;
use pyql_types::datetime::UNIX_EPOCH;
use pyql_types::id::{ClusterId, UserId};
use pyql_types::idempotency::Relayed;
use serde_json::json;
use uuid::Uuid;

use super::admission::Admission;
use super::credentials::{credentials, wrong_password};
use super::error::Failure;
use super::quorum::quorum_json;
use super::relay::{OfNode, RelayAttempt};
use super::run_site::{RunSite, declined};
use super::{Http, api_keys, audit, now, replica_urls};

/// The headers in which a client may send an idempotency key, so that a repeated write is applied
/// once.
const REQUEST_ID: [&str; 2] = ["idempotency-key", "pyql-request-id"];

/// The header with the ticket of a session of the console.
const TICKET: &str = "pyql-ticket";

/// Authentication level `cluster`: any user, on a node that is in quorum.
#[derive(Clone)]
pub(super) struct RestCaller {
    /// The user. If a service account has authenticated, this is the user that
    /// it represents.
    pub(super) user: Arc<User>,
    /// The id in the credentials.
    pub(super) id: UserId,
    /// The API key that limits the request, if the credentials are one.
    pub(super) key: Option<Arc<ApiKey>>,
    pub(super) request_id: Option<String>,
    /// The relay attempt; `None` unless another node has passed the request on.
    pub(super) attempt: Option<RelayAttempt>,
    pub(super) client: ClientInfo,
    pub(super) place: RunSite,
    /// The endpoint that must answer a read, if the URL names one.
    pub(super) endpoint: Option<Uuid>,
}

/// Authentication level `pyql`: administrators, on a node that is in quorum.
pub(super) struct Admin(pub(super) Arc<User>);

/// Like level `cluster`, but also accepts join tokens.
pub(super) struct Joiner(pub(super) RestCaller);

/// Authentication level `local`: requires this process's own service token.
pub(super) struct LocalService;

/// Like level `pyql`, but does not require a quorum.
pub(super) struct AdminWithoutQuorum;

/// Like [`AdminWithoutQuorum`], but also accepts another node that asks on its own behalf.
pub(super) struct AdminOrNode;

/// Any user that this node knows, even if it is not in quorum.
pub(super) struct KnownUser(pub(super) Arc<User>);

/// A request that creates a user or a data cluster, and that another node may send again.
pub(super) enum Creation {
    /// An earlier leader has already created the object.
    Done,
    Due(Option<Relayed>),
}

/// The data cluster in a path, as the user sees it.
pub(super) enum NamedCluster {
    /// The system cluster.
    System,
    Data(ServedCluster),
}

/// The data cluster of the group to which a request was routed.
pub(super) struct ServedCluster {
    pub(super) entry: Arc<Cluster>,
    pub(super) state: Arc<ClusterState>,
}

impl ServedCluster {
    /// Fails with 503 if the request was routed elsewhere, because a name has changed meanwhile.
    pub(super) fn of(http: &Http, entry: &Arc<Cluster>) -> Result<ServedCluster, Failure> {
        let state = http
            .services
            .group
            .log
            .cluster()
            .filter(|state| state.id == entry.id);
        let changed = || Error::unavailable(format!("cluster {} has just changed", entry.name));
        Ok(ServedCluster {
            state: state.ok_or_else(|| Failure::read(&changed()))?,
            entry: entry.clone(),
        })
    }
}

impl FromRequestParts<()> for RestCaller {
    type Rejection = Failure;

    async fn from_request_parts(parts: &mut Parts, (): &()) -> Result<RestCaller, Failure> {
        let http = &Http::of(parts)?;
        // A follower has authenticated the client of a read under its lease.
        if let Some(caller) = parts.extensions.remove::<RestCaller>() {
            return Ok(caller);
        }
        // The users and all else in the catalog may be outdated on a deposed leader.
        if http.services.group.confirm_lead().await.is_err() {
            let quorum = Quorum {
                in_quorum: false,
                ready: false,
                ..http.check_quorum().await
            };
            let body = json!({
                "message": format!("node {} is not in quorum", quorum.node),
                "quorum": quorum_json(&quorum),
            });
            return Err(Failure::new(StatusCode::SERVICE_UNAVAILABLE, body));
        }
        let (caller, purpose) = authenticate(http, parts).await?;
        refuse_join(purpose)?;
        Ok(caller)
    }
}

impl FromRequestParts<()> for Admin {
    type Rejection = Failure;

    async fn from_request_parts(parts: &mut Parts, (): &()) -> Result<Admin, Failure> {
        let caller = RestCaller::from_request_parts(parts, &()).await?;
        caller.require_admin()?;
        Ok(Admin(caller.user))
    }
}

impl FromRequestParts<()> for AdminWithoutQuorum {
    type Rejection = Failure;

    async fn from_request_parts(parts: &mut Parts, (): &()) -> Result<AdminWithoutQuorum, Failure> {
        let http = &Http::of(parts)?;
        let (caller, purpose) = authenticate(http, parts).await?;
        refuse_join(purpose)?;
        caller.require_admin()?;
        Ok(AdminWithoutQuorum)
    }
}

impl FromRequestParts<()> for AdminOrNode {
    type Rejection = Failure;

    async fn from_request_parts(parts: &mut Parts, (): &()) -> Result<AdminOrNode, Failure> {
        if parts.extensions.get::<OfNode>().is_none() {
            AdminWithoutQuorum::from_request_parts(parts, &()).await?;
        }
        Ok(AdminOrNode)
    }
}

impl FromRequestParts<()> for KnownUser {
    type Rejection = Failure;

    async fn from_request_parts(parts: &mut Parts, (): &()) -> Result<KnownUser, Failure> {
        let http = &Http::of(parts)?;
        let (caller, purpose) = authenticate(http, parts).await?;
        refuse_join(purpose).map(|()| KnownUser(caller.user))
    }
}

impl FromRequestParts<()> for Joiner {
    type Rejection = Failure;

    async fn from_request_parts(parts: &mut Parts, (): &()) -> Result<Joiner, Failure> {
        let http = &Http::of(parts)?;
        let confirmed = http.services.group.confirm_lead().await;
        confirmed.map_err(|error| Failure::read(&error))?;
        let (caller, purpose) = authenticate(http, parts).await?;
        if purpose == Purpose::Join
            && let Ok(Credentials::Token(text)) = credentials(&parts.headers)
            && let Some(id) = token::listed_id(&text)
        {
            let path = Path::<String>::from_request_parts(parts, &()).await;
            let Path(cluster) = path.map_err(|_| Failure::unauthorized())?;
            check_listed(&http.services.catalog(), id, &cluster)?;
        }
        Ok(Joiner(caller))
    }
}

impl FromRequestParts<()> for LocalService {
    type Rejection = Failure;

    async fn from_request_parts(parts: &mut Parts, (): &()) -> Result<LocalService, Failure> {
        let http = &Http::of(parts)?;
        if let Ok(Credentials::Token(text)) = credentials(&parts.headers)
            && let Ok(checked) = token::check(&http.node.local_key(), &text, now())
            && checked.purpose == Purpose::Use
        {
            return Ok(LocalService);
        }
        authenticate(http, parts).await?;
        Err(Failure::unauthorized())
    }
}

impl FromRequestParts<()> for Creation {
    type Rejection = Failure;

    async fn from_request_parts(parts: &mut Parts, (): &()) -> Result<Creation, Failure> {
        let http = &Http::of(parts)?;
        let Some(attempt) = RelayAttempt::of(&parts.headers) else {
            return Ok(Creation::Due(None));
        };
        let request = Relayed {
            session: attempt.key,
            request: 0,
            is_first: true,
        };
        let is_done = async {
            let log = &http.services.group.log;
            Ok(attempt.lost.is_some()
                && log.record_of_session(attempt.key, attempt.since)?.is_some()
                && http.services.admin().was_logged(request).await?)
        };
        let is_done = is_done
            .await
            .map_err(|error: Error| Failure::read(&error))?;
        Ok(if is_done {
            Creation::Done
        } else {
            Creation::Due(Some(request))
        })
    }
}

/// Fails unless the catalog lists a join token, and it is valid now for this data cluster.
fn check_listed(catalog: &Catalog, id: Uuid, cluster: &str) -> Result<(), Failure> {
    let refused = |text: &str| Err(Failure::error(StatusCode::UNAUTHORIZED, text));
    match catalog.joins.tokens.get(&id) {
        None => refused("token is revoked or expired"),
        Some(token) if token.expires as f64 <= now() * 1e6 => refused("token is expired"),
        Some(token) if token.cluster.as_ref().is_some_and(|own| own != cluster) => {
            refused("the token is for another cluster")
        }
        Some(_) => Ok(()),
    }
}

fn refuse_join(purpose: Purpose) -> Result<(), Failure> {
    match purpose {
        Purpose::Use | Purpose::ApiKey(_) => Ok(()),
        Purpose::Join => Err(Failure::error(
            StatusCode::UNAUTHORIZED,
            "a join token can only be used to join a cluster",
        )),
    }
}

pub(super) async fn authenticate(
    http: &Http,
    parts: &Parts,
) -> Result<(RestCaller, Purpose), Failure> {
    let headers = &parts.headers;
    let itself = |user: Arc<User>| (RestCaller::new(user.id, user, parts), Purpose::Use);
    // The console accepts only its sessions, and other routes do not accept them.
    let (caller, purpose) = if parts.uri.path().starts_with("/console/") {
        let checked = check_ticket(&http.services.catalog(), headers);
        itself(audit::end_login(&http.node.logins, parts, None, checked).await?)
    } else {
        match credentials(headers)? {
            Credentials::Password { user, password } => {
                itself(check_password(http, parts, &user, password).await?)
            }
            Credentials::Token(text) => {
                let checked = check_token(&http.services.catalog(), &text, parts);
                audit::end_login(&http.node.logins, parts, None, checked).await?
            }
        }
    };
    audit::note_user(&caller.user.name);
    let quota_user = http.services.catalog().quota_user(&caller.user);
    let admitted = Admission::admit(&parts.extensions, quota_user);
    admitted.map_err(|error| Failure::request(&error))?;
    api_keys::check_route(&caller, parts.uri.path())?;
    check_safeguards(&caller, parts)?;
    Ok((caller, purpose))
}

/// Refuses a write whose headers ask for a protection that it would not get.
fn check_safeguards(caller: &RestCaller, parts: &Parts) -> Result<(), Failure> {
    if parts.method.is_safe() {
        return Ok(());
    }
    if caller.request_id.as_deref() == Some("") {
        let text = "the header Idempotency-Key is empty";
        return Err(Failure::error(StatusCode::BAD_REQUEST, text));
    }
    if parts.headers.contains_key(axum::http::header::IF_MATCH) {
        let text = "rows have no ETag for If-Match: put the expected values into where";
        return Err(Failure::error(StatusCode::PRECONDITION_FAILED, text));
    }
    Ok(())
}

pub(super) async fn check_password(
    http: &Http,
    parts: &Parts,
    name: &str,
    text: String,
) -> Result<Arc<User>, Failure> {
    let catalog = http.services.catalog();
    if catalog.users.is_empty() {
        let text = "the first administrator is being created";
        return Err(Failure::error(StatusCode::SERVICE_UNAVAILABLE, text));
    }
    let user = catalog.user_named(name).cloned();
    let known = user
        .as_ref()
        .and_then(|user| Some((user.id, user.verifier.as_ref()?)));
    let client = audit::client(&parts.extensions);
    let checked = http
        .node
        .passwords
        .check(http.node.logins.attempt(client, name), known, text)
        .await
        .and_then(|()| {
            user.filter(|user| may_log_in(user))
                .ok_or_else(wrong_password)
        });
    audit::end_login(&http.node.logins, parts, Some(name), checked).await
}

/// Returns the user that a token or an API key names, without verifying it.
pub(super) fn claimed_bearer<'a>(catalog: &'a Catalog, text: &str) -> Option<&'a Arc<User>> {
    let id = match api_key::claimed_id(text) {
        Some(id) => catalog.api_keys.get(&id)?.user,
        None => token::claimed_id(text)?,
    };
    catalog.principal(id)
}

/// Verifies a token or an API key.
pub(super) fn check_token(
    catalog: &Catalog,
    text: &str,
    parts: &Parts,
) -> Result<(RestCaller, Purpose), Failure> {
    let user = claimed_bearer(catalog, text).filter(|user| may_log_in(user));
    if let Some(id) = api_key::claimed_id(text) {
        let key = catalog.api_keys.get(&id);
        let key = key.filter(|key| api_key::matches(key, text));
        return Ok((key_holder(user, key, parts)?, Purpose::ApiKey(id)));
    }
    let refused = |error: TokenError| Failure::error(StatusCode::UNAUTHORIZED, error.to_string());
    let signing_key = user.and_then(|user| token_key(catalog, user));
    let (Some(user), Some(signing_key)) = (user, signing_key) else {
        return Err(refused(TokenError::Invalid));
    };
    let checked = token::check(&signing_key, text, now()).map_err(refused)?;
    let caller = match checked.purpose {
        Purpose::ApiKey(id) => {
            let key = catalog.api_keys.get(&id);
            let key = key.filter(|key| key.is_signed() && key.user == user.id);
            key_holder(Some(user), key, parts)?
        }
        Purpose::Use | Purpose::Join => RestCaller::new(checked.id, user.clone(), parts),
    };
    Ok((caller, checked.purpose))
}

/// Returns the caller with a verified API key. Fails if there is none, or no user who may log in.
fn key_holder(
    user: Option<&Arc<User>>,
    key: Option<&Arc<ApiKey>>,
    parts: &Parts,
) -> Result<RestCaller, Failure> {
    let key = key.filter(|key| !key.has_expired((now() * 1e6) as i64));
    let (Some(user), Some(key)) = (user, key) else {
        let text = "the API key is wrong, revoked or expired, or its user may not log in";
        return Err(Failure::error(StatusCode::UNAUTHORIZED, text));
    };
    Ok(RestCaller {
        key: Some(key.clone()),
        ..RestCaller::new(user.id, user.clone(), parts)
    })
}

/// Returns the ticket with which the console names its session.
pub(super) fn ticket(headers: &HeaderMap) -> Option<Ticket> {
    Some(Ticket(headers.get(TICKET)?.to_str().ok()?.to_owned()))
}

pub(super) fn check_ticket(catalog: &Catalog, headers: &HeaderMap) -> Result<Arc<User>, Failure> {
    let checked = || {
        let ticket = ticket(headers).ok_or(TokenError::Invalid)?;
        let user = ticket.claimed_id().and_then(|id| catalog.users.get(&id));
        let user = user.ok_or(TokenError::Invalid)?;
        let key = token_key(catalog, user).ok_or(TokenError::Invalid)?;
        let cookies = headers.get_all(COOKIE).into_iter();
        ticket.check(
            &key,
            cookies.filter_map(|header| header.to_str().ok()),
            now(),
        )?;
        Ok(user.clone())
    };
    checked().map_err(|error: TokenError| {
        let text = match error {
            TokenError::Expired => "the session has expired",
            TokenError::Invalid => "the session is not valid",
        };
        Failure::error(StatusCode::UNAUTHORIZED, text)
    })
}

/// Returns the key that signs a user's tokens, or `None` for a user without a
/// valid password or with NOLOGIN.
pub(super) fn token_key(catalog: &Catalog, user: &User) -> Option<[u8; token::KEY_BYTES]> {
    if !may_log_in(user) {
        return None;
    }
    let key = catalog.token_key.as_ref()?;
    Some(token::key_of(&key.0, user.verifier.as_ref()?))
}

/// Whether a user has LOGIN, and a password that has not expired.
pub(super) fn may_log_in(user: &User) -> bool {
    let now = (now() * 1e6) as i64 + UNIX_EPOCH;
    !user.options.no_login && !user.options.has_expired(now)
}

impl RestCaller {
    /// The caller of a request whose credentials, which have this id, were verified.
    pub(super) fn new(id: UserId, user: Arc<User>, parts: &Parts) -> RestCaller {
        let request_id = REQUEST_ID.iter().find_map(|name| parts.headers.get(*name));
        RestCaller {
            user,
            id,
            key: None,
            request_id: request_id.map(|header| header.as_bytes().escape_ascii().to_string()),
            attempt: RelayAttempt::of(&parts.headers),
            client: parts.extensions.get().copied().unwrap_or_default(),
            place: RunSite::Leader,
            endpoint: replica_urls::chosen_endpoint(&parts.headers),
        }
    }

    /// Whether the credentials are an API key that may not write.
    pub(super) fn only_reads(&self) -> bool {
        self.key.as_ref().is_some_and(|key| key.is_read_only)
    }

    /// Fails with 42501 for a read-only API key. Its session would refuse the write too, but like
    /// an invalid request.
    pub(super) fn check_writes(&self) -> Result<(), Error> {
        if self.only_reads() {
            let message = "a read-only API key cannot write";
            return Err(Error::new(SqlState::INSUFFICIENT_PRIVILEGE, message));
        }
        Ok(())
    }

    /// Fails with 403 unless the user is an admin, and has not sent an API key.
    pub(super) fn require_admin(&self) -> Result<(), Failure> {
        if account::is_admin(&self.user) && self.key.is_none() {
            Ok(())
        } else {
            Err(Failure::unauthorized())
        }
    }

    /// Finds a data cluster by the name under which the user sees it. The error
    /// does not reveal whether a data cluster of another user exists.
    pub(super) fn home(&self, http: &Http, name: &str) -> Result<NamedCluster, Failure> {
        let catalog = http.services.catalog();
        if name == SYSTEM_CLUSTER && account::is_admin(&self.user) {
            return match self.place {
                RunSite::Leader => Ok(NamedCluster::System),
                RunSite::Follower(_) => Err(declined()),
            };
        }
        let named = catalog.clusters_named(name, &self.user);
        if let Some(own) = self.key.as_ref().and_then(|key| key.cluster)
            && named.iter().all(|found| found.id != own)
        {
            return Err(api_keys::denied("the API key is for another database"));
        }
        match named.as_slice() {
            [found] if !self.place.allows(found.id) => Err(declined()),
            [found] if found.admits(self.user.id) => {
                ServedCluster::of(http, found).map(NamedCluster::Data)
            }
            // An admin has got the URL from `…/path`, and knows that the data cluster exists.
            [_] if self.endpoint.is_some() && account::is_admin(&self.user) => Err(Failure::error(
                StatusCode::FORBIDDEN,
                format!(
                    "cluster {name} is not shared with you: log in as its owner, or run `pyql databases share`"
                ),
            )),
            [first, _, ..] if first.admits(self.user.id) => Err(Failure::warning(
                StatusCode::CONFLICT,
                format!("several users share a cluster {name}; use owner%2F{name}"),
            )),
            _ => Err(self.no_cluster(name)),
        }
    }

    /// Finds a data cluster of which the user is the owner, or any for an admin.
    pub(super) fn administered(&self, http: &Http, name: &str) -> Result<Arc<Cluster>, Failure> {
        match http.services.catalog().clusters_named(name, &self.user)[..] {
            [found] if found.is_administered_by(&self.user) => Ok(found.clone()),
            [found] if found.admits(self.user.id) => Err(Failure::unauthorized()),
            [_, _, ..] => Err(Failure::warning(
                StatusCode::CONFLICT,
                format!("several users have a cluster {name}; use owner%2F{name}"),
            )),
            _ => Err(self.no_cluster(name)),
        }
    }

    fn no_cluster(&self, name: &str) -> Failure {
        Failure::warning(
            StatusCode::NOT_FOUND,
            format!(
                "user {} access to cluster with name {name}, no cluster was found which user has access rights or none exists",
                self.id
            ),
        )
        .caused_by(Error::new(
            SqlState::INVALID_CATALOG_NAME,
            format!("database {name} does not exist, or is not shared with you"),
        ))
    }
}

/// Finds a data cluster by its id, for routes of level `pyql`.
pub(super) fn cluster_of(http: &Http, text: &str) -> Result<NamedCluster, Failure> {
    let catalog = http.services.catalog();
    let id = Uuid::parse_str(text)
        .map(ClusterId)
        .map_err(|_| Failure::error(StatusCode::BAD_REQUEST, "expected the uuid of a cluster"))?;
    if catalog.system_cluster == Some(id) {
        return Ok(NamedCluster::System);
    }
    let missing = || Failure::warning(StatusCode::NOT_FOUND, format!("no cluster with id {id}"));
    ServedCluster::of(http, catalog.cluster(id).ok_or_else(missing)?).map(NamedCluster::Data)
}

/// Finds a table of the data cluster that the request calls `name`.
pub(super) fn find_table<'a>(
    cluster: &'a ClusterState,
    name: &str,
    table: &str,
) -> Result<&'a Arc<Table>, Failure> {
    pyql_json::table(&cluster.schema, table).map_err(|error| no_table(name, table, error))
}

/// Like [`find_table`], but also finds views, and `schema.name` in other schemas than `public`.
pub(super) fn find_relation<'a>(
    cluster: &'a ClusterState,
    name: &str,
    table: &str,
) -> Result<&'a Arc<Table>, Failure> {
    pyql_json::relation_named(&cluster.schema, table).map_err(|error| no_table(name, table, error))
}

fn no_table(cluster: &str, table: &str, error: Error) -> Failure {
    let text = format!("table {table} was not found in cluster {cluster}");
    Failure::message(StatusCode::NOT_FOUND, text).caused_by(error)
}
