//! The replica that a session has chosen for its reads.

use pyql_base::error::{Error, Result, SqlState};
use pyql_catalog::{Cluster, ClusterState, Replica, ReplicaState, User};
use pyql_types::id::ReplicaId;
use uuid::Uuid;

const HINT: &str = "SELECT id, endpoint, state FROM pyql.replicas shows the replicas. After RESET \
                    pyql.replica, any of them answers.";

/// The replica that a session reads from, identified as in `pyql.replicas`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChosenReplica {
    /// By the column `id`: `SET pyql.replica = 2`.
    Id(ReplicaId),
    /// By the column `endpoint`, as the REST API names replicas.
    Endpoint(Uuid),
}

impl ChosenReplica {
    /// Reads the `id` or the `endpoint` of a replica. `None` if the text is neither.
    pub fn named(text: &str) -> Option<ChosenReplica> {
        match text.parse() {
            Ok(id) => Some(ChosenReplica::Id(ReplicaId(id))),
            Err(_) => text.parse().ok().map(ChosenReplica::Endpoint),
        }
    }

    /// Returns the replica. Fails with 42704 if the data cluster has none with this name,
    /// and with 55000 if it is not in sync.
    pub fn of(self, definition: &ClusterState) -> Result<&Replica> {
        let is_it = |replica: &&Replica| match self {
            ChosenReplica::Id(id) => replica.id == id,
            ChosenReplica::Endpoint(endpoint) => replica.endpoint == endpoint,
        };
        let replica = definition.replicas.values().find(is_it);
        let replica = replica.ok_or_else(|| {
            let message = format!("replica \"{self}\" does not exist");
            Error::new(SqlState::UNDEFINED_OBJECT, message).hint(HINT)
        })?;
        match replica.state {
            ReplicaState::InSync => Ok(replica),
            state => Err(self.unusable(state.name())),
        }
    }

    /// Fails with 42501 if the replica has the weight 0 and the user could not change that.
    pub fn check_right(
        self,
        (entry, definition): (&Cluster, &ClusterState),
        user: &User,
    ) -> Result<()> {
        if self.of(definition).is_ok_and(|replica| replica.weight == 0)
            && !entry.is_administered_by(user)
        {
            let message = format!("permission denied for replica \"{self}\"");
            let error = Error::new(SqlState::INSUFFICIENT_PRIVILEGE, message);
            return Err(error.detail("Only the owner and admins may read a replica of weight 0."));
        }
        Ok(())
    }

    /// The error for a replica in a state in which it answers no reads.
    pub fn unusable(self, state: &str) -> Error {
        let message = format!("replica \"{self}\" is not in sync");
        let error = Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message);
        error.detail(format!("Its state is {state}.")).hint(HINT)
    }
}

impl std::fmt::Display for ChosenReplica {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            ChosenReplica::Id(id) => id.fmt(f),
            ChosenReplica::Endpoint(endpoint) => endpoint.fmt(f),
        }
    }
}
