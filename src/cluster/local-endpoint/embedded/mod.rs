//! An endpoint for a SQLite replica in this process.
//!
//! One thread owns the connection that writes, and processes deliveries, checks
//! and copies one after another (`writer_thread`). While it is idle, callers speculatively apply and
//! commit small entries themselves. Reads run on the caller's thread
//! within a budget and do not involve the writer. The `gate` decides whether a
//! read may be answered, from the lease, the incarnation, the stable index and
//! the schema version.
//!
//! Not handled: two processes that have one file open for writing. The lock on
//! the data directory prevents it.

mod awaited;
mod conversion;
mod idle;
mod job;
mod pace;
mod query;
mod read;
mod source;
mod writer_thread;

use std::cell::RefCell;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures::future::BoxFuture;
use parking_lot::Mutex;
use pyql_base::limits::NodeLimits;
use pyql_base::runtime::{Next, Runtime, Scaled, SharedWorker, Worker};
use pyql_catalog::{EngineKind, SequenceValues};
use pyql_endpoint::message::{CallResult, EndpointAnswer, EndpointRequest};
use pyql_endpoint::pushdown::message::{QueryId, QueryStep};
use pyql_endpoint::{
    AgentEndpoint, Apply, ApplyEndpoint, ApplyResult, CopyEndpoint, CopyFile, CopyProgress,
    CopySource, EmbeddedConfig, EmbeddedEndpoint, Endpoint, Fault, Gate, HashRequest, HashSubject,
    LeaseEndpoint, LeaseGrant, LocalEndpoint, ReplicaPosition, Stamp, TableHash, VerifyEndpoint,
    replica_files,
};
use pyql_engine::StorageError;
use pyql_engine::copy::{beside, copy_path};
use pyql_engine::hash::TableChunk;
use pyql_engine::index_build::{BuildRequest, BuildState};
use pyql_engine::recent::ChangeHistory;
use pyql_engine::release::{Losses, ReleaseMode};
use pyql_executor::read::{Reader, SlowReads};
use pyql_macros::boxed_async;
use pyql_sqlite::background::{Background, Throttle};
use pyql_sqlite::checkpoint::Checkpointer;
use pyql_sqlite::hash::{HashConnection, HashSnapshot, outcomes};
use pyql_sqlite::{copy, difference, transfer};
use pyql_types::difference::{ChangedKeys, Difference};
use pyql_types::id::{Index, Term};
use pyql_vfs::wal_index;
use tokio::sync::oneshot;

use super::pushdown::service::QueryService;
use super::reads::ReadService;
use super::saved_rows::SavedRows;
use super::scans::PausedScans;
use conversion::ConversionState;
use idle::Idle;
use job::{JobReply, SnapshotRequest, WriterJob};
use source::FileSource;
use writer_thread::{WriterShared, WriterThread, failed, unreadable};

/// The interval at which commits are synced to disk and the size of the
/// write-ahead log is checked.
const DURABLE_PERIOD: Duration = Duration::from_millis(500);

/// The free disk space below which a replica's write-ahead log is truncated whenever possible.
/// A checkpoint needs as much room as its log has, and several replicas may each have 32 MiB or more.
const DISK_SHORT: u64 = 256 << 20;

/// The interval at which an idle writer checks whether other programs have
/// changed the file.
const CHECK_PERIOD: Duration = Duration::from_secs(1);

/// The interval at which a busy writer is checked for progress.
const PROGRESS_CHECK_PERIOD: Duration = Duration::from_millis(20);

/// The CPU time that shows that the writer is working. A writer that only
/// polls a lock uses less.
const WORKING_CPU_MIN: Duration = Duration::from_millis(5);

/// The share of one thread's time that a copy uses while clients write, at low priority.
const COPY_SHARE: f64 = 0.5;

/// The disk space that a copy must leave free, above all for the log.
const COPY_RESERVE_BYTES: u64 = 48 << 20;

/// The maximum time to wait for a snapshot at an index of the log.
const PIN_WAIT: Scaled = Scaled::from_secs(1);

/// An endpoint for a replica in this process.
pub(crate) struct Embedded {
    runtime: Runtime,
    path: PathBuf,
    user_copies: Option<PathBuf>,
    gate: Arc<Gate>,
    reader: Arc<Reader>,
    /// Serves rows to other processes.
    reads: Arc<ReadService>,
    /// Runs the queries of other nodes.
    sent_queries: OnceLock<QueryService>,
    writer: SharedWorker<WriterThread, WriterJob>,
    checkpoints: Worker<()>,
    /// The bytes that the last checkpoint had to leave in the write-ahead log.
    retained_bytes: Arc<AtomicU64>,
    checkpointer: Arc<Mutex<Option<Checkpointer>>>,
    background: Background,
    saved_rows: Arc<SavedRows>,
    /// Each snapshot with the [`wal_index::losses`] before its first rows were read.
    scans: PausedScans<(HashSnapshot, u64)>,
    idle: Arc<Idle>,
    conversion: ConversionState,
}

impl Embedded {
    /// Opens the replica's file, creates it if it does not exist, and starts
    /// the threads.
    pub(crate) fn open(
        config: EmbeddedConfig,
        runtime: &Runtime,
    ) -> BoxFuture<'_, Result<Embedded, Fault>> {
        Box::pin(async move {
            let gate = Arc::new(Gate::new(runtime.clone(), config.born));
            let checkpointer = Arc::new(Mutex::new(None));
            let path = config.path.clone();
            let user_copies = config.user_copies.clone();
            let conversion = ConversionState::new(&config);
            let reader = Arc::new(Reader::new(path.clone(), SlowReads::on(runtime)));
            let recent = Arc::<ChangeHistory>::default();
            let writer = {
                let shared = WriterShared {
                    runtime: runtime.clone(),
                    gate: Arc::clone(&gate),
                    reader: Arc::clone(&reader),
                    recent: Arc::clone(&recent),
                    checkpointer: Arc::clone(&checkpointer),
                };
                let open = move || WriterThread::open(config, shared);
                runtime.blocking(open).await?
            };
            let file = FileSource {
                runtime: runtime.clone(),
                reader: Arc::clone(&reader),
                recent,
            };
            let reads = Arc::new(ReadService::new(Arc::new(file), &gate, runtime));
            let idle = Arc::new(Idle::new(runtime));
            let [checks, syncs] = [idle.clone(), idle.clone()];
            let writer =
                SharedWorker::start(runtime, "replica-writer", writer, move |writer, jobs| {
                    let pause = writer.serve_all(jobs);
                    Next::JobOrTimeout(pause.unwrap_or_else(|| checks.pause(CHECK_PERIOD)))
                });
            let checkpoint = checkpoint_job(runtime, &path, &gate, &checkpointer);
            let fetched = Arc::clone(&reads);
            let retained_bytes = Arc::new(AtomicU64::new(0));
            let retained = Arc::clone(&retained_bytes);
            let checkpoints = runtime.worker("replica-checkpoint", move |_: Vec<()>| {
                fetched.forget_idle();
                retained.store(checkpoint(), Ordering::Relaxed);
                Next::JobOrTimeout(syncs.pause(DURABLE_PERIOD))
            });
            let saved_rows = Arc::new(SavedRows::open(&path));
            let started = |error| Fault::Failed(format!("a thread did not start: {error}"));
            let embedded = Embedded {
                runtime: runtime.clone(),
                path,
                user_copies,
                gate,
                reader,
                reads,
                sent_queries: OnceLock::new(),
                scans: PausedScans::default(),
                writer: writer.map_err(started)?,
                checkpoints: checkpoints.map_err(started)?,
                retained_bytes,
                checkpointer,
                saved_rows,
                idle,
                conversion,
                background: Background::on(runtime),
            };
            // The first job starts the worker's timer.
            let _ = embedded.checkpoints.send(());
            Ok(embedded)
        })
    }

    /// Returns the service from which a leader in another process fetches rows.
    pub(crate) fn reads(&self) -> &Arc<ReadService> {
        &self.reads
    }

    /// The index up to which the replica has applied the log.
    pub(crate) fn applied(&self) -> Index {
        self.gate.applied()
    }

    /// A counter that grows while a delivery is applied. It shows that a
    /// replica that does not answer is still working.
    fn work_done(&self) -> u64 {
        self.gate.work().load(Ordering::Relaxed)
    }

    /// Ends both threads after the queued jobs, and moves the write-ahead log
    /// into the file.
    async fn end(&self) {
        self.conversion.closed.cancel();
        if let Some(queries) = self.sent_queries.get() {
            queries.close().await;
        }
        self.writer.close().await;
        self.checkpoints.close(&self.runtime).await;
        if let Some(mut checkpointer) = self.checkpointer.lock().take()
            && let Err(error) = checkpointer.finish()
        {
            // The write-ahead log remains and is read at the next start.
            tracing::warn!(%error, "the last checkpoint of a replica failed");
        }
    }

    /// Runs work on the file in parallel to reads and writes, at low priority
    /// unless it is urgent.
    async fn beside<T: Send + 'static>(
        &self,
        urgent: bool,
        job: impl FnOnce() -> Result<T, StorageError> + Send + 'static,
    ) -> Result<T, StorageError> {
        if urgent {
            self.runtime.blocking(job).await
        } else {
            self.background.run(job).await
        }
    }

    /// Takes a snapshot when the replica has reached the index of a request.
    async fn snapshot_at(&self, request: &HashRequest) -> Result<HashSnapshot, Fault> {
        let path = self.path.clone();
        let opened = self.beside(request.urgent, move || HashConnection::open(&path));
        let pin = SnapshotRequest {
            incarnation: request.incarnation,
            from: request.from,
            at: request.at,
            waiting: opened.await.map_err(unreadable)?,
        };
        let pinned = self.ask(|reply| WriterJob::Pin(Box::new(pin), reply));
        let pinned = self.runtime.timeout(PIN_WAIT.get(), pinned).await;
        let late = |_| Fault::Failed(format!("it does not come to entry {}", request.at));
        pinned.map_err(late)?
    }

    async fn ask<T>(&self, job: impl FnOnce(JobReply<T>) -> WriterJob) -> Result<T, Fault> {
        let (reply, answer) = oneshot::channel();
        let gone = || Fault::Failed("the replica is closed".to_owned());
        self.send(job(reply));
        answer.await.map_err(|_| gone())?
    }

    fn send(&self, job: WriterJob) {
        // A user's file may be on any disk.
        if job.is_small() && self.user_copies.is_none() {
            self.writer.run_or_send(job, WriterThread::serve_inline)
        } else {
            self.writer.send(job)
        }
    }
}

/// Returns a function that runs [`checkpoint`] on a replica's file, and returns the bytes that open
/// snapshots retain in its write-ahead log.
fn checkpoint_job(
    runtime: &Runtime,
    path: &Path,
    gate: &Arc<Gate>,
    checkpointer: &Arc<Mutex<Option<Checkpointer>>>,
) -> impl Fn() -> u64 + use<> {
    let disk = runtime.disk();
    let path = path.to_owned();
    let gate = Arc::clone(gate);
    let shared = Arc::clone(checkpointer);
    move || {
        let short = disk.available(&path).is_some_and(|free| free < DISK_SHORT);
        shared.lock().as_mut().map_or(0, |checkpointer| {
            checkpoint(&gate, checkpointer, short);
            checkpointer.retained_bytes()
        })
    }
}

/// Syncs the applied entries to disk, and moves the write-ahead log into the
/// file when it is due or when the disk is nearly full.
fn checkpoint(gate: &Gate, checkpointer: &mut Checkpointer, short: bool) {
    let done = gate.make_durable(|| checkpointer.make_durable());
    let moved = done.and_then(|()| {
        if short {
            checkpointer.cut()
        } else {
            checkpointer.run_if_due()
        }
    });
    if let Err(error) = moved {
        tracing::warn!(%error, "a checkpoint of a replica failed");
    }
}

impl Embedded {
    /// Fails if a copy would leave too little free space on the disk.
    fn check_disk_space(&self) -> Result<(), Fault> {
        let disk = self.runtime.disk();
        let length = |path: &Path| disk.length(path).unwrap_or(0);
        let needed = length(&self.path) + length(&beside(&self.path, "-wal")) + COPY_RESERVE_BYTES;
        let free = self
            .path
            .parent()
            .and_then(|directory| disk.available(directory));
        if free.is_some_and(|free| free < needed) {
            Err(Fault::Failed("the disk has no room for a copy".to_owned()))
        } else {
            Ok(())
        }
    }
}

impl Endpoint for Embedded {
    fn engine(&self) -> EngineKind {
        EngineKind::Sqlite
    }

    fn location(&self) -> String {
        self.path.display().to_string()
    }

    fn agent(&self) -> Option<&dyn AgentEndpoint> {
        None
    }
}

#[boxed_async]
impl ApplyEndpoint for Embedded {
    async fn position(&self) -> Result<ReplicaPosition, Fault> {
        self.ask(WriterJob::Position).await
    }

    /// Succeeds when the writer answers or is seen working.
    async fn alive(&self) -> Result<(), Fault> {
        let before = self.work_done();
        let computed = self.writer.busy_time().unwrap_or_default() + WORKING_CPU_MIN;
        let position = self.position();
        tokio::pin!(position);
        loop {
            tokio::select! {
                biased;
                answered = &mut position => return answered.map(drop),
                () = self.runtime.sleep(PROGRESS_CHECK_PERIOD) => {}
            }
            // Sorting for a new index does not increase the work counter for
            // seconds.
            let computes = self.writer.busy_time().is_some_and(|time| time >= computed);
            if self.work_done() != before || self.gate.is_checkpointing() || computes {
                return Ok(());
            }
        }
    }

    async fn apply(&self, request: Apply) -> Result<ApplyResult, Fault> {
        if request.upto > request.after && self.idle.end() {
            let _ = self.checkpoints.send(());
        }
        let _delivering = self.conversion.deliveries.read().await;
        self.ask(|reply| WriterJob::Apply(Box::new(request), reply))
            .await
    }

    fn speculate(&self, request: Apply) {
        self.send(WriterJob::Speculate(Box::new(request)));
    }

    async fn build_ahead(&self, request: BuildRequest) -> Result<BuildState, Fault> {
        if self.idle.end() {
            let _ = self.checkpoints.send(());
        }
        self.ask(|reply| WriterJob::Build(request, reply)).await
    }

    async fn forget_samples(&self) -> Result<(), Fault> {
        self.reader.forget_samples();
        Ok(())
    }
}

#[boxed_async]
impl LeaseEndpoint for Embedded {
    async fn renew(&self, grant: Option<LeaseGrant>) -> Result<Stamp, Fault> {
        if let Some(grant) = grant {
            self.gate.take_grant(&grant, self.gate.applied());
        }
        Ok(self.gate.now())
    }

    async fn revoke(&self) -> Result<(), Fault> {
        self.gate.revoke();
        Ok(())
    }

    fn stable_at(&self, stable: Index) {
        self.gate.hear_stable(stable);
    }
}

#[boxed_async]
impl CopyEndpoint for Embedded {
    async fn copy_out(&self, copy_progress: Arc<CopyProgress>) -> Result<CopySource, Fault> {
        let path = self.path.clone();
        let named_after = self.user_copies.as_ref().unwrap_or(&path);
        let file = CopyFile::owned(copy_path(named_after, self.runtime.random_u64()));
        let copy_out = match self.user_copies {
            Some(_) => transfer::copy_out,
            None => copy::copy_out,
        };
        self.check_disk_space()?;
        let gate = self.gate.clone();
        let before = self.applied();
        let copied = self.background.run(move || {
            let pace = RefCell::new(Throttle::of_share(COPY_SHARE));
            let copied = copy_out(&path, file.path(), &|rows, of_rows| {
                copy_progress.set(rows, of_rows);
                if gate.applied() != before {
                    pace.borrow_mut().throttle();
                }
            });
            copied.map(|(log_position, schema)| CopySource {
                index: log_position.applied,
                checksum: log_position.checksum,
                schema,
                file,
                term: None,
            })
        });
        copied.await.map_err(failed)
    }

    async fn copy_in(
        &self,
        source: CopySource,
        copy_progress: Arc<CopyProgress>,
    ) -> Result<ReplicaPosition, Fault> {
        let path = source.file.path().to_owned();
        let verified = self
            .runtime
            .blocking(move || pyql_vfs::checksum::verify_file(&path));
        verified
            .await
            .map_err(|error| Fault::Failed(format!("a copy: {error}")))?;
        self.ask(|reply| WriterJob::CopyIn(Box::new(source), copy_progress, reply))
            .await
    }

    async fn convert_file(&self, copy_progress: Arc<CopyProgress>) -> Result<(), Fault> {
        self.convert_if_outdated(copy_progress).await
    }

    async fn restore_deleted(&self) -> Result<ReplicaPosition, Fault> {
        self.ask(WriterJob::RestoreDeleted).await
    }

    async fn save_differences(
        &self,
        source: &CopySource,
        since: ChangedKeys,
    ) -> Result<u64, Fault> {
        let own = self.path.clone();
        let agreed = source.file.path().to_owned();
        let now = self.runtime.unix_micros();
        let find = move || difference::find(&own, &agreed, &since, now);
        let found = self.background.run(find).await.map_err(failed)?;
        // Rows that a later leader has written meanwhile are no damage.
        self.gate.check_term(source.term)?;
        let saved_rows = self.saved_rows.clone();
        self.background
            .run(move || saved_rows.add(found))
            .await
            .map_err(failed)
    }

    fn saved_rows(&self) -> Vec<Difference> {
        self.saved_rows.rows()
    }
}

#[boxed_async]
impl VerifyEndpoint for Embedded {
    async fn check(&self) -> Result<(), Fault> {
        self.ask(WriterJob::Check).await
    }

    async fn table_hash(&self, request: HashRequest) -> Result<TableHash, Fault> {
        let (pinned, losses) = match self.scans.resume(&request)? {
            Some(paused) => paused,
            None => (self.snapshot_at(&request).await?, wal_index::losses()),
        };
        let HashRequest {
            subject, limit, at, ..
        } = request;
        let after = request.after.clone();
        let sum = self.beside(request.urgent, move || {
            let sum = match subject {
                HashSubject::Table(table) => pinned.sum(&TableChunk {
                    table,
                    after,
                    limit,
                })?,
                HashSubject::Outcomes => Some(outcomes::sum(&pinned, at, after.as_deref(), limit)?),
            };
            Ok((sum, pinned))
        });
        let sum = sum.await;
        if wal_index::losses() != losses {
            let lost = "the index of its log was truncated meanwhile";
            return Err(Fault::Failed(lost.to_owned()));
        }
        let (sum, pinned) = sum.map_err(unreadable)?;
        let sum = sum.ok_or_else(|| Fault::Failed(format!("no {subject:?}")))?;
        self.scans
            .pause(&request, sum.last.as_ref(), (pinned, losses), &self.runtime);
        Ok(TableHash {
            rows: sum.rows,
            hash: sum.hash,
            last: sum.last,
        })
    }
}

#[boxed_async]
impl LocalEndpoint for Embedded {
    fn admit(&self, term: Term) -> Result<(), Fault> {
        self.gate.admit_term(term)
    }

    fn serve_rows(&self, request: EndpointRequest) -> BoxFuture<'_, CallResult> {
        self.reads.answer(request)
    }

    /// Leaves the tables of a user's file to its owner.
    async fn release(&self, logged: SequenceValues, mode: ReleaseMode) -> Result<Losses, Fault> {
        if self.user_copies.is_none() {
            return Ok(Losses::default());
        }
        self.ask(|reply| WriterJob::Release(logged, mode, reply))
            .await
    }

    async fn close(&self) {
        self.end().await;
    }
}

#[boxed_async]
impl EmbeddedEndpoint for Embedded {
    fn path(&self) -> &Path {
        &self.path
    }

    async fn serve_query(
        &self,
        id: QueryId,
        step: QueryStep,
        limits: Arc<NodeLimits>,
    ) -> EndpointAnswer {
        let queries = self.sent_queries.get_or_init(|| self.query_service(limits));
        queries.answer(id, step).await
    }

    async fn remove(&self) {
        self.end().await;
        if let Err(error) = replica_files::remove(&self.runtime, &self.path) {
            tracing::warn!(path = %self.path.display(), %error, "a dropped replica's file stays");
        }
    }
}

#[cfg(test)]
mod tests;
