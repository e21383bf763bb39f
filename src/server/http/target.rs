//! Finds out which data cluster a request is for, and whether it may be a read, before it is routed.
//!
//! Nothing here verifies credentials, and the catalog may be outdated. The result only selects
//! the group and the node that get the request.

use std::borrow::Cow;
use std::sync::Arc;

use axum::http::Method;
use axum::http::request::Parts;
use percent_encoding::percent_decode_str;
use pyql_auth::header::Credentials;
use pyql_backup::message::{JobRequest, Restore};
use pyql_catalog::placement::Tombstone;
use pyql_catalog::{Catalog, User};
use pyql_types::id::{ClusterId, NodeId};
use serde::Deserialize;
use uuid::Uuid;

use super::backups;
use super::body::parse;
use super::console::{QUERY, REQUEST_BYTES_MAX};
use super::credentials::credentials;
use super::job_nodes::job_of;
use super::request::{claimed_bearer, ticket};

/// The member of a query of the console that names its data cluster.
#[derive(Deserialize)]
struct ConsoleQuery {
    database: String,
}

/// Returns the data cluster that a request names; `None` if it is for the system group. `body` is `None`
/// if it has not been received.
pub(super) fn cluster(catalog: &Catalog, parts: &Parts, body: Option<&[u8]>) -> Option<ClusterId> {
    let path = parts.uri.path();
    if path == QUERY {
        let user = catalog.users.get(&ticket(&parts.headers)?.claimed_id()?)?;
        let body = body.filter(|body| body.len() <= REQUEST_BYTES_MAX)?;
        let query: ConsoleQuery = parse(body).ok()?;
        return named(catalog, &query.database, user);
    }
    if let Some(request) = job_request(parts, body) {
        let user = claimed_user(catalog, parts)?;
        return match request {
            JobRequest::Backup { cluster } => named(catalog, &cluster, user),
            JobRequest::Clone(order) => Some(order.template),
            JobRequest::Restore(restore) => {
                let replaced = if restore.replace {
                    named(catalog, &restore.cluster, user)
                } else {
                    None
                };
                replaced.or(restore
                    .source
                    .filter(|source| catalog.cluster(*source).is_some()))
            }
        };
    }
    let (_, rest) = path.strip_prefix("/cluster/")?.split_once('/')?;
    if rest == "create" || rest.starts_with("placement") || rest.starts_with("access") {
        return None;
    }
    in_path(catalog, parts)
}

/// The data cluster in a request's path, whichever group answers the request.
pub(super) fn in_path(catalog: &Catalog, parts: &Parts) -> Option<ClusterId> {
    let name = decoded(
        parts
            .uri
            .path()
            .strip_prefix("/cluster/")?
            .split('/')
            .next()?,
    );
    let by_name = claimed_user(catalog, parts).and_then(|user| named(catalog, &name, user));
    // The routes for administrators take the id.
    by_name.or_else(|| Some(catalog.cluster(ClusterId(Uuid::parse_str(&name).ok()?))?.id))
}

/// Whether [`cluster`] needs the body of a request.
pub(super) fn needs_body(parts: &Parts) -> bool {
    parts.uri.path() == QUERY || job_of(parts.uri.path()).is_some() && parts.method == Method::PUT
}

/// For a restore from the log of a dropped data cluster, returns the nodes that still keep it.
pub(super) fn keepers(catalog: &Catalog, parts: &Parts, body: Option<&[u8]>) -> Vec<NodeId> {
    let Some(JobRequest::Restore(Restore {
        source: Some(source),
        ..
    })) = job_request(parts, body)
    else {
        return Vec::new();
    };
    let keeps =
        |tombstone: &Tombstone| tombstone.cluster == source && tombstone.dropped_at.is_some();
    let nodes = catalog
        .nodes
        .values()
        .filter(|node| node.tombstones.iter().any(keeps));
    nodes.map(|node| node.id).collect()
}

fn job_request(parts: &Parts, body: Option<&[u8]>) -> Option<JobRequest> {
    if parts.method != Method::PUT {
        return None;
    }
    job_of(parts.uri.path())?;
    parse(body.filter(|body| body.len() <= backups::REQUEST_BYTES_MAX)?).ok()
}

/// Whether a route may only read the rows or the schema of a data cluster.
pub(super) fn may_be_read(method: &Method, path: &str) -> bool {
    let is_get = method == Method::GET || method == Method::HEAD;
    match path.split('/').collect::<Vec<_>>()[..] {
        ["", "cluster", _, "tables"] | ["", "cluster", _, "table", _] => is_get,
        ["", "cluster", _, "sql"] => method == Method::POST,
        ["", "cluster", _, "table", _, word] => match &*decoded(word) {
            "select" => is_get || method == Method::POST,
            // These show the states of replicas, for whose changes no lease is waited.
            "path" | "endpoints" => false,
            _ => is_get,
        },
        _ => path == QUERY && method == Method::POST,
    }
}

/// Whether a body has a word with which most writes begin. This only saves useless attempts.
pub(super) fn looks_like_write(body: &[u8]) -> bool {
    let mut words = body.split(|byte| !byte.is_ascii_alphanumeric() && *byte != b'_');
    words.any(|word| {
        ["insert", "update", "delete"]
            .iter()
            .any(|verb| word.eq_ignore_ascii_case(verb.as_bytes()))
    })
}

fn claimed_user<'a>(catalog: &'a Catalog, parts: &Parts) -> Option<&'a Arc<User>> {
    match credentials(&parts.headers).ok()? {
        Credentials::Password { user, .. } => catalog.user_named(&user),
        Credentials::Token(text) => claimed_bearer(catalog, &text),
    }
}

fn named(catalog: &Catalog, name: &str, user: &User) -> Option<ClusterId> {
    match catalog.clusters_named(name, user)[..] {
        [found] => Some(found.id),
        _ => None,
    }
}

fn decoded(segment: &str) -> Cow<'_, str> {
    percent_decode_str(segment).decode_utf8_lossy()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_routes_for_rows_and_schemas_are_reads() {
        for (request, is_read) in [
            ("GET /cluster/c/tables", true),
            ("HEAD /cluster/c/table/t", true),
            ("GET /cluster/c/table/t/7", true),
            ("GET /cluster/c/table/t/config", true),
            ("POST /cluster/c/table/t/select", true),
            ("POST /console/leader/query", true),
            ("POST /cluster/c/table/t", false),
            ("POST /cluster/c/table/select", false),
            ("POST /cluster/c/table/t/7", false),
            ("DELETE /cluster/c/table/t/select", false),
            ("GET /cluster/c/table/t/endpoints", false),
            ("GET /cluster/c/table/t/%70ath", false),
            ("GET /cluster/c/join", false),
            ("GET /auth/token/user", false),
            ("GET /console/leader/status", false),
        ] {
            let (method, path) = request.split_once(' ').expect("it has both");
            let method = method.parse().expect("it is a method");
            assert_eq!(may_be_read(&method, path), is_read, "{request}");
        }
    }
}
