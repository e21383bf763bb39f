//! The sessions of the web console.
//!
//! A session has two parts, and neither is of use alone. The *ticket* names the user and the
//! end of the session. The page sends it in a header, which pages of other origins cannot do.
//! Its *signature* is a cookie, which scripts cannot read. Nodes store nothing.
//!
//! Not handled: ending one session early. A new password ends all of the user's.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use pyql_types::id::UserId;
use sha2::{Digest, Sha256};
use uuid::Uuid;

use super::password::keyed_hash;
use super::same_secret;
use super::token::TokenError;

/// The text `USER.END.NONCE`, which is not verified yet.
pub struct Ticket(pub String);

impl Ticket {
    /// Creates a ticket that is valid until `end`, in Unix seconds. `nonce` must be random.
    pub fn new(user: UserId, end: u64, nonce: u128) -> Ticket {
        Ticket(format!("{user}.{end}.{nonce:032x}"))
    }

    /// The unverified user id in the ticket, which selects the key to verify it with.
    pub fn claimed_id(&self) -> Option<UserId> {
        Uuid::parse_str(self.0.split('.').next()?).ok().map(UserId)
    }

    /// The name of the cookie. Browsers share cookies between the ports of a host, so each
    /// session needs a name of its own.
    pub fn cookie_name(&self) -> String {
        let hash = Sha256::digest(&self.0);
        format!("pyql_{}", URL_SAFE_NO_PAD.encode(&hash[..6]))
    }

    /// Signs the ticket with the key of its user's tokens.
    pub fn signature(&self, key: &[u8]) -> String {
        URL_SAFE_NO_PAD.encode(keyed_hash(key, &[b"console ", self.0.as_bytes()]))
    }

    /// Verifies that the session has not expired, and the signature in the headers `Cookie`.
    pub fn check<'a>(
        &self,
        key: &[u8],
        cookies: impl Iterator<Item = &'a str>,
        now: f64,
    ) -> Result<(), TokenError> {
        let end = self
            .0
            .split('.')
            .nth(1)
            .and_then(|expiry| expiry.parse().ok());
        let end: u64 = end.ok_or(TokenError::Invalid)?;
        if end as f64 <= now {
            return Err(TokenError::Expired);
        }
        let wanted = format!("{}={}", self.cookie_name(), self.signature(key));
        let mut cookies = cookies.flat_map(|header| header.split(';'));
        if cookies.any(|cookie| same_secret(cookie.trim().as_bytes(), wanted.as_bytes())) {
            Ok(())
        } else {
            Err(TokenError::Invalid)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ticket_needs_its_signature_and_expires() {
        let user = UserId(Uuid::from_u128(7));
        let ticket = Ticket::new(user, 100, 1);
        let cookie = |of: &Ticket| format!("a=b; {}={}", of.cookie_name(), ticket.signature(b"k"));
        let check = |ticket: &Ticket, key: &[u8], now| {
            ticket.check(key, [&*cookie(ticket)].into_iter(), now)
        };
        assert_eq!(ticket.claimed_id(), Some(user));
        assert_eq!(check(&ticket, b"k", 99.5), Ok(()));
        assert_eq!(check(&ticket, b"k", 100.0), Err(TokenError::Expired));
        assert_eq!(check(&ticket, b"other", 99.5), Err(TokenError::Invalid));
        for forged in [Ticket::new(user, 200, 1), Ticket("..".to_owned())] {
            assert_eq!(check(&forged, b"k", 99.5), Err(TokenError::Invalid));
        }
        let without_cookie = ticket.check(b"k", std::iter::empty(), 99.5);
        assert_eq!(without_cookie, Err(TokenError::Invalid));
    }
}
