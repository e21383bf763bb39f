//! Divides the work and the connections of a replica's database among the users who read it.
//!
//! Queries get *regular* turns in the order of their arrival. Nobody knows in advance which query
//! is slow, so a query that has to wait also gets one *short* turn. If it outlasts that, it is ended,
//! and starts again at its place in the queue. The newest query gets the next short turn, so that
//! it need not wait until all slow queries before it have had theirs.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use futures::FutureExt;
use pyql_base::runtime::{KeyedLocks, Share, Shares};
use pyql_db_server::pool::scaled;
use pyql_endpoint::ReaderUsage;
use pyql_endpoint::pushdown::message::QueryAccount;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};

/// The [share](scaled) of the pool for regular turns. It leaves the database time for applying the
/// log. Queries that wait for their clients have no turn.
const REGULAR_SHARE: usize = 12;

/// The part of [`REGULAR_SHARE`] that one account can have.
const ACCOUNT_SHARE: usize = 8;

/// The share of the pool for short turns.
const SHORT_SHARE: usize = 6;

/// The number of queries that can have a connection, scaled like the pool; see [`Shares`].
const CONNECTED_SHARE: usize = 40;

pub(super) struct QueryAdmission {
    regular: Arc<Semaphore>,
    /// The regular turns of the accounts that have or await one.
    of_accounts: KeyedLocks<QueryAccount, Semaphore>,
    short: Arc<Semaphore>,
    /// Wakes the newest query that waits for a short turn.
    short_ended: Arc<Notify>,
    connections: Arc<Shares<QueryAccount>>,
    waiting: AtomicU64,
    waits: AtomicU64,
    restarts: AtomicU64,
}

/// The permission to make the database work.
pub(super) enum QueryTurn {
    Regular {
        _of_account: OwnedSemaphorePermit,
        _of_all: OwnedSemaphorePermit,
    },
    Short {
        // The permit is dropped first, so that the query that is woken finds it.
        _permit: OwnedSemaphorePermit,
        _successor: WakesNewest,
    },
}

/// Wakes the task that has waited for the shortest time, when it is dropped.
pub(super) struct WakesNewest(Arc<Notify>);

impl Drop for WakesNewest {
    fn drop(&mut self) {
        self.0.notify_last();
    }
}

/// Counts a query as waiting until it is dropped.
struct Waiting<'a>(&'a AtomicU64);

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

impl QueryAdmission {
    pub(super) fn new() -> QueryAdmission {
        QueryAdmission {
            regular: Arc::new(Semaphore::new(scaled(REGULAR_SHARE))),
            of_accounts: KeyedLocks::default(),
            short: Arc::new(Semaphore::new(scaled(SHORT_SHARE))),
            short_ended: Arc::default(),
            connections: Shares::new(scaled(CONNECTED_SHARE)),
            waiting: AtomicU64::new(0),
            waits: AtomicU64::new(0),
            restarts: AtomicU64::new(0),
        }
    }

    /// Waits for a regular turn, in the order of arrival.
    pub(super) async fn turn(&self, account: QueryAccount) -> Option<QueryTurn> {
        Some(QueryTurn::Regular {
            _of_account: self.of_account(account).acquire_owned().await.ok()?,
            _of_all: self.regular.clone().acquire_owned().await.ok()?,
        })
    }

    /// Takes a regular turn if one is free.
    pub(super) fn try_turn(&self, account: QueryAccount) -> Option<QueryTurn> {
        Some(QueryTurn::Regular {
            _of_account: self.of_account(account).try_acquire_owned().ok()?,
            _of_all: self.regular.clone().try_acquire_owned().ok()?,
        })
    }

    /// Waits for a short turn, which goes to the query that has come last.
    pub(super) async fn short_turn(&self) -> QueryTurn {
        loop {
            let mut ended = pin!(self.short_ended.notified());
            ended.as_mut().enable();
            if let Ok(permit) = self.short.clone().try_acquire_owned() {
                return QueryTurn::Short {
                    _permit: permit,
                    _successor: WakesNewest(self.short_ended.clone()),
                };
            }
            ended.await;
        }
    }

    /// Awaits a turn, and counts the wait if there is one.
    pub(super) async fn counted<T>(&self, turn: impl Future<Output = T>) -> T {
        let mut turn = pin!(turn);
        if let Some(turn) = turn.as_mut().now_or_never() {
            return turn;
        }
        self.waits.fetch_add(1, Ordering::Relaxed);
        self.waiting.fetch_add(1, Ordering::Relaxed);
        let _waiting = Waiting(&self.waiting);
        turn.await
    }

    /// Counts a query that has outlasted its short turn.
    pub(super) fn count_restart(&self) {
        self.restarts.fetch_add(1, Ordering::Relaxed);
    }

    /// Counts a connection. `None` if queries that wait for their clients have the account's share.
    pub(super) fn connect(&self, account: QueryAccount) -> Option<Share<QueryAccount>> {
        self.connections.take(&account)
    }

    /// The numbers of queries, without those of connections.
    pub(super) fn usage(&self) -> ReaderUsage {
        let turns = scaled(REGULAR_SHARE) + scaled(SHORT_SHARE);
        let free = self.regular.available_permits() + self.short.available_permits();
        ReaderUsage {
            running: turns.saturating_sub(free) as u64,
            waiting: self.waiting.load(Ordering::Relaxed),
            waits: self.waits.load(Ordering::Relaxed),
            restarts: self.restarts.load(Ordering::Relaxed),
            connections: None,
        }
    }

    fn of_account(&self, account: QueryAccount) -> Arc<Semaphore> {
        let create = || Semaphore::new(scaled(ACCOUNT_SHARE));
        self.of_accounts.get_or_create(account, create)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_newest_query_gets_the_next_short_turn() {
        let admission = QueryAdmission::new();
        let take = || admission.short_turn().now_or_never();
        let mut turns: Vec<_> = std::iter::from_fn(take).collect();
        assert_eq!(turns.len(), SHORT_SHARE);
        let mut waiting = [(); 3].map(|()| Box::pin(admission.counted(admission.short_turn())));
        for query in &mut waiting {
            assert!(query.now_or_never().is_none());
        }
        assert_eq!(admission.usage().waiting, 3);
        turns.pop();
        let started = waiting.each_mut().map(|query| query.now_or_never());
        assert!(matches!(started, [None, None, Some(_)]));
        assert_eq!(admission.usage().waiting, 2);
    }
}
