//! The error type of all engines.

use pyql_base::error::{Error, SqlState};
use pyql_base::invariant::Violation;
use pyql_types::id::{Index, TransactionId};
use pyql_types::write::Failure;

/// The reason why the engine could not complete an operation. The open transaction has been rolled
/// back. Only [`StorageError::Refused`] is caused by a client's statement.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum StorageError {
    /// The entries do not follow the replica's applied index.
    #[error("the replica does not stand where the entries start")]
    WrongPosition,
    /// Another program has changed the replica's rows or tables.
    #[error("{0}")]
    Tampered(Reason),
    /// The file is not a readable replica.
    #[error("the file is no replica: {0}")]
    Unreadable(String),
    /// Any other failure, such as a full disk or a lost connection. A retry may succeed.
    #[error("{0}")]
    Failed(Reason),
    /// Another program holds a lock that this schema change, or other work, needs.
    #[error("{reason}")]
    Locked {
        /// Names the sessions that hold locks, if they are known.
        reason: Reason,
        /// The log entry and the blocked transaction, of which the database has kept nothing.
        change: Option<(Index, TransactionId)>,
    },
    /// The database failed while it applied this transaction.
    #[error("transaction {transaction}: {message}")]
    Transaction {
        /// The log entry that contains the transaction.
        index: Index,
        /// The transaction that could not be applied.
        transaction: TransactionId,
        /// The database's description of the failure.
        message: String,
        /// As in [`Reason::code`].
        code: Option<ErrorCode>,
    },
    /// A server refuses a row or a schema change of this transaction, and has kept nothing of it.
    #[error("{message}")]
    Refused {
        /// The log entry that contains the transaction.
        index: Index,
        /// The transaction that is to fail on all replicas.
        transaction: TransactionId,
        /// The text for the source's owner, which may quote rows.
        message: String,
        /// The error for the transaction's client.
        failure: Box<Failure>,
    },
}

impl From<Violation> for StorageError {
    fn from(violation: Violation) -> StorageError {
        StorageError::failed(String::from(violation))
    }
}

/// The message of an error, with the code by which a program can recognize it.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
#[error("{message}")]
pub struct Reason {
    /// The text for operators and logs. No decision may depend on it.
    pub message: String,
    /// `None` for errors such as a broken connection, which the database has not reported itself.
    pub code: Option<ErrorCode>,
    /// The error as a client would get it, if the database has rejected a statement.
    pub failure: Option<Box<Failure>>,
}

/// Identifies an error in the terms of the engine that reported it.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum ErrorCode {
    /// A SQLSTATE of PostgreSQL.
    Postgres(SqlState),
    /// An error number of MySQL or MariaDB.
    Mysql(u16),
    /// Another endpoint holds the lock that makes it the only writer of the database.
    OtherWriter,
    /// The user lacks a privilege that a replica needs.
    MissingPrivilege,
    /// The rows of an answer have exceeded the caller's limit, and were dropped.
    LargeAnswer,
}

impl Reason {
    /// A reason that has a code. One without a code is converted from its message.
    pub fn new(message: impl Into<String>, code: ErrorCode) -> Reason {
        Reason {
            message: message.into(),
            code: Some(code),
            failure: None,
        }
    }

    /// Adds the error for a client whose transaction turns out to be the cause.
    pub fn for_client(self, error: impl Into<Failure>) -> Reason {
        Reason {
            failure: Some(Box::new(error.into())),
            ..self
        }
    }
}

impl From<String> for Reason {
    fn from(message: String) -> Reason {
        Reason {
            message,
            code: None,
            failure: None,
        }
    }
}

impl From<&str> for Reason {
    fn from(message: &str) -> Reason {
        message.to_owned().into()
    }
}

impl StorageError {
    /// Creates a [`StorageError::Failed`] from a message or a [`Reason`].
    pub fn failed(reason: impl Into<Reason>) -> StorageError {
        StorageError::Failed(reason.into())
    }

    /// Creates a [`StorageError::Tampered`] from a message or a [`Reason`].
    pub fn tampered(reason: impl Into<Reason>) -> StorageError {
        StorageError::Tampered(reason.into())
    }

    /// Creates a [`StorageError::Locked`] that is not yet attributed to a transaction.
    pub fn locked(reason: impl Into<Reason>) -> StorageError {
        StorageError::Locked {
            reason: reason.into(),
            change: None,
        }
    }

    /// The error of opening a database that another endpoint already writes to.
    pub fn other_writer() -> StorageError {
        let message = "another endpoint writes to the database";
        StorageError::failed(Reason::new(message, ErrorCode::OtherWriter))
    }

    /// The error for an answer whose rows have exceeded the caller's limit.
    pub fn large_answer() -> StorageError {
        let message = "the rows that were found do not fit into memory";
        StorageError::failed(Reason::new(message, ErrorCode::LargeAnswer))
    }

    /// Makes a source refuse the open transaction, for a reason that quotes no values.
    pub fn rejected(error: Error) -> StorageError {
        StorageError::failed(Reason::from(error.message()).for_client(error))
    }

    /// Reports a SQL error that no client has caused as a failure of the replica.
    pub fn of(error: Error) -> StorageError {
        StorageError::failed(error.to_string())
    }

    /// The code that the database has reported, if any.
    pub fn code(&self) -> Option<ErrorCode> {
        match self {
            StorageError::Transaction { code, .. } => *code,
            _ => self.reason()?.code,
        }
    }

    /// Returns the error for the client if the database has refused the values of a row.
    pub fn data_error(&self) -> Option<&Failure> {
        self.failure().filter(|failure| blames_values(failure))
    }

    /// Returns the error for the client if rows, objects or locks are in the way of a schema change.
    pub fn schema_error(&self) -> Option<&Failure> {
        self.failure()
            .filter(|failure| cause_of(failure) != Cause::Database)
    }

    /// Returns the error for the client, whatever its class is.
    pub fn failure(&self) -> Option<&Failure> {
        self.reason()?.failure.as_deref()
    }

    /// Whether the database has rejected a statement. It has not if the connection was lost, or if
    /// pyql itself has found that the replica differs.
    pub fn is_rejection(&self) -> bool {
        self.failure().is_some() || matches!(self.code(), Some(ErrorCode::Mysql(_)))
    }

    fn reason(&self) -> Option<&Reason> {
        match self {
            StorageError::Tampered(reason)
            | StorageError::Failed(reason)
            | StorageError::Locked { reason, .. } => Some(reason),
            StorageError::WrongPosition
            | StorageError::Unreadable(_)
            | StorageError::Transaction { .. }
            | StorageError::Refused { .. } => None,
        }
    }
}

/// What has made a database reject a statement.
#[derive(PartialEq)]
enum Cause {
    /// The values of a row.
    Data,
    /// The definitions of objects, or locks on them.
    Objects,
    /// The state of the database, the server or the connection.
    Database,
}

/// Whether a database may accept the same transaction a moment after it has refused it like this.
pub fn may_be_transient(failure: &Failure) -> bool {
    cause_of(failure) == Cause::Database || failure.sql_state() == SqlState::DEADLOCK_DETECTED
}

/// Whether a database refuses the values of a row, and not a privilege, a lock or a setting.
pub fn blames_values(failure: &Failure) -> bool {
    cause_of(failure) == Cause::Data
}

/// Whether a database reports a full disk or damage, which another replica may not have.
pub fn reports_bad_storage(failure: &Failure) -> bool {
    matches!(&failure.state, b"53100" | b"58030" | b"XX001" | b"XX002")
}

/// Functions in checks and indexes can raise any SQLSTATE, so an unknown class means the data.
fn cause_of(failure: &Failure) -> Cause {
    let state = std::str::from_utf8(&failure.state).unwrap_or_default();
    match (state, state.get(..2).unwrap_or_default()) {
        // pyql's own checks of the position and of ownership raise 23000.
        ("23000" | "XX001" | "XX002", _) => Cause::Database,
        // Types such as ltree report invalid input like this.
        ("42601" | "42622", _) => Cause::Data,
        ("40P01", _) | (_, "0A" | "2B" | "3F" | "42" | "55") => Cause::Objects,
        (_, "" | "08" | "25" | "26" | "28" | "3B" | "3D" | "40" | "53" | "57" | "58" | "72") => {
            Cause::Database
        }
        _ => Cause::Data,
    }
}

impl From<rusqlite::Error> for StorageError {
    fn from(error: rusqlite::Error) -> StorageError {
        use rusqlite::Error as Sqlite;
        use rusqlite::ErrorCode::{DatabaseCorrupt, NotADatabase};
        let unreadable = match &error {
            Sqlite::SqliteFailure(code, _) => matches!(code.code, NotADatabase | DatabaseCorrupt),
            Sqlite::QueryReturnedNoRows | Sqlite::InvalidColumnType(..) => true,
            Sqlite::FromSqlConversionFailure(..) => true,
            _ => false,
        };
        if unreadable {
            StorageError::Unreadable(describe(&error))
        } else {
            StorageError::failed(describe(&error))
        }
    }
}

/// SQLite's message and extended error code, for operators and logs.
pub fn describe(error: &rusqlite::Error) -> String {
    match error {
        rusqlite::Error::SqliteFailure(code, Some(message)) => {
            format!("{message} (SQLite code {})", code.extended_code)
        }
        other => other.to_string(),
    }
}
