//! Does the first round trip for an entry while the log, or the source, is still committing it.
//!
//! The transaction stays open, and its writes stay queued. The entry's delivery then needs only
//! the round trip that writes and commits. Any other use of the writer rolls the transaction back.

use std::collections::BTreeMap;
use std::sync::Arc;

use pyql_engine::StorageError;
use pyql_engine::apply::{ApplyBatch, ApplyContent, ApplyEntry};
use pyql_types::chunk::changes;
use pyql_types::id::{Index, Term, TransactionId};
use pyql_types::write::Write;

use super::{OpenDelivery, State, Writer};

/// The number of changed rows up to which an entry is worth it. Larger ones need more round trips.
const CHANGES_MAX: u64 = 200;

/// An entry that is decided in the open transaction.
pub(super) struct Speculation {
    entry: EntryIdentity,
    run: OpenDelivery,
}

#[derive(PartialEq)]
struct EntryIdentity {
    term: Term,
    index: Index,
    /// The transactions that are not skipped.
    transactions: Vec<TransactionId>,
}

/// Identifies the first entry of a batch; `None` unless it only writes a few rows.
fn first_entry(batch: &ApplyBatch<'_>) -> Option<EntryIdentity> {
    let entry = batch.entries.first()?;
    let ApplyContent::Transactions {
        transactions,
        chunks: None,
        ..
    } = entry.content
    else {
        return None;
    };
    let size: u64 = transactions
        .iter()
        .map(|transaction| changes(&transaction.writes))
        .sum();
    let mut writes = transactions
        .iter()
        .flat_map(|transaction| &transaction.writes);
    if size > CHANGES_MAX || writes.any(|write| matches!(write, Write::Truncate { .. })) {
        return None;
    }
    let ids = transactions.iter().map(|transaction| transaction.id);
    Some(EntryIdentity {
        term: batch.term,
        index: entry.index,
        transactions: ids.filter(|id| !entry.skip.contains(id)).collect(),
    })
}

impl Writer {
    /// Prepares the first entry of a batch that will probably be delivered next.
    pub async fn speculate(&mut self, batch: &ApplyBatch<'_>) {
        let is_idle = self.state == State::Ready && !self.is_damaged && self.speculation.is_none();
        let is_next = batch.after == self.log_position.applied && batch.is_in_order();
        // A writer that follows another needs no first round trip.
        if !is_idle || !is_next || self.assumptions.follows || self.overlap.confirmed().is_some() {
            return;
        }
        let Some(entry) = first_entry(batch) else {
            return;
        };
        self.state = State::InDoubt;
        let decided = self.decide_ahead(&batch.entries[..1]).await;
        self.lock_waits.has_waited = matches!(decided, Err(StorageError::Locked { .. }));
        if let Ok(run) = decided {
            self.state = State::Ready;
            self.speculation = Some(Speculation { entry, run });
        } else if let Err(error) = self.recover_position().await {
            // The delivery will meet the same errors, and report them.
            tracing::debug!(%error, "the position after a failed speculation");
        }
    }

    async fn decide_ahead(
        &mut self,
        entries: &[ApplyEntry<'_>],
    ) -> Result<OpenDelivery, StorageError> {
        let (mut run, _) = self.begin_or_resume(entries).await?;
        self.decide_entries(entries, &mut run).await?;
        Ok(run)
    }

    /// Rolls back what [`Writer::speculate`] has prepared.
    pub async fn discard_speculation(&mut self) {
        if self.speculation.take().is_some() && self.state == State::Ready {
            self.state = State::InDoubt;
            if self.session.roll_back().await.is_ok() {
                self.state = State::Ready;
            }
        }
    }

    /// Whether the open transaction has exactly the first entry of a batch.
    pub(super) fn has_speculated(&self, batch: &ApplyBatch<'_>) -> bool {
        let prepared = self.speculation.as_ref();
        prepared.is_some_and(|speculation| first_entry(batch).as_ref() == Some(&speculation.entry))
    }

    /// Returns the open transaction for some entries, and those that it does not have yet.
    pub(super) async fn begin_or_resume<'a, 'b>(
        &mut self,
        entries: &'a [ApplyEntry<'b>],
    ) -> Result<(OpenDelivery, &'a [ApplyEntry<'b>]), StorageError> {
        let (mut run, rest) = if let Some(prepared) = self.speculation.take() {
            (prepared.run, entries.get(1..).unwrap_or_default())
        } else {
            self.assumptions.begin();
            self.limit_lock_waits(entries).await?;
            self.session.begin(self.log_position.applied).await?;
            let run = OpenDelivery {
                schema: Arc::clone(&self.schema),
                outcomes: BTreeMap::new(),
                changed: BTreeMap::new(),
                touched: BTreeMap::new(),
                rewritten: Vec::new(),
                findings: Vec::new(),
            };
            (run, entries)
        };
        run.outcomes
            .extend(rest.iter().map(|entry| (entry.index, Vec::new())));
        Ok((run, rest))
    }
}
