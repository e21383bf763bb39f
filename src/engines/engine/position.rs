//! The replication state that every replica stores beside its rows: the position in the log, the
//! running checksum, the schema and the latest outcomes.

use std::sync::Arc;

use pyql_base::msgpack;
use pyql_catalog::schema::Schema;
use pyql_macros::Msgpack;
use pyql_types::id::{Index, SchemaVersion, Term};

use crate::StorageError;

/// The number of log indexes for which outcomes are stored. This is far more
/// than needed, because only one delivery at a time can have an unknown result.
pub const OUTCOME_WINDOW: u64 = 4096;

/// Old outcomes are deleted once in this many log indexes.
const FORGET_EVERY: u64 = 128;

/// The version of the tables and of the encoded schema in which a replica of any engine keeps its
/// state.
pub const LAYOUT: i64 = 3;

/// The position of a replica in the log.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize, Msgpack,
)]
pub struct LogPosition {
    /// The last log entry that the replica has applied.
    pub applied: Index,
    /// The highest term of a leader that has delivered entries.
    pub term: Term,
    /// A hash over the outcomes of all applied entries; see
    /// [`crate::apply::checksum_after`].
    pub checksum: u128,
    /// The version of the schema after the entry `applied`.
    pub schema: SchemaVersion,
}

/// Fails unless a database has [`LAYOUT`]. The error is not [`StorageError::Unreadable`], which
/// would start a repair, because the version that has written the database can read it.
pub fn check_layout(layout: i64) -> Result<(), StorageError> {
    if layout == LAYOUT {
        return Ok(());
    }
    Err(StorageError::failed(format!(
        "the database has layout {layout}, but this version reads only layout {LAYOUT}: use the \
         version of pyql that has written it"
    )))
}

/// Fails if a stored schema has SQL of a version before 0.5.0 whose meaning has changed. As with
/// [`check_layout`], the error starts no repair.
pub fn check_meaning(schema: &Arc<Schema>) -> Result<(), StorageError> {
    pyql_binder::old_meaning::check(schema)
        .map_err(|error| StorageError::failed(error.message().to_owned()))
}

/// The first index whose outcomes are still needed after a delivery. `None` if
/// no outcomes need to be deleted yet.
pub fn oldest_outcomes(before: Index, upto: Index) -> Option<Index> {
    let is_due = before.0 / FORGET_EVERY != upto.0 / FORGET_EVERY;
    is_due.then(|| Index(upto.0.saturating_sub(OUTCOME_WINDOW)))
}

/// Encodes a schema or outcomes as they are stored.
pub fn pack<T: serde::Serialize>(value: &T) -> Result<Vec<u8>, StorageError> {
    msgpack::encode(value).map_err(|error| StorageError::failed(error.to_string()))
}

/// Decodes what [`pack`] has encoded.
pub fn unpack<T: serde::de::DeserializeOwned>(stored: &[u8]) -> Result<T, StorageError> {
    msgpack::decode(stored)
        .map_err(|error| StorageError::failed(format!("stored schema or outcomes: {error}")))
}
