//! Issues, logs and ends the [permits](pyql_catalog::permit) with which copies overwrite databases.
//!
//! A permit travels with its copy, so an agent has nothing that it could keep for a later copy. Nodes
//! and agents of 0.6.0 know no permits, and what needs one waits for their upgrade.

use std::sync::Arc;

use pyql_base::error::{Error, Result, SqlState};
use pyql_catalog::ReplicaState;
use pyql_catalog::group::Format;
use pyql_catalog::permit::{Permit, Purpose};
use pyql_catalog::schema::Schema;
use pyql_endpoint::Fault;
use pyql_raft::command::Command;
use pyql_types::id::Index;

use super::in_sync::COMPARE_MAX;
use super::repair::Repair;
use super::{ReplicaHandle, Replicas};

const OLD_AGENT: &str = "the source can be repaired once its agent is upgraded";

/// The permits of a data cluster.
#[derive(Clone, Copy)]
pub struct Permits<'a> {
    replicas: &'a Arc<Replicas>,
}

impl Replicas {
    /// The permits of this data cluster.
    pub fn permits(self: &Arc<Self>) -> Permits<'_> {
        Permits { replicas: self }
    }

    /// The permit of a source whose owner has ordered a repair that is not complete.
    pub(super) fn repair_permit(&self, source: &ReplicaHandle) -> Option<Permit> {
        let definition = self.definition()?;
        let endpoint = definition.replicas.get(&source.id)?.endpoint;
        definition.permit(endpoint, Purpose::Repair).cloned()
    }

    /// Whether a replica must not be copied over.
    pub(super) fn is_protected(&self, handle: &ReplicaHandle) -> bool {
        self.is_source(handle.id) && self.repair_permit(handle).is_none()
    }
}

impl Permits<'_> {
    /// Logs a permit. Fails with 55000 while a node runs 0.6.0.
    pub async fn log(self, permit: Permit) -> Result<()> {
        let cluster = self.replicas.cluster;
        let command = Command::Permit { cluster, permit };
        self.replicas.log.propose(command).await?.answer.check()
    }

    /// Logs the end of an operation's permit, if it has one.
    pub async fn end(self, endpoint: uuid::Uuid, purpose: Purpose) -> Result<()> {
        let definition = self.replicas.definition();
        if definition.is_none_or(|definition| definition.permit(endpoint, purpose).is_none()) {
            return Ok(());
        }
        let command = Command::EndPermit {
            cluster: self.replicas.cluster,
            endpoint,
            purpose,
        };
        self.replicas.log.propose(command).await?.answer.check()
    }

    /// Fails with 55000 while a node or the agent of a source runs 0.6.0.
    pub async fn check_upgraded(self, source: &ReplicaHandle) -> Result<()> {
        let catalog = self.replicas.log.node.catalog();
        catalog.require_format(Format::V0_7)?;
        // A new leader learns the format from the agent's first answer.
        let has_answered =
            may_have_old_agent(source) && source.endpoint.inventory(Vec::new()).await.is_some();
        if has_answered && may_have_old_agent(source) {
            let state = SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE;
            return Err(Error::new(state, OLD_AGENT));
        }
        Ok(())
    }

    /// Has the rows overwritten in which a source differs, as its owner has ordered. From the moment
    /// this returns, any leader continues the repair. Fails with 55000 if no other replica is in sync.
    pub async fn order_repair(self, source: &ReplicaHandle) -> Result<()> {
        let replicas = self.replicas;
        let in_sync_set = replicas.in_sync_set();
        loop {
            // The lock keeps the source from being put back or quarantined before it has its permit.
            let deciding = replicas.deciding.lock().await;
            let found = replicas.replica(source.id).zip(replicas.definition());
            let (replica, definition) = found.ok_or_else(|| {
                Error::new(SqlState::UNDEFINED_OBJECT, "the replica does not exist")
            })?;
            if replica.state == ReplicaState::Quarantined {
                let reason = "an operator asked for a repair".to_owned();
                in_sync_set.lift_quarantine(source, reason).await?;
            }
            if replica.state != ReplicaState::InSync {
                let permit = Permit::for_repair(&replica, &definition.schema);
                return self.log(permit).await;
            }
            drop(deciding);

            // The source may have the correct rows while another replica is damaged.
            let compared = replicas.verifier().verify_now();
            let _ = replicas.runtime.timeout(COMPARE_MAX, compared).await;
            in_sync_set.request_repair(source.id, false).await?;
        }
    }
}

impl Repair<'_> {
    /// Fails for a source whose agent would decide by a permission that it has kept, and not by the
    /// permit of the copy.
    pub(super) fn expect_upgraded_agent(self) -> Result<(), Fault> {
        if self.replicas.is_source(self.handle.id) && may_have_old_agent(self.handle) {
            self.replicas.warn(self.handle, "a repair waits", OLD_AGENT);
            return Err(Fault::Unreachable(OLD_AGENT.to_owned()));
        }
        Ok(())
    }

    /// The permit for a copy at `index`. Without one, a source only takes its managed tables.
    pub(super) async fn permit_for_copy(
        self,
        index: Index,
        schema: &Schema,
    ) -> Result<Option<Permit>, Fault> {
        let Self {
            replicas, handle, ..
        } = self;
        let Some(replica) = replicas.replica(handle.id) else {
            return Ok(None);
        };
        if !replicas.is_source(handle.id) {
            let is_mirror = replica.location.is_remote();
            return Ok(is_mirror.then(|| Permit::for_rebuild(&replica)));
        }
        let ordered = replicas.repair_permit(handle);
        if ordered.is_some() || !handle.status().lacks_unlogged() {
            return Ok(ordered);
        }
        let tables = self.refilled_tables(index, schema).await?;
        Ok(Some(Permit::for_refill(&replica, tables)))
    }

    /// Ends the permit of the owner's repair, if there is one.
    pub(super) async fn end_permit(self) -> Result<(), Fault> {
        let Some(replica) = self.replicas.replica(self.handle.id) else {
            return Ok(());
        };
        let permits = self.replicas.permits();
        let ended = permits.end(replica.endpoint, Purpose::Repair).await;
        ended.map_err(|error| Fault::Unreachable(error.to_string()))
    }
}

fn may_have_old_agent(replica: &ReplicaHandle) -> bool {
    let agent = replica.endpoint.agent();
    agent.is_some_and(|agent| agent.format() < Format::V0_7)
}
