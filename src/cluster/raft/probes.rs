//! Decides when the links and the disk of a node are tested, and keeps the results for its
//! [health](super::health). Probes belong to the node, so idle groups still send nothing.
//!
//! This module does no I/O and reads no clock.

use std::time::Duration;

use pyql_base::runtime::{Instant, Scaled};

use super::health::{SLOW_DISK, is_slower};

/// The usual padding of a link probe, which fills a jumbo frame, and the largest padding.
const PADDING_BYTES: usize = 9000;
const PADDING_BYTES_MAX: usize = 128 << 10;

/// The rounds of polls between two link probes, and between two attempts after a failure.
const PROBE_ROUNDS: u32 = 10;
const RETRY_ROUNDS: u32 = 2;

/// A link is broken after this many rounds without a successful probe.
const BROKEN_ROUNDS: u32 = 25;

/// While all disks are slow, probes would only slow them further. The pause after a disk probe is
/// then this multiple of its duration, up to [`DISK_PAUSE_MAX`].
const DISK_PAUSE_FACTOR: u32 = 4;
const DISK_PAUSE_MAX: Scaled = Scaled::from_secs(10);

/// Tests whether large calls reach another node in time. Polls are small, so they also pass a link
/// with a wrong MTU.
#[derive(Default)]
pub(super) struct LinkProbe {
    rounds_since_success: u32,
    /// Unlike a success, an answer may have been late.
    rounds_since_answer: u32,
    /// The size of the largest call that was lost, until a probe of that size has succeeded.
    lost_bytes: usize,
}

impl LinkProbe {
    pub(super) fn begin_round(&mut self) {
        self.rounds_since_answer = self.rounds_since_answer.saturating_add(1);
        self.rounds_since_success += 1;
        if self.rounds_since_success >= BROKEN_ROUNDS + PROBE_ROUNDS {
            self.rounds_since_success = BROKEN_ROUNDS;
        }
    }

    /// The padding of the probe that is due in this round, if any.
    pub(super) fn due_padding(&self) -> Option<usize> {
        let rounds = self.rounds_since_success;
        // Each lost probe costs a connection, so a link that stays broken is tested less often.
        let interval = if self.is_broken() {
            PROBE_ROUNDS / 2
        } else {
            RETRY_ROUNDS
        };
        (rounds >= PROBE_ROUNDS && rounds.is_multiple_of(interval))
            .then_some(self.lost_bytes.max(PADDING_BYTES))
    }

    pub(super) fn note_answer(&mut self, padding: usize, is_timely: bool) {
        if padding < self.lost_bytes {
            return;
        }
        self.rounds_since_answer = 0;
        if is_timely {
            *self = LinkProbe::default();
        }
    }

    pub(super) fn note_lost_call(&mut self, bytes: usize) {
        self.lost_bytes = self.lost_bytes.max(bytes.min(PADDING_BYTES_MAX));
    }

    /// Forgets the probes that failed while the other node answered nothing at all.
    pub(super) fn note_return(&mut self) {
        self.rounds_since_success = self.rounds_since_success.min(PROBE_ROUNDS);
        self.lost_bytes = 0;
    }

    /// Whether the link is broken only because the answers are late.
    pub(super) fn is_merely_slow(&self) -> bool {
        self.is_broken() && self.rounds_since_answer < BROKEN_ROUNDS
    }

    pub(super) fn is_broken(&self) -> bool {
        self.rounds_since_success >= BROKEN_ROUNDS
    }
}

/// Measures how long a small write to the log takes.
///
/// Ordinary writes cannot be compared between nodes: followers get an entry only after the leader
/// has stored it, so they are idle while it waits. All nodes therefore probe while any node is slow.
#[derive(Default)]
pub(super) struct DiskProbe {
    running_since: Option<Instant>,
    last_latency: Duration,
    last_end: Option<Instant>,
}

impl DiskProbe {
    pub(super) fn latency(&self, now: Instant) -> Duration {
        let running = self.running_since.map(|since| now.since(since));
        self.last_latency.max(running.unwrap_or_default())
    }

    /// Whether to begin a probe. The log's current write has taken `waited` so far, and `others`
    /// are the latencies of the other nodes.
    pub(super) fn is_due(&self, now: Instant, waited: Duration, others: &[Duration]) -> bool {
        if others.is_empty() {
            return false;
        }
        if self.last_latency < SLOW_DISK.get() {
            return waited >= SLOW_DISK.get() / 2
                || others.iter().any(|latency| *latency >= SLOW_DISK.get());
        }
        let pause = (self.last_latency * DISK_PAUSE_FACTOR).min(DISK_PAUSE_MAX.get());
        others
            .iter()
            .any(|latency| is_slower(self.last_latency, *latency))
            || self.last_end.is_none_or(|end| now.since(end) >= pause)
    }

    pub(super) fn begin(&mut self, now: Instant) {
        self.running_since = Some(now);
    }

    pub(super) fn end(&mut self, now: Instant) {
        if let Some(began) = self.running_since.take() {
            (self.last_latency, self.last_end) = (now.since(began), Some(now));
        }
    }
}
