//! The leader's record of the copies of one replica.

use std::sync::Arc;

use pyql_endpoint::CopyProgress;
use pyql_types::id::{Index, ReplicaId};

use crate::replica::RepairProgress;

/// The repair or the conversion that a replica undergoes, and the copies before it.
#[derive(Clone, Debug, Default)]
pub struct Repairs {
    progress: Option<RepairProgress>,
    /// If it is set, so is `copied_from`.
    copying_after: Option<Index>,
    copied_from: Option<ReplicaId>,
    copied_rows: u64,
    failed_copies: u32,
    conversion: Option<(Index, Arc<CopyProgress>)>,
    private_reason: Option<String>,
}

impl Repairs {
    /// The progress of a repair, for status displays.
    pub fn progress(&self) -> Option<&RepairProgress> {
        self.progress.as_ref()
    }

    /// The number of successive copies that failed or had wrong rows.
    pub fn failed_copies(&self) -> u32 {
        self.failed_copies
    }

    /// The index after which a conversion of the replica's file needs the log, and its progress.
    pub fn conversion(&self) -> Option<(Index, &CopyProgress)> {
        let (after, progress) = self.conversion.as_ref()?;
        Some((*after, &**progress))
    }

    /// Why a source is out of sync. It may name rows, so the log does not have it.
    pub fn private_reason(&self) -> Option<String> {
        self.private_reason.clone()
    }

    /// The index of a copy in progress, which needs the log entries after it.
    pub(crate) fn copying_after(&self) -> Option<Index> {
        self.copying_after
    }

    /// The source of the replica's last copy.
    pub(crate) fn copied_from(&self) -> Option<ReplicaId> {
        self.copied_from
    }

    /// The number of rows in its last copy, as the estimate for its comparison; 0 if that is not known.
    pub(crate) fn copied_rows(&self) -> u64 {
        self.copied_rows
    }

    /// Replaces the progress that is shown, and returns the earlier one.
    pub(crate) fn show(&mut self, progress: Option<RepairProgress>) -> Option<RepairProgress> {
        std::mem::replace(&mut self.progress, progress)
    }

    /// Records that a copy begins, from a replica that has applied an index.
    pub(crate) fn begin_copy(&mut self, source: ReplicaId, applied: Index) {
        self.copying_after = Some(applied);
        self.copied_from = Some(source);
    }

    /// Records the number of rows in that copy.
    pub(crate) fn note_copied_rows(&mut self, rows: u64) {
        self.copied_rows = rows;
    }

    /// Records that no copy is in progress. Returns whether one was.
    pub(crate) fn end_copy(&mut self) -> bool {
        self.copying_after.take().is_some()
    }

    /// Counts a copy that has failed or has wrong rows.
    pub(crate) fn count_failed_copy(&mut self) {
        self.failed_copies = self.failed_copies.saturating_add(1);
    }

    /// Counts all of the copies that are allowed as failed.
    pub(crate) fn exhaust_copies(&mut self, allowed: u32) {
        self.failed_copies = allowed;
    }

    pub(super) fn end(&mut self) {
        self.progress = None;
        self.failed_copies = 0;
    }

    /// Records that the conversion of a file begins at an applied index.
    pub(crate) fn begin_conversion(&mut self, applied: Index, progress: Arc<CopyProgress>) {
        self.conversion = Some((applied, progress));
    }

    /// Records that it has ended, in any way.
    pub(crate) fn end_conversion(&mut self) {
        self.conversion = None;
    }

    /// Stores the [reason](Self::private_reason) that only the owner of a source sees.
    pub(crate) fn note_private_reason(&mut self, reason: String) {
        self.private_reason = Some(reason);
    }
}
