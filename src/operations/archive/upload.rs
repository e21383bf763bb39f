//! Writes the copy of a replica to the archive as a backup.
//!
//! Only the first piece needs the leadership. It puts the generation into the store, where each later
//! leader finds it, continues its log, and waits for the other pieces as long as they keep coming.

use std::sync::Arc;
use std::time::Duration;

use pyql_backup::snapshot::Snapshot;
use pyql_base::error::{Error, Result, SqlState};
use pyql_base::runtime::OpenFile;
use pyql_manager::GroupHandle;
use pyql_manager::archive::ArchiveProgress;
use tokio::sync::oneshot;
use tokio_util::sync::CancellationToken;

use crate::archiver::Archiver;
use crate::layout::{File, Generation};
use crate::records::Backup;
use crate::turns::BackupTurn;

/// The length of the pieces of a replica's file.
const PIECE_BYTES: u64 = 8 << 20;

/// The time without a new piece after which a former leader gives its backup up, and the next one
/// begins its own.
pub(crate) const STALL_MAX: Duration = Duration::from_secs(15);

/// The time after which a piece that keeps failing ends its backup, so that others get their turn.
const FAILING_MAX: Duration = Duration::from_secs(300);

pub(crate) struct Upload {
    pub(crate) archiver: Arc<Archiver>,
    pub(crate) progress: Arc<ArchiveProgress>,
    /// The data cluster's name, for the log.
    pub(crate) database: String,
    pub(crate) generation: Generation,
    pub(crate) snapshot: Snapshot,
    /// Tells its pieces from those of other attempts.
    pub(crate) id: u64,
    pub(crate) _turn: BackupTurn,
}

impl Upload {
    /// Returns when the backup is complete. After the first piece, it goes on if the future is dropped.
    pub(crate) async fn run(self, group: &GroupHandle) -> Result<()> {
        let disk = group.runtime.disk();
        // The copy is deleted if its replica is removed or repaired meanwhile.
        let copy = disk.open(self.snapshot.file.path()).map_err(unreadable)?;
        self.write_piece(&copy, 0).await?;
        group.prove_leadership().await?;
        let (tell, outcome) = oneshot::channel();
        let tasks = self.archiver.tasks.clone();
        let ended = group.ended().clone();
        let stop = tasks.token().clone();
        tasks.spawn("backup to the archive", async move {
            if let Some(finished) = stop.run_until_cancelled(self.finish(copy, ended)).await {
                let _ = tell.send(finished);
            }
        });
        let stopped = || Err(Error::unavailable("the node is stopping"));
        outcome.await.unwrap_or_else(|_| stopped())
    }

    /// Writes the other pieces, and the file that completes them. `ended` tells the end of the term.
    async fn finish(self, copy: OpenFile, ended: CancellationToken) -> Result<()> {
        let archive = &self.archiver.archive;
        let pieces = copy.length().div_ceil(PIECE_BYTES);
        for number in 1..pieces {
            let stalled = async {
                ended.cancelled().await;
                archive.runtime().sleep(STALL_MAX).await;
            };
            tokio::select! {
                biased;
                written = self.write_piece(&copy, number) => written?,
                () = stalled => return Err(Error::unavailable("the backup is left to the next leader")),
            }
        }
        let time = self.snapshot.head.time;
        let backup = Backup {
            head: self.snapshot.head,
            sequence_values: self.snapshot.sequence_values,
            copy: self.id,
            pieces,
        };
        let folder = self.generation.folder();
        archive.put(&folder, File::Backup { time }, backup).await
    }

    /// Tries again, so that a short failure does not waste a long backup. Gives up after
    /// [`FAILING_MAX`], or after the interval of backups if that is shorter.
    async fn write_piece(&self, copy: &OpenFile, number: u64) -> Result<()> {
        let archive = &self.archiver.archive;
        let folder = self.generation.folder();
        let runtime = archive.runtime();
        let job = &self.progress.backups;
        let id = self.id;
        let offset = number * PIECE_BYTES;
        job.advance(offset, copy.length(), runtime.now());
        let deadline = runtime.now() + FAILING_MAX.min(self.archiver.config.backup_every);
        let write = || {
            let copy = copy.clone();
            let read = move || {
                copy.read_part(offset, PIECE_BYTES as usize)
                    .map_err(unreadable)
            };
            archive.write(&folder, File::Copy { id, number }, read)
        };
        let database = || self.database.clone();
        let give_up = |error: Error| (runtime.now() >= deadline).then_some(error);
        self.archiver.retry_or(job, database, write, give_up).await
    }
}

fn unreadable(error: std::io::Error) -> Error {
    let message = format!("the copy of a replica cannot be read: {error}");
    Error::new(SqlState::IO_ERROR, message)
}
