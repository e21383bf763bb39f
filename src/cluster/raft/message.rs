//! The calls between the logs of two nodes, and their answers.
//!
//! Every call names the group of nodes, the id of the target, and the boot of the target if the
//! sender knows it. A node refuses calls that are not for it: its address may have belonged to
//! another node, or the call may have been sent before it restarted. The refusal contains the
//! current boot, with which the sender continues.

use std::collections::BTreeMap;
use std::time::Duration;

use openraft::raft::{AppendEntriesRequest, SnapshotResponse, VoteRequest, VoteResponse};
use pyql_macros::Msgpack;
use pyql_types::id::{Boot, Index, NodeId};
use serde::{Deserialize, Serialize};

use super::apply::FencingEntry;
use super::clock::ClockReport;
use super::election::{PreVote, ProofId};
use super::neighbours::{HealthReport, NodeMark};
use super::raft::{Group, LogId, Membership, Vote};
use super::witness::ProgressReport;

#[derive(Serialize, Deserialize)]
pub(super) struct Envelope {
    pub(super) group: uuid::Uuid,
    pub(super) sender: NodeId,
    pub(super) target: NodeId,
    /// The target's boot; `None` until the sender knows it.
    pub(super) boot: Option<Boot>,
    pub(super) request: Request,
    pub(super) report: Option<ProgressReport>,
    /// Makes a poll large, to [probe the link](super::probes). The receiver ignores it.
    #[serde(default, with = "serde_bytes", skip_serializing_if = "Vec::is_empty")]
    pub(super) padding: Vec<u8>,
}

/// Members are named by their numbers.
#[derive(Serialize, Deserialize)]
pub(super) enum Request {
    Append(u64, AppendEntriesRequest<Group>),
    /// A request for a vote, with the proofs that the previous leader has released.
    Vote(u64, VoteRequest<Group>, Option<ProofId>),
    Snapshot(u64, SnapshotChunk),
    /// The questions of any number of groups. Without any, it only shows that the node is alive.
    Questions(Vec<(u64, Question)>),
}

/// A part of a snapshot.
#[derive(Serialize, Deserialize)]
pub(super) struct SnapshotChunk {
    pub(super) vote: Vote,
    pub(super) meta: ChunkMeta,
    pub(super) offset: u64,
    #[serde(with = "serde_bytes")]
    pub(super) data: Vec<u8>,
    pub(super) done: bool,
}

/// Describes the snapshot to which a chunk belongs.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct ChunkMeta {
    pub(super) last_log_id: Option<LogId>,
    pub(super) last_membership: Membership,
    /// Tells transfers apart.
    pub(super) snapshot_id: String,
}

/// A request that a member answers at once, without its disk.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(super) enum Question {
    /// Asks whether there is a leader.
    Pulse,
    /// The same, from a node whose client waits for that leader.
    Seek,
    /// Asks for the support of the leader with this vote.
    Confirm(Vote, ProofId),
    /// Asks the member to campaign. The leader has ended its proofs up to this one.
    TakeOver(ProofId),
    /// Asks for the age of the oldest transaction of the data cluster on its node.
    OldestWork,
}

#[derive(Serialize, Deserialize)]
pub(super) struct Reply {
    pub(super) mark: NodeMark,
    pub(super) response: Response,
    /// Only in the answers to questions.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) clock: Option<ClockReport>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) has_full_disk: bool,
    pub(super) report: Option<ProgressReport>,
    /// For each member that was asked [`Question::Pulse`].
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) pre_votes: BTreeMap<u64, PreVote>,
    /// Only in the answer to a poll of the node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) health: Option<HealthReport>,
}

#[derive(Serialize, Deserialize)]
pub(super) enum Response {
    Append(Result<AppendAnswer, NoFailure>),
    /// A vote, and the time since the voter last supported a leader.
    Vote(Result<VoteResponse<Group>, NoFailure>, Duration),
    Snapshot(Result<SnapshotResponse<Group>, NoFailure>),
    /// An answer to each question; `None` if the member is not there.
    Answers(Vec<Option<ShortAnswer>>),
    /// The member is not there, has failed, or supports a leader and so does not vote.
    Declined,
    /// The call was for another node or for another boot of this one, or one of the two nodes is
    /// rolled back.
    Misdirected,
}

#[derive(Serialize, Deserialize)]
pub(super) enum AppendAnswer {
    /// The entries are on disk.
    Success,
    /// The member lacks the entry before them.
    Conflict,
    HigherVote(Vote),
}

/// The answers are encoded as the `Ok` of a result. A member that fails declines instead.
#[derive(Serialize, Deserialize)]
pub(super) enum NoFailure {}

#[derive(Clone, Copy, Serialize, Deserialize)]
pub(super) enum ShortAnswer {
    Pulse(Pulse),
    Done,
    OldestWork(Duration),
    /// A proof is not confirmed, with the member's own vote.
    Refused(Option<Vote>),
}

/// A member's answer to the question whether there is a live leader.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(super) enum Pulse {
    Leads(LogPosition),
    /// It has recently supported a leader or a candidate.
    Supports,
    /// It reaches this node, which has last said that it leads.
    Reaches(NodeId),
    HearsNone,
}

/// How far a node has applied the log of a group.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize, Msgpack)]
pub struct LogPosition {
    /// The index of the last applied entry.
    pub applied: Index,
    /// The last applied fencing entry; `None` before the first leader has begun.
    pub fencing_entry: Option<FencingEntry>,
}
