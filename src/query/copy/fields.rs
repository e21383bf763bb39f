//! Splits a line of the text or CSV format into its fields.

use std::borrow::Cow;

use pyql_base::error::Result;
use pyql_parser::keywords::CopyFormat;
use pyql_plan::statement::CopyOptions;
use pyql_types::encoding::{Encoding, utf8};

use crate::malformed;

/// A field before it is converted to its type.
#[derive(Debug, PartialEq)]
pub(crate) enum Field<'a> {
    Null,
    /// The text of the option DEFAULT.
    Default,
    /// The text without quotes and escapes.
    Text(Cow<'a, str>),
}

/// The fields of a line, of which there is at least one.
pub(crate) struct Fields<'a> {
    options: &'a CopyOptions,
    /// `None` after the last field.
    rest: Option<&'a str>,
}

impl<'a> Fields<'a> {
    pub(crate) fn new(line: &'a [u8], options: &'a CopyOptions) -> Result<Fields<'a>> {
        let rest = Some(utf8(line)?);
        Ok(Fields { options, rest })
    }

    /// Returns the first field of the text format, and its length in the line.
    fn escaped(&self, line: &'a str) -> Result<(Field<'a>, usize)> {
        let bytes = line.as_bytes();
        let mut has_escapes = false;
        let mut end = 0;
        while end < bytes.len() && bytes[end] != self.options.delimiter {
            if bytes[end] == b'\\' {
                has_escapes = true;
                end += 1;
            }
            end += 1;
        }
        // A backslash at the end of the data escapes nothing, and is dropped.
        let raw = if end > bytes.len() {
            &line[..line.len() - 1]
        } else {
            &line[..end]
        };
        let field = match self.plain(raw) {
            Field::Text(_) if has_escapes => {
                let unescaped = unescape(raw.as_bytes());
                let text = utf8(&unescaped)?;
                if text.contains('\0') {
                    return Err(Encoding::UTF8.invalid(&[0]));
                }
                Field::Text(Cow::Owned(text.to_owned()))
            }
            field => field,
        };
        Ok((field, end))
    }

    /// Returns the first field of CSV, and its length in the line. Quotes may enclose any parts of it.
    fn quoted(&self, line: &'a str) -> Result<(Field<'a>, usize)> {
        let options = self.options;
        let bytes = line.as_bytes();
        let mut text = String::new();
        let mut start = 0;
        loop {
            let mut end = start;
            while end < bytes.len()
                && bytes[end] != options.delimiter
                && bytes[end] != options.quote
            {
                end += 1;
            }
            let is_last = bytes.get(end) != Some(&options.quote);
            if is_last && start == 0 {
                return Ok((self.plain(&line[..end]), end));
            }
            text.push_str(&line[start..end]);
            if is_last {
                return Ok((Field::Text(Cow::Owned(text)), end));
            }
            start = self.unquote(line, end + 1, &mut text)?;
        }
    }

    /// Appends the text from `start` up to the closing quote, and returns the position after that.
    fn unquote(&self, line: &str, mut start: usize, text: &mut String) -> Result<usize> {
        let CopyOptions { quote, escape, .. } = *self.options;
        let bytes = line.as_bytes();
        let mut at = start;
        while at < bytes.len() {
            let is_escaped = |next: &u8| *next == quote || *next == escape;
            if bytes[at] == escape && bytes.get(at + 1).is_some_and(is_escaped) {
                text.push_str(&line[start..at]);
                at += 1;
                start = at;
            } else if bytes[at] == quote {
                text.push_str(&line[start..at]);
                return Ok(at + 1);
            }
            at += 1;
        }
        Err(malformed("unterminated CSV quoted field"))
    }

    fn plain(&self, raw: &'a str) -> Field<'a> {
        if raw == self.options.null {
            Field::Null
        } else if self.options.default.as_deref() == Some(raw) {
            Field::Default
        } else {
            Field::Text(Cow::Borrowed(raw))
        }
    }
}

impl<'a> Iterator for Fields<'a> {
    type Item = Result<Field<'a>>;

    fn next(&mut self) -> Option<Result<Field<'a>>> {
        let line = self.rest.take()?;
        let first = match self.options.format {
            CopyFormat::Csv => self.quoted(line),
            _ => self.escaped(line),
        };
        Some(first.map(|(field, length)| {
            self.rest = line.get(length + 1..);
            field
        }))
    }
}

fn unescape(raw: &[u8]) -> Vec<u8> {
    let mut field = Vec::with_capacity(raw.len());
    let mut rest = raw;
    while let Some((&byte, after)) = rest.split_first() {
        rest = after;
        if byte != b'\\' {
            field.push(byte);
            continue;
        }
        let Some((&escaped, after)) = rest.split_first() else {
            break;
        };
        rest = after;
        match escaped {
            b'b' => field.push(8),
            b'f' => field.push(12),
            b'n' => field.push(b'\n'),
            b'r' => field.push(b'\r'),
            b't' => field.push(b'\t'),
            b'v' => field.push(11),
            b'0'..=b'7' => {
                let (more, after) = digits(rest, 8, 2, u32::from(escaped - b'0'));
                field.push(more as u8);
                rest = after;
            }
            b'x' if rest.first().is_some_and(u8::is_ascii_hexdigit) => {
                let (code, after) = digits(rest, 16, 2, 0);
                field.push(code as u8);
                rest = after;
            }
            other => field.push(other),
        }
    }
    field
}

/// Appends up to `count` digits of a base to the number `value`. Returns the
/// result and the remaining bytes.
fn digits(bytes: &[u8], base: u32, count: usize, mut value: u32) -> (u32, &[u8]) {
    let mut rest = bytes;
    for _ in 0..count {
        let Some((first, after)) = rest.split_first() else {
            break;
        };
        let Some(digit) = char::from(*first).to_digit(base) else {
            break;
        };
        value = value * base + digit;
        rest = after;
    }
    (value, rest)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fields(format: CopyFormat, line: &str) -> Result<String> {
        let options = CopyOptions {
            default: Some("\\D".to_owned()),
            ..CopyOptions::new(format)
        };
        let shown = |field: Field<'_>| match field {
            Field::Text(text) => format!("[{text}]"),
            other => format!("{other:?}"),
        };
        let all = Fields::new(line.as_bytes(), &options)?;
        all.map(|field| field.map(shown)).collect()
    }

    #[test]
    fn text_lines() {
        for (line, expected) in [
            ("", "[]"),
            ("a\tb", "[a][b]"),
            ("\\N\t\\\\N\t\\D\t", "Null[\\N]Default[]"),
            ("a\\tb\tc\\\td", "[a\tb][c\td]"),
            ("\\101\\x42\\q\\n\\é", "[ABq\né]"),
            ("x\\", "[x]"),
        ] {
            assert_eq!(fields(CopyFormat::Text, line).unwrap(), expected);
        }
        assert!(fields(CopyFormat::Text, "\\0").is_err());
        assert!(fields(CopyFormat::Text, "\\xe9").is_err());
    }

    #[test]
    fn csv_lines() {
        for (line, expected) in [
            ("", "Null"),
            ("a,,\"\"", "[a]Null[]"),
            ("\"a,b\",\"c\"\"d\"", "[a,b][c\"d]"),
            ("a\"b,c\"d,e", "[ab,cd][e]"),
            ("\\D,\"\\D\",", "Default[\\D]Null"),
        ] {
            assert_eq!(fields(CopyFormat::Csv, line).unwrap(), expected);
        }
        assert!(fields(CopyFormat::Csv, "\"a").is_err());
    }
}
