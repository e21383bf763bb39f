//! What remains of the [checks that an import has added](crate::generated) once the source has left.
//!
//! A limit that the user has declared stays: a length, UNSIGNED, or a list of values. The others, such
//! as the end of MySQL's timestamps in 2038, only exist because the source could not store more.

use pyql_types::Type;
use pyql_types::id::ColumnId;

use crate::change::SchemaChange;
use crate::generated::{LENGTH_LIMIT, RANGE_LIMIT, VALUES_LIMIT, is_generated};
use crate::schema::{Check, Column, Schema, Table};
use crate::stored_sql::{Fragment, StoredSql};

/// The size of MySQL's `blob` and `text`, which no declared length reaches. A `tinyblob` cannot be told
/// from the much more common `varbinary(255)`, and keeps its limit.
const BLOB_BYTES: u32 = 65_535;

/// The beginning of the name of the check that remains of the range of an unsigned number.
const UNSIGNED: &str = "unsigned_";

/// The changes that free a table from the limits of its source.
pub fn lifted(table: &Table) -> Vec<SchemaChange> {
    let mut changes = Vec::new();
    for check in &table.checks {
        if is_generated(&check.name) && !is_declared(table, check) {
            changes.push(SchemaChange::DropConstraint {
                table: table.id,
                constraint: check.id,
            });
            changes.extend(sign_of(check).map(|check| SchemaChange::AddCheck {
                table: table.id,
                check,
            }));
        }
    }
    changes
}

/// The schema with the limits of all tables [lifted].
pub fn without_limits(schema: Schema) -> Schema {
    let tables = schema.tables.values();
    let changes: Vec<_> = tables.flat_map(|table| lifted(table)).collect();
    if changes.is_empty() {
        return schema;
    }
    schema.apply(&changes).unwrap_or(schema)
}

/// Whether a check stands for a type of the source, and not for a check there.
pub fn is_imported_limit(check: &Check) -> bool {
    is_generated(&check.name) || check.name.starts_with(UNSIGNED) && is_sign(check)
}

/// Whether a check only says that a column is not negative. Users give other checks such names too.
fn is_sign(check: &Check) -> bool {
    let [
        Fragment::Text(open),
        Fragment::Column(_),
        Fragment::Text(rest),
    ] = check.expression.fragments()
    else {
        return false;
    };
    let bound = rest.strip_prefix(" >= ").map(operand);
    open == "(" && bound.is_some_and(is_zero)
}

fn is_zero(bound: &str) -> bool {
    let number = bound.split("::").next().unwrap_or_default();
    number.trim_matches(['(', ')', '\'']) == "0"
}

/// The column and the number of characters, if a check stands for the length of a `char` or `varchar`.
pub fn declared_length<'a>(table: &'a Table, check: &Check) -> Option<(&'a Column, u32)> {
    let column = table.column(limited_column(check)?)?;
    let counts_bytes = matches!(check.expression.fragments().first(), Some(Fragment::Text(text)) if text.contains("octet_length"));
    let length = length_of(check).filter(|length| *length > 0 && *length < BLOB_BYTES)?;
    (!counts_bytes).then_some((column, length))
}

fn is_declared(table: &Table, check: &Check) -> bool {
    let Some(column) = limited_column(check).and_then(|id| table.column(id)) else {
        return false;
    };
    if check.name.starts_with(VALUES_LIMIT) {
        return column.ty.is_string() || column.ty.is_citext();
    }
    match column.ty {
        Type::Bytea => length_of(check).is_some_and(|length| length < BLOB_BYTES),
        _ => declared_length(table, check).is_some(),
    }
}

fn limited_column(check: &Check) -> Option<ColumnId> {
    let mut fragments = check.expression.fragments().iter();
    fragments.find_map(|fragment| match fragment {
        Fragment::Column(id) => Some(*id),
        _ => None,
    })
}

/// The number at the end of a [`LENGTH_LIMIT`].
fn length_of(check: &Check) -> Option<u32> {
    let Fragment::Text(end) = check.expression.fragments().last()? else {
        return None;
    };
    let number = end.trim_end_matches(')').rsplit_once("= ")?.1;
    (check.name.starts_with(LENGTH_LIMIT)).then(|| number.parse().ok())?
}

/// The lower bound of a [`RANGE_LIMIT`] as a check of its own, if that bound is zero.
fn sign_of(check: &Check) -> Option<Check> {
    let name = check.name.strip_prefix(RANGE_LIMIT)?;
    let mut pairs = check.expression.fragments().windows(2);
    let expression = pairs.find_map(|pair| {
        let [column @ Fragment::Column(_), Fragment::Text(text)] = pair else {
            return None;
        };
        let bound = operand(text.strip_prefix(" >= ")?);
        let [open, rest] = ["(".to_owned(), format!(" >= {bound})")].map(Fragment::Text);
        is_zero(bound).then(|| StoredSql::new([open, column.clone(), rest], Vec::new()))
    })?;
    Some(Check {
        name: format!("{UNSIGNED}{name}"),
        expression: expression.with_mark_of(&check.expression),
        ..check.clone()
    })
}

/// The beginning of a text, up to the parenthesis that ends its comparison.
fn operand(text: &str) -> &str {
    let mut depth = 0;
    let end = text.find(|character| {
        depth += i32::from(character == '(') - i32::from(character == ')');
        depth < 0
    });
    &text[..end.unwrap_or(text.len())]
}
