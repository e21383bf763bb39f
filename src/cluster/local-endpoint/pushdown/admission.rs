//! Divides the work and the connections of a replica's database among the users who read it.

use std::sync::Arc;

use pyql_base::runtime::{KeyedLocks, Share, Shares};
use pyql_endpoint::pushdown::message::QueryAccount;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, SemaphorePermit};

/// The maximum number of queries that the database works on at once, so that it has time left for
/// applying the log. Queries that wait for their clients do not count.
const RUNNING_MAX: usize = 12;

/// The part of [`RUNNING_MAX`] that one account can have.
const RUNNING_OF_ACCOUNT_MAX: usize = 8;

/// The maximum number of queries that have a connection to the database; see [`Shares`].
const CONNECTED_MAX: usize = 40;

pub(super) struct QueryAdmission {
    turns: Semaphore,
    /// The turns of the accounts that have or await one.
    of_accounts: KeyedLocks<QueryAccount, Semaphore>,
    connections: Arc<Shares<QueryAccount>>,
}

/// The permission to make the database work.
pub(super) struct QueryTurn<'a> {
    _of_account: OwnedSemaphorePermit,
    _of_all: SemaphorePermit<'a>,
}

impl QueryAdmission {
    pub(super) fn new() -> QueryAdmission {
        QueryAdmission {
            turns: Semaphore::new(RUNNING_MAX),
            of_accounts: KeyedLocks::default(),
            connections: Shares::new(CONNECTED_MAX),
        }
    }

    /// Waits for a turn, in the order of arrival.
    pub(super) async fn turn(&self, account: QueryAccount) -> Option<QueryTurn<'_>> {
        Some(QueryTurn {
            _of_account: self.of_account(account).acquire_owned().await.ok()?,
            _of_all: self.turns.acquire().await.ok()?,
        })
    }

    /// Takes a turn if one is free.
    pub(super) fn try_turn(&self, account: QueryAccount) -> Option<QueryTurn<'_>> {
        Some(QueryTurn {
            _of_account: self.of_account(account).try_acquire_owned().ok()?,
            _of_all: self.turns.try_acquire().ok()?,
        })
    }

    /// Counts a connection. `None` if queries that wait for their clients have the account's share.
    pub(super) fn connect(&self, account: QueryAccount) -> Option<Share<QueryAccount>> {
        self.connections.take(&account)
    }

    fn of_account(&self, account: QueryAccount) -> Arc<Semaphore> {
        let create = || Semaphore::new(RUNNING_OF_ACCOUNT_MAX);
        self.of_accounts.get_or_create(account, create)
    }
}
