//! The routes with which `pyql doctor` learns about the machines of all nodes. They need no leader.
//!
//! The node that is asked asks the others over the connections between nodes. So the admin's
//! password is not sent to other addresses, and one reachable node is enough.

use std::fmt;

use axum::Router;
use axum::http::StatusCode;
use axum::response::Response;
use axum::routing::get;
use futures::future::{join_all, join4};
use http_body_util::{BodyExt, Limited};
use pyql_base::error::Error;
use pyql_base::runtime::Scaled;
use pyql_catalog::group::Version;
use pyql_catalog::{Agent, Catalog, ClusterState, Node, Replica, ReplicaLocation, ReplicaState};
use pyql_endpoint::message::AgentInfo;
use pyql_manager::monitoring::ClusterScope;
use pyql_manager::proxies::missing_links;
use pyql_types::id::NodeId;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::Http;
use super::error::{Failure, ok};
use super::request::{AdminOrNode, AdminWithoutQuorum};
use super::tolerance::Tolerance;
use super::vitals::{Vitals, vitals};

/// The path of a [`Checkup`], and that of the [`Vitals`] of the node that is asked.
pub const GROUP: &str = "/pyql/checkup";
pub(super) const NODE: &str = "/pyql/checkup/node";

/// The timeout for another node to answer.
const ANSWER_MAX: Scaled = Scaled::from_secs(3);

/// The maximum length of its answer.
const ANSWER_BYTES_MAX: usize = 64 << 10;

/// The state of all nodes and agents, as one node has collected it.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Checkup {
    /// The time of the node that was asked, in microseconds since 1970.
    pub time: i64,
    /// All nodes of the cluster, including the nodes that do not answer.
    pub nodes: Vec<ExaminedNode>,
    /// The agents of the external replicas.
    pub agents: Vec<ExaminedAgent>,
    /// How many nodes the databases can lose.
    pub tolerance: Tolerance,
    /// The data clusters that have fewer voters than their placement asks for, although
    /// there are more nodes.
    pub shortfalls: Vec<Shortfall>,
    /// Whether an admin has stopped the moves that even out the load.
    pub is_balancer_paused: bool,
    /// The databases that have a member on an unreachable node, and still have a quorum.
    #[serde(skip)]
    pub(crate) degraded: Vec<String>,
    /// The databases that have lost their quorum to unreachable nodes.
    #[serde(skip)]
    pub(crate) stopped: Vec<String>,
}

/// A data cluster with fewer voters than its placement asks for.
#[derive(Debug, Serialize, Deserialize)]
pub struct Shortfall {
    /// The name of the data cluster.
    pub cluster: String,
    /// The number of voters that the data cluster has.
    pub voters: usize,
    /// The number of voters that the placement asks for.
    pub wanted: usize,
}

/// What the agent of an external replica has answered in a [`Checkup`].
#[derive(Debug, Serialize, Deserialize)]
pub struct ExaminedAgent {
    /// Where the nodes reach the agent, or under a proxy, its server.
    pub address: String,
    /// The endpoint id of the replica.
    #[serde(skip)]
    pub(crate) endpoint: String,
    /// Set if the agent is a part of `pyql proxy`, and so no process that an operator starts.
    #[serde(skip)]
    pub(crate) proxied: Option<ProxiedDatabase>,
    /// The name by which any admin reaches the database, and the id of the replica.
    #[serde(skip)]
    pub(crate) replica: (String, u64),
    /// Why the agent has not described its database.
    pub failure: Option<String>,
    /// What a mirror lacks for a missing privilege, and the remedy.
    #[serde(skip)]
    pub(crate) lack: Option<(String, String)>,
    /// The agent's machine; `None` without a description, and under a proxy.
    pub machine: Option<AgentInfo>,
    /// See [`ExaminedNode::clock`].
    pub clock: Option<[i64; 2]>,
}

/// A database behind `pyql proxy`.
#[derive(Debug)]
pub(crate) struct ProxiedDatabase {
    /// The database and its server, without the password.
    pub(crate) location: String,
    pub(crate) is_source: bool,
    /// The proxies that cannot connect to the database, although another proxy can.
    pub(crate) unreached_from: Vec<u64>,
}

/// What is known of one node in a [`Checkup`].
#[derive(Debug, Serialize, Deserialize)]
pub struct ExaminedNode {
    /// The number of the node, as `pyql.nodes` shows it.
    pub id: u64,
    /// The host and port of its REST API.
    pub address: String,
    /// Whether the node votes in the system group.
    pub is_voter: bool,
    /// The version with which the node has last registered.
    pub version: Version,
    /// Whether the node has responded in time, even with a refusal.
    pub answers: bool,
    /// The node's report; `None` if it does not answer or refuses the request.
    pub vitals: Option<Vitals>,
    /// The lower and upper bound, in microseconds, on how far the node's clock is ahead of that of
    /// the node that was asked.
    pub clock: Option<[i64; 2]>,
}

/// Writes `node 2 (node3:8080)`, since the id alone does not tell the machine.
impl fmt::Display for ExaminedNode {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "node {} ({})", self.id, self.address)
    }
}

pub(super) fn routes() -> Router {
    Router::new()
        .route(GROUP, get(group))
        .route(NODE, get(node))
}

async fn node(http: Http, _: AdminOrNode) -> Response {
    ok(&json!(vitals(&http).await))
}

async fn group(http: Http, _: AdminWithoutQuorum) -> Result<Response, Failure> {
    refuse_if_removed(&http)?;
    Ok(ok(&json!(collect(&http).await)))
}

/// Fails on a node that was removed, which gets no more updates.
pub(super) fn refuse_if_removed(http: &Http) -> Result<(), Failure> {
    let services = &http.services;
    if services.group.log.node.removed().is_cancelled() {
        let message = format!("node {} was removed from its cluster", services.node());
        return Err(Failure::read(&Error::unavailable(message)));
    }
    Ok(())
}

/// Asks all nodes and agents.
pub(super) async fn collect(http: &Http) -> Checkup {
    let services = &http.services;
    let catalog = services.catalog();
    let nodes = catalog.nodes.values();
    let nodes = join_all(nodes.map(|node| examine(http, node)));
    let states = services
        .node_services
        .gather_states(ClusterScope::Open)
        .await;
    let mut agents = Vec::new();
    for cluster in states.values() {
        for replica in cluster.replicas.values() {
            if let ReplicaLocation::Remote(agent) = &replica.location {
                let name = catalog
                    .cluster(cluster.id)
                    .map(|entry| catalog.unambiguous_name(entry));
                agents.extend(name.map(|name| examine_agent(http, cluster, replica, agent, name)));
            }
        }
    }
    let links = states
        .values()
        .map(|cluster| missing_links(&services.group, cluster));
    let (nodes, mut agents, links, gathered) =
        join4(nodes, join_all(agents), join_all(links), services.gather()).await;
    for (node, endpoint) in links.into_iter().flatten() {
        let endpoint = endpoint.to_string();
        if let Some(agent) = agents.iter_mut().find(|agent| agent.endpoint == endpoint)
            && let Some(server) = &mut agent.proxied
        {
            server.unreached_from.push(node.0);
            if node == services.node() {
                // The fault lies with this proxy, not with the server.
                agent.failure = None;
            }
        }
    }
    let answers = |id: NodeId| nodes.iter().all(|node| node.id != id.0 || node.answers);
    let mut degraded = Vec::new();
    let mut stopped = Vec::new();
    for cluster in catalog.clusters.values() {
        let assignment = &cluster.group.assignment;
        if assignment.members.keys().all(|member| answers(member.node)) {
            continue;
        }
        let names = if assignment.has_majority(answers) {
            &mut degraded
        } else {
            &mut stopped
        };
        names.push(cluster.name.clone());
    }
    Checkup {
        degraded,
        stopped,
        time: services.runtime().unix_micros(),
        nodes,
        agents,
        tolerance: Tolerance::of(&services.group.log.node, &gathered, &states),
        shortfalls: shortfalls(&catalog),
        is_balancer_paused: catalog.is_balancer_paused,
    }
}

fn shortfalls(catalog: &Catalog) -> Vec<Shortfall> {
    let staying = catalog
        .nodes
        .values()
        .filter(|node| !node.is_leaving)
        .count();
    let all = catalog.clusters.values().filter_map(|cluster| {
        let voters = cluster.group.assignment.voters().len();
        let wanted = cluster.placement.voters as usize;
        (1..wanted.min(staying))
            .contains(&voters)
            .then(|| Shortfall {
                cluster: cluster.name.clone(),
                voters,
                wanted,
            })
    });
    all.collect()
}

async fn examine_agent(
    http: &Http,
    cluster: &ClusterState,
    replica: &Replica,
    agent: &Agent,
    name: String,
) -> ExaminedAgent {
    let runtime = http.services.runtime();
    let group = &http.services.group;
    let sent = runtime.unix_micros();

    // A description takes dozens of round trips, so a distant server only has to answer a probe.
    let began = runtime.now();
    let led = match replica.state {
        ReplicaState::InSync | ReplicaState::CatchingUp => {
            group.parts.led.lock().get(&cluster.id).cloned()
        }
        _ => None,
    };
    let probed = led
        .and_then(|led| led.replicas.handle(replica.id))
        .inspect(|handle| handle.distance.request_probe());
    let has_answered = || {
        probed
            .as_ref()
            .is_some_and(|handle| handle.distance.has_answered_since(began))
    };

    let asked = pyql_manager::ask_agent(group, cluster.id, agent.clone(), Some(replica.endpoint));
    let answer = runtime.timeout(ANSWER_MAX.get(), asked).await;
    let lack = match &answer {
        Ok(Ok(found)) if found.withheld.count > 0 => {
            Some((found.withheld.lack(), found.withheld.remedy()))
        }
        _ => None,
    };
    let (machine, failure) = match answer {
        Ok(Ok(found)) if found.is_overwritten => {
            let failure = "its database was overwritten with a copy of another replica";
            (Some(found.machine), Some(failure.to_owned()))
        }
        Ok(Ok(found)) if found.is_read_only => {
            let failure = "its database is read-only, as a standby is until its promotion";
            (Some(found.machine), Some(failure.to_owned()))
        }
        Ok(Ok(found)) => (Some(found.machine), None),
        Ok(Err(fault)) => (None, Some(fault.to_string())),
        Err(_) if has_answered() => (None, None),
        Err(_) => (None, Some("no answer in time".to_owned())),
    };
    let proxied = replica
        .place()
        .filter(|place| place.proxied_server.is_some());
    let proxied = proxied.map(|place| ProxiedDatabase {
        location: place.location.clone(),
        is_source: cluster.schema.is_source(replica.endpoint),
        unreached_from: Vec::new(),
    });
    // The clock, the disk and the version of a proxy's agent are those of its node.
    let machine = if proxied.is_none() { machine } else { None };
    let own = [runtime.unix_micros(), sent];
    ExaminedAgent {
        failure,
        lack,
        proxied,
        replica: (name, replica.id.0),
        endpoint: replica.endpoint.to_string(),
        address: agent.shown_address().to_owned(),
        clock: machine
            .as_ref()
            .map(|machine| own.map(|own| machine.time.saturating_sub(own))),
        machine,
    }
}

async fn examine(http: &Http, node: &Node) -> ExaminedNode {
    let runtime = http.services.runtime();
    let is_own = node.id == http.services.node();
    let sent = runtime.unix_micros();
    let answer = if is_own {
        Some(Some(vitals(http).await))
    } else {
        let asked = runtime.timeout(ANSWER_MAX.get(), ask(http, node.id));
        asked.await.unwrap_or(None)
    };
    let answers = answer.is_some();
    let vitals = answer.flatten();
    let clock = vitals.as_ref().map(|vitals| {
        if is_own {
            [0, 0]
        } else {
            [runtime.unix_micros(), sent].map(|own| vitals.time.saturating_sub(own))
        }
    });
    ExaminedNode {
        id: node.id.0,
        address: node.address.clone(),
        is_voter: http.services.group.log.voters().contains(&node.id),
        version: node.version.clone(),
        answers,
        vitals,
        clock,
    }
}

/// Asks another node for its [`Vitals`]. Returns `None` without an answer, and `Some(None)` for an
/// unexpected one.
async fn ask(http: &Http, node: NodeId) -> Option<Option<Vitals>> {
    let request = hyper::Request::get(NODE)
        .body(pyql_rpc::body(Vec::new()))
        .ok()?;
    let answer = http.services.peers()?.forward(node, request).await.ok()?;
    if answer.status() != StatusCode::OK {
        return Some(None);
    }
    let body = Limited::new(answer.into_body(), ANSWER_BYTES_MAX);
    Some(serde_json::from_slice(&body.collect().await.ok()?.to_bytes()).ok())
}
