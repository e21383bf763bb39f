//! Names what migrations have created in a SQLite source, and what works differently without pyql.

use pyql_catalog::generated::is_generated;
use pyql_catalog::schema::{Column, Schema, Table};
use pyql_expression::stored;
use pyql_source::layout::{fits_float, stores_rows};
use pyql_types::Type;
use uuid::Uuid;

/// Describes the differences in the tables that the SQLite source with this uuid keeps in place.
pub fn differences_in_sqlite(schema: &Schema, source: Uuid) -> Vec<String> {
    let mut notes = Vec::new();
    for table in schema.visible_tables() {
        if !stores_rows(schema, table.id) || schema.is_managed_in(source, table.id) {
            continue;
        }
        for (_, column) in table.visible() {
            notes.extend(difference(schema, table, column).map(|difference| {
                format!(
                    "in the source, column {} of table {} {difference}",
                    column.name, table.name
                )
            }));
        }
        for index in table.indexes.iter().filter(|index| !index.is_built()) {
            notes.push(format!(
                "the source lacks index {} of table {}, since SQLite has only B-trees",
                index.name, table.name
            ));
        }
    }
    notes
}

fn difference(schema: &Schema, table: &Table, column: &Column) -> Option<String> {
    let ty = &column.ty;
    if let Some(sequence) = stored::numbering_sequence(column, schema) {
        if table.primary_key() != Some(vec![column.id]) || !ty.is_integer() {
            return Some(
                "gets no numbers, since SQLite numbers only an integer primary key".to_owned(),
            );
        }
        return (sequence.increment != 1).then(|| "counts in steps of 1".to_owned());
    }
    let mut limits = table
        .checks
        .iter()
        .filter(|check| is_generated(&check.name));
    let is_native = match ty {
        // An import limits the columns that have SQLite's own numbers.
        Type::Numeric(_) => {
            fits_float(ty) || limits.any(|limit| limit.expression.uses_column(column.id))
        }
        Type::Bool | Type::Bytea | Type::Uuid | Type::Json | Type::Jsonb => true,
        Type::Date | Type::Time(_) | Type::Timestamp(_) | Type::Timestamptz(_) => true,
        _ => ty.is_number() || ty.is_string() || ty.is_citext(),
    };
    (!is_native)
        .then(|| format!("stores its {ty} values as text, which SQLite sorts and compares as text"))
}
