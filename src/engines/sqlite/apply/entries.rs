//! Keeps the [entry tables](pyql_expression::entry_table) of a file in step with their rows.
//!
//! Entries decide no outcome, so a database that has only a part of the rows has none.
//!
//! A row has entries all over an inverted index. So a large DELETE only adds *tombstones*, which list
//! the tokens of its rows, and the writer removes these entries between deliveries. Until then they are
//! harmless, since a search tests the row of each entry that it finds.

use std::sync::Arc;

use pyql_base::error::Error;
use pyql_base::limits::Limits;
use pyql_catalog::schema::{Schema, Table};
use pyql_engine::StorageError;
use pyql_executor::layout::{all_names, create_index, create_table, index_name};
use pyql_executor::values::{self, stored_row};
use pyql_expression::context::{Context, constant_context};
use pyql_expression::entry_table::EntryTable;
use pyql_types::compare::compare;
use pyql_types::encode::{decode_row, encode_row};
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

/// The maximum number of tokens in a tombstone, and of tombstones that one sweep takes.
const TOMBSTONE_TOKENS: usize = 32;
const SWEPT_TOMBSTONES: usize = 128;

/// The number of tombstones from which on entries are deleted at once, until all have been swept.
const TOMBSTONES_MAX: usize = 1 << 20;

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
        let all = EntryTable::all(table, schema)?;
        Ok(all
            .into_iter()
            .map(|it| StoredEntries::new(it, schema))
            .collect())
    }

    pub(crate) fn new(definition: EntryTable, schema: &Arc<Schema>) -> StoredEntries {
        let table = &definition.table;
        let name = quote(&table.storage_name());
        let key = table.key_positions();
        let equal = |positions: &[usize]| {
            let names = positions
                .iter()
                .map(|it| quote(&table.columns[*it].storage_name()));
            Vec::from_iter(names.map(|it| format!("{it} IS ?"))).join(" AND ")
        };
        let whole = equal(&Vec::from_iter(0..table.columns.len()));
        let secondary = table
            .indexes
            .iter()
            .map(|it| format!("INDEXED BY {}", index_name(it.id)));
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
                .map(|it| format!("SELECT 1 FROM {name} {it} WHERE {whole}"))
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
            .filter_map(|it| create_index(table, it));
        Ok(trees.try_for_each(|it| database.run(&it))?)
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
                .all(|it| before[*it] == after[*it])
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
        let new = after.map(|it| self.of(it)).unwrap_or_default();
        for entry in old.iter().filter(|it| lacks(&new, it)) {
            delete(entry)?;
        }
        for entry in new.iter().filter(|it| lacks(&old, it)) {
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
        let key = self.key.iter().map(|it| values::encode(&entry[*it]));
        database.execute(&self.delete, params_from_iter(key))
    }

    /// Follows one of many deleted rows, if possible with tombstones.
    pub(super) fn remove_later(
        &self,
        database: &ApplyConnection,
        row: &Row,
    ) -> rusqlite::Result<()> {
        if self.definition.classes.is_none()
            || !database.is_embedded()
            || database.tombstones.get() >= TOMBSTONES_MAX
        {
            return self.change(database, Some(row), None);
        }
        let mut entry = self.definition.marker_entry(row);
        if self.remove(database, &entry)? > 0 {
            return Ok(());
        }
        for entries in self
            .computed_before(row)
            .unwrap_or_default()
            .chunks(TOMBSTONE_TOKENS)
        {
            // The growing number puts each tombstone at the end of the tree.
            let mut packed = vec![TOMBSTONE];
            packed.extend(database.rows_changed().to_be_bytes());
            encode_row(
                &Row::from_iter(entries.iter().map(|it| it[0].clone())),
                &mut packed,
            );
            entry[0] = Value::Bytes(packed.into());
            self.add(database, &entry)?;
            database.tombstones.update(|it| it + 1);
            database.has_garbage.set(true);
        }
        Ok(())
    }

    /// Returns the tombstones for the next sweep.
    pub(super) fn tombstones(&self, database: &ApplyConnection) -> Result<Vec<Row>, StorageError> {
        let table = &self.definition.table;
        if self.definition.classes.is_none() {
            return Ok(Vec::new());
        }
        let token = quote(&table.columns[0].storage_name());
        let sql = format!(
            "SELECT {} FROM {} WHERE {token} >= x'{TOMBSTONE:02x}' LIMIT {SWEPT_TOMBSTONES}",
            all_names(table),
            self.name
        );
        let mut select = database.prepare(&sql)?;
        let rows =
            select.query_and_then([], |it| stored_row(it, table).map_err(StorageError::of))?;
        rows.collect()
    }

    /// Removes some tombstones and their entries, except those of a new row with the same key.
    pub(super) fn sweep(
        &self,
        database: &ApplyConnection,
        indexed: &StoredTable,
    ) -> Result<(), StorageError> {
        for mut entry in self.tombstones(database)? {
            self.remove(database, &entry)?;
            let packed = match &entry[0] {
                Value::Bytes(bytes) => bytes.get(1 + size_of::<u64>()..),
                _ => None,
            };
            let tokens = decode_row(packed.unwrap_or_default()).map_err(StorageError::of)?;
            let key = params_from_iter(entry[1..].iter().map(values::encode));
            let row = database.first(&indexed.select, key, |it| {
                Ok(stored_row(it, &indexed.table))
            })?;
            let row = row.transpose().map_err(StorageError::of)?;
            let current = row
                .and_then(|it| self.computed_before(&it))
                .unwrap_or_default();
            for token in tokens {
                entry[0] = token;
                if lacks(&current, &entry) {
                    self.remove(database, &entry)?;
                }
            }
        }
        Ok(())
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
        let entries = self.definition.entries(row, &self.context).ok();
        entries.filter(|_| scope.ended().is_none())
    }
}

/// Whether an entry is not among the sorted entries of its row.
fn lacks(entries: &[Row], entry: &Row) -> bool {
    entries
        .binary_search_by(|it| compare(&it[0], &entry[0]))
        .is_err()
}
