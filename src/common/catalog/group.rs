//! The versions of the nodes, their ids, and the epoch of their group.

use std::fmt;

use pyql_macros::Msgpack;
use pyql_types::id::{Index, Term};
use serde::{Deserialize, Serialize};

/// The hint that explains how to get the data out of a version before [`Format::OLDEST_STORED`].
pub const DUMP_HINT: &str = "Start the pyql that wrote the data, and dump each database with pg_dump. \
    Then start this version with an empty data directory, and restore the dumps.";

/// The same for a backup or an archive.
pub const RESTORE_HINT: &str = "Restore it with the pyql that wrote it, dump the database with pg_dump, \
    and restore the dump in this version.";

/// Tells how to upgrade if a node or an agent is older than [`Format::OLDEST`].
pub const UPGRADE_HINT: &str = "Stop all nodes and agents before you start this version, \
    or upgrade them to 0.6.0 first, one at a time.";

/// The number of node ids that a recovery skips, since the lost nodes may have admitted others.
pub const SKIPPED_IDS: u64 = 100;

/// The version of what processes store and send to each other.
///
/// It grows with each release that adds a kind of log entry, a message or a stored field. Each node
/// publishes its format in the catalog, and an addition is used only once all nodes know it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, Msgpack)]
#[serde(transparent)]
pub struct Format(pub u32);

impl Format {
    /// The oldest format of the directories, backups and archives that this version opens: release 0.5.0.
    pub const OLDEST_STORED: Format = Format(16);
    /// The oldest format of the nodes and agents that this version runs beside: release 0.6.0.
    pub const OLDEST: Format = Format(17);
    /// The format of release 0.7. Every entry, message or field that 0.6.0 lacks needs it.
    pub const V0_7: Format = Format(18);
    /// The format of this version.
    const LATEST: Format = Format::V0_7;

    /// The format of an imaginary next release, with which tests rehearse a rolling upgrade.
    pub const SIMULATED: Format = Format(Format::LATEST.0 + 1);

    /// The newest format that this process knows. A debug build knows [`Format::SIMULATED`] if the
    /// variable `PYQL_TEST_NEXT_FORMAT` is set.
    pub fn own() -> Format {
        if cfg!(debug_assertions) && std::env::var_os("PYQL_TEST_NEXT_FORMAT").is_some() {
            Format::SIMULATED
        } else {
            Format::LATEST
        }
    }
}

impl fmt::Display for Format {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// The version of a node or an agent.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Msgpack)]
pub struct Version {
    /// The release number, such as `0.6.0`.
    pub release: String,
    /// The newest format that the process supports.
    pub format: Format,
}

impl Version {
    /// The version of this binary.
    pub fn current() -> Version {
        Version {
            release: env!("CARGO_PKG_VERSION").to_owned(),
            format: Format::own(),
        }
    }
}

/// The time from one recovery of a group to the next.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, Msgpack)]
pub struct Epoch {
    /// The number of recoveries.
    pub number: u64,
    /// The last entry of the previous epoch. The lost nodes may have had different entries after
    /// it.
    pub after: Index,
    /// The first term, which is far beyond those of the lost nodes.
    pub term: Term,
}
