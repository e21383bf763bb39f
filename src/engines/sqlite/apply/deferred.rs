//! Deferrable unique constraints, which are checked at the end of a
//! transaction.
//!
//! SQLite cannot defer unique constraints. Their indexes are therefore not
//! unique, and the keys that a transaction wrote are looked up at its end.

use std::sync::Arc;

use pyql_engine::unique::{StoredUniqueKey, UniquePart};
use pyql_executor::layout::{key_columns, names};
use pyql_executor::values::{self, stored_row};
use pyql_types::id::TableId;
use pyql_types::name::quote;
use pyql_types::{Row, Value};
use rusqlite::params_from_iter;

use super::database::ApplyConnection;
use super::stop::{StepResult, WriteError};
use super::table::StoredTable;
use super::violation::duplicate_of;

/// The number of keys that are stored individually. After that, whole tables
/// are checked.
const KEYS_MAX: usize = 100_000;

/// The keys of deferrable constraints that a transaction wrote.
#[derive(Default)]
pub(super) struct DeferredUniques {
    keys: Vec<(Arc<StoredTable>, usize, Vec<Value>)>,
    /// Tables in which all keys are checked.
    whole: Vec<Arc<StoredTable>>,
}

impl DeferredUniques {
    pub(super) fn note(&mut self, table: &Arc<StoredTable>, row: &[Value]) -> StepResult<()> {
        let is_whole = |id: TableId| self.whole.iter().any(|table| table.table.id == id);
        if is_whole(table.table.id) {
            return Ok(());
        }
        if self.keys.len() >= KEYS_MAX {
            for (table, ..) in std::mem::take(&mut self.keys) {
                if !self
                    .whole
                    .iter()
                    .any(|deferred| deferred.table.id == table.table.id)
                {
                    self.whole.push(table);
                }
            }
            if !self
                .whole
                .iter()
                .any(|deferred| deferred.table.id == table.table.id)
            {
                self.whole.push(table.clone());
            }
            return Ok(());
        }
        for (position, unique) in table.uniques.iter().enumerate() {
            if unique.deferrable
                && let Some(values) = unique.values(row)?
            {
                self.keys.push((table.clone(), position, values));
            }
        }
        Ok(())
    }

    /// Fails if two rows have one of the stored keys.
    pub(super) fn check(&self, database: &ApplyConnection) -> StepResult<()> {
        for (table, position, values) in &self.keys {
            check_key(database, table, &table.uniques[*position], values)?;
        }
        for table in &self.whole {
            for unique in table.uniques.iter().filter(|unique| unique.deferrable) {
                check_all(database, table, unique)?;
            }
        }
        Ok(())
    }
}

/// Fails if two rows have these values.
pub(super) fn check_key(
    database: &ApplyConnection,
    table: &StoredTable,
    unique: &StoredUniqueKey,
    values: &[Value],
) -> StepResult<()> {
    let same: Vec<String> = columns(table, unique)
        .iter()
        .enumerate()
        .map(|(number, column)| format!("{column} IS ?{}", number + 1))
        .collect();
    let sql = format!(
        "SELECT 1 FROM {} WHERE {} LIMIT 1 OFFSET 1",
        quote(&table.table.storage_name()),
        same.join(" AND ")
    );
    let parameters = params_from_iter(values.iter().map(values::encode));
    if database.first(&sql, parameters, |_| Ok(()))?.is_some() {
        return Err(refused(table, unique, values));
    }
    Ok(())
}

/// Fails if any two rows of a table have the same key.
fn check_all(
    database: &ApplyConnection,
    table: &StoredTable,
    unique: &StoredUniqueKey,
) -> StepResult<()> {
    let columns = columns(table, unique);
    let nulls = if unique.nulls_not_distinct {
        String::new()
    } else {
        let known: Vec<String> = columns.iter().map(|c| format!("{c} IS NOT NULL")).collect();
        format!("WHERE {}", known.join(" AND "))
    };
    let all: Vec<String> = table
        .table
        .columns
        .iter()
        .map(|c| quote(&c.storage_name()))
        .collect();
    let name = quote(&table.table.storage_name());
    let columns = columns.join(", ");
    // Equal values may print differently, so all layouts must report the same row.
    let sql = format!(
        "SELECT {} FROM {name} WHERE ({columns}) IS (SELECT {columns} FROM {name} {nulls} \
         GROUP BY {columns} HAVING count(*) > 1 LIMIT 1) ORDER BY {} LIMIT 1",
        all.join(", "),
        names(&table.table, &key_columns(&table.table))
    );
    let read = |row: &rusqlite::Row<'_>| Ok(stored_row(row, &table.table));
    let found = database.first(&sql, [], read)?;
    let found: Option<Row> = found
        .transpose()
        .map_err(|error| WriteError::Storage(error.to_string()))?;
    match found.map(|row| unique.values(&row)).transpose()?.flatten() {
        Some(values) => Err(refused(table, unique, &values)),
        None => Ok(()),
    }
}

fn columns(table: &StoredTable, unique: &StoredUniqueKey) -> Vec<String> {
    let positions = unique.parts.iter().filter_map(|part| match part {
        UniquePart::Column(position) => Some(quote(&table.table.columns[*position].storage_name())),
        UniquePart::Expression(..) => None,
    });
    positions.collect()
}

fn refused(table: &StoredTable, unique: &StoredUniqueKey, values: &[Value]) -> WriteError {
    WriteError::Refused(Box::new(duplicate_of(table, unique, values)))
}
