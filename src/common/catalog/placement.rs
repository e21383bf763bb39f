//! Where a data cluster lives: the rules of its owner, the members that the directory assigns to
//! it, and what its leader reports back.
//!
//! The directory holds the wish, and the membership of the data cluster's Raft group is the fact.
//! The group's leader logs each [`Assignment`], makes the membership follow it, and reports that.

use std::collections::{BTreeMap, BTreeSet};

use pyql_base::error::{Error, Result, SqlState};
use pyql_macros::Msgpack;
use pyql_types::id::{ClusterId, Index, NodeId, ReplicaId, UserId};
use serde::{Deserialize, Serialize};

use super::replica::{Replica, ReplicaLocation, ReplicaState};
use super::scaling::ScalingDecision;
use super::{Catalog, Cluster, Node};

/// The labels of a node, or those that a data cluster requires of its nodes.
pub type Labels = BTreeMap<String, String>;

/// The maximum number of labels, and the maximum length of a key or a value in bytes.
const LABELS_MAX: usize = 16;
const LABEL_BYTES_MAX: usize = 128;

/// The rules by which the nodes of a data cluster are chosen.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Msgpack)]
pub struct Placement {
    /// The number of members that vote. There are fewer while too few nodes qualify.
    pub voters: u32,
    /// The number of further members, which only answer reads.
    pub read_replicas: ReadReplicas,
    /// The labels that each of the nodes must have.
    pub labels: Labels,
}

/// The parts of a [`Placement`] that a client sets, in the form in which it gives them.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, Msgpack)]
#[serde(deny_unknown_fields)]
pub struct PlacementChange {
    /// The number of voting members; `None` leaves it unchanged.
    pub voters: Option<i64>,
    /// A count, or -1 for all nodes.
    pub read_replicas: Option<i64>,
    /// The count up to which read replicas are added under load. The same number as
    /// `read_replicas` turns that off.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_read_replicas: Option<i64>,
    /// Each as `key=value`.
    pub labels: Option<Vec<String>>,
}

/// How many non-voting members a data cluster is to have.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, Msgpack)]
pub enum ReadReplicas {
    /// This many, in addition to the voters.
    Count(u32),
    /// One on every qualifying node that has no voter.
    AllNodes,
    /// As many as the load needs. The assignment has the current number.
    Range {
        /// The number without load.
        min: u32,
        /// Is greater than `min`.
        max: u32,
    },
}

/// A node's part in the Raft group of a data cluster.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Msgpack,
)]
pub struct MemberId {
    /// The node that hosts the member.
    pub node: NodeId,
    /// A number that is never used again, so that a node that has deleted its log cannot vote
    /// under the id that it had. It is 0 in the system group.
    pub number: u64,
}

/// Whether a member of a Raft group votes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, Msgpack)]
pub enum MemberRole {
    /// Counts towards the quorum, and can become the leader.
    Voter,
    /// Receives the log and serves reads, but does not vote.
    ReadReplica,
}

/// The members that a data cluster is to have.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, Msgpack)]
pub struct Assignment {
    /// Orders the assignments of a data cluster; see [`Assignment::version_at`].
    pub version: Index,
    /// Each member with its role.
    pub members: BTreeMap<MemberId, MemberRole>,
}

/// A member with which a group begins, and the embedded replicas that it keeps.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Msgpack)]
pub struct Founder {
    /// The founding voter.
    pub member: MemberId,
    /// The ids of its embedded replicas.
    pub replicas: Vec<ReplicaId>,
}

/// The directory's record of a data cluster's Raft group.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, Msgpack)]
pub struct GroupRecord {
    /// The first voters. The first of them is to be the first leader.
    pub founders: Vec<Founder>,
    /// The members that the group is to have.
    pub assignment: Assignment,
    /// The members that are no longer assigned, until the leader reports their removal.
    pub retiring: BTreeSet<MemberId>,
    /// Why the assignment was made, for the operator.
    pub reason: String,
    /// The node that is to lead next, until a later leader reports.
    pub successor: Option<NodeId>,
    /// The last report of the group's leader.
    pub report: GroupReport,
    /// Set from a recovery until the only member has reported that it leads.
    pub recovery: Option<PendingRecovery>,
    /// The assigned and retiring members whose nodes have reported that their logs are damaged.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub damaged: BTreeSet<MemberId>,
    /// The last [`ScalingDecision::KEPT_MAX`] decisions about read replicas, the oldest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub scaling: Vec<ScalingDecision>,
}

/// Permits the only assigned member of a group to continue without a majority.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, Msgpack)]
pub struct PendingRecovery {
    /// The version of the assignment.
    pub version: Index,
    /// The id for the member's replica, in case it has none.
    pub spare_replica: ReplicaId,
}

/// What the leader of a data cluster has last told the system group. It may be out of date.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, Msgpack)]
pub struct GroupReport {
    /// The node that leads the group, if any is known.
    pub leader: Option<NodeId>,
    /// The index of the leader's fencing entry, which orders the reports of different leaders.
    pub fencing_index: Index,
    /// The version of the last assignment that the group has fulfilled.
    pub fulfilled: Index,
    /// The approximate size of one replica, in bytes.
    pub storage_bytes: u64,
    /// The encoded size of the schema, in bytes.
    pub definition_bytes: u64,
    /// Set while nobody uses the data cluster.
    #[serde(default)]
    pub closure: Option<Hibernation>,
    /// Whether the last replica in sync fails.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_stalled: bool,
}

/// Permits the nodes to close their members of an unused data cluster.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Msgpack)]
pub struct Hibernation {
    /// When hibernation began, in microseconds since 1970.
    pub at: i64,
    /// The last entry of its log.
    pub index: Index,
    /// The last entry with a write, which the archive must have.
    #[serde(default)]
    pub last_write: Index,
    /// The replicas as they were when hibernation began.
    pub replicas: Vec<Replica>,
}

impl Hibernation {
    /// The replicas as a leader would find them: those on missing nodes are out of sync.
    pub fn current_replicas(&self, is_missing: impl Fn(NodeId) -> bool) -> Vec<Replica> {
        let mut replicas = self.replicas.clone();
        for replica in &mut replicas {
            if matches!(replica.location, ReplicaLocation::Embedded(node) if is_missing(node)) {
                replica.state = ReplicaState::OutOfSync;
            }
        }
        replicas
    }
}

/// Permits a node to delete the log and the replicas of a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, Msgpack)]
pub struct Tombstone {
    /// The data cluster to which the member belonged.
    pub cluster: ClusterId,
    /// The member's [`MemberId::number`].
    pub number: u64,
    /// When the data cluster was dropped, in microseconds since 1970; `None` if only this member
    /// was removed. The log of a dropped one is kept as long as any other, for restores.
    pub dropped_at: Option<i64>,
    /// The user towards whose quota the tombstone counts; `None` if the data cluster was not listed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub charged_to: Option<UserId>,
}

impl Placement {
    /// The maximum number of voters. More would only slow down commits.
    pub const VOTERS_MAX: u32 = 7;

    /// Fails with 22023 if a number or a label is out of range.
    pub fn check(&self) -> Result<()> {
        if !(1..=Placement::VOTERS_MAX).contains(&self.voters) {
            let most = Placement::VOTERS_MAX;
            return Err(invalid(format!("a database has 1 to {most} voters")));
        }
        if let ReadReplicas::Range { min, max } = self.read_replicas
            && (min >= max || i32::try_from(max).is_err())
        {
            return Err(invalid_range(min.into(), max.into()));
        }
        check_labels(&self.labels)
    }

    /// Returns the placement after a change. Fails with 22023 if a part of that is out of range.
    pub fn with(&self, change: &PlacementChange) -> Result<Placement> {
        let labels = change
            .labels
            .as_ref()
            .map(|all| parse_labels(all.iter().map(String::as_str)));
        let changed = Placement {
            voters: change
                .voters
                .map_or(self.voters, |voters| u32::try_from(voters).unwrap_or(0)),
            read_replicas: self.read_replicas.with(change)?,
            labels: labels.transpose()?.unwrap_or_else(|| self.labels.clone()),
        };
        changed.check().map(|()| changed)
    }
}

impl Default for Placement {
    fn default() -> Placement {
        Placement {
            voters: 3,
            read_replicas: ReadReplicas::Count(0),
            labels: Labels::new(),
        }
    }
}

impl ReadReplicas {
    /// Reads the number that clients use, in which -1 stands for all nodes. Fails with 22023 if it
    /// is out of range.
    pub fn of_number(number: i64) -> Result<ReadReplicas> {
        match u32::try_from(number) {
            Ok(count) if count <= i32::MAX.unsigned_abs() => Ok(ReadReplicas::Count(count)),
            _ if number == -1 => Ok(ReadReplicas::AllNodes),
            _ => Err(invalid(
                "read_replicas is a count, or -1 for all nodes".to_owned(),
            )),
        }
    }

    /// Merges a change. A minimum that reaches the old maximum ends the range.
    fn with(self, change: &PlacementChange) -> Result<ReadReplicas> {
        let min = change.read_replicas.unwrap_or(self.number());
        let kept = self.maximum().map(i64::from);
        let kept = kept.filter(|max| (0..*max).contains(&min));
        let max = change.max_read_replicas.or(kept).unwrap_or(min);
        match (u32::try_from(min), u32::try_from(max)) {
            _ if min == max => ReadReplicas::of_number(min),
            (Ok(min), Ok(max)) => Ok(ReadReplicas::Range { min, max }),
            _ => Err(invalid_range(min, max)),
        }
    }

    /// The upper end of a range; `None` if the number does not follow the load.
    pub fn maximum(self) -> Option<u32> {
        match self {
            ReadReplicas::Range { max, .. } => Some(max),
            ReadReplicas::Count(_) | ReadReplicas::AllNodes => None,
        }
    }

    /// The count as clients write it, with -1 for all nodes. For a range it is the minimum.
    pub fn number(self) -> i64 {
        match self {
            ReadReplicas::Count(count) | ReadReplicas::Range { min: count, .. } => count.into(),
            ReadReplicas::AllNodes => -1,
        }
    }
}

impl MemberId {
    /// The id of a node in the system group.
    pub fn of_system(node: NodeId) -> MemberId {
        MemberId { node, number: 0 }
    }
}

impl MemberRole {
    /// The name in system views: `voter` or `read_replica`.
    pub fn name(self) -> &'static str {
        match self {
            MemberRole::Voter => "voter",
            MemberRole::ReadReplica => "read_replica",
        }
    }
}

impl Assignment {
    /// The version of an assignment that an entry of the system log makes. A recovery of that log
    /// uses the indexes of lost entries again, so the number of recoveries decides first.
    pub fn version_at(recoveries: u64, index: Index) -> Index {
        const INDEX_BITS: u32 = 48;
        Index(recoveries << INDEX_BITS | index.0)
    }

    /// The member on a node, with its role.
    pub fn on(&self, node: NodeId) -> Option<(MemberId, MemberRole)> {
        let found = self.members.iter().find(|(member, _)| member.node == node);
        found.map(|(member, role)| (*member, *role))
    }

    /// The nodes of the voting members.
    pub fn voters(&self) -> Vec<NodeId> {
        let voters = self
            .members
            .iter()
            .filter(|(_, role)| **role == MemberRole::Voter);
        voters.map(|(member, _)| member.node).collect()
    }

    /// Whether the nodes of most voters have a property.
    pub fn has_majority(&self, has: impl Fn(NodeId) -> bool) -> bool {
        has_majority(&self.voters(), has)
    }

    /// The role of each node's member.
    pub fn roles(&self) -> BTreeMap<NodeId, MemberRole> {
        let members = self.members.iter();
        members.map(|(member, role)| (member.node, *role)).collect()
    }
}

impl GroupRecord {
    /// The assigned and the retiring members: all that may have a log.
    pub fn members(&self) -> impl Iterator<Item = MemberId> {
        let assigned = self.assignment.members.keys();
        assigned.chain(&self.retiring).copied()
    }

    /// Whether the group does not have the assigned members yet.
    pub fn is_moving(&self) -> bool {
        self.report.fulfilled < self.assignment.version
    }

    /// Whether the group has yet to change its members or its leader.
    pub fn has_orders(&self) -> bool {
        self.is_moving() || self.successor.is_some() || !self.damaged.is_empty()
    }

    /// The hibernation that the leader has reported, unless the group has work to do.
    pub fn closure(&self) -> Option<&Hibernation> {
        if self.has_orders() {
            return None;
        }
        self.report.closure.as_ref()
    }

    /// Gives up all members but the survivor, in an assignment of this version.
    pub fn continue_from(&mut self, version: Index, survivor: Option<MemberId>) {
        self.assignment = Assignment {
            version,
            members: survivor
                .iter()
                .map(|member| (*member, MemberRole::Voter))
                .collect(),
        };
        self.retiring.clear();
        self.damaged.clear();
        (self.successor, self.recovery) = (None, None);
        "it was recovered after the loss of its majority".clone_into(&mut self.reason);
        // The lost nodes may have reported a later entry than the survivor has.
        self.report.fencing_index = Index(0);
        self.report.closure = None;
    }

    /// The node that leads, or will soon, as far as the directory knows.
    pub fn expected_leader(&self) -> Option<NodeId> {
        let first = || self.founders.first().map(|founder| founder.member.node);
        self.successor.or(self.report.leader).or_else(first)
    }
}

/// Parses labels of the form `key=value`. Fails with 22023 if one has another form.
pub fn parse_labels<'a>(texts: impl IntoIterator<Item = &'a str>) -> Result<Labels> {
    let mut labels = Labels::new();
    for text in texts {
        let (key, value) = text
            .split_once('=')
            .ok_or_else(|| invalid(format!("the label \"{text}\" is not like key=value")))?;
        if labels.insert(key.to_owned(), value.to_owned()).is_some() {
            return Err(invalid(format!("the label {key} is given twice")));
        }
    }
    check_labels(&labels).map(|()| labels)
}

/// Returns each label as `key=value`.
pub fn label_texts(labels: &Labels) -> impl Iterator<Item = String> {
    labels.iter().map(|(key, value)| format!("{key}={value}"))
}

/// Fails with 22023 if there are too many labels, or one is empty or too long.
pub fn check_labels(labels: &Labels) -> Result<()> {
    let fits = |text: &String| (1..=LABEL_BYTES_MAX).contains(&text.len());
    if labels.len() <= LABELS_MAX && labels.keys().chain(labels.values()).all(fits) {
        return Ok(());
    }
    Err(invalid(format!(
        "there are at most {LABELS_MAX} labels, whose keys and values have 1 to {LABEL_BYTES_MAX} bytes"
    )))
}

fn invalid_range(min: i64, max: i64) -> Error {
    invalid(format!("read replicas cannot range from {min} to {max}"))
        .hint("Set read_replicas to 0 or more, and max_read_replicas to at least that number.")
}

fn invalid(message: String) -> Error {
    Error::new(SqlState::INVALID_PARAMETER_VALUE, message)
}

/// The number of votes that a decision among so many voters needs: 2 of 3, and 3 of 4.
pub fn majority_of(voters: usize) -> usize {
    voters / 2 + 1
}

/// Whether the voters that `counts` accepts are a majority. An empty set has no majority.
pub fn has_majority<'a, T: Copy + 'a>(
    voters: impl IntoIterator<Item = &'a T>,
    counts: impl Fn(T) -> bool,
) -> bool {
    let mut all = 0;
    let mut votes = 0;
    for voter in voters {
        all += 1;
        votes += usize::from(counts(*voter));
    }
    votes >= majority_of(all)
}

impl Placement {
    /// Whether a node may get a member of the data cluster.
    pub fn admits(&self, node: &Node) -> bool {
        let has = |(key, value)| node.labels.get(key) == Some(value);
        !node.is_leaving && self.labels.iter().all(has)
    }
}

impl Catalog {
    /// The placement of a new data cluster.
    pub fn default_placement(&self) -> Placement {
        let built_in = Placement::default();
        Placement {
            voters: self.default_voters.unwrap_or(built_in.voters),
            ..built_in
        }
    }

    /// Whether a member may take part in its group: its node is known, and has not lost state
    /// since the member was assigned.
    pub fn is_usable(&self, member: MemberId) -> bool {
        let node = self.nodes.get(&member.node);
        node.is_some_and(|node| member.number >= node.barred_below)
    }

    /// The usable member of a data cluster on a node, assigned or retiring. If a damaged member is
    /// being replaced there, this is the new one.
    pub fn member_on(&self, cluster: &Cluster, node: NodeId) -> Option<MemberId> {
        let members = cluster.group.members();
        members
            .filter(|member| member.node == node && self.is_usable(*member))
            .max()
    }
}

#[cfg(test)]
mod tests {
    use super::{Placement, PlacementChange, ReadReplicas};

    #[test]
    fn each_end_of_a_range_can_change_alone() {
        let range = |min, max| Some(ReadReplicas::Range { min, max });
        let old = Placement {
            read_replicas: ReadReplicas::Range { min: 1, max: 3 },
            ..Placement::default()
        };
        for (read_replicas, max_read_replicas, expected) in [
            (None, None, range(1, 3)),
            (Some(2), None, range(2, 3)),
            (None, Some(5), range(1, 5)),
            (None, Some(1), Some(ReadReplicas::Count(1))),
            (Some(4), None, Some(ReadReplicas::Count(4))),
            (Some(-1), None, Some(ReadReplicas::AllNodes)),
            (None, Some(0), None),
            (None, Some(-1), None),
            (None, Some(1 << 31), None),
            (Some(-1), Some(2), None),
        ] {
            let change = PlacementChange {
                read_replicas,
                max_read_replicas,
                ..PlacementChange::default()
            };
            let found = old
                .with(&change)
                .ok()
                .map(|placement| placement.read_replicas);
            assert_eq!(found, expected, "{change:?}");
        }
    }

    #[test]
    fn majority_is_more_than_half() {
        let ids = [0, 1, 2, 3, 4];
        let needed =
            |all: usize| (0..=all).find(|up| super::has_majority(&ids[..all], |id| id < *up));
        assert_eq!(needed(0), None);
        assert_eq!([1, 2, 3, 4, 5].map(needed), [1, 2, 2, 3, 3].map(Some));
    }
}
