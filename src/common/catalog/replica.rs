//! A replica as the log of its data cluster describes it.

use pyql_macros::Msgpack;
use pyql_types::id::{Incarnation, Index, NodeId, ReplicaId};
use serde::{Deserialize, Serialize};

/// One full copy of the tables of a data cluster.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Msgpack)]
pub struct Replica {
    /// The id, which the data cluster never reuses.
    pub id: ReplicaId,
    /// The endpoint's uuid in the REST API.
    pub endpoint: uuid::Uuid,
    /// The database system that stores the rows.
    pub engine: EngineKind,
    /// The node or agent that serves the replica.
    pub location: ReplicaLocation,
    /// Whether the replica is in sync, or how far its repair has come.
    pub state: ReplicaState,
    /// The incarnation of the replica's database to which `state` applies.
    pub incarnation: Option<Incarnation>,
    /// The index of the entry that set `state`.
    pub since: Index,
    /// The times at which the replica's result recently diverged from the majority's, in
    /// microseconds since 1970. Three within an hour quarantine the replica.
    pub diverged_at: Vec<i64>,
    /// Why the replica is not in sync, as text for the operator.
    pub reason: Option<String>,
    /// The replica's share of the reads, relative to the other replicas. With 0, it answers only
    /// if no other can take its place.
    #[serde(default = "Replica::default_weight")]
    pub weight: u32,
    /// What is known about the rows of a replica; see [`Replica::is_sound`].
    #[serde(default, skip_serializing_if = "Soundness::is_unknown")]
    pub soundness: Soundness,
}

/// What the log records about a replica's rows, so that a later leader knows it too.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, Msgpack)]
pub enum Soundness {
    /// Unless the replica is in sync, its rows must be compared before it serves.
    #[default]
    Unknown,
    /// The replica was in sync. Since then it has not diverged, and has only replayed the log.
    Sound,
    /// The replica has entries after this index that the log has lost, because the nodes were
    /// started from older copies of their directories.
    Ahead(Index),
}

impl Soundness {
    /// Whether this is the default, which is not encoded.
    pub fn is_unknown(&self) -> bool {
        *self == Soundness::Unknown
    }
}

impl Replica {
    /// The reason of a copy that is in sync before its rows are compared. Logs store this text.
    pub const UNCOMPARED: &str = "its rows are being compared in the background";

    /// Whether the replica may only repeat the damage of its source, and so has no vote.
    pub fn is_uncompared(&self) -> bool {
        self.reason.as_deref() == Some(Replica::UNCOMPARED)
    }

    /// Whether the replica may serve without a comparison, once it has replayed the log.
    pub fn is_sound(&self) -> bool {
        match self.soundness {
            Soundness::Unknown => self.state == ReplicaState::InSync,
            Soundness::Sound => true,
            Soundness::Ahead(_) => false,
        }
    }

    /// Where the database of an external replica is, if that is known.
    pub fn place(&self) -> Option<&DatabasePlace> {
        match &self.location {
            ReplicaLocation::Embedded(_) => None,
            ReplicaLocation::Remote(agent) => agent.place.as_ref(),
        }
    }

    /// See [`DatabasePlace::follows_leader`].
    pub fn follows_leader(&self) -> bool {
        self.place().is_some_and(|own| own.follows_leader)
    }

    /// The highest weight.
    pub const WEIGHT_MAX: u32 = 1000;

    /// Cuts a reason to a length that fits into a log entry. It may quote the error of an external
    /// database, which can have any length.
    pub fn short_reason(mut reason: String) -> String {
        const REASON_BYTES_MAX: usize = 4 << 10;
        reason.truncate(reason.floor_char_boundary(REASON_BYTES_MAX));
        reason
    }

    /// The weight of a new replica, unless its database has brought its own tables.
    pub fn default_weight() -> u32 {
        1
    }

    /// The number of divergences in the hour before `now`, which is in microseconds since 1970.
    pub fn divergences(&self, now: i64) -> usize {
        const HOUR_MICROS: i64 = 3_600_000_000;
        self.diverged_at
            .iter()
            .filter(|at| **at > now - HOUR_MICROS)
            .count()
    }
}

/// The database systems that can store a replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, Msgpack)]
pub enum EngineKind {
    /// A SQLite file, embedded in a node or behind an agent.
    Sqlite,
    /// A database on a MySQL server.
    Mysql,
    /// A database on a PostgreSQL server.
    Postgres,
}

impl EngineKind {
    /// `sqlite`, `mysql` or `postgres`.
    pub fn name(self) -> &'static str {
        match self {
            EngineKind::Sqlite => "sqlite",
            EngineKind::Mysql => "mysql",
            EngineKind::Postgres => "postgres",
        }
    }
}

/// The location of a replica's endpoint.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Msgpack)]
pub enum ReplicaLocation {
    /// In the process of this node, in a file named after the replica's id.
    Embedded(NodeId),
    /// In an external replica, which this agent serves.
    Remote(Agent),
}

/// The address and token of an agent: the process `pyql agent` that serves an external replica.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, Msgpack)]
pub struct Agent {
    /// The host and port of the agent's HTTP interface.
    pub address: String,
    /// The database system behind the agent.
    pub engine: EngineKind,
    /// The token that the agent accepts. `Debug` does not print it.
    pub token: String,
    /// Where the agent's database was at its last join; `None` if a node of 0.5.0 has logged that.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub place: Option<DatabasePlace>,
}

/// What tells the database of an external replica from its copies, which have the same endpoint id.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Msgpack)]
pub struct DatabasePlace {
    /// The location of the database without the password.
    pub location: String,
    /// A number that the database shares with its standbys, but not with its dumps, if its server
    /// has any.
    pub lineage: Option<u64>,
    /// A number that only this database has had, until its server restarted.
    pub run: Option<u64>,
    /// Whether the agent's flags have asked for an import.
    pub imports: bool,
    /// How often the replica has moved to another database.
    pub moves: u32,
    /// Whether several proxies have the database's URL, of which the leader connects to it. No agent
    /// then listens at [`Agent::address`].
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub follows_leader: bool,
    /// The address of the database's server, if its agent is a part of `pyql proxy`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub proxied_server: Option<String>,
}

impl Agent {
    /// See [`DatabasePlace::follows_leader`].
    pub fn follows_leader(&self) -> bool {
        self.place.as_ref().is_some_and(|own| own.follows_leader)
    }

    /// See [`DatabasePlace::proxied_server`].
    pub fn proxied_server(&self) -> Option<&str> {
        self.place.as_ref()?.proxied_server.as_deref()
    }

    /// The address that operators know. The agents of a proxy listen on internal ports.
    pub fn shown_address(&self) -> &str {
        self.proxied_server().unwrap_or(&self.address)
    }
}

impl std::fmt::Debug for Agent {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Agent({} {})", self.engine.name(), self.address)
    }
}

impl ReplicaLocation {
    /// The database system at this location. Embedded replicas are always SQLite.
    pub fn engine(&self) -> EngineKind {
        match self {
            ReplicaLocation::Embedded(_) => EngineKind::Sqlite,
            ReplicaLocation::Remote(agent) => agent.engine,
        }
    }

    /// Whether the replica is in a database of a user.
    pub fn is_remote(&self) -> bool {
        matches!(self, ReplicaLocation::Remote(_))
    }
}

/// The stages in the life of a replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, Msgpack)]
pub enum ReplicaState {
    /// Registered, but holds no rows yet.
    New,
    /// Receives a snapshot of another replica.
    Copying,
    /// Applies the log entries that it lacks.
    CatchingUp,
    /// Up to date: takes part in every write and may answer reads.
    InSync,
    /// Failed or removed. Its repair starts when it answers again.
    OutOfSync,
    /// Out of sync until an operator admits it again: it has diverged three times within an hour,
    /// or it is a source that only a repair of its rows could bring back.
    Quarantined,
    /// The data cluster's source, while it is the side that accepts writes. It gets no entries.
    Followed,
}

impl ReplicaState {
    /// Whether the replica is neither in sync nor a followed source.
    pub fn needs_repair(self) -> bool {
        !matches!(self, ReplicaState::InSync | ReplicaState::Followed)
    }

    /// The name in `pyql.replicas`, such as `in_sync`.
    pub fn name(self) -> &'static str {
        match self {
            ReplicaState::New => "new",
            ReplicaState::Copying => "copying",
            ReplicaState::CatchingUp => "catching_up",
            ReplicaState::InSync => "in_sync",
            ReplicaState::OutOfSync => "out_of_sync",
            ReplicaState::Quarantined => "quarantined",
            ReplicaState::Followed => "followed",
        }
    }
}
