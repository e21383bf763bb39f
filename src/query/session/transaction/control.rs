//! BEGIN, COMMIT, ROLLBACK and savepoints, applied to all transactional state of a session.
//!
//! Not handled: deferred triggers, which run statements. The session calls them before a commit.

use std::sync::Arc;

use pyql_base::error::{Error, Result, SqlState};
use pyql_parser::command::{TransactionModes, TransactionStatement};
use pyql_raft::command::{CatalogCommand, CheckedCommand};
use pyql_transaction::error::StatementError;
use pyql_types::signal::{Notification, Signal};

use super::block::{SessionMark, TransactionBlock, savepoint_bytes};
use super::role_changes;
use crate::activity::SessionActivity;
use crate::cursor::Cursors;
use crate::effects::ChannelAction;
use crate::effects::listener::ChannelListener;
use crate::environment::Environment;
use crate::failover::request::ClientRequest;

/// The maximum size of the notifications of a transaction in the log.
const LOGGED_BYTES_MAX: usize = 512 << 10;

/// The parts of a session that change with its transaction.
pub(crate) struct TransactionControl<'a> {
    pub(crate) env: &'a mut Environment,
    pub(crate) request: &'a mut ClientRequest,
    pub(crate) cursors: &'a mut Cursors,
    pub(crate) listener: &'a mut ChannelListener,
    pub(crate) activity: &'a mut SessionActivity,
}

impl TransactionControl<'_> {
    pub(crate) fn begin(&mut self, modes: TransactionModes) -> Result<()> {
        self.begin_at(modes, self.env.now())
    }

    /// Runs BEGIN with this value for `now()`.
    pub(crate) fn begin_at(&mut self, modes: TransactionModes, now: i64) -> Result<()> {
        let env = &mut *self.env;
        let was_explicit = env.block.is_explicit();
        env.block.begin(modes, now, env.settings.parsed())?;
        // As in PostgreSQL, a nested BEGIN only warns, and its modes still apply.
        if was_explicit {
            let message = "there is already a transaction in progress";
            env.warning(SqlState::ACTIVE_SQL_TRANSACTION, message);
        }
        Ok(())
    }

    /// Runs SAVEPOINT, RELEASE or ROLLBACK TO. Scripts may do so in an implicit block.
    pub(crate) fn run_savepoint(&mut self, statement: &TransactionStatement) -> Result<()> {
        let env = &mut *self.env;
        match statement {
            TransactionStatement::Savepoint(name) => {
                let settings = env.settings.save();
                let mark = SessionMark {
                    _reservation: env.control.reserve(savepoint_bytes(name, &settings))?,
                    effects: env.effects.savepoint(),
                    settings,
                };
                env.block.savepoint(name, mark);
            }
            TransactionStatement::Release(name) => self.cursors.release(env.block.release(name)?),
            TransactionStatement::RollbackTo(name) => {
                let (depth, mark) = env.block.roll_back_to(name)?;
                self.cursors.roll_back_to(depth);
                env.effects.roll_back(mark.effects);
                env.settings.restore(&mut env.identity, &mark.settings);
                // The rollback may have undone changes of roles.
                if env.block.roles.catalog().is_some() {
                    env.check_access()?;
                }
            }
            _ => return Err(Error::internal("the statement is not about a savepoint")),
        }
        Ok(())
    }

    pub(crate) fn roll_back(&mut self) {
        self.end_block(false);
    }

    /// Ends the block and rolls back whatever is uncommitted. SET keeps its effect if
    /// `is_success`.
    pub(super) fn end_block(&mut self, is_success: bool) {
        let env = &mut *self.env;
        self.request.end_transaction();
        self.activity.count_end(env, is_success);
        env.block = TransactionBlock::default();
        env.effects.end_transaction();
        self.cursors.end_transaction();
        env.settings.end_transaction(&mut env.identity, is_success);
    }

    /// Commits the block. Its notifications are sent and its advisory locks are released when
    /// all replicas have its rows. The block has also ended if this fails.
    pub(crate) async fn commit(&mut self) -> Result<()> {
        let actions = self.env.effects.commit_actions();
        let audited = self.env.block.take_audited();
        let committed = if actions.is_empty() {
            self.commit_block().await
        } else {
            Box::pin(self.commit_with(actions)).await
        };
        for entry in audited {
            entry.end_with(committed.as_ref().err());
        }
        self.env.effects.end_transaction();
        committed
    }

    /// Commits a block that has run LISTEN, UNLISTEN or NOTIFY.
    async fn commit_with(&mut self, actions: Vec<ChannelAction>) -> Result<()> {
        let cluster = self.env.database.cluster().clone();

        // Whatever can refuse the notifications must do so before the commit, while a rollback is
        // still possible.
        let checked = self.check_actions(&actions).await;
        let ticket = checked.and_then(|all| {
            let user = self
                .env
                .services
                .catalog()
                .quota_user(self.env.identity.user());
            let ticket = cluster.channels.enqueue(&user, all.clone())?;
            // The log carries the notifications, so that listeners still get them after a failover.
            if !all.is_empty() && self.env.effects.logs_signals() {
                let logged =
                    Some(all).filter(|all| Notification::bytes_of(all) <= LOGGED_BYTES_MAX);
                let turn = self.env.effects.turn(ticket.number);
                self.request
                    .record_signal(Signal::Notify(turn, logged.unwrap_or_default()));
                self.env.enter_transaction();
            }
            Ok(ticket)
        });
        let ticket = ticket.inspect_err(|_| self.roll_back())?;

        let committed = self.commit_block().await;
        // LISTEN takes effect before the delivery, so the session gets its own notifications.
        if committed.is_ok() {
            for action in actions {
                let effects = &self.env.effects;
                match action {
                    ChannelAction::Listen(channel) => self.listener.listen(effects, channel),
                    ChannelAction::Unlisten(channel) => {
                        self.listener.unlisten(effects, channel.as_deref())
                    }
                    ChannelAction::Notify(_) => {}
                }
            }
        }
        ticket.finish(&committed);
        committed
    }

    /// Fails if the actions cannot take effect. Returns their notifications without duplicates.
    async fn check_actions(&self, actions: &[ChannelAction]) -> Result<Vec<Arc<Notification>>> {
        let effects = &self.env.effects;
        let listens = effects.check_listens(actions)?;
        // The first attempt of a repeated transaction has sent the notifications.
        let notifications = if self.request.was_committed() {
            Vec::new()
        } else {
            ChannelAction::distinct_notifications(actions)
        };
        // Without a log entry, nothing else would show that the listeners have another leader.
        if !self.env.block.has_written_rows()
            && listens + notifications.len() > 0
            && (notifications.is_empty() || !effects.logs_signals())
        {
            self.env.services.group.prove_leadership().await?;
        }
        Ok(notifications)
    }

    async fn commit_block(&mut self) -> Result<()> {
        if let Err(error) = self.before_commit().await {
            self.roll_back();
            return Err(error);
        }
        // Roles are in the system group's log, so changes of roles need a commit in two logs.
        if self.env.block.roles.catalog().is_none() {
            return self.commit_transaction().await;
        }
        Box::pin(self.commit_with_roles()).await
    }

    /// Fails if the block may not commit. Lets cursors WITH HOLD read their remaining rows.
    async fn before_commit(&mut self) -> Result<()> {
        if let Some(error) = self.env.block.revoked() {
            return Err(error.clone());
        }
        self.request.check_id(self.env.settings.parsed())?;
        self.cursors.check_fetched()?;
        self.cursors.hold_declared(&self.env.control.token()).await
    }

    async fn commit_with_roles(&mut self) -> Result<()> {
        let admin = self.env.catalog_admin();
        let commands = self.complete_with_roles().await;
        let commands = commands.inspect_err(|_| self.roll_back())?;
        // Another leader then tells the client that the outcome is unknown.
        self.request.end_part();
        let admin = admin.for_request(self.request.relayed());
        // Roles are logged first, because the transaction's grants may name them.
        for (done, command) in commands.iter().enumerate() {
            let command = CheckedCommand::clone(command);
            if let Err(error) = admin.change_checked(command).await {
                self.undo_roles(&commands[..done], &error).await;
                self.roll_back();
                return Err(error);
            }
        }
        let committed = self.commit_transaction().await;
        if let Err(error) = &committed {
            self.undo_roles(&commands, error).await;
        }
        committed
    }

    /// Runs every check that can fail the commit, before any role change is logged. Returns the
    /// role changes.
    async fn complete_with_roles(&mut self) -> Result<Vec<Arc<CheckedCommand>>> {
        self.complete().await?;
        let env = &mut *self.env;
        env.block
            .roles
            .refresh(&env.services, &env.effects, env.control.limits())?;
        let commands = env.effects.role_changes();
        for command in &commands {
            // Others may have granted something to the role since the statement.
            if let CatalogCommand::DropUser { id } = command.command {
                role_changes::check_unnamed(&env.services, id).await?;
            }
        }
        Ok(commands)
    }

    /// Runs the checks that the transaction has deferred to its end.
    pub(super) async fn complete(&mut self) -> Result<()> {
        let env = &mut *self.env;
        let schema = env.schema()?;
        let context = env.context(&schema);
        let limits = env.wait_limits();
        if let Some(transaction) = env.block.transaction_mut() {
            let completed = pyql_dispatch::complete(transaction, &context, &schema, &limits);
            completed.await.map_err(StatementError::into_error)?;
        }
        Ok(())
    }

    /// Reverts the `logged` role changes after the commit has failed, as far as possible.
    async fn undo_roles(&mut self, logged: &[Arc<CheckedCommand>], error: &Error) {
        // If the outcome is unknown, the transaction may have committed and then needs its roles.
        if error.state() != SqlState::OUTCOME_UNKNOWN
            && !role_changes::undo(&self.env.services, logged).await
        {
            let message = "the transaction has failed, but changes of roles that it made remain";
            self.env.warning(SqlState::WARNING, message);
        }
    }

    async fn commit_transaction(&mut self) -> Result<()> {
        let env = &mut *self.env;
        let transaction = std::mem::take(&mut env.block).take_transaction();
        self.cursors.end_transaction();
        let settings = env.settings.save();
        env.settings.end_transaction(&mut env.identity, true);

        let idempotency_record = self.request.take_record();
        // A block that has only read under READ COMMITTED has nothing to log or to unlock.
        let Some(mut transaction) = transaction else {
            self.activity.count_end(env, true);
            return Ok(());
        };

        transaction.set_idempotency_record(idempotency_record);
        let schema = env.database.schema(transaction.draft().schema().cloned())?;
        let context = env.context(&schema);
        let wait_limits = env.wait_limits();
        let committed = pyql_dispatch::commit(transaction, &context, &schema, &wait_limits).await;
        self.activity.count_end(env, committed.is_ok());

        // A COMMIT that fails is a rollback, also of SET and SET ROLE.
        if committed.is_err() {
            env.settings.restore(&mut env.identity, &settings);
            env.settings.end_transaction(&mut env.identity, false);
        }
        committed
            .map(drop)
            .map_err(|refused| env.redact(refused.into_error()))
    }
}
