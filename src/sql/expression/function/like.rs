//! LIKE and ILIKE.

use std::borrow::Cow;

use pyql_base::error::{Error, Result, SqlState};
use pyql_base::limits::spend;
use pyql_types::Value;

use super::Call;
use super::arguments::text;
use super::definition::{Definition, scalar};
use super::string::{lower, padded};

/// The number of bytes whose search for one byte counts as a unit of work.
const SKIPPED_BYTES_PER_UNIT: usize = 64;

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
                s = next_start(source, s, pattern[p])?;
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
                let next = *from + width(source[*from], characters);
                *from = next_start(source, next, pattern[*after])?;
                (s, p) = (*from, *after);
            }
            _ => return Ok(false),
        }
    }
}

/// The first position from `from` on where the rest of a pattern can match, judged by its first
/// byte. In UTF-8 the first byte of a character never occurs inside another one.
fn next_start(source: &[u8], from: usize, first: u8) -> Result<usize> {
    if matches!(first, b'%' | b'_' | b'\\') {
        return Ok(from);
    }
    let rest = source.get(from..).unwrap_or_default();
    let skipped = memchr::memchr(first, rest).unwrap_or(rest.len());
    if skipped >= SKIPPED_BYTES_PER_UNIT {
        spend(skipped / SKIPPED_BYTES_PER_UNIT)?;
    }
    Ok(from + skipped)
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

    /// The definition of LIKE, without escapes.
    fn by_definition(source: &[char], pattern: &[char]) -> bool {
        match (source, pattern) {
            (_, []) => source.is_empty(),
            (_, ['%', rest @ ..]) => {
                (0..=source.len()).any(|at| by_definition(&source[at..], rest))
            }
            ([first, tail @ ..], [wanted, rest @ ..]) => {
                (*wanted == '_' || wanted == first) && by_definition(tail, rest)
            }
            ([], _) => false,
        }
    }

    /// All words of up to four of these letters.
    fn words(letters: &str) -> Vec<Vec<char>> {
        let mut all = vec![Vec::new()];
        let mut at = 0;
        while all[at].len() < 4 {
            let word = all[at].clone();
            all.extend(
                letters
                    .chars()
                    .map(|letter| [&word[..], &[letter]].concat()),
            );
            at += 1;
        }
        all
    }

    #[test]
    fn skipping_to_a_letter_loses_no_match() {
        // The two umlauts have the same first byte.
        let sources = words("aäö");
        for pattern in words("aäö%_") {
            let written: String = pattern.iter().collect();
            for source in &sources {
                let text: String = source.iter().collect();
                let found = matches(text.as_bytes(), written.as_bytes(), true);
                let expected = by_definition(source, &pattern);
                assert_eq!(found.ok(), Some(expected), "{text} LIKE {written}");
            }
        }
    }
}
