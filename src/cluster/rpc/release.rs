//! Keeps processes of 0.5.0 away, which would misread what this version logs.
//!
//! The catalog only says with which version a node has last run. After a stop of the whole cluster
//! it is out of date for all nodes, so each node is asked.

use std::collections::BTreeSet;
use std::io;
use std::sync::atomic::{AtomicBool, Ordering};

use hyper::{Request, StatusCode};
use parking_lot::Mutex;
use pyql_base::runtime::{Runtime, Scaled};
use pyql_catalog::group::UPGRADE_HINT;
use pyql_types::id::NodeId;

use super::Peers;
use super::client::{body, client, forward};
use super::connect::Connector;

/// A path that exists since 0.6.0. No call between nodes returns the version, but a PUT to this path
/// is answered at once, without a leader or a login, and changes nothing.
const PATH_SINCE_0_6: &str = "/auth/api-keys";

/// The timeout for that answer.
const ANSWER_MAX: Scaled = Scaled::from_secs(2);

/// The state of the check of other nodes' releases.
#[derive(Default)]
pub(super) struct ReleaseCheck {
    is_needed: AtomicBool,
    /// The nodes whose refusal has been logged.
    reported: Mutex<BTreeSet<NodeId>>,
}

impl Connector {
    async fn is_too_old(&self, node: NodeId) -> io::Result<bool> {
        let request = Request::put(PATH_SINCE_0_6).body(body(Vec::new()));
        let request = request.map_err(io::Error::other)?;
        let client = client(self.clone());
        let asked = Runtime::current().timeout(ANSWER_MAX.get(), forward(&client, node, request));
        let answer = asked.await.map_err(|_| io::ErrorKind::TimedOut)??;
        Ok(answer.status() == StatusCode::NOT_FOUND)
    }

    /// See [`Peers::check_release`].
    pub(super) async fn check_release(&self, node: NodeId) -> io::Result<()> {
        let ReleaseCheck {
            is_needed,
            reported,
        } = &*self.release_check;
        if !is_needed.load(Ordering::Relaxed) || !Box::pin(self.is_too_old(node)).await? {
            return Ok(());
        }
        let message = format!("node {node} runs a pyql older than 0.6.0");
        if reported.lock().insert(node) {
            tracing::error!("{message}, and is refused. {UPGRADE_HINT}");
        }
        Err(io::Error::other(message))
    }
}

impl Peers {
    /// Sets whether nodes are asked for their release before they exchange calls with this one.
    pub fn set_release_check(&self, is_needed: bool) {
        let check = &self.connector.release_check;
        check.is_needed.store(is_needed, Ordering::Relaxed);
    }

    /// While [the check is needed](Peers::set_release_check), fails if a node is too old or does not
    /// answer.
    pub async fn check_release(&self, node: NodeId) -> io::Result<()> {
        self.connector.check_release(node).await
    }

    /// Whether a node runs a release before 0.6.0. Fails if it does not answer.
    pub async fn is_too_old(&self, node: NodeId) -> io::Result<bool> {
        self.connector.is_too_old(node).await
    }
}
