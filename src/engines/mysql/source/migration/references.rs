//! Adds, renames and drops the foreign keys of [drafts](Draft), and gives both ends of a key the same type.

use std::collections::BTreeSet;

use pyql_catalog::schema::{Action, Column, ForeignKey};
use pyql_source::engine::Translation;
use pyql_source::migration::Migration;
use pyql_types::id::TableId;

use super::DROPPED_COLUMN;
use super::definition::{Attribute, Field, Reference};
use super::parts::column_names;
use super::plan::Draft;
use super::types::{KEY_CHARACTERS, is_plain_text};
use crate::names::folded;

/// Adds the tables whose foreign keys may have to follow the changed tables, and the parents of all.
pub(super) fn with_relatives(
    migration: &Migration,
    changed: BTreeSet<TableId>,
) -> BTreeSet<TableId> {
    let tables = [&migration.before, &migration.after]
        .into_iter()
        .flat_map(|own| own.tables.values());
    let keys: Vec<_> = tables
        .flat_map(|table| table.foreign_keys.iter().map(|key| (table.id, key)))
        .filter(|(child, key)| migration.has_key(*child, key))
        .collect();
    // A column that follows its parent may have children itself.
    let mut followers: Vec<_> = keys
        .iter()
        .filter(|(_, key)| changed.contains(&key.parent))
        .collect();
    let mut next = 0;
    while let Some(&(table, followed)) = followers.get(next) {
        next += 1;
        for own @ (_, key) in &keys {
            let follows = key.parent == *table
                && key
                    .parent_columns
                    .iter()
                    .any(|id| followed.columns.contains(id));
            if follows && !followers.contains(&own) {
                followers.push(own);
            }
        }
    }
    let parents = keys
        .iter()
        .filter(|(child, _)| changed.contains(child))
        .map(|(_, key)| key.parent);
    let children = followers.iter().map(|(child, _)| *child);
    parents
        .chain(children)
        .chain(changed.iter().copied())
        .collect()
}

pub(super) fn edit(drafts: &mut [Draft<'_>]) -> Translation<()> {
    for at in 0..drafts.len() {
        drafts[at].after.references = references(&drafts[at], drafts)?;
    }
    // Each round passes a type on by one key.
    for _ in 0..drafts.len() {
        let mut changes = Vec::new();
        for (at, child) in drafts.iter().enumerate() {
            changes.extend(
                aligned_fields(child, drafts)
                    .into_iter()
                    .map(|field| (at, field)),
            );
        }
        if changes.is_empty() {
            break;
        }
        for (at, field) in changes {
            let fields = drafts[at].after.fields.iter_mut();
            fields
                .filter(|own| own.slot == field.slot)
                .for_each(|own| *own = field.clone());
        }
    }
    Ok(())
}

/// The foreign keys of a table after the migration. They name their parents as these are named during it.
fn references(child: &Draft<'_>, all: &[Draft<'_>]) -> Translation<Vec<Reference>> {
    if child.is_dropped {
        return Ok(Vec::new());
    }
    if let Some(saved) = &child.saved {
        return Ok(saved.references(all));
    }
    let old_keys = child.old.map_or(&[][..], |old| &old.foreign_keys);
    let counterpart = |keys: &'_ [ForeignKey], key: &ForeignKey| {
        keys.iter().find(|own| own.id == key.id).cloned()
    };
    let mut references = child.before.references.clone();
    for key in old_keys {
        match (
            find(child, key, &references),
            counterpart(&child.new.foreign_keys, key),
        ) {
            (Some(at), None) => drop(references.remove(at)),
            (Some(at), Some(new)) if new.name != key.name => references[at].name = new.name,
            _ => {}
        }
    }

    for key in &mut references {
        let parent = all.iter().find(|own| key.parent == [&*own.before.name]);
        for (columns, table) in [
            (&mut key.columns, Some(child)),
            (&mut key.parent_columns, parent),
        ] {
            for name in columns {
                if let Some(new) = table.and_then(|table| table.renames.get(&folded(name))) {
                    name.clone_from(new);
                }
                if name.starts_with(DROPPED_COLUMN) || table.is_some_and(|table| table.is_dropped) {
                    return Err(format!(
                        "a change that affects {}, which pyql did not import,",
                        key.name
                    ));
                }
            }
        }
    }

    for key in &child.new.foreign_keys {
        let parent = all.iter().find(|own| own.new.id == key.parent);
        let (None, Some(parent)) = (counterpart(old_keys, key), parent) else {
            continue;
        };
        if [key.on_delete, key.on_update].contains(&Action::SetDefault)
            || !key.delete_columns.is_empty()
        {
            return Err(format!("the action of foreign key {}", key.name));
        }
        references.push(Reference {
            name: key.name.clone(),
            columns: column_names(child.new, &key.columns),
            parent: vec![parent.before.name.clone()],
            parent_columns: column_names(parent.new, &key.parent_columns),
            actions: format!(
                "ON DELETE {} ON UPDATE {}",
                key.on_delete.words(),
                key.on_update.words()
            ),
        });
    }
    Ok(references)
}

/// The position of an old key among the server's, which renames some keys with their table.
fn find(child: &Draft<'_>, key: &ForeignKey, references: &[Reference]) -> Option<usize> {
    let columns = column_names(child.old?, &key.columns);
    let parent = child.migration.before.table(key.parent)?;
    let fitting = references.iter().enumerate().filter(|(_, own)| {
        own.parent == [&*parent.name]
            && own
                .columns
                .iter()
                .map(|name| folded(name))
                .eq(columns.iter().map(|name| folded(name)))
    });
    Some(fitting.max_by_key(|(_, own)| own.name == key.name)?.0)
}

/// The columns of a table that must take the types of their parents, with these types.
fn aligned_fields(child: &Draft<'_>, all: &[Draft<'_>]) -> Vec<Field> {
    let mut fields = Vec::new();
    for key in &child.after.references {
        let Some(parent) = all.iter().find(|own| key.parent == [&*own.before.name]) else {
            continue;
        };
        let is_new = child
            .before
            .references
            .iter()
            .all(|own| own.name != key.name);
        for (own, other) in key.columns.iter().zip(&key.parent_columns) {
            if let Some((own, other)) = End::of(child, own).zip(End::of(parent, other))
                && (is_new || own.is_retyped || other.is_retyped)
            {
                fields.extend(own.like(&other));
            }
        }
    }
    fields
}

/// A column at one end of a foreign key.
struct End<'a> {
    column: &'a Column,
    field: &'a Field,
    /// Its own [`Attribute::Collation`] or that of its table, if it is a text.
    collation: Option<&'a str>,
    is_retyped: bool,
}

impl<'a> End<'a> {
    fn of(table: &'a Draft<'_>, name: &str) -> Option<End<'a>> {
        let field = table.after.field(name)?;
        let collation = table.after.collation_of(field);
        Some(End {
            column: table.new.column_named(&field.name)?.1,
            field,
            collation: field.is_text().then_some(collation),
            is_retyped: table
                .before
                .in_slot(field.slot)
                .is_none_or(|old| !old.has_type_of(field)),
        })
    }

    /// The column with the type of its parent, which holds all values that it can have. `None` if it has
    /// that type already, or would get other values or another order, so that the server must decide.
    fn like(&self, parent: &End<'_>) -> Option<Field> {
        let types = [&self.column.ty, &parent.column.ty];
        let is_alike = if types.into_iter().all(is_plain_text) {
            match self.column.collation {
                None => !types[0].is_citext(),
                own => own == parent.column.collation,
            }
        } else {
            types[0] == types[1] || types.into_iter().all(|ty| ty.is_integer())
        };
        if !is_alike {
            return None;
        }
        let kind = |end: &End<'_>| {
            (
                end.field.base(),
                end.field.get(Attribute::Type).contains("unsigned"),
            )
        };
        let name = |end: &End<'_>| Some(end.collation?.rsplit(' ').next()?.to_owned());
        let mut field = self.field.clone();
        // The lengths of texts and the display widths of integers may differ.
        let are_short_texts = [self, parent]
            .iter()
            .all(|end| end.field.base().ends_with("char"));
        if self.field.is_long() && parent.field.is_text() {
            let length = parent.field.length().unwrap_or(0).max(KEY_CHARACTERS);
            field.set(Attribute::Type, Some(&format!("VARCHAR({length})")));
        } else if !are_short_texts && kind(self) != kind(parent) {
            field.set(Attribute::Type, Some(parent.field.get(Attribute::Type)));
        }
        if name(self) != name(parent) {
            field.set(Attribute::Collation, parent.collation);
        }
        (field != *self.field).then_some(field)
    }
}
