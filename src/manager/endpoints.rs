//! Opens the endpoint of a replica: in this process, on another node, or beside a joined database.

use std::sync::Arc;

use pyql_base::error::{Error, Result, SqlState};
use pyql_catalog::budget::Limit;
use pyql_catalog::{Cluster, EngineKind, Place, Program, Replica};
use pyql_endpoint::fenced::Fenced;
use pyql_endpoint::line::{Detour, Line, ProgramLine};
use pyql_endpoint::message::Description;
use pyql_endpoint::remote::{Expectation, ExpectedCopy, Remote};
use pyql_endpoint::{Endpoint, Fault};
use pyql_types::id::{ClusterId, ReplicaId};

use super::group::GroupHandle;

/// The number of the replica that a description is asked for. It does not exist.
pub(super) const NO_REPLICA: ReplicaId = ReplicaId(0);

/// A program's copy may be so many times its owner's limit on storage, which a data cluster can
/// exceed a little, and at least so many bytes.
const COPY_FACTOR: u64 = 2;
const COPY_BYTES_MIN: u64 = 16 << 20;

/// Opens the endpoint through which the leader reaches a replica.
pub(super) async fn open_endpoint(
    group: &GroupHandle,
    cluster: &Cluster,
    replica: &Replica,
) -> Result<Arc<dyn Endpoint>> {
    match (&replica.place, &group.parts.peers) {
        (Place::Embedded(node), _) if *node == group.node => {
            group.parts.host.check_memory(replica.id)?;
            let opened = group.parts.host.open(cluster, replica).await;
            let failed =
                |fault| Error::of_engine(SqlState::IO_ERROR, "a replica cannot be opened", fault);
            Ok(Arc::new(Fenced {
                replica: opened.map_err(failed)?,
                term: group.log.own_term(),
            }))
        }
        (Place::Embedded(node), Some(peers)) => {
            let peers = peers.clone();
            let node = *node;
            let line = Line::Node { peers, node };
            let id = (cluster.id, replica.id);
            Ok(Arc::new(remote(group, line, replica.place.engine(), id)))
        }
        (Place::Embedded(node), None) => {
            let message = format!(
                "replica {} is on node {node}, which this node cannot reach",
                replica.id
            );
            Err(Error::unavailable(message))
        }
        (Place::Remote(program), _) => {
            let id = (cluster.id, replica.id);
            Ok(Arc::new(to_program(
                group,
                program.clone(),
                Some(replica.endpoint),
                id,
            )?))
        }
    }
}

/// Asks a program what its database is and has.
pub async fn ask_program(
    group: &GroupHandle,
    cluster: ClusterId,
    program: Program,
) -> Result<Description, Fault> {
    let remote = to_program(group, program, None, (cluster, NO_REPLICA));
    remote
        .map_err(|error| Fault::Failed(error.to_string()))?
        .describe()
        .await
}

/// The endpoint of a replica that a program serves.
pub(super) fn to_program(
    group: &GroupHandle,
    program: Program,
    database: Option<uuid::Uuid>,
    id: (ClusterId, ReplicaId),
) -> Result<Remote> {
    let engine = program.engine;
    let log = group.log.clone();
    let has_joined = Box::new(move |program: &Program| {
        // Until a join is complete, the catalog may have an earlier token.
        let has_it = |it: &Replica| matches!(&it.place, Place::Remote(known) if known == program);
        log.with_state(|state| {
            let cluster = state.catalog.cluster(id.0);
            cluster.is_some_and(|it| it.replicas.values().any(has_it))
        })
    });
    let secret = group.catalog().token_key.clone();
    let log = group.log.clone();
    let admits = Arc::new(move |address| {
        log.with_state(|state| state.catalog.joins.admits_address(address))
    });
    let line = ProgramLine::new(
        program,
        database,
        &group.parts.space.limits,
        secret,
        has_joined,
        admits,
    );
    let line = line.map_err(|fault| Error::internal(fault.to_string()))?;
    let line = Line::Program(line, Detour::new(group.parts.peers.clone(), id));
    Ok(remote(group, line, engine, id).expecting(expectation(group, id.0)))
}

fn remote(
    group: &GroupHandle,
    line: Line,
    engine: EngineKind,
    id: (ClusterId, ReplicaId),
) -> Remote {
    let space = &group.parts.space;
    let space = (space.directory.clone(), &space.limits);
    // A database that is no replica yet may know the terms of another group.
    let term = (id.1 != NO_REPLICA).then(|| group.log.own_term());
    Remote::new(line, engine, &group.runtime, id, term, space)
}

/// Tells an endpoint which copies of a data cluster to take from its program.
fn expectation(group: &GroupHandle, cluster: ClusterId) -> Expectation {
    let log = group.log.clone();
    Box::new(move || {
        log.with_state(|state| {
            let cluster = state.catalog.cluster(cluster)?;
            let limit = log.limit(Limit::StorageBytesPerUser, cluster.owner);
            let bytes_max = limit.map(|limit| limit.saturating_mul(COPY_FACTOR));
            Some(ExpectedCopy {
                schema: cluster.schema.clone(),
                bytes_max: bytes_max.unwrap_or(u64::MAX).max(COPY_BYTES_MIN),
            })
        })
    })
}
