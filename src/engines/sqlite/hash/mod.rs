//! Reads the rows of a file for [`pyql_engine::hash`].
//!
//! A large table is hashed in chunks, in the order of its key. Each chunk uses
//! its own connection and snapshot, so that rows are read from the file and not
//! from a cache, and no snapshot is held for long. Each row is also looked up
//! in the table's indexes, because a damaged index could hide it from queries.
//! With the last chunk, the entries of the indexes are counted: an entry
//! without a row could return a row that does not exist, or prevent a valid
//! insert.

pub mod outcomes;

use std::path::Path;
use std::sync::Arc;

use pyql_catalog::schema::{IndexColumn, IndexKey, Schema, Table};
use pyql_engine::hash::{HashSum, RowHasher, TableChunk};
use pyql_engine::{Reason, StorageError};
use pyql_executor::layout::{
    Layout, ROW_NUMBER, all_names, create_index, index_name, key_index_name,
};
use pyql_executor::values::{self, stored_row};
use pyql_types::id::Index;
use pyql_types::name::quote;
use pyql_types::{Row, Value};
use rusqlite::{Connection, Rows, Statement, ToSql};

use super::apply::{SideLookup, StoredEntries};
use super::{damage, file, position, stored_schema};

/// A connection that is ready to open a snapshot.
pub struct HashConnection(Connection);

/// A connection with an open snapshot.
pub struct HashSnapshot {
    connection: Connection,
    index: Index,
    /// The schema in the snapshot, if that need not be read from it.
    schema: Option<Arc<Schema>>,
}

impl HashConnection {
    /// Opens a replica's file with an empty page cache.
    pub fn open(path: &Path) -> Result<HashConnection, StorageError> {
        Ok(HashConnection(file::open_reader(path)?))
    }

    /// Opens the snapshot. This is so fast that the writer can wait for it.
    pub fn pin(self) -> Result<HashSnapshot, StorageError> {
        self.0.execute_batch("BEGIN")?;
        let index = position::applied(&self.0)?;
        Ok(HashSnapshot {
            connection: self.0,
            index,
            schema: None,
        })
    }
}

impl HashSnapshot {
    /// The applied index in the snapshot.
    pub fn index(&self) -> Index {
        self.index
    }

    /// Supplies the snapshot's schema, because reading a large one takes longer than hashing a
    /// chunk.
    pub fn with_schema(self, schema: Option<Arc<Schema>>) -> HashSnapshot {
        HashSnapshot { schema, ..self }
    }

    fn stored_schema(&self) -> Result<Arc<Schema>, StorageError> {
        stored_schema::load(&self.connection).map_err(|error| match error {
            // The schema exists, and it was readable when it was written.
            StorageError::Failed(Reason { message, .. }) => StorageError::Unreadable(message),
            other => other,
        })
    }

    /// Hashes a chunk. `None` if there is no such table, or it has got another key.
    pub fn sum(&self, chunk: &TableChunk) -> Result<Option<HashSum>, StorageError> {
        let known = self.schema.clone();
        let schema = known.map_or_else(|| self.stored_schema(), Ok)?;
        let width = chunk.after.as_ref().map(Vec::len);
        let fits =
            |table: &&Arc<Table>| width.is_none_or(|width| width == table.key_positions().len());
        let Some(table) = schema.table(chunk.table).filter(fits) else {
            return Ok(None);
        };
        let limit = i64::try_from(chunk.limit).unwrap_or(i64::MAX);
        let layout = Layout::stored(&self.connection, table).map_err(damage)?;
        let mut statement = self
            .connection
            .prepare(&select(table, layout, chunk))
            .map_err(damage)?;
        let key = chunk.after.iter().flatten().map(values::encode);
        let mut bound: Vec<Box<dyn ToSql + '_>> = Vec::new();
        bound.extend(key.map(|value| Box::new(value) as Box<dyn ToSql>));
        bound.push(Box::new(limit));
        let bound: Vec<&dyn ToSql> = bound.iter().map(|value| &**value).collect();
        let rows = statement.query(bound.as_slice()).map_err(damage)?;
        let adder = self.add_up(rows, (table, &schema), layout, chunk.limit)?;
        let entries = adder
            .needs_entries()
            .then(|| self.count_entries(table, layout));
        Ok(Some(adder.finish(entries.transpose()?)))
    }

    fn add_up<'a>(
        &self,
        mut rows: Rows<'_>,
        (table, schema): (&'a Arc<Table>, &Arc<Schema>),
        layout: Layout,
        limit: u64,
    ) -> Result<RowHasher<'a>, StorageError> {
        let mut adder = RowHasher::new(table, limit, self.index);
        let mut lookups = self.lookups(table, layout)?;
        let mut sides = SideLookup::all(&self.connection, table, schema)?;
        let entry_tables = StoredEntries::all(table, schema).map_err(StorageError::of)?;
        while let Some(stored) = rows.next().map_err(damage)? {
            let mut row = stored_row(stored, table)
                .map_err(|error| StorageError::Unreadable(error.to_string()))?;
            if layout == Layout::Heap && !lookups.is_empty() {
                row.push(Value::Int(stored.get(table.columns.len()).map_err(damage)?));
            }
            for lookup in &mut lookups {
                lookup.find(&row)?;
            }
            row.truncate(table.columns.len());
            for side in &mut sides {
                if !side.has(&row)? {
                    return Err(lacks_a_row(table));
                }
            }
            for entries in &entry_tables {
                if !entries
                    .has(&self.connection, &row, self.index.0 as usize)
                    .map_err(damage)?
                {
                    return Err(lacks_a_row(table));
                }
            }
            if adder.add(&row) {
                break;
            }
        }
        Ok(adder)
    }
}

impl HashSnapshot {
    /// Counts the entries of a table's indexes. An index over plain columns
    /// must have exactly one entry for each row. The numbers of entries in the
    /// side tables are returned.
    fn count_entries(&self, table: &Table, layout: Layout) -> Result<Vec<i64>, StorageError> {
        let name = quote(&table.storage_name());
        // SQLite would run a bare count(*) on the smallest index, even with
        // INDEXED BY.
        let count = |from: &str| {
            let sql = format!("SELECT coalesce(sum(1), 0) FROM {from}");
            let read = self.connection.query_row(&sql, [], |row| row.get(0));
            read.map_err(damage)
        };
        let mut rows: Option<i64> = None;
        let mut entries = Vec::new();
        let mut trees: Vec<_> = (layout == Layout::Heap)
            .then(|| key_index_name(table))
            .into_iter()
            .collect();
        for index in &table.indexes {
            if pyql_executor::layout::has_side_table(index) {
                let side = quote(&pyql_executor::layout::side_table_name(index.id));
                entries.push(count(&side)?);
            }
            trees.extend(create_index(table, index).map(|_| index_name(index.id)));
        }
        for tree in trees {
            let own = quote(&tree);
            let found: i64 = count(&format!("{name} INDEXED BY {own}"))?;
            let expected = match rows {
                Some(rows) => rows,
                None => *rows.insert(count(&format!("{name} NOT INDEXED"))?),
            };
            if found != expected {
                return Err(StorageError::Unreadable(format!(
                    "an index of table \"{}\" has {found} entries for {expected} rows",
                    table.name
                )));
            }
        }
        Ok(entries)
    }

    /// Prepares a lookup for each index over plain columns.
    fn lookups<'a>(
        &'a self,
        table: &'a Table,
        layout: Layout,
    ) -> Result<Vec<IndexLookup<'a>>, StorageError> {
        let mut lookups = Vec::new();
        for index in table.indexes.iter().filter(|index| index.is_plain_tree()) {
            let position = |part: &IndexColumn| match &part.key {
                IndexKey::Column(id) => table.columns.iter().position(|column| column.id == *id),
                IndexKey::Expression(..) => None,
            };
            let positions: Option<Vec<usize>> = index.columns.iter().map(position).collect();
            let Some(mut positions) = positions else {
                continue;
            };
            match layout {
                Layout::Clustered => positions.extend(table.key_positions()),
                Layout::Heap => positions.push(table.columns.len()),
            }
            let conditions = positions.iter().enumerate().map(|(number, position)| {
                let name = table
                    .columns
                    .get(*position)
                    .map(|column| column.storage_name());
                let name = quote(name.as_deref().unwrap_or(ROW_NUMBER));
                format!("{name} IS ?{}", number + 1)
            });
            let conditions: Vec<String> = conditions.collect();
            let index = quote(&index_name(index.id));
            let sql = format!(
                "SELECT 1 FROM {} INDEXED BY {index} WHERE {}",
                quote(&table.storage_name()),
                conditions.join(" AND ")
            );
            lookups.push(IndexLookup {
                statement: self.connection.prepare(&sql).map_err(damage)?,
                positions,
                table,
            });
        }
        Ok(lookups)
    }
}

/// Looks up rows with an index only.
struct IndexLookup<'c> {
    statement: Statement<'c>,
    /// The positions of the index's columns, followed by those of the key or the row number.
    positions: Vec<usize>,
    table: &'c Table,
}

impl IndexLookup<'_> {
    fn find(&mut self, row: &Row) -> Result<(), StorageError> {
        let values = self
            .positions
            .iter()
            .filter_map(|position| row.get(*position));
        let bound = rusqlite::params_from_iter(values.map(values::encode));
        if self.statement.exists(bound).map_err(damage)? {
            Ok(())
        } else {
            Err(lacks_a_row(self.table))
        }
    }
}

fn lacks_a_row(table: &Table) -> StorageError {
    StorageError::Unreadable(format!("an index of table \"{}\" lacks a row", table.name))
}

/// The query for the rows of a chunk. Those of a heap end with their row numbers.
pub(super) fn select(table: &Table, layout: Layout, chunk: &TableChunk) -> String {
    let key = pyql_executor::layout::key_columns(table);
    let names = pyql_executor::layout::names(table, &key);
    let columns = all_names(table);
    let name = quote(&table.storage_name());
    let mut sql = match layout {
        Layout::Clustered => format!("SELECT {columns} FROM {name} NOT INDEXED"),
        Layout::Heap => {
            let index = quote(&key_index_name(table));
            format!("SELECT {columns}, {ROW_NUMBER} FROM {name} INDEXED BY {index}")
        }
    };
    if let Some(after) = &chunk.after {
        let marks = vec!["?"; after.len()].join(", ");
        sql.push_str(&format!(" WHERE ({names}) > ({marks})"));
    }
    if !key.is_empty() {
        sql.push_str(&format!(" ORDER BY {names}"));
    }
    sql.push_str(" LIMIT ?");
    sql
}

#[cfg(test)]
mod tests;

/// Hashes all rows of a table.
#[cfg(test)]
pub(super) fn whole(path: &Path, table: pyql_types::id::TableId) -> HashSum {
    let pinned = HashConnection::open(path).and_then(HashConnection::pin);
    let chunk = TableChunk {
        table,
        after: None,
        limit: u64::MAX,
    };
    let sum = pinned.and_then(|pinned| pinned.sum(&chunk));
    sum.expect("it is readable").expect("the table is there")
}
