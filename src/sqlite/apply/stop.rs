//! The two ways in which a write can fail.

use pyql_base::error::Error;
use pyql_types::write::Failure;

use crate::{StorageError, describe};

/// The reason why a write failed.
#[derive(Debug)]
pub(crate) enum Stop {
    /// An error of the client's transaction.
    Refused(Box<Failure>),
    /// A failure of this replica.
    Storage(String),
}

pub(crate) type Done<T> = Result<T, Stop>;

impl From<rusqlite::Error> for Stop {
    fn from(error: rusqlite::Error) -> Stop {
        Stop::Storage(describe(&error))
    }
}

impl From<StorageError> for Stop {
    fn from(error: StorageError) -> Stop {
        Stop::Storage(error.to_string())
    }
}

/// Classifies an error of an evaluation: errors of class 22 and 23 are the
/// client's, all others are failures of the replica.
impl From<Error> for Stop {
    fn from(error: Error) -> Stop {
        let report = error.report();
        if !matches!(&report.state.class(), b"22" | b"23") {
            return Stop::Storage(error.to_string());
        }
        Stop::Refused(Box::new(Failure {
            schema: None,
            state: report.state.0,
            message: report.message.clone(),
            detail: report.detail.clone(),
            table: report.table.clone(),
            column: report.column.clone(),
            constraint: report.constraint.clone(),
        }))
    }
}
