//! The body of a request as JSON, and the settings with which its values are
//! read.

use std::time::Duration;

use axum::extract::{FromRequest, Request};
use axum::http::StatusCode;
use pyql_base::limits::offload_if_large;
use pyql_planner::pyql::Json;
use pyql_types::settings::{Io, Settings};

use super::error::Failure;
use super::{audit, now};

/// The maximum length of a request's body.
pub(super) const MAX_BODY_BYTES: usize = 16 * 1024 * 1024;
/// The time limit for receiving a body.
const BODY_LIMIT: Duration = Duration::from_secs(30);
/// The share of threads for parsing large bodies, which all REST clients have in
/// common.
const REST_USER: &str = "rest";
/// The seconds from 1970-01-01 to 2000-01-01, which is the epoch of timestamps.
const UNIX_TO_2000_SECONDS: f64 = 946_684_800.0;

/// The body of a request. Each route parses it itself, because the error
/// responses differ.
pub struct Body(pub Vec<u8>);

impl Body {
    /// Parses the body as JSON. The error is the reason why it is invalid.
    pub fn json(&self) -> Result<Json, String> {
        if self.0.trim_ascii().is_empty() {
            return Err("empty body".to_owned());
        }
        let parsed = offload_if_large(REST_USER, self.0.len(), || Json::parse(&self.0));
        let parsed = parsed.map_err(|error| error.to_string())?;
        let parsed = parsed.map_err(|error| error.to_string())?;
        audit::note_body(&parsed);
        Ok(parsed)
    }

    /// Parses a body that may have only these members.
    pub fn json_of(&self, members: &[&str]) -> Result<Json, Failure> {
        let json = self.json_or_error()?;
        let checked = json.check_members(members);
        checked.map_err(|error| Failure::request(&error))?;
        Ok(json)
    }

    pub fn json_or_error(&self) -> Result<Json, Failure> {
        self.json().map_err(|error| {
            let text = format!("expected json input for request: {error}");
            Failure::error(StatusCode::BAD_REQUEST, text)
        })
    }

    /// Returns the body as text, to be included in a response.
    pub fn echo(&self) -> String {
        String::from_utf8_lossy(&self.0).into_owned()
    }
}

impl<S: Send + Sync> FromRequest<S> for Body {
    type Rejection = Failure;

    async fn from_request(request: Request, _: &S) -> Result<Body, Failure> {
        let read = axum::body::to_bytes(request.into_body(), MAX_BODY_BYTES);
        match tokio::time::timeout(BODY_LIMIT, read).await {
            Ok(Ok(bytes)) => Ok(Body(bytes.into())),
            Ok(Err(_)) => Err(Failure::error(
                StatusCode::PAYLOAD_TOO_LARGE,
                format!("the body broke off or is longer than {MAX_BODY_BYTES} bytes"),
            )),
            Err(_) => Err(Failure::error(
                StatusCode::REQUEST_TIMEOUT,
                "the body did not come in time",
            )),
        }
    }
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
