//! Has a source that has lost its tables create them again, so that a repair can fill them.

use pyql_catalog::ReplicaState;
use pyql_engine::source::message::{Refill, SourceAnswer, SourceError, SourceRequest};

use crate::failure::Result;
use crate::migration::Migration;

impl Migration {
    /// Returns notes on what is left out, or `None` if the source was not changed.
    pub(crate) async fn prepare_refill(&self, is_commanded: bool) -> Result<Option<Vec<String>>> {
        if self.sole_source()? == Some(self.site.source()?.database) {
            return Ok(None);
        }
        let request = SourceRequest::Refill(Refill {
            schema: self.site.adopted()?,
            number: self.site.source()?.number,
            write_to: self.manager.joins.write_location()?,
            is_commanded,
            logged: self.site.cluster.definition()?.source_definitions.clone(),
        });
        match self.handle()?.endpoint.ask_source(request).await {
            Ok(SourceAnswer::Refilling(notes)) => Ok(Some(notes)),
            Err(SourceError::Failed(reason)) if is_commanded => {
                let message =
                    format!("the source's tables cannot be checked: {reason}. Start its agent");
                Err(SourceError::Failed(message).into())
            }
            Ok(_) | Err(SourceError::Failed(_)) => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    /// Refills a quarantined source if it is empty and its agent has the flag for that.
    pub(crate) async fn refill_if_allowed(&self) -> Result<()> {
        if self.replica_state(&*self.site.source()?)? == Some(ReplicaState::Quarantined)
            && let Some(notes) = self.prepare_refill(false).await?
        {
            tracing::warn!(
                database = self.site.cluster.log.database(),
                ?notes,
                "the source was emptied, and is refilled"
            );
            self.repair_source().await?;
        }
        Ok(())
    }
}
