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
use super::arguments::{array, text};
use super::array::one_dimensional;
use super::definition::{Definition, rows, scalar};

pub(super) const TABLE: &[Definition] = &[
    scalar("hstore", "text text -> hstore", of_pair).lenient(),
    scalar("hstore", "text[] -> hstore", |_, a| {
        Ok(Hstore::of_array(array(&a[0])?)?.to_value())
    }),
    scalar("hstore", "text[] text[] -> hstore", of_arrays).lenient(),
    scalar("hstore", "record -> hstore", of_record).stable(),
    scalar(
        "populate_record",
        "anyelement hstore -> anyelement",
        populate,
    )
    .operator("#=")
    .lenient()
    .stable(),
    scalar("fetchval", "hstore text -> text", |_, a| {
        Ok(fetch(&read(&a[0])?, &a[1]))
    })
    .operator("->"),
    scalar("slice_array", "hstore text[] -> text[]", fetch_all).operator("->"),
    scalar("slice", "hstore text[] -> hstore", |_, a| {
        by_keys(&a[0], &array(&a[1])?.values, true)
    }),
    scalar("delete", "hstore text -> hstore", |_, a| {
        by_keys(&a[0], &a[1..], false)
    })
    .operator("-"),
    scalar("delete", "hstore text[] -> hstore", |_, a| {
        by_keys(&a[0], &array(&a[1])?.values, false)
    })
    .operator("-"),
    scalar("delete", "hstore hstore -> hstore", |_, a| {
        value(missing(&a[0], &a[1])?)
    })
    .operator("-"),
    scalar("hs_concat", "hstore hstore -> hstore", |_, a| {
        value(read(&a[1])?.pairs().chain(read(&a[0])?.pairs()))
    })
    .operator("||"),
    scalar("pyql_set_key", "hstore text text -> hstore", |_, a| {
        let old = Hstore::parse(if a[0].is_null() { "" } else { text(&a[0])? })?;
        value([pair(&a[1], &a[2])?].into_iter().chain(old.pairs()))
    })
    .lenient()
    .unlisted(),
    scalar("hs_contains", "hstore hstore -> bool", |_, a| {
        Ok(Value::Bool(missing(&a[1], &a[0])?.is_empty()))
    })
    .operator("@>"),
    scalar("hs_contained", "hstore hstore -> bool", |_, a| {
        Ok(Value::Bool(missing(&a[0], &a[1])?.is_empty()))
    })
    .operator("<@"),
    scalar("hstore_eq", "hstore hstore -> bool", |_, a| {
        Ok(Value::Bool(a[0] == a[1]))
    })
    .operator("="),
    scalar("hstore_ne", "hstore hstore -> bool", |_, a| {
        Ok(Value::Bool(a[0] != a[1]))
    })
    .operator("<>"),
    scalar("exist", "hstore text -> bool", |_, a| {
        has_keys(&a[0], &a[1..], true)
    })
    .operator("?"),
    scalar("exists_all", "hstore text[] -> bool", |_, a| {
        has_keys(&a[0], &array(&a[1])?.values, true)
    })
    .operator("?&"),
    scalar("exists_any", "hstore text[] -> bool", |_, a| {
        has_keys(&a[0], &array(&a[1])?.values, false)
    })
    .operator("?|"),
    scalar("defined", "hstore text -> bool", |_, a| {
        Ok(Value::Bool(!fetch(&read(&a[0])?, &a[1]).is_null()))
    }),
    rows("skeys", "hstore -> text", |_, a| listed(&a[0], KEY)),
    rows("svals", "hstore -> text", |_, a| listed(&a[0], VALUE)),
    rows("each", "hstore -> (key text, value text)", |_, a| {
        listed(&a[0], BOTH)
    }),
    scalar("akeys", "hstore -> text[]", |_, a| flat(&a[0], KEY)),
    scalar("avals", "hstore -> text[]", |_, a| flat(&a[0], VALUE)),
    scalar("hstore_to_array", "hstore -> text[]", |_, a| {
        flat(&a[0], BOTH)
    })
    .operator("%%"),
    scalar("hstore_to_matrix", "hstore -> text[]", matrix).operator("%#"),
    scalar("hstore_to_json", "hstore -> json", to_json::<false>),
    scalar("hstore_to_jsonb", "hstore -> jsonb", to_json::<false>),
    scalar("hstore_to_json_loose", "hstore -> json", to_json::<true>),
    scalar("hstore_to_jsonb_loose", "hstore -> jsonb", to_json::<true>),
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

fn of_pair(_: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    match &arguments[0] {
        Value::Null => Ok(Value::Null),
        key => value([pair(key, &arguments[1])?]),
    }
}

fn of_arrays(_: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let refused = |message| Err(Error::new(SqlState::ARRAY_SUBSCRIPT_ERROR, message));
    let Value::Array(keys) = &arguments[0] else {
        return Ok(Value::Null);
    };
    let values = match &arguments[1] {
        _ if keys.dimensions.len() > 1 => return refused("wrong number of array subscripts"),
        Value::Array(it) if it.dimensions != keys.dimensions => {
            return refused("arrays must have same bounds");
        }
        Value::Array(it) => it.values.as_slice(),
        _ => &[],
    };
    let pairs = keys
        .values
        .iter()
        .enumerate()
        .map(|(at, key)| pair(key, values.get(at).unwrap_or(&Value::Null)));
    value(pairs.collect::<Result<Vec<_>>>()?)
}

fn of_record(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let Value::Record(values) = &arguments[0] else {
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
fn populate(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let Some(fields) = call.argument_type(0).fields() else {
        return Err(Error::new(
            SqlState::DATATYPE_MISMATCH,
            "first argument must be a rowtype",
        ));
    };
    if arguments[1].is_null() {
        return Ok(arguments[0].clone());
    }
    let store = read(&arguments[1])?;
    let values =
        fields
            .iter()
            .enumerate()
            .map(|(at, (name, ty))| match (store.get(name), &arguments[0]) {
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

fn fetch_all(_: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let store = read(&arguments[0])?;
    let mut all = Array::clone(array(&arguments[1])?);
    for element in &mut all.values {
        *element = fetch(&store, element);
        spend(size_of::<Value>() + element.heap_bytes())?;
    }
    Ok(Value::Array(Arc::new(all)))
}

/// The keys that are not NULL.
fn key_set(keys: &[Value]) -> Result<HashSet<&str>> {
    let keys = keys.iter().filter(|it| !it.is_null());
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
            .filter(|it| keys.contains(it.0.as_str()) == keeps),
    )
}

fn has_keys(store: &Value, keys: &[Value], needs_all: bool) -> Result<Value> {
    let store = read(store)?;
    let keys = key_set(keys)?;
    let found = keys.iter().filter(|key| store.get(key).is_some()).count();
    Ok(Value::Bool(if needs_all {
        found == keys.len()
    } else {
        found > 0
    }))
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

fn matrix(_: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let pairs = listed(&arguments[0], BOTH)?;
    let mut matrix = Array::one_dimensional(Type::Text, pairs.concat());
    if !pairs.is_empty() {
        matrix.dimensions = vec![(pairs.len() as i32, 1), (2, 1)];
    }
    Ok(Value::Array(Arc::new(matrix)))
}

fn to_json<const IS_LOOSE: bool>(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    spend(arguments[0].heap_bytes())?;
    let object = json::build::of_hstore(text(&arguments[0])?, IS_LOOSE);
    match call.result_type {
        Type::Jsonb => json::canonical(&object).map(Value::Jsonb),
        _ => Ok(Value::Json(object.into())),
    }
}
