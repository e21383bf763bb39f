//! Tells how much of the heap each client holds, whichever code has allocated it.
//!
//! The address space has a sampling point every [`SAMPLE_BYTES`]. An allocation that covers such
//! points is recorded in a table, with the client for which its thread is working, and counts as
//! `SAMPLE_BYTES` for each point until any thread frees it. Large allocations are therefore measured
//! almost exactly, and small allocations statistically. Most allocations cover no point, and cost
//! one comparison and no space.
//!
//! Not handled: memory that a client adds to a shared cache counts as that client's, and the work
//! that the log and the replicas do for a client counts as nobody's.

use std::cell::Cell;
use std::marker::PhantomData;
use std::pin::Pin;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU32, AtomicU64};

/// The distance between two sampling points.
const SAMPLE_BYTES: usize = 32 << 10;

/// Moves the sampling points away from aligned addresses, where allocators keep their own headers.
const SAMPLE_OFFSET: usize = 13_001;

/// The length of [`SAMPLES`]. Of two allocations that are a multiple of 64 GiB apart, only the later
/// counts. Only the used parts of the table take memory.
const SAMPLES_MAX: usize = 1 << 21;

/// The maximum number of clients that are measured at once.
pub(super) const CLIENTS_MAX: usize = 1 << 16;

/// A *record* has a [`ClientId`] in its upper bits, and a number of sampling points in these bits.
const POINT_BITS: u32 = 24;
const POINTS_MAX: u64 = (1 << POINT_BITS) - 1;

/// The record of each sampled allocation, at the position of its first sampling point.
static SAMPLES: [AtomicU64; SAMPLES_MAX] = [const { AtomicU64::new(0) }; SAMPLES_MAX];

static CLIENTS: [Counters; CLIENTS_MAX] = [const {
    Counters {
        held: AtomicU64::new(0),
        refused: AtomicU64::new(0),
        threads: AtomicU32::new(0),
    }
}; CLIENTS_MAX];

thread_local! {
    static CURRENT: Cell<ClientId> = const { Cell::new(ClientId::NONE) };
}

/// The counters of one client, in a cache line of their own.
#[repr(align(64))]
struct Counters {
    /// The record of all allocations of the client.
    held: AtomicU64,
    /// The id of the client while its work is refused.
    refused: AtomicU64,
    /// The number of threads that are working for the client.
    threads: AtomicU32,
}

/// Identifies a client by the position of its counters and by a generation, so that an id has no
/// effect once its client has left.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct ClientId(pub(super) u64);

/// Charges the allocations of a thread to a client until it is dropped.
pub(super) struct Charging {
    client: ClientId,
    outer: ClientId,
    /// Makes the guard `!Send`.
    thread: PhantomData<*const ()>,
}

impl ClientId {
    /// The work of the process itself.
    pub(super) const NONE: ClientId = ClientId(0);

    /// The client for which this thread is working.
    pub fn current() -> ClientId {
        CURRENT.get()
    }

    /// Charges all that a future allocates to this client. Tasks that it spawns are not charged.
    pub fn charge<F: Future>(self, future: F) -> impl Future<Output = F::Output> {
        let mut future = Box::pin(future);
        std::future::poll_fn(move |context| {
            let _charging = self.enter();
            Pin::as_mut(&mut future).poll(context)
        })
    }

    /// Returns `None`, and changes nothing, for [`ClientId::NONE`] and for a client that has left.
    pub(super) fn enter(self) -> Option<Charging> {
        let exists = self.points_in(self.counters().held.load(Relaxed)).is_some();
        (exists && self != ClientId::NONE).then(|| {
            self.counters().threads.fetch_add(1, Relaxed);
            Charging {
                client: self,
                outer: CURRENT.replace(self),
                thread: PhantomData,
            }
        })
    }

    /// Gives the counters of this client to a new client, and returns the new id.
    pub(super) fn successor(self) -> ClientId {
        let record = (self.0 + CLIENTS_MAX as u64) << POINT_BITS;
        self.counters().held.store(record, Relaxed);
        self.set_refused(false);
        ClientId(record >> POINT_BITS)
    }

    pub(super) fn held_bytes(self) -> usize {
        let record = self.counters().held.load(Relaxed);
        self.points_in(record).unwrap_or(0) as usize * SAMPLE_BYTES
    }

    pub(super) fn is_running(self) -> bool {
        self.counters().threads.load(Relaxed) > 0
    }

    pub(super) fn is_refused(self) -> bool {
        self != ClientId::NONE && self.counters().refused.load(Relaxed) == self.0
    }

    pub(super) fn set_refused(self, is_refused: bool) {
        let id = if is_refused { self.0 } else { 0 };
        self.counters().refused.store(id, Relaxed);
    }

    fn counters(self) -> &'static Counters {
        &CLIENTS[self.0 as usize % CLIENTS_MAX]
    }

    fn record(self, points: u64) -> u64 {
        self.0 << POINT_BITS | points.min(POINTS_MAX)
    }

    fn points_in(self, record: u64) -> Option<u64> {
        (record >> POINT_BITS == self.0).then_some(record & POINTS_MAX)
    }

    fn add_points(self, change: i64) {
        let added = |record| {
            let points = self.points_in(record)?;
            Some(self.record(points.saturating_add_signed(change)))
        };
        // The update fails if the client has left, and then nothing is to be counted.
        let _ = self.counters().held.try_update(Relaxed, Relaxed, added);
    }
}

impl Drop for Charging {
    fn drop(&mut self) {
        CURRENT.set(self.outer);
        self.client.counters().threads.fetch_sub(1, Relaxed);
    }
}

/// Must be called after an allocation. Never allocates.
#[inline(always)]
pub(super) fn allocated(address: usize, size: usize) {
    let start = address + SAMPLE_OFFSET;
    let points = (start % SAMPLE_BYTES + size) / SAMPLE_BYTES;
    if points > 0 {
        record_sample(start / SAMPLE_BYTES, points);
    }
}

/// Must be called before memory is freed, because another thread may get its address at once.
#[inline(always)]
pub(super) fn freeing(address: usize, size: usize) {
    let start = address + SAMPLE_OFFSET;
    if start % SAMPLE_BYTES + size >= SAMPLE_BYTES {
        replace_sample(start / SAMPLE_BYTES, 0);
    }
}

#[cold]
fn record_sample(position: usize, points: usize) {
    let client = CURRENT.get();
    if client != ClientId::NONE {
        client.add_points(points as i64);
        replace_sample(position, client.record(points as u64));
    }
}

#[cold]
fn replace_sample(position: usize, record: u64) {
    let sample = &SAMPLES[position % SAMPLES_MAX];
    // Memory of no client must not write to a cache line that other threads use.
    if record == 0 && sample.load(Relaxed) == 0 {
        return;
    }
    let old = sample.swap(record, Relaxed);
    if old != 0 {
        ClientId(old >> POINT_BITS).add_points(-((old & POINTS_MAX) as i64));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn allocations_count_until_any_thread_frees_them() {
        const MIB: usize = 1 << 20;
        let client = ClientId(CLIENTS_MAX as u64 - 1).successor();
        let small = || (0..MIB).step_by(64);
        let charging = client.enter();
        small().for_each(|address| allocated(address, 64));
        allocated(MIB, 2 * MIB);
        drop(charging);
        allocated(3 * MIB, MIB);
        assert_eq!(client.held_bytes(), 3 * MIB);
        let other = std::thread::spawn(move || small().for_each(|address| freeing(address, 64)));
        other.join().unwrap();
        assert_eq!(client.held_bytes(), 2 * MIB);

        let next = client.successor();
        let _charging = next.enter();
        allocated(4 * MIB, MIB);
        freeing(MIB, 2 * MIB);
        assert_eq!((client.held_bytes(), next.held_bytes()), (0, MIB));
    }
}
