//! Changes a small table by dropping it and creating it again.
//!
//! After any ALTER TABLE, SQLite parses the definitions of all tables again. Among many tables,
//! that takes longer than reading and inserting a few rows.

use pyql_catalog::schema::Table;
use pyql_engine::StorageError;
use pyql_executor::layout::{all_names, create_index};
use pyql_types::name::quote;
use rusqlite::params_from_iter;
use rusqlite::types::{Value, ValueRef};

use crate::apply::ApplyConnection;

/// The size of the rows that are copied in the time that SQLite takes to parse one definition.
const BYTES_PER_TABLE: usize = 128;

/// What each value adds to that size for the table and for each of its indexes.
const BYTES_PER_VALUE: usize = 32;

/// A table that is to be replaced by one with another definition.
pub(super) struct Replacement<'a> {
    /// The name that the table has now.
    pub(super) from: &'a str,
    /// For each new column, its value as an expression over the old ones.
    pub(super) sources: &'a str,
    pub(super) new: &'a Table,
    /// The CREATE TABLE statement of `new`.
    pub(super) create: &'a str,
}

impl Replacement<'_> {
    /// Replaces the table and its indexes, but not its side tables. Does nothing and returns
    /// `false` if ALTER TABLE would be faster among so many `tables`.
    pub(super) fn run_if_small(
        &self,
        database: &ApplyConnection,
        tables: usize,
    ) -> Result<bool, StorageError> {
        // A user's own indexes and triggers would be dropped with the table.
        if database.is_users() {
            return Ok(false);
        }
        let Some(values) = self.read(database, tables * BYTES_PER_TABLE)? else {
            return Ok(false);
        };
        database.run(&format!("DROP TABLE {}; {}", quote(self.from), self.create))?;
        database.row_logs().end(self.new.id);
        let name = quote(&self.new.storage_name());
        let width = self.new.columns.len();
        let names = all_names(self.new);
        let placeholders = vec!["?"; width].join(", ");
        let insert = format!("INSERT INTO {name} ({names}) VALUES ({placeholders})");
        for row in values.chunks(width) {
            database.execute(&insert, params_from_iter(row))?;
        }
        let indexes = self.new.indexes.iter();
        for sql in indexes.filter_map(|index| create_index(self.new, index)) {
            database.run(&sql)?;
        }
        Ok(true)
    }

    /// The new values, row after row; `None` if they take more than `bytes`.
    fn read(
        &self,
        database: &ApplyConnection,
        mut bytes: usize,
    ) -> rusqlite::Result<Option<Vec<Value>>> {
        let select = format!("SELECT {} FROM {}", self.sources, quote(self.from));
        let mut statement = database.connection().prepare(&select)?;
        let mut rows = statement.query([])?;
        let mut values = Vec::new();
        while let Some(row) = rows.next()? {
            for position in 0..self.new.columns.len() {
                let value = row.get_ref(position)?;
                let length = match value {
                    ValueRef::Text(bytes) | ValueRef::Blob(bytes) => bytes.len(),
                    _ => 0,
                };
                let size = length + BYTES_PER_VALUE * (1 + self.new.indexes.len());
                let Some(left) = bytes.checked_sub(size) else {
                    return Ok(None);
                };
                // A text that is not UTF-8 is left to SQLite.
                let Ok(value) = Value::try_from(value) else {
                    return Ok(None);
                };
                values.push(value);
                bytes = left;
            }
        }
        Ok(Some(values))
    }
}
