//! The cluster time: a wall clock that no single machine can set. It stamps log entries and backups,
//! and decides when history expires. Consistency never depends on it.
//!
//! Nodes read each other's clocks in their polls, and take the median. Where that decides nothing,
//! as with one or two nodes, the monotonic clock carries the last agreed time on. If the cluster
//! time has to jump after all, the affected period is remembered for point-in-time recovery.
//!
//! Times are in microseconds since 1970. An *offset* is a time minus this process's monotonic clock.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use pyql_base::runtime::{Instant, Runtime};
use pyql_macros::Msgpack;
use pyql_types::id::NodeId;
use serde::{Deserialize, Serialize};

const SECOND: i64 = 1_000_000;

/// Clocks agree if they differ by no more than this.
const SKEW_MAX: i64 = SECOND;

/// A larger step of the cluster time, or between the timestamps of two leaders, is a jump.
pub const JUMP_MICROS: i64 = 2 * SKEW_MAX;

/// A machine's own clock is used while it is this close to the cluster time, so that timestamps
/// compare exactly with `clock_timestamp()`.
const OWN_ERROR_MAX: i64 = SECOND / 10;

/// The age at which the reading of another node's clock no longer counts.
const READING_AGE_MAX: i64 = 10 * SECOND;

/// The rates of two clocks are assumed to differ by at most one part in this many.
const DRIFT_PARTS: i64 = 1000;

/// The longest time for which the only node of a cluster ignores a jump of its clock.
const HOLD_MAX: i64 = 600 * SECOND;

/// The maximum number of periods in [`Jumps`].
const JUMPS_MAX: usize = 32;

/// This node's estimate of the cluster time.
pub struct ClusterClock {
    runtime: Runtime,
    /// A copy of [`Agreement::offset`], so that writes need no lock.
    offset: AtomicI64,
    /// Whether this process has stamped a log entry. Until then a jump does no harm.
    has_stamped: AtomicBool,
    agreement: Mutex<Agreement>,
}

/// What a node tells other nodes about its own clock.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(super) struct ClockReport {
    time: i64,
    /// Whether the clock shows the time on which the cluster has last agreed.
    is_trusted: bool,
}

/// How well the clocks of the nodes support the cluster time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ClockState {
    /// No other node has reported its clock recently.
    #[default]
    Unknown,
    /// The cluster has a single node, whose clock runs steadily.
    Alone,
    /// Most clocks back the cluster time.
    Confirmed,
    /// Clocks contradict each other, and no majority decides between them.
    Disputed,
}

/// The periods in which timestamps are unreliable, in order, each with its first and last time.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, Msgpack)]
pub struct Jumps(Vec<(i64, i64)>);

#[derive(Default)]
struct Agreement {
    offset: i64,
    state: ClockState,
    /// Whether `offset` goes back to an agreement, and not just to this machine's clock.
    is_settled: bool,
    readings: BTreeMap<NodeId, Reading>,
    /// The monotonic times of the last agreement and of the last jump, or else of the start.
    agreed_at: i64,
    steady_since: i64,
    jumps: Jumps,
}

/// The bounds on the offset of another node's clock at the monotonic time `at`.
#[derive(Clone, Copy)]
struct Reading {
    low: i64,
    high: i64,
    at: i64,
    is_trusted: bool,
}

impl ClusterClock {
    pub(super) fn new(runtime: &Runtime) -> ClusterClock {
        let now = monotonic(runtime.now());
        let offset = runtime.unix_micros() - now;
        ClusterClock {
            runtime: runtime.clone(),
            offset: offset.into(),
            has_stamped: false.into(),
            agreement: Mutex::new(Agreement {
                offset,
                agreed_at: now,
                steady_since: now,
                ..Agreement::default()
            }),
        }
    }

    /// The cluster time, in microseconds since 1970. It can go back. Takes no lock.
    pub fn now(&self) -> i64 {
        let own = self.runtime.unix_micros();
        let agreed = monotonic(self.runtime.now()) + self.offset.load(Ordering::Relaxed);
        if (own - agreed).abs() <= OWN_ERROR_MAX {
            own
        } else {
            agreed
        }
    }

    /// The time for a log entry.
    pub(super) fn stamp(&self) -> i64 {
        if !self.has_stamped.load(Ordering::Relaxed) {
            self.has_stamped.store(true, Ordering::Relaxed);
        }
        self.now()
    }

    /// The result of the last comparison of the clocks.
    pub fn state(&self) -> ClockState {
        self.agreement.lock().state
    }

    /// The periods for which this process may have written wrong timestamps.
    pub fn jumps(&self) -> Jumps {
        self.agreement.lock().jumps.clone()
    }

    /// The time at which the clocks have last agreed, if they are disputed now.
    pub fn disputed_since(&self) -> Option<i64> {
        let agreement = self.agreement.lock();
        (agreement.state == ClockState::Disputed).then(|| agreement.agreed_at + agreement.offset)
    }

    /// The time before which a timestamp is certainly older than `age`. Returns `None` while that
    /// would rest on a single clock: the age must then pass on the monotonic clock, too.
    pub fn older_than(&self, age: Duration) -> Option<i64> {
        let agreement = self.agreement.lock();
        let is_backed = agreement.state == ClockState::Confirmed && agreement.jumps.0.is_empty();
        let has_passed = monotonic(self.runtime.now()) - agreement.steady_since >= micros(age);
        (is_backed || has_passed).then(|| self.now().saturating_sub(micros(age)))
    }

    pub(super) fn report(&self) -> ClockReport {
        let time = self.runtime.unix_micros();
        let is_trusted = self.agreement.lock().is_settled && (time - self.now()).abs() <= SKEW_MAX;
        ClockReport { time, is_trusted }
    }

    /// Records the report in the answer to a call that was sent at `sent`.
    pub(super) fn hear(&self, node: NodeId, report: ClockReport, sent: Instant) {
        let call = monotonic(sent)..monotonic(self.runtime.now());
        let is_first = self.agreement.lock().hear(node, report, call);
        // A node that has just started may be elected before the next round of polls.
        if is_first {
            self.tick(false);
        }
    }

    /// Compares the clocks, and sets the cluster time. `is_alone` says that there is no other node.
    pub(super) fn tick(&self, is_alone: bool) {
        let mut agreement = self.agreement.lock();
        let now = monotonic(self.runtime.now());
        let own = self.runtime.unix_micros() - now;
        // A pause between reading the two clocks would look like a jump.
        if monotonic(self.runtime.now()) - now > OWN_ERROR_MAX / 10 {
            return;
        }
        let jump = agreement.decide(own, now, is_alone);
        self.offset.store(agreement.offset, Ordering::Relaxed);
        if let Some(period) = jump
            && self.has_stamped.load(Ordering::Relaxed)
        {
            agreement.jumps.add(period);
            tracing::warn!("the cluster time has jumped; synchronize the clocks of the nodes");
        }
    }
}

impl Agreement {
    /// Returns whether there was no reading of that node before.
    fn hear(&mut self, node: NodeId, report: ClockReport, call: Range<i64>) -> bool {
        // A slow answer says too little, and an absurd time would overflow.
        if call.end - call.start > SKEW_MAX || !(0..i64::MAX / 4).contains(&report.time) {
            return false;
        }
        let mut new = Reading {
            low: report.time - call.end,
            high: report.time - call.start,
            at: call.end,
            is_trusted: report.is_trusted,
        };
        // Earlier bounds narrow the new bounds, unless the clock was set since.
        if let Some(old) = self.readings.get(&node) {
            let drift = (new.at - old.at).abs() / DRIFT_PARTS;
            let low = new.low.max(old.low - drift);
            let high = new.high.min(old.high + drift);
            if low <= high {
                (new.low, new.high) = (low, high);
            }
        }
        self.readings.insert(node, new).is_none()
    }

    /// Sets the offset and the state, given the offset of this machine's clock. If that is a jump,
    /// returns the period since the last agreement, by both the old and the new time.
    fn decide(&mut self, own: i64, now: i64, is_alone: bool) -> Option<(i64, i64)> {
        self.readings
            .retain(|_, reading| now - reading.at <= READING_AGE_MAX);
        let old = self.offset;
        let since = self.agreed_at;
        (self.offset, self.state) = if self.readings.is_empty() {
            self.judge_own(own, now, is_alone)
        } else {
            self.vote(own)
        };
        if matches!(self.state, ClockState::Alone | ClockState::Confirmed) {
            (self.is_settled, self.agreed_at) = (true, now);
        }
        if (self.offset - old).abs() <= JUMP_MICROS {
            return None;
        }
        self.steady_since = now;
        Some((since + old.min(self.offset), now + old.max(self.offset)))
    }

    fn judge_own(&self, own: i64, now: i64, is_alone: bool) -> (i64, ClockState) {
        let step = (own - self.offset).abs();
        // A step that lasts is taken for a correction, since nobody else can tell.
        let has_lasted = is_alone && now - self.agreed_at >= step.min(HOLD_MAX);
        if step > SKEW_MAX && !has_lasted {
            (self.offset, ClockState::Disputed)
        } else if is_alone {
            (own, ClockState::Alone)
        } else {
            (own, ClockState::Unknown)
        }
    }

    fn vote(&self, own: i64) -> (i64, ClockState) {
        let estimate = |reading: &Reading| {
            if (reading.low..=reading.high).contains(&own) {
                own
            } else {
                reading.low.midpoint(reading.high)
            }
        };
        let mut offsets: Vec<_> = self.readings.values().map(estimate).chain([own]).collect();
        offsets.sort_unstable();
        let low = offsets[(offsets.len() - 1) / 2];
        let high = offsets[offsets.len() / 2];
        if high - low <= SKEW_MAX {
            return (own.clamp(low, high), ClockState::Confirmed);
        }
        // A node that starts into a tie follows a node that knows the last agreed time.
        let trusted = self
            .readings
            .values()
            .find(|reading| reading.is_trusted && !self.is_settled);
        (trusted.map_or(self.offset, estimate), ClockState::Disputed)
    }
}

impl Jumps {
    /// Adds a period. Overlapping periods are merged, and so are the oldest if there are too many.
    pub fn add(&mut self, period: (i64, i64)) {
        self.0.push(period);
        self.0.sort_unstable();
        self.0.dedup_by(|next, kept| {
            let overlaps = next.0 <= kept.1;
            if overlaps {
                kept.1 = kept.1.max(next.1);
            }
            overlaps
        });
        if self.0.len() > JUMPS_MAX {
            self.0[0].1 = self.0.remove(1).1;
        }
    }

    /// Merges in the periods of another list, as [`Jumps::add`] does.
    pub fn add_all(&mut self, other: &Jumps) {
        other.0.iter().for_each(|period| self.add(*period));
    }

    /// The period that includes a time.
    pub fn around(&self, time: i64) -> Option<(i64, i64)> {
        self.0
            .iter()
            .copied()
            .find(|period| (period.0..=period.1).contains(&time))
    }
}

/// A duration in the unit of the cluster time.
pub fn micros(duration: Duration) -> i64 {
    i64::try_from(duration.as_micros()).unwrap_or(i64::MAX)
}

fn monotonic(instant: Instant) -> i64 {
    micros(instant.elapsed_since_start())
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: i64 = 3600 * SECOND;
    const RIGHT: i64 = 1000 * HOUR;

    fn started_with(offset: i64) -> Agreement {
        Agreement {
            offset,
            ..Agreement::default()
        }
    }

    /// Runs a round of polls. The first offset is the node's own.
    fn round(agreement: &mut Agreement, now: i64, offsets: &[i64]) -> Option<(i64, i64)> {
        for (node, offset) in (1..).zip(&offsets[1..]) {
            let report = ClockReport {
                time: now + offset,
                is_trusted: *offset == RIGHT,
            };
            agreement.hear(NodeId(node), report, now..now);
        }
        agreement.decide(offsets[0], now, offsets.len() == 1)
    }

    #[test]
    fn no_single_clock_moves_the_cluster_time() {
        for nodes in 1..=6 {
            for wrong in 0..nodes {
                for error in [-200 * HOUR, -5 * SECOND, 5 * SECOND, 200 * HOUR] {
                    let mut running = started_with(RIGHT);
                    let mut offsets = vec![RIGHT; nodes];
                    round(&mut running, 0, &offsets);
                    offsets[wrong] += error;
                    assert_eq!(round(&mut running, SECOND, &offsets), None);
                    assert_eq!(running.offset, RIGHT);
                    assert_eq!(running.state == ClockState::Disputed, nodes < 3);
                    let mut restarted = started_with(offsets[0]);
                    round(&mut restarted, 0, &offsets);
                    assert_eq!(restarted.offset == RIGHT, nodes > 1);
                }
            }
        }
    }

    #[test]
    fn a_single_node_adopts_a_lasting_step_and_reports_the_jump() {
        let mut agreement = started_with(RIGHT - HOUR);
        assert_eq!(round(&mut agreement, SECOND, &[RIGHT]), None);
        let jump = round(&mut agreement, HOLD_MAX, &[RIGHT]);
        assert_eq!(jump, Some((RIGHT - HOUR, RIGHT + HOLD_MAX)));
        assert_eq!(
            (agreement.offset, agreement.state),
            (RIGHT, ClockState::Alone)
        );
    }

    #[test]
    fn jumps_are_bounded_without_forgetting_a_period() {
        let mut jumps = Jumps::default();
        (0..100).for_each(|number| jumps.add((10 * number, 10 * number + 2)));
        assert_eq!(jumps.0.len(), JUMPS_MAX);
        assert!((0..100).all(|number| jumps.around(10 * number + 1).is_some()));
        assert_eq!(jumps.around(985), None);
    }
}
