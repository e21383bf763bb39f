//! Applies each kind of write, row by row.

use std::sync::Arc;
use std::{mem, slice};

use pyql_base::error::SqlState;
use pyql_executor::values::{self, stored_row};
use pyql_types::encode::row_hash;
use pyql_types::id::TableId;
use pyql_types::value::estimated_bytes;
use pyql_types::write::{Assigned, Assignment, RowChange};
use pyql_types::{Row, Value};
use rusqlite::{CachedStatement, params_from_iter};

use super::database::{ApplyConnection, is_constraint};
use super::foreign::WrittenRow;
use super::side::{self, EntryInsertion};
use super::stop::{StepResult, WriteError};
use super::table::StoredTable;
use super::violation::{check_conditions, check_match, check_not_null, failure, find_duplicate};
use super::{TransactionApplier, read_set};
use crate::loose;

/// A point write cannot make a row larger than this. The leader then evaluates the statement itself,
/// and applies the [limit for all writes](pyql_plan::constraints::row_size).
const UPDATED_ROW_BYTES_MAX: usize = 8 << 20;

/// The number of a transaction's deleted rows whose index entries are all removed at once.
const DELETED_AT_ONCE: usize = 64;

/// The statements of one table that stay prepared for all rows of a write.
#[derive(Default)]
struct RowStatements<'a> {
    select: Option<CachedStatement<'a>>,
    delete: Option<CachedStatement<'a>>,
    /// The last update, with the positions of its columns.
    update: Option<(Vec<usize>, CachedStatement<'a>)>,
}

impl<'a> RowStatements<'a> {
    fn update(
        &mut self,
        database: &'a ApplyConnection,
        table: &StoredTable,
        positions: &[usize],
    ) -> rusqlite::Result<&mut CachedStatement<'a>> {
        let update = match self.update.take().filter(|update| update.0 == positions) {
            Some(same) => same,
            None => (
                positions.to_vec(),
                database.prepare(&table.update(positions))?,
            ),
        };
        Ok(&mut self.update.insert(update).1)
    }
}

fn prepared<'s, 'a>(
    slot: &'s mut Option<CachedStatement<'a>>,
    database: &'a ApplyConnection,
    sql: &str,
) -> rusqlite::Result<&'s mut CachedStatement<'a>> {
    match slot {
        Some(statement) => Ok(statement),
        None => Ok(slot.insert(database.prepare(sql)?)),
    }
}

impl<'a> TransactionApplier<'a> {
    /// Inserts complete rows.
    pub(super) fn insert(&mut self, id: TableId, rows: &[Row]) -> StepResult<u64> {
        let table = self.table(id)?;
        let mut insert = self.database.prepare(&table.insert)?;
        for row in rows {
            check_not_null(&table, row)?;
            check_conditions(&table, row)?;
            self.add_row(&mut insert, &table, row)?;
            self.after_image(row);
        }
        Ok(rows.len() as u64)
    }

    /// Updates the row with this key, if there is one.
    pub(super) fn update(
        &mut self,
        id: TableId,
        key: &[Value],
        set: &[Assignment],
    ) -> StepResult<u64> {
        let table = self.table(id)?;
        let statements = &mut RowStatements::default();
        // A point write is logged without looking for its row, so a missing row is no error.
        let Some(before) = self.find_row(statements, &table, key)? else {
            return Ok(0);
        };

        // All assignments see the old row. A row that is above the limit already may keep its size.
        let mut after = before.clone();
        let mut bytes = estimated_bytes(&before);
        let bytes_max = bytes.max(UPDATED_ROW_BYTES_MAX);
        for assignment in set {
            let position = usize::from(assignment.column);
            let Some(column) = table.table.columns.get(position) else {
                return Err(WriteError::Storage(format!(
                    "no column {position} to assign"
                )));
            };
            let value = match &assignment.value {
                Assigned::Constant(value) => value.clone(),
                Assigned::Expression { text, parameters } => table
                    .expression(text, self.tables.schema())?
                    .assign(&before, parameters, &column.ty)?,
            };
            bytes += estimated_bytes(slice::from_ref(&value));
            bytes -= estimated_bytes(&[mem::replace(&mut after[position], value)]);
            // A later assignment may make the row smaller again, but not by more than it was.
            if bytes > 2 * bytes_max {
                break;
            }
        }

        // The leader has not seen the new row, so every replica checks it, with the same result.
        if bytes > bytes_max {
            let message = format!("row is too big: maximum size {UPDATED_ROW_BYTES_MAX}");
            let failure = failure(SqlState::PROGRAM_LIMIT_EXCEEDED, message);
            return Err(WriteError::Refused(Box::new(failure)));
        }
        check_not_null(&table, &after)?;
        check_conditions(&table, &after)?;

        self.change_row(statements, &table, before, &after)?;
        self.after_image(&after);
        Ok(1)
    }

    /// Deletes the row with this key, if there is one.
    pub(super) fn delete(&mut self, id: TableId, key: &[Value]) -> StepResult<u64> {
        let table = self.table(id)?;
        let has_all_rows = self.tables.searches().is_none();
        let has_entries = table.has_side_tables()
            || !table.entry_tables.is_empty()
            || self.database.row_logs().has(id);
        if has_all_rows && !has_entries && table.children.is_empty() {
            let parameters = params_from_iter(key.iter().map(values::encode));
            return Ok(self.database.execute(&table.delete, parameters)? as u64);
        }
        let statements = &mut RowStatements::default();
        let Some(before) = self.find_row(statements, &table, key)? else {
            return Ok(0);
        };
        self.remove_entries(&table, &[&before])?;
        self.remove_row(statements, &table, before)?;
        Ok(1)
    }

    /// Applies changes that were computed before the entry was logged. First
    /// checks that the old rows are still those that were read. Rows whose keys
    /// change are deleted and inserted again; the others are updated in place.
    pub(super) fn change_rows(&mut self, id: TableId, changes: &[RowChange]) -> StepResult<u64> {
        let table = self.table(id)?;
        let statements = &mut RowStatements::default();

        // All old rows are checked before the first write, while they are still as the leader read
        // them.
        let mut befores = Vec::with_capacity(changes.len());
        for change in changes {
            if let Some(after) = &change.after {
                check_not_null(&table, after)?;
            }
            befores.push(self.check_before(statements, &table, change)?);
        }

        // Rows that move are deleted before any row is written, and inserted last. That frees each
        // unique value before another row takes it.
        let moves = moving(&table, changes, &befores);
        if !table.entry_tables.is_empty() {
            let removed = (0..changes.len())
                .filter(|position| moves[*position] || changes[*position].after.is_none());
            self.remove_entries(
                &table,
                &removed
                    .flat_map(|position| &befores[position])
                    .collect::<Vec<_>>(),
            )?;
        }
        let mut added = Vec::new();
        let mut in_place = Vec::new();
        for (position, (change, before)) in changes.iter().zip(befores).enumerate() {
            match (before, &change.after) {
                (Some(before), Some(after)) if !moves[position] => in_place.push((before, after)),
                (Some(before), after) => {
                    self.remove_row(statements, &table, before)?;
                    added.extend(after);
                }
                (None, after) => added.extend(after),
            }
        }
        for (before, after) in in_place {
            self.change_row(statements, &table, before, after)?;
        }
        if !added.is_empty() {
            let mut insert = self.database.prepare(&table.insert)?;
            for row in added {
                self.add_row(&mut insert, &table, row)?;
            }
        }

        // The hash follows the order of the log, not that in which the rows were written.
        for row in changes.iter().filter_map(|change| change.after.as_ref()) {
            self.after_image(row);
        }
        Ok(changes.len() as u64)
    }

    /// Deletes all rows of these tables. They are not counted, which would mean reading them.
    pub(super) fn truncate(&mut self, ids: &[TableId]) -> StepResult<u64> {
        let tables = ids.iter().map(|id| self.table(*id));
        let tables = tables.collect::<StepResult<Vec<_>>>()?;
        // SQLite counts the violations of foreign keys only for rows that it deletes itself. It
        // never counts below zero, so the count is right again once all children are gone.
        let mut children = tables.iter().flat_map(|table| &table.children);
        if !self.database.has_unresolved_keys()
            && children.all(|(child, _)| ids.contains(&child.id))
        {
            for table in &tables {
                loose::empty_table(self.database, &table.table)?;
            }
        }
        for table in &tables {
            self.database.row_logs().end(table.table.id);
            let name = pyql_types::name::quote(&table.table.storage_name());
            self.database.execute(&format!("DELETE FROM {name}"), [])?;
            if let Some((searches, _)) = self.tables.searches() {
                searches.emptied.insert(table.table.id);
            }
            for side in table.uniques.iter().filter_map(|u| u.side_table.as_ref()) {
                let side = pyql_types::name::quote(side);
                self.database.execute(&format!("DELETE FROM {side}"), [])?;
            }
            table
                .entry_tables
                .iter()
                .try_for_each(|entry_table| entry_table.truncate(self.database))?;
        }
        Ok(0)
    }

    /// Records which other rows a change depends on, if the database has only a subset of the
    /// rows.
    fn need(&mut self, table: &StoredTable, before: Option<&Row>, after: Option<&Row>) {
        if let Some((searches, schema)) = self.tables.searches() {
            let unresolved = self.database.has_unresolved_keys();
            read_set::of_change(searches, table, schema, (before, after), unresolved);
        }
    }

    /// If a foreign key is violated, records that the parents of all written rows
    /// are looked up to find the row that violates it.
    pub(super) fn need_parents(&mut self) {
        if let Some((searches, schema)) = self.tables.searches()
            && self.database.has_unresolved_keys()
        {
            read_set::of_violation(searches, schema, &self.touched);
        }
    }

    /// The row before a change. Fails with 40001 if it is no longer the row
    /// that was read.
    fn check_before(
        &self,
        statements: &mut RowStatements<'a>,
        table: &StoredTable,
        change: &RowChange,
    ) -> StepResult<Option<Row>> {
        let Some(expected) = change.before else {
            return Ok(None);
        };
        match self.find_row(statements, table, &change.key)? {
            Some(row) if row_hash(&row) == expected => Ok(Some(row)),
            _ => Err(WriteError::Refused(Box::new(failure(
                SqlState::SERIALIZATION_FAILURE,
                "could not serialize access due to concurrent update".to_owned(),
            )))),
        }
    }

    fn find_row(
        &self,
        statements: &mut RowStatements<'a>,
        table: &StoredTable,
        key: &[Value],
    ) -> StepResult<Option<Row>> {
        if key.len() != table.key.len() {
            return Err(WriteError::Storage(format!(
                "a key of {} has {} values",
                table.table.name,
                key.len()
            )));
        }
        let parameters = params_from_iter(key.iter().map(values::encode));
        let read = |row: &rusqlite::Row<'_>| Ok(stored_row(row, &table.table));
        let select = prepared(&mut statements.select, self.database, &table.select)?;
        let found = self.database.first_by(select, parameters, read)?;
        // If a row cannot be read, that is a failure of this replica, whatever
        // the SQLSTATE.
        found
            .transpose()
            .map_err(|error| WriteError::Storage(error.to_string()))
    }

    fn add_row(
        &mut self,
        insert: &mut CachedStatement<'_>,
        table: &Arc<StoredTable>,
        row: &Row,
    ) -> StepResult<()> {
        check_match(table, row)?;
        self.need(table, None, Some(row));
        let parameters = params_from_iter(row.iter().map(values::encode));
        match self.database.execute_by(insert, parameters) {
            Ok(_) => {}
            Err(error) if is_constraint(&error) => {
                return Err(self.duplicate(table, row, None, &error.to_string()));
            }
            Err(error) => return Err(error.into()),
        }
        self.enter(table, row)?;
        self.note_late(table, row)?;
        self.log_row(table, [None, Some(row)])?;
        self.note_written(table, None, Some(row))
    }

    fn change_row(
        &mut self,
        statements: &mut RowStatements<'a>,
        table: &Arc<StoredTable>,
        before: Row,
        after: &Row,
    ) -> StepResult<()> {
        check_match(table, after)?;

        // Only the columns that differ are set, so that SQLite leaves the other indexes alone.
        let changed: Vec<usize> = (0..after.len())
            .filter(|position| before[*position] != after[*position])
            .collect();
        if changed.is_empty() {
            return Ok(());
        }

        // The old entries leave the side tables first, or the row would conflict with itself.
        self.need(table, Some(&before), Some(after));
        if table.has_side_tables() {
            side::leave(self.database, self.tables.schema(), table, &before)?;
        }

        let own: Vec<Value> = table
            .key
            .iter()
            .map(|position| before[*position].clone())
            .collect();
        let set = changed
            .iter()
            .map(|position| values::encode(&after[*position]));
        let parameters: Vec<values::Encoded<'_>> =
            set.chain(own.iter().map(values::encode)).collect();
        let update = statements.update(self.database, table, &changed)?;

        // The row was just read, so any other count than 1 is a failure of this replica. A violated
        // constraint is a refusal, which must name the same key on every replica.
        match self
            .database
            .execute_by(update, params_from_iter(parameters))
        {
            Ok(1) => {}
            Ok(rows) => return Err(WriteError::Storage(format!("an update met {rows} rows"))),
            Err(error) if is_constraint(&error) => {
                return Err(self.duplicate(table, after, Some(&own), &error.to_string()));
            }
            Err(error) => return Err(error.into()),
        }

        // SQLite maintains only its own indexes.
        self.enter(table, after)?;
        self.note_late(table, after)?;
        self.log_row(table, [Some(&before), Some(after)])?;
        self.note_written(table, Some(before), Some(after))
    }

    /// Updates the entry tables for rows that are about to be removed.
    fn remove_entries(&mut self, table: &StoredTable, rows: &[&Row]) -> StepResult<()> {
        self.deleted += rows.len();
        for entries in &table.entry_tables {
            if self.deleted > DELETED_AT_ONCE {
                entries.remove_later(self.database, rows)?;
            } else {
                rows.iter()
                    .try_for_each(|row| entries.change(self.database, Some(row), None))?;
            }
        }
        Ok(())
    }

    /// Must follow [`Self::remove_entries`].
    fn remove_row(
        &mut self,
        statements: &mut RowStatements<'a>,
        table: &Arc<StoredTable>,
        before: Row,
    ) -> StepResult<()> {
        self.need(table, Some(&before), None);
        self.log_row(table, [Some(&before), None])?;
        if table.has_side_tables() {
            side::leave(self.database, self.tables.schema(), table, &before)?;
        }
        let key = table
            .key
            .iter()
            .map(|position| values::encode(&before[*position]));
        let delete = prepared(&mut statements.delete, self.database, &table.delete)?;
        match self.database.execute_by(delete, params_from_iter(key))? {
            1 => {}
            rows => return Err(WriteError::Storage(format!("a delete met {rows} rows"))),
        }
        self.note_written(table, Some(before), None)
    }

    fn note_late(&mut self, table: &Arc<StoredTable>, row: &Row) -> StepResult<()> {
        if table.has_deferrable() && self.piece_checks.is_none() {
            self.late.note(table, row)
        } else {
            Ok(())
        }
    }

    /// Adds the side table entries of a row that is already in its table.
    fn enter(&self, table: &StoredTable, row: &Row) -> StepResult<()> {
        if !table.has_side_tables() {
            return Ok(());
        }
        match side::enter(self.database, self.tables.schema(), table, row)? {
            EntryInsertion::Yes => Ok(()),
            EntryInsertion::Taken => {
                let own: Vec<Value> = table.key.iter().map(|p| row[*p].clone()).collect();
                Err(self.duplicate(table, row, Some(&own), "a side table refused"))
            }
        }
    }

    /// Finds the constraint that a refused statement violates.
    fn duplicate(
        &self,
        table: &StoredTable,
        row: &Row,
        own: Option<&[Value]>,
        message: &str,
    ) -> WriteError {
        if !self.database.in_transaction() {
            return WriteError::Storage(format!("{message}; the transaction ended"));
        }
        match find_duplicate(self.database, table, row, own) {
            Ok(Some(failure)) => WriteError::Refused(failure),
            Ok(None) => WriteError::Storage(format!("no duplicate explains: {message}")),
            Err(stop) => stop,
        }
    }

    fn log_row(&self, table: &StoredTable, versions: [Option<&Row>; 2]) -> rusqlite::Result<()> {
        (self.database.row_logs()).append(self.database.connection(), &table.table, versions)
    }

    /// Updates the entry tables for a new or changed row, and keeps any row for the check of foreign keys.
    fn note_written(
        &mut self,
        table: &Arc<StoredTable>,
        before: Option<Row>,
        after: Option<&Row>,
    ) -> StepResult<()> {
        if after.is_some() {
            for entries in table.entry_tables.iter() {
                entries.change(self.database, before.as_ref(), after)?;
            }
        }
        if let Some(checks) = &mut self.piece_checks {
            checks.note(table, before.as_ref(), after)?;
        } else if table.has_references() {
            self.touched.push(WrittenRow {
                table: Arc::clone(table),
                before,
                after: after.cloned(),
            });
        }
        Ok(())
    }
}

/// Returns which changes must delete the row and insert it again. These are the
/// changes of a primary key. If there are several changes, they include all
/// changes of unique values, because one row may get a value that another row
/// still has.
fn moving(table: &StoredTable, changes: &[RowChange], befores: &[Option<Row>]) -> Vec<bool> {
    let pairs = || {
        let both = changes.iter().zip(befores);
        both.map(|(change, before)| before.as_ref().zip(change.after.as_ref()))
    };
    let key_moves = |(before, after): (&Row, &Row)| {
        let mut positions = table.key.iter();
        positions.any(|position| before[*position] != after[*position])
    };
    let unique_moves = |(before, after): (&Row, &Row)| {
        let positions = 0..before.len();
        let mut changed = positions.filter(|position| before[*position] != after[*position]);
        changed.any(|position| table.is_in_unique(position))
    };
    let several = changes.len() > 1;
    pairs()
        .map(|pair| pair.is_some_and(|pair| key_moves(pair) || (several && unique_moves(pair))))
        .collect()
}
