//! The options of a write: the columns that it returns, and what an insert does on a conflict.

use std::collections::BTreeSet;
use std::sync::Arc;

use pyql_base::error::{Error, Result, SqlState};
use pyql_catalog::schema::Table;
use pyql_types::name::{joined, quote};
use pyql_types::settings::Io;

use crate::stored_json::refuse_respelled_keys;
use crate::{
    Json, Scope, StoredJson, Translation, WriteKind, column, given_values, rows_of, selection,
};

/// The names of the options that [`write()`] reads.
pub const WRITE_OPTIONS: &[&str] = &["returning", "on_conflict", "conflict_columns"];

/// Translates a write with the [`WRITE_OPTIONS`] among the members of `options`.
pub fn write(
    kind: WriteKind<'_>,
    table: &Arc<Table>,
    input: &Json,
    options: &Json,
    stored: &StoredJson,
    io: Io<'_>,
) -> Result<Translation> {
    let mut translation = kind.statement(table, input, stored, io)?;
    match (options.get("on_conflict"), options.get("conflict_columns")) {
        (None, None) => {}
        (Some(action), target) if kind == WriteKind::Insert => {
            push_on_conflict(table, input, (action, target), stored, &mut translation)?;
        }
        (Some(_), _) => return Err(wrong("on_conflict applies only to an insert")),
        (None, Some(_)) => return Err(wrong("conflict_columns needs on_conflict")),
    }
    if let Some(wanted) = options.get("returning") {
        let scope = Scope::of(table);
        let columns = selection(&scope, wanted).map_err(|error| match error.state() {
            SqlState::SYNTAX_ERROR => wrong("returning must be a list of columns or [\"*\"]"),
            _ => error,
        })?;
        translation.sql.push_str(" RETURNING ");
        translation.push_columns(&scope, columns);
    }
    Ok(translation)
}

/// Appends the clause ON CONFLICT to an insert.
fn push_on_conflict(
    table: &Table,
    input: &Json,
    (action, target): (&Json, Option<&Json>),
    stored: &StoredJson,
    translation: &mut Translation,
) -> Result<()> {
    let updates = match action.as_text() {
        Some("update") => true,
        Some("ignore") => false,
        _ => return Err(wrong("on_conflict must be \"update\" or \"ignore\"")),
    };
    let target = match target {
        Some(names) => named_columns(table, names)?,
        None if updates => primary_key(table)?,
        None => {
            refuse_respelled_keys(table, input, |column| table.is_in_key(column.id))?;
            translation.sql.push_str(" ON CONFLICT DO NOTHING");
            return Ok(());
        }
    };
    refuse_respelled_keys(table, input, |column| {
        target.contains(&column.name.as_str())
    })?;
    let names = joined(target.iter().map(|name| quote(name)));
    if !updates || rows_of(input).is_empty() {
        translation.sql += &format!(" ON CONFLICT ({names}) DO NOTHING");
        return Ok(());
    }
    let mut assigned = assigned_columns(table, input, &target)?;
    // A row that has nothing but its key is still counted and returned.
    if assigned.is_empty() {
        assigned.extend(target.first());
    }
    translation.sql += &format!(" ON CONFLICT ({names}) DO UPDATE SET ");
    for (number, name) in assigned.into_iter().enumerate() {
        let separator = if number == 0 { "" } else { ", " };
        translation.sql += &format!("{separator}{} = ", quote(name));
        stored.push_upserted((table, column(table, name)?), rows_of(input), translation);
    }
    Ok(())
}

fn named_columns<'a>(table: &'a Table, names: &Json) -> Result<Vec<&'a str>> {
    let wrong_shape = || wrong("conflict_columns must be a list of columns");
    let names = match names {
        Json::List(names) if !names.is_empty() => names,
        _ => return Err(wrong_shape()),
    };
    let mut columns = Vec::new();
    for name in names {
        let name = name.as_text().ok_or_else(wrong_shape)?;
        let name = column(table, name)?.name.as_str();
        if !columns.contains(&name) {
            columns.push(name);
        }
    }
    Ok(columns)
}

fn primary_key(table: &Table) -> Result<Vec<&str>> {
    let key = table.primary_key().ok_or_else(|| {
        let message = format!(
            "{} has no primary key: name the columns of a unique constraint in conflict_columns",
            table.name
        );
        Error::new(SqlState::INVALID_COLUMN_REFERENCE, message)
    })?;
    let columns = key.into_iter().filter_map(|id| table.column(id));
    Ok(columns.map(|column| column.name.as_str()).collect())
}

/// Returns the columns outside of `target` for which the rows have values. All rows must have the
/// same, because a missing value would overwrite the stored one with the column's default.
fn assigned_columns<'a>(
    table: &'a Table,
    input: &'a Json,
    target: &[&str],
) -> Result<BTreeSet<&'a str>> {
    let mut common: Option<BTreeSet<&str>> = None;
    for row in rows_of(input) {
        let values = given_values(table, row)?;
        let names = values.into_iter().map(|(column, _)| column.name.as_str());
        let names: BTreeSet<&str> = names.filter(|name| !target.contains(name)).collect();
        if *common.get_or_insert_with(|| names.clone()) != names {
            return Err(wrong(
                "with on_conflict \"update\", all rows must have the same columns: send the others in another request of a batch",
            ));
        }
    }
    Ok(common.unwrap_or_default())
}

fn wrong(message: &str) -> Error {
    Error::new(SqlState::SYNTAX_ERROR, message)
}
