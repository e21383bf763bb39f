//! Copies a replica to and from a file of the embedded engine, which is the
//! format in which replicas are copied.

use std::path::Path;
use std::pin::{Pin, pin};
use std::sync::Arc;

use futures::StreamExt;
use futures::stream::Fuse;
use tokio::sync::mpsc;
use tokio_postgres::RowStream;

use super::bulk::Bulk;
use super::change::{drop_entries, drop_table, finish};
use super::edits;
use super::fetch::count;
use super::locks::name_holders;
use super::position;
use super::privileges;
use super::room::make_room;
use super::rows::{key_of, select};
use super::schema::{create_namespace, create_table, drop_namespace};
use super::session::Session;
use super::snapshot::Snapshot;
use super::values::{Parameter, receive_row};
use super::writer::Writer;
use crate::catalog::schema::{Schema, Table};
use crate::engine::sqlite::StorageError;
use crate::engine::sqlite::transfer::{Builder, READ_BYTES, Source};
use crate::runtime::Runtime;
use crate::types::id::Index;
use crate::types::{Row, row_bytes};

/// The number of pages that wait for the thread that writes the file.
const PAGES_AHEAD: usize = 4;

type Page = (Arc<Table>, Vec<Row>);

impl Snapshot {
    /// Writes the replica to the file `target`, which must not exist. Its
    /// progress is passed to `tell`: the rows copied and the total number of
    /// rows.
    pub async fn copy_out(
        &mut self,
        target: &Path,
        runtime: &Runtime,
        tell: &(dyn Fn(u64, u64) + Sync),
    ) -> Result<(), StorageError> {
        let mut builder = Builder::create(target, &self.standing, &self.schema)?;
        let (sender, mut pages) = mpsc::channel::<Page>(PAGES_AHEAD);
        let built = runtime.blocking(move || {
            while let Some((table, rows)) = pages.blocking_recv() {
                builder.add(&table, &rows)?;
            }
            Ok::<_, StorageError>(builder)
        });
        let (built, sent) = futures::join!(built, self.send_rows(sender, tell));
        let mut builder = sent.and(built)?;
        let sql = "SELECT log_index, outcomes FROM pyql.outcomes ORDER BY log_index";
        for row in self.session.fetch(sql, Vec::new()).await? {
            builder.add_outcomes(row.try_get(0)?, row.try_get(1)?)?;
        }
        builder.finish()
    }

    /// Sends the rows of all tables in the order of their keys, as long as they are received.
    async fn send_rows(
        &mut self,
        pages: mpsc::Sender<Page>,
        tell: &(dyn Fn(u64, u64) + Sync),
    ) -> Result<(), StorageError> {
        let (mut rows, mut of_rows) = (0, 0);
        for table in self.schema.tables.values() {
            of_rows += count(&mut self.session, &table.qualified()).await?;
        }
        for table in self.schema.tables.values() {
            let (sql, parameters) = select(table, None, i64::MAX as u64);
            let mut stream = pin!(self.session.stream(&sql, parameters).await?.fuse());
            while !stream.is_done() {
                let page = self
                    .session
                    .wait(next_page(stream.as_mut(), table))
                    .await??;
                rows += page.len() as u64;
                if pages.send((table.clone(), page)).await.is_err() {
                    return Ok(());
                }
                tell(rows, of_rows);
            }
        }
        Ok(())
    }
}

async fn next_page(
    mut stream: Pin<&mut Fuse<RowStream>>,
    table: &Table,
) -> Result<Vec<Row>, StorageError> {
    let (mut page, mut bytes) = (Vec::new(), 0);
    while bytes < READ_BYTES
        && let Some(row) = stream.next().await
    {
        let row = receive_row(&row?, table)?;
        bytes += row_bytes(&row);
        page.push(row);
    }
    Ok(page)
}

impl Writer {
    /// Replaces all tables and the position by those of a file. `tell` is called
    /// with the number of rows copied so far.
    pub async fn copy_in(
        &mut self,
        path: &Path,
        tell: &(dyn Fn(u64) + Sync),
    ) -> Result<(), StorageError> {
        let mut source = Source::open(path)?;
        let old = (!self.is_damaged).then(|| Arc::clone(self.schema()));
        let mut done = replace(self.session_to_replace(), old.as_deref(), &mut source, tell).await;
        self.settle().await?;
        if let Err(error) = &mut done {
            name_holders(&mut self.session, error).await;
        }
        done
    }
}

async fn replace(
    session: &mut Session,
    old: Option<&Schema>,
    source: &mut Source,
    tell: &(dyn Fn(u64) + Sync),
) -> Result<(), StorageError> {
    session
        .run("BEGIN; CREATE SCHEMA IF NOT EXISTS public")
        .await?;
    session.exclude_snapshots().await?;
    for table in source.schema.tables.values() {
        // A table that was dropped and made again in the meantime inherits no privileges.
        let earlier = old.and_then(|old| old.table_named(table.namespace, &table.name));
        if earlier.is_none_or(|it| it.id == table.id) {
            privileges::save(session, table.namespace, &table.name).await?;
        }
        drop_entries(session, table).await?;
    }
    for table in old.iter().flat_map(|old| old.tables.values()) {
        drop_table(session, table).await?;
    }
    let namespaces = &source.schema.created_namespaces;
    let gone = old
        .iter()
        .flat_map(|old| old.created_namespaces.difference(namespaces));
    let mut statements: Vec<String> = gone.copied().map(drop_namespace).collect();
    statements.extend(namespaces.iter().copied().map(create_namespace));
    session.run(&statements.join("; ")).await?;
    copy_tables(session, source, tell).await?;
    session.run(edits::FORGET).await?;
    position::store_schema(session, &source.schema).await?;
    position::store(session, &source.standing).await?;
    session.run("COMMIT").await
}

async fn copy_tables(
    session: &mut Session,
    source: &mut Source,
    tell: &(dyn Fn(u64) + Sync),
) -> Result<(), StorageError> {
    let schema = Arc::clone(&source.schema);
    let mut copied = 0;
    for table in schema.tables.values() {
        let name = table.qualified();
        make_room(session, table.namespace, &table.name).await?;
        session.run(&create_table(table, &name)).await?;
        let mut bulk = Bulk::begin(session, table, &name, true).await?;
        let mut after = None;
        loop {
            let rows = source.rows(table, after.take())?;
            let Some(last) = rows.last() else { break };
            after = Some(key_of(table, last));
            bulk.add(&rows).await?;
            copied += rows.len() as u64;
            tell(copied);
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
        for (index, outcomes) in outcomes {
            let sql = "INSERT INTO pyql.outcomes VALUES ($1, $2)";
            let parameters = vec![Parameter::integer(index.0), Parameter::bytes(outcomes)];
            session.queue(sql, parameters).await?;
        }
        session.send().await?;
    }
}
