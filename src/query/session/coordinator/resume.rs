//! Sessions for follower reads, and sessions that are resumed after a change of the leader.

use std::sync::Arc;

use futures::future::BoxFuture;
use pyql_base::error::{Error, Result, SqlState};
use pyql_manager::GroupServices;
use pyql_parser::command::TransactionModes;
use pyql_plan::Plan;
use pyql_transaction::error::no_access;
use pyql_types::id::Index;
use pyql_types::signal::Turn;

use super::Session;
use crate::failover::SessionState;
use crate::failover::request::EarlierAttempt;
use crate::reply::TransactionStatus;
use crate::transaction::block::TransactionBlock;

impl Session {
    /// Continues a session of an earlier leader. A transaction that was open fails with 40001.
    pub fn resume<'a>(
        services: &'a Arc<GroupServices>,
        number: u64,
        notified_upto: Option<Turn>,
        state: &'a SessionState,
        (status, modes): (TransactionStatus, Option<TransactionModes>),
    ) -> BoxFuture<'a, Result<Session>> {
        Box::pin(async move {
            let catalog = services.catalog();
            let user = catalog.users.get(&state.user).cloned();
            let user = user.ok_or_else(|| no_access(&state.database))?;
            let cluster = services.cluster.get()?;
            cluster.entry()?;
            let mut session = Session::over(state.environment(services, cluster, user));
            let env = &mut session.env;
            env.effects.resume_locks(number, &state.locks)?;
            let listener = &mut session.listener;
            listener
                .resume(&env.effects, &state.channels, notified_upto)
                .await?;
            env.database
                .see(env.database.cluster().replicas.evaluation_index());
            if status != TransactionStatus::Idle {
                let is_failed = status == TransactionStatus::Failed;
                env.block = TransactionBlock::lost(is_failed, modes.unwrap_or_default());
            }
            Ok(session)
        })
    }

    /// Opens a session for follower reads that mirrors one at the leader. Returns `None` if this
    /// node has no replica of the data cluster, or the session needs the leader.
    pub fn for_follower_reads(
        services: &Arc<GroupServices>,
        state: &SessionState,
    ) -> Option<Session> {
        if state.needs_leader() {
            return None;
        }
        let cluster = services.cluster.followed()?;
        let user = services.catalog().users.get(&state.user)?.clone();
        Some(Session::over(state.environment(services, cluster, user)))
    }

    /// Applies a change of the session's state at the leader. Returns `false` if a new session is
    /// needed.
    pub fn adopt(&mut self, state: &SessionState) -> bool {
        state.apply_to(&mut self.env)
    }

    /// Returns the state of the session if it has changed since the last call.
    pub fn take_state(&mut self) -> Option<SessionState> {
        // Each flag must be reset, so `||` would be wrong.
        let has_changed = self.env.settings.take_changed()
            | self.env.database.take_temporary_changed()
            | self.listener.take_changed()
            | self.request.take_logged_locks();
        has_changed.then(|| self.failover().state())
    }

    /// Logs the advisory locks of a relayed session. If that fails, it cannot move to another
    /// leader.
    pub async fn log_locks(&mut self) {
        self.request.log_locks(&self.env.effects).await;
    }

    /// Notes the next statement of a request. Opens an implicit block if it would otherwise commit
    /// without an idempotency record that answers the request.
    pub fn note_statement(&mut self, plan: &Plan) {
        if self.request.note_statement(plan) {
            self.env.begin_implicit();
        }
    }

    /// Looks up a resent request in the log; it was first sent after the entry `since`. The
    /// earlier attempt must already be fenced off. Fails with 08007 if the request cannot be
    /// answered.
    pub fn recall(&mut self, since: Index) -> BoxFuture<'_, Result<EarlierAttempt>> {
        Box::pin(async move {
            let recalled = self.request.recall(&self.env, since).await?;
            if recalled == EarlierAttempt::Committed {
                // The transaction was not lost after all.
                self.env.block.replace_revoked(None);
            }
            Ok(recalled)
        })
    }

    /// Returns the error for the client if the real cause of `error` is the change of the leader.
    pub fn explain_by_failover(&mut self, error: &Error) -> Option<Error> {
        if self.request.is_recalled() {
            return Some(self.request.abandon_recalled());
        }
        // Savepoints and portals were lost with their transaction.
        let is_missing = matches!(
            error.state(),
            SqlState::INVALID_SAVEPOINT_SPECIFICATION | SqlState::INVALID_CURSOR_NAME
        );
        if !is_missing {
            return None;
        }
        self.env.block.revoked().cloned()
    }
}
