//! Prints MySQL's binary JSON with the values that a query would return, and writes documents.
//!
//! The driver's own conversion makes strings of decimals, and gives other numbers another scale.

use std::io;

use mysql_common::binlog::jsonb::{JsonContainer, JsonDom, JsonNumber, JsonScalar, Value};
use pyql_types::json::mysql::{double_text, stored_double, stored_number};
use pyql_types::json::{self, Json, quote};

use crate::column_types::Literal;

/// The number of characters after which the server breaks a line of base 64.
const LINE_CHARACTERS: usize = 76;

/// The maximum depth of a document. MySQL allows 100 levels.
const DEPTH_MAX: usize = 128;

/// Prints a document that was read from this number of bytes.
pub(super) fn text(document: Value<'_>, mut bytes: usize) -> io::Result<String> {
    check_size(&document, 0, &mut bytes)?;
    Ok(print(&document.parse()?))
}

/// Writes a document so that the server stores exactly its numbers. The server's parser for JSON rounds
/// the last digit of a long number wrongly and knows no decimals, so such numbers are written in SQL.
pub(super) fn literal(text: &str) -> Option<String> {
    let mut replacements = String::new();
    let mut left = Vec::new();
    if has_doubtful_number(text) {
        left.push(("$".to_owned(), json::parse(text).ok()?));
    }
    while let Some((path, value)) = left.pop() {
        match value {
            Json::Array(items) => {
                let items = items.into_iter().enumerate();
                left.extend(items.map(|(at, item)| (format!("{path}[{at}]"), item)));
            }
            Json::Object(members) => {
                let members = members.into_iter();
                left.extend(members.map(|(key, own)| (format!("{path}.{}", string(&key)), own)));
            }
            Json::Number(number) => {
                let digits = number.to_string();
                let path = Literal::text(&path);
                match stored_double(&number) {
                    _ if !has_doubtful_number(&digits) => {}
                    Some(double) if stored_number(&number).to_string() == digits => {
                        replacements += &format!(", {path}, {double:e}");
                    }
                    Some(_) => replacements += &format!(", {path}, {digits}"),
                    None => {}
                }
            }
            Json::Null | Json::Bool(_) | Json::String(_) => {}
        }
    }
    let document = format!("CAST({} AS JSON)", Literal::text(text));
    Some(if replacements.is_empty() {
        document
    } else {
        format!("json_replace({document}{replacements})")
    })
}

/// Whether a text may have a number that the server's parser would change.
pub(super) fn has_doubtful_number(text: &str) -> bool {
    let mut numbers = text.split(|character: char| !character.is_ascii_digit() && character != '.');
    numbers.any(|number| {
        let fraction = number.split_once('.').unwrap_or_default().1;
        number.len() > f64::DIGITS as usize || fraction.len() > 1 && fraction.ends_with('0')
    })
}

/// The driver recurses without a limit, and lets several offsets point to the same value. In a
/// valid document each inner value takes at least one of the bytes that are `left`.
fn check_size(value: &Value<'_>, depth: usize, left: &mut usize) -> io::Result<()> {
    let mut check = |inner: Value<'_>| {
        if depth >= DEPTH_MAX || *left == 0 {
            return Err(io::Error::new(
                io::ErrorKind::InvalidData,
                "a JSON document is malformed",
            ));
        }
        *left -= 1;
        check_size(&inner, depth + 1, left)
    };
    match value {
        Value::SmallArray(items) => items.iter().try_for_each(|element| check(element?)),
        Value::LargeArray(items) => items.iter().try_for_each(|element| check(element?)),
        Value::SmallObject(members) => members.iter().try_for_each(|member| check(member?.1)),
        Value::LargeObject(members) => members.iter().try_for_each(|member| check(member?.1)),
        _ => Ok(()),
    }
}

fn print(value: &JsonDom) -> String {
    match value {
        JsonDom::Container(JsonContainer::Array(items)) => {
            format!(
                "[{}]",
                items.iter().map(print).collect::<Vec<_>>().join(", ")
            )
        }
        JsonDom::Container(JsonContainer::Object(members)) => {
            let members = members
                .iter()
                .map(|(key, value)| format!("{}: {}", string(key), print(value)));
            format!("{{{}}}", members.into_iter().collect::<Vec<_>>().join(", "))
        }
        JsonDom::Scalar(JsonScalar::Null) => "null".to_owned(),
        JsonDom::Scalar(JsonScalar::Boolean(boolean)) => boolean.to_string(),
        JsonDom::Scalar(JsonScalar::Number(scalar)) => number(scalar),
        JsonDom::Scalar(JsonScalar::String(text)) => string(text),
        JsonDom::Scalar(JsonScalar::DateTime(time)) => format!("\"{time:.6}\""),
        JsonDom::Scalar(JsonScalar::Opaque(opaque)) => string(&in_lines(&opaque.to_string())),
    }
}

fn number(value: &JsonNumber) -> String {
    match value {
        JsonNumber::Decimal(decimal) => decimal.to_string(),
        JsonNumber::Double(double) => double_text(*double),
        JsonNumber::Int(integer) => integer.to_string(),
        JsonNumber::Uint(integer) => integer.to_string(),
    }
}

fn string(text: &str) -> String {
    let mut quoted = String::new();
    quote(text, &mut quoted);
    quoted
}

/// Breaks the lines of a text such as `base64:type15:yv4=`.
fn in_lines(opaque: &str) -> String {
    let (kind, encoded) = opaque.rsplit_once(':').unwrap_or_default();
    let lines = encoded.as_bytes().chunks(LINE_CHARACTERS);
    let lines: Vec<_> = lines.map(String::from_utf8_lossy).collect();
    format!("{kind}:{}", lines.join("\n"))
}

#[cfg(test)]
mod tests {
    use base64::Engine;
    use base64::engine::general_purpose::STANDARD;
    use mysql_common::io::ParseBuf;

    use super::*;

    #[test]
    fn logged_document_has_the_values_that_mysql_prints() {
        // From the binary log of MySQL 9.6.
        let logged = "AAcAeAA1AAEANgABADcAAQA4AAEAOQABADoAAgA8AAUAD0EAD0UAD08AD1UAD18AD2gAD3IAYmRudHp0c3ByaWNlDwLK/goIAAAAAABEpRn2\
            BAMCf80LCOBe+Hzv////9gcLAoAAAAAADAgAAAAFMUSlGfYEBAKTYw==";
        let bytes = STANDARD.decode(logged).unwrap();
        let value = ParseBuf(&bytes).parse::<Value<'_>>(()).unwrap();
        assert_eq!(
            text(value, bytes.len()).unwrap(),
            r#"{"b": "base64:type15:yv4=", "d": "2020-01-02", "n": -0.50, "price": 19.99, "t": "-01:02:03.500000", "ts": "2020-01-02 03:04:05.000000", "z": 0.00}"#
        );
    }

    #[test]
    fn deep_documents_and_shared_values_are_refused() {
        // Nested arrays, in each of which all elements have the same offset.
        let nested = |levels: usize, count: u8| {
            let mut bytes = vec![0, 0, 4, 0];
            for _ in 0..levels {
                let offset = 4 + 3 * count;
                let [low, high, ..] = (usize::from(offset) + bytes.len()).to_le_bytes();
                let entries = [2, offset, 0].repeat(usize::from(count));
                bytes = [vec![count, 0, low, high], entries, bytes].concat();
            }
            bytes.insert(0, 2);
            text(
                ParseBuf(&bytes).parse::<Value<'_>>(()).unwrap(),
                bytes.len(),
            )
        };
        assert!(nested(100, 1).is_ok());
        assert!(nested(9000, 1).is_err());
        assert!(nested(60, 2).is_err());
    }

    #[test]
    fn doubles_keep_the_scale_that_mysql_prints() {
        let printed = [100.0, 1e15, 1.5e-16].map(|double| number(&JsonNumber::Double(double)));
        assert_eq!(printed, ["100.0", "1e15", "1.5e-16"]);
    }
}
