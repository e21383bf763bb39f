//! What the leader has delivered to a replica, and what the replica has answered.

use pyql_base::runtime::Instant;
use pyql_endpoint::{Apply, ApplyResult, ReaderUsage, ReplicaPosition};
use pyql_types::id::{Incarnation, Index};

/// How far the deliveries to a replica have come.
#[derive(Clone, Debug, Default)]
pub struct Deliveries {
    /// If it is known, its applied index is `last_reported`.
    position: Option<ReplicaPosition>,
    last_reported: Option<Index>,
    progressed_at: Option<Instant>,
    heard: Option<(Incarnation, Index)>,
    told_stable: Index,
    held_since: Option<Index>,
    replay: Option<Replay>,
    overlap_streak: u32,
    readers: Option<ReaderUsage>,
}

/// A delivery to a replica that is out of sync.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Replay {
    /// The position to which it brings the replica.
    pub(crate) to: (Incarnation, Index),
    /// The end of the log before the delivery, which leaves out all that was skipped by then.
    pub(crate) skips_known: Index,
}

impl Deliveries {
    /// For a source that becomes a replica at an applied index.
    pub(super) fn adopted_at(applied: Index) -> Deliveries {
        Deliveries {
            last_reported: Some(applied),
            ..Deliveries::default()
        }
    }

    /// The replica's position; `None` until it has reported one, and after a failure.
    pub fn position(&self) -> Option<&ReplicaPosition> {
        self.position.as_ref()
    }

    /// The applied index of that position; 0 while it is unknown.
    pub fn applied(&self) -> Index {
        self.position()
            .map_or(Index(0), |position| position.applied)
    }

    /// The last applied index that the replica has reported. It outlasts a failure.
    pub fn last_reported(&self) -> Option<Index> {
        self.last_reported
    }

    /// What the agent has last reported of its readers.
    pub fn readers(&self) -> Option<ReaderUsage> {
        self.readers
    }

    /// When the replica's applied index last changed.
    pub(crate) fn progressed_at(&self) -> Option<Instant> {
        self.progressed_at
    }

    /// The incarnation and the applied index up to which the replica has reported outcomes.
    pub(crate) fn heard(&self) -> Option<(Incarnation, Index)> {
        self.heard
    }

    /// The stable index of the last delivery.
    pub(crate) fn told_stable(&self) -> Index {
        self.told_stable
    }

    /// The index since which the source was in sync when this replica last answered a delivery
    /// that was held behind it. No earlier delivery can take effect after that.
    pub(crate) fn held_since(&self) -> Option<Index> {
        self.held_since
    }

    /// How many of its last deliveries of entries, in succession, could have
    /// [overlapped](ApplyResult::overlaps) the next.
    pub(crate) fn overlap_streak(&self) -> u32 {
        self.overlap_streak
    }

    /// The index up to which the replica knows all skips, if the last replay has ended at its position.
    pub(crate) fn skips_known_at(&self, position: &ReplicaPosition) -> Option<Index> {
        let replay = self.replay?;
        (replay.to == (position.incarnation, position.applied)).then_some(replay.skips_known)
    }

    /// Records a position that the replica has reported.
    pub(crate) fn note_position(&mut self, position: ReplicaPosition, now: Instant) {
        if self.last_reported.replace(position.applied) != Some(position.applied) {
            self.note_progress(now);
        }
        self.position = Some(position);
    }

    pub(super) fn note_progress(&mut self, now: Instant) {
        self.progressed_at = Some(now);
    }

    /// Makes the sender ask the replica for its position again.
    pub(crate) fn forget_position(&mut self) {
        self.position = None;
    }

    /// Lets the outcomes begin at a position, unless they have begun earlier.
    pub(crate) fn hear_from(&mut self, position: &ReplicaPosition) {
        self.heard
            .get_or_insert((position.incarnation, position.applied));
    }

    /// Asks a new incarnation for the outcomes that the last one has not reported.
    pub(crate) fn hear_in_new_incarnation(&mut self, position: &ReplicaPosition) {
        let kept = |(_, heard): (_, Index)| (position.incarnation, heard.min(position.applied));
        self.heard = self.heard.map(kept);
    }

    /// Gives up the outcomes that the replica has not reported.
    pub(crate) fn forget_unheard(&mut self) {
        self.heard = None;
    }

    /// Records that a delivery begins, which is held behind a source that is in sync since an index.
    pub(crate) fn begin(&mut self, held_since: Option<Index>) {
        self.held_since.take_if(|since| Some(*since) != held_since);
    }

    /// Records what a delivery has told and heard. The next one continues from there.
    pub(crate) fn note_answer(&mut self, request: &Apply, answer: &ApplyResult) {
        self.told_stable = request.stable;
        self.heard = Some((answer.position.incarnation, answer.position.applied));
        self.readers = answer.readers;
        if answer.overlaps {
            self.overlap_streak = self.overlap_streak.saturating_add(1);
        } else if !request.entries.is_empty() {
            self.overlap_streak = 0;
        }
    }

    /// Records that the replica has taken the delivery which [began](Self::begin) last.
    pub(crate) fn end(&mut self, held_since: Option<Index>, replay: Option<Replay>) {
        self.held_since = held_since;
        self.replay = replay;
    }
}

#[cfg(test)]
impl Deliveries {
    pub(crate) fn position_mut(&mut self) -> &mut Option<ReplicaPosition> {
        &mut self.position
    }
}
