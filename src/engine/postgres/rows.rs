//! Reads whole tables in pages, in the order of their keys, and inserts rows.

use super::schema::{all_names, array_type, joined};
use super::session::Session;
use super::stored;
use super::values::{Parameter, receive_row};
use crate::catalog::schema::Table;
use crate::engine::sqlite::StorageError;
use crate::types::{Row, row_bytes};

/// The maximum number of rows that are read or written by one statement.
const PAGE_ROWS: usize = 4096;

/// The number of rows in the first page, whose size is not known.
pub(super) const FIRST_ROWS: usize = 64;

/// Rows of about this size are read or written by one statement.
const PAGE_BYTES: usize = 8 << 20;

/// Reads a table page by page, in the order of its key.
pub(super) struct Pages<'a> {
    table: &'a Table,
    /// The key of the last row that was read.
    after: Option<Row>,
    limit: usize,
    /// Whether the last page had fewer rows than it could have.
    is_at_end: bool,
}

impl<'a> Pages<'a> {
    pub(super) fn new(table: &'a Table) -> Pages<'a> {
        Pages::after(table, None)
    }

    /// Starts after the row with this key.
    pub(super) fn after(table: &'a Table, after: Option<Row>) -> Pages<'a> {
        Pages {
            table,
            after,
            limit: FIRST_ROWS,
            is_at_end: false,
        }
    }

    /// The key of the last row that was read.
    pub(super) fn into_last(self) -> Option<Row> {
        self.after
    }

    /// Reads the next rows. There are none at the end.
    pub(super) async fn next(&mut self, session: &mut Session) -> Result<Vec<Row>, StorageError> {
        if self.is_at_end {
            return Ok(Vec::new());
        }
        let table = self.table;
        let (sql, parameters) = select(table, self.after.as_ref(), self.limit as u64);
        let rows = session.fetch(&sql, parameters).await?;
        let rows = rows.iter().map(|row| receive_row(row, table));
        let rows: Vec<Row> = rows.collect::<Result<_, _>>()?;
        if let Some(last) = rows.last() {
            self.after = Some(key_of(table, last));
        }
        self.is_at_end = rows.len() < self.limit;
        self.limit = fitting(self.limit, &rows);
        Ok(rows)
    }
}

/// The query for at most `limit` rows after the one with a key, and its parameters.
pub(super) fn select(table: &Table, after: Option<&Row>, limit: u64) -> (String, Vec<Parameter>) {
    let key = table.key_positions().into_iter();
    let key: Vec<_> = key.map(|place| &table.columns[place]).collect();
    let order = stored::key_order(table);
    let mut parameters = vec![Parameter::integer(limit)];
    let mut condition = String::new();
    if let Some(after) = after {
        let types = (2..).zip(&key);
        let marks = types.map(|(n, it)| {
            stored::sorted(&format!("${n}::{}", stored::server_type(&it.ty)), &it.ty)
        });
        condition = format!("WHERE ({order}) > ({})", joined(marks));
        let values = after.iter().zip(&key);
        parameters.extend(values.map(|(value, column)| Parameter::value(value, &column.ty)));
    }
    let sql = format!(
        "SELECT {} FROM {} {condition} ORDER BY {order} LIMIT $1::int8",
        all_names(table),
        table.qualified()
    );
    (sql, parameters)
}

/// The size of the next page, after one with this limit.
pub(super) fn fitting(limit: usize, page: &[Row]) -> usize {
    let size = page.iter().map(|row| row_bytes(row)).sum::<usize>();
    let fitting = limit.saturating_mul(PAGE_BYTES) / size.max(1);
    fitting.clamp(1, PAGE_ROWS)
}

/// The values of a row's primary key.
pub(super) fn key_of(table: &Table, row: &Row) -> Row {
    let places = table.key_positions().into_iter();
    places.map(|place| row[place].clone()).collect()
}

/// Queues statements that insert rows into the table `name`, which has the
/// columns of `table`.
pub(super) async fn insert(
    session: &mut Session,
    table: &Table,
    name: &str,
    rows: &[Row],
) -> Result<(), StorageError> {
    let types = (1..).zip(&table.columns);
    let types = types.map(|(number, column)| format!("${number}::{}", array_type(&column.ty)));
    let sql = format!(
        "INSERT INTO {name} ({}) SELECT {} FROM unnest({}) AS k ({})",
        all_names(table),
        joined(
            (1..)
                .zip(&table.columns)
                .map(|(number, it)| stored::listed(number, &it.ty))
        ),
        joined(types),
        joined((1..=table.columns.len()).map(|number| format!("k{number}")))
    );
    for rows in portions(rows) {
        let columns = table.columns.iter().enumerate();
        let parameters = columns.map(|(place, it)| Parameter::column(rows, place, &it.ty));
        session.queue(&sql, parameters.collect()).await?;
    }
    Ok(())
}

/// Divides rows into parts of limited size.
pub(super) fn portions(rows: &[Row]) -> Vec<&[Row]> {
    let (mut portions, mut start, mut bytes) = (Vec::new(), 0, 0);
    for (place, row) in rows.iter().enumerate() {
        let size = row_bytes(row);
        if place - start >= PAGE_ROWS || (place > start && bytes + size > PAGE_BYTES) {
            portions.push(&rows[start..place]);
            (start, bytes) = (place, 0);
        }
        bytes += size;
    }
    portions.extend((start < rows.len()).then(|| &rows[start..]));
    portions
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::Value;

    #[test]
    fn portions_have_all_rows_and_a_limited_size() {
        let row = |bytes: usize| vec![Value::text("x".repeat(bytes))];
        assert!(portions(&[]).is_empty());
        let small: Vec<Row> = (0..PAGE_ROWS * 2 + 1).map(|_| row(1)).collect();
        let lengths: Vec<usize> = portions(&small).iter().map(|it| it.len()).collect();
        assert_eq!(lengths, [PAGE_ROWS, PAGE_ROWS, 1]);
        let large = [row(PAGE_BYTES * 2), row(5), row(PAGE_BYTES), row(5)];
        let lengths: Vec<usize> = portions(&large).iter().map(|it| it.len()).collect();
        assert_eq!(lengths, [1, 1, 1, 1]);
    }
}
