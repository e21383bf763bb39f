//! Tracks whether statements are running, so that their data cluster keeps getting leases.

use std::sync::Arc;

/// Counts the statements that are running.
#[derive(Default)]
pub struct RunningCount(Arc<()>);

/// Counts a statement as running until it is dropped.
#[must_use]
pub struct RunningGuard {
    _count: Arc<()>,
}

impl RunningCount {
    /// Counts one more statement.
    pub fn begin(&self) -> RunningGuard {
        RunningGuard {
            _count: Arc::clone(&self.0),
        }
    }

    /// Whether no statement is running.
    pub fn is_zero(&self) -> bool {
        Arc::strong_count(&self.0) == 1
    }
}
