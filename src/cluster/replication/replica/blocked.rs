//! Takes the transactions out of the log whose rows another program's lock keeps from a replica.
//!
//! The log applies in order, so one blocked transaction would stop all writers. It is
//! [skipped](super::skip) instead, and [waits outside the log](crate::retry). Only the replica that
//! decides first, or the last one, makes transactions wait. Any other leaves the in-sync set.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::future::join_all;
use pyql_base::error::{Error, SqlState};
use pyql_endpoint::{Apply, Delivery, DeliveryContent};
use pyql_engine::source::message::TableAccess;
use pyql_types::id::{Index, TransactionId};
use pyql_types::write::{Failure, Transaction};

use super::deliver::{Sender, TICK};

/// The time for which all writers wait until it is known which tables are locked. The writers of a
/// table without an answer then wait outside the log.
const VERDICT_MAX: Duration = Duration::from_secs(1);

/// The pause before a delivery is repeated that the last replica can take only after a lock has ended.
const LOCKED_PAUSE: Duration = Duration::from_millis(20);

impl Sender {
    /// Handles a delivery of rows that a lock has stopped at the transaction `blocked`, if that is
    /// known. Returns `false` if the replica fails instead.
    pub(super) async fn pass_lock(
        &self,
        request: &Apply,
        blocked: Option<(Index, TransactionId)>,
    ) -> bool {
        let order = self.source_first();
        let is_last = self.is_in_sync() && !order.has_others();
        let applied = self.handle.applied();
        self.handle
            .update(|status| status.locked_at = Some(applied));
        let Some((index, id)) = blocked else {
            // The whole database is locked, as for a backup. No client's write is in the log, and
            // new ones wait in the sequencer's queue.
            let is_pending = |entry: &Delivery| entry.index > applied && has_writes(entry);
            let waits = is_last && !request.entries.iter().any(is_pending);
            if waits {
                self.replicas.runtime.sleep(LOCKED_PAUSE).await;
            }
            return waits;
        };
        let may_skip = self.replicas.acks.tables_to_retry(id).is_some()
            && !order.is_accepted_elsewhere(index)
            && (is_last || order.is_first());
        if !may_skip {
            return false;
        }
        tokio::select! {
            biased;
            goes_on = self.skip_blocked(request, index, id) => goes_on,
            never = self.keep_lease() => match never {},
        }
    }

    async fn keep_lease(&self) -> ! {
        loop {
            self.replicas.runtime.sleep(TICK.get()).await;
            self.renew_lease().await;
        }
    }

    /// Skips a blocked transaction, and with it all others in the log that need the same locks. Each
    /// of them would stop all writers again.
    async fn skip_blocked(&self, request: &Apply, index: Index, id: TransactionId) -> bool {
        let replicas = &self.replicas;
        self.probe_tables(request, index, id).await;
        let skipper = self.skipper();
        let is_in_time = skipper.skip_locked(index, id, locked()).await;
        if !skipper.is_skipped(index, id) {
            return is_in_time;
        }

        // The replica has stopped before this entry, so it has none of the later ones either.
        let logged = *replicas.log.applied().borrow();
        let before = Index(index.0.saturating_sub(1));
        let read = self.deliveries().entries_after(before, logged).await;
        let entries = read.map(|read| read.0).unwrap_or_default();
        for entry in &entries {
            for other in unskipped(entry) {
                let tables = replicas.acks.tables_to_retry(other.id);
                let probe = replicas
                    .foreign_locks()
                    .write_lock(&tables.unwrap_or_default(), &other.writes);
                if probe.is_some() {
                    skipper.skip_locked(entry.index, other.id, locked()).await;
                    if !skipper.is_skipped(entry.index, other.id) {
                        return true;
                    }
                }
            }
        }
        true
    }

    /// Starts to watch the locks on the tables of a delivery. If the tables of the blocked transaction
    /// have none, its rows are watched.
    async fn probe_tables(&self, request: &Apply, index: Index, id: TransactionId) {
        let Self { replicas, handle } = self;
        let locks = replicas.foreign_locks();
        let pending: Vec<&Transaction> = request
            .entries
            .iter()
            .filter(|entry| entry.index >= index)
            .flat_map(unskipped)
            .collect();
        let tables: BTreeSet<_> = pending
            .iter()
            .filter_map(|transaction| replicas.acks.tables_to_retry(transaction.id))
            .flatten()
            .collect();
        let probes: Vec<_> = tables
            .into_iter()
            .filter_map(|table| locks.probe(handle, table, TableAccess::Write))
            .collect();
        let verdicts = join_all(probes.iter().map(|probe| probe.finds_lock()));
        let _ = replicas.runtime.timeout(VERDICT_MAX, verdicts).await;

        let own = replicas.acks.tables_to_retry(id).unwrap_or_default();
        let has_table_lock = probes
            .iter()
            .any(|probe| probe.is_locked() && own.contains(&probe.table()));
        if has_table_lock {
            return;
        }
        if let Some(blocked) = pending.iter().find(|transaction| transaction.id == id) {
            for table in own {
                locks.probe_rows(handle, table, &blocked.writes);
            }
        }
    }
}

/// Whether a lock has stopped a delivery at a schema change, which fails instead of waiting.
pub(super) fn is_at_schema_change(
    request: &Apply,
    blocked: Option<(Index, TransactionId)>,
) -> bool {
    request.entries.iter().any(|entry| {
        blocked.is_some_and(|(index, _)| index == entry.index)
            && matches!(
                entry.content,
                DeliveryContent::Schema(_) | DeliveryContent::ChunkedSchema(..)
            )
    })
}

/// The transactions of an entry that write only rows, and are not skipped.
fn unskipped(entry: &Delivery) -> Vec<&Transaction> {
    let (DeliveryContent::Batch(batch) | DeliveryContent::Chunked(batch, _)) = &entry.content
    else {
        return Vec::new();
    };
    let all = batch.transactions.iter();
    all.filter(|own| !entry.skip.contains(&own.id)).collect()
}

/// Whether an entry has rows or a schema change that are not skipped.
fn has_writes(entry: &Delivery) -> bool {
    match &entry.content {
        DeliveryContent::Batch(_) => unskipped(entry).iter().any(|own| !own.writes.is_empty()),
        DeliveryContent::Chunked(..) => !unskipped(entry).is_empty(),
        DeliveryContent::Schema(change) | DeliveryContent::ChunkedSchema(change, _) => {
            !entry.skip.contains(&change.id)
        }
    }
}

/// The error for a transaction that has had no effect because of another program's lock.
pub(crate) fn lock_in_the_way() -> Error {
    Error::new(
        SqlState::LOCK_NOT_AVAILABLE,
        "could not write because another program holds a lock in an external replica",
    )
    .detail("The transaction is rolled back. Find the lock in that database: in pg_locks, or in the process list of MySQL.")
}

fn locked() -> Failure {
    lock_in_the_way().into()
}
