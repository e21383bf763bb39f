//! Keeps the [entry tables](pyql_expression::entry_table) of a file in step with their rows.
//!
//! Entries decide no outcome, so a database that has only a part of the rows has none.
//!
//! A row has entries all over an inverted index. So a large DELETE only adds *tombstones*, which hold
//! the indexed values of its rows, and the writer removes their entries between deliveries. Until then
//! the entries are harmless, since a search tests the row of each entry that it finds.

use std::sync::Arc;

use pyql_base::error::Error;
use pyql_base::limits::Limits;
use pyql_binder::constant_context;
use pyql_catalog::schema::{Schema, Table};
use pyql_engine::StorageError;
use pyql_executor::layout::{all_names, create_index, create_table, index_name};
use pyql_executor::values::{self, stored_row};
use pyql_expression::context::Context;
use pyql_expression::entry_table::EntryTable;
use pyql_types::compare::compare;
use pyql_types::encode::{decode_value, encode_value};
use pyql_types::name::quote;
use pyql_types::{Row, Value};
use rusqlite::{Connection, params_from_iter};

use super::database::ApplyConnection;
use super::table::StoredTable;

/// The number of a row's tokens that one verification looks up.
const VERIFIED_TOKENS: usize = 4;

/// The factor by which the limits are raised for entries that were computed before.
const REPETITION_FACTOR: usize = 4;

/// The first byte of a tombstone. That of a token is the number of an index key.
const TOMBSTONE: u8 = u8::MAX;

/// The size up to which rows share a tombstone. A much longer key would need an overflow page.
const SHARED_TOMBSTONE_BYTES: usize = 900;

/// A row with more indexed bytes loses its entries at once, since searches may read a whole tombstone.
const TOMBSTONE_BYTES_MAX: usize = 32 << 10;

/// The number of rows and entries after which a sweep takes no more tombstones.
const SWEPT_ENTRIES: usize = 512;

/// The size of all tombstones from which on entries are deleted at once, until all have been swept.
const ALL_TOMBSTONES_BYTES_MAX: usize = 256 << 20;

/// An entry table with the texts of its statements.
pub(crate) struct StoredEntries {
    pub(crate) definition: EntryTable,
    context: Context,
    limits: Arc<Limits>,
    /// Higher ones for repeating that work, which may count as a little more the second time.
    repeated_limits: Arc<Limits>,
    name: String,
    insert: String,
    /// The statement that deletes an entry by its primary key, and the positions of that.
    delete: String,
    key: Vec<usize>,
    /// For each B-tree, a query for an entry.
    lookups: Vec<String>,
}

impl StoredEntries {
    /// Prepares all entry tables of a table.
    pub(crate) fn all(
        table: &Arc<Table>,
        schema: &Arc<Schema>,
    ) -> Result<Vec<StoredEntries>, Error> {
        let all = EntryTable::all(table, schema, &pyql_binder::Stored)?;
        Ok(all
            .into_iter()
            .map(|definition| StoredEntries::new(definition, schema))
            .collect())
    }

    pub(crate) fn new(definition: EntryTable, schema: &Arc<Schema>) -> StoredEntries {
        let table = &definition.table;
        let name = quote(&table.storage_name());
        let key = table.key_positions();
        let equal = |positions: &[usize]| {
            let names = positions
                .iter()
                .map(|position| quote(&table.columns[*position].storage_name()));
            names
                .map(|name| format!("{name} IS ?"))
                .collect::<Vec<_>>()
                .join(" AND ")
        };
        let whole = equal(&(0..table.columns.len()).collect::<Vec<_>>());
        let secondary = table
            .indexes
            .iter()
            .map(|index| format!("INDEXED BY {}", index_name(index.id)));
        let lookups = secondary.chain(["NOT INDEXED".to_owned()]);
        StoredEntries {
            context: constant_context(schema),
            limits: Arc::new(Limits::for_entries(1)),
            repeated_limits: Arc::new(Limits::for_entries(REPETITION_FACTOR)),
            insert: format!(
                "INSERT OR REPLACE INTO {name} VALUES ({})",
                vec!["?"; table.columns.len()].join(", ")
            ),
            delete: format!("DELETE FROM {name} WHERE {}", equal(&key)),
            lookups: lookups
                .map(|lookup| format!("SELECT 1 FROM {name} {lookup} WHERE {whole}"))
                .collect(),
            name,
            key,
            definition,
        }
    }

    /// Creates the entry table, and fills it from the rows of `indexed`.
    pub(crate) fn create(
        &self,
        database: &ApplyConnection,
        indexed: &Table,
    ) -> Result<(), StorageError> {
        let table = &self.definition.table;
        database.run(&create_table(
            table,
            &self.context.schema,
            &table.storage_name(),
            None,
        ))?;
        let select = format!(
            "SELECT {} FROM {}",
            all_names(indexed),
            quote(&indexed.storage_name())
        );
        let mut select = database.connection().prepare(&select)?;
        let mut insert = database.prepare(&self.insert)?;
        let mut rows = select.query([])?;
        while let Some(row) = rows.next()? {
            let row = stored_row(row, indexed).map_err(StorageError::of)?;
            for entry in self.of(&row) {
                database.execute_by(
                    &mut insert,
                    params_from_iter(entry.iter().map(values::encode)),
                )?;
            }
        }
        let mut trees = table
            .indexes
            .iter()
            .filter_map(|index| create_index(table, index));
        Ok(trees.try_for_each(|sql| database.run(&sql))?)
    }

    pub(super) fn truncate(&self, database: &ApplyConnection) -> rusqlite::Result<()> {
        database
            .execute(&format!("DELETE FROM {}", self.name), [])
            .map(drop)
    }

    /// Follows a row that is inserted, deleted, or updated with the same key.
    pub(super) fn change(
        &self,
        database: &ApplyConnection,
        before: Option<&Row>,
        after: Option<&Row>,
    ) -> rusqlite::Result<()> {
        if let Some((before, after)) = before.zip(after)
            && self
                .definition
                .used
                .iter()
                .all(|position| before[*position] == after[*position])
        {
            return Ok(());
        }
        let delete = |entry: &Row| self.remove(database, entry);
        // In a sorted index this deletes the row's entry, whatever its values.
        let old = match before {
            Some(row)
                if delete(&self.definition.marker_entry(row))? == 0
                    && self.definition.classes.is_some() =>
            {
                self.computed_before(row).unwrap_or_default()
            }
            _ => Vec::new(),
        };
        let new = after.map(|row| self.of(row)).unwrap_or_default();
        for entry in old.iter().filter(|entry| lacks(&new, entry)) {
            delete(entry)?;
        }
        for entry in new.iter().filter(|entry| lacks(&old, entry)) {
            self.add(database, entry)?;
        }
        Ok(())
    }

    fn add(&self, database: &ApplyConnection, entry: &Row) -> rusqlite::Result<usize> {
        database.execute(
            &self.insert,
            params_from_iter(entry.iter().map(values::encode)),
        )
    }

    fn remove(&self, database: &ApplyConnection, entry: &Row) -> rusqlite::Result<usize> {
        let key = self
            .key
            .iter()
            .map(|position| values::encode(&entry[*position]));
        database.execute(&self.delete, params_from_iter(key))
    }

    /// Follows many deleted rows, if possible with tombstones.
    pub(super) fn remove_later(
        &self,
        database: &ApplyConnection,
        rows: &[&Row],
    ) -> rusqlite::Result<()> {
        if self.definition.classes.is_none()
            || !database.is_embedded()
            || database.tombstone_bytes.get() >= ALL_TOMBSTONES_BYTES_MAX
        {
            return rows
                .iter()
                .try_for_each(|row| self.change(database, Some(row), None));
        }
        let mut packed = Vec::new();
        let mut own = Vec::new();
        for row in rows {
            own.clear();
            self.packed_positions()
                .for_each(|position| encode_value(&row[position], &mut own));
            if own.len() > TOMBSTONE_BYTES_MAX {
                self.change(database, Some(row), None)?;
                continue;
            }
            if packed.len() + own.len() > SHARED_TOMBSTONE_BYTES {
                self.add_tombstone(database, row, &std::mem::take(&mut packed))?;
            }
            packed.extend_from_slice(&own);
        }
        rows.last()
            .map_or(Ok(()), |row| self.add_tombstone(database, row, &packed))
    }

    /// The positions of the values that a tombstone has for each row.
    fn packed_positions(&self) -> impl Iterator<Item = usize> {
        self.definition
            .row_key
            .iter()
            .chain(&self.definition.used)
            .copied()
    }

    /// Stores packed rows, if there are any. Like every entry, a tombstone needs the key of some row.
    fn add_tombstone(
        &self,
        database: &ApplyConnection,
        row: &Row,
        packed: &[u8],
    ) -> rusqlite::Result<()> {
        if packed.is_empty() {
            return Ok(());
        }
        // The growing number puts each tombstone at the end of the tree.
        let number = database.rows_changed().to_be_bytes();
        let mut entry = self.definition.marker_entry(row);
        entry[0] = Value::Bytes([&[TOMBSTONE][..], &number[..], packed].concat().into());
        database
            .tombstone_bytes
            .update(|bytes| bytes + packed.len());
        database.has_garbage.set(true);
        self.add(database, &entry).map(drop)
    }

    pub(super) fn first_tombstone(
        &self,
        database: &ApplyConnection,
    ) -> Result<Option<Row>, StorageError> {
        let table = &self.definition.table;
        if self.definition.classes.is_none() {
            return Ok(None);
        }
        let token = quote(&table.columns[0].storage_name());
        let sql = format!(
            "SELECT {} FROM {} WHERE {token} >= x'{TOMBSTONE:02x}'",
            all_names(table),
            self.name
        );
        let found = database.first(&sql, [], |row| Ok(stored_row(row, table)))?;
        found.transpose().map_err(StorageError::of)
    }

    /// Removes some tombstones, and the entries of their rows.
    pub(super) fn sweep(
        &self,
        database: &ApplyConnection,
        indexed: &StoredTable,
    ) -> Result<(), StorageError> {
        let mut swept = 0;
        while swept < SWEPT_ENTRIES
            && let Some(tombstone) = self.first_tombstone(database)?
        {
            self.remove(database, &tombstone)?;
            swept += 1;
            let mut packed = match &tombstone[0] {
                Value::Bytes(bytes) => bytes.get(1 + size_of::<u64>()..).unwrap_or_default(),
                _ => &[],
            };
            while !packed.is_empty() {
                let mut row = vec![Value::Null; indexed.table.columns.len()];
                for position in self.packed_positions() {
                    row[position] = decode_value(&mut packed).map_err(StorageError::of)?;
                }
                swept += 1 + self.sweep_row(database, indexed, &row)?;
            }
        }
        Ok(())
    }

    /// Removes the entries of a deleted row, except those that a new row with the same key may need.
    /// Returns how many the deleted row had.
    fn sweep_row(
        &self,
        database: &ApplyConnection,
        indexed: &StoredTable,
        deleted: &Row,
    ) -> Result<usize, StorageError> {
        let key = params_from_iter(
            indexed
                .key
                .iter()
                .map(|position| values::encode(&deleted[*position])),
        );
        let row = database.first(&indexed.select, key, |row| {
            Ok(stored_row(row, &indexed.table))
        })?;
        let row = row.transpose().map_err(StorageError::of)?;
        if row.is_none() && self.remove(database, &self.definition.marker_entry(deleted))? > 0 {
            return Ok(1);
        }
        let current = row
            .and_then(|row| self.computed_before(&row))
            .unwrap_or_default();
        let old = self.computed_before(deleted).unwrap_or_default();
        for entry in old.iter().filter(|entry| lacks(&current, entry)) {
            self.remove(database, entry)?;
        }
        Ok(old.len())
    }

    /// Whether the file has the entries of a row. Of many, `turn` chooses a few.
    pub(crate) fn has(
        &self,
        connection: &Connection,
        row: &Row,
        turn: usize,
    ) -> rusqlite::Result<bool> {
        let exists = |entry: &Row| -> rusqlite::Result<bool> {
            self.lookups.iter().try_fold(true, |found, sql| {
                let values = params_from_iter(entry.iter().map(values::encode));
                Ok(found && connection.prepare_cached(sql)?.exists(values)?)
            })
        };
        if exists(&self.definition.marker_entry(row))? {
            return Ok(true);
        }
        let Some(entries) = self.computed_before(row) else {
            return Ok(false);
        };
        let step = entries.len().div_ceil(VERIFIED_TOKENS).max(1);
        let mut chosen = entries.iter().skip(turn % step).step_by(step);
        chosen.try_fold(true, |found, entry| Ok(found && exists(entry)?))
    }

    /// The entries to store for a row.
    pub(crate) fn of(&self, row: &[Value]) -> Vec<Row> {
        let computed = self.within(&self.limits, row);
        computed.unwrap_or_else(|| vec![self.definition.marker_entry(row)])
    }

    /// The entries of a stored row that has no marker. `None` if it should have one.
    pub(crate) fn computed_before(&self, row: &[Value]) -> Option<Vec<Row>> {
        self.within(&self.repeated_limits, row)
    }

    fn within(&self, limits: &Arc<Limits>, row: &[Value]) -> Option<Vec<Row>> {
        let scope = limits.enter(None);
        let entries = self.definition.entries(row, &self.context).ok()?;
        scope.ended().is_none().then_some(entries)
    }
}

/// Whether an entry is not among the sorted entries of its row.
fn lacks(entries: &[Row], entry: &Row) -> bool {
    entries
        .binary_search_by(|candidate| compare(&candidate[0], &entry[0]))
        .is_err()
}
