//! The names of an archive's folders and files. Times are in microseconds since 1970.
//!
//! ```text
//! GROUP/group                       shows that a node has the right store and key
//! GROUP/store-id                    a random id that tells this store from others
//! GROUP/nodes/node-ID               the last heartbeat of a node
//! GROUP/catalogs/catalog-TIME       the users and the directory from that time on
//! GROUP/clusters/ID/dropped-TIME    when the data cluster was found to be dropped
//! GROUP/clusters/ID/complete-TIME-INDEX   if dropped: it had no write after INDEX until TIME
//! GROUP/clusters/ID/EPOCH-AFTER-TIME/                 a generation
//!     copy-ID-NUMBER                a piece of a replica's file
//!     backup-TIME                   completes these pieces
//!     log-AFTER-UPTO                a segment: the writes between two indexes
//!     chunk-INDEX                   a chunk to which an entry of a segment refers
//!     dropped-TIME                  alone: the log up to AFTER was dropped before it was archived
//! ```

use std::fmt;

use pyql_types::id::{ClusterId, Index, NodeId};

pub(crate) const CATALOGS: &str = "catalogs";
pub(crate) const CLUSTERS: &str = "clusters";
pub(crate) const NODES: &str = "nodes";

/// A backup of a data cluster, and the segments that were written until the next one began. They
/// are ordered from the oldest to the newest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Generation {
    pub(crate) cluster: ClusterId,
    /// The number of recoveries. The entries of different epochs do not continue each other.
    pub(crate) epoch: u64,
    /// The entries after this one are in this generation or later ones, as far as they are after
    /// its backup.
    pub(crate) after: Index,
    pub(crate) begun: i64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum File {
    Group,
    StoreId,
    Node(NodeId),
    Catalog { time: i64 },
    Dropped { time: i64 },
    Complete { time: i64, last_write: Index },
    Backup { time: i64 },
    Copy { id: u64, number: u64 },
    Segment { after: Index, upto: Index },
    Chunk(Index),
}

pub(crate) fn cluster_folder(cluster: ClusterId) -> String {
    format!("{CLUSTERS}/{cluster}")
}

/// The beginning of the names of a copy's pieces.
pub(crate) fn pieces_of(id: u64) -> String {
    format!("copy-{id}-")
}

impl Generation {
    pub(crate) fn parse(cluster: ClusterId, name: &str) -> Option<Generation> {
        let [epoch, after, begun] = numbers(name)?[..] else {
            return None;
        };
        let generation = Generation {
            cluster,
            epoch,
            after: Index(after),
            begun: begun.try_into().ok()?,
        };
        (generation.name() == name).then_some(generation)
    }

    fn name(&self) -> String {
        format!("{}-{:012}-{}", self.epoch, self.after.0, self.begun)
    }

    pub(crate) fn folder(&self) -> String {
        format!("{}/{}", cluster_folder(self.cluster), self.name())
    }
}

impl File {
    /// Returns `None` for a name that an archive does not use.
    pub(crate) fn parse(name: &str) -> Option<File> {
        match name {
            "group" => return Some(File::Group),
            "store-id" => return Some(File::StoreId),
            _ => {}
        }
        let (kind, rest) = name.split_once('-')?;
        let time = |number: u64| i64::try_from(number).ok();
        let file = match (kind, &numbers(rest)?[..]) {
            ("node", &[id]) => File::Node(NodeId(id)),
            ("catalog", &[micros]) => File::Catalog {
                time: time(micros)?,
            },
            ("dropped", &[micros]) => File::Dropped {
                time: time(micros)?,
            },
            ("complete", &[micros, index]) => File::Complete {
                time: time(micros)?,
                last_write: Index(index),
            },
            ("backup", &[micros]) => File::Backup {
                time: time(micros)?,
            },
            ("copy", &[id, number]) => File::Copy { id, number },
            ("log", &[after, upto]) => File::Segment {
                after: Index(after),
                upto: Index(upto),
            },
            ("chunk", &[index]) => File::Chunk(Index(index)),
            _ => return None,
        };
        (file.to_string() == name).then_some(file)
    }
}

impl fmt::Display for File {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            File::Group => write!(f, "group"),
            File::StoreId => write!(f, "store-id"),
            File::Node(id) => write!(f, "node-{}", id.0),
            File::Catalog { time } => write!(f, "catalog-{time}"),
            File::Dropped { time } => write!(f, "dropped-{time}"),
            File::Complete { time, last_write } => write!(f, "complete-{time}-{}", last_write.0),
            File::Backup { time } => write!(f, "backup-{time}"),
            File::Copy { id, number } => write!(f, "{}{number:06}", pieces_of(*id)),
            File::Segment { after, upto } => write!(f, "log-{:012}-{:012}", after.0, upto.0),
            File::Chunk(index) => write!(f, "chunk-{:012}", index.0),
        }
    }
}

fn numbers(text: &str) -> Option<Vec<u64>> {
    text.split('-').map(|digits| digits.parse().ok()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn file_names_round_trip_and_foreign_names_are_ignored() {
        let segment = File::Segment {
            after: Index(7),
            upto: Index(9),
        };
        for file in [
            File::Group,
            File::StoreId,
            File::Node(NodeId(3)),
            File::Backup { time: 5 },
            File::Complete {
                time: i64::MAX,
                last_write: Index(9),
            },
            File::Copy {
                id: u64::MAX,
                number: 0,
            },
            segment,
        ] {
            assert_eq!(File::parse(&file.to_string()), Some(file));
        }
        for name in [
            "",
            "log-7-9",
            "backup-5.new",
            "backup-+5",
            "chunk",
            "notes-1",
        ] {
            assert_eq!(File::parse(name), None, "{name}");
        }
    }
}
