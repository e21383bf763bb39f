//! The cursors of scripts, and their COMMIT and ROLLBACK.

use std::sync::atomic::Ordering;

use pyql_base::error::{Error, Result, SqlState};
use pyql_planner::interpreter::Opening;

use super::Session;
use super::fetch::{Declared, no_cursor};

impl Session {
    /// Ends the transaction in the middle of DO or CALL, and begins another.
    pub(super) async fn end_in_script(&mut self, commits: bool, and_chain: bool) -> Result<()> {
        let refused = |message| {
            Err(Error::new(
                SqlState::INVALID_TRANSACTION_TERMINATION,
                message,
            ))
        };
        match (self.may_commit, self.block.depth(), commits) {
            (false, ..) => return refused("invalid transaction termination"),
            (_, 1.., true) => return refused("cannot commit while a subtransaction is active"),
            (_, 1.., false) => return refused("cannot roll back while a subtransaction is active"),
            _ if self.parsed.request_id.is_some() => {
                return Err(Error::unsupported(
                    "COMMIT or ROLLBACK in a script with a request id",
                ));
            }
            _ => {}
        }
        let token = self.token();
        let modes = self.block.modes;
        for cursor in self
            .cursors
            .values_mut()
            .filter(|it| it.is_of_loop && !it.held)
        {
            cursor.hold(&token).await?;
        }
        // The receipt of this transaction must not pass for that of the whole request.
        self.end_part_of_request();
        let mut ended = Ok(());
        if commits {
            if let Some(transaction) = self.block.open_transaction() {
                transaction.used_sequence |= self.used_sequence.swap(false, Ordering::Relaxed);
            }
            let has_changes = self.has_changes();
            ended = self.end_committed().await;
            self.has_committed_part |= has_changes && ended.is_ok();
        } else {
            self.end_rolled_back();
        }
        self.begin_implicit();
        if and_chain {
            self.block.modes = modes;
        }
        ended
    }

    /// The errors for a change of the leader invite the client to try again, which would repeat
    /// what a script has committed.
    pub(super) fn unless_partly_committed(&self, error: Error) -> Error {
        let invites = matches!(
            error.state(),
            SqlState::SERIALIZATION_FAILURE | SqlState::CANNOT_CONNECT_NOW
        );
        if self.has_committed_part && invites && self.cluster.log.check_tenure().is_err() {
            Error::new(
                SqlState::OUTCOME_UNKNOWN,
                "the leader was lost after the statement had committed a part of its work",
            )
        } else {
            error
        }
    }

    pub(super) async fn open_in_script(&mut self, opening: Opening) -> Result<String> {
        let unnamed = || format!("<unnamed portal {}>", self.cursors_opened + 1);
        let name = opening.name.unwrap_or_else(unnamed);
        let text = opening.plan.text.clone();
        if self.cursors.contains_key(&name) {
            let message = format!("cursor \"{name}\" already in use");
            return Err(Error::new(SqlState::DUPLICATE_CURSOR, message));
        }
        let declared = Declared {
            name: &name,
            text: &text,
            source: &text,
            scroll: opening.scroll,
            hold: false,
            binary: false,
        };
        self.open_cursor(declared, opening.plan, opening.parameters.into())
            .await?;
        if let Some(cursor) = self.cursors.get_mut(&name) {
            cursor.is_of_loop = opening.is_of_loop;
        }
        Ok(name)
    }

    pub(super) fn close_in_script(&mut self, name: &str, is_of_loop: bool) -> Result<()> {
        let cursor = self.cursors.get(name).ok_or_else(|| no_cursor(name))?;
        if cursor.is_of_loop && !is_of_loop {
            let message = format!("cannot drop pinned portal \"{name}\"");
            return Err(Error::new(SqlState::INVALID_CURSOR_STATE, message));
        }
        self.close_cursor(Some(name)).map(drop)
    }
}
