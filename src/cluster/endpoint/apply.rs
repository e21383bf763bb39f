//! Applying the log: the deliveries that a leader sends to a replica, and their results.

use std::sync::Arc;

use pyql_engine::index_build::{BuildRequest, BuildState};
use pyql_macros::{Msgpack, boxed_async};
use pyql_raft::command::{Batch, SchemaEntry};
use pyql_types::chunk::ChunkReader;
use pyql_types::id::{ClusterId, EntryId, Incarnation, Index, SchemaVersion, Term, TransactionId};
use pyql_types::write::Outcome;
use serde::{Deserialize, Serialize};

use crate::{Fault, LeaseGrant, Stamp};

/// Applies the entries of the log to a replica.
#[boxed_async]
pub trait ApplyEndpoint: Send + Sync {
    /// The position of the replica in the log, read from its own database.
    async fn position(&self) -> Result<ReplicaPosition, Fault>;

    /// Succeeds if the replica responds, even while it applies a delivery. Fails with
    /// [`Fault::Locked`] if that delivery waits for something that may never come.
    async fn alive(&self) -> Result<(), Fault>;

    /// Applies entries in order, as described at [`Apply`].
    async fn apply(&self, request: Apply) -> Result<ApplyResult, Fault>;

    /// Announces entries that will probably be committed. The replica may
    /// execute them in advance, so that an [`ApplyEndpoint::apply`] that begins with
    /// them has little left to do. Until then they have no visible effect, and
    /// any other request may discard them.
    fn speculate(&self, request: Apply);

    /// Builds an index or a table while writes go on, before its schema change is logged.
    async fn build_ahead(&self, request: BuildRequest) -> Result<BuildState, Fault>;

    /// Drops the optimizer's samples. Database servers keep their own statistics.
    async fn forget_samples(&self) -> Result<(), Fault>;
}

/// The position of a replica in the log.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Msgpack)]
pub struct ReplicaPosition {
    /// Changes when the database is reopened or replaced, which voids all earlier positions.
    pub incarnation: Incarnation,
    /// The index of the last log entry that the replica has applied.
    pub applied: Index,
    /// The index up to which the replica's data survive a power loss.
    pub durable: Index,
    /// A hash over the outcomes of all applied entries, which is equal on all
    /// correct replicas at the same index.
    pub checksum: u128,
    /// The highest term of a leader that has delivered to the replica.
    pub term: Term,
    /// The version of the schema at `applied`.
    pub schema: SchemaVersion,
    /// Whether this incarnation has read a page with a wrong checksum.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_damaged: bool,
    /// Whether the server has emptied unlogged tables, so that `applied` does not hold for these.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub lacks_unlogged: bool,
}

/// A delivery. It is refused unless the replica's applied index is `after`. If
/// it was applied before, it returns the stored outcomes and changes nothing.
#[derive(Clone)]
pub struct Apply {
    /// The data cluster whose log has the entries.
    pub cluster: ClusterId,
    /// The leader's term. A replica that knows a later term refuses the delivery.
    pub term: Term,
    /// The incarnation that the caller expects. A replica with another incarnation refuses.
    pub incarnation: Incarnation,
    /// The applied index that the replica must have before the delivery.
    pub after: Index,
    /// The replica's applied index after the delivery. It also covers entries
    /// of other data clusters and entries without rows.
    pub upto: Index,
    /// The entries that change rows or the schema, in log order. Empty for a heartbeat.
    pub entries: Vec<Delivery>,
    /// A read lease, which takes effect once the entries are applied.
    pub grant: Option<LeaseGrant>,
    /// Every in-sync replica has applied the log up to this index.
    pub stable: Index,
    /// `None` if the entries are only speculatively applied, or were applied before.
    pub attempt: Option<DeliveryAttempt>,
    /// The last committed entry, for the log on the replica's node.
    pub committed: Option<EntryId>,
    /// Whether a mirror decides first, and so may refuse the entries as a source would.
    pub decides: bool,
    /// Whether the leader may send the next delivery before this one is answered.
    pub may_overlap: bool,
}

impl Apply {
    /// Whether this delivery begins with the entries of `other` and comes from
    /// the same leader to the same incarnation.
    pub fn begins_with(&self, other: &Apply) -> bool {
        let origin = |apply: &Apply| (apply.cluster, apply.term, apply.incarnation, apply.after);
        let mut pairs = self.entries.iter().zip(&other.entries);
        origin(self) == origin(other)
            && self.upto >= other.upto
            && self.entries.len() >= other.entries.len()
            && pairs.all(|(own, other)| own.is_same(other))
    }

    /// Whether both deliveries have the same entries.
    pub fn is_same(&self, other: &Apply) -> bool {
        self.upto == other.upto
            && self.entries.len() == other.entries.len()
            && self.begins_with(other)
    }
}

/// Orders the deliveries of a term. A replica refuses a delivery that a later one has overtaken:
/// if the later one failed, the leader may have skipped a transaction that both contain.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, Msgpack)]
pub struct DeliveryAttempt {
    /// The index of the leader's fencing entry. A leader that restarts may continue its term under
    /// a new one.
    pub fencing_index: Index,
    /// Grows with each attempt under the same fencing entry.
    pub number: u64,
}

/// One log entry in the form that a replica needs.
#[derive(Clone)]
pub struct Delivery {
    /// The position of the entry in the log.
    pub index: Index,
    /// The transactions or the schema change to apply.
    pub content: DeliveryContent,
    /// The transactions of this entry that must not be applied: duplicates, and those that the log
    /// marks as skipped.
    pub skip: Vec<TransactionId>,
    /// Whether this is a schema change that was reverted. It then only
    /// increases the schema version, by two.
    pub reverted: bool,
}

impl Delivery {
    fn is_same(&self, other: &Delivery) -> bool {
        let (DeliveryContent::Batch(own), DeliveryContent::Batch(others)) =
            (&self.content, &other.content)
        else {
            return false;
        };
        self.index == other.index && self.skip == other.skip && Arc::ptr_eq(own, others)
    }
}

/// What a log entry changes in a replica.
#[derive(Clone)]
pub enum DeliveryContent {
    /// Transactions that were committed together, and change only rows.
    Batch(Arc<Batch>),
    /// One large transaction: its chunks, then the writes of the batch.
    Chunked(Arc<Batch>, Arc<dyn ChunkReader>),
    /// One transaction that changes the schema, with the rows that it writes.
    Schema(Arc<SchemaEntry>),
    /// A schema change with many rows: the chunks come before its writes.
    ChunkedSchema(Arc<SchemaEntry>, Arc<dyn ChunkReader>),
}

/// The result of a delivery.
#[derive(Clone, Debug, Serialize, Deserialize, Msgpack)]
pub struct ApplyResult {
    /// Where the replica stands after the delivery.
    pub position: ReplicaPosition,
    /// The outcomes of the applied transactions, in order.
    pub outcomes: Vec<Outcome>,
    /// The request for the next lease.
    pub asks: Stamp,
    /// Whether no read is running, and none has needed the replica's lease since the last delivery.
    pub is_unread: bool,
    /// [`crate::ReadEndpoint::retained_bytes`], if a node answers the leader.
    pub retained_bytes: u64,
    /// How busy the readers are, if an agent answers the leader.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub readers: Option<ReaderUsage>,
    /// Whether the replica could have begun the next delivery while its server worked on this one.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub overlaps: bool,
}

/// The queries and the connections with which an agent reads one replica, for the metrics.
#[derive(Clone, Copy, Debug, Serialize, Deserialize, Msgpack)]
pub struct ReaderUsage {
    /// The number of queries that the database works on.
    pub running: u64,
    /// The number of queries that wait for their turn.
    pub waiting: u64,
    /// How often a query had to wait for its turn.
    pub waits: u64,
    /// How often a query has outlasted a short turn, and had to start again.
    pub restarts: u64,
    /// The connections to the server that are in use, and their limit. `None` for a file.
    pub connections: Option<[u64; 2]>,
}

impl Delivery {
    /// Whether the entry accepts direct changes of the source, which no other replica can replay.
    pub fn accepts_direct_writes(&self) -> bool {
        match &self.content {
            DeliveryContent::Schema(change) | DeliveryContent::ChunkedSchema(change, _) => {
                pyql_engine::source::message::accepts_direct_writes(&change.changes)
            }
            DeliveryContent::Batch(_) | DeliveryContent::Chunked(..) => false,
        }
    }
}
