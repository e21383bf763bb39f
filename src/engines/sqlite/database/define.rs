//! Generates CREATE TABLE as other programs would write it for SQLite.

use pyql_base::error::{Error, Result, SqlState};
use pyql_catalog::schema::{Column, ForeignKey, IndexKey, Schema, Table};
use pyql_expression::stored;
use pyql_types::Type;
use pyql_types::id::ColumnId;
use pyql_types::name::quote;

use super::value::with_whole_offset;

/// Returns the statement that creates a table of the schema.
pub(crate) fn create_table(name: &str, schema: &Schema) -> Result<String> {
    let mut tables = schema.tables.values();
    let table = tables
        .find(|table| table.flat_name() == name)
        .ok_or_else(|| {
            let message = format!("table {name} was not found");
            Error::new(SqlState::UNDEFINED_TABLE, message)
        })?;
    let key = table.primary_key().unwrap_or_default();
    let mut items = Vec::new();
    for (_, column) in table.visible() {
        items.push(definition(column, &key, schema)?);
    }
    let counted = table.visible().any(|(_, column)| column.identity.is_some());
    if !key.is_empty() && !counted {
        items.push(format!("PRIMARY KEY ({})", names(table, &key)));
    }
    for index in &table.indexes {
        let columns = index.columns.iter().filter_map(|column| match column.key {
            IndexKey::Column(id) => Some(id),
            IndexKey::Expression(..) => None,
        });
        let columns: Vec<ColumnId> = columns.collect();
        items.push(format!("UNIQUE ({})", names(table, &columns)));
    }
    for key in &table.foreign_keys {
        items.extend(foreign_key(table, key, schema));
    }
    Ok(format!(
        "CREATE TABLE {} ({})",
        quote(name),
        items.join(", ")
    ))
}

fn definition(column: &Column, key: &[ColumnId], schema: &Schema) -> Result<String> {
    let name = quote(&column.name);
    let is_key = key == [column.id];
    if column.identity.is_some() {
        return if is_key {
            Ok(format!("{name} INTEGER PRIMARY KEY AUTOINCREMENT"))
        } else {
            Err(Error::unsupported(format_args!(
                "AUTO_INCREMENT of column {}, which is not the primary key, on SQLite",
                column.name
            )))
        };
    }
    let ty = match &column.ty {
        // SQLite numbers the rows of a key with the type INTEGER.
        ty if ty.is_integer() && is_key => "BIGINT",
        ty if ty.is_integer() => "INTEGER",
        ty if ty.is_citext() => "TEXT COLLATE NOCASE",
        Type::Float4 | Type::Float8 => "REAL",
        Type::Numeric(_) => "NUMERIC",
        Type::Bool => "BOOLEAN",
        Type::Bytea => "BLOB",
        Type::Date => "DATE",
        Type::Time(_) => "TIME",
        Type::Timestamp(_) => "TIMESTAMP",
        _ => "TEXT",
    };
    let mut text = format!("{name} {ty}");
    if column.not_null {
        text.push_str(" NOT NULL");
    }
    if let Some(default) = &column.default {
        let default = stored::text(default, None, schema);
        let value = match constant(&default).strip_suffix('\'') {
            Some(open) => with_whole_offset(open.to_owned(), &column.ty) + "'",
            None => constant(&default).to_owned(),
        };
        text.push_str(&format!(" DEFAULT {value}"));
    }
    Ok(text)
}

/// Returns a constant without its cast.
fn constant(default: &str) -> &str {
    match (default, default.rfind("'::")) {
        ("true", _) => "1",
        ("false", _) => "0",
        (_, Some(end)) if default.starts_with('\'') => &default[..=end],
        _ => default,
    }
}

fn foreign_key(table: &Table, key: &ForeignKey, schema: &Schema) -> Option<String> {
    let parent = schema.table(key.parent)?;
    Some(format!(
        "FOREIGN KEY ({}) REFERENCES {} ({}) ON DELETE {} ON UPDATE {}{}",
        names(table, &key.columns),
        quote(&parent.flat_name()),
        names(parent, &key.parent_columns),
        key.on_delete.words(),
        key.on_update.words(),
        if key.initially_deferred {
            " DEFERRABLE INITIALLY DEFERRED"
        } else {
            ""
        }
    ))
}

fn names(table: &Table, columns: &[ColumnId]) -> String {
    let columns = columns.iter().filter_map(|id| table.column(*id));
    let names: Vec<String> = columns.map(|column| quote(&column.name)).collect();
    names.join(", ")
}
