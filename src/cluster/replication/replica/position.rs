//! What a replica's position says: whether it can replay the log, and whether it agrees with the
//! other replicas.

use std::sync::Arc;

use pyql_catalog::{Replica, ReplicaState, Soundness};
use pyql_endpoint::{Fault, ReplicaPosition};
use pyql_types::id::{Index, ReplicaId};

use super::{ReplicaHandle, Replicas};

/// Compares the position of one replica with the log and the other replicas. Changes nothing.
#[derive(Clone, Copy)]
pub(super) struct PositionCheck<'a> {
    pub(super) replicas: &'a Arc<Replicas>,
    pub(super) handle: &'a Arc<ReplicaHandle>,
}

impl Replicas {
    /// Whether the log can continue from the position of a database that asks to take a replica's
    /// place. An old checksum may be unknown by now, and is then compared after the replay.
    pub async fn can_continue(
        self: &Arc<Self>,
        replica: ReplicaId,
        position: &ReplicaPosition,
    ) -> Result<bool, Fault> {
        let handle = self.handle(replica);
        let handle = handle.ok_or_else(|| Fault::Unreachable("it is not served".to_owned()))?;
        let check = PositionCheck {
            replicas: self,
            handle: &handle,
        };
        check.search_adoption(position).await?;
        let is_ahead = position.applied > *self.log.applied().borrow();
        let settled = self
            .acks
            .with_results(|results| results.settled_at(position.applied));
        let differs = settled.is_some_and(|checksum| checksum != position.checksum)
            || check.checksum_agrees(position) == Some(false);
        Ok(position.applied > Index(0) && !is_ahead && !differs && check.can_replay(position))
    }
}

impl PositionCheck<'_> {
    /// Whether another replica is in sync.
    pub(super) fn has_other_in_sync(self) -> bool {
        let definition = self.replicas.definition();
        definition.is_some_and(|definition| {
            definition
                .in_sync()
                .any(|replica| replica.id != self.handle.id)
        })
    }

    /// Whether the log contains the entries after a position, and nothing suggests that
    /// the position's rows are wrong.
    pub(super) fn can_replay(self, position: &ReplicaPosition) -> bool {
        let differs = self.replicas.acks.settled().is_some_and(|settled| {
            settled.index == position.applied && settled.checksum != position.checksum
        });
        self.log_covers(position) && !differs && !self.may_contain_skipped(position)
    }

    /// Whether there are writes, and the position is before all of them.
    fn lacks_everything(self, position: &ReplicaPosition) -> bool {
        let definition = self.replicas.definition();
        definition.is_some_and(|definition| {
            (position.applied..definition.last_write).contains(&definition.created_at)
        })
    }

    /// Prepares [`Self::log_covers`] for a position that the replica has just reported.
    pub(super) async fn search_adoption(self, position: &ReplicaPosition) -> Result<(), Fault> {
        if !self.lacks_everything(position) || !self.log_covers(position) {
            return Ok(());
        }
        let replicas = self.replicas;
        let searched = Box::pin(replicas.adoption.search(&replicas.log, position.applied)).await;
        searched.map_err(|error| Fault::Unreachable(error.to_string()))
    }

    /// Whether the log contains every row and write that a position lacks.
    pub(super) fn log_covers(self, position: &ReplicaPosition) -> bool {
        if self.replicas.adoption.is_found() && self.lacks_everything(position) {
            return false;
        }
        let first = self.replicas.log.first_index();
        let last = self
            .replicas
            .definition()
            .map_or(first, |definition| definition.last_write);
        position.applied >= last || position.applied.0 + 1 >= first.0
    }

    /// The last entry that a replica may receive while it catches up. A later entry might still be
    /// skipped, and the replica could then not replace the others. `None` if it is in sync, or if
    /// the in-sync replicas cannot proceed.
    pub(super) fn catch_up_limit(self, replica: &Replica) -> Option<Index> {
        let replicas = self.replicas;
        #[cfg(debug_assertions)]
        if pyql_base::runtime::Rule::CatchUpLimit.is_off() {
            return None;
        }
        if replica.state == ReplicaState::InSync
            || !self.has_other_in_sync()
            || replicas.health.is_stalled()
            || self.others_are_lost()
            || self.may_replace_others(replica)
        {
            return None;
        }
        let definition = replicas.definition()?;
        let in_sync = definition
            .in_sync()
            .filter_map(|replica| replicas.handle(replica.id));
        Some(in_sync.fold(replicas.stable(), |limit, handle| {
            limit.max(handle.applied())
        }))
    }

    /// An upper limit for the number of this data cluster's entries that a
    /// position lacks.
    pub(super) fn entries_behind(self, applied: Index, target: Index) -> u64 {
        let last = self
            .replicas
            .definition()
            .map_or(target, |cluster| cluster.last_write);
        last.min(target).0.saturating_sub(applied.0)
    }

    /// Compares the running checksum with that of an in-sync replica at the same
    /// index. `None` if there is none at that index.
    pub(super) fn checksum_agrees(self, position: &ReplicaPosition) -> Option<bool> {
        let Self {
            replicas, handle, ..
        } = self;
        let in_sync: Vec<_> = {
            let definition = replicas.definition()?;
            definition.in_sync().map(|replica| replica.id).collect()
        };
        if in_sync.iter().all(|id| *id == handle.id) || self.others_are_lost() {
            return Some(true);
        }
        let positions: Vec<ReplicaPosition> = replicas
            .handles()
            .into_iter()
            .filter(|other| other.id != handle.id && in_sync.contains(&other.id))
            .filter_map(|other| other.status().position)
            .collect();
        // This must be read after the positions, so that it covers every write
        // that they contain.
        let last = replicas.definition()?.last_write;
        let direct = positions.into_iter().find_map(|other| {
            // Entries of other data clusters do not change the running checksum.
            let together = other.applied == position.applied
                || (other.applied >= last && position.applied >= last);
            together.then_some(other.checksum == position.checksum)
        });
        direct.or_else(|| {
            replicas.acks.with_results(|results| {
                let settled = results.settled_at(position.applied);
                let agrees = settled.map(|checksum| checksum == position.checksum);
                agrees.or_else(|| results.compare(handle.id, &in_sync))
            })
        })
    }

    /// The highest index of this log that a replica can have applied when this node began to lead.
    pub(super) fn common_end(self, position: &ReplicaPosition) -> Index {
        let replicas = self.replicas;
        let replica = replicas.replica(self.handle.id);
        // Each start has made the log longer since then.
        if let Some(Soundness::Ahead(index)) = replica.as_ref().map(|replica| replica.soundness) {
            return index;
        }
        let is_unchecked = replica.is_some_and(|replica| replica.incarnation.is_none());
        let epoch = replicas
            .definition()
            .and_then(|definition| definition.epoch);
        let missed =
            epoch.filter(|epoch| is_unchecked && (1..epoch.term.0).contains(&position.term.0));
        missed.map_or(replicas.log.found_end(), |epoch| epoch.after)
    }

    /// Whether all other in-sync replicas lack entries that were deleted from the
    /// log.
    pub(super) fn others_are_lost(self) -> bool {
        let Some(definition) = self.replicas.definition() else {
            return false;
        };
        let others = definition
            .in_sync()
            .filter(|replica| replica.id != self.handle.id);
        let lost = |id| {
            self.replicas
                .handle(id)
                .is_some_and(|handle| handle.status().lost)
        };
        let mut others = others.map(|replica| lost(replica.id)).peekable();
        others.peek().is_some() && others.all(|lost| lost)
    }

    /// Whether a replica that is not in sync may have applied a transaction that was skipped
    /// later. Rarely this is a false positive: the replica skipped the transaction and then
    /// stopped.
    pub(super) fn may_contain_skipped(self, position: &ReplicaPosition) -> bool {
        #[cfg(debug_assertions)]
        if pyql_base::runtime::Rule::SkipSpan.is_off() {
            return false;
        }
        let definition = self.replicas.definition();
        let mut spans = definition
            .iter()
            .flat_map(|definition| definition.skip_spans.iter());
        // A long replay takes several deliveries, and one of them may end within a span.
        let known = {
            let status = self.handle.status.lock();
            let is_replayed = status.replayed_to == Some((position.incarnation, position.applied));
            is_replayed.then_some(status.skips_known)
        };
        spans.any(|span| span.contains(&position.applied) && Some(span.end) > known)
    }
}
