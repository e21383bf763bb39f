//! The logged steps of one replica on its way out, and the task that removes mirrors.
//!
//! A replica is *leaving* while its release is rehearsed, and *released* from the decision until its
//! agent has confirmed it. So a new leader lets a leaving replica stay, and completes a release. While
//! a node of 0.6.0 remains, the log has neither state, and the replica's removal is the decision.

use std::time::Duration;

use pyql_base::error::{Error, SqlState};
use pyql_catalog::consent::Consent;
use pyql_catalog::group::Format;
use pyql_catalog::joins::JoinChange;
use pyql_catalog::life::{Departure, ReleasedDatabase};
use pyql_catalog::permit::{Permit, Purpose};
use pyql_catalog::{Replica, ReplicaState};
use pyql_manager::admin::CatalogAdmin;
use pyql_manager::joining::known_replica;
use pyql_manager::source::{Order, Orders};
use pyql_raft::command::CatalogCommand;
use pyql_replication::replica::PendingRelease;
use pyql_types::id::ReplicaId;

use super::Scope;
use crate::failure::{Failure, Result};
use crate::migration::Migration;

/// The timeout for the release of a database whose agent has just answered, and may have to copy all rows.
const CONVERSION_MAX: Duration = Duration::from_secs(6 * 3600);

/// The timeout for any other release.
const RELEASE_MAX: Duration = Duration::from_secs(60);

/// The interval at which a new leader tries to settle what the last has left unfinished.
const SETTLE_PAUSE: Duration = Duration::from_secs(1);

/// The number of failed attempts after which it leaves that to a command. Each may rewrite all rows.
const SETTLE_FAILURES_MAX: u32 = 5;

/// An external replica that a command is about to release.
pub(super) struct Leaver {
    /// As the command has found it.
    pub(super) replica: Replica,
    /// The database's address without a password, or else its endpoint id.
    pub(super) name: String,
    pub(super) presence: Presence,
    pending: Option<PendingRelease>,
}

/// What the agent of a replica has said about its database.
#[derive(Clone, PartialEq)]
pub(super) enum Presence {
    /// The database has pyql's marks.
    Joined,
    /// The database has none: it was never filled, or was emptied or released.
    Unmarked,
    /// The agent does not answer, or cannot release the database, for this reason.
    Away(String),
}

impl Leaver {
    pub(super) fn is_away(&self) -> bool {
        matches!(self.presence, Presence::Away(_))
    }
}

impl Migration {
    /// Asks the agent of an external replica about its database.
    pub(super) async fn find_leaver(&self, replica: Replica) -> Result<Leaver> {
        let definition = self.site.cluster.definition()?;
        let joins = &self.manager.joins;
        let agent = joins.connect_to_replica(&definition, replica.endpoint)?;
        let (name, presence) = match agent.describe().await {
            Ok(found) if found.cluster.or(found.source_of).is_some() => {
                (found.location, Presence::Joined)
            }
            Ok(found) => (found.location, Presence::Unmarked),
            Err(fault) => {
                let name = match replica.place() {
                    Some(place) => place.location.clone(),
                    None => format!("endpoint {}", replica.endpoint),
                };
                (name, Presence::Away(fault.to_string()))
            }
        };
        Ok(Leaver {
            replica,
            name,
            presence,
            pending: None,
        })
    }

    fn logs_departures(&self) -> bool {
        self.site.group.catalog().common_format() >= Format::V0_7
    }

    /// The present state of a replica; `None` if it was removed.
    pub(super) fn state_of(&self, id: ReplicaId) -> Option<ReplicaState> {
        let replica = self.site.cluster.replicas.replica(id);
        replica.map(|replica| replica.state)
    }

    async fn depart(&self, id: ReplicaId, step: Departure) -> Result<()> {
        if self.logs_departures() {
            let replicas = &self.site.cluster.replicas;
            replicas.in_sync_set().depart(id, step).await?;
        }
        Ok(())
    }

    /// Keeps other commands, and a repair, away from the replica.
    fn reserve<'a>(&self, leaver: &'a mut Leaver) -> Result<&'a PendingRelease> {
        let id = leaver.replica.id;
        if leaver.pending.is_none() {
            leaver.pending = self.site.cluster.replicas.begin_release(id);
        }
        leaver.pending.as_ref().ok_or_else(|| {
            let message = format!("another command is just removing replica {id}");
            Error::new(SqlState::OBJECT_IN_USE, message).into()
        })
    }

    /// Ends the deliveries to a replica, so that no client waits for it. Fails with 55000 if it is the
    /// last replica in sync.
    pub(super) async fn stop_serving(&self, leaver: &mut Leaver) -> Result<()> {
        let id = leaver.replica.id;
        let is_away = leaver.is_away();
        let pending = self.reserve(leaver)?;
        let runtime = &self.site.cluster.runtime;
        let deadline = runtime.now() + CONVERSION_MAX;
        // The last step of a repair may yet put the replica in sync.
        loop {
            if self.state_of(id) == Some(ReplicaState::InSync) {
                if !self.logs_departures() {
                    return Ok(());
                }
                let left = self.depart(id, Departure::Leave).await;
                // It may just have failed.
                if self.state_of(id) == Some(ReplicaState::InSync) {
                    left?;
                }
            }
            let stopped = runtime.timeout(SETTLE_PAUSE, pending.stopped());
            if is_away || stopped.await.is_ok() || self.state_of(id).is_none() {
                return Ok(());
            }
            if runtime.now() >= deadline {
                return Err(Error::unavailable("the replica is still being copied").into());
            }
        }
    }

    /// Undoes [`Migration::stop_serving`]. The replica replays what it has missed.
    pub(super) async fn serve_again(&self, leaver: &mut Leaver) -> Result<()> {
        let id = leaver.replica.id;
        let is_reserved = leaver.pending.take().is_some();
        if is_reserved && self.state_of(id) == Some(ReplicaState::Leaving) {
            self.depart(id, Departure::Stay).await?;
        }
        Ok(())
    }

    /// Records in the catalog that a restart of the database's agent must not take it back.
    pub(super) async fn record_release(&self, leaver: &Leaver) -> Result<()> {
        let group = &self.site.group;
        let catalog = group.catalog();
        let cluster = self.site.cluster.id;
        let endpoint = leaver.replica.endpoint;
        let earlier = catalog.joins.release_of(endpoint);
        let is_recorded = earlier.is_some_and(|release| release.cluster == cluster);
        if is_recorded || !self.logs_departures() {
            return Ok(());
        }
        let Some(owner) = catalog.cluster(cluster).map(|entry| entry.owner) else {
            return Ok(());
        };
        let change = JoinChange::Release(ReleasedDatabase {
            owner,
            cluster,
            endpoint,
            location: leaver.name.clone(),
            code: group.runtime.random_u64() as u32,
        });
        let admin = CatalogAdmin::new(group);
        Ok(admin.change(CatalogCommand::Joins(change)).await?)
    }

    /// Has a database released once its replica is released or removed, or the data cluster dropped.
    pub(super) fn permit_release(&self, leaver: &mut Leaver, permit: &Permit) -> Result<()> {
        self.reserve(leaver)?.permit(permit);
        Ok(())
    }

    /// Waits for a permitted release. Returns whether the agent has confirmed it.
    pub(super) async fn await_release(&self, leaver: &Leaver) -> bool {
        let Some(pending) = &leaver.pending else {
            return false;
        };
        let limit = if leaver.is_away() {
            RELEASE_MAX
        } else {
            CONVERSION_MAX
        };
        let outcome = self.site.cluster.runtime.timeout(limit, pending.outcome());
        outcome.await.unwrap_or(false)
    }

    /// Gives back a source whose join has failed. It has never had a write of pyql's, so nothing is lost,
    /// and it may try again with the same flags.
    pub(crate) async fn undo_join(&mut self) -> Result<()> {
        let endpoint = self.site.source()?.database;
        let definition = self.site.cluster.definition()?;
        if let Some(replica) = known_replica(&definition, endpoint) {
            let mut leaver = self.find_leaver(replica.clone()).await?;
            let permit = Permit::for_release(endpoint, &Consent::default(), Vec::new());
            if let Ok(permit) = &permit {
                self.permit_release(&mut leaver, permit)?;
            }
            self.forget(&leaver).await?;
            let released = self.await_release(&leaver);
            let _ = self
                .site
                .cluster
                .runtime
                .timeout(RELEASE_MAX, released)
                .await;
        }
        self.forget_source().await
    }

    /// Logs the release of a replica, and carries it out. Returns whether the agent has confirmed it.
    /// Otherwise the replica stays in the log for another attempt, unless its agent is away.
    pub(super) async fn release(&self, leaver: &mut Leaver, permit: Permit) -> Result<bool> {
        let id = leaver.replica.id;
        if leaver.replica.state == ReplicaState::Released && leaver.presence == Presence::Unmarked {
            // Only the confirmation was lost.
            self.record_release(leaver).await?;
            return self.forget(leaver).await.map(|()| true);
        }
        self.stop_serving(leaver).await?;
        self.permit_release(leaver, &permit)?;
        if self.logs_departures() {
            self.site.cluster.replicas.permits().log(permit).await?;
            self.depart(id, Departure::Release).await?;
            self.record_release(leaver).await?;
        } else {
            self.forget(leaver).await?;
        }
        let is_confirmed = self.await_release(leaver).await;
        if is_confirmed || leaver.is_away() {
            self.forget(leaver).await?;
        }
        Ok(is_confirmed)
    }

    /// Removes a replica from the log, and tells its agent nothing.
    pub(super) async fn forget(&self, leaver: &Leaver) -> Result<()> {
        let id = leaver.replica.id;
        if self.state_of(id).is_some() {
            self.manager.joins.remove_fenced(id).await?;
        }
        Ok(())
    }

    /// Undoes or completes the departure that an earlier leader has begun. Returns whether nothing is
    /// left to do without a command.
    async fn settle_departure(&self, id: ReplicaId) -> Result<bool> {
        let definition = self.site.cluster.definition()?;
        let replica = definition.replicas.get(&id);
        let Some(replica) = replica.filter(|replica| replica.state.is_departing()) else {
            return Ok(true);
        };
        let mut leaver = self.find_leaver(replica.clone()).await?;
        if replica.state == ReplicaState::Leaving {
            self.reserve(&mut leaver)?;
            return self.serve_again(&mut leaver).await.map(|()| true);
        }
        self.record_release(&leaver).await?;
        match definition.permit(replica.endpoint, Purpose::Release) {
            Some(_) if leaver.is_away() => Ok(false),
            Some(permit) => {
                if !self.release(&mut leaver, permit.clone()).await? {
                    return Err(Failure::refused("the agent has not confirmed the release"));
                }
                Ok(true)
            }
            // A recovery has ended the permit.
            None => Ok(true),
        }
    }
}

/// Carries out the orders that remove a mirror, beside the driver, which must go on following its source
/// meanwhile. Between them it settles the departures of earlier leaders.
pub(crate) async fn remove_mirrors(mut migration: Migration, mut orders: Orders) {
    let cluster = migration.site.cluster.clone();
    let mut unsettled = Vec::new();
    if let Ok(definition) = cluster.definition() {
        let replicas = definition.replicas.values();
        let departing = replicas.filter(|replica| replica.state.is_departing());
        unsettled.extend(departing.map(|replica| (replica.id, 0)));
    }
    loop {
        for (id, failures) in std::mem::take(&mut unsettled) {
            match Box::pin(migration.settle_departure(id)).await {
                Ok(true) => {}
                Ok(false) => unsettled.push((id, failures)),
                Err(_) if failures < SETTLE_FAILURES_MAX => unsettled.push((id, failures + 1)),
                Err(failure) => tracing::error!(
                    database = cluster.log.database(),
                    replica = %id,
                    reason = failure.reason(),
                    "an interrupted removal is not complete: repeat `pyql replicas remove`"
                ),
            }
        }
        let received = if unsettled.is_empty() {
            orders.recv().await
        } else {
            let Ok(received) = cluster.runtime.timeout(SETTLE_PAUSE, orders.recv()).await else {
                continue;
            };
            received
        };
        let Some((Order::RemoveMirror(endpoint, consent), reply)) = received else {
            return;
        };
        if !reply.is_closed() {
            let removed = migration.leave(Scope::Mirror(endpoint), &consent).await;
            let _ = reply.send(removed.map_err(Failure::into_error));
        }
    }
}
