//! Converts SQLite's errors to PostgreSQL's.

use pyql_base::error::{Error, SqlState};
use rusqlite::{ErrorCode, ffi};

/// The SQLSTATEs of violated constraints, by SQLite's extended code.
const CONSTRAINTS: [(i32, SqlState); 7] = [
    (ffi::SQLITE_CONSTRAINT_UNIQUE, SqlState::UNIQUE_VIOLATION),
    (
        ffi::SQLITE_CONSTRAINT_PRIMARYKEY,
        SqlState::UNIQUE_VIOLATION,
    ),
    (ffi::SQLITE_CONSTRAINT_ROWID, SqlState::UNIQUE_VIOLATION),
    (ffi::SQLITE_CONSTRAINT_NOTNULL, SqlState::NOT_NULL_VIOLATION),
    (
        ffi::SQLITE_CONSTRAINT_FOREIGNKEY,
        SqlState::FOREIGN_KEY_VIOLATION,
    ),
    (ffi::SQLITE_CONSTRAINT_CHECK, SqlState::CHECK_VIOLATION),
    (ffi::SQLITE_CONSTRAINT_DATATYPE, SqlState::DATATYPE_MISMATCH),
];

/// Errors that have no code of their own, by the beginning of the message.
const MESSAGES: [(&str, SqlState); 6] = [
    ("no such table", SqlState::UNDEFINED_TABLE),
    ("no such column", SqlState::UNDEFINED_COLUMN),
    ("foreign key mismatch", SqlState::INVALID_FOREIGN_KEY),
    (
        "cannot INSERT into generated column",
        SqlState::GENERATED_ALWAYS,
    ),
    ("cannot UPDATE generated column", SqlState::GENERATED_ALWAYS),
    ("cannot modify", SqlState::WRONG_OBJECT_TYPE),
];

pub(super) fn reported(error: &rusqlite::Error) -> Error {
    let (code, message) = match error {
        rusqlite::Error::SqliteFailure(code, message) => (code, message.as_deref()),
        rusqlite::Error::SqlInputError { error, msg, .. } => (error, Some(msg.as_str())),
        other => return Error::of_engine(SqlState::INTERNAL_ERROR, "the database failed", other),
    };
    let text = message.map_or_else(|| code.to_string(), str::to_owned);
    let state = match code.code {
        ErrorCode::ConstraintViolation => {
            let mut known = CONSTRAINTS.iter();
            let found = known.find(|(known, _)| *known == code.extended_code.get());
            found.map_or(SqlState::INTEGRITY_CONSTRAINT_VIOLATION, |(_, state)| {
                *state
            })
        }
        ErrorCode::DatabaseBusy | ErrorCode::DatabaseLocked => SqlState::LOCK_NOT_AVAILABLE,
        ErrorCode::OperationInterrupted => SqlState::QUERY_CANCELED,
        ErrorCode::DiskFull => SqlState::DISK_FULL,
        ErrorCode::OutOfMemory => SqlState::OUT_OF_MEMORY,
        ErrorCode::TooBig => SqlState::PROGRAM_LIMIT_EXCEEDED,
        ErrorCode::TypeMismatch => SqlState::DATATYPE_MISMATCH,
        ErrorCode::ReadOnly => SqlState::READ_ONLY_SQL_TRANSACTION,
        ErrorCode::CannotOpen
        | ErrorCode::NotADatabase
        | ErrorCode::DatabaseCorrupt
        | ErrorCode::SystemIoFailure => {
            tracing::warn!(error = text, "the database file cannot be used");
            return Error::unavailable("the database file cannot be used");
        }
        _ => {
            let mut known = MESSAGES.iter();
            let found = known.find(|(beginning, _)| text.starts_with(beginning));
            found.map_or(SqlState::INTERNAL_ERROR, |(_, state)| *state)
        }
    };
    Error::of_database(state, text)
}
