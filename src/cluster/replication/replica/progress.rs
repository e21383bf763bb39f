//! The progress of a repair, for status displays: the phase, the rows or
//! entries that are done, the rate and the time left.

use std::sync::Arc;
use std::time::Duration;

use pyql_base::runtime::Instant;
use pyql_endpoint::{CopyProgress, Fault};
use pyql_types::id::Index;

use super::RowCheck;
use super::repair::Repair;

/// The time for which a copy may read no row, as while a server builds indexes. Then another source is tried.
const STALL_MAX: Duration = Duration::from_secs(3600);

/// The phase of a repair.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RepairPhase {
    /// Another replica writes a copy.
    Copying,
    /// The replica loads the rows of the copy.
    Loading,
    /// The replica has all rows, and builds its indexes and constraints.
    Finishing,
    /// The replica replays the log.
    CatchingUp,
    /// The replica's rows are compared with those of a copy, or of the other replicas.
    Comparing,
}

impl RepairPhase {
    /// The phase as operators see it, such as "catching up".
    pub fn name(self) -> &'static str {
        match self {
            RepairPhase::Copying => "copying",
            RepairPhase::Loading => "loading",
            RepairPhase::Finishing => "finishing",
            RepairPhase::CatchingUp => "catching up",
            RepairPhase::Comparing => "comparing",
        }
    }
}

/// The progress of a repair.
#[derive(Clone, Debug)]
pub struct RepairProgress {
    phase: RepairPhase,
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
    /// The estimated rest of this phase; `None` before any progress, or without a total.
    pub seconds_left: Option<f64>,
}

impl RepairProgress {
    /// What the repair is doing now.
    pub fn phase(&self) -> RepairPhase {
        match (self.phase, self.rows()) {
            (RepairPhase::Loading, Some((done, all))) if all > 0 && done >= all => {
                RepairPhase::Finishing
            }
            (phase, _) => phase,
        }
    }

    /// The number of rows that are done, and of all rows or 0.
    fn rows(&self) -> Option<(u64, u64)> {
        self.copied.as_ref().map(|copied| copied.get())
    }

    /// Computes the rate and the remaining time of the current phase.
    pub fn pace(&self, now: Instant) -> RepairPace {
        let seconds = now.since(self.began).as_secs_f64();
        let rows = self.rows();
        let (done, all) = match self.phase() {
            RepairPhase::Finishing => (0, 0),
            RepairPhase::CatchingUp => {
                let done = self.behind_at_first.saturating_sub(self.behind);
                (done, done + self.behind)
            }
            _ => rows.unwrap_or_default(),
        };
        let reads_rows = !matches!(
            self.phase(),
            RepairPhase::CatchingUp | RepairPhase::Finishing
        );
        let left = all.saturating_sub(done);
        RepairPace {
            rows: rows.map(|(done, _)| done),
            // A table may have grown since it was counted.
            of_rows: rows.map(|(done, all)| if all > 0 { all.max(done) } else { 0 }),
            rows_per_second: (reads_rows && seconds > 0.0).then(|| done as f64 / seconds),
            seconds_left: (done > 0 && all > 0).then(|| left as f64 * seconds / done as f64),
        }
    }
}

impl Repair<'_> {
    /// Runs a copy as long as it makes progress.
    pub(super) async fn unless_stalled<T>(
        self,
        mut copy: impl Future<Output = Result<T, Fault>> + Unpin,
    ) -> Result<T, Fault> {
        let reached = || {
            let progress = self.handle.status().progress?;
            Some((progress.phase(), progress.rows()))
        };
        loop {
            let before = reached();
            if let Ok(done) = self.replicas.runtime.timeout(STALL_MAX, &mut copy).await {
                return done;
            }
            if reached() == before {
                let minutes = STALL_MAX.as_secs() / 60;
                let reason = format!("the copy has made no progress for {minutes} minutes");
                return Err(Fault::Failed(reason));
            }
        }
    }

    /// Records that a phase with `total` rows begins, and returns the counters for its progress.
    pub(super) fn begin_phase(self, phase: RepairPhase, total: u64) -> Arc<CopyProgress> {
        let copied = Arc::new(CopyProgress::default());
        copied.set(0, total);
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
            Some(_) if status.row_check == RowCheck::UnderWay => {}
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

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the phase and the pace after ten seconds. `rows` has the rows that are done and all rows.
    /// `behind` has the entries to replay, at first and now.
    fn after_ten_seconds(
        phase: RepairPhase,
        rows: (u64, u64),
        behind: (u64, u64),
    ) -> (RepairPhase, RepairPace) {
        let copied = Arc::new(CopyProgress::default());
        copied.set(rows.0, rows.1);
        let began = Instant::current();
        let progress = RepairProgress {
            phase,
            began,
            behind: behind.1,
            behind_at_first: behind.0,
            copied: Some(copied),
        };
        let pace = progress.pace(began + Duration::from_secs(10));
        (progress.phase(), pace)
    }

    #[test]
    fn time_left_of_a_copy_follows_its_mean_rate() {
        for (done, all, of_rows, rate, seconds_left) in [
            (200, 1000, 1000, 20.0, Some(40.0)),
            (0, 1000, 1000, 0.0, None),
            // The total is unknown.
            (200, 0, 0, 20.0, None),
            // A table has grown since it was counted.
            (1200, 1000, 1200, 120.0, Some(0.0)),
        ] {
            let (_, pace) = after_ten_seconds(RepairPhase::Copying, (done, all), (0, 0));
            let expected = RepairPace {
                rows: Some(done),
                of_rows: Some(of_rows),
                rows_per_second: Some(rate),
                seconds_left,
            };
            assert_eq!(pace, expected);
        }
    }

    #[test]
    fn building_indexes_has_no_time_left() {
        let (phase, pace) = after_ten_seconds(RepairPhase::Loading, (500, 1000), (0, 0));
        assert_eq!(phase, RepairPhase::Loading);
        assert_eq!(pace.seconds_left, Some(10.0));

        let (phase, pace) = after_ten_seconds(RepairPhase::Loading, (1000, 1000), (0, 0));
        assert_eq!(phase, RepairPhase::Finishing);
        assert_eq!((pace.rows_per_second, pace.seconds_left), (None, None));
    }

    #[test]
    fn time_left_of_a_replay_follows_the_backlog() {
        for (behind, seconds_left) in [(75, Some(30.0)), (100, None), (150, None)] {
            let (_, pace) = after_ten_seconds(RepairPhase::CatchingUp, (1000, 1000), (100, behind));
            assert_eq!(pace.seconds_left, seconds_left, "{behind}");
            assert_eq!(pace.rows_per_second, None);
        }
    }
}
