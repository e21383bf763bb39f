//! The counters for the charts. Each node counts the reads that it answers itself, and a page
//! may ask only its own node, so that node asks the others.

use axum::extract::Path;
use axum::response::Response;
use futures::future::join_all;
use http_body_util::BodyExt;
use pyql_base::runtime::Scaled;
use pyql_types::id::NodeId;
use serde_json::{Map, Value as Json, json};

use crate::database_load::LoadSample;
use crate::error::ok;
use crate::request::{AdminOrNode, KnownUser};
use crate::{Http, metrics};

/// The timeout for a node to tell its metrics.
const ANSWER_MAX: Scaled = Scaled::from_secs(1);

/// The path at which a node tells another the history of its counters.
pub(super) const HISTORY: &str = "/console/node/own-history";

/// Returns the current lines for each node, by node id. Nodes that do not answer are left out.
pub(super) async fn of_all_nodes(http: Http, _: KnownUser) -> Response {
    let own = json!(metrics::traffic(http.services.metrics()));
    gather(&http, own, "/metrics", |text| {
        Some(json!(metrics::traffic_lines(text)))
    })
    .await
}

/// Returns the earlier samples of each node in the same way.
pub(super) async fn history_of_all_nodes(http: Http, _: KnownUser) -> Response {
    let own = http.node.history.to_json();
    gather(&http, own, HISTORY, |text| serde_json::from_str(text).ok()).await
}

pub(super) async fn own_history(http: Http, _: AdminOrNode) -> Response {
    ok(&http.node.history.to_json())
}

/// Returns the samples of each node after a Unix time, with the databases that the user may see.
pub(super) async fn load_of_all_nodes(
    http: Http,
    KnownUser(user): KnownUser,
    Path(after): Path<i64>,
) -> Response {
    let catalog = http.services.catalog();
    let visible = |mut samples: Vec<LoadSample>| {
        for (_, loads) in &mut samples {
            loads.retain(|(id, _)| {
                catalog
                    .cluster(*id)
                    .is_some_and(|cluster| cluster.is_visible_to(&user))
            });
        }
        json!(samples)
    };
    let own = visible(http.node.database_load.after(after));
    let path = format!("/console/node/own-load/{after}");
    gather(&http, own, &path, |text| {
        serde_json::from_str(text).ok().map(visible)
    })
    .await
}

pub(super) async fn own_load(http: Http, _: AdminOrNode, Path(after): Path<i64>) -> Response {
    ok(&json!(http.node.database_load.after(after)))
}

async fn gather(
    http: &Http,
    own: Json,
    path: &str,
    read: impl Fn(&str) -> Option<Json> + Copy,
) -> Response {
    let catalog = http.services.catalog();
    let this = http.services.node();
    let answer_of = |node: NodeId| async move {
        let asking = http
            .services
            .runtime()
            .timeout(ANSWER_MAX.get(), ask(http, node, path));
        Some((node.to_string(), read(&asking.await.ok()??)?))
    };
    let others: Vec<_> = catalog
        .nodes
        .keys()
        .copied()
        .filter(|node| *node != this)
        .collect();
    let answers = join_all(others.into_iter().map(answer_of)).await;
    let mut all: Map<String, Json> = answers.into_iter().flatten().collect();
    all.insert(this.to_string(), own);
    ok(&Json::Object(all))
}

async fn ask(http: &Http, node: NodeId, path: &str) -> Option<String> {
    let request = hyper::Request::get(path)
        .body(pyql_rpc::body(Vec::new()))
        .ok()?;
    let answer = http.services.peers()?.forward(node, request).await.ok()?;
    let answer = answer.status().is_success().then_some(answer)?;
    String::from_utf8(answer.collect().await.ok()?.to_bytes().into()).ok()
}
