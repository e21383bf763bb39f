//! Gives materialized views the rows that they have in the source.
//!
//! The change stream has no REFRESH, and the query of a view would give newer rows than the source
//! shows. So the rows are copied whenever the source's catalog shows a refresh.

use std::sync::Arc;

use pyql_catalog::change::SchemaChange;
use pyql_catalog::schema::{Table, View, ViewKind};
use pyql_catalog::source::Carried;
use pyql_engine::source::message::KeylessChange;
use pyql_introspection::definitions::{Definitions, Report};
use pyql_types::Value;

use super::version;
use crate::agent::Agent;
use crate::failure::Result;
use crate::work::ImportTransaction;
use crate::{define, load};

/// Copies the views that are new or were refreshed. Returns whether there were any.
pub(super) async fn copy(
    work: &mut ImportTransaction,
    agent: &Agent,
    definitions: &Definitions,
    carried: &mut Carried,
) -> Result<bool> {
    let schema = work.schema();
    let earlier = std::mem::take(&mut carried.views);
    let mut has_changed = false;
    for listed in &definitions.materialized {
        let namespace = schema.namespace_named(&listed.namespace);
        let table = namespace.and_then(|namespace| schema.table_named(namespace, &listed.name));
        let Some((table, view)) =
            table.and_then(|table| Some((table, schema.views.get(&table.id)?)))
        else {
            continue;
        };
        let version = version(&listed.version)?;
        carried.views.insert(table.id, version);
        if earlier.get(&table.id) == Some(&version) && !work.source.hides_all() {
            continue;
        }
        has_changed = true;
        let is_populated = listed.is_readable && definitions.populated.contains(&listed.qualified);
        if view.is_populated() != is_populated {
            let kind = ViewKind::Materialized { is_populated };
            let view = Box::new(View {
                kind,
                ..View::clone(view)
            });
            work.statements
                .change(vec![SchemaChange::PutView(view)])
                .await?;
        }
        work.statements.executor().truncate(&[table.id]).await?;
        if is_populated {
            copy_rows(work, agent, table).await?;
        }
    }
    Ok(has_changed)
}

async fn copy_rows(work: &mut ImportTransaction, agent: &Agent, table: &Arc<Table>) -> Result<()> {
    // A source that becomes the only replica keeps the rows itself, with their hidden keys.
    let is_in_place = work
        .source
        .automatic
        .is_some_and(|options| options.copies_nothing);
    let number = work.source.number;
    let mut key = 0;
    if is_in_place {
        load::send_changes(agent, number, vec![KeylessChange::Clear(table.id)]).await?;
    }
    let snapshot = agent.view_snapshot(work.schema()).await?;
    for page in 0.. {
        let mut rows = snapshot.rows(table, page).await?;
        if rows.is_empty() {
            break;
        }
        for row in &mut rows {
            key += 1;
            row.push(Value::Int(key));
        }
        if is_in_place {
            let changes: Vec<_> = rows
                .into_iter()
                .map(|row| KeylessChange::Put(table.id, row))
                .collect();
            load::send_changes(agent, number, changes).await?;
        } else {
            let mut executor = work.statements.executor();
            let rules = executor.take_table(table).await?;
            executor.load_unchecked(&rules, rows).await?;
        }
    }
    snapshot.close().await;
    Ok(())
}

/// Computes the views whose rows the agent cannot read.
pub(super) async fn recompute_views(
    work: &mut ImportTransaction,
    definitions: &Definitions,
    report: &mut Report,
) -> Result<()> {
    for name in &definitions.populated {
        if definitions
            .materialized
            .iter()
            .any(|view| view.is_readable && view.qualified == *name)
        {
            continue;
        }
        let refresh = format!("REFRESH MATERIALIZED VIEW {name}");
        match work.statements.define(&refresh).await {
            Err(failure) if define::is_of_definition(&failure) => report.notes.push(format!(
                "materialized view {name} has no rows until it is refreshed: {}",
                failure.reason()
            )),
            refreshed => refreshed?,
        }
    }
    Ok(())
}
