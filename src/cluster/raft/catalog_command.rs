//! The commands of the system group, which change the catalog.

use std::collections::{BTreeMap, BTreeSet};

use pyql_base::error::{Error, SqlState};
use pyql_catalog::api_key::ApiKeyChange;
use pyql_catalog::archive::ArchiveChange;
use pyql_catalog::budget::Limit;
use pyql_catalog::collation::Definition;
use pyql_catalog::defaults::{DefaultChange, DefaultScope};
use pyql_catalog::group::{Format, Version};
use pyql_catalog::joins::JoinChange;
use pyql_catalog::key_rotation::RotationStep;
use pyql_catalog::placement::{
    GroupReport, Labels, MemberId, MemberRole, Placement, PlacementChange,
};
use pyql_catalog::role::{Attributes, RoleChange, RoleOptions, Sharing};
use pyql_catalog::scaling::ScalingDecision;
use pyql_catalog::{Catalog, PeerAddress, ScramVerifier, TokenKey, UserKind};
use pyql_macros::Msgpack;
use pyql_types::id::{ClusterId, Index, NodeId, UserId};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

use super::condition::Condition;

/// In debug builds, creating a data cluster with this name simulates a feature of
/// [`Format::SIMULATED`].
const SIMULATED_FEATURE: &str = "next_format";

/// A command for the catalog, with the conditions under which it applies.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Msgpack)]
pub struct CatalogChange {
    /// A random number by which a repetition is recognised. That gets the first answer again.
    pub id: Option<u64>,
    /// The index up to which the sender had applied the system log when it sent the change. If any
    /// privilege was revoked since, the change is *outdated*: it is refused, and a sender that still
    /// waits sends it again. So a change that its sender has given up does not undo a later REVOKE.
    pub checked_at: Option<Index>,
    /// What changes if the conditions hold.
    pub command: CatalogCommand,
    /// The command is refused with 40001 unless all of these hold.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub conditions: Vec<Condition>,
    /// Whether only [`CatalogCommand::BarChanges`] and a revocation of what the change grants make it
    /// outdated. A sender sets this after some refusals, so that other users cannot starve it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub ignores_revocations: bool,
}

impl CatalogChange {
    /// A change that is sent once and has no conditions.
    pub fn new(command: CatalogCommand) -> CatalogChange {
        CatalogChange {
            id: None,
            checked_at: None,
            command,
            conditions: Vec::new(),
            ignores_revocations: false,
        }
    }

    /// Whether a revocation in this catalog has made the change outdated, which is final.
    pub fn is_outdated_in(&self, catalog: &Catalog) -> bool {
        !self.ignores_revocations && self.checked_at.is_some_and(|at| at < catalog.revoked_at)
    }
}

/// A change of the nodes, the roles or the directory of data clusters.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Msgpack)]
pub enum CatalogCommand {
    /// Registers a node, or what has changed about it.
    AddNode {
        /// An id that is already registered updates that node.
        id: NodeId,
        /// The node's name in the REST API: a uuid as text.
        name: String,
        /// The host and port for REST clients.
        address: String,
        /// The address for other nodes; `None` if the node runs alone.
        peer: Option<PeerAddress>,
        /// The number of embedded replicas that it keeps of each data cluster.
        replicas: u32,
        /// The bytes that its process may use.
        memory: u64,
        /// The version of its binary, which limits the format of new entries.
        version: Version,
        /// Its failure domain. Voters spread over zones.
        zone: Option<String>,
        /// The labels by which placements select nodes.
        labels: Labels,
    },
    /// Begins the removal of a node: its data clusters move to other nodes.
    DismissNode(NodeId),
    /// Removes a node that no longer votes, and has no member of a data cluster.
    RemoveNode(NodeId),
    /// Begins an epoch in which all nodes are removed but the survivor and those that are `kept`.
    /// The data clusters without a member on a kept node continue from the survivor alone.
    Recover {
        /// The node whose system log continues.
        survivor: NodeId,
        /// The other nodes that still answer.
        kept: BTreeSet<NodeId>,
        /// The replica ids below this one were used by the recovery.
        next_replica: u64,
    },
    /// Sets the key with which all nodes sign and verify tokens.
    SetTokenKey(TokenKey),
    /// Sets the id under which the database `pyql` is listed.
    SetSystemCluster(ClusterId),
    /// CREATE USER or CREATE ROLE.
    CreateUser {
        /// Chosen by the sender, since applying an entry must be deterministic.
        id: UserId,
        /// The id of the service account that is created with the user.
        service: UserId,
        /// The command is refused if another role has this name.
        name: String,
        /// The address given at a registration through REST.
        email: Option<String>,
        /// Whether the role is an admin.
        kind: UserKind,
        /// The hashed password; `None` for a role without a password.
        verifier: Option<ScramVerifier>,
        /// Its attributes and first memberships.
        #[serde(default, skip_serializing_if = "RoleOptions::is_default")]
        options: RoleOptions,
    },
    /// ALTER ROLE. What is not given stays as it is.
    AlterUser {
        /// The role to change.
        id: UserId,
        /// The hash of a new password.
        verifier: Option<ScramVerifier>,
        /// Removes the password, so that nobody can log in as this user.
        without_password: bool,
        /// Makes the role an admin, or an ordinary user.
        kind: Option<UserKind>,
        /// The attributes that change, such as CREATEDB.
        #[serde(default, skip_serializing_if = "Attributes::is_empty")]
        attributes: Attributes,
    },
    /// GRANT or REVOKE of roles, or of privileges on databases.
    Roles(RoleChange),
    /// Changes who may join external replicas and from where, or the tokens for that.
    Joins(JoinChange),
    /// `ALTER ROLE … SET` or `ALTER DATABASE … SET`.
    Defaults(DefaultScope, DefaultChange),
    /// DROP ROLE.
    DropUser {
        /// The role to drop.
        id: UserId,
    },
    /// CREATE DATABASE. The founders then form its Raft group.
    CreateCluster {
        /// Chosen by the sender, since applying an entry must be deterministic.
        id: ClusterId,
        /// Must be unique among the owner's data clusters.
        name: String,
        /// The role whose quotas it counts towards.
        owner: UserId,
        /// The date of creation, such as `2026-01-31`.
        created: String,
        /// The name of the node that received the request.
        created_by: String,
        /// The nodes of the first voters, the first leader first, each with its number of replicas.
        founders: Vec<(NodeId, u32)>,
        /// The default collation, if the statement names a locale.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        locale: Option<Arc<Definition>>,
    },
    /// DROP DATABASE. Its members get tombstones, so that their nodes delete them.
    DropCluster {
        /// The data cluster to drop.
        id: ClusterId,
        /// The time, in microseconds since 1970.
        at: i64,
    },
    /// Changes who shares a data cluster.
    Share {
        /// The data cluster whose entry in the directory is meant.
        cluster: ClusterId,
        /// What happens to the access of `users`.
        change: Sharing,
        /// The users that the statement names.
        users: Vec<UserId>,
    },
    /// Replaces the list of users that the sender has read. Unlike [`CatalogCommand::Share`], it
    /// conflicts with concurrent changes of the list.
    SetAccess {
        /// The data cluster whose entry in the directory is meant.
        cluster: ClusterId,
        /// The complete new list.
        access: Vec<UserId>,
    },
    /// `ALTER ROLE … RENAME TO`.
    RenameUser {
        /// The role to change.
        id: UserId,
        /// The command is refused if another role has this name.
        name: String,
    },
    /// `ALTER DATABASE … RENAME TO`.
    RenameCluster {
        /// The data cluster whose entry in the directory is meant.
        id: ClusterId,
        /// Must be unique among the owner's data clusters.
        name: String,
    },
    /// Makes the unqualified name of a data cluster resolve to it for these users.
    BindName {
        /// The data cluster whose entry in the directory is meant.
        cluster: ClusterId,
        /// The users that need not write `OWNER/NAME`.
        users: Vec<UserId>,
    },
    /// Sets a limit, for one user or as the default. `None` resets it.
    SetLimit {
        /// Which quota is set.
        limit: Limit,
        /// `None` sets the default for all users.
        user: Option<UserId>,
        /// In the unit of the limit: bytes, or a number of objects.
        value: Option<u64>,
    },
    /// Gives data clusters to another user. Their previous owners lose access.
    SetOwner {
        /// The data clusters that change their owner together.
        clusters: Vec<ClusterId>,
        /// The role that receives them.
        owner: UserId,
    },
    /// Changes the given parts of a placement.
    ChangePlacement {
        /// The data cluster whose entry in the directory is meant.
        cluster: ClusterId,
        /// Is merged into the placement that is current when the entry is applied.
        change: PlacementChange,
    },
    /// Replaces the placement that the sender has read.
    SetPlacement {
        /// The data cluster whose entry in the directory is meant.
        cluster: ClusterId,
        /// The complete new placement.
        placement: Placement,
    },
    /// Assigns a data cluster to these nodes. It is refused unless `replaces` is the version of
    /// the current assignment.
    Assign {
        /// The data cluster whose entry in the directory is meant.
        cluster: ClusterId,
        /// The version of the assignment that the sender has read.
        replaces: Index,
        /// All nodes that are to have a member, and whether that member votes.
        roles: BTreeMap<NodeId, MemberRole>,
        /// Tells operators why the data cluster moves.
        reason: String,
    },
    /// Gives up all members of a data cluster but one. `replaces` is as for an assignment.
    RecoverCluster {
        /// The data cluster whose entry in the directory is meant.
        cluster: ClusterId,
        /// The version of the assignment that the sender has read.
        replaces: Index,
        /// The member whose log continues.
        survivor: MemberId,
    },
    /// Asks the leader of a data cluster to transfer its leadership to a voter. `None` withdraws the request.
    MoveLeader {
        /// The data cluster whose entry in the directory is meant.
        cluster: ClusterId,
        /// The node that is to lead next.
        to: Option<NodeId>,
    },
    /// The report of a data cluster's leader. It is ignored if a later leader has reported.
    Report {
        /// The data cluster whose entry in the directory is meant.
        cluster: ClusterId,
        /// The state of the group, for nodes that have no member of it.
        report: GroupReport,
    },
    /// Draws the id for a new replica. It is refused if the `joined` database belongs to another
    /// data cluster.
    AllocateReplica {
        /// The data cluster whose entry in the directory is meant.
        cluster: ClusterId,
        /// The uuid of an external replica; `None` for an embedded replica.
        joined: Option<uuid::Uuid>,
    },
    /// Lets a database join another data cluster.
    ReleaseJoined {
        /// The data cluster whose entry in the directory is meant.
        cluster: ClusterId,
        /// The uuid of the former external replica.
        joined: uuid::Uuid,
    },
    /// Removes the tombstones of members whose data a node has deleted.
    ForgetMembers {
        /// The node that has deleted the members.
        node: NodeId,
        /// Their [`MemberId::number`]s.
        numbers: Vec<u64>,
    },
    /// Keeps all members that a node has now from taking part in their groups.
    BarMembers(NodeId),
    /// A node's report that the log of its member is damaged, or that it has opened it after all.
    ReportDamage {
        /// The data cluster whose entry in the directory is meant.
        cluster: ClusterId,
        /// A member on the reporting node.
        member: MemberId,
        /// `false` withdraws an earlier report.
        is_damaged: bool,
    },
    /// Replaces a damaged member by a new one on the same node. The leader of the data cluster
    /// sends it, which shows that the other members have a majority.
    ReplaceMember {
        /// The data cluster whose entry in the directory is meant.
        cluster: ClusterId,
        /// The damaged member, whose id is never used again.
        member: MemberId,
    },
    /// Pauses (`true`) or resumes the balancer.
    PauseBalancer(bool),
    /// Records a decision about read replicas, and changes the assignment accordingly.
    Scale {
        /// The data cluster whose entry in the directory is meant.
        cluster: ClusterId,
        /// The version of the assignment that the sender has read.
        replaces: Index,
        /// What the balancer has decided, and why.
        decision: ScalingDecision,
    },
    /// Sets the number of voters of new data clusters.
    SetDefaultVoters {
        /// From 1 to [`Placement::VOTERS_MAX`].
        voters: u32,
        /// Whether the existing data clusters with fewer voters get that number too.
        raises_existing: bool,
    },
    /// Changes what the cluster remembers about its archive.
    Archive(ArchiveChange),
    /// Keeps all changes that were checked earlier from taking effect later.
    BarChanges,
    /// Changes nothing, so that the entry only leaves the idempotency record of its request.
    Nothing,
    /// A step in the replacement of the cluster key.
    RotateKey(RotationStep),
    /// Creates or revokes an API key.
    ApiKeys(ApiKeyChange),
}

impl CatalogCommand {
    /// See [`Command::format`](super::command::Command::format).
    pub fn format(&self) -> Format {
        match self {
            CatalogCommand::CreateCluster { name, .. }
                if cfg!(debug_assertions) && name == SIMULATED_FEATURE =>
            {
                Format::SIMULATED
            }
            CatalogCommand::ApiKeys(ApiKeyChange::Add(_, key)) if !key.is_signed() => Format::V0_7,
            _ => Format::OLDEST,
        }
    }

    pub(super) fn adds_data(&self) -> bool {
        use CatalogCommand as C;
        matches!(
            self,
            C::CreateUser { .. } | C::AlterUser { .. } | C::Defaults(..) | C::CreateCluster { .. }
        )
    }

    /// Whether clients can see the effect, so that the command is acknowledged only when every
    /// node has applied it or has lost its lease.
    pub fn concerns_clients(&self) -> bool {
        use CatalogCommand as C;
        !matches!(
            self,
            C::AddNode { .. }
                | C::DismissNode(_)
                | C::RemoveNode(_)
                | C::Assign { .. }
                | C::Scale { .. }
                | C::MoveLeader { .. }
                | C::Report { .. }
                | C::AllocateReplica { .. }
                | C::ReleaseJoined { .. }
                | C::ForgetMembers { .. }
                | C::BarMembers(_)
                | C::ReportDamage { .. }
                | C::ReplaceMember { .. }
                | C::Archive(ArchiveChange::Expect(_) | ArchiveChange::SetOtherCluster(Some(_)))
                | C::BarChanges
                | C::Nothing
        )
    }

    /// Whether the command may take a privilege away from somebody.
    pub(super) fn may_revoke(&self) -> bool {
        use CatalogCommand as C;
        match self {
            #[cfg(debug_assertions)]
            C::BarChanges if pyql_base::runtime::Rule::BarredChanges.is_off() => false,
            C::Roles(change) => change.is_revoke,
            C::AlterUser { .. }
            | C::DropUser { .. }
            | C::Share { .. }
            | C::SetAccess { .. }
            | C::SetOwner { .. }
            | C::BarChanges => true,
            _ => false,
        }
    }
}

pub(super) fn no_cluster() -> Error {
    Error::new(
        SqlState::INVALID_CATALOG_NAME,
        "the database does not exist",
    )
}
