//! Why a step has failed.

use pyql_base::error::{Error, Kind, SqlState};
use pyql_engine::source::message::SourceError;
use pyql_transaction::error::StatementError;

/// The maximum number of obstacles that an error names.
const NAMED_MAX: usize = 50;

#[derive(Clone, Debug)]
pub(crate) enum Failure {
    Source(SourceError),
    Cluster(Error),
}

pub(crate) type Result<T> = std::result::Result<T, Failure>;

/// Fails with 55000 if there are any reasons.
pub(crate) fn refuse_any<'a>(title: &str, reasons: impl Iterator<Item = &'a String>) -> Result<()> {
    match reasons
        .take(NAMED_MAX)
        .map(String::as_str)
        .collect::<Vec<_>>()
        .join("\n")
    {
        reasons if reasons.is_empty() => Ok(()),
        reasons => Err(Failure::refused(format!("{title}:\n{reasons}"))),
    }
}

impl Failure {
    /// The error 55000, for a step that the state of either side rules out.
    pub(crate) fn refused(reason: impl Into<String>) -> Failure {
        Failure::Source(SourceError::Refused(reason.into()))
    }

    /// Whether another attempt would end in the same way, unless somebody acts.
    pub(crate) fn is_lasting(&self) -> bool {
        match self {
            Failure::Source(setback) => matches!(setback, SourceError::Refused(_)),
            Failure::Cluster(error) => {
                let is_full = error.state().class() == *b"53";
                is_full
                    || !matches!(
                        error.kind(),
                        Kind::Unavailable | Kind::OutcomeUnknown | Kind::Conflict
                    )
                    || error.state().class() == *b"23"
            }
        }
    }

    pub(crate) fn reason(&self) -> String {
        match self {
            Failure::Source(setback) => setback.reason().to_owned(),
            Failure::Cluster(error) => match &error.report().detail {
                Some(detail) => format!("{}: {detail}", error.message()),
                None => error.message().to_owned(),
            },
        }
    }

    pub(crate) fn into_error(self) -> Error {
        match self {
            Failure::Cluster(error) => error,
            Failure::Source(SourceError::Busy(reason)) => {
                Error::new(SqlState::LOCK_NOT_AVAILABLE, reason)
            }
            Failure::Source(SourceError::Failed(reason)) => {
                Error::unavailable(format!("the source fails: {reason}"))
            }
            Failure::Source(other) => {
                Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, other.reason())
            }
        }
    }
}

impl From<SourceError> for Failure {
    fn from(setback: SourceError) -> Failure {
        Failure::Source(setback)
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Failure {
        Failure::Cluster(error)
    }
}

impl From<StatementError> for Failure {
    fn from(refused: StatementError) -> Failure {
        Failure::Cluster(refused.into_error())
    }
}
