//! The functions and operators that apply a jsonpath to a value of jsonb.

mod datetime;
mod item;
mod method;
mod walk;

use std::cell::Cell;

use pyql_base::error::{Error, Result, SqlState};
use pyql_types::json::Json;
use pyql_types::packed::jsonpath;
use pyql_types::packed::jsonpath::Path;
use pyql_types::settings::Io;
use pyql_types::{Row, Value, json};

use super::arguments::text;
use super::definition::{Definition, untyped, untyped_rows};
use super::memo::Memo;
use super::rows::one_column;

use item::Item;
pub(super) use method::is_of_data;
use walk::{Walk, count};

/// Defines a function whose optional arguments are the variables and `silent`, and its variant that
/// may use the session's time zone.
macro_rules! with_options {
    ($kind:ident, $name:literal, $result:ident, $body:expr) => {
        &[
            $kind!(
                $name,
                fn(jsonb, jsonpath, optional<jsonb>, optional<bool>) -> $result,
                |_, a| $body(PathCall::of(a, None))
            ),
            $kind!(
                concat!($name, "_tz"),
                fn(jsonb, jsonpath, optional<jsonb>, optional<bool>) -> $result,
                |call, a| $body(PathCall::of(a, Some(call.io())))
            )
            .stable(),
        ]
    };
}

#[rustfmt::skip]
pub(super) const TABLES: &[&[Definition]] = &[
    with_options!(untyped, "jsonb_path_exists", bool, PathCall::exists),
    with_options!(untyped, "jsonb_path_match", bool, PathCall::holds),
    with_options!(untyped_rows, "jsonb_path_query", jsonb, PathCall::rows),
    with_options!(untyped, "jsonb_path_query_array", jsonb, PathCall::array),
    with_options!(untyped, "jsonb_path_query_first", jsonb, PathCall::first),
    &[
        untyped!("jsonb_path_exists_opr", fn(jsonb, jsonpath) -> bool, |_, a| PathCall::silent(a).exists())
            .operator("@?"),
        untyped!("jsonb_path_match_opr", fn(jsonb, jsonpath) -> bool, |_, a| PathCall::silent(a).holds())
            .operator("@@"),
    ],
];

thread_local! {
    static PATHS: Memo<String, Path> = Memo::new();
}

#[derive(Clone, Copy)]
pub(super) struct PathCall<'a> {
    /// The target, the path and possibly the variables.
    arguments: &'a [Value],
    /// The names and values of PASSING.
    pub(super) passed: &'a [(&'a str, &'a Value)],
    /// Whether errors in the data are suppressed.
    is_silent: bool,
    /// Set if comparisons may use the session's time zone.
    session: Option<Io<'a>>,
}

impl<'a> PathCall<'a> {
    pub(super) fn of(arguments: &'a [Value], session: Option<Io<'a>>) -> PathCall<'a> {
        PathCall {
            arguments,
            passed: &[],
            is_silent: arguments.get(3) == Some(&Value::Bool(true)),
            session,
        }
    }

    fn silent(arguments: &'a [Value]) -> PathCall<'a> {
        PathCall {
            is_silent: true,
            ..PathCall::of(arguments, None)
        }
    }

    pub(super) fn exists(self) -> Result<Value> {
        match self.with_walk(|walk, path| Ok(walk.exists(&path.term)))? {
            Err(error) if self.is_silent && is_of_data(&error) => Ok(Value::Null),
            found => found.map(Value::Bool),
        }
    }

    fn holds(self) -> Result<Value> {
        match &self.query()?[..] {
            [only] if only == "true" || only == "false" => Ok(Value::Bool(only == "true")),
            [only] if only == "null" => Ok(Value::Null),
            _ if self.is_silent => Ok(Value::Null),
            _ => Err(Error::new(
                SqlState::SINGLETON_SQL_JSON_ITEM_REQUIRED,
                "single boolean result is expected",
            )),
        }
    }

    fn rows(self) -> Result<Vec<Row>> {
        one_column(self.query()?.into_iter().map(jsonb))
    }

    fn array(self) -> Result<Value> {
        Ok(jsonb(format!("[{}]", self.query()?.join(", "))))
    }

    fn first(self) -> Result<Value> {
        Ok(self.query()?.into_iter().next().map_or(Value::Null, jsonb))
    }

    /// The texts of the items. If the call is silent, an error only ends them.
    pub(super) fn query(self) -> Result<Vec<String>> {
        self.texts(None)
    }

    /// Like [`PathCall::query`]. With `io`, the strings of dates and times are in SQL's format.
    pub(super) fn texts(self, io: Option<Io<'_>>) -> Result<Vec<String>> {
        let mut items = Vec::new();
        let mut bytes = 0;
        let walked = self.with_walk(|walk, path| {
            Ok(walk.each(&path.term, &mut |item| {
                let text = match (item, io) {
                    (Item::DateTime(time), Some(io)) => {
                        Json::String(pyql_types::text::to_text(&time.value, &time.ty(), io))
                            .to_text()
                    }
                    _ => item.to_text(),
                };
                let counted = count(&mut bytes, size_of::<String>() + text.len());
                items.push(text);
                counted
            }))
        })?;
        match walked {
            Err(error) if !(self.is_silent && is_of_data(&error)) => Err(error),
            _ => Ok(items),
        }
    }

    /// Calls `act` with the path and a walk that starts at the target.
    fn with_walk<T>(self, act: impl FnOnce(Walk<'_>, &Path) -> Result<T>) -> Result<T> {
        let source = jsonpath::text(&self.arguments[1]);
        let path =
            PATHS.with(|paths| paths.get(source, source.len(), || jsonpath::parse(source)))?;
        let root = json::parse(text(&self.arguments[0])?)?;
        let variables = match self.arguments.get(2) {
            Some(given) => json::parse(text(given)?)?,
            None => Json::Object(Vec::new()),
        };
        if !matches!(variables, Json::Object(_)) {
            let message = "\"vars\" argument is not an object";
            return Err(Error::new(SqlState::INVALID_PARAMETER_VALUE, message));
        }
        let objects = Cell::new(0);
        let walk = Walk::new(
            &root,
            &variables,
            self.passed,
            path.is_strict,
            &objects,
            self.session,
        );
        act(walk, &path)
    }
}

fn jsonb(text: String) -> Value {
    Value::Jsonb(text.into())
}
