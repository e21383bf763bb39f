//! Finds the place in a history that a time names. Every point-in-time recovery decides this here,
//! for backups, log entries and catalogs alike.
//!
//! Only the order of a history is certain. If a clock has jumped, the timestamps can pass the wanted
//! time more than once, and the restore is refused unless the operator chooses an occurrence.

use pyql_base::error::{Error, Result, SqlState};
use pyql_macros::Msgpack;
use pyql_raft::clock::JUMP_MICROS;
use serde::{Deserialize, Serialize};

use super::format::shown_time;

/// The target of a restore. Times are in microseconds since 1970.
#[derive(Clone, Copy, Debug)]
pub struct PointInTime {
    /// Changes up to and including this time are restored.
    pub time: i64,
    /// Decides if a clock has jumped and the log passes the time twice. With `None`, such a time is
    /// an error.
    pub occurrence: Option<Occurrence>,
    /// The period around `time` in which the clock is known to have jumped.
    pub jump: Option<(i64, i64)>,
}

/// Which place to choose in a log that passes a time twice, because a clock has jumped.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, Msgpack)]
#[serde(rename_all = "snake_case")]
pub enum Occurrence {
    /// Stops before the first later timestamp, which is right if a clock was behind for a while.
    First,
    /// Stops after the last earlier timestamp, which is right if a clock was ahead for a while.
    Last,
}

/// Is shown the items of a history in their order, and finds the last item to restore.
pub struct Search<T> {
    target: PointInTime,
    /// The result for each [`Occurrence`].
    first: Option<T>,
    last: Option<T>,
    /// The highest timestamp so far that is after the target.
    later: Option<i64>,
    /// The period whose timestamps make the result uncertain.
    conflict: Option<(i64, i64)>,
}

impl PointInTime {
    /// Without a time, the target is the end of the history.
    pub fn new(time: Option<i64>, occurrence: Option<Occurrence>) -> PointInTime {
        PointInTime {
            time: time.unwrap_or(i64::MAX),
            occurrence,
            jump: None,
        }
    }

    /// Whether all of the history is to be restored.
    pub fn is_end(self) -> bool {
        self.time == i64::MAX
    }

    /// Begins to look for this time among items that are passed to [`Search::see`].
    pub fn search<T>(self) -> Search<T> {
        Search {
            target: self,
            first: None,
            last: None,
            later: None,
            conflict: None,
        }
    }

    /// Runs a [`Search`] over items with their timestamps.
    pub fn find<T: Copy>(self, history: impl IntoIterator<Item = (T, i64)>) -> Result<Option<T>> {
        let mut search = self.search();
        history
            .into_iter()
            .for_each(|(item, time)| search.see(item, time));
        search.finish()
    }
}

impl<T: Copy> Search<T> {
    /// Takes the next item of the history, with its time in microseconds since 1970.
    pub fn see(&mut self, item: T, time: i64) {
        let jump = self
            .target
            .jump
            .filter(|jump| (jump.0..=jump.1).contains(&time));
        self.conflict = self.conflict.or(jump);
        if time > self.target.time {
            self.later = self.later.max(Some(time));
            return;
        }
        self.last = Some(item);
        match self.later {
            None => self.first = Some(item),
            Some(later) if later.saturating_sub(time) > JUMP_MICROS => {
                self.conflict.get_or_insert((time, later));
            }
            // The clocks of two leaders always differ a little.
            Some(_) => {}
        }
    }

    /// Whether an item after the target was seen.
    pub fn has_passed(&self) -> bool {
        self.later.is_some()
    }

    /// Returns `None` if all items are after the target. Fails with 55000 if the time is ambiguous.
    pub fn finish(self) -> Result<Option<T>> {
        match (self.target.occurrence, self.conflict) {
            (Some(Occurrence::Last), _) => Ok(self.last),
            (Some(Occurrence::First), _) | (None, None) => Ok(self.first),
            (None, Some((from, to))) => {
                let [time, from, to] = [self.target.time, from, to].map(shown_time);
                let message = format!(
                    "the time {time} is ambiguous: a clock has jumped, so the timestamps from {from} to {to} are unreliable"
                );
                Err(Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message).hint(
                    "Choose a time outside that period. Or add --occurrence last if the clock was ahead, \
                     or --occurrence first if it was behind, and check the restored rows.",
                ))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_that_is_passed_twice_needs_an_occurrence() {
        let find = |seconds: [i64; 4], occurrence| {
            let history = seconds
                .map(|second| second * 1_000_000)
                .into_iter()
                .enumerate();
            PointInTime::new(Some(50_000_000), occurrence)
                .find(history)
                .ok()
        };
        assert_eq!(find([10, 50, 60, 70], None), Some(Some(1)));
        assert_eq!(find([10, 51, 50, 70], None), Some(Some(0)));
        assert_eq!(find([40, 10, 99, 70], None), Some(Some(1)));
        assert_eq!(find([10, 99, 30, 70], None), None);
        assert_eq!(
            find([10, 99, 30, 70], Some(Occurrence::First)),
            Some(Some(0))
        );
        assert_eq!(
            find([10, 99, 30, 70], Some(Occurrence::Last)),
            Some(Some(2))
        );
    }
}
