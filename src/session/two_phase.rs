//! PREPARE TRANSACTION, COMMIT PREPARED and ROLLBACK PREPARED.

use std::sync::Arc;

use pyql_base::error::{Error, Result, SqlState};
use pyql_catalog::group::FORMAT_TWO_PHASE;
use pyql_expression::effects::Effects;
use pyql_leader::refused::Refused;
use pyql_leader::transaction::cannot_prepare;
use pyql_leader::two_phase;
use pyql_leader::two_phase::Participant;
use pyql_planner::statement::Statement;

use super::Session;
use super::block::{Kind, Recorded};
use super::effects::Pending;
use super::reply::{Reply, done};

/// The maximum length of an identifier, as in PostgreSQL.
const NAME_BYTES_MAX: usize = 199;

impl Session {
    pub(super) async fn prepare_transaction(&mut self, name: &str) -> Result<Reply> {
        if self.block.kind != Kind::Explicit {
            let message = "there is no transaction in progress";
            self.warning(SqlState::NO_ACTIVE_SQL_TRANSACTION, message);
        }
        if self.block.failed || !self.in_block() {
            self.end_rolled_back();
            return Ok(done("ROLLBACK"));
        }
        let prepared = if self.block.recorded.is_recalled {
            Ok(())
        } else {
            self.prepare_block(name).await
        };
        // The rows are with the prepared transaction now, and the settings stay as after a commit.
        let outside = self.block.outside.take_if(|_| prepared.is_ok());
        self.restore_settings(outside, true);
        self.end_block(prepared.is_ok());
        prepared.map(|()| done("PREPARE TRANSACTION"))
    }

    async fn prepare_block(&mut self, name: &str) -> Result<()> {
        if self.block.revoked.is_none() {
            self.call_deferred(true).await?;
        }
        self.check_preparable(name)?;
        self.enter_transaction(&Statement::Empty, false)?;
        let schema = self.schema()?;
        let context = self.context(&schema);
        let limits = self.wait_limits();
        let transaction = self.block.transaction.take();
        let mut transaction =
            transaction.ok_or_else(|| Error::internal("no transaction is open"))?;
        let completed = pyql_dispatch::complete(&mut transaction, &context, &schema, &limits);
        completed.await.map_err(Refused::into_error)?;
        let number = self.effects.transaction_number(true).unwrap_or_default();
        let recorded = std::mem::take(&mut self.block.recorded);
        two_phase::prepare(self.participant(recorded), transaction, (name, number)).await
    }

    fn check_preparable(&mut self, name: &str) -> Result<()> {
        if let Some(error) = self.block.revoked.take() {
            return Err(error);
        }
        if name.len() > NAME_BYTES_MAX {
            let message = format!("transaction identifier \"{name}\" is too long");
            return Err(Error::new(SqlState::INVALID_PARAMETER_VALUE, message));
        }
        let catalog = self.dispatch.catalog();
        catalog.expect_format(FORMAT_TWO_PHASE, "prepared transactions")?;
        let refused = match self.effects.state.lock().pending.first() {
            Some(Pending::Commit { .. }) => "has executed LISTEN, UNLISTEN, or NOTIFY",
            Some(Pending::Roles(_)) => "has changed roles",
            Some(Pending::Unlock(_)) => "has advisory locks",
            None if self.temporary.is_used() => "has operated on temporary objects",
            None if self.cursors.values().any(|it| it.hold && !it.held) => {
                "has created a cursor WITH HOLD"
            }
            None if self.block.recorded.client.is_some() => "has a request id",
            None if self.cluster.is_system() => "is in the database of the system",
            None => return Ok(()),
        };
        Err(cannot_prepare(refused))
    }

    pub(super) async fn finish_prepared(&mut self, name: &str, commits: bool) -> Result<Reply> {
        let tag = if commits {
            "COMMIT PREPARED"
        } else {
            "ROLLBACK PREPARED"
        };
        // The first statement of a pipeline is not yet a part of its implicit transaction.
        if self.block.kind == Kind::Explicit || self.block.queried {
            let message = format!("{tag} cannot run inside a transaction block");
            return Err(Error::new(SqlState::ACTIVE_SQL_TRANSACTION, message));
        }
        let recorded = std::mem::take(&mut self.block.recorded);
        let is_recalled = recorded.is_recalled;
        let participant = self.participant(recorded);
        if !is_recalled {
            two_phase::finish(participant, name, commits).await?;
        }
        self.seen = self.seen.max(self.cluster.replicas.stable());
        Ok(done(tag))
    }

    fn participant(&mut self, recorded: Recorded) -> Participant {
        Participant {
            cluster: self.cluster.clone(),
            user: self.user.clone(),
            receipt: self
                .receipt(recorded)
                .map(Arc::unwrap_or_clone)
                .unwrap_or_default(),
        }
    }
}
