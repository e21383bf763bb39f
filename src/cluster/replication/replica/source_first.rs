//! Lets an in-sync source decide first whether a transaction succeeds.
//!
//! No list of checks can predict all that a user's database refuses. So the other replicas are
//! *held*: they get an entry only after the source has committed it. If the source refuses a
//! transaction, no replica has applied it, and a [skip command](super::skip) in the log cancels it
//! for later leaders, for replays and for the archive. Only then does the client get the error.
//!
//! Holding costs no round trip and no fsync. The others apply one entry while the source applies
//! the next. Several sources [take turns](super::deciding_source), and are held like the others.
//! A [mirror](pyql_catalog::ClusterState::deciding_mirror) can take the source's place, and then
//! counts as the source here.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use pyql_types::id::{Index, ReplicaId};
use tokio::sync::Notify;

use super::{ReplicaHandle, Replicas};

/// What the source's sender tells the other senders.
#[derive(Default)]
pub(super) struct SourceProgress {
    /// Notified when the source has reported its position.
    pub(super) moved: Notify,
    /// The entry whose refusal is being logged. It stays held even if the source leaves meanwhile.
    pub(super) refused: Mutex<Option<Index>>,
    /// The end and the duration of the longest delivery that others may still be applying.
    longest: Mutex<(Index, Duration)>,
}

/// Whether the transaction that a source refuses can fail on all replicas.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Veto {
    Possible,
    /// Another replica may still receive a delivery from before the source was in sync.
    NotYet,
    /// The source was out of sync, and the others have gone ahead.
    TooLate,
}

/// The place of one replica in the order of deliveries.
#[derive(Clone, Copy)]
pub(super) struct SourceFirst<'a> {
    pub(super) replicas: &'a Arc<Replicas>,
    pub(super) handle: &'a Arc<ReplicaHandle>,
}

impl SourceFirst<'_> {
    /// The deciding source and the index since which it is in sync; `None` if it is not.
    pub(super) fn source(self) -> Option<(ReplicaId, Index)> {
        let definition = self.replicas.definition()?;
        if let Some(mirror) = definition.deciding_mirror() {
            return Some((mirror.id, mirror.since));
        }
        let endpoint = self.replicas.deciding_source.current(&definition.schema)?;
        definition
            .in_sync()
            .find(|replica| replica.endpoint == endpoint)
            .map(|replica| (replica.id, replica.since))
    }

    /// Whether this replica decides first.
    pub(super) fn is_first(self) -> bool {
        self.source().is_some_and(|(id, _)| id == self.handle.id)
    }

    /// Whether this replica is the source, and other replicas wait for it.
    pub(super) fn holds_others(self) -> bool {
        self.is_first() && self.has_others()
    }

    /// Whether this replica is a mirror that may refuse the entries from `index` on. It must take an
    /// entry that may have been acknowledged, or that another replica is known to have accepted.
    pub(super) fn mirror_decides(self, index: Index) -> bool {
        let replicas = self.replicas;
        self.is_first()
            && !replicas.is_source(self.handle.id)
            && index > replicas.stable()
            && Some(index) > replicas.leases().fencing_index()
            && !self.is_accepted_elsewhere(index)
    }

    /// Whether another replica is known to have applied the entry at `index`.
    pub(super) fn is_accepted_elsewhere(self, index: Index) -> bool {
        let has_accepted = |other: &Arc<ReplicaHandle>| {
            other.id != self.handle.id && other.status.lock().last_reported >= Some(index)
        };
        self.replicas.handles.load().values().any(has_accepted)
    }

    /// Whether this replica is in sync, and another replica too.
    pub(super) fn has_others(self) -> bool {
        self.replicas.definition().is_some_and(|definition| {
            definition.in_sync().count() > 1
                && definition
                    .in_sync()
                    .any(|replica| replica.id == self.handle.id)
        })
    }

    /// The last entry that this in-sync replica may receive; `None` if it is not held.
    pub(super) fn limit(self) -> Option<Index> {
        let replicas = self.replicas;
        let source = self.source().filter(|source| source.0 != self.handle.id);
        let decided = source.map(|(id, _)| {
            let applied = replicas
                .handle(id)
                .map_or(Index(0), |handle| handle.applied());
            applied.max(replicas.stable())
        });
        // This is read last: the source that has refused may just have left, or lost its turn.
        let refused = *replicas.source_progress.refused.lock();
        let unrefused = refused.map(|refused| Index(refused.0.saturating_sub(1)));
        decided.into_iter().chain(unrefused).min()
    }

    /// Whether there are writes after the index `applied`, and all of them are held.
    pub(super) fn is_held(self, applied: Index) -> bool {
        self.limit().is_some_and(|limit| limit <= applied)
            && self
                .replicas
                .definition()
                .is_some_and(|definition| definition.last_write > applied)
    }

    /// Waits for at most `timeout` while the replica [is held](Self::is_held).
    pub(super) async fn await_turn(self, applied: Index, timeout: Duration) {
        let replicas = self.replicas;
        let released = async {
            loop {
                // It is created before the check, so that no notification is missed.
                let moved = replicas.source_progress.moved.notified();
                if !self.is_held(applied) {
                    return;
                }
                moved.await;
            }
        };
        let _ = replicas.runtime.timeout(timeout, released).await;
    }

    /// Says whether this replica can still cancel a transaction of the entry at `index`.
    pub(super) fn veto(self, index: Index) -> Veto {
        let Some((_, since)) = self.source().filter(|source| source.0 == self.handle.id) else {
            return Veto::TooLate;
        };
        let definition = self.replicas.definition();
        let in_sync = definition
            .iter()
            .flat_map(|definition| definition.in_sync());
        let mut veto = Veto::Possible;
        for other in in_sync.filter(|replica| replica.id != self.handle.id) {
            let status = self
                .replicas
                .handle(other.id)
                .map(|handle| handle.status())
                .unwrap_or_default();
            match status.position {
                Some(position) if position.applied >= index => return Veto::TooLate,
                Some(_) if status.held_since == Some(since) => {}
                _ => veto = Veto::NotYet,
            }
        }
        veto
    }

    /// Records how long the source has taken for the entries up to `upto`.
    pub(super) fn note_duration(self, upto: Index, took: Duration) {
        let mut longest = self.replicas.source_progress.longest.lock();
        if took > longest.1 || longest.0 <= self.replicas.stable() {
            *longest = (upto, took);
        }
    }

    /// About how long the source has taken for what the others are applying now.
    pub(super) fn source_duration(self) -> Duration {
        self.replicas.source_progress.longest.lock().1
    }
}
