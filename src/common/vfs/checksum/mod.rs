//! Page checksums, stored where SQLite's checksum VFS has them: <https://sqlite.org/cksumvfs.html>.
//! Its sum is not used, because that accepts a zeroed or misplaced page, and cannot locate a flipped bit.
//!
//! A database has checksums if it [reserves](reserve) the last eight bytes of each page. A page is
//! *sealed* with its checksum when it is written to the file or to the write-ahead log. Reading a
//! page that does not match fails with `SQLITE_CORRUPT`, and marks the file as
//! [damaged](is_damaged).
//!
//! Other programs can read such a database and run its checkpoints. Pages that they change count as
//! damaged.
//!
//! Not detected: an intact page that is outdated.

mod layer;
mod recovery;
mod seal;
mod sum;

use std::collections::BTreeSet;
use std::ffi::{CStr, c_int};
use std::fs::File;
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use rusqlite::{Connection, ffi};

pub(crate) use layer::Checked;
pub use recovery::{WalState, prepare_wal};
pub use seal::seal;
use seal::{SEAL_BYTES, bind, is_sealed, number_at, reserves_seal};
pub(crate) use sum::FRAME_HEADER_BYTES;
use sum::{HEADER_BYTES, page_bytes};

/// The offset of the page that SQLite reserves for locks, and never writes.
const LOCK_PAGE_AT: u64 = 1 << 30;

/// The name of a VFS that neither verifies nor writes checksums.
pub const UNCHECKED_VFS: &CStr = c"unix";

static DAMAGED: Mutex<BTreeSet<FileId>> = Mutex::new(BTreeSet::new());
static EXEMPT: Mutex<BTreeSet<PathBuf>> = Mutex::new(BTreeSet::new());
static CORRECTING: Mutex<BTreeSet<PathBuf>> = Mutex::new(BTreeSet::new());

/// Whether `DAMAGED` has an entry, so that reads need not lock it.
static HAS_DAMAGED: AtomicBool = AtomicBool::new(false);

/// Identifies a database file, also after another file has taken its path.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct FileId(u64, u64);

impl FileId {
    /// Identifies the file that has this path now.
    fn of(path: &Path) -> Option<FileId> {
        path.metadata()
            .ok()
            .map(|metadata| FileId(metadata.dev(), metadata.ino()))
    }

    /// Returns whether the mark has changed.
    fn set_damaged(self, is_damaged: bool) -> bool {
        let mut damaged = DAMAGED.lock();
        let has_changed = if is_damaged {
            damaged.insert(self)
        } else {
            damaged.remove(&self)
        };
        HAS_DAMAGED.store(!damaged.is_empty(), Ordering::Release);
        has_changed
    }
}

/// Whether any connection of this process has read a damaged page of the database at this path.
pub fn is_damaged(path: &Path) -> bool {
    HAS_DAMAGED.load(Ordering::Acquire)
        && FileId::of(path).is_some_and(|file| DAMAGED.lock().contains(&file))
}

/// Sets or removes the mark. A new file needs this, since it may have the inode of a damaged file.
pub fn set_damaged(path: &Path, is_damaged: bool) {
    if let Some(file) = FileId::of(path) {
        file.set_damaged(is_damaged);
    }
}

/// Gives checksums to a database that has no page yet, or to the target of `VACUUM INTO`. The
/// connection must have been opened after [`crate::register`].
pub fn reserve(connection: &Connection) -> rusqlite::Result<()> {
    reserved_bytes(connection, SEAL_BYTES as c_int).map(drop)
}

/// Whether a database has checksums, or [`reserve`] was called on this connection.
pub fn is_enabled(connection: &Connection) -> rusqlite::Result<bool> {
    Ok(reserved_bytes(connection, -1)? == SEAL_BYTES as c_int)
}

/// Returns the reserved bytes of each page, and asks for another number unless that is negative.
#[allow(unsafe_code, reason = "rusqlite lacks `sqlite3_file_control`")]
fn reserved_bytes(connection: &Connection, mut bytes: c_int) -> rusqlite::Result<c_int> {
    // SAFETY: the connection is open, and this operation takes the address of an integer.
    let code = unsafe {
        ffi::sqlite3_file_control(
            connection.handle(),
            c"main".as_ptr(),
            ffi::SQLITE_FCNTL_RESERVE_BYTES,
            (&raw mut bytes).cast(),
        )
    };
    match code {
        ffi::SQLITE_OK => Ok(bytes),
        code => Err(rusqlite::Error::SqliteFailure(ffi::Error::new(code), None)),
    }
}

/// Makes later connections leave a user's file alone, which may reserve bytes for another purpose.
pub fn exempt(path: &Path) {
    EXEMPT.lock().extend(path.canonicalize());
}

/// Makes reads correct a page with one flipped bit, for a database that no copy can replace.
pub fn correct_flipped_bits(path: &Path) {
    CORRECTING.lock().extend(path.canonicalize());
}

fn report_correction(path: &Path, in_wal: bool, offset: u64) {
    tracing::error!(path = %path.display(), in_wal, offset, "a flipped bit has caused a wrong checksum, and is corrected: check the disk");
}

/// Whether a closed file has the header of a database without checksums. Unlike [`is_enabled`], this
/// leaves the file and its write-ahead log as they are.
pub fn is_disabled_in(path: &Path) -> bool {
    let mut header = [0; HEADER_BYTES];
    let read = File::open(path).and_then(|file| file.read_exact_at(&mut header, 0));
    read.is_ok() && page_bytes(&header).is_some() && !reserves_seal(&header)
}

/// Fails with `InvalidData` if a page is damaged. No connection of this process may have the file
/// open, because closing a file releases its locks.
pub fn verify_file(path: &Path) -> io::Result<()> {
    for_each_unsealed(&File::open(path)?, |_, offset| {
        let message = format!("the page at byte {offset} has a wrong checksum");
        Err(io::Error::new(io::ErrorKind::InvalidData, message))
    })
}

/// Durably corrects the checksums of a closed file to which another program has written.
pub fn seal_file(path: &Path) -> io::Result<()> {
    let file = File::options().read(true).write(true).open(path)?;
    for_each_unsealed(&file, |page, offset| {
        seal(page);
        bind(page, number_at(offset, page));
        file.write_all_at(page, offset)
    })?;
    file.sync_data()
}

fn for_each_unsealed(
    file: &File,
    visit: impl Fn(&mut [u8], u64) -> io::Result<()>,
) -> io::Result<()> {
    let mut header = [0; HEADER_BYTES];
    file.read_exact_at(&mut header, 0)?;
    let mut page = vec![0; page_bytes(&header).ok_or(io::ErrorKind::InvalidData)?];
    for offset in (0..file.metadata()?.len()).step_by(page.len()) {
        file.read_exact_at(&mut page, offset)?;
        if offset == 0 && !reserves_seal(&page) {
            break;
        }
        if offset != LOCK_PAGE_AT && !is_sealed(&page, number_at(offset, &page)) {
            visit(&mut page, offset)?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests;
