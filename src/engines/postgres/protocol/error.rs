//! The errors of a connection.

use std::fmt;
use std::io;

use fallible_iterator::FallibleIterator;
use postgres_protocol::message::backend::ErrorFields;
use pyql_base::error::{Error, SqlState};
use pyql_base::tls::tls_error;

/// Why a request or a connection has failed.
#[derive(Clone, Debug)]
pub(crate) enum ClientError {
    /// The server has reported an error.
    Server(Box<ServerError>),
    /// The server cannot be reached, or the connection is lost.
    Network(String),
    /// The two ends do not agree on TLS, as for a certificate.
    Tls(String),
    /// The server is not what the URL requires, or asks for a login that this end cannot give.
    Unacceptable(String),
    /// A message cannot be written or read.
    Protocol(String),
}

/// An error or a notice of the server.
#[derive(Clone, Debug)]
pub(crate) struct ServerError {
    pub(crate) severity: Severity,
    pub(crate) state: SqlState,
    pub(crate) message: String,
    pub(crate) detail: Option<String>,
    pub(crate) hint: Option<String>,
    pub(crate) schema: Option<String>,
    pub(crate) table: Option<String>,
    pub(crate) column: Option<String>,
    pub(crate) constraint: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Severity {
    /// The session ends.
    Fatal,
    Warning,
    Other,
}

impl ClientError {
    /// The server's report, if there is one.
    pub(crate) fn of_server(&self) -> Option<&ServerError> {
        match self {
            ClientError::Server(error) => Some(error),
            _ => None,
        }
    }

    /// The SQLSTATE, if the server has reported the error.
    pub(crate) fn state(&self) -> Option<SqlState> {
        self.of_server().map(|error| error.state)
    }

    /// Whether this end does not accept the server. Waiting does not fix that.
    pub(crate) fn is_mismatch(&self) -> bool {
        matches!(self, ClientError::Tls(_) | ClientError::Unacceptable(_))
    }

    pub(super) fn of_socket(error: io::Error) -> ClientError {
        match tls_error(&error) {
            Some(cause) => ClientError::Tls(cause.to_string()),
            None => ClientError::Network(format!("the connection is lost: {error}")),
        }
    }

    pub(super) fn of_message(cause: impl fmt::Display) -> ClientError {
        ClientError::Protocol(cause.to_string())
    }

    pub(crate) fn unexpected() -> ClientError {
        ClientError::of_message("the server has sent an unexpected message")
    }

    pub(super) fn reported(fields: ErrorFields<'_>) -> ClientError {
        ServerError::read(fields).map_or_else(|unread| unread, |error| Self::Server(error.into()))
    }
}

impl fmt::Display for ClientError {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ClientError::Server(error) => formatter.write_str(&error.message),
            ClientError::Network(text) | ClientError::Unacceptable(text) => {
                formatter.write_str(text)
            }
            ClientError::Tls(text) => write!(formatter, "TLS has failed: {text}"),
            ClientError::Protocol(text) => write!(formatter, "protocol error: {text}"),
        }
    }
}

impl ServerError {
    /// Adds the detail and the hint to the error for a client.
    pub(crate) fn explaining(&self, mut error: Error) -> Error {
        if let Some(detail) = &self.detail {
            error = error.detail(detail);
        }
        if let Some(hint) = &self.hint {
            error = error.hint(hint);
        }
        error
    }

    /// A missing or malformed SQLSTATE counts as an internal error.
    pub(super) fn read(mut fields: ErrorFields<'_>) -> Result<ServerError, ClientError> {
        let mut error = ServerError {
            severity: Severity::Other,
            state: SqlState::INTERNAL_ERROR,
            message: String::new(),
            detail: None,
            hint: None,
            schema: None,
            table: None,
            column: None,
            constraint: None,
        };
        while let Some(field) = fields.next().map_err(ClientError::of_message)? {
            let value = field.value_bytes();
            let text = || String::from_utf8_lossy(value).into_owned();
            match (field.type_(), value) {
                (b'V', b"FATAL" | b"PANIC") => error.severity = Severity::Fatal,
                (b'V', b"WARNING") => error.severity = Severity::Warning,
                (b'C', _) => error.state = value.try_into().map_or(error.state, SqlState),
                (b'M', _) => error.message = text(),
                (b'D', _) => error.detail = Some(text()),
                (b'H', _) => error.hint = Some(text()),
                (b's', _) => error.schema = Some(text()),
                (b't', _) => error.table = Some(text()),
                (b'c', _) => error.column = Some(text()),
                (b'n', _) => error.constraint = Some(text()),
                _ => {}
            }
        }
        Ok(error)
    }
}
