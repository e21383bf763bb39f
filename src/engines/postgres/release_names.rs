//! Keeps a release away from the objects of the database's owner.
//!
//! A mirror has only tables and plain indexes, so the owner may use the names of the data cluster's
//! other objects. A release cannot be refused for that: it gives pyql's object another name.

use std::sync::Arc;

use pyql_catalog::schema::{CommentTarget, Schema, ViewKind};
use pyql_catalog::user_type::UserType;
use pyql_db_server::connection::Result;
use pyql_engine::ownership::{Inventory, NameClass, ObjectName, releasable};

use super::ownership::{self, MIRROR};
use super::session::Session;

/// The bytes of a name that leave room for a suffix within PostgreSQL's limit of 63.
const STEM_BYTES_MAX: usize = 40;

/// Returns the schema to release, and what the database has under the original names.
pub(super) async fn avoid_clashes(
    session: &mut Session,
    schema: &Schema,
) -> Result<(Schema, Inventory)> {
    let mut names: Vec<_> = schema
        .relations()
        .map(|relation| ObjectName::relation(*relation.namespace, relation.name))
        .collect();
    names.extend(
        schema
            .routines
            .values()
            .map(|routine| ObjectName::routine(routine, schema)),
    );
    names.extend(schema.types.values().map(|user_type| type_name(user_type)));
    let found = ownership::inventory(session, &names).await?;
    let mut released = releasable(schema, |table| found.is_marked(&MIRROR.table_name(table)));
    let rename = |name: &mut String, id: u32| {
        let other = format!(
            "{}_pyql_{id}",
            &name[..name.floor_char_boundary(STEM_BYTES_MAX)]
        );
        tracing::warn!(%name, other, "released under another name, because the database's owner uses its name");
        *name = other;
    };
    for table in schema.tables.values() {
        released.tables.update(table.id, |own| {
            for index in &mut own.indexes {
                let name = ObjectName::relation(table.namespace, &index.name);
                if found.mark(&name).is_some() && !found.is_marked(&name) {
                    rename(&mut index.name, index.id.0);
                }
            }
        });
    }
    // With the option `replace`, the objects that an earlier release has left are used again.
    let is_taken = |name: ObjectName| !found.may_replace && found.mark(&name).is_some();
    for sequence in schema.sequences.values() {
        if is_taken(ObjectName::relation(sequence.namespace, &sequence.name)) {
            released.sequences.update(sequence.id, |renamed| {
                rename(&mut renamed.name, sequence.id.0)
            });
        }
    }
    for (id, routine) in &mut released.routines {
        if is_taken(ObjectName::routine(routine, schema)) {
            rename(&mut Arc::make_mut(routine).name, id.0);
        }
    }
    for (id, view) in &mut released.views {
        if let ViewKind::Plain(heading) = &mut Arc::make_mut(view).kind
            && is_taken(ObjectName::relation(heading.namespace, &heading.name))
        {
            rename(&mut Arc::make_mut(heading).name, id.0);
        }
    }
    for ty in schema
        .types
        .values()
        .filter(|user_type| is_taken(type_name(user_type)))
    {
        released.comments.remove(&CommentTarget::Type(ty.id()));
    }
    Ok((released, found))
}

pub(super) fn type_name(ty: &UserType) -> ObjectName {
    ObjectName::new(NameClass::Type, ty.namespace, &ty.defined.name)
}
