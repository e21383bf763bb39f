//! The calls of the leader to a replica in another process, as data.
//!
//! A delivery to a replica on another node names only the indexes of the log
//! entries that concern it. Its node reads the entries from its own log. The
//! agent beside a database has no log and receives their content. Calls and
//! answers are encoded in MessagePack with named fields, so that fields can be
//! added.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use pyql_base::msgpack;
use pyql_catalog::group::{Format, Version};
use pyql_catalog::native::ServerProfile;
use pyql_catalog::schema::Schema;
use pyql_catalog::{EngineKind, SequenceValues};
use pyql_engine::index_build::{BuildRequest, BuildState};
use pyql_engine::source::WithheldTriggers;
use pyql_engine::source::message::{SourceAnswer, SourceError, SourceRequest};
use pyql_macros::Msgpack;
use pyql_raft::command::{Batch, SchemaEntry};
use pyql_types::difference::{ChangedKeys, Difference};
use pyql_types::fetch::{FetchedRows, OutdatedRows, RowRequest};
use pyql_types::id::{
    ClusterId, EntryId, Incarnation, Index, ReplicaId, SchemaVersion, TableId, Term, TransactionId,
};
use reqwest::header::HeaderMap;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::pushdown::message::{QueryAnswer, QueryId, QueryStep};
use super::{
    Apply, ApplyResult, Delivery, DeliveryAttempt, Fault, HashRequest, LeaseGrant, ReadLevel,
    ReplicaPosition, SnapshotId, Stamp, TableHash,
};

/// The URL path at which the agent beside a database accepts calls.
pub const PATH: &str = "/replica";

/// The reason with which agents of all versions refuse a call for a database that they do not serve.
pub const OTHER_DATABASE: &str = "the agent at its address serves another database";

/// The header in which nodes and agents tell each other their [`Format`].
pub const FORMAT_HEADER: &str = "pyql-format";

/// The format that [`FORMAT_HEADER`] names.
pub fn format_in(headers: &HeaderMap) -> Option<Format> {
    let number = headers.get(FORMAT_HEADER)?.to_str().ok()?;
    number.parse().ok().map(Format)
}

/// The header with the public key that pairs an agent. The agent accepts no other key afterwards.
pub const PAIRING_KEY: &str = "pyql-pairing-key";

/// The header with the number of key rotations that have led to the key in [`PAIRING_KEY`].
pub const KEY_ROTATIONS: &str = "pyql-key-rotations";

/// The size in bytes of the parts in which a copy is sent.
pub const PART_BYTES: usize = 1 << 20;

/// The maximum number of snapshots that the leader has opened. Each has a connection to the
/// database. Those that it has adopted were counted when their node opened them.
pub const PINNED_MAX: usize = 40;

/// A pinned snapshot is closed if no call has named it for this long.
pub const ABANDONED_AFTER: Duration = Duration::from_secs(30);

/// A call to one replica.
#[derive(Clone, Debug, Serialize, Deserialize, Msgpack)]
pub struct EndpointCall {
    /// The data cluster to which the replica belongs.
    pub cluster: ClusterId,
    /// Selects a replica on a node. An agent has only one replica, and ignores this.
    pub replica: ReplicaId,
    /// The uuid of the database that an agent must serve, if it is known.
    pub database: Option<uuid::Uuid>,
    /// The operation and its arguments.
    pub request: EndpointRequest,
    /// Set if the leader may ask for its [`EndpointRequest::Progress`].
    pub id: Option<CallId>,
    /// The term of the leader. `None` from a follower, and for a database that is no replica of the
    /// caller's cluster.
    pub term: Option<Term>,
}

/// A random number that identifies a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, Msgpack)]
pub struct CallId(pub u64);

/// An operation on a replica. The names of the variants are part of the wire format.
#[derive(Clone, Debug, Serialize, Deserialize, Msgpack)]
pub enum EndpointRequest {
    /// Asks how far the replica has applied the log.
    Position,
    /// A liveness probe, which is answered even during a long delivery.
    Alive,
    /// Applies entries that the replica's node reads from its own log.
    Apply(DeliveryHeader),
    /// Like [`EndpointRequest::Apply`], with the content of each entry.
    Deliver(DeliveryHeader, Vec<EntryContent>),
    /// Announces a delivery; see [`super::ApplyEndpoint::speculate`]. Only an agent in the leader's
    /// process gets it.
    Speculate(DeliveryHeader, Vec<EntryContent>),
    /// Stores a part of a large transaction before the delivery that needs it.
    StoreChunk(EntryChunk),
    /// Ends the replica: its tables belong to the database's owner again. Their
    /// sequences continue at these positions.
    Release(SequenceValues),
    /// Describes the database, also if it is no replica yet.
    Describe,
    /// Names the location to which other programs are sent when the database refuses their writes.
    WriteTo(String),
    /// A request about a database that is, or is to become, the data cluster's source.
    Source(SourceRequest),
    /// Passes a read lease, if there is one, and asks for the stamp for the next lease.
    Renew(Option<LeaseGrant>),
    /// Ends the replica's read lease now.
    Revoke,
    /// Checks whether another program has changed the database.
    Check,
    /// Hashes a range of rows, for comparison with other replicas.
    Hash(HashRequest),
    /// Builds an index or a table before its schema change is logged.
    Build(BuildRequest),
    /// Drops the rows that the optimizer has sampled.
    ForgetSamples,
    /// Reads rows of a new snapshot.
    Fetch(Fetch),
    /// Reads the next rows of a snapshot from which not all were returned.
    FetchMore(SnapshotId),
    /// Closes a snapshot that [`EndpointRequest::Fetch`] left open.
    CloseFetch(SnapshotId),
    /// Like [`EndpointRequest::Fetch`], for a follower's strong reads by key. The agent holds the
    /// rows back until they are stable. The index is [`super::Delegation::catalog`].
    LookUp(Fetch, Option<Index>),
    /// A call about the snapshot that the leader pins under this id.
    Pinned(SnapshotId, PinStep),
    /// A step of a query that is pushed down to the agent.
    Query(QueryId, QueryStep),
    /// Asks for the differing rows that were saved before repairs.
    SavedRows,
    /// Restores a deleted file from the connection that still has it open.
    RestoreDeleted,
    /// Makes a copy of the replica, which the leader then reads in parts.
    CopyOut(CopyId),
    /// Asks whether a call is still running, and for the progress of its copy.
    Progress(CallId),
    /// Reads a part of a copy.
    ReadCopy {
        /// The id that [`EndpointRequest::CopyOut`] has given to the copy.
        copy: CopyId,
        /// The position in the file, in bytes.
        offset: u64,
    },
    /// Stores a part of another replica's copy.
    WriteCopy {
        /// An id that the caller chooses, the same for all parts.
        copy: CopyId,
        /// The position in the file, in bytes. The part at 0 deletes unfinished earlier copies.
        offset: u64,
        /// Up to [`PART_BYTES`] of the copy's file.
        #[serde(with = "serde_bytes")]
        bytes: Vec<u8>,
    },
    /// Deletes the file of a copy.
    DropCopy(CopyId),
    /// Saves the rows that differ from a received copy, except rows that the log has just written.
    KeepDifferences(CopyHead, ChangedKeys),
    /// Replaces the replica with a copy of which all parts were received.
    CopyIn(CopyHead),
    /// Converts an outdated file.
    ConvertFile,
}

impl EndpointRequest {
    /// Whether the request may need much CPU time although its encoding is short.
    pub fn is_long(&self) -> bool {
        match self {
            EndpointRequest::Deliver(_, contents) => contents.iter().any(EntryContent::has_chunks),
            EndpointRequest::CopyIn(_)
            | EndpointRequest::CopyOut(_)
            | EndpointRequest::KeepDifferences(..) => true,
            EndpointRequest::Hash(_) | EndpointRequest::Source(_) => true,
            _ => false,
        }
    }
}

/// A random number that identifies a copy on the replica's node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, Msgpack)]
pub struct CopyId(pub u64);

/// A copy of a whole replica on the node that receives the call.
#[derive(Clone, Debug, Serialize, Deserialize, Msgpack)]
pub struct CopyHead {
    /// Names the file in the replica's process.
    pub copy: CopyId,
    /// The applied index at which the copy was taken.
    pub index: Index,
    /// The [`ReplicaPosition::checksum`] at `index`. The file must have stored the same.
    pub checksum: u128,
    /// The schema at `index`.
    pub schema: Arc<Schema>,
    /// The size of the copy in bytes.
    pub length: u64,
}

/// A delivery without the content of its entries; see [`super::Apply`].
#[derive(Clone, Debug, Serialize, Deserialize, Msgpack)]
pub struct DeliveryHeader {
    /// The leader's term. A replica that knows a later term refuses the delivery.
    pub term: Term,
    /// The incarnation that the caller expects. A replica with another incarnation refuses.
    pub incarnation: Incarnation,
    /// The applied index that the replica must have before the delivery.
    pub after: Index,
    /// The replica's applied index after the delivery.
    pub upto: Index,
    /// The entries that change rows or the schema, in log order. Empty for a heartbeat.
    pub entries: Vec<OrderedEntry>,
    /// A read lease, which takes effect once the entries are applied.
    pub grant: Option<LeaseGrant>,
    /// Every in-sync replica has applied the log up to this index.
    pub stable: Index,
    /// Lets the replica refuse a delivery that a later attempt has overtaken.
    pub attempt: Option<DeliveryAttempt>,
    /// The last committed entry, for the log on the replica's node.
    pub committed: Option<EntryId>,
    /// See [`super::Apply::decides`].
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub decides: bool,
    /// See [`super::Apply::may_overlap`].
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub may_overlap: bool,
}

impl DeliveryHeader {
    /// The delivery with the content of its entries.
    pub fn with_content(self, cluster: ClusterId, entries: Vec<Delivery>) -> Apply {
        Apply {
            cluster,
            term: self.term,
            incarnation: self.incarnation,
            after: self.after,
            upto: self.upto,
            entries,
            grant: self.grant,
            stable: self.stable,
            attempt: self.attempt,
            committed: self.committed,
            decides: self.decides,
            may_overlap: self.may_overlap,
        }
    }
}

/// A [`Delivery`] without its content.
#[derive(Clone, Debug, Serialize, Deserialize, Msgpack)]
pub struct OrderedEntry {
    /// The position of the entry in the log.
    pub index: Index,
    /// The transactions of the entry that must not be applied.
    pub skip: Vec<TransactionId>,
    /// Whether the entry is a schema change that was reverted.
    pub reverted: bool,
}

/// The content of a log entry.
#[derive(Clone, Debug, Serialize, Deserialize, Msgpack)]
pub enum EntryContent {
    /// Transactions that were committed together, and change only rows.
    Batch(Arc<Batch>),
    /// One transaction that changes the schema, with the rows that it writes.
    Schema(Arc<SchemaEntry>),
}

impl EntryContent {
    /// Whether the entry completes a large transaction.
    fn has_chunks(&self) -> bool {
        match self {
            EntryContent::Batch(batch) => batch.chunks.is_some(),
            EntryContent::Schema(change) => change.chunks.is_some(),
        }
    }
}

/// A chunk of the transaction of an entry.
#[derive(Clone, Debug, Serialize, Deserialize, Msgpack)]
pub struct EntryChunk {
    /// The index of the log entry that commits the transaction.
    pub entry: Index,
    /// The position of the chunk among those of the entry, from 0.
    pub position: u64,
    /// The number of changes in the chunk.
    pub changes: u64,
    /// The changes as encoded by `types::chunk`.
    #[serde(with = "serde_bytes")]
    pub bytes: Vec<u8>,
}

/// A request for rows of one snapshot.
#[derive(Clone, Debug, Serialize, Deserialize, Msgpack)]
pub struct Fetch {
    /// The incarnation that the caller expects. A replica with another incarnation refuses.
    pub incarnation: Incarnation,
    /// How fresh the snapshot must be.
    pub level: ReadLevel,
    /// The schema version with which the caller has planned. The snapshot must have the same.
    pub schema: SchemaVersion,
    /// The tables of which the caller has rows.
    pub known: Vec<TableId>,
    /// The subset of `known` of which the caller has only some rows.
    pub partial: Vec<TableId>,
    /// The applied index at which the caller's rows were valid. Later changes are returned.
    pub since: Index,
    /// The rows that the caller lacks.
    pub wanted: Vec<RowRequest>,
    /// Whether the caller needs the schema.
    pub is_new: bool,
}

impl Fetch {
    /// The request of a caller that keeps no rows, and looks up lists of values.
    pub fn of_keys(
        incarnation: Incarnation,
        level: ReadLevel,
        schema: SchemaVersion,
        wanted: Vec<RowRequest>,
    ) -> Fetch {
        Fetch {
            incarnation,
            level,
            schema,
            known: Vec::new(),
            partial: Vec::new(),
            since: Index(0),
            wanted,
            is_new: false,
        }
    }
}

/// An operation on a snapshot that stays open for a transaction.
#[derive(Clone, Debug, Serialize, Deserialize, Msgpack)]
pub enum PinStep {
    /// Opens the snapshot. A refusal is answered like that of a [`Fetch`].
    Open(PinRequest),
    /// Reads rows, and abandons those that an earlier request has left. [`Fetch::since`] must not
    /// be later than the snapshot.
    Fetch(Fetch),
    /// Reads the next rows of the last fetch, whose answer named this id.
    FetchMore(SnapshotId),
    /// Says that the snapshot is still wanted.
    Keep,
    /// Ends the snapshot, and frees its connection.
    Close,
}

/// The snapshot that [`PinStep::Open`] asks for.
#[derive(Clone, Copy, Debug, Serialize, Deserialize, Msgpack)]
pub struct PinRequest {
    /// The incarnation that the caller expects. A replica with another incarnation refuses.
    pub incarnation: Incarnation,
    /// How fresh the snapshot must be.
    pub level: ReadLevel,
    /// The schema version with which the caller has planned. The snapshot must have the same.
    pub schema: SchemaVersion,
    /// The snapshot of a transaction on the replica's node, to be used in place of a new one.
    pub adopted: Option<SnapshotId>,
}

/// The answer to a [`Fetch`].
#[derive(Clone, Debug, Serialize, Deserialize, Msgpack)]
pub enum Fetched {
    /// The changes and the first rows.
    Snapshot(FetchedSnapshot),
    /// The replica may not answer.
    CannotServe(String),
    /// The replica has another schema version.
    Schema(SchemaVersion),
}

/// What the caller needs to bring its row cache to one snapshot of the replica.
#[derive(Clone, Debug, Serialize, Deserialize, Msgpack)]
pub struct FetchedSnapshot {
    /// The index of the last log entry that the snapshot contains.
    pub applied: Index,
    /// The schema, if it was asked for.
    pub schema: Option<Arc<Schema>>,
    /// The last change of each table that was asked for or has changed.
    pub changed: Vec<(TableId, Index)>,
    /// Rows of known tables that have changed. Their current rows are among those
    /// that were found.
    pub outdated: Vec<OutdatedRows>,
    /// The known tables whose columns have changed or whose changes are not known any
    /// more. None of their rows is valid.
    pub forgotten: Vec<TableId>,
    /// Rows that were asked for or have changed, grouped by table.
    pub found: Vec<FetchedRows>,
    /// The small tables of which all rows are returned although only some were asked for.
    pub widened: Vec<TableId>,
    /// The requests that were answered in place of those for the first rows in an order.
    pub ranges: Vec<RowRequest>,
    /// The snapshot, if it has more rows to return.
    pub more: Option<SnapshotId>,
}

impl FetchedSnapshot {
    /// The answer without rows, for a caller whose cache is still valid at `applied`.
    pub fn unchanged(applied: Index) -> FetchedSnapshot {
        FetchedSnapshot {
            applied,
            schema: None,
            changed: Vec::new(),
            outdated: Vec::new(),
            forgotten: Vec::new(),
            found: Vec::new(),
            widened: Vec::new(),
            ranges: Vec::new(),
            more: None,
        }
    }

    /// Whether the caller's cache needs no change.
    pub fn is_unchanged(&self) -> bool {
        let same = self.outdated.is_empty() && self.forgotten.is_empty() && self.schema.is_none();
        same && self.found.is_empty() && self.more.is_none()
    }
}

/// The next rows of a snapshot.
#[derive(Clone, Debug, Serialize, Deserialize, Msgpack)]
pub struct FetchedMore {
    /// Rows that were asked for or have changed, grouped by table.
    pub found: Vec<FetchedRows>,
    /// Whether the snapshot has more rows.
    pub more: bool,
}

/// The identity and contents of an agent's database.
#[derive(Clone, Debug, Serialize, Deserialize, Msgpack)]
pub struct DatabaseDescription {
    /// Whether the database is SQLite, PostgreSQL or MySQL.
    pub engine: EngineKind,
    /// The permanent id of the database.
    pub database: uuid::Uuid,
    /// The id of the agent's process, which changes at each start.
    pub process: uuid::Uuid,
    /// The data cluster whose rows the database has.
    pub cluster: Option<ClusterId>,
    /// The tables of other programs.
    pub tables: Vec<String>,
    /// The state of the agent's process and machine.
    pub machine: AgentInfo,
    /// The size in bytes of each of `tables`, with its indexes.
    pub sizes: BTreeMap<String, u64>,
    /// Whether the database cannot refuse the writes of other programs, and its owner has not
    /// accepted that.
    pub is_unguarded: bool,
    /// The data cluster whose source the database is.
    pub source_of: Option<ClusterId>,
    /// The location of the database without the password.
    pub location: String,
    /// The host and port of the database's server.
    pub server: String,
    /// What the answers of a PostgreSQL database depend on; `None` for other engines.
    pub profile: Option<ServerProfile>,
    /// The endpoint ids of all table shards in the database.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub shards: Vec<uuid::Uuid>,
    /// Whether the database lacks the permission to move its owner's tables aside, as it does after
    /// a release.
    pub forbids_replace: bool,
    /// See [`pyql_catalog::DatabasePlace::lineage`].
    #[serde(default)]
    pub lineage: Option<u64>,
    /// See [`pyql_catalog::DatabasePlace::run`].
    #[serde(default)]
    pub run: Option<u64>,
    /// Whether `location` would mean another database on another host.
    #[serde(default)]
    pub is_local: bool,
    /// Whether the server refuses writes, as a standby does.
    #[serde(default)]
    pub is_read_only: bool,
    /// Whether the database has got another endpoint id since the agent started.
    #[serde(default)]
    pub is_overwritten: bool,
    /// What a PostgreSQL mirror lacks for a missing privilege.
    #[serde(default)]
    pub withheld: WithheldTriggers,
}

/// The disk space that a node needs for tables of these sizes: in its log and in its replica.
pub fn room_needed<'a>(sizes: impl Iterator<Item = &'a u64>) -> u64 {
    sizes.fold(0, |sum, size| size.saturating_mul(2).saturating_add(sum))
}

/// The version, clock and disk space of an agent, for `pyql doctor`.
#[derive(Clone, Debug, Serialize, Deserialize, Msgpack)]
pub struct AgentInfo {
    /// The release of pyql that the agent runs.
    pub version: Version,
    /// The agent's clock, in microseconds since 1970.
    pub time: i64,
    /// The free and the total bytes of the disk on which the agent stores copies.
    pub disk: Option<[u64; 2]>,
}

/// The answer to a call. Each request has the answer of the same name, or
/// [`EndpointAnswer::Done`].
#[derive(Clone, Debug, Serialize, Deserialize, Msgpack)]
pub enum EndpointAnswer {
    /// The request has succeeded and has no result.
    Done,
    /// Where the replica stands, also after a copy was loaded or a file was restored.
    Position(ReplicaPosition),
    /// Answers [`EndpointRequest::Apply`] and [`EndpointRequest::Deliver`].
    Applied(ApplyResult),
    /// Answers [`EndpointRequest::Renew`] with the time from which the next lease counts.
    Stamp(Stamp),
    /// The hash of the rows, and the key after which to continue.
    Hash(TableHash),
    /// How far the build of an index or a table has come.
    Build(BuildState),
    /// The first rows of a fetch or lookup, or the refusal to open a snapshot.
    Fetched(Fetched),
    /// The next rows of a fetch.
    FetchedMore(FetchedMore),
    /// The applied index of a pinned snapshot, and the schema of an adopted one.
    Pinned(Index, Option<Arc<Schema>>),
    /// The next answer of a query that was pushed down.
    Query(QueryAnswer),
    /// All rows that the replica has saved, and how many of them the request added.
    SavedRows {
        /// The saved rows that the process has in memory, oldest first.
        rows: Vec<Difference>,
        /// The number of differences that this request has found.
        added: u64,
    },
    /// Answers [`EndpointRequest::Describe`].
    Described(Box<DatabaseDescription>),
    /// The result of [`EndpointRequest::Source`]. An error here is no fault of the replica.
    Source(Result<SourceAnswer, SourceError>),
    /// Answers [`EndpointRequest::CopyOut`] once the copy can be read.
    Copy(CopyHead),
    /// The number of rows that are done, and of all rows.
    Progress(u64, u64),
    /// Up to [`PART_BYTES`] of the copy's file.
    Part(#[serde(with = "serde_bytes")] Vec<u8>),
}

/// The result of a call to a replica in another process.
pub type CallResult = Result<EndpointAnswer, Fault>;

/// Encodes a call or its result as MessagePack.
pub fn encode<T: Serialize>(message: &T) -> Result<Vec<u8>, Fault> {
    msgpack::encode(message).map_err(|error| Fault::Failed(error.to_string()))
}

/// Decodes a message from a trusted process. Malformed bytes give [`Fault::Failed`].
pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, Fault> {
    msgpack::decode(bytes)
        .map_err(|error| Fault::Failed(format!("a message of a node cannot be read: {error}")))
}
