//! Makes the source's rows those of another replica, row by row. Only its owner can ask for that,
//! unless a crash has emptied [unlogged tables](super::unlogged).

use std::collections::HashMap;
use std::ops::Range;

use pyql_base::limits::watchdog;
use pyql_catalog::schema::Table;
use pyql_db_server::connection::Result;
use pyql_engine::StorageError;
use pyql_engine::hash::key_of;
use pyql_engine::source::message::KeylessChange;
use pyql_engine::transfer::CopyReader;
use pyql_types::encode::{encode_key, row_hash};
use pyql_types::write::RowHash;
use pyql_types::{Row, Value, row_bytes};

use super::rows::{self, RowChanges};
use super::tables::Tables;
use crate::engine::Connection;
use crate::keyless;
use crate::layout::{Layout, is_keyless};
use crate::{ownership, state};

/// The number of rows in a bucket, unless that would take too much memory.
const BUCKET_ROWS: usize = 4;

/// The buckets, the hashes and the wrong rows each get this part of the process's memory. Writing
/// the wrong rows makes about three more copies of them.
const MEMORY_PART: usize = 16;

/// The memory for one entry of a [`Multiset`], with the spare room of its table.
const HASH_BYTES: usize = 64;

/// The memory for each of the collections of a repair, in bytes.
fn budget() -> usize {
    watchdog::process_bytes().unwrap_or(usize::MAX) / MEMORY_PART
}

/// Rows are counted by hash, because a table without a key may have duplicates.
type Multiset = HashMap<RowHash, u64>;

/// The rows of a table, divided by their hashes.
struct Buckets {
    /// For each bucket, the sum of the hashes in the source minus the sum in the copy.
    balances: Vec<u64>,
    /// The mean number of the source's rows in a bucket, rounded up.
    rows_each: usize,
}

impl Buckets {
    fn for_rows(rows: usize) -> Buckets {
        let count = (rows / BUCKET_ROWS).min(budget() / size_of::<u64>()).max(1);
        Buckets {
            balances: vec![0; count],
            rows_each: rows.div_ceil(count).max(1),
        }
    }

    /// The number of buckets whose sums differ.
    fn differing(&self) -> usize {
        self.balances.iter().filter(|sum| **sum != 0).count()
    }

    /// Returns the position of a row's bucket, and what the row adds to the sum.
    fn locate(&self, row: &[Value]) -> (usize, u64) {
        let hash = row_hash(row).0;
        (hash as usize % self.balances.len(), (hash >> 64) as u64)
    }

    fn add_own(&mut self, row: &[Value]) {
        let (at, term) = self.locate(row);
        self.balances[at] = self.balances[at].wrapping_add(term);
    }

    fn add_copied(&mut self, row: &[Value]) {
        let (at, term) = self.locate(row);
        self.balances[at] = self.balances[at].wrapping_sub(term);
    }

    fn may_differ(&self, row: &[Value]) -> bool {
        self.balances[self.locate(row).0] != 0
    }

    fn may_differ_in(&self, part: &Range<usize>, row: &[Value]) -> bool {
        let (at, _) = self.locate(row);
        part.contains(&at) && self.balances[at] != 0
    }

    /// Divides the buckets so that the hashes of the rows that may differ in each part fit into memory.
    fn parts(&self) -> Vec<Range<usize>> {
        let bytes = self.differing() * self.rows_each * HASH_BYTES;
        let count = self.balances.len();
        let length = count.div_ceil(bytes.div_ceil(budget()).max(1));
        let starts = (0..count).step_by(length);
        starts.map(|start| start..start + length).collect()
    }
}

/// Reads the next rows of a copy. After the last rows, it begins again.
fn next_rows(
    copy: &mut dyn CopyReader,
    table: &Table,
    after: &mut Option<Row>,
) -> Result<Option<Vec<Row>>> {
    let rows = copy.rows(table, after.take())?;
    *after = rows.last().map(|row| key_of(table, row));
    Ok(after.is_some().then_some(rows))
}

/// Repairs a table in the open transaction. Without `may_overwrite`, it fails if any rows differ.
pub(super) async fn table(
    tables: &mut Tables,
    table: &Table,
    copy: &mut dyn CopyReader,
    may_overwrite: bool,
) -> Result<()> {
    let layout = tables.layout(table).await?;
    let width = table.visible().count();
    let connection = &mut *tables.connection;

    // The table may not fit into memory, so both sides are compared by sums of hashes. Only the
    // rows in buckets that differ need a closer look.
    let mut present = 0;
    if let Some(layout) = &layout {
        let sql = format!("SELECT count(*) FROM {}", layout.own_rows);
        present = state::number(connection, &sql).await?.unwrap_or(0) as usize;
    }
    let mut buckets = Buckets::for_rows(present);
    let mut of_copies = is_keyless(table).then(|| Buckets::for_rows(present));
    let mut after = None;
    while let Some(rows) = next_rows(copy, table, &mut after)? {
        for row in &rows {
            buckets.add_copied(&row[..width]);
            if let Some(buckets) = &mut of_copies {
                buckets.add_copied(&keyless::encoded(table.id, row));
            }
        }
    }

    // The copies of rows without a key are pyql's own, so they are repaired without consent.
    if let Some(buckets) = of_copies {
        repair_copies(connection, table, copy, buckets).await?;
    }

    // The source stores no rows for this table, so there is nothing to compare.
    let Some(layout) = layout else {
        return Ok(());
    };

    scan(connection, &layout, &mut |row| buckets.add_own(&row)).await?;
    ownership::prove_now(connection, table).await?;
    if buckets.differing() == 0 {
        return Ok(());
    }

    // The user's rows may be the right ones, so only their owner can give them up.
    if !may_overwrite {
        return Err(StorageError::tampered(format!(
            "its own table {} differs from that of the other replicas",
            table.flat_name()
        )));
    }
    let overwrite = Overwrite {
        connection,
        layout: &layout,
        copy,
        buckets: &buckets,
        written: 0,
    };
    let rows = overwrite.run().await?;
    tracing::warn!(table = %table.flat_name(), rows, "rows of the source are overwritten");
    Ok(())
}

/// Writes the [copies](keyless) of rows again in the buckets that differ. `buckets` has the sums of `copy`.
async fn repair_copies(
    connection: &mut dyn Connection,
    table: &Table,
    copy: &mut dyn CopyReader,
    mut buckets: Buckets,
) -> Result<()> {
    keyless::scan_encoded(connection, table.id, &mut |row| buckets.add_own(&row)).await?;
    if buckets.differing() == 0 {
        return Ok(());
    }

    // One statement is faster than removing most rows by their keys, and needs no memory for them.
    let is_mostly_wrong =
        buckets.differing() > buckets.balances.len() / 2 || buckets.parts().len() > 1;
    if is_mostly_wrong {
        keyless::change(connection, &[KeylessChange::Clear(table.id)]).await?;
    } else {
        let mut removals = Vec::new();
        keyless::scan_encoded(connection, table.id, &mut |row| {
            if let (true, Some(Value::Int(key))) = (buckets.may_differ(&row), row.first()) {
                removals.push(KeylessChange::Remove(table.id, *key));
            }
        })
        .await?;
        keyless::change(connection, &removals).await?;
    }

    let mut after = None;
    while let Some(mut rows) = next_rows(copy, table, &mut after)? {
        rows.retain(|row| is_mostly_wrong || buckets.may_differ(&keyless::encoded(table.id, row)));
        let puts: Vec<_> = rows
            .into_iter()
            .map(|row| KeylessChange::Put(table.id, row))
            .collect();
        keyless::change(connection, &puts).await?;
    }
    Ok(())
}

/// Writes the differences of one table. Differences that exceed the [`budget`] cost more scans.
struct Overwrite<'a> {
    connection: &'a mut dyn Connection,
    layout: &'a Layout,
    copy: &'a mut dyn CopyReader,
    buckets: &'a Buckets,
    written: usize,
}

impl Overwrite<'_> {
    /// Returns the number of written rows.
    async fn run(mut self) -> Result<usize> {
        let parts = self.buckets.parts();
        let mut of_last = None;
        for part in &parts {
            drop(of_last.take());
            let mut present = self.hashes(part).await?;
            self.correct(&mut present).await?;
            of_last = Some(present);
        }

        // The missing rows come last, when the wrong rows have freed their unique values.
        for part in parts.iter().rev() {
            let present = match of_last.take() {
                Some(present) => present,
                None => self.hashes(part).await?,
            };
            self.insert_missing(part, present).await?;
        }
        Ok(self.written)
    }

    /// Reads the source's rows that may differ in a part of the buckets.
    async fn hashes(&mut self, part: &Range<usize>) -> Result<Multiset> {
        let buckets = self.buckets;
        let mut present = Multiset::new();
        scan(self.connection, self.layout, &mut |row| {
            if buckets.may_differ_in(part, &row) {
                *present.entry(row_hash(&row)).or_default() += 1;
            }
        })
        .await?;
        Ok(present)
    }

    /// Updates or deletes the rows among `present` that the copy lacks, and adds their new versions to it.
    async fn correct(&mut self, present: &mut Multiset) -> Result<()> {
        let table = &*self.layout.table;
        let width = self.layout.columns.len();
        let mut unwanted = present.clone();
        let mut after = None;
        while !present.is_empty()
            && let Some(rows) = next_rows(self.copy, table, &mut after)?
        {
            for row in &rows {
                take(&mut unwanted, &row[..width]);
            }
        }

        // Hashes cannot delete rows, so another scan fetches them.
        while !unwanted.is_empty() {
            let mut wrong = Vec::new();
            let mut room = budget();
            scan(self.connection, self.layout, &mut |row| {
                if room > 0 && take(&mut unwanted, &row) {
                    room = room.saturating_sub(row_bytes(&row));
                    wrong.push(row);
                }
            })
            .await?;
            if room > 0 {
                // The scan has fetched all of them that exist.
                unwanted.clear();
            }
            self.written += wrong.len();
            self.replace(wrong, present).await?;
        }
        Ok(())
    }

    /// Deletes wrong rows, or updates them to their versions in the copy, which it adds to `present`. An
    /// updated row keeps what pyql does not know of it.
    async fn replace(&mut self, wrong: Vec<Row>, present: &mut Multiset) -> Result<()> {
        let table = &*self.layout.table;
        if is_keyless(table) {
            return rows::write(
                self.connection,
                self.layout,
                &pair(table, wrong, Vec::new()),
            )
            .await;
        }
        let width = self.layout.columns.len();
        let key = |row: &Row| encode_key(&key_of(table, row));
        let mut wrong: HashMap<_, _> = wrong.into_iter().map(|row| (key(&row), row)).collect();

        // The right rows may be much larger than the wrong ones. Those that do not fit wait for a second
        // pass, when the deleted rows have freed their unique values.
        for is_first_pass in [true, false] {
            if wrong.is_empty() {
                break;
            }
            let mut postponed = HashMap::new();
            let mut old = Vec::new();
            let mut new = Vec::new();
            let mut bytes = 0;
            let mut after = None;
            while let Some(rows) = next_rows(self.copy, table, &mut after)? {
                for row in rows {
                    match wrong.remove_entry(&key(&row)) {
                        Some(entry) if is_first_pass && bytes > budget() => {
                            postponed.extend([entry])
                        }
                        Some((_, found)) => {
                            *present.entry(row_hash(&row[..width])).or_default() += 1;
                            bytes += row_bytes(&row);
                            old.push(found);
                            new.push(row);
                        }
                        None => {}
                    }
                }
                if !is_first_pass && bytes > budget() {
                    let changes = pair(table, std::mem::take(&mut old), std::mem::take(&mut new));
                    rows::write(self.connection, self.layout, &changes).await?;
                    bytes = 0;
                }
            }
            old.extend(std::mem::replace(&mut wrong, postponed).into_values());
            rows::write(self.connection, self.layout, &pair(table, old, new)).await?;
        }
        Ok(())
    }

    async fn insert_missing(&mut self, part: &Range<usize>, mut present: Multiset) -> Result<()> {
        let table = &*self.layout.table;
        let width = self.layout.columns.len();
        let mut after = None;
        while let Some(mut rows) = next_rows(self.copy, table, &mut after)? {
            rows.retain(|row| {
                let row = &row[..width];
                self.buckets.may_differ_in(part, row) && !take(&mut present, row)
            });
            self.written += rows.len();
            rows::write(self.connection, self.layout, &pair(table, Vec::new(), rows)).await?;
        }
        Ok(())
    }
}

async fn scan(
    connection: &mut dyn Connection,
    layout: &Layout,
    visit: &mut (dyn FnMut(Row) + Send),
) -> Result<()> {
    connection.open(&layout.select(), &layout.columns).await?;
    while let rows = connection.next().await?
        && !rows.is_empty()
    {
        rows.into_iter().for_each(&mut *visit);
    }
    Ok(())
}

/// Takes one row out of a multiset, if it is there.
fn take(rows: &mut Multiset, row: &[Value]) -> bool {
    let hash = row_hash(row);
    match rows.get_mut(&hash) {
        Some(1) => rows.remove(&hash).is_some(),
        count => count.map(|count| *count -= 1).is_some(),
    }
}

/// Makes an update of each row that goes and one that comes with the same key.
pub(super) fn pair(table: &Table, old: Vec<Row>, new: Vec<Row>) -> RowChanges {
    if old.iter().any(|row| row.len() < table.columns.len()) {
        // These rows lack their hidden keys.
        return RowChanges {
            deleted: old,
            inserted: new,
            ..RowChanges::default()
        };
    }
    let key = |row: &Row| encode_key(&key_of(table, row));
    let mut old: std::collections::BTreeMap<_, _> =
        old.into_iter().map(|row| (key(&row), row)).collect();
    let mut changes = RowChanges::default();
    for row in new {
        match old.remove(&key(&row)) {
            Some(before) => changes.updated.push((before, row)),
            None => changes.inserted.push(row),
        }
    }
    changes.deleted.extend(old.into_values());
    changes
}
