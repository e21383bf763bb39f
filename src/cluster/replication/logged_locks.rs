//! Carries the advisory locks of sessions from one leader to the next.
//!
//! A lock is logged before its client is told that it has it. If a session ends, that is logged
//! before anybody else gets its locks. So a session that finds a lock in the log has had it
//! without a gap, or has asked to release it.

use std::cmp::Reverse;
use std::sync::Arc;
use std::time::Duration;

use pyql_base::error::Result;
use pyql_base::runtime::Scaled;
use pyql_parser::command::Isolation;
use pyql_transaction::lock::Owner;
use pyql_types::idempotency::IdempotencyRecord;
use pyql_types::signal::{HeldLock, Signal};

use super::cluster::DataCluster;
use super::transaction::OpenTransaction;

/// The time for which a new leader keeps the locks of a session that has not reconnected.
const ABSENT_MAX: Scaled = Scaled::from_secs(3);

/// The pause between attempts to log the end of a session. Attempts continue until the term ends.
const RETRY: Duration = Duration::from_millis(500);

/// Logs which locks a session has.
pub async fn log(
    cluster: &Arc<DataCluster>,
    session: u64,
    process: i32,
    held: Vec<HeldLock>,
) -> Result<()> {
    let mut transaction = OpenTransaction::new(cluster.clone(), Isolation::ReadCommitted, false);
    let signal = Some(Signal::Locks {
        session,
        process,
        held,
    });
    transaction.set_idempotency_record(Some(Arc::new(IdempotencyRecord {
        signal,
        ..IdempotencyRecord::default()
    })));
    transaction.commit(cluster.tasks.token()).await.map(drop)
}

/// Starts to release the locks of a session that has ended.
pub fn release(cluster: &Arc<DataCluster>, session: u64, owner: Owner) {
    let own = cluster.clone();
    spawn(cluster, async move {
        // Release only after the log has it. Otherwise the next leader could give the session its
        // locks back, although another session has held them.
        while log(&own, session, 0, Vec::new()).await.is_err() && own.definition().is_ok() {
            own.runtime.sleep(RETRY).await;
        }
        own.advisory.leave(owner);
    });
}

/// Reacquires the logged advisory locks before a new leader serves any session.
pub fn restore(cluster: &Arc<DataCluster>) {
    let mut all: Vec<_> = cluster
        .log
        .with_signals(|signals| signals.locks.clone())
        .into_iter()
        .collect();
    // If two have the same lock, the earlier one was releasing it.
    all.sort_by_key(|(_, locks)| Reverse(locks.index));
    for (session, locks) in all {
        cluster
            .advisory
            .restore(session, locks.process, &locks.held);
        let own = cluster.clone();
        spawn(cluster, async move {
            own.runtime.sleep(ABSENT_MAX.get()).await;
            if let Some(owner) = own.advisory.take_absent(session) {
                release(&own, session, owner);
            }
        });
    }
}

fn spawn(cluster: &DataCluster, work: impl Future<Output = ()> + Send + 'static) {
    let stop = cluster.tasks.token().clone();
    cluster.tasks.spawn("release advisory locks", async move {
        stop.run_until_cancelled(work).await;
    });
}
