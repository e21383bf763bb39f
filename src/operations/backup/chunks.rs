//! Logs the rows of a restore as the chunks of its transaction.

use pyql_base::error::Result;
use pyql_raft::command::ChunkList;
use pyql_replication::cluster::DataCluster;
use pyql_transaction::chunks::{ENTRY_BYTES_MAX, log_chunk};
use pyql_types::Row;
use pyql_types::id::{TableId, TransactionId};
use pyql_types::value::estimated_bytes;
use pyql_types::write::{RowChange, Write};

use super::job::Job;

pub(super) struct ChunkWriter<'a> {
    job: &'a Job,
    cluster: &'a DataCluster,
    list: ChunkList,
    /// The writes of the next chunk, and their size.
    writes: Vec<Write>,
    bytes: usize,
}

impl<'a> ChunkWriter<'a> {
    pub(super) fn new(job: &'a Job, cluster: &'a DataCluster, of: TransactionId) -> Self {
        ChunkWriter {
            job,
            cluster,
            list: ChunkList {
                of,
                chunks: Vec::new(),
            },
            writes: Vec::new(),
            bytes: 0,
        }
    }

    pub(super) fn transaction(&self) -> TransactionId {
        self.list.of
    }

    /// Adds a row that replicas check against the constraints of its table.
    pub(super) async fn insert(&mut self, id: TableId, row: Row) -> Result<()> {
        self.make_room(estimated_bytes(&row)).await?;
        match self.writes.last_mut() {
            Some(Write::Insert { table, rows }) if *table == id => rows.push(row),
            _ => self.writes.push(Write::Insert {
                table: id,
                rows: vec![row],
            }),
        }
        Ok(())
    }

    /// Adds a change that replicas only check against the old row and the unique keys.
    pub(super) async fn change(&mut self, id: TableId, change: RowChange) -> Result<()> {
        let after = change.after.as_ref().map_or(0, |row| estimated_bytes(row));
        let size = estimated_bytes(&change.key) + after + size_of_val(&change.before);
        self.make_room(size).await?;
        match self.writes.last_mut() {
            // The changes of one write have distinct keys.
            Some(Write::Rows { table, changes })
                if *table == id && changes[0].after.is_some() == change.after.is_some() =>
            {
                changes.push(change)
            }
            _ => self.writes.push(Write::Rows {
                table: id,
                changes: vec![change],
            }),
        }
        Ok(())
    }

    /// Logs the last chunk, and returns the list of all; `None` if there were no rows.
    pub(super) async fn finish(mut self) -> Result<Option<ChunkList>> {
        if !self.writes.is_empty() {
            self.log().await?;
        }
        Ok(Some(self.list).filter(|list| !list.chunks.is_empty()))
    }

    async fn make_room(&mut self, size: usize) -> Result<()> {
        if self.bytes > 0 && self.bytes + size > ENTRY_BYTES_MAX {
            self.job.check_client()?;
            self.log().await?;
        }
        self.bytes += size;
        Ok(())
    }

    async fn log(&mut self) -> Result<()> {
        let writes = std::mem::take(&mut self.writes);
        let place = (self.list.of, self.list.chunks.len());
        let chunk = log_chunk(&self.cluster.log, self.cluster.id, place, &writes).await?;
        self.list.chunks.push(chunk);
        self.bytes = 0;
        Ok(())
    }
}
