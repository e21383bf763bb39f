//! Reads and writes the files of an archive.

use std::sync::Arc;

use pyql_base::error::{Error, Result, SqlState};
use pyql_base::msgpack;
use pyql_base::runtime::Runtime;
use pyql_store::{Location, Store};
use pyql_types::id::ClusterId;
use serde::Serialize;
use serde::de::DeserializeOwned;
use uuid::Uuid;

use crate::key::{ArchiveKey, FILE_BYTES_MAX, damaged};
use crate::layout::{CLUSTERS, File};

/// A store with the archives of any number of groups.
#[derive(Clone)]
pub struct ArchiveStore {
    store: Arc<Store>,
    key: ArchiveKey,
    runtime: Runtime,
}

/// The archive of one group. The names of its folders are relative to it.
#[derive(Clone)]
pub struct Archive {
    /// The id of the cluster that writes the archive, and the name of its folder in the store.
    pub group: Uuid,
    within: ArchiveStore,
}

impl ArchiveStore {
    /// Prepares access to a store. A wrong key shows only when a file is read.
    pub fn open(location: &Location, key: &ArchiveKey, runtime: &Runtime) -> Result<ArchiveStore> {
        Ok(ArchiveStore {
            store: Arc::new(Store::open(location, FILE_BYTES_MAX, runtime)?),
            key: key.clone(),
            runtime: runtime.clone(),
        })
    }

    /// The archive of the cluster with this id, which need not exist yet.
    pub fn of_group(&self, group: Uuid) -> Archive {
        Archive {
            group,
            within: self.clone(),
        }
    }

    /// Lists the archives in the store, ordered by the ids of their clusters.
    pub async fn archives(&self) -> Result<Vec<Archive>> {
        let groups = ids(self.store.folders("").await?).into_iter();
        Ok(groups.map(|group| self.of_group(group)).collect())
    }
}

impl Archive {
    pub(crate) fn runtime(&self) -> &Runtime {
        &self.within.runtime
    }

    /// Another cluster that has an archive in the same store.
    pub(crate) async fn other_cluster(&self) -> Result<Option<Uuid>> {
        let mut groups = self
            .within
            .archives()
            .await?
            .into_iter()
            .map(|archive| archive.group);
        Ok(groups.find(|group| *group != self.group))
    }

    fn path(&self, name: &str) -> String {
        match name {
            "" => self.group.to_string(),
            name => format!("{}/{name}", self.group),
        }
    }

    pub(crate) async fn folders(&self, folder: &str) -> Result<Vec<String>> {
        self.within.store.folders(&self.path(folder)).await
    }

    /// The data clusters that have a folder, also dropped ones.
    pub(crate) async fn clusters(&self) -> Result<Vec<ClusterId>> {
        let ids = ids(self.folders(CLUSTERS).await?);
        Ok(ids.into_iter().map(ClusterId).collect())
    }

    /// The files of a folder, in their order.
    pub(crate) async fn files(&self, folder: &str) -> Result<Vec<File>> {
        self.files_beginning(folder, "").await
    }

    /// The files of a folder whose names begin with a text, in their order.
    pub(crate) async fn files_beginning(&self, folder: &str, beginning: &str) -> Result<Vec<File>> {
        let names = self
            .within
            .store
            .files(&self.path(folder), beginning)
            .await?;
        let mut files: Vec<_> = names.iter().filter_map(|name| File::parse(name)).collect();
        files.sort();
        Ok(files)
    }

    /// Writes a file. `content` runs on another thread.
    pub(crate) async fn write(
        &self,
        folder: &str,
        file: File,
        content: impl FnOnce() -> Result<Vec<u8>> + Send + 'static,
    ) -> Result<()> {
        let folder = self.path(folder);
        let key = self.within.key.clone();
        let path = format!("{folder}/{file}");
        let sealed = self
            .runtime()
            .blocking(move || key.seal(&path, &content()?))
            .await?;
        self.within
            .store
            .write(&folder, &file.to_string(), sealed)
            .await
    }

    /// Writes a record as MessagePack with named fields.
    pub(crate) async fn put(
        &self,
        folder: &str,
        file: File,
        record: impl Serialize + Send + 'static,
    ) -> Result<()> {
        let encode =
            move || msgpack::encode(&record).map_err(|error| Error::internal(error.to_string()));
        self.write(folder, file, encode).await
    }

    /// Reads the content of a file, and passes it with its path to a function on another thread.
    /// Fails with XX001 if the file is missing or damaged.
    pub(crate) async fn read<T: Send + 'static>(
        &self,
        folder: &str,
        file: File,
        then: impl FnOnce(&str, Vec<u8>) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let folder = self.path(folder);
        let key = self.within.key.clone();
        let path = format!("{folder}/{file}");
        let sealed = self.within.store.read(&folder, &file.to_string()).await?;
        let sealed = sealed.ok_or_else(|| damaged(&path, "is missing"))?;
        self.runtime()
            .blocking(move || then(&path, key.open(&path, sealed)?))
            .await
    }

    pub(crate) async fn get<T: DeserializeOwned + Send + 'static>(
        &self,
        folder: &str,
        file: File,
    ) -> Result<T> {
        self.read(folder, file, |path, content| {
            msgpack::decode(&content).map_err(|_| damaged(path, "is of a later version of pyql"))
        })
        .await
    }

    /// Deletes files in this order, and then their folder if it is empty.
    pub(crate) async fn delete(&self, folder: &str, files: &[File]) -> Result<()> {
        let names: Vec<_> = files.iter().map(File::to_string).collect();
        self.within.store.delete(&self.path(folder), &names).await
    }
}

fn ids(names: Vec<String>) -> Vec<Uuid> {
    let mut ids: Vec<_> = names
        .iter()
        .filter_map(|name| Uuid::parse_str(name).ok())
        .collect();
    ids.sort();
    ids
}

/// Returns `None` for a file that is missing or damaged.
pub(crate) fn unless_damaged<T>(read: Result<T>) -> Result<Option<T>> {
    match read {
        Err(error) if error.state() == SqlState::DATA_CORRUPTED => Ok(None),
        read => read.map(Some),
    }
}
