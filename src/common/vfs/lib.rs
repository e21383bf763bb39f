//! Layers over SQLite's file operations ([`vfs`]), which replicas and the log share.
//!
//! [`checksum`] detects damaged pages,
//! [`gather`] combines small writes, [`read_ahead`] speeds up scans, [`temporary`] counts temporary
//! files against their limit, and [`wal_index`] survives the truncation of a mapped file.
//!
//! It knows files, and nothing of the tables in them.

pub mod checksum;
#[cfg(debug_assertions)]
pub mod faults;
pub mod gather;
#[cfg(debug_assertions)]
pub mod power;
pub mod read_ahead;
pub mod temporary;
mod vfs;
pub mod wal_index;
pub mod work;

use std::ffi::CStr;
use std::sync::OnceLock;

use checksum::Checked;
// Every program that opens SQLite files needs these layers, and so gets our build of SQLite.
use pyql_bundled_sqlite as _;
pub use vfs::sync_database;

/// The default VFS, which only adds checksums.
const DEFAULT_NAME: &CStr = c"pyql-checked";

/// Registers all layers, once per process. Connections that are opened before have no checksums.
pub fn register() -> Result<(), String> {
    static REGISTERED: OnceLock<Result<(), String>> = OnceLock::new();
    let register = || {
        wal_index::protect()?;
        #[cfg(debug_assertions)]
        faults::register();
        vfs::register::<Checked<gather::WalBuffer>>(gather::NAME, false)?;
        vfs::register::<Checked<temporary::ReaderFile>>(temporary::NAME, false)?;
        // This comes last, or the other layers would be above it.
        vfs::register::<Checked<vfs::Unchanged>>(DEFAULT_NAME, true)
    };
    REGISTERED.get_or_init(register).clone()
}
