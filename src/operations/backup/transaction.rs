//! The one transaction by which a restore takes effect.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use pyql_base::error::{Error, Result};
use pyql_catalog::SequenceValue;
use pyql_catalog::change::{SchemaChange, SchemaStep};
use pyql_catalog::schema::Schema;
use pyql_parser::command::Isolation;
use pyql_raft::command::{ChunkList, SchemaEntry};
use pyql_replication::cluster::DataCluster;
use pyql_replication::transaction::{OpenTransaction, ReadState, WaitLimits};
use pyql_transaction::chunks::abandon;
use pyql_transaction::commit::{CommitContent, CommitRequest};
use pyql_transaction::lock::{Contended, LockKey, Mode};
use pyql_types::id::{ObjectId, TableId};
use pyql_types::idempotency::IdempotencyRecord;

use super::chunks::ChunkWriter;
use super::job::Job;
use super::message::Restore;
use super::privileges::RestoreTarget;

/// The timeout for waiting for a transaction that uses the old tables.
const LOCK_TIMEOUT: Duration = Duration::from_secs(60);

/// An open transaction that has locked the schema.
pub(super) struct RestoreTransaction<'a> {
    job: &'a Job,
    transaction: OpenTransaction,
    limits: WaitLimits,
    /// The schema before the restore.
    pub(super) old: Arc<Schema>,
}

/// What a restore logs.
pub(super) struct Content {
    /// The changes before the rows, and those after them.
    pub(super) steps: [Vec<SchemaChange>; 2],
    pub(super) chunks: Option<ChunkList>,
    /// The tables that the chunks may write to.
    pub(super) tables: BTreeSet<TableId>,
    /// The bytes that the data cluster gains.
    pub(super) growth: u64,
    pub(super) sequence_values: Vec<(ObjectId, SequenceValue)>,
}

impl<'a> RestoreTransaction<'a> {
    pub(super) async fn begin(job: &'a Job, cluster: &Arc<DataCluster>) -> Result<Self> {
        let mut begun = RestoreTransaction {
            job,
            transaction: OpenTransaction::new(cluster.clone(), Isolation::ReadCommitted, false),
            limits: WaitLimits {
                cancel: job.cancel.clone(),
                lock_timeout: Some(LOCK_TIMEOUT),
                session: cluster.locks.new_owner(),
            },
            old: Arc::default(),
        };
        begun.lock(vec![LockKey::schema()]).await?;
        begun.old = cluster.definition()?.schema.clone();
        Ok(begun)
    }

    async fn lock(&self, keys: Vec<LockKey>) -> Result<()> {
        self.job.begin("waiting for other transactions", "");
        for key in keys {
            let state = ReadState::Fresh;
            (self.transaction)
                .lock(key, Mode::Update, state, Contended::Wait, &self.limits)
                .await?;
        }
        Ok(())
    }

    /// Waits for the writers of the old tables, and makes later ones wait.
    pub(super) async fn lock_tables(&self) -> Result<()> {
        let tables = self.old.tables.keys();
        self.lock(tables.map(|id| LockKey::table(*id)).collect())
            .await
    }

    /// Begins the chunks of the transaction. [`RestoreTransaction::end_chunks`] must follow.
    pub(super) fn begin_chunks(&self) -> ChunkWriter<'_> {
        let cluster = &self.transaction.cluster;
        ChunkWriter::new(self.job, cluster, cluster.ids.next())
    }

    /// Logs the last chunk, and locks the old tables. Gives the chunks up unless they were `filled`, if
    /// the client has gone, or if its request means another target by now.
    pub(super) async fn end_chunks(
        &self,
        chunks: ChunkWriter<'_>,
        filled: Result<()>,
        requested: Option<(&Restore, &RestoreTarget)>,
    ) -> Result<Option<ChunkList>> {
        let of = chunks.transaction();
        let logged = match filled {
            Ok(()) => self.complete(chunks, requested).await,
            Err(error) => Err(error),
        };
        if logged.is_err() {
            abandon(&self.transaction.cluster.log, of).await;
        }
        logged
    }

    async fn complete(
        &self,
        chunks: ChunkWriter<'_>,
        requested: Option<(&Restore, &RestoreTarget)>,
    ) -> Result<Option<ChunkList>> {
        let job = self.job;
        let list = chunks.finish().await?;
        self.lock_tables().await?;
        job.confirm_client().await?;
        // Privileges and names may have changed in the meantime.
        if let Some((restore, target)) = requested
            && RestoreTarget::find(&job.services.catalog(), &*job.user()?, restore)? != *target
        {
            return Err(changed_meanwhile());
        }
        Ok(list)
    }

    /// Logs the entry, and waits for the replicas.
    pub(super) async fn commit(self, content: Content) -> Result<()> {
        self.job.begin("applying on the replicas", "");
        let cluster = &self.transaction.cluster;
        let [changes, later] = content.steps;
        let then = SchemaStep {
            changes: later,
            ..SchemaStep::default()
        };
        let entry = SchemaEntry {
            cluster: cluster.id,
            // The log remembers ids only for a limited number of entries, so it is taken last.
            id: cluster.ids.next(),
            before: self.old.version,
            changes,
            writes: Vec::new(),
            then: vec![then],
            chunks: content.chunks,
            sequence_values: Vec::new(),
            settled: None,
            idempotency_records: Vec::new(),
        };
        let order = CommitRequest {
            id: entry.id,
            content: CommitContent::Schema {
                entry: Box::new(entry),
                tables_in_chunks: content.tables,
            },
            growth: content.growth,
            user: None,
            schema: self.old,
            read: None,
            sequence_values: content.sequence_values,
            idempotency_record: Some(Arc::new(IdempotencyRecord::of_restore())),
        };
        self.transaction.commit_order(order, &self.job.cancel).await
    }
}

pub(super) fn changed_meanwhile() -> Error {
    Error::unavailable("the database was changed during the restore")
}
