//! The body of a request as JSON, and the settings with which its values are
//! read.

use std::borrow::Cow;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::{FromRequest, Request};
use axum::http::StatusCode;
use axum::http::request::Parts;
use encoding_rs::UTF_8;
use http_body_util::BodyExt;
use pyql_base::error::{Error, SqlState};
use pyql_base::limits::offload_if_large;
use pyql_json::Json;
use pyql_types::settings::{Io, Settings};
use serde::de::DeserializeOwned;

use super::admission::{Admission, BodyMemory};
use super::error::Failure;
use super::json_size::JsonSize;
use super::{audit, now};

/// The maximum length of a request's body.
pub(super) const MAX_BODY_BYTES: usize = 16 * 1024 * 1024;
/// The timeout for receiving a body.
const BODY_LIMIT: Duration = Duration::from_secs(30);
/// The maximum length of the body of a request that is not authenticated, such as a sign-in.
const ANONYMOUS_BYTES_MAX: usize = 8 << 10;
/// The seconds from 1970-01-01 to 2000-01-01, which is the epoch of timestamps.
const UNIX_TO_2000_SECONDS: f64 = 946_684_800.0;

/// The JSON body of a request. The memory for parsing it is reserved.
#[derive(Default)]
pub struct Body {
    bytes: Vec<u8>,
    /// The key of its user's quotas.
    user: Arc<str>,
}

/// The body of a request that is not JSON.
pub(super) struct BinaryBody(pub(super) Vec<u8>);

impl Body {
    /// The length in bytes.
    pub fn len(&self) -> usize {
        self.bytes.len()
    }

    /// Whether the request has no body.
    pub fn is_empty(&self) -> bool {
        self.bytes.is_empty()
    }

    /// Parses the body. Fails with status 400, the cause and its position if it is no `T` in JSON.
    pub(super) fn parse<T: DeserializeOwned + Send>(&self) -> Result<T, Failure> {
        let parsed = offload_if_large(&self.user, self.len(), || parse(&self.bytes));
        let parsed = parsed.map_err(|error| Failure::request(&error))?;
        parsed.map_err(|cause| {
            let text = format!("expected json input for request: {cause}");
            Failure::error(StatusCode::BAD_REQUEST, text)
        })
    }

    /// Parses a body of any shape, and notes in the audit log what is no secret in it.
    pub fn json(&self) -> Result<Json, Failure> {
        let json = self.parse()?;
        audit::note_body(&json);
        Ok(json)
    }

    /// Parses a body that may have only these members.
    pub fn json_of(&self, members: &[&str]) -> Result<Json, Failure> {
        let json = self.json()?;
        let checked = json.check_members(members);
        checked.map_err(|error| Failure::request(&error))?;
        Ok(json)
    }

    /// Returns the body as text, to be included in a response.
    pub fn echo(&self) -> Cow<'_, str> {
        text_of(&self.bytes).unwrap_or_default()
    }
}

/// Parses the bytes of a body. The error has the cause and its position.
pub(super) fn parse<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, String> {
    let text = text_of(bytes)?;
    if text.trim_ascii().is_empty() {
        return Err("empty body".to_owned());
    }
    serde_json::from_str(&text).map_err(|error| error.to_string())
}

/// Decodes a body, which is UTF-8 unless it begins with the byte order mark of UTF-16.
pub(super) fn text_of(bytes: &[u8]) -> Result<Cow<'_, str>, String> {
    let (text, encoding, is_malformed) = UTF_8.decode(bytes);
    if !is_malformed {
        return Ok(text);
    }
    let valid = text.split(char::REPLACEMENT_CHARACTER).next();
    let lines = valid.unwrap_or_default().split('\n');
    let (line, start) = lines.enumerate().last().unwrap_or_default();
    Err(format!(
        "invalid {} at line {} column {}",
        encoding.name(),
        line + 1,
        start.len() + 1
    ))
}

impl<S: Send + Sync> FromRequest<S> for Body {
    type Rejection = Failure;

    async fn from_request(request: Request, _: &S) -> Result<Body, Failure> {
        let (parts, body) = request.into_parts();
        let admission = admission_of(&parts)?;
        let mut size = JsonSize::default();
        let body = receive(admission, body, |part| size.add(part)).await?;
        // The estimate holds only for UTF-8.
        if let Ok(Cow::Owned(converted)) = text_of(&body.bytes) {
            reserve_for_json(admission, &converted)?;
        }
        Ok(body)
    }
}

impl<S: Send + Sync> FromRequest<S> for BinaryBody {
    type Rejection = Failure;

    async fn from_request(request: Request, _: &S) -> Result<BinaryBody, Failure> {
        let (parts, body) = request.into_parts();
        let body = receive(admission_of(&parts)?, body, |_| 0).await?;
        Ok(BinaryBody(body.bytes))
    }
}

fn admission_of(parts: &Parts) -> Result<&Arc<Admission>, Failure> {
    Admission::of(&parts.extensions).map_err(|error| Failure::request(&error))
}

/// Receives a body within the limits of its sender. `parsed_size` gets each part, and returns the
/// memory for parsing all parts so far.
async fn receive(
    admission: &Arc<Admission>,
    mut body: axum::body::Body,
    mut parsed_size: impl FnMut(&[u8]) -> usize,
) -> Result<Body, Failure> {
    let user = admission.user_key();
    let length_max = user
        .as_ref()
        .map_or(ANONYMOUS_BYTES_MAX, |_| MAX_BODY_BYTES);
    let too_long = || {
        let text = format!("the body broke off or is longer than {length_max} bytes");
        Failure::error(StatusCode::PAYLOAD_TOO_LARGE, text)
    };
    let receiving = async {
        let mut kept = Ok((Vec::new(), admission.body_memory()));
        let mut length = 0;
        // The rest of a refused body is discarded, since most clients read no answer before they
        // have sent it all.
        while length <= MAX_BODY_BYTES
            && let Some(frame) = body.frame().await
        {
            let part = frame
                .map_err(|_| too_long())?
                .into_data()
                .unwrap_or_default();
            length += part.len();
            kept = kept.and_then(|(mut bytes, mut memory)| {
                if length > length_max {
                    return Err(too_long());
                }
                bytes.extend_from_slice(&part);
                reserve(
                    admission,
                    &mut memory,
                    bytes.capacity() + parsed_size(&part),
                )?;
                Ok((bytes, memory))
            });
        }
        kept
    };
    let late = |_| Failure::error(StatusCode::REQUEST_TIMEOUT, "the body did not come in time");
    let (bytes, memory) = tokio::time::timeout(BODY_LIMIT, receiving)
        .await
        .map_err(late)??;
    admission.keep(memory);
    let user = user.unwrap_or_default();
    Ok(Body { bytes, user })
}

/// Reserves the memory for parsing JSON that a body has inside a string, or in another encoding.
pub(super) fn reserve_for_json(admission: &Admission, text: &str) -> Result<(), Failure> {
    let mut memory = admission.body_memory();
    reserve(
        admission,
        &mut memory,
        JsonSize::default().add(text.as_bytes()),
    )?;
    admission.keep(memory);
    Ok(())
}

/// Fails with 413 if a body can never get this much memory, and with 503 if it cannot now.
fn reserve(admission: &Admission, memory: &mut BodyMemory, bytes: usize) -> Result<(), Failure> {
    let bytes_max = admission.body_bytes_max();
    if bytes > bytes_max {
        let text = format!(
            "the body needs more than {bytes_max} bytes of memory once parsed; send fewer values at once"
        );
        return Err(Failure::error(StatusCode::PAYLOAD_TOO_LARGE, text));
    }
    if !memory.resize(bytes) {
        let text = "the bodies of concurrent requests need too much memory; try again";
        return Err(Failure::request(&Error::new(SqlState::OUT_OF_MEMORY, text)));
    }
    Ok(())
}

/// Calls a function with the default settings for parsing values (ISO dates,
/// UTC), which are the same for all clients.
pub fn with_io<T>(run: impl FnOnce(Io<'_>) -> T) -> T {
    let settings = Settings::default();
    run(Io {
        settings: &settings,
        transaction_time: ((now() - UNIX_TO_2000_SECONDS) * 1e6) as i64,
    })
}
