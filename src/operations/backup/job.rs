//! A running backup or restore: its progress, and the calls of its client.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use parking_lot::Mutex;
use pyql_auth::account::is_admin;
use pyql_base::error::{Error, Result, SqlState};
use pyql_base::limits::Limits;
use pyql_base::runtime::Instant;
use pyql_catalog::User;
use pyql_endpoint::CopyProgress;
use pyql_manager::GroupServices;
use pyql_types::id::UserId;
use tokio::sync::{Notify, mpsc, oneshot};
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use super::DefaultCheck;
use super::message::{
    Approval, ExistingDatabase, JobFailure, JobProgress, JobRequest, JobStatus, NO_JOB,
};
use super::privileges::RestoreTarget;

/// A job that waits for its client ends after this time.
const IDLE_MAX: Duration = Duration::from_secs(3600);

/// A restore stops loading if its client has not asked for the progress for this time.
const SILENCE_MAX: Duration = Duration::from_secs(20);

/// The maximum number of notes of a restore.
const NOTES_MAX: usize = 100;

/// A request of the client to a running [`Job`].
pub enum JobCall {
    /// Returns the part of a backup with this number.
    Read(u32),
    /// Adds a part to a restore.
    Write(Vec<u8>),
    /// Begins the checks of a restore that has all parts, which end with [`JobProgress::findings`].
    Check,
    /// Begins to load a restore that has all parts. A database with a source needs the approval.
    Finish(Approval),
}

pub(super) type Reply = oneshot::Sender<Result<Vec<u8>>>;
pub(super) type Calls = mpsc::Receiver<(JobCall, Reply)>;

/// A backup or restore on the leader. It outlasts its client for a while, so that the client can
/// resume it.
pub struct Job {
    pub(super) id: Uuid,
    pub(super) user: UserId,
    pub(super) request: JobRequest,
    pub(super) services: Arc<GroupServices>,
    pub(super) check_default: DefaultCheck,
    pub(super) limits: Arc<Limits>,
    /// Ends the job at its next step.
    pub cancel: CancellationToken,
    calls: mpsc::Sender<(JobCall, Reply)>,
    /// The progress, and the counter of its phase.
    progress: Mutex<(JobProgress, Arc<CopyProgress>)>,
    /// The time of the client's last request.
    touched: Mutex<Instant>,
    touches: Notify,
}

impl Job {
    pub(super) fn new(
        services: &Arc<GroupServices>,
        user: &User,
        id: Uuid,
        request: JobRequest,
        check_default: DefaultCheck,
    ) -> (Arc<Job>, Calls) {
        let cancel = services.group.ended().child_token();
        let (sender, calls) = mpsc::channel(1);
        let token = cancel.clone();
        let limits = Limits::new(services.limits().clone(), move || token.is_cancelled());
        if is_admin(user) {
            limits.set(limits.statement_bytes(), None);
        }
        let progress = JobProgress {
            request: request.clone(),
            state: JobStatus::Working,
            phase: "starting".to_owned(),
            unit: String::new(),
            done: 0,
            total: 0,
            parts: 0,
            failure: None,
            notes: Vec::new(),
            findings: Vec::new(),
            replaced_at: None,
            overwrites: overwritten(services, user, &request),
        };
        let job = Job {
            id,
            user: user.id,
            request,
            services: services.clone(),
            check_default,
            limits: Arc::new(limits.of_user(services.catalog().quota_user(user))),
            cancel,
            calls: sender,
            progress: Mutex::new((progress, Arc::default())),
            touched: Mutex::new(services.runtime().now()),
            touches: Notify::new(),
        };
        (Arc::new(job), calls)
    }

    /// Returns the current phase and its counters, without waiting for the job.
    pub fn progress(&self) -> JobProgress {
        let (mut progress, counter) = self.progress.lock().clone();
        (progress.done, progress.total) = counter.get();
        progress
    }

    /// Passes a call to the task of the job, and waits for the result.
    pub fn call(&self, call: JobCall) -> BoxFuture<'_, Result<Vec<u8>>> {
        Box::pin(async move {
            let (reply, result) = oneshot::channel();
            self.calls.send((call, reply)).await.map_err(|_| no_job())?;
            result.await.map_err(|_| no_job())?
        })
    }

    /// Returns the job's user as currently stored in the catalog.
    pub(super) fn user(&self) -> Result<Arc<User>> {
        let user = self.services.catalog().users.get(&self.user).cloned();
        user.ok_or_else(user_dropped)
    }

    pub(super) fn touch(&self) {
        *self.touched.lock() = self.services.runtime().now();
        self.touches.notify_waiters();
    }

    /// The time since the client's last request.
    pub(super) fn silence(&self) -> Duration {
        let touched = *self.touched.lock();
        self.services.runtime().now().since(touched)
    }

    pub(super) fn has_ended(&self) -> bool {
        self.cancel.is_cancelled() || self.progress.lock().0.state == JobStatus::Ended
    }

    /// Fails if the client has gone.
    pub(super) fn check_client(&self) -> Result<()> {
        if self.cancel.is_cancelled() || self.silence() > SILENCE_MAX {
            Err(client_has_gone())
        } else {
            Ok(())
        }
    }

    /// Waits for the client's next request, which shows that it is still there.
    pub(super) async fn confirm_client(&self) -> Result<()> {
        let touched = self.cancel.run_until_cancelled(self.touches.notified());
        let touched = self.services.runtime().timeout(SILENCE_MAX, touched).await;
        touched.ok().flatten().ok_or_else(client_has_gone)
    }

    /// Begins a phase of work, and returns its counter.
    pub(super) fn begin(&self, phase: &str, unit: &str) -> Arc<CopyProgress> {
        let (progress, counter) = &mut *self.progress.lock();
        (progress.phase, progress.unit) = (phase.to_owned(), unit.to_owned());
        (progress.state, progress.failure) = (JobStatus::Working, None);
        *counter = Arc::default();
        counter.clone()
    }

    pub(super) fn update(&self, change: impl FnOnce(&mut JobProgress)) {
        let progress = &mut self.progress.lock().0;
        change(progress);
        progress.notes.truncate(NOTES_MAX);
    }

    /// Waits for a call. `None` if the job is to end.
    pub(super) async fn next_call(&self, calls: &mut Calls) -> Option<(JobCall, Reply)> {
        self.update(|progress| {
            if progress.state == JobStatus::Working {
                progress.state = JobStatus::Waiting;
            }
        });
        loop {
            let left = IDLE_MAX.checked_sub(self.silence())?;
            let call = self.cancel.run_until_cancelled(calls.recv());
            if let Ok(call) = self.services.runtime().timeout(left, call).await {
                return call.flatten();
            }
        }
    }

    /// Records the result, and keeps it until the client ends the job.
    pub(super) async fn end(&self, result: Result<()>, calls: &mut Calls) {
        self.update(|progress| {
            progress.state = JobStatus::Ended;
            progress.failure = result.as_ref().err().map(JobFailure::from);
        });
        while let Some((_, reply)) = self.next_call(calls).await {
            let _ = reply.send(result.clone().and(Err(wrong_call())));
        }
    }

    /// Runs work on another thread, within the user's limits.
    pub(super) async fn work<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let limits = self.limits.clone();
        let limited = move || {
            let entered = limits.enter(None);
            let done = catch_unwind(AssertUnwindSafe(work));
            let failed = |_| Error::internal("the contents of the backup cannot be processed");
            entered.ended().map_or_else(|| done.map_err(failed)?, Err)
        };
        self.services.runtime().blocking(limited).await
    }
}

pub(super) fn user_dropped() -> Error {
    Error::new(
        SqlState::INVALID_AUTHORIZATION_SPECIFICATION,
        "the user was dropped",
    )
}

pub(super) fn no_job() -> Error {
    Error::new(NO_JOB, "the node that leads has no such backup or restore")
}

pub(super) fn wrong_call() -> Error {
    let message = "the backup or restore does not expect this request now";
    Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
}

fn client_has_gone() -> Error {
    let message = "the restore was broken off, since its client has gone";
    Error::new(SqlState::QUERY_CANCELED, message)
}

/// The database whose contents a request replaces, if the user may do that.
fn overwritten(
    services: &GroupServices,
    user: &User,
    request: &JobRequest,
) -> Option<ExistingDatabase> {
    let JobRequest::Restore(restore) = request else {
        return None;
    };
    let catalog = &services.catalog();
    match RestoreTarget::find(catalog, user, restore).ok()? {
        RestoreTarget::Existing { id, .. } => Some(ExistingDatabase::of(
            services,
            catalog,
            catalog.cluster(id)?,
        )),
        RestoreTarget::New { .. } => None,
    }
}
