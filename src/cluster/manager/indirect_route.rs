//! Indirect routes to external replicas: the leader chooses a node, which forwards its calls to the
//! agent.

use std::sync::Arc;
use std::time::Duration;

use dashmap::DashMap;
use futures::future::join_all;
use pyql_base::limits::NodeLimits;
use pyql_catalog::{Agent, ClusterState, ReplicaLocation};
use pyql_endpoint::{AgentEndpoint, Fault, message};
use pyql_remote_endpoint::{ForwardingBudget, ForwardingCharge, IndirectCall, Remote};
use pyql_replication::replica::Replicas;
use pyql_rpc::CallRefusal;
use pyql_types::id::{ClusterId, ReplicaId};

use super::endpoints::to_agent;
use super::group::{GroupHandle, NodeParts};
use super::ticker::Ticker;

/// The interval at which the routes are checked.
const CHOOSE_EVERY: Duration = Duration::from_millis(500);

/// Lets each endpoint of an external replica choose the node through which it calls. Never returns.
pub(super) async fn choose_routes(group: Arc<GroupHandle>, replicas: Arc<Replicas>) {
    let mut ticker = Ticker::new(&group, Some(replicas.clone()), CHOOSE_EVERY);
    let has_joined = |cluster: &Arc<ClusterState>| {
        cluster
            .replicas
            .values()
            .any(|replica| replica.location.is_remote())
    };
    loop {
        if group.log.with_cluster(has_joined) != Some(true) {
            ticker.next().await;
            continue;
        }
        ticker.soon().await;
        // Only members know the agents.
        let mut nodes: Vec<_> = group
            .log
            .members()
            .keys()
            .map(|member| member.node)
            .collect();
        nodes.retain(|node| *node != group.node && !group.log.node.neighbours.is_quiet(*node));
        let members = replicas.handles();
        join_all(
            members
                .iter()
                .map(|member| member.endpoint.choose_route(&nodes)),
        )
        .await;
    }
}

/// The connections on which this node calls agents for the leader.
pub struct IndirectRoutes {
    agents: DashMap<(ClusterId, ReplicaId), Arc<Remote>>,
    budget: ForwardingBudget,
}

/// An encoded answer for the leader. It counts towards its owner's budget until it is dropped.
pub struct ForwardedAnswer {
    bytes: Vec<u8>,
    _charge: ForwardingCharge,
}

impl AsRef<[u8]> for ForwardedAnswer {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl IndirectRoutes {
    /// Creates the routes of a node with these limits.
    pub fn new(limits: &NodeLimits) -> IndirectRoutes {
        IndirectRoutes {
            agents: DashMap::new(),
            budget: ForwardingBudget::new(limits),
        }
    }

    /// Forwards a call of the leader to an agent. If there is no answer, the refusal has the
    /// encoded [`Fault`].
    pub async fn pass_on(
        &self,
        parts: &Arc<NodeParts>,
        bytes: Vec<u8>,
    ) -> Result<ForwardedAnswer, CallRefusal> {
        let call = message::decode(&bytes).map_err(|_| CallRefusal::Invalid)?;
        // The budget counts the call only once.
        drop(bytes);
        self.forward(parts, call).await.map_err(|fault| {
            message::encode(&fault).map_or(CallRefusal::Invalid, CallRefusal::Failed)
        })
    }

    async fn forward(
        &self,
        parts: &Arc<NodeParts>,
        call: IndirectCall,
    ) -> Result<ForwardedAnswer, Fault> {
        let id = call.replica;
        let unknown = || {
            let reason = "the node that forwards its calls does not know the replica";
            Fault::Unreachable(reason.to_owned())
        };
        let agent = agent_of(parts, id).ok_or_else(unknown)?;
        let log = parts.logs.get(id.0).ok_or_else(unknown)?;

        let account = log
            .node
            .with_catalog(|catalog| Some(catalog.account_of(catalog.cluster(id.0)?.owner)));
        let charge = self.budget.charge(account.ok_or_else(unknown)?, &call.call);
        let mut charge = charge.map_err(|refusal| {
            Fault::Unreachable(format!("{}: {refusal}", agent.shown_address()))
        })?;

        self.agents.retain(|id, _| agent_of(parts, *id).is_some());
        let open =
            || to_agent(&GroupHandle::follow(parts, &log), agent.clone(), None, id).map(Arc::new);
        let remote = (self.agents.entry(id).or_try_insert_with(open))
            .map_err(|error| Fault::Unreachable(error.to_string()))?
            .clone();
        remote.moved_to(&agent);
        Ok(ForwardedAnswer {
            bytes: remote.pass_on(call, &mut charge).await?,
            _charge: charge,
        })
    }
}

/// The agent of an external replica, as far as this node's log knows it.
fn agent_of(parts: &NodeParts, (cluster, replica): (ClusterId, ReplicaId)) -> Option<Agent> {
    let cluster = parts.logs.get(cluster)?.cluster()?;
    match &cluster.replicas.get(&replica)?.location {
        ReplicaLocation::Remote(agent) => Some(agent.clone()),
        ReplicaLocation::Embedded(_) => None,
    }
}
