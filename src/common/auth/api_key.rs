//! The text of an API key: `pyql_`, its id, `_` and a random secret, both in hexadecimal.
//!
//! The secret is too long to be guessed, so a fast hash without a salt protects it. Checking a key
//! therefore costs one lookup by its id and one SHA-256.

use pyql_catalog::api_key::ApiKey;
use sha2::{Digest, Sha256};
use uuid::Uuid;

use super::same_secret;

/// The length of a key's secret in bytes.
pub const SECRET_BYTES: usize = 32;

/// Tells keys from tokens, also for programs that search for leaked secrets.
const PREFIX: &str = "pyql_";

/// Returns the text of the key with this id. `secret` must be random.
pub fn text(id: Uuid, secret: &[u8; SECRET_BYTES]) -> String {
    let digits = secret.map(|byte| format!("{byte:02x}")).concat();
    format!("{PREFIX}{}_{digits}", id.simple())
}

/// Returns what the catalog stores of a key's text.
pub fn hash(text: &str) -> [u8; 32] {
    Sha256::digest(text).into()
}

/// The unverified id in the text of a key; `None` if the text is no key.
pub fn claimed_id(text: &str) -> Option<Uuid> {
    let (id, _) = text.strip_prefix(PREFIX)?.split_once('_')?;
    Uuid::try_parse(id).ok()
}

/// Whether this is the text of a listed key.
pub fn matches(key: &ApiKey, text: &str) -> bool {
    key.hash
        .is_some_and(|stored| same_secret(&stored, &hash(text)))
}

#[cfg(test)]
mod tests {
    use pyql_types::id::UserId;

    use super::*;

    #[test]
    fn only_the_issued_text_matches() {
        let id = Uuid::from_u128(5);
        let issued = text(id, &[7; SECRET_BYTES]);
        let mut key = ApiKey {
            user: UserId(Uuid::nil()),
            name: "app".to_owned(),
            cluster: None,
            is_read_only: false,
            created: 0,
            expires: None,
            hash: Some(hash(&issued)),
        };
        assert_eq!(claimed_id(&issued), Some(id));
        assert!(matches(&key, &issued));
        assert!(!matches(&key, &text(id, &[8; SECRET_BYTES])));
        assert!(!matches(&key, &issued[..issued.len() - 1]));
        key.hash = None;
        assert!(!matches(&key, &issued));
        for other in ["", "pyql_", "pyql_x_y", "a.b.c"] {
            assert_eq!(claimed_id(other), None);
        }
    }
}
