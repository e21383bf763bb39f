//! A VFS that counts the temporary files of statements, which SQLite uses to
//! sort, group or store rows that do not fit into its caches. If a session
//! exceeds its limit, SQLite gets `SQLITE_FULL`, and the statement ends with
//! 53400.
//!
//! The database file itself may be read ahead; see [`super::read_ahead`].

use std::ffi::{CStr, c_int};

use pyql_base::limits::{TemporaryFile, scope};
use rusqlite::ffi::{self, sqlite3_int64};

use super::read_ahead::FileVersion;
use super::vfs::{Buffer, FileLayer, Io, OpenAction, UnderlyingFile};

pub(super) const NAME: &CStr = c"pyql-temporary";

/// Registers the VFS, once per process, and returns its name for opening connections.
pub fn name() -> &'static CStr {
    // Opening a connection reports that the VFS is missing.
    let _ = super::register();
    NAME
}

pub(super) enum ReaderFile {
    Temporary(TemporaryFile),
    Database(FileVersion),
    Wal,
}

impl FileLayer for ReaderFile {
    fn open(path: Option<&CStr>, flags: c_int) -> OpenAction<ReaderFile> {
        OpenAction::Layered(match (path, scope::limits()) {
            (None, Some(limits)) => ReaderFile::Temporary(TemporaryFile::new(&limits)),
            (Some(_), _) if flags & ffi::SQLITE_OPEN_MAIN_DB != 0 => {
                ReaderFile::Database(FileVersion::of_new_file())
            }
            _ if flags & ffi::SQLITE_OPEN_WAL != 0 => ReaderFile::Wal,
            _ => return OpenAction::Plain,
        })
    }

    fn read(&mut self, below: UnderlyingFile<'_>, buffer: Buffer<'_>, offset: sqlite3_int64) -> Io {
        match self {
            ReaderFile::Temporary(_) | ReaderFile::Wal => below.read(buffer, offset),
            ReaderFile::Database(version) => version.read(below, buffer, offset),
        }
    }

    fn write(&mut self, below: UnderlyingFile<'_>, bytes: &[u8], offset: sqlite3_int64) -> Io {
        let end = offset.saturating_add(bytes.len() as sqlite3_int64);
        let end = u64::try_from(end).unwrap_or(0);
        match self {
            ReaderFile::Database(version) => version.advance(),
            ReaderFile::Temporary(file) if end > file.bytes() => {
                if let Err(error) = file.resize(end) {
                    scope::end(error);
                    return Err(ffi::SQLITE_FULL);
                }
            }
            ReaderFile::Temporary(_) | ReaderFile::Wal => {}
        }
        below.write(bytes, offset)
    }

    fn truncate(&mut self, below: UnderlyingFile<'_>, size: sqlite3_int64) -> Io {
        below.truncate(size)?;
        let size = u64::try_from(size).unwrap_or(0);
        if let ReaderFile::Temporary(file) = self
            && size < file.bytes()
        {
            // Shrinking never fails.
            let _ = file.resize(size);
        }
        Ok(())
    }

    fn lock(&mut self, below: UnderlyingFile<'_>, level: c_int) -> Io {
        self.before_shm_lock(level)?;
        below.lock(level)
    }

    /// Invalidates the bytes that were read ahead, since every new snapshot begins with this lock.
    fn before_shm_lock(&mut self, _: c_int) -> Io {
        if let ReaderFile::Database(version) = self {
            version.advance();
        }
        Ok(())
    }
}
