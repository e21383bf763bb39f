//! The group commit delay: how long the sequencer waits for more transactions before it forms an
//! entry.
//!
//! Clients that write again as soon as they are answered fall into two groups: the transactions of
//! one are logged while the other waits. If the sequencer waits briefly for the clients that it
//! has just answered, all of them share one entry and one fsync. It stops waiting if they do not
//! return.
//!
//! Between distant nodes, an entry is applied while the next one is logged, and each takes a round
//! trip. The sequencer then waits for the clients of the entry before the last, which would
//! otherwise just miss the next one.
//!
//! In external replicas and on other nodes, an entry costs far more than its rows. A few clients are
//! then served sooner by one entry at a time than by small entries that overlap. The sequencer
//! *holds* the next entry until the last is applied, and then until its clients have written again.
//! It never waits for a client that waits for a lock, which a held transaction may have.

use std::ops::Range;
use std::time::Duration;

use pyql_base::runtime::{Instant, Runtime};
use tokio::sync::{mpsc, watch};

/// The maximum time after an entry for which the sequencer waits for its clients to write again.
const RETURN_MAX: Duration = Duration::from_millis(1);

/// The time for logging an entry from which the nodes count as distant, and the part of that time
/// for which the sequencer then waits.
const DISTANT_MIN: Duration = Duration::from_millis(10);
const DISTANT_PART: u32 = 4;

/// The limit for that wait, since a large entry takes long anywhere.
const DISTANT_MAX: Duration = Duration::from_millis(20);

/// The maximum time for which an entry is held back while such replicas apply the one before, beyond
/// a number of round trips to the farthest: two to a source, and one to its mirror.
const APPLYING_MAX: Duration = Duration::from_millis(20);
const APPLYING_ROUND_TRIPS: u32 = 3;

/// The part of such an entry's time for which the sequencer then waits for all clients.
const APPLIED_PART: u32 = 3;

/// The part of the clients that it then leaves behind. For the others it waits at most as long as
/// an entry of their own would take.
const LATE_PART: usize = 8;

/// The number of clients up to which entries are held while they return in time.
const HELD_MAX: usize = 64;

/// The maximum number of transactions to wait for. Larger entries gain little, since the CPU is
/// then the limit.
const AWAITED_MAX: usize = 16;

/// The maximum credit, and the cost of a failed wait. A successful wait earns one credit. A failed
/// one costs several, since timers have a resolution of a millisecond and it may take two.
const CREDIT_MAX: u32 = 64;
const FAILURE_COST: u32 = 8;

/// The number of entries that are formed without waiting after the credit has run out.
const PAUSE_ENTRIES: u32 = 128;

/// The same two for held entries, beside which a timer's resolution matters less.
const HELD_FAILURE_COST: u32 = 4;
const HELD_PAUSE_ENTRIES: u32 = 32;

/// The pause between distant nodes, where a failed wait costs only a part of an entry's time.
const DISTANT_PAUSE_ENTRIES: u32 = 4;

/// The maximum number of times that the sequencer otherwise yields to tasks that may be about to
/// submit transactions, and the number after which it stops if none has come.
const TURNS_MAX: usize = 8;
const IDLE_TURNS_MAX: usize = 2;

pub(super) struct GroupCommitDelay {
    /// The number of clients that wait for a lock.
    blocked: watch::Receiver<usize>,
    /// The number of transactions that are expected for the next entry, and until when.
    expected: Option<(usize, Instant)>,
    /// The number of transactions in the last entry.
    last_count: usize,
    /// If the next entry was held, until when most of its clients are awaited.
    held: Option<Instant>,
    credit: u32,
    /// The number of entries that remain to be formed without waiting.
    pause: u32,
}

impl GroupCommitDelay {
    pub(super) fn new(blocked: watch::Receiver<usize>) -> GroupCommitDelay {
        GroupCommitDelay {
            blocked,
            expected: None,
            last_count: 0,
            held: None,
            credit: 0,
            pause: 0,
        }
    }

    /// Records that an entry with `count` transactions was logged during a time, in which `queued`
    /// others have come.
    pub(super) fn logged(&mut self, count: usize, queued: usize, time: Range<Instant>) {
        let count_before = std::mem::replace(&mut self.last_count, count);
        self.held = None;
        let took = time.end.since(time.start);
        self.expected = Some(if took < DISTANT_MIN {
            (count + queued, time.end + RETURN_MAX)
        } else {
            self.pause = self.pause.min(DISTANT_PAUSE_ENTRIES);
            (
                count_before + queued,
                time.end + DISTANT_MAX.min(took / DISTANT_PART),
            )
        });
    }

    /// Collects submissions until the last entry, which was formed at `began`, is `applied` by replicas
    /// within a `round_trip`. Ends early if there are enough clients for entries that overlap.
    pub(super) async fn hold_until<T>(
        &mut self,
        (applied, round_trip): (impl Future<Output = ()>, Duration),
        (runtime, began): (&Runtime, Instant),
        queue: &mut mpsc::Receiver<T>,
        waiting: &mut Vec<T>,
    ) {
        let logging = runtime.now().since(began);
        if logging >= DISTANT_MIN {
            return;
        }
        let count = self.last_count;
        let most = if self.pause <= 1 {
            HELD_MAX
        } else {
            AWAITED_MAX
        };
        let many = async {
            while count + waiting.len() <= most && queue.recv_many(waiting, most).await > 0 {}
        };
        tokio::select! {
            biased;
            () = applied => {}
            _ = runtime.timeout(APPLYING_MAX + round_trip * APPLYING_ROUND_TRIPS, many) => return,
        }
        let now = runtime.now();
        let until = now + RETURN_MAX.max(now.since(began) / APPLIED_PART);
        self.expected = Some((count + waiting.len() + *self.blocked.borrow(), until));
        // Applying takes longer with more rows, so only a part of its time would be saved.
        self.held = Some(until.max(now + now.since(began).min(logging * 2)));
    }

    /// Adds the submissions for the next entry to those that are `waiting`, up to `limit`.
    pub(super) async fn collect<T>(
        &mut self,
        runtime: &Runtime,
        queue: &mut mpsc::Receiver<T>,
        waiting: &mut Vec<T>,
        limit: usize,
    ) {
        self.pause = self.pause.saturating_sub(1);
        let there = waiting.len() + queue.len();
        match (self.expected, self.held) {
            // A single client need not wait for others.
            (Some((1, _)), _) if there == 1 => {}
            (Some((count, until)), Some(latest)) if self.pause == 0 => {
                let most = count - count / LATE_PART;
                let mut have_returned = false;
                for (count, until) in [(count, until), (most, latest)] {
                    let returned = self.gather(queue, waiting, count.min(limit));
                    have_returned = runtime.timeout_at(until, returned).await.is_ok();
                }
                self.settle(have_returned, HELD_FAILURE_COST, HELD_PAUSE_ENTRIES);
            }
            (Some((count, until)), None)
                if self.pause == 0 && count <= AWAITED_MAX && runtime.now() < until =>
            {
                if there < count {
                    let all = async {
                        while waiting.len() < count && queue.recv_many(waiting, count).await > 0 {}
                    };
                    let has_all = runtime.timeout_at(until, all).await.is_ok();
                    self.settle(has_all, FAILURE_COST, PAUSE_ENTRIES);
                }
            }
            _ => yield_to_others(queue).await,
        }
        let room = limit.saturating_sub(waiting.len());
        waiting.extend(std::iter::from_fn(|| queue.try_recv().ok()).take(room));
    }

    /// Completes when so many clients have submitted a transaction or wait for a lock.
    async fn gather<T>(
        &mut self,
        queue: &mut mpsc::Receiver<T>,
        waiting: &mut Vec<T>,
        count: usize,
    ) {
        loop {
            let blocked = *self.blocked.borrow_and_update();
            let missing = count.saturating_sub(waiting.len() + blocked);
            tokio::select! {
                biased;
                came = queue.recv_many(waiting, missing) => if came == 0 { return },
                Ok(()) = self.blocked.changed() => {}
            }
        }
    }

    fn settle(&mut self, have_returned: bool, failure_cost: u32, pause: u32) {
        match (have_returned, self.credit.checked_sub(failure_cost)) {
            (true, _) => self.credit = CREDIT_MAX.min(self.credit + 1),
            (false, Some(left)) => self.credit = left,
            (false, None) => self.pause = pause,
        }
    }
}

async fn yield_to_others<T>(queue: &mpsc::Receiver<T>) {
    let mut came = queue.len();
    let mut idle = 0;
    for _ in 0..TURNS_MAX {
        tokio::task::yield_now().await;
        idle = if queue.len() == came { idle + 1 } else { 0 };
        if idle == IDLE_TURNS_MAX {
            return;
        }
        came = queue.len();
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    const SYNC: Duration = Duration::from_micros(300);

    /// Returns the mean size and duration of the entries of 8 clients, each of which writes
    /// again `pause(client)` after its entry is logged. External replicas need `applying` of that time.
    fn entries(applying: Option<Duration>, pause: fn(u32) -> Duration) -> (f64, Duration) {
        const ENTRIES: u32 = 500;
        let runtime = Runtime::simulated(1);
        let run = async {
            let (submit, mut queue) = mpsc::channel(8);
            let mut clients = Vec::new();
            let mut write = |client| {
                let submit = submit.clone();
                let pause = runtime.sleep(pause(client));
                let writes = pause.then(move |()| async move { submit.send(client).await });
                clients.push(runtime.spawn("client", writes));
            };
            (0..8).for_each(&mut write);
            let mut delay = GroupCommitDelay::new(watch::channel(0).1);
            let mut written = 0;
            let began = runtime.now();
            let mut entry = Vec::new();
            for _ in 0..ENTRIES {
                if entry.is_empty() {
                    entry.extend(queue.recv().await);
                }
                delay.collect(&runtime, &mut queue, &mut entry, 8).await;
                runtime.sleep(SYNC).await;
                let now = runtime.now();
                delay.logged(entry.len(), queue.len(), now - SYNC..now);
                written += entry.len() as u32;
                entry.drain(..).for_each(&mut write);
                if let Some(applied) = applying.map(|duration| runtime.sleep(duration)) {
                    delay
                        .hold_until(
                            (applied, Duration::ZERO),
                            (&runtime, now - SYNC),
                            &mut queue,
                            &mut entry,
                        )
                        .await;
                }
            }
            let size = f64::from(written) / f64::from(ENTRIES);
            (size, runtime.now().since(began) / ENTRIES)
        };
        runtime.block_on(run).unwrap()
    }

    #[test]
    fn clients_that_return_at_once_share_an_entry() {
        let (size, _) = entries(None, |client| Duration::from_micros(50) * (client + 1));
        assert!(size > 7.9, "{size}");
    }

    #[test]
    fn clients_of_external_replicas_share_an_entry() {
        let pause = |client: u32| SYNC * 10 + Duration::from_micros(50) * (client + 1);
        let (size, _) = entries(Some(SYNC * 10), pause);
        assert!(size > 7.9, "{size}");
    }

    #[test]
    fn held_entry_waits_for_most_clients_but_not_for_those_that_need_a_lock() {
        let runtime = Runtime::simulated(1);
        let millis = Duration::from_millis;
        let wait = async |returning: usize, blocking: usize| {
            let (submit, mut queue) = mpsc::channel(64);
            let (blocked, watched) = watch::channel(0);
            let mut delay = GroupCommitDelay::new(watched);
            let mut entry = Vec::new();
            let began = runtime.now();
            runtime.sleep(millis(3)).await;
            delay.logged(64, 0, began..runtime.now());
            let applied = runtime.sleep(millis(3));
            (delay.hold_until(
                (applied, Duration::ZERO),
                (&runtime, began),
                &mut queue,
                &mut entry,
            ))
            .await;
            let answered = runtime.now();
            let clients = runtime.sleep(millis(3)).map(|()| {
                (0..returning).for_each(|client| submit.try_send(client).unwrap());
                blocked.send_replace(blocking);
            });
            tokio::join!(delay.collect(&runtime, &mut queue, &mut entry, 64), clients);
            assert_eq!(entry.len(), returning);
            runtime.now().since(answered).as_millis()
        };
        let waits = async { [wait(60, 0).await, wait(4, 60).await, wait(4, 0).await] };
        assert_eq!(runtime.block_on(waits).unwrap(), [3, 3, 6]);
    }

    #[test]
    fn group_commit_stops_waiting_for_slow_clients() {
        let (_, took) = entries(None, |client| match client {
            0..4 => Duration::from_micros(50) * (client + 1),
            _ => RETURN_MAX * 3,
        });
        assert!(took < SYNC * 2, "{took:?}");
    }
}
