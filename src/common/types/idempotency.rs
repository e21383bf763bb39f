//! Idempotency records: what the log stores about a transaction, so that a retried request gets
//! its original answer and is not applied again. See section 6.3 of Ongaro's dissertation.

use pyql_macros::Msgpack;
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use super::signal::Signal;
use super::two_phase::TwoPhaseRecord;
use super::{Row, row_bytes};

/// The maximum size of the results in an idempotency record, in bytes.
const RESULT_BYTES_MAX: usize = 64 << 10;

const COPY: &str = "COPY";

/// The request that a transaction belongs to, and the results of its writes.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, Msgpack)]
pub struct IdempotencyRecord {
    /// Set if another node has forwarded the request to the leader.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub relayed: Option<Relayed>,
    /// The hash of the user and the request id that a client has chosen.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub client: Option<u128>,
    /// The results of the writes; empty if they were not stored.
    pub results: Vec<WriteResult>,
    /// The notifications or advisory locks that the next leader must know.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub signal: Option<Signal>,
    /// Set if the transaction is a step of a two-phase commit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub phase: Option<TwoPhaseRecord>,
}

impl IdempotencyRecord {
    /// The record of a restore, after which the results of earlier transactions may be untrue.
    pub fn of_restore() -> IdempotencyRecord {
        IdempotencyRecord {
            client: Some(RESTORE),
            ..IdempotencyRecord::default()
        }
    }

    /// Whether this is [`IdempotencyRecord::of_restore`].
    pub fn is_of_restore(&self) -> bool {
        self.client == Some(RESTORE)
    }
}

/// Stands in place of a request id's hash.
const RESTORE: u128 = 0;

/// A request that another node has passed on to the leader.
/// Each write of such a request logs it, so it is written without the names of its fields.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, Msgpack)]
#[serde(from = "(u64, u64, bool)", into = "(u64, u64, bool)")]
pub struct Relayed {
    /// The random id of the relayed session.
    pub session: u64,
    /// The sequence number of the request within the session.
    pub request: u64,
    /// Whether no other transaction has ended in the same request.
    pub is_first: bool,
}

impl From<(u64, u64, bool)> for Relayed {
    fn from((session, request, is_first): (u64, u64, bool)) -> Self {
        Relayed {
            session,
            request,
            is_first,
        }
    }
}

impl From<Relayed> for (u64, u64, bool) {
    fn from(relayed: Relayed) -> Self {
        (relayed.session, relayed.request, relayed.is_first)
    }
}

/// The answer to a statement that writes.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, Msgpack)]
pub struct WriteResult {
    /// The hash of the statement and its parameters, if a client has chosen the request id or
    /// there is a `tag`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub statement: Option<u64>,
    /// The number of rows; `None` for a point write, whose rows the replicas count.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rows: Option<u64>,
    /// The rows of `RETURNING`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub returning: Vec<Row>,
    /// The whole answer to a schema change or DO, which cannot be planned a second time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tag: Option<Box<str>>,
}

impl WriteResult {
    /// The result of a schema change with this text.
    pub fn of_schema_change(text: &str, tag: &str) -> WriteResult {
        WriteResult {
            statement: Some(xxh3_64(text.as_bytes())),
            tag: Some(tag.into()),
            ..WriteResult::default()
        }
    }

    /// Marks this as the result of a COPY FROM.
    pub fn of_copy(self) -> WriteResult {
        WriteResult {
            tag: Some(COPY.into()),
            ..self
        }
    }

    /// The number of rows, if this is the result of a COPY FROM.
    pub fn copied(&self) -> Option<u64> {
        if self.tag.as_deref() != Some(COPY) {
            return None;
        }
        self.rows
    }

    /// The answer, if this is the result of the schema change with this text.
    pub fn tag_of(&self, text: &str) -> Option<&str> {
        if self.statement != Some(xxh3_64(text.as_bytes())) {
            return None;
        }
        self.tag.as_deref()
    }

    /// Returns a result and its size, if it fits into a record that already has `bytes`.
    pub fn beside(
        bytes: usize,
        rows: Option<u64>,
        returning: &[Row],
    ) -> Option<(WriteResult, usize)> {
        let result = || WriteResult {
            rows,
            returning: returning.to_vec(),
            ..WriteResult::default()
        };
        WriteResult::fits(bytes, returning).then(|| (result(), result_bytes(returning)))
    }

    /// Whether a result with these rows fits into a record that already has `bytes`.
    pub fn fits(bytes: usize, returning: &[Row]) -> bool {
        bytes + result_bytes(returning) <= RESULT_BYTES_MAX
    }
}

impl IdempotencyRecord {
    /// The idempotency record of a statement that is a transaction of its own.
    pub fn of_statement(
        relayed: Relayed,
        rows: Option<u64>,
        returning: &[Row],
    ) -> IdempotencyRecord {
        let result = WriteResult::beside(0, rows, returning).map(|(result, _)| result);
        IdempotencyRecord {
            relayed: Some(relayed),
            client: None,
            signal: None,
            phase: None,
            results: result.into_iter().collect(),
        }
    }

    /// The approximate size in bytes.
    pub fn bytes(&self) -> usize {
        self.results
            .iter()
            .map(|result| result_bytes(&result.returning))
            .chain(self.signal.iter().map(Signal::bytes))
            .chain(self.phase.iter().map(TwoPhaseRecord::bytes))
            .sum()
    }
}

fn result_bytes(returning: &[Row]) -> usize {
    size_of::<WriteResult>() + returning.iter().map(|row| row_bytes(row)).sum::<usize>()
}
