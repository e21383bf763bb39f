//! Throttles password guessing, for all front ends of a process.
//!
//! Each failure adds a delay to a queue for its address and user name. No attempt of that pair is
//! answered before the queue has drained, not even a correct one, so parallel attempts and early
//! disconnects gain nothing. A second queue for the address throttles attempts on many names;
//! users who have logged in from there before skip it.
//!
//! Other addresses are not affected, a queue has a maximum length, and it makes no difference
//! whether a user exists.
//!
//! The queues for a data cluster are at the node that leads it. A follower that accepted every correct password by
//! itself would tell guesses apart without them, so it needs [`Logins::may_skip_leader`].

use std::hash::{BuildHasher, RandomState};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use pyql_base::error::{Error, Result, SqlState};
use pyql_base::runtime::KeyedLocks;
use quick_cache::unsync::Cache;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::waiting::network;

/// The pause after the first failure of a name. It doubles up to [`PAUSE_MAX`].
const PAUSE_MIN: Duration = Duration::from_millis(250);
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// The delay that a failure adds to the queue of its address.
const ADDRESS_PAUSE: Duration = Duration::from_millis(100);

/// The maximum length of a queue. It is below the timeouts of usual clients.
const WAIT_MAX: Duration = Duration::from_secs(8);

/// After this time without a failure, pauses begin at [`PAUSE_MIN`] again.
const FORGET_AFTER: Duration = Duration::from_secs(600);

/// For how long after an unknown password a follower leaves all attempts of that pair to the
/// leader. It is longer than a queue, so a guess at a follower costs more than one at the leader.
const DISTRUST: Duration = Duration::from_secs(10);

/// The maximum number of delayed attempts. Each occupies a connection that other clients could
/// use.
const WAITING_MAX: usize = 256;

/// The number of queues that are remembered, and that of successful pairs of address and name.
const REMEMBERED_MAX: usize = 16_384;

/// The number of passwords from one address that are hashed at once.
const HASHES_PER_ADDRESS: usize = 2;

/// Remembers recent failed logins, and delays more attempts accordingly.
pub struct Logins {
    hasher: RandomState,
    history: Mutex<LoginHistory>,
    waiting: Semaphore,
    /// The turns of the running [`Attempt`]s, by the same keys as the queues.
    turns: KeyedLocks<u64, Semaphore>,
}

/// A login whose password the server must hash. Unless it is finished, it counts as a failure: a cached
/// password is accepted at once, so a client that stops waiting has learned that its guess is wrong.
pub struct Attempt<'a> {
    logins: &'a Logins,
    client: Option<SocketAddr>,
    name: &'a str,
    is_finished: bool,
}

impl Attempt<'_> {
    /// Whether no other attempt of this address and name has its turn, or waits for it.
    pub fn is_alone(&self) -> bool {
        let key = self.logins.name_key(self.client, Some(self.name));
        !self.logins.turns.is_in_use(&key)
    }

    /// Waits for the earlier attempts of this address and name.
    pub async fn turn_of_name(&self) -> Option<OwnedSemaphorePermit> {
        let key = self.logins.name_key(self.client, Some(self.name));
        self.turns(key, 1).acquire_owned().await.ok()
    }

    /// Waits until this address may have another password hashed.
    pub async fn turn_of_address(&self) -> Option<OwnedSemaphorePermit> {
        let key = self.logins.address_key(self.client);
        self.turns(key, HASHES_PER_ADDRESS)
            .acquire_owned()
            .await
            .ok()
    }

    /// Leaves it to [`Logins::delay`] to record the result.
    pub fn finish(mut self) {
        self.is_finished = true;
    }

    fn turns(&self, key: u64, permits: usize) -> Arc<Semaphore> {
        let create = || Semaphore::new(permits);
        self.logins.turns.get_or_create(key, create)
    }
}

impl Drop for Attempt<'_> {
    fn drop(&mut self) {
        if !self.is_finished {
            self.logins
                .record(self.client, Some(self.name), false, Instant::now());
        }
    }
}

/// The recent failures and successes, by the hash of an address or of an address and a name.
struct LoginHistory {
    queues: Cache<u64, DelayQueue>,
    succeeded: Cache<u64, ()>,
    /// The pairs that the leader has accepted, with the time from which this node may do so, too.
    accepted_by_leader: Cache<u64, Instant>,
}

#[derive(Clone, Copy)]
struct DelayQueue {
    ends: Instant,
    last_pause: Duration,
}

impl Default for Logins {
    fn default() -> Logins {
        Logins {
            hasher: RandomState::new(),
            history: Mutex::new(LoginHistory {
                queues: Cache::new(REMEMBERED_MAX),
                succeeded: Cache::new(REMEMBERED_MAX),
                accepted_by_leader: Cache::new(REMEMBERED_MAX),
            }),
            waiting: Semaphore::new(WAITING_MAX),
            turns: KeyedLocks::default(),
        }
    }
}

impl Logins {
    /// Begins the check of a password that a client has sent as plain text.
    pub fn attempt<'a>(&'a self, client: Option<SocketAddr>, name: &'a str) -> Attempt<'a> {
        Attempt {
            logins: self,
            client,
            name,
            is_finished: false,
        }
    }

    /// Records an attempt, and waits until its client may learn the result. A token has no `name`.
    /// Fails with 53300 if too many attempts are already waiting.
    pub async fn delay(
        &self,
        client: Option<SocketAddr>,
        name: Option<&str>,
        is_right: bool,
    ) -> Result<()> {
        let wait = self.record(client, name, is_right, Instant::now());
        if wait.is_zero() {
            return Ok(());
        }
        let _permit = self.waiting.try_acquire().map_err(|_| {
            let message = "too many failed logins; try again later";
            Error::new(SqlState::TOO_MANY_CONNECTIONS, message)
        })?;
        tokio::time::sleep(wait).await;
        Ok(())
    }

    /// Records that the leader has accepted a password for this name from this client's address.
    pub fn note_accepted(&self, client: Option<SocketAddr>, name: &str) {
        let key = self.name_key(client, Some(name));
        let accepted = &mut self.history.lock().accepted_by_leader;
        if accepted.get(&key).is_none() {
            accepted.insert(key, Instant::now());
        }
    }

    /// Whether a follower may accept a password without the leader, which throttles. `is_known`
    /// says whether this node has already verified the password.
    pub fn may_skip_leader(&self, client: Option<SocketAddr>, name: &str, is_known: bool) -> bool {
        self.record_at_follower(client, name, is_known, Instant::now())
    }

    fn record_at_follower(
        &self,
        client: Option<SocketAddr>,
        name: &str,
        is_known: bool,
        now: Instant,
    ) -> bool {
        let key = self.name_key(client, Some(name));
        let accepted = &mut self.history.lock().accepted_by_leader;
        let Some(from) = accepted.get(&key).copied() else {
            return false;
        };
        if !is_known {
            accepted.insert(key, now + DISTRUST);
        }
        is_known && from <= now
    }

    fn address_key(&self, client: Option<SocketAddr>) -> u64 {
        self.hasher
            .hash_one(client.map(|address| network(address.ip())))
    }

    fn name_key(&self, client: Option<SocketAddr>, name: Option<&str>) -> u64 {
        let address = client.map(|client| network(client.ip()));
        self.hasher.hash_one((address, name))
    }

    /// Returns how long the attempt must wait.
    fn record(
        &self,
        client: Option<SocketAddr>,
        name: Option<&str>,
        is_right: bool,
        now: Instant,
    ) -> Duration {
        let address_key = self.address_key(client);
        let name_key = self.name_key(client, name);
        let mut history = self.history.lock();
        let mut of_name = history.queue(name_key, now);
        let mut of_address = history.queue(address_key, now);
        if is_right {
            if history.succeeded.get(&name_key).is_some() {
                return of_name.left(now);
            }
            history.succeeded.insert(name_key, ());
        } else {
            // A flood against one name is slow already, and must not hold up other users.
            if of_name.left(now) <= PAUSE_MAX {
                of_address.add(ADDRESS_PAUSE, now);
                history.queues.insert(address_key, of_address);
            }
            of_name.add((of_name.last_pause * 2).clamp(PAUSE_MIN, PAUSE_MAX), now);
            history.queues.insert(name_key, of_name);
        }
        of_name.left(now).max(of_address.left(now))
    }
}

impl LoginHistory {
    fn queue(&self, key: u64, now: Instant) -> DelayQueue {
        let known = self.queues.get(&key).copied();
        let recent = known.filter(|queue| now < queue.ends + FORGET_AFTER);
        recent.unwrap_or(DelayQueue {
            ends: now,
            last_pause: Duration::ZERO,
        })
    }
}

impl DelayQueue {
    fn left(&self, now: Instant) -> Duration {
        self.ends.saturating_duration_since(now)
    }

    fn add(&mut self, pause: Duration, now: Instant) {
        self.ends = now + (self.left(now) + pause).min(WAIT_MAX);
        self.last_pause = pause;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn host(number: u8) -> Option<SocketAddr> {
        Some(SocketAddr::from(([10, 0, 0, number], 5000)))
    }

    #[test]
    fn parallel_guesses_queue_up_and_hold_up_nobody_else() {
        let logins = Logins::default();
        let now = Instant::now();
        let guess = || logins.record(host(1), Some("ann"), false, now);
        let waits: Vec<u128> = (0..100).map(|_| guess().as_millis()).collect();
        assert_eq!(waits[..4], [250, 750, 1750, 2750]);
        assert_eq!(logins.record(host(1), Some("ann"), true, now), WAIT_MAX);
        assert!(logins.record(host(2), Some("ann"), true, now).is_zero());
        assert!(logins.record(host(1), Some("bob"), true, now) < PAUSE_MAX);
        let later = now + WAIT_MAX;
        assert!(logins.record(host(1), Some("ann"), true, later).is_zero());
    }

    #[test]
    fn abandoned_attempt_counts_as_a_failure() {
        let logins = Logins::default();
        let now = Instant::now();
        logins.attempt(host(1), "ann").finish();
        assert!(logins.record(host(1), Some("ann"), true, now).is_zero());
        drop(logins.attempt(host(1), "ann"));
        assert!(logins.record(host(1), Some("ann"), true, now) >= PAUSE_MIN);
    }

    #[test]
    fn a_follower_does_not_tell_guesses_apart() {
        let logins = Logins::default();
        assert!(!logins.may_skip_leader(host(1), "ann", true));
        logins.note_accepted(host(1), "ann");
        let now = Instant::now();
        let attempt =
            |from, is_known, at| logins.record_at_follower(host(from), "ann", is_known, at);
        assert!(attempt(1, true, now));
        assert!(!attempt(2, true, now) && !attempt(2, false, now));
        assert!(attempt(1, true, now), "other addresses do not count");
        assert!(!attempt(1, false, now));
        logins.note_accepted(host(1), "ann");
        assert!(!attempt(1, true, now + WAIT_MAX));
        assert!(attempt(1, true, now + DISTRUST));
    }

    #[test]
    fn guesses_on_many_names_spare_known_users() {
        let logins = Logins::default();
        let now = Instant::now();
        let attempt = |name: &str, is_right| logins.record(host(1), Some(name), is_right, now);
        attempt("ann", true);
        for number in 0..100 {
            attempt(&number.to_string(), false);
        }
        assert!(attempt("ann", true).is_zero());
        assert_eq!(attempt("bob", true), WAIT_MAX);
        assert_eq!(attempt("ann", false), attempt("nobody", false));
    }
}
