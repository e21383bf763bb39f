//! Finds out whether a source was adopted without a copy, as by `pyql proxy`.
//!
//! The rows of such a source are in no entry. An empty replica that replayed the log would lack
//! them, and still reach the same running checksum.

use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicU64};

use pyql_base::error::Result;
use pyql_endpoint::delivery::DELIVERY_BYTES_MAX;
use pyql_raft::Log;
use pyql_raft::command::Command;
use pyql_types::id::Index;

/// What this leader has found in the log. Only the log still shows the adoption after the source
/// was removed, or embedded replicas were added.
#[derive(Default)]
pub(super) struct Adoption {
    /// The last entry that was searched.
    searched: AtomicU64,
    is_found: AtomicBool,
}

impl Adoption {
    /// Whether [`Self::search`] has found that the log lacks rows.
    pub(super) fn is_found(&self) -> bool {
        self.is_found.load(SeqCst)
    }

    /// Searches the entries after an index, except those that were searched before.
    pub(super) async fn search(&self, log: &Log, after: Index) -> Result<()> {
        let end = *log.applied().borrow();
        let mut searched = self.searched.load(SeqCst).max(after.0);
        while searched < end.0 && !self.is_found() {
            let entries = log.entries(Index(searched + 1), DELIVERY_BYTES_MAX).await?;
            let Some(last) = entries.last() else { break };
            let mut commands = entries.iter().filter_map(|entry| entry.command.as_deref());
            if commands.any(|command| matches!(command, Command::Adopt { is_alone: true, .. })) {
                self.is_found.store(true, SeqCst);
            }
            searched = last.index.0;
            self.searched.fetch_max(searched, SeqCst);
        }
        Ok(())
    }
}
