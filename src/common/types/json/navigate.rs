//! Access to parts of JSON text without parsing all of it: `->`, `->>`, paths.
//!
//! The text must be valid JSON. For other text the result is `None` or a
//! meaningless slice, but never a panic.

use std::borrow::Cow;

use pyql_base::error::{Error, Result, SqlState};

use super::{Json, parse};

/// The kind of a JSON value, determined by its first character.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum JsonKind {
    /// JSON's `null`, which is not SQL's NULL.
    Null,
    /// `true` or `false`.
    Bool,
    /// Starts with a digit or a minus sign.
    Number,
    /// Starts with a double quote.
    String,
    /// Starts with `[`.
    Array,
    /// Starts with `{`.
    Object,
}

impl JsonKind {
    /// The name that `json_typeof` returns.
    pub fn name(self) -> &'static str {
        match self {
            JsonKind::Null => "null",
            JsonKind::Bool => "boolean",
            JsonKind::Number => "number",
            JsonKind::String => "string",
            JsonKind::Array => "array",
            JsonKind::Object => "object",
        }
    }
}

/// Classifies valid JSON text by its first character.
pub fn kind(text: &str) -> JsonKind {
    match text.trim_start_matches(is_blank).as_bytes().first() {
        Some(b'{') => JsonKind::Object,
        Some(b'[') => JsonKind::Array,
        Some(b'"') => JsonKind::String,
        Some(b't' | b'f') => JsonKind::Bool,
        Some(b'n') | None => JsonKind::Null,
        Some(_) => JsonKind::Number,
    }
}

/// Returns the value of a key (`-> 'key'`). If a json text repeats the key, the
/// last value counts.
pub fn field<'a>(text: &'a str, key: &str) -> Option<&'a str> {
    if kind(text) != JsonKind::Object {
        return None;
    }
    let mut found = None;
    for (name, value) in JsonMembers::new(text) {
        let name = name?;
        let matches = if name.contains('\\') {
            unquote(name) == key
        } else {
            name.get(1..name.len().saturating_sub(1)) == Some(key)
        };
        if matches {
            found = Some(value);
        }
    }
    found
}

/// Returns the element at an index (`-> 1`); negative indexes count from the
/// end.
pub fn element(text: &str, index: i64) -> Option<&str> {
    if kind(text) != JsonKind::Array {
        return None;
    }
    let index = if index < 0 {
        JsonMembers::new(text).count() as i64 + index
    } else {
        index
    };
    JsonMembers::new(text)
        .nth(usize::try_from(index).ok()?)
        .map(|(_, value)| value)
}

/// Returns the value at a path (`#>`) of object keys and array indexes.
pub fn path<'a, 'b>(text: &'a str, steps: impl IntoIterator<Item = &'b str>) -> Option<&'a str> {
    steps
        .into_iter()
        .try_fold(text.trim_matches(is_blank), |value, step| {
            match kind(value) {
                JsonKind::Object => field(value, step),
                JsonKind::Array => element(value, step.trim().parse().ok()?),
                _ => None,
            }
        })
}

/// Returns a value as text (`->>`): a string without its quotes, `None` for
/// null, anything else unchanged.
pub fn as_text(value: &str) -> Option<Cow<'_, str>> {
    match kind(value) {
        JsonKind::Null => None,
        JsonKind::String => Some(unquote(value)),
        _ => Some(Cow::Borrowed(value)),
    }
}

/// `json_array_length`.
pub fn array_length(text: &str) -> Result<i64> {
    let cannot = |what| {
        Error::new(
            SqlState::INVALID_PARAMETER_VALUE,
            format!("cannot get array length of a {what}"),
        )
    };
    match kind(text) {
        JsonKind::Array => Ok(JsonMembers::new(text).count() as i64),
        JsonKind::Object => Err(cannot("non-array")),
        _ => Err(cannot("scalar")),
    }
}

/// The elements of an array; nothing for other values.
pub fn elements(text: &str) -> impl Iterator<Item = &str> {
    let is_array = kind(text) == JsonKind::Array;
    let members = is_array.then(|| JsonMembers::new(text));
    members.into_iter().flatten().map(|(_, value)| value)
}

/// The keys and values of an object in the order of the text; nothing for other
/// values.
pub fn entries(text: &str) -> impl Iterator<Item = (Cow<'_, str>, &str)> {
    JsonMembers::new(text).filter_map(|(name, value)| name.map(|name| (unquote(name), value)))
}

/// The content of a JSON string.
fn unquote(value: &str) -> Cow<'_, str> {
    let value = value.trim_matches(is_blank);
    let inner = value
        .strip_prefix('"')
        .and_then(|rest| rest.strip_suffix('"'))
        .unwrap_or(value);
    if !inner.contains('\\') {
        return Cow::Borrowed(inner);
    }
    match parse(value) {
        Ok(Json::String(text)) => Cow::Owned(text),
        // A json value may contain escapes that text cannot represent (\u0000).
        _ => Cow::Borrowed(inner),
    }
}

/// Iterates over a container: the quoted key (of an object) and the text of
/// each value.
struct JsonMembers<'a> {
    text: &'a str,
    at: usize,
    object: bool,
}

impl<'a> JsonMembers<'a> {
    fn new(text: &'a str) -> JsonMembers<'a> {
        let kind = kind(text);
        let start = text.len() - text.trim_start_matches(is_blank).len();
        let at = match kind {
            JsonKind::Object | JsonKind::Array => start + 1,
            _ => text.len(),
        };
        JsonMembers {
            text,
            at,
            object: kind == JsonKind::Object,
        }
    }

    fn skip_blanks(&mut self) {
        let rest = &self.text[self.at..];
        self.at = self.text.len() - rest.trim_start_matches(is_blank).len();
    }

    fn take_value(&mut self) -> &'a str {
        self.skip_blanks();
        let start = self.at;
        self.at += value_length(&self.text.as_bytes()[start..]);
        &self.text[start..self.at]
    }
}

impl<'a> Iterator for JsonMembers<'a> {
    type Item = (Option<&'a str>, &'a str);

    fn next(&mut self) -> Option<Self::Item> {
        self.skip_blanks();
        if self.text.as_bytes().get(self.at) == Some(&b',') {
            self.at += 1;
        }
        self.skip_blanks();
        if matches!(self.text.as_bytes().get(self.at), None | Some(b'}' | b']')) {
            return None;
        }
        let name = if self.object {
            let name = self.take_value();
            self.skip_blanks();
            if self.text.as_bytes().get(self.at) == Some(&b':') {
                self.at += 1;
            }
            Some(name)
        } else {
            None
        };
        let value = self.take_value();
        (!value.is_empty()).then_some((name, value))
    }
}

/// The length of the value at the start of the bytes.
fn value_length(bytes: &[u8]) -> usize {
    let mut depth = 0_usize;
    let mut quoted = false;
    let mut escaped = false;
    for (at, byte) in bytes.iter().enumerate() {
        if quoted {
            match byte {
                _ if escaped => escaped = false,
                b'\\' => escaped = true,
                b'"' => {
                    quoted = false;
                    if depth == 0 {
                        return at + 1;
                    }
                }
                _ => {}
            }
            continue;
        }
        match byte {
            b'"' if depth == 0 && at > 0 => return at,
            b'"' => quoted = true,
            b'{' | b'[' => depth += 1,
            b'}' | b']' if depth == 0 => return at,
            b'}' | b']' => {
                depth -= 1;
                if depth == 0 {
                    return at + 1;
                }
            }
            b',' | b':' | b' ' | b'\t' | b'\n' | b'\r' if depth == 0 => return at,
            _ => {}
        }
    }
    bytes.len()
}

fn is_blank(c: char) -> bool {
    matches!(c, ' ' | '\t' | '\n' | '\r')
}
