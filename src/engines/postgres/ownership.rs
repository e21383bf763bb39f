//! Looks up names in a mirror or a source for the [ownership checks](pyql_engine::ownership).

use std::collections::BTreeMap;

use pyql_catalog::EngineKind;
use pyql_catalog::schema::Table;
use pyql_db_server::connection::Result;
use pyql_engine::ownership::{Inventory, Mark, ObjectName, ReplicaKind};
use pyql_expression::function::string::quote_literal;
use pyql_source::engine::Aspect;
use pyql_source::shard::Shard;
use pyql_types::{Row, Type, Value};
use xxhash_rust::xxh3::xxh3_64;

use super::errors::RowFields;
use super::mirror::LABEL_TRIGGER;
use super::session::Session;
use super::values::Parameter;

pub(crate) const MIRROR: ReplicaKind = ReplicaKind::Mirror(EngineKind::Postgres);

/// Precedes the queries. `found` has the objects with the wanted names, and the table of each.
const FOUND: &str = "
    WITH found AS (SELECT number, o.*
    FROM unnest($1::text[], $2::text[], $3::text[], $4::text[]) WITH ORDINALITY AS w (class, schema, name, arguments, number)
    JOIN pg_namespace n ON nspname = schema::name, LATERAL (
        SELECT tableoid, oid, CASE
            WHEN relkind IN ('i', 'I') THEN (SELECT indrelid FROM pg_index WHERE indexrelid = c.oid)
            WHEN relkind = 'S' THEN (SELECT refobjid FROM pg_depend
                WHERE classid = c.tableoid AND objid = c.oid AND refclassid = classid AND deptype IN ('a', 'i') LIMIT 1)
            ELSE oid END
        FROM pg_class c WHERE class IN ('relation', 'type') AND relname = name::name AND relnamespace = n.oid
        UNION ALL SELECT tableoid, oid, typrelid FROM pg_type
        WHERE class IN ('relation', 'type') AND typname = name::name AND typnamespace = n.oid AND typarray <> 0
        UNION ALL SELECT tableoid, oid, 0 FROM pg_proc
        WHERE class = 'function' AND proname = name::name AND pronamespace = n.oid AND arguments = pg_catalog.array_to_string(
            ARRAY(SELECT (SELECT typname FROM pg_type WHERE oid = input) FROM pg_catalog.unnest(proargtypes) AS input), ',')
        UNION ALL SELECT n.tableoid, n.oid, 0 WHERE class = 'schema'
        UNION ALL SELECT tableoid, oid, 0 FROM pg_collation
        WHERE class = 'collation' AND collname = name::name AND collnamespace = n.oid
        UNION ALL SELECT tableoid, oid, stxrelid FROM pg_statistic_ext
        WHERE class = 'statistics object' AND stxname = name::name AND stxnamespace = n.oid
        UNION ALL SELECT tableoid, oid, 0 FROM pg_ts_config
        WHERE class = 'text search configuration' AND cfgname = name::name AND cfgnamespace = n.oid
        UNION ALL SELECT tableoid, oid, 0 FROM pg_ts_dict
        WHERE class = 'text search dictionary' AND dictname = name::name AND dictnamespace = n.oid
    ) AS o (catalog, id, of_table))";

/// The relations that would be dropped with the objects, or would keep them from being dropped.
const DEPENDENTS: &str = "
    SELECT DISTINCT nspname::text, relname::text FROM found
    JOIN pg_depend ON refclassid = catalog AND refobjid = id
    JOIN pg_class c ON c.oid = CASE classid
        WHEN 'pg_class'::regclass THEN coalesce((SELECT indrelid FROM pg_index WHERE indexrelid = objid), objid)
        WHEN 'pg_rewrite'::regclass THEN (SELECT ev_class FROM pg_rewrite WHERE oid = objid)
        WHEN 'pg_constraint'::regclass THEN (SELECT conrelid FROM pg_constraint WHERE oid = objid)
        WHEN 'pg_attrdef'::regclass THEN (SELECT adrelid FROM pg_attrdef WHERE oid = objid)
        WHEN 'pg_trigger'::regclass THEN (SELECT tgrelid FROM pg_trigger WHERE oid = objid) END
    JOIN pg_namespace n ON n.oid = relnamespace WHERE deptype IN ('n', 'a')";

/// The parts of [`Aspect::CatalogRows`] for a row of `found`.
const CATALOG_ROWS: &str = "
SELECT id::text
UNION ALL SELECT xmin::text FROM pg_proc WHERE (tableoid, oid) = (catalog, id)
UNION ALL SELECT xmin::text FROM pg_rewrite WHERE ev_class = id
UNION ALL SELECT xmin::text FROM pg_sequence WHERE seqrelid = id
UNION ALL SELECT xmin::text FROM pg_enum WHERE enumtypid = id
UNION ALL SELECT xmin::text FROM pg_constraint WHERE contypid = id
UNION ALL SELECT xmin::text FROM pg_attribute WHERE attrelid = id AND attnum > 0";

/// The parts of [`Aspect::Text`]. With an empty search path, the server prints all schemas.
const TEXT: &str = "
SELECT pg_get_functiondef(oid) FROM pg_proc WHERE (tableoid, oid) = (catalog, id) AND prokind <> 'a'
UNION ALL SELECT pg_get_viewdef(ev_class) FROM pg_rewrite WHERE ev_class = id
UNION ALL SELECT (seqstart, seqincrement, seqmin, seqmax, seqcycle)::text FROM pg_sequence WHERE seqrelid = id
UNION ALL SELECT enumlabel::text FROM pg_enum WHERE enumtypid = id
UNION ALL SELECT pg_get_constraintdef(oid) FROM pg_constraint WHERE contypid = id AND contype = 'c'
UNION ALL SELECT (typtype, format_type(typbasetype, typtypmod))::text FROM pg_type WHERE (tableoid, oid) = (catalog, id)
UNION ALL SELECT (attname, format_type(atttypid, atttypmod))::text FROM pg_attribute WHERE attrelid = id AND attnum > 0 AND NOT attisdropped";

/// The condition that the table with this oid has the write fence of a mirror or a source.
fn is_fenced(oid: &str) -> String {
    format!("EXISTS (SELECT FROM pg_trigger WHERE tgrelid = {oid} AND tgname = '_pyql_guard')")
}

/// The condition that a mirror has created the table with this oid.
fn is_labelled(oid: &str) -> String {
    format!("EXISTS (SELECT FROM pg_trigger WHERE tgrelid = {oid} AND tgname = '{LABEL_TRIGGER}')")
}

/// The condition that the session's writes to the table with this oid would fire the action of a
/// foreign key, and so change another table.
fn cascades(oid: &str) -> String {
    format!(
        "(current_setting('session_replication_role') <> 'replica' AND EXISTS (SELECT FROM pg_trigger \
         WHERE tgrelid = {oid} AND tgisinternal AND tgenabled <> 'D' AND tgfoid::regproc::text ~ 'RI_FKey_(cascade|set)'))"
    )
}

/// The function of the triggers of a source's write fence.
pub(crate) const FUNCTION: &str = "guard_write";

/// The condition that a row of `pg_trigger` is the write fence of a shard.
pub(crate) fn is_fence_of(shard: Shard) -> String {
    format!(
        "(tgname = '_pyql_guard' AND (SELECT proname FROM pg_proc WHERE pg_proc.oid = tgfoid) = '{}')",
        shard.name(FUNCTION)
    )
}

/// The condition that the table with this oid belongs to another shard.
pub(crate) fn is_outside(shard: Shard, oid: &str) -> String {
    format!(
        "EXISTS (SELECT FROM pg_trigger WHERE tgrelid = {oid} AND tgname = '_pyql_guard' AND NOT {})",
        is_fence_of(shard)
    )
}

fn parameters(names: &[ObjectName]) -> Vec<Parameter> {
    let row = |object: &ObjectName| {
        let parts: [&str; 4] = [
            object.class.word(),
            &object.schema,
            &object.name,
            &object.arguments,
        ];
        Row::from(parts.map(Value::text))
    };
    let rows: Vec<_> = names.iter().map(row).collect();
    (0..4)
        .map(|position| Parameter::column(&rows, position, &Type::Text))
        .collect()
}

pub(crate) async fn inventory(session: &mut Session, names: &[ObjectName]) -> Result<Inventory> {
    let mut inventory = Inventory::default();
    if names.is_empty() {
        return Ok(inventory);
    }
    let sql = format!(
        "{FOUND} SELECT number, {} AND NOT {}, {}, \
         EXISTS (SELECT FROM pg_class WHERE oid = of_table AND relkind IN ('r', 'p')), \
         to_regclass('pyql.may_replace') IS NOT NULL FROM found",
        is_fenced("of_table"),
        is_outside(session.connection.config.shard, "of_table"),
        is_labelled("of_table")
    );
    for row in session.fetch(&sql, parameters(names)).await? {
        let mark = match (
            row.field::<bool>(1)?,
            row.field::<bool>(2)?,
            row.field::<bool>(3)?,
        ) {
            (true, _, _) => Mark::Fenced,
            (_, _, false) => Mark::Unknown,
            (_, true, _) => Mark::Labelled,
            _ => Mark::Foreign,
        };
        let name = names.get((row.field::<i64>(0)? - 1) as usize);
        inventory
            .marks
            .extend(name.map(|name| (name.clone(), mark)));
        inventory.may_replace = row.field(4)?;
    }
    Ok(inventory)
}

/// See [`pyql_source::engine::Catalog::versions`].
pub(crate) async fn versions(
    session: &mut Session,
    objects: &BTreeMap<u32, ObjectName>,
    aspect: Aspect,
) -> Result<BTreeMap<u32, u64>> {
    let mut versions = BTreeMap::<u32, u64>::new();
    if objects.is_empty() {
        return Ok(versions);
    }
    let parts = match aspect {
        Aspect::CatalogRows => CATALOG_ROWS,
        Aspect::Text => TEXT,
    };
    let (oids, names): (Vec<u32>, Vec<ObjectName>) = objects.clone().into_iter().unzip();
    // The server evaluates the condition first. A refresh writes a new file. With CONCURRENTLY, which
    // needs a unique index, it only updates the view's row in `pg_class`.
    let sql = format!(
        "{FOUND} SELECT number, coalesce(part, '') FROM found, LATERAL ({parts} \
         UNION ALL SELECT (relfilenode, (SELECT c.xmin FROM pg_index WHERE indrelid = id AND indisunique LIMIT 1))::text \
         FROM pg_class c WHERE oid = id AND relkind = 'm') AS p (part) \
         WHERE (SELECT set_config('search_path', '', true)) IS NOT NULL"
    );
    for row in session.fetch(&sql, parameters(&names)).await? {
        if let Some(oid) = oids.get((row.field::<i64>(0)? - 1) as usize) {
            let sum = versions.entry(*oid).or_default();
            *sum = sum.wrapping_add(xxh3_64(row.field::<&str>(1)?.as_bytes()));
        }
    }
    Ok(versions)
}

/// Lists the objects with these names, each as the oids of its catalog and of itself, with a colon.
pub(crate) async fn addresses(session: &mut Session, names: &[ObjectName]) -> Result<Vec<String>> {
    let sql = format!("{FOUND} SELECT catalog::text || ':' || id::text FROM found");
    let rows = session.fetch(&sql, parameters(names)).await?;
    rows.iter().map(|row| row.field(0)).collect()
}

pub(crate) async fn dependents(
    session: &mut Session,
    names: &[ObjectName],
) -> Result<Vec<ObjectName>> {
    let rows = session
        .fetch(&format!("{FOUND}{DEPENDENTS}"), parameters(names))
        .await?;
    let name = |row: &crate::protocol::Row| {
        Ok(ObjectName {
            schema: row.field(0)?,
            ..ObjectName::flat(row.field(1)?)
        })
    };
    rows.iter().map(name).collect()
}

/// The statement that creates the function for [`proof`]. Statements on a table also reach its
/// partitions and the tables that inherit from it, so these must be pyql's too.
pub(crate) fn create_proof() -> String {
    format!(
        "CREATE OR REPLACE FUNCTION pyql.expect_own(name text) RETURNS void LANGUAGE plpgsql AS $$
        DECLARE own oid; other regclass;
        BEGIN
            IF to_regclass(name) IS NULL THEN RETURN; END IF;
            EXECUTE 'LOCK TABLE ONLY ' || name || ' IN ACCESS SHARE MODE';
            own := to_regclass(name);
            IF NOT {} AND NOT {} THEN
                RAISE 'table % has no write fence, so pyql did not import or create it and leaves it untouched. \
                    Rename it directly in the database', name USING ERRCODE = '23000';
            END IF;
            SELECT inhrelid INTO other FROM pg_inherits WHERE inhparent = own AND NOT {};
            IF FOUND THEN
                RAISE 'a change of table % would reach table %, which pyql did not import or create. \
                    Detach it directly in the database', name, other USING ERRCODE = '23000';
            END IF;
            IF {} THEN
                RAISE 'a write to table % would cascade to a table which pyql did not import or create', name USING ERRCODE = '23000';
            END IF;
        END $$",
        is_fenced("own"),
        is_labelled("own"),
        is_fenced("inhrelid"),
        cascades("own")
    )
}

pub(crate) const DROP_PROOF: &str = "DROP FUNCTION IF EXISTS pyql.expect_own";

/// The statement that fails the open transaction if the table is not pyql's. It locks the table, so
/// that nobody can replace it before the transaction ends.
pub(crate) fn proof(table: &Table) -> String {
    format!(
        "SELECT pyql.expect_own({})",
        quote_literal(&table.qualified())
    )
}

/// A condition with the effect of [`proof`], for a statement that locks the table itself. The server
/// evaluates it once, before any row is written, and calls the function only if there is doubt.
pub(crate) fn proving(table: &str) -> String {
    let name = quote_literal(table);
    let oid = format!("{name}::regclass");
    format!(
        "(SELECT CASE WHEN {} AND NOT {} AND NOT EXISTS (SELECT FROM pg_inherits WHERE inhparent = {oid}) \
         THEN true ELSE pyql.expect_own({name})::text = '' END)",
        is_fenced(&oid),
        cascades(&oid)
    )
}

/// Queues [`proof`] as a prepared statement, which costs no round trip.
pub(crate) fn queue_proof(session: &mut Session, table: &Table) {
    let name = Parameter::bytes(table.qualified().into_bytes());
    session.queue("SELECT pyql.expect_own($1)", vec![name]);
}
