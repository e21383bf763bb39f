//! Computes the records of a build from a snapshot and sorts them, on a thread of its own.
//!
//! The snapshot ends before the records are loaded. All trees share one [`Sorter`], whose items
//! consist of the number of the tree, the sort key, the record, and a [`Trailer`].

use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::mpsc::SyncSender;
use std::sync::{Arc, OnceLock};

use pyql_catalog::schema::{Schema, Table};
use pyql_engine::StorageError;
use pyql_executor::layout::{Layout, ROW_NUMBER};
use pyql_executor::values;
use pyql_types::chunk::ChunkReader;
use pyql_types::name::quote;
use pyql_types::{Row, Value};
use rusqlite::Connection;

use super::goal::BuildGoal;
use super::parts::{IndexPart, RowConversion};
use super::record::{damaged, put_key, put_value};
use super::sorter::Sorter;
use super::tree::Tree;
use crate::apply::LoadedChunks;
use crate::row_log::Projection;
use crate::{file, position};

/// The size of a batch of records, which the writer loads in a few milliseconds.
const BATCH_BYTES: usize = 64 << 10;

/// The memory of a sort.
const MEMORY_BYTES: usize = 8 << 20;

/// The number of SQLite's steps between two looks at [`SortProgress::is_cancelled`].
const STEPS_PER_CHECK: i32 = 1000;

/// The state of a sort that the writer shares.
#[derive(Default)]
pub(super) struct SortProgress {
    pub(super) rows: AtomicU64,
    pub(super) records: AtomicU64,
    pub(super) has_doubts: AtomicBool,
    pub(super) is_cancelled: AtomicBool,
    pub(super) loaded: OnceLock<LoadedChunks>,
}

pub(super) enum SortOutput {
    Batch(SortedBatch),
    /// All records were sent. They include the row log up to this rowid.
    End(i64),
}

/// The next records of one tree.
#[derive(Default)]
pub(super) struct SortedBatch {
    pub(super) tree: usize,
    pub(super) records: Vec<u8>,
    /// The number of records that have the unique values of their predecessors.
    pub(super) duplicates: u64,
}

/// The end of an item: the number of its tree, the length of its part that must be unique (or 0),
/// and the offset of its record. A last byte tells whether each takes one byte or four.
type Trailer = [usize; 3];

pub(super) struct Sort {
    pub(super) path: PathBuf,
    /// The table in the file, and its schema.
    pub(super) stored: (Arc<Table>, Arc<Schema>),
    pub(super) goal: BuildGoal,
    pub(super) projection: Arc<Projection>,
    /// `None` unless the table is converted.
    pub(super) conversion: Option<RowConversion>,
    pub(super) parts: Arc<[IndexPart]>,
    pub(super) row_log: String,
    pub(super) progress: Arc<SortProgress>,
    pub(super) output: SyncSender<Result<SortOutput, StorageError>>,
}

impl Sort {
    pub(super) fn run(self) {
        pyql_executor::slow::lower_priority();
        let _ = self.output.send(self.send_batches().map(SortOutput::End));
    }

    fn send_batches(&self) -> Result<i64, StorageError> {
        let mut scratch = Connection::open("")?;
        let progress = self.progress.clone();
        let is_cancelled = move || progress.is_cancelled.load(Ordering::Relaxed);
        scratch.progress_handler(STEPS_PER_CHECK, Some(is_cancelled))?;
        let mut sorter = Sorter::new(scratch, MEMORY_BYTES)?;
        let logged = match &self.goal {
            BuildGoal::Change(_) => self.scan(&mut sorter)?,
            BuildGoal::Load(chunks) => self.scan_chunks(&**chunks, &mut sorter).map(|()| 0)?,
        };
        self.send_sorted(sorter)?;
        Ok(logged)
    }

    /// Passes all records to the sorter. Returns the snapshot's last rowid in the row log.
    fn scan(&self, sorter: &mut Sorter) -> Result<i64, StorageError> {
        let losses = pyql_vfs::wal_index::losses();
        let source = file::open_reader(&self.path)?;
        source.execute_batch("BEGIN")?;
        if position::load(&source)?.schema != self.stored.1.version {
            return Err(StorageError::failed("the schema has changed"));
        }
        let sql = format!("SELECT coalesce(max(rowid), 0) FROM {}", self.row_log);
        let logged = source.query_row(&sql, [], |row| row.get(0))?;
        let mut item = Vec::new();
        self.for_each_row(&source, |row| {
            let converted = self
                .conversion
                .as_ref()
                .map(|conversion| conversion.of(row))
                .transpose();
            let converted = converted.map_err(StorageError::of)?;
            self.push(converted.as_ref().unwrap_or(row), &mut item, |item| {
                sorter.push(item)
            })
        })?;
        if pyql_vfs::wal_index::losses() != losses {
            return Err(StorageError::failed("the index of its log was truncated"));
        }
        Ok(logged)
    }

    /// Passes the records of a load to the sorter. The table's own tree needs no sort while the rows
    /// come in its order, as they always do for a heap.
    fn scan_chunks(
        &self,
        chunks: &dyn ChunkReader,
        sorter: &mut Sorter,
    ) -> Result<(), StorageError> {
        let mut item = Vec::new();
        let mut last = Vec::<u8>::new();
        let mut ascends = true;
        let mut batch = SortedBatch::default();
        let mut sink = |item: &[u8]| {
            let (tree, _, record) = decode_item(item).ok_or_else(damaged)?;
            ascends &= tree > 0 || last.as_slice() < item;
            if tree > 0 || !ascends {
                return sorter.push(item);
            }
            item.clone_into(&mut last);
            batch.records.extend_from_slice(record);
            if batch.records.len() >= BATCH_BYTES {
                self.send(std::mem::take(&mut batch))?;
            }
            Ok(())
        };
        let loaded = LoadedChunks::scan(chunks, (&self.stored.0, &self.stored.1), |mut row| {
            row.push(Value::Int(self.count_row()?));
            self.push(&row, &mut item, &mut sink)
        })?;
        self.progress.loaded.get_or_init(|| loaded);
        self.send(batch)
    }

    /// Returns the number of the next row. Fails once the build has ended.
    fn count_row(&self) -> Result<i64, StorageError> {
        if self.progress.is_cancelled.load(Ordering::Relaxed) {
            return Err(ended());
        }
        Ok(add(&self.progress.rows, 1).cast_signed())
    }

    /// Reads the projection of each row, followed by its number.
    fn for_each_row(
        &self,
        source: &Connection,
        mut visit: impl FnMut(&Row) -> Result<(), StorageError>,
    ) -> Result<(), StorageError> {
        let stored = &self.stored.0;
        let projection = &self.projection;
        let needed = projection.needed.keys();
        let read: Vec<_> = needed
            .filter_map(|id| projection.table.position(*id).zip(stored.column(*id)))
            .collect();
        let is_heap = projection.layout == Layout::Heap;
        let mut names: Vec<_> = read
            .iter()
            .map(|column| quote(&column.1.storage_name()))
            .collect();
        names.extend(is_heap.then(|| ROW_NUMBER.to_owned()));
        let table = quote(&stored.storage_name());
        let mut select = source.prepare(&format!("SELECT {} FROM {table}", names.join(", ")))?;
        let mut rows = select.query([])?;
        let mut row = projection.of(stored, &vec![Value::Null; stored.columns.len()]);
        while let Some(found) = rows.next()? {
            for (from, (to, column)) in read.iter().enumerate() {
                row[*to] =
                    values::decode(found.get_ref(from)?, &column.ty).map_err(StorageError::of)?;
            }
            let count = self.count_row()?;
            let number = if is_heap {
                found.get(read.len())?
            } else {
                count
            };
            row.push(Value::Int(number));
            visit(&row)?;
            row.pop();
        }
        Ok(())
    }

    fn push(
        &self,
        row: &Row,
        item: &mut Vec<u8>,
        mut sink: impl FnMut(&[u8]) -> Result<(), StorageError>,
    ) -> Result<(), StorageError> {
        let mut number = 0;
        let mut count = 0;
        for part in &*self.parts {
            let records = part.records(row).map_err(StorageError::of)?;
            if records.is_doubtful {
                self.progress.has_doubts.store(true, Ordering::Relaxed);
            }
            for tree in &part.trees {
                for record in &*records.rows {
                    encode_item(number, tree, record, item);
                    sink(item)?;
                }
                number += 1;
                count += records.rows.len() as u64;
            }
        }
        add(&self.progress.records, count);
        Ok(())
    }

    fn send(&self, batch: SortedBatch) -> Result<(), StorageError> {
        let sent = self.output.send(Ok(SortOutput::Batch(batch)));
        sent.map_err(|_| ended())
    }

    fn send_sorted(&self, sorter: Sorter) -> Result<(), StorageError> {
        let trees: usize = self.parts.iter().map(|part| part.trees.len()).sum();
        let mut batch = SortedBatch::default();
        let mut last_unique: Vec<u8> = Vec::new();
        sorter.finish(&mut |item| {
            let decoded = decode_item(item).filter(|decoded| decoded.0 < trees);
            let (tree, unique, record) = decoded.ok_or_else(damaged)?;
            if tree != batch.tree || batch.records.len() >= BATCH_BYTES {
                self.send(std::mem::take(&mut batch))?;
                batch.tree = tree;
            }
            if !unique.is_empty() {
                batch.duplicates += u64::from(last_unique == unique);
                unique.clone_into(&mut last_unique);
            }
            batch.records.extend_from_slice(record);
            Ok(())
        })?;
        self.send(batch)
    }
}

fn encode_item(number: usize, tree: &Tree, record: &Row, item: &mut Vec<u8>) {
    item.clear();
    put_key(&Value::Int(number as i64), false, item);
    let mut unique_bytes = 0;
    let mut has_null = false;
    for (count, (column, descends)) in (1..).zip(&tree.key) {
        let value = &record[tree.positions[*column]];
        put_key(value, *descends, item);
        has_null |= value.is_null();
        if count == tree.unique_columns && !has_null {
            unique_bytes = item.len();
        }
    }
    let trailer: Trailer = [number, unique_bytes, item.len()];
    for at in &tree.positions {
        put_value(&record[*at], item);
    }
    if let [Ok(tree), Ok(unique_bytes), Ok(offset)] = trailer.map(u8::try_from) {
        item.extend_from_slice(&[tree, unique_bytes, offset, 1]);
    } else {
        item.extend_from_slice(
            trailer
                .map(|field| (field as u32).to_le_bytes())
                .as_flattened(),
        );
        item.push(4);
    }
}

/// The number of an item's tree, its part that must be unique, and its record.
fn decode_item(item: &[u8]) -> Option<(usize, &[u8], &[u8])> {
    let (item, [tree, unique_bytes, offset]) = match item {
        [rest @ .., tree, unique_bytes, offset, 1] => {
            (rest, [*tree, *unique_bytes, *offset].map(usize::from))
        }
        [rest @ .., _] => {
            let (rest, numbers) = rest.split_last_chunk::<12>()?;
            let numbers: [[u8; 4]; 3] = *numbers.as_chunks().0.first_chunk()?;
            (
                rest,
                numbers.map(|bytes| u32::from_le_bytes(bytes) as usize),
            )
        }
        [] => return None,
    };
    Some((tree, item.get(..unique_bytes)?, item.get(offset..)?))
}

/// Adds to a counter that only this thread changes, without the cost of a locked instruction.
fn add(counter: &AtomicU64, count: u64) -> u64 {
    let sum = counter.load(Ordering::Relaxed) + count;
    counter.store(sum, Ordering::Relaxed);
    sum
}

fn ended() -> StorageError {
    StorageError::failed("the build has ended")
}
