//! Finds out what has become of a transaction in the log whose client got no answer.

use pyql_base::error::{Error, Result, SqlState};
use pyql_base::runtime::Scaled;
use pyql_endpoint::delivery::delivery;
use pyql_endpoint::{Apply, QueryMode};
use pyql_macros::Msgpack;
use pyql_types::id::{Index, TransactionId};
use pyql_types::write::Outcome;
use serde::{Deserialize, Serialize};

use super::Replicas;

/// The timeout for all replicas in sync to apply the transaction.
const STABLE_MAX: Scaled = Scaled::from_secs(10);

/// The timeout for a replica to return a stored outcome.
const ANSWER_MAX: Scaled = Scaled::from_secs(2);

/// The effect of a logged transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TransactionEffect {
    /// The transaction wrote this many rows.
    Wrote(u64),
    /// The transaction failed or was skipped.
    Nothing,
    /// The transaction is too old for the log or the replicas to know its outcome.
    Forgotten,
}

/// What the log and the replicas know of a transaction.
#[derive(Serialize, Deserialize, Msgpack)]
pub enum StoredOutcome {
    /// The replicas applied the transaction, with this result or error.
    Outcome(Outcome),
    /// The transaction was refused or skipped.
    Skipped,
    /// Neither the log nor a reachable replica can tell any more.
    Forgotten,
}

/// Looks up the outcomes that the replicas have stored for logged transactions.
#[derive(Clone, Copy)]
pub struct OutcomeLookup<'a> {
    pub(super) replicas: &'a Replicas,
}

impl OutcomeLookup<'_> {
    /// Like [`Self::outcome_of`], without the details.
    pub async fn effect_of(self, index: Index, id: TransactionId) -> Result<TransactionEffect> {
        Ok(match self.outcome_of(index, id).await? {
            StoredOutcome::Outcome(Outcome {
                result: Ok(applied),
                ..
            }) => TransactionEffect::Wrote(applied.rows.iter().sum()),
            StoredOutcome::Outcome(_) | StoredOutcome::Skipped => TransactionEffect::Nothing,
            StoredOutcome::Forgotten => TransactionEffect::Forgotten,
        })
    }

    /// Waits until a transaction may be acknowledged. Fails with 08007 if that takes too long.
    pub async fn outcome_of(self, index: Index, id: TransactionId) -> Result<StoredOutcome> {
        let replicas = self.replicas;
        let mut stable = replicas.stable_watch();
        let applied = replicas.runtime.timeout(STABLE_MAX.get(), async {
            stable.wait_for(|stable| *stable >= index).await.is_ok()
        });
        if !matches!(
            replicas.stopped().run_until_cancelled(applied).await,
            Some(Ok(true))
        ) {
            return Err(Error::new(
                SqlState::OUTCOME_UNKNOWN,
                "the request is in the log, but the replicas have not applied it yet",
            ));
        }
        Ok(self
            .stored(index, id)
            .await
            .unwrap_or(StoredOutcome::Forgotten))
    }

    /// Delivers an entry again, which a replica answers with the outcomes that it has stored.
    async fn stored(self, index: Index, id: TransactionId) -> Option<StoredOutcome> {
        let replicas = self.replicas;
        let entry = replicas
            .log
            .entries(index, 1)
            .await
            .ok()?
            .into_iter()
            .next()?;
        if entry.skip.contains(&id) {
            return Some(StoredOutcome::Skipped);
        }
        let definition = replicas.definition()?;
        let in_sync = definition
            .in_sync()
            .filter_map(|replica| replicas.handle(replica.id));
        let handle = in_sync
            .filter(|handle| handle.applied() >= index)
            .max_by_key(|handle| handle.endpoint.queries() == QueryMode::Run)?;
        let request = Apply {
            cluster: replicas.cluster,
            term: replicas.log.own_term(),
            incarnation: handle.incarnation()?,
            after: Index(index.0 - 1),
            upto: index,
            entries: vec![delivery(&replicas.log, replicas.cluster, entry)?],
            grant: None,
            stable: replicas.stable(),
            attempt: None,
            committed: None,
            decides: false,
            may_overlap: false,
        };
        let applied = replicas
            .runtime
            .timeout(ANSWER_MAX.get(), handle.endpoint.apply(request))
            .await
            .ok()?
            .ok()?;
        let outcome = applied
            .outcomes
            .into_iter()
            .find(|outcome| outcome.id == id);
        outcome.map(StoredOutcome::Outcome)
    }
}
