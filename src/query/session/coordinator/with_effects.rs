//! Runs statements whose functions act on the session; see [`crate::effects`] and
//! [`super::routines`].
//!
//! Such a statement is always part of a transaction block, and all its rows are computed before
//! the first is sent. No thread of an engine waits for an advisory lock: the evaluation is
//! abandoned, the session waits, and the statement is evaluated again.

use std::sync::Arc;
use std::time::Duration;

use pyql_base::error::{Error, Result, SqlState};
use pyql_base::limits::Limits;
use pyql_endpoint::RowStream;
use pyql_expression::effects::Effects;
use pyql_expression::monitor::Interrupt;
use pyql_plan::Plan;
use pyql_plan::statement::Statement;
use pyql_types::{Value, row_bytes};

use super::Session;
use crate::effects::{ChannelAction, SessionEffect};
use crate::environment::Environment;
use crate::reply::Reply;
use crate::session_functions;
use crate::settings::statements::set;

/// The maximum number of times that one statement waits for an advisory lock.
const WAITS_MAX: usize = 10_000;

/// The time for which a statement waits for the sessions that it has terminated.
const TERMINATION_MAX: Duration = Duration::from_secs(2);

/// The pause between two checks whether terminated sessions have ended.
const TERMINATION_CHECK: Duration = Duration::from_millis(2);

impl Session {
    pub(super) async fn run_with_effects(
        &mut self,
        plan: &Arc<Plan>,
        parameters: Arc<[Value]>,
    ) -> Result<Reply> {
        let env = &mut self.env;
        let is_alone = env.begin_implicit();
        let transaction = env.block.transaction();
        let has_written = transaction.is_some_and(|open| open.draft().schema().is_some());
        env.effects.transaction_number(has_written);
        env.effects.begin_statement(env.settings.shared());
        let mut reply = self.run_until_granted(plan, parameters).await;
        let env = &mut self.env;
        // A node that was replaced without noticing must not grant locks.
        if env.effects.has_new_lock()
            && reply.is_ok()
            && let Err(error) = env.services.group.prove_leadership().await
        {
            env.effects.rewind(0);
            reply = Err(error);
        }
        let journal = env.effects.end_statement();
        let terminated: Vec<i32> = journal.iter().filter_map(terminated).collect();
        if reply.is_ok() {
            reply = apply_effects(env, journal).await.and(reply);
        }
        if reply.is_ok() && !terminated.is_empty() {
            reply = wait_for_end(env, &terminated).await.and(reply);
        }
        self.end_if_alone(is_alone, reply).await
    }

    /// Evaluates a statement until it gets all advisory locks that it waits for.
    async fn run_until_granted(
        &mut self,
        plan: &Arc<Plan>,
        parameters: Arc<[Value]>,
    ) -> Result<Reply> {
        for _ in 0..WAITS_MAX {
            let reply = self.run_to_end(plan, parameters.clone()).await;
            let env = &self.env;
            let lock = match env.effects.take_blocked() {
                Some(lock) if reply.is_err() => lock,
                _ => return reply,
            };
            let transaction = env.block.transaction().map(|open| open.owner());
            env.effects
                .wait_for_lock(lock, transaction, env.wait_limits())
                .await?;
            env.effects.rewind(0);
        }
        let message = "the statement has waited for too many advisory locks";
        Err(Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message))
    }

    async fn run_to_end(&mut self, plan: &Arc<Plan>, parameters: Arc<[Value]>) -> Result<Reply> {
        if let Statement::Query(query) = &plan.statement
            && !plan.needs_session
            && let Some(reply) = session_functions::run(&mut self.env, query, &parameters).await?
        {
            return Ok(reply);
        }
        let reply = self.run(plan, parameters).await?;
        completed(reply, self.env.control.limits()).await
    }
}

/// Waits until all rows of a result are computed.
pub(super) async fn completed(mut reply: Reply, limits: &Limits) -> Result<Reply> {
    if let Reply::Rows { rows, .. } = &mut reply
        && let RowStream::Flowing(batches) = rows
    {
        let mut all = Vec::new();
        let mut bytes = 0;
        while let Some(batch) = batches.recv().await.transpose()? {
            bytes += batch.iter().map(|row| row_bytes(row)).sum::<usize>();
            limits.check_collected(bytes)?;
            all.extend(batch);
        }
        *rows = RowStream::Ready(all);
    }
    Ok(reply)
}

/// Waits a little for sessions to end, so that the next statement does not find them.
async fn wait_for_end(env: &Environment, processes: &[i32]) -> Result<()> {
    let runtime = env.services.runtime();
    let registry = env.services.registry();
    let deadline = runtime.now() + TERMINATION_MAX;
    while processes.iter().any(|id| registry.get(*id).is_some()) && runtime.now() < deadline {
        env.control.check_cancel()?;
        runtime.sleep(TERMINATION_CHECK).await;
    }
    Ok(())
}

/// Applies the effects that the functions of a statement have recorded.
pub(super) async fn apply_effects(
    env: &mut Environment,
    journal: Vec<SessionEffect>,
) -> Result<()> {
    for effect in journal {
        match effect {
            SessionEffect::Step(step) => env.calls.note_lock_step(step, env.control.limits())?,
            SessionEffect::Export(name) => {
                env.enter_transaction();
                let schema = env.schema()?;
                let cancel = env.control.token();
                let transaction = env.block.transaction_mut();
                let transaction = transaction
                    .ok_or_else(|| Error::unsupported("pg_export_snapshot() at this place"))?;
                let exported = Box::pin(pyql_dispatch::export_snapshot(
                    transaction,
                    &schema,
                    name,
                    &cancel,
                ));
                exported.await.map_err(|error| error.into_error())?;
            }
            SessionEffect::NotOwned(lock) => {
                let message = format!("you don't own a lock of type {}", lock.mode_name());
                env.warning(SqlState::WARNING, &message);
            }
            SessionEffect::Notify(notification) => {
                env.identity.check_writing_key("send notifications")?;
                let action = ChannelAction::Notify(Arc::new(notification));
                env.effects.at_commit(action, &env.control)?;
            }
            SessionEffect::Interrupt(process, Some((session, how))) => {
                env.identity.check_unrestricted("interrupt a session")?;
                (session.interrupt)(how);
                env.control.check_cancel()?;
                Box::pin(
                    env.services
                        .node_services
                        .interrupt_elsewhere(process, &session, how),
                )
                .await;
            }
            SessionEffect::Interrupt(process, None) => {
                let message = format!("PID {process} is not a PostgreSQL backend process");
                env.warning(SqlState::WARNING, &message);
            }
            SessionEffect::Set {
                name,
                value,
                is_local,
            } => set(env, &name, value.as_deref(), is_local)?,
        }
    }
    Ok(())
}

/// Returns the process id of the session that an effect terminates.
fn terminated(effect: &SessionEffect) -> Option<i32> {
    match effect {
        SessionEffect::Interrupt(process, Some((_, Interrupt::Terminate))) => Some(*process),
        _ => None,
    }
}
