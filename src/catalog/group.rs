//! The versions of the nodes, their ids, and the epoch of their group.

use pyql_types::id::{Index, NodeId, Term};
use serde::{Deserialize, Serialize};

/// The format from which on the log can remove nodes and begin epochs.
pub const FORMAT_REMOVAL: u32 = 1;

/// The format from which on nodes use the keys that tokens name.
pub const FORMAT_TLS: u32 = 2;

/// The format from which on nodes have a key of their own for each program.
pub const FORMAT_PAIRING: u32 = 3;

/// The format from which on schemas can have functions and triggers.
pub const FORMAT_ROUTINES: u32 = 4;

/// The format from which on the log keeps prepared transactions.
pub const FORMAT_TWO_PHASE: u32 = 5;

/// The format from which on schemas can have partitioned tables.
pub const FORMAT_PARTITIONS: u32 = 5;

/// The format from which on schemas can have aggregates.
pub const FORMAT_AGGREGATES: u32 = 5;

/// The format from which on schemas can use the types of [`pyql_types::packed`].
pub const FORMAT_PACKED_TYPES: u32 = 5;

/// The format from which on views can have WITH TIES, TABLESAMPLE, SEARCH and CYCLE.
pub const FORMAT_CLAUSES: u32 = 5;

/// The format from which on nodes convert text for the clients whose reads they answer.
pub const FORMAT_ENCODINGS: u32 = 5;

/// The format from which on users and data clusters can have settings.
pub const FORMAT_DEFAULTS: u32 = 7;

/// The format from which on definitions can use the type `jsonpath`.
pub const FORMAT_JSONPATH: u32 = 7;

/// The format from which on predefined roles give privileges.
pub const FORMAT_PREDEFINED_ROLES: u32 = 7;

/// The format from which on the log keeps join tokens and the rules for joins.
pub const FORMAT_JOINS: u32 = 8;

/// The format from which on there are roles, privileges and policies.
pub const FORMAT_RIGHTS: u32 = 5;

/// The format from which on schemas can have procedures, constraint triggers, transition tables
/// and INSTEAD OF triggers.
pub const FORMAT_PROCEDURES: u32 = 6;

/// The format from which on nodes tell the leader about the reads that they answer.
pub const FORMAT_FOLLOWER_READS: u32 = 7;

/// The format from which on foreign keys can reference partitioned tables, and name the columns
/// that ON DELETE sets.
pub const FORMAT_FOREIGN_KEYS: u32 = 7;

/// The format from which on tables can have exclusion constraints.
pub const FORMAT_EXCLUSION: u32 = 7;

/// The format from which on there is the extension `moddatetime`.
pub const FORMAT_MODDATETIME: u32 = 7;

/// The format from which on schemas record who has written their code.
pub const FORMAT_AUTHORS: u32 = 8;

/// The format from which on admins can set limits and bind names.
pub const FORMAT_BUDGETS: u32 = 8;

/// The format from which on replicas fold the case of all letters in citext.
pub const FORMAT_UNICODE: u32 = 8;

/// The format of this program. It grows with each new kind of log entry or key.
const FORMAT: u32 = 8;

/// The ids that a recovery skips, since the lost nodes may have admitted others.
pub const SKIPPED_IDS: u64 = 100;

/// The version of a node's program.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Version {
    pub release: String,
    /// Tells which kinds of log entries it knows.
    pub format: u32,
}

impl Version {
    pub fn current() -> Version {
        Version {
            release: env!("CARGO_PKG_VERSION").to_owned(),
            format: FORMAT,
        }
    }

    /// Whether a program can read the entries of a format.
    pub fn knows(version: Option<&Version>, format: u32) -> bool {
        version.is_some_and(|it| it.format >= format)
    }
}

/// The time from one recovery of a group to the next.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Epoch {
    /// The number of recoveries.
    pub number: u64,
    /// The last entry of the epoch before. The lost nodes may have had other ones after it.
    pub after: Index,
    /// The first term, which is far beyond those of the lost nodes.
    pub term: Term,
    /// New nodes get higher ids than this.
    pub last_node: NodeId,
}
