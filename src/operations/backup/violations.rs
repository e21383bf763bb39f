//! Restores rows as they are, also if they violate a constraint.
//!
//! pyql serves a source's rows without checking them all, so a backup may have such rows. The copy
//! then gets a constraint that promises less, and the owner is told.

use std::sync::Arc;

use pyql_base::error::Result;
use pyql_base::limits::scope;
use pyql_catalog::schema::{Schema, Table};
use pyql_engine::expression::TableExpression;
use pyql_expression::stored;
use pyql_sqlite::violations::Violation;
use pyql_types::Value;

use super::row_source::RowSource;
use super::rows::{failed, key_of};

/// Returns the foreign keys, unique indexes and checks of a schema that its rows violate.
pub(super) fn find(rows: &mut RowSource, schema: &Arc<Schema>) -> Result<Vec<Violation>> {
    let mut found = rows.reader.violations().map_err(failed)?;
    for table in schema.tables.values() {
        found.extend(violated_checks(rows, table, schema)?);
    }
    Ok(found)
}

fn violated_checks(
    rows: &mut RowSource,
    table: &Arc<Table>,
    schema: &Arc<Schema>,
) -> Result<Vec<Violation>> {
    // A check that needs a session or the time says nothing about old rows.
    let valid = table.checks.iter().filter(|check| !check.not_valid);
    let mut checks: Vec<_> = valid
        .filter_map(|check| {
            let text = stored::text(&check.expression, Some(table), schema);
            Some((check.id, TableExpression::parse(&text, table, schema).ok()?))
        })
        .filter(|(_, condition)| condition.is_immutable())
        .collect();
    let mut found = Vec::new();
    let mut after = None;
    while !checks.is_empty()
        && let page = rows.rows(table, after.take())?
        && let Some(last) = page.last()
    {
        scope::check()?;
        after = Some(key_of(table, last));
        checks.retain(|(id, condition)| {
            let mut violating = page
                .iter()
                .filter(|row| matches!(condition.evaluate(row, &[]), Ok(Value::Bool(false))));
            let first = violating.next();
            found.extend(first.map(|row| Violation::new(table, *id, row)));
            first.is_none()
        });
    }
    Ok(found)
}

/// Weakens the violated constraints so that they hold, and returns a note for each.
pub(super) fn relax<'a>(
    schema: &mut Schema,
    violations: impl IntoIterator<Item = &'a Violation>,
) -> Vec<String> {
    let relax = |violation: &Violation| {
        let note = schema
            .tables
            .update(violation.table, |table| relax_in(table, violation));
        note.flatten()
    };
    violations.into_iter().filter_map(relax).collect()
}

fn relax_in(table: &mut Table, violation: &Violation) -> Option<String> {
    let id = violation.constraint;
    let row = format!("row {} of table {}", violation.row, table.flat_name());
    if let Some(index) = table.indexes.iter_mut().find(|index| index.id == id) {
        (index.unique, index.constraint, index.nulls_not_distinct) = (false, false, false);
        return Some(format!(
            "index {} is restored without UNIQUE, because {row} has the same key as another row. Correct the rows, and create the index again",
            index.name
        ));
    }
    let keys = table.foreign_keys.iter_mut();
    let checks = table.checks.iter_mut();
    let mut constraints = keys
        .map(|key| (key.id, &key.name, &mut key.not_valid))
        .chain(checks.map(|check| (check.id, &check.name, &mut check.not_valid)));
    let (_, name, not_valid) = constraints.find(|constraint| constraint.0 == id)?;
    *not_valid = true;
    Some(format!(
        "constraint {name} is restored as NOT VALID, because {row} violates it. Correct the rows, and run ALTER TABLE … VALIDATE CONSTRAINT"
    ))
}
