//! Runs statements whose functions act on the session; see [`super::effects`] and
//! [`super::routines`].
//!
//! Such a statement is always part of a transaction block, and all its rows are computed
//! before the first is sent. No thread of an engine waits for an advisory lock: the
//! evaluation is given up, the session waits, and the statement is evaluated again.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use pyql_base::error::{Error, Result, SqlState};
use pyql_endpoint::RowStream;
use pyql_expression::effects::{AdvisoryLock, Effects};
use pyql_expression::monitor::Interrupt;
use pyql_planner::Plan;
use pyql_planner::statement::Statement;
use pyql_types::{Value, row_bytes};

use super::Session;
use super::cancel::check_cancel;
use super::effects::{Action, Effect};
use super::reply::Reply;

/// The maximum number of times that one statement waits for an advisory lock.
const WAITS_MAX: usize = 10_000;

/// The time for which a statement waits for the sessions that it has terminated, and how often it
/// looks for them.
const TERMINATION_MAX: Duration = Duration::from_secs(2);
const TERMINATION_CHECK: Duration = Duration::from_millis(2);

impl Session {
    pub(super) async fn run_with_effects(
        &mut self,
        plan: &Arc<Plan>,
        parameters: Arc<[Value]>,
    ) -> Result<Reply> {
        let is_alone = self.begin_if_alone();
        let has_written = self
            .block
            .open_transaction()
            .is_some_and(|it| it.schema.is_some());
        self.effects.transaction_number(has_written);
        self.effects.state.lock().statement.variables = Some(self.shared_variables());
        let mut reply = self.run_until_granted(plan, parameters).await;
        // A node that was replaced without noticing must not grant locks.
        let has_new_lock = self.effects.state.lock().statement.has_new_lock;
        if has_new_lock
            && reply.is_ok()
            && let Err(error) = self.dispatch.group.prove_leadership().await
        {
            self.effects.rewind(0);
            reply = Err(error);
        }
        let journal = self.effects.end_statement();
        let terminated: Vec<i32> = journal.iter().filter_map(terminated).collect();
        if reply.is_ok() {
            reply = self.apply_effects(journal).await.and(reply);
        }
        if reply.is_ok() && !terminated.is_empty() {
            reply = self.wait_for_end(&terminated).await.and(reply);
        }
        self.end_if_alone(is_alone, reply).await
    }

    /// Opens a transaction block for one statement unless one is open. Returns whether it has.
    pub(super) fn begin_if_alone(&mut self) -> bool {
        let is_alone = !self.in_block();
        self.begin_implicit();
        is_alone
    }

    /// Ends the block of [`Session::begin_if_alone`] according to the statement's result. One that
    /// needs an answer ahead is left to the front end.
    pub(super) async fn end_if_alone(
        &mut self,
        is_alone: bool,
        reply: Result<Reply>,
    ) -> Result<Reply> {
        if !is_alone {
            return reply;
        }
        if reply.is_err() {
            self.fail();
        } else if let Some(transaction) = self.block.open_transaction() {
            transaction.used_sequence |= self.used_sequence.swap(false, Ordering::Relaxed);
        }
        if self.needs_answer_ahead() {
            return reply;
        }
        self.sync().await.and(reply)
    }

    /// Waits until all rows of a result are computed.
    pub(super) async fn completed(&self, mut reply: Reply) -> Result<Reply> {
        if let Reply::Rows { rows, .. } | Reply::CopyOut { rows, .. } = &mut reply
            && let RowStream::Flowing(batches) = rows
        {
            let mut all = Vec::new();
            let mut bytes = 0;
            while let Some(batch) = batches.recv().await.transpose()? {
                bytes += batch.iter().map(|row| row_bytes(row)).sum::<usize>();
                self.limits.check_gathered(bytes)?;
                all.extend(batch);
            }
            *rows = RowStream::Ready(all);
        }
        Ok(reply)
    }

    async fn run_until_granted(
        &mut self,
        plan: &Arc<Plan>,
        parameters: Arc<[Value]>,
    ) -> Result<Reply> {
        for _ in 0..WAITS_MAX {
            let reply = self.run_to_end(plan, parameters.clone()).await;
            let blocked = self.effects.state.lock().statement.blocked.take();
            let Some(lock) = blocked.filter(|_| reply.is_err()) else {
                return reply;
            };
            self.wait_for_lock(lock).await?;
            self.effects.rewind(0);
        }
        let message = "the statement has waited for too many advisory locks";
        Err(Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message))
    }

    async fn run_to_end(&mut self, plan: &Arc<Plan>, parameters: Arc<[Value]>) -> Result<Reply> {
        if let Statement::Query(query) = &plan.statement
            && !plan.needs_session
            && let Some(reply) = self.run_own(query, &parameters).await?
        {
            return Ok(reply);
        }
        let reply = self.run(plan, parameters).await?;
        self.completed(reply).await
    }

    async fn wait_for_lock(&mut self, lock: AdvisoryLock) -> Result<()> {
        let transaction = self.block.open_transaction().map(|it| it.owner);
        let locks = &self.cluster.advisory;
        let owner = self.effects.owner;
        let waited = self
            .wait_limits()
            .wait(&self.cluster, locks.wait(owner, transaction, lock))
            .await;
        let taken = waited.and_then(|()| self.effects.lock(lock, true));
        taken.map(drop).inspect_err(|_| locks.give_up(owner))
    }

    /// Waits a little for sessions to end, so that the next statement does not find them.
    async fn wait_for_end(&self, processes: &[i32]) -> Result<()> {
        let runtime = self.dispatch.runtime();
        let presences = self.dispatch.presences();
        let deadline = runtime.now() + TERMINATION_MAX;
        while processes.iter().any(|it| presences.get(*it).is_some()) && runtime.now() < deadline {
            check_cancel(&self.token())?;
            runtime.sleep(TERMINATION_CHECK).await;
        }
        Ok(())
    }

    pub(super) async fn apply_effects(&mut self, journal: Vec<Effect>) -> Result<()> {
        for effect in journal {
            match effect {
                // The statement that has called the routine may be evaluated again.
                Effect::Step(step) if self.call_depth > 0 && !self.may_commit => {
                    self.lock_steps.push(step);
                    self.limits.check_gathered(size_of_val(&*self.lock_steps))?;
                }
                Effect::Step(_) => {}
                Effect::NotOwned(lock) => {
                    let message = format!("you don't own a lock of type {}", lock.mode_name());
                    self.warning(SqlState::WARNING, &message);
                }
                Effect::Notify(notification) => {
                    self.at_commit(Action::Notify(Arc::new(notification)))?
                }
                Effect::Interrupt(process, Some((session, how))) => {
                    self.check_unrestricted("interrupt a session")?;
                    (session.interrupt)(how);
                    check_cancel(&self.token())?;
                    if let Some(node) = session.reader {
                        Box::pin(self.dispatch.interrupt_read(node, process, how)).await;
                    }
                }
                Effect::Interrupt(process, None) => {
                    let message = format!("PID {process} is not a PostgreSQL backend process");
                    self.warning(SqlState::WARNING, &message);
                }
                Effect::Set {
                    name,
                    value,
                    is_local,
                } => drop(self.set(&name, value.as_deref(), is_local)?),
            }
        }
        Ok(())
    }
}

/// The process id of the session that an effect terminates.
fn terminated(effect: &Effect) -> Option<i32> {
    match effect {
        Effect::Interrupt(process, Some((_, Interrupt::Terminate))) => Some(*process),
        _ => None,
    }
}
