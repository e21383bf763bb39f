//! The agents that run in this process, as in `pyql proxy`. Calls to them are not encoded, and run
//! in the task of the caller.

use std::collections::HashMap;
use std::sync::{Arc, LazyLock};

use futures::future::BoxFuture;
use parking_lot::RwLock;
use pyql_endpoint::LocalEndpoint;
use pyql_endpoint::message::{CallResult, EndpointCall};
use pyql_types::id::ClusterId;

/// The agents by their tokens, so that a caller needs the same secret as over the network.
static AGENTS: LazyLock<RwLock<HashMap<String, Arc<dyn InProcessAgent>>>> =
    LazyLock::new(RwLock::default);

/// An agent that the node of the same process calls directly.
pub trait InProcessAgent: Send + Sync {
    /// Answers a call. A call that changes something is carried out even if the future is dropped.
    fn call(&self, call: EndpointCall) -> BoxFuture<'_, CallResult>;

    /// The replica, if the agent serves this database and has opened it for this data cluster.
    fn replica(
        &self,
        cluster: ClusterId,
        database: uuid::Uuid,
    ) -> BoxFuture<'_, Option<Arc<dyn LocalEndpoint>>>;
}

/// Sends the calls for the agent with this token directly to `agent`, until the process ends.
pub fn register_in_process(token: String, agent: Arc<dyn InProcessAgent>) {
    AGENTS.write().insert(token, agent);
}

pub(super) fn find(token: &str) -> Option<Arc<dyn InProcessAgent>> {
    AGENTS.read().get(token).cloned()
}
