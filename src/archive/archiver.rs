//! What the archiving of all groups on a node shares.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use pyql_base::error::{Error, Result, SqlState};
use pyql_base::runtime::{Instant, TaskSet};
use pyql_leader::recurring::RecurringJob;
use pyql_store::Location;
use tokio::sync::Semaphore;
use uuid::Uuid;

use crate::archive::Archive;
use crate::key::ArchiveKey;
use crate::layout::File;

/// The number of backups that a node writes at once. Each needs room for a copy of a replica.
const BACKUPS_MAX: usize = 1;

/// The number of data clusters whose logs a node writes at once.
const SEGMENTS_MAX: usize = 16;

/// The longest interval between two checks of the store.
const CHECK_EVERY: Duration = Duration::from_secs(60);

/// The pause after a failure. It doubles with each further one, up to the second value.
const RETRY: Duration = Duration::from_millis(250);
const RETRY_MAX: Duration = Duration::from_secs(30);

#[derive(Clone, Debug)]
pub struct ArchiveConfig {
    pub location: Location,
    pub key: ArchiveKey,
    /// The interval between two backups of a data cluster that changes.
    pub backup_every: Duration,
    /// The shortest interval between two writes of a data cluster's log.
    pub log_every: Duration,
    /// How far back any moment can be restored.
    pub keep: Duration,
}

pub(crate) struct Archiver {
    pub(crate) archive: Archive,
    pub(crate) config: ArchiveConfig,
    /// The tasks of the node, which outlast its terms.
    pub(crate) tasks: TaskSet,
    pub(crate) backup_turns: Arc<Semaphore>,
    pub(crate) segment_turns: Semaphore,
    /// When the store was last found to have this archive.
    checked: Mutex<Option<Instant>>,
}

impl Archiver {
    pub(crate) fn new(archive: Archive, config: &ArchiveConfig, tasks: &TaskSet) -> Archiver {
        Archiver {
            archive,
            config: config.clone(),
            tasks: tasks.clone(),
            backup_turns: Arc::new(Semaphore::new(BACKUPS_MAX)),
            segment_turns: Semaphore::new(SEGMENTS_MAX),
            checked: Mutex::default(),
        }
    }

    /// The time in microseconds since 1970.
    pub(crate) fn now(&self) -> i64 {
        self.archive.runtime().unix_micros()
    }

    /// The oldest moment that must be restorable.
    pub(crate) fn oldest_moment(&self) -> i64 {
        self.now().saturating_sub(micros(self.config.keep))
    }

    /// The interval at which leaders make sure that the store still has what they have written.
    pub(crate) fn check_every(&self) -> Duration {
        CHECK_EVERY.min(self.config.backup_every)
    }

    /// Fails unless this node has the store and the key of the node that has begun the archive.
    pub(crate) async fn check_store(&self) -> Result<()> {
        let now = self.archive.runtime().now();
        let checked = *self.checked.lock();
        if checked.is_none_or(|it| now.since(it) >= self.check_every()) {
            if !self.archive.files("").await?.contains(&File::Group) {
                let message =
                    "the store has no archive of this group yet; all nodes need the same store";
                return Err(Error::new(
                    SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE,
                    message,
                ));
            }
            self.archive.get::<Uuid>("", File::Group).await?;
            *self.checked.lock() = Some(now);
        }
        Ok(())
    }

    /// Repeats a step until it succeeds, and shows its outcomes in a job. `subject` names what is
    /// archived, for the log.
    pub(crate) async fn persist<T, F: Future<Output = Result<T>>>(
        &self,
        job: &RecurringJob,
        subject: impl Fn() -> String,
        mut step: impl FnMut() -> F,
    ) -> T {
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
                    return result;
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
                }
            }
            runtime.sleep(pause).await;
            pause = RETRY_MAX.min(2 * pause);
        }
    }
}

pub(crate) fn micros(duration: Duration) -> i64 {
    i64::try_from(duration.as_micros()).unwrap_or(i64::MAX)
}
