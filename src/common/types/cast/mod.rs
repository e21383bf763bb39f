//! Casts between types, and the adjustment of values to type modifiers.
//!
//! The planner decides which casts are implicit; this module carries them out.
//! Not handled: names of relations and types for the reg types, which need the
//! schema.

use datetime::zone::Zone;
use datetime::{MICROSECONDS_PER_DAY, is_infinite};
use pyql_base::error::{Error, Result, SqlState};
use pyql_base::limits::checkpoint;

use super::hstore::Hstore;
use super::modifier::{fit, fit_text};
use super::packed::Kind;
use super::packed::network::Network;
use super::settings::Io;
use super::{Array, Interval, Numeric, Type, Value, datetime, json, opaque, packed, text};
use crate::datetime::timetz::Timetz;

/// Casts a value; NULL stays NULL. `explicit` means `CAST` or `::`; otherwise
/// the stricter rules of an assignment apply (a string that is too long is
/// 22001). Fails with 42846 where PostgreSQL has no such cast.
pub fn cast(value: &Value, from: &Type, to: &Type, explicit: bool, io: Io<'_>) -> Result<Value> {
    if value.is_null() {
        return Ok(Value::Null);
    }
    // Each element of an array or record comes here too.
    checkpoint(0)?;
    if to.is_string() {
        return cast_to_string(value, from, to, explicit, io);
    }
    if to.element().is_opaque() && from.same_base(to) {
        opaque::check_modifier(from, to)?;
        return Ok(value.redefined(from, to));
    }
    let cast = match value {
        Value::Text(text) if (from, to) == (&Type::InternalChar, &Type::Int4) => {
            let byte = text::single_byte(text);
            Some(Value::Int(i64::from(byte as i8)))
        }
        Value::Text(pairs) if from.is_hstore() && matches!(to, Type::Json | Type::Jsonb) => {
            return text::input(&json::build::of_hstore(pairs, false), to, io);
        }
        Value::Array(array) if to.is_hstore() => Some(Hstore::of_array(array)?.to_value()),
        Value::Text(text) | Value::Citext(text) | Value::AsciiCitext(text)
            if matches!(to.element(), Type::Packed(..) | Type::Interval(_)) =>
        {
            Some(text::input(text, &to.without_modifier(), io)?)
        }
        Value::Text(text) | Value::Citext(text) | Value::AsciiCitext(text) => {
            return text::input(text, to, io);
        }
        _ if to.is_citext() => {
            let text = cast_to_string(value, from, &Type::Text, explicit, io)?;
            return cast(&text, &Type::Text, to, explicit, io);
        }
        _ if to.element().shape().is_some() && from.same_base(to) => {
            return Ok(value.redefined(from, to));
        }
        Value::Record(values) if to.is_composite() => record_to(values, from, to, explicit, io)?,
        Value::Record(_) if to.is_record() => return Ok(value.clone()),
        Value::Array(array) if *to.element() == Type::Char(None) => {
            array_to(array, from, to, true, io)?
        }
        _ if from.same_base(to) => return fit(value.clone(), to, explicit),
        _ if from.kind().or(to.kind()).is_some() => packed::cast::cast(value, to)?,
        Value::Bool(b) => bool_to(*b, to),
        // Casts between oid and int4 keep the 32 bits.
        Value::Int(n) if (from, to) == (&Type::Oid, &Type::Int4) => {
            Some(Value::Int(i64::from(*n as u32 as i32)))
        }
        Value::Int(n) if *n < 0 && (from, to) == (&Type::Int8, &Type::Oid) => {
            return Err(out_of_range("OID"));
        }
        Value::Int(n) => integer_to(*n, to)?,
        Value::Float(x) => float_to(*x, from, to)?,
        Value::Numeric(number) => numeric_to(number, to)?,
        Value::Date(_)
        | Value::Time(_)
        | Value::Timetz(_)
        | Value::Timestamp(_)
        | Value::Timestamptz(_) => time_to(value, to, io)?,
        Value::Interval(interval) => interval_to(interval, to),
        Value::Json(text) if *to == Type::Jsonb => Some(Value::Jsonb(json::canonical(text)?)),
        Value::Jsonb(text) => jsonb_to(text, to)?,
        Value::Array(array) => array_to(array, from, to, explicit, io)?,
        _ => None,
    };
    match cast {
        Some(value) => fit(value, to, explicit),
        None => Err(Error::new(
            SqlState::CANNOT_COERCE,
            format!("cannot cast type {from} to {to}"),
        )),
    }
}

/// Casts to a string type. Only booleans and inet differ from their output text: `true`,
/// not `t`, and an address with its prefix.
fn cast_to_string(
    value: &Value,
    from: &Type,
    to: &Type,
    explicit: bool,
    io: Io<'_>,
) -> Result<Value> {
    match (value, to) {
        (Value::Text(_), Type::Text) if !matches!(from, Type::Char(_)) => {
            return Ok(value.clone());
        }
        (Value::Int(code), Type::InternalChar) if *from == Type::Int4 => {
            let code = u8::try_from(*code)
                .ok()
                .filter(u8::is_ascii)
                .ok_or_else(|| out_of_range("\"char\""))?;
            return Ok(Value::text((code as char).to_string()));
        }
        _ => {}
    }
    let printed: std::borrow::Cow<'_, str> = match value {
        Value::Text(_) if matches!((from, to), (Type::Char(Some(_)), Type::Char(None))) => {
            return Ok(Value::text(text::to_text(value, from, io)));
        }
        Value::Text(text) if matches!(from, Type::Char(_)) && !matches!(to, Type::Char(_)) => {
            text.trim_end_matches(' ').into()
        }
        Value::Text(text) => (&**text).into(),
        // PostgreSQL has no cast from bool to name, and uses the output text.
        Value::Bool(value) if *to == Type::Name => if *value { "t" } else { "f" }.into(),
        Value::Bool(true) => "true".into(),
        Value::Bool(false) => "false".into(),
        Value::Packed(Kind::Inet, _) if *to != Type::Name => Network::of(value).text(true).into(),
        other => text::to_text(other, from, io).into(),
    };
    match to {
        Type::Varchar(_) | Type::Char(_) => fit_text(&printed, to, explicit),
        _ => text::input(&printed, to, io),
    }
}

fn bool_to(value: bool, to: &Type) -> Option<Value> {
    (*to == Type::Int4).then_some(Value::Int(i64::from(value)))
}

fn integer_to(value: i64, to: &Type) -> Result<Option<Value>> {
    Ok(Some(match to {
        Type::Bool => Value::Bool(value != 0),
        Type::Int2 => Value::Int(within(value, i16::MIN, i16::MAX, "smallint")?),
        Type::Int4 => Value::Int(within(value, i32::MIN, i32::MAX, "integer")?),
        Type::Int8 => Value::Int(value),
        Type::Float4 => Value::Float(f64::from(value as f32)),
        Type::Float8 => Value::Float(value as f64),
        Type::Numeric(_) => Value::Numeric(Numeric::from_i64(value)),
        // A negative number stands for the oid with the same 32 bits.
        Type::Oid
        | Type::Regclass
        | Type::Regtype
        | Type::Regproc
        | Type::Regnamespace
        | Type::Regprocedure
        | Type::Regrole
        | Type::Regoperator
        | Type::Regdictionary => Value::Int(match value {
            -0x8000_0000..0 => i64::from(value as i32 as u32),
            0..=0xffff_ffff => value,
            _ => return Err(out_of_range("OID")),
        }),
        _ => return Ok(None),
    }))
}

fn float_to(value: f64, from: &Type, to: &Type) -> Result<Option<Value>> {
    let rounded = |minimum: f64, limit: f64, name| {
        let whole = value.round_ties_even();
        // `limit` is the first value that does not fit.
        if whole >= minimum && whole < limit {
            Ok(Value::Int(whole as i64))
        } else {
            Err(out_of_range(name))
        }
    };
    Ok(Some(match to {
        Type::Int2 => rounded(-32_768.0, 32_768.0, "smallint")?,
        Type::Int4 => rounded(-2_147_483_648.0, 2_147_483_648.0, "integer")?,
        Type::Int8 => rounded(-(2_f64.powi(63)), 2_f64.powi(63), "bigint")?,
        Type::Float8 => Value::Float(value),
        Type::Float4 => Value::Float(narrow(value)?),
        Type::Numeric(_) if *from == Type::Float4 => {
            Value::Numeric(Numeric::from_f32(value as f32))
        }
        Type::Numeric(_) => Value::Numeric(Numeric::from_f64(value)),
        _ => return Ok(None),
    }))
}

/// Converts a float8 to a float4; 22003 if it overflows or underflows.
pub fn narrow(value: f64) -> Result<f64> {
    let narrow = value as f32;
    let lost = |what| {
        Err(Error::new(
            SqlState::NUMERIC_VALUE_OUT_OF_RANGE,
            format!("value out of range: {what}"),
        ))
    };
    if narrow.is_infinite() && value.is_finite() {
        lost("overflow")
    } else if narrow == 0.0 && value != 0.0 {
        lost("underflow")
    } else {
        Ok(f64::from(narrow))
    }
}

fn numeric_to(number: &Numeric, to: &Type) -> Result<Option<Value>> {
    let float = |name: &str| {
        let value = number.to_f64();
        if value.is_infinite() && !number.is_infinite() || value == 0.0 && !number.is_zero() {
            return Err(Error::new(
                SqlState::NUMERIC_VALUE_OUT_OF_RANGE,
                format!("\"{number}\" is out of range for type {name}"),
            ));
        }
        Ok(value)
    };
    Ok(Some(match to {
        Type::Int2 => {
            Value::Int(number.to_integer("smallint", i64::from(i16::MIN), i64::from(i16::MAX))?)
        }
        Type::Int4 => {
            Value::Int(number.to_integer("integer", i64::from(i32::MIN), i64::from(i32::MAX))?)
        }
        Type::Int8 => Value::Int(number.to_i64()?),
        Type::Float8 => Value::Float(float("double precision")?),
        Type::Float4 => {
            let wide = float("real")?;
            if wide.is_finite() {
                // Parse the digits instead of narrowing the float8, so as to
                // round only once.
                Value::Float(f64::from(super::float::parse_f32(&number.to_string())?))
            } else {
                Value::Float(wide)
            }
        }
        _ => return Ok(None),
    }))
}

fn time_to(value: &Value, to: &Type, io: Io<'_>) -> Result<Option<Value>> {
    let zone = || Zone::of(&io.settings.time_zone);
    let time_of_day = |timestamp: i64| {
        if is_infinite(timestamp) {
            Value::Null
        } else {
            Value::Time(timestamp.rem_euclid(MICROSECONDS_PER_DAY))
        }
    };
    Ok(Some(match (value, to) {
        (Value::Date(days), Type::Timestamp(_)) => {
            Value::Timestamp(datetime::date_to_timestamp(*days)?)
        }
        (Value::Date(days), Type::Timestamptz(_)) => {
            Value::Timestamptz(zone()?.to_instant(datetime::date_to_timestamp(*days)?)?)
        }
        (Value::Timestamp(local), Type::Date) => Value::Date(datetime::timestamp_to_date(*local)),
        (Value::Timestamp(local), Type::Time(_)) => time_of_day(*local),
        (Value::Timestamp(local), Type::Timestamptz(_)) => {
            Value::Timestamptz(zone()?.to_instant(*local)?)
        }
        (Value::Timestamptz(instant), Type::Timestamp(_)) => {
            Value::Timestamp(zone()?.to_local(*instant)?)
        }
        (Value::Timestamptz(instant), Type::Date) => {
            Value::Date(datetime::timestamp_to_date(zone()?.to_local(*instant)?))
        }
        (Value::Timestamptz(instant), Type::Time(_)) => time_of_day(zone()?.to_local(*instant)?),
        (Value::Timetz(time), Type::Time(_)) => Value::Time(time.time()),
        (Value::Time(time), Type::Timetz(_)) => {
            Value::Timetz(Timetz::today(*time, &zone()?, io.transaction_time)?)
        }
        (Value::Timestamptz(instant), Type::Timetz(_)) if is_infinite(*instant) => Value::Null,
        (Value::Timestamptz(instant), Type::Timetz(_)) => {
            Value::Timetz(Timetz::from_utc(*instant, zone()?.offset_at(*instant))?)
        }
        (Value::Time(microseconds), Type::Interval(_)) => Value::Interval(Interval {
            microseconds: *microseconds,
            ..Interval::default()
        }),
        _ => return Ok(None),
    }))
}

fn interval_to(interval: &Interval, to: &Type) -> Option<Value> {
    matches!(to, Type::Time(_))
        .then(|| Value::Time(interval.microseconds.rem_euclid(MICROSECONDS_PER_DAY)))
}

fn jsonb_to(text: &str, to: &Type) -> Result<Option<Value>> {
    use json::navigate::{JsonKind, kind};
    let kind = kind(text);
    match (to, kind) {
        (Type::Json, _) => Ok(Some(Value::Json(text.into()))),
        (Type::Bool, JsonKind::Bool) => Ok(Some(Value::Bool(text == "true"))),
        (Type::Numeric(_), JsonKind::Number) => Ok(Some(Value::Numeric(Numeric::parse(text)?))),
        (Type::Int2 | Type::Int4 | Type::Int8 | Type::Float4 | Type::Float8, JsonKind::Number) => {
            numeric_to(&Numeric::parse(text)?, to)
        }
        _ if *to == Type::Bool || to.is_number() => {
            let kind = match kind {
                JsonKind::Number => "numeric",
                other => other.name(),
            };
            Err(Error::new(
                SqlState::INVALID_PARAMETER_VALUE,
                format!("cannot cast jsonb {kind} to type {}", to.without_modifier()),
            ))
        }
        _ => Ok(None),
    }
}

fn record_to(
    values: &[Value],
    from: &Type,
    to: &Type,
    explicit: bool,
    io: Io<'_>,
) -> Result<Option<Value>> {
    let Some(fields) = to.fields().filter(|fields| fields.len() == values.len()) else {
        return Ok(None);
    };
    let pairs = values.iter().zip(fields.iter()).enumerate();
    let values = pairs.map(|(position, (value, (_, to)))| match from.field(position) {
        Some((_, from)) => cast(value, from, to, explicit, io),
        None => cast(value, &text::natural_type(value), to, explicit, io),
    });
    Ok(Some(Value::Record(values.collect::<Result<_>>()?)))
}

fn array_to(
    array: &Array,
    from: &Type,
    to: &Type,
    explicit: bool,
    io: Io<'_>,
) -> Result<Option<Value>> {
    let Type::Array(element) = to else {
        return Ok(None);
    };
    let values = array
        .values
        .iter()
        .map(|value| {
            cast(
                value,
                array.element_in(from).by_itself(),
                element.by_itself(),
                explicit,
                io,
            )
        })
        .collect::<Result<Vec<_>>>()?;
    Ok(Some(Value::Array(
        Array {
            element: (**element).clone(),
            dimensions: array.dimensions.clone(),
            values,
        }
        .into(),
    )))
}

fn within<T: Into<i64>>(value: i64, minimum: T, maximum: T, name: &str) -> Result<i64> {
    if (minimum.into()..=maximum.into()).contains(&value) {
        Ok(value)
    } else {
        Err(out_of_range(name))
    }
}

fn out_of_range(name: &str) -> Error {
    Error::new(
        SqlState::NUMERIC_VALUE_OUT_OF_RANGE,
        format!("{name} out of range"),
    )
}

#[cfg(test)]
mod tests;
