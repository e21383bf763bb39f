//! Which replicas a command releases, and when the state of their data cluster rules that out.

use pyql_base::error::{Error, SqlState};
use pyql_catalog::source::Phase;
use pyql_catalog::{ClusterState, Replica, ReplicaState};
use pyql_manager::joining::known_replica;
use pyql_manager::source::ReleaseOptions;
use pyql_replication::cluster::DataCluster;
use uuid::Uuid;

use crate::failure::{Failure, Result};

/// A data cluster cannot exist without a replica.
pub(super) const MUST_DROP: &str = "the nodes have no copy of the rows, so the release drops the pyql database, with all that exists only there";

/// What leaves, and what becomes of the data cluster.
pub(crate) enum Scope {
    /// The mirror with this endpoint id. The data cluster goes on.
    Mirror(Uuid),
    /// The source with this endpoint id. The data cluster goes on, and accepts writes.
    Source(Uuid),
    /// The mirror with this endpoint id. The data cluster becomes read-only.
    HandOver(Uuid),
    /// All external replicas. The data cluster becomes read-only, or is dropped if it has no others.
    All(ReleaseOptions),
    /// All external replicas whose agents answer. The data cluster is dropped.
    Drop,
}

impl Scope {
    /// Whether the data cluster accepts no writes afterwards.
    pub(super) fn closes(&self) -> bool {
        !matches!(self, Scope::Mirror(_) | Scope::Source(_))
    }

    /// Whether the owner accepts that a database lacks writes, or stays fenced.
    pub(super) fn is_forced(&self) -> bool {
        matches!(self, Scope::All(options) if options.force)
    }

    pub(super) fn is_dry_run(&self) -> bool {
        matches!(self, Scope::All(options) if options.is_dry_run)
    }

    /// Whether the data cluster is dropped.
    pub(super) fn drops(&self, definition: &ClusterState) -> bool {
        match self {
            Scope::Drop => true,
            Scope::All(_) => !keeps_copy(definition),
            Scope::Mirror(_) | Scope::Source(_) | Scope::HandOver(_) => false,
        }
    }

    /// The replicas that leave. The first source is the last among the sources, and the mirrors follow.
    pub(super) fn replicas(&self, definition: &ClusterState) -> Result<Vec<Replica>> {
        let mut all: Vec<Replica> = match self {
            // An earlier attempt may have removed the replica.
            Scope::Source(endpoint) => {
                let replica = known_replica(definition, *endpoint);
                replica.into_iter().cloned().collect()
            }
            Scope::Mirror(endpoint) | Scope::HandOver(endpoint) => {
                vec![external_replica(definition, *endpoint)?.clone()]
            }
            Scope::All(_) | Scope::Drop => {
                let replicas = definition.replicas.values();
                let external = replicas.filter(|replica| replica.location.is_remote());
                external.cloned().collect()
            }
        };
        let schema = &definition.schema;
        let first = schema.source.as_ref().map(|source| source.database);
        all.sort_by_key(|replica| {
            let endpoint = replica.endpoint;
            (!schema.is_source(endpoint), Some(endpoint) == first)
        });
        Ok(all)
    }

    /// Fails if the command cannot begin.
    pub(super) fn check_start(&self, definition: &ClusterState) -> Result<()> {
        let refusal = match (self, &definition.schema.source) {
            (Scope::HandOver(endpoint), Some(earlier)) if earlier.phase == Phase::HandedOver => {
                let replica = known_replica(definition, *endpoint);
                if replica.is_some_and(|replica| replica.state == ReplicaState::Released) {
                    return Ok(());
                }
                format!(
                    "the pyql database was already handed over to {}. To go on with pyql instead, run `pyql move reopen`",
                    earlier.location
                )
            }
            (Scope::HandOver(_), Some(_)) => {
                "the pyql database has a source: remove that first".to_owned()
            }
            (Scope::All(options), _)
                if self.drops(definition) && !options.drops_database && !options.is_dry_run =>
            {
                format!(
                    "nothing was released, because {MUST_DROP}. --dry-run lists that, and --drop-database accepts it. \
                     To keep a read-only copy instead, run `pyql replicas enable-embedded` first"
                )
            }
            _ => return Ok(()),
        };
        Err(Failure::refused(refusal))
    }

    /// Fails if the data cluster cannot end now. That can change until it is closed for writes.
    pub(super) fn check_closing(&self, cluster: &DataCluster) -> Result<()> {
        let definition = cluster.definition()?;
        let has_prepared = cluster
            .log
            .with_signals(|signals| !signals.prepared.all().is_empty());
        let has_copy_in_sync = definition
            .in_sync()
            .any(|replica| !replica.location.is_remote());
        Err(Failure::refused(match self {
            Scope::Mirror(_) | Scope::Source(_) => return Ok(()),
            _ if has_prepared => "there are prepared transactions: commit them or roll them back",
            Scope::HandOver(endpoint) => match external_replica(&definition, *endpoint)?.state {
                ReplicaState::InSync if definition.in_sync().count() < 2 => {
                    "the database is the only replica in sync: give it back with `pyql release`"
                }
                ReplicaState::InSync | ReplicaState::Released => return Ok(()),
                _ => "the database is not in sync",
            },
            Scope::All(_) if definition.schema.arriving_source().is_some() => {
                "tables are being imported: wait for that, or remove their source"
            }
            Scope::All(_) if keeps_copy(&definition) && !has_copy_in_sync => {
                "the replicas on the nodes are not in sync yet: wait for that"
            }
            Scope::All(_) | Scope::Drop => return Ok(()),
        }))
    }
}

fn external_replica(definition: &ClusterState, endpoint: Uuid) -> Result<&Replica> {
    match known_replica(definition, endpoint) {
        Some(replica) if replica.location.is_remote() => Ok(replica),
        Some(replica) => {
            let message = format!("a node keeps replica {} itself", replica.id);
            Err(Error::new(SqlState::WRONG_OBJECT_TYPE, message).into())
        }
        None => {
            let message = format!("no external replica has the endpoint {endpoint}");
            Err(Error::new(SqlState::UNDEFINED_OBJECT, message).into())
        }
    }
}

fn keeps_copy(definition: &ClusterState) -> bool {
    let mut replicas = definition.replicas.values();
    replicas.any(|replica| !replica.location.is_remote())
}
