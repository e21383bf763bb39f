//! A database in memory that has only some of a replica's rows, on which entries
//! are applied for replicas of other engines.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;

use pyql_base::error::Error;
use pyql_catalog::schema::{Schema, Table};
use pyql_engine::StorageError;
use pyql_engine::apply::{ApplyEntry, StepRows};
use pyql_engine::partial::{EntryChanges, PartialReplica, Piece, Search, TableChanges};
use pyql_executor::layout::{
    create_index, create_side_table, create_table, has_side_table, side_table_name,
};
use pyql_executor::values::stored_row;
use pyql_executor::{collations, values};
use pyql_types::encode::{decode_row, encode_key, encode_row, row_hash};
use pyql_types::id::{Index, ObjectId, TableId};
use pyql_types::name::quote;
use pyql_types::write::{Failure, Outcome, RowHash, Write};
use pyql_types::{Row, Value, row_bytes};
use rusqlite::config::DbConfig;
use rusqlite::{Connection, params, params_from_iter};

use super::holders::{Holders, key_hash};
use super::key_checks::{self, KeyCheck, KeyChecks};
use super::searches::Searches;
use super::side::owner;
use super::stop::WriteError;
use super::{
    ApplyConnection, ApplyError, StoredTable, StoredTables, read_set, transactions, write_piece,
};
use crate::build::Builds;

/// The page cache, in KiB. Rows beyond it are moved to a temporary file.
const CACHE_KIB: i64 = 32_768;

/// The number of prepared statements that are cached.
const STATEMENT_CACHE: usize = 512;

/// An in-memory database with the tables of a replica and a subset of its rows.
struct PartialDatabase {
    database: ApplyConnection,
    tables: StoredTables,
    /// The loaded rows: their encoded keys and hashes.
    loaded: HashMap<TableId, HashMap<Vec<u8>, RowHash>>,
    holders: HashMap<TableId, Holders>,
    /// The loaded entries of side tables, with their owners.
    entries: HashMap<ObjectId, HashMap<Vec<u8>, Vec<u8>>>,
    /// Whether each client transaction needs a savepoint.
    savepoints: bool,
    enforces_keys: Option<bool>,
    loaded_bytes: usize,
    /// What the pieces so far have left for the end, and the part of it for which rows are loaded.
    checks: Option<KeyChecks>,
    checked_page: Vec<KeyCheck>,
}

/// Creates a database with the tables of a schema and no rows.
pub fn partial_replica(schema: Arc<Schema>) -> Result<Box<dyn PartialReplica>, StorageError> {
    // An empty path creates a temporary file as soon as the cache is full.
    let connection = Connection::open("")?;
    connection.execute_batch(&format!(
        "PRAGMA journal_mode = MEMORY; PRAGMA synchronous = OFF; \
         PRAGMA cache_size = -{CACHE_KIB};"
    ))?;
    connection.set_prepared_statement_cache_capacity(STATEMENT_CACHE);
    collations::register(&connection)?;
    connection.execute_batch("BEGIN")?;
    for table in schema.tables.values() {
        // A column may be NULL until the schema entry that adds it fills it.
        let unfilled = Table {
            columns: Vec::new(),
            ..Table::clone(table)
        };
        let create = create_table(table, &schema, &table.storage_name(), Some(&unfilled));
        connection.execute_batch(&create)?;
        for index in &table.indexes {
            if let Some(sql) = create_index(table, index) {
                connection.execute_batch(&sql)?;
            }
            if has_side_table(index) {
                connection.execute_batch(&create_side_table(index.id))?;
            }
        }
    }
    connection.execute_batch("COMMIT")?;
    Ok(Box::new(PartialDatabase {
        database: ApplyConnection::new(connection),
        tables: StoredTables::partial(schema),
        loaded: HashMap::new(),
        holders: HashMap::new(),
        entries: HashMap::new(),
        savepoints: false,
        enforces_keys: None,
        loaded_bytes: 0,
        checks: None,
        checked_page: Vec::new(),
    }))
}

impl PartialReplica for PartialDatabase {
    fn expect(&mut self, writes: &[Write]) -> Result<(), StorageError> {
        for write in writes {
            for id in write.tables() {
                let table = self.tables.get(*id).map_err(broken)?;
                if let (Some(table), Some((searches, schema))) = (table, self.tables.searches()) {
                    read_set::of_write(searches, &table, schema, write);
                }
            }
        }
        Ok(())
    }

    fn take_searches(&mut self) -> BTreeMap<Search, Vec<Vec<Value>>> {
        let searches = self.tables.searches();
        searches.map_or_else(BTreeMap::new, |(searches, _)| searches.take_open())
    }

    fn search_limit(&mut self, table: TableId) -> Result<u64, StorageError> {
        if !self.checked_page.is_empty() {
            // Two rows show a duplicate.
            return Ok(2);
        }
        let table = self.tables.get(table).map_err(broken)?;
        let written = match (table, self.tables.searches()) {
            (Some(table), Some((searches, _))) => searches.count(&read_set::by_key(&table)),
            _ => 0,
        };
        Ok(written as u64 + 1)
    }

    fn load(&mut self, search: &Search, found: Vec<Row>) -> Result<(), StorageError> {
        self.begin()?;
        match search {
            Search::Rows { table, .. } => {
                let table = self.tables.get(*table).map_err(broken)?;
                let table = table.ok_or_else(|| StorageError::failed("no such table"))?;
                let has_keys = !table.table.foreign_keys.is_empty() || !table.children.is_empty();
                if has_keys && !found.is_empty() {
                    self.enforce_keys(false)?;
                }
                found
                    .into_iter()
                    .try_for_each(|row| self.load_row(&table, row))
            }
            Search::Entries { index, .. } => found.into_iter().try_for_each(|row| {
                let [Value::Bytes(entry), Value::Bytes(owner)] = &row[..] else {
                    return Err(StorageError::failed("a side table without entries"));
                };
                self.load_entry(*index, entry, owner)
            }),
        }
    }

    fn decide(
        &mut self,
        entries: &[ApplyEntry<'_>],
        changed: &mut BTreeMap<TableId, Index>,
    ) -> Result<Option<Vec<Vec<Outcome>>>, StorageError> {
        loop {
            self.begin_attempt(true)?;
            let database = &self.database;
            let tables = &mut self.tables;
            let builds = &mut Builds::default();
            let savepoints = self.savepoints;
            let outcomes = entries
                .iter()
                .map(|entry| transactions(database, tables, builds, entry, changed, savepoints));
            match outcomes.collect::<Result<Vec<_>, ApplyError>>() {
                Err(ApplyError::NeedsSavepoints) if !savepoints => {
                    self.savepoints = true;
                    self.undo_attempt()?;
                }
                _ if self.is_incomplete() => return self.undo_attempt().map(|()| None),
                Ok(outcomes) => return Ok(Some(outcomes)),
                Err(ApplyError::Failed(error)) => return Err(error),
                Err(ApplyError::NeedsSavepoints) => {
                    let what = "a savepoint did not undo a transaction";
                    return Err(StorageError::failed(what));
                }
            }
        }
    }

    fn decide_piece(
        &mut self,
        piece: &Piece<'_>,
        written: &StepRows,
    ) -> Result<Option<Result<StepRows, Failure>>, StorageError> {
        if let Some((searches, _)) = self.tables.searches()
            && !std::mem::replace(&mut searches.is_piece, true)
        {
            piece.parts().try_for_each(|writes| self.expect(writes))?;
        }
        if self.is_incomplete() {
            return Ok(None);
        }

        self.begin_attempt(false)?;
        let mut after = written.clone();
        let done = write_piece(&mut after, &self.database, &mut self.tables, piece);
        if self.is_incomplete() {
            return self.undo_attempt().map(|()| None);
        }
        match done {
            Ok(checks) if piece.checks_keys => KeyChecks::extend(&mut self.checks, checks)?,
            Ok(_) => {}
            Err(error) => return refusal(error).map(|failure| Some(Err(failure))),
        }
        Ok(Some(Ok(after)))
    }

    fn check_keys(&mut self) -> Result<Option<Result<(), Failure>>, StorageError> {
        loop {
            match key_checks::decide(&self.database, &mut self.tables, &self.checked_page) {
                Ok(true) => {}
                Ok(false) => return Ok(None),
                Err(error) => return refusal(error).map(|failure| Some(Err(failure))),
            }
            let loaded_bytes = self.loaded_bytes;
            self.clear()?;
            let page = self.checks.as_mut().map(|own| own.next_page(loaded_bytes));
            self.checked_page = page.transpose()?.unwrap_or_default();
            if self.checked_page.is_empty() {
                self.checks = None;
                return Ok(Some(Ok(())));
            }
        }
    }

    fn changes(&mut self, table: TableId) -> Result<TableChanges, StorageError> {
        let table = self.tables.get(table).map_err(broken)?;
        let table = table.ok_or_else(|| StorageError::failed("no such table"))?;

        // After a TRUNCATE the replica has none of the loaded rows, so every row here is new.
        let emptied = self.tables.searches();
        let emptied =
            emptied.is_some_and(|(searches, _)| searches.emptied.contains(&table.table.id));
        let mut loaded = self.loaded.remove(&table.table.id).unwrap_or_default();
        if emptied {
            loaded.clear();
        }

        // The changes are the difference between the rows that were loaded and those that are here
        // now. A loaded key that the scan does not meet was deleted.
        let mut changed = Vec::new();
        let mut added = Vec::new();
        let names = pyql_executor::layout::all_names(&table.table);
        let sql = format!("SELECT {names} FROM {}", quote(&table.table.storage_name()));
        let mut statement = self.database.prepare(&sql)?;
        let mut rows = statement.query([])?;
        while let Some(row) = rows.next()? {
            let row = stored_row(row, &table.table).map_err(broken)?;
            let key = encoded_key(&table, &row);
            match loaded.remove(&key) {
                Some(before) if before == row_hash(&row) => {}
                Some(_) => changed.push((key_hash(&key), row)),
                None => added.push(row),
            }
        }
        let removed = loaded.keys().map(|key| decode_row(key).map_err(broken));
        let mut removed = removed.collect::<Result<Vec<_>, _>>()?;

        // Updates must work in any order. A row that takes a unique value from another updated row
        // could clash with it, so it is removed and added instead.
        let holders = self.holders.remove(&table.table.id).unwrap_or_default();
        let changing: HashSet<u128> = changed.iter().map(|entry| entry.0).collect();
        let mut updated = Vec::new();
        for (key, row) in changed {
            let earlier = holders.of(&table, &row).map_err(broken)?;
            if earlier
                .iter()
                .any(|holder| *holder != key && changing.contains(holder))
            {
                removed.push(
                    table
                        .key
                        .iter()
                        .map(|position| row[*position].clone())
                        .collect(),
                );
                added.push(row);
            } else {
                updated.push(row);
            }
        }

        // The statement borrows the database, which the side tables need next.
        drop(rows);
        drop(statement);
        let sides = table
            .uniques
            .iter()
            .filter(|unique| unique.side_table.is_some());
        let entries = sides.map(|unique| self.entry_changes(unique.id, emptied));
        Ok(TableChanges {
            entries: entries.collect::<Result<_, _>>()?,
            table: Arc::clone(&table.table),
            emptied,
            removed,
            updated,
            added,
        })
    }

    fn clear(&mut self) -> Result<(), StorageError> {
        if self.database.in_transaction() {
            self.database.execute("ROLLBACK", [])?;
        }
        self.loaded.clear();
        self.loaded_bytes = 0;
        self.holders.clear();
        self.entries.clear();
        self.savepoints = false;
        self.tables.forget_searches();
        Ok(())
    }
}

impl PartialDatabase {
    fn load_row(&mut self, table: &StoredTable, row: Row) -> Result<(), StorageError> {
        let key = encoded_key(table, &row);
        let loaded = self.loaded.entry(table.table.id).or_default();
        if loaded.contains_key(&key) {
            return Ok(());
        }
        let holders = self.holders.entry(table.table.id).or_default();
        holders.add(table, &row, key_hash(&key)).map_err(broken)?;
        loaded.insert(key, row_hash(&row));
        self.loaded_bytes += row_bytes(&row);
        let parameters = params_from_iter(row.iter().map(values::encode));
        self.database.execute(&table.insert, parameters)?;
        for unique in table
            .uniques
            .iter()
            .filter(|unique| unique.side_table.is_some())
        {
            if let Some(values) = unique.values(&row).map_err(broken)? {
                self.load_entry(unique.id, &encode_key(&values), &owner(table, &row))?;
            }
        }
        Ok(())
    }

    fn load_entry(
        &mut self,
        index: ObjectId,
        entry: &[u8],
        owner: &[u8],
    ) -> Result<(), StorageError> {
        let loaded = self.entries.entry(index).or_default();
        if loaded.insert(entry.to_vec(), owner.to_vec()).is_none() {
            let sql = format!(
                "INSERT INTO {} VALUES (?1, ?2)",
                quote(&side_table_name(index))
            );
            self.database.execute(&sql, params![entry, owner])?;
        }
        Ok(())
    }

    fn entry_changes(
        &mut self,
        index: ObjectId,
        emptied: bool,
    ) -> Result<EntryChanges, StorageError> {
        let mut loaded = self.entries.remove(&index).unwrap_or_default();
        if emptied {
            loaded.clear();
        }
        let bytes = |bytes: Vec<u8>| Value::Bytes(bytes.into());
        let mut removed = Vec::new();
        let mut added = Vec::new();
        let sql = format!(
            "SELECT entry, owner FROM {}",
            quote(&side_table_name(index))
        );
        let mut statement = self.database.prepare(&sql)?;
        let mut rows = statement.query([])?;
        while let Some(row) = rows.next()? {
            let entry: Vec<u8> = row.get(0)?;
            let owner: Vec<u8> = row.get(1)?;
            match loaded.remove(&entry) {
                Some(before) if before == owner => continue,
                Some(_) => removed.push(vec![bytes(entry.clone())]),
                None => {}
            }
            added.push(vec![bytes(entry), bytes(owner)]);
        }
        removed.extend(loaded.into_keys().map(|entry| vec![bytes(entry)]));
        Ok(EntryChanges {
            index,
            removed,
            added,
        })
    }

    fn begin(&self) -> Result<(), StorageError> {
        if !self.database.in_transaction() {
            self.database.execute("BEGIN", [])?;
        }
        Ok(())
    }

    fn begin_attempt(&mut self, enforces_keys: bool) -> Result<(), StorageError> {
        self.begin()?;
        self.enforce_keys(enforces_keys)?;
        self.database.execute("SAVEPOINT attempt", [])?;
        if let Some((searches, _)) = self.tables.searches() {
            searches.emptied.clear();
        }
        Ok(())
    }

    fn undo_attempt(&mut self) -> Result<(), StorageError> {
        self.database.execute("ROLLBACK TO attempt", [])?;
        self.database.execute("RELEASE attempt", [])?;
        Ok(())
    }

    fn is_incomplete(&mut self) -> bool {
        let searches = self.tables.searches();
        searches.is_some_and(|(searches, _): (&mut Searches, _)| searches.has_open())
    }

    /// Loaded rows may lack their parents, so foreign keys are enforced only
    /// for writes. Unlike the pragma, this setting can be changed in a
    /// transaction. Each change makes SQLite compile all statements again.
    fn enforce_keys(&mut self, wanted: bool) -> Result<(), StorageError> {
        if self.enforces_keys != Some(wanted) {
            let connection = self.database.connection();
            connection.set_db_config(DbConfig::SQLITE_DBCONFIG_ENABLE_FKEY, wanted)?;
            self.enforces_keys = Some(wanted);
        }
        Ok(())
    }
}

fn encoded_key(table: &StoredTable, row: &Row) -> Vec<u8> {
    let key: Vec<Value> = table
        .key
        .iter()
        .map(|position| row[*position].clone())
        .collect();
    let mut encoded = Vec::new();
    encode_row(&key, &mut encoded);
    encoded
}

fn refusal(error: WriteError) -> Result<Failure, StorageError> {
    match error {
        WriteError::Refused(failure) => Ok(*failure),
        WriteError::Storage(message) => Err(StorageError::failed(message)),
    }
}

fn broken(error: Error) -> StorageError {
    StorageError::failed(error.to_string())
}
