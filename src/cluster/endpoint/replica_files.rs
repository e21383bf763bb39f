//! The names of the files in which a node stores its replicas: `CLUSTER-REPLICA.db`.

use std::path::{Path, PathBuf};

use pyql_base::runtime::Runtime;
use pyql_engine::copy::{beside, remove_leftovers};
use pyql_types::id::{ClusterId, ReplicaId};

/// The extension of replica files.
const ENDING: &str = ".db";

/// The path of a replica's file.
pub fn path(directory: &Path, cluster: ClusterId, replica: ReplicaId) -> PathBuf {
    directory.join(format!("{cluster}-{replica}{ENDING}"))
}

/// Deletes the files of a replica that is closed, so that they stay away after a power loss.
pub fn remove(runtime: &Runtime, path: &Path) -> std::io::Result<()> {
    remove_leftovers(path).map_err(std::io::Error::other)?;
    for ending in ["", "-wal", "-shm", ".kept"] {
        runtime.disk().remove(&beside(path, ending))?;
    }
    runtime.disk().sync_parent(path)
}

/// The replicas that have a file in a directory.
pub fn replicas(directory: &Path) -> Vec<(ClusterId, ReplicaId)> {
    let entries = std::fs::read_dir(directory).into_iter().flatten().flatten();
    let ids = entries.filter_map(|entry| {
        let name = entry.file_name().into_string().ok()?;
        let (cluster, replica) = name.strip_suffix(ENDING)?.rsplit_once('-')?;
        Some((
            ClusterId(cluster.parse().ok()?),
            ReplicaId(replica.parse().ok()?),
        ))
    });
    let mut ids: Vec<_> = ids.collect();
    ids.sort_by_key(|(_, replica)| *replica);
    ids
}

#[cfg(test)]
mod tests {
    use pyql_engine::copy::copy_path;

    use super::*;

    #[tokio::test]
    async fn copies_are_removed_with_their_replica() {
        let directory = tempfile::tempdir().unwrap();
        let [removed, other] = ["x-1.db", "x-10.db"].map(|name| directory.path().join(name));
        let copies = [&removed, &other].map(|path| copy_path(path, 7));
        for copy in &copies {
            std::fs::write(copy, "rows").unwrap();
        }
        remove(&Runtime::real(), &removed).unwrap();
        assert_eq!(copies.map(|path| path.exists()), [false, true]);
    }
}
