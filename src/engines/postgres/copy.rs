//! Replaces the tables of a replica by those of a file, in one transaction.

use std::sync::Arc;

use pyql_catalog::schema::Schema;
use pyql_engine::StorageError;
use pyql_engine::hash::key_of;
use pyql_engine::transfer::CopyReader;
use pyql_types::id::Index;

use super::bulk::BulkCopy;
use super::change::{drop_entries, drop_table, finish};
use super::name_conflicts::make_room;
use super::ownership::{self, MIRROR};
use super::schema::{create_namespace, create_table, drop_namespace};
use super::session::Session;
use super::{collations, extra_indexes, position, privileges, write_fence};

pub(super) async fn replace(
    session: &mut Session,
    old: Option<&Schema>,
    source: &mut dyn CopyReader,
    on_progress: &(dyn Fn(u64) + Sync),
) -> Result<(), StorageError> {
    session
        .run("BEGIN; CREATE SCHEMA IF NOT EXISTS public")
        .await?;

    // The database may have tables of other programs, so all names are checked before anything is
    // dropped.
    let old_names = old
        .map(|old| MIRROR.names_of_tables(old))
        .unwrap_or_default();
    let new_names = MIRROR.names_of_tables(source.schema());
    let found = ownership::inventory(session, &[&old_names[..], &new_names].concat()).await?;
    let in_the_way = found.check_copy(&old_names, &new_names)?;

    // A snapshot from before the copy would see the new tables as empty.
    session.exclude_snapshots().await?;
    for table in source.schema().tables.values() {
        // A table that was dropped and made again in the meantime inherits no privileges.
        let earlier = old.and_then(|old| old.table_named(table.namespace, &table.name));
        if earlier.is_none_or(|earlier| earlier.id == table.id) {
            privileges::save(session, table.namespace.name(), &table.name).await?;
        }
        drop_entries(session, table).await?;
    }

    // A table that another program has put in the place of pyql's is not dropped. If the copy needs
    // its name, it is moved aside.
    for table in old.iter().flat_map(|old| old.tables.values()) {
        if found.owns(&MIRROR.table_name(table)) {
            drop_table(session, table).await?;
        } else {
            drop_entries(session, table).await?;
        }
    }
    for object in &in_the_way {
        make_room(session, &object.schema, &object.name).await?;
    }

    // The tables need their schemas, collations and extensions.
    let namespaces = &source.schema().created_namespaces;
    let gone = old
        .iter()
        .flat_map(|old| old.created_namespaces.difference(namespaces));
    let mut statements: Vec<String> = gone.copied().map(drop_namespace).collect();
    statements.extend(namespaces.iter().copied().map(create_namespace));
    session.run(&statements.join("; ")).await?;
    let schema = Arc::clone(source.schema());
    session.run(collations::DROP_COPIES).await?;
    extra_indexes::create_prerequisites(session, &schema).await?;

    // The extra indexes follow the rows, since building is faster than maintaining them.
    copy_tables(session, source, on_progress).await?;
    extra_indexes::build_due(session, &schema).await?;

    // The copy has replaced whatever other programs had edited, so their marks go with this commit.
    session.run(write_fence::FORGET).await?;
    position::store_schema(session, source.schema()).await?;
    position::store(session, &source.log_position(), Vec::new()).await?;
    session.run("COMMIT").await
}

async fn copy_tables(
    session: &mut Session,
    source: &mut dyn CopyReader,
    on_progress: &(dyn Fn(u64) + Sync),
) -> Result<(), StorageError> {
    let schema = Arc::clone(source.schema());
    let mut copied = 0;
    for table in schema.tables.values() {
        let name = table.qualified();
        session.run(&create_table(table, &name)).await?;
        let mut bulk = BulkCopy::begin(session, table, &name, true).await?;
        let mut after = None;
        loop {
            let rows = source.rows(table, after.take())?;
            let Some(last) = rows.last() else { break };
            after = Some(key_of(table, last));
            bulk.add(&rows).await?;
            copied += rows.len() as u64;
            on_progress(copied);
        }
        bulk.finish().await?;
        finish(session, &schema, table).await?;
    }
    session.run("DELETE FROM pyql.outcomes").await?;
    let mut after = Index(0);
    loop {
        let outcomes = source.outcomes(after)?;
        let Some((last, _)) = outcomes.last() else {
            return Ok(());
        };
        after = *last;
        position::store_outcomes(session, outcomes).await?;
        session.send().await?;
    }
}
