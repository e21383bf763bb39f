//! Compresses and encrypts the files of an archive. A file consists of these fields:
//!
//! | bytes | |
//! |---|---|
//! | 8 | `PYQLARC` and the version, `1` |
//! | 8 | the id of the archive's key |
//! | 32 | a random salt |
//! | | the content, compressed by DEFLATE (RFC 1951) and encrypted by AES-256-GCM |
//! | 16 | the tag, which also covers the first three fields and the file's path |
//!
//! Each file has a key of its own, which HKDF-SHA-256 (RFC 5869) derives from the archive's key and
//! the salt. So the nonce can be zero.

use std::io::{Read, Write};

use flate2::Compression;
use flate2::read::DeflateDecoder;
use flate2::write::DeflateEncoder;
use pyql_base::error::{Error, Result, SqlState};
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, Nonce};
use ring::rand::{SecureRandom, SystemRandom};
use ring::{hkdf, hmac};

const MAGIC: &[u8; 8] = b"PYQLARC1";
const ID_BYTES: usize = 8;
const SALT_BYTES: usize = 32;
const HEADER_BYTES: usize = MAGIC.len() + ID_BYTES + SALT_BYTES;

/// The minimum length of a key. It is not stretched as a password would be.
const KEY_BYTES_MIN: usize = 32;

/// The maximum length of a file and of its content. The largest log entries have a quarter of it.
pub(crate) const FILE_BYTES_MAX: usize = 128 << 20;

/// The key of an archive. `Debug` does not print it.
#[derive(Clone)]
pub struct ArchiveKey {
    current: DerivedKey,
    /// Up to 0.6.0, a byte order mark in the key's file was a part of the key.
    with_byte_order_mark: DerivedKey,
}

#[derive(Clone)]
struct DerivedKey {
    secret: hkdf::Prk,
    id: [u8; ID_BYTES],
}

impl std::fmt::Debug for ArchiveKey {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("ArchiveKey(…)")
    }
}

impl ArchiveKey {
    /// Makes a key from a random text. Fails with 22023 if that is too short.
    pub fn new(text: &str) -> Result<ArchiveKey> {
        if text.len() < KEY_BYTES_MIN {
            let message =
                format!("the key of an archive has at least {KEY_BYTES_MIN} random characters");
            return Err(Error::new(SqlState::INVALID_PARAMETER_VALUE, message)
                .hint("`head -c 32 /dev/urandom | base64` makes one."));
        }
        Ok(ArchiveKey {
            current: DerivedKey::new(text)?,
            with_byte_order_mark: DerivedKey::new(&format!("\u{feff}{text}"))?,
        })
    }

    /// Returns the file with this content, which can be opened only under this path.
    pub(crate) fn seal(&self, path: &str, content: &[u8]) -> Result<Vec<u8>> {
        if content.len() > FILE_BYTES_MAX / 2 {
            let message = format!("{path} is too large for the archive");
            return Err(Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message));
        }
        let mut salt = [0; SALT_BYTES];
        SystemRandom::new().fill(&mut salt).map_err(failed)?;
        let header = [&MAGIC[..], &self.current.id, &salt].concat();
        let covered = Aad::from([&header, path.as_bytes()].concat());
        let mut encoder = DeflateEncoder::new(header, Compression::fast());
        let compressed = encoder.write_all(content).and_then(|()| encoder.finish());
        let mut file = compressed.map_err(failed)?;
        let key = self.current.of_file(&salt)?;
        let tag = key.seal_in_place_separate_tag(nonce(), covered, &mut file[HEADER_BYTES..]);
        file.extend_from_slice(tag.map_err(failed)?.as_ref());
        Ok(file)
    }

    /// Returns the content of a file. Fails with 28000 if it names another key, and with XX001 if
    /// it was changed or moved.
    pub(crate) fn open(&self, path: &str, mut file: Vec<u8>) -> Result<Vec<u8>> {
        let parts = file.split_at_mut_checked(HEADER_BYTES);
        let Some((header, sealed)) = parts.filter(|parts| parts.0.starts_with(MAGIC)) else {
            return Err(damaged(
                path,
                "does not begin like the files of this version",
            ));
        };
        let (id, salt) = header[MAGIC.len()..].split_at(ID_BYTES);
        let keys = [&self.current, &self.with_byte_order_mark];
        let Some(key) = keys.into_iter().find(|key| key.id == id) else {
            let message = format!("{path} was encrypted with another key");
            return Err(Error::new(
                SqlState::INVALID_AUTHORIZATION_SPECIFICATION,
                message,
            ));
        };
        let covered = Aad::from([header, path.as_bytes()].concat());
        let opened = key.of_file(salt)?.open_in_place(nonce(), covered, sealed);
        let compressed = opened.map_err(|_| damaged(path, "was changed"))?;
        let mut content = Vec::new();
        let mut decoder = DeflateDecoder::new(&*compressed).take(FILE_BYTES_MAX as u64);
        match decoder.read_to_end(&mut content) {
            Ok(length) if length < FILE_BYTES_MAX => Ok(content),
            _ => Err(damaged(path, "cannot be decompressed")),
        }
    }
}

impl DerivedKey {
    fn new(text: &str) -> Result<DerivedKey> {
        let secret = hkdf::Salt::new(hkdf::HKDF_SHA256, MAGIC).extract(text.as_bytes());
        let of_id: hmac::Key = secret
            .expand(&[b"id"], hmac::HMAC_SHA256)
            .map_err(failed)?
            .into();
        let mut id = [0; ID_BYTES];
        id.copy_from_slice(&hmac::sign(&of_id, MAGIC).as_ref()[..ID_BYTES]);
        Ok(DerivedKey { secret, id })
    }

    fn of_file(&self, salt: &[u8]) -> Result<LessSafeKey> {
        let purpose = [b"file", salt];
        let derived = self.secret.expand(&purpose, &AES_256_GCM).map_err(failed)?;
        Ok(LessSafeKey::new(derived.into()))
    }
}

fn nonce() -> Nonce {
    Nonce::assume_unique_for_key(Default::default())
}

fn failed(error: impl std::fmt::Display) -> Error {
    Error::internal(format!(
        "a file of the archive cannot be encrypted: {error}"
    ))
}

pub(crate) fn damaged(path: &str, reason: impl std::fmt::Display) -> Error {
    let message = format!("the archive is damaged: {path} {reason}");
    Error::new(SqlState::DATA_CORRUPTED, message)
}

#[cfg(test)]
mod tests {
    use super::*;

    const CONTENT: &[u8] = b"a secret of the application";

    fn key(letter: &str) -> ArchiveKey {
        ArchiveKey::new(&letter.repeat(KEY_BYTES_MIN)).unwrap()
    }

    #[test]
    fn a_file_opens_only_with_its_key_and_path() {
        let file = key("a").seal("x/y", CONTENT).unwrap();
        assert_eq!(key("a").open("x/y", file.clone()).unwrap(), CONTENT);
        assert_ne!(key("a").seal("x/y", CONTENT).unwrap(), file);
        let state = |key: ArchiveKey, path| key.open(path, file.clone()).unwrap_err().state();
        assert_eq!(state(key("a"), "x/z"), SqlState::DATA_CORRUPTED);
        assert_eq!(
            state(key("b"), "x/y"),
            SqlState::INVALID_AUTHORIZATION_SPECIFICATION
        );
        assert!(ArchiveKey::new("a password").is_err());
    }

    #[test]
    fn files_under_a_key_with_a_byte_order_mark_still_open() {
        let marked = ArchiveKey::new(&format!("\u{feff}{}", "a".repeat(KEY_BYTES_MIN))).unwrap();
        let file = marked.seal("x", CONTENT).unwrap();
        assert_eq!(key("a").open("x", file).unwrap(), CONTENT);
    }

    #[test]
    fn bit_flips_and_truncation_are_detected() {
        let key = key("a");
        let file = key.seal("x", CONTENT).unwrap();
        for at in 0..file.len() {
            assert!(key.open("x", file[..at].to_vec()).is_err());
            for bit in 0..8 {
                let mut changed = file.clone();
                changed[at] ^= 1 << bit;
                assert!(key.open("x", changed).is_err());
            }
        }
    }
}
