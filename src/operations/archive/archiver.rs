//! What the archiving of all groups on a node shares.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use pyql_base::error::{Error, Result, SqlState};
use pyql_base::runtime::{Instant, TaskSet};
use pyql_manager::NodeParts;
use pyql_replication::recurring::RecurringJob;
use pyql_store::Location;
use tokio::sync::{Semaphore, watch};
use uuid::Uuid;

use crate::archive::{Archive, unless_damaged};
use crate::key::ArchiveKey;
use crate::layout::File;
use crate::turns::BackupTurns;

/// The number of data clusters whose logs a node writes at once.
const SEGMENTS_MAX: usize = 16;

/// The longest interval between two checks of the store.
const CHECK_EVERY: Duration = Duration::from_secs(60);

/// The pause after a failure. It doubles with each failure, up to the second value.
const RETRY: Duration = Duration::from_millis(250);
const RETRY_MAX: Duration = Duration::from_secs(30);

/// Where and how often a node archives. All nodes need the same store and key.
#[derive(Clone, Debug)]
pub struct ArchiveConfig {
    /// The bucket or shared directory of `--archive`.
    pub location: Location,
    /// Encrypts and authenticates every file.
    pub key: ArchiveKey,
    /// The interval between two backups of a data cluster that changes.
    pub backup_every: Duration,
    /// The shortest interval between two writes of a data cluster's log.
    pub log_every: Duration,
    /// How far back any point in time can be restored.
    pub keep: Duration,
}

pub(crate) struct Archiver {
    pub(crate) archive: Archive,
    pub(crate) config: ArchiveConfig,
    pub(crate) parts: Arc<NodeParts>,
    /// The oldest point in time that must be restorable; `None` before the first heartbeat.
    pub(crate) oldest_restorable: watch::Sender<Option<i64>>,
    /// The tasks of the node, which outlast its terms.
    pub(crate) tasks: TaskSet,
    pub(crate) backup_turns: BackupTurns,
    pub(crate) segment_turns: Semaphore,
    /// The time of the last catalog that this process has written.
    pub(crate) last_catalog: Mutex<Option<i64>>,
    /// When the store was last found to have this archive.
    checked: Mutex<Option<Instant>>,
}

impl Archiver {
    pub(crate) fn new(
        archive: Archive,
        config: &ArchiveConfig,
        parts: &Arc<NodeParts>,
        tasks: &TaskSet,
    ) -> Archiver {
        Archiver {
            archive,
            config: config.clone(),
            parts: parts.clone(),
            oldest_restorable: watch::Sender::new(None),
            tasks: tasks.clone(),
            backup_turns: BackupTurns::default(),
            segment_turns: Semaphore::new(SEGMENTS_MAX),
            last_catalog: Mutex::default(),
            checked: Mutex::default(),
        }
    }

    /// The cluster time, in microseconds since 1970.
    pub(crate) fn now(&self) -> i64 {
        self.parts.logs.node.clock.now()
    }

    /// The interval at which leaders make sure that the store still has what they have written.
    pub(crate) fn check_every(&self) -> Duration {
        CHECK_EVERY.min(self.config.backup_every)
    }

    /// Fails unless this node has the store and the key of the node that has begun the archive.
    pub(crate) async fn check_store(&self) -> Result<()> {
        let now = self.archive.runtime().now();
        let checked = *self.checked.lock();
        let expected = self
            .parts
            .logs
            .node
            .with_catalog(|catalog| Some(catalog.archive.store.as_ref()?.id));
        let is_expected = expected.is_none() || expected == self.parts.archive.lock().store;
        if !is_expected
            || checked.is_none_or(|checked_at| now.since(checked_at) >= self.check_every())
        {
            self.read_store_id().await?;
            *self.checked.lock() = Some(now);
        }
        Ok(())
    }

    /// Checks the store and the key, and publishes the store's id.
    pub(crate) async fn read_store_id(&self) -> Result<Option<Uuid>> {
        if !self.archive.files("").await?.contains(&File::Group) {
            let message =
                "the store has no archive of this cluster yet; all nodes need the same store";
            return Err(Error::new(
                SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE,
                message,
            ));
        }
        self.archive.get::<Uuid>("", File::Group).await?;
        let id: Option<Uuid> = unless_damaged(self.archive.get("", File::StoreId).await)?;
        // A store without an id is not the expected store either.
        self.parts.archive.lock().store = Some(id.unwrap_or_default());
        Ok(id)
    }

    /// Repeats a step until it succeeds, and shows its outcomes in a job. `subject` names what is
    /// archived, for the log.
    pub(crate) async fn retry<T, F: Future<Output = Result<T>>>(
        &self,
        job: &RecurringJob,
        subject: impl Fn() -> String,
        step: impl FnMut() -> F,
    ) -> T {
        let never = |_: Error| None::<!>;
        let Ok(result) = self.retry_or(job, subject, step, never).await;
        result
    }

    /// Like [`Self::retry`], but fails as soon as `give_up` returns `Some` for an error.
    pub(crate) async fn retry_or<T, E, F: Future<Output = Result<T>>>(
        &self,
        job: &RecurringJob,
        subject: impl Fn() -> String,
        mut step: impl FnMut() -> F,
        give_up: impl Fn(Error) -> Option<E>,
    ) -> Result<T, E> {
        let runtime = self.archive.runtime();
        let mut pause = RETRY;
        let mut logged = None;
        loop {
            match step().await {
                Ok(result) => {
                    if logged.is_some() {
                        tracing::warn!(database = subject(), "archiving works again");
                    }
                    job.clear_failure();
                    return Ok(result);
                }
                Err(error) => {
                    let reason = error.message().to_owned();
                    // A first failure is usual while a group begins or changes its leader.
                    if pause > RETRY && logged.replace(error.state()) != Some(error.state()) {
                        tracing::warn!(
                            database = subject(),
                            reason,
                            "archiving fails, and is tried again"
                        );
                    }
                    job.end(Err(reason), runtime.now());
                    if let Some(failure) = give_up(error) {
                        return Err(failure);
                    }
                }
            }
            runtime.sleep(pause).await;
            pause = RETRY_MAX.min(2 * pause);
        }
    }
}
