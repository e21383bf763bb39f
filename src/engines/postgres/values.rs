//! Converts values to and from PostgreSQL's binary formats, so that nothing
//! depends on the settings of the server.

use std::error::Error as StdError;

use bytes::BytesMut;
use pyql_catalog::schema::Table;
use pyql_engine::StorageError;
use pyql_types::{Row, Type, Value, binary};
use tokio_postgres::types::{FromSql, IsNull, ToSql, Type as ServerType, to_sql_checked};

use super::stored;
use crate::errors::RowFields;

/// An encoded parameter, which is never NULL.
#[derive(Debug)]
pub(super) struct Parameter(Vec<u8>);

impl Parameter {
    /// A value of this type.
    pub(super) fn value(value: &Value, ty: &Type) -> Parameter {
        let mut bytes = Vec::new();
        stored::send(value, ty, binary::send, &mut bytes);
        Parameter(bytes)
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
        Parameter(bytes)
    }

    pub(super) fn integer(number: u64) -> Parameter {
        // The server has no unsigned integers; this one has the same bits.
        Parameter((number as i64).to_be_bytes().to_vec())
    }

    /// The size of the encoded parameter in bytes.
    pub(super) fn size(&self) -> usize {
        self.0.len()
    }

    pub(super) fn bytes(bytes: Vec<u8>) -> Parameter {
        Parameter(bytes)
    }
}

impl ToSql for Parameter {
    fn to_sql(
        &self,
        _: &ServerType,
        out: &mut BytesMut,
    ) -> Result<IsNull, Box<dyn StdError + Sync + Send>> {
        out.extend_from_slice(&self.0);
        Ok(IsNull::No)
    }

    fn accepts(_: &ServerType) -> bool {
        true
    }

    to_sql_checked!();
}

/// A value as the server sent it.
struct RawColumn<'a>(&'a [u8]);

impl<'a> FromSql<'a> for RawColumn<'a> {
    fn from_sql(
        _: &ServerType,
        bytes: &'a [u8],
    ) -> Result<RawColumn<'a>, Box<dyn StdError + Sync + Send>> {
        Ok(RawColumn(bytes))
    }

    fn accepts(_: &ServerType) -> bool {
        true
    }
}

/// Reads the value at one position of a received row.
pub(super) fn receive(
    row: &tokio_postgres::Row,
    position: usize,
    ty: &Type,
) -> Result<Value, StorageError> {
    let received: Option<RawColumn<'_>> = row.field(position)?;
    match received {
        Some(RawColumn(bytes)) => stored::receive(bytes, ty).map_err(|error| {
            StorageError::tampered(format!("a column does not have the type {ty}: {error}"))
        }),
        None => Ok(Value::Null),
    }
}

/// Reads a table's row from a query that selects all of its columns in order.
pub(super) fn receive_row(row: &tokio_postgres::Row, table: &Table) -> Result<Row, StorageError> {
    let mut values = Row::with_capacity(table.columns.len());
    for (position, column) in table.columns.iter().enumerate() {
        values.push(receive(row, position, column.ty.keeping_blanks())?);
    }
    Ok(values)
}
