//! Finds the rows that violate foreign keys. SQLite only counts violations;
//! when the count is not zero, this module finds the row and the constraint.

use std::sync::Arc;

use pyql_catalog::schema::{ForeignKey, Table};
use pyql_executor::values;
use pyql_plan::constraints::violation::{self, columns_text};
use pyql_types::name::quote;
use pyql_types::write::Failure;
use pyql_types::{Row, Value};
use rusqlite::params_from_iter;

use super::database::ApplyConnection;
use super::stop::{StepResult, WriteError};
use super::table::{StoredTable, conditions};
use super::violation::{positions, with_io};

/// A row that the transaction has written, in a table with foreign keys or
/// references to it.
pub(super) struct WrittenRow {
    pub(super) table: Arc<StoredTable>,
    pub(super) before: Option<Row>,
    pub(super) after: Option<Row>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum CheckTime {
    EndOfStatement,
    EndOfTransaction,
}

/// Fails if a foreign key is violated that must hold at this time.
pub(super) fn check(
    database: &ApplyConnection,
    schema: &pyql_catalog::schema::Schema,
    touched: &[WrittenRow],
    time: CheckTime,
) -> StepResult<()> {
    if !database.has_unresolved_keys() {
        return Ok(());
    }
    // A deferrable constraint may have been deferred in its session, which
    // checks it then.
    let due = |key: &ForeignKey| time == CheckTime::EndOfTransaction || !key.deferrable;
    for touch in touched {
        if let Some(failure) = orphaned_children(database, touch, &due)? {
            return Err(WriteError::Refused(Box::new(failure)));
        }
        if let Some(failure) = absent_parents(database, schema, touch, &due)? {
            return Err(WriteError::Refused(Box::new(failure)));
        }
    }
    match time {
        CheckTime::EndOfStatement => Ok(()),
        CheckTime::EndOfTransaction => Err(WriteError::Storage(
            "a foreign key is unresolved that no written row explains".to_owned(),
        )),
    }
}

/// Finds a key that was removed from a parent table while a child row still
/// refers to it.
fn orphaned_children(
    database: &ApplyConnection,
    touch: &WrittenRow,
    due: &impl Fn(&ForeignKey) -> bool,
) -> StepResult<Option<Failure>> {
    let Some(before) = &touch.before else {
        return Ok(None);
    };
    let parent = &touch.table.table;
    for (child, key) in touch.table.children.iter().filter(|(_, key)| due(key)) {
        let parent_positions = parent_positions(parent, key);
        let gone: Vec<&Value> = parent_positions
            .iter()
            .map(|position| &before[*position])
            .collect();
        if gone.iter().any(|value| value.is_null())
            || exists(database, parent, &parent_positions, &gone)?
            || !exists(database, child, &positions(child, key), &gone)?
        {
            continue;
        }
        return Ok(Some(still_referenced(parent, key, child, gone)));
    }
    Ok(None)
}

/// Finds a foreign key of a written row that refers to no parent row.
fn absent_parents(
    database: &ApplyConnection,
    schema: &pyql_catalog::schema::Schema,
    touch: &WrittenRow,
    due: &impl Fn(&ForeignKey) -> bool,
) -> StepResult<Option<Failure>> {
    let Some(after) = &touch.after else {
        return Ok(None);
    };
    let table = &touch.table.table;
    for key in table.valid_foreign_keys().filter(|key| due(key)) {
        let Some(parent) = schema.table(key.parent) else {
            continue;
        };
        let child_positions = positions(table, key);
        let wanted: Vec<&Value> = child_positions
            .iter()
            .map(|position| &after[*position])
            .collect();
        // A later write of the transaction may have changed or deleted the row.
        let mut present = touch.table.key.clone();
        present.extend(&child_positions);
        let row: Vec<&Value> = present.iter().map(|position| &after[*position]).collect();
        if wanted.iter().any(|value| value.is_null())
            || exists(database, parent, &parent_positions(parent, key), &wanted)?
            || !exists(database, table, &present, &row)?
        {
            continue;
        }
        return Ok(Some(no_parent(table, key, parent, wanted)));
    }
    Ok(None)
}

pub(super) fn still_referenced(
    parent: &Table,
    key: &ForeignKey,
    child: &Table,
    values: Vec<&Value>,
) -> Failure {
    let text = with_io(|io| columns_text(parent, &parent_positions(parent, key), values, io));
    violation::still_referenced(parent, child, &key.name, &text).into()
}

pub(super) fn no_parent(
    child: &Table,
    key: &ForeignKey,
    parent: &Table,
    values: Vec<&Value>,
) -> Failure {
    let text = with_io(|io| columns_text(child, &positions(child, key), values, io));
    violation::no_parent(child, &key.name, parent, &text).into()
}

pub(super) fn parent_positions(parent: &Table, key: &ForeignKey) -> Vec<usize> {
    let positions = key.parent_columns.iter();
    positions.filter_map(|id| parent.position(*id)).collect()
}

pub(super) fn exists(
    database: &ApplyConnection,
    table: &Table,
    positions: &[usize],
    wanted: &[&Value],
) -> StepResult<bool> {
    let sql = format!(
        "SELECT 1 FROM {} WHERE {}",
        quote(&table.storage_name()),
        conditions(table, positions, 1)
    );
    let parameters = wanted.iter().map(|value| values::encode(value));
    let row = database.first(&sql, params_from_iter(parameters), |_| Ok(()))?;
    Ok(row.is_some())
}
