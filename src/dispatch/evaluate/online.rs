//! Does the long work of a schema change while writes go on.
//!
//! Replicas build each new index before it is logged, so the writers of other tables never wait
//! for one. A statement that only adds indexes or validates constraints locks its own tables
//! after that work, so their writers do not wait either.

use std::collections::BTreeSet;

use pyql_catalog::change::SchemaChange;
use pyql_catalog::schema::Index;
use pyql_leader::index_build::{IndexBuild, PlannedIndex};
use pyql_leader::refused::Refused;
use pyql_planner::statement::{SchemaCheck, SchemaStatement};
use pyql_types::id::TableId;

use super::evaluator::Evaluator;

/// The checks of a statement that need not run once its tables are locked.
#[derive(Default)]
pub(super) struct PassedChecks(BTreeSet<(TableId, String)>);

impl PassedChecks {
    pub(super) fn others<'a>(&self, checks: &'a [SchemaCheck]) -> Vec<&'a SchemaCheck> {
        let has_passed = |(table, name): (TableId, &str)| self.0.contains(&(table, name.into()));
        let is_open = |check: &&SchemaCheck| !subject(check).is_some_and(has_passed);
        Vec::from_iter(checks.iter().filter(is_open))
    }
}

impl Evaluator<'_> {
    /// Whether a statement only adds indexes or only validates constraints, and the replicas have
    /// all that it must check.
    pub(super) fn is_online(&self, statement: &SchemaStatement) -> bool {
        let changes = || {
            statement.changes.iter().filter(|change| match change {
                SchemaChange::PutPartitioning {
                    table,
                    partitioning,
                } => {
                    let parent = self.schema.partition_parent(*table).map(|it| it.0);
                    parent != partitioning.parent.as_ref().map(|it| it.0)
                }
                other => !matches!(other, SchemaChange::Comment { .. }),
            })
        };
        changes().next().is_some()
            && (changes().all(|it| matches!(it, SchemaChange::AddIndex { .. }))
                || changes().all(|it| matches!(it, SchemaChange::Validate { .. })))
            && !statement.is_temporary()
            && self.transaction.changes.is_empty()
            && !self.transaction.has_written_rows()
    }

    /// Builds the indexes of an [online](Evaluator::is_online) statement or validates its
    /// constraints, and then locks `tables`.
    pub(super) async fn prepare_online(
        &mut self,
        statement: &SchemaStatement,
        tables: &[TableId],
    ) -> Result<PassedChecks, Refused> {
        let checks = || statement.checks.iter().chain(&statement.later_checks);
        let mut passed = PassedChecks::default();
        let mut built = Vec::new();
        self.count_growth(&statement.changes).await?;
        for change in &statement.changes {
            let SchemaChange::AddIndex { table, index } = change else {
                continue;
            };
            let Some(is_valid) = self.build_index(*table, index).await? else {
                continue;
            };
            built.push((*table, self.transaction.index_builds.len() - 1));
            // These will probably fail, and can do so without the lock.
            let is_due = |it: &&_| !is_valid && subject(it) == Some((*table, &*index.name));
            for check in Vec::from_iter(checks().filter(is_due)) {
                self.check_rows(check).await?;
            }
        }
        let mut changes = statement.changes.iter();
        if changes.any(|it| matches!(it, SchemaChange::Validate { .. })) {
            // A constraint that is NOT VALID already holds for the rows that are written meanwhile.
            let cluster = self.transaction.cluster.clone();
            for check in Vec::from_iter(checks()) {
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
            let build = &self.transaction.index_builds[position];
            if build.wait(&limits.cancel).await? {
                passed.0.insert((table, build.name().to_owned()));
            }
        }
        Ok(passed)
    }

    /// Has the replicas build an index that is about to be added. Returns `None` if they do not,
    /// and else whether it is known to be valid for the committed rows.
    pub(super) async fn build_index(
        &mut self,
        table: TableId,
        index: &Index,
    ) -> Result<Option<bool>, Refused> {
        let Some(planned) = self.planned_index(table, index) else {
            return Ok(None);
        };
        let Some(build) = IndexBuild::begin(&self.transaction.cluster, planned).await else {
            return Ok(None);
        };
        let is_valid = build.wait(&self.wait_limits.cancel).await?;
        self.transaction.index_builds.push(build);
        Ok(Some(is_valid))
    }

    /// Returns `None` if the index cannot be made from the rows that the replicas have.
    fn planned_index(&self, id: TableId, index: &Index) -> Option<PlannedIndex> {
        let stored = self.transaction.stored_schema(&self.schema);
        stored.table(id).filter(|_| !stored.is_partitioned(id))?;
        let mut fills = Vec::new();
        let changes = self.transaction.changes.iter();
        for change in changes.filter(|it| it.table() == Some(id)) {
            match change {
                SchemaChange::AddColumn { column, fill, .. } => {
                    fills.push((column.id, fill.clone()));
                }
                _ if change.rewritten_table(stored).is_some() => return None,
                _ => {}
            }
        }
        Some(PlannedIndex {
            schema: stored.version,
            table: self.schema.table(id)?.clone(),
            fills,
            index: index.clone(),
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
