//! A VFS for tests that injects failures into the file operations of one
//! database. After it is registered, all connections of the test process use
//! it.

use std::ffi::{CStr, c_int};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicUsize, Ordering};

use parking_lot::Mutex;
use rusqlite::ffi::{self, sqlite3_int64};

use super::vfs::{self, Buffer, FileLayer, Io, OpenAction, UnderlyingFile};

/// Operations that can fail.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operation {
    /// `xOpen`: opening or creating a file.
    Open,
    /// `xRead`: reading bytes at an offset.
    Read,
    /// `xWrite`: writing bytes at an offset.
    Write,
    /// `xSync`: flushing to the disk.
    Sync,
    /// `xTruncate`: shortening a file.
    Truncate,
    /// `xFileSize`: asking for a file's length.
    Size,
    /// `xLock`: raising the lock on a database file.
    Lock,
    /// `xUnlock`: lowering that lock.
    Unlock,
    /// `xShmMap`: mapping the index of the write-ahead log.
    ShmMap,
    /// `xShmLock`: locking a part of that index.
    ShmLock,
}

/// How an operation fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FailureMode {
    /// The operation fails without any effect.
    Before,
    /// The operation fails after it has taken full effect.
    After,
    /// Half of the bytes are written.
    Torn,
    /// This and all later operations fail without any effect.
    Lasting,
}

/// A failure to inject.
#[derive(Clone, Debug)]
pub struct Fault {
    /// The path of the database. It also matches the names of its log files,
    /// which begin with it.
    pub path: String,
    /// The kind of call that fails.
    pub operation: Operation,
    /// The number of operations that succeed before the failure.
    pub after: usize,
    /// The result code of SQLite that the call returns, such as `SQLITE_FULL`.
    pub code: c_int,
    /// How the call fails.
    pub manner: FailureMode,
}

struct FaultPlan {
    number: usize,
    fault: Fault,
    left: usize,
    hits: usize,
}

static PLANS: Mutex<Vec<FaultPlan>> = Mutex::new(Vec::new());
static ARMED: AtomicUsize = AtomicUsize::new(0);
static NUMBERS: AtomicUsize = AtomicUsize::new(0);

/// Keeps a failure active until dropped.
pub struct ArmedFault(usize);

/// Activates a fault until the result is dropped.
pub fn arm(fault: Fault) -> ArmedFault {
    let number = NUMBERS.fetch_add(1, Ordering::Relaxed);
    let left = fault.after;
    PLANS.lock().push(FaultPlan {
        number,
        fault,
        left,
        hits: 0,
    });
    ARMED.fetch_add(1, Ordering::SeqCst);
    ArmedFault(number)
}

impl ArmedFault {
    /// The number of operations that have failed.
    pub fn hits(&self) -> usize {
        let plans = PLANS.lock();
        let plan = plans.iter().find(|plan| plan.number == self.0);
        plan.map_or(0, |plan| plan.hits)
    }
}

impl ArmedFault {
    /// Deactivates the failure.
    pub fn disarm(&self) {
        let mut plans = PLANS.lock();
        for plan in plans.iter_mut().filter(|plan| plan.number == self.0) {
            plan.left = usize::MAX;
        }
    }
}

impl Drop for ArmedFault {
    fn drop(&mut self) {
        PLANS.lock().retain(|plan| plan.number != self.0);
        ARMED.fetch_sub(1, Ordering::SeqCst);
    }
}

fn strike(path: &str, operation: Operation) -> Option<(c_int, FailureMode)> {
    if ARMED.load(Ordering::SeqCst) == 0 {
        return None;
    }
    let mut plans = PLANS.lock();
    let plan = plans
        .iter_mut()
        .find(|plan| plan.fault.operation == operation && path.starts_with(&plan.fault.path))?;
    if plan.left > 0 {
        plan.left -= 1;
        return None;
    }
    if plan.hits > 0 && plan.fault.manner != FailureMode::Lasting {
        return None;
    }
    plan.hits += 1;
    Some((plan.fault.code, plan.fault.manner))
}

/// Registers this VFS as the default, once per process.
pub fn register() {
    static REGISTERED: OnceLock<()> = OnceLock::new();
    REGISTERED.get_or_init(|| {
        vfs::register::<Injected>(c"pyql-faults", true).expect("SQLite takes the VFS");
    });
}

/// A file whose operations can fail.
struct Injected {
    path: String,
}

impl Injected {
    /// Runs an operation, unless a test wants it to fail.
    fn run<T>(&self, operation: Operation, run: impl FnOnce() -> Io<T>) -> Io<T> {
        match strike(&self.path, operation) {
            None => run(),
            Some((code, FailureMode::After)) => run().and(Err(code)),
            Some((code, _)) => Err(code),
        }
    }
}

impl FileLayer for Injected {
    fn open(path: Option<&CStr>, _flags: c_int) -> OpenAction<Injected> {
        let path = path.map_or_else(String::new, |path| path.to_string_lossy().into_owned());
        match strike(&path, Operation::Open) {
            Some((code, _)) => OpenAction::Fail(code),
            None => OpenAction::Layered(Injected { path }),
        }
    }

    fn read(&mut self, below: UnderlyingFile<'_>, buffer: Buffer<'_>, offset: sqlite3_int64) -> Io {
        self.run(Operation::Read, || below.read(buffer, offset))
    }

    fn write(&mut self, below: UnderlyingFile<'_>, bytes: &[u8], offset: sqlite3_int64) -> Io {
        super::power::note_write(&self.path, below, offset, bytes.len());
        let Some((code, manner)) = strike(&self.path, Operation::Write) else {
            return below.write(bytes, offset);
        };
        let written = match manner {
            FailureMode::Before | FailureMode::Lasting => 0,
            FailureMode::After => bytes.len(),
            FailureMode::Torn => bytes.len() / 2,
        };
        if written > 0 {
            let _ = below.write(&bytes[..written], offset);
        }
        Err(code)
    }

    fn truncate(&mut self, below: UnderlyingFile<'_>, size: sqlite3_int64) -> Io {
        self.run(Operation::Truncate, || below.truncate(size))
    }

    fn sync(&mut self, below: UnderlyingFile<'_>, flags: c_int) -> Io {
        self.run(Operation::Sync, || below.sync(flags))?;
        super::power::note_sync(self.path.as_ref());
        Ok(())
    }

    fn size(&mut self, below: UnderlyingFile<'_>) -> Io<sqlite3_int64> {
        self.run(Operation::Size, || below.size())
    }

    fn lock(&mut self, below: UnderlyingFile<'_>, level: c_int) -> Io {
        self.run(Operation::Lock, || below.lock(level))
    }

    fn unlock(&mut self, below: UnderlyingFile<'_>, level: c_int) -> Io {
        self.run(Operation::Unlock, || below.unlock(level))
    }

    fn before_shm_map(&mut self) -> Io {
        self.run(Operation::ShmMap, || Ok(()))
    }

    /// Injects a failure into locking. Unlocking does not fail, because SQLite ignores its result.
    fn before_shm_lock(&mut self, flags: c_int) -> Io {
        match flags & ffi::SQLITE_SHM_UNLOCK {
            0 => self.run(Operation::ShmLock, || Ok(())),
            _ => Ok(()),
        }
    }
}
