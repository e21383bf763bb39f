//! The URLs of a table at one replica: `/db/{name}@{endpoint}/table/{table}`.
//!
//! In the original these URLs bypass the cluster. Here the node that receives such a request turns
//! it into a request under `/cluster/{name}`, so that it needs the same privileges and a write goes
//! through the log. Only a read is bound to the replica.

use axum::http::{HeaderMap, HeaderName, HeaderValue, Request, Uri};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use pyql_catalog::{Catalog, Cluster, SYSTEM_CLUSTER};
use uuid::Uuid;

use super::target::may_be_read;

/// The header with the endpoint that must answer a read. Only nodes may send it.
const ENDPOINT: HeaderName = HeaderName::from_static("pyql-endpoint");

/// The original's name for the database with the tables of the system cluster.
pub(super) const SYSTEM_DATABASE: &str = "cluster";

const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'_').remove(b'-');

/// Escapes a name for one segment of a path.
pub(super) fn escaped(name: &str) -> String {
    utf8_percent_encode(name, ESCAPED).to_string()
}

/// Returns the segment after `/db` for a replica. It names the owner if the name is not unique.
pub(super) fn segment(catalog: &Catalog, cluster: &Cluster, endpoint: Uuid) -> String {
    let mut others = catalog
        .clusters
        .values()
        .filter(|other| other.id != cluster.id);
    let is_ambiguous = others.any(|other| other.name == cluster.name);
    let name = match catalog.users.get(&cluster.owner) {
        Some(owner) if is_ambiguous => format!("{}/{}", owner.name, cluster.name),
        _ => cluster.name.clone(),
    };
    format!("{}@{endpoint}", escaped(&name))
}

/// Rewrites a client's request if it has the URL of a replica.
pub(super) fn rewrite<B>(request: &mut Request<B>) {
    request.headers_mut().remove(ENDPOINT);
    let Some((uri, endpoint)) = rewritten(request.uri()) else {
        return;
    };
    if may_be_read(request.method(), uri.path())
        && let Some(endpoint) = endpoint
        && let Ok(value) = HeaderValue::from_str(&endpoint.to_string())
    {
        request.headers_mut().insert(ENDPOINT, value);
    }
    *request.uri_mut() = uri;
}

fn rewritten(uri: &Uri) -> Option<(Uri, Option<Uuid>)> {
    let whole = uri.path_and_query()?.as_str();
    let (database, rest) = whole.strip_prefix("/db/")?.split_once('/')?;
    let rest = rest.strip_prefix("table/")?;
    // Generated clients escape the `@`.
    let database = database.replace("%40", "@");
    let replica = database.rsplit_once('@');
    let (name, endpoint) = match replica.map(|(name, id)| (name, Uuid::parse_str(id))) {
        Some((name, Ok(endpoint))) => (name, Some(endpoint)),
        _ if database == SYSTEM_DATABASE => (SYSTEM_CLUSTER, None),
        _ => (database.as_str(), None),
    };
    let uri = format!("/cluster/{name}/table/{rest}").parse().ok()?;
    Some((uri, endpoint))
}

/// Returns the endpoint to which [`rewrite`] has bound a request.
pub(super) fn chosen_endpoint(headers: &HeaderMap) -> Option<Uuid> {
    Uuid::parse_str(headers.get(ENDPOINT)?.to_str().ok()?).ok()
}
