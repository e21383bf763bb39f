//! A scratch file, which stores the rows that one large open transaction has
//! written.
//!
//! Every change has a number. For each table there are two tables in the file:
//! one with the latest version of each written row, and one with the versions
//! that later changes have replaced. Therefore the state after any change can
//! be read while the transaction continues, and ROLLBACK TO can restore it.
//!
//! The file is used by one transaction and deleted with it. It does not have to
//! survive a crash.

mod appended;
mod layout;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use pyql_base::error::{Error, Result};
use pyql_base::limits::offload_if_large;
use pyql_catalog::schema::Table;
use pyql_executor::memory::without_refusals;
use pyql_executor::{collations, values};
use pyql_types::id::TableId;
use pyql_types::overlay::{KeyRange, SpilledRows};
use pyql_types::value::estimated_bytes;
use pyql_types::{Row, Value, encode};
use rusqlite::{Connection, params_from_iter};

use appended::{AppendedRows, CREATE_BLOCKS};
pub(crate) use layout::{ScratchLayout, ScratchVersion};
use layout::{VIEW_BYTES, broken, broken_ref, failed};

/// The page cache, in KiB.
const CACHE_KIB: i64 = 16_384;

/// The number of rows that a view returns at a time.
const VIEW_ROWS: usize = 256;

/// How long a thread of the runtime waits for the scan of a view, before its other tasks move on.
const BLOCKING_MAX: Duration = Duration::from_millis(2);

/// The number of scans of one kind that take about as long as building an index.
const SCANS_BEFORE_INDEX: usize = 16;

/// The number of prepared statements that are cached.
const STATEMENT_CACHE: usize = 256;

/// The extension of scratch files, by which those of earlier processes are
/// found.
const EXTENSION: &str = "scratch";

/// A temporary file with the written rows of one transaction.
pub struct Scratch {
    file: Arc<ScratchFile>,
    /// The tables whose rows have only been appended so far.
    appended: Mutex<BTreeMap<TableId, AppendedRows>>,
    /// Why appended rows were lost. Nothing can be read after that.
    failure: Mutex<Option<Error>>,
    tables: BTreeMap<TableId, Arc<ScratchLayout>>,
    /// Layouts that were replaced, with the step in which that happened.
    replaced: Vec<(usize, Arc<ScratchLayout>)>,
    /// The number of layouts created so far, which makes their names unique.
    layouts: i64,
    /// The number of calls of [`Scratch::return_to`].
    rollbacks: usize,
}

/// The file, which is deleted with its last user.
struct ScratchFile {
    path: PathBuf,
    /// It always has an open transaction. Views share it, so that a query needs no commit.
    connection: Mutex<Connection>,
}

impl Scratch {
    /// Creates an empty file in a directory. `name` must not be in use there.
    pub(crate) fn create(directory: &Path, name: &str) -> Result<Scratch> {
        std::fs::create_dir_all(directory)
            .map_err(|error| failed(&format!("{}: {error}", directory.display())))?;
        let path = directory.join(name).with_extension(EXTENSION);
        pyql_vfs::register().map_err(|error| failed(&error))?;
        let writer = connect(&path).map_err(broken)?;
        // A flipped bit in this file would reach all replicas.
        pyql_vfs::checksum::reserve(&writer).map_err(broken)?;
        let setup = writer.execute_batch(&format!(
            "PRAGMA journal_mode = OFF; {CREATE_BLOCKS}
             CREATE TABLE uniques (lock BLOB, table_number INTEGER, key BLOB,
                 PRIMARY KEY (lock, table_number, key)) WITHOUT ROWID;
             BEGIN;",
        ));
        let file = Arc::new(ScratchFile {
            path,
            connection: Mutex::new(writer),
        });
        setup.map_err(broken)?;
        Ok(Scratch {
            file,
            appended: Mutex::default(),
            failure: Mutex::default(),
            tables: BTreeMap::new(),
            replaced: Vec::new(),
            layouts: 0,
            rollbacks: 0,
        })
    }

    /// Deletes the files that earlier processes have left in a directory.
    pub fn clear(directory: &Path) {
        let Ok(entries) = std::fs::read_dir(directory) else {
            return;
        };
        for path in entries.flatten().map(|entry| entry.path()) {
            let name = path.file_name().unwrap_or_default().to_string_lossy();
            let ours = [EXTENSION, "scratch-wal", "scratch-shm"];
            if ours.iter().any(|end| name.ends_with(end)) {
                let _ = std::fs::remove_file(&path);
            }
        }
    }

    /// Creates the tables for the rows of `table`. For each list of columns in
    /// `searched` there is an index.
    pub(crate) fn add_table(&mut self, table: &Arc<Table>, searched: &[Vec<usize>]) -> Result<()> {
        if self.tables.contains_key(&table.id) {
            return Ok(());
        }
        self.layouts += 1;
        let layout = ScratchLayout::new(table, self.layouts);
        self.file
            .lock()?
            .execute_batch(&layout.create(searched))
            .map_err(broken)?;
        self.tables.insert(table.id, Arc::new(layout));
        self.appended
            .get_mut()
            .insert(table.id, AppendedRows::default());
        Ok(())
    }

    /// Creates a new layout for a table whose definition changes in `step`.
    /// Returns the previous layout, whose rows remain in the file.
    pub(crate) fn begin_anew(
        &mut self,
        table: &Arc<Table>,
        searched: &[Vec<usize>],
        step: usize,
    ) -> Result<Arc<ScratchLayout>> {
        let old = self.layout(table.id)?;
        self.tables.remove(&table.id);
        self.replaced.push((step, old.clone()));
        self.add_table(table, searched)?;
        Ok(old)
    }

    /// Returns the next latest versions in a layout, in key order, starting
    /// after a key. `live` excludes deleted rows.
    pub(crate) fn versions(
        &self,
        layout: &ScratchLayout,
        after: Option<&[Value]>,
        live: bool,
    ) -> Result<Vec<(Vec<Value>, Option<Row>)>> {
        let writer = self.file.lock()?;
        let latest = layout.latest();
        let columns = layout.columns();
        let key = layout.names(layout.key.iter().copied());
        let mut conditions = vec![if live { "_pyql_live" } else { "1" }.to_owned()];
        if let Some(after) = after {
            let placeholders: Vec<String> = (1..=after.len()).map(|n| format!("?{n}")).collect();
            conditions.push(format!("({key}) > ({})", placeholders.join(", ")));
        }
        let sql = format!(
            "SELECT {columns}, _pyql_live, _pyql_number FROM {latest} WHERE {} \
             ORDER BY {key} LIMIT {VIEW_ROWS}",
            conditions.join(" AND ")
        );
        let mut statement = writer.prepare_cached(&sql).map_err(broken)?;
        let after = after.unwrap_or_default().iter().map(values::encode);
        let mut stored = statement.query(params_from_iter(after)).map_err(broken)?;
        let mut versions = Vec::new();
        let mut bytes = 0;
        while let Some(stored) = stored.next().map_err(broken)? {
            let row = layout.version(stored)?.row;
            bytes += row.as_ref().map_or(0, |row| estimated_bytes(row));
            versions.push((layout.key_of(stored)?, row));
            if bytes >= VIEW_BYTES {
                break;
            }
        }
        Ok(versions)
    }

    /// The latest version of a row, if it was written in this transaction.
    pub(crate) fn get(&self, table: TableId, key: &[Value]) -> Result<Option<ScratchVersion>> {
        if self
            .appended
            .lock()
            .get(&table)
            .is_some_and(|appended| appended.lacks(key))
        {
            return Ok(None);
        }
        let layout = self.layout(table)?;
        let writer = self.file.lock()?;
        let mut statement = writer.prepare_cached(&layout.get).map_err(broken)?;
        let mut rows = statement.query(params_from_iter(key.iter().map(values::encode)));
        let rows = rows.as_mut().map_err(|error| broken_ref(error))?;
        match rows.next().map_err(broken)? {
            Some(stored) => layout.version(stored).map(Some),
            None => Ok(None),
        }
    }

    /// Adds the first version of a row. Returns `false` and does nothing if
    /// there is one already.
    pub(crate) fn add(&mut self, table: TableId, row: &Row, number: u64) -> Result<bool> {
        let appended = self.appended.get_mut().get_mut(&table);
        if let Some((rows, layout)) = appended.zip(self.tables.get(&table))
            && rows.append(&*self.file.lock()?, layout, row, number)?
        {
            return Ok(true);
        }
        let layout = self.layout(table)?;
        let writer = self.file.lock()?;
        let mut statement = writer.prepare_cached(&layout.insert).map_err(broken)?;
        layout.bind(&mut statement, row, number)?;
        Ok(statement.raw_execute().map_err(broken)? == 1)
    }

    /// Writes the next version of a row; `None` deletes it. `previous` says
    /// whether it already has a version.
    pub(crate) fn put(
        &mut self,
        table: TableId,
        key: &[Value],
        row: Option<&Row>,
        number: u64,
        previous: bool,
    ) -> Result<()> {
        let layout = self.layout(table)?;
        let writer = self.file.lock()?;
        if previous {
            let number = values::Encoded::integer(number as i64);
            let parameters = key.iter().map(values::encode);
            let parameters = parameters.chain([number]);
            let mut statement = writer.prepare_cached(&layout.supersede);
            let statement = statement.as_mut().map_err(|error| broken_ref(error))?;
            statement
                .execute(params_from_iter(parameters))
                .map_err(broken)?;
        }
        let mut statement = writer.prepare_cached(&layout.replace).map_err(broken)?;
        match row {
            Some(row) => layout.bind(&mut statement, row, number)?,
            None => layout.bind_deleted(&mut statement, key, number)?,
        }
        statement.raw_execute().map_err(broken)?;
        Ok(())
    }

    /// Deletes all written rows of a table. Rows that the transaction has not
    /// written are not affected.
    pub(crate) fn empty(&mut self, table: TableId, number: u64) -> Result<()> {
        let layout = self.layout(table)?;
        let latest = layout.latest();
        let older = layout.older();
        let columns = layout.columns();
        let writer = self.file.lock()?;
        writer
            .execute(
                &format!(
                    "INSERT INTO {older} ({columns}, _pyql_live, _pyql_number, _pyql_over)
                     SELECT {columns}, _pyql_live, _pyql_number, ?1 FROM {latest}"
                ),
                [number as i64],
            )
            .and_then(|_| writer.execute(&format!("DELETE FROM {latest}"), []))
            .map_err(broken)?;
        Ok(())
    }

    /// Restores the state after the change `number`, which was made in `step`.
    /// `has` returns whether a table had written rows then.
    pub(crate) fn return_to(
        &mut self,
        number: u64,
        step: usize,
        has: impl Fn(TableId) -> bool,
    ) -> Result<()> {
        let appended = self.appended.get_mut();
        appended.retain(|table, _| has(*table));
        let undone = appended.iter().filter(|entry| entry.1.last > number);
        for table in undone.map(|entry| *entry.0).collect::<Vec<_>>() {
            self.unpack(table, number)?;
        }
        self.tables.retain(|table, _| has(*table));
        let kept = self.replaced.partition_point(|(made, _)| *made <= step);
        for (_, layout) in self.replaced.drain(kept..).rev() {
            self.appended.get_mut().remove(&layout.table.id);
            self.tables.insert(layout.table.id, layout);
        }
        self.rollbacks += 1;
        let connection = self.file.lock()?;
        for layout in self.tables.values() {
            let latest = layout.latest();
            let older = layout.older();
            let columns = layout.columns();
            // A loop may roll back once for each row. With `+ 0`, no view can choose these indexes.
            if self.rollbacks > SCANS_BEFORE_INDEX {
                let sql = format!(
                    "CREATE INDEX IF NOT EXISTS {latest}_numbers ON {latest} (_pyql_number + 0);
                     CREATE INDEX IF NOT EXISTS {older}_numbers ON {older} (_pyql_over + 0);"
                );
                connection.execute_batch(&sql).map_err(broken)?;
            }
            let sql = format!(
                "DELETE FROM {latest} WHERE _pyql_number + 0 > {number};
                 INSERT INTO {latest} ({columns}, _pyql_live, _pyql_number)
                   SELECT {columns}, _pyql_live, _pyql_number FROM {older}
                   WHERE _pyql_over + 0 > {number} AND _pyql_number <= {number};
                 DELETE FROM {older} WHERE _pyql_over + 0 > {number};"
            );
            connection.execute_batch(&sql).map_err(broken)?;
        }
        Ok(())
    }

    /// Records that the row with this key may have the unique value that
    /// `lock` identifies.
    pub(crate) fn note_unique(&mut self, lock: u128, table: TableId, key: &[Value]) -> Result<()> {
        let mut bytes = Vec::with_capacity(16);
        encode::encode_row(key, &mut bytes);
        let table_number = self.packed_layout(table)?.number;
        let sql = "INSERT OR IGNORE INTO uniques (lock, table_number, key) VALUES (?1, ?2, ?3)";
        let writer = self.file.lock()?;
        let mut statement = writer.prepare_cached(sql).map_err(broken)?;
        statement
            .execute((&lock.to_be_bytes()[..], table_number, &bytes))
            .map_err(broken)?;
        Ok(())
    }

    /// The keys that were recorded for a unique value. Some of these rows may
    /// no longer have it.
    pub(crate) fn noted(&self, lock: u128, table: TableId) -> Result<Vec<Vec<Value>>> {
        let table_number = self.packed_layout(table)?.number;
        let sql = "SELECT key FROM uniques WHERE lock = ?1 AND table_number = ?2";
        let writer = self.file.lock()?;
        let mut statement = writer.prepare_cached(sql).map_err(broken)?;
        let keys = statement.query_map((&lock.to_be_bytes()[..], table_number), |row| {
            row.get::<_, Vec<u8>>(0)
        });
        let keys: rusqlite::Result<Vec<Vec<u8>>> = keys.map_err(broken)?.collect();
        let keys = keys.map_err(broken)?;
        keys.iter().map(|key| encode::decode_row(key)).collect()
    }

    /// All rows that are not deleted and have these values in these columns.
    pub(crate) fn rows_with(&self, table: TableId, equal: &[(usize, Value)]) -> Result<Vec<Row>> {
        let layout = self.layout(table)?;
        layout.select(&*self.file.lock()?, (equal, None), None, u64::MAX, None)
    }

    pub(crate) fn count_rows(&self, table: TableId) -> Result<u64> {
        let layout = self.layout(table)?;
        let sql = format!("SELECT count(*) FROM {} WHERE _pyql_live", layout.latest());
        let count: i64 = self
            .file
            .lock()?
            .query_row(&sql, [], |row| row.get(0))
            .map_err(broken)?;
        Ok(count as u64)
    }

    /// Returns a view of the state after the change `number`, which any thread
    /// can read.
    pub(crate) fn view(&mut self, number: u64) -> Result<Arc<dyn SpilledRows>> {
        self.tables
            .keys()
            .try_for_each(|table| self.unpack(*table, u64::MAX))?;
        for sql in self
            .tables
            .values()
            .filter_map(|table| table.take_due_index())
        {
            let create = || self.file.lock()?.execute_batch(&sql).map_err(broken);
            offload_if_large(&self.file.path.to_string_lossy(), usize::MAX, create)??;
        }
        Ok(Arc::new(ScratchView {
            file: self.file.clone(),
            tables: self.tables.clone(),
            number,
        }))
    }

    /// Commits the open database transaction, which frees the memory that it
    /// uses.
    pub(crate) fn commit(&mut self) -> Result<()> {
        self.file
            .lock()?
            .execute_batch("COMMIT; BEGIN")
            .map_err(broken)
    }

    /// The layout of a table, with all its rows among the versions.
    fn layout(&self, table: TableId) -> Result<Arc<ScratchLayout>> {
        self.unpack(table, u64::MAX)?;
        self.packed_layout(table)
    }

    fn packed_layout(&self, table: TableId) -> Result<Arc<ScratchLayout>> {
        let layout = self.tables.get(&table).cloned();
        layout.ok_or_else(|| Error::internal(format!("no scratch rows of table {table}")))
    }

    /// Ends the appending to a table, and keeps its rows up to the change `upto`.
    fn unpack(&self, table: TableId, upto: u64) -> Result<()> {
        if let Some(error) = &*self.failure.lock() {
            return Err(error.clone());
        }
        let Some(rows) = self.appended.lock().remove(&table) else {
            return Ok(());
        };
        let layout = self.packed_layout(table)?;
        let name = self.file.path.to_string_lossy();
        let bytes = rows.stored_bytes;
        let unpack = || rows.unpack(&*self.file.lock()?, &layout, upto);
        let unpacked = offload_if_large(&name, bytes, unpack).flatten();
        unpacked.inspect_err(|error| *self.failure.lock() = Some(error.clone()))
    }
}

/// The state of a scratch file after one change.
struct ScratchView {
    file: Arc<ScratchFile>,
    tables: BTreeMap<TableId, Arc<ScratchLayout>>,
    number: u64,
}

impl SpilledRows for ScratchView {
    fn holds(&self, table: TableId, key: &[Value]) -> Result<bool> {
        let Some(layout) = self.tables.get(&table) else {
            return Ok(false);
        };
        self.file.read(|connection| {
            let mut statement = connection.prepare_cached(&layout.holds).map_err(broken)?;
            let number = values::Encoded::integer(self.number as i64);
            let parameters = key.iter().map(values::encode).chain([number]);
            statement
                .exists(params_from_iter(parameters))
                .map_err(broken)
        })
    }

    fn rows(
        &self,
        table: TableId,
        equal: &[(usize, Value)],
        keys: Option<KeyRange>,
        after: Option<&Row>,
    ) -> Result<Vec<Row>> {
        let Some(layout) = self.tables.get(&table) else {
            return Ok(Vec::new());
        };
        if after.is_none() && keys.is_none() {
            layout.note_search(equal);
        }
        self.file.read(|connection| {
            layout.select(
                connection,
                (equal, keys),
                after,
                self.number,
                Some(VIEW_ROWS),
            )
        })
    }
}

impl ScratchFile {
    fn read<T>(&self, body: impl FnOnce(&Connection) -> Result<T>) -> Result<T> {
        // A failed allocation would end the transaction.
        without_refusals(|| body(&*self.lock()?))
    }

    /// Fails if an error, such as a full disk, has ended the transaction. Without a journal, any of
    /// the rows may be missing then.
    fn lock(&self) -> Result<MutexGuard<'_, Connection>> {
        let connection = match self.connection.try_lock_for(BLOCKING_MAX) {
            Some(connection) => connection,
            None => {
                let wait = || drop(self.connection.lock());
                // If no thread is free, this thread waits after all.
                let _ = offload_if_large(&self.path.to_string_lossy(), usize::MAX, wait);
                self.connection.lock()
            }
        };
        if connection.is_autocommit() {
            return Err(failed("an earlier write to the scratch file has failed"));
        }
        Ok(connection)
    }
}

impl Drop for ScratchFile {
    fn drop(&mut self) {
        let _ = std::fs::remove_file(&self.path);
    }
}

fn connect(path: &Path) -> rusqlite::Result<Connection> {
    let connection = Connection::open(path)?;
    connection.execute_batch(&format!(
        "PRAGMA synchronous = OFF; PRAGMA cache_size = -{CACHE_KIB}; PRAGMA mmap_size = 0;"
    ))?;
    connection.set_prepared_statement_cache_capacity(STATEMENT_CACHE);
    collations::register(&connection)?;
    Ok(connection)
}

#[cfg(test)]
mod tests;
