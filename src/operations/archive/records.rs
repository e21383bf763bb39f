//! The contents of an archive's files, other than copies and chunks.

use std::collections::BTreeMap;
use std::sync::Arc;

use pyql_backup::format::Head;
use pyql_backup::history;
use pyql_base::error::{Error, Result, SqlState};
use pyql_catalog::group::{Format, RESTORE_HINT};
use pyql_catalog::{Catalog, SequenceValue, SequenceValues};
use pyql_raft::LogEntry;
use pyql_raft::command::{Batch, ChunkList, Command, SchemaEntry};
use pyql_types::id::{ClusterId, Index, ObjectId, SchemaVersion, TransactionId};
use serde::{Deserialize, Serialize};

use crate::timeline::Timeline;

/// The file that each node overwrites at intervals.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct Heartbeat {
    pub(crate) timeline: Timeline,
    pub(crate) databases: BTreeMap<ClusterId, Complete>,
    /// The node's `--archive-log-every`, in microseconds.
    #[serde(default)]
    pub(crate) log_every: i64,
    /// The time of the last catalog that the node has written, by which its loss is noticed.
    pub(crate) last_catalog: Option<i64>,
}

/// Says that the archive has all writes of a database up to a time.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Complete {
    pub(crate) time: i64,
    /// The last of these writes, by which lost segments are noticed; 0 if it is not known.
    pub(crate) last_write: Index,
}

/// The users and the directory from a point in time on.
#[derive(Serialize, Deserialize)]
pub(crate) struct CatalogRecord {
    pub(crate) catalog: Arc<Catalog>,
    /// The time of the record before it, by which a missing one is noticed.
    pub(crate) previous: Option<i64>,
    /// Whether the differences from that record may have been made at any time between the two.
    #[serde(default)]
    pub(crate) follows_gap: bool,
    /// When the catalog was observed. The time in the file's name is later if the clock went back.
    #[serde(default)]
    pub(crate) observed: Option<i64>,
}

/// Completes a backup, whose pieces were written before.
#[derive(Serialize, Deserialize)]
pub(crate) struct Backup {
    pub(crate) head: Head,
    pub(crate) sequence_values: SequenceValues,
    /// The id in the names of the pieces, and their number.
    pub(crate) copy: u64,
    pub(crate) pieces: u64,
}

/// The writes between two indexes of a data cluster's log.
#[derive(Serialize, Deserialize)]
pub(crate) struct Segment {
    pub(crate) format: Format,
    pub(crate) entries: Vec<Entry>,
}

/// A log entry that the replicas have applied. See [`LogEntry`] for its fields.
#[derive(Serialize, Deserialize)]
pub(crate) struct Entry {
    pub(crate) index: Index,
    pub(crate) time: Option<i64>,
    pub(crate) content: Content,
    pub(crate) skip: Vec<TransactionId>,
    pub(crate) reverted: bool,
}

#[derive(Serialize, Deserialize)]
pub(crate) enum Content {
    Batch(Arc<Batch>),
    Schema(Arc<SchemaEntry>),
}

impl Entry {
    /// Returns `None` for an entry that changes neither rows nor the schema.
    pub(crate) fn of(entry: LogEntry) -> Option<Entry> {
        let content = match entry.command.as_deref()? {
            Command::Batch(batch) => Content::Batch(batch.clone()),
            Command::Schema(change) => Content::Schema(change.clone()),
            _ => return None,
        };
        Some(Entry {
            index: entry.index,
            time: entry.time,
            content,
            skip: entry.skip,
            reverted: entry.reverted,
        })
    }

    /// Whether it is a batch of which no transaction applies. It may be for another version of the
    /// schema.
    pub(crate) fn is_void(&self) -> bool {
        let Content::Batch(batch) = &self.content else {
            return false;
        };
        batch
            .transactions
            .iter()
            .all(|transaction| self.skip.contains(&transaction.id))
    }

    /// See [`history::has_unlogged_rows`].
    pub(crate) fn has_unlogged_rows(&self) -> bool {
        matches!(&self.content, Content::Schema(change) if history::has_unlogged_rows(change))
    }

    /// The version of the schema before the entry; `None` if it may have been made for another.
    pub(crate) fn schema_before(&self) -> Option<SchemaVersion> {
        if self.reverted || self.is_void() {
            return None;
        }
        match &self.content {
            Content::Batch(batch) => Some(batch.schema),
            Content::Schema(change) => self.skip.is_empty().then_some(change.before),
        }
    }

    /// The chunks that apply with the entry.
    pub(crate) fn chunks(&self) -> Option<&ChunkList> {
        match &self.content {
            Content::Batch(_) if self.is_void() => None,
            Content::Batch(batch) => batch.chunks.as_ref(),
            Content::Schema(change) if self.skip.contains(&change.id) => None,
            Content::Schema(change) => change.chunks.as_ref(),
        }
    }

    pub(crate) fn sequence_values(&self) -> &[(ObjectId, SequenceValue)] {
        match &self.content {
            Content::Batch(batch) => &batch.sequence_values,
            Content::Schema(change) => &change.sequence_values,
        }
    }
}

/// Fails with 0A000 for a record of nodes whose format this version does not know.
pub(crate) fn check_format(format: Format) -> Result<()> {
    if format > Format::own() {
        let message = "the archive was written by a later version of pyql";
        return Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message));
    }
    if format < Format::OLDEST_STORED {
        let message =
            "the archive was written by a pyql older than 0.5.0, which this version cannot read";
        return Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message).hint(RESTORE_HINT));
    }
    Ok(())
}
