//! What pyql has in a mirror besides the tables that a source has, too.

use pyql_catalog::schema::Table;
use pyql_db_server::connection::Result;
use pyql_engine::StorageError;
use pyql_engine::ownership::name_of_object;
use pyql_source::engine::{Queries, WriteFence};
use pyql_source::state;
use pyql_types::id::ObjectId;

use super::Account;
use crate::ddl::parts;
use crate::source::connection::SourceConnection;
use crate::source::fence::{IS_OUTSIDER, create_trigger};
use crate::{ownership, privileges};

/// The name of a disabled trigger that marks a mirror's tables. Unlike the write fence, it needs
/// nothing from the schema `pyql`, and so outlives that schema.
pub(crate) const LABEL_TRIGGER: &str = "_pyql_label";

/// The keys of the advisory lock of the only session that may write.
const WRITER_LOCK: &str = "1887007084, 1";

/// Returns statements that undo what other programs have done to the definitions of pyql's tables.
const UNDO: &str = "
WITH own (name, columns) AS (VALUES
    (to_regclass('pyql.source'), '{name character varying(32), number bigint, content bytea}'::text[]),
    (to_regclass('pyql.source_outcomes'), '{log_index bigint, content bytea}'),
    (to_regclass('pyql.source_rows'), '{table_id bigint, row_key bigint, hash bigint, content bytea}'),
    (to_regclass('pyql.guard'), '{id integer, is_closed boolean, refuses boolean, write_to text}'),
    (to_regclass('pyql.edits'), '{editor bigint}'),
    (to_regclass('pyql.pending'), '{id integer, object text, reason text}')),
found AS (SELECT own.*, attname, attnum, attname::text || ' ' || format_type(atttypid, atttypmod) AS shown
    FROM own JOIN pg_attribute ON attrelid = name AND attnum > 0 AND NOT attisdropped)
SELECT pg_catalog.format('ALTER TABLE %s DROP CONSTRAINT %I', name, conname), 1
FROM own JOIN pg_constraint ON conrelid = name WHERE contype IN ('c', 'f')
UNION ALL
SELECT pg_catalog.format('ALTER TABLE %s DROP COLUMN IF EXISTS %I CASCADE', name, attname), 2
FROM found WHERE shown <> ALL (columns)
UNION ALL
SELECT pg_catalog.format('DROP TABLE %s CASCADE', name), 3 FROM found GROUP BY name, columns
HAVING pg_catalog.array_agg(shown ORDER BY attnum) FILTER (WHERE shown = ANY (columns)) IS DISTINCT FROM columns
ORDER BY 2";

/// Fails for a mirror or for managed tables that version 0.5.0 has filled, which have another form.
pub(crate) async fn refuse_old_form(connection: &mut SourceConnection) -> Result<()> {
    let shard = connection.syntax().shard;
    if state::exists(connection, shard, "position").await? {
        return Err(StorageError::failed(
            "this mirror was filled by pyql 0.5.0, and this version stores tables in another form. \
             Remove the mirror with pyql 0.5.0, and add an empty database instead",
        ));
    }
    if state::has_readable_tables(connection).await? {
        return Err(StorageError::failed(
            "this source has managed tables of pyql 0.5.0, and this version stores them in another form. \
             Remove the source with pyql 0.5.0, as the guide \"Upgrade\" describes",
        ));
    }
    Ok(())
}

pub(super) async fn lock(connection: &mut SourceConnection) -> Result<()> {
    let lock = format!("SELECT 1 WHERE pg_try_advisory_lock({WRITER_LOCK})");
    if state::number(connection, &lock).await?.is_none() {
        return Err(StorageError::other_writer());
    }
    refuse_old_form(connection).await?;
    // A dump creates the keys after the rows.
    let sql = "SELECT 1 FROM pg_class WHERE oid = to_regclass('pyql.source') AND NOT relhasindex";
    if state::number(connection, sql).await?.is_some() {
        return Err(StorageError::failed(
            "a dump is being restored: pyql.source has no key yet",
        ));
    }
    // A power loss may undo the last commits, which are then delivered again.
    let settings = "SET synchronous_commit = off; SET pyql.writer = on";
    connection.run(settings).await.map(drop)
}

pub(super) async fn restore(connection: &mut SourceConnection) -> Result<()> {
    for [statement, _] in connection.texts(UNDO).await? {
        tracing::warn!(statement, "another program has changed the schema pyql");
        connection.run(&statement).await?;
    }
    Ok(())
}

pub(super) async fn complete(connection: &mut SourceConnection) -> Result<()> {
    // No hash covers the stored schema, so it has a write fence of its own.
    let fence = crate::ddl::block(&format!(
        "IF NOT EXISTS (SELECT FROM pg_trigger WHERE tgrelid = 'pyql.source'::regclass) THEN \
         CREATE TRIGGER _pyql_guard AFTER UPDATE OR DELETE ON pyql.source FOR EACH ROW \
         WHEN (OLD.name LIKE '%schema' AND (current_setting('pyql.writer', true) IS DISTINCT FROM 'on' OR {IS_OUTSIDER})) \
         EXECUTE FUNCTION pyql.{}(); END IF;",
        ownership::FUNCTION
    ));
    connection.run(&fence).await?;
    create_lists(connection).await
}

/// Creates the tables of pending parts and of saved privileges.
pub(super) async fn create_lists(connection: &mut SourceConnection) -> Result<()> {
    let sql = format!(
        "CREATE TABLE IF NOT EXISTS {} (id integer PRIMARY KEY, object text NOT NULL, reason text NOT NULL); {}",
        connection.syntax().own("pending"),
        privileges::CREATE
    );
    connection.run(&sql).await.map(drop)
}

/// Keeps an examination of a source from taking the objects that it mirrors for its own.
pub(crate) async fn hide_mirrored(connection: &mut SourceConnection) -> Result<()> {
    let shard = connection.syntax().shard;
    if !state::exists(connection, shard, "pending").await? {
        return Ok(());
    }
    let Some((database, logged)) = state::shared_schema(connection).await? else {
        return Ok(());
    };
    connection.source = Some(database);
    let mut account = Account::read(connection).await?;
    account.learn(&logged);
    let schema = account.view(&logged);
    let mut names = Vec::new();
    for part in parts::all(&schema) {
        let is_mirrored = account.owns(part) && !account.is_adopted(part, &schema);
        match part.object(&schema) {
            Some(oid) if is_mirrored && part.holder(&schema).is_none() => {
                names.extend(name_of_object(&schema, ObjectId(oid)));
            }
            _ => {}
        }
    }
    let all = ownership::addresses(connection.idle_session(), &names).await?;
    let sql = format!("SET pyql.mirrored = '{}'", all.join(","));
    connection.run(&sql).await.map(drop)
}

/// The statements that give a new table its write fence, and in a mirror its label.
pub(super) fn add_triggers(table: &Table, connection: &SourceConnection) -> String {
    let of = table.qualified();
    let fence = create_trigger(&of, connection.config.shard);
    if !connection.is_mirror {
        return fence;
    }
    format!(
        "{fence}; CREATE TRIGGER {LABEL_TRIGGER} BEFORE TRUNCATE ON {of} EXECUTE FUNCTION suppress_redundant_updates_trigger(); \
         ALTER TABLE ONLY {of} DISABLE TRIGGER {LABEL_TRIGGER}"
    )
}

/// The statements after which the table with this qualified name is its owner's.
pub(crate) fn remove_triggers(table: &str) -> String {
    format!(
        "DROP TRIGGER IF EXISTS _pyql_guard ON {table}; DROP TRIGGER IF EXISTS {LABEL_TRIGGER} ON {table}"
    )
}

/// Removes the triggers from all tables, also from those that their owner has renamed.
pub(super) async fn unfence(connection: &mut SourceConnection) -> Result<()> {
    let sql = format!(
        "SELECT DISTINCT tgrelid::regclass FROM pg_trigger WHERE tgname = '{LABEL_TRIGGER}' OR {}",
        ownership::is_fence_of(connection.config.shard)
    );
    for table in connection.list(&sql).await? {
        connection.run(&remove_triggers(&table)).await?;
    }
    Ok(())
}

/// Drops pyql's own tables and functions, except for the database's identity.
pub(super) async fn drop_all(connection: &mut SourceConnection) -> Result<()> {
    connection.leave().await?;
    // A function stays if the owner has an index over it.
    let functions = crate::ddl::block(
        "DROP FUNCTION IF EXISTS pyql.fold_case, pyql.upper_case; EXCEPTION WHEN dependent_objects_still_exist THEN",
    );
    let sql = format!(
        "DROP TABLE IF EXISTS pyql.privileges, pyql.may_replace; {}; {functions}",
        ownership::DROP_PROOF
    );
    connection.run(&sql).await.map(drop)
}
