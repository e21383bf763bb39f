//! Divides a node's budget for retained log among its data clusters, and remembers how long a log
//! was at earlier times.

use std::collections::VecDeque;
use std::time::Duration;

use parking_lot::Mutex;
use pyql_base::error::Result;
use pyql_base::runtime::Instant;
use pyql_replication::replica::truncation::WINDOW;
use pyql_types::id::Index;

use super::compact::SHARE_BYTES_MIN;
use super::group::GroupHandle;

/// The interval at which a large log looks at the sizes of all others, and at which its end is noted.
const MEASURE_EVERY: Duration = Duration::from_secs(10);

/// The bytes that one log may retain, and when they were computed.
#[derive(Default)]
pub(super) struct LogShare(Mutex<Option<(Instant, u64)>>);

impl LogShare {
    /// Completes when an idle data cluster must look at its share again, since other logs may have grown.
    /// Never completes for a log that fits into any share.
    pub(super) async fn may_shrink(group: &GroupHandle) {
        group.runtime.sleep(MEASURE_EVERY).await;
        let size = group.log.size_up_to(Index(u64::MAX)).await;
        if size.is_ok_and(|bytes| bytes <= SHARE_BYTES_MIN) {
            std::future::pending().await
        }
    }

    /// Returns the share. A log gets whatever the smaller logs leave, so one database can use all of the
    /// budget, but cannot take it from the others.
    pub(super) async fn bytes(&self, group: &GroupHandle) -> Result<u64> {
        let budget = group.parts.log_retention.bytes;
        let logs = &group.parts.logs;
        let equal = (budget / logs.open_count().max(1) as u64).max(SHARE_BYTES_MIN);
        if group.log.size_up_to(Index(u64::MAX)).await? <= equal {
            return Ok(equal);
        }
        let now = group.runtime.now();
        let known = *self.0.lock();
        if let Some((_, bytes)) = known.filter(|(at, _)| now.since(*at) < MEASURE_EVERY) {
            return Ok(bytes);
        }
        let mut sizes = Vec::new();
        for log in logs.all() {
            // A log that cannot be read is about to be closed.
            sizes.push(log.size_up_to(Index(u64::MAX)).await.unwrap_or(0));
        }
        let bytes = largest_share(budget, sizes).max(equal);
        *self.0.lock() = Some((now, bytes));
        Ok(bytes)
    }
}

/// The size to which the largest logs can grow, or must be cut, so that all fit into the budget.
fn largest_share(mut budget: u64, mut sizes: Vec<u64>) -> u64 {
    sizes.sort_unstable();
    let mut share = budget;
    for (size, remaining) in sizes.iter().zip((1..=sizes.len() as u64).rev()) {
        share = budget / remaining;
        if *size >= share {
            break;
        }
        budget -= size;
    }
    share
}

/// The ends that a log has had while this node led, oldest first.
#[derive(Default)]
pub(super) struct EarlierEnds(Mutex<VecDeque<(Instant, Index)>>);

impl EarlierEnds {
    /// Records the present end, and forgets those that no [`WINDOW`] reaches any more.
    pub(super) fn note(&self, now: Instant, end: Index) {
        let mut ends = self.0.lock();
        if ends
            .back()
            .is_none_or(|(at, _)| now.since(*at) >= MEASURE_EVERY)
        {
            ends.push_back((now, end));
        }
        while ends.get(1).is_some_and(|(at, _)| now.since(*at) >= WINDOW) {
            ends.pop_front();
        }
    }

    /// An index that the log had reached at least this long ago; 0 if none is known.
    pub(super) fn before(&self, now: Instant, age: Duration) -> Index {
        let ends = self.0.lock();
        let found = ends.iter().rfind(|(at, _)| now.since(*at) >= age);
        found.map_or(Index(0), |(_, end)| *end)
    }
}

#[cfg(test)]
mod tests {
    use pyql_base::runtime::Runtime;

    use super::*;

    #[test]
    fn large_logs_share_what_the_small_logs_leave() {
        assert_eq!(largest_share(100, vec![500]), 100);
        assert_eq!(largest_share(100, vec![500, 10, 60]), 45);
        assert_eq!(largest_share(100, vec![20, 10]), 90);
    }

    #[test]
    fn the_window_begins_at_the_end_of_an_hour_ago() {
        let ends = EarlierEnds::default();
        let began = Runtime::real().now();
        for minute in 0..200 {
            let now = began + Duration::from_secs(60 * minute);
            ends.note(now, Index(minute));
            assert_eq!(ends.before(now, WINDOW), Index(minute.saturating_sub(60)));
        }
        assert_eq!(ends.0.lock().len(), 61);
    }
}
