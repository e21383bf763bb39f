//! Conversion of SQL values to JSON: `to_json` and the functions based on it.

use pyql_base::limits::checkpoint;

use super::{navigate, quote};
use crate::hstore::Hstore;
use crate::settings::{DateFormat, DateOrder, DateStyle, Io, Settings};
use crate::{Array, Type, Value, text};

/// Appends a value as JSON text, as `to_json` does: numbers and booleans
/// without quotes, json unchanged, dates in ISO 8601 with `T`, the rest as
/// strings.
pub fn write_value(value: &Value, ty: &Type, io: Io<'_>, out: &mut String) {
    write_parts(value, ty, ",", io, out);
}

/// Like [`write_value`], with a separator for the elements of the outermost
/// array or row. Nested ones are separated by commas.
pub fn write_parts(value: &Value, ty: &Type, separator: &str, io: Io<'_>, out: &mut String) {
    match value {
        Value::Null => out.push_str("null"),
        // After an error the caller discards the text.
        _ if checkpoint(0).is_err() => out.push('0'),
        Value::Bool(b) => out.push_str(if *b { "true" } else { "false" }),
        Value::Text(pairs) if ty.is_hstore() => out.push_str(&of_hstore(pairs, false)),
        Value::Json(json) | Value::Jsonb(json) => out.push_str(json),
        Value::Int(_) | Value::Float(_) | Value::Numeric(_) => {
            let printed = text::to_text(value, ty, io);
            // NaN, infinities, oids and names of relations are not JSON numbers.
            if *ty != Type::Oid
                && navigate::kind(&printed) == navigate::JsonKind::Number
                && super::validate(&printed).is_ok()
            {
                out.push_str(&printed);
            } else {
                quote(&printed, out);
            }
        }
        Value::Date(_) | Value::Timestamp(_) | Value::Timestamptz(_) => {
            write_time(value, ty, io, out);
        }
        Value::Array(array) => {
            // The names of a row's fields are not in the array itself.
            let element = array.element_in(ty);
            let values = &mut array.values.iter();
            write_dimension((array, element), 0, values, separator, io, out);
        }
        Value::Record(values) => {
            out.push('{');
            for (i, value) in values.iter().enumerate() {
                if i > 0 {
                    out.push_str(separator);
                }
                match ty.field(i) {
                    Some((name, ty)) => {
                        quote(name, out);
                        out.push(':');
                        write_value(value, ty, io, out);
                    }
                    None => {
                        quote(&format!("f{}", i + 1), out);
                        out.push(':');
                        write_value(value, &text::natural_type(value), io, out);
                    }
                }
            }
            out.push('}');
        }
        _ => quote(&text::to_text(value, ty, io), out),
    }
}

/// Dates and times in JSON ignore DateStyle.
fn write_time(value: &Value, ty: &Type, io: Io<'_>, out: &mut String) {
    let settings = Settings {
        date_style: DateStyle {
            format: DateFormat::Iso,
            order: DateOrder::Ymd,
        },
        ..io.settings.clone()
    };
    let io = Io {
        settings: &settings,
        ..io
    };
    let mut printed = text::to_text(value, ty, io);
    if !matches!(value, Value::Date(_)) {
        printed = printed.replacen(' ', "T", 1);
    }
    if matches!(value, Value::Timestamptz(_)) {
        complete_offset(&mut printed);
    }
    quote(&printed, out);
}

/// Extends the offset `+02` to `+02:00`, as ISO 8601 requires after a `T`.
fn complete_offset(printed: &mut String) {
    let Some(time) = printed.find('T') else {
        return;
    };
    if let Some(sign) = printed[time..].find(['+', '-'])
        && let digits = printed[time + sign + 1..]
            .bytes()
            .take_while(|b| b.is_ascii_digit())
            .count()
        && printed[time + sign + 1 + digits..].bytes().next() != Some(b':')
    {
        printed.insert_str(time + sign + 1 + digits, ":00");
    }
}

fn write_dimension<'a>(
    (array, element): (&Array, &Type),
    depth: usize,
    values: &mut impl Iterator<Item = &'a Value>,
    separator: &str,
    io: Io<'_>,
    out: &mut String,
) {
    out.push('[');
    let length = array.dimensions.get(depth).map_or(0, |d| d.0);
    for i in 0..length {
        if i > 0 {
            out.push_str(separator);
        }
        if depth + 1 < array.dimensions.len() {
            write_dimension((array, element), depth + 1, values, ",", io, out);
        } else if let Some(value) = values.next() {
            write_value(value, element, io, out);
        }
    }
    out.push(']');
}

/// Converts an hstore to a JSON object. If `is_loose`, values that look like numbers or booleans
/// become JSON numbers or booleans.
pub fn of_hstore(value: &str, is_loose: bool) -> String {
    let is_number = |text: &str| {
        let is_bare = text
            .starts_with(|character: char| character == '-' || character.is_ascii_digit())
            && text.trim_end() == text;
        is_bare && super::validate(text).is_ok()
    };
    let mut out = "{".to_owned();
    for (at, (key, value)) in Hstore::of_value(value).pairs().enumerate() {
        out.push_str(if at > 0 { ", " } else { "" });
        quote(&key, &mut out);
        out.push_str(": ");
        match value.as_deref() {
            None => out.push_str("null"),
            Some("t") if is_loose => out.push_str("true"),
            Some("f") if is_loose => out.push_str("false"),
            Some(text) if is_loose && is_number(text) => out.push_str(text),
            Some(text) => quote(text, &mut out),
        }
    }
    out + "}"
}
