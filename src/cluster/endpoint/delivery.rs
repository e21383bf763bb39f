//! Converts log entries to what a replica applies.

use pyql_raft::command::Command;
use pyql_raft::{Log, LogEntry};
use pyql_types::id::ClusterId;

use crate::{Delivery, DeliveryContent};

/// The maximum size of the entries in a delivery, as bytes in the log.
pub const DELIVERY_BYTES_MAX: usize = 4 << 20;

/// The number of changed rows up to which an agent applies a delivery in its caller's task, and so in
/// the order of the calls.
pub const SHORT_DELIVERY_ROWS: u64 = 500;

/// Converts an entry to a delivery; `None` if it does not concern the replicas
/// of the data cluster.
pub fn delivery(log: &Log, cluster: ClusterId, entry: LogEntry) -> Option<Delivery> {
    Some(Delivery {
        index: entry.index,
        content: content(log, cluster, &entry)?,
        skip: entry.skip,
        reverted: entry.reverted,
    })
}

/// Returns what an entry changes in the replicas of the data cluster; `None` if nothing.
pub fn content(log: &Log, cluster: ClusterId, entry: &LogEntry) -> Option<DeliveryContent> {
    match entry.command.as_deref()? {
        Command::Batch(batch) if batch.cluster == cluster => {
            Some(match log.chunks(batch.chunks.as_ref()) {
                None => DeliveryContent::Batch(batch.clone()),
                Some(chunks) => DeliveryContent::Chunked(batch.clone(), chunks),
            })
        }
        Command::Schema(schema) if schema.cluster == cluster => {
            Some(match log.chunks(schema.chunks.as_ref()) {
                None => DeliveryContent::Schema(schema.clone()),
                Some(chunks) => DeliveryContent::ChunkedSchema(schema.clone(), chunks),
            })
        }
        _ => None,
    }
}
