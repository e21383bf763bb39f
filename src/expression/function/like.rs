//! LIKE and ILIKE.

use std::borrow::Cow;

use pyql_base::error::{Error, Result, SqlState};
use pyql_base::limits::spend;
use pyql_types::Value;

use super::Call;
use super::arguments::text;
use super::definition::{Definition, scalar};
use super::string::{lower, padded};

/// Defines the four operators of LIKE and ILIKE for one type of the left
/// operand, and the corresponding functions.
#[rustfmt::skip]
macro_rules! family {
    ($prefix:literal, $ty:ident) => {
        [
            scalar!(
                concat!($prefix, "like"),
                fn(Call, raw<$ty>, text) -> bool,
                |call, text, pattern| like(call, text, pattern, false, true),
            ).operator("~~"),
            scalar!(
                concat!($prefix, "nlike"),
                fn(Call, raw<$ty>, text) -> bool,
                |call, text, pattern| like(call, text, pattern, false, false),
            ).operator("!~~"),
            scalar!(
                concat!($prefix, "iclike"),
                fn(Call, raw<$ty>, text) -> bool,
                |call, text, pattern| like(call, text, pattern, true, true),
            ).operator("~~*"),
            scalar!(
                concat!($prefix, "icnlike"),
                fn(Call, raw<$ty>, text) -> bool,
                |call, text, pattern| like(call, text, pattern, true, false),
            ).operator("!~~*"),
        ]
    };
}

#[rustfmt::skip]
pub(super) const TABLES: &[&[Definition]] = &[
    &family!("text", text),
    &family!("bpchar", bpchar),
    &family!("name", name),
    &[
        scalar!("like", fn(Call, raw<text>, text) -> bool, |call, text, pattern| {
            like(call, text, pattern, false, true)
        }),
        scalar!("notlike", fn(Call, raw<text>, text) -> bool, |call, text, pattern| {
            like(call, text, pattern, false, false)
        }),
        scalar!("bytealike", fn(bytea, bytea) -> bool, |source, pattern| {
            like_bytes(source, pattern, true)
        }).operator("~~"),
        scalar!("byteanlike", fn(bytea, bytea) -> bool, |source, pattern| {
            like_bytes(source, pattern, false)
        }).operator("!~~"),
        scalar!("like_escape", fn(raw<text>, text) -> raw<text>, like_escape),
    ],
];

fn like(
    call: &Call<'_>,
    source: &Value,
    pattern: &str,
    fold_case: bool,
    wanted: bool,
) -> Result<bool> {
    let source = padded(call, source, 0)?;
    let (source, pattern): (Cow<'_, str>, Cow<'_, str>) = if fold_case {
        (lower(&source)?.into(), lower(pattern)?.into())
    } else {
        (source, pattern.into())
    };
    let found = matches(source.as_bytes(), pattern.as_bytes(), true)?;
    Ok(found == wanted)
}

fn like_bytes(source: &[u8], pattern: &[u8], wanted: bool) -> Result<bool> {
    let found = matches(source, pattern, false)?;
    Ok(found == wanted)
}

/// Returns the length of the character that starts with this byte.
fn width(first: u8, characters: bool) -> usize {
    match first {
        0xf0.. if characters => 4,
        0xe0.. if characters => 3,
        0xc0.. if characters => 2,
        _ => 1,
    }
}

/// Whether the pattern matches the whole text. On a mismatch, it is sufficient
/// to backtrack to the last `%`, since an earlier one cannot lead to any other
/// match.
fn matches(source: &[u8], pattern: &[u8], characters: bool) -> Result<bool> {
    let mut s = 0;
    let mut p = 0;
    let mut retry: Option<(usize, usize)> = None;
    loop {
        let fits = match pattern.get(p) {
            Some(b'%') => {
                p += 1;
                if p == pattern.len() {
                    return Ok(true);
                }
                retry = Some((s, p));
                continue;
            }
            Some(b'_') if s < source.len() => {
                s += width(source[s], characters);
                p += 1;
                continue;
            }
            Some(b'\\') if s < source.len() => {
                let Some(literal) = pattern.get(p + 1) else {
                    return Err(Error::new(
                        SqlState::INVALID_ESCAPE_SEQUENCE,
                        "LIKE pattern must not end with escape character",
                    ));
                };
                let fits = source.get(s) == Some(literal);
                p += usize::from(fits);
                fits
            }
            Some(literal) => source.get(s) == Some(literal),
            None if s >= source.len() => return Ok(true),
            None => false,
        };
        if fits {
            s += 1;
            p += 1;
            continue;
        }
        match &mut retry {
            Some((from, after)) if *from < source.len() => {
                spend(1 + (p - *after) / 4)?;
                *from += width(source[*from], characters);
                (s, p) = (*from, *after);
            }
            _ => return Ok(false),
        }
    }
}

/// Rewrites a pattern with a custom escape character to one that uses `\`.
fn like_escape(source: &Value, escape: &str) -> Result<Value> {
    let pattern = text(source)?;
    let mut characters = escape.chars();
    let escape = match (characters.next(), characters.next()) {
        (None, _) => return Ok(Value::text(pattern.replace('\\', "\\\\"))),
        (Some('\\'), None) => return Ok(source.clone()),
        (Some(escape), None) => escape,
        _ => return Err(invalid_escape()),
    };
    let mut out = String::with_capacity(pattern.len());
    let mut escaped = false;
    for c in pattern.chars() {
        if c == escape && !escaped {
            out.push('\\');
            escaped = true;
            continue;
        }
        if c == '\\' && !escaped {
            out.push('\\');
        }
        out.push(c);
        escaped = false;
    }
    Ok(Value::text(out))
}

pub(super) fn invalid_escape() -> Error {
    Error::new(SqlState::INVALID_ESCAPE_SEQUENCE, "invalid escape string")
        .hint("Escape string must be empty or one character.")
}

#[cfg(test)]
mod tests {
    use super::matches;

    #[test]
    fn patterns_match_as_in_postgresql() {
        let cases = [
            ("abc", "abc", true),
            ("abc", "a%", true),
            ("abc", "%c", true),
            ("abc", "a_c", true),
            ("abc", "_", false),
            ("", "%", true),
            ("", "", true),
            ("", "_", false),
            ("aéc", "a_c", true),
            ("a%c", "a\\%c", true),
            ("abc", "a\\%c", false),
            ("abcabd", "%ab_", true),
            ("mississippi", "%iss%ip%", true),
            ("mississippi", "%iss%ipx%", false),
        ];
        for (source, pattern, expected) in cases {
            let found = matches(source.as_bytes(), pattern.as_bytes(), true);
            assert_eq!(found.ok(), Some(expected), "{source} LIKE {pattern}");
        }
        assert!(matches(b"ab", b"a\\", true).is_err());
    }
}
