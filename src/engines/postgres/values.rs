//! Converts values to and from PostgreSQL's binary formats, so that nothing
//! depends on the settings of the server.

use pyql_catalog::schema::Table;
use pyql_engine::StorageError;
use pyql_types::{Row, Type, Value, binary};

use super::stored;
use crate::errors::storage_error;
use crate::protocol;
pub(super) use crate::protocol::Parameter;

impl Parameter {
    /// A value of this type.
    pub(super) fn value(value: &Value, ty: &Type) -> Parameter {
        let mut bytes = Vec::new();
        stored::send(value, ty, binary::send, &mut bytes);
        Parameter::Binary(bytes)
    }

    /// The values at one position of several rows, as an array.
    pub(super) fn column(rows: &[Row], position: usize, ty: &Type) -> Parameter {
        let mut bytes = Vec::with_capacity(32 + 12 * rows.len());
        let values = rows.iter().map(|row| &row[position]);
        if stored::is_listed_as_text(ty) {
            let texts: Vec<Value> = values
                .map(|value| stored::printed_as_stored(value, ty))
                .collect();
            binary::send_list(texts.iter(), &Type::Text, &mut bytes);
        } else {
            binary::send_list(values, ty, &mut bytes);
        }
        Parameter::Binary(bytes)
    }

    pub(super) fn integer(number: u64) -> Parameter {
        // The server has no unsigned integers; this one has the same bits.
        Parameter::Binary((number as i64).to_be_bytes().to_vec())
    }

    /// The size of the encoded parameter in bytes.
    pub(super) fn size(&self) -> usize {
        self.as_bytes().map_or(0, <[u8]>::len)
    }

    pub(super) fn bytes(bytes: Vec<u8>) -> Parameter {
        Parameter::Binary(bytes)
    }
}

/// Reads the value at one position of a received row.
pub(super) fn receive(
    row: &protocol::Row,
    position: usize,
    ty: &Type,
) -> Result<Value, StorageError> {
    match row.bytes(position).map_err(storage_error)? {
        Some(bytes) => stored::receive(bytes, ty).map_err(|error| {
            StorageError::tampered(format!("a column does not have the type {ty}: {error}"))
        }),
        None => Ok(Value::Null),
    }
}

/// Reads a table's row from a query that selects all of its columns in order.
pub(super) fn receive_row(row: &protocol::Row, table: &Table) -> Result<Row, StorageError> {
    let mut values = Row::with_capacity(table.columns.len());
    for (position, column) in table.columns.iter().enumerate() {
        values.push(receive(row, position, column.ty.keeping_blanks())?);
    }
    Ok(values)
}
