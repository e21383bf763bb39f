//! Converts the file of an embedded replica while the replica stays in sync.
//!
//! A snapshot is written to a new file, which then replays the node's log. Deliveries wait only for
//! the last entries and the exchange of the files. Both files have the same rows at that moment, so
//! the incarnation and the lease stay valid, and open snapshots go on reading the old file.
//!
//! After a failure or a crash, the old file is still in use and the conversion starts over.

use std::sync::Arc;
use std::time::Duration;

use pyql_endpoint::{
    ApplyEndpoint, CopyFile, CopyProgress, EmbeddedConfig, Fault, HostLink, apply_batch,
};
use pyql_engine::apply::ApplyBatch;
use pyql_engine::copy::copy_path;
use pyql_sqlite::background::{Background, Throttle};
use pyql_sqlite::writer::Writer;
use pyql_types::id::{ClusterId, Incarnation};
use pyql_vfs::wal_index;
use tokio::sync::RwLock;
use tokio_util::sync::CancellationToken;

use super::job::WriterJob;
use super::writer_thread::failed;
use super::{COPY_RESERVE_BYTES, COPY_SHARE, Embedded};

/// The files are exchanged once catching up takes less than this, since writes wait about as long.
/// Each round adds [`PAUSE_GROWTH`], so that a slow disk gets there too.
const WRITE_PAUSE: Duration = Duration::from_millis(50);
const PAUSE_GROWTH: Duration = Duration::from_millis(10);

/// The number of rounds after which a file that does not catch up is given up.
const ROUNDS_MAX: u32 = 100;

/// The interval at which a conversion looks whether the build of an index has ended.
const BUILD_POLL: Duration = Duration::from_secs(1);

/// What a replica keeps for its conversions.
pub(super) struct ConversionState {
    host: Option<HostLink>,
    cluster: ClusterId,
    /// Held for reading by each delivery, and for writing while the files are exchanged.
    pub(super) deliveries: RwLock<()>,
    pub(super) closed: CancellationToken,
}

impl ConversionState {
    pub(super) fn new(config: &EmbeddedConfig) -> ConversionState {
        ConversionState {
            host: config.host.clone(),
            cluster: config.cluster,
            deliveries: RwLock::default(),
            closed: CancellationToken::new(),
        }
    }
}

/// A new file that is to replace the replica's file.
pub(super) struct ConvertedFile {
    pub(super) writer: Writer,
    pub(super) file: CopyFile,
    /// The incarnation from which its rows come.
    pub(super) incarnation: Incarnation,
}

impl Embedded {
    pub(super) async fn convert_if_outdated(
        &self,
        progress: Arc<CopyProgress>,
    ) -> Result<(), Fault> {
        let Some(host) = &self.conversion.host else {
            return Ok(());
        };
        if !self.ask(WriterJob::NeedsConversion).await? {
            return Ok(());
        }
        let busy = || Fault::Unreachable("its node converts another file".to_owned());
        let _turn = host.begin_conversion().ok_or_else(busy)?;
        self.check_disk_space()?;
        tracing::info!(path = %self.path.display(), "a replica's file is being converted");
        let converted = self
            .conversion
            .closed
            .run_until_cancelled(self.convert(host, progress));
        let closed = || Fault::Unreachable("the replica is closed".to_owned());
        converted.await.ok_or_else(closed)??;
        tracing::info!(path = %self.path.display(), "a replica's file is converted");
        Ok(())
    }

    async fn convert(&self, host: &HostLink, progress: Arc<CopyProgress>) -> Result<(), Fault> {
        let losses = wal_index::losses();
        let mut new = self.write_snapshot(progress).await?;
        if wal_index::losses() != losses {
            return Err(Fault::Failed(
                "the index of its log was truncated meanwhile".to_owned(),
            ));
        }
        for round in 0..ROUNDS_MAX {
            let began = self.runtime.now();
            new = self.catch_up(host, new).await?;
            while self.ask(WriterJob::IsBuilding).await? {
                self.runtime.sleep(BUILD_POLL).await;
            }
            // This waits for a delivery under way. A long one makes the round too long.
            let _paused = self.conversion.deliveries.write().await;
            if self.runtime.now().since(began) <= WRITE_PAUSE + PAUSE_GROWTH * round {
                let new = self.catch_up(host, new).await?;
                return self.ask(|reply| WriterJob::Adopt(new, reply)).await;
            }
        }
        Err(Fault::Failed(
            "the new file does not catch up with the writes".to_owned(),
        ))
    }

    async fn write_snapshot(
        &self,
        progress: Arc<CopyProgress>,
    ) -> Result<Box<ConvertedFile>, Fault> {
        let file = CopyFile::owned(copy_path(&self.path, self.runtime.random_u64()));
        let gate = self.gate.clone();
        let disk = self.runtime.disk();
        let path = self.path.clone();
        let incarnation = gate.incarnation();
        let before = gate.applied();
        let abandoned = CancellationToken::new();
        let _waiting = abandoned.clone().drop_guard();
        let mut pace = Throttle::of_share(COPY_SHARE);
        let goes_on = move || {
            if gate.applied() != before {
                pace.throttle();
            }
            !abandoned.is_cancelled()
                && disk
                    .available(&path)
                    .is_none_or(|bytes| bytes > COPY_RESERVE_BYTES)
        };
        let path = self.path.clone();
        // Repairs and comparisons must not queue behind this.
        let background = Background::on(&self.runtime);
        let written = background.run(move || {
            let report = |rows, of_rows| progress.set(rows, of_rows);
            let writer = Writer::open_converted(&path, file.path(), &report, goes_on)?;
            Ok(Box::new(ConvertedFile {
                writer,
                file,
                incarnation,
            }))
        });
        written.await.map_err(failed)
    }

    /// Applies the entries that the replica has applied by now.
    async fn catch_up(
        &self,
        host: &HostLink,
        mut new: Box<ConvertedFile>,
    ) -> Result<Box<ConvertedFile>, Fault> {
        let goal = self.position().await?;
        while new.writer.log_position().applied < goal.applied {
            let after = new.writer.log_position().applied;
            let term = goal.term;
            let (entries, upto) = host
                .entries(self.conversion.cluster, [after, goal.applied])
                .await?;
            let applied = self.beside(true, move || {
                let entries = entries.iter().map(apply_batch::entry).collect();
                new.writer.apply(
                    &ApplyBatch {
                        term,
                        after,
                        upto,
                        entries,
                    },
                    &mut |_| {},
                )?;
                new.writer.empty_log()?;
                Ok(new)
            });
            new = applied.await.map_err(failed)?;
        }
        Ok(new)
    }
}
