//! Converts between imported rows and the rows of their table.
//!
//! Values of defined types come as texts, since the database knows neither the oids of the
//! types nor the ranks of their labels. Generated values come, too, but only for the hash: it
//! shows that the data cluster computes the same.

use pyql_base::error::{Error, Result, SqlState};
use pyql_catalog::schema::{Column, Table};
use pyql_types::settings::Io;
use pyql_types::{Row, Type, Value, text};

fn columns(table: &Table) -> impl Iterator<Item = &Column> {
    table.columns.iter().filter(|it| !it.hidden)
}

fn comes_as_text(column: &Column) -> bool {
    column.declared().element().shape().is_some()
}

/// Fails with XX001 unless the rows have the columns of the table. The agent that has sent
/// them may be forged.
fn check_forms(table: &Table, rows: &[Row]) -> Result<()> {
    let sent_type = |column: &Column| {
        if comes_as_text(column) {
            Type::Text
        } else {
            column.ty.clone()
        }
    };
    let types: Vec<Type> = columns(table).map(sent_type).collect();
    let is_right = |row: &Row| {
        let mut values = row.iter().zip(&types);
        row.len() == types.len() && values.all(|(value, ty)| value.has_form_of(ty))
    };
    if rows.iter().all(is_right) {
        return Ok(());
    }
    let message = format!(
        "the database has sent rows of other types for table {}",
        table.name
    );
    Err(Error::new(SqlState::DATA_CORRUPTED, message))
}

/// Converts rows of the source database to the form that COPY takes.
pub(super) fn to_copied(table: &Table, rows: Vec<Row>) -> Result<Vec<Row>> {
    check_forms(table, &rows)?;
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

/// Converts rows of the table back to the form in which the source database sent them.
pub(super) fn from_stored(table: &Table, mut rows: Vec<Row>) -> Vec<Row> {
    for (position, column) in columns(table)
        .enumerate()
        .filter(|(_, it)| comes_as_text(it))
    {
        let values = rows.iter_mut().filter_map(|row| row.get_mut(position));
        for value in values.filter(|it| !matches!(it, Value::Null)) {
            *value = Value::text(text::to_text(value, &column.ty, Io::stored()));
        }
    }
    rows
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use pyql_catalog::schema::{Namespace, PrimaryKey};
    use pyql_types::id::{ColumnId, TableId};
    use pyql_types::value::Array;

    use super::*;

    #[test]
    fn forged_rows_are_refused() {
        let table = Table {
            id: TableId(16384),
            namespace: Namespace::Public,
            name: "t".to_owned(),
            columns: vec![
                Column::new(ColumnId(1), "id", Type::Int4),
                Column::new(ColumnId(2), "tags", Type::Array(Box::new(Type::Int4))),
            ],
            next_column: 3,
            key: PrimaryKey::None,
            indexes: Vec::new(),
            foreign_keys: Vec::new(),
            checks: Vec::new(),
            is_stored_by_id: false,
        };
        let array = |length, value| {
            Value::Array(Arc::new(Array {
                element: Type::Int4,
                dimensions: vec![(length, 1)],
                values: vec![value],
            }))
        };
        let one = || Value::Int(1);
        assert!(to_copied(&table, vec![vec![one(), array(1, one())]]).is_ok());
        for forged in [
            vec![one()],
            vec![one(), Value::Null, one()],
            vec![Value::text("1"), Value::Null],
            vec![one(), array(i32::MAX, one())],
            vec![one(), array(1, Value::Bool(true))],
        ] {
            assert!(to_copied(&table, vec![forged]).is_err());
        }
    }
}
