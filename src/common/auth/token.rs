//! Tokens: JSON Web Tokens (HS256) with the claims of the original API.
//!
//! The claims are `id` and `expiration`, which is a time, `"join"`, `"key"` or
//! `"never"`; there is no `exp`. The key that signs a user's tokens depends on
//! the user's password, so a new password ends all earlier tokens.

use std::fmt;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use jsonwebtoken::{Algorithm, DecodingKey, EncodingKey, Header, Validation};
use pyql_catalog::ScramVerifier;
use pyql_types::id::UserId;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use uuid::Uuid;

use super::password::keyed_hash;
use super::signature;

/// The lifetime of a user token.
pub(crate) const USER_TOKEN_SECONDS: f64 = 3600.0;
/// The lifetime of a join token unless another one is asked for.
pub const JOIN_TOKEN_SECONDS: u32 = 30 * 86_400;
/// The length of a signing key in bytes.
pub const KEY_BYTES: usize = 32;

/// What a token permits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// Everything that the user may do.
    Use,
    /// Only joining an endpoint to a data cluster of the user.
    Join,
    /// What the catalog lists for the API key with this id.
    ApiKey(Uuid),
}

/// The content of a valid token.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct VerifiedToken {
    /// The user as whom the token's holder acts.
    pub id: UserId,
    /// What the token may be used for.
    pub purpose: Purpose,
}

/// The reason why a token is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TokenError {
    /// Not a token, signed with another key, or with invalid claims.
    Invalid,
    /// The token's expiration time has passed.
    Expired,
}

impl fmt::Display for TokenError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            TokenError::Invalid => "token authentication failed",
            TokenError::Expired => "token is expired",
        })
    }
}

#[derive(Serialize, Deserialize)]
struct Claims {
    id: String,
    #[serde(default)]
    expiration: Value,
    #[serde(skip_serializing_if = "Option::is_none")]
    create_time: Option<f64>,
    /// The public key of the issuer; see `pyql_rpc::keys`.
    #[serde(skip_serializing_if = "Option::is_none")]
    tls: Option<String>,
    /// The id under which the catalog lists a join token or an API key.
    #[serde(skip_serializing_if = "Option::is_none")]
    jti: Option<Uuid>,
    /// The number of key rotations before a join token was created, if there were any.
    #[serde(skip_serializing_if = "Option::is_none")]
    rotations: Option<u64>,
}

impl Claims {
    fn new(id: UserId, expiration: Value) -> Claims {
        Claims {
            id: id.to_string(),
            expiration,
            create_time: None,
            tls: None,
            jti: None,
            rotations: None,
        }
    }
}

/// The key for the tokens of a user with this password, and for those of the
/// user's service account.
pub fn key_of(cluster_key: &[u8], verifier: &ScramVerifier) -> [u8; KEY_BYTES] {
    keyed_hash(cluster_key, &[&verifier.stored_key, &verifier.salt])
}

/// The unverified user id in a token, which selects the key to verify it with.
pub fn claimed_id(token: &str) -> Option<UserId> {
    Uuid::parse_str(&claims_of(token)?.id).ok().map(UserId)
}

/// The id under which the catalog must list a token. The token must have been checked.
pub fn listed_id(token: &str) -> Option<Uuid> {
    claims_of(token)?.jti
}

/// The unverified number of key rotations before a join token was created.
pub fn rotations_before(token: &str) -> u64 {
    claims_of(token)
        .and_then(|claims| claims.rotations)
        .unwrap_or(0)
}

fn claims_of(token: &str) -> Option<Claims> {
    let claims = URL_SAFE_NO_PAD.decode(token.split('.').nth(1)?).ok()?;
    serde_json::from_slice(&claims).ok()
}

/// Adds the issuer's public key to a token that it has just created. The text of the result
/// must never change, since a key is derived from it.
pub fn with_public_key(key: &[u8], token: &str, public: String) -> Option<String> {
    encode(
        key,
        &Claims {
            tls: Some(public),
            ..claims_of(token)?
        },
    )
}

/// Creates a token that is valid for an hour from `now` (Unix time in seconds).
pub fn user_token(key: &[u8], id: UserId, now: f64) -> Option<String> {
    let expiration = serde_json::Number::from_f64(now + USER_TOKEN_SECONDS)?;
    encode(key, &Claims::new(id, Value::Number(expiration)))
}

/// Creates a token that only permits joining endpoints, on behalf of a service account. It is valid
/// as long as the catalog lists it under `id`.
pub fn join_token(
    key: &[u8],
    service: UserId,
    now: f64,
    id: Uuid,
    rotations: u64,
) -> Option<String> {
    let claims = Claims {
        create_time: Some(now),
        jti: Some(id),
        rotations: (rotations > 0).then_some(rotations),
        ..Claims::new(service, Value::from("join"))
    };
    encode(key, &claims)
}

/// Creates a token that does not expire.
pub fn service_token(key: &[u8], id: UserId) -> Option<String> {
    encode(key, &Claims::new(id, Value::from("never")))
}

/// Verifies the signature and expiration of a token.
pub fn check(key: &[u8], token: &str, now: f64) -> Result<VerifiedToken, TokenError> {
    let mut validation = Validation::new(Algorithm::HS256);
    validation.required_spec_claims.clear();
    validation.validate_exp = false;
    validation.validate_aud = false;
    signature::install();
    let data = DecodingKey::from_secret(key)
        .and_then(|key| jsonwebtoken::decode::<Claims>(token, &key, &validation))
        .map_err(|_| TokenError::Invalid)?;
    let id = Uuid::parse_str(&data.claims.id).map_err(|_| TokenError::Invalid)?;
    let purpose = match &data.claims.expiration {
        Value::Number(seconds) => {
            let end = seconds.as_f64().ok_or(TokenError::Invalid)?;
            // This also refuses a NaN.
            if end > now {
                Purpose::Use
            } else {
                return Err(TokenError::Expired);
            }
        }
        Value::String(word) if word == "join" && data.claims.jti.is_some() => Purpose::Join,
        Value::String(word) if word == "key" => {
            Purpose::ApiKey(data.claims.jti.ok_or(TokenError::Invalid)?)
        }
        Value::String(word) if word == "never" => Purpose::Use,
        _ => return Err(TokenError::Invalid),
    };
    Ok(VerifiedToken {
        id: UserId(id),
        purpose,
    })
}

fn encode(key: &[u8], claims: &Claims) -> Option<String> {
    let header = Header::new(Algorithm::HS256);
    signature::install();
    jsonwebtoken::encode(&header, claims, &EncodingKey::from_secret(key).ok()?).ok()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    const KEY: &[u8] = b"a key of thirty-two bytes, or so";
    const NOW: f64 = 1_700_000_000.5;

    fn user() -> UserId {
        UserId(Uuid::from_u128(5))
    }

    #[test]
    fn created_tokens_are_valid_until_they_expire() {
        let token = user_token(KEY, user(), NOW).unwrap();
        let good = VerifiedToken {
            id: user(),
            purpose: Purpose::Use,
        };
        assert_eq!(check(KEY, &token, NOW), Ok(good));
        assert_eq!(check(KEY, &token, NOW + 3599.0), Ok(good));
        assert_eq!(check(KEY, &token, NOW + 3600.0), Err(TokenError::Expired));
        assert_eq!(check(b"other", &token, NOW), Err(TokenError::Invalid));
        let join = join_token(KEY, user(), NOW, Uuid::nil(), 0).unwrap();
        assert_eq!(
            check(KEY, &join, NOW + 1e6).map(|token| token.purpose),
            Ok(Purpose::Join)
        );
        let api_key = Claims {
            jti: Some(Uuid::max()),
            ..Claims::new(user(), Value::from("key"))
        };
        let api_key = encode(KEY, &api_key).unwrap();
        assert_eq!(
            check(KEY, &api_key, NOW + 1e9).map(|token| token.purpose),
            Ok(Purpose::ApiKey(Uuid::max()))
        );
        let never = service_token(KEY, user()).unwrap();
        assert_eq!(check(KEY, &never, NOW + 1e9), Ok(good));
    }

    #[test]
    fn changing_the_password_changes_the_token_key() {
        let keys = ["a", "b"].map(|salt| {
            let verifier = crate::password::verifier("abcd1234", salt.as_bytes());
            key_of(KEY, &verifier)
        });
        let token = user_token(&keys[0], user(), NOW).unwrap();
        assert_eq!(claimed_id(&token), Some(user()));
        assert!(check(&keys[0], &token, NOW).is_ok());
        assert_eq!(check(&keys[1], &token, NOW), Err(TokenError::Invalid));
        assert_eq!(claimed_id("a.b.c"), None);
    }

    #[test]
    fn claims_are_parsed_and_validated() {
        let id = user().to_string();
        let cases = [
            (json!({"id": id, "expiration": NOW + 1.0}), Ok(())),
            (json!({"id": id, "expiration": 1_700_000_001}), Ok(())),
            (
                json!({"id": id, "expiration": 1_700_000_000}),
                Err(TokenError::Expired),
            ),
            (
                json!({"id": id, "expiration": "2100-01-01"}),
                Err(TokenError::Invalid),
            ),
            (
                json!({"id": id, "expiration": null}),
                Err(TokenError::Invalid),
            ),
            (
                json!({"id": id, "expiration": {"a": 1}}),
                Err(TokenError::Invalid),
            ),
            (json!({"id": id}), Err(TokenError::Invalid)),
            (
                json!({"id": id, "expiration": "join"}),
                Err(TokenError::Invalid),
            ),
            (
                json!({"id": id, "expiration": "key"}),
                Err(TokenError::Invalid),
            ),
            (
                json!({"id": 5, "expiration": "never"}),
                Err(TokenError::Invalid),
            ),
            (
                json!({"id": "admin", "expiration": "never"}),
                Err(TokenError::Invalid),
            ),
            (json!({"expiration": "never"}), Err(TokenError::Invalid)),
        ];
        signature::install();
        for (claims, expected) in cases {
            let key = EncodingKey::from_secret(KEY).unwrap();
            let token = jsonwebtoken::encode(&Header::new(Algorithm::HS256), &claims, &key);
            let checked = check(KEY, &token.unwrap(), NOW).map(|_| ());
            assert_eq!(checked, expected, "{claims}");
        }
        for invalid in ["", "a", "a.b.c", "eyJhbGciOiJub25lIn0.e30."] {
            assert_eq!(check(KEY, invalid, NOW), Err(TokenError::Invalid));
        }
    }
}
