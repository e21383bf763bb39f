//! The extension pgcrypto: hashes, HMAC and random bytes.
//!
//! Not handled: ciphers and PGP.

use std::sync::Arc;

use hmac::Hmac;
use md5::Md5;
use pyql_base::error::{Error, Result, SqlState};
use pyql_base::limits::spend;
use pyql_types::Value;
use sha2::{Sha224, Sha256, Sha384, Sha512};

use super::arguments::bytes;
use super::definition::{Definition, scalar};
use super::digest::CHUNK_BYTES;
use super::{Call, Intrinsic};

#[rustfmt::skip]
pub(super) const TABLE: &[Definition] = &[
    scalar!("digest", fn(raw<text>, text) -> bytea, digest),
    scalar!("digest", fn(raw<bytea>, text) -> bytea, digest),
    scalar!("hmac", fn(raw<text>, raw<text>, text) -> bytea, keyed),
    scalar!("hmac", fn(raw<bytea>, raw<bytea>, text) -> bytea, keyed),
    scalar!("gen_random_bytes", fn(Call, int4) -> bytea, random_bytes).volatile(),
    // Its `gen_random_uuid`, which the built-in function hides unless it is qualified.
    scalar!("pyql_random_uuid", fn(Call) -> uuid, super::digest::random_uuid)
        .volatile().intrinsic(Intrinsic::NewUuid).unlisted(),
];

/// The most bytes that one call draws, as in PostgreSQL.
const RANDOM_BYTES_MAX: i64 = 1024;

fn random_bytes(call: &Call<'_>, length: i64) -> Result<Arc<[u8]>> {
    let count @ 1..=RANDOM_BYTES_MAX = length else {
        return Err(Error::new(
            SqlState::EXTERNAL_ROUTINE_INVOCATION_EXCEPTION,
            "Length not in range",
        ));
    };
    let mut bytes = vec![0; count as usize];
    call.effects()?.random_bytes(&mut bytes);
    Ok(bytes.into())
}

fn digest(message: &Value, algorithm: &str) -> Result<Arc<[u8]>> {
    let hashed = hash(algorithm, data(message)?)?;
    Ok(hashed.into())
}

/// Hashes a message with the algorithm of this name.
pub(super) fn hash(algorithm: &str, message: &[u8]) -> Result<Vec<u8>> {
    fn with<D: sha2::Digest>(message: &[u8]) -> Result<Vec<u8>> {
        Ok(fed(D::new(), message, |hasher, part| hasher.update(part))?
            .finalize()
            .to_vec())
    }
    spend(algorithm.len())?;
    match algorithm.to_ascii_lowercase().as_str() {
        "md5" => with::<Md5>(message),
        "sha1" => {
            use ring::digest::{Context, SHA1_FOR_LEGACY_USE_ONLY as SHA1};
            Ok(fed(Context::new(&SHA1), message, Context::update)?
                .finish()
                .as_ref()
                .to_vec())
        }
        "sha224" => with::<Sha224>(message),
        "sha256" => with::<Sha256>(message),
        "sha384" => with::<Sha384>(message),
        "sha512" => with::<Sha512>(message),
        _ => Err(unknown_algorithm(algorithm)),
    }
}

fn keyed(text: &Value, value: &Value, algorithm: &str) -> Result<Arc<[u8]>> {
    const ANY_LENGTH: &str = "HMAC takes keys of any length";
    fn with<M: hmac::Mac + hmac::KeyInit>(key: &[u8], message: &[u8]) -> Result<Vec<u8>> {
        let state = M::new_from_slice(key).expect(ANY_LENGTH);
        Ok(fed(state, message, M::update)?
            .finalize()
            .into_bytes()
            .to_vec())
    }
    let message = data(text)?;
    let key = data(value)?;
    spend(key.len() + algorithm.len())?;
    let code = match algorithm.to_ascii_lowercase().as_str() {
        "md5" => with::<Hmac<Md5>>(key, message)?,
        "sha1" => {
            use ring::hmac::{Context, HMAC_SHA1_FOR_LEGACY_USE_ONLY as SHA1, Key};
            let state = Context::with_key(&Key::new(SHA1, key));
            fed(state, message, Context::update)?
                .sign()
                .as_ref()
                .to_vec()
        }
        "sha224" => with::<Hmac<Sha224>>(key, message)?,
        "sha256" => with::<Hmac<Sha256>>(key, message)?,
        "sha384" => with::<Hmac<Sha384>>(key, message)?,
        "sha512" => with::<Hmac<Sha512>>(key, message)?,
        _ => return Err(unknown_algorithm(algorithm)),
    };
    Ok(code.into())
}

/// Passes a message to a hash in parts, between which the statement can be cancelled.
fn fed<S>(mut state: S, message: &[u8], update: impl Fn(&mut S, &[u8])) -> Result<S> {
    for part in message.chunks(CHUNK_BYTES) {
        spend(part.len())?;
        update(&mut state, part);
    }
    Ok(state)
}

fn data(value: &Value) -> Result<&[u8]> {
    match value {
        Value::Text(text) => Ok(text.as_bytes()),
        other => Ok(bytes(other)?),
    }
}

fn unknown_algorithm(name: &str) -> Error {
    let message = format!("Cannot use \"{name}\": No such hash algorithm");
    Error::new(SqlState::INVALID_PARAMETER_VALUE, message)
}
