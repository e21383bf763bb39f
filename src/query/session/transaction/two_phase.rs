//! PREPARE TRANSACTION, COMMIT PREPARED and ROLLBACK PREPARED.

use std::sync::Arc;

use pyql_base::error::{Error, Result, SqlState};
use pyql_expression::effects::Effects;
use pyql_replication::transaction::cannot_prepare;
use pyql_replication::two_phase::{self, Participant};

use super::control::TransactionControl;
use crate::reply::{Reply, done};

/// The maximum length of an identifier, as in PostgreSQL.
const NAME_BYTES_MAX: usize = 199;

impl TransactionControl<'_> {
    /// Prepares the transaction of the open block. The block has also ended if this fails.
    pub(crate) async fn prepare(&mut self, name: &str) -> Result<()> {
        // After a failover, the first attempt of this request may have prepared it already.
        let prepared = if self.request.is_recalled() {
            Ok(())
        } else {
            self.prepare_block(name).await
        };
        // The rows are with the prepared transaction now, and the settings stay as after a commit.
        self.end_block(prepared.is_ok());
        prepared
    }

    async fn prepare_block(&mut self, name: &str) -> Result<()> {
        self.check_preparable(name)?;
        // Even an empty block is prepared, so that COMMIT PREPARED finds its name.
        self.env.enter_transaction();
        // COMMIT PREPARED must not fail, so deferred constraints are checked now.
        self.complete().await?;
        let transaction = self.env.block.take_transaction();
        let transaction = transaction.ok_or_else(|| Error::internal("no transaction is open"))?;
        let number = self.env.effects.transaction_number(true);
        let number = number.unwrap_or_default();
        two_phase::prepare(self.participant(), transaction, (name, number)).await
    }

    fn check_preparable(&self, name: &str) -> Result<()> {
        let env = &*self.env;
        if let Some(error) = env.block.revoked() {
            return Err(error.clone());
        }
        if name.len() > NAME_BYTES_MAX {
            let message = format!("transaction identifier \"{name}\" is too long");
            return Err(Error::new(SqlState::INVALID_PARAMETER_VALUE, message));
        }
        self.cursors.check_fetched()?;
        Err(cannot_prepare(match env.effects.describe_pending() {
            Some(pending) => pending,
            None if env.database.has_temporary() => "has operated on temporary objects",
            None if self.cursors.has_new_holdable() => "has created a cursor WITH HOLD",
            None if self.request.has_id() => "has a request id",
            None if env.database.cluster().is_system() => "is in the database of the system",
            None => return Ok(()),
        }))
    }

    /// Runs COMMIT PREPARED or ROLLBACK PREPARED.
    pub(crate) async fn finish_prepared(&mut self, name: &str, commits: bool) -> Result<Reply> {
        let tag = if commits {
            "COMMIT PREPARED"
        } else {
            "ROLLBACK PREPARED"
        };
        // The first statement of a pipeline is not yet a part of its implicit transaction.
        if self.env.block.is_explicit() || self.env.block.has_queried() {
            let message = format!("{tag} cannot run inside a transaction block");
            return Err(Error::new(SqlState::ACTIVE_SQL_TRANSACTION, message));
        }
        let is_recalled = self.request.is_recalled();
        let participant = self.participant();
        // A second attempt would fail, since the first attempt has removed the name.
        if !is_recalled {
            two_phase::finish(participant, name, commits).await?;
        }
        self.env.database.see_stable();
        Ok(done(tag))
    }

    fn participant(&mut self) -> Participant {
        let idempotency_record = self.request.take_record();
        Participant {
            cluster: self.env.database.cluster().clone(),
            user: self.env.identity.user().clone(),
            idempotency_record: idempotency_record
                .map(Arc::unwrap_or_clone)
                .unwrap_or_default(),
        }
    }
}
