//! A mirror that has the user's own definitions, and is written by the same code as a source.
//!
//! Such a mirror has [pyql's own tables](crate::state) and the write fence of a source, but no claim.
//! What its server refuses, an engine leaves out as *pending*. Only PostgreSQL's DDL is strong enough
//! for this form. A PostgreSQL source has the objects that it has not adopted in the same form.

use std::sync::Arc;

use pyql_base::runtime::Runtime;
use pyql_catalog::SequenceValues;
use pyql_catalog::adoption::Share;
use pyql_catalog::schema::{Schema, Table};
use pyql_db_server::connection::{QueryConnection, Result, WriteConnection, unless_damaged};
use pyql_engine::StorageError;
use pyql_engine::apply::DdlBatch;
use pyql_engine::position::LogPosition;
use pyql_engine::release::{Losses, ReleaseMode};
use pyql_engine::source::WithheldTriggers;
use pyql_macros::boxed_async;
use pyql_plan::Planner;
use pyql_types::Value;
use pyql_types::id::{ClusterId, Index, TableId};

use crate::engine::{Connection, Queries, SchemaStep};
use crate::in_place::{MirrorWriter, Reader, SequenceEntries};
use crate::shard::Shard;
use crate::state::{self, MIRROR_GUARD, entry};

/// What an engine does for a mirror besides reading and writing rows. The methods that change
/// definitions need an open transaction, in which [`Mirror::finish`] must follow them.
#[boxed_async]
pub trait Mirror: Send {
    /// Whether the whole database is a mirror, rather than a source.
    fn is_mirror(&self) -> bool;

    /// Says which source of the data cluster the database is.
    fn set_source(&mut self, database: uuid::Uuid);

    /// See [`WriteConnection::set_deciding`].
    fn set_deciding(&mut self, decides: bool);

    /// Makes the session the only one that writes. Fails if there is another.
    async fn lock(&mut self) -> Result<()>;

    /// Undoes what other programs have done to the definitions of pyql's own tables. A table that
    /// lacks a column is dropped, and so counts as lost.
    async fn restore_own_tables(&mut self) -> Result<()>;

    /// Creates the engine's own tables and triggers, if they are missing.
    async fn complete_own_tables(&mut self) -> Result<()>;

    /// Discards what the session has kept of a transaction that has ended.
    fn forget_transaction(&mut self);

    /// Proves that the steps of an entry touch only pyql's tables, and frees the names that they need.
    async fn begin_changes(&mut self, before: &Schema, steps: &[DdlBatch<'_>]) -> Result<()>;

    /// Follows a schema change.
    async fn change(&mut self, step: SchemaStep<'_>) -> Result<()>;

    /// Creates what the changes so far have added, since rows or a source's own changes come next.
    async fn end_changes(&mut self, schema: &Arc<Schema>) -> Result<()>;

    /// Gives a source the definitions of the schema `new`, for a repair of its rows. It has those of
    /// `old`, except that the `damaged` tables have other columns.
    async fn begin_repair(
        &mut self,
        schemas: [&Arc<Schema>; 2],
        damaged: &[TableId],
        planner: Planner,
    ) -> Result<()>;

    /// Replaces the objects of the schema `old`, if that is known, by empty tables for a copy. From here
    /// to [`Mirror::finish`], the engine may commit what it has as an [`unfinished_copy`], and begin again.
    async fn begin_copy(&mut self, old: Option<&Schema>, new: &Arc<Schema>) -> Result<()>;

    /// Lets the engine commit a piece of a copy, between the rows of two tables.
    async fn end_step_of_copy(&mut self) -> Result<()>;

    /// Drops the indexes or constraints that may have refused a row, and returns whether there were any.
    async fn give_way(
        &mut self,
        table: &Table,
        schema: &Arc<Schema>,
        refusal: &StorageError,
    ) -> Result<bool>;

    /// Creates what has waited for the rows, and records what is pending.
    async fn finish(&mut self, schema: &Arc<Schema>) -> Result<()>;

    /// Empties a table, if the server has a faster way than DELETE.
    async fn truncate(&mut self, table: &Table) -> Result<()>;

    /// Updates the optimizer's statistics of a table that has got many rows.
    async fn analyze(&mut self, table: &Table) -> Result<()>;

    /// See [`QueryConnection::are_small`].
    async fn are_small(&mut self, tables: &[Arc<Table>]) -> Result<Vec<bool>>;

    /// Creates what is pending, in a transaction of its own. A mirror also loses pyql's own objects.
    async fn release(
        &mut self,
        schema: &Arc<Schema>,
        values: &SequenceValues,
        mode: ReleaseMode,
    ) -> Result<Losses>;

    /// Waits until all commits are on the server's disk. No transaction may be open.
    async fn flush_log(&mut self) -> Result<()>;

    /// Tells which foreign keys and triggers the database lacks, and whether it could have them now.
    /// No transaction may be open.
    async fn withheld_triggers(&mut self) -> Result<WithheldTriggers>;

    /// Lets [`Mirror::finish`] create the [withheld](Mirror::withheld_triggers) objects.
    async fn resume_withheld(&mut self, schema: &Arc<Schema>) -> Result<()>;

    /// See [`WriteConnection::lock_holders`].
    async fn lock_holders(&mut self) -> Result<Vec<String>>;
}

/// The schema as a mirror stores it, or a source with this `share`. It has the rows of all tables, also
/// of those that an import from elsewhere hides. A materialized view is an ordinary table, unless adopted.
pub fn as_tables(schema: &Arc<Schema>, share: Option<&Share>) -> Arc<Schema> {
    if schema.source.is_none() && !schema.views.values().any(|view| view.is_materialized()) {
        return schema.clone();
    }
    let mut tables = match share {
        Some(share) if share.arrival.is_some() => schema.without_arrival(share),
        _ => Schema::clone(schema),
    };
    tables.source = None;
    let is_adopted = |id: &TableId| share.is_some_and(|share| share.has(id.0));
    tables
        .views
        .retain(|id, view| !view.is_materialized() || is_adopted(id));
    Arc::new(tables)
}

pub(crate) fn mirror_of(connection: &mut dyn Connection) -> Result<&mut dyn Mirror> {
    let mirror = connection.mirror();
    mirror.ok_or_else(|| StorageError::failed("the database is no mirror"))
}

/// Makes a connection one that reads the mirror.
pub async fn reading(mut connection: Box<dyn Connection>) -> Result<Box<dyn QueryConnection>> {
    connection.become_reader().await?;
    let reader = Reader::new(connection, uuid::Uuid::nil(), Arc::default());
    Ok(Box::new(reader))
}

/// See [`pyql_db_server::connection::Server::writing`].
pub async fn writing(
    mut connection: Box<dyn Connection>,
    born: Index,
    runtime: &Runtime,
) -> Result<Box<dyn WriteConnection>> {
    mirror_of(&mut *connection)?.lock().await?;
    let begin = connection.syntax().begin_write;
    connection.run(begin).await?;
    connection.enter().await?;
    mirror_of(&mut *connection)?.restore_own_tables().await?;
    create_guard(&mut *connection).await?;
    state::create_tables(&mut *connection).await?;
    add_missing_entries(&mut *connection, born).await?;
    mirror_of(&mut *connection)?.complete_own_tables().await?;
    connection.run("COMMIT").await?;

    let withheld = withheld_triggers(&mut *connection).await?;
    let mut writer = MirrorWriter::new(connection, runtime);
    if withheld.count > 0 && withheld.lacking_user.is_some() {
        tracing::warn!("a mirror {}. {}", withheld.lack(), withheld.remedy());
    } else if withheld.count > 0 {
        // The server checks all rows for a foreign key. If the caller gives up meanwhile, this goes on,
        // and keeps other writers out. The mirror catches up afterwards.
        let creating = runtime.spawn_long("create foreign keys and triggers", async move {
            if let Err(error) = writer.create_withheld().await {
                tracing::warn!(%error, "a mirror still lacks its foreign keys and triggers");
            }
            writer
        });
        let ended = creating.await;
        writer = ended.map_err(|error| StorageError::failed(error.to_string()))?;
    }
    Ok(Box::new(writer))
}

async fn add_missing_entries(connection: &mut dyn Queries, born: Index) -> Result<()> {
    let syntax = connection.syntax();
    let position = LogPosition {
        applied: born,
        ..LogPosition::default()
    };
    let entries = [
        (
            &[entry::MIRROR][..],
            state::put_statements(syntax, entry::MIRROR, 0, &None::<ClusterId>)?,
        ),
        (
            &[entry::POSITION, entry::UNFINISHED_COPY],
            state::put_statements(syntax, entry::POSITION, born.0, &position)?,
        ),
        (
            &[entry::SCHEMA, entry::SHARED_SCHEMA],
            state::put_statements(syntax, entry::SCHEMA, 0, &Schema::empty())?,
        ),
    ];
    for (names, statements) in entries {
        let table = syntax.own("source");
        let names = names.join("', '");
        let sql = format!("SELECT 1 FROM {table} WHERE name IN ('{names}')");
        if state::number(connection, &sql).await?.is_none() {
            connection.run(&statements).await?;
        }
    }
    Ok(())
}

/// The statements after which a mirror has no position, so that only another copy can make it serve.
/// They also store the schema to which its objects belong, if that is new.
pub async fn unfinished_copy(
    connection: &mut dyn Queries,
    schema: Option<&Schema>,
) -> Result<String> {
    let syntax = connection.syntax();
    let mut statements = vec![
        state::removal(syntax, entry::POSITION),
        state::put_statements(syntax, entry::UNFINISHED_COPY, 0, &())?,
    ];
    if let Some(schema) = schema {
        statements.push(state::schema_statements(connection, uuid::Uuid::nil(), schema).await?);
    }
    Ok(statements.join("; "))
}

/// Whether the database has only a part of a copy.
pub async fn has_unfinished_copy(connection: &mut dyn Queries) -> Result<bool> {
    let found = state::get::<()>(connection, entry::UNFINISHED_COPY).await?;
    Ok(found.is_some())
}

/// Creates the closed write fence, unless it exists.
async fn create_guard(connection: &mut dyn Queries) -> Result<()> {
    let guard = connection.syntax().own("guard");
    let sql = format!(
        "CREATE TABLE IF NOT EXISTS {guard} ({}); DELETE FROM {guard} WHERE id <> {MIRROR_GUARD}; \
         INSERT INTO {guard} SELECT {MIRROR_GUARD}, true, true, 'the nodes of its pyql data cluster' \
         WHERE NOT EXISTS (SELECT 1 FROM {guard})",
        state::GUARD_COLUMNS
    );
    connection.run(&sql).await.map(drop)
}

/// Stores the location that the write fence names in its error.
pub async fn set_write_to(connection: &mut dyn Connection, location: &str) -> Result<()> {
    // The fence of a source is not a mirror's to change.
    if state::claim_of(connection).await?.is_some() {
        return Ok(());
    }
    let syntax = connection.syntax();
    connection.run("CREATE SCHEMA IF NOT EXISTS pyql").await?;
    create_guard(connection).await?;
    let location = syntax.constant(&Value::text(location));
    let update = format!("UPDATE {} SET write_to = {location}", syntax.own("guard"));
    connection.run(&update).await.map(drop)
}

/// See [`Mirror::withheld_triggers`]. Other engines than PostgreSQL withhold nothing.
pub async fn withheld_triggers(connection: &mut dyn Connection) -> Result<WithheldTriggers> {
    match connection.mirror() {
        Some(mirror) => mirror.withheld_triggers().await,
        None => Ok(WithheldTriggers::default()),
    }
}

/// Whether pyql's own tables are those of a mirror.
pub(crate) async fn is_mirror(connection: &mut dyn Queries) -> Result<bool> {
    let table = connection.syntax().own_of(Shard::FIRST, "source");
    let sql = format!("SELECT 1 FROM {table} WHERE name = '{}'", entry::MIRROR);
    Ok(state::number(connection, &sql).await?.is_some())
}

/// The data cluster whose rows a mirror has; `None` in a new mirror.
pub(crate) async fn cluster(connection: &mut dyn Queries) -> Result<Option<ClusterId>> {
    let stored = state::get::<Option<ClusterId>>(connection, entry::MIRROR).await;
    Ok(unless_damaged(stored)?.flatten().and_then(|entry| entry.1))
}

/// The data cluster whose rows a database has, and its schema there; `None` if it is no mirror.
pub async fn replica(connection: &mut dyn Queries) -> Result<Option<(ClusterId, Arc<Schema>)>> {
    let shard = connection.syntax().shard;
    if !state::exists(connection, shard, "source").await? {
        return Ok(None);
    }
    let Some(cluster) = cluster(connection).await? else {
        return Ok(None);
    };
    // The agent must start, so that a damaged replica can be repaired.
    let schema = unless_damaged(state::schema(connection).await)?;
    Ok(Some((cluster, schema.flatten().unwrap_or_default())))
}

/// Makes the mirrored tables of a source that leaves ordinary tables.
pub(crate) async fn release_in_source(
    connection: &mut dyn Connection,
    logged: &SequenceValues,
) -> Result<()> {
    let shard = connection.syntax().shard;
    let Some(schema) = state::schema(connection).await? else {
        return Ok(());
    };
    if connection.mirror().is_none() || !state::exists(connection, shard, "pending").await? {
        return Ok(());
    }
    let stored = SequenceEntries::positions(connection).await?;
    let values = pyql_engine::sequences::at_release(&schema, logged, &stored);
    let database = crate::shard_tables::identity(connection, shard).await?;
    let mirror = mirror_of(connection)?;
    mirror.set_source(database.unwrap_or_default());
    let losses = mirror.release(&schema, &values, ReleaseMode::Final).await?;
    losses.lines().for_each(|line| tracing::warn!("{line}"));
    Ok(())
}
