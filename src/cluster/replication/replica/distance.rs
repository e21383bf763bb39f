//! Measures how far away an external replica is, and tells a distant replica from a silent one.
//!
//! The leader probes each external replica while the data cluster is in use. The shortest of the
//! last round trips is the distance, since load only makes some round trips longer. Timeouts grow
//! with the distance, and reads prefer near replicas. A follower times its lookups by key instead.

use std::collections::VecDeque;
use std::time::Duration;

use parking_lot::Mutex;
use pyql_base::runtime::{Instant, Scaled};
use pyql_catalog::{EngineKind, ReplicaState};
use pyql_endpoint::Fault;
use tokio::sync::Notify;

use super::deliver::SILENT_MAX;
use super::{ReplicaHandle, Replicas};

/// The time within which an external replica must answer a probe, beyond two round trips.
pub(super) const EXTERNAL_SILENT_MAX: Scaled = Scaled::from_secs(1);

/// The pause between two probes that nobody has asked for, and the time that one sample covers.
const PROBE_EVERY: Duration = Duration::from_millis(250);

/// The number of samples that are kept, and the number from which replicas are compared.
const SAMPLES_MAX: usize = 8;
const SAMPLES_MIN: usize = 4;

/// Without a newer sample, the distance is unknown again, and a follower tries the replica.
const SAMPLE_LIFETIME: Duration = Duration::from_secs(5);

/// The number of round trips that one request may need, as for a new connection or a schema change.
const ROUND_TRIPS_MAX: u32 = 32;

/// What this node has measured of the way to one replica.
#[derive(Default)]
pub struct Distance {
    measured: Mutex<Measured>,
    wanted: Notify,
}

#[derive(Default)]
struct Measured {
    /// When each sample began, and its shortest round trip. The newest is last.
    samples: VecDeque<(Instant, Duration)>,
    /// When the first probe was sent after the last one that was answered in time.
    unanswered_since: Option<Instant>,
    /// Whether the last probe has got no answer at all.
    is_silent: bool,
    /// When the last probe was sent, and what blocks the writer, if its answer has said so.
    blocked: Option<(Instant, String)>,
}

impl Measured {
    fn round_trip(&self) -> Option<Duration> {
        self.samples.iter().map(|(_, took)| *took).min()
    }

    /// The part of a probe's time that the distance explains.
    fn grace(&self) -> Duration {
        self.round_trip().unwrap_or_default() * 2
    }
}

impl Distance {
    /// Records the duration of a request that costs the database next to nothing.
    pub fn note(&self, took: Duration, now: Instant) {
        let samples = &mut self.measured.lock().samples;
        match samples.back_mut() {
            Some((began, shortest)) if now.since(*began) < PROBE_EVERY => {
                *shortest = took.min(*shortest);
            }
            _ => samples.push_back((now, took)),
        }
        if samples.len() > SAMPLES_MAX {
            samples.pop_front();
        }
    }

    /// The shortest of the last round trips, however long ago they were.
    pub fn round_trip(&self) -> Option<Duration> {
        self.measured.lock().round_trip()
    }

    /// Like [`Distance::round_trip`], if there are enough recent samples to compare replicas.
    pub fn current(&self, now: Instant) -> Option<Duration> {
        let measured = self.measured.lock();
        let (began, _) = measured.samples.back()?;
        let counts = measured.samples.len() >= SAMPLES_MIN && now.since(*began) < SAMPLE_LIFETIME;
        if counts { measured.round_trip() } else { None }
    }

    /// Whether the replica has answered a probe since this time.
    pub fn has_answered_since(&self, time: Instant) -> bool {
        let last = self.measured.lock().samples.back().copied();
        last.is_some_and(|(began, _)| began + PROBE_EVERY > time)
    }

    /// The time that one request may spend on round trips, judged by the last round trip.
    pub fn transit(&self) -> Duration {
        let last = self.measured.lock().samples.back().copied();
        last.map_or(Duration::ZERO, |(_, took)| took * ROUND_TRIPS_MAX)
    }

    /// Whether the last probe has timed out.
    pub fn is_silent(&self) -> bool {
        self.measured.lock().is_silent
    }

    /// Has the leader send a probe now, or after the probe that is under way.
    pub fn request_probe(&self) {
        self.wanted.notify_one();
    }

    /// For how long no probe was answered in time, less what the distance explains.
    pub(super) fn silence(&self, now: Instant) -> Duration {
        let measured = self.measured.lock();
        let since = measured.unanswered_since.unwrap_or(now);
        now.since(since).saturating_sub(measured.grace())
    }

    /// What blocks the replica's writer, according to a probe that was sent after this time.
    pub(super) fn blocked_since(&self, time: Instant) -> Option<String> {
        let (sent, message) = self.measured.lock().blocked.clone()?;
        (sent >= time).then_some(message)
    }

    fn begin_probe(&self, now: Instant) {
        self.measured.lock().unanswered_since.get_or_insert(now);
    }

    /// A replica that has suddenly become much slower counts as silent, until all samples are long.
    fn end_probe(&self, has_succeeded: bool, took: Duration, now: Instant) {
        let mut measured = self.measured.lock();
        // A prompt error is no silence: the delivery fails by itself if the cause concerns it.
        measured.is_silent = !has_succeeded && took >= SILENT_MAX.get();
        if !measured.is_silent && took < EXTERNAL_SILENT_MAX.get() + measured.grace() {
            measured.unanswered_since = None;
        }
        drop(measured);
        if has_succeeded {
            self.note(took, now);
        }
    }
}

/// Probes a replica if it is external. Never returns.
pub(super) async fn probe(replicas: &Replicas, handle: &ReplicaHandle) -> ! {
    if handle.endpoint.agent().is_none() {
        std::future::pending::<!>().await;
    }
    let runtime = &replicas.runtime;
    let distance = &handle.distance;
    loop {
        let due = async {
            replicas.idle.awake().await;
            runtime.sleep(PROBE_EVERY).await;
        };
        let is_wanted = tokio::select! {
            biased;
            () = distance.wanted.notified() => true,
            () = due => false,
        };

        // A probe makes the agent open the database as a replica.
        let may_probe = match replicas.replica(handle.id).map(|replica| replica.state) {
            Some(ReplicaState::InSync | ReplicaState::CatchingUp) => true,
            Some(ReplicaState::Followed) | None => false,
            Some(_) => is_wanted,
        };
        if !may_probe && !is_wanted {
            distance.measured.lock().unanswered_since = None;
            continue;
        }
        let sent = runtime.now();
        distance.begin_probe(sent);
        if !may_probe {
            continue;
        }

        // A file is as far away as its agent, and its probe is a check whose finding would be lost.
        let answer = if is_wanted || handle.endpoint.engine() != EngineKind::Sqlite {
            handle.endpoint.alive().await
        } else {
            handle.endpoint.renew(None).await.map(drop)
        };
        let has_succeeded = matches!(answer, Ok(()) | Err(Fault::Locked { .. }));
        distance.measured.lock().blocked = match answer {
            Err(Fault::Locked { message, .. }) => Some((sent, message)),
            _ => None,
        };
        let now = runtime.now();
        distance.end_probe(has_succeeded, now.since(sent), now);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Sends a probe that is answered after so many milliseconds, and returns the silence after it.
    fn answer(distance: &Distance, now: &mut Instant, millis: u64) -> Duration {
        let took = Duration::from_millis(millis);
        distance.begin_probe(*now);
        *now += took;
        distance.end_probe(true, took, *now);
        *now += PROBE_EVERY;
        distance.silence(*now)
    }

    #[test]
    fn a_lasting_distance_is_no_silence() {
        let distance = Distance::default();
        let mut now = Instant::current();
        for millis in [1, 600, 600, 1] {
            assert_eq!(answer(&distance, &mut now, millis), Duration::ZERO);
        }
        assert_eq!(distance.current(now), Some(Duration::from_millis(1)));
        for _ in 1..SAMPLES_MAX {
            assert!(answer(&distance, &mut now, 1500) > EXTERNAL_SILENT_MAX.get());
        }
        answer(&distance, &mut now, 1500);
        assert_eq!(answer(&distance, &mut now, 1500), Duration::ZERO);
        assert_eq!(distance.current(now + SAMPLE_LIFETIME), None);
    }
}
