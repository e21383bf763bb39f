//! JSON_EXISTS, JSON_VALUE, JSON_QUERY and JSON_TABLE.
//!
//! A column of JSON_TABLE is a record of its form, its position, its path, and then its defaults or
//! its nested columns.

use pyql_base::error::{Error, Result, SqlState};
use pyql_parser::syntax::{JsonBehavior, JsonConstruct, JsonForm, JsonWrapper};
use pyql_types::json::navigate::{self, JsonKind};
use pyql_types::{Row, Type, Value, json, row_bytes};

use super::{form_of, malformed, read};
use crate::evaluate::Total;
use crate::function::arguments::text;
use crate::function::json_build::json_of;
use crate::function::jsonpath::{PathCall, is_of_data};
use crate::function::{Call, records};

struct PathQuery<'a> {
    call: &'a Call<'a>,
    /// The document, the path, and an object with the values of PASSING.
    arguments: [Value; 3],
    /// The names and values of PASSING.
    passed: Vec<(&'a str, &'a Value)>,
}

/// The rows of JSON_TABLE so far.
#[derive(Default)]
struct TableRows {
    rows: Vec<Row>,
    bytes: Total,
    /// `ERROR ON ERROR`.
    reports_errors: bool,
}

pub(super) fn function(call: &Call<'_>, form: JsonForm, values: &[Value]) -> Result<Value> {
    match PathQuery::of(call, form, values)? {
        Some((query, defaults)) => query.answer(form, defaults, call.result_type),
        None => Ok(Value::Null),
    }
}

pub(super) fn table(call: &Call<'_>, arguments: &[Value]) -> Result<Vec<Row>> {
    let (form, values) = form_of(arguments)?;
    let mut table = TableRows {
        reports_errors: form.on_error == JsonBehavior::Error,
        ..TableRows::default()
    };
    if let Some((query, columns)) = PathQuery::of(call, form, values)? {
        let width = call.result_type.fields().ok_or_else(malformed)?.len();
        query.add_rows(columns, &vec![Value::Null; width], &mut table)?;
    }
    Ok(table.rows)
}

impl<'a> PathQuery<'a> {
    /// Also returns the arguments after those of PASSING. `None` if the document or the path is NULL.
    fn of(
        call: &'a Call<'a>,
        form: JsonForm,
        values: &'a [Value],
    ) -> Result<Option<(Self, &'a [Value])>> {
        let count = form.variables as usize;
        let Some((names, [document, path, rest @ ..])) = values.split_at_checked(count) else {
            return Err(malformed());
        };
        let (passed, rest) = rest.split_at_checked(count).ok_or_else(malformed)?;
        let names = names
            .iter()
            .map(|name| text(name).map(|string| &**string))
            .collect::<Result<Vec<_>>>()?;
        let passed: Vec<_> = names.into_iter().zip(passed).collect();
        let mut members = Vec::new();
        // Of two variables with one name, the first counts.
        for (at, (name, value)) in passed.iter().enumerate().rev() {
            let mut key = String::new();
            json::quote(name, &mut key);
            members.push(format!("{key}: {}", json_of(call, count + 3 + at, value)));
        }
        let variables = Value::text(format!("{{{}}}", members.join(", ")));
        let arguments = [document.clone(), path.clone(), variables];
        let is_given = !document.is_null() && !path.is_null();
        Ok(is_given.then_some((
            PathQuery {
                call,
                arguments,
                passed,
            },
            rest,
        )))
    }

    fn path_call(&self) -> PathCall<'_> {
        let mut call = PathCall::of(&self.arguments, Some(self.call.io()));
        call.passed = &self.passed;
        call
    }

    /// Computes the result, and applies ON EMPTY and ON ERROR.
    fn answer(&self, form: JsonForm, defaults: &[Value], ty: &Type) -> Result<Value> {
        let (behavior, default) = match self.found(form, ty) {
            Ok(Some(value)) => return Ok(value),
            Ok(None) => (form.on_empty, defaults.first()),
            Err(error) if form.on_error == JsonBehavior::Error || !is_of_data(&error) => {
                return Err(error);
            }
            Err(_) => (form.on_error, defaults.last()),
        };
        match behavior {
            JsonBehavior::Null | JsonBehavior::Unknown => Ok(Value::Null),
            JsonBehavior::True => self.truth(true, ty),
            JsonBehavior::False => self.truth(false, ty),
            JsonBehavior::EmptyArray => self.converted("[]", ty),
            JsonBehavior::EmptyObject => self.converted("{}", ty),
            JsonBehavior::Default => default.cloned().ok_or_else(malformed),
            JsonBehavior::Error => {
                let message = "no SQL/JSON item found for specified path";
                Err(Error::new(SqlState::NO_SQL_JSON_ITEM, message))
            }
        }
    }

    /// `None` if the path finds no item.
    fn found(&self, form: JsonForm, ty: &Type) -> Result<Option<Value>> {
        if form.kind == JsonConstruct::Exists {
            return self
                .truth(self.path_call().exists()? == Value::Bool(true), ty)
                .map(Some);
        }
        let is_sql = form.kind == JsonConstruct::Value && !matches!(ty, Type::Json | Type::Jsonb);
        let items = self.path_call().texts(is_sql.then(|| self.call.io()))?;
        let value = match (&items[..], form.wrapper) {
            ([], _) => return Ok(None),
            _ if form.kind == JsonConstruct::Value => self.scalar(&items, ty),
            (_, JsonWrapper::Always) | ([_, _, ..], JsonWrapper::Conditional) => {
                self.converted(&format!("[{}]", items.join(", ")), ty)
            }
            ([item], JsonWrapper::Unquoted) if navigate::kind(item) == JsonKind::String => {
                read(self.call, &navigate::as_text(item).unwrap_or_default(), ty)
            }
            ([item], JsonWrapper::Unquoted) => read(self.call, item, ty),
            ([item], _) => self.converted(item, ty),
            _ => Err(Error::new(
                SqlState::MORE_THAN_ONE_SQL_JSON_ITEM,
                "JSON path expression in JSON_QUERY must return single item when no wrapper is requested",
            )),
        };
        value.map(Some)
    }

    fn scalar(&self, items: &[String], ty: &Type) -> Result<Value> {
        let message = "JSON path expression in JSON_VALUE must return single scalar item";
        let [item] = items else {
            return Err(Error::new(SqlState::MORE_THAN_ONE_SQL_JSON_ITEM, message));
        };
        match navigate::kind(item) {
            JsonKind::Array | JsonKind::Object => {
                Err(Error::new(SqlState::SQL_JSON_SCALAR_REQUIRED, message))
            }
            JsonKind::Null => Ok(Value::Null),
            _ if matches!(ty, Type::Json | Type::Jsonb) => read(self.call, item, ty),
            // PostgreSQL converts a boolean through its output, `t` or `f`.
            _ if item == "true" || item == "false" => read(self.call, &item[..1], ty),
            _ => read(self.call, &navigate::as_text(item).unwrap_or_default(), ty),
        }
    }

    fn truth(&self, holds: bool, ty: &Type) -> Result<Value> {
        match ty {
            Type::Int4 => Ok(Value::Int(holds.into())),
            _ => read(self.call, &holds.to_string(), ty),
        }
    }

    /// Converts an item. A string keeps its quotes.
    fn converted(&self, item: &str, ty: &Type) -> Result<Value> {
        match navigate::kind(item) {
            JsonKind::Array if matches!(ty, Type::Array(_)) => {
                records::converted(self.call, item, ty)
            }
            JsonKind::Object if ty.is_composite() => records::converted(self.call, item, ty),
            _ => read(self.call, item, ty),
        }
    }

    /// Adds a row for each item, or else the rows of its nested columns. `outer` has the values of
    /// the enclosing levels.
    fn add_rows(&self, columns: &[Value], outer: &[Value], table: &mut TableRows) -> Result<()> {
        let items = match self.path_call().query() {
            Err(error) if !table.reports_errors && is_of_data(&error) => Vec::new(),
            items => items?,
        };
        for (item, number) in items.into_iter().zip(1..) {
            let item = Value::text(item);
            let mut row = outer.to_vec();
            let before = table.rows.len();
            for column in columns {
                let Value::Record(fields) = column else {
                    return Err(malformed());
                };
                let (form, [Value::Int(position), rest @ ..]) = form_of(fields)? else {
                    return Err(malformed());
                };
                let position = *position as usize;
                let (_, ty) = self
                    .call
                    .result_type
                    .field(position)
                    .ok_or_else(malformed)?;
                let Some((path, rest)) = rest.split_first() else {
                    row[position] = Value::Int(number);
                    continue;
                };
                let arguments = [item.clone(), path.clone(), self.arguments[2].clone()];
                let query = PathQuery {
                    call: self.call,
                    arguments,
                    passed: self.passed.clone(),
                };
                match form.kind {
                    JsonConstruct::Nested => query.add_rows(rest, &row, table)?,
                    _ => row[position] = query.answer(form, rest, ty)?,
                }
            }
            if table.rows.len() == before {
                table.bytes.add(row_bytes(&row), self.call.context)?;
                table
                    .rows
                    .push(vec![Value::Record(row.into_iter().collect())]);
            }
        }
        Ok(())
    }
}
