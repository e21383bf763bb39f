//! A store for backups: a directory, or a prefix in S3. It has a folder for each backup.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use pyql_backup::format::{PART_BYTES_MAX, damaged};
use pyql_base::error::{Error, Result, SqlState};
use pyql_base::runtime::Runtime;

use super::s3::{S3, S3Flags};
use super::transport::wrong;

/// The store that stands for standard input or output.
pub(super) const STANDARD: &str = "-";

pub(super) enum BackupStore {
    Directory(PathBuf, Runtime),
    S3(Box<S3>),
}

impl BackupStore {
    pub(super) fn open(location: &str, flags: &S3Flags, runtime: &Runtime) -> Result<BackupStore> {
        match location.split_once("://") {
            Some(("s3", rest)) => Ok(BackupStore::S3(Box::new(S3::open(rest, flags, runtime)?))),
            None if std::path::Path::new(location).is_file() => {
                let error = wrong(format!("{location} is a file, not a directory"));
                Err(error.hint("To read a stream, use --from - < FILE."))
            }
            None if !location.is_empty() && location != STANDARD => {
                Ok(BackupStore::Directory(location.into(), runtime.clone()))
            }
            _ => Err(wrong("expected a directory or s3://BUCKET/PREFIX")),
        }
    }

    /// Opens a store from which backups are to be read.
    pub(super) fn open_existing(
        location: &str,
        flags: &S3Flags,
        runtime: &Runtime,
    ) -> Result<BackupStore> {
        match BackupStore::open(location, flags, runtime)? {
            BackupStore::Directory(path, _) if !runtime.disk().exists(&path) => {
                Err(wrong(format!("the directory {location} does not exist")))
            }
            store => Ok(store),
        }
    }

    /// The names in a folder, or with an empty name in the store itself: of folders, or of files.
    pub(super) async fn list(&self, folder: &str, folders: bool) -> Result<Vec<String>> {
        let path = match self {
            BackupStore::Directory(root, _) => root.join(folder),
            BackupStore::S3(s3) => return s3.list(folder, folders).await,
        };
        let entries = match std::fs::read_dir(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
            entries => entries.and_then(Iterator::collect::<std::io::Result<Vec<_>>>),
        };
        let entries = entries.map_err(|error| failed(&path, &error))?.into_iter();
        let wanted = entries.filter(|it| it.path().is_dir() == folders);
        Ok(wanted
            .filter_map(|it| it.file_name().into_string().ok())
            .collect())
    }

    /// Reads a file; `None` if it does not exist.
    pub(super) async fn read(&self, folder: &str, file: &str) -> Result<Option<Vec<u8>>> {
        let (path, disk) = match self {
            BackupStore::Directory(root, runtime) => (root.join(folder).join(file), runtime.disk()),
            BackupStore::S3(s3) => return s3.read(folder, file).await,
        };
        if disk
            .length(&path)
            .is_ok_and(|it| it > PART_BYTES_MAX as u64)
        {
            return Err(damaged(format!("{} is too long", path.display())));
        }
        match disk.read(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            read => read.map(Some).map_err(|error| failed(&path, &error)),
        }
    }

    /// Writes a file completely and durably, or not at all.
    pub(super) async fn write(&self, folder: &str, file: &str, bytes: Vec<u8>) -> Result<()> {
        let (folder, disk) = match self {
            BackupStore::Directory(root, runtime) => (root.join(folder), runtime.disk()),
            BackupStore::S3(s3) => return s3.write(folder, file, bytes).await,
        };
        if !disk.exists(&folder) {
            let made = disk
                .create_directory(&folder)
                .and_then(|()| disk.sync_parent(&folder));
            made.map_err(|error| failed(&folder, &error))?;
        }
        let path = folder.join(file);
        disk.write(&path, &bytes)
            .map_err(|error| failed(&path, &error))
    }

    /// Deletes files in this order, and then their folder if it is empty.
    pub(super) async fn delete(&self, folder: &str, files: &[String]) -> Result<()> {
        for file in files {
            match self {
                BackupStore::Directory(root, runtime) => {
                    let path = root.join(folder).join(file);
                    runtime
                        .disk()
                        .remove(&path)
                        .map_err(|error| failed(&path, &error))?;
                }
                BackupStore::S3(s3) => s3.delete(folder, file).await?,
            }
        }
        if let BackupStore::Directory(root, _) = self {
            let _ = std::fs::remove_dir(root.join(folder));
        }
        Ok(())
    }
}

fn failed(path: &Path, error: &std::io::Error) -> Error {
    Error::new(SqlState::IO_ERROR, format!("{}: {error}", path.display()))
}
