//! Side tables, which enforce unique indexes that SQLite cannot express.
//!
//! Each row of a side table has two columns: `entry` is the encoding of the
//! indexed values, and `owner` that of the row's primary key. Rows that do not
//! meet the condition of a partial index have no entry, and neither have rows
//! with a NULL, unless NULLs are not distinct.

use std::sync::Arc;

use pyql_base::error::Result;
use pyql_base::limits::Limits;
use pyql_catalog::schema::{Index, Schema, Table};
use pyql_engine::StorageError;
use pyql_engine::unique::SideEntries;
use pyql_executor::layout::{all_names, has_side_table, side_table_name};
use pyql_executor::values::stored_row;
use pyql_types::Value;
use pyql_types::encode::encode_key;
use pyql_types::name::quote;
use rusqlite::params;

use super::database::{ApplyConnection, is_constraint};
use super::stop::{StepResult, WriteError};
use super::table::StoredTable;
use crate::damage;

/// Whether all entries of a row were added, or one of them already exists.
pub(super) enum EntryInsertion {
    Yes,
    Taken,
}

/// Adds the entries of a new row.
pub(super) fn enter(
    database: &ApplyConnection,
    schema: &Schema,
    table: &StoredTable,
    row: &[Value],
) -> StepResult<EntryInsertion> {
    for unique in &table.uniques {
        let Some(side) = &unique.side_table else {
            continue;
        };
        let Some(values) = unique.values(row)? else {
            continue;
        };
        let sql = format!("INSERT INTO {} VALUES (?1, ?2)", quote(side));
        match database.execute(&sql, params![encode_key(&values), owner(table, row)]) {
            Ok(_) => {}
            Err(error) if is_constraint(&error) && database.accepts_shared_entries(schema) => {}
            Err(error) if is_constraint(&error) => return Ok(EntryInsertion::Taken),
            Err(error) => return Err(error.into()),
        }
    }
    Ok(EntryInsertion::Yes)
}

/// Fills a side table with the entries of all existing rows. Rows that no node has seen before
/// need `limits`, which then bound the work for each. With `may_share`, an entry that several rows
/// have goes to the first, and [`crate::violations`] finds the others.
pub(crate) fn fill(
    database: &ApplyConnection,
    table: &Arc<Table>,
    schema: &Arc<Schema>,
    index: &Index,
    limits: Option<&Limits>,
    may_share: bool,
) -> Result<(), StorageError> {
    let failed = StorageError::of;
    let entries = SideEntries::new(index, table, schema).map_err(failed)?;
    // The condition of a partial index counts as one more part.
    let parts = index.columns.len() + 1;
    let limits = limits.map(|limits| Arc::new(limits.for_key_of(parts)));
    let entry_of = |row: &[Value]| {
        let scope = limits.as_ref().map(|limits| limits.enter(None));
        let entry = entries.of(row);
        scope.and_then(|scope| scope.ended()).map_or(entry, Err)
    };
    let select = format!(
        "SELECT {} FROM {}",
        all_names(table),
        quote(&table.storage_name())
    );
    let insert = format!(
        "INSERT {}INTO {} VALUES (?1, ?2)",
        if may_share { "OR IGNORE " } else { "" },
        quote(&side_table_name(index.id))
    );
    let mut statement = database.connection().prepare(&select)?;
    let mut rows = statement.query([])?;
    while let Some(row) = rows.next()? {
        let row = stored_row(row, table).map_err(failed)?;
        if let Some((entry, owner)) = entry_of(&row).map_err(failed)? {
            database.execute(&insert, params![entry, owner])?;
        }
    }
    Ok(())
}

/// Looks up the entries of rows in a side table.
pub(crate) struct SideLookup<'c> {
    entries: SideEntries,
    statement: rusqlite::Statement<'c>,
}

impl<'c> SideLookup<'c> {
    /// Creates a lookup for each side table of a table.
    pub(crate) fn all(
        connection: &'c rusqlite::Connection,
        table: &Arc<Table>,
        schema: &Arc<Schema>,
    ) -> Result<Vec<SideLookup<'c>>, StorageError> {
        let sided = table.indexes.iter().filter(|index| has_side_table(index));
        let lookup = |index: &Index| {
            let entries = SideEntries::new(index, table, schema);
            let side = quote(&side_table_name(index.id));
            let sql = format!("SELECT 1 FROM {side} WHERE entry = ?1 AND owner = ?2");
            Ok(SideLookup {
                entries: entries.map_err(|error| StorageError::failed(error.to_string()))?,
                statement: connection.prepare(&sql).map_err(damage)?,
            })
        };
        sided.map(lookup).collect()
    }

    /// Whether the side table has the entry of a row, if the row needs one.
    pub(crate) fn has(&mut self, row: &[Value]) -> Result<bool, StorageError> {
        let entry = self.entries.of(row);
        let entry = entry.map_err(|error| StorageError::failed(error.to_string()))?;
        let Some((entry, owner)) = entry else {
            return Ok(true);
        };
        self.statement.exists(params![entry, owner]).map_err(damage)
    }
}

/// Removes the entries of a row.
pub(super) fn leave(
    database: &ApplyConnection,
    schema: &Schema,
    table: &StoredTable,
    row: &[Value],
) -> StepResult<()> {
    let may_lack = database.replay.is_some() || database.accepts_shared_entries(schema);
    for unique in &table.uniques {
        let Some(side) = &unique.side_table else {
            continue;
        };
        let Some(values) = unique.values(row)? else {
            continue;
        };
        let sql = format!("DELETE FROM {} WHERE entry = ?1", quote(side));
        if database.execute(&sql, [encode_key(&values)])? != 1 && !may_lack {
            return Err(WriteError::Storage(format!(
                "{} lacks an entry",
                unique.name
            )));
        }
    }
    Ok(())
}

/// Whether a row other than `own` has these values.
pub(super) fn is_taken(
    database: &ApplyConnection,
    side: &str,
    values: &[Value],
    own: Option<&[u8]>,
) -> StepResult<bool> {
    let sql = format!("SELECT owner FROM {} WHERE entry = ?1", quote(side));
    let owner: Option<Vec<u8>> = database.first(&sql, [encode_key(values)], |row| row.get(0))?;
    Ok(owner.is_some_and(|owner| Some(owner.as_slice()) != own))
}

/// The encoding of a row's primary key.
pub(super) fn owner(table: &StoredTable, row: &[Value]) -> Vec<u8> {
    let key: Vec<Value> = table
        .key
        .iter()
        .map(|position| row[*position].clone())
        .collect();
    encode_key(&key)
}
