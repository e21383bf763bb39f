//! Finds rows of a table without a key by the form in which pyql reads them.
//!
//! The log has the values of such a row, but not how the server spells them: a float may be `-0`
//! there. So the server's comparison only saves time. What decides is that a row is read as the same.

use std::collections::HashMap;
use std::sync::Arc;

use pyql_db_server::connection::Result;
use pyql_types::encode::row_hash;
use pyql_types::write::RowHash;
use pyql_types::{Row, Type, Value};

use crate::engine::Queries;
use crate::layout::{Layout, StoredColumn};

/// The number of rows that one query asks for. For more, the whole table is read.
pub(super) const SEARCHED_MAX: usize = 100;

/// The number of rows from which one scan is cheaper than searches.
pub(super) const SCAN_ROWS_MIN: usize = 1000;

/// Returns the address of a separate stored row for each row, or `None` if there is no such row.
/// Addresses are empty in an engine that has none.
pub(super) async fn addresses(
    connection: &mut dyn Queries,
    layout: &Layout,
    rows: &[Row],
) -> Result<Vec<Option<Value>>> {
    let syntax = connection.syntax();
    if rows.len() <= SEARCHED_MAX {
        let each = rows.iter().map(|row| syntax.same_row(layout, row));
        let conditions = each.collect::<Result<Vec<_>>>()?;
        let filter = format!("WHERE {} LIMIT {}", conditions.join(" OR "), rows.len());
        let found = among(connection, layout, rows, &filter).await?;
        if found.iter().all(Option::is_some) {
            return Ok(found);
        }
    }
    among(connection, layout, rows, "").await
}

/// Like [`addresses`], among the stored rows that pass a filter.
async fn among(
    connection: &mut dyn Queries,
    layout: &Layout,
    rows: &[Row],
    filter: &str,
) -> Result<Vec<Option<Value>>> {
    let width = layout.columns.len();
    let mut wanted: HashMap<RowHash, Vec<usize>> = HashMap::new();
    for (number, row) in rows.iter().enumerate() {
        let same = wanted.entry(row_hash(&row[..width])).or_default();
        same.push(number);
    }

    let address = match connection.syntax().row_address(layout) {
        Some(address) => format!("CAST({address} AS text)"),
        None => "''".to_owned(),
    };
    let sql = format!(
        "SELECT {address}, {} FROM {} {filter}",
        layout.select_list(),
        layout.name
    );
    let columns: Arc<[StoredColumn]> = std::iter::once(StoredColumn::plain("", Type::Text))
        .chain(layout.columns.iter().cloned())
        .collect();
    connection.open(&sql, &columns).await?;

    let mut found = vec![None; rows.len()];
    while let page = connection.next().await?
        && !page.is_empty()
    {
        for (address, content) in page.iter().filter_map(|row| row.split_first()) {
            if let Some(number) = wanted.get_mut(&row_hash(content)).and_then(Vec::pop) {
                found[number] = Some(address.clone());
            }
        }
    }
    Ok(found)
}
