//! Finds the direct changes of a source's definitions and privileges, which no write fence stops.
//!
//! The source stores each [part](Part) of its catalog as pyql has last seen it. A part moves on in the
//! transaction that applies a log entry: if the entry changes it, or if the entry
//! [follows](follows_direct_changes) its direct change. So any other difference is news, also after a
//! crash or a restore.

use std::collections::{BTreeMap, BTreeSet};

use pyql_base::error::SqlState;
use pyql_base::runtime::Runtime;
use pyql_catalog::change::SchemaChange;
use pyql_catalog::schema::Schema;
use pyql_db_server::connection::Result;
use pyql_engine::ownership::ObjectName;
use pyql_engine::position::LogPosition;
use pyql_engine::source::message::{DirectChanges, Followed, SourceError, follows_direct_changes};
use pyql_engine::{ErrorCode, StorageError};
use pyql_introspection::access::Target;
use pyql_introspection::parts::{Part, PartChange, PartKind};
use pyql_types::id::{SchemaVersion, TableId};
use pyql_types::{Type, Value};

use crate::engine::Connection;
use crate::in_place::check_tables;
use crate::layout::Syntax;
use crate::ownership::stored_schema;
use crate::state::{self, entry};
use crate::suspend::altered_tables;
use crate::switch::run_each;
use crate::watch::{GROUPS, Watch, WrittenPart};

/// The ids of the parts that other programs had changed when a transaction of pyql began.
pub(crate) struct Pending(BTreeSet<String>);

fn watch(connection: &mut dyn Connection) -> Result<&mut dyn Watch> {
    let lacks = || StorageError::failed("the engine's definitions are not watched");
    connection.watch().ok_or_else(lacks)
}

fn group_entry(group: u32) -> String {
    format!("{} {group}", entry::SEEN)
}

/// The statement that removes all that was seen, so that the next look takes the catalog as it is. It also
/// removes the hashes of 0.6.0, which takes them anew after a rollback.
pub(crate) fn forgetting(syntax: &Syntax) -> String {
    let entries = syntax.own("source");
    let start = entry::SEEN;
    format!("DELETE FROM {entries} WHERE name LIKE '{start}%' OR name = 'versions'")
}

/// The statement which records that the seen parts go with a version of the schema. An agent of 0.6.0
/// applies schema changes without it.
pub(crate) fn keeping_up(syntax: &Syntax, schema: SchemaVersion) -> String {
    let entries = syntax.own("source");
    let name = entry::SEEN;
    format!(
        "UPDATE {entries} SET number = {} WHERE name = '{name}'",
        schema.0
    )
}

/// Keeps other transactions from changing the seen parts.
async fn lock(connection: &mut dyn Connection) -> Result<()> {
    let entries = connection.syntax().own("source");
    let name = entry::SEEN;
    let sql = format!("UPDATE {entries} SET number = number WHERE name = '{name}'");
    connection.run(&sql).await.map(drop)
}

/// Whether the seen parts can be compared with the catalog.
async fn is_comparable(connection: &mut dyn Connection) -> Result<bool> {
    let stored = state::get::<String>(connection, entry::SEEN).await?;
    let epoch = watch(connection)?.epoch().await?;
    Ok(stored.is_some_and(|(_, stored)| stored == epoch))
}

/// The sum of the digests of the seen parts in each group.
async fn seen_sums(connection: &mut dyn Connection) -> Result<Vec<i64>> {
    let entries = connection.syntax().own("source");
    let start = format!("{} ", entry::SEEN);
    let sql = format!("SELECT name, number FROM {entries} WHERE name LIKE '{start}%'");
    let columns = state::columns([Type::Text, Type::Int8]);
    let mut sums = vec![0; GROUPS as usize];
    for row in connection.fetch(&sql, &columns).await? {
        if let [Value::Text(name), Value::Int(number)] = &row[..]
            && let Ok(group) = name.trim_start_matches(start.as_str()).parse::<usize>()
            && let Some(sum) = sums.get_mut(group)
        {
            *sum = *number;
        }
    }
    Ok(sums)
}

async fn seen_parts(connection: &mut dyn Connection, group: u32) -> Result<BTreeMap<String, Part>> {
    let stored = state::get::<Vec<Part>>(connection, &group_entry(group)).await?;
    let parts = stored.into_iter().flat_map(|(_, parts)| parts);
    Ok(parts.map(|part| (part.id.clone(), part)).collect())
}

/// Compares the catalog with the seen parts. Also returns the writer of each row in the changed groups.
async fn differences(
    connection: &mut dyn Connection,
) -> Result<(Vec<PartChange>, BTreeMap<String, u32>)> {
    let sums = seen_sums(connection).await?;
    let groups = watch(connection)?.changed_groups(&sums).await?;
    let mut changes = Vec::new();
    let mut writers = BTreeMap::new();
    for (group, parts) in groups {
        let mut seen = seen_parts(connection, group).await?;
        for WrittenPart { part, writer } in parts {
            writers.insert(part.row().to_owned(), writer);
            match seen.remove(&part.id) {
                Some(old) if old.digest == part.digest => {}
                Some(old) => changes.push(PartChange::Changed(old, Box::new(part))),
                None => changes.push(PartChange::Added(part)),
            }
        }
        changes.extend(seen.into_values().map(PartChange::Removed));
    }
    changes.sort_by(|one, other| one.part().id.cmp(&other.part().id));
    Ok((changes, writers))
}

/// Stores changes as seen, in the open transaction.
async fn note_seen(connection: &mut dyn Connection, changes: &[PartChange]) -> Result<()> {
    let mut groups: BTreeMap<u32, Vec<&PartChange>> = BTreeMap::new();
    for change in changes {
        let group = change.part().home % GROUPS;
        groups.entry(group).or_default().push(change);
    }
    let stored = seen_sums(connection).await?;
    let mut statements = Vec::new();
    for (group, changes) in groups {
        let mut seen = BTreeMap::new();
        if stored[group as usize] != 0 {
            seen = seen_parts(connection, group).await?;
        }
        for change in changes {
            seen.remove(&change.part().id);
            seen.extend(change.after().map(|part| (part.id.clone(), part.clone())));
        }
        let parts: Vec<Part> = seen.into_values().collect();
        let sum: i64 = parts.iter().map(|part| part.digest).sum();
        let name = group_entry(group);
        let put = state::change_statements(connection, &name, sum.cast_unsigned(), &parts).await?;
        statements.push(put);
    }
    if !statements.is_empty() {
        connection.run(&statements.join("; ")).await?;
    }
    Ok(())
}

/// Takes the catalog as seen, unless there are seen parts with which it can be compared. The
/// partitions that pyql lacks stay news. No transaction may be open.
pub(crate) async fn begin_watching(connection: &mut dyn Connection) -> Result<()> {
    if connection.watch().is_none() {
        return Ok(());
    }
    let syntax = connection.syntax();
    connection.run(syntax.begin_write).await?;
    lock(connection).await?;
    let applied = applied_schema(connection).await?.0;
    let stored = state::get::<String>(connection, entry::SEEN).await?;
    let has_kept_up = stored.is_some_and(|(version, _)| version.cast_unsigned() == applied);
    if !has_kept_up || !is_comparable(connection).await? {
        connection.run(&forgetting(syntax)).await?;
        let schema = stored_schema(connection).await?;
        let sums = [0; GROUPS as usize];
        let groups = watch(connection)?.changed_groups(&sums).await?;
        let parts = groups.into_values().flatten().map(|written| written.part);
        let known = parts.filter(|part| {
            !matches!(part.kind, PartKind::Table(Some(_))) || has_table(&schema, &part.subject)
        });
        let added: Vec<_> = known.map(PartChange::Added).collect();
        note_seen(connection, &added).await?;
        let epoch = watch(connection)?.epoch().await?;
        let put = state::put_statements(syntax, entry::SEEN, applied, &epoch)?;
        connection.run(&put).await?;
    }
    connection.run("COMMIT").await.map(drop)
}

fn has_table(schema: &Schema, table: &Target) -> bool {
    let Target::Relation(namespace, name) = table else {
        return false;
    };
    let namespace = schema.namespace_named(namespace);
    namespace.is_some_and(|namespace| schema.table_named(namespace, name).is_some())
}

async fn applied_schema(connection: &mut dyn Connection) -> Result<SchemaVersion> {
    let position = state::get::<LogPosition>(connection, entry::POSITION).await?;
    let lacks = || StorageError::failed("the source is no replica");
    Ok(position.ok_or_else(lacks)?.1.schema)
}

/// Lists the direct changes. Fails while tables are lost, altered or written: a restore may be under way, and
/// nothing of it must be followed. The `last` changes have passed that check.
pub(crate) async fn look(
    connection: &mut dyn Connection,
    last: &[PartChange],
) -> Result<DirectChanges> {
    // The seen parts and the catalog must be of the same moment.
    let begin_read = connection.syntax().begin_read;
    connection.run(begin_read).await?;
    let mut schema = applied_schema(connection).await?;
    if !is_comparable(connection).await? {
        connection.run("ROLLBACK").await?;
        begin_watching(connection).await?;
        connection.run(begin_read).await?;
        schema = applied_schema(connection).await?;
    }
    let (mut changes, _) = differences(connection).await?;
    // The import of the altered tables brings their columns.
    if !changes.is_empty() && altered_tables(connection).await?.is_some() {
        changes.retain(|change| !matches!(change.part().kind, PartKind::Column { .. }));
    }
    if !changes.is_empty() && changes != last {
        state::expect_fenced(connection).await?;
        let adopted = stored_schema(connection).await?;
        check_tables(connection, &adopted, &adopted).await?;
    }
    connection.run("ROLLBACK").await?;
    Ok(DirectChanges { schema, changes })
}

/// Carries out [`SourceRequest::NoteFollowed`](pyql_engine::source::message::SourceRequest::NoteFollowed).
pub(crate) async fn note_followed(
    connection: &mut dyn Connection,
    followed: &Followed,
    runtime: &Runtime,
) -> std::result::Result<(), SourceError> {
    let DirectChanges { schema, changes } = &followed.changes;
    if let Some([gained, given_up]) = &followed.tables {
        let fences = connection.missing_triggers(gained).await?;
        match run_each(connection, &fences, runtime).await {
            Err(error)
                if error.code() == Some(ErrorCode::Postgres(SqlState::INSUFFICIENT_PRIVILEGE)) =>
            {
                return Err(SourceError::Refused(error.to_string()));
            }
            fenced => fenced?,
        }
        unfence(connection, given_up).await?;
    }
    let syntax = connection.syntax();
    connection.run(syntax.begin_write).await?;
    lock(connection).await?;
    if applied_schema(connection).await? != *schema {
        let reason = "the schema has changed meanwhile".to_owned();
        return Err(SourceError::Busy(reason));
    }
    if followed.tables.is_some() {
        let put = state::put_statements(syntax, entry::FOLLOWED, 0, &followed.changes)?;
        connection.run(&put).await?;
    } else {
        note_seen(connection, changes).await?;
    }
    connection.run("COMMIT").await?;
    Ok(())
}

/// Gives detached tables back to their owner. One that is in use keeps its fence until the release.
async fn unfence(connection: &mut dyn Connection, tables: &Schema) -> Result<()> {
    if tables.tables.is_empty() {
        return Ok(());
    }
    let all = connection.stray_triggers(&Schema::empty()).await?;
    let others = connection.stray_triggers(tables).await?;
    let others: BTreeSet<_> = others.iter().collect();
    for statement in all.iter().filter(|statement| !others.contains(statement)) {
        if let Err(error) = connection.run_briefly(statement).await {
            tracing::warn!(%error, statement, "a detached table keeps its write fence");
        }
    }
    Ok(())
}

/// Whether an entry that begins with these changes describes what the source has already. Its direct
/// changes are then seen. A source that was restored to an earlier time has to make them instead.
pub(crate) async fn take_followed(
    connection: &mut dyn Connection,
    database: uuid::Uuid,
    before: &Schema,
    changes: &[SchemaChange],
) -> Result<bool> {
    if !follows_direct_changes(database, before, changes) {
        return Ok(false);
    }
    lock(connection).await?;
    let noted = state::get::<DirectChanges>(connection, entry::FOLLOWED).await?;
    let Some((_, followed)) = noted.filter(|(_, noted)| noted.schema == before.version) else {
        return Ok(false);
    };
    note_seen(connection, &followed.changes).await?;
    let removal = state::removal(connection.syntax(), entry::FOLLOWED);
    connection.run(&removal).await?;
    Ok(true)
}

/// Precedes pyql's own definitions in a transaction. `None` if nothing is watched.
pub(crate) async fn pending(connection: &mut dyn Connection) -> Result<Option<Pending>> {
    if connection.watch().is_none() || !is_comparable(connection).await? {
        return Ok(None);
    }
    let (changes, _) = differences(connection).await?;
    let direct = changes.iter().filter(|change| !change.is_nominal());
    let ids = direct.map(|change| change.part().id.clone());
    Ok(Some(Pending(ids.collect())))
}

/// Stores what the open transaction has changed as seen. What others have changed before, or
/// meanwhile, stays news.
pub(crate) async fn note_own(connection: &mut dyn Connection, pending: &Pending) -> Result<()> {
    lock(connection).await?;
    let (mut changes, writers) = differences(connection).await?;
    changes.retain(|change| !pending.0.contains(&change.part().id));
    if changes.is_empty() {
        return Ok(());
    }
    let writer = |change: &PartChange| writers.get(change.part().row()).copied();
    let real = changes.iter().filter(|change| !change.is_nominal());
    let recent: BTreeSet<_> = real.filter_map(writer).collect();
    let traces = watch(connection)?.own_traces(&recent).await?;
    changes.retain(|change| {
        let part = change.part();
        // GRANT and REVOKE take no lock.
        let needs_no_lock = matches!(part.kind, PartKind::Grant(_)) && writer(change).is_some();
        change.is_nominal()
            || writer(change).is_some_and(|writer| traces.writers.contains(&writer))
            || !needs_no_lock && traces.locked.contains(&part.home)
    });
    note_seen(connection, &changes).await
}

/// The partitions and children of a schema that other programs have dropped, renamed or detached, with
/// the tables below them. They wait for the entry that follows this, and are no damage.
pub(crate) async fn detached(
    connection: &mut dyn Connection,
    schema: &Schema,
) -> Result<BTreeSet<TableId>> {
    if schema.partitioning.is_empty() || schema.is_shared() || connection.watch().is_none() {
        return Ok(BTreeSet::new());
    }
    let table = |name: &ObjectName| {
        let namespace = schema.namespace_named(&name.schema)?;
        Some(schema.table_named(namespace, &name.name)?.id)
    };
    let links = connection.partitions().await?;
    let attached: BTreeSet<_> = links.iter().filter_map(|[child, _]| table(child)).collect();
    let is_loose = |id: &TableId| !attached.contains(id) && !schema.tables_above(*id).is_empty();
    let tables = schema.tables.keys().copied();
    Ok(tables
        .filter(|id| is_loose(id) || schema.ancestry(*id).iter().any(is_loose))
        .collect())
}

/// The adopted tables that have only got more columns, and wait for the entry that follows this. A source
/// without other replicas is [suspended](crate::suspend) instead, which never copies rows.
pub(crate) async fn grown(
    connection: &mut dyn Connection,
    adopted: &Schema,
    shapes: &BTreeMap<TableId, u64>,
) -> Result<BTreeSet<TableId>> {
    if connection.watch().is_none() {
        return Ok(BTreeSet::new());
    }
    let others = state::get::<Vec<(uuid::Uuid, String)>>(connection, entry::REPLICAS).await?;
    if others.is_none_or(|(_, others)| others.is_empty()) {
        return Ok(BTreeSet::new());
    }
    watch(connection)?.grown_tables(adopted, shapes).await
}

/// Describes a column that only the source has, with the way out.
pub(crate) async fn unknown_column(connection: &mut dyn Connection) -> Result<Option<String>> {
    // The stored schema and the catalog must be of the same moment.
    connection.run(connection.syntax().begin_read).await?;
    let schema = stored_schema(connection).await?;
    let layouts = connection.layouts(&schema).await?;
    connection.run("ROLLBACK").await?;
    Ok(layouts.values().find_map(|layout| {
        Some(format!(
            "column {} of table {} was added directly in the source, so pyql lacks its values. \
             Drop it there, or import it by releasing the source and joining it again",
            layout.unknown_column.as_ref()?,
            layout.table.flat_name()
        ))
    }))
}
