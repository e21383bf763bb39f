//! Lets sessions change the schema in the order of their arrival.
//!
//! A statement that has waited for the schema's lock is planned again, and gives the lock up for
//! that. Its session keeps its turn meanwhile, so that the statement cannot be overtaken for ever.

use std::sync::Arc;

use pyql_base::error::Result;
use pyql_transaction::lock::{Contended, LockKey, LockManager, Mode, Owner};

use super::cluster::DataCluster;
use super::transaction::WaitLimits;

/// Until this is dropped, no other session begins to change the schema.
pub struct SchemaTurn {
    locks: Arc<LockManager>,
    session: Owner,
}

impl SchemaTurn {
    /// Waits for the turn. Returns `None` if the session's transaction already has the schema's lock.
    pub async fn take(
        cluster: &DataCluster,
        transaction: Option<Owner>,
        limits: &WaitLimits,
    ) -> Result<Option<SchemaTurn>> {
        let locks = &cluster.locks;
        let session = limits.session;
        // The session that has the turn waits for our lock, so waiting for the turn would deadlock.
        if locks.is_held_in_session(session, LockKey::schema()) {
            return Ok(None);
        }
        // The turn may be granted just when the wait is cancelled.
        let turn = SchemaTurn {
            locks: locks.clone(),
            session,
        };
        let key = LockKey::schema_turn();
        let lock = locks.acquire_beside((session, transaction), key, Mode::Update, Contended::Wait);
        limits.wait(cluster, lock).await?;
        Ok(Some(turn))
    }
}

impl Drop for SchemaTurn {
    fn drop(&mut self) {
        self.locks
            .release_one(self.session, LockKey::schema_turn(), Mode::Update);
    }
}
