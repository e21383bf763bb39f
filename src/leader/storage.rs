//! The disk space that a data cluster may still take.
//!
//! The leader measures its own replica once a second. Between two measurements the sequencer
//! subtracts the size of the writes that it admits.

use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};

use super::order::Content;
use super::pieces::{self, ENTRY_BYTES_MAX};
use crate::catalog::budget::Limit;
use crate::catalog::change::SchemaChange;
use crate::error::Result;
use crate::log::command::PieceList;
use crate::types::write::Write;

pub struct Storage {
    /// The bytes of the replica's file, and of the free pages in it.
    pub used: AtomicU64,
    pub free: AtomicU64,
    /// The index up to which `used` includes the writes.
    pub measured_at: AtomicU64,
    /// The limit of the owner in bytes, and what all of the owner's data clusters leave of it.
    limit: AtomicU64,
    left: AtomicI64,
}

impl Default for Storage {
    fn default() -> Storage {
        Storage {
            used: AtomicU64::new(0),
            free: AtomicU64::new(0),
            measured_at: AtomicU64::new(0),
            limit: AtomicU64::new(u64::MAX),
            left: AtomicI64::new(i64::MAX),
        }
    }
}

impl Storage {
    /// Sets the limit of the owner, whose data clusters together take `used` bytes.
    pub fn allow(&self, limit: Option<u64>, used: u64) {
        let limit = limit.unwrap_or(u64::MAX);
        // Files never shrink, so deleted rows make room only in their own data cluster.
        let free = self.free.load(Ordering::Relaxed);
        let left =
            i64::try_from(limit.saturating_add(free).saturating_sub(used)).unwrap_or(i64::MAX);
        self.limit.store(limit, Ordering::Relaxed);
        self.left.store(left, Ordering::Relaxed);
    }

    /// Counts a transaction. Fails with 53400 if it would add more than is left.
    pub(super) fn take(&self, content: &Content) -> Result<()> {
        let bytes = i64::try_from(growth(content)).unwrap_or(i64::MAX);
        let enough = |left: i64| (left >= bytes).then(|| left - bytes);
        match self
            .left
            .fetch_update(Ordering::Relaxed, Ordering::Relaxed, enough)
        {
            Ok(_) => Ok(()),
            Err(_) => Err(Limit::StorageBytesPerUser.exceeded(self.limit.load(Ordering::Relaxed))),
        }
    }
}

/// The bytes that a transaction may add. What is in pieces is not looked at, and counts in full.
fn growth(content: &Content) -> usize {
    let of_pieces = |list: &PieceList| list.pieces.len() * ENTRY_BYTES_MAX;
    match content {
        Content::Writes(writes) => writes.iter().map(growth_by).sum(),
        Content::Pieced(completed) => {
            of_pieces(&completed.pieced) + completed.last.iter().map(growth_by).sum::<usize>()
        }
        Content::Schema { entry, .. } => {
            // How much these add is known only afterwards, so they need any room at all.
            let fills = entry.all_changes().iter().any(|change| {
                matches!(
                    change,
                    SchemaChange::AddIndex { .. }
                        | SchemaChange::AddColumn { .. }
                        | SchemaChange::SetType { .. }
                )
            });
            let of_rows: usize = entry.all_writes().map(growth_by).sum();
            of_rows + entry.pieces.as_ref().map_or(0, of_pieces) + usize::from(fills)
        }
    }
}

fn growth_by(write: &Write) -> usize {
    match write {
        Write::Delete { .. } | Write::Truncate { .. } | Write::EndOfStatement => 0,
        Write::Rows { changes, .. } if changes.iter().all(|change| change.after.is_none()) => 0,
        _ => pieces::size_of(std::slice::from_ref(write)),
    }
}
