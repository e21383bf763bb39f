//! Stores the [term](crate::term) of the writer's leader with the position.

use pyql_engine::StorageError;

use super::{State, Writer};
use crate::term::deposed;

impl Writer {
    /// Raises the stored term, so that an earlier leader cannot write even while this leader has no
    /// session. A crash of the server can undo that, so each new writer repeats it.
    pub(super) async fn store_term(&mut self) -> Result<(), StorageError> {
        let position = self.log_position;
        let is_replica = !self.is_damaged && self.cluster.is_some();
        let Some(term) = self.term.filter(|own| is_replica && *own > position.term) else {
            return Ok(());
        };
        self.state = State::InDoubt;
        match self
            .deliver((term, position.applied), &[], &mut |_| {})
            .await
        {
            Ok(_) => self.state = State::Ready,
            // No earlier leader can write either, and the next delivery reports the cause.
            Err(error) => tracing::debug!(%error, "the term was not stored"),
        }
        self.recover_position().await
    }

    /// Fails if a later leader has stored its term.
    pub(super) fn check_term(&self) -> Result<(), StorageError> {
        if self.term.is_some_and(|own| own < self.log_position.term) {
            return Err(deposed());
        }
        Ok(())
    }
}
