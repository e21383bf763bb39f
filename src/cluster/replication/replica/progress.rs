//! The progress of a repair, for status displays: the phase, the rows or
//! entries that are done, the rate and the time left.

use std::sync::Arc;

use pyql_base::runtime::Instant;
use pyql_endpoint::CopyProgress;
use pyql_types::id::Index;

use super::repair::Repair;

/// The phase of a repair.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RepairPhase {
    /// Another replica writes a copy.
    Copying,
    /// The replica loads the rows of the copy.
    Loading,
    /// The replica replays the log.
    CatchingUp,
}

impl RepairPhase {
    /// The phase as operators see it, such as "catching up".
    pub fn name(self) -> &'static str {
        match self {
            RepairPhase::Copying => "copying",
            RepairPhase::Loading => "loading",
            RepairPhase::CatchingUp => "catching up",
        }
    }
}

/// The progress of a repair.
#[derive(Clone, Debug)]
pub struct RepairProgress {
    /// What the repair is doing now.
    pub phase: RepairPhase,
    /// When the phase began.
    began: Instant,
    /// The number of entries left to replay, now and when the phase began.
    behind: u64,
    behind_at_first: u64,
    /// The progress of the copy, if there was one.
    copied: Option<Arc<CopyProgress>>,
}

/// The progress of a repair in numbers.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct RepairPace {
    /// The number of rows copied so far.
    pub rows: Option<u64>,
    /// The number of rows in the whole copy.
    pub of_rows: Option<u64>,
    /// The mean rate of this phase; `None` while the log is replayed.
    pub rows_per_second: Option<f64>,
    /// The estimated rest of this phase; `None` before any progress.
    pub seconds_left: Option<f64>,
}

impl RepairProgress {
    /// Computes the rate and the remaining time of the current phase.
    pub fn pace(&self, now: Instant) -> RepairPace {
        let seconds = now.since(self.began).as_secs_f64();
        let rows = self.copied.as_ref().map(|copied| copied.get());
        let (done, left) = match (self.phase, rows) {
            (RepairPhase::Copying | RepairPhase::Loading, Some((done, all))) => {
                (done, all.saturating_sub(done))
            }
            (RepairPhase::Copying | RepairPhase::Loading, None) => (0, 0),
            (RepairPhase::CatchingUp, _) => {
                let done = self.behind_at_first.saturating_sub(self.behind);
                (done, self.behind)
            }
        };
        let copies = self.phase != RepairPhase::CatchingUp && seconds > 0.0;
        RepairPace {
            rows: rows.map(|(done, _)| done),
            of_rows: rows.map(|(_, all)| all),
            rows_per_second: if copies {
                rows.map(|(done, _)| done as f64 / seconds)
            } else {
                None
            },
            seconds_left: (done > 0).then(|| left as f64 * seconds / done as f64),
        }
    }
}

impl Repair<'_> {
    /// Records that a phase of a copy begins, and returns the counters for its progress.
    pub(super) fn begin_phase(self, phase: RepairPhase) -> Arc<CopyProgress> {
        let copied = Arc::new(CopyProgress::default());
        let progress = RepairProgress {
            phase,
            began: self.replicas.runtime.now(),
            behind: 0,
            behind_at_first: 0,
            copied: Some(copied.clone()),
        };
        self.handle
            .update(|status| status.progress = Some(progress));
        copied
    }

    /// Records how far a replica has replayed the log.
    pub(super) fn note_replayed(self, applied: Index) {
        let behind = self
            .sender
            .positions()
            .entries_behind(applied, *self.replicas.log.applied().borrow());
        let now = self.replicas.runtime.now();
        self.handle.update(|status| match &mut status.progress {
            Some(known) if known.phase == RepairPhase::CatchingUp => known.behind = behind,
            other => {
                let copied = other.take().and_then(|known| known.copied);
                *other = Some(RepairProgress {
                    phase: RepairPhase::CatchingUp,
                    began: now,
                    behind,
                    behind_at_first: behind,
                    copied,
                });
            }
        });
    }
}
