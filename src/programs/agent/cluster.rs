//! The database as a replica of a data cluster: joins it, and passes the calls of
//! the leader on.

use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::body::{Body, to_bytes};
use axum::extract::{Request, State};
use axum::http::StatusCode;
use axum::http::header::{CONNECTION, UPGRADE};
use axum::response::{IntoResponse, Response};
use axum::routing::post;
use futures::future::BoxFuture;
use hyper_util::rt::TokioIo;
use pyql_base::error::{Result, SqlState};
use pyql_base::runtime::Runtime;
use pyql_base::tls::client::Roots;
use pyql_catalog::consent::Consent;
use pyql_catalog::group::Format;
use pyql_endpoint::channel::{Channel, PROTOCOL};
use pyql_endpoint::message::{CallResult, EndpointCall, FORMAT_HEADER, PATH};
use pyql_endpoint::{LocalEndpoint, rows_of_another};
use pyql_http::error::Failure;
use pyql_remote_endpoint::InProcessAgent;
use pyql_rpc::joining;
use pyql_rpc::joining::JoinCredentials;
use pyql_types::id::ClusterId;
use serde_json::json;
use tokio::time::timeout;

use super::local::NodeCaller;
use super::replica::AgentReplica;
use super::served::ServedDatabase;

/// The maximum size of a call: a delivery with its entries.
const CALL_BYTES_MAX: usize = 64 << 20;

/// The timeout for a node to answer. If tables are imported, their rows
/// are copied before.
const ANSWER_MAX: Duration = Duration::from_secs(6 * 3600);

/// The timeout for reaching a node.
const JOIN_MAX: Duration = Duration::from_secs(3600);

/// The time after which an unused channel is closed.
const CHANNEL_IDLE_MAX: Duration = Duration::from_secs(60);

/// The data cluster to join.
pub struct JoinConfig {
    /// The REST address of a node.
    pub service: String,
    /// The certificates by which the node is verified.
    pub roots: Option<Roots>,
    /// The name of the data cluster, possibly as `owner/name`.
    pub cluster: String,
    /// Authenticates the agent to the node.
    pub login: JoinCredentials,
    /// The host and port at which nodes reach this agent.
    pub address: String,
    /// The existing tables that become tables of the data cluster.
    pub tables: TablesToImport,
    /// Whether tables with the names of the data cluster's are moved out of the
    /// way.
    pub replace: bool,
    /// Whether the database stays the writer after its import.
    pub follow: bool,
    /// What the owner accepts for the cutover.
    pub consent: Consent,
    /// Whether nodes keep replicas of the data cluster. `None` changes nothing.
    pub embedded: Option<bool>,
    /// The codes with which the owner lets released databases join again.
    pub rejoin: Vec<String>,
}

/// The tables to import from the database into the data cluster.
#[derive(Clone, Debug, PartialEq)]
pub enum TablesToImport {
    /// Imports nothing: the database becomes a mirror.
    None,
    /// Imports every table of the database.
    All,
    /// Imports the tables with these names.
    Some(Vec<String>),
}

pub(super) fn routes() -> Router<Arc<ServedDatabase>> {
    Router::new().route(PATH, post(call).get(open_channel))
}

/// Turns the connection into a channel for short calls.
async fn open_channel(
    State(served): State<Arc<ServedDatabase>>,
    node: NodeCaller,
    request: Request,
) -> Response {
    let headers = [(CONNECTION, "upgrade"), (UPGRADE, PROTOCOL)];
    if request
        .headers()
        .get(UPGRADE)
        .is_none_or(|protocol| protocol != PROTOCOL)
    {
        return (StatusCode::UPGRADE_REQUIRED, headers).into_response();
    }
    let Ok(permit) = served.channels.clone().try_acquire_owned() else {
        return StatusCode::TOO_MANY_REQUESTS.into_response();
    };
    let serving = served.clone();
    let stop = served.tasks.token().clone();
    served.tasks.spawn("channel", async move {
        stop.run_until_cancelled(serve_channel(&serving, node, request))
            .await;
        drop(permit);
    });
    (StatusCode::SWITCHING_PROTOCOLS, headers).into_response()
}

/// Answers calls until the connection ends or is idle.
async fn serve_channel(served: &ServedDatabase, node: NodeCaller, request: Request) -> Option<!> {
    let mut channel = Channel::new(TokioIo::new(hyper::upgrade::on(request).await.ok()?));
    loop {
        let exchanged = timeout(CHANNEL_IDLE_MAX, async {
            let call = channel.receive().await?;
            node.check(served).ok()?;
            channel.send(&receive(served, &call).await?).await.ok()
        });
        exchanged.await.ok()??;
    }
}

/// Passes a call of the leader to the replica.
async fn call(
    State(served): State<Arc<ServedDatabase>>,
    node: NodeCaller,
    request: Request,
) -> Result<Response, Failure> {
    let wrong = |text: &str| Failure::error(StatusCode::BAD_REQUEST, text);
    let read = to_bytes(request.into_body(), CALL_BYTES_MAX).await;
    let bytes = read.map_err(|_| wrong("the call broke off or is too long"))?;
    node.check(&served)?;
    let answer = receive(&served, &bytes).await;
    let answer = answer.ok_or_else(|| wrong("this is not a call"))?;
    Ok(([(FORMAT_HEADER, Format::own().0)], Body::from(answer)).into_response())
}

/// Passes a call to the database that it names, and otherwise to the first.
async fn receive(first: &ServedDatabase, bytes: &[u8]) -> Option<Vec<u8>> {
    let call = AgentReplica::decode(bytes)?;
    let other = call.database.filter(|uuid| *uuid != first.identity.uuid);
    let other = other.and_then(|uuid| {
        first
            .all()
            .into_iter()
            .find(|served| served.identity.uuid == uuid)
    });
    let served = other.as_deref().unwrap_or(first);
    let answer = served.replica.receive_decoded(call, bytes.len()).await;
    served.unpair_if_released().await;
    answer
}

impl InProcessAgent for ServedDatabase {
    fn replica(
        &self,
        cluster: ClusterId,
        database: uuid::Uuid,
    ) -> BoxFuture<'_, Option<Arc<dyn LocalEndpoint>>> {
        Box::pin(async move {
            let open = self.serving()?.opened_for(cluster).await?;
            (database == self.identity.uuid).then_some(open.replica)
        })
    }

    fn call(&self, call: EndpointCall) -> BoxFuture<'_, CallResult> {
        Box::pin(async move {
            if let Some(terms) = &self.terms {
                return terms.replica_for(&call)?.receive_directly(call).await;
            }
            let answer = self.replica.receive_directly(call).await;
            self.unpair_if_released().await;
            answer
        })
    }

    fn reaches(&self, database: uuid::Uuid) -> BoxFuture<'_, bool> {
        Box::pin(async move { database == self.identity.uuid && self.replica.can_connect().await })
    }
}

/// Joins a data cluster, or tells it the address of this agent. Waits until a
/// node answers. Returns its notes, or `None` if only the address could not be told.
pub(super) async fn join(
    served: &ServedDatabase,
    joining: &JoinConfig,
    runtime: &Runtime,
) -> Result<Option<Vec<String>>> {
    served.replica.expect_leader();
    let body = join_body(served, joining);
    let request = joining::Request {
        url: &joining.service,
        roots: joining.roots.as_ref(),
        cluster: &joining.cluster,
        login: &joining.login,
        body: &body,
        answer_max: ANSWER_MAX,
        attempts_max: JOIN_MAX,
    };
    let mut asked = match served.access.pairing.check_login(&joining.login) {
        Ok(()) => joining::ask(&request, runtime).await,
        Err(error) => Err(error),
    };
    if asked
        .as_ref()
        .is_err_and(|error| error.state() == SqlState::PAIRED_ELSEWHERE)
    {
        // Whoever starts the agent decides to which nodes it belongs.
        for database in served.all() {
            if !joining.replace && database.replica.has_joined().await {
                return Err(rows_of_another());
            }
        }
        served.access.pairing.end().await;
        asked = joining::ask(&request, runtime).await;
    }
    served
        .replica
        .end_join(&joining.cluster, asked.is_ok())
        .await;
    if asked
        .as_ref()
        .is_err_and(|error| !error.kind().is_retryable())
        && let Err(error) = served.replica.undo_identity().await
    {
        tracing::warn!(%error, "the endpoint id stays in the database");
    }
    match asked {
        // The token may have expired since. The nodes still call the address they know.
        Err(error)
            if error.state() == SqlState::INVALID_PASSWORD && served.replica.has_joined().await =>
        {
            tracing::warn!(%error, "the replica is served, but a new address, or a return after its removal, needs a new token");
            Ok(None)
        }
        asked => Ok(Some(notes(&asked?))),
    }
}

/// The body of a request to join.
fn join_body(served: &ServedDatabase, joining: &JoinConfig) -> serde_json::Value {
    let tables = match &joining.tables {
        TablesToImport::None => json!([]),
        TablesToImport::Some(names) => json!(names),
        TablesToImport::All => json!("ALL"),
    };
    json!({
        "name": joining.address.replace(['.', ':'], "-"),
        "path": joining.address,
        "token": served.access.pairing.token(),
        "database": {"name": served.name, "uuid": served.identity.uuid.to_string()},
        "tables": tables,
        "replace": joining.replace,
        "embedded": joining.embedded,
        "follow": joining.follow,
        "rejoin": joining.rejoin,
        "accept": joining.consent.names(),
    })
}

/// The notes in a node's answer.
fn notes(answer: &[u8]) -> Vec<String> {
    let answer: serde_json::Value = serde_json::from_slice(answer).unwrap_or_default();
    let notes = answer["notes"].as_array().into_iter().flatten();
    notes
        .filter_map(|note| Some(note.as_str()?.to_owned()))
        .collect()
}
