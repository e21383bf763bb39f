//! Reaches an agent through another node while the leader cannot reach it itself.
//!
//! That node finds the agent in its own catalog, so only external replicas are reached this way.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use futures::future::join_all;
use pyql_base::runtime::{Runtime, Scaled};
use pyql_catalog::group::Format;
use pyql_endpoint::{Fault, message};
use pyql_macros::Msgpack;
use pyql_rpc::{CallRefusal, Peers, Service};
use pyql_types::id::{ClusterId, NodeId, ReplicaId};
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

use super::agent::AgentTransport;

/// The timeout for the agent to answer while routes are tried.
const PROBE_MAX: Scaled = Scaled::from_secs(1);

/// A call for the agent of a replica.
#[derive(Serialize, Deserialize, Msgpack)]
pub struct IndirectCall {
    /// The replica whose agent the forwarding node looks up in its own catalog.
    pub replica: (ClusterId, ReplicaId),
    /// An encoded [`message::EndpointCall`], which is forwarded unchanged.
    #[serde(with = "serde_bytes")]
    pub call: Vec<u8>,
    /// Asks for the agent's format together with its answer. A leader of 0.6.0 does not ask until all
    /// nodes have published their format.
    pub wants_format: bool,
}

/// The answer of an agent, with the format that the forwarding node has read in its header.
#[derive(Serialize, Deserialize, Msgpack)]
pub(crate) struct IndirectAnswer {
    pub(crate) format: Format,
    #[serde(with = "serde_bytes")]
    pub(crate) answer: Vec<u8>,
}

/// The route to an agent.
pub struct AgentRoute {
    peers: Option<Arc<Peers>>,
    replica: (ClusterId, ReplicaId),
    /// `None` for the direct route.
    through: watch::Sender<Option<NodeId>>,
    /// Whether the agent has answered since the route was last checked.
    has_answered: AtomicBool,
}

impl AgentRoute {
    /// Starts with the direct route. Without `peers` there is no other route.
    pub fn new(peers: Option<Arc<Peers>>, replica: (ClusterId, ReplicaId)) -> AgentRoute {
        AgentRoute {
            peers,
            replica,
            through: watch::Sender::new(None),
            has_answered: AtomicBool::new(false),
        }
    }

    pub(super) fn is_indirect(&self) -> bool {
        self.through.borrow().is_some()
    }

    /// Sends a call over the present route, and gives it up if an indirect route replaces that.
    pub(super) async fn call(
        &self,
        transport: &AgentTransport,
        call: Vec<u8>,
    ) -> Result<Vec<u8>, Fault> {
        let mut through = self.through.subscribe();
        let route = *through.borrow();
        tokio::select! {
            biased;
            answer = self.send(transport, route, call) => answer.inspect(|_| self.has_answered.store(true, Ordering::Relaxed)),
            _ = through.wait_for(|now| now.is_some() && *now != route) => Err(Fault::Unreachable(format!("{} is silent", transport.address()))),
        }
    }

    /// Chooses the route by sending `probe`: the direct one if it works, else the present one,
    /// else one through any of `nodes`.
    pub(crate) async fn choose(
        &self,
        transport: &AgentTransport,
        nodes: &[NodeId],
        probe: Vec<u8>,
    ) {
        #[cfg(debug_assertions)]
        if pyql_base::runtime::scheduler::carrier().is_some() {
            return;
        }
        if transport.follows_leader() {
            return;
        }
        if transport.in_process().is_some() {
            // It needs no route. But it also listens for other nodes, so it must be paired.
            if transport.lacks_keys() {
                let paired = Runtime::current().timeout(PROBE_MAX.get(), transport.post(probe));
                let _ = paired.await;
            }
            return;
        }
        let present = *self.through.borrow();
        if present.is_none()
            && (nodes.is_empty() || self.has_answered.swap(false, Ordering::Relaxed))
        {
            return;
        }
        let routes = [None].into_iter().chain(nodes.iter().copied().map(Some));
        let tried = routes.map(|route| {
            let answer = Runtime::current()
                .timeout(PROBE_MAX.get(), self.send(transport, route, probe.clone()));
            async move { matches!(answer.await, Ok(Ok(_))).then_some(route) }
        });
        let working = join_all(tried).await.into_iter().flatten();
        let chosen = working
            .min_by_key(|route| (route.is_some(), *route != present))
            .unwrap_or(present.filter(|node| nodes.contains(node)));
        if self.through.send_replace(chosen) != chosen {
            match chosen {
                Some(node) => {
                    tracing::warn!(agent = transport.address(), %node, "a database is reached only through another node")
                }
                None => tracing::warn!(
                    agent = transport.address(),
                    "a database is called directly again"
                ),
            }
        }
    }

    async fn send(
        &self,
        transport: &AgentTransport,
        route: Option<NodeId>,
        call: Vec<u8>,
    ) -> Result<Vec<u8>, Fault> {
        let Some((peers, node)) = self.peers.as_ref().zip(route) else {
            return transport.post(call).await;
        };
        let bytes = message::encode(&IndirectCall {
            replica: self.replica,
            call,
            wants_format: true,
        })?;
        let unreachable = |reason| Fault::Unreachable(format!("{}: {reason}", transport.address()));
        let answer = peers.call(node, Service::Indirect, bytes).await;
        let answer = answer.map_err(|error| {
            forwarded_fault(&error).unwrap_or_else(|| unreachable(error.to_string()))
        })?;
        let IndirectAnswer { format, answer } =
            message::decode(&answer).map_err(|fault| unreachable(fault.to_string()))?;
        transport.accept_format(Some(format))?;
        Ok(answer)
    }
}

/// The fault with which a call has failed on the node that was to forward it.
fn forwarded_fault(error: &std::io::Error) -> Option<Fault> {
    match CallRefusal::of(error)? {
        CallRefusal::Failed(cause) => message::decode(cause).ok(),
        CallRefusal::Invalid | CallRefusal::Removed => None,
    }
}
