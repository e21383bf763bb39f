//! Converts the errors of connections.

use postgres_types::FromSql;
use pyql_base::error::SqlState;
use pyql_engine::{ErrorCode, Reason, StorageError};
use pyql_types::write::Failure;

use crate::protocol::{ClientError, Row};

/// Reads the fields of a row with the errors of a replica.
pub(crate) trait RowFields {
    fn field<'a, T: FromSql<'a>>(&'a self, position: usize) -> Result<T, StorageError>;
}

impl RowFields for Row {
    fn field<'a, T: FromSql<'a>>(&'a self, position: usize) -> Result<T, StorageError> {
        self.get(position).map_err(storage_error)
    }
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
pub(crate) fn storage_error(error: ClientError) -> StorageError {
    let ClientError::Server(found) = error else {
        return StorageError::failed(error.to_string());
    };
    let state = found.state;
    let detail = found.detail.map(|detail| format!(": {detail}"));
    let detail = detail.unwrap_or_default();
    let reason = reason(&format!("{}{detail}", found.message), state);
    let reason = reason.for_client(Failure {
        state: state.0,
        message: found.message,
        // It can quote rows and columns that the client may not read.
        detail: None,
        table: found.table,
        schema: found.schema,
        column: found.column,
        constraint: found.constraint,
    });
    // Every write was checked before. If a table or column is missing or has
    // another type, or a constraint is violated, another program has
    // changed the tables.
    match &state.class() {
        b"0A" | b"23" | b"3F" | b"42" => StorageError::tampered(reason),
        // The server would refuse the write for ever: PostgreSQL 13 has no infinite numerics, and
        // none indexes very large values.
        _ if matches!(&state.0, b"22P03" | b"54000") => StorageError::tampered(reason),
        _ if state == SqlState::LOCK_NOT_AVAILABLE => StorageError::locked(reason),
        _ => StorageError::failed(reason),
    }
}
