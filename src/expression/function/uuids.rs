//! The extension uuid-ossp.

use pyql_base::error::Result;
use pyql_types::Value;
use uuid::{Builder, Uuid};

use super::arguments::{self, text};
use super::crypto::hash;
use super::definition::{Definition, scalar};
use super::digest::random_uuid;
use super::{Call, Intrinsic, Visibility};

pub(super) const TABLE: &[Definition] = &[
    scalar("uuid_generate_v1", "-> uuid", of_time)
        .volatile()
        .intrinsic(Intrinsic::NewUuid),
    scalar("uuid_generate_v1mc", "-> uuid", of_time).volatile(),
    scalar("uuid_generate_v3", "uuid text -> uuid", |_, a| {
        value(Builder::from_md5_bytes(hashed("md5", a)?).into_uuid())
    }),
    scalar("uuid_generate_v4", "-> uuid", random_uuid)
        .volatile()
        .intrinsic(Intrinsic::NewUuid)
        .visibility(Visibility::Unqualified),
    scalar("uuid_generate_v5", "uuid text -> uuid", |_, a| {
        value(Builder::from_sha1_bytes(hashed("sha1", a)?).into_uuid())
    }),
    scalar("uuid_nil", "-> uuid", |_, _| value(Uuid::nil())),
    scalar("uuid_ns_dns", "-> uuid", |_, _| value(Uuid::NAMESPACE_DNS)),
    scalar("uuid_ns_oid", "-> uuid", |_, _| value(Uuid::NAMESPACE_OID)),
    scalar("uuid_ns_url", "-> uuid", |_, _| value(Uuid::NAMESPACE_URL)),
    scalar("uuid_ns_x500", "-> uuid", |_, _| {
        value(Uuid::NAMESPACE_X500)
    }),
];

/// The microseconds from 1582-10-15, where the time of a UUID begins, to 2000-01-01.
const GREGORIAN_MICROS: i64 = 152_384 * 86_400_000_000;

fn value(uuid: Uuid) -> Result<Value> {
    Ok(Value::Uuid(uuid.into_bytes()))
}

/// A UUID with the time of the statement, and a random multicast address for the machine.
fn of_time(call: &Call<'_>, _: &[Value]) -> Result<Value> {
    let ticks = (call.context.statement_time + GREGORIAN_MICROS) as u64 * 10;
    let [high, low, mut node @ ..] = call.context.random.lock().draw().to_be_bytes();
    node[0] |= 3;
    let counter = u16::from_be_bytes([high, low]);
    value(Builder::from_gregorian_timestamp(ticks, counter, &node).into_uuid())
}

/// Hashes a namespace and a name.
fn hashed(algorithm: &str, values: &[Value]) -> Result<[u8; 16]> {
    let message = [
        &arguments::uuid(&values[0])?[..],
        text(&values[1])?.as_bytes(),
    ]
    .concat();
    Ok(*hash(algorithm, &message)?
        .first_chunk()
        .expect("no hash is shorter"))
}
