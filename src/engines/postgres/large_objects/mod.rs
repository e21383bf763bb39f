//! Converts between a server's large objects and the rows in which a data cluster keeps them.
//!
//! The catalog `pg_largeobject` has no write fence and no change stream, and only superusers can read
//! it. So an import *stages* the objects in tables of the source, which are then tables like any
//! others. When the database gets the writes back, the changes of those rows are *restored* to the
//! objects. A direct change of an object in between touches no row, and so no acknowledged write.
//!
//! The server does the work in batches, and no content passes through pyql.

use pyql_db_server::connection::Result;
use pyql_engine::source::message::LargeObjectOwners;
use pyql_expression::function::large_object::{METADATA, PAGES, STORAGE, WITHHELD};
use pyql_expression::function::string::quote_literal;
use pyql_types::name::joined;

use crate::errors::RowFields;
use crate::session::Session;

/// A query for all objects, and for what the session may do with them. Versions before 18 have no
/// function for that.
pub(crate) const RIGHTS: &str = "
    SELECT oid, pg_get_userbyid(lomowner)::text AS owner_name, lomacl IS NOT NULL AS has_grants, may_read, may_write,
        may_read AND may_write AND (is_exempt OR pg_has_role(lomowner, 'USAGE')) AS has_all
    FROM pg_catalog.pg_largeobject_metadata,
        LATERAL (SELECT current_setting('is_superuser')::bool OR current_setting('lo_compat_privileges')::bool) AS e (is_exempt),
        LATERAL (SELECT is_exempt OR count(*) FILTER (WHERE privilege_type = 'SELECT') > 0,
                is_exempt OR count(*) FILTER (WHERE privilege_type = 'UPDATE') > 0
            FROM aclexplode(nullif(coalesce(lomacl, acldefault('L', lomowner)), '{}'))
            WHERE CASE grantee WHEN 0 THEN true ELSE pg_has_role(grantee, 'USAGE') END) AS a (may_read, may_write)";

/// Drops the tables once their rows are restored. They stay if a view of the user needs them.
pub(crate) const DROP: &str = "DO $$ BEGIN
    DROP TABLE IF EXISTS pyql_large_objects.pg_largeobject, pyql_large_objects.pg_largeobject_metadata,
        pyql_large_objects.withheld, pyql_large_objects.origins;
    DROP FUNCTION IF EXISTS pyql_large_objects.size_of, pyql_large_objects.next_chunk, pyql_large_objects.pages, pyql_large_objects.hash,
        pyql_large_objects.digest_of_rows, pyql_large_objects.digest_of_object, pyql_large_objects.duplicate;
    DROP SCHEMA pyql_large_objects;
    EXCEPTION WHEN dependent_objects_still_exist THEN END $$";

/// Closes the new schema, since default privileges would give away all large objects.
const REVOKE: &str = "DO $$ DECLARE holder text; BEGIN
    FOR holder IN SELECT DISTINCT CASE grantee WHEN 0 THEN 'PUBLIC' ELSE grantee::regrole::text END
        FROM pg_catalog.pg_namespace, aclexplode(nullif(nspacl, '{}'))
        WHERE nspname = 'pyql_large_objects' AND grantee <> nspowner AND pg_has_role(nspowner, 'USAGE')
    LOOP EXECUTE 'REVOKE ALL ON SCHEMA pyql_large_objects FROM ' || holder || ' CASCADE'; END LOOP; END $$;";

/// The settings of a batch. The generic plans of its statements look rows up by their keys.
const SETTINGS: &str = "SET LOCAL search_path = pg_catalog, pg_temp; SET LOCAL jit = off; \
    SET LOCAL enable_seqscan = off; SET LOCAL plan_cache_mode = force_generic_plan";

/// The SQL before and after each batch; both are empty within an open transaction.
#[derive(Default)]
pub(crate) struct Batches {
    pub(crate) begin: String,
    pub(crate) commit: &'static str,
}

/// Whether the database has a table of [`STORAGE`] that the session may change.
pub(crate) async fn has_table(session: &mut Session, name: &str) -> Result<bool> {
    let sql = format!(
        "SELECT FROM pg_catalog.pg_tables WHERE schemaname = '{STORAGE}' AND tablename = '{name}' \
         AND pg_catalog.pg_has_role(tableowner, 'USAGE')"
    );
    Ok(!session.fetch(&sql, Vec::new()).await?.is_empty())
}

/// Whether the database has rows for large objects.
pub(crate) async fn is_staged(session: &mut Session) -> Result<bool> {
    Ok(has_table(session, METADATA.name).await? && has_table(session, PAGES.name).await?)
}

/// Creates the tables, or brings their rows up to date.
pub(crate) async fn stage(
    session: &mut Session,
    batches: &Batches,
    owners: &LargeObjectOwners,
) -> Result<()> {
    let mut creation = format!("CREATE SCHEMA IF NOT EXISTS {STORAGE};");
    if !is_staged(session).await? {
        creation += REVOKE;
        // Otherwise the server would move each full page to a TOAST table.
        creation += &format!(
            "{}; {}; ALTER TABLE {STORAGE}.{} ALTER data SET STORAGE MAIN;",
            METADATA.creation(),
            PAGES.creation(),
            PAGES.name
        );
    }
    prepare(session, batches, &(creation + &WITHHELD.creation())).await?;

    // Version 0.5.0 has left rows that never became objects. They would be deleted below.
    let unrestored = "SELECT FROM pyql_large_objects.pg_largeobject_metadata AS m \
        WHERE NOT EXISTS (SELECT FROM pyql_large_objects.origins AS o WHERE o.oid = m.oid) LIMIT 1";
    if !session.fetch(unrestored, Vec::new()).await?.is_empty() {
        restore(session, batches, owners).await?;
    }
    run(session, batches, owners, include_str!("stage.sql")).await
}

/// Makes the changes of the rows in the objects. It can be repeated.
pub(crate) async fn restore(
    session: &mut Session,
    batches: &Batches,
    owners: &LargeObjectOwners,
) -> Result<()> {
    prepare(session, batches, "").await?;
    run(session, batches, owners, include_str!("restore.sql")).await
}

/// Replaces the tables of a mirror by large objects, in the transaction that releases it.
pub(crate) async fn release_mirror(session: &mut Session) -> Result<()> {
    if is_staged(session).await? {
        restore(session, &Batches::default(), &LargeObjectOwners::default()).await?;
        session.run(DROP).await?;
    }
    Ok(())
}

async fn prepare(session: &mut Session, batches: &Batches, creation: &str) -> Result<()> {
    let Batches { begin, commit } = batches;
    let helpers = include_str!("helpers.sql");
    session
        .run(&format!(
            "{begin}; {SETTINGS}; {creation}; {helpers}; {commit}"
        ))
        .await
}

/// Repeats a block of PL/pgSQL until it has passed the last object. The block continues at `next_oid`
/// and `next_byte`, and advances them.
async fn run(
    session: &mut Session,
    batches: &Batches,
    owners: &LargeObjectOwners,
    block: &str,
) -> Result<()> {
    let Batches { begin, commit } = batches;
    let block = block.replace("{rights}", RIGHTS);
    let names = joined(owners.roles.keys().map(|name| quote_literal(name)));
    let oids = joined(owners.roles.values().map(u32::to_string));
    let usual = owners.usual;
    let mut next_oid = 0;
    let mut next_byte = 0;
    while next_oid <= i64::from(u32::MAX) {
        // A DO block has no result, so it leaves one in a setting.
        let batch = quote_literal(&format!(
            "DECLARE next_oid int8 := {next_oid}; next_byte int8 := {next_byte}; notices text[] := '{{}}'; \
             role_names text[] := ARRAY[{names}]::text[]; role_oids oid[] := ARRAY[{oids}]::oid[]; usual_owner oid := {usual}::oid; \
             BEGIN\n{block}\n\
             PERFORM set_config('pyql.large_objects', (ARRAY[next_oid, next_byte]::text[] || notices)::text, false); END"
        ));
        session
            .run(&format!("{begin}; {SETTINGS}; DO {batch}; {commit}"))
            .await?;
        let result = "SELECT parts[1]::int8, parts[2]::int8, parts[3:] \
            FROM (SELECT pg_catalog.current_setting('pyql.large_objects')::text[]) AS result (parts)";
        let rows = session.fetch(result, Vec::new()).await?;
        let Some(row) = rows.first() else { break };
        for notice in row.field::<Vec<&str>>(2)? {
            tracing::warn!("{notice}");
        }
        next_oid = row.field::<Option<i64>>(0)?.unwrap_or(i64::MAX);
        next_byte = row.field::<i64>(1)?;
    }
    Ok(())
}
