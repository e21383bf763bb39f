//! Applies the [ownership checks](pyql_engine::ownership) to a source, which never moves an object aside.

use std::collections::BTreeSet;

use pyql_base::error::{Error, SqlState};
use pyql_catalog::EngineKind;
use pyql_catalog::change::SchemaChange;
use pyql_catalog::schema::{Schema, Table};
use pyql_db_server::connection::Result;
use pyql_engine::ownership::{Conflict, Footprint, Mark, ObjectName, ReplicaKind};
use pyql_engine::source::message::Counter;
use pyql_engine::{Reason, StorageError};
use pyql_types::name::quote;

use crate::engine::Connection;
use crate::state;

pub(crate) fn kind(connection: &dyn Connection) -> ReplicaKind {
    ReplicaKind::Source(connection.syntax().engine)
}

/// Returns an object of the database's owner that schema changes would clash with, alter or break.
pub(crate) async fn affected_object(
    connection: &mut dyn Connection,
    database: uuid::Uuid,
    schema: &Schema,
    changes: &[SchemaChange],
) -> Result<Option<ObjectName>> {
    let footprint = Footprint::in_source(kind(connection), Some(database), schema, changes)?;
    let inventory = connection.inventory(&footprint.names()).await?;
    if let Err(Conflict::Taken(name) | Conflict::Replaced(name)) =
        inventory.check_changes(&footprint)
    {
        return Ok(Some(name));
    }
    if footprint.dropped.is_empty() {
        return Ok(None);
    }
    let is_foreign = |object: &ObjectName| {
        let namespace = schema.namespace_named(&object.schema);
        namespace.is_none_or(|namespace| schema.relation_named(namespace, &object.name).is_none())
    };
    Ok(connection
        .dependents(&footprint.dropped)
        .await?
        .into_iter()
        .find(is_foreign))
}

/// Fails unless logged schema changes touch only pyql's objects. Needs an open transaction.
pub(crate) async fn check_changes(
    connection: &mut dyn Connection,
    schema: &Schema,
    footprint: &Footprint,
) -> Result<()> {
    let inventory = connection.inventory(&footprint.names()).await?;
    inventory
        .check_changes(footprint)
        .map_err(|conflict| match conflict {
            Conflict::Taken(name) => name_is_taken(name),
            Conflict::Replaced(_) => conflict.into(),
        })?;
    for table in schema.tables.values() {
        if footprint.tables.contains(&footprint.kind.table_name(table)) {
            prove_now(connection, table).await?;
        }
    }
    Ok(())
}

/// The error for a name that an entry needs, and that one of the owner's objects has. As with a lock,
/// the rows are intact. If it is too late to refuse the entry, it succeeds once the name is free.
pub fn name_is_taken(name: ObjectName) -> StorageError {
    let message = Conflict::Taken(name).to_string();
    let error = Error::new(SqlState::DUPLICATE_TABLE, message.clone());
    StorageError::locked(Reason::from(message).for_client(error))
}

/// Fails unless the open transaction may alter the table or overwrite all of its rows.
pub(crate) async fn prove_now(connection: &mut dyn Connection, table: &Table) -> Result<()> {
    connection.prove_ownership(table, true).await
}

/// Fails if another object has taken the place of one of the schema's tables.
pub(crate) async fn check_tables(connection: &mut dyn Connection, schema: &Schema) -> Result<()> {
    let names = fenced_names(kind(connection), schema);
    let inventory = connection.inventory(&names).await?;
    Ok(names
        .iter()
        .try_for_each(|name| inventory.check_table(name))?)
}

fn fenced_names(kind: ReplicaKind, schema: &Schema) -> Vec<ObjectName> {
    schema
        .tables
        .keys()
        .filter_map(|id| kind.fenced_name(schema, *id))
        .collect()
}

/// Returns the reason why a repair must not fence and overwrite the schema's tables, if there is one.
///
/// A lost table is created again, empty, by the owner or a refill. So a repair accepts an empty table
/// without a fence, but only under a name that pyql already had in this database.
pub(crate) async fn repair_obstacle(
    connection: &mut dyn Connection,
    schema: &Schema,
) -> Result<Option<String>> {
    let kind = kind(connection);
    let known = fenced_names(kind, &stored_schema(connection).await?);
    let inventory = connection.inventory(&fenced_names(kind, schema)).await?;
    for table in schema.tables.values() {
        let name = kind.table_name(table);
        let Err(conflict) = inventory.check_table(&name) else {
            continue;
        };
        if !known.contains(&name) {
            return Ok(Some(Conflict::Taken(name).to_string()));
        }
        if !is_empty(connection, table).await? {
            return Ok(Some(format!("{conflict}, and repeat the repair")));
        }
    }
    Ok(None)
}

pub(crate) async fn is_empty(connection: &mut dyn Connection, table: &Table) -> Result<bool> {
    let name = match connection.syntax().engine {
        EngineKind::Postgres => format!("ONLY {}", table.qualified()),
        EngineKind::Mysql | EngineKind::Sqlite => quote(&table.name),
    };
    Ok(
        state::number(connection, &format!("SELECT 1 FROM {name} LIMIT 1"))
            .await?
            .is_none(),
    )
}

/// The [`state::adopted_schema`] of the connection's shard.
pub(crate) async fn stored_schema(connection: &mut dyn Connection) -> Result<Schema> {
    let shard = connection.syntax().shard;
    state::adopted_schema(connection, shard).await
}

/// The [`Counter::sequence`] of each counter in the schema that pyql may set.
pub(crate) async fn own_counters(
    connection: &mut dyn Connection,
    schema: &Schema,
) -> Result<BTreeSet<String>> {
    let engine = connection.syntax().engine;
    let named = Counter::of(schema).filter_map(|(id, counter)| {
        let sequence = schema.sequences.get(&id)?;
        let name = match engine {
            EngineKind::Postgres => ObjectName::relation(sequence.namespace, &sequence.name),
            EngineKind::Mysql | EngineKind::Sqlite => ObjectName::flat(&counter.table?),
        };
        Some((name, counter.sequence))
    });
    let (names, counters): (Vec<_>, Vec<_>) = named.unzip();
    let inventory = connection.inventory(&names).await?;
    let own = names
        .iter()
        .zip(counters)
        .filter(|(name, _)| inventory.mark(name) != Some(Mark::Foreign));
    Ok(own.map(|(_, counter)| counter).collect())
}

/// Records in a mirror whether its owner lets pyql move objects aside.
pub(crate) async fn allow_replace(connection: &mut dyn Connection, is_allowed: bool) -> Result<()> {
    let table = connection.syntax().own("may_replace");
    let sql = if is_allowed {
        format!("CREATE TABLE IF NOT EXISTS {table} (id integer PRIMARY KEY)")
    } else {
        format!("DROP TABLE IF EXISTS {table}")
    };
    connection.run(&sql).await.map(drop)
}
