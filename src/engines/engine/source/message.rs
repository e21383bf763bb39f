//! The leader's requests to the agent of a source, and their answers.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use pyql_catalog::SequenceValue;
use pyql_catalog::change::SchemaChange;
use pyql_catalog::consent::Finding;
use pyql_catalog::original::{Original, SourceDefinitions};
use pyql_catalog::schema::{Schema, Sequence, Table};
use pyql_catalog::server_statistics::ServerStatistics;
use pyql_catalog::source::{Phase, Source};
use pyql_introspection::access::Logins;
use pyql_introspection::definitions::Definitions;
use pyql_macros::Msgpack;
use pyql_types::digest::Digest;
use pyql_types::id::{Index, SchemaVersion, TableId};
use pyql_types::write::Failure;
use pyql_types::{Row, row_bytes};
use serde::{Deserialize, Serialize};

use super::maintenance::{Maintenance, ServerMessage};
use crate::StorageError;
use crate::ownership::{Inventory, ObjectName};
use crate::release::Losses;
use pyql_catalog::server_objects::{DescribedExtension, ExtensionTrial};

/// A request of the leader to the agent of an external replica.
#[derive(Clone, Debug, Serialize, Deserialize, Msgpack)]
pub enum SourceRequest {
    /// Answered by [`SourceAnswer::Examined`]. It changes nothing.
    Examine(Scope),
    /// Creates pyql's own tables, and records the data cluster and where its clients write.
    Claim {
        /// The address that the write fence names when it refuses a write.
        write_to: String,
    },
    /// Answered by [`SourceAnswer::Polled`].
    Poll,
    /// Asks for a position after all transactions that have committed.
    Marker,
    /// Asks for the positions of sequences.
    Counters(Vec<Counter>),
    /// Answered by [`SourceAnswer::Snapshot`].
    OpenSnapshot(SnapshotRequest),
    /// A request about the snapshot with this id.
    Snapshot(u64, SnapshotStep),
    /// Opens the change stream, and ends an earlier one.
    Follow(Following),
    /// Asks for the next page of the change stream.
    Changes(PageRequest),
    /// Fails with [`SourceError::Refused`] unless the source can follow these schema changes.
    Accept {
        /// The schema before the changes.
        schema: Arc<Schema>,
        /// The changes in the order in which they would be made.
        changes: Vec<SchemaChange>,
        /// Whether their transaction has written rows before, other than to tables that it has created.
        has_written: bool,
    },
    /// Makes the release of a replica that pyql has filled remove the database's identity, too.
    LeaveNoTrace,
    /// Lets the next copy overwrite the rows that differ.
    AllowRepair,
    /// A step that is refused if the source has seen a higher number.
    Switch(u64, SwitchStep),
    /// Answered by [`SourceAnswer::Inventory`], also for a mirror.
    Inventory(Vec<ObjectName>),
    /// Opens a snapshot for the rows of materialized views, and leaves the other snapshot open.
    OpenViewSnapshot(Arc<Schema>),
    /// Records whether a mirror may move its owner's objects aside.
    AllowReplace(bool),
    /// Fails with [`SourceError::Refused`] if a repair with this schema would touch a table of the owner.
    CheckRepair(Arc<Schema>),
    /// Fails with [`SourceError::Refused`] if the source is a replica, and another program has changed
    /// its partitions, columns, views, routines, types or sequences.
    CheckDrift,
    /// Fails with [`SourceError::Refused`] if a restore may have taken back entries up to this index.
    CheckUnrestored(Index),
    /// Stores the endpoint id and a description of each other replica of the data cluster.
    ListReplicas(Vec<(uuid::Uuid, String)>),
    /// Creates the tables that the source has lost. Answered by [`SourceAnswer::Refilling`], or by
    /// [`SourceAnswer::Done`] if nothing was changed.
    Refill(Refill),
    /// Like [`SourceRequest::Claim`], for a source that gets the data cluster's tables before it brings
    /// its own. Its write fence is closed, and has no tables yet. A mirror is emptied first.
    Enlist {
        /// The address that the write fence names when it refuses a write.
        write_to: String,
    },
    /// Answered by [`SourceAnswer::Published`].
    Published,
    /// Asks a mirror for [`SourceAnswer::Losses`].
    RehearseRelease,
    /// Answered by [`SourceAnswer::Originals`] for the tables of the schema.
    Originals(Arc<Schema>),
    /// Asks for the [`SourceAnswer::Findings`] of a restore in place that leads from the first schema to
    /// the second.
    RestoreLosses([Arc<Schema>; 2]),
    /// Lets the next copy overwrite these tables, if the source lacks the rows of its unlogged tables.
    AllowRefill(BTreeSet<TableId>),
    /// Answered by [`SourceAnswer::IsLocked`], also for a mirror.
    ProbeLock(LockProbe),
    /// Answered by [`SourceAnswer::Creation`] for the schema, which the source must have. Only the agent
    /// of one of several proxies is asked.
    Creation(Arc<Schema>),
    /// Answered by [`SourceAnswer::Logins`], or by [`SourceAnswer::Done`] if the agent has no
    /// authentication query.
    Logins,
    /// Answered by [`SourceAnswer::Statistics`], also for a mirror, or by [`SourceAnswer::Done`] if its
    /// engine has none.
    Statistics,
    /// Answered by [`SourceAnswer::Maintained`], also for a mirror, or by [`SourceAnswer::Done`] if its
    /// engine has no such statement.
    Maintain(Maintenance),
    /// Answered by [`SourceAnswer::Extensions`], or by [`SourceAnswer::Done`] if the engine has no
    /// extensions. It changes nothing.
    TryExtension(ExtensionTrial),
    /// Ends a permission that no copy has used.
    ForbidRepair,
}

/// Asks whether another program's lock is in the way of a read or a write. It changes nothing.
#[derive(Clone, Debug, Serialize, Deserialize, Msgpack)]
pub struct LockProbe {
    /// The table's name in the database.
    pub name: ObjectName,
    /// What the lock would keep pyql from.
    pub access: TableAccess,
    /// Whether the answer waits a few seconds for the lock to end.
    pub waits: bool,
}

/// A use of a table that needs locks in an external replica.
#[derive(Clone, Debug, Serialize, Deserialize, Msgpack)]
pub enum TableAccess {
    /// Reading any rows.
    Read,
    /// Writing any rows.
    Write,
    /// Writing the rows with these primary keys.
    Rows(TableId, Vec<Row>),
}

/// A step that moves the right to write between the source and the data cluster, or prepares that.
#[derive(Clone, Debug, Serialize, Deserialize, Msgpack)]
pub enum SwitchStep {
    /// Makes the server record the changes of the schema's tables.
    StartCapture(Arc<Schema>),
    /// Lets the server stop recording changes for pyql.
    StopCapture,
    /// Adds the write fence's triggers to the tables that lack them. They refuse nothing yet.
    #[serde(rename = "InstallGuard")]
    InstallFence(Arc<Schema>),
    /// Waits for the open writers, and refuses later ones.
    #[serde(rename = "CloseGuard")]
    CloseFence,
    /// Removes the triggers that a replica's writes would fire, until the write fence is opened.
    SetAside(Arc<Schema>),
    /// Lets other programs write again.
    #[serde(rename = "OpenGuard")]
    OpenFence,
    /// Changes the copies of rows without a key.
    Keyless(Vec<KeylessChange>),
    /// Numbers the rows without a key that have no copy yet, and answers with the next number.
    NumberKeyless(Arc<Schema>),
    /// Makes the tables a replica that has the rows of a log index.
    Adopt {
        /// The schema at `applied`.
        schema: Arc<Schema>,
        /// The log index that the source's rows correspond to.
        applied: Index,
        /// The running checksum at `applied`.
        checksum: u128,
    },
    /// Sets the source's sequences and auto-increment counters.
    SetCounters(Vec<(Counter, SequenceValue)>),
    /// Fails unless the replica is intact and has this schema, and then answers like
    /// [`SourceRequest::Marker`].
    Drain {
        /// The schema version that the replica must have reached.
        schema: SchemaVersion,
        /// Whether the source has a change stream, and so a position to answer with.
        has_stream: bool,
    },
    /// Stops the replica, so that the changes of other programs can be accepted. Answered by
    /// [`SourceAnswer::Suspended`], or by [`SourceAnswer::Done`] if there are none.
    Suspend {
        /// Whether the owner has asked, so that a write fence which is open or missing is restored.
        is_commanded: bool,
        /// An entry that may have been acknowledged. If the source lacks it, the owner has to ask.
        acknowledged: Index,
    },
    /// Lets the replica go on with the rows that it has now.
    Resume,
    /// Puts the tables that the source is bringing behind its closed write fence.
    FenceArriving(Arc<Schema>),
    /// Undoes [`SwitchStep::FenceArriving`].
    UnfenceArriving(Arc<Schema>),
    /// Copies the large objects to the schema's tables for them, if it has any. It is only sent to an
    /// agent that [knows it](Definitions::stages_large_objects).
    StageLargeObjects(Arc<Schema>, LargeObjectOwners),
}

/// The oids that a source's roles have in the data cluster, where they own large objects.
#[derive(Clone, Debug, Default, Serialize, Deserialize, Msgpack)]
pub struct LargeObjectOwners {
    /// The roles that the import has created, by their names in the source.
    pub roles: BTreeMap<String, u32>,
    /// The owner of the data cluster, who stands for all other roles.
    pub usual: u32,
}

/// A source whose replica is stopped by [`SwitchStep::Suspend`].
#[derive(Clone, Debug, Serialize, Deserialize, Msgpack)]
pub struct Suspension {
    /// The version of the schema that the source has applied.
    pub schema: SchemaVersion,
    /// The tables that other programs have altered, replaced or dropped.
    pub altered: BTreeSet<TableId>,
    /// A number above the new hidden keys of all rows without a primary key.
    pub next_key: u64,
}

/// Whether the changes of a log entry describe what other programs have already done to the source.
/// Such an entry begins by passing through [`Phase::Importing`]. The source only records the new
/// schema, and all other replicas must be copied.
pub fn is_reimport(changes: &[SchemaChange]) -> bool {
    matches!(changes, [SchemaChange::Source(Some(first)), SchemaChange::Source(Some(second)), ..]
        if first.phase == Phase::Importing && second.phase == Phase::Serving)
}

/// The changes that only say that other programs have written to the source, which is `serving`.
/// Unlike after a [reimport](is_reimport), the source still has to be examined.
pub fn direct_writes_mark(serving: Arc<Source>) -> Vec<SchemaChange> {
    let standby = Arc::new(Source {
        phase: Phase::Standby,
        ..Source::clone(&serving)
    });
    let both = [standby, serving].into_iter();
    both.map(|source| SchemaChange::Source(Some(source)))
        .collect()
}

/// Whether the source has rows after these changes that other programs have written, and that the
/// log therefore lacks.
pub fn accepts_direct_writes(changes: &[SchemaChange]) -> bool {
    matches!(changes, [SchemaChange::Source(Some(first)), SchemaChange::Source(Some(second)), ..]
        if first.hides_all() && second.phase == Phase::Serving)
}

/// A request about an open snapshot of the source.
#[derive(Clone, Debug, Serialize, Deserialize, Msgpack)]
pub enum SnapshotStep {
    /// Answered by the page of the table's rows with this number, from 0. The last page is empty.
    Rows(TableId, u64),
    /// Answered by [`SourceAnswer::Buckets`].
    Summarize(TableId),
    /// Answered by [`SourceAnswer::Listed`].
    List(TableId, BTreeSet<u32>),
    /// Ends the snapshot.
    Close,
    /// Answered by [`SourceAnswer::View`] or [`SourceAnswer::ViewFailed`]. It changes the session's
    /// settings, so tables come first.
    View(ComparedView),
}

/// A translated view whose rows are compared with those of its original.
#[derive(Clone, Debug, Serialize, Deserialize, Msgpack)]
pub struct ComparedView {
    /// The view's name and columns in the data cluster.
    pub heading: Arc<Table>,
    /// Whether the view joins the texts of several rows, whose order may be undefined.
    pub concatenates: bool,
    /// Whether the view may return any one of several texts that differ only in case.
    pub picks_spellings: bool,
}

/// The rows of a view, summed up in any order.
#[derive(Clone, Debug, Default, Serialize, Deserialize, Msgpack)]
pub struct ViewSummary {
    /// The count and hash of all rows.
    pub digest: Digest,
    /// The rows with the lowest hashes, each with its text and its number of copies.
    pub sample: BTreeMap<u64, (String, u64)>,
}

/// The result of a successful [`SourceRequest`].
#[derive(Clone, Debug, Serialize, Deserialize, Msgpack)]
pub enum SourceAnswer {
    /// The request has no result.
    Done,
    /// The source's definitions, and the report on what an import leaves out.
    Examined(Box<Definitions>),
    /// The answer to [`SourceRequest::Poll`].
    Polled(Poll),
    /// A position after all transactions that have committed.
    Position(Position),
    /// The value of each requested counter; `None` if the source lacks it.
    Counters(Vec<Option<SequenceValue>>),
    /// The id of a snapshot, and its position if the request has asked for one.
    Snapshot(u64, Option<Position>),
    /// A page of a table's rows.
    Rows(Vec<Row>),
    /// The digest of each bucket that has rows, by the bucket's number.
    Buckets(BTreeMap<u32, Digest>),
    /// The key and the hash of each row.
    Listed(Vec<(String, u128)>),
    /// The id of a stream, or the next key.
    Number(u64),
    /// The next page of the change stream.
    Changes(Page),
    /// Which of the requested names exist, and who owns them.
    Inventory(Inventory),
    /// The answer to [`SwitchStep::Suspend`].
    Suspended(Suspension),
    /// The rows of a view.
    View(ViewSummary),
    /// Why the source could not compute a view. The snapshot stays open.
    ViewFailed(String),
    /// The tables wait for a repair. The notes say what could not be created.
    Refilling(Vec<String>),
    /// Whether each table is published, by its flat name. It is empty if nothing can be.
    Published(BTreeMap<String, bool>),
    /// What a mirror would lack after a release.
    Losses(Losses),
    /// The definitions of the requested tables that the source has.
    Originals(BTreeMap<TableId, Original>),
    /// The [statements](SourceDefinitions::statements) for the tables and views that the source has.
    Creation(BTreeMap<TableId, Vec<String>>),
    /// What a restore does to the objects that only the source has.
    Findings(Vec<Finding>),
    /// Whether another program's lock is in the way.
    IsLocked(bool),
    /// The roles of the source, with their passwords.
    Logins(Box<Logins>),
    /// The sizes and the counters of the database.
    Statistics(ServerStatistics),
    /// The messages of a maintenance statement, or the error with which the server has ended it.
    Maintained(Result<Vec<ServerMessage>, Box<Failure>>),
    /// The extensions of a trial, or the error with which the server or its operator refuses it.
    Extensions(Result<Vec<DescribedExtension>, Box<Failure>>),
}

/// Why a request was not carried out.
#[derive(Clone, Debug, Serialize, Deserialize, Msgpack)]
pub enum SourceError {
    /// These tables are not what they were when they were imported. If there are none, other
    /// definitions may have changed.
    Outdated(Vec<TableId>, String),
    /// The changes after the position cannot be read any more.
    Lost(String),
    /// Other programs hold a lock for too long. Nothing has changed.
    Busy(String),
    /// It cannot succeed before the database's owner acts.
    Refused(String),
    /// Another attempt may succeed.
    Failed(String),
}

/// The parameters of [`SourceRequest::Refill`].
#[derive(Clone, Debug, Serialize, Deserialize, Msgpack)]
pub struct Refill {
    /// The objects that the source should have.
    pub schema: Arc<Schema>,
    /// The number of the last cutover.
    pub number: u64,
    /// See [`SourceRequest::Claim`].
    pub write_to: String,
    /// Whether the owner has asked. Otherwise the agent needs its flag, and no table may have a row.
    pub is_commanded: bool,
    /// The definitions in the log. They apply unless the agent's own are as recent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub logged: Option<Arc<SourceDefinitions>>,
}

/// What to examine.
#[derive(Clone, Debug, Default, Serialize, Deserialize, Msgpack)]
pub struct Scope {
    /// The names of the tables; all if there are none.
    pub chosen: Vec<String>,
    /// The tables whose types were right so far, so that their rows need not be looked at again.
    pub known: Arc<Schema>,
    /// Whether the data cluster is to have no embedded replica, and so no index over sort keys.
    pub lacks_embedded: bool,
    /// Whether no changes will be followed, so that PostgreSQL is not asked for a replication connection.
    #[serde(default)]
    pub skips_stream: bool,
    /// The names of the data cluster's relations that come from elsewhere. MySQL's indexes, whose
    /// names are only unique in their tables, avoid them.
    pub taken: Vec<String>,
    /// Whether the import can add the tables for large objects, and have them filled by
    /// [`SwitchStep::StageLargeObjects`].
    pub takes_large_objects: bool,
    /// Without this, an agent of 0.6.0 leaves the collations of keys out.
    #[serde(skip_deserializing)]
    pub keeps_collations: Always<true>,
    /// Without this, an agent of 0.6.0 imports unknown types as text.
    #[serde(skip_deserializing)]
    pub has_old_nodes: Always<false>,
}

/// A field that is only sent, and has one value.
#[derive(Clone, Copy, Debug, Default)]
pub struct Always<const VALUE: bool>;

impl<const VALUE: bool> Serialize for Always<VALUE> {
    fn serialize<S: serde::Serializer>(&self, to: S) -> std::result::Result<S::Ok, S::Error> {
        to.serialize_bool(VALUE)
    }
}

/// The state of a source that the leader checks periodically.
#[derive(Clone, Copy, Debug, Serialize, Deserialize, Msgpack)]
pub struct Poll {
    /// See [`Definitions::fingerprint`].
    pub fingerprint: u64,
    /// The bytes of its log that the server keeps for the change stream.
    pub retained_bytes: Option<u64>,
    /// Whether a table needs [`SwitchStep::StartCapture`] again.
    pub is_capture_impaired: bool,
    /// The number of the heartbeat that this poll has written; `None` if no changes are captured.
    /// It is 0 while the server accepts no writes.
    pub heartbeat: Option<u64>,
}

/// A place between two transactions in the change stream.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, Msgpack)]
pub struct Position {
    /// The identity of the server. Offsets of different servers cannot be compared.
    pub origin: String,
    /// The offset in the server's write-ahead log or binary log.
    pub offset: u64,
}

/// The last transaction that the change stream had before a position.
///
/// A server that was restored uses the same offsets for other transactions. So a stream reads this
/// transaction again before it continues.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, Msgpack)]
pub struct Landmark {
    /// The offset from which the server sends the transaction.
    pub offset: u64,
    /// What tells it from another transaction at that offset, such as the time of its commit.
    pub stamp: u64,
    /// The number of the last heartbeat up to this transaction; 0 before the first.
    pub heartbeat: u64,
}

/// A sequence, which the source may know only as the counter of a table.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Msgpack)]
pub struct Counter {
    /// The sequence's quoted name, with its schema.
    pub sequence: String,
    /// The name of the table that owns the sequence, if any.
    pub table: Option<String>,
}

/// The parameters of [`SourceRequest::OpenSnapshot`].
#[derive(Clone, Debug, Serialize, Deserialize, Msgpack)]
pub struct SnapshotRequest {
    /// The schema whose columns and types the rows are converted to.
    pub schema: Arc<Schema>,
    /// The fingerprint that the definitions must still have, if any.
    pub fingerprint: Option<u64>,
    /// Whether the snapshot needs a position in the change stream.
    pub has_position: bool,
}

/// The parameters of [`SourceRequest::Follow`].
#[derive(Clone, Debug, Serialize, Deserialize, Msgpack)]
pub struct Following {
    /// The schema whose columns and types the rows are converted to.
    pub schema: Arc<Schema>,
    /// The tables whose changes are wanted.
    pub tables: BTreeSet<TableId>,
    /// The position after which the stream starts.
    pub from: Position,
    /// The last transaction before `from`; `None` just after a snapshot or a cutback.
    pub landmark: Option<Landmark>,
}

/// The parameters of [`SourceRequest::Changes`].
#[derive(Clone, Copy, Debug, Serialize, Deserialize, Msgpack)]
pub struct PageRequest {
    /// The id that [`SourceRequest::Follow`] has returned.
    pub stream: u64,
    /// The number of earlier pages, so that a lost or repeated request is noticed.
    pub number: u64,
    /// The offset from which a new stream would read. The server may forget what lies before it.
    pub logged: u64,
    /// The offset beyond which the page must not go.
    pub until: Option<u64>,
}

/// Changes in the order of their commits.
#[derive(Clone, Debug, Default, Serialize, Deserialize, Msgpack)]
pub struct Page {
    /// The changed rows, which may belong to several transactions.
    pub changes: Vec<Change>,
    /// The offset after the last transaction; `None` if the page ends within one.
    pub end: Option<u64>,
    /// The last transaction before `end`, if it is known.
    pub landmark: Option<Landmark>,
    /// Whether a statement was seen that may have changed definitions.
    pub saw_definitions: bool,
}

/// A change of a row, with the columns that clients see.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Msgpack)]
pub enum Change {
    /// Adds a row to a table.
    Insert(TableId, PartialRow),
    /// `old` identifies the row. Without it, the key is that of `new`.
    Update {
        /// The table that has the row.
        table: TableId,
        /// The row before the update, if the stream includes it.
        old: Option<PartialRow>,
        /// The row after the update.
        new: PartialRow,
        /// Whether the server has also changed the rows that refer to this one, without saying so.
        cascades: bool,
    },
    /// Removes one row.
    Delete {
        /// The table that has the row.
        table: TableId,
        /// The values that identify the row.
        old: PartialRow,
        /// Whether the server has also changed the rows that refer to this one, without saying so.
        cascades: bool,
    },
    /// Removes all rows of a table.
    Truncate(TableId),
}

/// A row from the change stream, which may omit values.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, Msgpack)]
pub struct PartialRow {
    /// A value for each column that clients see.
    pub values: Row,
    /// The positions whose values the stream leaves out. They are NULL in `values`.
    pub unknown: Vec<usize>,
}

/// A change to the numbered copies that pyql keeps of the rows of a table without a primary key.
#[derive(Clone, Debug, Serialize, Deserialize, Msgpack)]
pub enum KeylessChange {
    /// Removes the copies of all rows of a table.
    Clear(TableId),
    /// Stores a row under its hidden key, which is its last value.
    Put(TableId, Row),
    /// Removes the row with this hidden key.
    Remove(TableId, i64),
}

impl SourceRequest {
    /// Whether its duration depends on the size of the tables.
    pub fn reads_tables(&self) -> bool {
        matches!(
            self,
            SourceRequest::Examine(_)
                | SourceRequest::Maintain(_)
                | SourceRequest::TryExtension(_)
                | SourceRequest::RehearseRelease
                | SourceRequest::Refill(_)
                | SourceRequest::Enlist { .. }
                | SourceRequest::Snapshot(
                    _,
                    SnapshotStep::Summarize(_) | SnapshotStep::List(..) | SnapshotStep::View(_)
                )
                | SourceRequest::Switch(
                    _,
                    SwitchStep::NumberKeyless(_)
                        | SwitchStep::Keyless(_)
                        | SwitchStep::StageLargeObjects(..)
                )
        )
    }
}

impl Following {
    /// The offset from which the server's log is read.
    pub fn start(&self) -> u64 {
        self.landmark
            .map_or(self.from.offset, |landmark| landmark.offset)
    }
}

impl Change {
    /// The table whose rows change.
    pub fn table(&self) -> TableId {
        match self {
            Change::Insert(table, _)
            | Change::Update { table, .. }
            | Change::Delete { table, .. }
            | Change::Truncate(table) => *table,
        }
    }

    /// The rows in the change.
    pub fn rows(&self) -> impl Iterator<Item = &PartialRow> {
        let (old, new) = match self {
            Change::Insert(_, new) => (None, Some(new)),
            Change::Update { old, new, .. } => (old.as_ref(), Some(new)),
            Change::Delete { old, .. } => (Some(old), None),
            Change::Truncate(_) => (None, None),
        };
        old.into_iter().chain(new)
    }

    /// The approximate memory that the change takes.
    pub fn bytes(&self) -> usize {
        self.rows().map(|row| row_bytes(&row.values)).sum::<usize>() + size_of::<Change>()
    }
}

impl Counter {
    /// Whether a sequence has handed out more numbers at one position than at another.
    pub fn is_ahead(sequence: &Sequence, one: SequenceValue, other: SequenceValue) -> bool {
        let rank = |value: SequenceValue| {
            (
                i128::from(value.last_value) * i128::from(sequence.increment.signum()),
                value.is_called,
            )
        };
        rank(one) > rank(other)
    }

    /// The counters of a schema, each with the id of its sequence.
    pub fn of(schema: &Schema) -> impl Iterator<Item = (pyql_types::id::ObjectId, Counter)> {
        schema
            .sequences
            .values()
            .filter(|sequence| !sequence.hidden)
            .map(|sequence| {
                let table = sequence.owner.and_then(|(table, _)| schema.table(table));
                let table = table.map(|table| table.name.clone());
                (
                    sequence.id,
                    Counter {
                        sequence: sequence.qualified(),
                        table,
                    },
                )
            })
    }
}

impl SourceError {
    /// Cuts the reason, which comes from another process, to a length that can be shown.
    pub fn shortened(mut self) -> SourceError {
        const REASON_BYTES_MAX: usize = 2000;
        let (SourceError::Outdated(_, reason)
        | SourceError::Lost(reason)
        | SourceError::Busy(reason)
        | SourceError::Refused(reason)
        | SourceError::Failed(reason)) = &mut self;
        reason.truncate(reason.floor_char_boundary(REASON_BYTES_MAX));
        self
    }

    /// The description for operators.
    pub fn reason(&self) -> &str {
        match self {
            SourceError::Outdated(_, reason)
            | SourceError::Lost(reason)
            | SourceError::Busy(reason)
            | SourceError::Refused(reason)
            | SourceError::Failed(reason) => reason,
        }
    }
}

impl From<StorageError> for SourceError {
    fn from(error: StorageError) -> SourceError {
        match error {
            StorageError::Locked { reason, .. } => SourceError::Busy(reason.message),
            other => SourceError::Failed(other.to_string()),
        }
    }
}
