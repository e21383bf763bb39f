//! The statements that control transactions, and the deferred triggers that a commit calls.

use futures::future::BoxFuture;
use pyql_base::error::{Error, Result, SqlState};
use pyql_dispatch::{RoutineCaller, WriteExecutor};
use pyql_expression::invocation::Firing;
use pyql_parser::command::{Isolation, LockMode, TransactionStatement};
use pyql_replication::transaction::ReadState;
use pyql_transaction::error::StatementError;
use pyql_transaction::lock::{Contended, LockKey, Mode};
use pyql_types::id::TableId;

use super::Session;
use super::running::borrow_transaction;
use crate::environment::Environment;
use crate::identity::AuthorScope;
use crate::reply::{Reply, done};
use crate::settings::statements::set_default_modes;
use crate::transaction::constraint::deferrable_keys;

impl Session {
    /// Begins an implicit transaction block, for a simple query with several
    /// statements or for a pipeline. [`Session::sync`] ends it.
    pub fn begin_implicit(&mut self) {
        self.env.begin_implicit();
    }

    /// Notes that the next statement is part of a pipeline.
    pub fn note_pipeline(&mut self) {
        self.env.block.note_pipeline();
    }

    /// Marks the transaction as failed after an error of the front end, such as
    /// an invalid Bind message.
    pub fn fail(&mut self) {
        self.env.fail();
    }

    /// Ends an implicit transaction block: commits it unless a statement failed.
    pub async fn sync(&mut self) -> Result<()> {
        if !self.env.block.is_implicit() {
            return Ok(());
        }
        if self.env.block.is_failed() {
            self.transactions().roll_back();
            return Ok(());
        }
        let committed = self.commit().await;
        committed.map_err(|error| unless_partly_committed(&self.env, error))
    }

    /// Whether the session may hold locks.
    pub fn may_hold_locks(&self) -> bool {
        self.env.block.transaction().is_some() || self.env.effects.has_locked()
    }

    /// Rolls the open transaction back if the user has lost access. Called while
    /// the client is idle, so that others do not wait for its locks. Fails if the
    /// session must end, because it may have advisory locks.
    pub fn release_if_revoked(&mut self) -> Result<()> {
        let env = &mut self.env;
        // A transaction that was lost with its leader says nothing about the user's privileges.
        let lost = env.block.replace_revoked(None);
        let access = env.check_access();
        env.block.replace_revoked(lost);
        match access {
            Err(error) if env.effects.has_locked() => return Err(error),
            Err(error) => env.block.revoke(error),
            Ok(()) => {}
        }
        Ok(())
    }

    /// Commits or rolls back the implicit block that was opened for a single statement, if
    /// `is_alone`. A block that needs a provisional answer is left to the front end.
    pub(super) async fn end_if_alone(
        &mut self,
        is_alone: bool,
        reply: Result<Reply>,
    ) -> Result<Reply> {
        if !is_alone {
            return reply;
        }
        if reply.is_err() {
            self.env.fail();
        } else {
            self.env.log_sequences_at_commit();
        }
        if self.request.needs_answer_ahead(&self.env) {
            return reply;
        }
        self.sync().await.and(reply)
    }

    pub(super) async fn transaction(&mut self, statement: &TransactionStatement) -> Result<Reply> {
        use TransactionStatement as T;
        let tag = match statement {
            T::Begin(modes) => self.transactions().begin(*modes).map(|()| "BEGIN"),
            T::Start(modes) => self
                .transactions()
                .begin(*modes)
                .map(|()| "START TRANSACTION"),
            T::Commit { and_chain } => self.end_explicitly(true, *and_chain).await,
            T::Rollback { and_chain } => self.end_explicitly(false, *and_chain).await,
            T::Prepare(name) => self.prepare_transaction(name).await,
            T::Finish { name, commits } => {
                return self.transactions().finish_prepared(name, *commits).await;
            }
            T::Savepoint(_) | T::Release(_) | T::RollbackTo(_) => {
                let (name, tag) = match statement {
                    T::Savepoint(_) => ("SAVEPOINT", "SAVEPOINT"),
                    T::Release(_) => ("RELEASE SAVEPOINT", "RELEASE"),
                    _ => ("ROLLBACK TO SAVEPOINT", "ROLLBACK"),
                };
                if !self.env.block.is_explicit() {
                    return Err(needs_block(name));
                }
                self.transactions().run_savepoint(statement).map(|()| tag)
            }
            T::Modes(_) if !self.env.block.is_open() => {
                let message = "SET TRANSACTION can only be used in transaction blocks";
                self.env
                    .warning(SqlState::NO_ACTIVE_SQL_TRANSACTION, message);
                Ok("SET")
            }
            T::Modes(modes) => {
                let defaults = self.env.settings.parsed();
                self.env.block.set_modes(*modes, defaults).map(|()| "SET")
            }
            T::Snapshot(name) => Box::pin(self.set_snapshot(name)).await.map(|()| "SET"),
            T::SessionModes(modes) => set_default_modes(&mut self.env, *modes).map(|()| "SET"),
            T::Constraints { names, deferred } => {
                let set = self.set_constraints(names.as_deref(), *deferred);
                set.await.map(|()| "SET CONSTRAINTS")
            }
            T::Lock {
                tables,
                mode,
                no_wait,
            } => {
                let locked = self.lock_tables(tables, *mode, *no_wait);
                locked.await.map(|()| "LOCK TABLE")
            }
        };
        tag.map(done)
    }

    async fn set_snapshot(&mut self, name: &str) -> Result<()> {
        let env = &mut self.env;
        let isolation = env.block.isolation(env.settings.parsed());
        if env.block.has_queried() || env.block.depth() > 0 {
            let message = "SET TRANSACTION SNAPSHOT must be called before any query";
            return Err(Error::new(SqlState::ACTIVE_SQL_TRANSACTION, message));
        }
        if !isolation.keeps_snapshot() {
            let message = "a snapshot-importing transaction must have isolation level SERIALIZABLE or REPEATABLE READ";
            return Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message));
        }
        // The changes that its reads could conflict with were not recorded.
        if isolation == Isolation::Serializable && !env.is_read_only() {
            return Err(Error::unsupported(
                "importing a snapshot under SERIALIZABLE without READ ONLY",
            ));
        }
        env.enter_transaction();
        let transaction = env.block.transaction_mut();
        let transaction = transaction.ok_or_else(|| needs_block("SET TRANSACTION SNAPSHOT"))?;
        pyql_dispatch::import_snapshot(transaction, name).await
    }

    /// Runs COMMIT or ROLLBACK, and returns the tag for what has happened.
    async fn end_explicitly(&mut self, commits: bool, and_chain: bool) -> Result<&'static str> {
        let tag = |commits| if commits { "COMMIT" } else { "ROLLBACK" };
        if !self.env.block.is_explicit() {
            if and_chain {
                return Err(needs_block(&format!("{} AND CHAIN", tag(commits))));
            }
            warn_of_no_transaction(&mut self.env);
        }
        let chained = if and_chain {
            self.env.block.modes()
        } else {
            None
        };
        // As in PostgreSQL, COMMIT of a failed block is no error, and answers ROLLBACK.
        let commits = commits && !self.env.block.is_failed();
        if commits {
            self.commit().await?;
        } else {
            self.transactions().roll_back();
        }
        if let Some(modes) = chained {
            self.transactions().begin(modes)?;
        }
        Ok(tag(commits))
    }

    /// Calls the deferred triggers and commits the block. The block has also ended if this fails.
    pub(super) fn commit(&mut self) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move {
            // A revoked transaction has lost its rows, so its triggers must not run.
            if self.env.block.deferred.is_pending() && self.env.block.revoked().is_none() {
                let called = Box::pin(self.call_deferred(true)).await;
                called.inspect_err(|_| self.transactions().roll_back())?;
            }
            self.transactions().commit().await
        })
    }

    async fn prepare_transaction(&mut self, name: &str) -> Result<&'static str> {
        if !self.env.block.is_explicit() {
            warn_of_no_transaction(&mut self.env);
        }
        if self.env.block.is_failed() || !self.env.block.is_open() {
            self.transactions().roll_back();
            return Ok("ROLLBACK");
        }
        // The triggers have run in the first attempt of a recalled request.
        if !self.request.is_recalled() && self.env.block.revoked().is_none() {
            let called = self.call_deferred(true).await;
            called.inspect_err(|_| self.transactions().roll_back())?;
        }
        self.transactions().prepare(name).await?;
        Ok("PREPARE TRANSACTION")
    }

    /// Calls the deferred triggers: all, or those that SET CONSTRAINTS has made immediate.
    async fn call_deferred(&mut self, all: bool) -> Result<()> {
        let mut next = 0;
        let deferral = (!all).then(|| self.env.block.deferral().clone());
        while let Some((at, invocation, authors)) =
            self.env.block.deferred.take(next, deferral.as_ref())
        {
            next = at + 1;
            let schema = self.env.schema()?;
            let exists = |firing: &Firing| {
                let mut triggers = schema.triggers_of(firing.table.id).iter();
                triggers.any(|trigger| trigger.id == firing.trigger.id)
            };
            // The transaction may have dropped the trigger since it queued the call.
            if invocation.firing.as_ref().is_some_and(exists) {
                self.env.control.check_cancel()?;
                self.env.enter_transaction();
                let mut transaction = borrow_transaction(&mut self.env)?;
                let mut session = AuthorScope::enter(&mut *self, &authors);
                let called =
                    RoutineCaller::call(&mut *session, &mut transaction, &invocation).await;
                drop(session);
                self.env.block.put_transaction(*transaction);
                self.env.log_sequences_at_commit();
                called?;
            }
        }
        Ok(())
    }

    async fn set_constraints(
        &mut self,
        names: Option<&[(Option<String>, String)]>,
        deferred: bool,
    ) -> Result<()> {
        let schema = self.env.schema()?;
        let keys = names.map(|names| deferrable_keys(&self.env.context(&schema), names, deferred));
        let keys = keys.transpose()?;
        let keys = keys.as_deref();
        if !self.env.block.is_open() {
            let message = "SET CONSTRAINTS can only be used in transaction blocks";
            self.env
                .warning(SqlState::NO_ACTIVE_SQL_TRANSACTION, message);
            return Ok(());
        }
        self.env.block.set_constraints(keys, deferred);
        // IMMEDIATE also applies to the checks that earlier statements have deferred.
        if !deferred && self.env.block.transaction().is_some() {
            let check =
                async |executor: &mut WriteExecutor<'_>| executor.check_deferred(keys).await;
            self.with_executor(check).await?;
            self.call_deferred(false).await?;
        }
        Ok(())
    }

    async fn lock_tables(
        &mut self,
        tables: &[TableId],
        mode: LockMode,
        no_wait: bool,
    ) -> Result<()> {
        if !self.env.block.is_open() {
            return Err(needs_block("LOCK TABLE"));
        }
        // LOCK is no query, so the isolation level can still change after it.
        self.env.open_transaction();
        let mode = match mode {
            LockMode::AccessShare => Mode::KeyShare,
            LockMode::RowShare => Mode::RowShare,
            LockMode::RowExclusive => Mode::Intent,
            LockMode::Share => Mode::Share,
            LockMode::Exclusive => Mode::ForUpdate,
        };
        let contended = if no_wait {
            Contended::Fail
        } else {
            Contended::Wait
        };
        self.with_executor(async |executor: &mut WriteExecutor<'_>| {
            for table in tables {
                let key = LockKey::table(*table);
                let wait_limits = executor.wait_limits.clone();
                executor
                    .transaction
                    .lock(key, mode, ReadState::Fresh, contended, &wait_limits)
                    .await?;
            }
            Ok(())
        })
        .await
    }

    /// Runs a function with an executor for the block's open transaction.
    pub(super) async fn with_executor<T>(
        &mut self,
        act: impl AsyncFnOnce(&mut WriteExecutor<'_>) -> Result<T, StatementError>,
    ) -> Result<T> {
        let schema = self.env.schema()?;
        let context = self.env.context(&schema);
        let wait_limits = self.env.wait_limits();
        let mut transaction = borrow_transaction(&mut self.env)?;
        let has_routines = !schema.routines.is_empty();
        let mut executor = WriteExecutor::new(&mut transaction, schema, context, wait_limits);
        executor.caller = has_routines.then_some(&mut *self);
        let done = act(&mut executor).await;
        drop(executor);
        self.env.block.put_transaction(*transaction);
        done.map_err(|refused| self.env.redact(refused.into_error()))
    }
}

/// Replaces the error for a change of the leader if a script has committed a part of its work.
/// That error invites the client to try again, which would repeat the part.
pub(super) fn unless_partly_committed(env: &Environment, error: Error) -> Error {
    let invites_retry = matches!(
        error.state(),
        SqlState::SERIALIZATION_FAILURE | SqlState::CANNOT_CONNECT_NOW
    );
    if invites_retry
        && env.calls.has_committed_part()
        && env.database.cluster().log.check_leading().is_err()
    {
        let message = "the leader was lost after the statement had committed a part of its work";
        return Error::new(SqlState::OUTCOME_UNKNOWN, message);
    }
    error
}

fn warn_of_no_transaction(env: &mut Environment) {
    let message = "there is no transaction in progress";
    env.warning(SqlState::NO_ACTIVE_SQL_TRANSACTION, message);
}

pub(super) fn needs_block(statement: &str) -> Error {
    let message = format!("{statement} can only be used in transaction blocks");
    Error::new(SqlState::NO_ACTIVE_SQL_TRANSACTION, message)
}
