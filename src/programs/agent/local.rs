//! The access level `local`, which all routes except the probe require.

use std::sync::Arc;

use axum::extract::{FromRequestParts, State};
use axum::http::StatusCode;
use axum::http::request::Parts;
use axum::response::Response;
use pyql_auth::header::Credentials;
use pyql_base::limits::{QuotaUser, watchdog};
use pyql_catalog::group::{Format, UPGRADE_HINT};
use pyql_endpoint::message::{KEY_ROTATIONS, PAIRING_KEY, format_in};
use pyql_http::admission::Admission;
use pyql_http::audit;
use pyql_http::credentials::credentials;
use pyql_http::error::{Failure, ok};
use pyql_http::server::OverTls;
use serde_json::json;

use super::served::ServedDatabase;

/// The local user, or the holder of a local token.
pub(super) struct Local;

impl FromRequestParts<Arc<ServedDatabase>> for Local {
    type Rejection = Failure;

    async fn from_request_parts(
        parts: &mut Parts,
        served: &Arc<ServedDatabase>,
    ) -> Result<Local, Failure> {
        let credentials = credentials(&parts.headers)?;
        let name = match &credentials {
            Credentials::Password { user, .. } => Some(user.clone()),
            Credentials::Token(_) => None,
        };
        let client = audit::client(&parts.extensions);
        let checked = served.access.check(client, credentials).await;
        audit::end_login(&served.access.logins, parts, name.as_deref(), checked).await?;
        audit::note_user(name.as_deref().unwrap_or("local service"));
        admit(
            parts,
            QuotaUser {
                key: "local".into(),
                is_admin: false,
            },
        )?;
        Ok(Local)
    }
}

/// A node that calls the replica. The handshake of TLS has authenticated it.
pub(super) struct NodeCaller(OverTls);

impl NodeCaller {
    /// Fails with 421 if the connection's key is no longer accepted. The node then repeats its
    /// call over a new connection.
    pub(super) fn check(&self, served: &ServedDatabase) -> Result<(), Failure> {
        if served.access.pairing.accepts(&self.0) {
            return Ok(());
        }
        let text = "calls to this replica now need another key";
        Err(Failure::error(StatusCode::MISDIRECTED_REQUEST, text))
    }
}

impl FromRequestParts<Arc<ServedDatabase>> for NodeCaller {
    type Rejection = Failure;

    async fn from_request_parts(
        parts: &mut Parts,
        served: &Arc<ServedDatabase>,
    ) -> Result<NodeCaller, Failure> {
        let plain = || Failure::error(StatusCode::FORBIDDEN, "calls to this replica need TLS");
        let node = NodeCaller(parts.extensions.get().cloned().ok_or_else(plain)?);
        node.check(served)?;
        if format_in(&parts.headers) < Some(Format::OLDEST) {
            // These nodes show only the status, so the reason must be in this log.
            let text = format!("the nodes run a pyql older than 0.6.0. {UPGRADE_HINT}");
            tracing::warn!("{text}");
            return Err(Failure::error(StatusCode::UPGRADE_REQUIRED, text));
        }
        if let Some(Ok(key)) = parts.headers.get(PAIRING_KEY).map(|key| key.to_str()) {
            let rotations = parts.headers.get(KEY_ROTATIONS);
            let rotations = rotations.and_then(|header| header.to_str().ok()?.parse::<u64>().ok());
            let pairing = &served.access.pairing;
            pairing.pair(&node.0, key, rotations.unwrap_or(0)).await;
        }
        // Replication goes on, however many requests and however much memory applications take.
        watchdog::exempt();
        admit(
            parts,
            QuotaUser {
                key: "nodes".into(),
                is_admin: true,
            },
        )?;
        Ok(node)
    }
}

fn admit(parts: &Parts, user: QuotaUser) -> Result<(), Failure> {
    Admission::admit(&parts.extensions, user).map_err(|error| Failure::request(&error))
}

/// Returns a token for applications that call the agent. It is valid until the next key rotation.
///
/// The token can also join the agent to a data cluster, whose nodes can read all tables. So it only
/// opens the REST API if the operator has listed the tables.
pub(super) async fn local_token(State(served): State<Arc<ServedDatabase>>, _: Local) -> Response {
    let token = if served.all().iter().any(|served| served.lists_tables()) {
        served.access.rest_token()
    } else {
        Some(served.access.pairing.token())
    };
    ok(&json!({"PYQL_LOCAL_SERVICE_TOKEN": token}))
}
