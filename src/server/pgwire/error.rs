//! Sends errors and notices to the client, and defines when an error ends the
//! connection.

use std::io;

use pgwire::messages::response::{ErrorResponse, NoticeResponse};
use pyql_base::error::{Error, ErrorCause, ErrorFields, SqlState};
use pyql_base::limits::watchdog;
use pyql_session::Notice;
use pyql_types::encoding::Encoding;

use super::frame::{put, put_exact, put_lossy};

/// The reason why a message could not be processed.
#[derive(Debug)]
pub(super) enum Stop {
    /// The statement has failed. The connection continues.
    Statement(Error),
    /// The connection ends after the client has received the error.
    Fatal(Error),
    /// The client has disconnected, so no error can be sent.
    Gone(io::Error),
}

impl From<Error> for Stop {
    fn from(error: Error) -> Stop {
        Stop::Statement(error)
    }
}

impl From<io::Error> for Stop {
    fn from(error: io::Error) -> Stop {
        Stop::Gone(error)
    }
}

pub(super) fn too_many_clients() -> Error {
    Error::new(
        SqlState::TOO_MANY_CONNECTIONS,
        "sorry, too many clients already",
    )
}

/// Replaces the error of a terminated session if the memory watchdog has terminated it.
pub(super) fn with_memory_reason(error: Error) -> Error {
    match error.state() {
        SqlState::ADMIN_SHUTDOWN => watchdog::disconnect_reason().unwrap_or(error),
        _ => error,
    }
}

/// Creates an error 08P01 for an invalid message after which the connection can
/// continue.
pub(super) fn protocol_violation(message: impl Into<String>) -> Error {
    Error::new(SqlState::PROTOCOL_VIOLATION, message)
}

/// Appends an ErrorResponse message. `severity` is ERROR or FATAL.
pub(super) fn put_error(out: &mut Vec<u8>, severity: &str, error: &Error) {
    put(out, &error_response(severity, error, None));
}

/// Appends an ErrorResponse message in the client's encoding. If that lacks a character, the
/// client gets this error instead.
pub(super) fn put_encoded_error(
    out: &mut Vec<u8>,
    severity: &str,
    error: &Error,
    request_id: Option<&str>,
    encoding: Encoding,
) {
    if let Err(error) = put_exact(out, &error_response(severity, error, request_id), encoding) {
        put(out, &error_response(severity, &error, request_id));
    }
}

/// Appends a NoticeResponse message.
pub(super) fn put_notice(out: &mut Vec<u8>, notice: &Notice, encoding: Encoding) {
    let fields = fields(&[
        (b'S', Some(notice.severity)),
        (b'V', Some(notice.severity)),
        (b'C', Some(notice.state.as_str())),
        (b'M', Some(notice.message.as_str())),
        (b'D', notice.detail.as_deref()),
        (b'H', notice.hint.as_deref()),
    ]);
    put_lossy(out, &NoticeResponse::new(fields), 0, encoding);
}

/// Builds an ErrorResponse. The request id goes into the field for the server's routine, which
/// drivers expose and psql shows only with `\errverbose`.
fn error_response(severity: &str, error: &Error, request_id: Option<&str>) -> ErrorResponse {
    let ErrorFields {
        schema,
        state,
        message,
        detail,
        hint,
        position,
        table,
        column,
        constraint,
        data_type,
        context,
        notices: _,
        is_raised: _,
        cause,
        missing: _,
    } = error.report();
    let routine = if *cause == Some(ErrorCause::ChangedResult) {
        // Drivers such as asyncpg and pgjdbc recognise the error by this name of
        // a function of PostgreSQL, and then prepare the statement again.
        Some("RevalidateCachedQuery".to_owned())
    } else {
        request_id.map(|id| format!("request_id={id}"))
    };
    let position = position.map(|position| position.to_string());
    let schema = table
        .as_ref()
        .map(|_| schema.as_deref().unwrap_or("public"));
    ErrorResponse::new(fields(&[
        (b'S', Some(severity)),
        (b'V', Some(severity)),
        (b'C', Some(state.as_str())),
        (b'M', Some(message.as_str())),
        (b'R', routine.as_deref()),
        (b'D', detail.as_deref()),
        (b'H', hint.as_deref()),
        (b'P', position.as_deref()),
        (b'W', context.as_deref()),
        (b's', schema),
        (b't', table.as_deref()),
        (b'c', column.as_deref()),
        (b'd', data_type.as_deref()),
        (b'n', constraint.as_deref()),
    ]))
}

/// Returns the fields that have a value, each up to its first zero byte, because a zero byte ends
/// the field. Only texts from a client can contain one.
fn fields(all: &[(u8, Option<&str>)]) -> Vec<(u8, String)> {
    all.iter()
        .filter_map(|&(code, value)| Some((code, value?.split('\0').next()?.to_owned())))
        .collect()
}

#[cfg(test)]
mod tests {
    use bytes::BytesMut;
    use pgwire::messages::{DecodeContext, Message, ProtocolVersion};

    use super::*;

    #[test]
    fn errors_carry_their_fields() {
        let error = Error::new(SqlState::UNIQUE_VIOLATION, "dupli\0cate")
            .detail("d")
            .hint("h")
            .with_position(Some(7))
            .table("t")
            .constraint("k")
            .context("w");
        let mut out = Vec::new();
        put_error(&mut out, "ERROR", &error);
        let context = DecodeContext::new(ProtocolVersion::PROTOCOL3_0);
        let mut bytes = BytesMut::from(&out[..]);
        let read = ErrorResponse::decode(&mut bytes, &context)
            .unwrap()
            .unwrap();
        assert!(bytes.is_empty());
        let fields: Vec<(char, &str)> = read
            .fields
            .iter()
            .map(|(code, value)| (char::from(*code), value.as_str()))
            .collect();
        assert_eq!(
            fields,
            [
                ('S', "ERROR"),
                ('V', "ERROR"),
                ('C', "23505"),
                ('M', "dupli"),
                ('D', "d"),
                ('H', "h"),
                ('P', "7"),
                ('W', "w"),
                ('s', "public"),
                ('t', "t"),
                ('n', "k")
            ]
        );
    }
}
