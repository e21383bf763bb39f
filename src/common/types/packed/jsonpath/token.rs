//! Splits a path into tokens.

use std::ops::RangeInclusive;
use std::str::Chars;

use pyql_base::error::{Error, Result, SqlState};

use crate::Numeric;

/// The maximum number of tokens. It also bounds the depth of a path.
const TOKENS_MAX: usize = 1000;

/// The operators and punctuation, ordered so that the longest match is found first.
const MARKS: [&str; 26] = [
    "**", "&&", "||", "==", "!=", "<>", "<=", ">=", "<", ">", "!", "+", "-", "*", "/", "%", "(",
    ")", "[", "]", "{", "}", ",", ".", "?", "@",
];

pub(super) enum Token {
    Mark(&'static str),
    Word(String),
    String(String),
    Number(Numeric),
    Variable(String),
}

/// Returns each token with its text.
pub(super) fn tokens(text: &str) -> Result<Vec<(Token, &str)>> {
    let mut all = Vec::new();
    let mut rest = text.trim_ascii_start();
    while !rest.is_empty() {
        if all.len() >= TOKENS_MAX {
            let message = format!("a jsonpath has at most {TOKENS_MAX} tokens");
            return Err(Error::new(SqlState::STATEMENT_TOO_COMPLEX, message));
        }
        let (token, length) = first(rest)?;
        all.push((token, &rest[..length]));
        rest = rest[length..].trim_ascii_start();
    }
    Ok(all)
}

/// The error for a token, or for the end.
pub(super) fn unexpected(text: Option<&str>) -> Error {
    let location = text.map_or("end".to_owned(), |text| format!("or near \"{text}\""));
    let message = format!("syntax error at {location} of jsonpath input");
    Error::new(SqlState::SYNTAX_ERROR, message)
}

/// The first token and its length.
fn first(text: &str) -> Result<(Token, usize)> {
    let digits = text.strip_prefix('.').unwrap_or(text);
    if digits.starts_with(|character: char| character.is_ascii_digit()) {
        let length = number_length(text);
        if matches!(text.as_bytes(), [b'0', b'0'..=b'9', ..]) {
            return Err(unexpected(text.get(..length)));
        }
        return Ok((Token::Number(Numeric::parse(&text[..length])?), length));
    }
    if let Some(mark) = MARKS.into_iter().find(|mark| text.starts_with(mark)) {
        let same = if mark == "<>" { "!=" } else { mark };
        return Ok((Token::Mark(same), mark.len()));
    }
    if text.starts_with('"') {
        return string(text).map(|(text, length)| (Token::String(text), length));
    }
    let name = text.strip_prefix('$');
    if let Some(quoted) = name.filter(|name| name.starts_with('"')) {
        return string(quoted).map(|(name, length)| (Token::Variable(name), length + 1));
    }
    let ends = |character: char| {
        character.is_ascii_whitespace() || "?%$.[]{}()|&!=<>@#,*:-+/\\\"".contains(character)
    };
    let word = name.unwrap_or(text).split(ends).next().unwrap_or_default();
    match (name, word) {
        (Some(_), "") => Ok((Token::Mark("$"), 1)),
        (Some(_), name) => Ok((Token::Variable(name.to_owned()), name.len() + 1)),
        (None, "") => Err(unexpected(text.get(..1))),
        (None, word) => Ok((Token::Word(word.to_owned()), word.len())),
    }
}

fn number_length(text: &str) -> usize {
    let after_digits = |at: usize| at + text[at..].bytes().take_while(u8::is_ascii_digit).count();
    let mut end = after_digits(0);
    if text[end..].starts_with('.') {
        end = after_digits(end + 1);
    }
    if text[end..].starts_with(['e', 'E']) {
        end = after_digits(end + 1 + usize::from(text[end + 1..].starts_with(['+', '-'])));
    }
    end
}

/// The string in quotes at the start of a text, and its length with them.
fn string(text: &str) -> Result<(String, usize)> {
    let mut string = String::new();
    let mut rest = text[1..].chars();
    loop {
        let mut next = || rest.next().ok_or_else(|| unexpected(None));
        string.push(match next()? {
            '"' => break,
            '\\' => match next()? {
                'b' => '\u{8}',
                'f' => '\u{c}',
                'n' => '\n',
                'r' => '\r',
                't' => '\t',
                'v' => '\u{b}',
                'x' => character(code(&mut rest, 2..=2)?)?,
                'u' => unicode(&mut rest)?,
                other => other,
            },
            other => other,
        });
    }
    Ok((string, text.len() - rest.as_str().len()))
}

/// Reads what follows `\u`, with the second half of a surrogate pair.
fn unicode(rest: &mut Chars<'_>) -> Result<char> {
    let first = unicode_code(rest)?;
    let (0xd800..0xdc00, Some(after)) = (first, rest.as_str().strip_prefix("\\u")) else {
        return character(first);
    };
    *rest = after.chars();
    match unicode_code(rest)? {
        low @ 0xdc00..0xe000 => character(0x10000 + ((first - 0xd800) << 10) + (low - 0xdc00)),
        _ => character(first),
    }
}

/// Reads `XXXX`, or up to six digits in braces.
fn unicode_code(rest: &mut Chars<'_>) -> Result<u32> {
    let Some(inner) = rest.as_str().strip_prefix('{') else {
        return code(rest, 4..=4);
    };
    *rest = inner.chars();
    let found = code(rest, 1..=6)?;
    (rest.next() == Some('}'))
        .then_some(found)
        .ok_or_else(invalid_escape)
}

/// Reads as many hexadecimal digits as are allowed.
fn code(rest: &mut Chars<'_>, allowed: RangeInclusive<usize>) -> Result<u32> {
    let text = rest.as_str();
    let count = text
        .bytes()
        .take(*allowed.end())
        .take_while(u8::is_ascii_hexdigit)
        .count();
    *rest = text[count..].chars();
    let found = u32::from_str_radix(&text[..count], 16).ok();
    match found {
        Some(code) if allowed.contains(&count) => Ok(code),
        _ => Err(invalid_escape()),
    }
}

fn character(code: u32) -> Result<char> {
    match char::from_u32(code) {
        Some('\0') => Err(Error::new(
            SqlState::UNTRANSLATABLE_CHARACTER,
            "unsupported Unicode escape sequence",
        )),
        Some(character) => Ok(character),
        None => Err(Error::new(
            SqlState::INVALID_TEXT_REPRESENTATION,
            "invalid input syntax for type jsonpath",
        )),
    }
}

fn invalid_escape() -> Error {
    Error::new(
        SqlState::SYNTAX_ERROR,
        "invalid escape sequence in jsonpath input",
    )
}
