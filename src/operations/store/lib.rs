//! File storage for backups and the archive: a local directory, or a prefix in an S3 bucket.
//!
//! A file is written completely and durably, or not at all. Folders can be nested, with `/` in
//! their names, and the empty name stands for the store itself.
//!
//! A [`Store`] knows nothing of what the files contain.

mod credentials;
mod directory;
mod http;
mod s3;
mod transport;

use std::sync::Arc;

use pyql_base::error::Result;
use pyql_base::runtime::Runtime;

use directory::Directory;
use s3::S3;
pub use s3::S3Server;
pub use transport::{invalid_argument, read_body, request_failed};

/// Where a store is.
#[derive(Clone, Debug)]
pub struct Location {
    /// A directory, or `s3://BUCKET/PREFIX`.
    pub address: String,
    /// The server for an `s3://` address. A directory ignores it.
    pub s3: S3Server,
}

/// An open directory or S3 prefix. Its methods fail with `io_error` (58030), or with a retryable
/// error if S3 stays unreachable.
pub struct Store(Backend);

/// What a listing contains.
#[derive(Clone, Copy, PartialEq)]
enum Listed {
    Folders,
    Files,
}

enum Backend {
    Directory(Arc<Directory>),
    S3(Box<S3>),
}

impl Store {
    /// Opens a store without using it yet. Longer files than `file_bytes_max` count as damaged.
    pub fn open(location: &Location, file_bytes_max: usize, runtime: &Runtime) -> Result<Store> {
        let address = location.address.as_str();
        match address.split_once("://") {
            Some(("s3", rest)) => {
                let s3 = S3::open(rest, &location.s3, file_bytes_max)?;
                Ok(Store(Backend::S3(Box::new(s3))))
            }
            None if std::path::Path::new(address).is_file() => Err(invalid_argument(format!(
                "{address} is a file, not a directory"
            ))),
            None if !address.is_empty() && address != "-" => {
                Ok(Store(Backend::Directory(Arc::new(Directory {
                    root: address.into(),
                    file_bytes_max,
                    runtime: runtime.clone(),
                }))))
            }
            _ => Err(invalid_argument(
                "expected a directory or s3://BUCKET/PREFIX",
            )),
        }
    }

    /// Fails if the store is a directory that does not exist.
    pub fn existing(self) -> Result<Store> {
        match &self.0 {
            Backend::Directory(store) if !store.runtime.disk().exists(&store.root) => {
                Err(invalid_argument(format!(
                    "the directory {} does not exist",
                    store.root.display()
                )))
            }
            _ => Ok(self),
        }
    }

    /// The names of the folders in a folder, in no order.
    pub async fn folders(&self, folder: &str) -> Result<Vec<String>> {
        self.list(folder, "", Listed::Folders).await
    }

    /// The names of the files in a folder that start with `prefix`, in no order.
    pub async fn files(&self, folder: &str, prefix: &str) -> Result<Vec<String>> {
        self.list(folder, prefix, Listed::Files).await
    }

    async fn list(&self, folder: &str, prefix: &str, listed: Listed) -> Result<Vec<String>> {
        match &self.0 {
            Backend::Directory(store) => {
                let mut names = store
                    .at(folder, move |_, path| directory::list(path, listed))
                    .await?;
                names.retain(|name| name.starts_with(prefix));
                Ok(names)
            }
            Backend::S3(bucket) => bucket.list(folder, prefix, listed).await,
        }
    }

    /// Reads a file; `None` if it does not exist.
    pub async fn read(&self, folder: &str, file: &str) -> Result<Option<Vec<u8>>> {
        match &self.0 {
            Backend::Directory(store) => {
                let file = file.to_owned();
                store
                    .at(folder, move |store, path| store.read(&path.join(file)))
                    .await
            }
            Backend::S3(bucket) => bucket.read(folder, file).await,
        }
    }

    /// Creates or replaces a file, atomically and durably. Missing folders are created.
    pub async fn write(&self, folder: &str, file: &str, bytes: Vec<u8>) -> Result<()> {
        match &self.0 {
            Backend::Directory(store) => {
                let file = file.to_owned();
                store
                    .at(folder, move |store, path| store.write(path, &file, &bytes))
                    .await
            }
            Backend::S3(bucket) => bucket.write(folder, file, bytes).await,
        }
    }

    /// Deletes files in this order, and then their folder if it is empty.
    pub async fn delete(&self, folder: &str, files: &[String]) -> Result<()> {
        match &self.0 {
            Backend::Directory(store) => {
                let files = files.to_vec();
                store
                    .at(folder, move |store, path| store.delete(path, &files))
                    .await
            }
            Backend::S3(bucket) => {
                for file in files {
                    bucket.delete(folder, file).await?;
                }
                Ok(())
            }
        }
    }
}
