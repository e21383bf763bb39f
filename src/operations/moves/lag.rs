//! Measures how far the data cluster is behind its source, by the time that
//! [heartbeats](pyql_source::capture) take to arrive. It needs no clock of the source.

use std::collections::VecDeque;
use std::time::Duration;

use pyql_base::runtime::Instant;
use pyql_engine::source::message::SourceError;

/// The maximum number of heartbeats that are awaited. Beyond it, the lag is overestimated.
const PENDING_MAX: usize = 4096;

/// A heartbeat that the source has committed.
pub(crate) struct Heartbeat {
    /// It is 0 if the agent writes no heartbeats, so that only the offset counts.
    pub(crate) number: u64,
    /// An offset of the change stream after the heartbeat.
    pub(crate) offset: u64,
    pub(crate) asked: Instant,
}

#[derive(Default)]
pub(crate) struct Lag {
    pending: VecDeque<Heartbeat>,
    /// When the last heartbeat that has arrived was asked for, and how long it took.
    arrived: Option<(Instant, Duration)>,
    /// When the next heartbeat is to be written.
    pub(crate) due: Option<Instant>,
    /// Whether the stream has passed a heartbeat without bringing it.
    pub(crate) has_missed: bool,
    /// Whether the last step has failed. All writes since the last heartbeat may then be missing.
    pub(crate) is_failing: bool,
}

impl Lag {
    pub(crate) fn expect(&mut self, heartbeat: Heartbeat) {
        self.pending.truncate(PENDING_MAX - 1);
        self.pending.push_back(heartbeat);
    }

    /// Records that the data cluster has the stream up to `offset`, whose last heartbeat has this
    /// `number`. Fails unless the stream has brought all heartbeats.
    pub(crate) fn reach(
        &mut self,
        offset: u64,
        number: u64,
        now: Instant,
    ) -> Result<(), SourceError> {
        let count = self
            .pending
            .iter()
            .take_while(|probe| probe.offset <= offset)
            .count();
        let Some(last) = self.pending.drain(..count).next_back() else {
            return Ok(());
        };
        if number < last.number {
            self.has_missed = true;
            let reason = "the change stream lacks pyql's heartbeat, so rows may be missing too. Make the server \
                log all changes of this database, and CALL pyql.reimport()";
            return Err(SourceError::Refused(reason.to_owned()));
        }
        if self.has_missed {
            let reason = "the change stream was incomplete for a while";
            return Err(SourceError::Lost(reason.to_owned()));
        }
        self.arrived = Some((last.asked, now.since(last.asked)));
        Ok(())
    }

    /// The lag also grows while no heartbeat is written, since nothing is followed then.
    pub(crate) fn seconds(&self, now: Instant) -> Option<f64> {
        let is_stuck = self.is_failing || self.has_missed;
        let last = self
            .arrived
            .map(|(asked, took)| if is_stuck { now.since(asked) } else { took });
        let mut awaited = self.pending.front().map(|probe| probe.asked);
        if last.is_some() {
            awaited = awaited.or(self.due);
        }
        last.max(awaited.map(|asked| now.since(asked)))
            .map(|lag| lag.as_secs_f64())
    }
}

#[cfg(test)]
mod tests {
    use pyql_base::runtime::Runtime;

    use super::*;

    #[tokio::test]
    async fn only_a_heartbeat_that_arrives_lowers_the_lag() {
        let mut lag = Lag::default();
        let start = Runtime::real().now();
        let at = |second| start + Duration::from_secs(second);
        let heartbeat = |number: u64| Heartbeat {
            number,
            offset: number * 10,
            asked: at(number),
        };
        lag.expect(heartbeat(1));
        lag.due = Some(at(2));
        lag.reach(10, 1, at(1)).unwrap();
        assert_eq!(lag.seconds(at(2)), Some(0.0));
        assert_eq!(lag.seconds(at(92)), Some(90.0));
        lag.expect(heartbeat(2));
        assert!(matches!(
            lag.reach(20, 1, at(2)),
            Err(SourceError::Refused(_))
        ));
        assert_eq!(lag.seconds(at(3)), Some(2.0));
        lag.expect(heartbeat(3));
        assert!(matches!(lag.reach(30, 3, at(3)), Err(SourceError::Lost(_))));
    }
}
