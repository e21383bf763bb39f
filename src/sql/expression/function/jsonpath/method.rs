//! The methods and operators of jsonpath that work on single items.

use pyql_base::error::{Error, Result, SqlState};
use pyql_types::Numeric;
use pyql_types::json::Json;
use pyql_types::packed::jsonpath::Method;

use crate::function::regex::is_like;

pub(super) fn type_name(item: &Json) -> &'static str {
    match item {
        Json::Null => "null",
        Json::Bool(_) => "boolean",
        Json::Number(_) => "number",
        Json::String(_) => "string",
        Json::Array(_) => "array",
        Json::Object(_) => "object",
    }
}

/// Whether an error is one that conditions and silent calls suppress.
pub(crate) fn is_of_data(error: &Error) -> bool {
    error.state().class() == *b"22" && error.state() != SqlState::INVALID_REGULAR_EXPRESSION
}

/// The error for an item of the wrong type.
pub(super) fn misapplied(state: SqlState, what: &str, wanted: &str) -> Error {
    Error::new(
        state,
        format!("jsonpath {what} can only be applied to {wanted}"),
    )
}

/// Applies `double`, `abs`, `floor` or `ceiling`.
pub(super) fn numeric(method: Method, item: &Json) -> Result<Numeric> {
    let state = SqlState::NON_NUMERIC_SQL_JSON_ITEM;
    let what = || format!("item method .{}()", method.name());
    match (method, item) {
        (Method::Abs, Json::Number(number)) => Ok(number.abs()),
        (Method::Floor, Json::Number(number)) => number.floor(),
        (Method::Ceiling, Json::Number(number)) => number.ceil(),
        (Method::Double, Json::Number(number)) if number.to_f64().is_finite() => Ok(number.clone()),
        (Method::Double, Json::String(text)) => {
            let number = text
                .trim()
                .parse::<f64>()
                .ok()
                .filter(|float| float.is_finite());
            number.map(Numeric::from_f64).ok_or_else(|| {
                let message = format!(
                    "string argument of jsonpath {} is not a valid representation of a double precision number",
                    what()
                );
                Error::new(state, message)
            })
        }
        (Method::Double, _) => Err(misapplied(state, &what(), "a string or numeric value")),
        _ => Err(misapplied(state, &what(), "a numeric value")),
    }
}

/// An operand is `None` unless it is a single item.
pub(super) fn arithmetic(operator: &str, [left, right]: [Option<&Json>; 2]) -> Result<Numeric> {
    let (Some(Json::Number(a)), Some(Json::Number(b))) = (left, right) else {
        let side = if let Some(Json::Number(_)) = left {
            "right"
        } else {
            "left"
        };
        let message =
            format!("{side} operand of jsonpath operator {operator} is not a single numeric value");
        return Err(Error::new(
            SqlState::SINGLETON_SQL_JSON_ITEM_REQUIRED,
            message,
        ));
    };
    match operator {
        "+" => a.add(b),
        "-" => a.sub(b),
        "*" => a.mul(b),
        "/" => a.div(b),
        _ => a.rem(b),
    }
}

pub(super) fn signed(sign: &str, item: &Json) -> Result<Numeric> {
    match item {
        Json::Number(number) if sign == "-" => Ok(number.neg()),
        Json::Number(number) => Ok(number.clone()),
        _ => {
            let message =
                format!("operand of unary jsonpath operator {sign} is not a numeric value");
            Err(Error::new(SqlState::SQL_JSON_NUMBER_NOT_FOUND, message))
        }
    }
}

/// `None` if the items cannot be compared.
pub(super) fn compare(operator: &str, left: &Json, right: &Json) -> Option<bool> {
    let order = match (left, right) {
        (Json::String(a), Json::String(b)) if operator == "starts with" => {
            return Some(a.starts_with(b));
        }
        _ if operator == "starts with" => return None,
        (Json::Null, Json::Null) => std::cmp::Ordering::Equal,
        (Json::Null, _) | (_, Json::Null) => return Some(operator == "!="),
        (Json::Bool(a), Json::Bool(b)) => a.cmp(b),
        (Json::Number(a), Json::Number(b)) => a.compare(b),
        (Json::String(a), Json::String(b)) => a.cmp(b),
        _ => return None,
    };
    Some(holds(operator, order))
}

pub(super) fn holds(operator: &str, order: std::cmp::Ordering) -> bool {
    match operator {
        "==" => order.is_eq(),
        "!=" => order.is_ne(),
        "<" => order.is_lt(),
        "<=" => order.is_le(),
        ">" => order.is_gt(),
        _ => order.is_ge(),
    }
}

/// `like_regex`, whose flags have the meanings of XQuery.
pub(super) fn like(item: &Json, pattern: &str, flags: &str) -> Result<Option<bool>> {
    let Json::String(text) = item else {
        return Ok(None);
    };
    let lines = match (flags.contains('s'), flags.contains('m')) {
        (false, false) => "p",
        (true, false) => "s",
        (false, true) => "n",
        (true, true) => "w",
    };
    is_like(text, pattern, &(flags.replace(['s', 'm'], "") + lines)).map(Some)
}
