//! Functions that generate and inspect UUIDs, and the extension uuid-ossp.

use parking_lot::Mutex;
use pyql_base::error::{Error, Result, SqlState};
use pyql_types::Interval;
use pyql_types::datetime::{MICROSECONDS_PER_DAY, UNIX_EPOCH};
use uuid::{Builder, Uuid};

use super::crypto::hash;
use super::definition::{Definition, scalar};
use super::digest::random_uuid;
use super::{Call, Intrinsic, Visibility};

#[rustfmt::skip]
pub(super) const TABLE: &[Definition] = &[
    scalar!("uuid_generate_v1", fn(Call) -> uuid, of_time).volatile().intrinsic(Intrinsic::NewUuid),
    scalar!("uuid_generate_v1mc", fn(Call) -> uuid, of_time).volatile(),
    scalar!("uuid_generate_v3", fn(uuid, text) -> uuid, |namespace, name| {
        value(Builder::from_md5_bytes(hashed("md5", namespace, name)?).into_uuid())
    }),
    scalar!("uuid_generate_v4", fn(Call) -> uuid, random_uuid)
        .volatile().intrinsic(Intrinsic::NewUuid).visibility(Visibility::Unqualified),
    scalar!("uuid_generate_v5", fn(uuid, text) -> uuid, |namespace, name| {
        value(Builder::from_sha1_bytes(hashed("sha1", namespace, name)?).into_uuid())
    }),
    scalar!("uuid_nil", fn() -> uuid, || value(Uuid::nil())),
    scalar!("uuid_ns_dns", fn() -> uuid, || value(Uuid::NAMESPACE_DNS)),
    scalar!("uuid_ns_oid", fn() -> uuid, || value(Uuid::NAMESPACE_OID)),
    scalar!("uuid_ns_url", fn() -> uuid, || value(Uuid::NAMESPACE_URL)),
    scalar!("uuid_ns_x500", fn() -> uuid, || value(Uuid::NAMESPACE_X500)),
];

#[rustfmt::skip]
pub(super) const BUILT_IN: &[Definition] = &[
    scalar!("uuidv4", fn(Call) -> uuid, random_uuid).volatile().intrinsic(Intrinsic::NewUuid),
    scalar!("uuidv7", fn(Call, optional<interval>) -> uuid, ascending)
        .volatile().intrinsic(Intrinsic::NewUuid),
    scalar!("uuid_extract_version", fn(uuid) -> int2, |bytes| Ok(version(bytes))),
    scalar!("uuid_extract_timestamp", fn(uuid) -> timestamptz, |bytes| Ok(time_of(bytes))),
];

/// The time in the last UUID of version 7 that this process has generated.
static LAST_TIME: Mutex<i64> = Mutex::new(i64::MIN);

/// The microseconds from 1582-10-15, where the time of a UUID begins, to 2000-01-01.
const GREGORIAN_MICROS: i64 = 152_384 * 86_400_000_000;

fn value(uuid: Uuid) -> Result<[u8; 16]> {
    Ok(uuid.into_bytes())
}

/// A UUID with the time of the statement, and a random multicast address for the machine.
fn of_time(call: &Call<'_>) -> Result<[u8; 16]> {
    let ticks = (call.context.statement_time + GREGORIAN_MICROS) as u64 * 10;
    let [high, low, mut node @ ..] = call.context.random.lock().draw().to_be_bytes();
    node[0] |= 3;
    let counter = u16::from_be_bytes([high, low]);
    value(Builder::from_gregorian_timestamp(ticks, counter, &node).into_uuid())
}

/// A UUID of version 7. Its microseconds make it larger than the previous UUID, unless the clock
/// was set back by more than a day.
fn ascending(call: &Call<'_>, shift: Option<Interval>) -> Result<[u8; 16]> {
    let now = call
        .context
        .calling
        .step_time
        .unwrap_or(call.context.statement_time);
    let mut time = {
        let mut last = LAST_TIME.lock();
        let is_taken = (now..now + MICROSECONDS_PER_DAY).contains(&*last);
        *last = if is_taken { *last + 1 } else { now };
        *last
    };
    if let Some(shift) = shift {
        time = super::datetime::shift_zoned(call, time, shift)?;
    }
    let micros = time.saturating_sub(UNIX_EPOCH);
    if !(0..1000_i64 << 48).contains(&micros) {
        let message = "timestamp out of range for UUID version 7";
        return Err(Error::new(SqlState::DATETIME_FIELD_OVERFLOW, message));
    }
    let high = ((micros / 1000) << 16) | 0x7000 | (micros % 1000 * 4096 / 1000);
    let mut bytes = random_uuid(call)?;
    bytes[..8].copy_from_slice(&high.to_be_bytes());
    Ok(bytes)
}

/// `None` unless the UUID has the variant of RFC 9562.
fn version(bytes: [u8; 16]) -> Option<i64> {
    (bytes[8] >> 6 == 2).then_some(i64::from(bytes[6] >> 4))
}

fn time_of(bytes: [u8; 16]) -> Option<i64> {
    let (high, _) = Uuid::from_bytes(bytes).as_u64_pair();
    match version(bytes)? {
        1 => {
            let ticks = (high >> 32) | ((high & 0xffff_0000) << 16) | ((high & 0xfff) << 48);
            Some((ticks / 10) as i64 - GREGORIAN_MICROS)
        }
        7 => Some((high >> 16) as i64 * 1000 + UNIX_EPOCH),
        _ => None,
    }
}

/// Hashes a namespace and a name.
fn hashed(algorithm: &str, namespace: [u8; 16], name: &str) -> Result<[u8; 16]> {
    let message = [&namespace[..], name.as_bytes()].concat();
    Ok(*hash(algorithm, &message)?
        .first_chunk()
        .expect("no hash is shorter"))
}
