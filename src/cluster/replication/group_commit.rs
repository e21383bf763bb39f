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
//! then served sooner by one entry at a time than by small entries that overlap.

use std::ops::Range;
use std::time::Duration;

use pyql_base::runtime::{Instant, Runtime};
use tokio::sync::mpsc;

/// The maximum time after an entry for which the sequencer waits for its clients to write again.
const RETURN_MAX: Duration = Duration::from_millis(1);

/// The time for logging an entry from which the nodes count as distant, and the part of that time
/// for which the sequencer then waits.
const DISTANT_MIN: Duration = Duration::from_millis(10);
const DISTANT_PART: u32 = 4;

/// The limit for that wait, since a large entry takes long anywhere.
const DISTANT_MAX: Duration = Duration::from_millis(20);

/// The maximum time for which an entry is held back while such replicas apply the one before.
const APPLYING_MAX: Duration = Duration::from_millis(20);

/// The part of such an entry's time for which the sequencer then waits for its clients.
const APPLIED_PART: u32 = 3;

/// The maximum number of transactions to wait for. Larger entries gain little, since the CPU is
/// then the limit.
const AWAITED_MAX: usize = 16;

/// The maximum credit, and the cost of a failed wait. A successful wait earns one credit. A failed
/// one costs several, since timers have a resolution of a millisecond and it may take two.
const CREDIT_MAX: u32 = 64;
const FAILURE_COST: u32 = 8;

/// The number of entries that are formed without waiting after the credit has run out.
const PAUSE_ENTRIES: u32 = 128;

/// The same between distant nodes, where a failed wait costs only a part of an entry's time.
const DISTANT_PAUSE_ENTRIES: u32 = 4;

/// The maximum number of times that the sequencer otherwise yields to tasks that may be about to
/// submit transactions, and the number after which it stops if none has come.
const TURNS_MAX: usize = 8;
const IDLE_TURNS_MAX: usize = 2;

#[derive(Default)]
pub(super) struct GroupCommitDelay {
    /// The number of transactions that are expected for the next entry, and until when.
    expected: Option<(usize, Instant)>,
    /// The number of transactions in the last entry.
    last_count: usize,
    /// The number of transactions that were held back until the last entry was applied, if it was
    /// awaited. Any more make the wait a success, since the others may need their locks.
    held: Option<usize>,
    credit: u32,
    /// The number of entries that remain to be formed without waiting.
    pause: u32,
}

impl GroupCommitDelay {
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

    /// Collects submissions until the last entry, which was formed at `began`, is `applied`. Ends
    /// early if there are enough clients for entries that overlap.
    pub(super) async fn hold_until<T>(
        &mut self,
        applied: impl Future<Output = ()>,
        (runtime, began): (&Runtime, Instant),
        queue: &mut mpsc::Receiver<T>,
        waiting: &mut Vec<T>,
    ) {
        if runtime.now().since(began) >= DISTANT_MIN {
            return;
        }
        let count = self.last_count;
        let many = async {
            while count + waiting.len() <= AWAITED_MAX
                && queue.recv_many(waiting, AWAITED_MAX).await > 0
            {}
        };
        tokio::select! {
            biased;
            () = applied => {}
            _ = runtime.timeout(APPLYING_MAX, many) => return,
        }
        let now = runtime.now();
        let until = now + RETURN_MAX.max(now.since(began) / APPLIED_PART);
        self.expected = Some((count + waiting.len(), until));
        self.held = Some(waiting.len());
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
        match self.expected {
            // A single client need not wait for others.
            Some((1, _)) if there == 1 => {}
            Some((count, until))
                if self.pause == 0 && count <= AWAITED_MAX && runtime.now() < until =>
            {
                if there < count {
                    let all = async {
                        while waiting.len() < count && queue.recv_many(waiting, count).await > 0 {}
                    };
                    let has_all = runtime.timeout_at(until, all).await.is_ok();
                    self.settle(has_all || self.held.is_some_and(|it| waiting.len() > it));
                }
            }
            _ => yield_to_others(queue).await,
        }
        let room = limit.saturating_sub(waiting.len());
        waiting.extend(std::iter::from_fn(|| queue.try_recv().ok()).take(room));
    }

    fn settle(&mut self, have_returned: bool) {
        match (have_returned, self.credit.checked_sub(FAILURE_COST)) {
            (true, _) => self.credit = CREDIT_MAX.min(self.credit + 1),
            (false, Some(left)) => self.credit = left,
            (false, None) => self.pause = PAUSE_ENTRIES,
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
            let mut delay = GroupCommitDelay::default();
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
                if let Some(applied) = applying.map(|it| runtime.sleep(it)) {
                    delay
                        .hold_until(applied, (&runtime, now - SYNC), &mut queue, &mut entry)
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
    fn group_commit_stops_waiting_for_slow_clients() {
        let (_, took) = entries(None, |client| match client {
            0..4 => Duration::from_micros(50) * (client + 1),
            _ => RETURN_MAX * 3,
        });
        assert!(took < SYNC * 2, "{took:?}");
    }
}
