//! Builds the deliveries for one replica: the entries that it lacks, its lease and the stable index.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use pyql_base::error::Result;
use pyql_base::invariant;
use pyql_catalog::{Replica, ReplicaState};
use pyql_endpoint::delivery::{DELIVERY_BYTES_MAX, delivery};
use pyql_endpoint::{Apply, Delivery, ReplicaPosition};
use pyql_types::id::Index;

use super::deliver::Sender;
use super::{ReplicaHandle, Replicas};

/// The number of entries by which the applied index of an idle replica may lag
/// behind the log.
const IDLE_ENTRIES_MAX: u64 = 4096;

/// Builds the next delivery for one replica.
#[derive(Clone, Copy)]
pub(super) struct DeliveryBuilder<'a> {
    pub(super) sender: &'a Sender,
    pub(super) replicas: &'a Arc<Replicas>,
    pub(super) handle: &'a Arc<ReplicaHandle>,
}

impl DeliveryBuilder<'_> {
    /// Builds the delivery that follows a position. The flag says whether more
    /// will follow.
    pub(super) async fn build(
        self,
        position: &ReplicaPosition,
        replica: &Replica,
    ) -> Result<(Apply, bool)> {
        let replicas = self.replicas;
        let logged = *replicas.log.applied().borrow();
        let after = self.resume_index(position);
        // This must be read after `logged`, so that it covers every write up
        // to it.
        let definition = replicas.definition();
        let written = definition
            .as_ref()
            .map_or(logged, |definition| definition.last_write);

        // No replica may overtake those that may yet skip an entry: the source, and for one that
        // catches up, all in sync. A limit beyond the last write restricts nothing.
        let is_in_sync = replica.state == ReplicaState::InSync;
        let limit = if is_in_sync {
            self.sender.source_first().limit()
        } else {
            self.sender.positions().catch_up_limit(replica)
        };
        let limit = limit.filter(|limit| *limit < written);
        let target = limit.map_or(logged, |limit| limit.max(position.applied).min(logged));
        let is_held = is_in_sync && limit.is_some();

        // The replica has every write, so the log need not be read. It may already be compacted
        // there.
        let (entries, upto) = if written <= after {
            (Vec::new(), target.max(position.applied))
        } else {
            self.entries_after(after, target).await?
        };

        // A replica that was copied returns its rows only when all others have
        // reached the index of its copy.
        let in_sync_since = definition
            .iter()
            .flat_map(|definition| definition.in_sync())
            .map(|other| other.since);
        let fencing_index = replicas.leases().fencing_index().unwrap_or_default();
        // A replica that stayed before a skip command would need a copy if it were taken out.
        let skips = definition
            .iter()
            .filter_map(|definition| definition.skip_spans.last());
        let must_reach = in_sync_since
            .chain(skips.map(|span| span.end))
            .chain([Index(replicas.to_pass.load(Ordering::Relaxed))])
            .fold(fencing_index.max(replica.since), Index::max);

        // Advancing the applied index is a write on the replica, so a mere lease renewal leaves it
        // alone.
        let idle = entries.is_empty()
            && !is_held
            && position.applied >= must_reach
            && upto.0.saturating_sub(position.applied.0) < IDLE_ENTRIES_MAX;
        let upto = if idle { position.applied } else { upto };

        invariant!(
            entries
                .iter()
                .all(|entry| after < entry.index && entry.index <= upto.min(target)),
            "a delivery has entries that are not committed, or not after entry {after}"
        )?;

        let first = entries.first().map(|entry| entry.index);
        let request = Apply {
            decides: first.is_some_and(|index| self.sender.source_first().mirror_decides(index)),
            may_overlap: first.is_some() && is_in_sync && self.sender.is_far_behind_source(),
            cluster: replicas.cluster,
            term: replicas.log.own_term(),
            incarnation: position.incarnation,
            after: if idle { position.applied } else { after },
            upto,
            entries,
            grant: replicas.leases().grant(self.handle, logged),
            stable: replicas.stable(),
            attempt: None,
            committed: replicas.log.committed(),
        };
        Ok((request, is_held || !idle && upto < target))
    }

    /// The index after which the next delivery begins. It is the applied index, unless
    /// the answer to an earlier delivery was lost: then that delivery is repeated, since
    /// clients wait for its outcomes, and the answers of the other replicas may be lost too.
    fn resume_index(self, position: &ReplicaPosition) -> Index {
        let heard = self.handle.status().heard;
        #[cfg(debug_assertions)]
        let heard = if pyql_base::runtime::Rule::Repeat.is_off() {
            None
        } else {
            heard
        };
        // A delivery can be repeated only to the same incarnation, and only while the log has its
        // entries.
        let heard = heard.filter(|(incarnation, index)| {
            let is_kept = index.0.saturating_add(1) >= self.replicas.log.first_index().0;
            *incarnation == position.incarnation && is_kept
        });
        // No client waits for the outcomes of a replica that is out of sync.
        let is_compared = || {
            self.replicas
                .replica(self.handle.id)
                .is_some_and(|replica| replica.state == ReplicaState::InSync)
        };
        match heard {
            Some((_, index)) if index < position.applied && is_compared() => index,
            _ => position.applied,
        }
    }

    /// The entries of this data cluster after an index, and the index up to
    /// which they were read.
    pub(super) async fn entries_after(
        self,
        after: Index,
        target: Index,
    ) -> Result<(Vec<Delivery>, Index)> {
        let replicas = self.replicas;
        let mut deliveries = Vec::new();
        let mut upto = after;
        // If only chunks and entries without writes were read, continue.
        while deliveries.is_empty() && upto < target {
            let read = replicas
                .log
                .entries(Index(upto.0 + 1), DELIVERY_BYTES_MAX)
                .await?;
            if read.is_empty() {
                break;
            }
            for entry in read.into_iter().take_while(|entry| entry.index <= target) {
                invariant!(
                    entry.index.0 == upto.0 + 1,
                    "a delivery skips the entry after {upto}"
                )?;
                upto = entry.index;
                deliveries.extend(delivery(&replicas.log, replicas.cluster, entry));
            }
        }
        Ok((deliveries, upto))
    }
}
