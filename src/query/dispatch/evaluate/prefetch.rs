//! Fetches the answers to many lookups in one request, because each request to an external replica
//! takes a round trip.
//!
//! Prefetching takes no locks and reports no errors. A statement still locks and looks up its keys one
//! after the other, and [`pyql_transaction::prefetched`] decides whether an answer is still current.
//! `upcoming` says which lookups a statement is about to make.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use pyql_catalog::schema::Table;
use pyql_transaction::lock::{LockKey, Mode, PRIMARY_KEY};
use pyql_transaction::prefetched::{Answer, GENERATION_BYTES, ReadPoint};
use pyql_transaction::state::KeptRow;
use pyql_types::fetch::{FetchedRows, RowFilter, RowRequest};
use pyql_types::id::Index;
use pyql_types::{Row, Value};

use super::executor::WriteExecutor;
use super::search::{Lookup, Search};
use crate::key_sets;

/// The maximum number of searches in one request.
const SEARCHES_MAX: usize = 16;

/// A search with more keys at once does not belong to a single row, so no more keys are predicted.
const KEYS_OF_ROW_MAX: usize = 4;

/// Keys of one search.
struct KeySet {
    search: Search,
    positions: Vec<usize>,
    /// The keys that the statement needs now, each with whether its answer is missing.
    needed: Vec<(Row, bool)>,
    /// The keys to fetch, the most urgent first.
    missing: Vec<Row>,
    /// The names of all keys that were considered.
    seen: HashSet<LockKey>,
}

impl WriteExecutor<'_> {
    /// Returns the prefetched rows for a lookup if they are the latest, and a log entry that they include.
    pub(super) fn prefetched(&self, name: LockKey) -> Option<(Index, Vec<Row>)> {
        // This comes first: the answer is current at a later time, so it includes this entry.
        let index = self.transaction.cluster.replicas.evaluation_index();
        let rows = self.current_answer(name)?.rows.iter();
        Some((index, rows.map(|(_, row)| row.clone()).collect()))
    }

    pub(super) fn current_answer(&self, name: LockKey) -> Option<&Answer> {
        let transaction = &*self.transaction;
        let prefetched = transaction.prefetched()?;
        let schema = transaction.stored_schema(&self.schema).version;
        let locks = &transaction.cluster.locks;
        let answer = prefetched.current(name, schema, locks, transaction.owner())?;
        self.is_as_stored(self.schema.table(answer.table)?)
            .then_some(answer)
    }

    /// Prepares for one lookup, and for those that are predicted to follow it.
    pub(super) async fn prefetch_one(&mut self, lookup: impl FnOnce() -> Lookup) {
        if self.prefetches {
            Box::pin(self.prefetch(vec![lookup()])).await;
        }
    }

    /// Prepares for lookups, and for those that are predicted to follow them. Returns the size of the
    /// answers that it has fetched.
    pub(super) async fn prefetch(&mut self, lookups: Vec<Lookup>) -> usize {
        let mut sets = self.key_sets(lookups);
        if sets.iter().all(|set| set.missing.is_empty()) {
            return 0;
        }
        for set in &mut sets {
            self.add_predicted(set);
        }

        // A single lookup is cheaper, since it shares its request with those of other sessions.
        if sets.iter().map(|set| set.missing.len()).sum::<usize>() < 2 {
            return 0;
        }

        // More answers would displace the first ones before they are used.
        let mut bytes = 0;
        sets.retain(|set| !set.missing.is_empty());
        while !sets.is_empty() && bytes < GENERATION_BYTES {
            let count = sets.len().min(SEARCHES_MAX);
            let Some(fetched) = self.fetch_some(&mut sets[..count]).await else {
                self.transaction.prefetched_mut().has_failed = true;
                break;
            };
            bytes += fetched;
            sets.retain(|set| !set.missing.is_empty());
        }
        bytes
    }

    /// Groups lookups by their searches, and leaves out those that cannot be prefetched.
    fn key_sets(&self, lookups: Vec<Lookup>) -> Vec<KeySet> {
        let mut sets: Vec<KeySet> = Vec::new();
        for Lookup { search, key } in lookups {
            let known = sets.iter().position(|set| set.search.id() == search.id());
            if known.is_none() {
                let Some(set) = self.empty_set(search) else {
                    continue;
                };
                sets.push(set);
            }
            let at = known.unwrap_or(sets.len() - 1);
            let set = &mut sets[at];
            let is_missing = self.add_if_missing(set, key.clone());
            set.needed.push((key, is_missing));
        }
        sets
    }

    fn empty_set(&self, search: Search) -> Option<KeySet> {
        if !self.may_prefetch(search.table()) {
            return None;
        }
        Some(KeySet {
            positions: search.positions()?,
            search,
            needed: Vec::new(),
            missing: Vec::new(),
            seen: HashSet::new(),
        })
    }

    pub(super) fn may_prefetch(&self, table: &Arc<Table>) -> bool {
        let prefetched = self.transaction.prefetched();
        prefetched.is_none_or(|prefetched| !prefetched.has_failed)
            && self.is_as_stored(table)
            && !self.schema.is_partitioned(table.id)
            && !self.transaction.write_set().is_truncated(table.id)
    }

    /// Whether the replicas have a table as the statement sees it.
    fn is_as_stored(&self, table: &Arc<Table>) -> bool {
        let transaction = &*self.transaction;
        let mut conversions = transaction.draft().conversions().iter();
        transaction.stored_schema(&self.schema).table(table.id) == Some(table)
            && !conversions.any(|conversion| conversion.table == table.id)
    }

    /// Adds a key to those to fetch, unless its lookup would need no replica. Returns whether it has.
    fn add_if_missing(&self, set: &mut KeySet, key: Row) -> bool {
        if !set.search.accepts(&set.positions, &key) {
            return false;
        }
        let name = set.search.name_of(&key);
        let is_missing = set.seen.insert(name)
            && self.current_answer(name).is_none()
            && !self.knows_row(&set.search, name, &key);
        if is_missing {
            set.missing.push(key);
        }
        is_missing
    }

    /// Whether the rows that the transaction has written or locked answer a lookup.
    pub(super) fn knows_row(&self, search: &Search, name: LockKey, key: &[Value]) -> bool {
        let (table, constraint) = search.id();
        match search {
            Search::Children(_) => false,
            _ if self.has_new_uuid(key) => true,
            Search::Unique(rules, position) if rules.uniques[*position].deferrable => false,
            Search::Parent(_) if matches!(self.kept(name), Some(KeptRow::Exists(_))) => true,
            _ if constraint == PRIMARY_KEY => {
                matches!(self.known_row(table, name, key), Ok(Some(_)))
            }
            _ => {
                let written = self.transaction.write_set().row_with(table, name, None);
                matches!(written, Ok(Some(_)))
            }
        }
    }

    /// Adds the keys that the next rows are expected to need.
    fn add_predicted(&mut self, set: &mut KeySet) {
        let needed = std::mem::take(&mut set.needed);
        if needed.len() > KEYS_OF_ROW_MAX {
            return;
        }
        let id = set.search.id();
        // The referencing columns may lack an index, which makes each needless search expensive.
        let may_count = needed.len() == 1 && !matches!(set.search, Search::Children(_));
        for (key, is_missing) in needed {
            let predictor = &mut self.transaction.prefetched_mut().predictor;
            let mut predicted = predictor.by_rows(id, &key, is_missing);
            if predicted.is_empty() && is_missing && may_count {
                predicted = predictor.by_counting(id, &key);
            }
            for key in predicted {
                self.add_if_missing(set, key);
            }
        }
    }

    /// Fetches the first keys of each set in one request. Returns the size of the answers.
    async fn fetch_some(&mut self, sets: &mut [KeySet]) -> Option<usize> {
        let cluster = self.transaction.cluster.clone();
        let read = self.read_point();

        let mut wanted = Vec::with_capacity(sets.len());
        let mut answers = Vec::with_capacity(sets.len());
        for set in sets.iter_mut() {
            let prefetched = self.transaction.prefetched_mut();
            let count = prefetched.keys_per_request(set.search.id());
            let keys: Vec<Row> = set.missing.drain(..count.min(set.missing.len())).collect();
            answers.push(self.empty_answers(&set.search, &keys, &read));
            wanted.push(RowRequest {
                table: set.search.table().id,
                rows: RowFilter::With {
                    positions: set.positions.clone(),
                    values: keys,
                },
                or_all: false,
            });
        }
        let found = key_sets::look_up(&cluster, &read, wanted, &self.wait_limits).await?;

        let prefetched = self.transaction.prefetched_mut();
        let mut bytes = 0;
        for (set, mut answers) in sets.iter().zip(answers) {
            distribute(set, &found, &mut answers)?;
            bytes += prefetched.add(set.search.id(), answers, &self.context.limits);
        }
        (!prefetched.has_failed).then_some(bytes)
    }

    /// Must be called before the request whose answers it describes.
    pub(super) fn read_point(&self) -> Arc<ReadPoint> {
        let cluster = &self.transaction.cluster;
        let watch = cluster.locks.watch_from(cluster.replicas.stable());
        Arc::new(ReadPoint {
            schema: self.transaction.stored_schema(&self.schema).version,
            index: cluster.replicas.evaluation_index(),
            watch,
        })
    }

    fn empty_answers(
        &self,
        search: &Search,
        keys: &[Row],
        read: &Arc<ReadPoint>,
    ) -> HashMap<LockKey, Answer> {
        let answer = |key: &Row| Answer {
            read: read.clone(),
            table: search.table().id,
            rows: Vec::new(),
            may_grow: self.may_gain_rows(search, key),
        };
        keys.iter()
            .map(|key| (search.name_of(key), answer(key)))
            .collect()
    }

    /// See [`Answer::may_grow`].
    fn may_gain_rows(&self, search: &Search, key: &[Value]) -> bool {
        let Search::Children(reference) = search else {
            return false;
        };
        let transaction = &*self.transaction;
        let locks = &transaction.cluster.locks;
        let is_held = |parent| locks.holds(transaction.owner(), parent, Mode::Update);
        !transaction.locks().blocks_writers(reference.child.id)
            && !reference.parent_lock_key(key).is_ok_and(is_held)
    }
}

/// Whether a row has a value of the right type for each column.
pub(super) fn fits(table: &Table, row: &Row) -> bool {
    let mut values = row.iter().zip(&table.columns);
    row.len() == table.columns.len() && values.all(|(value, column)| value.has_form_of(&column.ty))
}

/// Adds each row to the answer for its key. `None` if a row does not fit the table, since the agent
/// may be forged.
fn distribute(
    set: &KeySet,
    found: &[FetchedRows],
    answers: &mut HashMap<LockKey, Answer>,
) -> Option<()> {
    let table = set.search.table();
    let key_positions = table.key_positions();
    let of_table = found.iter().filter(|fetched| fetched.table == table.id);
    // Another search of the same table may have returned a row too.
    let mut seen = HashSet::new();
    for row in of_table.flat_map(|fetched| &fetched.rows) {
        if !fits(table, row) {
            return None;
        }
        let values_at = |positions: &[usize]| -> Row {
            let values = positions.iter().map(|position| row[*position].clone());
            values.collect()
        };
        let name = set.search.name_of(&values_at(&set.positions));
        let primary = LockKey::primary(table.id, &values_at(&key_positions));
        if let Some(answer) = answers.get_mut(&name)
            && seen.insert((name, primary))
        {
            answer.rows.push((primary, row.clone()));
        }
    }
    Some(())
}
