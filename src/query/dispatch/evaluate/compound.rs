//! Statements with a data-modifying WITH clause.
//!
//! Such a statement has several steps that must not see each other's changes.
//! All of them read the tables as they were when the statement began, and only
//! exchange rows through RETURNING. An existing row changes at most once: as in
//! PostgreSQL, later steps skip it. Foreign-key actions run after all steps.
//!
//! Not handled: rows that one step returns to another are kept in memory.

use pyql_base::error::{Error, Result};
use pyql_plan::constraints::Rules;
use pyql_plan::statement::Compound;
use pyql_types::Row;

use super::executor::{EvaluationResult, WriteExecutor, WriteOutput};
use super::snapshot::StatementSnapshot;
use super::upcoming::batch_at;
use super::writing::WriteStatement;

impl WriteExecutor<'_> {
    /// Runs the steps of a statement with a data-modifying WITH clause. Returns
    /// the result of the main statement.
    pub(super) async fn compound(&mut self, compound: &Compound) -> EvaluationResult<WriteOutput> {
        let mut main = WriteOutput::default();
        for (at, step) in compound.steps.iter().enumerate() {
            let writing = WriteStatement::of(&step.plan)?;
            let mut done = Box::pin(self.work(&writing)).await?;
            if let Some(table) = step.gives {
                let rows = std::mem::take(&mut done.returning);
                self.snapshot()?.give(table, rows);
            }
            if at == compound.main {
                main = done;
            }
        }
        Ok(main)
    }

    fn snapshot(&mut self) -> Result<&mut StatementSnapshot> {
        let snapshot = self.snapshot.as_mut();
        snapshot.ok_or_else(|| Error::internal("a statement of several steps without a view"))
    }

    /// Removes rows that another step of the statement has changed.
    pub(super) fn drop_changed(&self, rules: &Rules, found: &mut Vec<(Row, Row)>) {
        if let Some(snapshot) = &self.snapshot {
            found.retain(|(row, _)| !snapshot.has_changed(rules, row));
        }
    }

    /// Runs the foreign-key actions that were postponed until all steps were
    /// done.
    pub(super) async fn act_on_postponed(&mut self) -> EvaluationResult<()> {
        let Some(snapshot) = &mut self.snapshot else {
            return Ok(());
        };
        let postponed = snapshot.take_postponed();
        for (at, (rules, old, new)) in postponed.iter().enumerate() {
            let batch = batch_at(&postponed, at).iter();
            let actions =
                self.actions_of(batch.map(|(rules, old, new)| (rules, old, new.as_ref())));
            self.prefetch_for_actions(actions).await;
            self.act_on_children(rules, old, new.as_ref(), 0).await?;
        }
        Ok(())
    }
}
