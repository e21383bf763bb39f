//! The JSON messages about backups and restores between clients and the leader.

use pyql_base::error::{Error, SqlState};
use pyql_catalog::consent::Finding;
use pyql_catalog::{Catalog, Cluster};
use pyql_macros::Msgpack;
use pyql_manager::GroupServices;
use pyql_manager::clones::CloneOrder;
use pyql_types::id::{ClusterId, Index};
use serde::{Deserialize, Serialize};

use super::in_place::is_empty;
use super::point_in_time::Occurrence;

/// The SQLSTATE of the error for a job that the leader does not have, or no longer has.
pub const NO_JOB: SqlState = SqlState::UNDEFINED_FILE;

/// The name of the finding that PostgreSQL will run code from a backup.
pub const RUNS_CODE: &str = "code";

/// The body of the request that lets a restore change a source.
#[derive(Clone, Debug, Default, Serialize, Deserialize, pyql_macros::Msgpack)]
#[serde(deny_unknown_fields)]
pub struct Approval {
    /// The names of the findings that the owner accepts.
    pub accepted: Vec<String>,
    /// The log index of the backup that has saved the present state, unless an archive saves it.
    pub saved: Option<Index>,
}

/// The body of the request that starts a job.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Msgpack)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum JobRequest {
    /// Copies a data cluster, whose parts the client then reads.
    Backup {
        /// The data cluster as `name` or `owner/name`.
        cluster: String,
    },
    /// Loads the parts that the client then sends.
    Restore(Restore),
    /// Clones a data cluster. Only a session can ask for this, after it has checked the privileges.
    #[serde(skip_deserializing)]
    Clone(CloneOrder),
}

/// Where a backup is restored, and up to which point in time.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Msgpack)]
#[serde(deny_unknown_fields)]
pub struct Restore {
    /// The data cluster that gets the contents of the backup: `name` or `owner/name`.
    pub cluster: String,
    /// Whether an existing data cluster of that name may be replaced.
    pub replace: bool,
    /// Whether the data cluster's owner gets all objects, and missing roles are left out.
    pub no_owner: bool,
    /// The point in time up to which the log is applied, in microseconds since 1970.
    pub at: Option<i64>,
    /// Decides if a clock has jumped and the log passes the time twice. With `None`, such a time is
    /// an error.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub occurrence: Option<Occurrence>,
    /// With `at`, the data cluster of which the backup was made. It selects a node with that log.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source: Option<ClusterId>,
}

/// The state of a job, as its client polls it.
#[derive(Clone, Debug, Serialize, Deserialize, Msgpack)]
pub struct JobProgress {
    /// The request that has started the job.
    pub request: JobRequest,
    /// Whether the job works, waits for its client, or has ended.
    pub state: JobStatus,
    /// The current phase of the job, to which the progress counters refer.
    pub phase: String,
    /// What `done` and `total` count, such as `rows`.
    pub unit: String,
    /// The units that the current phase has finished.
    pub done: u64,
    /// The units of the whole phase; 0 while that is unknown.
    pub total: u64,
    /// The number of parts that a restore has received.
    pub parts: u32,
    /// Why the job has ended, or why a restore could not finish and waits again.
    pub failure: Option<JobFailure>,
    /// Warnings about a backup, or what a restore has left out.
    pub notes: Vec<String>,
    /// What the owner must accept before a restore changes a source.
    #[serde(default)]
    pub findings: Vec<Finding>,
    /// The last moment before a restore in place, when writers were waiting for it.
    #[serde(default)]
    pub replaced_at: Option<i64>,
    /// The database that a restore overwrites.
    pub overwrites: Option<ExistingDatabase>,
}

/// What a client shows of a database before it overwrites it.
#[derive(Clone, Debug, Serialize, Deserialize, Msgpack)]
pub struct ExistingDatabase {
    /// Tells the database from an earlier database with the same name.
    pub id: ClusterId,
    /// The name as `owner/name`.
    pub name: String,
    /// The approximate size.
    pub bytes: u64,
    /// Whether a restore changes a source. A node without the database's log says so of every database
    /// with an external replica.
    #[serde(default)]
    pub has_source: bool,
    /// Whether the database is known to have no tables, views, routines or sequences.
    #[serde(default)]
    pub is_empty: bool,
}

impl ExistingDatabase {
    pub(super) fn of(
        services: &GroupServices,
        catalog: &Catalog,
        cluster: &Cluster,
    ) -> ExistingDatabase {
        let log = services.group.parts.logs.get(cluster.id);
        let schema = log.and_then(|log| log.with_cluster(|state| state.schema.clone()));
        ExistingDatabase {
            has_source: schema
                .as_ref()
                .map_or(!cluster.joined.is_empty(), |schema| schema.source.is_some()),
            is_empty: schema.is_some_and(|schema| is_empty(&schema)),
            id: cluster.id,
            name: catalog.qualified_name(cluster),
            bytes: cluster.group.report.storage_bytes,
        }
    }
}

/// Whose turn it is in a job: the leader's or the client's.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize, Msgpack)]
#[serde(rename_all = "snake_case")]
pub enum JobStatus {
    /// The leader copies or loads, and the client only polls.
    Working,
    /// The job waits for a call of its client.
    Waiting,
    /// The job is over. It has succeeded unless [`JobProgress::failure`] is set.
    Ended,
}

/// An error of a job in its JSON form.
#[derive(Clone, Debug, Serialize, Deserialize, Msgpack)]
pub struct JobFailure {
    /// The SQLSTATE, such as `55000`.
    pub code: String,
    /// The message for the user.
    pub error: String,
    /// What the user can do about it.
    pub hint: Option<String>,
}

impl JobProgress {
    /// Whether the job needs a call of its client to go on.
    pub fn is_waiting(&self) -> bool {
        self.state == JobStatus::Waiting
    }
}

impl From<&Error> for JobFailure {
    fn from(error: &Error) -> JobFailure {
        let report = error.report();
        JobFailure {
            code: error.state().as_str().to_owned(),
            error: match &report.detail {
                Some(detail) => format!("{}: {detail}", report.message),
                None => report.message.clone(),
            },
            hint: report.hint.clone(),
        }
    }
}

impl From<JobFailure> for Error {
    fn from(failure: JobFailure) -> Error {
        let code = failure.code.as_bytes().try_into();
        let error = Error::new(
            code.map_or(SqlState::INTERNAL_ERROR, SqlState),
            failure.error,
        );
        match failure.hint {
            Some(hint) => error.hint(hint),
            None => error,
        }
    }
}
