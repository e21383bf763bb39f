//! Describes the keys, indexes and foreign keys of a table.

use pyql_existing::{Constraint, ConstraintKind, Existing, Index, Table};
use pyql_types::name::{joined, public, quote};

use super::listed::{
    ListedForeignKey, ListedKey, ListedKeyPart, ListedTable, PRIMARY, ServerCatalog,
};
use super::naming::Naming;
use crate::names::{OWN, backquoted};
use crate::room::is_kept_name;

/// An index over the beginning of a column covers all of it up to this many characters, which
/// fit into the indexes of every engine.
const WHOLE_CHARACTERS_MAX: u64 = 512;

pub(super) fn add_indexes(
    listed: &ListedTable,
    table: &mut Table,
    naming: &mut Naming,
    found: &mut Existing,
) {
    for (name, key) in &listed.keys {
        let object = listed.object("index", name);
        let columns: Vec<String> = key.parts.iter().map(|it| it.column.clone()).collect();
        if columns
            .iter()
            .any(|it| it.starts_with(OWN) && listed.field(it).is_none())
        {
            continue;
        }
        if let Some(reason) = obstacle(listed, key) {
            let advice = "Drop it, and create one in the data cluster later.";
            if key.is_unique {
                found.refuse(
                    object,
                    reason,
                    listed.altering(advice, &format!("DROP INDEX {}", backquoted(name))),
                )
            } else {
                found.note(&object, "ignored", reason)
            }
            continue;
        }
        let has_prefix = key.parts.iter().any(|it| it.prefix.is_some());
        if key.is_unique {
            note_case(listed, key, &object, found);
        } else if has_prefix {
            found.note(&object, "altered", "it covers its columns whole");
        }
        let new_name = if name == PRIMARY {
            table.constraints.insert(
                0,
                Constraint::key(ConstraintKind::PrimaryKey, columns.clone()),
            );
            if !has_prefix {
                continue;
            }
            naming.taken.take(&format!("{}_prefix_key", listed.name))
        } else {
            naming.index(&listed.name, name)
        };
        if new_name != *name && name != PRIMARY {
            found.note(&object, "altered", &format!("it is named {new_name}"));
        }
        if key.is_unique && !has_prefix {
            table.constraints.push(Constraint {
                name: Some(new_name),
                ..Constraint::key(ConstraintKind::Unique, columns)
            });
            continue;
        }
        let parts = key.parts.iter().map(|it| (indexed(key, it), it.descends));
        table.indexes.push(Index {
            columns: (!key.is_unique).then_some(columns),
            ..Index::over(&listed.name, new_name, key.is_unique, parts)
        });
    }
}

fn indexed(key: &ListedKey, part: &ListedKeyPart) -> String {
    match part.prefix.filter(|_| key.is_unique) {
        Some(length) => format!("substr({}, 1, {length})", quote(&part.column)),
        None => quote(&part.column),
    }
}

/// Why an index cannot be imported.
pub(super) fn obstacle(listed: &ListedTable, key: &ListedKey) -> Option<&'static str> {
    if !matches!(key.method.as_str(), "BTREE" | "HASH" | "LSMTREE") {
        return Some("a data cluster has no full-text, spatial or vector indexes");
    }
    key.parts
        .iter()
        .find_map(|part| match listed.field(&part.column) {
            // MariaDB adds a hidden column to the keys of such a table, which is refused anyway.
            None if listed.kind == "system versioned" => None,
            None => Some("it has an expression"),
            Some(field) if field.base == "json" => Some("json values cannot be compared"),
            Some(field) => {
                let is_long = part.prefix.is_some() && field.size > WHOLE_CHARACTERS_MAX;
                (is_long && !key.is_unique).then_some("it covers the beginning of a long column")
            }
        })
}

/// Reports a unique key that will accept more than before.
fn note_case(listed: &ListedTable, key: &ListedKey, object: &str, found: &mut Existing) {
    let ignores_case = |part: &ListedKeyPart| {
        listed
            .field(&part.column)
            .is_some_and(|it| it.collation.ends_with("_ci") && it.base != "enum")
    };
    if key.parts.iter().any(ignores_case) {
        let parts = joined(key.parts.iter().map(|part| {
            if ignores_case(part) {
                format!("lower({})", indexed(key, part))
            } else {
                indexed(key, part)
            }
        }));
        let how = format!(
            "'a' and 'A' become different keys. To forbid that, run in the data cluster: CREATE UNIQUE INDEX ON {} ({parts});",
            public(&listed.name)
        );
        found.note(object, "altered", &how);
    }
}

/// Fails with the reason why the foreign key cannot be imported.
pub(super) fn foreign_key(
    catalog: &ServerCatalog,
    reference: &ListedForeignKey,
) -> Result<Constraint, &'static str> {
    let parent = reference
        .parent
        .as_ref()
        .ok_or("it refers to another database")?;
    let parent = catalog
        .tables
        .get(parent)
        .ok_or("the table to which it refers does not exist")?;
    let columns = reference
        .parent_columns
        .iter()
        .filter_map(|it| parent.field(it));
    let columns: Vec<String> = columns.map(|it| it.name.clone()).collect();
    let is_covered = |part: &ListedKeyPart| part.prefix.is_none() && columns.contains(&part.column);
    let is_key = |key: &ListedKey| {
        key.is_unique
            && key.parts.len() == reference.columns.len()
            && key.parts.iter().all(is_covered)
    };
    if !parent.keys.values().any(is_key) {
        return Err("the columns to which it refers are no unique key");
    }
    // The foreign key has followed a table that was imported earlier.
    let successor = catalog
        .tables
        .keys()
        .find(|it| is_kept_name(&parent.name, it));
    let parent = (successor.unwrap_or(&parent.name).clone(), columns);
    Ok(Constraint::foreign_key(
        reference.columns.clone(),
        parent,
        &reference.on_delete,
        &reference.on_update,
    ))
}
