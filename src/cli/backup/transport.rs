//! HTTP helpers that the calls to nodes and to S3 share.

use pyql_backup::format::{PART_BYTES_MAX, damaged};
use pyql_base::error::{Error, Result, SqlState};
use reqwest::Response;

/// Receives a body, which is at most as long as a part.
pub(super) async fn body_of(server: &str, mut answer: Response) -> Result<Vec<u8>> {
    let mut body = Vec::new();
    while let Some(chunk) = answer
        .chunk()
        .await
        .map_err(|error| unanswered(server, error))?
    {
        body.extend_from_slice(&chunk);
        if body.len() > PART_BYTES_MAX {
            return Err(damaged(format!("{server} sends too long a part")));
        }
    }
    Ok(body)
}

/// The error for a call without an answer. It leaves out the URL, which may be signed.
pub(super) fn unanswered(server: &str, error: reqwest::Error) -> Error {
    let error = error.without_url();
    let first: &dyn std::error::Error = &error;
    let cause = std::iter::successors(Some(first), |it| it.source()).last();
    Error::unavailable(format!("{server}: {}", cause.unwrap_or(first)))
}

/// The error for wrong flags.
pub(super) fn wrong(message: impl Into<String>) -> Error {
    Error::new(SqlState::INVALID_PARAMETER_VALUE, message)
}
