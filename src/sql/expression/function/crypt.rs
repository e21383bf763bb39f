//! The password hashes of pgcrypto: `crypt` and `gen_salt` with bcrypt.
//!
//! The crate `bcrypt` is not used, because a statement could not be cancelled between its rounds.
//!
//! Not handled: the methods based on DES and MD5.

use std::sync::Arc;

use base64::Engine;
use base64::alphabet::BCRYPT;
use base64::engine::general_purpose::{GeneralPurpose, NO_PAD};
use blowfish::Blowfish;
use pyql_base::error::{Error, Result, SqlState};
use pyql_base::limits::spend;

use super::Call;
use super::definition::{Definition, scalar};

pub(super) const TABLE: &[Definition] = &[
    scalar!("crypt", fn(text, text) -> text, crypt),
    scalar!("gen_salt", fn(Call, text, optional<int4>) -> text, new_salt).volatile(),
];

const BASE64: GeneralPurpose =
    GeneralPurpose::new(&BCRYPT, NO_PAD.with_decode_allow_trailing_bits(true));
const PREFIX: &str = "$2a$";

/// The binary logarithms of the number of rounds, as in PostgreSQL.
const COSTS: std::ops::RangeInclusive<i64> = 4..=31;
const DEFAULT_COST: i64 = 6;

const SALT_BYTES: usize = 16;
const SALT_CHARACTERS: usize = 22;
const HASH_BYTES: usize = 23;

/// bcrypt ignores the rest of a password.
const KEY_BYTES_MAX: usize = 72;

/// The work of one round, which encrypts the state of the cipher twice.
const ROUND_UNITS: usize = 1 << 14;

fn new_salt(call: &Call<'_>, method: &str, cost: Option<i64>) -> Result<Arc<str>> {
    if ["des", "xdes", "md5"]
        .iter()
        .any(|name| name.eq_ignore_ascii_case(method))
    {
        return Err(other_method());
    }
    if !method.eq_ignore_ascii_case("bf") {
        return Err(invalid("gen_salt: Unknown salt algorithm"));
    }
    let cost = match cost {
        None | Some(0) => DEFAULT_COST,
        Some(cost) if COSTS.contains(&cost) => cost,
        Some(_) => return Err(invalid("gen_salt: Incorrect number of rounds")),
    };
    let mut salt = [0; SALT_BYTES];
    call.effects()?.random_bytes(&mut salt);
    Ok(setting(cost, &salt).into())
}

fn crypt(password: &str, stored: &str) -> Result<Arc<str>> {
    let rest = stored.strip_prefix(PREFIX).ok_or_else(other_method)?;
    let (cost, salt) = read_setting(rest).ok_or_else(|| invalid("invalid salt"))?;
    let key: Vec<u8> = password.bytes().chain([0]).take(KEY_BYTES_MAX).collect();
    let mut cipher = Blowfish::bc_init_state();
    cipher.salted_expand_key(&salt, &key);
    for _ in 0..1_u64 << cost {
        spend(ROUND_UNITS)?;
        cipher.bc_expand_key(&key);
        cipher.bc_expand_key(&salt);
    }
    // The algorithm encrypts this text 64 times.
    let blocks = [
        [*b"Orph", *b"eanB"],
        [*b"ehol", *b"derS"],
        [*b"cryD", *b"oubt"],
    ];
    let words = blocks.into_iter().flat_map(|block| {
        (0..64).fold(block.map(u32::from_be_bytes), |block, _| {
            cipher.bc_encrypt(block)
        })
    });
    let hash: Vec<u8> = words.flat_map(u32::to_be_bytes).take(HASH_BYTES).collect();
    Ok(Arc::from(setting(cost, &salt) + &BASE64.encode(hash)))
}

/// The beginning of a hash, which says how it is computed.
fn setting(cost: i64, salt: &[u8]) -> String {
    format!("{PREFIX}{cost:02}${}", BASE64.encode(salt))
}

/// Reads the cost and the salt after the prefix.
fn read_setting(text: &str) -> Option<(i64, Vec<u8>)> {
    let (digits, rest) = text.split_at_checked(2)?;
    let cost = digits
        .parse()
        .ok()
        .filter(|cost| COSTS.contains(cost) && !digits.starts_with('+'))?;
    let salt = BASE64
        .decode(rest.strip_prefix('$')?.get(..SALT_CHARACTERS)?)
        .ok()?;
    (salt.len() == SALT_BYTES).then_some((cost, salt))
}

fn other_method() -> Error {
    Error::unsupported("a password hash other than bf")
}

fn invalid(message: &str) -> Error {
    Error::new(SqlState::INVALID_PARAMETER_VALUE, message)
}
