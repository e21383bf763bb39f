//! Copies the rows of tables from a snapshot of the source, and those without a key back to it.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures::future::try_join;
use pyql_catalog::schema::{Schema, Table};
use pyql_engine::source::message::{KeylessChange, SwitchStep};
use pyql_introspection::definitions::Definitions;
use pyql_manager::source::SourceLink;
use pyql_source::layout::is_keyless;
use pyql_types::id::TableId;
use pyql_types::{Row, Value};

use crate::agent::{Agent, Snapshot};
use crate::failure::Result;
use crate::pipeline::Pipeline;
use crate::work::{ImportTransaction, MoveContext, Statements};

/// The maximum number of changes in one request.
const KEYLESS_CHANGES_MAX: usize = 4096;

/// Fills the unloaded tables, and shows the progress.
pub(crate) async fn load(
    mut work: ImportTransaction,
    snapshot: &Snapshot,
    definitions: &Definitions,
    link: &SourceLink,
) -> Result<ImportTransaction> {
    let schema = work.schema();
    let tables: Vec<_> = work
        .progress
        .unloaded
        .iter()
        .filter_map(|id| schema.table(*id))
        .collect();
    let names: BTreeSet<_> = tables
        .iter()
        .map(|table| (table.namespace.name(), &*table.name))
        .collect();
    let wanted = definitions
        .tables
        .iter()
        .filter(|table| names.contains(&(&*table.namespace, &*table.name)));
    let estimate = wanted.fold(0, |sum: u64, table| sum.saturating_add(table.rows));
    let mut done = 0;
    let cluster = work.statements.transaction.cluster.clone();
    let mut pipeline = work
        .is_hidden()
        .then(|| Pipeline::new(cluster, schema.clone()));
    for (finished, table) in (0..).zip(&tables) {
        let mut rows = snapshot.rows(table, 0).await?;
        for page in 1.. {
            {
                let mut status = link.status.lock();
                status.activity = Some(format!("copying table {}", table.flat_name()));
                (status.tables, status.rows) = (
                    Some([finished, tables.len() as u64]),
                    Some([done, estimate.max(done)]),
                );
            }
            if rows.is_empty() {
                break;
            }
            done += rows.len() as u64;
            let written = write(&mut work, pipeline.as_mut(), table, rows);
            (rows, ()) = try_join(snapshot.rows(table, page), written).await?;
        }
        work.progress.unloaded.remove(&table.id);
        // Small tables share a checkpoint.
        let is_last = finished + 1 == tables.len() as u64;
        if let Some(pipeline) = pipeline
            .as_mut()
            .filter(|pipeline| is_last || pipeline.has_submitted())
        {
            pipeline.drain().await?;
            work = work.checkpoint().await?;
        }
    }
    let mut status = link.status.lock();
    (status.tables, status.rows) = (Some([tables.len() as u64; 2]), Some([done; 2]));
    Ok(work)
}

async fn write(
    work: &mut ImportTransaction,
    pipeline: Option<&mut Pipeline>,
    table: &Arc<Table>,
    mut rows: Vec<Row>,
) -> Result<()> {
    if is_keyless(table) {
        for row in &mut rows {
            work.progress.last_key += 1;
            row.push(Value::Int(work.progress.last_key));
        }
    }
    let mut executor = work.statements.executor();
    let rules = executor.take_table(table).await?;
    match pipeline {
        Some(pipeline) => pipeline.insert(&rules, rows).await,
        None => Ok(executor.load_unchecked(&rules, rows).await?),
    }
}

/// The tables and materialized views whose rows have hidden keys.
pub(crate) fn keyless_tables(schema: &Schema) -> impl Iterator<Item = TableId> {
    let tables = schema
        .tables
        .values()
        .filter(|table| is_keyless(table) && !schema.is_partitioned(table.id));
    tables.map(|table| table.id)
}

/// Replaces the source's copies of the rows of tables without a key.
pub(crate) async fn send_keyless(
    site: &MoveContext,
    agent: &Agent,
    tables: Vec<TableId>,
) -> Result<()> {
    let number = site.source()?.number;
    let mut statements = Statements::begin(site)?;
    let schema = statements.schema.clone();
    let mut changes = Vec::new();
    for table in tables.iter().filter_map(|table| schema.table(*table)) {
        changes.push(KeylessChange::Clear(table.id));
        let mut scan = statements.scan(table).await?;
        while let Some(rows) = scan.next().await? {
            changes.extend(
                rows.into_iter()
                    .map(|row| KeylessChange::Put(table.id, row)),
            );
            send_changes(agent, number, std::mem::take(&mut changes)).await?;
        }
    }
    send_changes(agent, number, changes).await
}

pub(crate) async fn send_changes(
    agent: &Agent,
    number: u64,
    changes: Vec<KeylessChange>,
) -> Result<()> {
    for part in changes.chunks(KEYLESS_CHANGES_MAX) {
        agent
            .switch(number, SwitchStep::Keyless(part.to_vec()))
            .await?;
    }
    Ok(())
}
