//! Functions that act on their session: advisory locks, notifications, `set_config` and
//! the numbers of transactions.

use pyql_base::error::{Error, Result, SqlState};
use pyql_types::Value;

use super::arguments::{int, text};
use super::definition::{Definition, rows, scalar};
use super::{Call, Intrinsic};
use crate::effects::AdvisoryLock;

pub(super) const TABLES: &[&[Definition]] = &[
    &locking::<0>("pg_advisory_lock"),
    &locking::<SHARED>("pg_advisory_lock_shared"),
    &locking::<TRANSACTION>("pg_advisory_xact_lock"),
    &locking::<{ TRANSACTION | SHARED }>("pg_advisory_xact_lock_shared"),
    &locking::<TRY>("pg_try_advisory_lock"),
    &locking::<{ TRY | SHARED }>("pg_try_advisory_lock_shared"),
    &locking::<{ TRY | TRANSACTION }>("pg_try_advisory_xact_lock"),
    &locking::<{ TRY | TRANSACTION | SHARED }>("pg_try_advisory_xact_lock_shared"),
    &locking::<UNLOCK>("pg_advisory_unlock"),
    &locking::<{ UNLOCK | SHARED }>("pg_advisory_unlock_shared"),
    OTHERS,
];

const OTHERS: &[Definition] = &[
    scalar("pg_advisory_unlock_all", "-> void", |call, _| {
        call.effects()?.unlock_all().map(void)
    })
    .with_effects(),
    scalar("pg_notify", "text text -> void", |call, a| {
        let [channel, payload] = [&a[0], &a[1]].map(|it| optional(it).unwrap_or_default());
        call.effects()?.notify(channel, payload).map(void)
    })
    .lenient()
    .with_effects(),
    rows("pg_listening_channels", "-> text", |call, _| {
        let channels = call.effects()?.channels().into_iter();
        Ok(channels.map(|it| vec![Value::text(it)]).collect())
    })
    .volatile(),
    scalar("set_config", "text text bool -> text", set_config)
        .lenient()
        .with_effects()
        .outward()
        .intrinsic(Intrinsic::SetConfig),
    scalar("txid_current", "-> int8", number::<true>).with_effects(),
    scalar("txid_current_if_assigned", "-> int8", number::<false>).with_effects(),
    scalar("pg_current_xact_id", "-> int8", number::<true>).with_effects(),
    scalar("pg_current_xact_id_if_assigned", "-> int8", number::<false>).with_effects(),
];

/// The flags in which the functions for advisory locks differ.
const SHARED: u8 = 1;
const TRANSACTION: u8 = 2;
const TRY: u8 = 4;
const UNLOCK: u8 = 8;

/// Defines a function for both forms of keys.
const fn locking<const FLAGS: u8>(name: &'static str) -> [Definition; 2] {
    let (one, two) = match FLAGS & (TRY | UNLOCK) {
        0 => ("int8 -> void", "int4 int4 -> void"),
        _ => ("int8 -> bool", "int4 int4 -> bool"),
    };
    [
        scalar(name, one, |call, a| lock(FLAGS, call, a)).with_effects(),
        scalar(name, two, |call, a| lock(FLAGS, call, a)).with_effects(),
    ]
}

fn lock(flags: u8, call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let lock = AdvisoryLock {
        key: match arguments {
            [high, low] => (int(high)? << 32) | i64::from(int(low)? as u32),
            _ => int(&arguments[0])?,
        },
        is_pair: arguments.len() == 2,
        is_shared: flags & SHARED != 0,
        is_of_transaction: flags & TRANSACTION != 0,
    };
    match flags & (TRY | UNLOCK) {
        TRY => call.effects()?.lock(lock, false).map(Value::Bool),
        UNLOCK => call.effects()?.unlock(lock).map(Value::Bool),
        _ => call.effects()?.lock(lock, true).map(void),
    }
}

fn set_config(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let Some(name) = optional(&arguments[0]) else {
        return Err(Error::new(
            SqlState::NULL_VALUE_NOT_ALLOWED,
            "SET requires parameter name",
        ));
    };
    let value = optional(&arguments[1]);
    let is_local = arguments[2] == Value::Bool(true);
    call.effects()?.set(name, value, is_local).map(Value::text)
}

fn number<const ASSIGNS: bool>(call: &Call<'_>, _: &[Value]) -> Result<Value> {
    let number = call.effects()?.transaction_number(ASSIGNS);
    Ok(number.map_or(Value::Null, Value::Int))
}

fn optional(value: &Value) -> Option<&str> {
    text(value).ok().map(|it| &**it)
}

fn void<T>(_: T) -> Value {
    Value::text("")
}
