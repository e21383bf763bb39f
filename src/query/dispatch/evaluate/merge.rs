//! MERGE: a query chooses an action for each row of the source. The rows are then written in the
//! query's order, each as INSERT, UPDATE or DELETE write theirs.

use std::iter::once;
use std::sync::Arc;

use pyql_base::error::{Error, Result, SqlState};
use pyql_catalog::trigger::Event;
use pyql_plan::constraints::Rules;
use pyql_plan::evaluation::Evaluation;
use pyql_plan::statement::{CheckedRow, CompoundStep, Merge, Statement};
use pyql_transaction::lock::Mode;
use pyql_transaction::prediction::Lookahead;
use pyql_types::id::Index;
use pyql_types::{Row, Value};

use super::executor::{EvaluationResult, WriteExecutor, WriteOutput};
use super::insert::InsertState;
use super::upcoming::flattened;
use super::writing::{UpdateOrDelete, assigned_positions};

enum MergeStep<'a> {
    Insert(InsertState<'a>),
    Change(UpdateOrDelete<'a>),
}

impl MergeStep<'_> {
    /// The value of `merge_action()`.
    fn verb(&self) -> &'static str {
        match self {
            MergeStep::Insert(_) => "INSERT",
            MergeStep::Change(UpdateOrDelete { set: None, .. }) => "DELETE",
            MergeStep::Change(_) => "UPDATE",
        }
    }
}

impl WriteExecutor<'_> {
    pub(super) async fn merge(
        &mut self,
        merge: &Merge,
        steps: &[CompoundStep],
    ) -> EvaluationResult<WriteOutput> {
        let rules = self.named_rules(&merge.table)?;
        let (evaluation, mut actions) = actions_of(merge, steps, &rules)?;
        self.begin_merge(&rules, &actions).await?;

        // Any row may take any action, so all actions must allow batches.
        let has_partitions = merge.table.includes_partitions();
        let in_batches = !has_partitions
            && actions.iter().all(|action| match action {
                MergeStep::Insert(_) => true,
                MergeStep::Change(change) => self.may_use_batches(change, &rules),
            });
        let query = self
            .inline_locking_subqueries(evaluation.query.clone())
            .await?;
        if has_partitions {
            self.lock_partitions(&query, merge.relation, Mode::Intent)
                .await?;
        }

        let mut found = self.found(merge.table.id, &query, in_batches).await?;
        let mut done = WriteOutput::default();
        loop {
            let rows = found.next().await?;
            if rows.is_empty() {
                break;
            }
            let mut lookahead = Lookahead::default();
            let mut rows = rows.into_iter();
            while let Some(mut row) = rows.next() {
                let upcoming = once(&row).chain(rows.as_slice());
                self.look_ahead(&mut lookahead, upcoming, |_, row| flattened(row));

                // The query returns the row of the table, and then the chosen action with its
                // values.
                let result = row.split_off(merge.table.columns.len());
                let at = chosen(&result);
                if let Some(checks) = at.and_then(|at| merge.checks.get(at)) {
                    self.check_row(
                        (checks, CheckedRow::Merged),
                        (merge.relation, &merge.table),
                        &row,
                    )
                    .await?;
                }

                // No WHEN clause writes this row.
                let Some(action) = at.and_then(|at| actions.get_mut(at)) else {
                    continue;
                };

                // RETURNING may also show columns of the source, and `merge_action()`.
                let values = result[result.len() - merge.returned.len()..]
                    .iter()
                    .cloned();
                let others: Vec<_> = merge.returned.iter().copied().zip(values).collect();
                let one = (found.index, row, result);
                let written = self
                    .merge_row(action, (&rules, has_partitions), one)
                    .await?;
                done.rows += written.rows;
                for mut row in written.returning {
                    row.push(Value::text(action.verb()));
                    self.return_row(
                        merge.returning.as_ref(),
                        merge.relation,
                        &row,
                        &others,
                        &mut done,
                    )
                    .await?;
                }
                tokio::task::consume_budget().await;
            }
        }

        self.finish_returning(merge.returning.as_ref(), &mut done)
            .await?;
        Ok(done)
    }

    /// Applies an action to a row of the table, with the query's other results for it.
    async fn merge_row(
        &mut self,
        action: &mut MergeStep<'_>,
        (rules, has_partitions): (&Arc<Rules>, bool),
        (index, row, result): (Index, Row, Row),
    ) -> EvaluationResult<WriteOutput> {
        let mut done = WriteOutput::default();
        match action {
            MergeStep::Insert(inserting) => {
                self.insert_result(inserting, &result).await?;
                done = std::mem::take(&mut inserting.done);
            }
            MergeStep::Change(change) if has_partitions => {
                let source = self.source_of(rules, &row)?;
                self.check_unchanged(&source.rules, &source.narrow(row.clone()))?;
                let one = (index, row, result);
                let stored = self.change_in_partition(change, (rules, &source), one, &mut done);
                let stored = Box::pin(stored).await?;
                self.act_on_changes(&source.rules, stored.as_slice(), 0)
                    .await?;
            }
            MergeStep::Change(change) => {
                self.check_unchanged(rules, &row)?;
                let one = (index, &mut vec![(row, result)].into_iter());
                self.change_found(change, rules, one, false, &mut done)
                    .await?;
            }
        }
        Ok(done)
    }

    /// Fires the statement triggers for each kind of MERGE action, whether or not a row will take
    /// it.
    async fn begin_merge(&mut self, rules: &Rules, actions: &[MergeStep<'_>]) -> Result<()> {
        let mut set = Vec::new();
        let mut event_of = |action: &MergeStep<'_>| match action {
            MergeStep::Insert(_) => Event::Insert,
            MergeStep::Change(UpdateOrDelete { set: None, .. }) => Event::Delete,
            MergeStep::Change(UpdateOrDelete { set: Some(own), .. }) => {
                set.extend(assigned_positions(own));
                Event::Update
            }
        };
        let used: Vec<Event> = actions.iter().map(&mut event_of).collect();
        let mut events = vec![Event::Insert, Event::Update, Event::Delete];
        events.retain(|event| used.contains(event));
        self.begin_statement(rules, &events, &set).await
    }

    fn check_unchanged(&self, rules: &Rules, row: &Row) -> Result<()> {
        let snapshot = self.snapshot.as_ref();
        if !snapshot.is_some_and(|snapshot| snapshot.has_changed(rules, row)) {
            return Ok(());
        }
        let message = "MERGE command cannot affect row a second time";
        Err(Error::new(SqlState::CARDINALITY_VIOLATION, message)
            .hint("Ensure that not more than one source row matches any one target row."))
    }
}

/// Returns the query that chooses an action for each row, and the actions.
fn actions_of<'a>(
    merge: &Merge,
    steps: &'a [CompoundStep],
    rules: &Arc<Rules>,
) -> Result<(Arc<Evaluation>, Vec<MergeStep<'a>>)> {
    let unexpected = || Error::internal("an unexpected step of MERGE");
    let (join, steps) = steps.split_first().ok_or_else(unexpected)?;
    let Statement::Query(query) = &join.plan.statement else {
        return Err(unexpected());
    };
    let results = 0..query.columns.len() - merge.table.columns.len();
    let evaluation = Arc::new(Evaluation {
        query: join.plan.shared_query(query),
        computed: Vec::new(),
        others: results.map(|position| (merge.results, position)).collect(),
    });
    let action = |step: &'a CompoundStep| match &step.plan.statement {
        Statement::Insert(insert) => Ok(MergeStep::Insert(InsertState::new(insert, rules.clone()))),
        Statement::Update(update) => Ok(MergeStep::Change(UpdateOrDelete::of_update(
            update,
            evaluation.clone(),
        ))),
        Statement::Delete(delete) => Ok(MergeStep::Change(UpdateOrDelete::of_delete(
            delete,
            evaluation.clone(),
        ))),
        _ => Err(unexpected()),
    };
    let actions = steps.iter().map(action).collect::<Result<_>>()?;
    Ok((evaluation, actions))
}

/// The position of the action that the query has chosen for a row.
fn chosen(result: &[Value]) -> Option<usize> {
    let Value::Record(fields) = result.first()? else {
        return None;
    };
    match fields.first()? {
        Value::Int(step) => usize::try_from(step - 1).ok(),
        _ => None,
    }
}
