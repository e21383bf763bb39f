//! Protects the process when the index of a write-ahead log is truncated.
//!
//! SQLite maps the index, the file whose name ends in `-shm`, into memory. When
//! another program truncates it, or the disk has no space for one of its pages,
//! the next access raises SIGBUS, which would end the process. The signal
//! handler in this module restores the length of the file and marks the index
//! as invalid, so that SQLite rebuilds it from the log before the next
//! transaction.
//!
//! A transaction that was open at that time has used an incomplete index. Its
//! owner notices that [`losses`] has changed. A reader then discards its rows;
//! a writer rolls back or, if it has committed, calls [`rebuild`].
//!
//! Not handled: if the file is truncated within a page, the rest of the page is
//! read as zeros until an access after it fails. Only [`REGIONS_MAX`] mapped
//! regions are protected. A log of up to 4,000 pages has one region.

#![allow(unsafe_code, reason = "maps files, and handles SIGBUS")]

use std::ffi::{c_int, c_void};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicI32, AtomicI64, AtomicU64, AtomicUsize, Ordering};

use libc::off_t;
use parking_lot::Mutex;
use pyql_base::platform;
use rusqlite::ffi;

/// The maximum number of protected regions, for all files together.
const REGIONS_MAX: usize = 16_384;

/// The length of the two copies of the header at the beginning of an index. A
/// header of zeros is invalid: <https://www.sqlite.org/walformat.html>.
const HEADER_BYTES: usize = 96;

/// The largest number of tries for a read.
const READS_MAX: u32 = 8;

/// The address of an entry that is being filled.
const RESERVED: usize = 1;

/// A part of an index file that is mapped into memory.
struct Region {
    /// The address of the mapping; 0 if this entry is free.
    address: AtomicUsize,
    length: AtomicUsize,
    file: AtomicI32,
    offset: AtomicI64,
}

static REGIONS: [Region; REGIONS_MAX] = [const {
    Region {
        address: AtomicUsize::new(0),
        length: AtomicUsize::new(0),
        file: AtomicI32::new(0),
        offset: AtomicI64::new(0),
    }
}; REGIONS_MAX];

/// The number of accesses to pages that did not exist.
static LOSSES: AtomicU64 = AtomicU64::new(0);

/// The last address at which a page did not exist although the file was long
/// enough.
static REPEATED: AtomicUsize = AtomicUsize::new(0);

/// Held while a region is unmapped, so that nothing writes to it.
static UNMAPPING: Mutex<()> = Mutex::new(());

/// The previous handler for SIGBUS.
static BEFORE: OnceLock<libc::sigaction> = OnceLock::new();

/// Returns how often a part of an index was lost. If the value does not change
/// during a transaction, the transaction has used complete indexes.
pub fn losses() -> u64 {
    LOSSES.load(Ordering::Acquire)
}

/// Runs a read, and repeats it if a part of an index was lost during it.
pub fn reading<T>(read: impl Fn() -> T) -> T {
    for _ in 1..READS_MAX {
        let before = losses();
        let done = read();
        if losses() == before {
            return done;
        }
    }
    read()
}

/// Makes SQLite rebuild every index before its next transaction.
pub fn rebuild() {
    let _stay = UNMAPPING.lock();
    for region in REGIONS.iter().filter(|region| region.begins_file()) {
        region.invalidate();
    }
    LOSSES.fetch_add(1, Ordering::AcqRel);
}

impl Region {
    fn begins_file(&self) -> bool {
        self.address.load(Ordering::Acquire) > RESERVED && self.offset.load(Ordering::Relaxed) == 0
    }

    fn holds(&self, address: usize) -> bool {
        let start = self.address.load(Ordering::Acquire);
        start > RESERVED && (start..start + self.length.load(Ordering::Relaxed)).contains(&address)
    }

    /// Overwrites the header. A concurrent reader finds that the two copies of
    /// the header differ, and reads it again.
    fn invalidate(&self) {
        let header = self.address.load(Ordering::Acquire) as *mut u8;
        for offset in 0..HEADER_BYTES {
            // SAFETY: the region is mapped for writing and longer than the
            // header, and SQLite expects concurrent changes whenever it reads
            // it.
            unsafe { header.add(offset).write_volatile(0) };
        }
    }
}

/// Replaces SQLite's calls of `mmap` and `munmap` to learn which regions it
/// maps, and installs the handler for SIGBUS. Must be called before the first
/// file is opened for writing.
pub(super) fn protect() -> Result<(), String> {
    // SAFETY: the functions have the same types as the calls that they replace,
    // and the VFS is never freed.
    unsafe {
        let vfs = ffi::sqlite3_vfs_find(std::ptr::null());
        let set = vfs.as_ref().and_then(|vfs| vfs.xSetSystemCall);
        let set = set.ok_or("SQLite's VFS does not let its system calls be replaced")?;
        let map: ffi::sqlite3_syscall_ptr = Some(std::mem::transmute::<
            *const (),
            unsafe extern "C" fn(),
        >(map as *const ()));
        let unmap: ffi::sqlite3_syscall_ptr = Some(std::mem::transmute::<
            *const (),
            unsafe extern "C" fn(),
        >(unmap as *const ()));
        for (name, call) in [(c"mmap", map), (c"munmap", unmap)] {
            if set(vfs, name.as_ptr(), call) != ffi::SQLITE_OK {
                return Err(format!("SQLite does not let {name:?} be replaced"));
            }
        }
        let mut action: libc::sigaction = std::mem::zeroed();
        action.sa_sigaction = handle as *const () as usize;
        action.sa_flags = libc::SA_SIGINFO | libc::SA_ONSTACK | libc::SA_NODEFER;
        let mut before: libc::sigaction = std::mem::zeroed();
        if libc::sigaction(libc::SIGBUS, &raw const action, &raw mut before) != 0 {
            return Err(format!("SIGBUS: {}", std::io::Error::last_os_error()));
        }
        let _ = BEFORE.set(before);
    }
    Ok(())
}

/// Replaces `mmap` in SQLite.
unsafe extern "C" fn map(
    address: *mut c_void,
    length: usize,
    protection: c_int,
    flags: c_int,
    file: c_int,
    offset: off_t,
) -> *mut c_void {
    // SAFETY: the caller meets the requirements of `mmap`.
    let mapped = unsafe { libc::mmap(address, length, protection, flags, file, offset) };
    if mapped == libc::MAP_FAILED || protection & libc::PROT_WRITE == 0 {
        return mapped;
    }
    let free = |region: &&Region| {
        let taken =
            region
                .address
                .compare_exchange(0, RESERVED, Ordering::AcqRel, Ordering::Relaxed);
        taken.is_ok()
    };
    if let Some(region) = REGIONS.iter().find(free) {
        region.length.store(length, Ordering::Relaxed);
        region.file.store(file, Ordering::Relaxed);
        region.offset.store(offset, Ordering::Relaxed);
        region.address.store(mapped as usize, Ordering::Release);
    }
    mapped
}

/// Replaces `munmap` in SQLite.
unsafe extern "C" fn unmap(address: *mut c_void, length: usize) -> c_int {
    let _alone = UNMAPPING.lock();
    let is_it = |region: &&Region| region.address.load(Ordering::Acquire) == address as usize;
    if let Some(region) = REGIONS.iter().find(is_it) {
        region.address.store(0, Ordering::Release);
    }
    // SAFETY: the caller meets the requirements of `munmap`.
    unsafe { libc::munmap(address, length) }
}

/// Handles SIGBUS. Calls only functions that are allowed in a signal handler.
unsafe extern "C" fn handle(signal: c_int, info: *mut libc::siginfo_t, _: *mut c_void) {
    // SAFETY: the system passes a valid `info`.
    platform::preserving_errno(|| unsafe {
        let address = (*info).si_addr() as usize;
        match REGIONS.iter().find(|region| region.holds(address)) {
            Some(region) => give_back(region, address),
            // This is not a region of an index. The access is repeated and
            // raises the signal again, for the previous handler.
            None => {
                let default = std::mem::zeroed();
                let before = BEFORE.get().unwrap_or(&default);
                libc::sigaction(signal, before, std::ptr::null_mut());
            }
        }
    });
}

/// Restores the pages of a region with zeros, and marks the index as invalid.
fn give_back(lost: &Region, address: usize) {
    let file = lost.file.load(Ordering::Relaxed);
    let of_file = || {
        let known = |region: &&Region| region.address.load(Ordering::Acquire) > RESERVED;
        let regions = REGIONS.iter().filter(known);
        regions.filter(move |region| region.file.load(Ordering::Relaxed) == file)
    };
    let end = |region: &Region| {
        region.offset.load(Ordering::Relaxed) + region.length.load(Ordering::Relaxed) as i64
    };
    let length = of_file().map(end).max().unwrap_or(0);
    // SAFETY: `found` is a valid place to write to, and SQLite keeps the file
    // open while it is mapped. The replaced page is in the region, and its
    // contents are already lost.
    unsafe {
        let mut found: libc::stat = std::mem::zeroed();
        let known = libc::fstat(file, &raw mut found) == 0;
        let extended = known && found.st_size < length && libc::ftruncate(file, length) == 0;
        // Another thread may have extended the file just before.
        if !extended && REPEATED.swap(address, Ordering::AcqRel) == address {
            // The disk has no space for the page.
            let page = platform::page_bytes();
            let start = (address - address % page) as *mut c_void;
            let flags = libc::MAP_FIXED | libc::MAP_ANONYMOUS | libc::MAP_SHARED;
            libc::mmap(
                start,
                page,
                libc::PROT_READ | libc::PROT_WRITE,
                flags,
                -1,
                0,
            );
        }
    }
    LOSSES.fetch_add(1, Ordering::AcqRel);
    if let Some(first) = of_file().find(|region| region.begins_file()) {
        first.invalidate();
    }
}

#[cfg(test)]
mod tests {
    use rusqlite::Connection;

    use super::*;
    use crate::gather;

    /// All connections can continue with the committed data, whatever part of
    /// the index is lost. This runs in its own process, because it would affect
    /// the reads of other tests.
    #[test]
    fn truncated_wal_index_is_rebuilt() {
        let own = std::env::current_exe().expect("a test has a program");
        let mut child = std::process::Command::new(own);
        child.args(["--ignored", "--exact"]);
        child.arg("wal_index::tests::cut_and_read");
        let output = child.output().expect("it starts");
        let said = String::from_utf8_lossy(&output.stdout);
        assert!(output.status.success(), "{said}");
        assert!(said.contains("1 passed"), "{said}");
    }

    #[test]
    #[ignore = "run by the test above"]
    fn cut_and_read() {
        gather::register().expect("SQLite takes the VFS");
        let directory = tempfile::tempdir().expect("temporary directories can be made");
        let path = directory.path().join("a.db");
        let open = || {
            let connection = Connection::open(&path).expect("the file opens");
            let log =
                "PRAGMA page_size = 512; PRAGMA journal_mode = WAL; PRAGMA wal_autocheckpoint = 0";
            connection.execute_batch(log).expect("a log");
            connection
        };
        let one = open();
        let other = open();
        one.execute_batch("CREATE TABLE t (a INTEGER PRIMARY KEY, b)")
            .expect("a table");
        let count = |connection: &Connection| -> i64 {
            let sql = "SELECT count(b) FROM t";
            let counted = reading(|| connection.query_row(sql, [], |row| row.get(0)));
            counted.expect("a count")
        };
        let index = directory.path().join("a.db-shm");
        let mut rows = 0;
        // Only the loss of a whole page is noticed, and the first two regions have 64 KiB.
        let loses_page =
            |length: &u64| length.next_multiple_of(platform::page_bytes() as u64) < 1 << 16;
        for length in [0, 100, 16_384, 40_000].into_iter().filter(loses_page) {
            // More frames than fit into the first region of the index.
            for _ in 0..5 {
                let insert = "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 1000) \
                              INSERT INTO t (b) SELECT randomblob(300) FROM n";
                rows += one.execute(insert, []).expect("rows") as i64;
            }
            let before = losses();
            let file = std::fs::File::options().write(true).open(&index);
            let file = file.expect("there is an index");
            file.set_len(length).expect("it can be cut");
            assert_eq!(count(&other), rows, "cut to {length}");
            assert!(losses() > before);
            assert_eq!(count(&one), rows, "cut to {length}");
        }
        let check: String = one
            .query_row("PRAGMA integrity_check", [], |row| row.get(0))
            .expect("a check");
        assert_eq!(check, "ok");
    }
}
