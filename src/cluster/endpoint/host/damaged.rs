//! The directory `damaged`, in which a node keeps the files of damaged members for its operator.
//! The node never reads or deletes them.

use std::io;
use std::path::{Path, PathBuf};

use pyql_macros::boxed_async;
use pyql_types::id::{ClusterId, ReplicaId};

use super::Host;
use crate::replica_files;

/// The name of the directory, which is beside that of the replicas.
const DIRECTORY: &str = "damaged";

impl Host {
    /// The directory for the files of a member. It may not exist.
    pub fn kept_directory(&self, cluster: ClusterId, number: u64) -> PathBuf {
        self.directory
            .with_file_name(DIRECTORY)
            .join(format!("{cluster}-{number}"))
    }

    /// The directories with files of damaged members, and their data clusters.
    pub fn kept_directories(&self) -> Vec<(ClusterId, PathBuf)> {
        let entries = std::fs::read_dir(self.directory.with_file_name(DIRECTORY));
        let kept = entries.into_iter().flatten().flatten().filter_map(|entry| {
            let name = entry.file_name().into_string().ok()?;
            Some((
                ClusterId(name.rsplit_once('-')?.0.parse().ok()?),
                entry.path(),
            ))
        });
        kept.collect()
    }

    /// The replicas of a data cluster that have a file on this node.
    pub fn files_of(&self, cluster: ClusterId) -> Vec<ReplicaId> {
        let files = self.files.lock();
        files
            .iter()
            .filter(|file| *file.1 == cluster)
            .map(|file| *file.0)
            .collect()
    }

    /// Moves the replicas of a data cluster into a directory. Its log must be closed.
    #[boxed_async]
    pub async fn set_aside(&self, cluster: ClusterId, target: &Path) -> io::Result<()> {
        self.close_cluster(cluster).await;
        let disk = self.runtime.disk();
        for id in self.files_of(cluster) {
            disk.create_directory(target)?;
            let paths = [self.directory.as_path(), target]
                .map(|directory| replica_files::path(directory, cluster, id));
            // The database comes last, so that an interrupted move is repeated.
            for extension in ["db.kept", "db-wal", "db"] {
                let [from, to] = paths.each_ref().map(|path| path.with_extension(extension));
                if disk.exists(&from) {
                    disk.rename(&from, &to)?;
                }
            }
            replica_files::remove(&self.runtime, &paths[0])?;
            self.files.lock().remove(&id);
        }
        Ok(())
    }
}
