//! UPDATE and DELETE of a partitioned table. Each row is changed in its partition. If it no longer
//! belongs there, it is deleted, and inserted into another one.

use std::borrow::Cow;
use std::iter::once;
use std::sync::Arc;

use pyql_expression::query::Query;
use pyql_plan::constraints::Rules;
use pyql_plan::statement::CheckedRow;
use pyql_replication::transaction::ReadState;
use pyql_transaction::lock::Mode;
use pyql_transaction::prediction::Lookahead;
use pyql_types::id::Index;
use pyql_types::{Row, Value, row_bytes};

use super::executor::{EvaluationResult, WriteExecutor, WriteOutput};
use super::found::MatchedKeys;
use super::target::TargetTable;
use super::triggers::RowEvent;
use super::upcoming::batch_at;
use super::writing::{UpdateOrDelete, assigned_positions};

/// The result of changing one row of a partitioned table.
struct PartitionRowChange {
    /// The old and the new row, with the columns of the row's original partition.
    stored: (Row, Option<Row>),
    /// The row for RETURNING. `None` if a trigger has kept it out of its new partition.
    shown: Option<Row>,
}

impl WriteExecutor<'_> {
    /// Runs an UPDATE or DELETE on the partitioned table `named`. `query` finds the rows.
    pub(super) async fn change_partitions(
        &mut self,
        change: &UpdateOrDelete<'_>,
        named: &Arc<Rules>,
        query: &Arc<Query>,
    ) -> EvaluationResult<WriteOutput> {
        // Batches are possible only if every partition that the query reads allows them.
        let mut in_batches = true;
        for table in self
            .lock_partitions(query, change.relation, Mode::Intent)
            .await?
        {
            let target = self.source_of(named, &[Value::Int(table.0.into())])?;
            in_batches &= target.rules.children.is_empty()
                && (change.set.is_none() || target.has_same_order())
                && self.may_use_batches(change, &target.rules);
        }

        let mut found = self.found(change.table.id, query, in_batches).await?;
        let mut seen = MatchedKeys::of(query);
        let mut done = WriteOutput::default();
        let mut waiting = Vec::new();
        let mut growth = 0;
        while let rows = found.next().await?
            && !rows.is_empty()
        {
            let mut lookahead = Lookahead::default();
            let mut rows = rows.into_iter();
            while let Some(mut row) = rows.next() {
                let upcoming = once(&row).chain(rows.as_slice());
                self.look_ahead(&mut lookahead, upcoming, |this, row| {
                    let (old, rest) = row.split_at(change.table.columns.len());
                    this.foreseen_change(change, old, rest)
                });
                let rest = row.split_off(change.table.columns.len());
                let source = self.source_of(named, &row)?;
                let rules = &source.rules;
                let old = source.narrow(row.clone());

                // A join may return a row several times, and another step of the statement may have
                // changed it. It changes only once.
                let is_changed = self
                    .snapshot
                    .as_ref()
                    .is_some_and(|snapshot| snapshot.has_changed(rules, &old));
                if is_changed || !seen.is_first(rules, &old) {
                    continue;
                }

                let one = (found.index, row, rest);
                let stored = self.change_in_partition(change, (named, &source), one, &mut done);
                let Some(stored) = stored.await? else {
                    continue;
                };

                // No foreign key references these partitions, so the row need not be kept for its
                // actions.
                if in_batches {
                    self.act_on_changes(rules, &[stored], 0).await?;
                    self.spill_if_large().await?;
                    continue;
                }
                let size = stored.1.as_deref().map_or(0, row_bytes);
                growth += size.saturating_sub(row_bytes(&stored.0));
                self.context.limits.check_collected(growth)?;
                waiting.push((source.rules, stored));
                tokio::task::consume_budget().await;
            }
        }

        // The actions of foreign keys may reach other partitions, so they follow all changes.
        for (at, (rules, stored)) in waiting.iter().enumerate() {
            let batch = batch_at(&waiting, at).iter();
            let changes = batch.map(|(rules, (old, new))| (rules, old, new.as_ref()));
            let actions = self.actions_of(changes);
            self.prefetch_for_actions(actions).await;
            self.act_on_changes(rules, std::slice::from_ref(stored), 0)
                .await?;
        }

        self.spill_if_large().await?;
        self.finish_returning(change.returning, &mut done).await?;
        Ok(done)
    }

    /// Changes a row that was read at an index, with the extra values of the query. Returns the
    /// old and the new row in its partition, on which foreign keys have yet to act.
    pub(super) async fn change_in_partition(
        &mut self,
        change: &UpdateOrDelete<'_>,
        (named, source): (&Arc<Rules>, &TargetTable),
        (index, row, rest): (Index, Row, Row),
        done: &mut WriteOutput,
    ) -> EvaluationResult<Option<(Row, Option<Row>)>> {
        let new = self.updated_row(change, &row, &rest).await?;
        let rows = (source.narrow(row), new.map(|row| source.narrow(row)));
        let changed = self.change_in(change, (named, source), rows, ReadState::Read(index));
        let Some(PartitionRowChange { stored, shown }) = changed.await? else {
            return Ok(None);
        };
        if let Some(shown) = shown {
            done.rows += 1;
            self.return_changed(change, &shown, &rest, done).await?;
        }
        Ok(Some(stored))
    }

    /// Changes a row in its partition or moves it to another. Returns `None` if a trigger skips
    /// the row.
    async fn change_in(
        &mut self,
        change: &UpdateOrDelete<'_>,
        (named, source): (&Arc<Rules>, &TargetTable),
        (old, mut new): (Row, Option<Row>),
        read: ReadState,
    ) -> EvaluationResult<Option<PartitionRowChange>> {
        let rules = &source.rules;
        let set = source.positions(assigned_positions(change.set.unwrap_or_default()));
        let is_stepwise = self.is_stepwise(rules);
        if is_stepwise
            && !self
                .before_change(rules, (&old, new.as_mut()), &set, read)
                .await?
        {
            return Ok(None);
        }

        // BEFORE triggers and generated columns may change the partition key, so the row's place is
        // decided after them.
        let stays = match &mut new {
            Some(new) => {
                self.generate(rules, Some(&old), new).await?;
                rules.partition_constraint.encloses(new, &self.context)?
            }
            None => true,
        };
        let whole = source
            .widen(Cow::Borrowed(new.as_ref().unwrap_or(&old)))
            .into_owned();
        let checks = change.checks;
        let target = (change.relation, &**change.table);

        // A row that moves is checked in its new partition. Here it is deleted, which a BEFORE
        // DELETE trigger may prevent.
        if new.is_some() && stays {
            self.check_row((checks, CheckedRow::New), target, &whole)
                .await?;
        }
        match &new {
            Some(new) if stays => self.check_rules(rules, new).await?,
            Some(_)
                if is_stepwise && !self.before_change(rules, (&old, None), &[], read).await? =>
            {
                return Ok(None);
            }
            _ => {}
        }

        // For the transition tables of the partitioned table, the deletion and the insertion are
        // one update.
        let staying = if stays { new } else { None };
        let mut stored = (old, staying);
        self.fired.is_moving = !stays;
        self.write_changes(rules, std::slice::from_ref(&stored), &set, read)
            .await?;
        let shown = if stays {
            Some(whole)
        } else {
            self.insert_moved(change, named, whole).await?
        };
        self.fired.is_moving = false;

        if let Some(row) = &shown {
            self.check_row((checks, CheckedRow::OfView), target, row)
                .await?;
        }
        if !stays && !rules.children.is_empty() {
            // For a foreign key to the whole table, the row was updated.
            stored.1 = shown.clone().map(|row| source.narrow(row));
        }
        Ok(Some(PartitionRowChange { stored, shown }))
    }

    /// Inserts a row that has left its partition, and returns it as it is now.
    async fn insert_moved(
        &mut self,
        change: &UpdateOrDelete<'_>,
        named: &Arc<Rules>,
        row: Row,
    ) -> EvaluationResult<Option<Row>> {
        let (target, mut row) = self.route(named, row).await?;
        if !self.before_insert(&target, &mut row).await? {
            return Ok(None);
        }
        let checks = (change.checks, CheckedRow::New);
        let whole = target.widen(Cow::Borrowed(&row));
        self.check_row(checks, (change.relation, change.table), &whole)
            .await?;
        let row = self.insert_row(&target.rules, row).await?;
        self.after_row(&target.rules, RowEvent::insert(&row))
            .await?;
        Ok(Some(target.widen(Cow::Owned(row)).into_owned()))
    }
}
