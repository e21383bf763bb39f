//! Sends entries to a distant mirror as soon as the source has committed them, also while earlier
//! deliveries are unanswered. A write then waits for its own round trip only.
//!
//! The replica commits a delivery only directly after its predecessor, and the answers are accepted in
//! the same order. At the first error, all unanswered deliveries together count as one delivery that has
//! failed, of which the replica may have applied any first part.

use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesOrdered;
use pyql_endpoint::delivery::SHORT_DELIVERY_ROWS;
use pyql_endpoint::{Apply, ApplyResult, Delivery, DeliveryContent, Fault};
use pyql_types::chunk::changes;

use super::Replicas;
use super::deliver::Sender;

/// The maximum number of unanswered deliveries to one replica.
pub(crate) const OVERLAPPING_MAX: usize = 16;

/// Deliveries overlap if the round trip is longer by this than two round trips to the source. A nearer
/// mirror has answered before the source has committed the next entry.
const FARTHER_MIN: Duration = Duration::from_millis(5);

/// The number of deliveries in succession that must have needed no answer before their commit. Any
/// other keeps its successors waiting, so that few large deliveries are faster than many small ones.
const STREAK_MIN: u32 = 8;

/// The time after which the sender lets the deliveries end, and checks the replica's state again.
const RUN_MAX: Duration = Duration::from_secs(1);

impl Replicas {
    /// Whether deliveries to an in-sync replica overlap.
    pub(crate) fn has_overlapping_deliveries(&self) -> bool {
        let overlaps = |id| {
            self.handle(id)
                .is_some_and(|own| own.status.lock().overlap_streak >= STREAK_MIN)
        };
        let definition = self.definition();
        definition.is_some_and(|cluster| cluster.in_sync().any(|replica| overlaps(replica.id)))
    }
}

impl Sender {
    /// Whether another replica decides first, and is much nearer.
    pub(super) fn is_far_behind_source(&self) -> bool {
        self.handle.distance.round_trip().is_some_and(|own| {
            let source = self.source_first().source();
            let nearer = source.and_then(|(id, _)| self.replicas.handle(id)?.distance.round_trip());
            nearer.is_some_and(|nearer| own > nearer * 2 + FARTHER_MIN)
        })
    }

    /// Like [`Sender::attempt`], and sends more entries while it waits. Accepts all answers but the one
    /// that it returns. `unanswered` is then the delivery to which that answer or error belongs.
    pub(super) async fn attempt_with_successors(
        &self,
        unanswered: &mut Apply,
    ) -> Result<Option<ApplyResult>, Fault> {
        let runtime = &self.replicas.runtime;
        let end = runtime.now() + RUN_MAX;
        let send = |delivery: Apply| async move {
            let answer = self.attempt(&delivery).await;
            (delivery, answer)
        };
        let mut may_follow = is_short(&unanswered.entries);
        let mut sent = FuturesOrdered::from_iter([send(unanswered.clone())]);
        loop {
            let has_room = may_follow && sent.len() < OVERLAPPING_MAX && runtime.now() < end;
            tokio::select! {
                biased;
                Some((delivery, answer)) = sent.next() => match answer {
                    Ok(Some(applied)) if !sent.is_empty() => {
                        self.accept(&delivery, applied);
                        unanswered.after = delivery.upto;
                        unanswered.entries.drain(..delivery.entries.len());
                    }
                    answer => return answer,
                },
                all = self.await_more(unanswered), if has_room => {
                    let mut next = all.clone();
                    next.after = unanswered.upto;
                    next.entries.retain(|entry| entry.index > unanswered.upto);
                    may_follow = is_short(&next.entries);
                    if may_follow {
                        sent.push_back(send(next));
                        *unanswered = all;
                    }
                }
            }
        }
    }

    /// Completes with a delivery that has the unanswered entries and more.
    async fn await_more(&self, unanswered: &Apply) -> Apply {
        loop {
            // It is created before the check, so that no notification is missed.
            let moved = self.replicas.source_progress.moved.notified();
            if let Some(all) = self.extend(unanswered).await {
                return all;
            }
            moved.await;
        }
    }

    /// The result is an ordinary delivery from the last answer on. So if all answers are lost, one
    /// delivery can repeat whatever the replica has applied.
    async fn extend(&self, unanswered: &Apply) -> Option<Apply> {
        let order = self.source_first();
        order.limit().filter(|limit| *limit > unanswered.upto)?;
        let status = self.handle.status();
        let replica = self.replicas.replica(self.handle.id)?;
        let is_steady = status.overlap_streak >= STREAK_MIN
            && status.held_since == Some(order.source()?.1)
            && status.ahead_of.is_none()
            && replica.incarnation == Some(unanswered.incarnation)
            && self.replicas.log.check_leading().is_ok();
        if !is_steady {
            return None;
        }
        let position = status.position?;
        let (all, _) = self.deliveries().build(&position, &replica).await.ok()?;
        let has_more = all.entries.len() > unanswered.entries.len();
        (all.may_overlap && all.after == unanswered.after && has_more).then_some(all)
    }
}

/// Whether entries only write a few rows.
fn is_short(entries: &[Delivery]) -> bool {
    let rows = |entry: &Delivery| match &entry.content {
        DeliveryContent::Batch(batch) => {
            let transactions = batch.transactions.iter();
            Some(transactions.map(|own| changes(&own.writes)).sum::<u64>())
        }
        _ => None,
    };
    let count = entries.iter().map(rows).sum::<Option<u64>>();
    count.is_some_and(|count| count <= SHORT_DELIVERY_ROWS)
}
