//! Derives from the replicas' files a lower bound for the end of the log, before the log is
//! opened.
//!
//! If the log was lost or restored from an older copy, replicas that are ahead
//! of it would wrongly be taken for replicas at the same index. Since a single
//! file may be damaged, the index that most replicas of a data cluster have
//! applied is used.

use std::collections::BTreeMap;
use std::path::Path;

use pyql_endpoint::replica_files::{path, replicas};
use pyql_sqlite::position;
use pyql_types::id::{ClusterId, Index, ReplicaId};

/// The number of files that are read at once, each of which waits for the disk several times.
const READERS_MAX: usize = 16;

/// For each data cluster, the highest index that most of its replicas have applied.
pub fn applied_by_most(directory: &Path) -> BTreeMap<ClusterId, Index> {
    let mut clusters: BTreeMap<ClusterId, Vec<Index>> = BTreeMap::new();
    for (cluster, applied) in applied_by_each(directory) {
        // An unreadable file is ignored here; it will be repaired.
        if let Some(applied) = applied {
            clusters.entry(cluster).or_default().push(applied);
        }
    }
    let most = clusters.into_iter().filter_map(|(cluster, mut applied)| {
        applied.sort_unstable_by(|a, b| b.cmp(a));
        Some((cluster, *applied.get(applied.len() / 2)?))
    });
    most.collect()
}

fn applied_by_each(directory: &Path) -> Vec<(ClusterId, Option<Index>)> {
    let read = |part: &[(ClusterId, ReplicaId)]| {
        let one = |&(cluster, replica): &_| {
            (cluster, applied_in_file(&path(directory, cluster, replica)))
        };
        part.iter().map(one).collect::<Vec<_>>()
    };
    let replicas = replicas(directory);
    let parts = replicas.chunks(replicas.len().div_ceil(READERS_MAX).max(READERS_MAX));
    if parts.len() <= 1 {
        return read(&replicas);
    }
    std::thread::scope(|scope| {
        let start = |part| std::thread::Builder::new().spawn_scoped(scope, move || read(part));
        let readers: Vec<_> = parts.map(|part| (part, start(part))).collect();
        let found = readers.into_iter().map(|(part, reader)| match reader {
            Ok(reader) => reader.join().expect("reading does not panic"),
            Err(_) => read(part),
        });
        found.flatten().collect()
    })
}

/// The applied index of a file, if it can be read.
pub fn applied_in_file(path: &Path) -> Option<Index> {
    position::applied_in(path).ok()
}

#[cfg(test)]
mod tests {
    use pyql_sqlite::writer::Writer;

    use super::*;

    #[test]
    fn most_replicas_decide() {
        let directory = tempfile::tempdir().unwrap();
        let cluster = ClusterId(uuid::Uuid::from_u128(7));
        let make = |replica: u64, applied: u64| {
            let path = path(directory.path(), cluster, ReplicaId(replica));
            drop(Writer::open(&path, Index(applied)).unwrap());
        };
        assert!(applied_by_most(directory.path()).is_empty());
        make(0, 10);
        assert_eq!(applied_by_most(directory.path())[&cluster], Index(10));
        make(1, 12);
        make(2, u64::from(u32::MAX));
        assert_eq!(applied_by_most(directory.path())[&cluster], Index(12));
        std::fs::write(directory.path().join("x-9.db"), "no database").unwrap();
        std::fs::write(directory.path().join("other"), "").unwrap();
        assert_eq!(applied_by_most(directory.path())[&cluster], Index(12));
        assert!(applied_by_most(Path::new("/nowhere")).is_empty());
        (3..41).for_each(|replica| make(replica, 100 + replica));
        assert_eq!(applied_by_most(directory.path())[&cluster], Index(121));
    }
}
