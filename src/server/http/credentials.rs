//! Reads the credentials of requests and checks passwords.

use std::sync::Arc;
use std::time::Duration;

use axum::http::header::AUTHORIZATION;
use axum::http::{HeaderMap, HeaderName, StatusCode};
use pyql_auth::header::{Credentials, HeaderError};
use pyql_auth::password::PasswordCache;
use pyql_auth::{header, password};
use pyql_catalog::{ScramVerifier, User};
use pyql_listener::logins::Attempt;
use pyql_types::id::UserId;
use tokio::sync::Semaphore;
use tokio::time::error::Elapsed;
use tokio::time::{Instant, timeout_at};

use super::error::Failure;

/// The maximum number of passwords that are hashed at the same time. Each hash
/// uses a core for several milliseconds.
const CONCURRENT_HASHES: usize = 4;
/// The maximum time that a request waits until its password can be hashed.
const HASH_WAIT: Duration = Duration::from_secs(5);

pub(super) const AUTHENTICATION: HeaderName = HeaderName::from_static("authentication");
const BEARER: &[u8] = b"Bearer ";

/// Returns the credentials of a request, which are not verified yet.
pub fn credentials(headers: &HeaderMap) -> Result<Credentials, Failure> {
    let header = |name: &HeaderName| headers.get(name).map(|value| value.as_bytes());
    // Only the standard header has the standard name for the scheme `Token`.
    let as_token = header(&AUTHORIZATION).and_then(|value| {
        let (scheme, token) = value.split_at_checked(BEARER.len())?;
        let is_bearer = scheme.eq_ignore_ascii_case(BEARER);
        is_bearer.then(|| [b"Token ", token].concat())
    });
    let authorization = as_token.as_deref().or(header(&AUTHORIZATION));
    let found = header::credentials(header(&AUTHENTICATION), authorization);
    found.map_err(|error| {
        let status = match error {
            HeaderError::Malformed => StatusCode::BAD_REQUEST,
            HeaderError::Missing | HeaderError::Scheme => StatusCode::UNAUTHORIZED,
        };
        Failure::error(status, error.message())
    })
}

/// The error for a wrong user name or password. It does not reveal which was wrong.
pub(crate) fn wrong_password() -> Failure {
    Failure::error(StatusCode::UNAUTHORIZED, "wrong user or password")
}

/// Checks passwords, a limited number at the same time.
pub struct Passwords {
    checked: PasswordCache,
    hashes: Arc<Semaphore>,
}

impl Passwords {
    /// Creates a cache without passwords. `key` must be random for each process.
    pub fn new(key: [u8; 32]) -> Passwords {
        Passwords {
            checked: PasswordCache::new(key),
            hashes: Arc::new(Semaphore::new(CONCURRENT_HASHES)),
        }
    }

    /// Whether [`Passwords::check`] has recently accepted this text as the user's current password.
    pub(super) fn is_verified(&self, user: &User, text: &str) -> bool {
        let verifier = user.verifier.as_ref();
        verifier.is_some_and(|verifier| self.checked.is_verified(user.id, text, verifier))
    }

    /// Fails unless this is the user's password. An unknown user has none, and is
    /// refused after the same time.
    pub async fn check(
        &self,
        attempt: Attempt<'_>,
        user: Option<(UserId, &ScramVerifier)>,
        text: String,
    ) -> Result<(), Failure> {
        let is_right = (attempt.is_alone() && self.is_cached(user, &text))
            || Box::pin(self.check_in_turn(&attempt, user, text)).await?;
        attempt.finish();
        if is_right {
            Ok(())
        } else {
            Err(wrong_password())
        }
    }

    fn is_cached(&self, user: Option<(UserId, &ScramVerifier)>, text: &str) -> bool {
        user.is_some_and(|(id, verifier)| self.checked.is_verified(id, text, verifier))
    }

    /// Returns whether the password is right. Names and addresses take turns, because a user can
    /// store a verifier whose hash takes a second.
    async fn check_in_turn(
        &self,
        attempt: &Attempt<'_>,
        user: Option<(UserId, &ScramVerifier)>,
        text: String,
    ) -> Result<bool, Failure> {
        let deadline = Instant::now() + HASH_WAIT;
        let of_name = timeout_at(deadline, attempt.turn_of_name())
            .await
            .map_err(busy)?;
        if self.is_cached(user, &text) {
            return Ok(true);
        }
        let of_address = timeout_at(deadline, attempt.turn_of_address())
            .await
            .map_err(busy)?;
        let of_process = timeout_at(deadline, self.hashes.clone().acquire_owned())
            .await
            .map_err(busy)?;
        let verifier = user.map(|(_, verifier)| verifier.clone());
        let verifier = verifier.unwrap_or_else(password::unmatchable_verifier);
        // The thread keeps the turns, since it goes on if the client disconnects.
        let turns = (of_name, of_address, of_process);
        let hash = move || (password::check(&text, &verifier), text, turns);
        let hashed = tokio::task::spawn_blocking(hash).await;
        let (Some((id, verifier)), Ok((true, text, _))) = (user, &hashed) else {
            return Ok(false);
        };
        self.checked.remember(id, text, verifier);
        Ok(true)
    }
}

fn busy(_: Elapsed) -> Failure {
    let text = "too many passwords to check; try again, or use a token";
    Failure::error(StatusCode::SERVICE_UNAVAILABLE, text)
}
