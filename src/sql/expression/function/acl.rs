//! Access privileges in PostgreSQL's notation, `grantee=privileges/grantor`.
//!
//! The type `aclitem` is represented as text. A privilege column that is NULL
//! stands for the result of `acldefault`.

use pyql_base::error::{Error, Result, SqlState};
use pyql_catalog::privilege::PRIVILEGES;
use pyql_types::{Array, Row, Type, Value};

use super::arguments::text;
use super::array::one_dimensional;
use super::definition::{Definition, rows, scalar};
use super::{Call, names};

#[rustfmt::skip]
pub(super) const TABLES: &[&[Definition]] = &[&[
    scalar!("acldefault", fn(Call, char, oid) -> [text], default_privileges).stable(),
    rows!(
        "aclexplode",
        fn(Call, [text]) -> (
            grantor: oid, grantee: oid, privilege_type: text, is_grantable: bool
        ),
        explode,
    ).stable(),
    rows!("pg_options_to_table", fn([text]) -> (option_name: text, option_value: text), options),
]];

/// Returns the default privileges of all users and of the owner for this kind
/// of object.
fn default_privileges(call: &Call<'_>, kind: &str, oid: i64) -> Result<Value> {
    let (everybody, own) = match kind {
        "c" => ("", ""),
        "r" => ("", "arwdDxtm"),
        "s" => ("", "rwU"),
        "d" => ("Tc", "CTc"),
        "f" => ("X", "X"),
        "l" | "T" => ("U", "U"),
        "L" => ("", "rw"),
        "n" => ("", "UC"),
        "p" => ("", "sA"),
        "t" => ("", "C"),
        "F" | "S" => ("", "U"),
        other => {
            let message = format!("unrecognized objtype abbreviation: {other}");
            return Err(Error::new(SqlState::INTERNAL_ERROR, message));
        }
    };
    let owner = role(call, oid)?;
    let items = [("", everybody), (owner.as_str(), own)];
    let items = items
        .into_iter()
        .filter(|(_, privileges)| !privileges.is_empty());
    let items = items.map(|(to, privileges)| Value::text(format!("{to}={privileges}/{owner}")));
    Ok(one_dimensional(Type::Text, items.collect()))
}

/// Returns the name of a role as it appears in a list of privileges.
fn role(call: &Call<'_>, oid: i64) -> Result<String> {
    let found = u32::try_from(oid).ok();
    let name = found.and_then(|oid| names::role_name(oid, &call.context.catalog.users));
    Ok(name.map_or_else(|| oid.to_string(), quoted))
}

/// Returns the name of a role, with quotes if an item needs them.
fn quoted(name: &str) -> String {
    if name.chars().all(|c| c.is_alphanumeric() || c == '_') {
        name.to_owned()
    } else {
        format!("\"{}\"", name.replace('"', "\"\""))
    }
}

/// Returns one item. An empty `grantee` stands for all users.
pub fn item(grantee: &str, privileges: &str, grantor: &str) -> String {
    format!("{}={privileges}/{}", quoted(grantee), quoted(grantor))
}

/// Returns one row for each privilege of each item.
fn explode(call: &Call<'_>, array: &Array) -> Result<Vec<Row>> {
    let mut found = Vec::new();
    let items = &array.values;
    if items.iter().any(Value::is_null) {
        return Err(Error::new(
            SqlState::NULL_VALUE_NOT_ALLOWED,
            "ACL arrays must not contain null values",
        ));
    }
    for item in items {
        let item = text(item)?;
        let (granted, grantor) = item.rsplit_once('/').ok_or_else(|| invalid(item))?;
        let (grantee, privileges) = granted.rsplit_once('=').ok_or_else(|| invalid(item))?;
        let grantor = role_oid(call, grantor)?;
        let grantee = role_oid(call, grantee)?;
        let mut letters = privileges.chars().peekable();
        while let Some(letter) = letters.next() {
            let mut known = PRIVILEGES.iter();
            let (_, word) = known
                .find(|(known, _)| *known == letter)
                .ok_or_else(|| invalid(item))?;
            let grantable = letters.next_if_eq(&'*').is_some();
            found.push(vec![
                Value::Int(grantor),
                Value::Int(grantee),
                Value::text(*word),
                Value::Bool(grantable),
            ]);
        }
    }
    Ok(found)
}

fn invalid(item: &str) -> Error {
    Error::new(
        SqlState::INVALID_TEXT_REPRESENTATION,
        format!("invalid input syntax for type aclitem: \"{item}\""),
    )
}

/// Returns the oid of a role in an item. Zero stands for all users.
fn role_oid(call: &Call<'_>, shown: &str) -> Result<i64> {
    if shown.is_empty() {
        return Ok(0);
    }
    // The name keeps its case here, unlike in regrole.
    let plain = shown.starts_with('"') || shown.parse::<u32>().is_ok();
    let name = if plain {
        shown.to_owned()
    } else {
        format!("\"{shown}\"")
    };
    names::role_oid(&name, &call.context.catalog.users).map(i64::from)
}

/// Splits each `name=value`. The value is NULL if there is none.
fn options(array: &Array) -> Result<Vec<Row>> {
    if array.values.iter().any(Value::is_null) {
        return Err(Error::new(
            SqlState::NULL_VALUE_NOT_ALLOWED,
            "null array element not allowed in this context",
        ));
    }
    let items = array.values.iter();
    let row = |item: &Value| {
        let item = text(item)?;
        Ok(match item.split_once('=') {
            Some((name, value)) => vec![Value::text(name), Value::text(value)],
            None => vec![Value::text(&**item), Value::Null],
        })
    };
    items.map(row).collect()
}
