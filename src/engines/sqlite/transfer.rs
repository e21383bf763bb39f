//! Reads and writes a replica's file row by row, to copy replicas between this
//! engine and others.

use std::path::Path;
use std::sync::Arc;

use pyql_base::limits::Limits;
use pyql_catalog::schema::{Schema, Table};
use pyql_engine::StorageError;
use pyql_engine::hash::{TableChunk, key_of};
use pyql_engine::position::LogPosition;
use pyql_engine::transfer::{CopyBounds, CopyReader, CopyWriter, READ_BYTES};
use pyql_executor::layout::{
    Layout, ROW_NUMBER, all_names, create_index, create_side_table, has_side_table, key_columns,
    names,
};
use pyql_executor::sizes::FileSize;
use pyql_executor::values::stored_row;
use pyql_executor::{collations, values};
use pyql_types::id::Index;
use pyql_types::{Row, row_bytes};
use pyql_vfs::wal_index;
use rusqlite::{Connection, params, params_from_iter};

use super::apply::{ApplyConnection, DatabaseKind, StoredEntries, fill_side_table};
use super::format::{FileFormat, PAGE_BYTES};
use super::hash::select;
use super::position;
use super::{file, stored_schema, violations};

/// The number of values that one statement inserts, unless a single row has more.
const INSERT_VALUES: usize = 128;

/// The largest page cache for a new file, in KiB. The keys of a heap may come in any order.
const BUILDER_CACHE_KIB: i64 = 16_384;

/// Writes a [portable](FileFormat::Portable) copy of a replica, without a user's own tables, to
/// `target`, which must not exist. Its progress is passed to `on_progress`: the rows copied
/// and the total number of rows.
pub fn copy_out(
    path: &Path,
    target: &Path,
    on_progress: &dyn Fn(u64, u64),
) -> Result<(LogPosition, Arc<Schema>), StorageError> {
    let source = TransferSource::open(path)?;
    let log_position = (source.log_position, Arc::clone(&source.schema));
    rebuild(source, target, None, on_progress).map(|()| log_position)
}

/// Writes the rows and outcomes of a source to a new file, and builds its indexes.
pub(super) fn rebuild(
    source: TransferSource,
    target: &Path,
    bounds: Option<CopyBounds>,
    on_progress: &dyn Fn(u64, u64),
) -> Result<(), StorageError> {
    let schema = Arc::clone(&source.schema);
    let mut builder = CopyBuilder::create(target, &source.log_position, &schema)?;
    if let Some(CopyBounds { bytes_max, limits }) = bounds {
        let pages = (bytes_max / PAGE_BYTES as u64).clamp(1, i32::MAX as u64);
        let connection = builder.database.connection();
        connection.pragma_update(None, "max_page_count", pages as i64)?;
        builder.limits = Some(limits);
    }
    fill(builder, source, on_progress)
}

/// Like [`rebuild`] for a new builder.
pub(super) fn fill(
    mut builder: CopyBuilder,
    mut source: TransferSource,
    on_progress: &dyn Fn(u64, u64),
) -> Result<(), StorageError> {
    let schema = Arc::clone(&source.schema);
    let mut rows = 0;
    let of_rows = source.count(&schema)?;
    for table in schema.tables.values() {
        let mut after = None;
        loop {
            let page = source.rows(table, after.take())?;
            let Some(last) = page.last() else { break };
            after = Some(key_of(table, last));
            builder.add(table, &page)?;
            rows += page.len() as u64;
            on_progress(rows, of_rows);
        }
    }
    if rows != of_rows {
        return Err(StorageError::Unreadable(format!(
            "only {rows} of {of_rows} rows can be read"
        )));
    }
    let mut after = Index(0);
    loop {
        let outcomes = source.outcomes(after)?;
        let Some((last, _)) = outcomes.last() else {
            break;
        };
        after = *last;
        for (index, outcomes) in outcomes {
            builder.add_outcomes(index.0 as i64, &outcomes)?;
        }
    }
    // The snapshot would hold back checkpoints while the indexes are built.
    drop(source);
    builder.finish()
}

/// A file that is being filled with the rows of another replica.
pub struct CopyBuilder {
    pub(super) database: ApplyConnection,
    schema: Arc<Schema>,
    limits: Option<Limits>,
}

impl CopyBuilder {
    /// Creates a [portable](FileFormat::Portable) file, which must not exist, with empty tables.
    pub fn create(
        path: &Path,
        log_position: &LogPosition,
        schema: &Arc<Schema>,
    ) -> Result<CopyBuilder, StorageError> {
        CopyBuilder::create_as(path, log_position, schema, FileFormat::Portable)
    }

    /// Like [`CopyBuilder::create`], in any format.
    pub fn create_as(
        path: &Path,
        log_position: &LogPosition,
        schema: &Arc<Schema>,
        format: FileFormat,
    ) -> Result<CopyBuilder, StorageError> {
        pyql_vfs::register().map_err(StorageError::failed)?;
        let connection = Connection::open(path)?;
        format.initialize(&connection)?;
        // The file needs no journal, because it is used only once it is
        // complete.
        connection.execute_batch(
            "PRAGMA journal_mode = OFF; PRAGMA synchronous = OFF; PRAGMA foreign_keys = OFF",
        )?;
        connection.pragma_update(None, "cache_size", -BUILDER_CACHE_KIB)?;
        collations::register(&connection)?;
        position::prepare(&connection, log_position.applied, false)?;
        connection.execute_batch("BEGIN")?;
        let database = ApplyConnection::of_kind(connection, DatabaseKind::Copy, format);
        position::store(&database, log_position)?;
        stored_schema::store(&database, schema)?;
        for table in schema.tables.values() {
            let layout = format.layout_for(table);
            database.run(&layout.create_table(table, schema, &table.storage_name(), None))?;
        }
        Ok(CopyBuilder {
            database,
            schema: Arc::clone(schema),
            limits: None,
        })
    }
}

impl CopyWriter for CopyBuilder {
    fn add(&mut self, table: &Table, rows: &[Row]) -> Result<(), StorageError> {
        let marks = format!("({})", vec!["?"; table.columns.len()].join(", "));
        let name = pyql_types::name::quote(&table.storage_name());
        let names = all_names(table);
        let together = (INSERT_VALUES / table.columns.len().max(1)).max(1);
        let (most, rest) = rows.split_at(rows.len() - rows.len() % together);
        for (rows, count) in [(most, together), (rest, 1)] {
            let marks = vec![marks.as_str(); count].join(", ");
            // With OR FAIL, SQLite does not prepare for undoing a statement.
            let sql = format!("INSERT OR FAIL INTO {name} ({names}) VALUES {marks}");
            let mut insert = self.database.prepare(&sql)?;
            for rows in rows.chunks(count) {
                let values = params_from_iter(rows.iter().flatten().map(values::encode));
                insert.execute(values).map_err(|error| {
                    // The rows before the refused one have stayed.
                    let stored = self.database.connection().changes() as usize;
                    violations::refusal(error, table, rows.get(stored))
                })?;
            }
        }
        Ok(())
    }

    fn add_outcomes(&mut self, index: i64, outcomes: &[u8]) -> Result<(), StorageError> {
        let sql = "INSERT INTO _pyql_outcomes VALUES (?1, ?2)";
        self.database.execute(sql, params![index, outcomes])?;
        Ok(())
    }

    fn finish(self) -> Result<(), StorageError> {
        for table in self.schema.tables.values() {
            for index in &table.indexes {
                if let Some(sql) = create_index(table, index) {
                    self.database.run(&sql).map_err(|error| {
                        let row =
                            violations::repeated_row(self.database.connection(), table, index);
                        violations::refusal(error, table, row.as_ref())
                    })?;
                }
                // Only a replica must satisfy such an index; see `violations::expect_unique`.
                if has_side_table(index) {
                    self.database.run(&create_side_table(index.id))?;
                    let limits = self.limits.as_ref();
                    fill_side_table(&self.database, table, &self.schema, index, limits, true)?;
                }
            }
            for entries in StoredEntries::all(table, &self.schema).map_err(StorageError::of)? {
                entries.create(&self.database, table)?;
            }
        }
        Ok(self.database.run("COMMIT")?)
    }
}

/// A snapshot of a replica's file.
pub struct TransferSource {
    pub(super) connection: Connection,
    /// The value of [`wal_index::losses`] before the snapshot was opened.
    pub(super) losses: u64,
    /// The position in the log that the snapshot's rows correspond to.
    pub log_position: LogPosition,
    /// The schema in the snapshot.
    pub schema: Arc<Schema>,
}

impl TransferSource {
    /// Opens a snapshot of the replica or copy at `path`.
    pub fn open(path: &Path) -> Result<TransferSource, StorageError> {
        let connection = file::open_reader(path)?;
        connection.execute_batch("BEGIN")?;
        Ok(TransferSource {
            losses: wal_index::losses(),
            log_position: position::load(&connection)?,
            schema: stored_schema::load(&connection)?,
            connection,
        })
    }

    /// Reads all pages, and so fails if one has a wrong checksum.
    pub fn verify_pages(&self) -> Result<(), StorageError> {
        let sql = "SELECT count(data) FROM sqlite_dbpage";
        Ok(self.connection.query_row(sql, [], |_| Ok(()))?)
    }

    /// Copies the snapshot to a new file, and reads that from now on. After an error, nothing may be read.
    pub fn move_to(
        &mut self,
        target: &Path,
        on_progress: &dyn Fn(u64, u64),
    ) -> Result<(), StorageError> {
        super::copy::copy_from(&self.connection, target, on_progress)?;
        self.check_snapshot()?;
        *self = TransferSource::open(target)?;
        Ok(())
    }

    /// Fails if another program has truncated the index of any write-ahead log since the opening.
    pub fn check_snapshot(&self) -> Result<(), StorageError> {
        if wal_index::losses() != self.losses {
            return Err(StorageError::failed("the index of its log was truncated"));
        }
        Ok(())
    }

    /// Like [`CopyReader::rows`], but in the order of the file. In the order of a heap's key, each
    /// row could cost a page read.
    pub fn stored_rows(
        &mut self,
        table: &Table,
        after: Option<Row>,
    ) -> Result<Vec<Row>, StorageError> {
        if Layout::stored(&self.connection, table)? == Layout::Heap {
            let name = pyql_types::name::quote(&table.storage_name());
            let condition = after.as_ref().map_or(String::new(), |after| {
                let key = names(table, &key_columns(table));
                let marks = vec!["?"; after.len()].join(", ");
                format!("WHERE {ROW_NUMBER} > (SELECT {ROW_NUMBER} FROM {name} WHERE ({key}) = ({marks}))")
            });
            let columns = all_names(table);
            let sql =
                format!("SELECT {columns} FROM {name} {condition} ORDER BY {ROW_NUMBER} LIMIT ?");
            self.page(table, &sql, after.as_ref())
        } else {
            self.rows(table, after)
        }
    }

    fn page(
        &self,
        table: &Table,
        sql: &str,
        after: Option<&Row>,
    ) -> Result<Vec<Row>, StorageError> {
        let mut statement = self.connection.prepare_cached(sql)?;
        let after = after.into_iter().flatten().map(values::encode);
        let limit = values::Encoded::integer(i64::MAX);
        let mut rows = statement.query(params_from_iter(after.chain([limit])))?;
        let mut read = Vec::new();
        let mut bytes = 0;
        while let Some(row) = rows.next()? {
            let row = stored_row(row, table);
            let row = row.map_err(|error| StorageError::Unreadable(error.to_string()))?;
            bytes += row_bytes(&row);
            read.push(row);
            if bytes >= READ_BYTES {
                break;
            }
        }
        Ok(read)
    }

    /// The row with this primary key.
    pub fn row_with(&self, table: &Table, key: &Row) -> Result<Option<Row>, StorageError> {
        let sql = format!(
            "SELECT {} FROM {} WHERE ({}) = ({}) LIMIT ?",
            all_names(table),
            pyql_types::name::quote(&table.storage_name()),
            names(table, &key_columns(table)),
            vec!["?"; key.len()].join(", ")
        );
        Ok(self.page(table, &sql, Some(key))?.pop())
    }

    /// The number of rows in the tables of a schema.
    pub fn count(&self, schema: &Schema) -> Result<u64, StorageError> {
        super::copy::count_rows(&self.connection, schema)
    }

    /// Whether a table is a [heap](Layout::Heap).
    pub fn has_heaps(&self) -> Result<bool, StorageError> {
        let mut tables = self.schema.tables.values();
        tables.try_fold(false, |found, table| {
            Ok(found || Layout::stored(&self.connection, table)? == Layout::Heap)
        })
    }

    /// The bytes of the pages that are in use.
    pub fn bytes(&self) -> Result<u64, StorageError> {
        let file = FileSize::of(&self.connection)?;
        Ok(file.bytes.saturating_sub(file.free_bytes))
    }
}

impl CopyReader for TransferSource {
    fn log_position(&self) -> LogPosition {
        self.log_position
    }

    fn schema(&self) -> &Arc<Schema> {
        &self.schema
    }

    fn rows(&mut self, table: &Table, after: Option<Row>) -> Result<Vec<Row>, StorageError> {
        let chunk = TableChunk {
            table: table.id,
            after,
            limit: u64::MAX,
        };
        let sql = select(table, Layout::stored(&self.connection, table)?, &chunk);
        self.page(table, &sql, chunk.after.as_ref())
    }

    fn outcomes(&mut self, after: Index) -> Result<Vec<(Index, Vec<u8>)>, StorageError> {
        let sql = "SELECT log_index, outcomes FROM _pyql_outcomes \
                   WHERE log_index > ?1 ORDER BY log_index LIMIT 256";
        let mut statement = self.connection.prepare_cached(sql)?;
        let mut rows = statement.query([after.0 as i64])?;
        let mut page = Vec::new();
        let mut bytes = 0;
        while bytes < READ_BYTES
            && let Some(row) = rows.next()?
        {
            let outcomes: Vec<u8> = row.get(1)?;
            bytes += outcomes.len();
            page.push((Index(row.get::<_, i64>(0)? as u64), outcomes));
        }
        Ok(page)
    }
}
