//! Locks tables without making their writers wait for long.
//!
//! Writers queue behind a schema change that waits for an open transaction. So it gives up soon,
//! lets them pass, and tries again.

use std::time::Duration;

use pyql_base::error::Result;
use pyql_transaction::lock::{Contended, LockKey, Mode};
use pyql_types::id::TableId;

use super::{OpenTransaction, WaitLimits};

/// The time for which the first attempts wait.
const FIRST_TIMEOUT: Duration = Duration::from_millis(100);

/// The time between two attempts.
const PAUSE: Duration = Duration::from_millis(400);

impl OpenTransaction {
    /// Locks whole tables. The attempts wait longer only if the transactions in their way keep
    /// changing, so that a busy table is locked in the end.
    pub async fn lock_yielding(&self, tables: &[TableId], limits: &WaitLimits) -> Result<()> {
        let locks = &self.cluster.locks;
        let runtime = &self.cluster.runtime;
        let keys = || tables.iter().map(|table| LockKey::table(*table));
        let owners = (self.owner(), Some(limits.session));
        let lock_all = async || {
            for key in keys() {
                let lock = locks.acquire_beside(owners, key, Mode::Update, Contended::Wait);
                lock.await?;
            }
            Ok(())
        };
        let attempts = async {
            let mark = locks.mark(self.owner());
            let mut timeout = FIRST_TIMEOUT;
            let mut earlier = Vec::new();
            loop {
                if let Ok(locked) = runtime.timeout(timeout, lock_all()).await {
                    return locked;
                }
                // Give back the tables that were locked so far, or their writers would wait during
                // the pause.
                locks.release_after(self.owner(), mark);
                let mut holders: Vec<_> = keys().flat_map(|key| locks.holders(key)).collect();
                holders.retain(|holder| *holder != self.owner());
                // If the same transaction is still in the way, waiting longer would only block
                // writers. If the holders keep changing, a longer wait outlasts them.
                if !earlier.is_empty() && !holders.iter().any(|holder| earlier.contains(holder)) {
                    timeout += timeout / 2;
                }
                earlier = holders;
                runtime.sleep(PAUSE).await;
            }
        };
        limits.wait(&self.cluster, attempts).await
    }
}
