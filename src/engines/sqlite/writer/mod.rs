//! The only connection that writes to a replica's file.
//!
//! It is used by one thread. The entries of a delivery are applied in a
//! database transaction that also updates the position; only schema changes
//! have a transaction of their own. After a failure, the transaction is rolled
//! back and the position is read from the file again.

mod conversion;
mod speculative;
mod upkeep;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use pyql_base::invariant;
use pyql_base::limits::scope;
use pyql_catalog::SequenceValues;
use pyql_catalog::schema::Schema;
use pyql_engine::apply::{
    Announce, ApplyBatch, ApplyContent, ApplyEntry, PendingChange, SchemaWork, checksum_after,
};
use pyql_engine::position::{LogPosition, check_meaning};
use pyql_engine::{Reason, StorageError};
use pyql_types::id::{ClusterId, Index, SchemaVersion, TableId, Term};
use pyql_types::write::{Applied, Outcome};
use pyql_vfs::{gather, wal_index, work};
use rusqlite::config::DbConfig;
use rusqlite::hooks::Wal;
use rusqlite::{Connection, OpenFlags};

use super::apply::{self, ApplyConnection, ApplyError, DatabaseKind, StoredTables};
use super::build::Builds;
use super::checkpoint::{CUT_WAIT, threshold};
use super::format::FileFormat;
use super::position;
use super::watch::FileWatch;
use super::{copy, file, stored_schema, user_file};
use crate::apply::ReplayedFile;

/// The number of prepared statements that are cached: a few for each table of a
/// typical schema.
const STATEMENT_CACHE: usize = 512;

/// The largest page cache of the writer, in KiB.
const CACHE_KIB: i64 = 65_536;

/// The number of instructions of SQLite's virtual machine after which the work
/// counter increases: about 0.2 ms.
const STEPS_PER_COUNT: i32 = 10_000;
const UNITS_PER_COUNT: usize = scope::BRIEF_UNITS / 4;

/// A write-ahead log larger than this is truncated when the writer restarts it
/// from its beginning.
const LOG_BYTES_KEPT: u64 = 16 << 20;

/// The size of the write-ahead log at which the writer itself runs a checkpoint. A few large
/// commits do not count, since all writes would wait while their pages are copied and synced.
const LOG_BYTES_MAX: u64 = 32 << 20;

/// A replica's file, opened for writing.
pub struct Writer {
    path: PathBuf,
    database: ApplyConnection,
    watch: Arc<FileWatch>,
    log_position: LogPosition,
    schema: Arc<Schema>,
    tables: StoredTables,
    builds: Builds,
    /// Whether foreign keys are enforced; `None` if that is not known.
    checks_foreign_keys: Option<bool>,
    /// Speculatively applied entries, whose database transaction is still open.
    speculative: Option<UncommittedEntries>,
    /// A counter that grows while this writer works.
    work: Option<Arc<AtomicU64>>,
    /// The error for all entries, if a user has replaced one of the replica's tables, or refers to it.
    refusal: Option<StorageError>,
    /// The sequences that the next entries move; `None` in an embedded replica, which is never released.
    moved_sequences: Option<SequenceValues>,
}

/// Entries that were executed in a database transaction that is still open.
struct UncommittedEntries {
    /// The position after the transaction.
    after: LogPosition,
    /// The new schema, if the entries change it.
    schema: Option<Arc<Schema>>,
    /// For each changed table, the last entry that changes it.
    changed: BTreeMap<TableId, Index>,
    outcomes: Vec<Outcome>,
    /// The value of [`wal_index::losses`] when the transaction began.
    losses: u64,
}

impl Writer {
    /// Opens the file. If there is none, creates it with `born` as its applied
    /// index.
    pub fn open(path: &Path, born: Index) -> Result<Writer, StorageError> {
        Writer::open_as(path, born, FileFormat::Current)
    }

    /// Like [`Writer::open`], with the format for a new file.
    pub fn open_as(path: &Path, born: Index, format: FileFormat) -> Result<Writer, StorageError> {
        copy::finish_replacement(path)?;
        Writer::start(path, connect(path, format)?, born, DatabaseKind::Embedded)
    }

    /// Opens a backup to which the log is applied. `had_source` says that its data cluster has a
    /// source, which the file's schema may lack.
    pub fn open_for_replay(path: &Path, had_source: bool) -> Result<Writer, StorageError> {
        let mut writer = Writer::open(path, Index(0))?;
        writer.database.replay = Some(ReplayedFile { had_source });
        Ok(writer)
    }

    /// Opens the file of a user, and makes it a replica if it is none.
    pub fn open_user_file(path: &Path, born: Index) -> Result<Writer, StorageError> {
        let connection = connect(path, FileFormat::Portable)?;
        user_file::check_encoding(&connection)?;
        // See `check_foreign_keys`.
        connection.set_db_config(DbConfig::SQLITE_DBCONFIG_DEFENSIVE, false)?;
        connection.set_db_config(DbConfig::SQLITE_DBCONFIG_ENABLE_TRIGGER, false)?;
        Writer::start(path, connection, born, DatabaseKind::Users)
    }

    fn start(
        path: &Path,
        mut connection: Connection,
        born: Index,
        kind: DatabaseKind,
    ) -> Result<Writer, StorageError> {
        let is_users = kind == DatabaseKind::Users;
        position::prepare(&connection, born, is_users)?;
        let log_position = position::load(&connection)?;
        let schema = stored_schema::load(&connection)?;
        check_meaning(&schema)?;
        let format = if is_users {
            FileFormat::Portable
        } else {
            FileFormat::of(&connection)?
        };
        let restored = is_users.then(|| user_file::fence::restore(&connection, &schema));
        let refusal = restored.transpose()?.flatten();
        let watch = Arc::new(FileWatch::start(path, &connection)?);
        let told = Arc::clone(&watch);
        connection.wal_hook(Some(move |_: &mut Wal, pages| {
            told.log_pages()
                .note_commit(u64::try_from(pages).unwrap_or(0));
            Ok(())
        }))?;
        Ok(Writer {
            path: path.to_owned(),
            database: ApplyConnection::of_kind(connection, kind, format),
            watch,
            log_position,
            tables: StoredTables::new(Arc::clone(&schema)),
            builds: Builds::default(),
            schema,
            checks_foreign_keys: None,
            speculative: None,
            work: None,
            refusal,
            moved_sequences: is_users.then(SequenceValues::default),
        })
    }

    /// Learns the positions of the sequences that the next entries move. Only a user's file needs
    /// them, and calls `moved` with its applied index.
    pub fn note_sequences(&mut self, moved: impl FnOnce(Index) -> SequenceValues) {
        if let Some(known) = &mut self.moved_sequences {
            *known = moved(self.log_position.applied);
        }
    }

    /// The path of the database file.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// The position after the last committed entry.
    pub fn log_position(&self) -> LogPosition {
        self.log_position
    }

    /// The schema after the last committed entry.
    pub fn schema(&self) -> &Arc<Schema> {
        &self.schema
    }

    /// The detector of changes that other programs make to the file.
    pub fn watch(&self) -> &Arc<FileWatch> {
        &self.watch
    }

    /// Checks whether other programs have changed the file.
    pub fn check(&mut self) -> Result<(), StorageError> {
        self.discard()?;
        self.noting_failure(self.check_file())
    }

    fn noting_failure<T>(&self, done: Result<T, StorageError>) -> Result<T, StorageError> {
        if !matches!(done, Ok(_) | Err(StorageError::Tampered(_))) {
            self.watch.after_failure(self.database.connection());
        }
        done
    }

    fn check_file(&self) -> Result<(), StorageError> {
        self.watch.check(self.database.connection())?;
        let found = position::load(self.database.connection())?;
        if found.applied != self.log_position.applied
            || found.checksum != self.log_position.checksum
        {
            return Err(StorageError::tampered("the position in the file moved"));
        }
        Ok(())
    }

    /// Applies the entries after the current position. For entries that were
    /// applied before, returns the stored outcomes.
    pub fn apply(
        &mut self,
        batch: &ApplyBatch<'_>,
        announce: Announce<'_>,
    ) -> Result<Vec<Outcome>, StorageError> {
        self.count();
        let done = self.apply_batch(batch, announce);
        self.noting_failure(done)
    }

    fn count(&self) {
        if let Some(counter) = &self.work {
            work::count_with(counter);
        }
    }

    fn apply_batch(
        &mut self,
        batch: &ApplyBatch<'_>,
        announce: Announce<'_>,
    ) -> Result<Vec<Outcome>, StorageError> {
        self.watch.check(self.database.connection())?;
        let applied = self.log_position.applied;
        if batch.after > applied {
            return Err(StorageError::WrongPosition);
        }
        batch.check_order()?;
        let known = batch
            .entries
            .partition_point(|entry| entry.index <= applied);
        let (repeated, new) = batch.entries.split_at(known);
        if !batch.entries.is_empty() || batch.upto > applied {
            self.discard()?;
        }
        let mut outcomes = self.repeat(repeated)?;
        if batch.upto <= applied {
            return Ok(outcomes);
        }
        let mut rest = new;
        loop {
            let (run, later) = rest.split_at(run_length(rest));
            let upto = if later.is_empty() {
                batch.upto
            } else {
                run.last().map_or(batch.upto, |entry| entry.index)
            };
            match self.run(run, upto, batch.term, announce) {
                Ok(more) => outcomes.extend(more),
                Err(error) => {
                    self.settle_after_failure()?;
                    return Err(error);
                }
            }
            rest = later;
            if rest.is_empty() {
                return Ok(outcomes);
            }
        }
    }

    /// The stored outcomes of entries that were applied before.
    fn repeat(&self, entries: &[ApplyEntry<'_>]) -> Result<Vec<Outcome>, StorageError> {
        let mut outcomes = Vec::new();
        for entry in entries {
            let stored = position::load_outcomes(self.database.connection(), entry.index)?;
            outcomes.extend(entry.check_stored(stored)?);
        }
        Ok(outcomes)
    }

    fn run(
        &mut self,
        entries: &[ApplyEntry<'_>],
        upto: Index,
        term: Term,
        announce: Announce<'_>,
    ) -> Result<Vec<Outcome>, StorageError> {
        let run = self.execute_entries(entries, upto, term)?;
        self.commit(run, announce)
    }

    /// Executes entries in one database transaction and leaves it open.
    fn execute_entries(
        &mut self,
        entries: &[ApplyEntry<'_>],
        upto: Index,
        term: Term,
    ) -> Result<UncommittedEntries, StorageError> {
        invariant!(
            !self.has_speculative(),
            "entries are applied during a speculative transaction"
        )?;
        let applied = self.log_position.applied;
        invariant!(
            entries
                .iter()
                .all(|entry| applied < entry.index && entry.index <= upto),
            "an entry is applied that is not after {applied} and up to {upto}"
        )?;
        match self.try_carry_out(entries, upto, term, false) {
            Err(ApplyError::NeedsSavepoints) => {
                self.roll_back()?;
                match self.try_carry_out(entries, upto, term, true) {
                    Ok(run) => Ok(run),
                    Err(ApplyError::Failed(error)) => Err(error),
                    Err(ApplyError::NeedsSavepoints) => Err(StorageError::failed(
                        "a savepoint did not undo a transaction",
                    )),
                }
            }
            Ok(run) => Ok(run),
            Err(ApplyError::Failed(error)) => Err(error),
        }
    }

    fn try_carry_out(
        &mut self,
        entries: &[ApplyEntry<'_>],
        upto: Index,
        term: Term,
        savepoints: bool,
    ) -> Result<UncommittedEntries, ApplyError> {
        let alters = entries.iter().any(ApplyEntry::is_schema);
        self.check_foreign_keys(!alters)?;
        let losses = wal_index::losses();
        self.database.execute("BEGIN IMMEDIATE", [])?;
        let mut after = LogPosition {
            applied: upto,
            term: term.max(self.log_position.term),
            ..self.log_position
        };
        let mut schema = Arc::clone(&self.schema);
        let mut outcomes = Vec::new();
        let mut changed = BTreeMap::new();
        for entry in entries {
            let done = self.entry(entry, &mut schema, &mut changed, savepoints)?;
            after.checksum = checksum_after(after.checksum, &done);
            position::store_outcomes(&self.database, entry.index, &done)
                .map_err(ApplyError::Failed)?;
            outcomes.extend(done);
        }
        position::forget_outcomes(&self.database, self.log_position.applied, upto)
            .map_err(ApplyError::Failed)?;
        after.schema = schema.version;
        if let Some(moved) = &self.moved_sequences {
            user_file::sequences::store(&self.database, moved, alters.then_some(&*schema))?;
        }
        position::store(&self.database, &after)?;
        entries
            .iter()
            .for_each(|entry| entry.note_tables(&mut changed));
        Ok(UncommittedEntries {
            after,
            schema: alters.then_some(schema),
            changed,
            outcomes,
            losses,
        })
    }

    fn commit(
        &mut self,
        run: UncommittedEntries,
        announce: Announce<'_>,
    ) -> Result<Vec<Outcome>, StorageError> {
        invariant!(
            self.log_position.applied <= run.after.applied
                && self.log_position.term <= run.after.term,
            "a commit moves the replica back from entry {}",
            self.log_position.applied
        )?;
        let version = run.schema.as_ref().unwrap_or(&self.schema).version;
        invariant!(
            run.after.schema == version,
            "the replica's position does not name schema {version}"
        )?;
        let alters = run.schema.is_some();
        self.commit_transaction(run.losses, || {
            announce(&PendingChange {
                tables: &run.changed,
                schema: alters.then_some(run.after.applied),
            });
        })?;
        self.log_position = run.after;
        if let Some(schema) = run.schema {
            self.take_schema(schema);
        }
        Ok(run.outcomes)
    }

    /// Commits the open transaction, which began at this value of [`wal_index::losses`].
    fn commit_transaction(&self, losses: u64, announce: impl FnOnce()) -> Result<(), StorageError> {
        if wal_index::losses() != losses {
            let lost = "the index of its write-ahead log was truncated";
            return Err(StorageError::failed(lost));
        }
        announce();
        {
            let _paused = self.watch.pause_snapshots();
            self.database.execute("COMMIT", [])?;
        }
        if wal_index::losses() != losses {
            wal_index::rebuild();
        }
        Ok(())
    }

    /// Sets whether SQLite enforces foreign keys; see `schema::change`. This is
    /// only possible outside a transaction, and all prepared statements must be
    /// prepared again. While they are not enforced, the schema is changed: then
    /// views in a user's file that cannot be read are ignored.
    fn check_foreign_keys(&mut self, wanted: bool) -> rusqlite::Result<()> {
        if self.checks_foreign_keys == Some(wanted) {
            return Ok(());
        }
        self.checks_foreign_keys = None;
        let on = if wanted { "ON" } else { "OFF" };
        self.database
            .execute(&format!("PRAGMA foreign_keys = {on}"), [])?;
        if self.database.is_users() {
            let ignored = if wanted { "OFF" } else { "ON" };
            self.database
                .run(&format!("PRAGMA writable_schema = {ignored}"))?;
        }
        self.checks_foreign_keys = Some(wanted);
        Ok(())
    }

    fn entry(
        &mut self,
        entry: &ApplyEntry<'_>,
        schema: &mut Arc<Schema>,
        changed: &mut BTreeMap<TableId, Index>,
        savepoints: bool,
    ) -> Result<Vec<Outcome>, ApplyError> {
        if let Some(refusal) = &self.refusal {
            return Err(ApplyError::Failed(refusal.clone()));
        }
        match entry.content {
            ApplyContent::Transactions {
                schema: version, ..
            } => {
                self.expect_version(version)?;
                let tables = &mut self.tables;
                let builds = &mut self.builds;
                apply::transactions(&self.database, tables, builds, entry, changed, savepoints)
            }
            ApplyContent::Schema {
                before,
                reverted: true,
                ..
            } => {
                self.expect_version(before)?;
                let mut after = Schema::clone(schema);
                after.version.0 += 2;
                *schema = Arc::new(after);
                stored_schema::store(&self.database, schema).map_err(ApplyError::Failed)?;
                Ok(Vec::new())
            }
            ApplyContent::Schema { id, .. } if entry.skip.contains(&id) => Ok(Vec::new()),
            ApplyContent::Schema {
                id,
                before,
                changes,
                writes,
                then,
                reverted: false,
                chunks,
            } => {
                self.expect_version(before)?;
                let failed = |error| match error {
                    StorageError::Failed(Reason { message, .. }) => {
                        ApplyError::Failed(StorageError::Transaction {
                            index: entry.index,
                            transaction: id,
                            message,
                            code: None,
                        })
                    }
                    other => ApplyError::Failed(other),
                };
                let work = SchemaWork {
                    changes,
                    writes,
                    then,
                    chunks,
                };
                let applied = self.change_schema(&work, schema).map_err(failed)?;
                Ok(vec![Outcome {
                    id,
                    result: Ok(applied),
                }])
            }
        }
    }

    /// Applies and stores the changes of a schema entry, and replaces `schema` with the result.
    fn change_schema(
        &mut self,
        work: &SchemaWork<'_>,
        schema: &mut Arc<Schema>,
    ) -> Result<Applied, StorageError> {
        if self.database.is_users() {
            let connection = self.database.connection();
            user_file::make_room_for(connection, work, schema)?;
        }
        let applied = apply::schema_entry(work, &self.database, schema, &mut self.builds);
        self.builds.end_all(&self.database);
        let (after, applied) = applied?;
        if self.database.is_users() {
            self.fence(&after)?;
        }
        let steps: Vec<_> = work.steps().iter().map(|step| step.changes).collect();
        stored_schema::store_changed(&self.database, &steps, &after)?;
        *schema = after;
        Ok(applied)
    }

    /// Fences the new tables of a user's file. One of the user's foreign keys may have waited for them.
    fn fence(&mut self, schema: &Schema) -> Result<(), StorageError> {
        let connection = self.database.connection();
        user_file::fence::install(connection, schema)?;
        self.refusal = user_file::fence::outside_reference(connection, schema)?;
        Ok(())
    }

    fn expect_version(&self, version: SchemaVersion) -> Result<(), ApplyError> {
        if version == self.schema.version {
            return Ok(());
        }
        Err(ApplyError::Failed(StorageError::failed(format!(
            "an entry for schema {version}, the replica has {}",
            self.schema.version
        ))))
    }

    fn take_schema(&mut self, schema: Arc<Schema>) {
        self.database.connection().flush_prepared_statement_cache();
        self.tables = StoredTables::new(Arc::clone(&schema));
        self.schema = schema;
    }

    fn roll_back(&self) -> Result<(), StorageError> {
        if self.database.in_transaction() {
            self.database.run("ROLLBACK")?;
            // A rollback does not return the errors that occur in it.
            self.watch.after_failure(self.database.connection());
        }
        Ok(())
    }

    /// Restores a consistent state after a failure: rolls back and reads the
    /// position from the file, since a failed commit may have succeeded after
    /// all.
    fn settle_after_failure(&mut self) -> Result<(), StorageError> {
        self.roll_back()?;
        self.log_position = position::load(self.database.connection())?;
        if self.log_position.schema != self.schema.version {
            let schema = stored_schema::load(self.database.connection())?;
            self.take_schema(schema);
        }
        Ok(())
    }

    /// Increases the counter while the database works, so that a long delivery
    /// can be distinguished from a hanging one.
    pub fn count_work(&mut self, counter: Arc<AtomicU64>) -> Result<(), StorageError> {
        self.work = Some(Arc::clone(&counter));
        let count = move || {
            counter.fetch_add(1, Ordering::Relaxed);
            // Only brief work has a budget. The rollback after its end is not interrupted.
            scope::check().is_ok() && scope::spend(UNITS_PER_COUNT).is_err()
        };
        let connection = self.database.connection_mut();
        Ok(connection.progress_handler(STEPS_PER_COUNT, Some(count))?)
    }

    /// Whether [`Writer::bound_log`] has something to do.
    pub fn must_bound_log(&self) -> bool {
        self.watch.has_cut_request() || self.is_log_long()
    }

    fn is_log_long(&self) -> bool {
        self.watch.log_pages().accumulated() * self.watch.frame_bytes >= threshold(LOG_BYTES_MAX)
    }

    /// Truncates the write-ahead log if that was requested, and runs a
    /// checkpoint if it is very long. The separate checkpoints may not keep up
    /// with a busy writer.
    pub fn bound_log(&self) -> Result<(), StorageError> {
        if self.has_speculative() {
            return Ok(());
        }
        if self.watch.take_cut_request() {
            return self.cut_log();
        }
        if !self.is_log_long() {
            return Ok(());
        }
        self.watch.move_pages(self.database.connection(), false)
    }

    /// Moves the whole write-ahead log into the file and truncates it, unless a
    /// reader still needs it. If another connection did this, the data version
    /// of this one would change as if another program had written.
    fn cut_log(&self) -> Result<(), StorageError> {
        let connection = self.database.connection();
        connection.busy_timeout(CUT_WAIT)?;
        let busy: Result<Option<bool>, _> = self.watch.checkpoint(|| {
            let sql = "PRAGMA wal_checkpoint(TRUNCATE)";
            Ok(connection.query_row(sql, [], |row| row.get(0))?)
        });
        connection.busy_timeout(file::BUSY_TIMEOUT)?;
        if busy? == Some(false) {
            self.watch.log_pages().note_commit(0);
        }
        Ok(())
    }

    /// Writes a copy of the data that this connection sees. This also works if
    /// the file was deleted.
    pub fn copy_to(mut self, target: &Path) -> Result<(), StorageError> {
        self.discard()?;
        copy::copy_from(self.database.connection(), target, &|_, _| {}).map(drop)
    }

    /// Records that a user's file has the rows of this data cluster. Fails if it has those of
    /// another one.
    pub fn assign_cluster(&self, cluster: ClusterId) -> Result<(), StorageError> {
        user_file::assign_cluster(self.database.connection(), cluster)
    }

    /// Changes the tables of a user's file by other means than log entries.
    /// `change` runs a transaction; if it fails, that is rolled back.
    pub(super) fn change_all(
        mut self,
        change: impl FnOnce(&Connection) -> Result<(), StorageError>,
    ) -> Result<(), StorageError> {
        self.discard()?;
        self.check_foreign_keys(false)?;
        let changed = change(self.database.connection());
        if changed.is_err() {
            self.roll_back()?;
        }
        changed
    }

    /// The connection, for reading.
    pub(super) fn connection(&self) -> &Connection {
        self.database.connection()
    }

    /// Sets the checksum to a random value that no other replica has, so that this one is copied
    /// from the others. This is needed because another program may have changed any row.
    pub fn distrust(&mut self, random: u128) -> Result<(), StorageError> {
        self.discard()?;
        let mut log_position = position::load(self.database.connection())?;
        log_position.checksum = random;
        position::store(&self.database, &log_position)?;
        self.log_position = log_position;
        Ok(())
    }
}

/// The number of entries that can be applied in one database transaction. A
/// schema change needs its own.
fn run_length(entries: &[ApplyEntry<'_>]) -> usize {
    match entries.iter().position(ApplyEntry::is_schema) {
        Some(0) => 1,
        Some(others) => others,
        None => entries.len(),
    }
}

/// Opens a connection that can write. Automatic checkpoints are off, because
/// they must run through [`FileWatch::checkpoint`].
fn connect(path: &Path, format: FileFormat) -> Result<Connection, StorageError> {
    let flags = OpenFlags::SQLITE_OPEN_READ_WRITE
        | OpenFlags::SQLITE_OPEN_CREATE
        | OpenFlags::SQLITE_OPEN_NO_MUTEX;
    gather::register().map_err(StorageError::failed)?;
    let connection = Connection::open_with_flags_and_vfs(path, flags, gather::NAME)?;
    if path.metadata().is_ok_and(|metadata| metadata.len() == 0) {
        format.initialize(&connection)?;
    }
    file::prepare(&connection)?;
    connection.execute_batch(gather::PRAGMAS)?;
    connection.execute_batch(&format!(
        "PRAGMA cache_size = -{CACHE_KIB}; PRAGMA foreign_keys = ON; \
         PRAGMA journal_size_limit = {LOG_BYTES_KEPT};"
    ))?;
    connection.set_prepared_statement_cache_capacity(STATEMENT_CACHE);
    Ok(connection)
}

#[cfg(test)]
impl Writer {
    pub(super) fn sql(&self, sql: &str) -> rusqlite::Result<()> {
        self.database.connection().execute_batch(sql)
    }

    pub(super) fn injection(&self) -> std::cell::RefMut<'_, Option<apply::Injection>> {
        self.database.injection.borrow_mut()
    }
}
