//! The functions and operators that apply a jsonpath to a value of jsonb.

mod method;
mod walk;

use std::cell::Cell;

use pyql_base::error::{Error, Result, SqlState};
use pyql_types::json::Json;
use pyql_types::packed::jsonpath;
use pyql_types::packed::jsonpath::Path;
use pyql_types::{Value, json};

use super::arguments::text;
use super::definition::{Definition, untyped, untyped_rows};
use super::memo::Memo;
use super::rows::one_column;

use walk::{Walk, count, is_of_data};

/// Defines a function whose optional arguments are the variables and `silent`.
macro_rules! with_options {
    ($kind:ident, $name:literal, $result:ident, $body:expr) => {
        &[$kind!(
            $name,
            fn(jsonb, jsonpath, optional<jsonb>, optional<bool>) -> $result,
            $body
        )]
    };
}

#[rustfmt::skip]
pub(super) const TABLES: &[&[Definition]] = &[
    with_options!(untyped, "jsonb_path_exists", bool, |_, a| exists(
        a,
        is_silent(a)
    )),
    with_options!(untyped, "jsonb_path_match", bool, |_, a| holds(
        a,
        is_silent(a)
    )),
    with_options!(untyped_rows, "jsonb_path_query", jsonb, |_, a| {
        one_column(query(a, is_silent(a))?.into_iter().map(jsonb))
    }),
    with_options!(untyped, "jsonb_path_query_array", jsonb, |_, a| {
        Ok(jsonb(format!("[{}]", query(a, is_silent(a))?.join(", "))))
    }),
    with_options!(untyped, "jsonb_path_query_first", jsonb, |_, a| {
        Ok(query(a, is_silent(a))?
            .into_iter()
            .next()
            .map_or(Value::Null, jsonb))
    }),
    &[
        untyped!("jsonb_path_exists_opr", fn(jsonb, jsonpath) -> bool, |_, a| exists(a, true))
            .operator("@?"),
        untyped!("jsonb_path_match_opr", fn(jsonb, jsonpath) -> bool, |_, a| holds(a, true))
            .operator("@@"),
    ],
];

thread_local! {
    static PATHS: Memo<String, Path> = Memo::new();
}

fn is_silent(arguments: &[Value]) -> bool {
    arguments.get(3) == Some(&Value::Bool(true))
}

fn jsonb(text: String) -> Value {
    Value::Jsonb(text.into())
}

/// Calls `act` with the path and a walk that starts at the target.
fn with_walk<T>(arguments: &[Value], act: impl FnOnce(Walk<'_>, &Path) -> Result<T>) -> Result<T> {
    let source = jsonpath::text(&arguments[1]);
    let path = PATHS.with(|it| it.get(source, source.len(), || jsonpath::parse(source)))?;
    let root = json::parse(text(&arguments[0])?)?;
    let variables = match arguments.get(2) {
        Some(given) => json::parse(text(given)?)?,
        None => Json::Object(Vec::new()),
    };
    if !matches!(variables, Json::Object(_)) {
        let message = "\"vars\" argument is not an object";
        return Err(Error::new(SqlState::INVALID_PARAMETER_VALUE, message));
    }
    act(
        Walk::new(&root, &variables, path.is_strict, &Cell::new(0)),
        &path,
    )
}

/// The texts of the items. If it is silent, an error only ends them.
fn query(arguments: &[Value], is_silent: bool) -> Result<Vec<String>> {
    let mut items = Vec::new();
    let mut bytes = 0;
    let walked = with_walk(arguments, |walk, path| {
        Ok(walk.each(&path.term, &mut |item| {
            let text = item.to_text();
            let counted = count(&mut bytes, size_of::<String>() + text.len());
            items.push(text);
            counted
        }))
    })?;
    match walked {
        Err(error) if !(is_silent && is_of_data(&error)) => Err(error),
        _ => Ok(items),
    }
}

fn exists(arguments: &[Value], is_silent: bool) -> Result<Value> {
    match with_walk(arguments, |walk, path| Ok(walk.exists(&path.term)))? {
        Err(error) if is_silent && is_of_data(&error) => Ok(Value::Null),
        found => found.map(Value::Bool),
    }
}

fn holds(arguments: &[Value], is_silent: bool) -> Result<Value> {
    match &query(arguments, is_silent)?[..] {
        [only] if only == "true" || only == "false" => Ok(Value::Bool(only == "true")),
        [only] if only == "null" => Ok(Value::Null),
        _ if is_silent => Ok(Value::Null),
        _ => Err(Error::new(
            SqlState::SINGLETON_SQL_JSON_ITEM_REQUIRED,
            "single boolean result is expected",
        )),
    }
}
