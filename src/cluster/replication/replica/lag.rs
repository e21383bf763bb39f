//! Finds replicas that are silent or slow. Every write waits for the slowest replica in sync.
//!
//! One delivery is abandoned if it takes seconds longer than elsewhere. A replica whose deliveries
//! are shorter than that, but always much slower than those of the majority, *lags*: it is taken
//! out, keeps replaying the log, and returns once it keeps up. If the others are no majority, a
//! mirror that lags is only reported, unless its owner has limited the delay.

use std::sync::Arc;
use std::time::Duration;

use pyql_base::runtime::{Instant, Scaled};
use pyql_catalog::{ReplicaLocation, ReplicaState};
use pyql_endpoint::{Apply, Delivery, DeliveryContent, QueryMode};
use pyql_types::id::Index;

use super::deliver::{SILENT_MAX, last_entry};
use super::distance::EXTERNAL_SILENT_MAX;
use super::source_first::SourceFirst;
use super::{ReplicaHandle, Replicas};

/// A delivery is abandoned if it takes longer than this and more than
/// [`SLOWER_MAX`] times as long as on the fastest replica.
const SLOW_MIN: Scaled = Scaled::from_secs(2);
const SLOWER_MAX: f64 = 3.0;

/// The timeout for a source to apply ordinary rows. It goes first, so no other replica shows how
/// long they should take. Large transactions and schema changes may take any time.
const SOURCE_SLOW_MIN: Scaled = Scaled::from_secs(10);

/// This replaces [`SLOW_MIN`] for a schema change that only the other replicas have
/// [built ahead](crate::builds).
const UNBUILT_MIN: Scaled = Scaled::from_millis(100);

/// A delivery is late if it takes longer than this and more than [`LATER_MAX`] times as long as
/// the last ones of a majority.
const LATE_MIN: Scaled = Scaled::from_millis(200);
const LATER_MAX: u32 = 10;

/// A replica lags after this many late deliveries in succession that span [`LATE_SPAN`].
const LATE_DELIVERIES: u32 = 10;
const LATE_SPAN: Duration = Duration::from_secs(5);

/// It keeps up again after this many timely deliveries in succession.
const TIMELY_DELIVERIES: u32 = 3;

/// The time after which late deliveries are forgotten. Without writes a replica cannot show that it
/// keeps up, and delays nothing.
const LATE_MEMORY: Duration = Duration::from_secs(60);

/// How a replica's recent deliveries with entries compare with those of the others.
#[derive(Clone, Copy, Debug, Default)]
pub struct Lag {
    /// The duration of the last one.
    took: Option<Duration>,
    late: Option<LateRun>,
}

#[derive(Clone, Copy, Debug)]
struct LateRun {
    first: Instant,
    last: Instant,
    count: u32,
    /// The timely deliveries since the last late one.
    timely: u32,
}

impl Lag {
    fn note(&mut self, took: Duration, is_late: bool, now: Instant) {
        let lags = self.lags(now);
        let run = self.late.filter(|run| now.since(run.last) < LATE_MEMORY);
        self.took = Some(took);
        self.late = if is_late {
            Some(LateRun {
                first: run.map_or(now, |run| run.first),
                last: now,
                count: run.map_or(1, |run| run.count.saturating_add(1)),
                timely: 0,
            })
        } else {
            let counted = run.map(|run| LateRun {
                timely: run.timely + 1,
                ..run
            });
            // One timely delivery clears a suspicion. A replica that already lags needs several, or
            // it would leave and return all the time.
            counted.filter(|run| lags && run.timely < TIMELY_DELIVERIES)
        };
    }

    /// Whether the replica is to be out of sync.
    pub(super) fn lags(&self, now: Instant) -> bool {
        self.late.is_some_and(|run| {
            run.count >= LATE_DELIVERIES
                && run.last.since(run.first) >= LATE_SPAN
                && now.since(run.last) < LATE_MEMORY
        })
    }
}

impl ReplicaHandle {
    /// Whether the replica's deliveries keep taking much longer than those of the others.
    pub fn is_slow(&self, now: Instant) -> bool {
        self.status.lock().lag.lags(now)
    }
}

/// Decides whether one replica is too slow to stay in sync.
#[derive(Clone, Copy)]
pub(super) struct LagDetector<'a> {
    pub(super) replicas: &'a Arc<Replicas>,
    pub(super) handle: &'a Arc<ReplicaHandle>,
}

impl<'a> LagDetector<'a> {
    fn source_first(self) -> SourceFirst<'a> {
        SourceFirst {
            replicas: self.replicas,
            handle: self.handle,
        }
    }

    /// Records the duration of a delivery with entries.
    pub(super) fn note_duration(self, took: Duration) {
        let majority = self.majority_duration();
        let limit = self.mirror_delay_max();
        let is_late_mirror = (limit.is_some() || majority.is_none())
            && took > limit.unwrap_or(LATE_MIN.get())
            && self
                .duration_without_mirror()
                .is_some_and(|usual| took > usual.mul_f64(SLOWER_MAX));
        let is_late = is_late_mirror
            || took > LATE_MIN.get() && majority.is_some_and(|usual| took > usual * LATER_MAX);
        let now = self.replicas.runtime.now();
        self.handle
            .update(|status| status.lag.note(took, is_late, now));
    }

    /// The time within which a majority of the in-sync replicas and this replica applied their last
    /// deliveries. `None` if the others are no majority.
    fn majority_duration(self) -> Option<Duration> {
        let definition = self.replicas.definition()?;
        let others = || {
            definition
                .in_sync()
                .filter(|replica| replica.id != self.handle.id)
        };
        let mut durations: Vec<Duration> = others()
            .filter_map(|replica| self.replicas.handle(replica.id)?.status.lock().lag.took)
            .collect();
        durations.sort_unstable();
        durations.get(others().count().div_ceil(2)).copied()
    }

    /// The time within which the fastest other in-sync replica applied its last delivery. `None`
    /// unless this replica is a mirror that does not decide.
    fn duration_without_mirror(self) -> Option<Duration> {
        let Self { replicas, handle } = self;
        if handle.endpoint.agent().is_none()
            || replicas.is_source(handle.id)
            || self.source_first().is_first()
        {
            return None;
        }
        let in_sync = replicas.handles_in_sync();
        let others = in_sync.iter().filter(|other| other.id != handle.id);
        others
            .filter_map(|other| other.status.lock().lag.took)
            .min()
    }

    fn mirror_delay_max(self) -> Option<Duration> {
        let node = &self.replicas.log.node;
        node.with_catalog(|catalog| catalog.mirror_delay_max(self.replicas.cluster))
    }

    /// Whether the replica lags, and the others can do without it.
    pub(super) fn lags(self) -> bool {
        let lags = self.handle.is_slow(self.replicas.runtime.now());
        (lags || self.has_slow_log()) && self.majority_duration().is_some()
            || lags && self.mirror_delay_max().is_some() && self.duration_without_mirror().is_some()
    }

    /// Whether the replica is on another node whose disk is slow. It applies an entry only after that
    /// node has stored it, so it would delay writes again each time it returned.
    fn has_slow_log(self) -> bool {
        self.replicas
            .log
            .node
            .slower_nodes()
            .into_iter()
            .any(|node| {
                let replica = self.replicas.replica(self.handle.id);
                replica.is_some_and(|replica| replica.location == ReplicaLocation::Embedded(node))
            })
    }

    /// Probes a replica that is applying a delivery, and returns for how long it has been silent.
    /// `heard` keeps the time of an embedded replica's last answer.
    pub(super) async fn silence(self, heard: &mut Instant) -> Duration {
        let runtime = &self.replicas.runtime;
        let handle = self.handle;
        if handle.endpoint.agent().is_some() {
            // Waiting for a distant server would let its lease run out.
            handle.distance.request_probe();
            return handle.distance.silence(runtime.now());
        }
        let alive = runtime.timeout(SILENT_MAX.get(), handle.endpoint.alive());
        if alive.await.is_ok() {
            *heard = runtime.now();
        }
        runtime.now().since(*heard)
    }

    /// The time for which a replica may be silent. One whose node still answers polls probably
    /// waits for a busy disk or processor, and a repair would only add to their load.
    pub(super) fn silence_timeout(self) -> Duration {
        let neighbours = &self.replicas.log.node.neighbours;
        match self
            .replicas
            .replica(self.handle.id)
            .map(|replica| replica.location)
        {
            Some(ReplicaLocation::Embedded(node)) if !neighbours.is_quiet(node) => SLOW_MIN.get(),
            // Without the source, nobody knows which rows it would refuse.
            _ if self.replicas.is_source(self.handle.id) && self.source_first().has_others() => {
                SLOW_MIN.get()
            }
            _ if self.handle.endpoint.agent().is_some() => EXTERNAL_SILENT_MAX.get(),
            _ => SILENT_MAX.get(),
        }
    }

    /// Completes when the [timeout](Self::silence_timeout) of a silent replica is over.
    pub(super) async fn await_silence_timeout(self) {
        let replicas = self.replicas;
        let began = replicas.runtime.now();
        while replicas.runtime.now().since(began)
            < self.silence_timeout() + self.handle.distance.transit()
        {
            replicas.runtime.sleep(SILENT_MAX.get()).await;
        }
    }

    /// Whether a replica that does not respond delays others: another in-sync
    /// replica reached the index at least [`SILENT_MAX`] ago, or there is no
    /// other. No write waits for one that is being repaired. A database that is the
    /// only replica may need longer to respond than a file.
    pub(super) fn delays_writes(self, upto: Index) -> bool {
        let Self {
            replicas, handle, ..
        } = self;
        let Some(definition) = replicas.definition() else {
            return true;
        };
        let replica = definition.replicas.get(&handle.id);
        if replica.is_some_and(|replica| replica.state != ReplicaState::InSync) {
            return false;
        }
        let now = replicas.runtime.now();
        let waits = |other: &ReplicaHandle| {
            let moved = other.status().progressed_at;
            let long = moved.is_none_or(|moved| now.since(moved) >= SILENT_MAX.get());
            other.applied() >= upto && long
        };
        let mut others = definition
            .in_sync()
            .filter(|replica| replica.id != handle.id)
            .filter_map(|replica| replicas.handle(replica.id))
            .peekable();
        let is_file = handle.endpoint.queries() == QueryMode::Run;
        match others.peek() {
            None => is_file,
            Some(_) => self.source_first().holds_others() || others.any(|other| waits(&other)),
        }
    }

    /// Says why writes should no longer wait for a replica, if its delivery takes much longer
    /// than it took on the fastest other one.
    pub(super) fn too_slow(self, request: &Apply, began: Instant) -> Option<&'static str> {
        let Self {
            replicas, handle, ..
        } = self;
        let changes_schema = |delivery: &Delivery| {
            matches!(
                delivery.content,
                DeliveryContent::Schema(_) | DeliveryContent::ChunkedSchema(..)
            )
        };
        let builds =
            handle.status.lock().declined_builds > 0 && request.entries.iter().any(changes_schema);
        let (least, reason) = if builds {
            (UNBUILT_MIN, BUILDS)
        } else {
            (SLOW_MIN, SLOW)
        };
        let mut elapsed = replicas.runtime.now().since(began);
        if !builds {
            elapsed = elapsed.saturating_sub(handle.distance.transit());
        }
        let replica = replicas.replica(handle.id);
        let counts = replica.is_some_and(|replica| replica.state == ReplicaState::InSync);
        // No write waits for a replica that is out of sync, so it may take its time.
        if !counts || elapsed < least.get() {
            return None;
        }
        if self.source_first().holds_others() {
            let is_ordinary =
                |delivery: &Delivery| matches!(delivery.content, DeliveryContent::Batch(_));
            let is_stuck =
                elapsed >= SOURCE_SLOW_MIN.get() && request.entries.iter().all(is_ordinary);
            return (builds || is_stuck).then_some(reason);
        }
        let source = self.source_first().source().map(|source| source.0);
        let upto = last_entry(request);
        let others = replicas.handles();
        let others = others.iter().filter(|other| other.id != handle.id);
        // If no other replica has finished, the entry is slow and not the replica.
        let fastest = others
            .filter_map(|other| {
                let status = other.status();
                let done = status
                    .position
                    .filter(|position| position.applied >= upto)
                    .is_some();
                if !done {
                    return None;
                }
                status.progressed_at.map(|moved| {
                    if source == Some(other.id) {
                        self.source_first().source_duration()
                    } else {
                        moved.since(began)
                    }
                })
            })
            .min()?;
        (elapsed.as_secs_f64() > SLOWER_MAX * fastest.as_secs_f64()).then_some(reason)
    }
}

const SLOW: &str = "it was much slower than the others";
const BUILDS: &str = "it builds an index or a table that the others already have";
