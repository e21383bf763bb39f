//! The functions of the extension citext that match parts of a text. They ignore case.

use pyql_base::error::{Error, Result};
use pyql_types::array::element;
use pyql_types::{Row, Value, unicode};

use super::arguments::{array, int, text};
use super::definition::{Definition, rows, scalar};
use super::{Call, FunctionBody, like, regex, string};

/// Defines the operators, each as the function of the same name for text, before other rows.
macro_rules! with_operators {
    ($($symbol:literal $name:literal),*; $($others:expr,)*) => {
        &[$(
            scalar($name, "citext citext -> bool", |call, a| of_text($name, call, a)).operator($symbol),
            scalar($name, "citext text -> bool", |call, a| of_text($name, call, a)).operator($symbol),
        )* $($others,)*]
    };
}

pub(super) const TABLE: &[Definition] = with_operators![
    "~~" "texticlike", "!~~" "texticnlike", "~" "texticregexeq", "!~" "texticregexne";
    scalar("strpos", "citext citext -> int4", position),
    scalar("replace", "citext citext citext -> text", replace),
    scalar("split_part", "citext citext int4 -> text", split_part),
    scalar("translate", "citext citext text -> text", translate),
    scalar("regexp_match", "citext citext -> text[]", first_match),
    scalar("regexp_match", "citext citext text -> text[]", first_match),
    scalar("regexp_replace", "citext citext text -> text", replace_match),
    scalar("regexp_replace", "citext citext text text -> text", replace_match),
    scalar("regexp_split_to_array", "citext citext -> text[]", split),
    scalar("regexp_split_to_array", "citext citext text -> text[]", split),
    rows("regexp_matches", "citext citext -> text[]", all_matches),
    rows("regexp_matches", "citext citext text -> text[]", all_matches),
    rows("regexp_split_to_table", "citext citext -> text", split_to_rows),
    rows("regexp_split_to_table", "citext citext text -> text", split_to_rows),
];

/// Finds the first function for text with this name.
fn body(name: &str) -> Option<FunctionBody> {
    let mut all = [like::TABLES, regex::functions::TABLES, string::TABLES]
        .into_iter()
        .flatten()
        .copied()
        .flatten();
    all.find(|it| it.name == name).map(|it| it.body)
}

fn of_text(name: &str, call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    match body(name) {
        Some(FunctionBody::Scalar(body)) => body(call, arguments),
        _ => Err(Error::internal(format!("no function {name}"))),
    }
}

fn rows_of_text(name: &str, call: &Call<'_>, arguments: &[Value]) -> Result<Vec<Row>> {
    match body(name) {
        Some(FunctionBody::Rows(body)) => body(call, &flagged(arguments, 2)?),
        _ => Err(Error::internal(format!("no function {name}"))),
    }
}

/// Puts `i` before the flags of a regular expression, which are at this place or missing.
fn flagged(arguments: &[Value], place: usize) -> Result<Vec<Value>> {
    let flags = arguments
        .get(place)
        .map(text)
        .transpose()?
        .map_or("", |it| it);
    Ok([&arguments[..place], &[Value::text(format!("i{flags}"))]].concat())
}

fn lower(value: &Value) -> Result<Value> {
    Ok(Value::text(string::lower(text(value)?)?))
}

/// A regular expression that matches exactly this text.
fn escaped(value: &Value) -> Result<Value> {
    let each = |it: char| {
        it.is_ascii_punctuation()
            .then_some('\\')
            .into_iter()
            .chain([it])
    };
    Ok(Value::text(
        text(value)?.chars().flat_map(each).collect::<String>(),
    ))
}

fn position(call: &Call<'_>, a: &[Value]) -> Result<Value> {
    of_text("strpos", call, &[lower(&a[0])?, lower(&a[1])?])
}

fn replace(call: &Call<'_>, a: &[Value]) -> Result<Value> {
    replace_match(
        call,
        &[
            a[0].clone(),
            escaped(&a[1])?,
            a[2].clone(),
            Value::text("g"),
        ],
    )
}

fn split_part(call: &Call<'_>, a: &[Value]) -> Result<Value> {
    let parts = split(call, &[a[0].clone(), escaped(&a[1])?])?;
    Ok(element(array(&parts)?, &[int(&a[2])?])
        .cloned()
        .unwrap_or(Value::Null))
}

fn translate(call: &Call<'_>, a: &[Value]) -> Result<Value> {
    let once = of_text(
        "translate",
        call,
        &[a[0].clone(), lower(&a[1])?, a[2].clone()],
    )?;
    let upper = Value::text(
        text(&a[1])?
            .chars()
            .map(unicode::to_upper)
            .collect::<String>(),
    );
    of_text("translate", call, &[once, upper, a[2].clone()])
}

fn first_match(call: &Call<'_>, a: &[Value]) -> Result<Value> {
    of_text("regexp_match", call, &flagged(a, 2)?)
}

fn replace_match(call: &Call<'_>, a: &[Value]) -> Result<Value> {
    of_text(
        "regexp_replace",
        call,
        &flagged(&[&[Value::Text(text(&a[0])?.clone())], &a[1..]].concat(), 3)?,
    )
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
