//! Writes result rows as JSON directly into the body of a response.
//!
//! Numbers keep all their digits. Values that JSON cannot represent (NaN,
//! infinities) are strings. If a text column contains a complete JSON object or
//! array, the table routes return it as that value, because clients' objects are stored as text.

use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use pyql_expression::context::Context;
use pyql_expression::evaluate::cast;
use pyql_expression::query::OutputColumn;
use pyql_types::nested::printed_bytes;
use pyql_types::settings::{Io, Settings};
use pyql_types::{Array, Type, Value, text};
use serde::de::IgnoredAny;

/// A deeper text is returned as a string. Anybody who can enter a text could otherwise make a table's
/// responses too deep for the parsers of its clients, some of which stop at 64 levels.
const STRUCTURE_DEPTH_MAX: usize = 48;

/// Converts the rows of one result into JSON objects.
pub struct RowEncoder {
    /// The members, sorted by key: the text `"key":`, the position in the row,
    /// and the type.
    members: Vec<(String, usize, Type)>,
    settings: Settings,
    /// Finds the names that types such as regclass print.
    names: Option<Arc<Context>>,
    /// The names of the columns as a JSON array, if rows are arrays of texts instead of objects.
    columns: Option<String>,
    json_text: JsonText,
}

/// How a text that is a complete JSON object or array is returned.
#[derive(Clone, Copy, PartialEq)]
pub enum JsonText {
    /// As that object or array, as on the table routes.
    Embedded,
    /// As a string, like any other text.
    Quoted,
}

impl RowEncoder {
    /// Creates an encoder from the `keys` and `types` of the columns.
    pub fn new<'a>(
        keys: impl Iterator<Item = &'a str>,
        types: impl Iterator<Item = Type>,
        json_text: JsonText,
    ) -> RowEncoder {
        let mut members: Vec<(&str, usize, Type)> = keys
            .zip(types)
            .enumerate()
            .map(|(position, (key, ty))| (key, position, ty))
            .collect();
        members.sort_by(|a, b| a.0.cmp(b.0));
        let members = members.into_iter().map(|(key, position, ty)| {
            let mut name = String::new();
            print_text(key, &mut name);
            name.push(':');
            (name, position, ty)
        });
        RowEncoder {
            members: members.collect(),
            // The default settings, so that responses do not depend on a
            // session's settings.
            settings: Settings::default(),
            names: None,
            columns: None,
            json_text,
        }
    }

    /// Creates an encoder for rows that are arrays of the texts that psql would show.
    pub(crate) fn of_texts(columns: &[OutputColumn], settings: &Settings) -> RowEncoder {
        let names = columns.iter().map(|column| column.name.as_str());
        let members = columns.iter().enumerate();
        let members =
            members.map(|(position, column)| (String::new(), position, column.ty.clone()));
        RowEncoder {
            members: members.collect(),
            settings: settings.clone(),
            names: None,
            columns: Some(names.collect::<serde_json::Value>().to_string()),
            json_text: JsonText::Quoted,
        }
    }

    /// The beginning of a response, up to its first row.
    pub(crate) fn head(&self) -> String {
        match &self.columns {
            Some(columns) => format!("{{\"columns\":{columns},\"data\":["),
            None => String::from("{\"data\":["),
        }
    }

    pub(crate) fn with_names(self, names: Option<Arc<Context>>) -> RowEncoder {
        RowEncoder { names, ..self }
    }

    /// The approximate size of the text of a row, in bytes.
    pub(crate) fn row_bytes(&self, row: &[Value]) -> usize {
        let members = self.members.iter();
        printed_bytes(members.filter_map(|(_, position, ty)| Some((row.get(*position)?, ty))))
    }

    /// Appends a row.
    pub fn row(&self, row: &[Value], out: &mut String) {
        let is_texts = self.columns.is_some();
        out.push(if is_texts { '[' } else { '{' });
        for (number, (name, position, ty)) in self.members.iter().enumerate() {
            if number > 0 {
                out.push(',');
            }
            out.push_str(name);
            let value = row.get(*position).unwrap_or(&Value::Null);
            let named = self
                .names
                .as_ref()
                .and_then(|names| cast::with_names(value, ty, names));
            let value = named.as_ref().unwrap_or(value);
            match value {
                _ if is_texts && !value.is_null() => print_text(&self.printed(value, ty), out),
                // An element of an array stays a string, or it would come back as a dimension.
                Value::Text(text) | Value::Citext(text) | Value::AsciiCitext(text)
                    if self.json_text == JsonText::Embedded && is_structure(text) =>
                {
                    out.push_str(text.trim());
                }
                _ => self.value(value, ty, out),
            }
        }
        out.push(if is_texts { ']' } else { '}' });
    }

    fn value(&self, value: &Value, ty: &Type, out: &mut String) {
        match value {
            Value::Null => out.push_str("null"),
            Value::Bool(true) => out.push_str("true"),
            Value::Bool(false) => out.push_str("false"),
            Value::Int(number) if ty.is_integer() || *ty == Type::Oid => {
                out.push_str(&number.to_string());
            }
            Value::Float(number) if number.is_finite() => {
                let start = out.len();
                self.print(value, ty, out);
                if !out[start..].contains(['.', 'e']) {
                    out.push_str(".0");
                }
            }
            Value::Numeric(_) => {
                let printed = self.printed(value, ty);
                if printed.starts_with(|first: char| first == '-' || first.is_ascii_digit())
                    && printed.ends_with(|last: char| last.is_ascii_digit())
                {
                    out.push_str(&printed);
                } else {
                    print_text(&printed, out);
                }
            }
            // Only char(n) is printed differently from how it is stored: it is
            // padded.
            Value::Text(text) if !matches!(ty, Type::Char(_)) => print_text(text, out),
            Value::Json(text) | Value::Jsonb(text) => out.push_str(text.trim()),
            Value::Bytes(bytes) => print_text(&STANDARD.encode(bytes), out),
            Value::Timestamp(_) => print_text(&self.printed(value, ty).replacen(' ', "T", 1), out),
            Value::Timestamptz(_) => print_text(&self.utc(value, ty), out),
            Value::Array(array) => self.array(
                (array, array.element_in(ty)),
                0,
                &mut array.values.iter(),
                out,
            ),
            Value::Record(values) if ty.is_composite() => {
                let fields = ty.fields().into_iter().flat_map(|field| field.iter());
                RowEncoder::new(
                    fields.clone().map(|field| field.0.as_str()),
                    fields.map(|field| field.1.clone()),
                    self.json_text,
                )
                .row(values, out);
            }
            _ => print_text(&self.printed(value, ty), out),
        }
    }

    /// Converts `2024-01-31 10:00:00+00` into the format of ISO 8601.
    fn utc(&self, value: &Value, ty: &Type) -> String {
        let printed = self.printed(value, ty).replacen(' ', "T", 1);
        printed.replacen("+00", "+00:00", 1)
    }

    /// Appends one dimension of an array, which contains the next dimensions.
    fn array<'a>(
        &self,
        (array, element): (&Array, &Type),
        dimension: usize,
        values: &mut impl Iterator<Item = &'a Value>,
        out: &mut String,
    ) {
        let length = array
            .dimensions
            .get(dimension)
            .map_or(0, |(length, _)| *length);
        out.push('[');
        for number in 0..length {
            if number > 0 {
                out.push(',');
            }
            if dimension + 1 < array.dimensions.len() {
                // The trait object prevents an infinitely recursive iterator
                // type.
                let values: &mut dyn Iterator<Item = &'a Value> = values;
                self.array((array, element), dimension + 1, &mut { values }, out);
            } else {
                let value = values.next().unwrap_or(&Value::Null);
                self.value(value, element, out);
            }
        }
        out.push(']');
    }

    fn printed(&self, value: &Value, ty: &Type) -> String {
        let mut printed = String::new();
        self.print(value, ty, &mut printed);
        printed
    }

    fn print(&self, value: &Value, ty: &Type, out: &mut String) {
        let io = Io {
            settings: &self.settings,
            transaction_time: 0,
        };
        text::output(value, ty, io, out);
    }
}

/// Whether the text is a complete JSON object or array.
fn is_structure(text: &str) -> bool {
    let trimmed = text.trim_ascii();
    let framed = (trimmed.starts_with('{') && trimmed.ends_with('}'))
        || (trimmed.starts_with('[') && trimmed.ends_with(']'));
    framed && serde_json::from_str::<IgnoredAny>(trimmed).is_ok() && !is_too_deep(trimmed)
}

/// Whether valid JSON nests deeper than [`STRUCTURE_DEPTH_MAX`].
fn is_too_deep(json: &str) -> bool {
    let mut depth = 0;
    let mut is_in_string = false;
    let mut bytes = json.bytes();
    while let Some(byte) = bytes.next() {
        match byte {
            b'"' => is_in_string = !is_in_string,
            b'\\' => drop(bytes.next()),
            _ if is_in_string => {}
            b'[' | b'{' if depth == STRUCTURE_DEPTH_MAX => return true,
            b'[' | b'{' => depth += 1,
            b']' | b'}' => depth -= 1,
            _ => {}
        }
    }
    false
}

/// Appends a JSON string with its quotes.
fn print_text(text: &str, out: &mut String) {
    out.push('"');
    let mut plain = 0;
    for (at, byte) in text.bytes().enumerate() {
        let escaped = match byte {
            b'"' => "\\\"",
            b'\\' => "\\\\",
            b'\n' => "\\n",
            b'\r' => "\\r",
            b'\t' => "\\t",
            0..=0x1f => "",
            _ => continue,
        };
        out.push_str(&text[plain..at]);
        if escaped.is_empty() {
            out.push_str(&format!("\\u{byte:04x}"));
        } else {
            out.push_str(escaped);
        }
        plain = at + 1;
    }
    out.push_str(&text[plain..]);
    out.push('"');
}

#[cfg(test)]
mod tests {
    use super::*;

    fn input(text: &str, ty: &Type) -> Value {
        let settings = Settings::default();
        let io = Io {
            settings: &settings,
            transaction_time: 0,
        };
        text::input(text, ty, io).unwrap()
    }

    #[test]
    fn values() {
        let int_array = Type::Array(Box::new(Type::Int4));
        let cases = [
            ("9007199254740993", Type::Int8, "9007199254740993"),
            ("t", Type::Bool, "true"),
            ("33.16", Type::Float8, "33.16"),
            ("5", Type::Float8, "5.0"),
            ("1e300", Type::Float8, "1e+300"),
            ("NaN", Type::Float8, "\"NaN\""),
            ("-Infinity", Type::Float8, "\"-Infinity\""),
            ("1.10", Type::NUMERIC, "1.10"),
            (
                "-12345678901234567890.5",
                Type::NUMERIC,
                "-12345678901234567890.5",
            ),
            ("NaN", Type::NUMERIC, "\"NaN\""),
            ("-Infinity", Type::NUMERIC, "\"-Infinity\""),
            ("a\"\\\n\u{1}é", Type::Text, "\"a\\\"\\\\\\n\\u0001é\""),
            (
                "{\"b\": 1, \"a\": [2]}",
                Type::Text,
                "{\"b\": 1, \"a\": [2]}",
            ),
            ("[1, 2.50]", Type::Text, "[1, 2.50]"),
            ("{}", Type::VARCHAR, "{}"),
            ("{not json}", Type::Text, "\"{not json}\""),
            ("} a", Type::Text, "\"} a\""),
            ("5", Type::Text, "\"5\""),
            ("{\"a\": 1}", Type::Jsonb, "{\"a\": 1}"),
            ("\"x\"", Type::Json, "\"x\""),
            ("\\x0102", Type::Bytea, "\"AQI=\""),
            ("2024-01-31", Type::Date, "\"2024-01-31\""),
            ("10:00:01.5", Type::TIME, "\"10:00:01.5\""),
            (
                "2024-01-31 10:00",
                Type::TIMESTAMP,
                "\"2024-01-31T10:00:00\"",
            ),
            (
                "2024-01-31 10:00+02",
                Type::TIMESTAMPTZ,
                "\"2024-01-31T08:00:00+00:00\"",
            ),
            (
                "0044-03-15 10:00+00 BC",
                Type::TIMESTAMPTZ,
                "\"0044-03-15T10:00:00+00:00 BC\"",
            ),
            ("infinity", Type::TIMESTAMPTZ, "\"infinity\""),
            ("1 day 02:00", Type::INTERVAL, "\"1 day 02:00:00\""),
            ("{{1,2},{NULL,4}}", int_array.clone(), "[[1,2],[null,4]]"),
            ("{}", int_array, "[]"),
            ("{[1]}", Type::Array(Box::new(Type::Text)), "[\"[1]\"]"),
        ];
        for (text, ty, expected) in cases {
            let encoder = RowEncoder::new(
                ["v"].into_iter(),
                [ty.clone()].into_iter(),
                JsonText::Embedded,
            );
            let mut out = String::new();
            encoder.row(&[input(text, &ty)], &mut out);
            assert_eq!(out, format!("{{\"v\":{expected}}}"), "{text} as {ty}");
        }
    }

    #[test]
    fn deep_text_is_no_structure() {
        let nested = |depth| format!(r#"{}"\"[["{}"#, "[".repeat(depth), "]".repeat(depth));
        assert!(is_structure(&nested(STRUCTURE_DEPTH_MAX)));
        assert!(!is_structure(&nested(STRUCTURE_DEPTH_MAX + 1)));
    }

    #[test]
    fn keys_are_sorted() {
        let encoder = RowEncoder::new(
            ["b", "a\"", "B"].into_iter(),
            [Type::Bool, Type::Bool, Type::Bool].into_iter(),
            JsonText::Quoted,
        );
        let mut out = String::new();
        encoder.row(
            &[Value::Bool(true), Value::Null, Value::Bool(false)],
            &mut out,
        );
        assert_eq!(out, "{\"B\":false,\"a\\\"\":null,\"b\":true}");
    }
}
