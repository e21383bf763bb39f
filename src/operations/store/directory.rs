//! A store in a directory.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use pyql_base::error::{Error, Result, SqlState};
use pyql_base::runtime::Runtime;

use crate::Listed;
use crate::transport::too_long;

pub(crate) struct Directory {
    pub(crate) root: PathBuf,
    pub(crate) file_bytes_max: usize,
    pub(crate) runtime: Runtime,
}

impl Directory {
    /// Runs work on the path of a folder, on a thread that may wait for the disk.
    pub(crate) async fn at<T: Send + 'static>(
        self: &Arc<Self>,
        folder: &str,
        work: impl FnOnce(&Directory, &Path) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let own = self.clone();
        let path = self.root.join(folder);
        self.runtime.blocking(move || work(&own, &path)).await
    }

    pub(crate) fn read(&self, path: &Path) -> Result<Option<Vec<u8>>> {
        let disk = self.runtime.disk();
        if disk
            .length(path)
            .is_ok_and(|length| length > self.file_bytes_max as u64)
        {
            return Err(too_long(path.display()));
        }
        match disk.read(path) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            read => read.map(Some).map_err(|error| failed(path, &error)),
        }
    }

    pub(crate) fn write(&self, folder: &Path, file: &str, bytes: &[u8]) -> Result<()> {
        let disk = self.runtime.disk();
        let is_missing = |folder: &&Path| !folder.as_os_str().is_empty() && !disk.exists(folder);
        let missing: Vec<_> = folder.ancestors().take_while(is_missing).collect();
        for folder in missing.into_iter().rev() {
            let made = disk.create_directory(folder);
            let made = made.and_then(|()| disk.sync_parent(folder));
            made.map_err(|error| failed(folder, &error))?;
        }
        let path = folder.join(file);
        disk.write(&path, bytes)
            .map_err(|error| failed(&path, &error))
    }

    pub(crate) fn delete(&self, folder: &Path, files: &[String]) -> Result<()> {
        for path in files.iter().map(|file| folder.join(file)) {
            let removed = self.runtime.disk().remove(&path);
            removed.map_err(|error| failed(&path, &error))?;
        }
        // This fails if it has other files.
        let _ = std::fs::remove_dir(folder);
        Ok(())
    }
}

pub(crate) fn list(path: &Path, listed: Listed) -> Result<Vec<String>> {
    let entries = match std::fs::read_dir(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries.and_then(Iterator::collect::<std::io::Result<Vec<_>>>),
    };
    let entries = entries.map_err(|error| failed(path, &error))?.into_iter();
    let wanted = entries.filter(|entry| entry.path().is_dir() == (listed == Listed::Folders));
    Ok(wanted
        .filter_map(|entry| entry.file_name().into_string().ok())
        .collect())
}

fn failed(path: &Path, error: &std::io::Error) -> Error {
    Error::new(SqlState::IO_ERROR, format!("{}: {error}", path.display()))
}
