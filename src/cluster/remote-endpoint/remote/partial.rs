//! Pushes down the parts of a [split](crate::rewrite::split) query, and runs its rest on their results.
//!
//! The results are in memory, and belong to one query, which therefore waits for no other. If they
//! are too large, or a part fails, the query runs on fetched rows instead. So the error of a part is
//! never shown, and the part may evaluate an expression for more rows than the query would.

use std::collections::{HashMap, HashSet};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use pyql_base::limits::Reservation;
use pyql_endpoint::message::PinRequest;
use pyql_endpoint::{Overlay, QueryRows, Read, ReadError, ReadLevel, RowStream, SnapshotId};
use pyql_executor::read::cancelled;
use pyql_expression::expression::Expression;
use pyql_expression::query::Query;
use pyql_expression::replay::Replay;
use pyql_plan::pushdown::has_limit;
use pyql_types::encode::encode_key;
use pyql_types::id::{Index, TableId};
use pyql_types::{Row, Type, Value, row_bytes};

use super::pins::Pins;
use crate::fetching::{FetchEstimate, RowFetcher};
use crate::pushdown::PushdownClient;
use crate::rewrite::split::{Extent, Part, Split, Splitter, TableRows};

/// The maximum number of rows of a part.
const ROWS_MAX: usize = 1 << 18;

/// The maximum number of rows of a part if a fetch is likely to need fewer.
const FEW_ROWS_MAX: usize = 1 << 10;

/// The maximum size of the results of one query's parts, in bytes.
const BYTES_MAX: usize = 32 << 20;

/// The number of runs of several parts until they have all seen the same state.
const RUNS_MAX: usize = 3;

/// The maximum number of terms of one query that are sent one by one, to find those that are refused.
const PROBES_MAX: usize = 16;

/// The maximum number of queries of which it is remembered that their parts were too large.
const OVERSIZED_MAX: usize = 1024;

/// The rest of a query, with the results of its parts.
pub(super) struct Remainder {
    query: Arc<Query>,
    overlay: Arc<Overlay>,
    /// A log entry that the results contain.
    pub(super) index: Index,
    /// The entry that must be stable before the results are shown.
    pub(super) changed: Index,
    _memory: Reservation,
}

/// A query that runs in several rounds.
struct Replayed {
    replay: Weak<Replay>,
    query: Arc<Query>,
    /// `None` if its rows are fetched.
    rest: Option<Arc<Remainder>>,
}

/// What outlasts one read.
#[derive(Default)]
pub(super) struct Remainders {
    /// Those that stand in for the snapshot of one query.
    pub(super) held: Mutex<HashMap<SnapshotId, Arc<Remainder>>>,
    /// Those of queries that call routines in a pinned snapshot. Each round must see the same rows in
    /// the same order. An entry is removed after its query has ended.
    replayed: Mutex<Vec<Replayed>>,
    /// The addresses of the queries whose parts were too large.
    oversized: Mutex<HashSet<usize>>,
}

impl Remainders {
    /// Frees the results of the queries that have ended.
    pub(super) fn forget_ended(&self) {
        let mut replayed = self.replayed.lock();
        replayed.retain(|known| known.replay.strong_count() > 0);
    }
}

/// Runs split queries on one replica.
pub(super) struct PartialReads<'a> {
    pub(super) pushdown: &'a PushdownClient,
    pub(super) fetching: &'a RowFetcher,
    pub(super) pins: &'a Pins,
    pub(super) remainders: &'a Remainders,
}

/// Why the parts of a split have no results.
enum Miss {
    /// The database cannot run a part, or it has failed there.
    Refused,
    TooLarge,
    Failed(ReadError),
}

impl PartialReads<'_> {
    /// Runs the rest of a query. The caller waits until [`Remainder::changed`] is stable.
    pub(super) async fn finish(
        &self,
        rest: &Arc<Remainder>,
        read: &Read,
    ) -> Result<QueryRows, ReadError> {
        let running = self
            .fetching
            .read_in_memory(read, &rest.query, &rest.overlay, rest.clone());
        Ok(QueryRows {
            index: rest.index,
            ..running.await?
        })
    }

    /// Runs the parts of a query. `None` if its rows must be fetched instead.
    pub(super) async fn run_parts(&self, read: &Read) -> Result<Option<Arc<Remainder>>, ReadError> {
        let replay = match (&read.context.calling.replay, read.snapshot) {
            (Some(replay), Some(_)) => Some(Arc::downgrade(replay)),
            _ => None,
        };
        if let Some(replay) = &replay {
            self.remainders.forget_ended();
            let replayed = self.remainders.replayed.lock();
            let is_same = |known: &&Replayed| {
                known.replay.ptr_eq(replay)
                    && (Arc::ptr_eq(&known.query, &read.query) || known.query == read.query)
            };
            if let Some(known) = replayed.iter().find(is_same) {
                return Ok(known.rest.clone());
            }
        }
        let found = read.cancel.run_until_cancelled(self.try_splits(read)).await;
        let found = found.ok_or_else(cancelled)?;
        // No other replica has a pinned snapshot, so a busy one is asked for its rows.
        let found = match found {
            Err(_) if read.snapshot.is_some() => None,
            found => found?.map(Arc::new),
        };
        let known = replay.map(|replay| Replayed {
            replay,
            query: read.query.clone(),
            rest: found.clone(),
        });
        self.remainders.replayed.lock().extend(known);
        Ok(found)
    }

    /// The first part that would be pushed down, in the language of the engine.
    pub(super) async fn explain(&self, read: &Read) -> Option<String> {
        let (splitter, _) = self.prepare(read)?;
        for split in Extent::ALL
            .into_iter()
            .filter_map(|extent| splitter.split(extent))
        {
            let part = split.parts.first()?;
            if let Ok(text) = self
                .pushdown
                .explain(&read_of(part, part.query.clone(), read))
                .await
            {
                return Some(text);
            }
        }
        None
    }

    /// Returns `None` if a query cannot be split, or if fetching its rows is likely to cost less.
    fn prepare(&self, read: &Read) -> Option<(Splitter, FetchEstimate)> {
        let pushdown = self.pushdown;
        if pushdown.check_allowed(read).is_err() || !RowFetcher::needs_rows(read) {
            return None;
        }
        let fetch = self.fetching.estimate(read);
        let is_oversized = || self.remainders.oversized.lock().contains(&address(read));
        if fetch.is_cached && (fetch.is_cache_small || is_oversized()) {
            return None;
        }
        let splitter = Splitter::new(read, pushdown.is_postgres(), pushdown.can_send_writes(read))?;
        // The lookups of a writing transaction may repeat for each row, and cached rows cost no round trip.
        let is_lookup = read.holds_locks && !fetch.is_wide && splitter.only_compares();
        (!is_lookup).then_some((splitter, fetch))
    }

    async fn try_splits(&self, read: &Read) -> Result<Option<Remainder>, ReadError> {
        let Some((mut splitter, fetch)) = self.prepare(read) else {
            return Ok(None);
        };
        let mut found = self.try_extents(&splitter, read, &fetch).await;
        if matches!(found, Err(Miss::Refused))
            && fetch.is_wide
            && self.find_refused(&mut splitter, read).await
        {
            found = self.try_extents(&splitter, read, &fetch).await;
        }
        match found {
            Ok(remainder) => Ok(Some(remainder)),
            Err(Miss::Refused) => Ok(None),
            Err(Miss::Failed(error)) => Err(error),
            Err(Miss::TooLarge) => {
                let mut oversized = self.remainders.oversized.lock();
                if oversized.len() >= OVERSIZED_MAX {
                    oversized.clear();
                }
                oversized.insert(address(read));
                Ok(None)
            }
        }
    }

    async fn try_extents(
        &self,
        splitter: &Splitter,
        read: &Read,
        fetch: &FetchEstimate,
    ) -> Result<Remainder, Miss> {
        let mut refused = None;
        for split in Extent::ALL
            .into_iter()
            .filter_map(|extent| splitter.split(extent))
        {
            if refused.as_ref() != Some(&split) {
                match self.in_one_state(&split, read, fetch).await {
                    Err(Miss::Refused) => refused = Some(split),
                    found => return found,
                }
            }
        }
        Err(Miss::Refused)
    }

    /// Asks the database for each term whether it can run it. Returns whether it has refused any.
    async fn find_refused(&self, splitter: &mut Splitter, read: &Read) -> bool {
        let probes = splitter.probes();
        // Without its only term, a query would select all rows.
        if !(2..=PROBES_MAX).contains(&probes.len()) {
            return false;
        }
        let mut found = false;
        for (term, query) in probes {
            let probe = Read {
                query: Arc::new(query),
                overlay: None,
                ..read.clone()
            };
            if matches!(self.pushdown.read(&probe).await, Err(ReadError::NotSent(_))) {
                splitter.refuse(term);
                found = true;
            }
        }
        found
    }

    /// Runs the parts so that all see the same state. That is so if none of their tables has changed
    /// since the first of them began. Otherwise they run again, if possible in a pinned snapshot.
    async fn in_one_state(
        &self,
        split: &Split,
        read: &Read,
        fetch: &FetchEstimate,
    ) -> Result<Remainder, Miss> {
        for run in 0..RUNS_MAX {
            let rest = self.run(split, read, fetch).await?;
            if split.parts.len() == 1 || read.snapshot.is_some() || rest.changed <= rest.index {
                return Ok(rest);
            }
            if run == 0 && self.pushdown.shares_snapshots() {
                break;
            }
        }
        if !self.pushdown.shares_snapshots() {
            return Err(Miss::Refused);
        }
        let request = PinRequest {
            incarnation: read.incarnation,
            level: read.level,
            schema: read.schema,
            adopted: None,
        };
        let pin = self.pins.open(request, None).await;
        let pin = pin.map_err(|_| Miss::Refused)?;
        // The snapshot stays open until this handle is dropped.
        self.pins.close(pin.id);
        let pinned = Read {
            level: ReadLevel::Evaluate(pin.index),
            snapshot: Some(pin.id),
            ..read.clone()
        };
        Ok(Remainder {
            index: pin.index,
            changed: pin.index,
            ..self.run(split, &pinned, fetch).await?
        })
    }

    async fn run(
        &self,
        split: &Split,
        read: &Read,
        fetch: &FetchEstimate,
    ) -> Result<Remainder, Miss> {
        let mut overlay = read.overlay.clone().unwrap_or_default();
        let limits = &read.context.limits;
        let mut memory = Reservation::new(limits);
        let bytes_max = BYTES_MAX.min(limits.statement_bytes() / 2);
        let mut index = Index(u64::MAX);
        let mut changed = Index(0);
        let mut bytes = 0;
        for part in &split.parts {
            let rows_max = rows_max(part, fetch);
            let request = self.request(part, read, &overlay, rows_max).await?;
            let (found, last_change) = self.pushdown.read(&request).await?;
            (index, changed) = (index.min(found.index), changed.max(last_change));
            let mut rows = Vec::new();
            let mut batches = Batches(Some(found.stream));
            while let Some(mut batch) = batches.next().await? {
                if rows.len() + batch.len() > rows_max {
                    return Err(Miss::TooLarge);
                }
                if let Some(table) = &part.table {
                    batch.iter_mut().for_each(|row| widen(row, table));
                }
                bytes += batch.iter().map(|row| row_bytes(row)).sum::<usize>();
                if bytes > bytes_max || memory.resize(bytes).is_err() {
                    return Err(Miss::TooLarge);
                }
                rows.append(&mut batch);
            }
            let overlay = Arc::make_mut(&mut overlay);
            if let Some(table) = part.table.as_ref().filter(|table| table.is_written) {
                rows = without_written(rows, table, overlay)?;
                hide_stored(overlay, table.table.id);
            }
            overlay.memory_tables.insert(part.result, Arc::new(rows));
        }
        Ok(Remainder {
            query: Arc::new(split.rest.clone()),
            overlay,
            index,
            changed,
            _memory: memory,
        })
    }

    /// The read for a part. `overlay` has the results of the parts before it.
    async fn request(
        &self,
        part: &Part,
        read: &Read,
        overlay: &Arc<Overlay>,
        rows_max: usize,
    ) -> Result<Read, Miss> {
        let mut query = part.query.clone();
        for keys in part.table.iter().flat_map(|table| &table.keys) {
            let found = self.fetching.read_in_memory(read, &keys.query, overlay, ());
            let mut batches = Batches(Some(found.await?.stream));
            let mut rows = Vec::new();
            while let Some(mut batch) = batches.next().await? {
                rows.append(&mut batch);
            }
            keys.restrict(&mut query, rows);
        }
        let too_many = Value::Int(rows_max as i64 + 1);
        (query.limit).get_or_insert(Expression::constant(too_many, Type::Int8));
        Ok(read_of(part, query, read))
    }
}

/// The read that runs `query` for a part of `whole`.
fn read_of(part: &Part, query: Query, whole: &Read) -> Read {
    Read {
        query: Arc::new(query),
        overlay: match part.table {
            Some(_) => None,
            None => whole.overlay.clone(),
        },
        ..whole.clone()
    }
}

/// Tells the queries of cached plans apart.
fn address(read: &Read) -> usize {
    Arc::as_ptr(&read.query).addr()
}

impl From<ReadError> for Miss {
    fn from(error: ReadError) -> Miss {
        match error {
            ReadError::NotSent(_) | ReadError::Statement(_) => Miss::Refused,
            other => Miss::Failed(other),
        }
    }
}

/// The rows of a result that were not taken yet.
struct Batches(Option<RowStream>);

impl Batches {
    async fn next(&mut self) -> Result<Option<Vec<Row>>, Miss> {
        if let Some(RowStream::Flowing(batches)) = &mut self.0 {
            return batches.recv().await.transpose().map_err(|_| Miss::Refused);
        }
        Ok(match self.0.take() {
            Some(RowStream::Ready(rows)) => Some(rows),
            _ => None,
        })
    }
}

fn rows_max(part: &Part, fetch: &FetchEstimate) -> usize {
    let fetches_fewer =
        fetch.stops_early && !has_limit(&part.query) || !fetch.is_wide && !part.is_selective();
    if fetches_fewer {
        FEW_ROWS_MAX
    } else {
        ROWS_MAX
    }
}

/// Gives a row of a part all columns of its table.
fn widen(row: &mut Row, table: &TableRows) {
    let read = std::mem::replace(row, vec![Value::Null; table.table.columns.len()]);
    for (position, value) in table.positions.iter().zip(read) {
        row[*position] = value;
    }
}

/// Removes the stored rows that the transaction has changed or deleted.
fn without_written(rows: Vec<Row>, table: &TableRows, overlay: &Overlay) -> Result<Vec<Row>, Miss> {
    let id = table.table.id;
    let positions = table.table.key_positions();
    let mut kept = Vec::with_capacity(rows.len());
    for row in rows {
        let key: Row = positions.iter().map(|at| row[*at].clone()).collect();
        let is_written = match &overlay.spilled {
            Some(spilled) => spilled.rows.holds(id, &key).map_err(|_| Miss::Refused)?,
            None => (overlay.tables.get(&id))
                .is_some_and(|written| written.rows().contains_key(&encode_key(&key))),
        };
        if !is_written {
            kept.push(row);
        }
    }
    Ok(kept)
}

/// Lets a table have only the rows that the transaction has written.
fn hide_stored(overlay: &mut Overlay, table: TableId) {
    if let Some(spilled) = &mut overlay.spilled {
        spilled.tables.insert(table, true);
    } else if let Some(written) = overlay.tables.get_mut(&table) {
        Arc::make_mut(written).truncated = true;
    }
}
