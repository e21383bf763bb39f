//! Counts sequential round trips to PostgreSQL servers: the longest chain of requests of which each was
//! sent after the answer to the one before.

use std::sync::atomic::{AtomicU64, Ordering::SeqCst};

/// The lengths of two chains, which all connections that share the counter extend.
#[derive(Default)]
pub(crate) struct RoundTrips([AtomicU64; 2]);

/// The round trips between two moments.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Count {
    /// Includes health checks and comparisons of replicas, whose number grows with time.
    pub(crate) all: u64,
    /// Counts only requests with parameters, as all lookups and writes of rows have them.
    pub(crate) with_rows: u64,
}

/// The places in both chains of a connection's unanswered request.
#[derive(Default)]
pub(super) struct Turn([Option<u64>; 2]);

impl RoundTrips {
    /// Counts the round trips during some work.
    pub(crate) async fn during(&self, work: impl Future<Output = ()>) -> Count {
        let lengths = || self.0.each_ref().map(|length| length.load(SeqCst));
        let before = lengths();
        work.await;
        let after = lengths();
        Count {
            all: after[0] - before[0],
            with_rows: after[1] - before[1],
        }
    }

    /// Notes a part of a request, or else of an answer.
    pub(super) fn count(&self, turn: &mut Turn, request: Option<&[u8]>) {
        let counts = [true, request.is_some_and(has_parameters)];
        for ((length, place), counts) in self.0.iter().zip(&mut turn.0).zip(counts) {
            if request.is_none() {
                length.fetch_max(place.take().unwrap_or(0), SeqCst);
            } else if counts {
                place.get_or_insert(length.load(SeqCst) + 1);
            }
        }
    }
}

/// Whether some messages have a Bind with parameters.
fn has_parameters(mut messages: &[u8]) -> bool {
    while let Some(([tag, length @ ..], rest)) = messages.split_first_chunk::<5>() {
        // The formats of the parameters follow the names of the portal and of the statement.
        let formats = rest.splitn(3, |byte| *byte == 0).nth(2);
        if *tag == b'B' && formats.is_some_and(|formats| !formats.starts_with(&[0, 0])) {
            return true;
        }
        let length = (u32::from_be_bytes(*length) as usize).saturating_sub(4);
        messages = rest.get(length..).unwrap_or_default();
    }
    false
}
