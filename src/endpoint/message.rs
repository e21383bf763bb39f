//! The calls of the leader to a replica in another process, as data.
//!
//! A delivery to a replica on another node names only the indexes of the log
//! entries that concern it. Its node reads the entries from its own log. The
//! program beside a database has no log and receives their content. Calls and
//! answers are encoded in MessagePack with named fields, so that fields can be
//! added.

use std::collections::BTreeMap;
use std::sync::Arc;

use pyql_base::msgpack;
use pyql_catalog::group::{Format, Version};
use pyql_catalog::schema::Schema;
use pyql_catalog::{Counters, EngineKind};
use pyql_log::command::{Batch, SchemaEntry};
use pyql_types::Row;
use pyql_types::difference::{Difference, Written};
use pyql_types::digest::Digest;
use pyql_types::fetch::{Found, Outdated, Wanted};
use pyql_types::id::{
    ClusterId, Incarnation, Index, ReplicaId, SchemaVersion, TableId, Term, TransactionId,
};
use reqwest::header::HeaderValue;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::{
    Applied, Apply, Attempt, Delivery, Fault, Grant, HashRequest, Level, Position, SnapshotId,
    Stamp, TableHash,
};

/// The path of the calls in the HTTP interfaces between nodes and of the program
/// beside a database.
pub const PATH: &str = "/replica";

/// The header in which nodes and agents tell each other their [`Format`]. Versions 0.1 and 0.2 send
/// none.
pub const FORMAT_HEADER: &str = "pyql-format";

/// Whether the value of [`FORMAT_HEADER`] names a format with which this version works.
pub fn is_supported_format(value: Option<&HeaderValue>) -> bool {
    let number = value.and_then(|value| value.to_str().ok()?.parse().ok());
    number.is_some_and(|number| Format(number) >= Format::OLDEST)
}

/// The header with the public key that pairs a program: it accepts no other from then on.
pub const PAIRING_KEY: &str = "pyql-pairing-key";

/// The size in bytes of the parts in which a copy is sent.
pub const PART_BYTES: usize = 1 << 20;

/// A call to one replica.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Call {
    pub cluster: ClusterId,
    pub replica: ReplicaId,
    /// The uuid of the database that a program must serve, if it is known.
    pub database: Option<uuid::Uuid>,
    pub request: Request,
    /// Set if the leader may ask for its [`Request::Progress`].
    pub id: Option<CallId>,
    /// The term of the leader. `None` for a database that is no replica of the caller's group.
    pub term: Option<Term>,
}

/// A random number that identifies a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct CallId(pub u64);

#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Request {
    Position,
    Alive,
    Apply(Order),
    /// Like [`Request::Apply`], with the content of each entry.
    Deliver(Order, Vec<Content>),
    /// Stores a part of a large transaction before the delivery that needs it.
    StorePiece(PieceOf),
    /// Ends the replica: its tables belong to the database's owner again. Their
    /// sequences continue at these positions.
    Release(Counters),
    /// Describes the database, also if it is no replica yet.
    Describe,
    /// Names the place to which other programs are sent when the database refuses their writes.
    WriteTo(String),
    /// Concerns the tables that the database brings, as opened under this id.
    Seed(SeedId, SeedRequest),
    Renew(Option<Grant>),
    Revoke,
    Check,
    Hash(HashRequest),
    /// Reads rows of a new snapshot.
    Fetch(Fetch),
    /// Reads the next rows of a snapshot from which not all were returned.
    FetchMore(SnapshotId),
    /// Ends such a snapshot.
    CloseFetch(SnapshotId),
    Kept,
    RestoreDeleted,
    /// Makes a copy of the replica, which the leader then reads in parts.
    CopyOut(CopyId),
    /// Asks whether a call runs, and how far it has made or loaded a copy.
    Progress(CallId),
    /// Reads a part of a copy.
    ReadCopy {
        copy: CopyId,
        offset: u64,
    },
    /// Stores a part of another replica's copy.
    WriteCopy {
        copy: CopyId,
        offset: u64,
        #[serde(with = "serde_bytes")]
        bytes: Vec<u8>,
    },
    DropCopy(CopyId),
    KeepDifferences(CopyHead, Written),
    CopyIn(CopyHead),
}

impl Request {
    /// Whether a short request may need the processor for long.
    pub fn is_long(&self) -> bool {
        match self {
            Request::Deliver(_, contents) => contents.iter().any(Content::has_pieces),
            Request::CopyIn(_) | Request::CopyOut(_) | Request::KeepDifferences(..) => true,
            Request::Hash(_) => true,
            _ => false,
        }
    }
}

/// A random number that identifies a copy on the replica's node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct CopyId(pub u64);

/// A copy of a whole replica on the node that receives the call.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct CopyHead {
    pub copy: CopyId,
    pub index: Index,
    pub chain: u128,
    pub schema: Arc<Schema>,
    /// Its size in bytes.
    pub length: u64,
}

/// A delivery without the content of its entries; see [`super::Apply`].
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Order {
    pub term: Term,
    pub incarnation: Incarnation,
    pub after: Index,
    pub upto: Index,
    pub entries: Vec<OrderedEntry>,
    pub grant: Option<Grant>,
    pub stable: Index,
    pub attempt: Option<Attempt>,
}

impl Order {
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
        }
    }
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct OrderedEntry {
    pub index: Index,
    pub skip: Vec<TransactionId>,
    pub reverted: bool,
}

/// The content of a log entry.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Content {
    Batch(Arc<Batch>),
    Schema(Arc<SchemaEntry>),
}

impl Content {
    /// Whether it completes a large transaction.
    fn has_pieces(&self) -> bool {
        match self {
            Content::Batch(batch) => batch.pieces.is_some(),
            Content::Schema(change) => change.pieces.is_some(),
        }
    }
}

/// A piece of the transaction of an entry.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct PieceOf {
    pub entry: Index,
    /// Its place among the pieces of the entry, from 0.
    pub place: u64,
    /// The number of its changes.
    pub changes: u64,
    /// The changes as encoded by `types::piece`.
    #[serde(with = "serde_bytes")]
    pub bytes: Vec<u8>,
}

/// A request for rows of one snapshot.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Fetch {
    pub incarnation: Incarnation,
    pub level: Level,
    pub schema: SchemaVersion,
    /// The tables of which the caller has rows, and the index at which these were
    /// valid.
    pub known: Vec<TableId>,
    /// Those of these tables of which the caller has only some rows.
    pub partial: Vec<TableId>,
    pub since: Index,
    pub wanted: Vec<Wanted>,
    /// Whether the caller needs the schema.
    pub is_new: bool,
}

/// The answer to a [`Fetch`].
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Fetched {
    Snapshot(FetchedSnapshot),
    /// The replica may not answer.
    CannotServe(String),
    /// The replica has another schema version.
    Schema(SchemaVersion),
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct FetchedSnapshot {
    pub applied: Index,
    /// The schema, if it was asked for.
    pub schema: Option<Arc<Schema>>,
    /// The last change of each table that was asked for or has changed.
    pub changed: Vec<(TableId, Index)>,
    /// Rows of known tables that have changed. Their current rows are among those
    /// that were found.
    pub outdated: Vec<Outdated>,
    /// The known tables whose columns have changed or whose changes are not known any
    /// more. None of their rows is valid.
    pub forgotten: Vec<TableId>,
    pub found: Vec<Found>,
    /// The small tables of which all rows are returned although only some were asked for.
    pub widened: Vec<TableId>,
    /// The snapshot, if it has more rows to return.
    pub more: Option<SnapshotId>,
}

/// The next rows of a snapshot.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct FetchedMore {
    pub found: Vec<Found>,
    /// Whether there are more.
    pub more: bool,
}

/// What a database is and has.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Description {
    pub engine: EngineKind,
    /// Identifies the database for ever.
    pub database: uuid::Uuid,
    /// Identifies the program until it ends.
    pub process: uuid::Uuid,
    /// The data cluster whose rows it has.
    pub cluster: Option<ClusterId>,
    /// The tables of other programs.
    pub tables: Vec<String>,
    pub machine: Machine,
    /// The bytes that the database needs for each of these tables, with its indexes.
    pub sizes: BTreeMap<String, u64>,
    /// Whether it cannot refuse the writes of other programs, and its owner has not accepted that.
    pub is_unguarded: bool,
}

/// What a program tells about itself, for `pyql doctor`.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Machine {
    pub version: Version,
    /// Its clock, in microseconds since 1970.
    pub time: i64,
    /// The free and the total bytes of the disk on which it stores copies.
    pub disk: Option<[u64; 2]>,
}

/// A random number that identifies one attempt to bring tables.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SeedId(pub u64);

#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum SeedRequest {
    /// Locks and describes the tables with these names, or all, for a data cluster with
    /// this schema. Ends an earlier attempt.
    Open(Vec<String>, Arc<Schema>),
    /// Starts to read the table at a place in [`SeedTables::names`]. Its first `skip` rows
    /// are only hashed.
    Begin {
        place: usize,
        skip: u64,
    },
    Read,
    /// Keeps the tables locked while none is read.
    Hold,
    /// Confirms that the tables were locked all the time, and that they can be moved.
    Seal,
    /// Unlocks the tables. If `taken`, the data cluster has them now, and they are moved
    /// out of the way.
    Close {
        taken: bool,
    },
}

/// The next rows of a table that a database brings.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct SeedPage {
    pub rows: Vec<Row>,
    /// The rows that were skipped so far.
    pub skipped: Digest,
    /// All rows so far, skipped or not.
    pub read: Digest,
    pub is_last: bool,
}

/// The tables that a database brings to a data cluster.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct SeedTables {
    /// What a data cluster cannot have, each with a reason and advice.
    pub refusals: Vec<String>,
    /// What the data cluster ignores or does in another way.
    pub notes: Vec<String>,
    /// Statements that create the extensions and types that the data cluster lacks.
    pub types: Vec<String>,
    /// Statements to run before the rows are copied.
    pub before: Vec<String>,
    pub names: Vec<String>,
    /// Statements to run after the rows were copied.
    pub after: Vec<String>,
    /// The position of each sequence: its name, `last_value` and `is_called`.
    pub positions: Vec<(String, i64, bool)>,
    /// An estimate of the rows of all tables.
    pub rows: Option<u64>,
}

/// The answer to a call. Each request has the answer of the same name, or
/// [`Answer::Done`].
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Answer {
    Done,
    Position(Position),
    Applied(Applied),
    Stamp(Stamp),
    Hash(TableHash),
    Fetched(Fetched),
    FetchedMore(FetchedMore),
    /// All rows that the replica keeps, and how many the request has added.
    Kept {
        rows: Vec<Difference>,
        added: u64,
    },
    Described(Description),
    SeedOpened(SeedTables),
    SeedPage(SeedPage),
    Copy(CopyHead),
    /// The number of rows that are done, and of all rows.
    Progress(u64, u64),
    Part(#[serde(with = "serde_bytes")] Vec<u8>),
}

/// What a node returns for a call.
pub type Outcome = Result<Answer, Fault>;

pub fn encode<T: Serialize>(message: &T) -> Result<Vec<u8>, Fault> {
    msgpack::encode(message).map_err(|error| Fault::Failed(error.to_string()))
}

pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, Fault> {
    msgpack::decode(bytes)
        .map_err(|error| Fault::Failed(format!("a message of a node cannot be read: {error}")))
}
