//! Asks the next leader for the outcome of a transaction that this node has proposed.
//!
//! Once another fencing entry is applied, the transaction is in the log before it or never takes
//! effect. In the first case only the replicas know its outcome.

use std::time::Duration;

use pyql_base::error::{Error, Result, SqlState};
use pyql_base::msgpack;
use pyql_base::runtime::Scaled;
use pyql_macros::Msgpack;
use pyql_raft::Log;
use pyql_raft::command::Command;
use pyql_rpc::{Peers, Service};
use pyql_types::id::{ClusterId, Index, TransactionId};
use serde::{Deserialize, Serialize};

use super::replica::{Decided, Replicas, StoredOutcome};

/// The timeout for an election and the answer of its winner.
const ANSWER_MAX: Scaled = Scaled::from_secs(5);

/// The time that an isolated node has to reach the others again, for example after a pause.
const CUT_OFF_MAX: Scaled = Scaled::from_secs(1);

/// The pause before the request is repeated.
const RETRY: Duration = Duration::from_millis(25);

/// The approximate number of bytes of the log that are searched at a time.
const SEARCH_BYTES: usize = 1 << 20;

/// A former leader's request for the outcome of a transaction in a log entry.
#[derive(Serialize, Deserialize, Msgpack)]
pub struct OutcomeRequest {
    /// The data cluster whose log has the entry.
    pub cluster: ClusterId,
    /// The entry that contains the transaction.
    pub index: Index,
    /// Which of the entry's transactions is meant.
    pub transaction: TransactionId,
}

/// Returns the outcome of a transaction that was submitted after the entry `since`, or 40001 if it
/// has no effect. `None` if that remains unknown.
pub(super) async fn ask(
    replicas: &Replicas,
    peers: &Peers,
    (cluster, transaction): (ClusterId, TransactionId),
    since: Index,
) -> Option<Result<Decided>> {
    let log = &replicas.log;
    let runtime = &replicas.runtime;
    let asked = async {
        let end = next_fencing_index(log).await?;
        // The fencing entry voids all later entries of our term, so the client can safely retry.
        let Some(index) = find(log, transaction, since, end).await.ok()? else {
            return Some(Err(leader_has_changed()));
        };
        let request = msgpack::encode(&OutcomeRequest {
            cluster,
            index,
            transaction,
        })
        .ok()?;
        loop {
            // The leader may change again while we ask.
            let leader = log.state().fencing_entry?.node;
            let answer = peers
                .call(leader, Service::Outcome, request.clone())
                .await
                .ok();
            match answer.and_then(|answer| msgpack::decode(&answer).ok()) {
                Some(StoredOutcome::Outcome(outcome)) => return Some(Ok((index, outcome))),
                Some(StoredOutcome::Skipped) => return Some(Err(leader_has_changed())),
                Some(StoredOutcome::Forgotten) => return None,
                None => runtime.sleep(RETRY).await,
            }
        }
    };
    // A node that is cut off will not hear of the election, so its client need not wait for the
    // timeout.
    let is_alone = async {
        runtime.sleep(CUT_OFF_MAX.get()).await;
        log.cut_off().await
    };
    tokio::select! {
        biased;
        answer = runtime.timeout(ANSWER_MAX.get(), asked) => answer.ok().flatten(),
        _ = is_alone => None,
        _ = log.node.failed() => None,
    }
}

/// Waits for a fencing entry after that of this term, and returns its index.
async fn next_fencing_index(log: &Log) -> Option<Index> {
    let own = log.fencing_index()?;
    let mut applied = log.applied();
    loop {
        if let Some(next) = log.state().fencing_entry.filter(|entry| entry.index > own) {
            return Some(next.index);
        }
        applied.changed().await.ok()?;
    }
}

/// Finds the entry in a range that contains a transaction. Fails if part of the range was deleted.
async fn find(log: &Log, id: TransactionId, mut after: Index, end: Index) -> Result<Option<Index>> {
    while after < end {
        let entries = log.entries(Index(after.0 + 1), SEARCH_BYTES).await?;
        let last = entries
            .last()
            .ok_or_else(|| Error::internal("an applied entry is missing"))?;
        after = last.index;
        let found = entries.iter().find(|entry| match entry.command.as_deref() {
            Some(Command::Batch(batch)) => batch
                .transactions
                .iter()
                .any(|transaction| transaction.id == id),
            Some(Command::Schema(schema)) => schema.id == id,
            _ => false,
        });
        if let Some(entry) = found {
            return Ok(Some(entry.index));
        }
    }
    Ok(None)
}

fn leader_has_changed() -> Error {
    Error::new(
        SqlState::SERIALIZATION_FAILURE,
        "could not complete the transaction because the leader has changed",
    )
    .hint("The transaction might succeed if retried.")
}
