//! Logs the rows of tables that no client sees, without waiting for each entry.
//!
//! So the source reads, the log writes and the replicas apply at the same time. The rows need no locks
//! and no write set: nothing else uses such a table, and it is dropped if its import is interrupted.

use std::sync::Arc;

use futures::future::BoxFuture;
use futures::stream::FuturesOrdered;
use futures::{FutureExt, StreamExt};
use pyql_catalog::schema::Schema;
use pyql_plan::constraints::Rules;
use pyql_replication::cluster::DataCluster;
use pyql_replication::submit::submit;
use pyql_transaction::chunks::ENTRY_BYTES_MAX;
use pyql_transaction::commit::{CommitContent, CommitRequest};
use pyql_transaction::lock::HeldLocks;
use pyql_types::Row;
use pyql_types::value::estimated_bytes;
use pyql_types::write::{RowChange, Write};

use crate::failure::Result;

/// The size in bytes from which rows are submitted. It leaves room in an entry for the last of them.
const TRANSACTION_BYTES: usize = ENTRY_BYTES_MAX / 8 * 7;

/// What the log needs for a change beside its values, in bytes.
const CHANGE_BYTES: usize = 17;

/// The maximum number of transactions that the replicas have not applied.
const UNAPPLIED_MAX: usize = 12;

pub(crate) struct Pipeline {
    cluster: Arc<DataCluster>,
    schema: Arc<Schema>,
    /// The next transaction, its bytes, and those that count towards the limit on storage.
    writes: Vec<Write>,
    bytes: usize,
    growth: u64,
    unapplied: FuturesOrdered<BoxFuture<'static, Result<()>>>,
}

impl Pipeline {
    pub(crate) fn new(cluster: Arc<DataCluster>, schema: Arc<Schema>) -> Pipeline {
        Pipeline {
            cluster,
            schema,
            writes: Vec::new(),
            bytes: 0,
            growth: 0,
            unapplied: FuturesOrdered::new(),
        }
    }

    /// Fails if earlier rows were refused.
    pub(crate) async fn insert(&mut self, rules: &Rules, rows: Vec<Row>) -> Result<()> {
        let id = rules.table.id;
        for row in rows {
            let key = rules.key_of(&row);
            self.bytes += estimated_bytes(&key) + estimated_bytes(&row) + CHANGE_BYTES;
            self.growth += self.cluster.sequencer.storage.growth(rules, None, &row)?;
            // Replicas evaluate the checks of a table for a `Write::Insert`, but not for this.
            let change = RowChange {
                key,
                before: None,
                after: Some(row),
            };
            match self.writes.last_mut() {
                Some(Write::Rows { table, changes }) if *table == id => changes.push(change),
                _ => self.writes.push(Write::Rows {
                    table: id,
                    changes: vec![change],
                }),
            }
            if self.bytes >= TRANSACTION_BYTES {
                self.submit();
                self.await_applied(UNAPPLIED_MAX).await?;
            }
        }
        Ok(())
    }

    /// Whether some rows were submitted since the last [`Pipeline::drain`].
    pub(crate) fn has_submitted(&self) -> bool {
        !self.unapplied.is_empty()
    }

    /// Waits until the replicas have all rows.
    pub(crate) async fn drain(&mut self) -> Result<()> {
        if !self.writes.is_empty() {
            self.submit();
        }
        self.await_applied(0).await
    }

    fn submit(&mut self) {
        // A row that exceeds an entry then gets a chunk, which may be larger than the last entry.
        self.writes.push(Write::EndOfStatement);
        let cluster = self.cluster.clone();
        let request = CommitRequest {
            id: cluster.ids.next(),
            content: CommitContent::Writes(std::mem::take(&mut self.writes)),
            growth: std::mem::take(&mut self.growth),
            user: None,
            schema: self.schema.clone(),
            read: None,
            sequence_values: Vec::new(),
            idempotency_record: None,
        };
        self.bytes = 0;
        let mut applied = async move {
            let no_locks = HeldLocks::Point(Vec::new());
            submit(&cluster, no_locks, request, cluster.tasks.token(), None).await?;
            Ok(())
        }
        .boxed();
        // The first poll puts it into the sequencer's queue.
        if let Some(result) = (&mut applied).now_or_never() {
            applied = std::future::ready(result).boxed();
        }
        self.unapplied.push_back(applied);
    }

    async fn await_applied(&mut self, unapplied_max: usize) -> Result<()> {
        while self.unapplied.len() > unapplied_max
            && let Some(applied) = self.unapplied.next().await
        {
            applied?;
        }
        Ok(())
    }
}
