//! The traits that an engine implements for a replica in a database server.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures::StreamExt;
use futures::future::BoxFuture;
use futures::stream::{BoxStream, try_unfold};
use pyql_base::runtime::Runtime;
use pyql_catalog::change::SchemaChange;
use pyql_catalog::schema::{Schema, Table};
use pyql_catalog::{EngineKind, SequenceValues};
use pyql_engine::StorageError;
use pyql_engine::apply::DdlBatch;
use pyql_engine::partial::{Piece, Search, TableChanges};
use pyql_engine::position::LogPosition;
use pyql_engine::release::{Losses, ReleaseMode};
use pyql_engine::transfer::CopyReader;
use pyql_macros::boxed_async;
use pyql_types::fetch::{Condition, NthValue};
use pyql_types::id::{ClusterId, Index, ObjectId, TableId, Term};
use pyql_types::write::Write;
use pyql_types::{Row, Value};

use super::index_builder::IndexBuilder;
use super::query::Pushdown;

/// The result of a call to a database server.
pub type Result<T> = std::result::Result<T, StorageError>;

/// The packed outcomes of entries, in the order of their indexes.
pub type Outcomes = Vec<(Index, Vec<u8>)>;

/// The number of rows from which a search is too large for [`QueryConnection::look_up`].
pub const LOOK_UP_ROWS_MAX: usize = 512;

/// The largest limit that all servers accept.
pub(crate) const ALL_ROWS: u64 = i64::MAX as u64;

/// The size on disk, in bytes, up to which a table counts as small.
pub const SMALL_BYTES: u64 = 1 << 20;

/// The address of a database in a server.
#[boxed_async]
pub trait Server: Send + Sync {
    /// The kind of database behind this address.
    fn engine(&self) -> EngineKind;

    /// The location of the database without the password, for operators.
    fn location(&self) -> String;

    /// Names the server. Its databases share one [budget of connections](crate::pool).
    fn server_address(&self) -> String;

    /// The [term](crate::term) that all sessions carry, if several proxies take turns at the database.
    fn term(&self) -> Option<Term>;

    /// Opens a read-only connection.
    async fn reading(&self, runtime: &Runtime) -> Result<Box<dyn QueryConnection>>;

    /// Returns the means to build indexes while writes go on, if the engine has any.
    fn index_builder(&self) -> Option<Arc<dyn IndexBuilder>> {
        None
    }

    /// Opens the writing connection. Fails if another connection of pyql writes to the database. A
    /// database that is no replica yet becomes one, with `born` as its applied index.
    async fn writing(&self, runtime: &Runtime, born: Index) -> Result<Box<dyn WriteConnection>>;
}

/// The rows of a table that have one of some lists of values in the columns at `positions`.
#[derive(Clone, Copy)]
pub struct LookUp<'a> {
    /// The table to search.
    pub table: &'a Arc<Table>,
    /// The positions of the compared columns in a row.
    pub positions: &'a [usize],
    /// The alternatives, each with a value for every position.
    pub values: &'a [Row],
}

/// A connection that reads. Rows are read in an open snapshot, unless it says otherwise.
#[boxed_async]
pub trait QueryConnection: Send {
    /// Whether the connection is known to be lost.
    fn is_closed(&self) -> bool;

    /// Succeeds if the server responds.
    async fn ping(&mut self) -> Result<()>;

    /// Opens a snapshot. Fails with [`StorageError::Tampered`] if another program has edited rows.
    async fn open_snapshot(&mut self) -> Result<LogPosition>;

    /// Ends the open snapshot, so that the connection can be reused.
    async fn close_snapshot(&mut self) -> Result<()>;

    /// Returns a name by which other connections can open the same snapshot, as long as it is open
    /// here. `None` if the server cannot share snapshots.
    async fn export_snapshot(&mut self) -> Result<Option<String>> {
        Ok(None)
    }

    /// Opens the snapshot that another connection has exported.
    async fn import_snapshot(&mut self, _name: &str) -> Result<LogPosition> {
        Err(StorageError::failed("the server cannot share snapshots"))
    }

    /// Frees the locks on the tables that were read since the first call in this snapshot, because a
    /// server has no room for thousands. The snapshot stays, but such a table may now be altered.
    async fn unlock_tables(&mut self) -> Result<()> {
        Ok(())
    }

    /// Reads the schema. Called when it differs from the schema of earlier snapshots.
    async fn load_schema(&mut self) -> Result<Arc<Schema>>;

    /// Looks up rows in one round trip, without a snapshot. Returns `None` if the database
    /// lacks the entry `applied` or was edited, or if there are many rows.
    async fn look_up(
        &mut self,
        all: &[LookUp<'_>],
        applied: Index,
    ) -> Result<Option<Vec<Vec<Row>>>>;

    /// Looks up at most `limit` rows for each list of values.
    async fn rows_with(&mut self, look_up: LookUp<'_>, limit: u64) -> Result<Vec<Row>>;

    /// Reads the next rows that satisfy the conditions. It is called with the same arguments
    /// until it returns `None`.
    async fn rows_where(
        &mut self,
        table: &Arc<Table>,
        conditions: &[Condition],
    ) -> Result<Option<Vec<Row>>>;

    /// Whether the server compares the columns of a table by their collations of MySQL.
    async fn knows_collations(&mut self, _table: &Arc<Table>) -> Result<bool> {
        Ok(false)
    }

    /// Like [`QueryConnection::rows_where`], for the rows that equal a list of values under the
    /// [collations that the server knows](QueryConnection::knows_collations).
    async fn collated_rows(&mut self, _look_up: LookUp<'_>) -> Result<Option<Vec<Row>>> {
        Err(StorageError::failed("the server lacks a collation"))
    }

    /// Ends a search of [`QueryConnection::rows_where`] before its last rows.
    async fn abandon_search(&mut self) -> Result<()>;

    /// Returns the value, or one near it. `None` if there are too few rows, or if the server
    /// cannot sort by the column.
    async fn nth_value(&mut self, table: &Arc<Table>, search: &NthValue) -> Result<Option<Value>>;

    /// Reads at most `limit` rows in the order of their keys, after the key `after`, in parts of limited size.
    async fn scan<'a>(
        &'a mut self,
        table: &'a Arc<Table>,
        after: Option<Row>,
        limit: u64,
    ) -> Result<BoxStream<'a, Result<Vec<Row>>>>;

    /// Like [`QueryConnection::scan`], with texts in the order of the server's index of the key.
    async fn scan_by_index<'a>(
        &'a mut self,
        table: &'a Arc<Table>,
        after: Option<Row>,
        limit: u64,
    ) -> Result<BoxStream<'a, Result<Vec<Row>>>> {
        self.scan(table, after, limit).await
    }

    /// Whether the server may have to sort the table for [`QueryConnection::scan`].
    async fn must_sort(&mut self, _table: &Arc<Table>) -> Result<bool> {
        Ok(false)
    }

    /// Reads all rows, in the order of their keys unless that needs a sort.
    async fn scan_all<'a>(
        &'a mut self,
        table: &'a Arc<Table>,
    ) -> Result<BoxStream<'a, Result<Vec<Row>>>> {
        // Without statistics, the server would sort the rows by their hidden keys.
        if table.primary_key().is_none() {
            return self.scan_by_index(table, None, ALL_ROWS).await;
        }
        if !self.must_sort(table).await? {
            return self.scan(table, None, ALL_ROWS).await;
        }
        let pages = try_unfold(self, move |connection| async move {
            let rows = connection.rows_where(table, &[]).await?;
            Ok(rows.map(|rows| (rows, connection)))
        });
        Ok(pages.boxed())
    }

    /// Fails with [`StorageError::Tampered`] if the database shows a table's rows in a second place,
    /// and the `count` rows after a key differ there. With `is_last`, also if that has more rows.
    async fn check_shown(
        &mut self,
        _table: &Arc<Table>,
        _after: Option<&Row>,
        _count: u64,
        _is_last: bool,
    ) -> Result<()> {
        Ok(())
    }

    /// Whether each table has at most about [`SMALL_BYTES`].
    async fn are_small(&mut self, tables: &[Arc<Table>]) -> Result<Vec<bool>>;

    /// Counts the rows of a table.
    async fn count(&mut self, table: &Arc<Table>) -> Result<u64>;

    /// The number of entries in the side table of an index.
    async fn count_entries(&mut self, index: ObjectId) -> Result<u64>;

    /// Reads the stored outcomes of at most `limit` entries after the log index `after`.
    async fn outcomes(&mut self, after: i64, limit: u64) -> Result<Outcomes>;

    /// The same connection, for running whole queries.
    fn pushdown(&mut self) -> &mut dyn Pushdown;
}

/// A search for rows or entries that decide outcomes.
pub struct TableSearch<'a> {
    /// Which columns, or which side table, to search.
    pub search: &'a Search,
    /// The definition of the table that `search` names.
    pub table: &'a Arc<Table>,
    /// The lists of values to search for.
    pub values: &'a [Row],
    /// The number of rows that are needed for each list of values.
    pub limit: u64,
}

/// The metadata that is stored together with the rows of a transaction.
pub struct Commit<'a> {
    /// The replica's position after the transaction.
    pub position: LogPosition,
    /// The schema, if it has changed.
    pub schema: Option<&'a Schema>,
    /// The outcomes of the entries that the transaction applies.
    pub outcomes: Outcomes,
    /// The outcomes of entries before this one are deleted.
    pub oldest_outcomes: Option<Index>,
    /// The sequences that have moved, whose positions a release without the log needs.
    pub sequences: &'a SequenceValues,
    /// Whether the caller accepts a [`PendingCommit`].
    pub may_overlap: bool,
}

/// The server's answer to a transaction that was sent as a whole. The next transaction may begin before
/// it, since the server commits each only at the position with which it has [begun](WriteConnection::begin).
/// After an error, the caller must [recover](WriteConnection::recover).
pub type PendingCommit = BoxFuture<'static, Result<()>>;

/// How long a writer waits for another program's lock. All writes of its data cluster wait with it.
#[derive(Clone, Copy, PartialEq)]
pub enum LockWait {
    /// Two seconds, as in a new session. PostgreSQL needs one second to cancel an autovacuum.
    Usual,
    /// For rows: long enough for the locks that pyql's own sessions take.
    Brief,
    /// For rows that have already waited.
    Minimal,
}

/// The only connection that writes to a database. Statements may be queued, so that their
/// errors come with a later call.
#[boxed_async]
pub trait WriteConnection: Send {
    /// Whether the connection is known to be lost.
    fn is_closed(&self) -> bool;

    /// Ends whatever a failed or abandoned call has left. Returns the position with its
    /// schema, or `None` if another program has damaged one of them.
    async fn recover(&mut self) -> Result<Option<(LogPosition, Arc<Schema>)>>;

    /// Ends an open transaction that has only written rows. No call may have failed in it, unless it
    /// has [assumed](Self::assume) rows and the server has rejected a statement.
    async fn roll_back(&mut self) -> Result<()> {
        self.recover().await.map(drop)
    }

    /// Reads the position. Fails with [`StorageError::Tampered`] if another program has
    /// edited rows, or if the database lacks the entry `applied`.
    async fn check(&mut self, applied: Index) -> Result<LogPosition>;

    /// Clears the marks of other programs' edits, and accepts the rows as they are.
    async fn forget_edits(&mut self) -> Result<()>;

    /// Reads which data cluster the rows belong to; `None` in a new replica.
    async fn load_cluster(&mut self) -> Result<Option<ClusterId>>;

    /// Records which data cluster the rows belong to.
    async fn store_cluster(&mut self, cluster: ClusterId) -> Result<()>;

    /// The packed outcomes of an entry, if they are still stored.
    async fn load_outcomes(&mut self, index: Index) -> Result<Option<Vec<u8>>>;

    /// The last entry whose outcomes are stored.
    async fn last_outcomes(&mut self) -> Result<Option<Index>>;

    /// Returns the written and the flushed position of the server's own log, or flushes the log and returns
    /// two equal numbers. No transaction may be open.
    async fn log_ends(&mut self) -> Result<(i64, i64)>;

    /// Begins a transaction, which fails as [`WriteConnection::check`] would.
    async fn begin(&mut self, applied: Index) -> Result<()>;

    /// Returns the rows, or entries with their owners, of each search. May fail with
    /// [`StorageError::large_answer`] if they have over `bytes_max`; the caller must then roll back.
    async fn search(&mut self, all: &[TableSearch<'_>], bytes_max: usize) -> Result<Vec<Vec<Row>>>;

    /// Takes the place of [`Self::search`] without a round trip. The server then rejects a later call,
    /// at the latest the commit, unless each search would have returned exactly its `rows`. Returns
    /// `false` if the server cannot check that.
    async fn assume(&mut self, _all: &[TableSearch<'_>], _rows: &[Vec<Row>]) -> Result<bool> {
        Ok(false)
    }

    /// Writes the changed rows and side table entries of one table in the open transaction.
    async fn write(&mut self, changes: &TableChanges) -> Result<()>;

    /// Like [`WriteConnection::write`]. A database that [may refuse](WriteConnection::may_refuse)
    /// rows reports that in this call.
    async fn write_now(&mut self, changes: &TableChanges) -> Result<()> {
        self.write(changes).await
    }

    /// Shows logged writes before their net changes are written, which do not tell a new key from a
    /// new row.
    fn note_writes(&mut self, _schema: &Schema, _writes: &[Write]) {}

    /// Whether the rows of the present step of a schema entry can only be written all at once.
    async fn needs_all_rows(&mut self) -> Result<bool> {
        Ok(false)
    }

    /// Called before the searches for a piece.
    async fn begin_piece(&mut self, _piece: &Piece<'_>) -> Result<()> {
        Ok(())
    }

    /// Reports the errors of the writes so far that would otherwise come with the commit.
    async fn check_writes(&mut self) -> Result<()>;

    /// Whether the database can make the open transaction fail on all replicas: its tables are
    /// adopted, and no part of the transaction is committed.
    fn may_refuse(&self) -> bool {
        false
    }

    /// The unlogged tables that the server has emptied, as of the open transaction's schema; `None`
    /// if it has lost no rows.
    fn lost_tables(&self) -> Option<BTreeSet<TableId>> {
        None
    }

    /// Records in the open transaction that the log empties the [lost tables](Self::lost_tables), too.
    async fn end_loss(&mut self) -> Result<()> {
        Ok(())
    }

    /// Says whether a mirror decides first about the next entries. It then commits durably, and
    /// refuses what a source would refuse.
    fn set_deciding(&mut self, _decides: bool) {}

    /// Called before the steps of a schema entry, which is alone in its transaction.
    async fn begin_steps(&mut self, _before: &Schema, _steps: &[DdlBatch<'_>]) -> Result<()> {
        Ok(())
    }

    /// Whether readers see each [`WriteConnection::change`] before the commit.
    fn shows_changes_at_once(&self) -> bool {
        false
    }

    /// Applies one change of the schema.
    async fn change(&mut self, change: &SchemaChange, schemas: Schemas<'_>) -> Result<()>;

    /// Called after the steps of a schema entry.
    async fn end_steps(&mut self, _after: &Schema) -> Result<()> {
        Ok(())
    }

    /// Asks whether to repeat a delivery of which the server has refused a row. A mirror agrees once,
    /// and then drops the indexes and constraints that refuse its rows.
    fn repeat_carefully(&mut self) -> bool {
        false
    }

    /// Stores the position and the outcomes, and commits the open transaction. Returns `None` if it has
    /// waited for the answer.
    async fn commit(&mut self, commit: Commit<'_>) -> Result<Option<PendingCommit>>;

    /// Replaces the tables of the schema `old`, if that is known, and the position by those
    /// of a copy. After a failure the database is as it was, or has no position.
    async fn replace(&mut self, old: Option<&Schema>, source: &mut dyn CopyReader) -> Result<()>;

    /// Reads the positions of sequences that the commits have stored.
    async fn load_sequences(&mut self) -> Result<SequenceValues>;

    /// Makes the tables ordinary ones, and removes pyql's own.
    async fn release(
        &mut self,
        schema: &Arc<Schema>,
        sequence_values: &SequenceValues,
        mode: ReleaseMode,
    ) -> Result<Losses>;

    /// Describes some sessions of other programs whose locks may be in the way, without
    /// their statements, since these may contain secrets.
    async fn lock_holders(&mut self) -> Result<Vec<String>> {
        Ok(Vec::new())
    }

    /// Sets the timeout for locks. No transaction may be open.
    async fn set_lock_wait(&mut self, wait: LockWait) -> Result<()>;
}

/// The schemas around a change.
#[derive(Clone, Copy)]
pub struct Schemas<'a> {
    /// The schema before all changes of the step.
    pub first: &'a Arc<Schema>,
    /// The schema just before this change.
    pub before: &'a Arc<Schema>,
    /// The schema just after this change.
    pub after: &'a Arc<Schema>,
}

/// Returns a table that the schema must have.
pub fn table_of(schema: &Schema, id: TableId) -> Result<&Arc<Table>> {
    schema
        .table(id)
        .ok_or_else(|| StorageError::failed(format!("no table {id}")))
}

/// Turns [`StorageError::Unreadable`] into `None`.
pub fn unless_damaged<T>(loaded: Result<T>) -> Result<Option<T>> {
    match loaded {
        Err(StorageError::Unreadable(_)) => Ok(None),
        loaded => loaded.map(Some),
    }
}

/// Converts the error of an expression or schema change that was checked before.
pub fn failed(error: pyql_base::error::Error) -> StorageError {
    StorageError::failed(error.to_string())
}
