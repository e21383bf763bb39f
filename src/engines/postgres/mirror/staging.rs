//! Keeps the values for a column's new type out of the table, where subscribers would get them.
//!
//! If a USING depends on the session, the log adds a passing column, fills it, converts from it and drops
//! it. A mirror adds that column to an unlogged copy of the table, which stands in for the table meanwhile.

use pyql_catalog::schema::{Schema, Table};
use pyql_expression::function::string::quote_literal;
use pyql_plan::statement::CONVERTED_COLUMN;
use pyql_types::id::{ColumnId, TableId};
use pyql_types::name::{joined, quote};

use super::rebuild::INTERIM;

pub(super) fn is_passing(schema: &Schema, table: TableId, column: ColumnId) -> bool {
    let column = schema.table(table).and_then(|table| table.column(column));
    column.is_some_and(|column| column.name == CONVERTED_COLUMN)
}

/// The name in the schema `pyql` of the copy that stands in for a table, if one does.
pub(crate) fn stand_in(table: &Table) -> Option<String> {
    let is_staged = table.name != INTERIM && table.column_named(CONVERTED_COLUMN).is_some();
    is_staged.then(|| name(table))
}

fn name(table: &Table) -> String {
    format!("staged_{}", table.id)
}

/// Copies a table that lacks the passing column, which is to have the type `ty`.
pub(super) fn create(table: &Table, ty: &str) -> String {
    let copy = format!("pyql.{}", name(table));
    let key = table.primary_key().into_iter().flatten();
    let key = joined(key.filter_map(|id| Some(quote(&table.column(id)?.name))));
    let by_key = if key.is_empty() {
        key
    } else {
        format!("CREATE INDEX ON {copy} ({key}); ")
    };
    let body = format!("SELECT {CONVERTED_COLUMN} FROM {copy} WHERE _pyql_address = $1");
    format!(
        "CREATE UNLOGGED TABLE {copy} AS SELECT ctid AS _pyql_address, * FROM ONLY {}; \
         ALTER TABLE {copy} ADD {CONVERTED_COLUMN} {ty} DEFAULT NULL; \
         CREATE INDEX ON {copy} (_pyql_address); {by_key}\
         CREATE FUNCTION {copy}(tid) RETURNS {copy}.{CONVERTED_COLUMN}%TYPE LANGUAGE sql STABLE AS {}",
        table.qualified(),
        quote_literal(&body)
    )
}

/// What USING has in the place of the passing column.
pub(super) fn value(table: &Table) -> String {
    format!("pyql.{}(ctid)", name(table))
}

/// Drops the copy. A table that was rebuilt has the passing column itself.
pub(super) fn drop_passing(table: &Table) -> String {
    let copy = format!("pyql.{}", name(table));
    format!(
        "DROP FUNCTION IF EXISTS {copy}; DROP TABLE IF EXISTS {copy}; \
         ALTER TABLE {} DROP COLUMN IF EXISTS {CONVERTED_COLUMN}",
        table.qualified()
    )
}
