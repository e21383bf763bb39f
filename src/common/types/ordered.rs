//! An encoding of keys whose bytes sort as [`compare`](super::compare::compare) sorts the
//! values, for engines that can order nothing else correctly.
//!
//! Equal values have equal bytes, and no encoding is a prefix of another. It cannot be
//! decoded. Replicas store it, so after a change they must be copied again.

use super::json::{self, Json};
use super::{Numeric, Value, label};

/// Bytes are written in groups of this size, each followed by its length.
const GROUP_BYTES: usize = 8;

/// Encodes values that are not NULL. Only keys with the same types can be compared.
pub fn encode<'a>(values: impl IntoIterator<Item = &'a Value>) -> Vec<u8> {
    let mut out = Vec::new();
    values.into_iter().for_each(|value| put(value, &mut out));
    out
}

/// Appends the encoding of one value.
pub fn put(value: &Value, out: &mut Vec<u8>) {
    match value {
        Value::Null => {}
        Value::Bool(boolean) => out.push(u8::from(*boolean)),
        Value::Int(integer)
        | Value::Time(integer)
        | Value::Timestamp(integer)
        | Value::Timestamptz(integer) => put_integer(*integer, out),
        Value::Date(days) => put_integer(i64::from(*days), out),
        Value::Timetz(time) => put_integer(time.bits(), out),
        Value::Float(float) if float.is_nan() => put_integer(i64::MAX, out),
        Value::Float(float) => {
            let magnitude = float.abs().to_bits() as i64;
            put_integer(if *float < 0.0 { -magnitude } else { magnitude }, out);
        }
        Value::Numeric(number) => put_numeric(number, out),
        Value::Interval(interval) => out.extend((interval.span() ^ i128::MIN).to_be_bytes()),
        Value::Uuid(bytes) => out.extend(bytes),
        Value::Text(text) | Value::Json(text) => put_text(text, out),
        Value::Enum(text) => put_text(label::rank(text), out),
        Value::Citext(text) => put_text(&super::unicode::lower(text), out),
        Value::AsciiCitext(text) => put_text(&text.to_ascii_lowercase(), out),
        Value::Bytes(bytes) => put_bytes(bytes, out),
        Value::Jsonb(text) => match json::parse(text) {
            // As a whole value, the empty array is less than all scalars.
            Ok(Json::Array(values)) if values.is_empty() => out.push(0),
            Ok(json) => put_json(&json, out),
            Err(_) => put_text(text, out),
        },
        Value::Record(fields) => put_list(fields, out),
        Value::Packed(kind, parts) => put_list(kind.compared(parts), out),
        Value::Array(array) => {
            put_list(&array.unpadded().values, out);
            out.push(array.dimensions.len() as u8);
            let lengths = array.dimensions.iter().map(|dimension| dimension.0);
            let bounds = array.dimensions.iter().map(|dimension| dimension.1);
            out.extend(
                lengths
                    .chain(bounds)
                    .flat_map(|number| (number ^ i32::MIN).to_be_bytes()),
            );
        }
    }
}

fn put_integer(number: i64, out: &mut Vec<u8>) {
    out.extend((number ^ i64::MIN).to_be_bytes());
}

/// Appends a text and a terminating zero byte, which texts never contain.
fn put_text(text: &str, out: &mut Vec<u8>) {
    out.extend(text.as_bytes());
    out.push(0);
}

fn put_bytes(bytes: &[u8], out: &mut Vec<u8>) {
    let (groups, rest) = bytes.as_chunks::<GROUP_BYTES>();
    for group in groups.iter().map(|group| &group[..]).chain([rest]) {
        out.extend(group);
        out.resize(out.len() + GROUP_BYTES - group.len(), 0);
        out.push(group.len() as u8);
    }
}

/// Appends a list so that it sorts after its prefixes, and NULL after all values.
fn put_list(values: &[Value], out: &mut Vec<u8>) {
    for value in values {
        out.push(1 + u8::from(value.is_null()));
        put(value, out);
    }
    out.push(0);
}

/// Appends a numeric: its class, the position of its first digit, and pairs of digits. Position
/// and digits are inverted in negative numbers.
fn put_numeric(number: &Numeric, out: &mut Vec<u8>) {
    let (digits, scale) = match number {
        Numeric::NegativeInfinity => return out.push(0),
        Numeric::PositiveInfinity => return out.push(4),
        Numeric::NaN => return out.push(5),
        _ if number.is_zero() => return out.push(2),
        Numeric::Finite { digits, scale } => (digits.magnitude().to_string(), *scale),
    };
    let (class, mask) = if number.signum() < 0 {
        (1, 0xff)
    } else {
        (3, 0)
    };
    let exponent = ((digits.len() as i32 - i32::from(scale)) ^ i32::MIN).to_be_bytes();
    let pairs = digits.trim_end_matches('0').as_bytes().chunks(2);
    let pairs =
        pairs.map(|pair| 1 + 10 * (pair[0] - b'0') + pair.get(1).map_or(0, |digit| digit - b'0'));
    out.push(class);
    out.extend(
        exponent
            .into_iter()
            .chain(pairs)
            .chain([0])
            .map(|byte| byte ^ mask),
    );
}

fn put_json(json: &Json, out: &mut Vec<u8>) {
    out.push(1 + json.rank());
    match json {
        Json::Null => {}
        Json::String(text) => put_text(text, out),
        Json::Number(number) => put_numeric(number, out),
        Json::Bool(boolean) => out.push(u8::from(*boolean)),
        Json::Array(values) => {
            out.extend((values.len() as u32).to_be_bytes());
            values.iter().for_each(|value| put_json(value, out));
        }
        Json::Object(pairs) => {
            out.extend((pairs.len() as u32).to_be_bytes());
            for (key, value) in pairs {
                put_text(key, out);
                put_json(value, out);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::compare::compare_lists;
    use crate::settings::Io;
    use crate::{testing, text};

    const VALUES: [(&str, &str); 10] = [
        ("int8", "-9223372036854775808|-1|0|255|256"),
        ("float8", "-Infinity|-1.5|-5e-324|-0|0|1e300|Infinity|NaN"),
        (
            "numeric",
            "-Infinity|-100|-1.51|-1.50|-1.5|-0.001|0|0.00|0.1|1|1.001|9.9|10|1e40|Infinity|NaN",
        ),
        ("text", "|a|a |a\u{1}|ab|B|ä"),
        (
            "bytea",
            "|\\x00|\\x0000|\\x0000000000000000|\\x000000000000000000|\\x01|\\xff",
        ),
        ("date", "-infinity|0044-03-15 BC|2000-01-01|infinity"),
        ("interval", "-1 day|0|1 mon|30 days|721 hours"),
        (
            "jsonb",
            r#"[]|null|""|"a"|1|1.0|-2|true|[[]]|[null]|[1,2]|[3]|{}|{"b":1}|{"aa":1}|{"b":[]}"#,
        ),
        (
            "int4[]",
            "{}|{1}|{1,2}|{{1,2}}|{{1},{2}}|[0:1]={1,2}|{NULL}|{1,NULL}|{-1}",
        ),
        ("text[]", r#"{}|{""}|{"",""}|{a}|{a,b}|{ab}|{NULL}"#),
    ];

    #[test]
    fn bytes_sort_as_keys_do() {
        for (ty, texts) in VALUES {
            let ty = testing::ty(ty);
            let values = texts
                .split('|')
                .map(|literal| text::input(literal, &ty, Io::stored()).unwrap());
            let with_second = |value: Value| {
                [i64::MIN, i64::MAX].map(|integer| [value.clone(), Value::Int(integer)])
            };
            let keys: Vec<_> = values.flat_map(with_second).collect();
            for a in &keys {
                for b in &keys {
                    assert_eq!(
                        encode(a).cmp(&encode(b)),
                        compare_lists(a, b),
                        "{a:?} {b:?}"
                    );
                }
            }
        }
    }
}
