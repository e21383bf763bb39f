//! Finds the ALTER TABLE that turns one layout into another without computing a value.

use std::collections::{BTreeMap, HashSet};

use pyql_types::id::ColumnId;
use pyql_types::name::quote;
use pyql_types::{Type, Value};

use super::column_types::{Literal, Native};
use super::layout::{Layout, StoredColumn, StoredIndex};
use super::names::folded;

/// The maximum length of a text with which the server fills a new column.
const DEFAULT_BYTES_MAX: usize = 255;

/// The values that new columns have in existing rows.
pub(super) type Fills = BTreeMap<ColumnId, Value>;

/// The clauses of ALTER TABLE. `None` if pyql must write all rows again.
pub(super) fn clauses(old: &Layout, new: &Layout, fills: &Fills) -> Option<Vec<String>> {
    if old.is_ordered != new.is_ordered || !old.key_ids().eq(new.key_ids()) {
        return None;
    }
    let mut clauses = Vec::new();
    let is_same =
        |one: &StoredIndex, other: &StoredIndex| one.id == other.id && one.parts == other.parts;
    for index in &old.indexes {
        match new.indexes.iter().find(|other| is_same(other, index)) {
            None => clauses.push(format!("DROP INDEX {}", quote(&index.name))),
            Some(kept) if kept.name == index.name => {}
            Some(kept) => clauses.push(format!(
                "RENAME INDEX {} TO {}",
                quote(&index.name),
                quote(&kept.name)
            )),
        }
    }
    for stored in old.stored() {
        let kept = new.column(stored.id);
        if stored.is_hashed && !kept.is_some_and(|column| column.is_hashed) {
            clauses.push(format!("DROP COLUMN {}", stored.indexed()));
        }
        if kept.is_none() {
            clauses.push(format!("DROP COLUMN {}", quote(&stored.name)));
        }
    }
    // If a name passes to another column, the servers differ in which one an index then has.
    let old_names: HashSet<String> = old.stored().map(|column| folded(&column.name)).collect();
    let is_new_name = |stored: &StoredColumn| !old_names.contains(&folded(&stored.name));
    for (column, stored) in new.table.columns.iter().zip(&new.columns) {
        let fill = fills.get(&column.id).unwrap_or(&Value::Null);
        match (
            old.table
                .position(column.id)
                .map(|position| &old.columns[position]),
            stored,
        ) {
            (Some(Some(before)), Some(after))
                if before.native == after.native && (before.is_hashed || !after.is_hashed) =>
            {
                if before.name != after.name {
                    let rename = format!(
                        "RENAME COLUMN {} TO {}",
                        quote(&before.name),
                        quote(&after.name)
                    );
                    clauses.push(is_new_name(after).then_some(rename)?);
                }
            }
            (None, Some(added)) if is_new_name(added) && !added.is_hashed => {
                clauses.push(format!(
                    "ADD COLUMN {} DEFAULT {}",
                    added.definition(),
                    default(added.native, fill, &column.ty)?
                ));
            }
            (Some(None) | None, None) if fill.is_null() => {}
            _ => return None,
        }
    }
    let added = new
        .indexes
        .iter()
        .filter(|index| !old.indexes.iter().any(|other| is_same(other, index)));
    clauses.extend(added.map(|index| format!("ADD {}", new.index_definition(index))));
    Some(clauses)
}

/// The default that fills a column with a value. The servers store some defaults as text and
/// read them again in another mode, so only the simplest texts are safe.
fn default(native: Native, fill: &Value, ty: &Type) -> Option<String> {
    let is_plain = |byte: u8| (b' '..=b'~').contains(&byte) && !b"'\\".contains(&byte);
    match native.nearest(fill, ty) {
        (_, false) | (Literal::Bytes(_), _) => None,
        (Literal::Text(text), _)
            if text.len() > DEFAULT_BYTES_MAX || !text.bytes().all(is_plain) =>
        {
            None
        }
        (text @ Literal::Text(_), _) if native == Native::Text => Some(format!("({text})")),
        (other, _) => Some(other.to_string()),
    }
}
