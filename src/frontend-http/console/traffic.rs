//! The counters for the charts. Each node counts the reads that it answers itself, and a page
//! may ask only its own node, so that node asks the others.

use axum::response::Response;
use futures::future::join_all;
use http_body_util::BodyExt;
use pyql_base::runtime::Scaled;
use pyql_peer as peer;
use pyql_types::id::NodeId;
use serde_json::{Map, Value as Json, json};

use crate::error::ok;
use crate::request::KnownUser;
use crate::{Http, metrics};

/// The time limit for a node to tell its metrics.
const ANSWER_MAX: Scaled = Scaled::from_secs(1);

/// The beginnings of the lines of `/metrics` that are returned.
const WANTED: [&str; 4] = [
    "pyql_statement_seconds",
    "pyql_write_stage_seconds",
    "pyql_sql_errors_total",
    "pyql_http_errors_total",
];

/// Returns the lines of [`WANTED`] for each node, by node id. Nodes that do not answer are left
/// out.
pub(super) async fn of_all_nodes(http: Http, _: KnownUser) -> Response {
    let nodes: Vec<NodeId> = http.dispatch.catalog().nodes.keys().copied().collect();
    let answers = join_all(nodes.into_iter().map(|node| lines_of(&http, node))).await;
    let all: Map<String, Json> = answers.into_iter().flatten().collect();
    ok(&Json::Object(all))
}

async fn lines_of(http: &Http, node: NodeId) -> Option<(String, Json)> {
    let asking = http
        .dispatch
        .runtime()
        .timeout(ANSWER_MAX.get(), metrics_of(http, node));
    let text = asking.await.ok()??;
    let is_wanted = |line: &&str| WANTED.iter().any(|it| line.starts_with(it));
    let lines: Vec<&str> = text.lines().filter(is_wanted).collect();
    Some((node.to_string(), json!(lines)))
}

async fn metrics_of(http: &Http, node: NodeId) -> Option<String> {
    if node == http.dispatch.node() {
        return Some(metrics::render(http.clone()).await);
    }
    let request = hyper::Request::get("/metrics")
        .body(peer::body(Vec::new()))
        .ok()?;
    let answer = http.dispatch.peers()?.forward(node, request).await.ok()?;
    String::from_utf8(answer.collect().await.ok()?.to_bytes().into()).ok()
}
