//! Operators and functions that inspect or change json and jsonb. Those that
//! create JSON from SQL values are in `json_build`.
//!
//! Not handled: the functions that fill composite types.

use std::borrow::Cow;
use std::sync::Arc;

use pyql_base::error::{Error, Result, SqlState};
use pyql_base::limits::spend;
use pyql_types::json::change::Placement;
use pyql_types::json::navigate::JsonKind;
use pyql_types::json::{Json, navigate};
use pyql_types::{Type, Value, json};

use super::Call;
use super::arguments::{array, boolean, text};
use super::definition::{Definition, rows, scalar, untyped};
use super::rows::one_column;

pub(super) const TABLES: &[&[Definition]] = &[NAVIGATION, INSPECTION, CHANGES, ROWS];

#[rustfmt::skip]
const NAVIGATION: &[Definition] = &[
    scalar!("json_object_field", fn(Call, json, text) -> json, field).operator("->"),
    scalar!("jsonb_object_field", fn(Call, jsonb, text) -> jsonb, field).operator("->"),
    scalar!("json_object_field_text", fn(Call, json, text) -> raw<text>, field).operator("->>"),
    scalar!("jsonb_object_field_text", fn(Call, jsonb, text) -> raw<text>, field).operator("->>"),
    scalar!("json_array_element", fn(Call, json, int4) -> json, element).operator("->"),
    scalar!("jsonb_array_element", fn(Call, jsonb, int4) -> jsonb, element).operator("->"),
    scalar!("json_array_element_text", fn(Call, json, int4) -> raw<text>, element).operator("->>"),
    scalar!("jsonb_array_element_text", fn(Call, jsonb, int4) -> raw<text>, element)
        .operator("->>"),
    untyped!("json_extract_path", fn(json, [text]) -> json, path).operator("#>"),
    untyped!("jsonb_extract_path", fn(jsonb, [text]) -> jsonb, path).operator("#>"),
    untyped!("json_extract_path_text", fn(json, [text]) -> text, path).operator("#>>"),
    untyped!("jsonb_extract_path_text", fn(jsonb, [text]) -> text, path).operator("#>>"),
    untyped!("json_extract_path", fn(json, variadic<text>) -> json, path),
    untyped!("jsonb_extract_path", fn(jsonb, variadic<text>) -> jsonb, path),
    untyped!("json_extract_path_text", fn(json, variadic<text>) -> text, path),
    untyped!("jsonb_extract_path_text", fn(jsonb, variadic<text>) -> text, path),
];

#[rustfmt::skip]
const INSPECTION: &[Definition] = &[
    scalar!("jsonb_contains", fn(jsonb, jsonb) -> bool, |left, right| {
        Ok(parsed(left)?.contains(&parsed(right)?))
    }).operator("@>"),
    scalar!("jsonb_contained", fn(jsonb, jsonb) -> bool, |left, right| {
        Ok(parsed(right)?.contains(&parsed(left)?))
    }).operator("<@"),
    scalar!("jsonb_exists", fn(jsonb, text) -> bool, |json, key| Ok(parsed(json)?.exists(key)))
        .operator("?"),
    scalar!("jsonb_exists_any", fn(jsonb, raw<[text]>) -> bool, |json, array| {
        let json = parsed(json)?;
        Ok(steps(array)?.iter().flatten().any(|key| json.exists(key)))
    }).operator("?|"),
    scalar!("jsonb_exists_all", fn(jsonb, raw<[text]>) -> bool, |json, array| {
        let json = parsed(json)?;
        Ok(steps(array)?.iter().flatten().all(|key| json.exists(key)))
    }).operator("?&"),
    scalar!("json_typeof", fn(json) -> text, kind),
    scalar!("jsonb_typeof", fn(jsonb) -> text, kind),
    scalar!("json_array_length", fn(json) -> int4, length),
    scalar!("jsonb_array_length", fn(jsonb) -> int4, length),
    scalar!("jsonb_pretty", fn(jsonb) -> text, |json| parsed(json)?.pretty()),
];

#[rustfmt::skip]
const CHANGES: &[Definition] = &[
    scalar!("jsonb_concat", fn(jsonb, jsonb) -> jsonb, |left, right| {
        Ok(jsonb(&parsed(left)?.concat(parsed(right)?)?))
    }).operator("||"),
    scalar!("jsonb_delete", fn(jsonb, text) -> jsonb, |json, key| {
        Ok(jsonb(&parsed(json)?.without_key(key)?))
    }).operator("-"),
    scalar!("jsonb_delete", fn(jsonb, int4) -> jsonb, |json, index| {
        Ok(jsonb(&parsed(json)?.without_element(index)?))
    }).operator("-"),
    scalar!("jsonb_delete", fn(jsonb, raw<[text]>) -> jsonb, |json, array| {
        let mut json = parsed(json)?;
        for key in steps(array)?.into_iter().flatten() {
            json = json.without_key(key)?;
        }
        Ok(jsonb(&json))
    }).operator("-"),
    scalar!("jsonb_delete_path", fn(jsonb, raw<[text]>) -> jsonb, |json, array| {
        Ok(jsonb(&parsed(json)?.without_path(&full_path(array)?)?))
    }).operator("#-"),
    untyped!("pyql_set_json", fn(jsonb, jsonb, variadic<any>) -> jsonb, assign)
        .non_strict().unlisted(),
    untyped!("jsonb_set", fn(jsonb, [text], jsonb, optional<bool>) -> jsonb, set),
    untyped!(
        "jsonb_set_lax",
        fn(jsonb, [text], jsonb, optional<bool>, optional<text>) -> jsonb,
        set_lax,
    ).non_strict(),
    untyped!("jsonb_insert", fn(jsonb, [text], jsonb, optional<bool>) -> jsonb, insert),
    scalar!("jsonb_strip_nulls", fn(jsonb) -> jsonb, |json| {
        Ok(jsonb(&parsed(json)?.strip_nulls()))
    }),
    scalar!("json_strip_nulls", fn(json) -> json, |json| {
        let mut out = String::new();
        strip_nulls(text(json)?, &mut out)?;
        Ok(Value::Json(out.into()))
    }),
];

#[rustfmt::skip]
const ROWS: &[Definition] = &[
    rows!("json_array_elements", fn(json) -> (value: json), |json| {
        elements("json_array_elements", json)
    }),
    rows!("jsonb_array_elements", fn(jsonb) -> (value: jsonb), |json| elements("", json)),
    rows!("json_array_elements_text", fn(json) -> (value: text), |json| {
        let found = elements("json_array_elements_text", json)?;
        found
            .iter()
            .map(|row| Ok(vec![as_text(text(&row[0])?)]))
            .collect()
    }),
    rows!("jsonb_array_elements_text", fn(jsonb) -> (value: text), |json| {
        let found = elements("", json)?;
        found
            .iter()
            .map(|row| Ok(vec![as_text(text(&row[0])?)]))
            .collect()
    }),
    rows!("json_each", fn(json) -> (key: text, value: json), |json| each("json_each", json)),
    rows!("jsonb_each", fn(jsonb) -> (key: text, value: jsonb), |json| each("jsonb_each", json)),
    rows!("json_each_text", fn(json) -> (key: text, value: text), |json| {
        texts(each("json_each_text", json)?)
    }),
    rows!("jsonb_each_text", fn(jsonb) -> (key: text, value: text), |json| {
        texts(each("jsonb_each_text", json)?)
    }),
    rows!("json_object_keys", fn(json) -> text, |json| keys("json_object_keys", json)),
    rows!("jsonb_object_keys", fn(jsonb) -> text, |json| keys("jsonb_object_keys", json)),
];

fn parsed(value: &Value) -> Result<Json> {
    json::parse(text(value)?)
}

/// The text of a value whose parts are to be read. The type json also stores escapes that stand
/// for no character of a text: `\u0000` and halves of surrogate pairs. These fail here.
pub(super) fn readable(value: &Value) -> Result<&str> {
    let source = text(value)?;
    let is_doubtful = |(at, _): (usize, &str)| {
        source[at + 2..].starts_with(['d', 'D']) || source[at + 2..].starts_with("0000")
    };
    if matches!(value, Value::Json(_)) && source.match_indices("\\u").any(is_doubtful) {
        json::parse(source)?;
    }
    Ok(source)
}

fn jsonb(json: &Json) -> Value {
    Value::Jsonb(json.to_text().into())
}

fn as_text(part: &str) -> Value {
    navigate::as_text(part).map_or(Value::Null, |text| Value::text(&*text))
}

/// Returns the elements of a text array.
fn steps(value: &Value) -> Result<Vec<Option<&str>>> {
    let steps = array(value)?.values.iter().map(|step| match step {
        Value::Null => Ok(None),
        step => text(step).map(|step| Some(&**step)),
    });
    steps.collect()
}

/// Returns the elements of a path. Fails if one of them is NULL.
fn full_path(value: &Value) -> Result<Vec<&str>> {
    let steps = steps(value)?.into_iter().enumerate().map(|(at, step)| {
        step.ok_or_else(|| {
            Error::new(
                SqlState::NULL_VALUE_NOT_ALLOWED,
                format!("path element at position {} is null", at + 1),
            )
        })
    });
    steps.collect()
}

/// Converts a part that was found to the result type of the call: text, json or
/// jsonb.
fn part(call: &Call<'_>, found: Option<&str>) -> Value {
    match (found, call.result_type) {
        (None, _) => Value::Null,
        (Some(part), Type::Json) => Value::Json(part.into()),
        (Some(part), Type::Jsonb) => Value::Jsonb(part.into()),
        (Some(part), _) => as_text(part),
    }
}

fn field(call: &Call<'_>, json: &Value, key: &str) -> Result<Value> {
    let found = navigate::field(readable(json)?, key);
    Ok(part(call, found))
}

fn element(call: &Call<'_>, json: &Value, index: i64) -> Result<Value> {
    // PostgreSQL stores a jsonb scalar as an array with one element.
    if let Value::Jsonb(source) = json
        && !matches!(navigate::kind(source), JsonKind::Array | JsonKind::Object)
    {
        let found = matches!(index, 0 | -1).then_some(&**source);
        return Ok(part(call, found));
    }
    let found = navigate::element(readable(json)?, index);
    Ok(part(call, found))
}

fn path(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let steps: Vec<Option<&str>> = match &arguments[1..] {
        [steps_array @ Value::Array(_)] => steps(steps_array)?,
        texts => {
            let texts = texts
                .iter()
                .map(|step| text(step).map(|step| Some(&**step)));
            texts.collect::<Result<_>>()?
        }
    };
    let Some(steps) = steps.into_iter().collect::<Option<Vec<&str>>>() else {
        return Ok(Value::Null);
    };
    let found = navigate::path(readable(&arguments[0])?, steps);
    Ok(part(call, found))
}

fn kind(json: &Value) -> Result<Arc<str>> {
    Ok(navigate::kind(text(json)?).name().into())
}

fn length(json: &Value) -> Result<i64> {
    navigate::array_length(text(json)?)
}

/// Takes the old value, the new part, and the subscripts as integers or texts.
fn assign(_: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let step = |value: &Value| match value {
        Value::Null => Err(Error::new(
            SqlState::NULL_VALUE_NOT_ALLOWED,
            "jsonb subscript in assignment must not be null",
        )),
        Value::Int(index) => Ok(index.to_string()),
        Value::Text(key) => Ok(key.to_string()),
        _ => Err(Error::new(
            SqlState::DATATYPE_MISMATCH,
            "jsonb subscript must be an integer or text",
        )),
    };
    let path = arguments[2..]
        .iter()
        .map(step)
        .collect::<Result<Vec<_>>>()?;
    let mut json = match arguments {
        [Value::Null, _, Value::Int(_), ..] => Json::Array(Vec::new()),
        [Value::Null, ..] => Json::Object(Vec::new()),
        _ => parsed(&arguments[0])?,
    };
    let part = match &arguments[1] {
        Value::Null => Json::Null,
        part => parsed(part)?,
    };
    json.assign(&path, part)?;
    let result = jsonb(&json);
    // The result may be nested too deeply to be read again.
    parsed(&result).map(|_| result)
}

fn set(_: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let create = arguments.get(3).map_or(Ok(true), boolean)?;
    set_at_path(arguments, Placement::Set { create })
}

/// Evaluates jsonb_set_lax, whose last argument specifies what a new value of
/// NULL does.
fn set_lax(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let has_null = |set_at_path: usize| arguments.get(set_at_path).is_some_and(Value::is_null);
    if has_null(0) || has_null(1) || has_null(3) {
        return Ok(Value::Null);
    }
    let invalid = || {
        Error::new(
            SqlState::INVALID_PARAMETER_VALUE,
            "null_value_treatment must be \"delete_key\", \"return_target\", \
             \"use_json_null\", or \"raise_exception\"",
        )
    };
    if has_null(4) {
        return Err(invalid());
    }
    if !has_null(2) {
        return set(call, &arguments[..arguments.len().min(4)]);
    }
    let treatment = arguments.get(4).map(text).transpose()?;
    match treatment.map_or("use_json_null", |treatment| treatment) {
        "use_json_null" => {
            let mut changed = arguments[..arguments.len().min(4)].to_vec();
            changed[2] = Value::Jsonb("null".into());
            set(call, &changed)
        }
        "return_target" => Ok(arguments[0].clone()),
        "delete_key" => {
            let path = full_path(&arguments[1])?;
            Ok(jsonb(&parsed(&arguments[0])?.without_path(&path)?))
        }
        "raise_exception" => Err(Error::new(
            SqlState::NULL_VALUE_NOT_ALLOWED,
            "JSON value must not be null",
        )
        .detail("Exception was raised because null_value_treatment is \"raise_exception\".")
        .hint(
            "To avoid, either change the null_value_treatment argument or ensure that an SQL NULL is not passed.",
        )),
        _ => Err(invalid()),
    }
}

fn insert(_: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let after = arguments.get(3).map_or(Ok(false), boolean)?;
    set_at_path(arguments, Placement::Insert { after })
}

fn set_at_path(arguments: &[Value], how: Placement) -> Result<Value> {
    let path = full_path(&arguments[1])?;
    let changed = parsed(&arguments[0])?.with_path(&path, parsed(&arguments[2])?, how)?;
    Ok(jsonb(&changed))
}

/// Removes object members that are null. The order and the numbers of a json
/// value are preserved, but not its blanks or the escapes in its strings.
fn strip_nulls(part: &str, out: &mut String) -> Result<()> {
    let mut first = true;
    let mut separate = |out: &mut String| {
        if !std::mem::take(&mut first) {
            out.push(',');
        }
    };
    match navigate::kind(part) {
        JsonKind::Object => {
            out.push('{');
            for (key, value) in navigate::entries(part) {
                if navigate::kind(value) == JsonKind::Null {
                    continue;
                }
                separate(out);
                json::quote(&key, out);
                out.push(':');
                strip_nulls(value, out)?;
            }
            out.push('}');
        }
        JsonKind::Array => {
            out.push('[');
            for value in navigate::elements(part) {
                separate(out);
                strip_nulls(value, out)?;
            }
            out.push(']');
        }
        JsonKind::String => json::parse(part)?.write(out),
        _ => out.push_str(part.trim()),
    }
    Ok(())
}

fn invalid(message: String) -> Error {
    Error::new(SqlState::INVALID_PARAMETER_VALUE, message)
}

/// Returns a part of a JSON value with the type of the whole value.
fn like(whole: &Value, part: &str) -> Value {
    match whole {
        Value::Jsonb(_) => Value::Jsonb(part.into()),
        _ => Value::Json(part.into()),
    }
}

/// Returns the elements of an array. `function` is the name for error messages.
/// It is empty for jsonb, whose errors contain no name.
fn elements(function: &str, value: &Value) -> Result<Vec<Vec<Value>>> {
    let source = text(value)?;
    match (navigate::kind(source), function) {
        (JsonKind::Array, _) => {
            one_column(navigate::elements(source).map(|part| like(value, part)))
        }
        (JsonKind::Object, "") => Err(invalid("cannot extract elements from an object".to_owned())),
        (_, "") => Err(invalid("cannot extract elements from a scalar".to_owned())),
        (JsonKind::Object, _) => Err(invalid(format!("cannot call {function} on a non-array"))),
        _ => Err(invalid(format!("cannot call {function} on a scalar"))),
    }
}

fn each(function: &str, value: &Value) -> Result<Vec<Vec<Value>>> {
    let source = readable(value)?;
    let is_jsonb = matches!(value, Value::Jsonb(_));
    match navigate::kind(source) {
        JsonKind::Object => {
            let row = |(key, part): (Cow<'_, str>, &str)| {
                spend(32)?;
                Ok(vec![Value::text(&*key), like(value, part)])
            };
            navigate::entries(source).map(row).collect()
        }
        _ if is_jsonb => Err(invalid(format!("cannot call {function} on a non-object"))),
        JsonKind::Array => Err(invalid(
            "cannot deconstruct an array as an object".to_owned(),
        )),
        _ => Err(invalid("cannot deconstruct a scalar".to_owned())),
    }
}

/// Converts the values of entries to text.
fn texts(entries: Vec<Vec<Value>>) -> Result<Vec<Vec<Value>>> {
    let entries = entries.into_iter().map(|mut entry| {
        if let Some(value) = entry.last_mut() {
            *value = as_text(readable(value)?);
        }
        Ok(entry)
    });
    entries.collect()
}

fn keys(function: &str, value: &Value) -> Result<Vec<Vec<Value>>> {
    let source = text(value)?;
    match navigate::kind(source) {
        JsonKind::Object => {
            one_column(navigate::entries(source).map(|(key, _)| Value::text(&*key)))
        }
        JsonKind::Array => Err(invalid(format!("cannot call {function} on an array"))),
        _ => Err(invalid(format!("cannot call {function} on a scalar"))),
    }
}
