//! The connection to the process that serves a replica.

mod agent;
mod bounds;
mod forwarding;
mod in_process;
mod resolver;
mod route;

use std::sync::Arc;

use pyql_catalog::group::Format;
use pyql_endpoint::message::{CallResult, EndpointAnswer, EndpointCall, EndpointRequest};
use pyql_endpoint::{Fault, LocalEndpoint, message};
use pyql_rpc::{Peers, Service};
use pyql_types::id::NodeId;
use uuid::Uuid;

pub use agent::{AgentTransport, CONNECT_MAX, is_address};
pub(crate) use bounds::{shortened, with_short_fault};
pub use forwarding::{ForwardingBudget, ForwardingCharge, ForwardingRefusal};
pub use in_process::{
    InProcessAgent, InProcessKey, reaches_in_process, register_in_process, unregister_in_process,
};
pub(crate) use route::IndirectAnswer;
pub use route::{AgentRoute, IndirectCall};

/// The connection to the process that serves a replica.
pub enum Transport {
    /// A node of the cluster. It has the log.
    Node {
        /// This node's connections to the other nodes.
        peers: Arc<Peers>,
        /// The node that hosts the replica.
        node: NodeId,
    },
    /// The agent beside a database. It has no log.
    Agent(AgentTransport, AgentRoute),
    /// This process itself, when an agent fetches rows from its own replica.
    Own(Arc<dyn LocalEndpoint>),
}

impl Transport {
    /// Whether the process reads the entries of the log itself.
    pub(super) fn has_log(&self) -> bool {
        matches!(self, Transport::Node { .. })
    }

    /// The uuid of the database that the agent must serve.
    pub(super) fn database(&self) -> Option<Uuid> {
        match self {
            Transport::Node { .. } | Transport::Own(_) => None,
            Transport::Agent(transport, _) => transport.database,
        }
    }

    /// A format that the process is certain to know.
    pub(super) fn format(&self) -> Format {
        // Simulated answers have no header that would tell it.
        #[cfg(debug_assertions)]
        if pyql_base::runtime::scheduler::carrier().is_some() {
            return Format::own();
        }
        match self {
            Transport::Node { .. } => Format::OLDEST,
            Transport::Agent(transport, _) => transport.format(),
            Transport::Own(_) => Format::own(),
        }
    }

    /// The agent, if it runs in this process.
    pub(super) fn in_process(&self) -> Option<Arc<dyn InProcessAgent>> {
        match self {
            Transport::Agent(transport, _) => transport.in_process(),
            Transport::Node { .. } | Transport::Own(_) => None,
        }
    }

    /// Sends a call and returns the answer.
    pub(super) async fn call(&self, bytes: Vec<u8>) -> Result<Vec<u8>, Fault> {
        #[cfg(debug_assertions)]
        if let Some(answer) = pyql_base::runtime::scheduler::carrier()
            .map(|carrier| carrier(&self.location(), bytes.clone()))
        {
            return answer
                .await
                .map_err(|error| Fault::Unreachable(error.to_string()));
        }
        match self {
            Transport::Node { peers, node } => {
                let answer = peers.call(*node, Service::Replica, bytes).await;
                answer.map_err(|error| Fault::Unreachable(error.to_string()))
            }
            Transport::Agent(transport, route) => route.call(transport, bytes).await,
            Transport::Own(replica) => {
                let outcome: CallResult = match message::decode::<EndpointCall>(&bytes)?.request {
                    // No call is lost within a process.
                    EndpointRequest::Progress(_) => Ok(EndpointAnswer::Progress(0, 0)),
                    request => replica.serve_rows(request).await,
                };
                message::encode(&outcome)
            }
        }
    }

    /// Like [`Transport::call`], for a leader that cannot reach the agent itself.
    pub(super) async fn forward(
        &self,
        bytes: Vec<u8>,
        charge: &mut ForwardingCharge,
    ) -> Result<Vec<u8>, Fault> {
        let Transport::Agent(transport, _) = self else {
            return Err(Fault::Failed("the replica has no agent".to_owned()));
        };
        transport.post_charged(bytes, Some(charge)).await
    }

    /// Like [`Transport::call`], for a delivery of entries.
    pub(super) async fn call_for_commit(&self, bytes: Vec<u8>) -> Result<Vec<u8>, Fault> {
        #[cfg(debug_assertions)]
        if pyql_base::runtime::scheduler::carrier().is_some() {
            return Box::pin(self.call(bytes)).await;
        }
        let Transport::Node { peers, node } = self else {
            return Box::pin(self.call(bytes)).await;
        };
        let answer = peers.call_for_commit(*node, Service::Replica, bytes).await;
        answer.map_err(|error| Fault::Unreachable(error.to_string()))
    }

    /// Like [`Transport::call`], but faster for a short call that changes nothing.
    pub(super) async fn exchange(&self, bytes: Vec<u8>) -> Result<Vec<u8>, Fault> {
        #[cfg(debug_assertions)]
        if pyql_base::runtime::scheduler::carrier().is_some() {
            return Box::pin(self.call(bytes)).await;
        }
        match self {
            Transport::Agent(transport, route) if !route.is_indirect() => {
                transport.exchange(bytes).await
            }
            _ => Box::pin(self.call(bytes)).await,
        }
    }

    /// Decodes an answer. An agent's answer is not trusted.
    pub(super) fn decode(&self, answer: &[u8]) -> CallResult {
        match self {
            Transport::Agent(transport, _) => transport.decode(answer),
            Transport::Node { .. } | Transport::Own(_) => message::decode::<CallResult>(answer)?,
        }
    }

    /// Describes the process, for messages to operators.
    pub(super) fn location(&self) -> String {
        match self {
            Transport::Node { node, .. } => format!("node {node}"),
            Transport::Agent(transport, _) => transport.address(),
            Transport::Own(_) => "the database".to_owned(),
        }
    }
}
