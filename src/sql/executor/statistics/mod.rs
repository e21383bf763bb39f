//! Samples the tables of a file for the optimizer, when a query needs them.
//!
//! Samples are kept in memory, and replaced once their table has changed much or for long. Nothing is
//! stored or replicated, so replicas may choose different plans.

mod indexes;
pub(crate) mod pages;

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use pyql_catalog::schema::{Schema, Table};
use pyql_expression::entry_table::EntryTable;
use pyql_optimizer::statistics::{ColumnSample, Statistics, TableStatistics};
use pyql_types::id::{Index, TableId};
use pyql_types::overlay::Overlay;
use pyql_types::{Value, row_bytes};
use quick_cache::Weighter;
use quick_cache::unsync::Cache;
use rusqlite::types::Value as SqlValue;
use rusqlite::{Connection, params_from_iter};

use crate::dialect::{quoted, stored_name};
use crate::layout::create_table;
use crate::values;

/// The number of sampled rows of a table.
const SAMPLE_ROWS: usize = 1000;

/// Longer values are left out of a sample.
const VALUE_BYTES_MAX: usize = 256;

/// The memory for the samples of a file, and that assumed for each value of a key.
const CACHE_BYTES: u64 = 16 << 20;
const KEY_VALUE_BYTES: usize = 80;

/// The maximum number of tables and of columns that one query has sampled.
const TABLES_MAX: usize = 128;
const COLUMNS_MAX: usize = 32;

/// A sample is replaced when the file has changed and it is this old.
const AGE_MAX: Duration = Duration::from_secs(60);

/// It is also replaced when a look at so many pages of each level finds the size changed by this factor.
const GLANCE_PAGES: usize = 4;
const GROWTH_MAX: f64 = 2.0;

/// The number of values whose rows are counted in an index, and the count at which that stops.
const COUNTED_VALUES: usize = 32;
const COUNT_MAX: usize = 1000;

/// The samples of one file.
pub(crate) struct Samples(Mutex<Cache<TableId, SampledTable, SampleBytes>>);

#[derive(Clone)]
struct SampledTable {
    rows: Arc<SampledRows>,
    /// By their positions; `None` if all values were too long.
    columns: BTreeMap<usize, Option<Arc<ColumnSample>>>,
    bytes: usize,
}

/// The rows of a table whose columns are sampled.
struct SampledRows {
    table: Arc<Table>,
    statistics: Arc<TableStatistics>,
    entry_tables: Vec<Arc<EntryTable>>,
    keys: Vec<Vec<SqlValue>>,
    /// The SQL condition that finds the row of a key.
    search: String,
    root: u32,
    /// The state of the file when they were chosen.
    schema_cookie: i64,
    applied: Index,
    glanced_rows: f64,
    taken: Instant,
}

#[derive(Clone)]
struct SampleBytes;

impl Weighter<TableId, SampledTable> for SampleBytes {
    fn weight(&self, _: &TableId, table: &SampledTable) -> u64 {
        table.bytes as u64
    }
}

impl Samples {
    pub(crate) fn new() -> Samples {
        Samples(Mutex::new(Cache::with_weighter(CACHE_BYTES, SampleBytes)))
    }

    pub(crate) fn clear(&self) {
        self.0.lock().clear();
    }

    /// The statistics for a query on the open snapshot of a connection.
    pub(crate) fn on<'a>(
        &'a self,
        connection: &'a Connection,
        applied: Index,
        schema: &'a Arc<Schema>,
        overlay: Option<&'a Overlay>,
    ) -> impl Statistics {
        Sampler {
            samples: self,
            connection,
            applied,
            schema,
            overlay,
            used: RefCell::default(),
            new_columns: 0.into(),
        }
    }
}

struct Sampler<'a> {
    samples: &'a Samples,
    connection: &'a Connection,
    applied: Index,
    schema: &'a Arc<Schema>,
    overlay: Option<&'a Overlay>,
    used: RefCell<BTreeMap<TableId, SampledTable>>,
    new_columns: Cell<usize>,
}

impl Statistics for Sampler<'_> {
    fn table(&self, table: &Arc<Table>) -> Option<Arc<TableStatistics>> {
        // The number of spilled rows is not known.
        let is_elsewhere = |overlay: &Overlay| {
            overlay
                .table(table.id)
                .is_some_and(|has_all| has_all || overlay.spilled.is_some())
        };
        if self.overlay.is_some_and(is_elsewhere) || table.namespace.is_system() {
            return None;
        }
        let mut used = self.used.borrow_mut();
        if !used.contains_key(&table.id) && used.len() < TABLES_MAX {
            let known = self.samples.0.lock().get(&table.id).cloned();
            let fresh = known
                .filter(|sampled| sampled.rows.table == *table && self.is_fresh(&sampled.rows));
            let indexed = used.values().find(|sampled| {
                sampled
                    .rows
                    .entry_tables
                    .iter()
                    .any(|entries| entries.table.id == table.id)
            });
            let source = indexed.map_or(table.id, |sampled| sampled.rows.table.id);
            used.insert(
                table.id,
                fresh.or_else(|| self.sample_table(table, source))?,
            );
        }
        let rows = &used.get(&table.id)?.rows;
        (rows.table == *table).then(|| rows.statistics.clone())
    }

    fn column(&self, table: &Table, position: usize) -> Option<Arc<ColumnSample>> {
        let mut used = self.used.borrow_mut();
        let sampled = used.get_mut(&table.id)?;
        if !sampled.columns.contains_key(&position) && self.new_columns.get() < COLUMNS_MAX {
            self.new_columns.update(|count| count + 1);
            let column = sampled.rows.column(self.connection, position).ok()?;
            sampled.bytes += column
                .as_ref()
                .map_or(0, |sample| row_bytes(&sample.values));
            sampled.columns.insert(position, column.map(Arc::new));
            self.samples.0.lock().insert(table.id, sampled.clone());
        }
        sampled.columns.get(&position)?.clone()
    }

    fn entry_tables(&self, table: &Arc<Table>) -> Vec<Arc<EntryTable>> {
        let sampled = self
            .table(table)
            .map(|_| self.used.borrow()[&table.id].rows.clone());
        sampled
            .map(|sampled| sampled.entry_tables.clone())
            .unwrap_or_default()
    }

    fn count(&self, entries: &Table, bounds: [&Value; 2], limit: usize) -> Option<usize> {
        let table = stored_name(entries);
        let first = quoted(&entries.columns[0].storage_name());
        let sql = format!(
            "SELECT count(*) FROM (SELECT 1 FROM {table} WHERE {first} BETWEEN ? AND ? LIMIT +?)"
        );
        let [lower, upper] = bounds.map(values::encode);
        let mut count = self.connection.prepare_cached(&sql).ok()?;
        let counted: i64 = count
            .query_row((lower, upper, limit as i64), |row| row.get(0))
            .ok()?;
        counted.try_into().ok()
    }

    fn written_rows(&self, table: &Table) -> Option<usize> {
        Some(self.overlay?.tables.get(&table.id)?.rows().len())
    }
}

impl Sampler<'_> {
    fn is_fresh(&self, rows: &SampledRows) -> bool {
        let is_similar =
            |now: f64| (1.0 / GROWTH_MAX..GROWTH_MAX).contains(&(now / rows.glanced_rows));
        self.schema_cookie() == Some(rows.schema_cookie)
            && (self.applied == rows.applied || rows.taken.elapsed() < AGE_MAX)
            && self.glance(rows.root).is_some_and(is_similar)
    }

    /// SQLite's counter of the changes of definitions.
    fn schema_cookie(&self) -> Option<i64> {
        let mut statement = self
            .connection
            .prepare_cached("PRAGMA schema_version")
            .ok()?;
        statement.query_row([], |row| row.get(0)).ok()
    }

    fn glance(&self, root: u32) -> Option<f64> {
        Some(
            pages::sample(self.connection, root, 0, GLANCE_PAGES)?
                .rows
                .max(1.0),
        )
    }

    /// The entry tables that the file has as the schema defines them. It lacks those of an open
    /// transaction, and all if it holds only fetched rows.
    fn stored_entry_tables(&self, table: &Arc<Table>) -> Vec<Arc<EntryTable>> {
        let is_stored = |entries: &EntryTable| {
            let definition = create_table(
                &entries.table,
                self.schema,
                &entries.table.storage_name(),
                None,
            );
            let found = self
                .connection
                .prepare_cached("SELECT 1 FROM sqlite_schema WHERE sql = ?");
            found
                .and_then(|mut statement| statement.exists([definition]))
                .unwrap_or(false)
        };
        let all = EntryTable::all(table, self.schema, &pyql_binder::Stored).unwrap_or_default();
        all.into_iter().filter(is_stored).map(Arc::new).collect()
    }

    fn sample_table(&self, table: &Arc<Table>, source: TableId) -> Option<SampledTable> {
        let sql =
            "SELECT rootpage FROM sqlite_schema WHERE type = 'table' AND name = ? COLLATE NOCASE";
        let root = self
            .connection
            .query_row(sql, [&*table.storage_name()], |row| row.get(0))
            .ok()?;
        let indexes::TableTrees {
            primary,
            secondary,
            key,
        } = indexes::read(self.connection, table)?;
        let tree = pages::sample(self.connection, root, key.len(), SAMPLE_ROWS)?;
        let sampled = SampledTable {
            bytes: (tree.keys.len() * key.len() + table.columns.len()) * KEY_VALUE_BYTES,
            columns: BTreeMap::new(),
            rows: Arc::new(SampledRows {
                table: table.clone(),
                statistics: Arc::new(TableStatistics {
                    source,
                    rows: tree.rows.max(1.0),
                    bytes: tree.bytes,
                    primary,
                    secondary,
                }),
                entry_tables: self.stored_entry_tables(table),
                keys: tree.keys,
                search: key
                    .iter()
                    .map(|column| format!("{column} = ?"))
                    .collect::<Vec<_>>()
                    .join(" AND "),
                root,
                schema_cookie: self.schema_cookie()?,
                applied: self.applied,
                glanced_rows: self.glance(root)?,
                taken: Instant::now(),
            }),
        };
        self.samples.0.lock().insert(table.id, sampled.clone());
        Some(sampled)
    }
}

impl SampledRows {
    fn column(
        &self,
        connection: &Connection,
        position: usize,
    ) -> rusqlite::Result<Option<ColumnSample>> {
        let column = &self.table.columns[position];
        let table = stored_name(&self.table);
        let name = quoted(&column.storage_name());
        let is_short = format!("ifnull(octet_length(t.{name}), 0) <= {VALUE_BYTES_MAX}");
        let mut select = connection.prepare(&format!(
            "SELECT t.{name} FROM {table} t WHERE {} AND {is_short}",
            self.search
        ))?;
        let mut sampled = Vec::new();
        for key in &self.keys {
            if let Some(row) = select.query(params_from_iter(key))?.next()? {
                sampled.extend(values::decode(row.get_ref(0)?, &column.ty));
            }
        }
        let mut sample = ColumnSample::new(sampled, self.statistics.rows);
        // A sample misses most repetitions in a column with many values, but an index has them.
        if let Some(sample) = sample
            .as_mut()
            .filter(|sample| sample.distinct > SAMPLE_ROWS as f64)
            && self
                .statistics
                .indexes()
                .any(|index| index.columns.first() == Some(&position))
        {
            let mut count = connection.prepare(&format!("SELECT 1.0 / max(count(*), 1) FROM (SELECT 1 FROM {table} WHERE {name} = ? LIMIT {COUNT_MAX})"))?;
            let counted = sample
                .values
                .iter()
                .step_by(sample.values.len().div_ceil(COUNTED_VALUES));
            let shares =
                counted.map(|value| count.query_row([values::encode(value)], |row| row.get(0)));
            let shares: Vec<f64> = shares.collect::<rusqlite::Result<_>>()?;
            let mean = shares.iter().sum::<f64>() / shares.len() as f64;
            // If nearly all counts have stopped, they are only a bound.
            if mean > 2.0 / COUNT_MAX as f64 {
                sample.distinct =
                    mean * self.statistics.rows * sample.values.len() as f64 / sample.size();
            }
        }
        Ok(sample)
    }
}
