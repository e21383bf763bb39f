//! Which queries of a data cluster cost more than sending them, and which replicas refuse them.
//!
//! A time is counted until the first rows. An estimate falls at once and rises slowly, because a
//! single slow read is usually due to other load.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use pyql_base::runtime::Instant;
use pyql_types::id::ReplicaId;

/// The CPU time that a call to another process costs its two sides.
const SENDING_COST: Duration = Duration::from_micros(200);

/// An estimate or a refusal is kept for this time, or for [`LIFETIME_FACTOR`] times as long as its
/// read took. So asking an unsuitable replica again takes at most a hundredth of the time.
const LIFETIME_MIN: Duration = Duration::from_secs(30);
const LIFETIME_FACTOR: u32 = 100;

/// The number of estimates that are kept. Another estimate replaces the one that expires first.
const ESTIMATES_MAX: usize = 1024;

/// A hash of a query without its constants.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Shape(pub u64);

/// Estimates of how long each query takes on this node.
#[derive(Default)]
pub struct ReadTimes {
    /// A key with a replica stands for a refusal of that replica.
    estimates: Mutex<BTreeMap<(Shape, Option<ReplicaId>), Estimate>>,
}

#[derive(Clone, Copy)]
struct Estimate {
    time: Duration,
    expires: Instant,
}

impl ReadTimes {
    /// Returns the time of a query on the node, if that is known to exceed the cost of sending it.
    pub fn cost(&self, shape: Shape, now: Instant) -> Option<Duration> {
        self.get((shape, None), now)
    }

    /// Whether it was recently useless to send a query to a replica.
    pub fn is_refused(&self, shape: Shape, replica: ReplicaId, now: Instant) -> bool {
        self.get((shape, Some(replica)), now).is_some()
    }

    /// Records a read on a replica of this node. A quick read discards the estimate.
    pub fn record_on_node(&self, shape: Shape, took: Duration, now: Instant) {
        if took < SENDING_COST {
            self.estimates.lock().remove(&(shape, None));
        } else {
            self.record((shape, None), took, now);
        }
    }

    /// Records that sending a query to a replica has only wasted the time `took`.
    pub fn record_refusal(&self, shape: Shape, replica: ReplicaId, took: Duration, now: Instant) {
        self.record((shape, Some(replica)), took, now);
    }

    fn get(&self, key: (Shape, Option<ReplicaId>), now: Instant) -> Option<Duration> {
        let estimate = *self.estimates.lock().get(&key)?;
        (now < estimate.expires).then_some(estimate.time)
    }

    fn record(&self, key: (Shape, Option<ReplicaId>), took: Duration, now: Instant) {
        let mut estimates = self.estimates.lock();
        let earlier = estimates.remove(&key);
        if estimates.len() >= ESTIMATES_MAX {
            let first = estimates
                .iter()
                .min_by_key(|(_, estimate)| estimate.expires);
            let first = first.map(|(key, _)| *key);
            first.and_then(|key| estimates.remove(&key));
        }
        let time = earlier.map_or(took, |estimate| took.min((took + estimate.time) / 2));
        let expires = now + LIFETIME_MIN.max(time * LIFETIME_FACTOR);
        estimates.insert(key, Estimate { time, expires });
    }
}

#[cfg(test)]
mod tests {
    use pyql_base::runtime::Runtime;

    use super::*;

    const SHAPE: Shape = Shape(1);

    fn millis(count: u64) -> Duration {
        Duration::from_millis(count)
    }

    #[test]
    fn an_estimate_rises_slowly_and_falls_at_once() {
        let times = ReadTimes::default();
        let now = Runtime::simulated(1).now();
        for (took, cost) in [(1, Some(1)), (9, Some(5)), (2, Some(2)), (0, None)] {
            times.record_on_node(SHAPE, millis(took), now);
            assert_eq!(times.cost(SHAPE, now), cost.map(millis));
        }
    }

    #[test]
    fn a_refusal_concerns_one_replica_and_expires() {
        let times = ReadTimes::default();
        let now = Runtime::simulated(1).now();
        times.record_refusal(SHAPE, ReplicaId(2), millis(1000), now);
        assert!(!times.is_refused(SHAPE, ReplicaId(3), now));
        assert!(times.is_refused(SHAPE, ReplicaId(2), now + millis(99_000)));
        assert!(!times.is_refused(SHAPE, ReplicaId(2), now + millis(100_000)));
    }

    #[test]
    fn the_estimates_of_long_queries_outlast_many_others() {
        let times = ReadTimes::default();
        let now = Runtime::simulated(1).now();
        times.record_on_node(SHAPE, millis(1000), now);
        for other in 2..3000 {
            times.record_on_node(Shape(other), millis(1), now);
        }
        assert_eq!(times.estimates.lock().len(), ESTIMATES_MAX);
        assert!(times.cost(SHAPE, now).is_some());
    }
}
