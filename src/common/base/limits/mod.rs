//! Limits for statements: computing time on shared threads, memory and
//! temporary files.
//!
//! Each session has [`Limits`]. Work for a statement first runs on the calling
//! thread with a small budget. If it exceeds the budget, it starts again on a
//! thread of its own ([`Limits::run`]). There it checks for cancel requests and
//! timeouts, and fails with 53200 when it holds more memory than `work_mem`
//! allows, or when the whole process holds too much.
//!
//! The allocator counts the memory ([`memory`]), so nothing has to be
//! estimated. The [`watchdog`] stops clients whose memory none of these limits counts.
//!
//! Not handled: a single call of a library function, such as a search in a text
//! of a gigabyte, is not interrupted.

mod attribution;
pub mod caches;
pub mod memory;
pub mod network;
mod pool;
mod reservation;
pub mod scope;
mod sort;
mod victims;
pub mod watchdog;

use std::collections::HashMap;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use parking_lot::Mutex;

use crate::error::{Error, Result, SqlState};
use crate::platform;
use crate::runtime::{Instant, offload};

pub use attribution::ClientId;
pub use pool::{FairPool, PoolPermit, PoolRefusal, QuotaUser};
pub use reservation::Reservation;
pub use scope::{StopCondition, append, check_allocation, check_value, checkpoint, push, spend};
pub use sort::sorted;

/// The maximum length of an identifier: PostgreSQL's `NAMEDATALEN` without the terminator.
pub const MAX_IDENTIFIER_BYTES: usize = 63;

/// The memory that every statement may use, which includes SQLite's page cache.
pub const STATEMENT_BYTES_MIN: usize = 16 << 20;

/// The share of the available memory that all statements together may use, in
/// percent. The rest is for caches, the log and fragmentation.
const PROCESS_PERCENT: u64 = 60;

/// One statement may use the memory of all statements divided by this number.
const STATEMENT_PART: usize = 4;

/// The temporary files of one session may use the free disk space divided by
/// this number; those of all sessions together may use twice as much.
const TEMPORARY_PART: u64 = 4;

/// The size that a row of a recursive query counts as: that of a small row in PostgreSQL.
const RECURSION_ROW_BYTES: u64 = 32;

const MIB: usize = 1 << 20;

/// Bytes per unit of `work_mem` and `temp_file_limit`.
pub const KIB: u64 = 1024;

/// Values of at least this size are read and written outside the runtime's
/// worker threads.
const LARGE_BYTES: usize = 1 << 20;

/// Runs `work`, on a dedicated thread if `bytes` is at least 1 MiB. Front ends use it to read
/// and write large values without blocking the runtime's worker threads.
pub fn offload_if_large<T: Send>(
    user: &str,
    bytes: usize,
    work: impl FnOnce() -> T + Send,
) -> Result<T> {
    if bytes < LARGE_BYTES {
        Ok(work())
    } else {
        offload_charged(&Arc::from(user), work)
    }
}

/// Runs `work` on a dedicated thread, whose allocations are charged to the current client.
fn offload_charged<T: Send>(user: &Arc<str>, work: impl FnOnce() -> T + Send) -> Result<T> {
    let client = ClientId::current();
    let charged = || {
        let _charging = client.enter();
        work()
    };
    offload(user, charged).map_err(|error| {
        let message = format!("the calculation cannot be started: {error}");
        Error::new(SqlState::INSUFFICIENT_RESOURCES, message)
    })
}

/// The limits that all sessions of a node share.
#[derive(Debug)]
pub struct NodeLimits {
    /// The memory of the process, in bytes, above which large statements fail.
    pub process_bytes: usize,
    /// The initial value of `work_mem` in a new session, in bytes.
    pub statement_bytes: usize,
    /// The initial value of `temp_file_limit` in a new session, in bytes.
    pub session_temporary_bytes: u64,
    /// The initial value of `log_min_duration_statement` in a new session.
    pub slow_statement: Option<std::time::Duration>,
    /// The initial value of `log_statement` in a new session.
    pub log_statement: String,
    /// The bytes for the temporary files of all sessions.
    temporary: Arc<FairPool>,
    reserved: Mutex<ReservedByAll>,
}

impl NodeLimits {
    /// Computes the limits from the memory for all statements (`None`: a share
    /// of the available memory) and from the free space on the disk that holds
    /// temporary files.
    pub fn new(process_bytes: Option<usize>, temporary: &Path) -> NodeLimits {
        let share = || usize::try_from(platform::machine_bytes() / 100 * PROCESS_PERCENT);
        let process_bytes = process_bytes.unwrap_or_else(|| share().unwrap_or(usize::MAX));
        let free = platform::disk_space(temporary).map_or(u64::MAX, |[free, _]| free);
        NodeLimits {
            process_bytes,
            // Whole MiB, because `SHOW` displays the value.
            statement_bytes: (process_bytes / STATEMENT_PART / MIB * MIB).max(STATEMENT_BYTES_MIN),
            session_temporary_bytes: free / TEMPORARY_PART / MIB as u64 * MIB as u64,
            slow_statement: None,
            log_statement: "none".to_owned(),
            temporary: FairPool::new(free / TEMPORARY_PART * 2, 0),
            reserved: Mutex::default(),
        }
    }

    /// Fails if allocating `more` bytes would exceed the memory limit of the process.
    pub fn check_available(&self, more: usize) -> Result<()> {
        if memory::of_process().saturating_add(more) > self.process_bytes {
            // Asking for an absurd amount must not be a way to stop other users.
            if more <= self.statement_bytes {
                watchdog::note_denied();
            }
            Err(out_of_memory(
                "All clients together need more memory than the server gives them.".to_owned(),
                "Try again when fewer large statements run.",
            ))
        } else {
            Ok(())
        }
    }
}

/// The total of the [`Reservation`]s of all sessions, in bytes.
#[derive(Debug, Default)]
struct ReservedByAll {
    all: usize,
    /// The total of each user. Users without reservations have no entry.
    by_user: HashMap<Arc<str>, usize>,
}

/// The total of the [`Reservation`]s of one session, in bytes.
#[derive(Debug, Default)]
struct ReservedBySession {
    bytes: usize,
    /// The part that is included in [`ReservedByAll`].
    counted: usize,
}

/// The limits for the statements of one session.
pub struct Limits {
    node: Option<Arc<NodeLimits>>,
    /// The user whose shares of threads, memory and temporary files are used.
    user: QuotaUser,
    /// The client to which other threads charge the memory of their work for the session.
    client: ClientId,
    is_cancelled: Box<dyn Fn() -> bool + Send + Sync>,
    /// The time at which the running statement is cancelled.
    deadline: Mutex<Option<Instant>>,
    statement_bytes: AtomicUsize,
    temporary_bytes: AtomicU64,
    temporary_used: AtomicU64,
    reserved: Mutex<ReservedBySession>,
    /// The number of times that the limits may be checked during one piece of
    /// work, which bounds its length on machines of any speed.
    checks_max: usize,
}

/// The maximum work for one part of a row's unique key, as the number of checks
/// of the limits. These are 32 million units, about a tenth of a second in an optimised build.
const KEY_CHECKS_MAX: usize = 64;

/// The memory for computing the entries of a row in an index.
const ENTRIES_MEMORY_BYTES: usize = 64 * MIB;

impl Default for Limits {
    /// No limits: for computations of replicas that apply the log, and for
    /// tests.
    fn default() -> Limits {
        Limits {
            node: None,
            user: QuotaUser::default(),
            client: ClientId::NONE,
            is_cancelled: Box::new(|| false),
            deadline: Mutex::new(None),
            statement_bytes: AtomicUsize::new(usize::MAX),
            temporary_bytes: AtomicU64::new(u64::MAX),
            temporary_used: AtomicU64::new(0),
            reserved: Mutex::default(),
            checks_max: usize::MAX,
        }
    }
}

impl Limits {
    /// The limits of a session. `is_cancelled` returns whether its running
    /// statement was cancelled.
    pub fn new(
        node: Arc<NodeLimits>,
        is_cancelled: impl Fn() -> bool + Send + Sync + 'static,
    ) -> Limits {
        Limits {
            statement_bytes: AtomicUsize::new(node.statement_bytes),
            temporary_bytes: AtomicU64::new(node.session_temporary_bytes),
            node: Some(node),
            is_cancelled: Box::new(is_cancelled),
            ..Limits::default()
        }
    }

    /// The limits of files that all sessions use together.
    pub fn shared(node: &Arc<NodeLimits>) -> Limits {
        Limits::new(node.clone(), || false)
    }

    /// Returns these limits, with their work and memory charged to `user`.
    pub fn of_user(self, user: QuotaUser) -> Limits {
        Limits { user, ..self }
    }

    /// Returns these limits for a session of the client for which this thread is working.
    pub fn of_current_client(self) -> Limits {
        let client = ClientId::current();
        Limits { client, ..self }
    }

    /// The key under which the user's shares of the node's resources are counted.
    pub fn user_key(&self) -> &Arc<str> {
        &self.user.key
    }

    /// The limits for computing the unique keys of a row. They do not depend on
    /// this session, since several use the same constraints, and they bound the
    /// work, because replicas repeat it while other writes wait.
    pub fn for_keys(&self) -> Limits {
        match &self.node {
            Some(node) => Limits {
                checks_max: KEY_CHECKS_MAX,
                ..Limits::new(node.clone(), || false).of_user(self.user.clone())
            },
            None => Limits::default(),
        }
    }

    /// The limits for computing all `parts` of a unique key at once.
    pub fn for_key_of(&self, parts: usize) -> Limits {
        let of_part = self.for_keys();
        Limits {
            checks_max: of_part.checks_max.saturating_mul(parts),
            ..of_part
        }
    }

    /// The limits for computing the entries of a row in an index, on any replica, times `factor`.
    pub fn for_entries(factor: usize) -> Limits {
        Limits {
            statement_bytes: AtomicUsize::new(factor * ENTRIES_MEMORY_BYTES),
            checks_max: factor * KEY_CHECKS_MAX,
            ..Limits::default()
        }
    }

    /// Sets `work_mem` and `temp_file_limit`, in bytes. `None` means no limit.
    pub fn set(&self, statement_bytes: usize, temporary_bytes: Option<u64>) {
        let statement_bytes = statement_bytes.max(STATEMENT_BYTES_MIN);
        self.statement_bytes
            .store(statement_bytes, Ordering::Relaxed);
        let temporary_bytes = temporary_bytes.unwrap_or(u64::MAX);
        self.temporary_bytes
            .store(temporary_bytes, Ordering::Relaxed);
    }

    /// Sets the time at which the running statement is cancelled.
    pub fn set_deadline(&self, deadline: Option<Instant>) {
        *self.deadline.lock() = deadline;
    }

    /// Whether a timeout is currently set.
    pub fn has_deadline(&self) -> bool {
        self.deadline.lock().is_some()
    }

    /// The memory that one statement may use, in bytes.
    pub fn statement_bytes(&self) -> usize {
        self.statement_bytes.load(Ordering::Relaxed)
    }

    /// The size that the session's temporary files may have, in bytes.
    pub fn temporary_bytes(&self) -> u64 {
        self.temporary_bytes.load(Ordering::Relaxed)
    }

    /// Fails if rows that a statement has collected in memory exceed its memory limit.
    pub fn check_collected(&self, bytes: usize) -> Result<()> {
        self.check_memory(bytes, 0)
    }

    /// Fails if a statement may not hold `held` bytes, of which `more` are not
    /// allocated yet.
    fn check_memory(&self, held: usize, more: usize) -> Result<()> {
        let limit = self.statement_bytes();
        if held > limit {
            return Err(out_of_memory(
                format!(
                    "The statement needs more than work_mem ({} kB).",
                    limit / 1024
                ),
                "Raise work_mem, or let the statement handle less at once.",
            ));
        }
        let Some(node) = &self.node else {
            return Ok(());
        };
        // Small statements continue even if large ones use all the memory.
        if held > STATEMENT_BYTES_MIN {
            node.check_available(more)
        } else {
            Ok(())
        }
    }

    /// Fails with 53400 if `rows` rows of a recursive query would not fit into the session's
    /// temporary files. This also ends an endless recursion whose rows are not stored.
    pub fn check_recursion(&self, rows: u64) -> Result<()> {
        let limit = self.temporary_bytes.load(Ordering::Relaxed);
        let rows_max = limit.max(STATEMENT_BYTES_MIN as u64) / RECURSION_ROW_BYTES;
        if rows <= rows_max {
            return Ok(());
        }
        let message = format!("a recursive query has more than {rows_max} rows");
        Err(Error::new(SqlState::CONFIGURATION_LIMIT_EXCEEDED, message)
            .hint("Check that the recursion ends, or raise temp_file_limit."))
    }

    /// Adds bytes to the size of the session's temporary files. Fails with
    /// 53400 and changes nothing if that exceeds `temp_file_limit`.
    fn grow_temporary(&self, bytes: u64) -> Result<()> {
        let used = self.temporary_used.fetch_add(bytes, Ordering::Relaxed) + bytes;
        let limit = self.temporary_bytes.load(Ordering::Relaxed);
        if used <= limit {
            return Ok(());
        }
        self.shrink_temporary(bytes);
        let limit = limit / KIB;
        let message = format!("temporary file size exceeds temp_file_limit ({limit}kB)");
        Err(Error::new(SqlState::CONFIGURATION_LIMIT_EXCEEDED, message))
    }

    /// Subtracts bytes from the size of the session's temporary files.
    fn shrink_temporary(&self, bytes: u64) {
        self.temporary_used.fetch_sub(bytes, Ordering::Relaxed);
    }
}

/// The size of a temporary file, which counts towards the limits of its session
/// until it is dropped.
pub struct TemporaryFile {
    limits: Arc<Limits>,
    bytes: u64,
    /// The part of the space that all sessions of the node share.
    space: Option<PoolPermit>,
}

impl TemporaryFile {
    /// Registers an empty file.
    pub fn new(limits: &Arc<Limits>) -> TemporaryFile {
        let node = limits.node.as_ref();
        TemporaryFile {
            limits: limits.clone(),
            bytes: 0,
            space: node.map(|node| node.temporary.empty_permit(&limits.user)),
        }
    }

    /// Registers a new length of the file. Fails with 53400 if the length
    /// exceeds a limit.
    pub fn resize(&mut self, bytes: u64) -> Result<()> {
        if bytes > self.bytes {
            self.limits.grow_temporary(bytes - self.bytes)?
        } else {
            self.limits.shrink_temporary(self.bytes - bytes)
        }
        if let Some(Err(refusal)) = self.space.as_mut().map(|space| space.resize(bytes)) {
            self.limits.shrink_temporary(bytes - self.bytes);
            return Err(no_temporary_space(refusal));
        }
        self.bytes = bytes;
        Ok(())
    }

    /// The bytes that currently count against the limit.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }
}

impl Drop for TemporaryFile {
    fn drop(&mut self) {
        self.limits.shrink_temporary(self.bytes);
    }
}

fn no_temporary_space(refusal: PoolRefusal) -> Error {
    let message = match refusal {
        PoolRefusal::ReservedForOthers => "temporary files of this user take too much room",
        PoolRefusal::Full | PoolRefusal::ReservedForAdmins => {
            "temporary files of all sessions take too much room"
        }
    };
    Error::new(SqlState::CONFIGURATION_LIMIT_EXCEEDED, message)
        .hint("Drop temporary tables, or run fewer large sorts and transactions at once.")
}

fn out_of_memory(detail: String, hint: &str) -> Error {
    Error::new(SqlState::OUT_OF_MEMORY, "out of memory")
        .detail(detail)
        .hint(hint)
}

#[cfg(test)]
mod tests;
