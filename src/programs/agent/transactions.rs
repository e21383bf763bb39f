//! The writes that wait for their commit, in memory.
//!
//! The original lets a commit delete older writes of its table that are not
//! committed in time. Here they are kept, and can still be committed.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use axum::http::StatusCode;
use parking_lot::Mutex;
use pyql_http::error::Failure;
use pyql_json::{Json, WriteKind};
use tokio::sync::Notify;
use uuid::Uuid;

/// The maximum number of writes that wait for their commit.
const WRITES_MAX: usize = 10_000;

/// The maximum size of their bodies together.
const BYTES_MAX: usize = 64 << 20;

/// How long a write waits for its commit. Then it is forgotten.
const EXPIRY: Duration = Duration::from_secs(60);

/// How long a commit waits for earlier writes to the same table.
const ORDER_WAIT: Duration = Duration::from_millis(550);

/// The writes that wait for their commit.
#[derive(Default)]
pub(super) struct Transactions {
    waiting: Mutex<HashMap<Uuid, UncommittedWrite>>,
    /// Notified when a write was committed or cancelled.
    ended: Notify,
}

/// A write that waits for its commit.
pub(super) struct UncommittedWrite {
    pub(super) table: String,
    pub(super) change: WriteKind<'static>,
    pub(super) input: Json,
    /// The time that the client has given to the write.
    pub(super) time: f64,
    pub(super) since: Instant,
    /// The length of the request's body.
    pub(super) bytes: usize,
}

impl Transactions {
    pub(super) fn store(&self, transaction: Uuid, write: UncommittedWrite) -> Result<(), Failure> {
        let mut waiting = self.waiting.lock();
        waiting.retain(|_, write| write.since.elapsed() < EXPIRY);
        let bytes: usize = waiting.values().map(|write| write.bytes).sum();
        if waiting.len() >= WRITES_MAX || bytes + write.bytes > BYTES_MAX {
            let text = "too many writes wait for their commit";
            return Err(Failure::message(StatusCode::SERVICE_UNAVAILABLE, text));
        }
        waiting.insert(transaction, write);
        Ok(())
    }

    /// Removes a write to this table.
    pub(super) fn take(&self, transaction: Uuid, table: &str) -> Option<UncommittedWrite> {
        let mut waiting = self.waiting.lock();
        let is_of_table = waiting
            .get(&transaction)
            .is_some_and(|waiter| waiter.table == table);
        let taken = is_of_table.then(|| waiting.remove(&transaction)).flatten();
        drop(waiting);
        self.ended.notify_waiters();
        taken.filter(|write| write.since.elapsed() < EXPIRY)
    }

    /// Waits until no earlier write to the same table is left, at most for
    /// [`ORDER_WAIT`].
    pub(super) async fn wait_for_earlier(&self, transaction: Uuid) {
        let earlier_ended = async {
            loop {
                let ended = self.ended.notified();
                if !self.has_earlier(transaction) {
                    return;
                }
                ended.await;
            }
        };
        let _ = tokio::time::timeout(ORDER_WAIT, earlier_ended).await;
    }

    fn has_earlier(&self, transaction: Uuid) -> bool {
        let waiting = self.waiting.lock();
        let Some(own) = waiting.get(&transaction) else {
            return false;
        };
        let mut others = waiting.values();
        others.any(|other| {
            other.table == own.table && other.time < own.time && other.since.elapsed() < EXPIRY
        })
    }

    /// Forgets all writes.
    pub(super) fn clear(&self) {
        self.waiting.lock().clear();
        self.ended.notify_waiters();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn write(time: f64, bytes: usize) -> UncommittedWrite {
        UncommittedWrite {
            table: "t".to_owned(),
            change: WriteKind::Insert,
            input: Json::Null,
            time,
            since: Instant::now(),
            bytes,
        }
    }

    #[tokio::test]
    async fn commits_wait_for_earlier_writes() {
        let transactions = Transactions::default();
        let [first, second] = [1, 2].map(Uuid::from_u128);
        transactions.store(second, write(2.0, 1)).unwrap();
        transactions.store(first, write(1.0, 1)).unwrap();
        assert!(transactions.has_earlier(second) && !transactions.has_earlier(first));
        let began = Instant::now();
        let committed = async { assert!(transactions.take(first, "t").is_some()) };
        tokio::join!(transactions.wait_for_earlier(second), committed);
        assert!(began.elapsed() < ORDER_WAIT);
        assert!(transactions.take(second, "other").is_none());
        assert!(transactions.take(second, "t").is_some());
    }

    #[test]
    fn the_memory_is_limited() {
        let transactions = Transactions::default();
        let store = |id, bytes| transactions.store(Uuid::from_u128(id), write(0.0, bytes));
        store(1, BYTES_MAX).unwrap();
        assert_eq!(
            store(2, 1).unwrap_err().status,
            StatusCode::SERVICE_UNAVAILABLE
        );
    }
}
