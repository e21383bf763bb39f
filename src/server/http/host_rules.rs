//! Applies the [host rules](pyql_auth::host_rules) to REST requests, at the node that receives them.
//!
//! The rules are checked for the user that a request claims to be. If that is wrong, the request fails later.

use axum::http::StatusCode;
use axum::http::request::Parts;
use pyql_auth::account::is_admin;
use pyql_auth::audit::{AuditEntry, AuditOutcome};
use pyql_auth::header::Credentials;
use pyql_auth::host_rules::Client;
use pyql_base::error::{Error, Result};
use pyql_catalog::{Catalog, SYSTEM_CLUSTER};
use pyql_manager::NodeParts;
use pyql_manager::host_rules::HostRulesFile;
use pyql_session::ClientInfo;

use super::credentials::credentials;
use super::error::Failure;
use super::request::{claimed_bearer, ticket};
use super::target;

/// Fails with 403 if the rules exclude the user of a request's credentials. `body` is `None` if it has
/// not been received.
pub(super) fn check(node: &NodeParts, parts: &Parts, body: Option<&[u8]>) -> Result<(), Failure> {
    if node.host_rules.is_none() {
        return Ok(());
    }
    let catalog = node.logs.node.catalog();
    // A route looks either at the ticket or at the other credentials, so both must be admitted.
    let of_console = ticket(&parts.headers).and_then(|own| catalog.users.get(&own.claimed_id()?));
    let of_header = match credentials(&parts.headers) {
        Ok(Credentials::Password { user, .. }) => Some(user),
        Ok(Credentials::Token(text)) => {
            claimed_bearer(&catalog, &text).map(|user| user.name.clone())
        }
        Err(_) => None,
    };
    let mut users = of_header.iter().chain(of_console.map(|user| &user.name));
    users.try_for_each(|user| check_user(node, parts, body, user))
}

/// Like [`check`], for the user with this name.
pub(super) fn check_user(
    node: &NodeParts,
    parts: &Parts,
    body: Option<&[u8]>,
    user: &str,
) -> Result<(), Failure> {
    let Some(rules) = &node.host_rules else {
        return Ok(());
    };
    let info: ClientInfo = parts.extensions.get().copied().unwrap_or_default();
    let client = Client {
        address: info.address.ok_or_else(Failure::unauthorized)?.ip(),
        is_encrypted: info.is_encrypted,
        user,
    };
    let catalog = node.logs.node.catalog();
    let named = target::cluster(&catalog, parts, body).or_else(|| target::in_path(&catalog, parts));
    let named = named.and_then(|id| catalog.cluster(id));
    let checked = match named {
        Some(database) => rules.check(&catalog, client, &database.name, None),
        None => check_without_database(rules, &catalog, client),
    };
    checked.map_err(|error: Error| {
        let mut entry = AuditEntry::login(Some(user), info.address);
        entry.detail = Some(format!("{} {}", parts.method, parts.uri.path()));
        entry.end(AuditOutcome::Refused, Some(error.state().as_str()));
        Failure::error(StatusCode::FORBIDDEN, error.message())
    })
}

/// An admin's request without a database administers the cluster, as a session in the system database
/// does. Other users need such requests for their tokens, so any of their databases will do.
fn check_without_database(
    rules: &HostRulesFile,
    catalog: &Catalog,
    client: Client<'_>,
) -> Result<()> {
    let user = catalog
        .user_named(client.user)
        .filter(|user| !is_admin(user));
    let is_admitted = catalog.clusters.values().any(|database| {
        user.is_some_and(|user| database.admits(user.id))
            && rules.check(catalog, client, &database.name, None).is_ok()
    });
    if is_admitted {
        return Ok(());
    }
    rules.check(catalog, client, SYSTEM_CLUSTER, None)
}
