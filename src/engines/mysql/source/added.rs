//! Lets a followed table keep its rows when columns are added at its end.
//!
//! The catalog does not say which value the older rows have got, since a default can change afterwards.
//! So an import assumes the present default. Before it commits, its stream passes the ALTER TABLE. If that
//! has another value, the stream corrects the assumption, and the import starts again.

use pyql_catalog::schema::{Namespace, Schema};
use pyql_introspection::definitions::{Growth, Object};
use pyql_introspection::translate::Dialect;
use pyql_introspection::{Existing, Table};
use pyql_source::import::{Examination, table_definition};
use pyql_source::layout::StoredColumn;
use pyql_types::name::public;
use pyql_types::settings::Io;
use pyql_types::{Value, text};

use super::clauses::{ColumnClause, StatedDefault};
use super::values;
use crate::config::Fills;
use crate::existing::listed::{ListedColumn, ListedTable, ServerCatalog, storage_version};
use crate::existing::printed::labels;

/// Adds a [`Growth`] to each table that has more columns than are `known`, and updates the assumptions.
pub(super) fn offer(
    examined: &mut Examination,
    existing: &Existing,
    catalog: &ServerCatalog,
    known: &Schema,
    fills: &mut Fills,
) {
    let earlier = std::mem::take(fills);
    for table in &existing.tables {
        let known = known.table_named(Namespace::Public, &table.name);
        let Some((known, listed)) = known.zip(catalog.tables.get(&table.name)) else {
            continue;
        };
        let is_new = |field: &ListedColumn| {
            field.generated.is_none() && known.column_named(&field.name).is_none()
        };
        let Some(first) = listed.fields.iter().position(is_new) else {
            continue;
        };
        for field in listed.fields.iter().filter(|field| is_new(field)) {
            let key = (table.name.clone(), field.name.clone());
            let fill = earlier.get(&key).cloned().or_else(|| assumed(field));
            fills.extend(fill.map(|fill| (key, fill)));
        }
        let growth = growth(table, listed, first, &examined.schema, fills);
        let object = Object::Table(&table.name);
        let mut definitions = examined.definitions.before_rows.iter_mut();
        if let Some(definition) = definitions.find(|definition| definition.identity() == object) {
            definition.growth = Some(growth.unwrap_or_default());
        }
    }
}

/// Adds the columns from the position `first` on, if all their values are known.
fn growth(
    table: &Table,
    listed: &ListedTable,
    first: usize,
    schema: &Schema,
    fills: &Fills,
) -> Option<Growth> {
    let (old, added) = listed.fields.split_at(first);
    let mut earlier = Table {
        version: storage_version(old),
        ..table.clone()
    };
    let columns = earlier
        .columns
        .split_off(table.columns.len().checked_sub(added.len())?);
    let planned = schema.table_named(Namespace::Public, &table.name)?;
    let mut growth = Growth {
        from: Some(table_definition(&earlier, Dialect::Mysql).hash()),
        statements: Vec::new(),
    };
    for (field, column) in added.iter().zip(columns) {
        let stored = values::stored(planned, planned.column_named(&field.name)?.1, field);
        let fill = fills.get(&(table.name.clone(), field.name.clone()))?;
        let fill = Some(value(fill.as_deref(), &stored)?).filter(|fill| !fill.is_null());
        let fill = fill.map(|fill| text::to_text(&fill, &stored.ty, Io::stored()));
        growth.add_column(
            &public(&table.name),
            &field.name,
            &column.definition(),
            fill.as_deref(),
        );
    }
    Some(growth)
}

/// Reads one of the [`Fills`]; `None` if the data cluster's column cannot hold it.
pub(super) fn value(fill: Option<&str>, column: &StoredColumn) -> Option<Value> {
    fill.map_or(Some(Value::Null), |fill| {
        values::decode(fill.as_bytes(), column).ok()
    })
}

fn assumed(field: &ListedColumn) -> Option<Option<String>> {
    match field.constant() {
        Some(bytes) => String::from_utf8(bytes.to_vec()).ok().map(Some),
        None => without_default(field),
    }
}

/// The value that older rows get in a column without a default, if it is known.
fn without_default(field: &ListedColumn) -> Option<Option<String>> {
    let text = match field.base.as_str() {
        _ if field.is_nullable => return Some(None),
        "enum" => labels(&field.declared).into_iter().next()?,
        _ if is_number(field) && !field.is_numbered() => "0".to_owned(),
        _ if is_text(field) => String::new(),
        _ => return None,
    };
    Some(Some(text))
}

fn is_number(field: &ListedColumn) -> bool {
    matches!(
        field.base.as_str(),
        "tinyint" | "smallint" | "mediumint" | "int" | "bigint" | "decimal"
    ) || field.declared == "double"
}

fn is_text(field: &ListedColumn) -> bool {
    field.base.ends_with("char") || field.base.ends_with("text")
}

/// The value that a clause has given to older rows. It is unknown if the server may have computed it,
/// rounded it, or converted it from the session's time zone or character set.
pub(super) fn logged(clause: &ColumnClause, field: &ListedColumn) -> Option<Option<String>> {
    let (text, is_exact) = match &clause.default {
        StatedDefault::Other => return None,
        StatedDefault::Missing => return without_default(field),
        StatedDefault::Number(text) => (text, is_number(field)),
        StatedDefault::Text(text) if field.base == "enum" => {
            (text, labels(&field.declared).contains(text))
        }
        StatedDefault::Text(text) => {
            let is_plain = text.is_ascii() && !text.ends_with(' ');
            (text, is_plain && (is_number(field) || is_text(field)))
        }
    };
    let is_shown = field.constant() == Some(text.as_bytes()) && !field.has_doubtful_default();
    (is_exact || is_shown).then(|| Some(text.clone()))
}
