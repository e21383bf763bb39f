//! Reads whole tables in pages, in the order of their keys, and fills new tables.

use pyql_catalog::schema::Table;
use pyql_db_server::pages::Pages;
use pyql_engine::StorageError;
use pyql_types::Row;
use pyql_types::name::joined;

use super::schema::all_names;
use super::server_table::ServerTable;
use super::session::Session;
use super::stored;
use super::values::{Parameter, receive_row};

/// Reads the next rows of a table. There are none at the end.
pub(super) async fn next_page(
    session: &mut Session,
    table: &Table,
    pages: &mut Pages,
) -> Result<Vec<Row>, StorageError> {
    let Some((after, limit)) = pages.wanted() else {
        return Ok(Vec::new());
    };
    let rows = page(session, table, after, limit).await?;
    pages.advance(table, &rows);
    Ok(rows)
}

/// Reads at most `limit` rows after the one with a key.
async fn page(
    session: &mut Session,
    table: &Table,
    after: Option<&Row>,
    limit: usize,
) -> Result<Vec<Row>, StorageError> {
    let (sql, parameters) = select(table, after, limit as u64);
    let rows = session.fetch(&sql, parameters).await?;
    rows.iter().map(|row| receive_row(row, table)).collect()
}

/// The query for at most `limit` rows after the one with a key, and its parameters.
pub(super) fn select(table: &Table, after: Option<&Row>, limit: u64) -> (String, Vec<Parameter>) {
    let key = table.key_positions().into_iter();
    let key: Vec<_> = key.map(|position| &table.columns[position]).collect();
    let order = stored::key_order(table);
    let mut parameters = vec![Parameter::integer(limit)];
    let mut condition = String::new();
    if let Some(after) = after {
        let types = (2..).zip(&key);
        let marks = types.map(|(n, column)| {
            stored::sorted(
                &format!("${n}::{}", stored::server_type(&column.ty)),
                &column.ty,
            )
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

/// Queues statements that insert rows into the table `name`, which has the
/// columns of `table`.
pub(super) async fn insert(
    session: &mut Session,
    table: &Table,
    name: &str,
    rows: &[Row],
) -> Result<(), StorageError> {
    let copy = ServerTable {
        name: name.to_owned(),
        is_fenced: false,
        ..ServerTable::managed(table)
    };
    copy.insert(session, rows).await.map(drop)
}
