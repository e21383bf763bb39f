//! Reads rows of a replica's file that the leader fetches.
//!
//! Rows that are not returned at once are read in the order of their keys, so that reading can
//! continue after any of them.

use std::borrow::Borrow;
use std::path::Path;
use std::sync::Arc;

use pyql_catalog::schema::{Column, Schema, Table};
use pyql_engine::StorageError;
use pyql_engine::hash::key_of;
use pyql_executor::layout::{all_names, key_columns, names};
use pyql_executor::values::{self, stored_row};
use pyql_types::fetch::{Condition, FetchedRows, NthValue, RowFilter, RowRequest};
use pyql_types::id::TableId;
use pyql_types::name::quote;
use pyql_types::{Row, Value, row_bytes};
use rusqlite::{Connection, params_from_iter};

use super::{file, stored_schema};

/// The size of the rows that are returned at once, in bytes.
const FOUND_BYTES: usize = 8 << 20;

/// The maximum number of rows of a small table.
const SMALL_ROWS: usize = 4096;

/// A snapshot of a file, which an open transaction of the connection keeps.
pub struct FileSnapshot<C = Connection> {
    /// The connection whose transaction is open.
    pub connection: C,
    /// The schema in the snapshot.
    pub schema: Arc<Schema>,
    /// The key of the last row that was read, if the last search has more.
    pub last: Option<Row>,
}

/// A snapshot on a connection that belongs to another owner.
pub type BorrowedSnapshot<'a> = FileSnapshot<&'a Connection>;

impl FileSnapshot {
    /// Opens a snapshot on a connection of its own.
    pub fn open(path: &Path) -> Result<FileSnapshot, StorageError> {
        let connection = file::open_reader(path)?;
        connection.execute_batch("BEGIN")?;
        FileSnapshot::on(connection)
    }
}

impl<C: Borrow<Connection>> FileSnapshot<C> {
    /// Reads the schema in the open transaction of a connection.
    pub fn on(connection: C) -> Result<FileSnapshot<C>, StorageError> {
        Ok(FileSnapshot {
            schema: stored_schema::load(connection.borrow())?,
            connection,
            last: None,
        })
    }

    /// Whether a table is so small that one request for all rows is faster than many for some.
    pub fn is_small(&self, table: TableId) -> Result<bool, StorageError> {
        let name = quote(&self.table(table)?.storage_name());
        let more = format!("SELECT EXISTS (SELECT 1 FROM {name} LIMIT 1 OFFSET {SMALL_ROWS})");
        let more: bool = self
            .connection
            .borrow()
            .query_row(&more, [], |row| row.get(0))?;
        Ok(!more)
    }

    /// Reads rows, about [`FOUND_BYTES`] at a time. What is left in `wanted` can be read
    /// with the next call.
    pub fn find(&mut self, wanted: &mut Vec<RowRequest>) -> Result<Vec<FetchedRows>, StorageError> {
        let mut found = Vec::new();
        let mut room = FOUND_BYTES;
        while room > 0
            && let Some(next) = wanted.last_mut()
        {
            let table = self.table(next.table)?;
            let (rows, is_complete) = self.find_some(&table, &mut next.rows, &mut room)?;
            if is_complete {
                wanted.pop();
            }
            found.push(FetchedRows {
                table: table.id,
                rows,
            });
        }
        Ok(found)
    }

    /// Returns the value that a search asks for, if there are enough rows.
    pub fn nth_value(
        &self,
        table: TableId,
        search: &NthValue,
    ) -> Result<Option<Value>, StorageError> {
        let table = self.table(table)?;
        let column = column_at(&table, search.position)?;
        let name = quote(&column.storage_name());
        let mut terms = terms(&table, &search.conditions)?;
        terms.push(search.among.clauses(&name));
        let sql = format!(
            "SELECT {name} FROM {} WHERE {} LIMIT 1 OFFSET {}",
            quote(&table.storage_name()),
            terms.join(" AND "),
            search.offset
        );
        let mut select = self.connection.borrow().prepare(&sql)?;
        let values = search
            .conditions
            .iter()
            .map(|condition| values::encode(&condition.value));
        let mut stored = select.query(params_from_iter(values))?;
        let Some(row) = stored.next()? else {
            return Ok(None);
        };
        let value = values::decode(row.get_ref(0)?, &column.ty);
        let value = value.map_err(|error| StorageError::Unreadable(error.to_string()))?;
        Ok(Some(value))
    }

    /// Reads some of the wanted rows. Also returns whether none are left.
    fn find_some(
        &mut self,
        table: &Table,
        wanted: &mut RowFilter,
        room: &mut usize,
    ) -> Result<(Vec<Row>, bool), StorageError> {
        let rows = match wanted {
            // The snapshot knows better where it has stopped.
            RowFilter::All { .. } | RowFilter::Collated { .. } => self.read(table, &[], room)?,
            RowFilter::Where(conditions) => self.read(table, conditions, room)?,
            RowFilter::First(_) => {
                return Err(StorageError::failed("first rows without a boundary"));
            }
            RowFilter::With { positions, values } => {
                let Some(next) = values.last() else {
                    return Ok((Vec::new(), true));
                };
                let rows = self.read(table, &Condition::all_equal(positions, next), room)?;
                if self.last.is_none() {
                    values.pop();
                }
                return Ok((rows, values.is_empty()));
            }
        };
        Ok((rows, self.last.is_none()))
    }

    /// Reads the rows that satisfy conditions, after the one with the key `last`. Sets
    /// `last` if there was no room for all.
    fn read(
        &mut self,
        table: &Table,
        conditions: &[Condition],
        room: &mut usize,
    ) -> Result<Vec<Row>, StorageError> {
        let after = self.last.take();
        let values = || conditions.iter().map(|condition| &condition.value);
        let mut sql = select(table, conditions, after.as_ref())?;
        if after.is_none() && !conditions.is_empty() {
            // With ORDER BY, SQLite would rather read the whole table than a range of an index.
            let mut left = *room;
            let rows = self.rows(table, &sql, values(), &mut left)?;
            if left > 0 {
                *room = left;
                return Ok(rows);
            }
        }
        sql.push_str(" ORDER BY ");
        sql.push_str(&names(table, &key_columns(table)));
        let rows = self.rows(table, &sql, values().chain(after.iter().flatten()), room)?;
        if *room == 0 {
            self.last = rows.last().map(|row| key_of(table, row));
        }
        Ok(rows)
    }

    /// Reads the rows of a statement until there is no more room.
    fn rows<'a>(
        &self,
        table: &Table,
        sql: &str,
        values: impl Iterator<Item = &'a Value>,
        room: &mut usize,
    ) -> Result<Vec<Row>, StorageError> {
        let mut select = self.connection.borrow().prepare_cached(sql)?;
        let values = values.map(values::encode);
        let mut stored = select.query(params_from_iter(values))?;
        let mut rows = Vec::new();
        while let Some(row) = stored.next()? {
            let row = stored_row(row, table);
            let row = row.map_err(|error| StorageError::Unreadable(error.to_string()))?;
            *room = room.saturating_sub(row_bytes(&row));
            rows.push(row);
            if *room == 0 {
                break;
            }
        }
        Ok(rows)
    }

    fn table(&self, id: TableId) -> Result<Arc<Table>, StorageError> {
        let table = self.schema.table(id).cloned();
        table.ok_or_else(|| StorageError::failed(format!("no table {id}")))
    }
}

/// The statement for rows that satisfy conditions, after the one with the key `after`. Its
/// parameters are the values of the conditions and of the key.
fn select(
    table: &Table,
    conditions: &[Condition],
    after: Option<&Row>,
) -> Result<String, StorageError> {
    let key = names(table, &key_columns(table));
    let mut terms = terms(table, conditions)?;
    if let Some(after) = after {
        let marks = vec!["?"; after.len()].join(", ");
        terms.push(format!("({key}) > ({marks})"));
    }
    let filter = if terms.is_empty() {
        String::new()
    } else {
        format!("WHERE {}", terms.join(" AND "))
    };
    let columns = all_names(table);
    let name = quote(&table.storage_name());
    Ok(format!("SELECT {columns} FROM {name} {filter}"))
}

/// The terms of WHERE for conditions, each with a parameter for its value.
fn terms(table: &Table, conditions: &[Condition]) -> Result<Vec<String>, StorageError> {
    let terms = conditions.iter().map(|condition| {
        let name = quote(&column_at(table, condition.position)?.storage_name());
        let operator = match condition.value {
            Value::Null => "IS",
            _ => condition.comparison.operator(),
        };
        Ok(format!("{name} {operator} ?"))
    });
    terms.collect()
}

fn column_at(table: &Table, position: usize) -> Result<&Column, StorageError> {
    let column = table.columns.get(position);
    column.ok_or_else(|| StorageError::failed("a table without this column"))
}
