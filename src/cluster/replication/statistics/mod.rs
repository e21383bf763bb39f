//! Counts transactions, written rows and statements for the `pg_stat` relations. The counters
//! begin anew with each leader.

mod statements;

use std::collections::HashMap;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use pyql_base::error::Result;
use pyql_base::runtime::Instant;
use pyql_executor::sizes::SizeEstimate;
use pyql_expression::monitor::Stored;
use pyql_system_views::statistics::{DatabaseCounts, RowCounts};
use pyql_transaction::lock::Owner;
use pyql_types::id::TableId;
use pyql_types::write::Write;

use super::replica::Replicas;
pub use statements::Statements;

/// The number of shards of the counters, which keeps contention between sessions low.
const SHARDS: usize = 16;

/// A size whose measurement takes longer than this is cached for [`SIZE_REUSE`] times that
/// duration, so that monitoring takes little of the node's time.
const QUICK_MEASURE: Duration = Duration::from_millis(20);
const SIZE_REUSE: u32 = 100;

/// The activity counters of one data cluster on this node.
pub struct Statistics {
    shards: [Shard; SHARDS],
    tables: Mutex<HashMap<TableId, RowCounts>>,
    /// The rows of `pg_stat_statements`.
    pub statements: Statements,
    /// The maintenance and the statistics of the external replicas' servers.
    pub servers: crate::maintenance::Servers,
    /// The cached results of slow measurements, each with its expiry time.
    sizes: Mutex<HashMap<Stored, (SizeEstimate, Instant)>>,
    /// When the counters were last reset, in microseconds since 2000-01-01 UTC.
    reset_at: AtomicI64,
}

#[derive(Default)]
#[repr(align(64))]
struct Shard([AtomicU64; 4]);

/// What `pg_stat_database` counts.
#[derive(Clone, Copy)]
pub enum StatisticsEvent {
    /// The column `xact_commit`.
    Commit,
    /// The column `xact_rollback`.
    Rollback,
    /// The column `deadlocks`.
    Deadlock,
    /// The column `sessions`.
    Session,
}

impl Statistics {
    /// Begins at zero. `now` is in microseconds since 2000-01-01 UTC.
    pub fn new(now: i64) -> Statistics {
        Statistics {
            shards: Default::default(),
            tables: Mutex::default(),
            statements: Statements::default(),
            servers: Default::default(),
            sizes: Mutex::default(),
            reset_at: now.into(),
        }
    }

    /// Counts one event. `session` only selects the shard.
    pub fn count(&self, session: Owner, event: StatisticsEvent) {
        self.add(session, event, 1);
    }

    /// Like [`Self::count`] for several events.
    pub fn add(&self, session: Owner, event: StatisticsEvent, count: u64) {
        self.shards[session.0 as usize % SHARDS].0[event as usize]
            .fetch_add(count, Ordering::Relaxed);
    }

    /// Returns a count and sets it to zero.
    pub fn take(&self, event: StatisticsEvent) -> u64 {
        let all = self.shards.iter().map(|shard| &shard.0[event as usize]);
        all.map(|counter| counter.swap(0, Ordering::Relaxed)).sum()
    }

    /// Counts the rows of writes that go to the log. A point write counts even if it finds no row.
    pub fn count_rows(&self, writes: &[Write]) {
        let mut tables = self.tables.lock();
        for write in writes {
            let [table] = write.tables() else { continue };
            let counts = tables.entry(*table).or_default();
            match write {
                Write::Insert { rows, .. } => counts.inserted += rows.len() as u64,
                Write::Update { .. } => counts.updated += 1,
                Write::Delete { .. } => counts.deleted += 1,
                Write::Rows { changes, .. } => {
                    for change in changes {
                        match (&change.before, &change.after) {
                            (None, _) => counts.inserted += 1,
                            (_, None) => counts.deleted += 1,
                            _ => counts.updated += 1,
                        }
                    }
                }
                Write::Truncate { .. } | Write::EndOfStatement => {}
            }
        }
    }

    /// Returns the counters, and forgets those of tables that do not exist.
    pub fn counts(&self, exists: impl Fn(TableId) -> bool) -> DatabaseCounts {
        let sum = |event: StatisticsEvent| {
            let all = self.shards.iter().map(|shard| &shard.0[event as usize]);
            all.map(|counter| counter.load(Ordering::Relaxed)).sum()
        };
        let mut tables = self.tables.lock();
        tables.retain(|id, _| exists(*id));
        DatabaseCounts {
            commits: sum(StatisticsEvent::Commit),
            rollbacks: sum(StatisticsEvent::Rollback),
            deadlocks: sum(StatisticsEvent::Deadlock),
            sessions: sum(StatisticsEvent::Session),
            tables: tables.clone(),
            reset_at: self.reset_at.load(Ordering::Relaxed),
        }
    }

    /// Clears the counters of the database and its tables. `now` is as for [`Self::new`].
    pub fn reset(&self, now: i64) {
        let counters = self.shards.iter().flat_map(|shard| &shard.0);
        counters.for_each(|counter| counter.store(0, Ordering::Relaxed));
        self.tables.lock().clear();
        self.reset_at.store(now, Ordering::Relaxed);
    }

    /// Like [`Replicas::measure`], but reuses the result of a slow measurement for a while.
    pub fn size(&self, replicas: &Replicas, stored: Stored) -> Result<Option<SizeEstimate>> {
        let began = replicas.runtime.now();
        let mut sizes = self.sizes.lock();
        sizes.retain(|_, (_, until)| *until > began);
        if let Some((size, _)) = sizes.get(&stored) {
            return Ok(Some(*size));
        }
        drop(sizes);
        let size = replicas.measure(stored)?;
        let took = replicas.runtime.now().since(began);
        if let Some(size) = size
            && took > QUICK_MEASURE
        {
            let until = began + took * SIZE_REUSE;
            self.sizes.lock().insert(stored, (size, until));
        }
        Ok(size)
    }
}
