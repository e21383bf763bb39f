//! The encoding of the log's data on disk and on the wire: a version byte, a
//! checksum, and MessagePack with named fields.
//!
//! Data of another version and damaged data are reported as errors.

use std::fmt;

use pyql_base::msgpack;
use serde::Serialize;
use serde::de::DeserializeOwned;
use xxhash_rust::xxh3::xxh3_64;

/// The version that this program writes, and the only one that it reads.
pub(super) const VERSION: u8 = 1;

/// The length of the version byte and the checksum.
const HEADER_BYTES: usize = 9;

/// The initial capacity of a buffer, which suffices for a call with a small entry.
const USUAL_BYTES: usize = 1024;

/// The reason why data cannot be decoded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum CodecError {
    /// The data have another format version.
    Version(u8),
    /// The data are incomplete or the checksum is wrong.
    Damaged,
    /// The data are intact but have another type than expected, or a value
    /// cannot be encoded.
    Shape(String),
}

impl fmt::Display for CodecError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            CodecError::Version(version) => write!(
                f,
                "format version {version} is not known: this program reads version {VERSION}"
            ),
            CodecError::Damaged => f.write_str("the bytes are damaged"),
            CodecError::Shape(detail) => write!(f, "unexpected content: {detail}"),
        }
    }
}

impl std::error::Error for CodecError {}

pub(super) fn encode<T: Serialize>(value: &T) -> Result<Vec<u8>, CodecError> {
    let mut bytes = Vec::with_capacity(USUAL_BYTES);
    bytes.extend([0; HEADER_BYTES]);
    append(value, &mut bytes)?;
    bytes[0] = VERSION;
    let checksum = xxh3_64(&bytes[HEADER_BYTES..]);
    bytes[1..HEADER_BYTES].copy_from_slice(&checksum.to_le_bytes());
    Ok(bytes)
}

pub(super) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, CodecError> {
    decode_inner(verified_body(bytes)?)
}

/// Checks the version and the checksum, and returns the bytes that follow them.
pub(super) fn verified_body(bytes: &[u8]) -> Result<&[u8], CodecError> {
    let version = *bytes.first().ok_or(CodecError::Damaged)?;
    if version != VERSION {
        return Err(CodecError::Version(version));
    }
    let (header, body) = bytes
        .split_at_checked(HEADER_BYTES)
        .ok_or(CodecError::Damaged)?;
    if header[1..] != xxh3_64(body).to_le_bytes() {
        return Err(CodecError::Damaged);
    }
    Ok(body)
}

/// Encodes a value that becomes part of an encoded value: without version and
/// checksum.
pub(super) fn encode_inner<T: Serialize>(value: &T) -> Result<Vec<u8>, CodecError> {
    let mut bytes = Vec::with_capacity(USUAL_BYTES);
    append(value, &mut bytes)?;
    Ok(bytes)
}

pub(super) fn decode_inner<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, CodecError> {
    msgpack::decode(bytes).map_err(|error| CodecError::Shape(error.to_string()))
}

fn append<T: Serialize>(value: &T, bytes: &mut Vec<u8>) -> Result<(), CodecError> {
    msgpack::append(value, bytes).map_err(|error| CodecError::Shape(error.to_string()))
}

#[cfg(test)]
mod tests {
    use pyql_catalog::Settled;
    use pyql_types::id::Index;

    use super::*;

    #[test]
    fn only_intact_data_of_this_version_are_decoded() {
        let value = Settled {
            index: Index(7),
            checksum: u128::MAX - 5,
        };
        let bytes = encode(&value).expect("it has an encoding");
        assert_eq!(decode::<Settled>(&bytes), Ok(value));
        for at in 0..bytes.len() {
            let mut damaged = bytes.clone();
            damaged[at] ^= 0x40;
            assert!(decode::<Settled>(&damaged).is_err(), "byte {at}");
            assert!(decode::<Settled>(&bytes[..at]).is_err(), "length {at}");
        }
        let mut newer = bytes.clone();
        newer[0] = VERSION + 1;
        assert_eq!(
            decode::<Settled>(&newer),
            Err(CodecError::Version(VERSION + 1))
        );
        assert!(matches!(
            decode::<Vec<u8>>(&bytes),
            Err(CodecError::Shape(_))
        ));
    }
}
