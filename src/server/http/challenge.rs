//! The header `WWW-Authenticate`, which RFC 9110 requires in each response with status 401.

use axum::http::header::{ACCEPT_LANGUAGE, WWW_AUTHENTICATE};
use axum::http::{HeaderValue, Request, StatusCode};
use axum::response::Response;

use super::credentials::AUTHENTICATION;

const BASIC: &str = r#"Basic realm="pyql", charset="UTF-8""#;
const BEARER: &str = r#"Bearer realm="pyql""#;
const TICKET: &str = r#"Ticket realm="pyql console""#;

/// The schemes that a client is offered if its credentials are refused.
pub(super) struct Challenges(&'static [&'static str]);

impl Challenges {
    /// A browser is not offered Basic. It would show a dialog over the page that has sent the
    /// request, and then add the password to the requests that other sites make it send.
    pub(super) fn of<B>(request: &Request<B>) -> Challenges {
        let headers = request.headers();
        // Browsers send `Sec-Fetch-Mode` only over TLS, and PowerShell has their `User-Agent`.
        let is_browser =
            headers.contains_key(ACCEPT_LANGUAGE) || headers.contains_key("sec-fetch-mode");
        // The original's header would override the answer to the challenge.
        let is_basic_useless = headers.contains_key(AUTHENTICATION);
        Challenges(if request.uri().path().starts_with("/console/") {
            &[TICKET]
        } else if is_browser || is_basic_useless {
            &[BEARER]
        } else {
            &[BASIC, BEARER]
        })
    }

    pub(super) fn add_to(&self, response: &mut Response) {
        if response.status() == StatusCode::UNAUTHORIZED {
            for challenge in self.0 {
                let challenge = HeaderValue::from_static(challenge);
                response.headers_mut().append(WWW_AUTHENTICATE, challenge);
            }
        }
    }
}
