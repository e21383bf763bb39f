//! Functions that act on their session: advisory locks, notifications, `set_config` and
//! the numbers of transactions.

use pyql_base::error::{Error, Result, SqlState};
use pyql_types::Value;

use super::arguments::{int, text};
use super::definition::{Definition, rows, scalar, untyped};
use super::{Call, Evaluate, Intrinsic};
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

#[rustfmt::skip]
const OTHERS: &[Definition] = &[
    scalar!("pg_advisory_unlock_all", fn(Call) -> void, |call| {
        call.effects()?.unlock_all().map(void)
    }).acts_on_session(),
    scalar!("pg_notify", fn(Call, raw<text>, raw<text>) -> void, |call, channel, payload| {
        let [channel, payload] = [channel, payload].map(|argument| optional(argument).unwrap_or_default());
        call.effects()?.notify(channel, payload).map(void)
    }).non_strict().acts_on_session(),
    rows!("pg_listening_channels", fn(Call) -> text, |call| {
        let channels = call.effects()?.channels().into_iter();
        Ok(channels.map(|channel| vec![Value::text(channel)]).collect())
    }).volatile(),
    untyped!("set_config", fn(text, text, bool) -> text, set_config)
        .non_strict().acts_on_session().outward().intrinsic(Intrinsic::SetConfig),
    scalar!("txid_current", fn(Call) -> int8, number::<true>).acts_on_session(),
    scalar!("txid_current_if_assigned", fn(Call) -> int8, number::<false>).acts_on_session(),
    scalar!("pg_current_xact_id", fn(Call) -> int8, number::<true>).acts_on_session(),
    scalar!("pg_current_xact_id_if_assigned", fn(Call) -> int8, number::<false>).acts_on_session(),
];

#[rustfmt::skip]
pub(super) const SNAPSHOTS: &[Definition] = &[
    scalar!("pg_export_snapshot", fn(Call) -> text, |call| call.effects()?.export_snapshot())
        .acts_on_session(),
];

/// The flags in which the functions for advisory locks differ.
const SHARED: u8 = 1;
const TRANSACTION: u8 = 2;
const TRY: u8 = 4;
const UNLOCK: u8 = 8;

/// Defines a function for both forms of keys.
const fn locking<const FLAGS: u8>(name: &'static str) -> [Definition; 2] {
    let body: Evaluate = |call, arguments| lock(FLAGS, call, arguments);
    let [one, two] = match FLAGS & (TRY | UNLOCK) {
        0 => [
            untyped!(name, fn(int8) -> void, body),
            untyped!(name, fn(int4, int4) -> void, body),
        ],
        _ => [
            untyped!(name, fn(int8) -> bool, body),
            untyped!(name, fn(int4, int4) -> bool, body),
        ],
    };
    [one.acts_on_session(), two.acts_on_session()]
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
    let shown = call.effects()?.set(name, value, is_local)?;
    call.context.record_formats(None);
    Ok(Value::text(shown))
}

fn number<const ASSIGNS: bool>(call: &Call<'_>) -> Result<Option<i64>> {
    Ok(call.effects()?.transaction_number(ASSIGNS))
}

fn optional(value: &Value) -> Option<&str> {
    text(value).ok().map(|string| &**string)
}

fn void<T>(_: T) -> Value {
    Value::text("")
}
