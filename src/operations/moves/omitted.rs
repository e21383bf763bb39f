//! Keeps the values of the generated columns that pyql cannot compute.
//!
//! While the source is a replica, only the source has such a column: the other replicas could not follow
//! its values. When the source is removed, the column becomes an ordinary one at the end of its table.

use std::collections::BTreeSet;
use std::sync::Arc;

use pyql_catalog::schema::Schema;
use pyql_catalog::source::{OmittedColumn, Phase, Source};
use pyql_engine::source::message::{SnapshotRequest, SourceError};
use pyql_introspection::definitions::Definitions;
use pyql_source::import::applied;
use pyql_source::layout::stores_rows;
use pyql_types::id::TableId;

use crate::failure::{Failure, Result};
use crate::load;
use crate::migration::Migration;
use crate::work::ImportTransaction;

/// Records which columns the imported tables lack.
pub(crate) fn record(work: &mut ImportTransaction, definitions: &Definitions) {
    let schema = work.schema();
    let mut all = work.source.carried.omitted_columns.clone();
    for imported in &definitions.tables {
        let namespace = schema.namespace_named(&imported.namespace);
        if let Some(table) = namespace.and_then(|own| schema.table_named(own, &imported.name)) {
            all.insert(table.id, imported.omitted_columns.clone());
        }
    }
    all.retain(|id, columns| !columns.is_empty() && schema.table(*id).is_some());
    if all != work.source.carried.omitted_columns {
        work.source_mut().carried.omitted_columns = all;
    }
}

/// The columns that a table has only in the source.
pub(crate) fn of<'a>(source: &'a Source, schema: &Schema, table: TableId) -> &'a [OmittedColumn] {
    let mut tables = schema.lineage(table);
    let found = tables.find_map(|id| source.carried.omitted_columns.get(&id));
    found.map_or(&[], Vec::as_slice)
}

/// Each column with its description for the owner, and the statement that adds it.
fn additions(source: &Source, schema: &Schema) -> Vec<(TableId, String, String)> {
    let mut all = Vec::new();
    for (id, columns) in &source.carried.omitted_columns {
        let Some(table) = schema.table(*id) else {
            continue;
        };
        for OmittedColumn { name, definition } in columns {
            let object = format!("generated column {name} of table {}", table.flat_name());
            let add = format!("ALTER TABLE {} ADD COLUMN {definition}", table.qualified());
            all.extend(
                table
                    .column_named(name)
                    .is_none()
                    .then_some((*id, object, add)),
            );
        }
    }
    all
}

/// Says that the columns of a source stay behind.
pub(crate) fn lost(source: &Source, schema: &Schema) -> impl Iterator<Item = String> + use<> {
    let all = additions(source, schema).into_iter();
    all.map(|(_, object, _)| format!("{object} was not copied, so only the source has it"))
}

impl Migration {
    /// Begins the transaction that ends a source, with the omitted columns and their values. The source
    /// must be in sync, or followed. Returns `None` if there is nothing to copy.
    pub(crate) async fn copy_omitted(
        &mut self,
        notices: &mut Vec<String>,
    ) -> Result<Option<ImportTransaction>> {
        let source = self.site.source()?;
        let schema = self.site.schema()?;
        let additions = additions(&source, &schema);
        if additions.is_empty() {
            return Ok(None);
        }
        match Box::pin(self.add_columns(&additions)).await {
            Ok(work) => {
                notices.extend(additions.iter().map(|(_, object, _)| {
                    format!("{object} is now an ordinary column at the end of the table: it has its values, but nothing computes new ones")
                }));
                Ok(Some(work))
            }
            // Another program has dropped or changed such a column.
            Err(Failure::Source(SourceError::Outdated(_, reason))) => {
                notices.extend(lost(&source, &schema).map(|lost| format!("{lost}: {reason}")));
                Ok(None)
            }
            Err(failure) => Err(failure),
        }
    }

    async fn add_columns(
        &mut self,
        all: &[(TableId, String, String)],
    ) -> Result<ImportTransaction> {
        let agent = self.agent()?;
        let mut planned = self.site.adopted()?;
        for (_, _, add) in all {
            planned = applied(&planned, add, pyql_planner::plan)?;
        }
        let trees = all.iter().flat_map(|own| planned.partition_tree(own.0));
        let tables: BTreeSet<_> = trees.filter(|id| stores_rows(&planned, *id)).collect();
        let open = |has_position| {
            agent.snapshot(SnapshotRequest {
                schema: Arc::clone(&planned),
                fingerprint: None,
                has_position,
            })
        };

        // The other tables must have the same transactions as the snapshot.
        let mut followed = None;
        if self.site.source()?.phase == Phase::Following {
            let snapshot = followed.insert(open(true).await?);
            self.follow_until(&snapshot.position).await?;
            self.take_counters().await?;
        }
        let mut work = ImportTransaction::begin(&self.site).await?;
        for (_, _, add) in all {
            work.statements.define(add).await?;
        }
        // The locks of these tables keep their writers away from now on.
        let snapshot = match followed {
            Some(snapshot) => snapshot,
            None => open(false).await?,
        };
        for table in tables {
            work.statements.executor().truncate(&[table]).await?;
            // The sequence of the hidden keys is at least as far as the number of rows.
            work.progress.last_key = 0;
            work.progress.unloaded = BTreeSet::from([table]);
            let link = &self.manager.source;
            work = load::load(work, &snapshot, &Definitions::default(), link).await?;
        }
        snapshot.close().await;
        Ok(work)
    }
}
