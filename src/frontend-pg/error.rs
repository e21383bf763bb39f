//! Sends errors and notices to the client, and defines when an error ends the
//! connection.

use std::io;

use pyql_base::error::{Error, Report, SqlState};
use pyql_planner::CHANGED_RESULT;
use pyql_session::Notice;
use pyql_types::encoding::Encoding;

use super::frame::try_message;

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

/// Creates an error 08P01 for an invalid message after which the connection can
/// continue.
pub(super) fn protocol_violation(message: impl Into<String>) -> Error {
    Error::new(SqlState::PROTOCOL_VIOLATION, message)
}

/// Appends an ErrorResponse message. `severity` is ERROR or FATAL.
pub(super) fn put_error(out: &mut Vec<u8>, severity: &str, error: &Error) {
    put_report(out, severity, error, None);
}

/// The id of the request takes the place of the server's routine, which drivers offer and psql
/// shows only with `\errverbose`.
fn put_report(out: &mut Vec<u8>, severity: &str, error: &Error, request_id: Option<&str>) {
    let Report {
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
    } = error.report();
    put_fields(out, b'E', |out| {
        put_field(out, b'S', severity);
        put_field(out, b'V', severity);
        put_field(out, b'C', state.as_str());
        put_field(out, b'M', message);
        if message == CHANGED_RESULT {
            // Drivers such as asyncpg and pgjdbc recognise the error by this name of
            // a function of PostgreSQL, and then prepare the statement again.
            put_field(out, b'R', "RevalidateCachedQuery");
        } else if let Some(id) = request_id {
            put_field(out, b'R', &format!("request_id={id}"));
        }
        let position = position.map(|position| position.to_string());
        let schema = table
            .as_ref()
            .map(|_| schema.as_deref().unwrap_or("public").to_owned());
        let optional = [
            (b'D', detail),
            (b'H', hint),
            (b'P', &position),
            (b'W', context),
            (b's', &schema),
            (b't', table),
            (b'c', column),
            (b'd', data_type),
            (b'n', constraint),
        ];
        for (code, value) in optional {
            if let Some(value) = value {
                put_field(out, code, value);
            }
        }
    });
}

/// Appends an ErrorResponse message in the client's encoding. If that lacks a character, the client gets this error instead.
pub(super) fn put_encoded_error(
    out: &mut Vec<u8>,
    severity: &str,
    error: &Error,
    request_id: Option<&str>,
    encoding: Encoding,
) {
    let mut message = Vec::new();
    put_report(&mut message, severity, error, request_id);
    let converted = try_message(out, b'E', |out| {
        let start = out.len();
        out.extend_from_slice(&message[1 + size_of::<u32>()..]);
        encoding.encode_from(out, start)
    });
    if let Err(error) = converted {
        put_report(out, severity, &error, request_id);
    }
}

/// Appends a NoticeResponse message.
pub(super) fn put_notice(out: &mut Vec<u8>, notice: &Notice, encoding: Encoding) {
    put_fields(out, b'N', |out| {
        let start = out.len();
        put_field(out, b'S', notice.severity);
        put_field(out, b'V', notice.severity);
        put_field(out, b'C', notice.state.as_str());
        put_field(out, b'M', &notice.message);
        notice.detail.iter().for_each(|it| put_field(out, b'D', it));
        notice.hint.iter().for_each(|it| put_field(out, b'H', it));
        encoding.encode_roughly_from(out, start);
    });
}

fn put_fields(out: &mut Vec<u8>, tag: u8, fields: impl FnOnce(&mut Vec<u8>)) {
    super::frame::put_message(out, tag, |out| {
        fields(out);
        out.push(0);
    });
}

/// Appends a field up to its first zero byte, because a zero byte ends the
/// field. Only texts from a client can contain one.
fn put_field(out: &mut Vec<u8>, code: u8, value: &str) {
    out.push(code);
    let end = value.bytes().position(|byte| byte == 0);
    out.extend_from_slice(&value.as_bytes()[..end.unwrap_or(value.len())]);
    out.push(0);
}

#[cfg(test)]
mod tests {
    use bytes::BytesMut;
    use pgwire::messages::response::ErrorResponse;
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
