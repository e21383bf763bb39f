//! Updates rows of a SQLite source that exchange unique values, which no order of UPDATEs can do.
//!
//! The rows are deleted and inserted again. Meanwhile a temporary table holds their rowids and their
//! values as they are stored.

use pyql_db_server::connection::Result;
use pyql_types::name::joined;
use pyql_types::{Row, Value};

use super::rows::{differs_at, not_taken};
use crate::engine::Queries;
use crate::layout::{Assignment, Layout};
use crate::state;
use crate::statement::{Text, combined, expect_written};

/// Its columns have no types, so SQLite converts nothing.
const PARKED: &str = "temp._pyql_parked";

/// Replaces each old row, which its condition finds, by the new row.
pub(super) async fn reinsert(
    connection: &mut dyn Queries,
    layout: &Layout,
    rows: &[(Row, Row)],
    conditions: &[String],
) -> Result<()> {
    let syntax = connection.syntax();
    let table = &layout.name;
    let rowid = separate_rowid(connection, layout).await?;
    let is_written = |at: &usize| layout.columns[*at].assignment != Assignment::Never;
    let positions: Vec<usize> = (0..layout.columns.len()).filter(is_written).collect();
    let names = positions.iter().map(|at| layout.columns[*at].name.clone());
    let names = joined(names.chain(rowid.map(str::to_owned)));
    let parked_rowid = rowid.map(|_| "address".to_owned());
    let parked = joined(
        positions
            .iter()
            .map(|at| format!("c{at}"))
            .chain(parked_rowid.clone()),
    );

    let mut statements = Vec::new();
    for (number, condition) in conditions.iter().enumerate() {
        statements.push(format!(
            "INSERT INTO {PARKED} SELECT {number}, {names} FROM {table} WHERE {condition}"
        ));
        statements.push(format!("DELETE FROM {table} WHERE {condition}"));
    }
    for (number, (old, new)) in rows.iter().enumerate() {
        let mut values = Vec::new();
        for &at in &positions {
            values.push(if differs_at(old, new, at) {
                syntax.assigned(table, &layout.columns[at], new, at)?
            } else {
                format!("c{at}")
            });
        }
        values.extend(parked_rowid.clone());
        statements.push(format!(
            "INSERT INTO {table} ({names}) SELECT {} FROM {PARKED} WHERE number = {number}",
            joined(values)
        ));
    }

    connection
        .run(&format!(
            "CREATE TABLE {PARKED} (number INTEGER PRIMARY KEY, {parked})"
        ))
        .await?;
    for text in combined("", "; ", statements.into_iter().map(Ok))? {
        if let Text::Write(sql, count) = text {
            expect_written(connection.run(&sql).await?, count)
                .map_err(|error| not_taken(layout, &error))?;
        }
    }
    connection
        .run(&format!("DROP TABLE {PARKED}"))
        .await
        .map(drop)
}

/// A name of the rowid, unless the table has none, or its primary key is the rowid.
async fn separate_rowid(
    connection: &mut dyn Queries,
    layout: &Layout,
) -> Result<Option<&'static str>> {
    let syntax = connection.syntax();
    let name = syntax.constant(&Value::text(layout.table.name.as_str()));
    let sql = format!(
        "SELECT 1 FROM pragma_table_list({name}) WHERE NOT wr \
         AND EXISTS (SELECT 1 FROM pragma_table_info({name}) WHERE pk) \
         = EXISTS (SELECT 1 FROM pragma_index_list({name}) WHERE origin = 'pk')"
    );
    let found = state::number(connection, &sql).await?;
    Ok(found.and(syntax.row_address(layout)))
}
