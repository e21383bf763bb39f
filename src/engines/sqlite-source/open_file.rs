//! Notices that a source file was replaced or removed. SQLite would go on writing to the old file.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use pyql_base::platform::file_status;
use pyql_db_server::connection::Result;
use pyql_engine::StorageError;
use pyql_engine::copy::beside;

/// The source files that this process has open.
static OPEN: Mutex<Vec<Weak<FileIdentity>>> = Mutex::new(Vec::new());

/// A path, with the file that it has named.
struct FileIdentity {
    path: PathBuf,
    device: u64,
    inode: u64,
}

impl FileIdentity {
    fn of(path: PathBuf) -> Option<FileIdentity> {
        let found = file_status(&path).ok()?;
        Some(FileIdentity {
            path,
            device: found.device,
            inode: found.inode,
        })
    }

    fn check(&self) -> Result<()> {
        let path = self.path.display();
        let fate = match file_status(&self.path) {
            Ok(found) if found.device == self.device && found.inode == self.inode => return Ok(()),
            Ok(_) => "replaced",
            Err(error) if error.kind() == ErrorKind::NotFound => "removed",
            Err(error) => return Err(StorageError::failed(format!("{path}: {error}"))),
        };
        Err(StorageError::failed(format!(
            "{path} was {fate} while pyql had it open: put the right file there, and restart the proxy or the agent"
        )))
    }
}

/// The files that a connection works with.
pub(super) struct OpenFile {
    database: Option<Arc<FileIdentity>>,
    log: Option<FileIdentity>,
}

impl OpenFile {
    /// Precedes the opening of a connection. Fails as long as another connection has a former file at
    /// this path open, since both files would share one write-ahead log.
    pub(super) fn at(path: &Path) -> Result<OpenFile> {
        let mut open = OPEN.lock();
        open.retain(|file| file.strong_count() > 0);
        let mut database = open
            .iter()
            .filter_map(Weak::upgrade)
            .find(|file| file.path == path);
        if database.is_none() {
            database = FileIdentity::of(path.to_owned()).map(Arc::new);
            open.extend(database.as_ref().map(Arc::downgrade));
        }
        let file = OpenFile {
            database,
            log: None,
        };
        file.check().map(|()| file)
    }

    /// Also checks the write-ahead log from now on. The connection must have read from the file, so
    /// that SQLite itself does not remove the log any more.
    pub(super) fn watch_log(&mut self) {
        let resolved = self
            .database
            .as_ref()
            .and_then(|file| file.path.canonicalize().ok());
        self.log = resolved.and_then(|path| FileIdentity::of(beside(&path, "-wal")));
    }

    /// Fails unless the paths still name the same files.
    pub(super) fn check(&self) -> Result<()> {
        let mut files = self.database.as_deref().into_iter().chain(&self.log);
        files.try_for_each(FileIdentity::check)
    }
}
