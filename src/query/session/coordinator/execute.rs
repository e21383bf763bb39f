//! The steps that every statement passes: access check, timeout, authors, idempotency and
//! audit, before it is dispatched by its kind.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::future::BoxFuture;
use pyql_base::error::{Error, ErrorCause, Result, SqlState};
use pyql_base::limits::watchdog;
use pyql_parser::command::{SessionStatement, TransactionStatement};
use pyql_plan::Plan;
use pyql_plan::statement::Statement;
use pyql_types::Value;

use super::Session;
use super::maintenance::maintain;
use super::transactions::unless_partly_committed;
use crate::activity::audit;
use crate::admin::Administration;
use crate::environment::Environment;
use crate::failover::request::RepeatAction;
use crate::identity::AuthorScope;
use crate::reply::{Reply, done};
use crate::session_functions;

impl Session {
    /// Runs a statement of the client. An error fails the block, unless the statement
    /// [is overtaken](Session::is_overtaken). The caller then plans it again, or ends the block.
    pub async fn execute(&mut self, plan: &Arc<Plan>, parameters: Vec<Value>) -> Result<Reply> {
        // A client must always be able to end its block, even after a failure or the loss of
        // access.
        if !ends_block(&plan.statement) {
            if self.env.block.is_failed() {
                return Err(Error::new(
                    SqlState::IN_FAILED_SQL_TRANSACTION,
                    "current transaction is aborted, commands ignored until end of transaction block",
                ));
            }
            let confirmed = if self.env.is_confirmed_by_replica(plan) {
                Ok(())
            } else {
                self.env.confirm_catalog().await
            };
            confirmed
                .and_then(|()| self.env.check_access())
                .inspect_err(|_| self.env.fail())?;
        }

        let _running = self.env.database.begin_statement();
        self.env.calls.begin_client_statement();
        let began = self.activity.begin_statement(&self.env);
        let parameters: Arc<[Value]> = parameters.into();
        let open = self.env.block.transaction();
        let had_drawn = open.is_some_and(|transaction| transaction.has_used_sequence());
        let mut reply = match self.env.time_statement() {
            Some(Duration::ZERO) => Err(pyql_transaction::error::cancelled()),
            None => self.execute_plan(plan, parameters).await,
            Some(limit) => Box::pin(self.execute_within(limit, plan, parameters)).await,
        };

        // The client may see sequence values only if a later leader cannot hand them out again.
        if reply.is_ok()
            && self.env.database.take_used_sequence()
            && let Err(error) = Box::pin(log_sequences(&mut self.env)).await
        {
            reply = Err(error);
        }

        // As in PostgreSQL, any error fails the whole block.
        if (reply.as_ref()).is_err_and(|error| !self.is_overtaken(plan, error)) {
            self.env.fail();
        }

        // As in PostgreSQL, the numbers of a transaction that does not commit stay used.
        let rolls_back = matches!(
            plan.statement,
            Statement::Transaction(TransactionStatement::Rollback { .. })
        );
        if (reply.is_err() || rolls_back)
            && (had_drawn || self.env.database.used_sequence().load(Ordering::Relaxed))
        {
            let cluster = self.env.database.cluster().clone();
            Box::pin(cluster.log_moved_sequences()).await;
        }
        self.end_prefetching();
        self.env.time_transaction();
        self.env.calls.end_client_statement();
        self.activity
            .end_statement(&self.env, plan, began, reply.as_ref().err());
        reply.map_err(|error| unless_partly_committed(&self.env, error))
    }

    /// Whether a statement has failed only because a migration has changed its columns, and has left
    /// nothing behind.
    pub fn is_overtaken(&self, plan: &Plan, error: &Error) -> bool {
        use Statement::{Compound, Delete, Insert, Query, Update};
        let is_plain = matches!(
            plan.statement,
            Query(_) | Insert(_) | Update(_) | Delete(_) | Compound(_)
        );
        // In a block, the error may come from a routine that has written.
        let block = &self.env.block;
        let is_undone = !block.is_open() || !block.is_failed() && !plan.needs_session;
        is_plain && is_undone && error.is_caused_by(ErrorCause::ChangedResult)
    }

    /// Runs a plan and cancels it, including the stream of its rows, after the timeout.
    async fn execute_within(
        &mut self,
        limit: Duration,
        plan: &Arc<Plan>,
        parameters: Arc<[Value]>,
    ) -> Result<Reply> {
        let runtime = self.env.services.runtime().clone();
        let token = self.env.control.token();
        let deadline = runtime.now() + limit;
        let mut timed_out = false;
        // Applies to code that runs for a long time without yielding to the timer below.
        self.env.control.limits().set_deadline(Some(deadline));
        let reply = {
            let mut running = self.execute_plan(plan, parameters);
            loop {
                tokio::select! {
                    biased;
                    reply = &mut running => break reply,
                    () = runtime.sleep_until(deadline), if !timed_out => {
                        timed_out = true;
                        token.cancel();
                    }
                }
            }
        };
        let control = &mut self.env.control;
        control.limits().set_deadline(None);
        control.limit_reply(self.env.database.cluster(), reply, deadline, timed_out)
    }

    /// Runs a statement of the client or of a routine, within the privileges of its authors.
    pub(super) fn execute_plan<'a>(
        &'a mut self,
        plan: &'a Arc<Plan>,
        parameters: Arc<[Value]>,
    ) -> BoxFuture<'a, Result<Reply>> {
        Box::pin(async move {
            let renewed;
            let plan = if plan.is_for(self.env.identity.actor()) {
                plan
            } else {
                renewed = self.planner().plan_again(plan)?;
                &renewed
            };
            let mut session = AuthorScope::enter(self, &plan.authors);
            let reply = if session
                .request
                .may_be_repeated(session.env.settings.parsed())
            {
                Box::pin(session.execute_once(plan, parameters)).await
            } else {
                session.execute_audited(plan, parameters).await
            };
            reply.map_err(|error| session.env.redact(error))
        })
    }

    /// Runs a statement of a request that may have been sent before.
    async fn execute_once(&mut self, plan: &Arc<Plan>, parameters: Arc<[Value]>) -> Result<Reply> {
        match self.request.repeat_action(plan)? {
            RepeatAction::Run => {}
            RepeatAction::Done(tag) => return Ok(done(tag)),
            RepeatAction::RecalledTag => {
                let is_alone = self.env.begin_implicit();
                let reply = self.request.recalled_tag(plan);
                return self.end_if_alone(is_alone, reply).await;
            }
            RepeatAction::RecalledCopy(reply) => {
                self.env.begin_implicit();
                return self.request.recall_copy().map(|()| reply);
            }
            // The key must not get the results of its user's writes.
            RepeatAction::Write if self.env.identity.only_reads() => {}
            RepeatAction::Write => {
                let is_alone = self.env.begin_implicit();
                let earlier = self
                    .request
                    .earlier_answer(&mut self.env, plan, &parameters);
                let reply = match earlier.await.transpose() {
                    Some(reply) => reply,
                    None => self.execute_audited(plan, parameters).await,
                };
                let is_complete = !matches!(reply, Ok(Reply::CopyIn(_)));
                return self.end_if_alone(is_alone && is_complete, reply).await;
            }
        }
        self.execute_audited(plan, parameters).await
    }

    /// Runs a statement, and logs it if it is of a kind that is audited.
    async fn execute_audited(
        &mut self,
        plan: &Arc<Plan>,
        parameters: Arc<[Value]>,
    ) -> Result<Reply> {
        let entry = audit::begin(&self.env, plan, &parameters);
        let reply = self.execute_statement(plan, parameters).await;
        match entry {
            Some(entry) if reply.is_ok() && self.env.block.is_open() => {
                self.env.block.audit(*entry)
            }
            Some(entry) => entry.end_with(reply.as_ref().err()),
            None => {}
        }
        reply
    }

    async fn execute_statement(
        &mut self,
        plan: &Arc<Plan>,
        parameters: Arc<[Value]>,
    ) -> Result<Reply> {
        self.env.identity.check_leaves_nothing(&plan.statement)?;
        self.env.identity.check_api_key(&plan.statement)?;

        // A session that holds too much memory may still run the statements that free it.
        if !releases_memory(&plan.statement) {
            watchdog::check()?;
        }

        match &plan.statement {
            Statement::Transaction(statement) => Box::pin(self.transaction(statement)).await,
            Statement::Session(statement) if statement.has_statements() => {
                Box::pin(self.run_as_one(plan, parameters)).await
            }
            Statement::Procedure(_) => Box::pin(self.run_as_one(plan, parameters)).await,
            Statement::Session(statement) => {
                Box::pin(self.utility(statement, &plan.parameters, parameters)).await
            }
            Statement::Admin(statement) => Box::pin(self.admin(statement)).await,
            Statement::Call(call) => {
                let relayed = self.request.relayed();
                let administration = Administration::new(&mut self.env, relayed);
                let called = Box::pin(administration.call(call, &parameters)).await;
                self.request.end_part();
                called.map(|()| done("CALL"))
            }
            Statement::Maintenance(statement) => Box::pin(maintain(&mut self.env, statement)).await,
            Statement::Nothing { tag, notice } => Ok(self.nothing(plan, tag, notice.as_ref())),
            Statement::Empty => Ok(Reply::Empty),
            Statement::Copy(copy) => self.begin_copy(copy),
            _ if plan.needs_session || plan.has_effects() => {
                Box::pin(self.run_with_effects(plan, parameters)).await
            }
            Statement::Query(query) => {
                match session_functions::run(&mut self.env, query, &parameters).await? {
                    Some(reply) => Ok(reply),
                    None => self.run(plan, parameters).await,
                }
            }
            _ => self.run(plan, parameters).await,
        }
    }
}

/// Whether a statement may run in a failed block, and after the user has lost access.
fn ends_block(statement: &Statement) -> bool {
    use TransactionStatement as T;
    matches!(
        statement,
        Statement::Transaction(
            T::Commit { .. } | T::Rollback { .. } | T::RollbackTo(_) | T::Prepare(_)
        ) | Statement::Empty
    )
}

/// Whether a statement may run although its session holds too much memory.
fn releases_memory(statement: &Statement) -> bool {
    use SessionStatement as S;
    ends_block(statement)
        || matches!(
            statement,
            Statement::Session(S::Discard(_) | S::Deallocate(_) | S::Close(_))
        )
}

/// Logs the sequence values that a statement used, before the client sees
/// them, so that they are not used again.
async fn log_sequences(env: &mut Environment) -> Result<()> {
    match env.block.transaction_mut() {
        Some(transaction) => {
            transaction.log_sequences_at_commit();
            Ok(())
        }
        None => pyql_dispatch::log_sequence_values(env.database.cluster()).await,
    }
}
