//! What clients and the leader tell each other about backups and restores, as JSON.

use pyql_base::error::{Error, SqlState};
use serde::{Deserialize, Serialize};

/// The state of the error for a job that the leader does not have, or no longer has.
pub const NO_JOB: SqlState = SqlState::UNDEFINED_FILE;

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum Request {
    Backup { cluster: String },
    Restore(Restore),
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Restore {
    /// The data cluster that gets the contents of the backup: `name` or `owner/name`.
    pub cluster: String,
    /// Whether it may exist.
    pub replace: bool,
    /// Whether its owner gets all objects, and missing roles are left out.
    pub no_owner: bool,
    /// The moment up to which the log is applied, in microseconds since 1970.
    pub at: Option<i64>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Progress {
    pub request: Request,
    pub state: State,
    /// What the job does, and how many of which things it has done.
    pub phase: String,
    pub unit: String,
    pub done: u64,
    pub total: u64,
    /// The number of parts that a restore has received.
    pub parts: u32,
    /// Why the job has ended, or why a restore could not finish and waits again.
    pub failure: Option<Failure>,
    /// Warnings about a backup, or what a restore has left out.
    pub notes: Vec<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum State {
    Working,
    /// It waits for a call of its client.
    Waiting,
    Ended,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Failure {
    pub code: String,
    pub error: String,
    pub hint: Option<String>,
}

impl Progress {
    pub fn is_waiting(&self) -> bool {
        self.state == State::Waiting
    }
}

impl From<&Error> for Failure {
    fn from(error: &Error) -> Failure {
        let report = error.report();
        Failure {
            code: error.state().as_str().to_owned(),
            error: match &report.detail {
                Some(detail) => format!("{}: {detail}", report.message),
                None => report.message.clone(),
            },
            hint: report.hint.clone(),
        }
    }
}

impl From<Failure> for Error {
    fn from(failure: Failure) -> Error {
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
