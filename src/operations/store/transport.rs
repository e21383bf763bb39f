//! Bounded reading of HTTP responses, and the errors of clients that transfer files.

use pyql_base::error::{Error, Result, SqlState};
use reqwest::Response;

/// Reads a body. Fails with `data_corrupted` (XX001) if it has more than `bytes_max` bytes.
pub async fn read_body(server: &str, mut answer: Response, bytes_max: usize) -> Result<Vec<u8>> {
    let mut body = Vec::new();
    while let Some(chunk) = answer
        .chunk()
        .await
        .map_err(|error| request_failed(server, error))?
    {
        body.extend_from_slice(&chunk);
        if body.len() > bytes_max {
            return Err(too_long(format_args!("a file from {server}")));
        }
    }
    Ok(body)
}

/// The retryable error for a request without a response. It leaves out the URL, which may
/// contain a token.
pub fn request_failed(server: &str, error: reqwest::Error) -> Error {
    let error = error.without_url();
    let first: &dyn std::error::Error = &error;
    let cause = std::iter::successors(Some(first), |error| error.source()).last();
    Error::unavailable(format!("{server}: {}", cause.unwrap_or(first)))
}

/// The error `invalid_parameter_value` (22023), for a command-line flag that cannot be used.
pub fn invalid_argument(message: impl Into<String>) -> Error {
    Error::new(SqlState::INVALID_PARAMETER_VALUE, message)
}

pub(crate) fn too_long(file: impl std::fmt::Display) -> Error {
    let message = format!("the backup is damaged: {file} is too long");
    Error::new(SqlState::DATA_CORRUPTED, message)
}
