//! The types with which openraft is configured.

use std::fmt;
use std::sync::Arc;

use openraft::{EmptyNode, EntryPayload, alias};
use pyql_catalog::placement::MemberId;
use pyql_types::id::{Index, NodeId};
use pyql_types::idempotency::Relayed;
use serde::{Deserialize, Serialize};

use super::codec::{self, CodecError};
use super::command::{Answer, Command};
use super::openraft_runtime::RaftRuntime;

openraft::declare_raft_types!(
    /// The types of all Raft groups.
    pub(super) Group:
        D = Proposal,
        R = Answer,
        NodeId = u64,
        Node = EmptyNode,
        AsyncRuntime = RaftRuntime,
);

pub(super) type Entry = alias::EntryOf<Group>;
pub(super) type LeaderId = alias::LeaderIdOf<Group>;
pub(super) type LogId = alias::LogIdOf<Group>;
pub(super) type Vote = alias::VoteOf<Group>;
pub(super) type Membership = alias::StoredMembershipOf<Group>;
pub(super) type SnapshotMeta = alias::SnapshotMetaOf<Group>;
pub(super) type Snapshot = alias::SnapshotOf<Group, Vec<u8>>;

/// The number of bits for the node in the Raft id of a member. The other bits are its number.
const NODE_BITS: u32 = 24;

pub(super) fn raft_id(member: MemberId) -> u64 {
    member.number << NODE_BITS | member.node.0
}

pub(super) fn member_of(raft_id: u64) -> MemberId {
    MemberId {
        node: NodeId(raft_id & ((1 << NODE_BITS) - 1)),
        number: raft_id >> NODE_BITS,
    }
}

/// The id of an entry that the member with the Raft id `node_id` has appended as the leader.
pub(super) fn log_id(term: u64, node_id: u64, index: u64) -> LogId {
    LogId::new(LeaderId { term, node_id }, index)
}

/// A membership of these voters, without learners.
pub(super) fn only_voters(
    voters: impl IntoIterator<Item = MemberId>,
) -> alias::MembershipOf<Group> {
    let ids = voters.into_iter().map(raft_id).collect();
    openraft::Membership::new_with_defaults(vec![ids], [])
}

/// A command to be added to the log. It is encoded once, by the proposer; the
/// disk and other nodes receive the same bytes.
#[derive(Clone, Debug)]
pub(super) struct Proposal {
    /// The command itself, never [`Command::Fenced`].
    pub(super) command: Arc<Command>,
    /// The index of the proposer's fencing entry.
    pub(super) fencing_index: Option<Index>,
    /// The relayed client request for which the command changes the catalog. Only fenced commands
    /// have one.
    pub(super) request: Option<Relayed>,
    /// When the command was proposed. Only fenced commands have a time.
    pub(super) time: Option<i64>,
    encoded: Arc<[u8]>,
}

impl Proposal {
    pub(super) fn new(
        command: Command,
        fencing_index: Option<Index>,
        request: Option<Relayed>,
        time: Option<i64>,
    ) -> Result<Proposal, CodecError> {
        let command = Arc::new(command);
        let encoded = match fencing_index {
            None => codec::encode_inner(&command)?,
            Some(fencing_index) => codec::encode_inner(&Command::Fenced {
                fencing_index,
                command: command.clone(),
                request,
                time,
            })?,
        };
        Ok(Proposal {
            command,
            fencing_index,
            request: fencing_index.and(request),
            time: fencing_index.and(time),
            encoded: encoded.into(),
        })
    }

    /// The size of the encoded command in bytes.
    pub(super) fn size(&self) -> usize {
        self.encoded.len()
    }
}

impl Serialize for Proposal {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(&self.encoded)
    }
}

impl<'de> Deserialize<'de> for Proposal {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Proposal, D::Error> {
        let encoded = serde_bytes::ByteBuf::deserialize(deserializer)?.into_vec();
        let decoded = codec::decode_inner(&encoded).map_err(serde::de::Error::custom)?;
        let (fencing_index, request, time, command) = match decoded {
            Command::Fenced {
                fencing_index,
                command,
                request,
                time,
            } => (Some(fencing_index), request, time, command),
            command => (None, None, None, Arc::new(command)),
        };
        Ok(Proposal {
            command,
            fencing_index,
            request,
            time,
            encoded: encoded.into(),
        })
    }
}

impl fmt::Display for Proposal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "a command of {} bytes", self.size())
    }
}

/// The command in an entry; `None` for entries of Raft itself.
pub(super) fn command(entry: &Entry) -> Option<&Arc<Command>> {
    match &entry.payload {
        EntryPayload::Normal(proposal) => Some(&proposal.command),
        EntryPayload::Blank | EntryPayload::Membership(_) => None,
    }
}

/// When an entry was proposed, if it records the time.
pub(super) fn time(entry: &Entry) -> Option<i64> {
    match &entry.payload {
        EntryPayload::Normal(proposal) => proposal.time,
        EntryPayload::Blank | EntryPayload::Membership(_) => None,
    }
}
