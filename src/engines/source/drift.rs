//! Finds the direct changes of a source that no write fence stops, and that leave pyql's rows intact.
//!
//! Views, routines, types and sequences cannot carry a mark, so the source records their versions.
//! One counts as changed if both [aspects](Aspect) differ: a restore changes only the catalog rows,
//! and the new name of a table changes only the text.

use std::collections::{BTreeMap, BTreeSet};

use pyql_catalog::EngineKind;
use pyql_catalog::change::{Remark, SchemaChange};
use pyql_catalog::object_privileges::PrivilegeChange;
use pyql_catalog::schema::{CommentTarget, Schema};
use pyql_db_server::connection::Result;
use pyql_engine::ownership::{NameClass, ObjectName};
use pyql_types::id::TableId;

use crate::engine::{Aspect, Connection};
use crate::ownership::stored_schema;
use crate::state::{self, entry};

/// The names of objects, by their oids in the data cluster.
type Objects = BTreeMap<u32, ObjectName>;

/// The hashes of the [`ASPECTS`] of each object, by its oid.
type Versions = BTreeMap<u32, [u64; 2]>;

const ASPECTS: [Aspect; 2] = [Aspect::CatalogRows, Aspect::Text];

fn unmarked(schema: &Schema) -> Objects {
    let mut all = Objects::new();
    for view in schema.views.keys().filter_map(|id| schema.heading(*id)) {
        all.insert(view.id.0, ObjectName::relation(view.namespace, &view.name));
    }
    for sequence in schema
        .sequences
        .values()
        .filter(|sequence| sequence.owner.is_none() && !sequence.hidden)
    {
        all.insert(
            sequence.id.0,
            ObjectName::relation(sequence.namespace, &sequence.name),
        );
    }
    for routine in schema.routines.values() {
        all.insert(routine.id.0, ObjectName::routine(routine, schema));
    }
    for user_type in schema.types.values() {
        all.insert(
            user_type.id().0,
            ObjectName::new(
                NameClass::Type,
                user_type.namespace,
                &user_type.defined.name,
            ),
        );
    }
    all
}

async fn recorded(connection: &mut dyn Connection) -> Result<Versions> {
    let stored = state::get::<Versions>(connection, entry::VERSIONS).await?;
    Ok(stored.unwrap_or_default().1)
}

/// The oids of the objects to which a change gives pyql's definition.
pub(crate) fn redefined(before: &Schema, change: &SchemaChange) -> Vec<u32> {
    match change {
        SchemaChange::Privileges(PrivilegeChange::Put(oid, _)) => seems_refreshed(*oid, before),
        SchemaChange::Comment {
            on: CommentTarget::Relation(id),
            remark: Remark::Properties(_),
        } => seems_refreshed(id.0, before),
        SchemaChange::Privileges(_) | SchemaChange::Comment { .. } => Vec::new(),
        SchemaChange::PutTypes(types) => types.iter().map(|user_type| user_type.id().0).collect(),
        other => before.subject_of(other).into_iter().collect(),
    }
}

/// Returns the oid if it is that of a materialized view with a unique index. A new owner, grant or
/// option changes the same row of the server's catalog as REFRESH … CONCURRENTLY does.
fn seems_refreshed(oid: u32, schema: &Schema) -> Vec<u32> {
    let id = TableId(oid);
    let mut indexes = schema.table(id).into_iter().flat_map(|own| &own.indexes);
    if schema.views.contains_key(&id) && indexes.any(|index| index.unique) {
        vec![oid]
    } else {
        Vec::new()
    }
}

/// Records the versions of the objects that are new or `redefined`. No definition may follow in an
/// open transaction, which may have lost its search path.
pub(crate) async fn record(
    connection: &mut dyn Connection,
    schema: &Schema,
    redefined: &BTreeSet<u32>,
) -> Result<()> {
    if connection.syntax().engine != EngineKind::Postgres {
        return Ok(());
    }
    let mut objects = unmarked(schema);
    let stored = recorded(connection).await?;
    let mut versions = stored.clone();
    versions.retain(|oid, _| !redefined.contains(oid) && objects.remove(oid).is_some());
    for (at, aspect) in ASPECTS.into_iter().enumerate() {
        for (oid, hash) in connection.versions(&objects, aspect).await? {
            versions.entry(oid).or_default()[at] = hash;
        }
    }
    if versions != stored {
        let sql = state::put_statements(connection.syntax(), entry::VERSIONS, 0, &versions)?;
        connection.run(&sql).await?;
    }
    Ok(())
}

/// Returns an object that another program has changed, among those of `schema` which are not `kept`.
pub(crate) async fn changed_object(
    connection: &mut dyn Connection,
    schema: &Schema,
    kept: &Schema,
) -> Result<Option<ObjectName>> {
    let mut objects = unmarked(schema);
    let kept = unmarked(kept);
    objects.retain(|oid, _| !kept.contains_key(oid));
    if objects.is_empty() {
        return Ok(None);
    }
    let stored = recorded(connection).await?;
    for (at, aspect) in ASPECTS.into_iter().enumerate() {
        let found = connection.versions(&objects, aspect).await?;
        objects.retain(|oid, _| {
            stored
                .get(oid)
                .zip(found.get(oid))
                .is_some_and(|(old, new)| old[at] != *new)
        });
    }
    Ok(objects.into_values().next())
}

/// Describes a direct change of a replica's partitions, columns or other objects, with the way out.
pub(crate) async fn find(connection: &mut dyn Connection) -> Result<Option<String>> {
    // The stored schema and the catalog must be of the same moment.
    connection.run(connection.syntax().begin_read).await?;
    let schema = stored_schema(connection).await?;
    let partition = changed_partition(connection, &schema).await?;
    let layouts = connection.layouts(&schema).await?;
    let object = changed_object(connection, &schema, &Schema::empty()).await?;
    connection.run("ROLLBACK").await?;
    let column = layouts.values().find_map(|layout| {
        Some(format!(
            "column {} of table {} was added directly in the source, so pyql lacks its values. \
             Drop it there, or import it by releasing the source and joining it again",
            layout.unknown_column.as_ref()?,
            layout.table.flat_name()
        ))
    });
    let object = object.map(|name| {
        format!(
            "{name} was changed or refreshed in the source, and pyql still uses its earlier version. \
             Repeat that statement through pyql, or import the change by releasing the source and joining it again"
        )
    });
    Ok(partition.or(column).or(object))
}

async fn changed_partition(
    connection: &mut dyn Connection,
    schema: &Schema,
) -> Result<Option<String>> {
    let found = connection.partitions().await?;
    let table =
        |name: &ObjectName| schema.table_named(schema.namespace_named(&name.schema)?, &name.name);
    let mut attached = BTreeSet::new();
    for [child, parent] in &found {
        match (table(child), table(parent)) {
            (_, None) => {}
            (Some(own), Some(parent)) if schema.tables_above(own.id).contains(&parent.id) => {
                attached.insert((own.id, parent.id));
            }
            (_, Some(parent)) => {
                return Ok(Some(format!(
                    "partition {} of table {} was added directly in the source, so pyql lacks its rows and does not fence it. \
                     Drop it and create it through pyql, or import it by releasing the source and joining it again",
                    child.name,
                    parent.flat_name()
                )));
            }
        }
    }
    let mut tables = schema.tables.values();
    let detached = tables.find(|table| {
        let mut parents = schema.tables_above(table.id).into_iter();
        parents.any(|parent| !attached.contains(&(table.id, parent)))
    });
    Ok(detached.map(|partition| {
        format!(
            "partition {} was detached directly in the source. Attach it again",
            partition.flat_name()
        )
    }))
}
