//! Replays the log on a source that has lost the rows of its unlogged tables.
//!
//! A write to such a table could fail for a missing row, and would take the rest of its transaction
//! with it. So these writes are left out, up to the TRUNCATE with which the log gives the rows up.
//!
//! Not handled: the writes of a transaction that also changes the schema.

use std::collections::BTreeSet;

use pyql_engine::StorageError;
use pyql_engine::apply::{ApplyContent, ApplyEntry};
use pyql_types::chunk::ChunkReader;
use pyql_types::id::{Index, SchemaVersion, TableId, TransactionId};
use pyql_types::write::{Transaction, Write};

use super::Writer;

/// An entry without its writes to lost tables.
pub(super) struct KeptEntry<'a> {
    index: Index,
    skip: &'a [TransactionId],
    schema: SchemaVersion,
    transactions: Vec<Transaction>,
    chunks: Option<KeptChunks<'a>>,
}

struct KeptChunks<'a> {
    all: &'a dyn ChunkReader,
    lost: BTreeSet<TableId>,
}

impl KeptEntry<'_> {
    pub(super) fn entry(&self) -> ApplyEntry<'_> {
        ApplyEntry {
            index: self.index,
            content: ApplyContent::Transactions {
                schema: self.schema,
                transactions: &self.transactions,
                chunks: self.chunks.as_ref().map(|kept| kept as &dyn ChunkReader),
            },
            skip: self.skip,
        }
    }
}

impl ChunkReader for KeptChunks<'_> {
    fn count(&self) -> usize {
        self.all.count()
    }

    fn read(&self, position: usize) -> Result<Vec<Write>, String> {
        let mut writes = self.all.read(position)?;
        leave_out(&mut writes, &self.lost);
        Ok(writes)
    }
}

impl Writer {
    /// Returns what remains of some entries; nothing if no rows are lost.
    pub(super) async fn without_lost_writes<'a>(
        &mut self,
        entries: &[ApplyEntry<'a>],
    ) -> Result<Vec<KeptEntry<'a>>, StorageError> {
        let Some(mut lost) = self.session.lost_tables() else {
            return Ok(Vec::new());
        };
        let mut kept = Vec::new();
        for entry in entries {
            let ApplyContent::Transactions {
                schema,
                transactions,
                chunks,
            } = entry.content
            else {
                continue;
            };
            let chunks = chunks.map(|all| KeptChunks {
                all,
                lost: lost.clone(),
            });
            let mut transactions = transactions.to_vec();
            for transaction in &mut transactions {
                let applies = chunks.is_none() && !entry.skip.contains(&transaction.id);
                if applies && !lost.is_empty() && only_empties(&transaction.writes, &lost) {
                    self.session.end_loss().await?;
                    lost.clear();
                }
                leave_out(&mut transaction.writes, &lost);
            }
            kept.push(KeptEntry {
                index: entry.index,
                skip: entry.skip,
                schema,
                transactions,
                chunks,
            });
        }
        Ok(kept)
    }

    /// Whether the server has emptied unlogged tables, and the log has not.
    pub fn lacks_unlogged(&self) -> bool {
        self.session.lost_tables().is_some()
    }
}

fn only_empties(writes: &[Write], lost: &BTreeSet<TableId>) -> bool {
    matches!(writes, [Write::Truncate { tables }] if lost.iter().all(|id| tables.contains(id)))
}

fn leave_out(writes: &mut Vec<Write>, lost: &BTreeSet<TableId>) {
    writes.retain(|write| {
        matches!(write, Write::Truncate { .. })
            || write.tables().iter().all(|id| !lost.contains(id))
    });
}
