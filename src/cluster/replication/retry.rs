//! Lets a transaction wait outside the log while another program's lock in an external replica is in
//! its way, and then proposes it again.
//!
//! The transaction keeps its own locks meanwhile, so its rows stay valid. The sequencer checks it again
//! like a new one. It is not in the log while it waits, so a cancellation or a timeout has no doubtful
//! outcome.

use std::collections::BTreeSet;
use std::time::Duration;

use pyql_base::error::{Error, Result, SqlState};
use pyql_base::runtime::Instant;
use pyql_raft::command::ChunkList;
use pyql_transaction::chunks::{abandon, log_chunk};
use pyql_transaction::commit::{CommitContent, CommitRequest};
use pyql_transaction::error::{StatementError, lock_timed_out};
use pyql_types::id::TableId;
use pyql_types::write::Write;
use tokio_util::sync::CancellationToken;

use crate::cluster::DataCluster;
use crate::replica::{Decided, lock_in_the_way};
use crate::submit::attempt;
use crate::transaction::WaitLimits;

/// The least time before each retry. Every attempt in the log stops all writers for a moment, so there
/// are few. The pauses are for locks that no probe sees, such as an advisory lock in a check.
const RETRY_PAUSES: [Duration; 3] = [
    Duration::ZERO,
    Duration::from_secs(2),
    Duration::from_secs(8),
];

/// The interval at which a queued transaction whose `lock_timeout` is over looks for a lock.
const QUEUE_POLL: Duration = Duration::from_millis(50);

/// Whether a transaction could meet a lock, and may then be proposed again. The transactions of an
/// import have no locks and no user, and must keep their order.
pub(crate) fn is_possible(cluster: &DataCluster, order: &CommitRequest) -> bool {
    let has_rows = match &order.content {
        CommitContent::Writes(writes) => !writes.is_empty(),
        CommitContent::Chunked(_) => true,
        CommitContent::Schema { .. } => false,
    };
    let has_external = cluster
        .log
        .with_cluster(|state| state.in_sync().any(|replica| replica.location.is_remote()));
    has_rows && has_external == Some(true) && (order.user.is_some() || order.finishes_prepared())
}

/// Proposes a transaction when no known lock is in its way, until it is decided.
pub(crate) async fn around_locks(
    cluster: &DataCluster,
    mut order: CommitRequest,
    cancel: &CancellationToken,
    lock_timeout: Option<Duration>,
) -> Result<Decided, StatementError> {
    let runtime = &cluster.runtime;
    let began = runtime.now();
    let tables = tables_of(&order.content);
    let mut pauses = RETRY_PAUSES.into_iter();
    let mut not_before = began;
    loop {
        let locks = cluster.replicas.foreign_locks();
        let writes = last_writes(&order.content);
        if runtime.now() < not_before || locks.write_lock(&tables, writes).is_some() {
            let waited = runtime.now().since(began);
            let limits = WaitLimits {
                cancel: cancel.clone(),
                lock_timeout: lock_timeout.map(|timeout| timeout.saturating_sub(waited)),
                session: cluster.locks.new_owner(),
            };
            let free = until_free(cluster, &tables, writes, not_before);
            if let Err(error) = limits.wait(cluster, free).await {
                if let Some(of) = order.content.chunks() {
                    abandon(&cluster.log, of).await;
                }
                return Err(error.into());
            }
        }

        // The log ignores an id that it has seen, and refuses one that is too old.
        order.id = cluster.ids.next();
        let withdrawal = cancel.child_token();
        let deadline = lock_timeout.map(|timeout| began + timeout);
        let decided = tokio::select! {
            biased;
            decided = attempt(cluster, order.clone(), Some(tables.clone()), &withdrawal) => decided,
            never = withdraw_behind_lock(cluster, deadline, &withdrawal) => match never {},
        };
        match &decided {
            Err(StatementError::Error(error))
                if error.state() == SqlState::QUERY_CANCELED && !cancel.is_cancelled() =>
            {
                return Err(lock_timed_out().into());
            }
            // The sequencer has kept it out of the log.
            Err(StatementError::Error(error)) if error.state() == SqlState::LOCK_NOT_AVAILABLE => {}
            Ok((_, outcome))
                if (outcome.result.as_ref())
                    .is_err_and(|failure| failure.sql_state() == SqlState::LOCK_NOT_AVAILABLE) =>
            {
                let Some(pause) = pauses.next() else {
                    return decided;
                };
                not_before = runtime.now() + pause;
                if let CommitContent::Chunked(completed) = &mut order.content {
                    completed.chunked = logged_again(cluster, &completed.chunked).await?;
                }
            }
            _ => return decided,
        }
    }
}

/// Cancels `withdrawal` once the deadline has passed and a lock stops the log. A lock on pyql's own
/// tables does that, and transactions then wait in the sequencer's queue.
async fn withdraw_behind_lock(
    cluster: &DataCluster,
    deadline: Option<Instant>,
    withdrawal: &CancellationToken,
) -> ! {
    if let Some(deadline) = deadline {
        cluster.runtime.sleep_until(deadline).await;
        while !cluster.replicas.foreign_locks().stops_the_log() {
            cluster.runtime.sleep(QUEUE_POLL).await;
        }
        withdrawal.cancel();
    }
    std::future::pending().await
}

async fn until_free(
    cluster: &DataCluster,
    tables: &[TableId],
    writes: &[Write],
    not_before: Instant,
) -> Result<()> {
    cluster.runtime.sleep_until(not_before).await;
    while let Some(probe) = cluster.replicas.foreign_locks().write_lock(tables, writes) {
        probe.ended().await;
    }
    Ok(())
}

/// Logs the chunks of a skipped transaction again, since the log keeps them only for its first entry.
async fn logged_again(cluster: &DataCluster, old: &ChunkList) -> Result<ChunkList> {
    let log = &cluster.log;
    let reader = log.chunks(Some(old)).ok_or_else(lock_in_the_way)?;
    let of = cluster.ids.next();
    let mut chunks = Vec::new();
    for position in 0..reader.count() {
        let reader = reader.clone();
        let logged = async {
            let read = cluster.runtime.blocking(move || reader.read(position));
            // The log may have been truncated meanwhile.
            let writes = read.await.map_err(|_| lock_in_the_way())?;
            log_chunk(log, cluster.id, (of, position), &writes).await
        };
        match logged.await {
            Ok(chunk) => chunks.push(chunk),
            Err(error) => {
                abandon(log, of).await;
                return Err(without_doubt(error));
            }
        }
    }
    Ok(ChunkList { of, chunks })
}

/// Chunks alone have no effect, even if it is unknown whether they are in the log.
fn without_doubt(error: Error) -> Error {
    if error.state() == SqlState::OUTCOME_UNKNOWN {
        lock_in_the_way()
    } else {
        error
    }
}

/// The writes that are not in chunks.
fn last_writes(content: &CommitContent) -> &[Write] {
    match content {
        CommitContent::Writes(writes) => writes,
        CommitContent::Chunked(completed) => &completed.last,
        CommitContent::Schema { .. } => &[],
    }
}

fn tables_of(content: &CommitContent) -> Vec<TableId> {
    let written = last_writes(content).iter().flat_map(Write::tables);
    let mut tables: BTreeSet<_> = written.copied().collect();
    if let CommitContent::Chunked(completed) = content {
        tables.extend(&completed.tables);
    }
    tables.into_iter().collect()
}
