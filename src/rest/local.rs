//! The access level `local`, which all routes except the probe require.

use std::sync::Arc;

use axum::extract::{FromRequestParts, State};
use axum::http::StatusCode;
use axum::http::request::Parts;
use axum::response::Response;
use serde_json::json;

use super::served::Served;
use crate::endpoint::message::TLS_ONLY;
use crate::frontend::http::credentials::credentials;
use crate::frontend::http::error::{Failure, ok};
use crate::frontend::http::server::OverTls;

/// The local user, or the holder of a local token.
pub(super) struct Local;

impl FromRequestParts<Arc<Served>> for Local {
    type Rejection = Failure;

    async fn from_request_parts(parts: &mut Parts, served: &Arc<Served>) -> Result<Local, Failure> {
        served.access.check(credentials(&parts.headers)?).await?;
        Ok(Local)
    }
}

/// A node that calls the replica. The handshake of TLS has authenticated it, unless it is
/// of an earlier version.
pub(super) struct Node;

impl FromRequestParts<Arc<Served>> for Node {
    type Rejection = Failure;

    async fn from_request_parts(parts: &mut Parts, served: &Arc<Served>) -> Result<Node, Failure> {
        if parts.extensions.get::<OverTls>().is_some() {
            if parts.headers.contains_key(TLS_ONLY) {
                served.access.require_tls().await;
            }
            return Ok(Node);
        }
        if served.access.is_tls_only() {
            return Err(Failure::error(
                StatusCode::FORBIDDEN,
                "calls to this replica need TLS",
            ));
        }
        Local::from_request_parts(parts, served).await.map(|_| Node)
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
