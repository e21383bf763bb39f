//! Asks the next leader what has become of a transaction that this node has proposed.
//!
//! Once another opening is applied, the transaction is in the log before it or never takes effect.
//! In the first case only the replicas know its outcome.

use std::time::Duration;

use pyql_base::error::{Error, Result, SqlState};
use pyql_base::msgpack;
use pyql_log::Log;
use pyql_log::command::Command;
use pyql_peer::{OUTCOME, Peers};
use pyql_types::id::{ClusterId, Index, TransactionId};
use serde::{Deserialize, Serialize};

use super::replica::{Decided, Replicas, Stored};

/// The time limit for an election and the answer of its winner.
const ANSWER_MAX: Duration = Duration::from_secs(5);

/// The time that a node has to hear from the others again, as it does after a pause.
const CUT_OFF_MAX: Duration = Duration::from_secs(1);

/// The pause before the question is repeated.
const RETRY: Duration = Duration::from_millis(25);

/// The approximate number of bytes of the log that are searched at a time.
const SEARCH_BYTES: usize = 1 << 20;

/// A transaction and the entry that has it.
#[derive(Serialize, Deserialize)]
pub struct Question {
    pub cluster: ClusterId,
    pub index: Index,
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
        let end = next_opening(log).await?;
        let Some(index) = find(log, transaction, since, end).await.ok()? else {
            return Some(Err(leader_has_changed()));
        };
        let question = msgpack::encode(&Question {
            cluster,
            index,
            transaction,
        })
        .ok()?;
        loop {
            let leader = log.state().opening?.node;
            let answer = peers.call(leader, OUTCOME, question.clone()).await.ok();
            match answer.and_then(|it| msgpack::decode(&it).ok()) {
                Some(Stored::Outcome(outcome)) => return Some(Ok((index, outcome))),
                Some(Stored::Skipped) => return Some(Err(leader_has_changed())),
                Some(Stored::Forgotten) => return None,
                None => runtime.sleep(RETRY).await,
            }
        }
    };
    let is_alone = async {
        runtime.sleep(CUT_OFF_MAX).await;
        log.cut_off().await
    };
    tokio::select! {
        biased;
        answer = runtime.timeout(ANSWER_MAX, asked) => answer.ok().flatten(),
        _ = is_alone => None,
        _ = log.failed() => None,
    }
}

/// Waits for an opening after that of this term, and returns its index.
async fn next_opening(log: &Log) -> Option<Index> {
    let own = log.opening()?;
    let mut applied = log.applied();
    loop {
        if let Some(next) = log.state().opening.filter(|it| it.index > own) {
            return Some(next.index);
        }
        applied.changed().await.ok()?;
    }
}

/// Returns the entry between two others that has a transaction. Fails if some were deleted.
async fn find(log: &Log, id: TransactionId, mut after: Index, end: Index) -> Result<Option<Index>> {
    while after < end {
        let entries = log.entries(Index(after.0 + 1), SEARCH_BYTES).await?;
        let last = entries
            .last()
            .ok_or_else(|| Error::internal("an applied entry is missing"))?;
        after = last.index;
        let found = entries.iter().find(|entry| match entry.command.as_deref() {
            Some(Command::Batch(batch)) => batch.transactions.iter().any(|it| it.id == id),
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
