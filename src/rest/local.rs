//! The access level `local`, which all routes except the probe require.

use std::sync::Arc;

use axum::extract::{FromRequestParts, State};
use axum::http::StatusCode;
use axum::http::request::Parts;
use axum::response::Response;
use pyql_auth::header::Credentials;
use pyql_endpoint::message::{PAIRING_KEY, TLS_ONLY};
use pyql_frontend_http::audit;
use pyql_frontend_http::credentials::credentials;
use pyql_frontend_http::error::{Failure, ok};
use pyql_frontend_http::server::OverTls;
use serde_json::json;

use super::served::Served;

/// The local user, or the holder of a local token.
pub(super) struct Local;

impl FromRequestParts<Arc<Served>> for Local {
    type Rejection = Failure;

    async fn from_request_parts(parts: &mut Parts, served: &Arc<Served>) -> Result<Local, Failure> {
        let credentials = credentials(&parts.headers)?;
        let name = match &credentials {
            Credentials::Password { user, .. } => Some(user.clone()),
            Credentials::Token(_) => None,
        };
        let checked = served.access.check(credentials).await;
        audit::end_login(&served.access.logins, parts, name.as_deref(), checked).await?;
        audit::note_user(name.as_deref().unwrap_or("local service"));
        Ok(Local)
    }
}

/// A node that calls the replica. The handshake of TLS has authenticated it, unless it is
/// of an earlier version.
pub(super) struct Node(Option<OverTls>);

impl Node {
    /// Fails if the connection is no longer good enough. With 421, the node sends its call again
    /// over a new one.
    pub(super) fn check(&self, served: &Served) -> Result<(), Failure> {
        match &self.0 {
            Some(tls) if !served.access.pairing.accepts(tls) => Err(Failure::error(
                StatusCode::MISDIRECTED_REQUEST,
                "calls to this replica now need another key",
            )),
            None if served.access.is_tls_only() => Err(Failure::error(
                StatusCode::FORBIDDEN,
                "calls to this replica need TLS",
            )),
            _ => Ok(()),
        }
    }
}

impl FromRequestParts<Arc<Served>> for Node {
    type Rejection = Failure;

    async fn from_request_parts(parts: &mut Parts, served: &Arc<Served>) -> Result<Node, Failure> {
        let node = Node(parts.extensions.get().cloned());
        node.check(served)?;
        let Some(tls) = &node.0 else {
            return Local::from_request_parts(parts, served).await.map(|_| node);
        };
        if let Some(Ok(key)) = parts.headers.get(PAIRING_KEY).map(|it| it.to_str()) {
            served.access.pairing.pair(tls, key).await;
        }
        if parts.headers.contains_key(TLS_ONLY) {
            served.access.require_tls().await;
        }
        Ok(node)
    }
}

/// Returns a token for programs that use this one. It does not expire.
pub(super) async fn local_token(
    State(served): State<Arc<Served>>,
    _: Local,
) -> Result<Response, Failure> {
    let signed = served.access.token().ok_or_else(|| {
        let text = "the token could not be signed";
        Failure::message(StatusCode::INTERNAL_SERVER_ERROR, text)
    })?;
    Ok(ok(&json!({"PYQL_LOCAL_SERVICE_TOKEN": signed})))
}
