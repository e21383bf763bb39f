//! What the proxy's directory remembers of each database. It never has a URL or a password.

use std::path::{Path, PathBuf};

use pyql_base::error::{Error, Result};
use pyql_base::runtime::Runtime;
use pyql_catalog::ScramVerifier;
use pyql_catalog::source::RoleOrigin;
use pyql_endpoint::directory::{failed, keep};
use pyql_types::id::ClusterId;
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

/// The file of the directory's first database, and the directory with a file for each other database.
const FIRST_FILE: &str = "proxy";
const OTHERS_DIRECTORY: &str = "databases";

/// How far a database has come.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Progress {
    #[serde(skip)]
    pub(super) file: PathBuf,
    /// The name of the source. It is empty if an earlier version has written the file.
    pub(super) name: String,
    /// The source's [server](super::database::Database::server) at the last start.
    pub(super) server: String,
    /// The data cluster. It is stored before any database joins.
    pub(super) cluster: Option<ClusterId>,
    /// Whether the data cluster has taken over the writes of the source.
    pub(super) has_served: bool,
    /// Whether the source was released, after which a restart does not take it back.
    pub(super) is_released: bool,
    /// The data cluster from which the source was released, before it has joined again.
    pub(super) former_cluster: Option<ClusterId>,
    /// The last password of the URL, so that a restart does not undo an ALTER USER.
    pub(super) password: Option<ScramVerifier>,
    /// The directory's [origin](super::origin::origin) at the last start.
    pub(super) origin: Option<u64>,
    /// Whether the last start had `--proxies`.
    pub(super) has_peers: bool,
    /// It outlasts the data cluster, so that later databases of the server get the same roles.
    pub(super) role_origin: Option<RoleOrigin>,
    /// Set if CREATE DATABASE has created the database, and no `--db` has named it since.
    pub(super) creation: Option<Creation>,
}

/// What CREATE DATABASE has done on the servers. It is stored before each step.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Creation {
    /// The name of the `--db` from whose URLs those of this database are derived.
    pub(super) parent: String,
    /// A random number for the temporary names, and for a lock in the servers.
    pub(super) number: i64,
    /// False until CREATE DATABASE has finished, and once DROP DATABASE has begun. The proxy removes
    /// such a database at its next start.
    pub(super) is_complete: bool,
    /// The source, and then the mirrors.
    pub(super) copies: Vec<ServerCopy>,
}

/// The source or a mirror of a created database.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct ServerCopy {
    /// Describes the parent's mirror on whose server it is; `None` for the source.
    pub(super) beside_mirror: Option<String>,
    pub(super) name: String,
    /// See [`pyql_agent::ServerDatabases::identity`]. It is stored before the database gets its name.
    /// Without it, pyql never drops the database of that name.
    pub(super) identity: Option<String>,
}

impl Creation {
    /// The name of a copy until its identity is stored. Nobody else creates a database of that name.
    pub(super) fn temporary_name(&self, position: usize) -> String {
        format!("pyql_creating_{:016x}_{position}", self.number)
    }
}

impl Progress {
    /// A missing file stands for a database that has not begun.
    pub(super) fn read(file: &Path) -> Result<Progress> {
        let read = match std::fs::read(file) {
            Ok(text) => serde_json::from_slice(&text).map_err(std::io::Error::from),
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(Progress::default()),
            Err(error) => Err(error),
        };
        Ok(Progress {
            file: file.to_owned(),
            ..read.map_err(|error| failed("read", file, &error))?
        })
    }

    /// All databases of a directory that have got further than their checks.
    pub(super) fn all(data: &Path) -> Result<Vec<Progress>> {
        let others = data.join(OTHERS_DIRECTORY);
        let mut files = Vec::new();
        if others.exists() {
            let unread = |error| failed("read", &others, &error);
            for entry in std::fs::read_dir(&others).map_err(unread)? {
                files.push(entry.map_err(unread)?.path());
            }
        }
        // A crash can leave a temporary file.
        files.retain(|file| file.extension().is_none());
        files.sort();
        files.insert(0, Progress::first_file(data));
        let read = files.iter().map(|file| Progress::read(file));
        let mut all = read.collect::<Result<Vec<_>>>()?;
        all.retain(|progress| {
            progress.cluster.or(progress.former_cluster).is_some() || progress.creation.is_some()
        });
        Ok(all)
    }

    pub(super) fn named(data: &Path, name: &str) -> Result<Option<Progress>> {
        let mut all = Progress::all(data)?.into_iter();
        Ok(all.find(|progress| progress.name == name))
    }

    pub(super) fn of_cluster(data: &Path, id: ClusterId) -> Result<Option<Progress>> {
        let mut all = Progress::all(data)?.into_iter();
        Ok(all.find(|progress| progress.cluster == Some(id)))
    }

    pub(super) fn first_file(data: &Path) -> PathBuf {
        data.join(FIRST_FILE)
    }

    pub(super) fn other_file(data: &Path, name: &str) -> PathBuf {
        data.join(OTHERS_DIRECTORY)
            .join(format!("{:016x}", xxh3_64(name.as_bytes())))
    }

    /// Records the release of a data cluster's source, if the directory is that of its proxy.
    pub(super) fn note_release(data: &Path, cluster: ClusterId, runtime: &Runtime) -> Result<()> {
        let Some(mut progress) = Progress::of_cluster(data, cluster)? else {
            return Ok(());
        };
        progress.is_released = true;
        progress.store(runtime)
    }

    /// Whether a CREATE DATABASE or DROP DATABASE has begun, and has not finished.
    pub(super) fn is_unfinished(&self) -> bool {
        let creation = self.creation.as_ref();
        creation.is_some_and(|creation| !creation.is_complete)
    }

    /// The value of `--rejoin` that takes a released source back. Its next data cluster has another code.
    pub(super) fn rejoin_code(&self) -> String {
        let id = self.cluster.map(|id| id.0).unwrap_or_default();
        format!("d{:08x}", xxh3_64(id.as_bytes()) as u32)
    }

    pub(super) fn store(&self, runtime: &Runtime) -> Result<()> {
        if let Some(directory) = self.file.parent().filter(|path| !path.exists()) {
            let disk = runtime.disk();
            let made = disk.create_directory(directory);
            made.and_then(|()| disk.sync_parent(directory))
                .map_err(|error| failed("make", directory, &error))?;
        }
        let text = serde_json::to_vec(self).map_err(|error| Error::internal(error.to_string()))?;
        keep(runtime, &self.file, &text)
    }
}
