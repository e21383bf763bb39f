//! Replaces the definition of a table, and leaves its rows as they are.
//!
//! As in PostgreSQL, a dropped column stays in the rows under another name, until the table is
//! written again.

use pyql_catalog::schema::{Schema, Table};
use pyql_executor::layout::{
    ROW_NUMBER, column_definition, create_table_with, row_number_definition,
};

use crate::apply::ApplyConnection;
use crate::definitions;

/// The maximum number of columns with the dropped ones. SQLite allows 2,000.
const STORED_COLUMNS_MAX: usize = 1800;

/// Gives a table the constraints of `new`, and hides the columns that this lacks. `filled` is that
/// of [`column_definition`]. Does nothing and returns `false` if there are too many columns.
pub(super) fn redefine(
    database: &ApplyConnection,
    [old, new]: [&Table; 2],
    schema: &Schema,
    filled: Option<&Table>,
) -> rusqlite::Result<bool> {
    let name = old.storage_name();
    let mut columns = Vec::new();
    let mut dropped = 0;
    let connection = database.connection();
    connection.pragma(None, "table_info", &*name, |row| {
        let stored: String = row.get("name")?;
        let mut known = old.columns.iter();
        let id = known
            .find(|column| column.storage_name().eq_ignore_ascii_case(&stored))
            .map(|column| column.id);
        let mut definition = match id.and_then(|id| new.column(id)) {
            Some(column) => column_definition(new, column, filled),
            None if stored == ROW_NUMBER => row_number_definition(),
            None => {
                dropped += 1;
                columns.push(format!("_pyql_dropped_{dropped}"));
                return Ok(());
            }
        };
        // This is the value in the rows that are older than the column.
        if let Some(fill) = row.get::<_, Option<String>>("dflt_value")? {
            definition.push_str(&format!(" DEFAULT ({fill})"));
        }
        columns.push(definition);
        Ok(())
    })?;
    if columns.len() > STORED_COLUMNS_MAX {
        return Ok(false);
    }
    let sql = create_table_with(new, schema, &name, &columns);
    let update = "UPDATE sqlite_schema SET sql = ?2 WHERE type = 'table' AND name = ?1";
    definitions::edit(database, || {
        database.execute(update, [&*name, &sql]).map(drop)
    })?;
    Ok(true)
}
