//! Moves aside other programs' tables and indexes whose names the replica needs.
//!
//! A database that joins a data cluster may have tables of its own, and other
//! programs may create some later. They are moved to the schema `pyql_kept`, but only
//! if the [ownership checks](pyql_engine::ownership) allow it.

use std::collections::BTreeMap;
use std::sync::Arc;

use pyql_base::runtime::Runtime;
use pyql_catalog::schema::Schema;
use pyql_engine::StorageError;
use pyql_engine::ownership::ObjectName;
use pyql_types::id::ClusterId;
use pyql_types::name::quote;

use super::config::Config;
use super::session::Session;
use super::values::Parameter;
use super::{mirror, privileges};
use crate::errors::RowFields;
use crate::source::connection::SourceConnection;

/// The schema to which objects are moved when the replica needs their names.
pub const KEPT_SCHEMA: &str = "pyql_kept";

/// Moves aside the objects that an ownership check has returned. The table that takes an object's
/// place inherits its privileges.
pub(super) async fn move_aside(
    session: &mut Session,
    names: &[ObjectName],
) -> Result<(), StorageError> {
    for object in names {
        privileges::save(session, &object.schema, &object.name);
        make_room(session, &object.schema, &object.name).await?;
    }
    Ok(())
}

/// Moves or renames the object with this name, if there is one. The caller must have checked
/// who owns it.
pub(super) async fn make_room(
    session: &mut Session,
    schema: &str,
    name: &str,
) -> Result<(), StorageError> {
    // Each table has a type of its name, so other types are in the way, too.
    let sql = "WITH named AS ( \
               SELECT relkind::text AS kind, oid, relnamespace AS schema FROM pg_class \
               WHERE relname = $1::text UNION ALL \
               SELECT 'c', oid, typnamespace FROM pg_type \
               WHERE typname = $1::text AND typrelid = 0 AND typarray <> 0) \
               SELECT kind, oid::int8, \
               EXISTS (SELECT FROM named WHERE schema = to_regnamespace('pyql_kept')) \
               FROM named WHERE schema = to_regnamespace(quote_ident($2::text))";
    let named = Parameter::bytes(name.as_bytes().to_vec());
    let rows = session
        .fetch(sql, vec![named, Parameter::bytes(schema.into())])
        .await?;
    let Some(row) = rows.first() else {
        return Ok(());
    };
    let kind: &str = row.field(0)?;
    let oid: i64 = row.field(1)?;
    let is_taken: bool = row.field(2)?;
    let kind = match kind {
        "v" => "VIEW",
        "m" => "MATERIALIZED VIEW",
        "f" => "FOREIGN TABLE",
        "S" => "SEQUENCE",
        "c" => "TYPE",
        "i" | "I" => "INDEX",
        _ => "TABLE",
    };
    tracing::info!(name, kind, "moved out of the way of a replica's table");
    let qualified = format!("{}.{}", quote(schema), quote(name));
    let other = quote(&format!("kept_{oid}_{name}"));
    let rename = format!("ALTER {kind} {qualified} RENAME TO {other}");
    if kind == "INDEX" {
        // Its schema is that of its table.
        return session.run(&rename).await;
    }
    session
        .run(&format!("CREATE SCHEMA IF NOT EXISTS {KEPT_SCHEMA}"))
        .await?;
    if kind == "TABLE" {
        session.run(&mirror::remove_triggers(&qualified)).await?;
    }
    free_names(session, schema, oid).await?;
    let mut from = qualified;
    if is_taken {
        session.run(&rename).await?;
        from = format!("{}.{other}", quote(schema));
    }
    session
        .run(&format!("ALTER {kind} {from} SET SCHEMA {KEPT_SCHEMA}"))
        .await
}

/// The bytes of the tables in `public` with these names, with their indexes.
pub async fn sizes(
    session: &mut Session,
    names: &[String],
) -> Result<BTreeMap<String, u64>, StorageError> {
    let mut sizes = BTreeMap::new();
    if names.is_empty() {
        return Ok(sizes);
    }
    // Measuring a table would wait for an exclusive lock on it, so statistics are used then.
    let sql = "SELECT relname::text, coalesce(CASE WHEN oid IN (SELECT relation FROM pg_locks \
               WHERE mode = 'AccessExclusiveLock') THEN relpages * 8192::int8 ELSE pg_total_relation_size(oid) END, 0) \
               FROM pg_class WHERE relnamespace = to_regnamespace('public') AND relkind = 'r'";
    for row in session.fetch(sql, Vec::new()).await? {
        sizes.insert(row.field(0)?, row.field::<i64>(1)?.unsigned_abs());
    }
    sizes.retain(|name, _| names.contains(name));
    Ok(sizes)
}

/// Renames the indexes and sequences that move with a table, if objects that were
/// moved earlier have their names.
async fn free_names(session: &mut Session, schema: &str, table: i64) -> Result<(), StorageError> {
    let sql = "SELECT c.relname::text, c.relkind::text, c.oid::int8 FROM pg_class AS c \
               WHERE (c.oid IN (SELECT indexrelid FROM pg_index WHERE indrelid = $1::int8::oid) \
               OR c.relkind = 'S' AND c.oid IN (SELECT objid FROM pg_depend \
               WHERE refobjid = $1::int8::oid AND deptype IN ('a', 'i'))) \
               AND EXISTS (SELECT FROM pg_class AS kept \
               WHERE kept.relnamespace = 'pyql_kept'::regnamespace AND kept.relname = c.relname)";
    let table = Parameter::integer(table.unsigned_abs());
    for row in session.fetch(sql, vec![table]).await? {
        let name: &str = row.field(0)?;
        let kind: &str = row.field(1)?;
        let oid: i64 = row.field(2)?;
        let kind = if kind == "S" { "SEQUENCE" } else { "INDEX" };
        let qualified = format!("{}.{}", quote(schema), quote(name));
        let other = quote(&format!("kept_{oid}_{name}"));
        let rename = format!("ALTER {kind} {qualified} RENAME TO {other}");
        session.run(&rename).await?;
    }
    Ok(())
}

/// The data cluster whose rows a database has, and its schema there; `None` if it is no
/// replica.
pub async fn replica(
    config: &Config,
    runtime: &Runtime,
) -> Result<Option<(ClusterId, Arc<Schema>)>, StorageError> {
    replica_in(&mut SourceConnection::of_mirror(config, runtime).await?).await
}

async fn replica_in(
    connection: &mut SourceConnection,
) -> Result<Option<(ClusterId, Arc<Schema>)>, StorageError> {
    mirror::refuse_old_form(connection).await?;
    pyql_source::mirror::replica(connection).await
}

/// The data cluster whose rows a database has, and the tables of other programs
/// by their flat names. Fails if it cannot be a replica.
pub async fn describe(
    config: &Config,
    runtime: &Runtime,
) -> Result<(Option<ClusterId>, Vec<String>), StorageError> {
    let mut connection = SourceConnection::of_mirror(config, runtime).await?;
    let (cluster, schema) = replica_in(&mut connection).await?.unzip();
    let session = connection.idle_session();
    privileges::check(session).await?;
    let own = schema
        .iter()
        .flat_map(|schema| schema.tables.values().chain(schema.view_headings()));
    let own: Vec<String> = own.map(|table| table.flat_name().into_owned()).collect();
    let sql = "SELECT CASE nspname WHEN 'public' THEN '' ELSE nspname || '.' END || relname \
               FROM pg_class JOIN pg_namespace AS n ON n.oid = relnamespace \
               WHERE nspname !~ '^(pg_.*|information_schema|pyql|pyql_kept|pyql_large_objects)$' \
               AND relkind IN ('r', 'p', 'f', 'v', 'm') ORDER BY 1";
    let rows = session.fetch(sql, Vec::new()).await?;
    let names = rows.iter().map(|row| row.field(0));
    let names: Result<Vec<String>, StorageError> = names.collect();
    let others = names?.into_iter().filter(|name| !own.contains(name));
    Ok((cluster, others.collect()))
}
