//! The functions and operators of the extension hstore.
//!
//! Not handled: the operators that compare by its internal order, and its hash functions.

use std::collections::HashSet;
use std::sync::Arc;

use pyql_base::error::{Error, Result, SqlState};
use pyql_base::limits::spend;
use pyql_types::hstore::{Hstore, Pair, pair};
use pyql_types::{Array, Row, Type, Value, json, text as text_io};

use super::Call;
use super::Intrinsic;
use super::arguments::{array, text};
use super::array::one_dimensional;
use super::definition::{Definition, rows, scalar};

#[rustfmt::skip]
pub(super) const TABLE: &[Definition] = &[
    scalar!("hstore", fn(raw<text>, raw<text>) -> hstore, of_pair).non_strict(),
    scalar!("hstore", fn([text]) -> hstore, |array| Ok(Hstore::of_array(array)?.to_value())),
    scalar!("hstore", fn(raw<[text]>, raw<[text]>) -> hstore, of_arrays).non_strict(),
    scalar!("hstore", fn(Call, record) -> hstore, of_record).stable(),
    scalar!("populate_record", fn(Call, anyelement, hstore) -> anyelement, populate)
        .operator("#=").intrinsic(Intrinsic::PopulateRecord).non_strict().stable(),
    scalar!("fetchval", fn(hstore, raw<text>) -> raw<text>, |store, key| {
        Ok(fetch(&read(store)?, key))
    }).operator("->"),
    scalar!("slice_array", fn(hstore, raw<[text]>) -> [text], fetch_all).operator("->"),
    scalar!("slice", fn(hstore, [text]) -> hstore, |store, array| {
        by_keys(store, &array.values, true)
    }),
    scalar!("delete", fn(hstore, raw<text>) -> hstore, |store, key| {
        by_keys(store, std::slice::from_ref(key), false)
    }).operator("-"),
    scalar!("delete", fn(hstore, [text]) -> hstore, |store, array| {
        by_keys(store, &array.values, false)
    }).operator("-"),
    scalar!("delete", fn(hstore, hstore) -> hstore, |one, other| value(missing(one, other)?))
        .operator("-"),
    scalar!("hs_concat", fn(hstore, hstore) -> hstore, |left, right| {
        value(read(right)?.pairs().chain(read(left)?.pairs()))
    }).operator("||"),
    scalar!("pyql_set_key", fn(hstore, raw<text>, raw<text>) -> hstore, |store, key, new| {
        let old = Hstore::parse(if store.is_null() { "" } else { text(store)? })?;
        value([pair(key, new)?].into_iter().chain(old.pairs()))
    }).non_strict().unlisted(),
    scalar!("hs_contains", fn(hstore, hstore) -> bool, |other, one| {
        Ok(missing(one, other)?.is_empty())
    }).operator("@>"),
    scalar!("hs_contained", fn(hstore, hstore) -> bool, |one, other| {
        Ok(missing(one, other)?.is_empty())
    }).operator("<@"),
    scalar!("hstore_eq", fn(hstore, hstore) -> bool, |left, right| Ok(left == right)).operator("="),
    scalar!("hstore_ne", fn(hstore, hstore) -> bool, |left, right| Ok(left != right))
        .operator("<>"),
    scalar!("exist", fn(hstore, raw<text>) -> bool, |store, key| {
        has_keys(store, std::slice::from_ref(key), true)
    }).operator("?"),
    scalar!("exists_all", fn(hstore, [text]) -> bool, |store, array| {
        has_keys(store, &array.values, true)
    }).operator("?&"),
    scalar!("exists_any", fn(hstore, [text]) -> bool, |store, array| {
        has_keys(store, &array.values, false)
    }).operator("?|"),
    scalar!("defined", fn(hstore, raw<text>) -> bool, |store, key| {
        Ok(!fetch(&read(store)?, key).is_null())
    }),
    rows!("skeys", fn(hstore) -> text, |store| listed(store, KEY)),
    rows!("svals", fn(hstore) -> text, |store| listed(store, VALUE)),
    rows!("each", fn(hstore) -> (key: text, value: text), |store| listed(store, BOTH)),
    scalar!("akeys", fn(hstore) -> [text], |store| flat(store, KEY)),
    scalar!("avals", fn(hstore) -> [text], |store| flat(store, VALUE)),
    scalar!("hstore_to_array", fn(hstore) -> [text], |store| flat(store, BOTH)).operator("%%"),
    scalar!("hstore_to_matrix", fn(hstore) -> [text], matrix).operator("%#"),
    scalar!("hstore_to_json", fn(Call, hstore) -> json, to_json::<false>),
    scalar!("hstore_to_jsonb", fn(Call, hstore) -> jsonb, to_json::<false>),
    scalar!("hstore_to_json_loose", fn(Call, hstore) -> json, to_json::<true>),
    scalar!("hstore_to_jsonb_loose", fn(Call, hstore) -> jsonb, to_json::<true>),
];

/// The parts of a pair that a function returns.
type Parts = std::ops::Range<usize>;
const KEY: Parts = 0..1;
const VALUE: Parts = 1..2;
const BOTH: Parts = 0..2;

fn read(value: &Value) -> Result<Hstore> {
    Hstore::parse(text(value)?)
}

fn value(pairs: impl IntoIterator<Item = Pair>) -> Result<Value> {
    Ok(Hstore::new(pairs.into_iter().collect())?.to_value())
}

fn of_pair(key_value: &Value, text_value: &Value) -> Result<Value> {
    match key_value {
        Value::Null => Ok(Value::Null),
        key => value([pair(key, text_value)?]),
    }
}

fn of_arrays(keys: &Value, values: &Value) -> Result<Value> {
    let refused = |message| Err(Error::new(SqlState::ARRAY_SUBSCRIPT_ERROR, message));
    let Value::Array(keys) = keys else {
        return Ok(Value::Null);
    };
    let values = match values {
        _ if keys.dimensions.len() > 1 => return refused("wrong number of array subscripts"),
        Value::Array(array) if array.dimensions != keys.dimensions => {
            return refused("arrays must have same bounds");
        }
        Value::Array(array) => array.values.as_slice(),
        _ => &[],
    };
    let pairs = keys
        .values
        .iter()
        .enumerate()
        .map(|(at, key)| pair(key, values.get(at).unwrap_or(&Value::Null)));
    value(pairs.collect::<Result<Vec<_>>>()?)
}

fn of_record(call: &Call<'_>, record: &Value) -> Result<Value> {
    let Value::Record(values) = record else {
        return Ok(Value::Null);
    };
    value(values.iter().enumerate().map(|(at, value)| {
        let unnamed = || (format!("f{}", at + 1), text_io::natural_type(value));
        let (name, ty) = call
            .argument_type(0)
            .field(at)
            .cloned()
            .unwrap_or_else(unnamed);
        (
            name,
            (!value.is_null()).then(|| text_io::to_text(value, &ty, call.io())),
        )
    }))
}

/// Replaces the fields of a row for which there are keys.
fn populate(call: &Call<'_>, record: &Value, store: &Value) -> Result<Value> {
    let Some(fields) = call.argument_type(0).fields() else {
        return Err(Error::new(
            SqlState::DATATYPE_MISMATCH,
            "first argument must be a rowtype",
        ));
    };
    if store.is_null() {
        return Ok(record.clone());
    }
    let store = read(store)?;
    let values =
        fields
            .iter()
            .enumerate()
            .map(|(at, (name, ty))| match (store.get(name), record) {
                (Some(Some(text)), _) => text_io::input(text, ty, call.io()),
                (None, Value::Record(old)) => Ok(old.get(at).cloned().unwrap_or(Value::Null)),
                _ => Ok(Value::Null),
            });
    Ok(Value::Record(values.collect::<Result<_>>()?))
}

fn fetch(store: &Hstore, key: &Value) -> Value {
    let found = text(key).ok().and_then(|key| store.get(key)?.as_deref());
    found.map_or(Value::Null, Value::text)
}

fn fetch_all(store: &Value, keys: &Value) -> Result<Value> {
    let store = read(store)?;
    let mut all = Array::clone(array(keys)?);
    for element in &mut all.values {
        *element = fetch(&store, element);
        spend(size_of::<Value>() + element.heap_bytes())?;
    }
    Ok(Value::Array(Arc::new(all)))
}

/// The keys that are not NULL.
fn key_set(keys: &[Value]) -> Result<HashSet<&str>> {
    let keys = keys.iter().filter(|key| !key.is_null());
    keys.map(|key| {
        spend(size_of::<Value>() + key.heap_bytes())?;
        Ok(&**text(key)?)
    })
    .collect()
}

/// Keeps the pairs with these keys, or all others.
fn by_keys(store: &Value, keys: &[Value], keeps: bool) -> Result<Value> {
    let keys = key_set(keys)?;
    value(
        read(store)?
            .pairs()
            .filter(|pair| keys.contains(pair.0.as_str()) == keeps),
    )
}

fn has_keys(store: &Value, keys: &[Value], needs_all: bool) -> Result<bool> {
    let store = read(store)?;
    let keys = key_set(keys)?;
    let found = keys.iter().filter(|key| store.get(key).is_some()).count();
    Ok(if needs_all {
        found == keys.len()
    } else {
        found > 0
    })
}

/// The pairs of one value that the other lacks.
fn missing(one: &Value, other: &Value) -> Result<Vec<Pair>> {
    let other = read(other)?;
    Ok(read(one)?
        .pairs()
        .filter(|(key, value)| other.get(key) != Some(value))
        .collect())
}

fn listed(store: &Value, parts: Parts) -> Result<Vec<Row>> {
    let pairs = read(store)?
        .pairs()
        .map(|(key, value)| [Value::text(key), value.map_or(Value::Null, Value::text)]);
    Ok(pairs.map(|pair| pair[parts.clone()].to_vec()).collect())
}

fn flat(store: &Value, parts: Parts) -> Result<Value> {
    Ok(one_dimensional(Type::Text, listed(store, parts)?.concat()))
}

fn matrix(store: &Value) -> Result<Value> {
    let pairs = listed(store, BOTH)?;
    let mut matrix = Array::one_dimensional(Type::Text, pairs.concat());
    if !pairs.is_empty() {
        matrix.dimensions = vec![(pairs.len() as i32, 1), (2, 1)];
    }
    Ok(Value::Array(Arc::new(matrix)))
}

fn to_json<const IS_LOOSE: bool>(call: &Call<'_>, store: &Value) -> Result<Value> {
    spend(store.heap_bytes())?;
    let object = json::build::of_hstore(text(store)?, IS_LOOSE);
    match call.result_type {
        Type::Jsonb => json::canonical(&object).map(Value::Jsonb),
        _ => Ok(Value::Json(object.into())),
    }
}
