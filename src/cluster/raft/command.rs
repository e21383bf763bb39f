//! The commands in the log. Their encoding on disk and on the wire is
//! self-describing.

use std::sync::Arc;

use pyql_base::error::{Error, Result, SqlState};
use pyql_catalog::change::{SchemaChange, SchemaStep};
use pyql_catalog::group::Format;
use pyql_catalog::original::SourceDefinitions;
use pyql_catalog::placement::Assignment;
use pyql_catalog::{ReplicaLocation, ReplicaState, SequenceValue, Settled, Soundness};
use pyql_macros::Msgpack;
use pyql_types::chunk::ChunkRef;
use pyql_types::id::{
    Boot, ClusterId, Incarnation, Index, NodeId, ObjectId, ReplicaId, SchemaVersion, TransactionId,
};
use pyql_types::idempotency::{IdempotencyRecord, Relayed};
use pyql_types::write::{Transaction, Write};
use serde::{Deserialize, Serialize};

pub use super::catalog_command::{CatalogChange, CatalogCommand};
pub use super::checked_command::CheckedCommand;
pub use super::condition::{Authority, Condition};

/// The content of a log entry.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Msgpack)]
pub enum Command {
    /// The fencing entry with which a leader starts. The leader accepts no writes before it has
    /// applied this entry.
    Fence {
        /// The node of the new leader.
        node: NodeId,
        /// Tells the leader's process from earlier processes of that node.
        boot: Boot,
    },
    /// A command that has no effect unless the entry at `fencing_index` is still the latest
    /// fencing entry.
    Fenced {
        /// The index of the proposer's [`Command::Fence`].
        fencing_index: Index,
        /// The wrapped command, which is never itself fenced.
        command: Arc<Command>,
        /// The relayed client request for which the command changes the catalog.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        request: Option<Relayed>,
        /// When the command was proposed, in microseconds since 1970.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        time: Option<i64>,
    },
    /// Changes the catalog. Only the system group has these entries, and only the groups of data
    /// clusters have those that follow, except for [`Command::TruncateLog`].
    Catalog(Arc<CatalogChange>),
    /// The first command of a data cluster's group. The replicas are in sync, since all are empty.
    Found {
        /// The id that all later commands of this group must name.
        cluster: ClusterId,
        /// The id, the endpoint's uuid and the node of each replica.
        replicas: Vec<(ReplicaId, uuid::Uuid, NodeId)>,
        /// The first members, as the directory has assigned them.
        assignment: Assignment,
    },
    /// Adopts an assignment of the directory, unless a newer one is logged.
    Assign(Assignment),
    /// Begins an epoch in which the members of all nodes but one are removed.
    Recover {
        /// The members that remain.
        assignment: Assignment,
        /// The replica on the survivor that becomes the only one in sync. It is added if it is new.
        source: Option<(ReplicaId, uuid::Uuid, NodeId)>,
    },
    /// Writes of one data cluster, in order.
    Batch(Arc<Batch>),
    /// Some writes of a large transaction. They have no effect until a later
    /// entry names them.
    Chunk(Arc<ChunkEntry>),
    /// The chunks of this transaction are discarded: no later entry will name
    /// them.
    Abandon(TransactionId),
    /// A schema change, which has an entry of its own.
    Schema(Arc<SchemaEntry>),
    /// Every replica skips a transaction of an earlier entry.
    Skip {
        /// Must be the data cluster of this log, or the command is refused.
        cluster: ClusterId,
        /// The earlier entry.
        index: Index,
        /// The transaction to skip. If it is the last schema change, that change is reverted.
        transaction: TransactionId,
    },
    /// A replica changes its state.
    Replica {
        /// Must be the data cluster of this log, or the command is refused.
        cluster: ClusterId,
        /// The command is refused with 42704 if there is no such replica.
        replica: ReplicaId,
        /// The new state. The last replica in sync cannot leave that state (55000).
        state: ReplicaState,
        /// `None` keeps the incarnation that is recorded.
        incarnation: Option<Incarnation>,
        /// When the replica's results diverged from the majority's, in microseconds since 1970;
        /// `None` if they did not.
        diverged_at: Option<i64>,
        /// Tells operators why the replica is not in sync.
        reason: Option<String>,
        /// Replaces what is recorded.
        #[serde(default, skip_serializing_if = "Soundness::is_unknown")]
        soundness: Soundness,
    },
    /// Adds an empty replica to a data cluster. If the endpoint already has one, updates its
    /// location.
    AddReplica {
        /// Must be the data cluster of this log, or the command is refused.
        cluster: ClusterId,
        /// The id from [`CatalogCommand::AllocateReplica`]. It is refused if a later one was added.
        id: ReplicaId,
        /// The uuid by which a database is recognised when it joins again.
        endpoint: uuid::Uuid,
        /// The node or agent that serves the replica.
        location: ReplicaLocation,
        /// Whether the database has brought its own tables, so that a new replica gets the weight 0.
        is_imported: bool,
    },
    /// Puts the followed source in sync, since it has the rows of the last write.
    Adopt {
        /// Must be the data cluster of this log, or the command is refused.
        cluster: ClusterId,
        /// The command is refused with 42704 if there is no such replica.
        replica: ReplicaId,
        /// Whether the other replicas lack its rows. They are removed, and the nodes keep none.
        is_alone: bool,
    },
    /// Sets a replica's share of the reads.
    SetWeight {
        /// Must be the data cluster of this log, or the command is refused.
        cluster: ClusterId,
        /// The command is refused with 42704 if there is no such replica.
        replica: ReplicaId,
        /// Relative to the weights of the other replicas.
        weight: u32,
    },
    /// Lets a mirror decide first. With the source's id, it ends that.
    Promote {
        /// Must be the data cluster of this log, or the command is refused.
        cluster: ClusterId,
        /// The command is refused with 42704 if there is no such replica.
        replica: ReplicaId,
    },
    /// Removes a replica that is not the last in sync. Its tables stay.
    RemoveReplica {
        /// Must be the data cluster of this log, or the command is refused.
        cluster: ClusterId,
        /// The command is refused with 42704 if there is no such replica.
        replica: ReplicaId,
    },
    /// Whether nodes keep replicas of a data cluster, or only external replicas.
    SetEmbedded {
        /// Must be the data cluster of this log, or the command is refused.
        cluster: ClusterId,
        /// `false` leaves the rows to the external replicas.
        embedded: bool,
    },
    /// Stores the definitions of the source, unless those of a later schema are stored.
    SaveDefinitions {
        /// Must be the data cluster of this log, or the command is refused.
        cluster: ClusterId,
        /// Replaces all stored definitions.
        definitions: Arc<SourceDefinitions>,
    },
    /// Raises the truncation index. No replica needs this entry or earlier ones, so every node may
    /// delete them.
    TruncateLog(Index),
}

impl Command {
    /// The oldest format that can read and apply the command. The log refuses to propose it while a
    /// node has an older one.
    pub fn format(&self) -> Format {
        match self {
            Command::Catalog(change) => change.command.format(),
            _ => Format::OLDEST,
        }
    }

    /// Whether the command stores client data, as opposed to keeping the group running.
    pub(crate) fn adds_data(&self) -> bool {
        match self {
            Command::Batch(_) | Command::Chunk(_) | Command::Schema(_) => true,
            Command::Catalog(change) => change.command.adds_data(),
            _ => false,
        }
    }
}

impl From<CatalogCommand> for Command {
    /// A change that is proposed once, by the leader of the system group itself.
    fn from(command: CatalogCommand) -> Command {
        Command::Catalog(Arc::new(CatalogChange::new(command)))
    }
}

/// An entry with writes: the unit of ordering, of fsync and of delivery to
/// replicas.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Msgpack)]
pub struct Batch {
    /// Must be the data cluster of this log, or the command is refused.
    pub cluster: ClusterId,
    /// The schema version that defines the columns of its rows.
    pub schema: SchemaVersion,
    /// The transactions in commit order. No id may occur twice.
    pub transactions: Vec<Transaction>,
    /// The positions of the sequences after this entry.
    pub sequence_values: Vec<(ObjectId, SequenceValue)>,
    /// A running checksum on which the replicas have agreed, for an earlier entry.
    pub settled: Option<Settled>,
    /// The idempotency records, each with the position of its transaction in the entry.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub idempotency_records: Vec<(usize, Arc<IdempotencyRecord>)>,
    /// The chunks that apply before the writes of its only transaction.
    pub chunks: Option<ChunkList>,
}

/// A chunk of a transaction that is too large for one entry.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Msgpack)]
pub struct ChunkEntry {
    /// Must be the data cluster of this log, or the command is refused.
    pub cluster: ClusterId,
    /// The id that the chunks and the last entry have in common. It is not the
    /// id of the transaction, which the log might no longer remember when the
    /// last entry comes.
    pub of: TransactionId,
    /// The writes as encoded by `types::chunk`.
    #[serde(with = "serde_bytes")]
    pub bytes: Vec<u8>,
}

/// The chunks that the last entry of a large transaction completes, in the order in which they
/// apply. Unlisted chunks have no effect.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Msgpack)]
pub struct ChunkList {
    /// The [`ChunkEntry::of`] of all these chunks.
    pub of: TransactionId,
    /// The entry of each chunk, and how many of its changes apply.
    pub chunks: Vec<ChunkRef>,
}

/// A transaction that changes the schema, together with the rows that it writes.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Msgpack)]
pub struct SchemaEntry {
    /// Must be the data cluster of this log, or the command is refused.
    pub cluster: ClusterId,
    /// Identifies the transaction, so that a repeated entry has no effect.
    pub id: TransactionId,
    /// The schema version against which the change was planned. It applies to
    /// no other version.
    pub before: SchemaVersion,
    /// The schema changes that come before the first writes.
    pub changes: Vec<SchemaChange>,
    /// The rows written after these changes, with the columns of the new
    /// schema.
    pub writes: Vec<Write>,
    /// Later schema changes and writes of the transaction, in order. The whole
    /// entry creates one schema version.
    pub then: Vec<SchemaStep>,
    /// The chunks that apply before `writes`, followed by those of `then`.
    pub chunks: Option<ChunkList>,
    /// The positions of the sequences after this entry.
    pub sequence_values: Vec<(ObjectId, SequenceValue)>,
    /// A running checksum on which the replicas have agreed, for an earlier entry.
    pub settled: Option<Settled>,
    /// The idempotency records, each with the position of its transaction in the entry.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub idempotency_records: Vec<(usize, Arc<IdempotencyRecord>)>,
}

impl SchemaEntry {
    /// All schema changes of the entry, in order.
    pub fn all_changes(&self) -> Vec<SchemaChange> {
        let then = self.then.iter().flat_map(|step| &step.changes);
        self.changes.iter().chain(then).cloned().collect()
    }

    /// All writes that are in the entry itself, not in chunks.
    pub fn all_writes(&self) -> impl Iterator<Item = &Write> {
        let then = self.then.iter().flat_map(|step| &step.writes);
        self.writes.iter().chain(then)
    }
}

/// The result of applying an entry, for its proposer.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, Msgpack)]
pub struct Answer {
    /// Transactions that an earlier entry already contained. They are skipped.
    pub repeated: Vec<TransactionId>,
    /// Transactions so old that the log cannot tell whether an earlier entry
    /// contained them (08007). They are skipped.
    pub forgotten: Vec<TransactionId>,
    /// The SQLSTATE and message if the command was refused. It then has no
    /// effect, but transactions listed above may have taken effect earlier.
    pub refused: Option<([u8; 5], String)>,
    /// The result of [`CatalogCommand::AllocateReplica`].
    pub allocated: Option<ReplicaId>,
    /// Whether a change was refused because of [`CatalogChange::checked_at`].
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_outdated: bool,
}

impl Answer {
    /// A refusal with the SQLSTATE and message of an error. Its detail and hint are dropped.
    pub fn refuse(error: &Error) -> Answer {
        Answer {
            refused: Some((error.state().0, error.message().to_owned())),
            ..Answer::default()
        }
    }

    /// Fails with the reason for the refusal, if the command was refused.
    pub fn check(&self) -> Result<()> {
        match &self.refused {
            None => Ok(()),
            Some((state, message)) => Err(Error::new(SqlState(*state), message.clone())),
        }
    }
}
