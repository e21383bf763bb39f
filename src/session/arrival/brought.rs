//! Converts between the rows that a database brings and those of their table.
//!
//! Values of defined types come as texts, since the database knows neither the oids of the
//! types nor the ranks of their labels. Generated values come, too, but only for the hash: it
//! shows that the data cluster computes the same.

use crate::catalog::schema::{Column, Table};
use crate::error::Result;
use crate::types::settings::Io;
use crate::types::{Row, Value, text};

fn columns(table: &Table) -> impl Iterator<Item = &Column> {
    table.columns.iter().filter(|it| !it.hidden)
}

fn comes_as_text(column: &Column) -> bool {
    column.declared().element().shape().is_some()
}

/// Converts rows of the database to those that COPY takes.
pub(super) fn to_copied(table: &Table, rows: Vec<Row>) -> Result<Vec<Row>> {
    if !columns(table).any(|it| comes_as_text(it) || it.generated.is_some()) {
        return Ok(rows);
    }
    let convert = |row: Row| -> Result<Row> {
        let given = columns(table)
            .zip(row)
            .filter(|(it, _)| it.generated.is_none());
        let values = given.map(|(column, value)| match value {
            Value::Text(text) if comes_as_text(column) => {
                text::input(&text, &column.ty, Io::stored())
            }
            value => Ok(value),
        });
        values.collect()
    };
    rows.into_iter().map(convert).collect()
}

/// Converts rows of the table to those that the database has sent for them.
pub(super) fn from_stored(table: &Table, mut rows: Vec<Row>) -> Vec<Row> {
    for (place, column) in columns(table)
        .enumerate()
        .filter(|(_, it)| comes_as_text(it))
    {
        let values = rows.iter_mut().filter_map(|row| row.get_mut(place));
        for value in values.filter(|it| !matches!(it, Value::Null)) {
            *value = Value::text(text::to_text(value, &column.ty, Io::stored()));
        }
    }
    rows
}
