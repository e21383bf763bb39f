//! Applies committed entries in log order. All entries of a delivery and the
//! new position are written in one database transaction.
//!
//! The first try uses no savepoints. If a client transaction is refused after
//! it has changed something, everything is rolled back and repeated with a
//! savepoint around each client transaction. A refusal is an outcome that is
//! the same on every replica: errors of class 22 and 23, and 40001 for rows
//! that have changed since they were read. Any other error is a failure of this
//! replica, and the whole delivery is rolled back.
//!
//! The running checksum depends only on the entries, not on how they are grouped into
//! deliveries.

mod database;
mod deferred;
mod entries;
mod foreign;
mod holders;
mod key_checks;
mod load;
mod partial;
mod postponed;
mod read_set;
mod rows;
mod searches;
mod side;
mod stop;
mod table;
mod violation;

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use pyql_catalog::schema::Schema;
use pyql_engine::apply::{ApplyContent, ApplyEntry, DdlBatch, SchemaWork, StepRows, note_table};
use pyql_engine::partial::Piece;
use pyql_engine::{Reason, StorageError};
use pyql_types::chunk::ChunkReader;
use pyql_types::encode::encode_row;
use pyql_types::id::{Index, SchemaVersion, TableId};
use pyql_types::write::{Applied, Failure, Outcome, RowHash, Write};
use pyql_types::{Row, Value};
use xxhash_rust::xxh3::Xxh3;

use super::build::{Build, Builds};
use super::schema;

pub(super) use database::{ApplyConnection, DatabaseKind, ReplayedFile};
#[cfg(test)]
pub(super) use database::{Injection, InjectionMode};
pub(super) use entries::StoredEntries;
use foreign::{CheckTime, WrittenRow};
use key_checks::PieceChecks;
pub(super) use load::LoadedChunks;
pub use partial::partial_replica;
use postponed::PostponedIndexes;
pub(super) use side::{SideLookup, fill as fill_side_table};
use stop::{StepResult, WriteError};
use table::StoredTable;
pub(super) use table::StoredTables;

/// The number of written rows that are stored to report which of them violates
/// a foreign key. If a large transaction writes more, the stored rows are
/// removed; the evaluator has already checked them.
const TOUCHED_MAX: usize = 100_000;

/// The reason why a delivery was not completed.
pub(super) enum ApplyError {
    /// The delivery must be repeated with a savepoint around each client transaction.
    NeedsSavepoints,
    Failed(StorageError),
}

impl From<rusqlite::Error> for ApplyError {
    fn from(error: rusqlite::Error) -> ApplyError {
        ApplyError::Failed(error.into())
    }
}

/// Applies the transactions of one entry, in the open database transaction.
pub(super) fn transactions(
    database: &ApplyConnection,
    tables: &mut StoredTables,
    builds: &mut Builds,
    entry: &ApplyEntry<'_>,
    changed: &mut BTreeMap<TableId, Index>,
    savepoints: bool,
) -> Result<Vec<Outcome>, ApplyError> {
    // Other entries have no client transactions; see `schema_entry`.
    let ApplyContent::Transactions {
        transactions,
        chunks,
        ..
    } = entry.content
    else {
        return Ok(Vec::new());
    };

    let index = entry.index;
    let mut chunks = chunks;
    let mut outcomes = Vec::with_capacity(transactions.len());
    for transaction in transactions {
        // The log has given up this transaction, so no replica applies it or reports an outcome.
        if entry.skip.contains(&transaction.id) {
            continue;
        }

        // The chunks belong to the first transaction only. A build may have loaded them ahead.
        let mut note = |write: &Write| note_table(write, index, changed);
        let chunks = chunks.take();
        let load = chunks.map_or(Ok(None), |chunks| {
            builds.take(database, |build| build.has_loaded(chunks))
        });
        let whole = TransactionWrites {
            load: load.map_err(ApplyError::Failed)?.map(Box::new),
            chunks,
            positions: 0..chunks.map_or(0, |chunks| chunks.count()),
            writes: &transaction.writes,
            note: &mut note,
        };

        // A failure names its transaction, so that the leader can skip it if it fails on every
        // replica.
        let result = one(database, tables, whole, savepoints);
        let result = result.map_err(|broken| match broken {
            ApplyError::Failed(StorageError::Failed(Reason { message, .. })) => {
                ApplyError::Failed(StorageError::Transaction {
                    index,
                    transaction: transaction.id,
                    message,
                    code: None,
                })
            }
            other => other,
        })?;

        outcomes.push(Outcome {
            id: transaction.id,
            result,
        });
    }
    Ok(outcomes)
}

/// All writes of a client transaction, or of one step of a schema change.
struct TransactionWrites<'a> {
    chunks: Option<&'a dyn ChunkReader>,
    /// The trees that were built ahead from the first chunks.
    load: Option<Box<Build>>,
    /// The range of chunks that belong to the transaction.
    positions: Range<usize>,
    writes: &'a [Write],
    /// Called for each write of a chunk.
    note: &'a mut dyn FnMut(&Write),
}

/// Applies one client transaction completely, or undoes it.
fn one(
    database: &ApplyConnection,
    tables: &mut StoredTables,
    whole: TransactionWrites<'_>,
    savepoints: bool,
) -> Result<Result<Applied, Failure>, ApplyError> {
    if savepoints {
        database.execute("SAVEPOINT client", [])?;
    }
    let changed_before = database.rows_changed();
    let done = TransactionApplier::new(database, tables).whole(whole);
    let failure = match done {
        Ok(applied) => {
            if savepoints {
                database.execute("RELEASE client", [])?;
            }
            return Ok(Ok(applied));
        }
        Err(WriteError::Storage(message)) => {
            return Err(ApplyError::Failed(StorageError::failed(message)));
        }
        Err(WriteError::Refused(failure)) => *failure,
    };

    // The transaction is refused. Some errors make SQLite roll back everything, and then the
    // earlier transactions of the delivery are lost too.
    if !database.in_transaction() {
        return Err(ApplyError::Failed(StorageError::failed(
            "the database ended the transaction",
        )));
    }

    // Without a savepoint, the refusal stands only if there is nothing to undo.
    if savepoints {
        database.execute("ROLLBACK TO client", [])?;
        database.execute("RELEASE client", [])?;
    } else if database.rows_changed() != changed_before {
        return Err(ApplyError::NeedsSavepoints);
    }
    Ok(Err(failure))
}

/// Applies the changes and rows step by step, and returns the new schema.
pub(super) fn schema_entry(
    work: &SchemaWork<'_>,
    database: &ApplyConnection,
    before: &Arc<Schema>,
    builds: &mut Builds,
) -> Result<(Arc<Schema>, Applied), StorageError> {
    let mut schema = Arc::clone(before);
    let mut written = StepRows::default();
    for step in work.steps() {
        schema = schema::apply(database, &schema, step.changes, builds)?;
        let mut tables = StoredTables::new(Arc::clone(&schema));
        write_step(&mut written, database, &mut tables, &step)?;
    }
    // All steps together increase the schema version by one.
    let after = Arc::make_mut(&mut schema);
    after.version = SchemaVersion(before.version.0 + 1);
    Ok((schema, written.applied()))
}

/// Writes the rows of a step. They were checked before the entry was logged,
/// so a refusal means that this replica differs from the others.
fn write_step(
    written: &mut StepRows,
    database: &ApplyConnection,
    tables: &mut StoredTables,
    step: &DdlBatch<'_>,
) -> Result<(), StorageError> {
    let mut running = TransactionApplier::new(database, tables);
    running.hash = written.hash.take();
    let whole = TransactionWrites {
        load: None,
        chunks: step.chunks,
        positions: step.positions.clone(),
        writes: step.writes,
        // The schema change is recorded for all tables.
        note: &mut |_| {},
    };
    let done = running.writes(whole, &mut written.rows);
    let done = done.and_then(|()| running.check_keys(CheckTime::EndOfTransaction));
    done.map_err(|stop| match stop {
        WriteError::Storage(message) => StorageError::failed(message),
        WriteError::Refused(failure) => StorageError::failed(failure.message),
    })?;
    written.hash = running.hash.take();
    Ok(())
}

/// Writes a piece. Its constraints between rows are only listed, except those that hold at all times.
fn write_piece(
    written: &mut StepRows,
    database: &ApplyConnection,
    tables: &mut StoredTables,
    piece: &Piece<'_>,
) -> StepResult<PieceChecks> {
    let mut running = TransactionApplier::new(database, tables);
    running.hash = written.hash.take();
    running.piece_checks = Some(PieceChecks::default());
    for chunk in &piece.chunks {
        written.rows.push(running.chunk(chunk)?);
    }
    running.some(piece.writes, &mut written.rows)?;
    written.hash = running.hash;
    Ok(running.piece_checks.unwrap_or_default())
}

/// The state of a client transaction that is being applied.
struct TransactionApplier<'a> {
    database: &'a ApplyConnection,
    tables: &'a mut StoredTables,
    /// Written rows of tables with foreign keys, in the order of the writes.
    touched: Vec<WrittenRow>,
    late: deferred::DeferredUniques,
    /// Replaces `touched` and `late` for a piece.
    piece_checks: Option<PieceChecks>,
    /// The number of rows that it has deleted.
    deleted: usize,
    /// The hash of all new rows.
    hash: Option<Box<Xxh3>>,
    scratch: Vec<u8>,
}

impl<'a> TransactionApplier<'a> {
    fn new(database: &'a ApplyConnection, tables: &'a mut StoredTables) -> TransactionApplier<'a> {
        TransactionApplier {
            database,
            tables,
            touched: Vec::new(),
            deleted: 0,
            late: deferred::DeferredUniques::default(),
            piece_checks: None,
            hash: None,
            scratch: Vec::new(),
        }
    }

    fn whole(mut self, whole: TransactionWrites<'_>) -> StepResult<Applied> {
        let mut rows = Vec::new();
        self.writes(whole, &mut rows)?;
        self.end(rows)
    }

    /// Reads one chunk at a time, so that only one is in memory.
    fn writes(&mut self, whole: TransactionWrites<'_>, rows: &mut Vec<u64>) -> StepResult<()> {
        if let Some(chunks) = whole.chunks {
            let mut postponed = PostponedIndexes::default();
            let schema = self.tables.schema().clone();
            let loaded = match &whole.load {
                Some(load) => self.adopt(load, &mut *whole.note, rows)?,
                None => 0,
            };
            for position in whole.positions.clone().skip(loaded) {
                let writes = chunks.read(position).map_err(WriteError::Storage)?;
                let left = whole.positions.end - position;
                let small = postponed.before(self.database, &schema, &writes, left)?;
                writes.iter().for_each(&mut *whole.note);
                rows.push(self.chunk(&writes)?);
                self.forget_touched();
                let mut tables = small.iter().filter_map(|id| schema.table(*id));
                tables.try_for_each(|table| postponed.postpone(self.database, table))?;
            }
            postponed.build(self.database)?;
        }
        self.some(whole.writes, rows)
    }

    /// Returns one number of changed rows for a whole chunk, since there may be very many writes.
    fn chunk(&mut self, writes: &[Write]) -> StepResult<u64> {
        let mut changed = Vec::new();
        self.some(writes, &mut changed)?;
        Ok(changed.iter().sum())
    }

    fn some(&mut self, writes: &[Write], rows: &mut Vec<u64>) -> StepResult<()> {
        for write in writes {
            rows.push(match write {
                Write::Insert { table, rows } => self.insert(*table, rows)?,
                Write::Update { table, key, set } => self.update(*table, key, set)?,
                Write::Delete { table, key } => self.delete(*table, key)?,
                Write::Rows { table, changes } => self.change_rows(*table, changes)?,
                Write::Truncate { tables } => self.truncate(tables)?,
                Write::EndOfStatement => {
                    self.check_keys(CheckTime::EndOfStatement)?;
                    0
                }
            });
        }
        Ok(())
    }

    fn end(mut self, rows: Vec<u64>) -> StepResult<Applied> {
        self.check_keys(CheckTime::EndOfTransaction)?;
        self.late.check(self.database)?;
        let hash = self.hash.map_or(0, |hash| hash.digest128());
        Ok(Applied {
            rows,
            hash: RowHash(hash),
        })
    }

    /// Removes the stored rows if no foreign key is violated now. If one is
    /// violated later, the row that caused it will have been written later.
    fn forget_touched(&mut self) {
        if !self.database.has_unresolved_keys() || self.touched.len() > TOUCHED_MAX {
            self.touched.clear();
        }
    }

    fn check_keys(&mut self, time: CheckTime) -> StepResult<()> {
        self.need_parents();
        foreign::check(self.database, self.tables.schema(), &self.touched, time)
    }

    fn table(&mut self, id: TableId) -> StepResult<Arc<StoredTable>> {
        let table = self.tables.get(id)?;
        table.ok_or_else(|| WriteError::Storage(format!("no table {id}")))
    }

    fn after_image(&mut self, row: &Row) {
        self.scratch.clear();
        let row: &[Value] = row;
        encode_row(row, &mut self.scratch);
        let hash = self.hash.get_or_insert_with(|| Box::new(Xxh3::new()));
        hash.update(&self.scratch);
    }
}
