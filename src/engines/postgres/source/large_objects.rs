//! Decides whether an import carries the [large objects](crate::large_objects) of a source, and
//! stages and restores them there.

use pyql_db_server::connection::Result;
use pyql_engine::source::message::{LargeObjectOwners, Scope};
use pyql_expression::function::large_object::{METADATA, PAGES, STORAGE, StorageTable, WITHHELD};
use pyql_introspection::definitions::{Definition, ImportedTable, Object, Report};
use pyql_source::engine::Queries;
use pyql_source::import::Draft;
use pyql_source::{shard_tables, state};

use super::connection::{SourceConnection, lock_keys};
use super::definitions::Chosen;
use super::queries::COMMON;
use crate::large_objects::{self, Batches, RIGHTS};

/// The entry with the [`LargeObjectOwners`] of the last import.
const OWNERS: &str = "large object owners";

/// The advisory lock that each batch holds.
const BATCH_LOCK: usize = 8;

/// The maximum number of oids that a line of the report lists.
const LISTED_MAX: usize = 20;

/// The tables with a column that can refer to large objects. `vacuumlo` looks at the same columns.
const REFERRING: &str = "
    SELECT root FROM relations c JOIN pg_attribute ON attrelid = c.oid AND attnum > 0 JOIN pg_type t ON t.oid = atttypid
    WHERE root IS NOT NULL AND 'oid'::regtype IN (t.oid, typbasetype, typelem)";

/// Whether a flat name is that of a table with rows for large objects.
pub(super) fn is_storage(table: &str) -> bool {
    table
        .split_once('.')
        .is_some_and(|(namespace, _)| namespace == STORAGE)
}

/// Adds the definitions of the tables for large objects, or reports that the objects are left out.
pub(super) async fn define(
    connection: &mut SourceConnection,
    scope: &Scope,
    draft: &mut Draft,
) -> Result<()> {
    draft.found.stages_large_objects = scope.takes_large_objects;
    let is_staged = large_objects::is_staged(connection.idle_session()).await?;
    let any = "SELECT 1 FROM pg_largeobject_metadata LIMIT 1";
    if !is_staged && connection.list(any).await?.is_empty() {
        return Ok(());
    }

    // Large objects belong to no table, so a list of tables takes all of them or none.
    let chosen = Chosen(&scope.chosen);
    let referring = connection.list(&format!("{COMMON}{REFERRING}")).await?;
    let is_referred_to = referring.iter().any(|table| chosen.has(table));
    let holder = other_holder(connection).await?;
    let is_imported = is_staged && chosen.has(&PAGES.flat_name());
    let is_wanted = scope.takes_large_objects && (scope.chosen.is_empty() || is_referred_to);
    if holder.is_some() || !(is_imported || is_wanted) {
        let reason = match holder {
            Some(holder) => format!("{holder} has them"),
            None if scope.takes_large_objects => "no imported table has an oid column".to_owned(),
            None => "only the first import into a database can bring them".to_owned(),
        };
        let report = draft.report();
        let list = if is_referred_to {
            &mut report.set_aside
        } else {
            &mut report.notes
        };
        list.push(format!("large objects are not carried: {reason}"));
        return Ok(());
    }

    let size = "SELECT pg_table_size('pg_largeobject')";
    let bytes = state::number(connection, size).await?.unwrap_or(0);
    let bytes = bytes.unsigned_abs();
    draft.offer([Definition::new(
        Object::Schema(STORAGE).to_string(),
        format!("CREATE SCHEMA {STORAGE}"),
        format!("DROP SCHEMA {STORAGE} CASCADE"),
    )]);
    add_table(draft, &METADATA, 0);
    add_table(draft, &PAGES, bytes);
    if is_wanted || large_objects::has_table(connection.idle_session(), WITHHELD.name).await? {
        add_table(draft, &WITHHELD, 0);
    }
    draft.offer([
        public_grant(&format!("USAGE ON SCHEMA {STORAGE}")),
        public_grant(&format!("SELECT ON {}", METADATA.flat_name())),
    ]);
    describe(connection, bytes, draft.report()).await
}

fn add_table(draft: &mut Draft, table: &StorageTable, bytes: u64) {
    let name = table.flat_name();
    let object = Object::Table(&name).to_string();
    let create = format!("CREATE TABLE {name} ({})", table.columns);
    let definition = Definition::new(object.clone(), create, format!("DROP TABLE {name} CASCADE"));
    let imported = ImportedTable {
        object,
        namespace: STORAGE.to_owned(),
        name: table.name.to_owned(),
        is_streamed: true,
        rows: 0,
        bytes,
        omitted_columns: Vec::new(),
    };
    draft.add_table(&definition, imported);
}

/// Everybody may list the objects, as in PostgreSQL.
fn public_grant(privilege: &str) -> Definition {
    Definition::new(
        format!("grant of {privilege}"),
        format!("GRANT {privilege} TO PUBLIC"),
        format!("REVOKE {privilege} FROM PUBLIC"),
    )
    .property()
}

/// Says what staging costs, and names the objects that clients cannot use as before.
async fn describe(
    connection: &mut SourceConnection,
    bytes: u64,
    report: &mut Report,
) -> Result<()> {
    report.notes.push(format!(
        "large objects are copied to tables in the source's schema {STORAGE}, which needs about {} MiB there, and are read again while writes are paused. \
         Programs that use them directly in the source see pyql's changes only after the release, and pyql does not see theirs",
        bytes.div_ceil(1 << 20)
    ));
    let user = connection.list("SELECT quote_ident(current_user)").await?;
    let user = user.concat();
    if let Some(oids) = listed(connection, "NOT may_read").await? {
        report.set_aside.push(format!(
            "large objects {oids} are not carried: role {user} may not read them. They stay in the source. \
             To carry them, run for each: GRANT SELECT, UPDATE ON LARGE OBJECT oid TO {user};"
        ));
    }
    if let Some(oids) = listed(connection, "may_read AND NOT has_all").await? {
        report.set_aside.push(format!(
            "large objects {oids} are limited: through pyql nobody can unlink them, or change them if role {user} may not. \
             To lift that, run for each: ALTER LARGE OBJECT oid OWNER TO {user};"
        ));
    }
    let annotated = "has_grants OR obj_description(oid, 'pg_largeobject') IS NOT NULL";
    if let Some(oids) = listed(connection, annotated).await? {
        report.notes.push(format!(
            "the grants and comments of large objects {oids} are not carried: they stay in the source, \
             and through pyql only an object's owner and the database's owner can use it"
        ));
    }
    Ok(())
}

/// Lists the first of the objects whose [`RIGHTS`] meet a condition, if there are any.
async fn listed(connection: &mut SourceConnection, condition: &str) -> Result<Option<String>> {
    let sql = format!(
        "SELECT oid FROM ({RIGHTS}) AS r WHERE {condition} ORDER BY oid LIMIT {}",
        LISTED_MAX + 1
    );
    let mut oids = connection.list(&sql).await?;
    if let Some(last) = oids.get_mut(LISTED_MAX) {
        "and more".clone_into(last);
    }
    Ok((!oids.is_empty()).then(|| oids.join(", ")))
}

/// Describes the other data cluster that has the database's large objects, if there is one.
async fn other_holder(connection: &mut SourceConnection) -> Result<Option<String>> {
    let tables = [PAGES.flat_name()];
    let others = shard_tables::others(connection).await?;
    let holding = others.iter().find(|other| other.any_of(&tables).is_some());
    Ok(holding.map(shard_tables::Holding::holder))
}

/// Whether the database has rows for large objects, and no other shard holds them.
pub(super) async fn has_rows(connection: &mut SourceConnection) -> Result<bool> {
    Ok(large_objects::is_staged(connection.idle_session()).await?
        && other_holder(connection).await?.is_none())
}

/// Each batch passes the write fence. It fails once the tables are a replica, and waits for the
/// batch of an agent that has died.
fn batches(connection: &SourceConnection) -> Batches {
    let entries = connection.syntax().own("source");
    let pass = connection.config.shard.name("on");
    let lock = lock_keys(connection.config.shard, BATCH_LOCK);
    Batches {
        begin: format!(
            "BEGIN ISOLATION LEVEL REPEATABLE READ; SET LOCAL pyql.writer = {pass}; SELECT pg_catalog.pg_advisory_xact_lock({lock}); \
             DO $$ BEGIN IF EXISTS (SELECT FROM {entries} WHERE name = 'position') THEN RAISE 'the source is a replica'; END IF; END $$"
        ),
        commit: "COMMIT",
    }
}

/// See [`pyql_source::engine::WriteFence::stage_large_objects`].
pub(super) async fn stage(
    connection: &mut SourceConnection,
    owners: &LargeObjectOwners,
    has_tables: bool,
) -> Result<()> {
    // The first object may be created later, through pyql.
    state::put(connection, OWNERS, owners).await?;
    if has_tables {
        let batches = batches(connection);
        large_objects::stage(connection.idle_session(), &batches, owners).await?;
    }
    Ok(())
}

/// See [`pyql_source::engine::WriteFence::restore_large_objects`].
pub(super) async fn restore(connection: &mut SourceConnection) -> Result<()> {
    if has_rows(connection).await? {
        let stored = state::get::<LargeObjectOwners>(connection, OWNERS).await?;
        let owners = stored.unwrap_or_default().1;
        let batches = batches(connection);
        large_objects::restore(connection.idle_session(), &batches, &owners).await?;
    }
    Ok(())
}
