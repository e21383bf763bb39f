//! Converts JSON values to the types of columns.
//!
//! Conversion is as lenient as in the original system: it accepts numbers as
//! texts and any value for a text column. A value that does not fit is refused,
//! never truncated.

use std::borrow::Cow;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use pyql_base::error::{Error, Result, SqlState};
use pyql_catalog::schema::Column;
use pyql_types::packed::Kind;
use pyql_types::settings::Io;
use pyql_types::ty::Shape;
use pyql_types::{Array, Type, Value, text};
use serde_json::Number;

use crate::json::Json;

/// The length of the smallest bigint as text.
const INTEGER_CHARACTERS_MAX: usize = 20;

/// Converts a value to the type of a column. The length is not checked here,
/// but when the statement assigns the value.
pub fn convert(json: &Json, column: &Column, io: Io<'_>) -> Result<Value> {
    let ty = column.ty.without_modifier();
    // The value becomes a parameter, whose opaque parts the binder lets a server read.
    pyql_types::opaque::unchecked(&ty, io, |io| of_type(json, &ty, io))
        .map_err(|error| error.column(&column.name))
}

/// Returns a value to compare with a column, and its type. An integer column
/// can also be compared with a fraction or with a number outside its range.
pub(super) fn comparand(json: &Json, column: &Column, io: Io<'_>) -> Result<(Value, Type)> {
    let ty = column.ty.without_modifier();
    match (convert(json, column, io), json) {
        (Err(_), Json::Number(number)) if ty.is_integer() => {
            let value = text::input(&number.to_string(), &Type::NUMERIC, io)?;
            Ok((value, Type::NUMERIC))
        }
        (value, _) => Ok((value?, ty)),
    }
}

/// Converts a value to a type without a modifier.
pub fn of_type(json: &Json, ty: &Type, io: Io<'_>) -> Result<Value> {
    // The statement checks the constraints of a domain when it assigns the value.
    if let Some(Shape::Domain(base)) = ty.shape() {
        return of_type(json, &base.without_modifier(), io);
    }
    match (json, ty) {
        (Json::Null, _) => Ok(Value::Null),
        _ if is_text(ty) => text::input(&as_text(json), ty, io),
        (_, Type::Json | Type::Jsonb) => text::input(&printed(json), ty, io),
        (Json::Text(value), Type::Bytea) => STANDARD
            .decode(value.trim_ascii())
            .map(|bytes| Value::Bytes(bytes.into()))
            .map_err(|_| {
                Error::new(
                    SqlState::INVALID_TEXT_REPRESENTATION,
                    "invalid base64 for type bytea",
                )
            }),
        (Json::List(items), Type::Array(element)) => array(items, element, io),
        (Json::List(_), _) if ty.is_vector() => text::input(&printed(json), ty, io),
        (Json::Object(_), _) if ty.is_composite() => record(json, ty, io),
        (Json::Text(value), _) if ty.shape().is_some() || ty.kind() == Some(Kind::Xml) => {
            text::input(value, ty, io)
        }
        (Json::Text(value), _) => text::input(value.trim_ascii(), ty, io),
        (Json::Bool(value), Type::Bool) => Ok(Value::Bool(*value)),
        (Json::Bool(value), _) if ty.is_integer() => Ok(Value::Int(i64::from(*value))),
        (Json::Number(number), _) if ty.is_integer() => integer(number, ty, io),
        (Json::Number(number), _) if ty.is_number() => text::input(&number.to_string(), ty, io),
        (Json::Number(number), Type::Bool) => match number.as_i64() {
            Some(0) => Ok(Value::Bool(false)),
            Some(1) => Ok(Value::Bool(true)),
            _ => Err(mismatch(json, ty)),
        },
        _ => Err(mismatch(json, ty)),
    }
}

/// Whether the values of a type are texts, however they are compared. An import turns MySQL's
/// case-insensitive texts and SQLite's NOCASE into citext, and MySQL's ENUM into an enum.
fn is_text(ty: &Type) -> bool {
    ty.is_string()
        || matches!(
            ty.shape(),
            Some(Shape::Citext | Shape::AsciiCitext | Shape::Enum(_))
        )
}

/// The text that the original system stores for a value.
fn as_text(json: &Json) -> Cow<'_, str> {
    match json {
        Json::Text(value) => value.into(),
        Json::Bool(true) => "True".into(),
        Json::Bool(false) => "False".into(),
        other => printed(other).into(),
    }
}

/// Converts a list to an array. Lists in it are more dimensions, unless elements can be lists.
fn array(items: &[Json], element: &Type, io: Io<'_>) -> Result<Value> {
    let is_nested = matches!(items.first(), Some(Json::List(_)))
        && !matches!(
            element.by_itself(),
            Type::Json | Type::Jsonb | Type::Array(_)
        );
    let ty = if is_nested {
        &Type::Array(Box::new(element.clone()))
    } else {
        element.by_itself()
    };
    let values = items
        .iter()
        .map(|item| of_type(item, ty, io))
        .collect::<Result<_>>()?;
    if is_nested {
        pyql_expression::evaluate::subscript::stack(element.clone(), values)
    } else {
        Ok(Value::Array(
            Array::one_dimensional(element.clone(), values).into(),
        ))
    }
}

/// Converts an object to a composite value. Missing fields are NULL.
fn record(json: &Json, ty: &Type, io: Io<'_>) -> Result<Value> {
    let (Json::Object(members), Some(fields)) = (json, ty.fields()) else {
        return Err(mismatch(json, ty));
    };
    let mut values = vec![Value::Null; fields.len()];
    for (key, member) in members {
        let position = fields
            .iter()
            .position(|(name, _)| name == key)
            .ok_or_else(|| mismatch(json, ty))?;
        let ty = &fields[position].1;
        values[position] = pyql_types::modifier::fit(of_type(member, ty, io)?, ty, false)?;
    }
    Ok(Value::Record(values.into()))
}

/// Converts a whole number in any notation, such as `1000`, `1000.0` or `1e3`.
fn integer(number: &Number, ty: &Type, io: Io<'_>) -> Result<Value> {
    let text = number.to_string();
    if text.contains(['.', 'e', 'E'])
        && let Ok(exact) = text::input(&text, &Type::NUMERIC, io)
    {
        let mut digits = String::new();
        text::output(&exact, &Type::NUMERIC, io, &mut digits);
        let (whole, fraction) = digits.split_once('.').unwrap_or((&digits, ""));
        if whole.len() <= INTEGER_CHARACTERS_MAX && fraction.bytes().all(|digit| digit == b'0') {
            return text::input(whole, ty, io);
        }
    }
    text::input(&text, ty, io)
}

pub(super) fn printed(json: &Json) -> String {
    let mut out = String::new();
    json.print(&mut out);
    out
}

fn mismatch(json: &Json, ty: &Type) -> Error {
    Error::new(
        SqlState::DATATYPE_MISMATCH,
        format!("{} is no value of type {ty}", json.kind()),
    )
}
