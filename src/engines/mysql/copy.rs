//! Replaces the tables of a replica by those of a file.
//!
//! The rows are loaded into spare tables, so that the replica stays as it is until one
//! [`Switch`] exchanges all of them.

use std::sync::Arc;

use parking_lot::Mutex;
use pyql_catalog::schema::{Schema, Table};
use pyql_db_server::connection::Result;
use pyql_engine::hash::key_of;
use pyql_engine::transfer::CopyReader;
use pyql_types::id::Index;
use pyql_types::name::joined;

use super::layout::Layout;
use super::names::table_name;
use super::position::{self, SchemaRow};
use super::rows::Inserts;
use super::session::Session;
use super::switch::{self, Move, Switch};
use super::{entries, ownership, write_fence};

/// The number of pages of a table after which a second connection helps to insert them.
const PAGES_ALONE: u64 = 8;

pub(super) async fn replace(
    session: &mut Session,
    old: Option<&Schema>,
    source: &mut dyn CopyReader,
) -> Result<()> {
    let schema = Arc::clone(source.schema());

    // A name that belongs to another program must fail the copy before any rows are loaded.
    let old = old.map(ownership::table_names).unwrap_or_default();
    let new = ownership::table_names(&schema);
    ownership::inventory(session, &new)
        .await?
        .check_copy(&old, &new)?;

    // DDL commits at once, so the rows go to spare tables, outside any transaction.
    let dropped = old.into_iter().map(|table| table.name).collect();
    let mut switch = Switch {
        moves: Vec::new(),
        dropped,
    };
    let mut loaded = Vec::new();
    for table in schema.tables.values() {
        loaded.push(load(session, table, source).await?);
    }

    // pyql's own tables are not exchanged. They change in the transaction that commits the switch.
    session
        .queue("BEGIN; DELETE FROM _pyql_entries; DELETE FROM _pyql_outcomes")
        .await?;
    for rows in &loaded {
        for index in entries::indexes(&rows.table) {
            entries::fill(session, rows, index, (&rows.table, &schema)).await?;
        }
        switch.moves.push(Move::new(
            session,
            &rows.name,
            &table_name(&rows.table),
            Vec::new(),
        ));
    }

    // A repeated delivery is answered from the stored outcomes, so they are a part of the copy.
    let mut after = Index(0);
    loop {
        let outcomes = source.outcomes(after)?;
        let Some((last, _)) = outcomes.last() else {
            break;
        };
        after = *last;
        position::store_outcomes(session, outcomes).await?;
    }

    // The copy replaces whatever other programs have edited, so their marks go too.
    session.queue(write_fence::FORGET).await?;
    SchemaRow::Schema.store(session, &schema).await?;
    position::store(session, &source.log_position()).await?;
    switch.commit(session).await
}

/// Fills a spare table. Indexes and triggers are added afterwards, which is faster.
async fn load(
    session: &mut Session,
    table: &Arc<Table>,
    source: &mut dyn CopyReader,
) -> Result<Layout> {
    let mut layout = Layout::of(table);
    let indexes = std::mem::take(&mut layout.indexes);
    let layout = switch::create_spare(session, layout).await?;
    session.send().await?;

    // Two connections may take pages, and each page begins where the last has ended.
    let mut after = None;
    let page = Mutex::new(|| -> Result<Option<Inserts>> {
        let rows = source.rows(table, after.clone())?;
        let Some(last) = rows.last() else {
            return Ok(None);
        };
        after = Some(key_of(table, last));
        Ok(Some(layout.inserts(&rows)))
    });
    let page = || page.lock()();

    // A small table is not worth a second connection.
    let mut first = 0..PAGES_ALONE;
    insert(session, || first.next().map_or(Ok(None), |_| page())).await?;
    if first.is_empty() {
        // The server uses one CPU for each connection. It may refuse another.
        match Session::connect(&session.config, &session.runtime).await {
            Ok(mut other) => {
                let (own, others) = futures::join!(insert(session, page), insert(&mut other, page));
                own.and(others)?;
            }
            Err(_) => insert(session, page).await?,
        }
    }

    // One statement adds all indexes, so that the table is altered only once.
    if !indexes.is_empty() {
        let clauses = joined(
            indexes
                .iter()
                .map(|index| format!("ADD {}", layout.index_definition(index))),
        );
        session
            .queue(&format!("ALTER TABLE {} {clauses}", layout.name))
            .await?;
    }
    session.send().await?;
    write_fence::watch(session, &layout.name, table.id.0).await?;
    Ok(Layout { indexes, ..layout })
}

/// Inserts pages until there is none. Each statement commits, so a lost connection holds no lock.
async fn insert(
    session: &mut Session,
    mut page: impl FnMut() -> Result<Option<Inserts>>,
) -> Result<()> {
    let mut next = page()?;
    while let Some(inserts) = next {
        inserts.queue(session).await?;
        // The next page is read while the server inserts this one.
        let (sent, read) = futures::join!(session.send(), async { page() });
        next = sent.and(read)?;
    }
    Ok(())
}
