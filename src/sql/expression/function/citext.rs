//! The functions of the extension citext that match parts of a text. They ignore case.

use pyql_base::error::{Error, Result};
use pyql_types::array::element;
use pyql_types::regex::ascii_pattern;
use pyql_types::{Row, Value, unicode};

use super::arguments::{array, text};
use super::definition::{Definition, scalar, untyped, untyped_rows};
use super::{Call, FunctionBody, like, regex, string};

/// Defines the operators, each as the function of the same name for text, before other rows.
macro_rules! with_operators {
    ($($symbol:literal $name:literal),*; $($others:expr,)*) => {
        &[$(
            untyped!($name, fn(citext, citext) -> bool, |call, a| operator($name, call, a)).operator($symbol),
            untyped!($name, fn(citext, text) -> bool, |call, a| operator($name, call, a)).operator($symbol),
        )* $($others,)*]
    };
}

pub(super) const TABLE: &[Definition] = with_operators![
    "~~" "texticlike", "!~~" "texticnlike", "~" "texticregexeq", "!~" "texticregexne";
    scalar!("strpos", fn(Call, raw<citext>, citext) -> raw<int4>, position),
    scalar!("replace", fn(Call, raw<citext>, citext, raw<citext>) -> raw<text>, replace),
    scalar!("split_part", fn(Call, raw<citext>, citext, int4) -> raw<text>, split_part),
    scalar!("translate", fn(Call, raw<citext>, citext, raw<text>) -> raw<text>, translate),
    untyped!("regexp_match", fn(citext, citext, optional<text>) -> [text], first_match).regex(),
    untyped!("regexp_replace", fn(citext, citext, text, optional<text>) -> text, replace_match).regex(),
    untyped!("regexp_split_to_array", fn(citext, citext, optional<text>) -> [text], split).regex(),
    untyped_rows!("regexp_matches", fn(citext, citext, optional<text>) -> [text], all_matches).regex(),
    untyped_rows!("regexp_split_to_table", fn(citext, citext, optional<text>) -> text, split_to_rows).regex(),
];

/// Finds the first function for text with this name.
fn body(name: &str) -> Option<FunctionBody> {
    let mut all = [like::TABLES, regex::functions::TABLES, string::TABLES]
        .into_iter()
        .flatten()
        .copied()
        .flatten();
    all.find(|function| function.name == name)
        .map(|function| function.body)
}

fn of_text(name: &str, call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    match body(name) {
        Some(FunctionBody::Scalar(body)) => body(call, arguments),
        _ => Err(Error::internal(format!("no function {name}"))),
    }
}

/// Applies LIKE or a regular expression. `name` is the function for text that ignores case.
fn operator(name: &str, call: &Call<'_>, a: &[Value]) -> Result<Value> {
    let exact = match name {
        _ if !has_ascii_case(&a[0]) => return of_text(name, call, a),
        "texticlike" => "textlike",
        "texticnlike" => "textnlike",
        _ => return of_text(name, call, &[a[0].clone(), pattern(a)?]),
    };
    of_text(
        exact,
        call,
        &[lower(text(&a[0])?, &a[0])?, lower(text(&a[1])?, &a[0])?],
    )
}

fn has_ascii_case(source: &Value) -> bool {
    matches!(source, Value::AsciiCitext(_))
}

/// The second argument, as a regular expression that knows the same letters as the first.
fn pattern(arguments: &[Value]) -> Result<Value> {
    Ok(if has_ascii_case(&arguments[0]) {
        Value::text(ascii_pattern(text(&arguments[1])?))
    } else {
        arguments[1].clone()
    })
}

fn rows_of_text(name: &str, call: &Call<'_>, arguments: &[Value]) -> Result<Vec<Row>> {
    match body(name) {
        Some(FunctionBody::Rows(body)) => body(call, &flagged(arguments, 2)?),
        _ => Err(Error::internal(format!("no function {name}"))),
    }
}

/// Puts `i` before the flags of a regular expression, which are at this index or missing.
fn flagged(arguments: &[Value], index: usize) -> Result<Vec<Value>> {
    let flags = arguments
        .get(index)
        .map(text)
        .transpose()?
        .map_or("", |flags| flags);
    let mut all = vec![
        Value::Text(text(&arguments[0])?.clone()),
        pattern(arguments)?,
    ];
    all.extend_from_slice(&arguments[2..index]);
    all.push(Value::text(format!("i{flags}")));
    Ok(all)
}

/// Converts the letters that have a case in the type of `source`.
fn lower(value: &str, source: &Value) -> Result<Value> {
    Ok(Value::text(if has_ascii_case(source) {
        value.to_ascii_lowercase()
    } else {
        string::lower(value)?
    }))
}

/// A regular expression that matches exactly this text.
fn escaped(value: &str) -> Result<Value> {
    let each = |character: char| {
        character
            .is_ascii_punctuation()
            .then_some('\\')
            .into_iter()
            .chain([character])
    };
    Ok(Value::text(
        value.chars().flat_map(each).collect::<String>(),
    ))
}

fn position(call: &Call<'_>, source: &Value, wanted: &str) -> Result<Value> {
    of_text(
        "strpos",
        call,
        &[lower(text(source)?, source)?, lower(wanted, source)?],
    )
}

fn replace(call: &Call<'_>, source: &Value, from: &str, to: &Value) -> Result<Value> {
    replace_match(
        call,
        &[source.clone(), escaped(from)?, to.clone(), Value::text("g")],
    )
}

fn split_part(call: &Call<'_>, source: &Value, separator: &str, field: i64) -> Result<Value> {
    let parts = split(call, &[source.clone(), escaped(separator)?])?;
    Ok(element(array(&parts)?, &[field])
        .cloned()
        .unwrap_or(Value::Null))
}

fn translate(call: &Call<'_>, source: &Value, from: &str, to: &Value) -> Result<Value> {
    let once = of_text(
        "translate",
        call,
        &[source.clone(), lower(from, source)?, to.clone()],
    )?;
    let upper = Value::text(if has_ascii_case(source) {
        from.to_ascii_uppercase()
    } else {
        from.chars().map(unicode::to_upper).collect()
    });
    of_text("translate", call, &[once, upper, to.clone()])
}

fn first_match(call: &Call<'_>, a: &[Value]) -> Result<Value> {
    of_text("regexp_match", call, &flagged(a, 2)?)
}

fn replace_match(call: &Call<'_>, a: &[Value]) -> Result<Value> {
    of_text("regexp_replace", call, &flagged(a, 3)?)
}

fn split(call: &Call<'_>, a: &[Value]) -> Result<Value> {
    of_text("regexp_split_to_array", call, &flagged(a, 2)?)
}

fn all_matches(call: &Call<'_>, a: &[Value]) -> Result<Vec<Row>> {
    rows_of_text("regexp_matches", call, a)
}

fn split_to_rows(call: &Call<'_>, a: &[Value]) -> Result<Vec<Row>> {
    rows_of_text("regexp_split_to_table", call, a)
}
