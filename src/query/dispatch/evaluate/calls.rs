//! Computes expressions and queries that call routines which run statements, in the rounds
//! that [`pyql_expression::replay`] describes.

use std::sync::Arc;

use pyql_base::error::{Error, Result, SqlState};
use pyql_endpoint::ReadLevel;
use pyql_expression::context::Context;
use pyql_expression::evaluate::{evaluate_all, is_evaluable};
use pyql_expression::expression::{Expression, ExpressionKind};
use pyql_expression::function::large_object::Operation;
use pyql_expression::invocation::Invocation;
use pyql_expression::query::Query;
use pyql_expression::replay::{Collecting, Replay};
use pyql_expression::visit;
use pyql_plan::changed_settings::with_volatile_reads;
use pyql_plan::constraints::Rules;
use pyql_replication::transaction::SnapshotCloser;
use pyql_transaction::error::StatementError;
use pyql_types::id::Index;
use pyql_types::{Row, Value};

use super::caller::CallerMark;
use super::collecting::collecting;
use super::executor::WriteExecutor;
use crate::read::{self, ClusterReadRequest};
use crate::snapshots;

impl WriteExecutor<'_> {
    /// Evaluates expressions in rounds until all routines that they call have run. `work` gets a
    /// context and the statement's parameters.
    pub(super) async fn computed<T: Send>(
        &mut self,
        work: impl Fn(&Context, &[Value]) -> Result<T> + Send + Sync,
    ) -> Result<T> {
        if self.caller.is_none() {
            return work(&self.context, &self.parameters);
        }
        let (context, replay) = self.replaying(Collecting::Nothing);
        loop {
            let parameters = &*self.parameters;
            let done = context.limits.run(|| {
                replay.rewind((0, 0));
                work(&context, parameters)
            });
            if !Box::pin(self.answer(&replay, &context)).await? {
                return done;
            }
        }
    }

    /// Checks the constraints that depend only on the row itself.
    pub(super) async fn check_rules(&mut self, rules: &Rules, row: &Row) -> Result<()> {
        if rules.needs_session {
            Box::pin(self.computed(|context, _| rules.check(row, context))).await
        } else {
            rules.check(row, &self.context)
        }
    }

    /// Computes the generated columns of a row.
    pub(super) async fn generate(
        &mut self,
        rules: &Rules,
        old: Option<&Row>,
        row: &mut Row,
    ) -> Result<()> {
        if !rules.needs_session {
            return rules.generated.fill(old, row, &self.context);
        }
        let given = &*row;
        let filled = self.computed(|context, _| {
            let mut row = given.clone();
            rules.generated.fill(old, &mut row, context).map(|()| row)
        });
        *row = Box::pin(filled).await?;
        Ok(())
    }

    /// Whether the rows of a query must be read by [`WriteExecutor::read_all`].
    pub(super) fn calls_in(&self, query: &Query) -> bool {
        self.caller.is_some() && visit::any_within(query, &mut Expression::is_session_call)
    }

    /// Returns the rows of a read request, and the index at which they were read.
    pub(super) async fn read_all(
        &mut self,
        request: ClusterReadRequest,
    ) -> Result<(Index, Vec<Row>), StatementError> {
        if self.calls_in(&request.query) {
            Box::pin(self.read_in_rounds(request)).await
        } else {
            read::read_all(&self.transaction.cluster, &request).await
        }
    }

    /// Reads a query that calls routines. All rounds read one snapshot, without the routines'
    /// writes.
    pub(super) async fn read_in_rounds(
        &mut self,
        mut request: ClusterReadRequest,
    ) -> Result<(Index, Vec<Row>), StatementError> {
        let cluster = self.transaction.cluster.clone();
        if Box::pin(self.make_early_calls(&mut request)).await? && !self.calls_in(&request.query) {
            return read::read_all(&cluster, &request).await;
        }
        let mut _closer = None;
        if request.snapshot.is_none() {
            let wanted = snapshots::WantedSnapshot::of_query(self.transaction, &request);
            let held = wanted.hold(None, &request.cancel).await?;
            _closer = Some(SnapshotCloser::new(&cluster, &held));
            request.level = ReadLevel::Evaluate(held.index);
            request.snapshot = Some(held);
        }
        let collecting = match with_volatile_reads(&request.query, &self.context.schema) {
            Some(query) => {
                request.query = Arc::new(query);
                Collecting::Nothing
            }
            None => collecting(&request.query),
        };
        let (context, replay) = self.replaying(collecting);
        request.context = Arc::new(context);
        loop {
            replay.rewind((0, 0));
            let rows = read::read_all(&cluster, &request).await;
            if !self.answer(&replay, &request.context).await? {
                return rows.and_then(|rows| Ok(replay.check_complete().map(|()| rows)?));
            }
        }
    }

    /// Runs a query that calls routines, which may even change the schema.
    pub(crate) async fn query_with_calls(
        &mut self,
        query: Arc<Query>,
    ) -> Result<Vec<Row>, StatementError> {
        self.only_reads = true;
        let undo_point = self.transaction.undo_point();
        let mark = self.caller.as_ref().map(|caller| caller.mark());
        // A single expression is the usual case in scripts, and is not worth the search.
        let has_several = query.without_clauses().is_some_and(|all| all.len() > 1);
        let ordered = has_several
            .then(|| with_volatile_reads(&query, &self.context.schema))
            .flatten();
        let expressions = ordered
            .as_ref()
            .unwrap_or(&query)
            .without_clauses()
            .filter(|all| all.iter().all(is_evaluable));
        let rows = match expressions {
            Some(all) => {
                let row =
                    self.computed(|context, parameters| evaluate_all(all, parameters, context));
                row.await.map(|row| vec![row]).map_err(StatementError::from)
            }
            None => self.rows_locked(query).await,
        };
        let rows = rows.map_err(|error| crate::damage::retry_in(self.transaction, error));
        if let Err(refused) = &rows {
            self.transaction.return_to(&undo_point);
            self.rewind_caller(mark.as_ref(), matches!(refused, StatementError::Replan));
        }
        rows
    }

    /// Lets STABLE routines see the transaction's rows as they are now, before the statement
    /// writes.
    pub(crate) async fn freeze(&mut self) -> Result<(), StatementError> {
        let converted: Vec<_> = self
            .transaction
            .draft()
            .conversions()
            .iter()
            .map(|conversion| conversion.table)
            .collect();
        self.load_converted_tables(&converted).await?;
        let rows = self
            .transaction
            .write_set_mut()
            .overlay()?
            .unwrap_or_default();
        self.at_start = Some((self.transaction.draft().changes().len(), rows));
        Ok(())
    }

    fn replaying(&self, collecting: Collecting) -> (Context, Arc<Replay>) {
        let mut context = self.context.over(&self.context.schema);
        let replay = Arc::new(Replay::new(collecting));
        context.calling.replay = Some(replay.clone());
        context.record_formats(None);
        (context, replay)
    }

    /// Runs the routine calls that a round has requested. Returns whether there were any.
    async fn answer(&mut self, replay: &Replay, context: &Context) -> Result<bool> {
        let all = replay.take_wanted();
        for wanted in &all {
            let outer = self.transaction.rows().frozen();
            if wanted.is_stable && outer.is_none() {
                let is_current =
                    |entry: &(usize, _)| entry.0 == self.transaction.draft().changes().len();
                let frozen = self
                    .at_start
                    .clone()
                    .filter(is_current)
                    .map(|entry| entry.1);
                self.transaction.rows_mut().freeze(frozen);
            }
            let called = self.call(&wanted.invocation).await;
            self.transaction.rows_mut().freeze(outer);
            context.record_formats(Some(wanted));
            match called {
                Ok(result) => self
                    .context
                    .limits
                    .check_collected(replay.answer(wanted, result))?,
                // If it is needed, the next round wants it first.
                Err(error) if wanted.is_guess && error.state() != SqlState::QUERY_CANCELED => break,
                Err(error) => return Err(error),
            }
        }
        Ok(!all.is_empty())
    }

    /// Runs a routine in the session.
    pub(super) async fn call(&mut self, invocation: &Invocation) -> Result<Vec<Value>> {
        let name = &invocation.routine.name;
        let Some(caller) = &mut self.caller else {
            return Err(Error::unsupported(format!(
                "calling the function {name}, which runs statements, at this place"
            )));
        };
        let changes = self.transaction.draft().changes().len();
        let result = caller.call(self.transaction, invocation).await?;
        self.has_called = true;
        let is_altered = |id: &_| {
            self.transaction
                .with_temporary(self.schema.stored().clone())
                .table(*id)
                != self.schema.table(*id)
        };
        // The first large object only adds tables, which the running plan does not use.
        if !self.only_reads
            && Operation::of(invocation).is_none()
            && (self.transaction.draft().changes().len() != changes
                || self
                    .tables
                    .iter()
                    .filter(|table| table.is_temporary())
                    .any(is_altered))
        {
            return Err(Error::unsupported(format!(
                "a schema change by the function {name} in the middle of a write"
            )));
        }
        Ok(result)
    }

    /// See [`RoutineCaller::rewind`](super::caller::RoutineCaller::rewind).
    pub(super) fn rewind_caller(&mut self, mark: Option<&CallerMark>, starts_again: bool) {
        if let (Some(caller), Some(mark)) = (&mut self.caller, mark) {
            caller.rewind(mark, starts_again);
        }
    }
}

/// Whether a query calls a routine that may change something.
pub(super) fn calls_writer(query: &Query) -> bool {
    visit::any_within(
        query,
        &mut |part| matches!(&part.kind, ExpressionKind::Call { function, .. } if function.needs_session() && function.changes_state),
    )
}
