//! Tells operators about a replica that is in sync, although reads or writes do not complete on it.

use std::sync::Arc;
use std::time::Duration;

use super::source_first::SourceFirst;
use super::{ReplicaHandle, Replicas};

/// The time after which statements that wait for a replica are reported.
const WAIT_REPORTED_AFTER: Duration = Duration::from_secs(10);

/// The time for which a failed statement is reported.
const FAILURE_REPORTED_FOR: Duration = Duration::from_secs(15);

impl Replicas {
    /// Records that a statement has failed, or waits, because of a replica's server.
    pub fn note_trouble(&self, handle: &ReplicaHandle, what: String) {
        let now = self.runtime.now();
        handle.update(|status| status.trouble = Some((now, what)));
    }

    /// Describes the statements that an in-sync replica holds up, or has recently failed.
    pub fn trouble(self: &Arc<Self>, handle: &Arc<ReplicaHandle>) -> Option<String> {
        let now = self.runtime.now();
        let noted = handle.status().trouble;
        noted
            .filter(|(at, _)| now.since(*at) < FAILURE_REPORTED_FOR)
            .map(|(_, what)| what)
            .or_else(|| self.long_lock(handle))
            .or_else(|| self.long_write(handle))
    }

    fn long_lock(self: &Arc<Self>, handle: &ReplicaHandle) -> Option<String> {
        let (table, age) = self.foreign_locks().oldest(handle)?;
        if age < WAIT_REPORTED_AFTER {
            return None;
        }
        let definition = self.definition()?;
        Some(format!(
            "statements wait for a lock that another program has held on table {} for {} s",
            definition.schema.table(table)?.flat_name(),
            age.as_secs()
        ))
    }

    fn long_write(self: &Arc<Self>, handle: &Arc<ReplicaHandle>) -> Option<String> {
        let waited = self.acks.longest_wait(self.runtime.now());
        if waited < WAIT_REPORTED_AFTER {
            return None;
        }
        let definition = self.definition()?;
        let order = SourceFirst {
            replicas: self,
            handle,
        };
        let lacks_writes = |handle: &Arc<ReplicaHandle>| handle.applied() < definition.last_write;
        let is_blameless = order.is_held(handle.applied())
            || !lacks_writes(handle) && self.handles_in_sync().iter().any(lacks_writes);
        (!is_blameless).then(|| format!("writes have waited for {} s", waited.as_secs()))
    }
}
