//! The helper functions and the domains of `information_schema`.

use pyql_base::error::{Error, Result, SqlState};
use pyql_types::{Type, Value};

use super::definition::{Definition, scalar};
use super::{Call, Visibility, names};

#[rustfmt::skip]
pub(super) const TABLE: &[Definition] = &[
    limit::<0>("_pg_char_max_length"),
    limit::<1>("_pg_char_octet_length"),
    limit::<2>("_pg_numeric_precision"),
    limit::<3>("_pg_numeric_precision_radix"),
    limit::<4>("_pg_numeric_scale"),
    limit::<5>("_pg_datetime_precision"),
    scalar!("_pg_interval_type", fn(oid, int4) -> raw<text>, |oid, modifier| {
        Ok(type_of(oid, modifier).as_ref().map_or(Value::Null, interval_type))
    }).visibility(Visibility::Everywhere),
    scalar!("_pg_truetypid", fn(Call, any, any) -> raw<oid>, |call, column, ty| {
        behind_domain(call, [column, ty], ["atttypid", "typbasetype"])
    }).visibility(Visibility::Everywhere),
    scalar!("_pg_truetypmod", fn(Call, any, any) -> raw<int4>, |call, column, ty| {
        behind_domain(call, [column, ty], ["atttypmod", "typtypmod"])
    }).visibility(Visibility::Everywhere),
    scalar!("pyql_in_domain", fn(anyelement, text) -> anyelement, in_domain)
        .visibility(Visibility::Internal),
];

/// The maximum length in bytes of a text without a limit.
const OCTETS_MAX: i64 = 1 << 30;

/// The decimal places of seconds, unless limited.
const SECOND_DIGITS: u8 = 6;

/// The maximum length of a character in bytes.
const CHARACTER_OCTETS: i64 = 4;

/// Whether a built-in function with this name belongs to `information_schema`.
pub fn is_helper(name: &str) -> bool {
    name.starts_with("_pg_")
}

/// The base type of a domain of `information_schema`, and whether the domain has a check.
pub fn domain(path: &[String]) -> Option<(Type, bool)> {
    let [schema, name] = path else { return None };
    Some(match name.as_str() {
        _ if schema != "information_schema" => return None,
        "cardinal_number" => (Type::Int4, true),
        "character_data" => (Type::VARCHAR, false),
        "sql_identifier" => (Type::Name, false),
        "time_stamp" => (Type::Timestamptz(Some(2)), false),
        "yes_or_no" => (Type::Varchar(Some(3)), true),
        _ => return None,
    })
}

fn in_domain(value: &Value, domain: &str) -> Result<Value> {
    let check = match value {
        Value::Int(..0) => "cardinal_number_domain_check",
        Value::Text(text) if !matches!(&**text, "YES" | "NO") => "yes_or_no_check",
        _ => return Ok(value.clone()),
    };
    let message = format!("value for domain {domain} violates check constraint \"{check}\"");
    Err(Error::new(SqlState::CHECK_VIOLATION, message))
}

/// Defines the function that returns one of [`limits_of`].
const fn limit<const POSITION: usize>(name: &'static str) -> Definition {
    scalar!(name, fn(oid, int4) -> int4, |oid, modifier| {
        Ok(type_of(oid, modifier).and_then(|ty| limits_of(&ty)[POSITION]))
    })
    .visibility(Visibility::Everywhere)
}

fn type_of(oid: i64, modifier: i64) -> Option<Type> {
    let ty = Type::from_oid(u32::try_from(oid).ok()?)?;
    Some(names::with_modifier(ty, i32::try_from(modifier).ok()?))
}

/// Takes rows of `pg_attribute` and `pg_type`. Returns a field of the type if that is a domain, or
/// else a field of the column.
fn behind_domain(call: &Call<'_>, rows: [&Value; 2], fields: [&str; 2]) -> Result<Value> {
    let field = |at: usize, name: &str, ty: &Type| {
        let mut all = call.argument_type(at).fields()?.iter();
        match rows[at] {
            Value::Record(values) => {
                values.get(all.position(|field| field.0 == name && field.1 == *ty)?)
            }
            _ => None,
        }
    };
    let found = field(1, "typtype", &Type::InternalChar).and_then(|kind| {
        let at = usize::from(*kind == Value::text("d"));
        field(at, fields[at], call.result_type)
    });
    found.cloned().ok_or_else(|| {
        let message = "the arguments must be rows of pg_attribute and pg_type";
        Error::new(SqlState::DATATYPE_MISMATCH, message)
    })
}

/// The fields of an interval, such as `DAY TO SECOND(3)`.
pub fn interval_type(ty: &Type) -> Value {
    match ty {
        Type::Interval(Some(modifier)) if modifier.fields().is_some() => {
            Value::text(modifier.to_string().trim().to_uppercase())
        }
        _ => Value::Null,
    }
}

/// The length of a type in characters and in bytes, its numeric precision, radix and scale, and its
/// datetime precision.
pub fn limits_of(ty: &Type) -> [Option<i64>; 6] {
    let of_seconds = |digits: Option<u8>| {
        let digits = digits.unwrap_or(SECOND_DIGITS);
        [None, None, None, None, None, Some(digits.into())]
    };
    match ty {
        Type::Varchar(Some(n)) | Type::Char(Some(n)) => {
            let n = i64::from(*n);
            [Some(n), Some(n * CHARACTER_OCTETS), None, None, None, None]
        }
        Type::Text | Type::Varchar(None) | Type::Char(None) => {
            [None, Some(OCTETS_MAX), None, None, None, None]
        }
        Type::Int2 | Type::Int4 | Type::Int8 => {
            let bits = i64::from(ty.length()) * 8;
            [None, None, Some(bits), Some(2), Some(0), None]
        }
        Type::Packed(_, Some(n)) if !ty.is_vector() => {
            [Some((*n).into()), None, None, None, None, None]
        }
        Type::Float4 => [None, None, Some(24), Some(2), None, None],
        Type::Float8 => [None, None, Some(53), Some(2), None, None],
        Type::Numeric(limits) => {
            let precision = limits.map(|(precision, _)| precision.into());
            let scale = limits.map(|(_, scale)| scale.into());
            [None, None, precision, Some(10), scale, None]
        }
        Type::Date => [None, None, None, None, None, Some(0)],
        Type::Time(digits)
        | Type::Timetz(digits)
        | Type::Timestamp(digits)
        | Type::Timestamptz(digits) => of_seconds(*digits),
        Type::Interval(modifier) => of_seconds(modifier.and_then(|modifier| modifier.precision())),
        _ => [None; 6],
    }
}
