//! Functions that convert text between encodings, and name these.

use pyql_base::error::{Error, Result, SqlState};
use pyql_base::limits::{check_value, spend};
use pyql_types::Value;
use pyql_types::encoding::{Encoding, utf8};

use super::Intrinsic;
use super::arguments::{bytes, int, text};
use super::definition::{Definition, scalar};

pub(super) const TABLES: &[&[Definition]] = &[&[
    scalar("convert_to", "text name -> bytea", |_, a| {
        encoded(text(&a[0])?, &a[1])
    })
    .stable(),
    scalar("convert_from", "bytea name -> text", |_, a| {
        decoded(a, "source ").map(Value::text)
    })
    .stable(),
    scalar("convert", "bytea name name -> bytea", |_, a| {
        encoded(&decoded(a, "source ")?, &a[2])
    })
    .stable(),
    scalar("length", "bytea name -> int4", |_, a| {
        Ok(Value::Int(decoded(a, "")?.chars().count() as i64))
    })
    .stable()
    .intrinsic(Intrinsic::CharLength),
    scalar("pg_encoding_to_char", "int4 -> name", |_, a| {
        let encoding = Encoding::numbered(int(&a[0])?);
        Ok(Value::text(encoding.map_or("", Encoding::name)))
    })
    .stable(),
    scalar("pg_char_to_encoding", "name -> int4", |_, a| {
        let encoding = Encoding::named(text(&a[0])?);
        Ok(Value::Int(encoding.map_or(-1, Encoding::number)))
    })
    .stable(),
]];

/// The work for a byte that is converted.
const UNITS_PER_BYTE: usize = 4;

fn named(name: &Value, role: &str) -> Result<Encoding> {
    let name = text(name)?;
    let unknown = || {
        let message = format!("invalid {role}encoding name \"{name}\"");
        Error::new(SqlState::INVALID_PARAMETER_VALUE, message)
    };
    Encoding::named(name).ok_or_else(unknown)?.supported()
}

/// Converts the first argument from the encoding that the second names.
fn decoded(arguments: &[Value], role: &str) -> Result<String> {
    let source = bytes(&arguments[0])?;
    let encoding = named(&arguments[1], role)?;
    spend(source.len() * UNITS_PER_BYTE)?;
    let decoded = encoding.decode(source)?;
    check_value(decoded.len())?;
    match utf8(&decoded)? {
        text if text.contains('\0') => Err(encoding.invalid(&[0])),
        text => Ok(text.to_owned()),
    }
}

fn encoded(text: &str, encoding: &Value) -> Result<Value> {
    let mut out = text.as_bytes().to_vec();
    let encoding = named(encoding, "destination ")?;
    spend(text.len() * UNITS_PER_BYTE)?;
    encoding.encode_from(&mut out, 0)?;
    check_value(out.len())?;
    Ok(Value::Bytes(out.into()))
}
