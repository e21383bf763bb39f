//! The build for one schema change or load.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::sync::mpsc::{Receiver, TryRecvError, sync_channel};

use pyql_base::runtime::{Next, Runtime, Worker};
use pyql_catalog::change::SchemaChange;
use pyql_catalog::schema::{Schema, Table};
use pyql_engine::StorageError;
use pyql_engine::index_build::BuildState;
use pyql_executor::layout::Layout;
use pyql_executor::values::stored_row;
use pyql_executor::{sizes, values};
use pyql_types::chunk::ChunkReader;
use pyql_types::id::{Index, TableId};
use pyql_types::{Row, Value};

use super::goal::BuildGoal;
use super::growing::GrowingTree;
use super::parts::{IndexPart, RowConversion};
use super::record;
use super::sort::{Sort, SortOutput, SortProgress};
use super::tree::Tree;
use crate::apply::{ApplyConnection, LoadedChunks};
use crate::row_log::Projection;
use crate::{definitions, loose};

/// The number of batches that a sort may be ahead of the writer.
const BATCHES_AHEAD: usize = 32;

/// The number of records that one step changes from the row log, at random places of the trees.
const REPLAYED_RECORDS: usize = 512;

pub(crate) struct Build {
    goal: BuildGoal,
    /// The table whose rows are read, after the earlier changes of the transaction.
    table: Arc<Table>,
    parts: Arc<[IndexPart]>,
    /// The trees of all parts, in their order.
    trees: Vec<GrowingTree>,
    pub(super) row_log: String,
    /// The sort, until its records are loaded.
    sort: Option<RunningSort>,
    progress: Arc<SortProgress>,
    estimated_rows: u64,
    loaded_records: u64,
}

struct RunningSort {
    output: Receiver<Result<SortOutput, StorageError>>,
    /// An output that was received and is not loaded yet.
    next: Option<Result<SortOutput, StorageError>>,
    thread: Option<Worker<Sort>>,
    /// The sort, until the transaction that creates the row log is committed.
    waiting: Option<Sort>,
}

impl Drop for Build {
    fn drop(&mut self) {
        self.progress.is_cancelled.store(true, Ordering::Relaxed);
    }
}

impl Build {
    /// Creates the empty trees and the row log in the open transaction. `serials` counts the trees
    /// of the connection. Returns `None` if a file stores nothing for the index.
    pub(crate) fn create(
        database: &ApplyConnection,
        (path, schema): (&Path, &Arc<Schema>),
        (stored, goal): (&Arc<Table>, BuildGoal),
        serials: &mut u64,
    ) -> Result<Option<Build>, StorageError> {
        let stored_layout = Layout::stored(database.connection(), stored)?;
        let mut conversion = None;
        let parts = match &goal {
            BuildGoal::Load(_) => IndexPart::of_table(stored, stored_layout, schema),
            BuildGoal::Change(request) if request.index().is_some() => {
                IndexPart::all(request, stored_layout, schema)
            }
            BuildGoal::Change(request) => {
                conversion = Some(RowConversion::new(request, schema).map_err(StorageError::of)?);
                IndexPart::all(
                    request,
                    database.format.layout_for(&request.changed_table),
                    schema,
                )
            }
        };
        let parts = parts.map_err(StorageError::of)?;
        if parts.is_empty() {
            return Ok(None);
        }
        let projection = Arc::new(projection(&goal, stored, &parts, stored_layout));
        let mut trees = Vec::new();
        for tree in parts.iter().flat_map(|part| &part.trees) {
            *serials += 1;
            trees.push(GrowingTree::create(database, tree, *serials)?);
        }
        let row_log = loose::create(database, &projection.log_columns())?;
        let (output, received) = sync_channel(BATCHES_AHEAD);
        let sort = Sort {
            path: path.to_owned(),
            stored: (stored.clone(), schema.clone()),
            goal: goal.clone(),
            projection,
            conversion,
            parts: parts.into(),
            row_log: row_log.clone(),
            progress: Arc::default(),
            output,
        };
        let size = sizes::estimate_named(database.connection(), &stored.storage_name());
        Ok(Some(Build {
            goal,
            table: sort.projection.table.clone(),
            parts: sort.parts.clone(),
            trees,
            row_log,
            progress: sort.progress.clone(),
            sort: Some(RunningSort {
                output: received,
                next: None,
                thread: None,
                waiting: Some(sort),
            }),
            estimated_rows: size.map_or(0, |size| size.rows),
            loaded_records: 0,
        }))
    }

    /// Begins the row log and the sort, once the transaction of [`Build::create`] is committed.
    pub(crate) fn start(
        &mut self,
        database: &ApplyConnection,
        runtime: &Runtime,
    ) -> Result<(), StorageError> {
        if let Some(running) = &mut self.sort
            && let Some(sort) = running.waiting.take()
        {
            let thread = runtime.evaluating_worker("index-sort", |sorts: Vec<Sort>| {
                sorts.into_iter().for_each(Sort::run);
                Next::Job
            });
            let thread = thread.map_err(|error| StorageError::failed(error.to_string()))?;
            database.row_logs().begin(&self.row_log, &sort.projection);
            let _ = running.thread.insert(thread).send(sort);
        }
        Ok(())
    }

    pub(super) fn uses(&self, loose_tree: &str) -> bool {
        self.row_log == loose_tree || self.trees.iter().any(|tree| tree.name == loose_tree)
    }

    pub(crate) fn is_loaded(&self) -> bool {
        self.sort.is_none()
    }

    /// Whether a [step](Build::step) has something to do.
    pub(super) fn has_work(&mut self, database: &ApplyConnection) -> rusqlite::Result<bool> {
        let Some(sort) = &mut self.sort else {
            let sql = format!("SELECT 1 FROM {}", self.row_log);
            return Ok(database.first(&sql, [], |_| Ok(()))?.is_some());
        };
        if sort.next.is_none() {
            sort.next = match sort.output.try_recv() {
                Ok(output) => Some(output),
                Err(TryRecvError::Empty) => None,
                Err(_) => Some(Err(StorageError::failed("the sort broke off"))),
            };
        }
        Ok(sort.next.is_some())
    }

    /// Works for a few milliseconds in the open transaction. After a failure or a rollback, the
    /// build must be dropped.
    pub(crate) fn step(&mut self, database: &ApplyConnection) -> Result<(), StorageError> {
        let Some(sort) = &mut self.sort else {
            return self.replay(database);
        };
        match sort.next.take().transpose()? {
            Some(SortOutput::Batch(batch)) => {
                let values = record::values(&batch.records)?;
                let growing = &mut self.trees[batch.tree];
                growing.open(database)?;
                growing.load(database, &values)?;
                growing.duplicates += batch.duplicates;
                self.loaded_records += (values.len() / growing.tree.positions.len()) as u64;
            }
            Some(SortOutput::End(logged)) => {
                self.forget_log(database, logged)?;
                self.sort = None;
            }
            None => {}
        }
        Ok(())
    }

    fn forget_log(&self, database: &ApplyConnection, upto: i64) -> rusqlite::Result<()> {
        let sql = format!("DELETE FROM {} WHERE rowid <= ?", self.row_log);
        database.execute(&sql, [upto]).map(drop)
    }

    /// Moves the oldest changes from the row log into the trees.
    fn replay(&mut self, database: &ApplyConnection) -> Result<(), StorageError> {
        if self.goal.index().is_none() && self.has_work(database)? {
            return Err(StorageError::failed(
                "a table has changed while it was converted",
            ));
        }
        self.trees.iter().try_for_each(|tree| tree.open(database))?;
        let table = self.table.clone();
        let sql = format!("SELECT *, rowid FROM {} ORDER BY rowid", self.row_log);
        let mut select = database.prepare(&sql)?;
        let mut changes = select.query([])?;
        let mut records = 0;
        let mut last = 0;
        while records < REPLAYED_RECORDS
            && let Some(change) = changes.next()?
        {
            let mut row = stored_row(change, &table).map_err(StorageError::of)?;
            row.push(Value::Int(change.get(table.columns.len())?));
            let is_added = change.get(row.len())?;
            records += self.change(database, &row, is_added)?.max(1);
            last = change.get(row.len() + 1)?;
        }
        drop(changes);
        Ok(self.forget_log(database, last)?)
    }

    /// Adds or removes the records of a row, and returns their number.
    fn change(
        &mut self,
        database: &ApplyConnection,
        row: &Row,
        is_added: bool,
    ) -> Result<usize, StorageError> {
        let mut trees = self.trees.iter_mut();
        let mut count = 0;
        for part in &*self.parts {
            let mut trees: Vec<_> = trees.by_ref().take(part.trees.len()).collect();
            let mut change = |record: &Row| {
                trees.iter_mut().try_fold(false, |_, growing| {
                    count += 1;
                    let values = encoded(&growing.tree, record);
                    if is_added {
                        growing.insert(database, &values).map(|()| true)
                    } else {
                        growing.delete(database, &values)
                    }
                })
            };
            let records = match part.marker(row) {
                _ if is_added => part.records(row).map(|records| {
                    let has_doubts = &self.progress.has_doubts;
                    has_doubts.fetch_or(records.is_doubtful, Ordering::Relaxed);
                    records.rows.into_owned()
                }),
                Some(marker) if change(&marker)? => continue,
                _ => part.stored_records(row),
            };
            for record in records.map_err(StorageError::of)? {
                if !change(&record)? {
                    return Err(StorageError::failed("a new index lacks a record"));
                }
            }
        }
        Ok(count)
    }

    /// The state of the build after the entry `applied`.
    pub(crate) fn state(
        &mut self,
        database: &ApplyConnection,
        applied: Index,
    ) -> rusqlite::Result<BuildState> {
        if !database.row_logs().is_complete(&self.row_log) {
            return Ok(BuildState::Declined);
        }
        let rows = self.progress.rows.load(Ordering::Relaxed);
        let records = self.progress.records.load(Ordering::Relaxed);
        if !self.is_loaded() && self.loaded_records == 0 {
            return Ok(BuildState::Scanning(rows, self.estimated_rows.max(rows)));
        }
        if !self.is_loaded() || self.has_work(database)? {
            return Ok(BuildState::Loading(self.loaded_records, records));
        }
        let counts_duplicates = self
            .trees
            .iter()
            .any(|growing| growing.tree.unique_columns > 0);
        let is_valid = (counts_duplicates || self.goal.index().is_some_and(|index| !index.unique))
            && !self.has_duplicates()
            && !self.progress.has_doubts.load(Ordering::Relaxed);
        Ok(BuildState::Ready { applied, is_valid })
    }

    fn has_duplicates(&self) -> bool {
        self.trees.iter().any(|tree| tree.duplicates > 0)
    }

    /// Whether this build is for a change of a table that has this definition before it.
    pub(crate) fn is_for(&self, table: &Table, change: &SchemaChange) -> bool {
        let planned = &self.table;
        matches!(&self.goal, BuildGoal::Change(request) if request.change == *change)
            && (&planned.key, &planned.columns) == (&table.key, &table.columns)
            && planned.storage_name() == table.storage_name()
            && (self.goal.index().is_some() || planned.indexes == table.indexes)
    }

    /// Whether this is a load of the first of these chunks.
    pub(crate) fn has_loaded(&self, chunks: &dyn ChunkReader) -> bool {
        matches!(&self.goal, BuildGoal::Load(own)
            if !own.entries().is_empty() && chunks.entries().starts_with(own.entries()))
    }

    pub(crate) fn loaded_chunks(&self) -> Option<&LoadedChunks> {
        self.progress.loaded.get()
    }

    /// Exchanges the trees of a load for those of its table, and returns the table.
    pub(crate) fn replace_rows(&self, database: &ApplyConnection) -> rusqlite::Result<TableId> {
        database.row_logs().end(self.table.id);
        let names =
            |growing: &GrowingTree| [growing.tree.definition.name.clone(), growing.name.clone()];
        loose::exchange(database, &self.trees.iter().map(names).collect::<Vec<_>>())?;
        Ok(self.table.id)
    }

    /// Replays the rest of the row log. Returns whether the trees can then be used.
    pub(super) fn complete(&mut self, database: &ApplyConnection) -> Result<bool, StorageError> {
        while self.has_work(database)? {
            if self.goal.index().is_none() {
                return Ok(false);
            }
            self.replay(database)?;
        }
        Ok(!self.has_duplicates())
    }

    /// Gives the trees their definitions, whose names must be free.
    pub(crate) fn define(&self, database: &ApplyConnection) -> rusqlite::Result<()> {
        let define = || self.trees.iter().try_for_each(|tree| tree.define(database));
        definitions::edit(database, define)
    }
}

fn projection(
    goal: &BuildGoal,
    stored: &Arc<Table>,
    parts: &[IndexPart],
    layout: Layout,
) -> Projection {
    let (table, fills) = match goal {
        BuildGoal::Change(planned) => (&planned.table, &planned.fills[..]),
        BuildGoal::Load(_) => (stored, &[][..]),
    };
    let fill = |id| {
        let found = fills.iter().find(|fill| fill.0 == id);
        (id, found.map_or(Value::Null, |fill| fill.1.clone()))
    };
    let used = match goal.index() {
        Some(_) => parts
            .iter()
            .flat_map(|part| part.used_columns(table))
            .collect::<Vec<_>>(),
        None => table
            .columns
            .iter()
            .map(|column| column.id)
            .collect::<Vec<_>>(),
    };
    Projection {
        table: table.clone(),
        needed: used.into_iter().map(fill).collect(),
        layout,
    }
}

fn encoded<'a>(tree: &Tree, record: &'a Row) -> Vec<values::Encoded<'a>> {
    tree.positions
        .iter()
        .map(|at| values::encode(&record[*at]))
        .collect()
}
