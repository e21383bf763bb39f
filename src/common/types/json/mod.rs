//! json and jsonb: validation, jsonb's canonical text, order and containment.
//!
//! A json value is the text as entered. A jsonb value is canonical text: keys
//! sorted by length and then by bytes, only the last of equal keys, numbers as
//! numeric prints them, and `", "` and `": "` as separators. Every part of
//! canonical text is canonical itself, so navigation (see [`navigate`]) returns
//! slices.

pub mod build;
pub mod change;
pub mod mysql;
pub mod navigate;
pub mod parse;

use std::borrow::Cow;
use std::cmp::Ordering;
use std::fmt::Write;
use std::sync::Arc;

use pyql_base::error::Result;
use pyql_base::limits::{checkpoint, sorted, spend};

use super::numeric::Numeric;

pub use parse::{parse, validate};

/// The work that printing or comparing one value counts as.
const VALUE_UNITS: usize = 8;

/// A parsed jsonb value; objects are sorted and without duplicates.
#[derive(Clone, Debug, PartialEq)]
pub enum Json {
    /// JSON's `null`, which is not SQL's NULL.
    Null,
    /// `true` or `false`.
    Bool(bool),
    /// An exact decimal number.
    Number(Numeric),
    /// A string, with its escapes decoded.
    String(String),
    /// The elements, in order.
    Array(Vec<Json>),
    /// The keys and values, in jsonb's key order.
    Object(Vec<(String, Json)>),
}

/// The canonical text of a jsonb value; 22P02 if the input is not valid JSON.
pub fn canonical(text: &str) -> Result<Arc<str>> {
    Ok(parse(text)?.to_text().into())
}

/// Orders two jsonb values, given as canonical texts, as PostgreSQL does.
pub fn compare(a: &str, b: &str) -> Ordering {
    if a == b {
        return Ordering::Equal;
    }
    match (parse(a), parse(b)) {
        (Ok(a), Ok(b)) => a.compare(&b),
        // Not canonical text: any order is acceptable as long as it is fixed.
        _ => a.cmp(b),
    }
}

/// A text that is equal for two jsonb values exactly if SQL considers them
/// equal: 1.0 becomes 1.
pub(crate) fn key_form(text: &str) -> Cow<'_, str> {
    // Without a fraction there are no superfluous digits.
    if !text.contains('.') {
        return Cow::Borrowed(text);
    }
    match parse(text) {
        Ok(mut json) => {
            json.trim_numbers();
            Cow::Owned(json.to_text())
        }
        Err(_) => Cow::Borrowed(text),
    }
}

impl Json {
    /// Creates an object from pairs: sorts them and keeps the last of equal
    /// keys.
    pub fn object(pairs: Vec<(String, Json)>) -> Result<Json> {
        let pairs = sorted(pairs, |(a, _), (b, _)| key_order(a, b))?;
        // The sort is stable, so the last of equal keys in the input comes
        // last.
        let mut unique: Vec<(String, Json)> = Vec::with_capacity(pairs.len());
        for pair in pairs {
            match unique.last_mut() {
                Some(last) if last.0 == pair.0 => *last = pair,
                _ => unique.push(pair),
            }
        }
        Ok(Json::Object(unique))
    }

    /// The value of a key of an object.
    pub fn get(&self, key: &str) -> Option<&Json> {
        match self {
            Json::Object(pairs) => pairs
                .binary_search_by(|(k, _)| key_order(k, key))
                .ok()
                .map(|at| &pairs[at].1),
            _ => None,
        }
    }

    /// Canonical jsonb text.
    pub fn to_text(&self) -> String {
        let mut out = String::new();
        self.write(&mut out);
        out
    }

    /// Appends jsonb's canonical text. Stops early if the statement is cancelled.
    pub fn write(&self, out: &mut String) {
        // A statement that must end goes no further; the result is dropped.
        if spend(VALUE_UNITS).is_err() {
            return;
        }
        match self {
            Json::Null => out.push_str("null"),
            Json::Bool(value) => out.push_str(if *value { "true" } else { "false" }),
            Json::Number(number) => number.write(out),
            Json::String(text) => quote(text, out),
            Json::Array(values) => {
                out.push('[');
                for (i, value) in values.iter().enumerate() {
                    if i > 0 {
                        out.push_str(", ");
                    }
                    value.write(out);
                }
                out.push(']');
            }
            Json::Object(pairs) => {
                out.push('{');
                for (i, (key, value)) in pairs.iter().enumerate() {
                    if i > 0 {
                        out.push_str(", ");
                    }
                    quote(key, out);
                    out.push_str(": ");
                    value.write(out);
                }
                out.push('}');
            }
        }
    }

    /// PostgreSQL's order of whole jsonb values.
    pub fn compare(&self, other: &Json) -> Ordering {
        // At the top level a scalar counts as an array of one element, which
        // sorts before other arrays of one element; so `[]` sorts before every
        // scalar.
        match (self, other) {
            (Json::Array(values), scalar) if !scalar.is_container() => {
                values.len().cmp(&1).then(Ordering::Greater)
            }
            (scalar, Json::Array(values)) if !scalar.is_container() => {
                1.cmp(&values.len()).then(Ordering::Less)
            }
            _ => self.compare_inner(other),
        }
    }

    fn compare_inner(&self, other: &Json) -> Ordering {
        // Any other order than equal ends the comparison of a container.
        if spend(VALUE_UNITS).is_err() {
            return Ordering::Less;
        }
        match (self, other) {
            (Json::Bool(a), Json::Bool(b)) => a.cmp(b),
            (Json::Number(a), Json::Number(b)) => a.compare(b),
            (Json::String(a), Json::String(b)) => a.cmp(b),
            (Json::Array(a), Json::Array(b)) => a
                .len()
                .cmp(&b.len())
                .then_with(|| first_difference(a.iter().zip(b).map(|(a, b)| a.compare_inner(b)))),
            (Json::Object(a), Json::Object(b)) => a.len().cmp(&b.len()).then_with(|| {
                first_difference(
                    a.iter()
                        .zip(b)
                        .map(|(a, b)| a.0.cmp(&b.0).then_with(|| a.1.compare_inner(&b.1))),
                )
            }),
            _ => self.rank().cmp(&other.rank()),
        }
    }

    /// `@>`: whether `part` is contained, by structure and by equality of
    /// scalars.
    pub fn contains(&self, part: &Json) -> bool {
        match (self, part) {
            (Json::Array(values), scalar) if !scalar.is_container() => {
                values.iter().any(|value| value.equals(scalar))
            }
            _ => self.contains_inner(part),
        }
    }

    fn contains_inner(&self, part: &Json) -> bool {
        match (self, part) {
            (Json::Object(_), Json::Object(pairs)) => pairs
                .iter()
                .all(|(key, value)| self.get(key).is_some_and(|mine| mine.contains_inner(value))),
            // A statement that must end goes no further; the result is dropped.
            (Json::Array(values), Json::Array(parts)) => parts.iter().all(|part| {
                let may_go_on = spend(1 + values.len()).is_ok();
                may_go_on && values.iter().any(|value| value.contains_inner(part))
            }),
            _ => !self.is_container() && self.equals(part),
        }
    }

    /// `?`: whether the key exists in an object, or the string in an array, or
    /// the value is that string.
    pub fn exists(&self, key: &str) -> bool {
        let is_key = |json: &Json| matches!(json, Json::String(text) if text == key);
        match self {
            Json::Object(_) => self.get(key).is_some(),
            Json::Array(values) => values.iter().any(is_key),
            other => is_key(other),
        }
    }

    /// SQL's `=`, which compares numbers by value.
    pub fn equals(&self, other: &Json) -> bool {
        self.compare_inner(other).is_eq()
    }

    /// Whether the value is an array or an object.
    pub fn is_container(&self) -> bool {
        matches!(self, Json::Array(_) | Json::Object(_))
    }

    fn trim_numbers(&mut self) {
        match self {
            Json::Number(number) => *number = number.trimmed(),
            Json::Array(values) => values.iter_mut().for_each(Json::trim_numbers),
            Json::Object(pairs) => pairs.iter_mut().for_each(|pair| pair.1.trim_numbers()),
            _ => {}
        }
    }

    pub(super) fn rank(&self) -> u8 {
        match self {
            Json::Null => 0,
            Json::String(_) => 1,
            Json::Number(_) => 2,
            Json::Bool(_) => 3,
            Json::Array(_) => 4,
            Json::Object(_) => 5,
        }
    }
}

/// Appends a text as a JSON string.
pub fn quote(text: &str, out: &mut String) {
    out.push('"');
    let mut plain = 0;
    for (at, byte) in text.bytes().enumerate() {
        let escape = match byte {
            b'"' => "\\\"",
            b'\\' => "\\\\",
            b'\n' => "\\n",
            b'\r' => "\\r",
            b'\t' => "\\t",
            0x08 => "\\b",
            0x0c => "\\f",
            0x00..0x20 => "",
            _ => continue,
        };
        if checkpoint(0).is_err() {
            // The caller discards the text.
            return out.push('"');
        }
        out.push_str(&text[plain..at]);
        if escape.is_empty() {
            let _ = write!(out, "\\u{byte:04x}");
        } else {
            out.push_str(escape);
        }
        plain = at + 1;
    }
    out.push_str(&text[plain..]);
    out.push('"');
}

/// The order of keys within an object: shorter first, then by bytes.
fn key_order(a: &str, b: &str) -> Ordering {
    a.len().cmp(&b.len()).then_with(|| a.cmp(b))
}

fn first_difference(mut orders: impl Iterator<Item = Ordering>) -> Ordering {
    orders
        .find(|order| order.is_ne())
        .unwrap_or(Ordering::Equal)
}

#[cfg(test)]
mod tests;
