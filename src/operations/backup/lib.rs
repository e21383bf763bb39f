//! Backups and restores, on the node that leads their data cluster. A client such as `pyql backup` moves the
//! parts ([`format`](mod@format)); no node knows where they are stored.
//!
//! A backup ([`export`]) takes a [`snapshot`] of a replica, and reads its
//! parts from that.
//!
//! A restore (`import`) trusts nothing in the parts. It checks the definitions (`check`),
//! parses the values, and collects the rows in a file (`stage`), to which it may apply the
//! kept log ([`history`]). Then one transaction replaces the contents of a data cluster
//! (`load`). Replicas apply it like any other that creates and fills tables. A data cluster
//! with a source keeps what is unchanged instead (`in_place`).
//!
//! A `clone` takes the snapshot of a backup, and loads it like a restore.
//!
//! The users of another group and their access are restored by [`catalog`].
//!
//! Backups and restores are each a [`job`] that outlasts its client for a while, so that another one can resume it.
//! A job ends with the term of its leader.
//!
//! It knows no protocol: the HTTP front end carries the parts.

// The futures of statements that run other statements are deeply nested.
#![recursion_limit = "256"]

pub mod catalog;
mod changes;
mod check;
mod chunks;
mod clone;
pub mod export;
pub mod format;
pub mod history;
mod import;
mod in_place;
pub mod job;
pub mod lacks;
mod load;
pub mod message;
pub mod point_in_time;
mod privileges;
pub mod reader;
mod refusals;
mod renumber;
pub mod replay;
mod row_source;
mod rows;
mod salvage;
pub mod sequences;
pub mod snapshot;
mod stage;
mod transaction;
pub mod verify;
mod violations;

use std::collections::HashMap;
use std::net::SocketAddr;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use parking_lot::Mutex;
use pyql_auth::account::is_admin;
use pyql_auth::audit::{AuditEntry, AuditOutcome};
use pyql_base::error::{Error, Result};
use pyql_catalog::defaults::DefaultChange;
use pyql_catalog::{Catalog, User};
use pyql_manager::GroupServices;
use pyql_types::id::UserId;
use uuid::Uuid;

use job::{Job, no_job};
use message::JobRequest;
pub use privileges::check_name;

/// The maximum number of jobs of a user, and of all users, which does not hold back admins.
/// Each may have a copy on disk.
const USER_JOBS_MAX: usize = 4;
const JOBS_MAX: usize = 32;

/// The time without a client after which a new job of the same user may replace a job.
const YIELDS_AFTER: Duration = Duration::from_secs(10);

/// Checks the name and the value of a restored default, such as `("work_mem", "64MB")`, and returns
/// the change that sets it. Only sessions know which settings exist, so the caller supplies this.
pub type DefaultCheck = fn(&str, &str) -> Result<DefaultChange>;

type Jobs = HashMap<(UserId, Uuid), Arc<Job>>;

/// The backups and restores of a node.
pub struct Backups {
    check_default: DefaultCheck,
    jobs: Arc<Mutex<Jobs>>,
}

/// Removes a job from the list when its task ends.
struct JobSlot(Arc<Mutex<Jobs>>, (UserId, Uuid));

impl Drop for JobSlot {
    fn drop(&mut self) {
        self.0.lock().remove(&self.1);
    }
}

impl Backups {
    /// Starts without jobs. Restores leave out the defaults that `check_default` rejects.
    pub fn new(check_default: DefaultCheck) -> Backups {
        Backups {
            check_default,
            jobs: Arc::default(),
        }
    }

    /// Starts a job under an id that the client has chosen, or returns the one that runs.
    /// Fails with 57P03 while there are too many.
    pub fn begin(
        &self,
        services: &Arc<GroupServices>,
        user: &User,
        client: Option<SocketAddr>,
        id: Uuid,
        request: JobRequest,
    ) -> Result<Arc<Job>> {
        let key = (user.id, id);
        let mut jobs = self.jobs.lock();
        if let Some(known) = jobs.get(&key) {
            if known.request == request && !known.has_ended() {
                known.touch();
                return Ok(known.clone());
            }
            known.cancel.cancel();
            return Err(Error::unavailable("an earlier job with this id is ending"));
        }
        let mut entry = audit_entry(user, client, &request);
        if let Err(error) = make_room(&jobs, &services.catalog(), user) {
            entry.end_with(Some(&error));
            return Err(error);
        }
        entry.log_pending(AuditOutcome::Unknown);
        let (job, mut calls) = Job::new(services, user, id, request, self.check_default);
        jobs.insert(key, job.clone());
        drop(jobs);
        let own = job.clone();
        let slot = JobSlot(self.jobs.clone(), key);
        let lead = services.group.pin_leadership();
        services.group.spawn("backup or restore", async move {
            let _slot = slot;
            let work = async {
                match &own.request {
                    JobRequest::Backup { cluster } => {
                        export::run(&own, cluster, lead, &mut calls).await
                    }
                    JobRequest::Clone(order) => Box::pin(clone::run(&own, order)).await,
                    JobRequest::Restore(restore) => import::run(&own, restore, &mut calls).await,
                }
            };
            // The client must get an answer, and the job must give up its slot.
            let ended = AssertUnwindSafe(work).catch_unwind().await;
            let ended = ended.unwrap_or_else(|_| Err(Error::internal("the job has failed")));
            entry.end_with(ended.as_ref().err());
            own.end(ended, &mut calls).await;
        });
        Ok(job)
    }

    /// Whether any user has a job with this id.
    pub fn has(&self, id: Uuid) -> bool {
        self.jobs
            .lock()
            .iter()
            .any(|(key, job)| key.1 == id && !job.cancel.is_cancelled())
    }

    /// Finds a job of this user.
    pub fn find(&self, user: &User, id: Uuid) -> Result<Arc<Job>> {
        let job = self.jobs.lock().get(&(user.id, id)).cloned();
        let job = job.filter(|job| !job.cancel.is_cancelled());
        job.inspect(|job| job.touch()).ok_or_else(no_job)
    }
}

fn audit_entry(user: &User, client: Option<SocketAddr>, request: &JobRequest) -> AuditEntry {
    let (action, cluster) = match request {
        JobRequest::Backup { cluster } => ("backup", cluster),
        JobRequest::Clone(order) => ("clone", &order.name),
        JobRequest::Restore(restore) if restore.replace => ("restore in place", &restore.cluster),
        JobRequest::Restore(restore) => ("restore", &restore.cluster),
    };
    let mut entry = AuditEntry::begin(action.to_owned(), Some(&user.name), client);
    entry.database = Some(cluster.clone());
    entry
}

fn make_room(jobs: &Jobs, catalog: &Catalog, user: &User) -> Result<()> {
    let account = catalog.account_of(user.id);
    let of_account = jobs
        .values()
        .filter(|job| catalog.account_of(job.user) == account);
    if of_account.count() < USER_JOBS_MAX && (jobs.len() < JOBS_MAX || is_admin(user)) {
        return Ok(());
    }
    let own = jobs.values().filter(|job| job.user == user.id);
    let oldest = own.max_by_key(|job| job.silence());
    if let Some(job) = oldest.filter(|job| job.silence() > YIELDS_AFTER) {
        job.cancel.cancel();
    }
    Err(Error::unavailable(format!(
        "at most {USER_JOBS_MAX} backups and restores of a user run at once, and {JOBS_MAX} of all users"
    )))
}
