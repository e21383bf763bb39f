//! Opens the endpoint of a replica: in this process, on another node, or behind an agent.

use std::sync::Arc;

use pyql_base::error::{Error, Result, SqlState};
use pyql_catalog::budget::Limit;
use pyql_catalog::{Agent, Catalog, ClusterState, EngineKind, Replica, ReplicaLocation};
use pyql_endpoint::message::DatabaseDescription;
use pyql_endpoint::{Endpoint, Fault, Fenced};
use pyql_remote_endpoint::{
    AgentRoute, AgentTransport, Expectation, ExpectedCopy, Remote, Transport,
};
use pyql_types::id::{ClusterId, ReplicaId};

use super::group::GroupHandle;

/// The id in calls to an agent whose database is no replica yet. No replica ever gets it.
pub(super) const NO_REPLICA: ReplicaId = ReplicaId(u64::MAX);

/// The size limit of a copy from an agent as a multiple of the owner's storage limit, which a data
/// cluster can slightly exceed, and the minimum of that size limit.
const COPY_FACTOR: u64 = 2;
const COPY_BYTES_MIN: u64 = 16 << 20;

/// Opens the endpoint through which the leader reaches a replica.
pub(super) async fn open_endpoint(
    group: &GroupHandle,
    cluster: &ClusterState,
    replica: &Replica,
) -> Result<Arc<dyn Endpoint>> {
    match (&replica.location, &group.parts.peers) {
        (ReplicaLocation::Embedded(node), _) if *node == group.node => {
            group.parts.host.check_memory(replica.id)?;
            let opened = group.parts.host.open(cluster, replica).await;
            let failed =
                |fault| Error::of_engine(SqlState::IO_ERROR, "a replica cannot be opened", fault);
            Ok(Arc::new(Fenced {
                replica: opened.map_err(failed)?,
                term: group.log.own_term(),
            }))
        }
        (ReplicaLocation::Embedded(node), Some(peers)) => {
            let peers = peers.clone();
            let node = *node;
            let transport = Transport::Node { peers, node };
            let id = (cluster.id, replica.id);
            Ok(Arc::new(remote(
                group,
                transport,
                replica.location.engine(),
                id,
            )))
        }
        (ReplicaLocation::Embedded(node), None) => {
            let message = format!(
                "replica {} is on node {node}, which this node cannot reach",
                replica.id
            );
            Err(Error::unavailable(message))
        }
        (ReplicaLocation::Remote(agent), _) => {
            let id = (cluster.id, replica.id);
            Ok(Arc::new(to_agent(
                group,
                agent.clone(),
                Some(replica.endpoint),
                id,
            )?))
        }
    }
}

/// Returns the endpoint through which a follower reads a replica. `None` if it cannot be used yet.
pub(super) fn followed_endpoint(
    group: &GroupHandle,
    cluster: ClusterId,
    replica: &Replica,
) -> Option<Arc<dyn Endpoint>> {
    match &replica.location {
        ReplicaLocation::Embedded(node) if *node == group.node => {
            Some(group.parts.host.replica(replica.id)?)
        }
        ReplicaLocation::Embedded(node) => {
            let peers = group.parts.peers.clone()?;
            let node = *node;
            let transport = Transport::Node { peers, node };
            let id = (cluster, replica.id);
            Some(Arc::new(remote(group, transport, replica.engine, id)))
        }
        ReplicaLocation::Remote(agent) => {
            let id = (cluster, replica.id);
            let remote = to_agent(group, agent.clone(), Some(replica.endpoint), id);
            Some(Arc::new(remote.ok()?))
        }
    }
}

/// Asks an agent to describe a database; with `None`, its first.
pub async fn ask_agent(
    group: &GroupHandle,
    cluster: ClusterId,
    agent: Agent,
    database: Option<uuid::Uuid>,
) -> Result<DatabaseDescription, Fault> {
    let remote = to_agent(group, agent, database, (cluster, NO_REPLICA));
    remote
        .map_err(|error| Fault::Failed(error.to_string()))?
        .describe()
        .await
}

/// The endpoint of a replica that an agent serves.
pub(super) fn to_agent(
    group: &GroupHandle,
    agent: Agent,
    database: Option<uuid::Uuid>,
    id: (ClusterId, ReplicaId),
) -> Result<Remote> {
    let log = group.log.clone();
    let engine = agent.engine;
    let transport = agent_transport(group, agent, database, move || log.node.catalog())?;
    Ok(behind_agent(group, transport, engine, id))
}

/// Calls an agent with only the current cluster key. Fails with [`Fault::PairedElsewhere`] if the
/// agent has not switched to that key.
pub async fn check_agent_key(
    group: &GroupHandle,
    cluster: ClusterId,
    agent: Agent,
) -> Result<(), Fault> {
    let keys = Arc::new(Catalog {
        token_key: group.catalog().token_key.clone(),
        ..Catalog::default()
    });
    let engine = agent.engine;
    let transport = agent_transport(group, agent, None, move || keys.clone());
    let transport = transport.map_err(|error| Fault::Failed(error.to_string()))?;
    let remote = behind_agent(
        group,
        transport.over_network(),
        engine,
        (cluster, NO_REPLICA),
    );
    remote.describe().await.map(drop)
}

fn agent_transport(
    group: &GroupHandle,
    agent: Agent,
    database: Option<uuid::Uuid>,
    keys: impl Fn() -> Arc<Catalog> + Send + Sync + 'static,
) -> Result<AgentTransport> {
    let log = group.log.clone();
    let has_joined = Box::new(move |agent: &Agent| {
        // Until a join is complete, the catalog may have an earlier token.
        let has_it = |replica: &Replica| matches!(&replica.location, ReplicaLocation::Remote(known) if known.address == agent.address && known.token == agent.token);
        log.with_cluster(|cluster| cluster.replicas.values().any(has_it)) == Some(true)
    });
    let log = group.log.clone();
    let admits = Arc::new(move |address| {
        log.node
            .with_catalog(|catalog| catalog.joins.admits_address(address))
    });
    let transport = AgentTransport::new(
        agent,
        database,
        &group.parts.space.limits,
        Box::new(keys),
        has_joined,
        admits,
    );
    transport.map_err(|fault| Error::internal(fault.to_string()))
}

fn behind_agent(
    group: &GroupHandle,
    transport: AgentTransport,
    engine: EngineKind,
    id: (ClusterId, ReplicaId),
) -> Remote {
    let transport = Transport::Agent(transport, AgentRoute::new(group.parts.peers.clone(), id));
    remote(group, transport, engine, id).expecting(expectation(group, id.0))
}

fn remote(
    group: &GroupHandle,
    transport: Transport,
    engine: EngineKind,
    id: (ClusterId, ReplicaId),
) -> Remote {
    let space = &group.parts.space;
    let space = (space.directory.clone(), &space.limits);
    // A follower only reads. A database that is no replica yet may know the terms of another group.
    let term = (id.1 != NO_REPLICA && group.leadership.is_some()).then(|| group.log.own_term());
    Remote::new(transport, engine, &group.runtime, id, term, space)
}

/// Tells an endpoint which copies of a data cluster to take from its agent.
fn expectation(group: &GroupHandle, cluster: ClusterId) -> Expectation {
    let log = group.log.clone();
    Box::new(move || {
        let owner = log.node.catalog().cluster(cluster)?.owner;
        let limit = log.node.limit(Limit::StorageBytesPerUser, owner);
        let bytes_max = limit.map(|limit| limit.saturating_mul(COPY_FACTOR));
        Some(ExpectedCopy {
            schema: log.cluster()?.schema.clone(),
            bytes_max: bytes_max.unwrap_or(u64::MAX).max(COPY_BYTES_MIN),
        })
    })
}
