//! Copies the WAL of the log into its database file, and limits the size of the WAL.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use pyql_base::runtime::{Disk, Next, Runtime, Worker};
use rusqlite::Connection;

use super::database::{self, Checkpoint};

/// A WAL larger than this is restarted, although the writer has to wait for it.
const RESTART_BYTES: u64 = 8 << 20;

/// The size from which the writer restarts the WAL itself. The other thread only polls for SQLite's
/// write lock, so a busy writer can keep it from restarting the WAL for any time.
const WAL_BYTES_MAX: u64 = 64 << 20;

/// While the disk has fewer free bytes than this, the WAL is truncated.
pub(super) const DISK_SHORT: u64 = 64 << 20;

/// The size below which a WAL is not truncated, since about as much is preallocated.
const CUT_BYTES_MIN: u64 = 3 << 20;

/// The interval between checks of the free space.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The thread that runs checkpoints beside the writer.
pub(super) struct Checkpointer {
    wal: Arc<Wal>,
    worker: Worker<()>,
}

impl Checkpointer {
    /// Starts the thread for the database file at `path`.
    pub(super) fn start(runtime: &Runtime, path: PathBuf) -> Result<Checkpointer, String> {
        let wal = Arc::new(Wal {
            connection: Mutex::new(database::connect_existing(&path)?),
            path: path.with_extension("db-wal"),
            disk: runtime.disk(),
        });
        let shared = Arc::clone(&wal);
        let run = move |requests: Vec<()>| {
            let free = shared.disk.available(&path);
            if free.is_some_and(|free| free < DISK_SHORT) && shared.bytes() > CUT_BYTES_MIN {
                shared.copy(&[Checkpoint::Truncate]);
            } else if !requests.is_empty() && shared.bytes() > RESTART_BYTES {
                shared.copy(&[Checkpoint::Passive, Checkpoint::Restart]);
            } else if !requests.is_empty() {
                shared.copy(&[Checkpoint::Passive]);
            }
            Next::JobOrTimeout(CHECK_INTERVAL)
        };
        let worker = runtime
            .worker("pyql-log-wal", run)
            .map_err(|error| format!("the log's checkpointer cannot start: {error}"))?;
        // Its interval starts with the first job.
        let _ = worker.send(());
        Ok(Checkpointer { wal, worker })
    }

    /// Asks for a checkpoint. Blocks until the checkpoint is done if the WAL is too large.
    pub(super) fn request(&self) {
        if self.wal.bytes() > WAL_BYTES_MAX {
            self.wal.copy(&[Checkpoint::Restart]);
        } else {
            // This fails only if the thread has ended.
            let _ = self.worker.send(());
        }
    }
}

struct Wal {
    /// SQLite refuses a second checkpoint instead of waiting for the first, so both threads use this.
    connection: Mutex<Connection>,
    path: PathBuf,
    disk: Disk,
}

impl Wal {
    fn bytes(&self) -> u64 {
        self.disk.length(&self.path).unwrap_or(0)
    }

    fn copy(&self, steps: &[Checkpoint]) {
        let connection = self.connection.lock();
        let run = |how: &Checkpoint| database::checkpoint(&connection, *how);
        if let Err(error) = steps.iter().try_for_each(run) {
            tracing::warn!(%error, "the log's WAL could not be copied to the database file");
        }
    }
}
