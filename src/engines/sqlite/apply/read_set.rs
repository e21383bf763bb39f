//! Determines which rows decide the outcome of a write: those with its key or
//! with equal unique values, and the parents and children of its foreign keys.
//!
//! Most of them follow from the write itself ([`of_write`]). The others depend
//! on the rows that it changes, and become known when it is executed
//! ([`of_change`]).

use pyql_catalog::schema::{ForeignKey, Schema, Table};
use pyql_engine::partial::Search;
use pyql_engine::unique::{StoredUniqueKey, UniquePart};
use pyql_types::encode::encode_key;
use pyql_types::write::{RowChange, Write};
use pyql_types::{Numeric, Row, Type, Value};

use super::foreign::{WrittenRow, parent_positions};
use super::searches::Searches;
use super::table::StoredTable;
use super::violation::positions;

/// The search for rows by their primary key.
pub(super) fn by_key(table: &StoredTable) -> Search {
    Search::Rows {
        table: table.table.id,
        positions: table.key.clone(),
        nulls: Vec::new(),
    }
}

/// Adds the search for the row with this key. Adds none if the key's columns cannot store it.
fn key_of_write(searches: &mut Searches, table: &StoredTable, key: &[Value]) {
    referring(searches, &table.table, table.key.clone(), key.to_vec());
}

/// Adds the searches that follow from a write to this table.
pub(super) fn of_write(
    searches: &mut Searches,
    table: &StoredTable,
    schema: &Schema,
    write: &Write,
) {
    let complete = |row: &&Row| row.len() == table.table.columns.len();
    match write {
        Write::Insert { rows, .. } => {
            for row in rows.iter().filter(complete) {
                of_change(searches, table, schema, (None, Some(row)), false);
            }
        }
        Write::Update { key, .. } => key_of_write(searches, table, key),
        Write::Delete { key, .. } => of_deletion(searches, table, key),
        Write::Rows { changes, .. } => {
            for RowChange { key, before, after } in changes {
                match (before, after.as_ref().filter(complete)) {
                    (None, Some(row)) => {
                        of_change(searches, table, schema, (None, Some(row)), false);
                    }
                    (Some(_), None) => of_deletion(searches, table, key),
                    _ => key_of_write(searches, table, key),
                }
            }
        }
        Write::Truncate { .. } | Write::EndOfStatement => {}
    }
}

/// Adds the searches for a row that is deleted, as far as they follow from its
/// key.
fn of_deletion(searches: &mut Searches, table: &StoredTable, key: &[Value]) {
    key_of_write(searches, table, key);
    if searches.is_piece {
        return;
    }
    for (child, foreign) in &table.children {
        if parent_positions(&table.table, foreign) == table.key {
            children(searches, child, foreign, key);
        }
    }
}

/// Adds the searches that follow from the rows before and after a change.
/// `unresolved` says whether a foreign key is violated now: then it matters
/// whether the change resolves it.
pub(super) fn of_change(
    searches: &mut Searches,
    table: &StoredTable,
    schema: &Schema,
    (before, after): (Option<&Row>, Option<&Row>),
    unresolved: bool,
) {
    let pick = |row: &Row, positions: &[usize]| -> Vec<Value> {
        positions
            .iter()
            .map(|position| row[*position].clone())
            .collect()
    };
    let both = before.zip(after);
    let kept = |positions: &[usize]| {
        both.is_some_and(|(before, after)| {
            positions
                .iter()
                .all(|position| before[*position] == after[*position])
        })
    };
    if let Some(after) = after {
        if !kept(&table.key) {
            searches.add(by_key(table), pick(after, &table.key));
        }
        for unique in &table.uniques {
            // An expression that cannot be evaluated is an error of the write
            // itself.
            let values = |row: &Row| unique.values(row).ok().flatten();
            let new = values(after);
            if new != before.and_then(values) {
                new.into_iter()
                    .for_each(|new| equal(searches, &table.table, unique, new));
            }
        }
    }
    if searches.is_piece {
        return;
    }
    for key in table.table.valid_foreign_keys() {
        let positions = positions(&table.table, key);
        if kept(&positions) {
            continue;
        }
        let resolved = if unresolved { before } else { None };
        for row in after.into_iter().chain(resolved) {
            parent(searches, schema, key, pick(row, &positions));
        }
    }
    for (child, key) in &table.children {
        let positions = parent_positions(&table.table, key);
        if let Some(before) = before
            && !kept(&positions)
        {
            children(searches, child, key, &pick(before, &positions));
        }
    }
}

/// Adds the searches for the parents of all written rows, including those whose
/// references did not change.
pub(super) fn of_violation(searches: &mut Searches, schema: &Schema, written: &[WrittenRow]) {
    for WrittenRow { table, after, .. } in written {
        let Some(after) = after else { continue };
        for key in table.table.valid_foreign_keys() {
            let values = positions(&table.table, key).into_iter();
            let values = values.map(|position| after[position].clone()).collect();
            parent(searches, schema, key, values);
        }
    }
}

/// Searches for other rows with the values of a unique index.
pub(super) fn equal(
    searches: &mut Searches,
    table: &Table,
    unique: &StoredUniqueKey,
    values: Vec<Value>,
) {
    if unique.side_table.is_some() {
        let search = Search::Entries {
            table: table.id,
            index: unique.id,
        };
        return searches.add(search, vec![Value::Bytes(encode_key(&values).into())]);
    }
    let columns = unique.parts.iter().filter_map(|part| match part {
        UniquePart::Column(position) => Some(*position),
        UniquePart::Expression(..) => None,
    });
    let (nulls, columns): (Vec<_>, Vec<_>) =
        columns.zip(values).partition(|(_, value)| value.is_null());
    let (positions, values) = columns.into_iter().unzip();
    let search = Search::Rows {
        table: table.id,
        positions,
        nulls: nulls.into_iter().map(|(position, _)| position).collect(),
    };
    searches.add(search, values);
}

pub(super) fn parent(
    searches: &mut Searches,
    schema: &Schema,
    key: &ForeignKey,
    values: Vec<Value>,
) {
    if let Some(parent) = schema.table(key.parent) {
        let positions = parent_positions(parent, key);
        referring(searches, parent, positions, values);
    }
}

pub(super) fn children(searches: &mut Searches, child: &Table, key: &ForeignKey, values: &[Value]) {
    referring(searches, child, positions(child, key), values.to_vec());
}

/// Searches for rows by values that may have the types of other columns. A NULL,
/// or a value that the column cannot have, has no such rows.
fn referring(searches: &mut Searches, table: &Table, positions: Vec<usize>, values: Vec<Value>) {
    let values = values.into_iter().zip(&positions);
    let values = values.map(|(value, position)| convert(value, &table.columns[*position].ty));
    if let Some(values) = values.collect() {
        let search = Search::Rows {
            table: table.id,
            positions,
            nulls: Vec::new(),
        };
        searches.add(search, values);
    }
}

/// The equal value of another type that a foreign key allows: integers may
/// refer to numerics and the other way round.
fn convert(value: Value, ty: &Type) -> Option<Value> {
    match (value, ty) {
        (Value::Null, _) => None,
        (Value::Int(number), Type::Numeric(_)) => Some(Value::Numeric(Numeric::from_i64(number))),
        (Value::Numeric(number), ty) if ty.is_integer() => {
            let integer = number.is_integral().then(|| number.to_i64().ok())??;
            // Another integer type cannot hold every value.
            let fits = match ty {
                Type::Int2 => i16::try_from(integer).is_ok(),
                Type::Int4 => i32::try_from(integer).is_ok(),
                _ => true,
            };
            fits.then_some(Value::Int(integer))
        }
        (Value::Int(integer), Type::Int2) if i16::try_from(integer).is_err() => None,
        (Value::Int(integer), Type::Int4) if i32::try_from(integer).is_err() => None,
        (value, _) => Some(value),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn references_take_the_type_of_the_other_side() {
        let numeric = |text: &str| Value::Numeric(text.parse().unwrap());
        let cases = [
            (Value::Int(5), Type::Int8, Some(Value::Int(5))),
            (Value::Int(5), Type::NUMERIC, Some(numeric("5"))),
            (numeric("5.00"), Type::Int4, Some(Value::Int(5))),
            (numeric("5.01"), Type::Int4, None),
            (numeric("NaN"), Type::Int4, None),
            (numeric("3000000000"), Type::Int4, None),
            (Value::Int(40_000), Type::Int2, None),
            (Value::Null, Type::Text, None),
        ];
        for (value, ty, expected) in cases {
            assert_eq!(convert(value.clone(), &ty), expected, "{value:?} as {ty}");
        }
    }
}
