//! Keeps the values of the generated columns that pyql cannot compute.
//!
//! While the source is a replica, only the source has such a column: the other replicas could not follow
//! its values. When the source is removed, the column becomes an ordinary one at the end of its table.

use std::collections::BTreeSet;
use std::sync::Arc;

use pyql_catalog::ReplicaState;
use pyql_catalog::schema::Schema;
use pyql_catalog::source::{OmittedColumn, Phase, Source};
use pyql_engine::source::message::{SnapshotRequest, SourceError};
use pyql_introspection::definitions::Definitions;
use pyql_source::import::applied;
use pyql_source::layout::stores_rows;
use pyql_types::id::TableId;
use pyql_types::name::quote;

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

/// An omitted column that is to be added to its table.
struct Addition {
    table: TableId,
    /// The description for the owner.
    object: String,
    /// The statements that add the column, with its imported type and then as text. An import chooses
    /// some types by the values that it finds, and no check has limited this column since.
    statements: Vec<String>,
}

fn additions(source: &Source, schema: &Schema) -> Vec<Addition> {
    let mut all = Vec::new();
    for (id, columns) in &source.carried.omitted_columns {
        let Some(table) = schema.table(*id) else {
            continue;
        };
        let add = |column: &str| format!("ALTER TABLE {} ADD COLUMN {column}", table.qualified());
        for OmittedColumn { name, definition } in columns {
            let mut statements = vec![add(definition)];
            if !definition.ends_with(" bytea") {
                statements.push(add(&format!("{} text", quote(name))));
            }
            all.extend(table.column_named(name).is_none().then(|| Addition {
                table: *id,
                object: format!("generated column {name} of table {}", table.flat_name()),
                statements,
            }));
        }
    }
    all
}

/// Says that the columns of a source stay behind.
pub(crate) fn lost(source: &Source, schema: &Schema) -> Vec<String> {
    let all = additions(source, schema).into_iter();
    all.map(|own| own.lost("the source is not in sync"))
        .collect()
}

impl Addition {
    fn lost(&self, reason: &str) -> String {
        format!(
            "warning: only the source has {}, since {reason}",
            self.object
        )
    }
}

impl Migration {
    /// Begins the transaction that ends a source, with the omitted columns and their values. The source
    /// must be in sync, or followed. Returns `None` if there is nothing to copy.
    pub(crate) async fn copy_omitted(
        &mut self,
        notices: &mut Vec<String>,
    ) -> Result<Option<ImportTransaction>> {
        let schema = self.site.schema()?;
        let mut all = additions(&*self.site.source()?, &schema);
        // Each failure uses up a statement.
        while !all.is_empty() {
            let (tables, reason) = match Box::pin(self.add_columns(&all)).await {
                Ok(work) => {
                    notices.extend(all.iter().map(|own| {
                        format!("{} is now an ordinary column without constraints, at the end of the table. It has its values, but nothing computes new ones", own.object)
                    }));
                    return Ok(Some(work));
                }
                Err(Failure::Source(SourceError::Outdated(tables, reason))) => (tables, reason),
                Err(failure) => return Err(failure),
            };
            let is_suspect = |own: &Addition| {
                let mut lineages = tables.iter().flat_map(|id| schema.lineage(*id));
                lineages.any(|id| id == own.table)
            };
            if !all.iter().any(is_suspect) {
                return Err(SourceError::Outdated(tables, reason).into());
            }
            let can_be_text = all
                .iter()
                .any(|own| is_suspect(own) && own.statements.len() > 1);
            for own in all.iter_mut().filter(|own| is_suspect(own)) {
                if own.statements.len() > 1 || !can_be_text {
                    own.statements.remove(0);
                }
            }
            // Another program has dropped such a column.
            let failed = all.extract_if(.., |own| own.statements.is_empty());
            notices.extend(failed.map(|own| own.lost(&reason)));
        }
        Ok(None)
    }

    async fn add_columns(&mut self, all: &[Addition]) -> Result<ImportTransaction> {
        let agent = self.agent()?;
        let statements = || all.iter().filter_map(|own| own.statements.first());
        let mut planned = self.site.adopted()?;
        for add in statements() {
            planned = applied(&planned, add, pyql_planner::plan)?;
        }
        let trees = all.iter().flat_map(|own| planned.partition_tree(own.table));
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
        for add in statements() {
            work.statements.define(add).await?;
        }
        // The locks of these tables keep their writers away from now on.
        let snapshot = match followed {
            Some(snapshot) => snapshot,
            None => {
                // While the locks were awaited, a write may have gone on without the source.
                let source = self.site.source()?;
                if self.replica_state(&source)? != Some(ReplicaState::InSync) {
                    let reason = "nothing was changed, because the source has just fallen out of sync. Repeat the command";
                    return Err(SourceError::Busy(reason.to_owned()).into());
                }
                open(false).await?
            }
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
