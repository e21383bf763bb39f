//! Whether the data cluster can take writes, and what clients and operators are told if it cannot.

use std::sync::atomic::AtomicBool;

use parking_lot::Mutex;
use pyql_base::error::Error;
use pyql_raft::Log;
use tokio::sync::watch;

/// The state of the last in-sync replica, which cannot be taken out of sync when it fails.
#[derive(Default)]
pub struct Health {
    /// Whether that replica fails. No new write may enter the log then.
    stalled: watch::Sender<bool>,
    stall_reason: Mutex<Option<String>>,
    advice: Mutex<Option<String>>,
    /// What an owner or operator can do to end the stall.
    way_out: Mutex<Option<String>>,
    /// Whether the source may refuse an earlier leader's writes: it was not restored, or its owner agrees.
    pub may_refuse_inherited: AtomicBool,
}

impl Health {
    /// Whether the last in-sync replica fails, so that writes are refused.
    pub fn is_stalled(&self) -> bool {
        *self.stalled.borrow()
    }

    /// Returns a receiver that follows whether the last in-sync replica fails.
    pub(crate) fn stalled_watch(&self) -> watch::Receiver<bool> {
        self.stalled.subscribe()
    }

    pub(crate) fn set_stalled(&self, stalled: bool, log: &Log) {
        if !stalled {
            *self.advice.lock() = None;
            *self.way_out.lock() = None;
            *self.stall_reason.lock() = None;
        }
        if self.stalled.send_replace(stalled) != stalled {
            tracing::warn!(database = log.database(), stalled, "last in-sync replica");
        }
    }

    /// Returns the error of a read or write that no replica can serve.
    pub fn unavailable(&self, message: &str) -> Error {
        let mut error = Error::unavailable(message);
        if self.stall_reason().is_some() {
            // The reason is the text of an engine.
            error = error.detail("The last replica in sync fails. The leader's log says why.");
            if let Some(way_out) = self.way_out.lock().clone() {
                error = error.hint(way_out);
            }
        }
        match self.advice.lock().clone() {
            Some(advice) => error.hint(advice),
            None => error,
        }
    }

    /// Why the last replica in sync fails, if it does.
    pub fn stall_reason(&self) -> Option<String> {
        self.stall_reason.lock().clone()
    }

    /// Returns what an operator can do if the data cluster is lost.
    pub fn advice(&self) -> Option<String> {
        self.advice.lock().clone()
    }

    /// Whether the data cluster is lost until an operator acts.
    pub fn is_lost(&self) -> bool {
        self.advice.lock().is_some()
    }

    /// Sets the hint for clients, until the last in-sync replica recovers.
    pub fn set_way_out(&self, way_out: String) {
        *self.way_out.lock() = Some(way_out);
    }

    /// Records the error of the last in-sync replica, until it recovers.
    pub(super) fn set_stall_reason(&self, reason: String) {
        *self.stall_reason.lock() = Some(reason);
    }

    /// Records that only an operator can bring the data cluster back, and how.
    pub(super) fn set_lost(&self, advice: String) {
        *self.advice.lock() = Some(advice);
    }
}
