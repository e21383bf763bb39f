//! Converts the errors of the driver.

use pyql_base::error::SqlState;
use pyql_engine::{ErrorCode, Reason, StorageError};
use pyql_types::write::Failure;
use tokio_postgres::Row;
use tokio_postgres::types::FromSql;

/// Reads the fields of a row with the errors of a replica.
pub(crate) trait RowFields {
    fn field<'a, T: FromSql<'a>>(&'a self, position: usize) -> Result<T, StorageError>;
}

impl RowFields for Row {
    fn field<'a, T: FromSql<'a>>(&'a self, position: usize) -> Result<T, StorageError> {
        self.try_get(position).map_err(storage_error)
    }
}

/// Reads the SQLSTATE that a server has sent. A malformed one counts as an internal error.
pub(crate) fn state_named(code: &str) -> SqlState {
    code.as_bytes()
        .try_into()
        .map_or(SqlState::INTERNAL_ERROR, SqlState)
}

/// Combines a message with its SQLSTATE, which operators see too.
pub(crate) fn reason(message: &str, state: SqlState) -> Reason {
    Reason::new(
        format!("{message} (SQLSTATE {state})"),
        ErrorCode::Postgres(state),
    )
}

/// Whether the server has reported a SQLSTATE of this class.
pub(crate) fn has_class(error: &StorageError, class: [u8; 2]) -> bool {
    matches!(error.code(), Some(ErrorCode::Postgres(state)) if state.class() == class)
}

/// The server's message and SQLSTATE, for operators and logs.
pub(crate) fn storage_error(error: tokio_postgres::Error) -> StorageError {
    let Some(found) = error.as_db_error() else {
        let source = std::error::Error::source(&error);
        let source = source
            .map(|source| format!(": {source}"))
            .unwrap_or_default();
        return StorageError::failed(format!("{error}{source}"));
    };
    let detail = found.detail().map(|detail| format!(": {detail}"));
    let code = found.code().code();
    let detail = detail.unwrap_or_default();
    let reason = reason(&format!("{}{detail}", found.message()), state_named(code));
    let reason = reason.for_client(Failure {
        state: state_named(code).0,
        message: found.message().to_owned(),
        // It can quote rows and columns that the client may not read.
        detail: None,
        table: found.table().map(str::to_owned),
        schema: found.schema().map(str::to_owned),
        column: found.column().map(str::to_owned),
        constraint: found.constraint().map(str::to_owned),
    });
    // Every write was checked before. If a table or column is missing or has
    // another type, or a constraint is violated, another program has
    // changed the tables.
    match code.get(..2) {
        Some("0A" | "23" | "3F" | "42") => StorageError::tampered(reason),
        // The server would refuse the write for ever: PostgreSQL 13 has no infinite numerics, and
        // none indexes very large values.
        _ if matches!(code, "22P03" | "54000") => StorageError::tampered(reason),
        _ if code == "55P03" => StorageError::locked(reason),
        _ => StorageError::failed(reason),
    }
}
