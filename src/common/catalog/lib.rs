//! The replicated state, without the rows. The system group has the [`Catalog`]: nodes, users and
//! the directory of data clusters. The group of each data cluster has its [`ClusterState`]: schema,
//! sequences and replicas.
//!
//! Only the state machines of the logs change it. All other code reads immutable snapshots.
//!
//! It is only data: it does no I/O, and never parses the SQL of definitions ([`stored_sql`]).

pub mod account;
pub mod actor;
pub mod adoption;
pub mod api_key;
mod apply;
pub mod archive;
pub mod authors;
pub mod budget;
mod certificate;
pub mod change;
pub mod collation;
pub mod consent;
pub mod defaults;
pub mod definitions;
pub mod extension;
pub mod footprint;
pub mod generated;
pub mod group;
mod import;
mod index;
pub mod index_method;
mod indexed;
pub mod inheritance;
pub mod inlined;
pub mod joins;
pub mod key_rotation;
pub mod leaving;
pub mod named;
mod namespace;
mod naming;
pub mod native;
pub mod object_privileges;
pub mod operator;
pub mod original;
mod orphans;
pub mod partition;
pub mod placement;
pub mod privilege;
pub mod properties;
mod replica;
pub mod role;
pub mod role_graph;
pub mod routine;
mod row_type;
pub mod scaling;
pub mod schema;
mod search;
pub mod server_objects;
pub mod server_statistics;
mod shared_map;
pub mod source;
pub mod source_limits;
mod storage_name;
pub mod stored_sql;
pub mod temporary;
pub mod trigger;
pub mod user_type;
mod view;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use pyql_base::error::{Error, Result, SqlState};
use pyql_macros::Msgpack;
use pyql_types::id::{
    ClusterId, Index, NodeId, ObjectId, ReplicaId, SchemaVersion, TransactionId, UserId,
};
use serde::{Deserialize, Serialize};

use group::{Format, Version};
use placement::{Assignment, GroupRecord, Labels, Placement, Tombstone};
pub use replica::{
    Agent, DatabasePlace, EngineKind, Replica, ReplicaLocation, ReplicaState, Soundness,
};
use schema::Schema;
use shared_map::SharedMap;

/// The name of the data cluster that shows the system itself.
pub const SYSTEM_CLUSTER: &str = "pyql";

/// The names by which SQL clients reach the system cluster. PostgreSQL's own
/// programs connect to the last two by default.
pub const SYSTEM_NAMES: [&str; 3] = [SYSTEM_CLUSTER, "postgres", "template1"];

/// The state of the system group, of which every node has a copy.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, Msgpack)]
pub struct Catalog {
    /// The current nodes of the cluster, by id.
    pub nodes: BTreeMap<NodeId, Node>,
    /// The users by id. They are behind an `Arc`, since every write takes a new snapshot of the
    /// catalog.
    pub users: Arc<BTreeMap<UserId, Arc<User>>>,
    /// The directory of data clusters.
    pub clusters: BTreeMap<ClusterId, Arc<Cluster>>,
    /// The key that signs user and join tokens; `None` until it is generated.
    pub token_key: Option<TokenKey>,
    /// The id of the system cluster `pyql` in the REST API.
    pub system_cluster: Option<ClusterId>,
    /// The counter from which replica ids are assigned.
    pub next_replica: u64,
    /// The number of the last [member](placement::MemberId) that was assigned.
    pub last_member: u64,
    /// Whether the balancer only restores missing members and empties leaving nodes.
    pub is_balancer_paused: bool,
    /// The number of voters of new data clusters, if an admin has set it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub default_voters: Option<u32>,
    /// The nodes that were removed. Their ids and certificates are refused.
    pub removed: Arc<Vec<KnownNode>>,
    /// The number of recoveries of the system group from the loss of its majority.
    pub recoveries: u64,
    /// New nodes get higher ids than this, since nodes that were lost may have admitted others.
    pub skipped_node: Option<NodeId>,
    /// The settings of `ALTER DATABASE … SET` and `ALTER ROLE … SET`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub defaults: Arc<Vec<defaults::Defaults>>,
    /// The rules and tokens for adding external replicas.
    pub joins: Arc<joins::Joins>,
    /// The bindings by which users resolve unqualified names of data clusters, the oldest first.
    pub names: Arc<Vec<NameBinding>>,
    /// The store in which the cluster expects its archive.
    #[serde(default, skip_serializing_if = "archive::Archiving::is_empty")]
    pub archive: archive::Archiving,
    /// The limits that admins have set.
    pub limits: Arc<Vec<budget::Setting>>,
    /// The index of the last entry that every node must apply before it serves clients.
    pub defined_at: Index,
    /// The index of the last entry that may have revoked a privilege. A change that was checked
    /// against an earlier state is refused.
    pub revoked_at: Index,
    /// The keys that `token_key` has replaced, and the key that is about to replace it.
    #[serde(default, skip_serializing_if = "key_rotation::KeyRotation::is_unused")]
    pub key_rotation: key_rotation::KeyRotation,
    /// The API keys that are not revoked, by id.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub api_keys: Arc<BTreeMap<uuid::Uuid, Arc<api_key::ApiKey>>>,
}

/// Binds the unqualified name of a data cluster to one owner's, for a set of users.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Msgpack)]
pub struct NameBinding {
    /// The name without an owner.
    pub name: String,
    /// The owner of the data cluster to which the name resolves.
    pub owner: UserId,
    /// The users for whom the binding holds.
    pub users: BTreeSet<UserId>,
}

/// A server process of the cluster, as the system log has registered it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Msgpack)]
pub struct Node {
    /// The key in [`Catalog::nodes`].
    pub id: NodeId,
    /// The node's name in the REST API: a uuid as text.
    pub name: String,
    /// The host and port at which REST clients reach the node.
    pub address: String,
    /// The address for other nodes; `None` if the node runs alone.
    pub peer: Option<PeerAddress>,
    /// The number of embedded replicas that the node keeps of each data cluster.
    pub replicas: u32,
    /// The memory in bytes that the node's process may use.
    pub memory: u64,
    /// The index of the log entry that registered these addresses.
    pub since: Index,
    /// The version that the node last registered.
    pub version: Version,
    /// Whether the removal of the node has begun. It cannot be undone.
    pub is_leaving: bool,
    /// A node that has joined under the address of this one.
    pub successor: Option<NodeId>,
    /// The failure domain of the node. The voters of a data cluster spread over zones.
    pub zone: Option<String>,
    /// The keys and values by which placements select nodes.
    pub labels: Labels,
    /// The node's members with lower numbers take no part in their groups, because it was started
    /// from an older copy of its directory.
    pub barred_below: u64,
    /// The members whose data the node may delete, until it says that it has.
    pub tombstones: Vec<Tombstone>,
}

/// Where other nodes reach a node, and how they recognise it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Msgpack)]
pub struct PeerAddress {
    /// The host and port.
    pub address: String,
    /// The node's self-signed certificate (DER).
    #[serde(with = "certificate")]
    pub certificate: Vec<u8>,
}

/// A node that others can reach.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Msgpack)]
pub struct KnownNode {
    /// The id that the node has in the catalog.
    pub id: NodeId,
    /// Where other nodes reach the node.
    pub peer: PeerAddress,
    /// The index of the log entry with this address.
    pub since: Index,
}

/// The secret that signs tokens. `Debug` does not print it.
#[derive(Clone, PartialEq, Serialize, Deserialize, Msgpack)]
pub struct TokenKey(#[serde(with = "serde_bytes")] pub Vec<u8>);

impl std::fmt::Debug for TokenKey {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("TokenKey(…)")
    }
}

/// A role of SQL, which is also an account of the REST API.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Msgpack)]
pub struct User {
    /// The id, which survives a rename.
    pub id: UserId,
    /// The login name.
    pub name: String,
    /// The email address, if one was given.
    pub email: Option<String>,
    /// Whether this is an admin, an ordinary user or a service account.
    pub kind: UserKind,
    /// The user on whose behalf a service account acts.
    pub parent: Option<UserId>,
    /// The password verifier; `None` if nobody can log in as this user with a password. Service
    /// accounts never have one.
    pub verifier: Option<ScramVerifier>,
    /// The attributes and memberships of the role.
    #[serde(default, skip_serializing_if = "role::RoleOptions::is_default")]
    pub options: role::RoleOptions,
}

/// The kinds of accounts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, Msgpack)]
pub enum UserKind {
    /// A superuser.
    Admin,
    /// An ordinary role, whose privileges are checked.
    User,
    /// An account without a password that acts on behalf of [`User::parent`].
    Service,
}

/// The SCRAM-SHA-256 verifier (RFC 5802, RFC 7677), stored instead of the
/// password.
#[derive(Clone, PartialEq, Serialize, Deserialize, Msgpack)]
pub struct ScramVerifier {
    /// The iteration count of PBKDF2.
    pub iterations: u32,
    /// The random salt of PBKDF2.
    #[serde(with = "serde_bytes")]
    pub salt: Vec<u8>,
    /// `StoredKey`, which verifies the client's proof.
    #[serde(with = "serde_bytes")]
    pub stored_key: Vec<u8>,
    /// `ServerKey`, which signs the server's final message.
    #[serde(with = "serde_bytes")]
    pub server_key: Vec<u8>,
}

impl std::fmt::Debug for ScramVerifier {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("ScramVerifier(…)")
    }
}

/// The directory's entry for a data cluster: a set of tables of which every replica has a full
/// copy.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Msgpack)]
pub struct Cluster {
    /// The id, which survives a rename.
    pub id: ClusterId,
    /// The database name that clients connect to.
    pub name: String,
    /// The user for whom `pg_database_owner` stands.
    pub owner: UserId,
    /// The users with whom the owner shares the data cluster. They have the owner's privileges in
    /// it.
    pub access: Vec<UserId>,
    /// What GRANT … ON DATABASE has given to roles.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub granted: BTreeMap<UserId, privilege::Privileges>,
    /// The users who may connect because of GRANT … ON DATABASE, directly or through a role.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub guests: BTreeSet<UserId>,
    /// The date of creation: `YYYY-MM-DD`.
    pub created: String,
    /// The endpoint or node that created the data cluster.
    pub created_by: String,
    /// The index of the system log's entry that created the data cluster.
    pub created_at: Index,
    /// The rules for the number of members and for their nodes.
    pub placement: Placement,
    /// The members of its Raft group, and the last report of its leader.
    pub group: GroupRecord,
    /// The uuids of its external replicas. A database is a replica of one data cluster only.
    pub joined: BTreeSet<uuid::Uuid>,
    /// The locale with which it was created; `None` stands for `C`. The first schema change copies
    /// it to the schema, which decides from then on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub locale: Option<Arc<collation::Definition>>,
}

/// The state of a data cluster's own group, of which each of its members has a copy.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Msgpack)]
pub struct ClusterState {
    /// The data cluster's key in [`Catalog::clusters`].
    pub id: ClusterId,
    /// The current schema.
    pub schema: Arc<Schema>,
    /// The current value of each sequence.
    pub sequence_values: SequenceValues,
    /// The embedded and external replicas, by id.
    pub replicas: BTreeMap<ReplicaId, Replica>,
    /// Whether the data cluster is stored only in external replicas: nodes drop their embedded
    /// replicas once a database is in sync.
    pub no_embedded: bool,
    /// The running checksum on which the in-sync replicas last agreed.
    pub settled: Option<Settled>,
    /// Transactions that every replica skips, by the index of their entry. Kept
    /// while a replica may still have to apply that entry. Shared, since each log entry copies
    /// this state, and a refusing server can cause many skips.
    pub skips: Arc<BTreeMap<Index, Vec<TransactionId>>>,
    /// For each skip command, the range from the skipped entry to the command's own entry, ordered
    /// by the latter. The ranges survive log truncation, since a replica may be offline for any
    /// time.
    pub skip_spans: Arc<Vec<Range<Index>>>,
    /// How to revert the last schema change if no replica is able to apply it.
    pub undo: Option<SchemaUndo>,
    /// Schema versions that were reverted. Writes planned against them have no
    /// effect.
    pub skipped_versions: Vec<SchemaVersion>,
    /// The index of the entry that founded this state. The replicas start after it.
    pub created_at: Index,
    /// The index of the last entry with writes or schema changes of this data
    /// cluster.
    pub last_write: Index,
    /// The index of the last entry that has changed the schema or the replicas.
    pub defined_at: Index,
    /// All replicas that the data cluster has ever had have lower ids.
    pub next_replica: u64,
    /// The newest assignment that a leader has read in the directory.
    pub assignment: Assignment,
    /// The last recovery of this group from the loss of its majority.
    pub epoch: Option<group::Epoch>,
    /// The mirror that the owner has promoted; see [`ClusterState::deciding_mirror`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub promoted: Option<ReplicaId>,
    /// The definitions of a source that several proxies share.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source_definitions: Option<Arc<original::SourceDefinitions>>,
}

/// The state before a schema change, from which it can be reverted.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Msgpack)]
pub struct SchemaUndo {
    /// The index of the entry with the change, and its transaction.
    pub index: Index,
    /// The transaction that made the change.
    pub transaction: TransactionId,
    /// The schema before the change.
    pub schema: Arc<Schema>,
    /// The values of the sequences before the change.
    pub sequence_values: SequenceValues,
}

/// The state of a sequence: PostgreSQL's `last_value` and `is_called`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, Msgpack)]
pub struct SequenceValue {
    /// The value that was last allocated or set.
    pub last_value: i64,
    /// If false, the next `nextval` returns `last_value` itself.
    pub is_called: bool,
}

/// The values of sequences by their ids.
pub type SequenceValues = SharedMap<ObjectId, SequenceValue>;

impl SequenceValue {
    /// Returns the state of a sequence from which no value was allocated yet.
    pub fn before_first(sequence: &schema::Sequence) -> SequenceValue {
        SequenceValue {
            last_value: sequence.start,
            is_called: false,
        }
    }
}

/// The running checksum on which the in-sync replicas agreed at an index.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, Msgpack)]
pub struct Settled {
    /// The last log entry that the checksum covers.
    pub index: Index,
    /// The checksum after that entry.
    pub checksum: u128,
}

impl Catalog {
    /// The highest id that a node may ever have had.
    pub fn last_node(&self) -> NodeId {
        let ids = self
            .nodes
            .keys()
            .copied()
            .chain(self.removed.iter().map(|removed| removed.id));
        ids.chain(self.skipped_node).max().unwrap_or(NodeId(0))
    }

    /// Whether the node was once a part of the cluster and has been removed.
    pub fn was_removed(&self, node: NodeId) -> bool {
        self.removed.iter().any(|removed| removed.id == node)
    }

    /// Whether a node is being removed, or was removed.
    pub fn is_leaving(&self, node: NodeId) -> bool {
        let known = self.nodes.get(&node);
        known.map_or_else(|| self.was_removed(node), |node| node.is_leaving)
    }

    /// Finds a user by name, ignoring service accounts.
    pub fn user_named(&self, name: &str) -> Option<&Arc<User>> {
        self.users
            .values()
            .find(|user| user.name == name && user.kind != UserKind::Service)
    }

    /// The user on whose behalf `id` acts: the user itself, or the parent of a
    /// service account.
    pub fn principal(&self, id: UserId) -> Option<&Arc<User>> {
        let user = self.users.get(&id)?;
        match user.parent {
            Some(parent) => self.users.get(&parent),
            None => Some(user),
        }
    }

    /// Names a node for an operator, as in `node 2 (node3:8080)`. Ids follow the order in which the nodes
    /// have joined, so an id alone does not tell the machine.
    pub fn node_label(&self, id: NodeId) -> String {
        match self.nodes.get(&id) {
            Some(node) => format!("node {id} ({})", node.address),
            None => format!("node {id}"),
        }
    }

    /// The newest format that all nodes know, and that the data may therefore use. A node that
    /// has published less than [`Format::OLDEST`] takes no part until it is upgraded.
    pub fn common_format(&self) -> Format {
        let published = self.oldest_published_format();
        published.map_or(Format::OLDEST, |format| format.max(Format::OLDEST))
    }

    /// The oldest of the formats with which the nodes have last run; `None` before the first node.
    pub fn oldest_published_format(&self) -> Option<Format> {
        self.nodes.values().map(|node| node.version.format).min()
    }

    /// Fails with 55000 if a node does not know a format.
    pub fn require_format(&self, format: Format) -> Result<()> {
        let mut nodes = self.nodes.values();
        let Some(older) = nodes.find(|node| node.version.format < format) else {
            return Ok(());
        };
        let message = "this feature can be used once all nodes are upgraded";
        let detail = format!(
            "It needs format {format}, but {} knows only format {}.",
            self.node_label(older.id),
            older.version.format
        );
        Err(Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message).detail(detail))
    }

    /// The nodes that others can reach.
    pub fn reachable(&self) -> Vec<KnownNode> {
        let known = |node: &Node| {
            let peer = node.peer.clone()?;
            Some(KnownNode {
                id: node.id,
                peer,
                since: node.since,
            })
        };
        self.nodes.values().filter_map(known).collect()
    }

    /// The host and port of the node or agent that serves a replica.
    pub fn address_of<'a>(&'a self, replica: &'a Replica) -> &'a str {
        match &replica.location {
            ReplicaLocation::Embedded(node) => {
                self.nodes.get(node).map_or("", |node| &node.address)
            }
            ReplicaLocation::Remote(agent) => &agent.address,
        }
    }

    /// Like [`Catalog::address_of`], with the [address that operators know](Agent::shown_address).
    pub fn shown_address_of<'a>(&'a self, replica: &'a Replica) -> &'a str {
        match &replica.location {
            ReplicaLocation::Embedded(_) => self.address_of(replica),
            ReplicaLocation::Remote(agent) => agent.shown_address(),
        }
    }

    /// Finds a data cluster in the directory.
    pub fn cluster(&self, id: ClusterId) -> Option<&Arc<Cluster>> {
        self.clusters.get(&id)
    }

    /// An entry for the system cluster, which the directory does not list. The first admin owns it.
    pub fn system_definition(&self) -> Option<Cluster> {
        let mut users = self.users.values();
        let admin = users.find(|user| user.kind == UserKind::Admin)?;
        Some(Cluster {
            id: self.system_cluster?,
            name: SYSTEM_CLUSTER.to_owned(),
            owner: admin.id,
            access: Vec::new(),
            granted: BTreeMap::new(),
            guests: BTreeSet::new(),
            created: String::new(),
            created_by: String::new(),
            locale: None,
            created_at: Index(0),
            placement: Placement::default(),
            group: GroupRecord::default(),
            joined: BTreeSet::new(),
        })
    }
}

impl ClusterState {
    /// The state of a data cluster without tables and replicas, founded by the entry at `index`.
    pub fn empty(id: ClusterId, index: Index) -> ClusterState {
        ClusterState {
            id,
            schema: Arc::new(Schema::empty()),
            sequence_values: SequenceValues::default(),
            replicas: BTreeMap::new(),
            no_embedded: false,
            settled: None,
            skips: Arc::default(),
            skip_spans: Arc::default(),
            undo: None,
            skipped_versions: Vec::new(),
            created_at: index,
            last_write: index,
            defined_at: index,
            next_replica: 0,
            assignment: Assignment::default(),
            epoch: None,
            promoted: None,
            source_definitions: None,
        }
    }

    /// The positions of all sequences, including those that the last schema change has dropped,
    /// which come back if a replica refuses that change.
    pub fn sequence_values_with_dropped(&self) -> SequenceValues {
        let Some(undo) = &self.undo else {
            return self.sequence_values.clone();
        };
        let mut values = undo.sequence_values.clone();
        values.add_all(&self.sequence_values);
        values
    }

    /// Whether a replica is on a node to which the data cluster is no longer assigned.
    pub fn is_retiring(&self, location: &ReplicaLocation) -> bool {
        matches!(location, ReplicaLocation::Embedded(node) if self.assignment.on(*node).is_none())
    }

    /// The replicas in the state [`ReplicaState::InSync`].
    pub fn in_sync(&self) -> impl Iterator<Item = &Replica> {
        self.replicas
            .values()
            .filter(|replica| replica.state == ReplicaState::InSync)
    }

    /// The PostgreSQL mirror that decides first in the place of a source.
    ///
    /// That is the promoted mirror while it is in sync. Otherwise a mirror only stands in for a
    /// PostgreSQL server that has left, and only if no embedded replica is in sync.
    pub fn deciding_mirror(&self) -> Option<&Replica> {
        let schema = &self.schema;
        if schema.is_shared() || schema.is_closed() {
            return None;
        }
        let is_mirror =
            |replica: &Replica| replica.location.is_remote() && !schema.is_source(replica.endpoint);
        let mut all = self.replicas.values();
        let has_postgres = match all.find(|replica| schema.is_source(replica.endpoint)) {
            Some(source) => source.engine == EngineKind::Postgres,
            None => schema.native.is_on(),
        };
        let is_needed = has_postgres && self.in_sync().all(is_mirror);
        let is_promoted = |replica: &Replica| self.promoted == Some(replica.id);
        self.in_sync()
            .filter(|replica| is_mirror(replica) && replica.engine == EngineKind::Postgres)
            .filter(|replica| is_needed || is_promoted(replica))
            .min_by_key(|replica| (!is_promoted(replica), replica.since))
    }
}
