//! The recent reads and written rows of each database on this node, for the console's charts.
//!
//! They are derived from counters that exist anyway, so statements do no work for them.

use std::collections::{BTreeMap, VecDeque};

use parking_lot::Mutex;
use pyql_manager::NodeParts;
use pyql_types::id::ClusterId;

use crate::history::SAMPLES_MAX;

/// The number of databases in a sample. The busiest are kept.
const DATABASES_MAX: usize = 200;

/// A Unix time in seconds, and the reads and written rows of each database since the sample before.
/// Idle databases are left out.
pub(crate) type LoadSample = (i64, Vec<(ClusterId, [u64; 2])>);

#[derive(Default)]
pub(crate) struct DatabaseLoad(Mutex<Samples>);

#[derive(Default)]
struct Samples {
    /// The last totals of the reads by replica, and of the written rows by database.
    reads: BTreeMap<u64, u64>,
    rows: BTreeMap<ClusterId, u64>,
    recent: VecDeque<LoadSample>,
}

impl DatabaseLoad {
    pub(crate) fn sample(&self, time: i64, parts: &NodeParts) {
        let reads = parts.metrics.reads.of_this_node().into_iter();
        let reads: BTreeMap<_, _> = reads
            .map(|(id, reads)| (id, reads.whole + reads.fetched))
            .collect();
        let rows: BTreeMap<_, _> = parts
            .all_led()
            .iter()
            .map(|cluster| {
                let tables = cluster.statistics.counts(|_| true).tables;
                let rows = tables
                    .values()
                    .map(|table| table.inserted + table.updated + table.deleted);
                (cluster.id, rows.sum::<u64>())
            })
            .collect();
        let open: Vec<_> = parts
            .logs
            .all()
            .iter()
            .filter_map(|log| log.cluster())
            .collect();
        let mut samples = self.0.lock();
        let mut loads: Vec<_> = open
            .iter()
            .map(|state| {
                let read = state
                    .replicas
                    .keys()
                    .map(|id| growth(&samples.reads, &reads, id.0));
                (
                    state.id,
                    [read.sum::<u64>(), growth(&samples.rows, &rows, state.id)],
                )
            })
            .collect();
        loads.retain(|(_, load)| *load != [0, 0]);
        loads.sort_by_key(|(_, [reads, rows])| std::cmp::Reverse(reads + rows));
        loads.truncate(DATABASES_MAX);
        loads.shrink_to_fit();
        if samples.recent.len() == SAMPLES_MAX {
            samples.recent.pop_front();
        }
        samples.recent.push_back((time, loads));
        samples.reads = reads;
        samples.rows = rows;
    }

    /// Returns the samples that were taken after a Unix time.
    pub(crate) fn after(&self, time: i64) -> Vec<LoadSample> {
        let samples = self.0.lock();
        samples
            .recent
            .iter()
            .filter(|sample| sample.0 > time)
            .cloned()
            .collect()
    }
}

/// A counter that was reset has not grown.
fn growth<K: Ord>(before: &BTreeMap<K, u64>, now: &BTreeMap<K, u64>, key: K) -> u64 {
    let [before, now] = [before, now].map(|sample| sample.get(&key).copied().unwrap_or(0));
    now.saturating_sub(before)
}
