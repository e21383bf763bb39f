//! The files with a [`Progress`] that is not in the system log yet: the node does not run, or a node of
//! 0.6.0 remains. That version keeps all its records in these files, and reads them after a rollback.

use std::path::{Path, PathBuf};

use pyql_base::error::{Error, Result};
use pyql_base::runtime::Runtime;
use pyql_catalog::proxied::{Creation, Progress, ServerCopy, Stage};
use pyql_catalog::source::RoleOrigin;
use pyql_catalog::{Catalog, ScramVerifier};
use pyql_endpoint::directory::{failed, keep};
use pyql_types::id::ClusterId;
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

/// The file of the first database of 0.5.0 and 0.6.0, and the directory with a file for each other database.
const FIRST_FILE: &str = "proxy";
const OTHERS_DIRECTORY: &str = "databases";

/// A record in the form of 0.6.0.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct Stored {
    /// 0.5.0 has stored no name.
    name: String,
    server: String,
    cluster: Option<ClusterId>,
    has_served: bool,
    is_released: bool,
    /// The data cluster from which the source was released, while it joins again.
    former_cluster: Option<ClusterId>,
    password: Option<ScramVerifier>,
    role_origin: Option<RoleOrigin>,
    creation: Option<StoredCreation>,
    /// Only 0.6.0 uses the last two fields.
    origin: Option<u64>,
    has_peers: bool,
}

#[derive(Serialize, Deserialize)]
struct StoredCreation {
    parent: String,
    number: i64,
    is_complete: bool,
    copies: Vec<ServerCopy>,
}

impl Stored {
    /// `None` unless the database has got further than its checks.
    fn into_progress(self, catalog: &Catalog) -> Option<Progress> {
        let cluster = self.cluster.or(self.former_cluster);
        let stage = match &self.creation {
            None if cluster.is_none() => return None,
            Some(stored) if !stored.is_complete => Stage::Creating,
            _ if self.is_released || self.cluster.is_none() => Stage::Released,
            _ if self.has_served => Stage::Serving,
            _ => Stage::Importing,
        };
        let name = match cluster.and_then(|id| catalog.cluster(id)) {
            Some(entry) if self.name.is_empty() => entry.name.clone(),
            _ => self.name,
        };
        // A proxy that has joined others has never chosen an origin.
        let logged = catalog.proxied.get(&name);
        let logged_origin = logged.and_then(|logged| logged.role_origin.clone());
        Some(Progress {
            name,
            server: self.server,
            cluster,
            stage,
            password: self.password,
            role_origin: self.role_origin.or(logged_origin),
            creation: self.creation.map(|stored| Creation {
                parent: stored.parent,
                number: stored.number,
                copies: stored.copies,
            }),
        })
    }
}

/// The records in the files of a directory.
pub(super) fn read(data: &Path, catalog: &Catalog) -> Result<Vec<Progress>> {
    let all = files(data)?.into_iter();
    Ok(all
        .filter_map(|(_, stored)| stored.into_progress(catalog))
        .collect())
}

/// Replaces the file of a record's name or data cluster, or adds a file.
pub(super) fn store(data: &Path, progress: &Progress, runtime: &Runtime) -> Result<()> {
    let is_same = |stored: &Stored| {
        stored.name == progress.name
            || stored.cluster.is_some() && stored.cluster == progress.cluster
    };
    let earlier = files(data)?.into_iter().find(|(_, stored)| is_same(stored));
    let (file, earlier) = earlier.unwrap_or_else(|| {
        let name = format!("{:016x}", xxh3_64(progress.name.as_bytes()));
        (data.join(OTHERS_DIRECTORY).join(name), Stored::default())
    });
    if let Some(directory) = file.parent().filter(|path| !path.exists()) {
        let disk = runtime.disk();
        let made = disk.create_directory(directory);
        made.and_then(|()| disk.sync_parent(directory))
            .map_err(|error| failed("make", directory, &error))?;
    }
    let stored = Stored {
        name: progress.name.clone(),
        server: progress.server.clone(),
        cluster: progress.cluster,
        has_served: !matches!(progress.stage, Stage::Importing | Stage::Creating),
        is_released: progress.stage == Stage::Released,
        former_cluster: None,
        password: progress.password.clone(),
        role_origin: progress.role_origin.clone(),
        creation: progress.creation.clone().map(|creation| StoredCreation {
            parent: creation.parent,
            number: creation.number,
            is_complete: !progress.is_unfinished(),
            copies: creation.copies,
        }),
        origin: earlier.origin,
        has_peers: earlier.has_peers,
    };
    let text = serde_json::to_vec(&stored).map_err(|error| Error::internal(error.to_string()))?;
    keep(runtime, &file, &text)
}

/// Removes the file of a name.
pub(super) fn remove(data: &Path, name: &str, runtime: &Runtime) -> Result<()> {
    let all = files(data)?.into_iter();
    all.filter(|(_, stored)| stored.name == name)
        .try_for_each(|(file, _)| remove_file(&file, runtime))
}

pub(super) fn remove_all(data: &Path, runtime: &Runtime) -> Result<()> {
    let all = files(data)?;
    all.iter()
        .try_for_each(|(file, _)| remove_file(file, runtime))
}

fn remove_file(file: &Path, runtime: &Runtime) -> Result<()> {
    let disk = runtime.disk();
    let removed = disk.remove(file).and_then(|()| disk.sync_parent(file));
    removed.map_err(|error| failed("remove", file, &error))
}

fn files(data: &Path) -> Result<Vec<(PathBuf, Stored)>> {
    let others = data.join(OTHERS_DIRECTORY);
    let mut paths = vec![data.join(FIRST_FILE)];
    if others.exists() {
        let unread = |error| failed("read", &others, &error);
        for entry in std::fs::read_dir(&others).map_err(unread)? {
            paths.push(entry.map_err(unread)?.path());
        }
    }
    // A crash can leave a temporary file.
    paths.retain(|path| path.extension().is_none() && path.exists());
    let read = paths.into_iter().map(|path| {
        let text = std::fs::read(&path).map_err(|error| failed("read", &path, &error))?;
        let stored = serde_json::from_slice(&text);
        let stored = stored.map_err(|error| failed("read", &path, &error.into()))?;
        Ok((path, stored))
    });
    read.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const CREATED: &str = r#"{"name":"x","server":"db1:5432","cluster":"00000000-0000-0000-0000-000000000007",
        "has_served":true,"is_released":false,"former_cluster":null,"password":null,
        "origin":1799587200123456789,"has_peers":true,"role_origin":null,"creation":{"parent":"shop",
        "number":-5,"is_complete":true,"copies":[{"beside_mirror":null,"name":"x","identity":"1"}]}}"#;

    #[tokio::test]
    async fn file_of_0_6_is_read_and_keeps_its_form() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join(FIRST_FILE);
        std::fs::write(&file, CREATED).unwrap();
        let found = read(directory.path(), &Catalog::default()).unwrap();
        assert_eq!(found[0].stage, Stage::Serving);

        store(directory.path(), &found[0], &Runtime::real()).unwrap();
        let json = |text: &str| serde_json::from_str::<serde_json::Value>(text).unwrap();
        assert_eq!(
            json(&std::fs::read_to_string(&file).unwrap()),
            json(CREATED)
        );
    }
}
