//! SQL/JSON: the constructors and IS JSON. The binder sets the result type of each call; see
//! [`Intrinsic::SqlJson`] for the arguments.

mod query;

use std::borrow::Cow;
use std::collections::HashSet;

use pyql_base::error::{Error, Result, SqlState};
use pyql_base::limits::spend;
use pyql_parser::syntax::{JsonConstruct, JsonForm};
use pyql_types::json::navigate::{self, JsonKind};
use pyql_types::{Type, Value, json};

use super::arguments::text;
use super::definition::{Definition, untyped, untyped_rows};
use super::json_build::{add_unique, json_of, write_key};
use super::string::check_length;
use super::{Call, Intrinsic, Visibility};
use crate::evaluate::cast::cast;

#[rustfmt::skip]
pub(super) const TABLE: &[Definition] = &[
    internal(untyped!("pyql_json", fn(variadic<any>) -> json, construct)),
    internal(untyped!("pyql_stable_json", fn(variadic<any>) -> json, construct)).stable(),
    internal(untyped_rows!("pyql_json_table", fn(variadic<any>) -> record, query::table)).stable(),
];

const fn internal(definition: Definition) -> Definition {
    definition
        .non_strict()
        .intrinsic(Intrinsic::SqlJson)
        .visibility(Visibility::Internal)
}

fn malformed() -> Error {
    Error::internal("a malformed call of SQL/JSON")
}

/// Splits the form from the other arguments.
fn form_of(arguments: &[Value]) -> Result<(JsonForm, &[Value])> {
    match arguments {
        [Value::Int(bits), rest @ ..] => {
            Ok((JsonForm::unpacked(*bits).ok_or_else(malformed)?, rest))
        }
        _ => Err(malformed()),
    }
}

fn construct(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let (form, values) = form_of(arguments)?;
    let built = match (form.kind, values) {
        (kind, _) if kind.has_path() => return query::function(call, form, values),
        (JsonConstruct::Object, _) => object(call, form, values)?,
        (JsonConstruct::Array, _) => {
            let kept = values
                .iter()
                .zip(1..)
                .filter(|entry| !(form.omits_nulls && entry.0.is_null()));
            let elements: Vec<_> = kept.map(|(value, at)| json_of(call, at, value)).collect();
            format!("[{}]", elements.join(", "))
        }
        (_, [Value::Null]) => return Ok(Value::Null),
        (JsonConstruct::Scalar, [value]) => json_of(call, 1, value),
        (kind, [value]) if kind.is_test() => return test(form, value).map(Value::Bool),
        (_, [value]) => checked(form, value)?.to_owned(),
        _ => return Err(malformed()),
    };
    check_length(built.len())?;
    match call.result_type {
        Type::Bytea => Ok(Value::Bytes(built.into_bytes().into())),
        Type::Json => Ok(Value::Json(built.into())),
        ty => read(call, &built, ty),
    }
}

fn read(call: &Call<'_>, text: &str, ty: &Type) -> Result<Value> {
    cast(Value::text(text), &Type::Text, ty, false, call.context)
}

fn object(call: &Call<'_>, form: JsonForm, values: &[Value]) -> Result<String> {
    let mut keys = HashSet::new();
    let mut members = Vec::new();
    for (at, [key, value]) in values.as_chunks::<2>().0.iter().enumerate() {
        if key.is_null() {
            let message = "null value not allowed for object key";
            return Err(Error::new(SqlState::NULL_VALUE_NOT_ALLOWED, message));
        }
        let mut quoted = String::new();
        write_key(key, call.argument_type(2 * at + 1), call.io(), &mut quoted)?;
        if !(form.omits_nulls && value.is_null()) {
            members.push(format!("{quoted} : {}", json_of(call, 2 * at + 2, value)));
        }
        if form.has_unique_keys {
            add_unique(&mut keys, quoted)?;
        }
    }
    Ok(format!("{{{}}}", members.join(", ")))
}

/// Returns the text of a value. Fails unless it is JSON, with unique keys if the form requires them.
fn checked(form: JsonForm, value: &Value) -> Result<&str> {
    let source: &str = match value {
        Value::Bytes(bytes) => std::str::from_utf8(bytes).map_err(|_| {
            let message = "invalid byte sequence for encoding \"UTF8\"";
            Error::new(SqlState::CHARACTER_NOT_IN_REPERTOIRE, message)
        })?,
        value => text(value)?,
    };
    json::validate(source)?;
    let mut open: Vec<_> = form.has_unique_keys.then_some(source).into_iter().collect();
    while let Some(part) = open.pop() {
        spend(part.len())?;
        open.extend(navigate::elements(part));
        let mut keys = HashSet::<Cow<'_, str>>::new();
        for (key, member) in navigate::entries(part) {
            if !keys.insert(key) {
                let message = "duplicate JSON object key value";
                return Err(Error::new(
                    SqlState::DUPLICATE_JSON_OBJECT_KEY_VALUE,
                    message,
                ));
            }
            open.push(member);
        }
    }
    Ok(source)
}

fn test(form: JsonForm, value: &Value) -> Result<bool> {
    let found = match checked(form, value).map(navigate::kind) {
        Ok(JsonKind::Object) => JsonConstruct::IsObject,
        Ok(JsonKind::Array) => JsonConstruct::IsArray,
        Ok(_) => JsonConstruct::IsScalar,
        Err(error) if error.is_of_input() => return Ok(false),
        Err(error) => return Err(error),
    };
    Ok(form.kind == found || form.kind == JsonConstruct::IsValue)
}
