//! Does the long work of a schema change while writes go on.
//!
//! Replicas build a new index or a converted table before the change is logged, so the writers of
//! other tables do not wait for that. A statement that only adds indexes or validates constraints locks its own tables
//! after that work, so their writers do not wait either.

use std::collections::BTreeSet;
use std::slice;

use pyql_catalog::change::SchemaChange;
use pyql_engine::index_build::PlannedChange;
use pyql_plan::statement::{SchemaCheck, SchemaStatement};
use pyql_replication::builds::Build;
use pyql_transaction::error::StatementError;
use pyql_types::id::TableId;

use super::executor::WriteExecutor;

/// The checks of a statement that need not run once its tables are locked.
#[derive(Default)]
pub(super) struct PassedChecks(BTreeSet<(TableId, String)>);

impl PassedChecks {
    /// Whether a change adds an index that a replica has found valid.
    pub(super) fn has_index_of(&self, change: &SchemaChange) -> bool {
        matches!(change, SchemaChange::AddIndex { table, index } if self.0.contains(&(*table, index.name.clone())))
    }

    pub(super) fn others<'a>(&self, checks: &'a [SchemaCheck]) -> Vec<&'a SchemaCheck> {
        let has_passed = |(table, name): (TableId, &str)| self.0.contains(&(table, name.into()));
        let is_open = |check: &&SchemaCheck| !subject(check).is_some_and(has_passed);
        checks.iter().filter(is_open).collect()
    }
}

impl WriteExecutor<'_> {
    /// Whether a statement only adds indexes or only validates constraints, and the replicas have
    /// all that it must check.
    pub(super) fn is_online(&self, statement: &SchemaStatement) -> bool {
        let changes = || {
            statement.changes.iter().filter(|change| match change {
                SchemaChange::PutPartitioning {
                    table,
                    partitioning,
                } => {
                    let parent = self.schema.partition_parent(*table).map(|parent| parent.0);
                    parent != partitioning.parent.as_ref().map(|parent| parent.0)
                }
                other => !matches!(other, SchemaChange::Comment { .. }),
            })
        };
        changes().next().is_some()
            && (changes().all(is_checked_by_replicas)
                || changes().all(|change| matches!(change, SchemaChange::Validate { .. })))
            && !statement.is_temporary()
            && self.transaction.draft().changes().is_empty()
            && !self.transaction.has_written_rows()
    }

    /// Builds the indexes of an [online](WriteExecutor::is_online) statement or validates its
    /// constraints, and then locks `tables`.
    pub(super) async fn prepare_online(
        &mut self,
        statement: &SchemaStatement,
        tables: &[TableId],
    ) -> Result<PassedChecks, StatementError> {
        let checks = || statement.checks.iter().chain(&statement.later_checks);
        let mut passed = PassedChecks::default();
        let mut built = Vec::new();
        self.count_growth(&statement.changes).await?;
        for change in &statement.changes {
            let SchemaChange::AddIndex { table, index } = change else {
                continue;
            };
            let Some(is_valid) = self.build_ahead(change).await? else {
                continue;
            };
            built.push((*table, self.transaction.builds().len() - 1));
            // These will probably fail, and can do so without the lock.
            let is_due = |change: &&_| !is_valid && subject(change) == Some((*table, &*index.name));
            for check in checks().filter(is_due).collect::<Vec<_>>() {
                self.check_rows(check).await?;
            }
        }
        let mut changes = statement.changes.iter();
        if changes.any(|change| matches!(change, SchemaChange::Validate { .. })) {
            // A constraint that is NOT VALID already holds for the rows that are written meanwhile.
            let cluster = self.transaction.cluster.clone();
            for check in checks().collect::<Vec<_>>() {
                if let Some((table, name)) = subject(check) {
                    let _job = cluster.schema_job.begin("validate_constraint", name);
                    self.check_rows(check).await?;
                    passed.0.insert((table, name.to_owned()));
                }
            }
        }
        let limits = &self.wait_limits;
        self.transaction.lock_yielding(tables, limits).await?;
        for (table, position) in built {
            let build = &self.transaction.builds()[position];
            if build.wait(&limits.cancel).await? {
                passed.0.insert((table, build.name().to_owned()));
            }
        }
        Ok(passed)
    }

    /// Has the replicas build the index or the table that a change is about to make. Returns `None`
    /// if they do not, and else whether an index is known to be valid for the committed rows.
    pub(super) async fn build_ahead(
        &mut self,
        change: &SchemaChange,
    ) -> Result<Option<bool>, StatementError> {
        let has_room = self.transaction.has_room_to_build();
        let planned = match self.planned(change) {
            Some(planned) if has_room => planned,
            _ => return Ok(None),
        };
        // A server's build would wait for this transaction's snapshot, and knows only committed names.
        let asks_servers = self.transaction.snapshot().is_none()
            && self
                .transaction
                .draft()
                .changes()
                .iter()
                .all(keeps_meanings);
        let Some(build) = Build::begin(&self.transaction.cluster, planned, asks_servers).await
        else {
            return Ok(None);
        };
        let is_valid = build.wait(&self.wait_limits.cancel).await?;
        self.transaction.keep_build(build);
        Ok(Some(is_valid))
    }

    /// Returns `None` if the change builds nothing, or not from the rows that the replicas have.
    fn planned(&self, change: &SchemaChange) -> Option<PlannedChange> {
        let stored = self.transaction.stored_schema(&self.schema);
        let id = change.table()?;
        stored.table(id)?;
        if stored.is_partitioned(id) {
            return None;
        }
        let is_unwritten = !self.transaction.write_set().holds(id);
        // Replicas resolve the names in a conversion with the schema that they have.
        let keeps_names = |change: &SchemaChange| match change {
            SchemaChange::RenameTable { .. } | SchemaChange::SetNamespace { .. } => false,
            SchemaChange::AlterSequence(_) | SchemaChange::DropConstraint { .. } => true,
            _ => change.table() == Some(id),
        };
        let builds = match change {
            // No writer waits for an import, and a replica sorts faster when it applies the change.
            // A build still saves the check of a unique index.
            SchemaChange::AddIndex { index, .. } => index.unique || !stored.is_hidden(),
            SchemaChange::AddPrimaryKey { .. } => is_unwritten,
            SchemaChange::SetType { .. } => {
                is_unwritten
                    && !change.only_widens(&self.schema)
                    && self.transaction.draft().changes().iter().all(keeps_names)
            }
            _ => false,
        };
        let after = builds.then(|| self.schema.stored().apply(slice::from_ref(change)))?;
        let mut fills = Vec::new();
        let changes = self.transaction.draft().changes().iter();
        for change in changes.filter(|change| change.table() == Some(id)) {
            match change {
                SchemaChange::AddColumn { column, fill, .. } => {
                    fills.push((column.id, fill.clone()));
                }
                _ if change.rewritten_table(stored).is_some() => return None,
                _ => {}
            }
        }
        Some(PlannedChange {
            schema: stored.version,
            table: self.schema.table(id)?.clone(),
            fills,
            change: change.clone(),
            changed_table: after.ok()?.table(id)?.clone(),
        })
    }
}

/// The table and the name of the index or constraint that a check is made for.
fn subject(check: &SchemaCheck) -> Option<(TableId, &str)> {
    match check {
        SchemaCheck::Unique { table, name, .. }
        | SchemaCheck::Holds {
            table,
            constraint: name,
            ..
        }
        | SchemaCheck::ForeignKey {
            table,
            constraint: name,
            ..
        } => Some((*table, name)),
        _ => None,
    }
}

/// Whether a change adds an index whose uniqueness, if it has any, the replicas can check.
fn is_checked_by_replicas(change: &SchemaChange) -> bool {
    matches!(change, SchemaChange::AddIndex { index, .. } if !(index.unique && index.is_nondeterministic()))
}

/// Whether a change leaves the meaning of all existing names as it is.
fn keeps_meanings(change: &SchemaChange) -> bool {
    matches!(
        change,
        SchemaChange::AddIndex { .. }
            | SchemaChange::DropIndex { .. }
            | SchemaChange::AddColumn { .. }
            | SchemaChange::AddCheck { .. }
            | SchemaChange::AddForeignKey { .. }
            | SchemaChange::CreateTable(_)
            | SchemaChange::CreateSequence(_)
            | SchemaChange::Privileges(_)
            | SchemaChange::Comment { .. }
    )
}
