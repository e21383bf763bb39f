//! Transactions that are larger than one log entry. They are logged as chunks,
//! which have no effect until a last entry names all of them.

use std::slice;
use std::sync::Arc;

use pyql_base::error::Result;
use pyql_raft::command::{ChunkEntry, Command};
use pyql_raft::{Log, MAX_COMMAND_BYTES};
use pyql_types::chunk;
use pyql_types::chunk::ChunkRef;
use pyql_types::id::{ClusterId, TransactionId};
use pyql_types::value::estimated_bytes;
use pyql_types::write::{Assigned, Assignment, RowChange, Write};

/// The approximate maximum size of an entry. Larger transactions are split into
/// chunks.
pub const ENTRY_BYTES_MAX: usize = 1 << 20;

/// A transaction that is too large for the disk must fail while it is logged, and not when it is applied.
/// So its chunks are compressed only while they are a small part of the free space.
const FREE_BYTES_PER_COMPRESSED_CHUNK: u64 = 8 * ENTRY_BYTES_MAX as u64;

/// Logs a chunk at a position in its transaction. It has no effect yet.
pub async fn log_chunk(
    log: &Log,
    cluster: ClusterId,
    (of, position): (TransactionId, usize),
    writes: &[Write],
) -> Result<ChunkRef> {
    let bytes = chunk::pack(writes)?;
    let mut entry = ChunkEntry { cluster, of, bytes };
    let needed = (position as u64 + 1) * FREE_BYTES_PER_COMPRESSED_CHUNK;
    let has_room = log.node.disk_bytes().is_none_or(|[free, _]| free >= needed);
    if has_room {
        entry.bytes = chunk::compress(entry.bytes);
    }
    let proposed = log.propose(Command::Chunk(Arc::new(entry))).await?;
    proposed.answer.check()?;
    Ok(ChunkRef {
        index: proposed.index,
        changes: chunk::changes(writes),
    })
}

/// Logs that a transaction will not be completed, so that its chunks can be
/// removed. If the leader ends before it does this, the chunks are removed when
/// the node next starts.
pub async fn abandon(log: &Log, of: TransactionId) {
    if let Err(error) = log.propose(Command::Abandon(of)).await {
        tracing::debug!(%error, "chunks are not abandoned");
    }
}

/// Returns the approximate size of a transaction in the log.
pub fn size_of(writes: &[Write]) -> usize {
    writes.iter().map(write_size).sum::<usize>() + 32
}

fn write_size(write: &Write) -> usize {
    match write {
        Write::Insert { rows, .. } => {
            rows.iter().map(|row| estimated_bytes(row)).sum::<usize>() + 8
        }
        Write::Update { key, set, .. } => {
            estimated_bytes(key) + set.iter().map(assigned_size).sum::<usize>()
        }
        Write::Delete { key, .. } => estimated_bytes(key),
        Write::Rows { changes, .. } => changes
            .iter()
            .map(|change| {
                estimated_bytes(&change.key)
                    + 17
                    + change.after.as_ref().map_or(1, |row| estimated_bytes(row))
            })
            .sum(),
        Write::Truncate { tables } => tables.len() * 5,
        Write::EndOfStatement => 1,
    }
}

fn assigned_size(assignment: &Assignment) -> usize {
    let value = match &assignment.value {
        Assigned::Constant(value) => estimated_bytes(slice::from_ref(value)),
        Assigned::Expression { text, parameters } => text.len() + estimated_bytes(parameters),
    };
    value + 8
}

/// Whether the last part of a [`split`] transaction belongs into its last entry. A large row may only
/// fit into a chunk, but no chunk can hold a point update or delete.
pub fn suits_last_entry(writes: &[Write]) -> bool {
    let is_point = |write: &Write| matches!(write, Write::Update { .. } | Write::Delete { .. });
    size_of(writes) <= MAX_COMMAND_BYTES / 2 || writes.iter().any(is_point)
}

/// Splits writes into chunks of about an entry's size, in the same order.
pub fn split(writes: Vec<Write>) -> Vec<Vec<Write>> {
    let mut chunks = vec![Vec::new()];
    let mut bytes = 0;
    for write in writes {
        for write in split_write(write) {
            let size = write_size(&write);
            if bytes + size > ENTRY_BYTES_MAX && bytes > 0 {
                chunks.push(Vec::new());
                bytes = 0;
            }
            bytes += size;
            if let Some(chunk) = chunks.last_mut() {
                chunk.push(write);
            }
        }
    }
    chunks
}

/// Splits a write with many rows. Updates in place are not separated, because
/// rows may exchange unique values.
fn split_write(write: Write) -> Vec<Write> {
    match write {
        Write::Insert { table, rows } => cut(rows, |row| estimated_bytes(row))
            .into_iter()
            .map(|rows| Write::Insert { table, rows })
            .collect(),
        Write::Rows { table, changes }
            if changes
                .iter()
                .all(|change| change.before.is_none() || change.after.is_none()) =>
        {
            let size = |change: &RowChange| {
                estimated_bytes(&change.key)
                    + change.after.as_ref().map_or(1, |row| estimated_bytes(row))
            };
            cut(changes, size)
                .into_iter()
                .map(|changes| Write::Rows { table, changes })
                .collect()
        }
        other => vec![other],
    }
}

/// Splits items into groups of about half an entry's size.
fn cut<T>(items: Vec<T>, size: impl Fn(&T) -> usize) -> Vec<Vec<T>> {
    let mut chunks = Vec::new();
    let mut chunk = Vec::new();
    let mut bytes = 0;
    for item in items {
        bytes += size(&item);
        chunk.push(item);
        if bytes > ENTRY_BYTES_MAX / 2 {
            chunks.push(std::mem::take(&mut chunk));
            bytes = 0;
        }
    }
    if !chunk.is_empty() {
        chunks.push(chunk);
    }
    chunks
}

#[cfg(test)]
mod tests {
    use pyql_types::id::TableId;
    use pyql_types::write::RowHash;
    use pyql_types::{Array, Type, Value};

    use super::*;

    const LARGE: usize = 2 * ENTRY_BYTES_MAX;

    #[test]
    fn a_large_value_counts_wherever_it_is_written() {
        let table = TableId(1);
        let text = || Value::text("x".repeat(LARGE));
        let array = || Value::Array(Arc::new(Array::one_dimensional(Type::Text, vec![text()])));
        let update = |value| Write::Update {
            table,
            key: vec![Value::Int(1)],
            set: vec![Assignment { column: 1, value }],
        };
        let of_itself = Assigned::Expression {
            text: "t || $1".into(),
            parameters: vec![text()],
        };
        let rows = |before, after| Write::Rows {
            table,
            changes: vec![RowChange {
                key: vec![Value::Int(1)],
                before,
                after: Some(after),
            }],
        };
        let writes = [
            Write::Insert {
                table,
                rows: vec![vec![text()]],
            },
            Write::Insert {
                table,
                rows: vec![vec![array()]],
            },
            update(Assigned::Constant(text())),
            update(Assigned::Constant(array())),
            update(of_itself),
            Write::Delete {
                table,
                key: vec![text()],
            },
            rows(None, vec![text()]),
            rows(Some(RowHash(1)), vec![text()]),
        ];
        for write in writes {
            let size = size_of(slice::from_ref(&write));
            assert!((LARGE..LARGE + 200).contains(&size), "{size} of {write:?}");
        }
    }
}
