//! The course of the cluster time as one node has seen it, across its restarts.
//!
//! A node that starts eight days after its last heartbeat cannot tell an outage from a wrong clock.
//! So history ages only by time that has also passed on a monotonic clock.

use pyql_raft::clock::{JUMP_MICROS, Jumps};
use serde::{Deserialize, Serialize};

/// The maximum number of skips. Beyond it, the two that are closest in age are merged.
const SKIPS_MAX: usize = 32;

/// The clock of a client may be behind by this many microseconds without casting doubt on a node.
const CLIENT_SKEW_MAX: i64 = 60_000_000;

/// Times are in microseconds since 1970, and lengths in microseconds.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct Timeline {
    /// The time of the last heartbeat.
    pub(crate) time: i64,
    pub(crate) jumps: Jumps,
    /// The times of the heartbeats before and after the last restart.
    restart: Option<(i64, i64)>,
    /// The oldest first.
    skips: Vec<Skip>,
}

/// Time that has passed on the wall clock only.
#[derive(Clone, Copy, Serialize, Deserialize)]
struct Skip {
    length: i64,
    /// For how long the node has run since.
    age: i64,
}

impl Timeline {
    /// The timeline with which a new node continues another node's.
    pub(crate) fn inherited(&self, now: i64) -> Timeline {
        Timeline {
            time: self.time.min(now),
            restart: None,
            ..self.clone()
        }
    }

    /// Records the jumps that the first heartbeat of a process reveals.
    pub(crate) fn note_restart(&mut self, now: i64) {
        let step_back = self.time - now;
        let (stopped, started) = self.restart.unwrap_or((self.time, self.time));
        if step_back > JUMP_MICROS {
            // If the last run began with a step forward that this undoes, all of it was ahead.
            let was_ahead = started - stopped >= step_back - JUMP_MICROS;
            let from = if was_ahead { stopped.min(now) } else { now };
            self.jumps.add((from, self.time));
        } else if stopped - started > JUMP_MICROS && -step_back >= stopped - started {
            // The last run began with a step back that this undoes, so all of it was behind.
            self.jumps.add((started, now));
        }
        self.restart = Some((self.time, now));
    }

    /// The period since the last restart, if a client whose clock shows `now` finds the node ahead,
    /// and the node's time has skipped at least that much at the restart.
    pub(crate) fn ahead_of(&self, now: i64) -> Option<(i64, i64)> {
        let (stopped, started) = self.restart?;
        let is_ahead =
            (CLIENT_SKEW_MAX..=started - stopped + JUMP_MICROS).contains(&(self.time - now));
        is_ahead.then_some((stopped, self.time))
    }

    /// Moves on to `now`, while `elapsed` has passed on the monotonic clock. Returns the oldest time
    /// that must stay restorable if history is kept for `keep`.
    pub(crate) fn advance(&mut self, now: i64, elapsed: i64, keep: i64) -> i64 {
        self.skips.iter_mut().for_each(|skip| skip.age += elapsed);
        // By then all that was written before the skip is old enough, whatever the clock says.
        self.skips.retain(|skip| skip.age < keep);
        let length = now - self.time - elapsed;
        if length > JUMP_MICROS {
            self.skips.push(Skip { length, age: 0 });
        }
        let skips = &mut self.skips;
        if skips.len() > SKIPS_MAX
            && let Some(younger) = (1..skips.len())
                .min_by_key(|position| skips[position - 1].age - skips[*position].age)
        {
            skips[younger].length = skips[younger]
                .length
                .saturating_add(skips[younger - 1].length);
            skips.remove(younger - 1);
        }
        self.time = now;
        let lengths = skips.iter().map(|skip| skip.length);
        lengths.fold(now.saturating_sub(keep), i64::saturating_sub)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY: i64 = 86_400_000_000;

    #[test]
    fn history_ages_only_while_the_node_runs() {
        let mut timeline = Timeline::default();
        let mut oldest = |now, elapsed| timeline.advance(now * DAY, elapsed * DAY, 7 * DAY) / DAY;
        assert!(oldest(100, 0) < 0);
        assert_eq!(oldest(110, 10), 103);
        assert_eq!(oldest(118, 0), 103);
        assert_eq!(oldest(124, 6), 109);
        assert_eq!(oldest(125, 1), 118);
    }

    #[test]
    fn a_run_with_a_wrong_clock_is_a_jump_and_an_outage_is_not() {
        for error in [-30, 0, 30] {
            let mut timeline = Timeline::default();
            for start in [100, 103 + error, 106] {
                timeline.note_restart(start * DAY);
                timeline.advance((start + 2) * DAY, 2 * DAY, DAY);
            }
            for day in [104, 104 + error] {
                assert_eq!(timeline.jumps.around(day * DAY).is_some(), error != 0);
            }
        }
    }
}
