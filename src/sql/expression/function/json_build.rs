//! Functions that create JSON from SQL values: to_json, json_build_object,
//! json_object, the aggregates and others.
//!
//! The names of a row's fields come from its type, since its value does not
//! contain them.

use std::borrow::Cow;
use std::collections::HashSet;
use std::sync::Arc;

use pyql_base::error::{Error, Result, SqlState};
use pyql_types::json::build;
use pyql_types::settings::{Io, Settings};
use pyql_types::{Array, Type, Value, json};

use super::definition::{Definition, aggregate, scalar, untyped};
use super::string::check_length;
use super::{Accumulator, Call};
use crate::context::Context;
use crate::evaluate::cast::{prints_names, with_names};

pub(super) const TABLES: &[&[Definition]] = &[FUNCTIONS, AGGREGATES];

#[rustfmt::skip]
const FUNCTIONS: &[Definition] = &[
    scalar!("to_json", fn(Call, anyelement) -> json, value).stable(),
    scalar!("to_jsonb", fn(Call, anyelement) -> jsonb, value).stable(),
    scalar!("array_to_json", fn(Call, raw<anyarray>) -> json, value).stable(),
    scalar!("row_to_json", fn(Call, record) -> json, value).stable(),
    scalar!("array_to_json", fn(Call, raw<anyarray>, bool) -> json, value_in_lines).stable(),
    scalar!("row_to_json", fn(Call, record, bool) -> json, value_in_lines).stable(),
    untyped!("json_build_array", fn() -> json, build_array).stable(),
    untyped!("jsonb_build_array", fn() -> jsonb, build_array).stable(),
    untyped!("json_build_array", fn(variadic<any>) -> json, build_array).stable().non_strict(),
    untyped!("jsonb_build_array", fn(variadic<any>) -> jsonb, build_array).stable().non_strict(),
    untyped!("json_build_object", fn() -> json, build_object).stable(),
    untyped!("jsonb_build_object", fn() -> jsonb, build_object).stable(),
    untyped!("json_build_object", fn(variadic<any>) -> json, build_object).stable().non_strict(),
    untyped!("jsonb_build_object", fn(variadic<any>) -> jsonb, build_object).stable().non_strict(),
    scalar!("json_object", fn(Call, [text]) -> json, object_of_pairs),
    scalar!("jsonb_object", fn(Call, [text]) -> jsonb, object_of_pairs),
    scalar!("json_object", fn(Call, [text], [text]) -> json, object_of_two),
    scalar!("jsonb_object", fn(Call, [text], [text]) -> jsonb, object_of_two),
];

const AGGREGATES: &[Definition] = &[
    aggregate!("json_agg", fn(anyelement) -> json, List::start::<false>).non_strict(),
    aggregate!("jsonb_agg", fn(anyelement) -> jsonb, List::start::<false>).non_strict(),
    aggregate!(
        "json_object_agg",
        fn(any, any) -> json,
        Pairs::start::<false, false>
    )
    .non_strict(),
    aggregate!(
        "jsonb_object_agg",
        fn(any, any) -> jsonb,
        Pairs::start::<false, false>
    )
    .non_strict(),
];

#[rustfmt::skip]
pub(super) const STRICT_AGGREGATES: &[Definition] = &[
    aggregate!("json_agg_strict", fn(anyelement) -> json, List::start::<true>).non_strict(),
    aggregate!("json_object_agg_strict", fn(any, any) -> json, Pairs::start::<true, false>)
        .non_strict(),
    aggregate!("json_object_agg_unique", fn(any, any) -> json, Pairs::start::<false, true>)
        .non_strict(),
    aggregate!("json_object_agg_unique_strict", fn(any, any) -> json, Pairs::start::<true, true>)
        .non_strict(),
    aggregate!("jsonb_agg_strict", fn(anyelement) -> jsonb, List::start::<true>).non_strict(),
    aggregate!("jsonb_object_agg_strict", fn(any, any) -> jsonb, Pairs::start::<true, false>)
        .non_strict(),
    aggregate!("jsonb_object_agg_unique", fn(any, any) -> jsonb, Pairs::start::<false, true>)
        .non_strict(),
    aggregate!("jsonb_object_agg_unique_strict", fn(any, any) -> jsonb, Pairs::start::<true, true>)
        .non_strict(),
];

/// Returns a text as json, or as jsonb in its canonical form.
fn finish(is_jsonb: bool, text: String) -> Result<Value> {
    if is_jsonb {
        json::canonical(&text).map(Value::Jsonb)
    } else {
        Ok(Value::Json(text.into()))
    }
}

fn is_jsonb(call: &Call<'_>) -> bool {
    *call.result_type == Type::Jsonb
}

fn value(call: &Call<'_>, argument: &Value) -> Result<Value> {
    finish(is_jsonb(call), json_of(call, 0, argument))
}

/// Converts a value to JSON. If requested, each part of the outermost level
/// starts a new line.
fn value_in_lines(call: &Call<'_>, array: &Value, is_pretty: bool) -> Result<Value> {
    let separator = if is_pretty { ",\n " } else { "," };
    let mut out = String::new();
    let ty = call.argument_type(0);
    let value = named(array, ty, Some(call.context));
    build::write_parts(&value, ty, separator, call.io(), &mut out);
    Ok(Value::Json(out.into()))
}

fn build_array(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let mut out = String::from("[");
    for (index, value) in arguments.iter().enumerate() {
        if index > 0 {
            out.push_str(", ");
        }
        let ty = call.argument_type(index);
        build::write_value(
            &named(value, ty, Some(call.context)),
            ty,
            call.io(),
            &mut out,
        );
    }
    out.push(']');
    finish(is_jsonb(call), out)
}

fn build_object(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    if arguments.len() % 2 == 1 {
        let function = if is_jsonb(call) {
            "jsonb_build_object"
        } else {
            "json_build_object"
        };
        return Err(Error::new(
            SqlState::INVALID_PARAMETER_VALUE,
            "argument list must have even number of elements",
        )
        .hint(format!(
            "The arguments of {function}() must consist of alternating keys and values."
        )));
    }
    let mut out = String::from("{");
    for (index, pair) in arguments.chunks(2).enumerate() {
        if index > 0 {
            out.push_str(", ");
        }
        if pair[0].is_null() {
            let error = format!("argument {} cannot be null", index * 2 + 1);
            return Err(Error::new(SqlState::INVALID_PARAMETER_VALUE, error)
                .hint("Object keys should be text."));
        }
        let types = [0, 1].map(|side| call.argument_type(index * 2 + side));
        write_pair(pair, types, Some(call.context), call.io(), &mut out)?;
    }
    out.push('}');
    finish(is_jsonb(call), out)
}

/// The value with names in place of the oids of reg types.
fn named<'v>(value: &'v Value, ty: &Type, names: Option<&Context>) -> Cow<'v, Value> {
    let named = names.and_then(|context| with_names(value, ty, context));
    named.map_or(Cow::Borrowed(value), Cow::Owned)
}

fn write_pair(
    pair: &[Value],
    types: [&Type; 2],
    names: Option<&Context>,
    io: Io<'_>,
    out: &mut String,
) -> Result<()> {
    write_key(&named(&pair[0], types[0], names), types[0], io, out)?;
    out.push_str(" : ");
    build::write_value(&named(&pair[1], types[1], names), types[1], io, out);
    Ok(())
}

/// Returns an argument as JSON.
pub(super) fn json_of(call: &Call<'_>, index: usize, value: &Value) -> String {
    let ty = call.argument_type(index);
    let mut out = String::new();
    build::write_value(
        &named(value, ty, Some(call.context)),
        ty,
        call.io(),
        &mut out,
    );
    out
}

/// Adds a quoted key to those of an object. Fails if the object has it already.
pub(super) fn add_unique(keys: &mut HashSet<String>, key: String) -> Result<()> {
    pyql_base::limits::checkpoint(key.len())?;
    keys.replace(key).map_or(Ok(()), |key| {
        let message = format!("duplicate JSON object key value: {key}");
        Err(Error::new(
            SqlState::DUPLICATE_JSON_OBJECT_KEY_VALUE,
            message,
        ))
    })
}

pub(super) fn write_key(key: &Value, ty: &Type, io: Io<'_>, out: &mut String) -> Result<()> {
    if matches!(
        key,
        Value::Array(_) | Value::Record(_) | Value::Json(_) | Value::Jsonb(_)
    ) {
        return Err(Error::new(
            SqlState::INVALID_PARAMETER_VALUE,
            "key value must be scalar, not array, composite, or json",
        ));
    }
    let mut printed = String::new();
    build::write_value(key, ty, io, &mut printed);
    if printed.starts_with('"') {
        out.push_str(&printed);
    } else {
        json::quote(&printed, out);
    }
    Ok(())
}

fn subscript_error(text: &str) -> Error {
    Error::new(SqlState::ARRAY_SUBSCRIPT_ERROR, text)
}

/// Creates an object from `{key, value, …}` or `{{key, value}, …}`.
fn object_of_pairs(call: &Call<'_>, pairs: &Array) -> Result<Value> {
    match pairs.dimensions.as_slice() {
        [] => {}
        [(length, _)] if length % 2 == 1 => {
            return Err(subscript_error("array must have even number of elements"));
        }
        [_] | [_, (2, _)] => {}
        [_, _] => return Err(subscript_error("array must have two columns")),
        _ => return Err(subscript_error("wrong number of array subscripts")),
    }
    let pairs = pairs.values.chunks(2).map(|pair| (&pair[0], &pair[1]));
    object(call, pairs)
}

fn object_of_two(call: &Call<'_>, keys: &Array, values: &Array) -> Result<Value> {
    if keys.dimensions.len() > 1 || values.dimensions.len() > 1 {
        return Err(subscript_error("wrong number of array subscripts"));
    }
    if keys.values.len() != values.values.len() {
        return Err(subscript_error("mismatched array dimensions"));
    }
    object(call, keys.values.iter().zip(&values.values))
}

fn object<'a>(
    call: &Call<'_>,
    pairs: impl Iterator<Item = (&'a Value, &'a Value)>,
) -> Result<Value> {
    let mut out = String::from("{");
    for (key, value) in pairs {
        if key.is_null() {
            return Err(Error::new(
                SqlState::NULL_VALUE_NOT_ALLOWED,
                "null value not allowed for object key",
            ));
        }
        if out.len() > 1 {
            out.push_str(", ");
        }
        write_key(key, &Type::Text, call.io(), &mut out)?;
        out.push_str(" : ");
        build::write_value(value, &Type::Text, call.io(), &mut out);
    }
    out.push('}');
    finish(is_jsonb(call), out)
}

/// The data that an aggregate needs to print values. It outlives a single call.
struct Printing {
    settings: Arc<Settings>,
    transaction_time: i64,
    types: [Type; 2],
    /// Where names are looked up, if one of the types prints them.
    names: Option<Context>,
    jsonb: bool,
}

impl Printing {
    fn new(call: &Call<'_>) -> Printing {
        let has_names = (0..2).any(|index| prints_names(call.argument_type(index)));
        let changed = call.context.with_changed_formats();
        Printing {
            settings: Arc::clone(&changed.as_deref().unwrap_or(call.context).settings),
            transaction_time: call.context.transaction_time,
            types: [call.argument_type(0).clone(), call.argument_type(1).clone()],
            names: has_names.then(|| call.context.over(&call.context.schema)),
            jsonb: is_jsonb(call),
        }
    }

    fn io(&self) -> Io<'_> {
        Io {
            settings: &self.settings,
            transaction_time: self.transaction_time,
        }
    }
}

struct List {
    omits_nulls: bool,
    printing: Printing,
    out: String,
}

impl List {
    fn start<const OMITS_NULLS: bool>(call: &Call<'_>) -> Box<dyn Accumulator> {
        Box::new(List {
            omits_nulls: OMITS_NULLS,
            printing: Printing::new(call),
            out: String::new(),
        })
    }
}

impl Accumulator for List {
    fn step(&mut self, arguments: &[Value]) -> Result<()> {
        let structured = matches!(arguments[0], Value::Array(_) | Value::Record(_));
        if self.out.is_empty() {
            self.out.push('[');
        }
        if self.omits_nulls && arguments[0].is_null() {
            return Ok(());
        }
        if self.out != "[" {
            self.out.push_str(if structured { ", \n " } else { ", " });
        }
        let printing = &self.printing;
        build::write_value(
            &named(&arguments[0], &printing.types[0], printing.names.as_ref()),
            &printing.types[0],
            printing.io(),
            &mut self.out,
        );
        check_length(self.out.len())
    }

    fn finish(&mut self) -> Result<Value> {
        if self.out.is_empty() {
            return Ok(Value::Null);
        }
        self.out.push(']');
        finish(self.printing.jsonb, std::mem::take(&mut self.out))
    }
}

struct Pairs {
    omits_nulls: bool,
    /// The keys so far, if they must be unique.
    keys: Option<HashSet<String>>,
    printing: Printing,
    out: String,
}

impl Pairs {
    fn start<const OMITS_NULLS: bool, const IS_UNIQUE: bool>(
        call: &Call<'_>,
    ) -> Box<dyn Accumulator> {
        Box::new(Pairs {
            omits_nulls: OMITS_NULLS,
            keys: IS_UNIQUE.then(HashSet::new),
            printing: Printing::new(call),
            out: String::new(),
        })
    }
}

impl Accumulator for Pairs {
    fn step(&mut self, arguments: &[Value]) -> Result<()> {
        if arguments[0].is_null() {
            return Err(Error::new(
                SqlState::INVALID_PARAMETER_VALUE,
                "field name must not be null",
            ));
        }
        let printing = &self.printing;
        if let Some(keys) = &mut self.keys {
            let mut key = String::new();
            write_key(&arguments[0], &printing.types[0], printing.io(), &mut key)?;
            add_unique(keys, key)?;
        }
        if self.out.is_empty() {
            self.out.push_str("{ ");
        }
        if self.omits_nulls && arguments[1].is_null() {
            return Ok(());
        }
        if self.out != "{ " {
            self.out.push_str(", ");
        }
        let names = printing.names.as_ref();
        write_pair(
            arguments,
            printing.types.each_ref(),
            names,
            printing.io(),
            &mut self.out,
        )?;
        check_length(self.out.len())
    }

    fn finish(&mut self) -> Result<Value> {
        if self.out.is_empty() {
            return Ok(Value::Null);
        }
        self.out.push_str(" }");
        finish(self.printing.jsonb, std::mem::take(&mut self.out))
    }
}
