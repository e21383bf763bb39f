//! Splits a text into tokens, as the default parser of PostgreSQL does in the locale C.UTF-8.

use pyql_base::error::Result;
use pyql_base::limits::spend;
use pyql_types::packed::word::WORD_BYTES_MAX;
use pyql_types::unicode::is_alphanumeric;

use super::addresses::{self, Address, exponent};
use super::markup;
use super::scan::{Class, Text, continues_word};

/// The work that a token counts as beside its bytes.
const TOKEN_UNITS: usize = 128;

/// Passes each token to `take`, unless it is too long for a lexeme.
pub(super) fn split<'a>(
    whole: &'a str,
    mut take: impl FnMut(Class, &'a str) -> Result<()>,
) -> Result<()> {
    let text = Text(whole);
    let mut emit = |class, start: usize, end: usize| {
        spend(TOKEN_UNITS)?;
        match whole.get(start..end) {
            Some(token) if token.len() <= WORD_BYTES_MAX => take(class, token),
            _ => Ok(()),
        }
    };
    let mut at = 0;
    let mut is_in_script = false;
    while at < whole.len() {
        let (class, end) = match next(text, at, &mut is_in_script) {
            Found::Single(class, end) => (class, end),
            Found::Host(end) => match addresses::url_path(text, end) {
                Some(path_end) => {
                    emit(
                        Class::Whole {
                            has_only_words: false,
                        },
                        at,
                        path_end,
                    )?;
                    emit(Class::Host, at, end)?;
                    at = end;
                    (Class::UrlPath, path_end)
                }
                None => (Class::Host, end),
            },
            Found::Hyphenated(end) => {
                let has_only_words = !text.0[at..end].contains(|c: char| c.is_ascii_digit());
                emit(Class::Whole { has_only_words }, at, end)?;
                while at < end {
                    let part_end = text.skip_chars(at, continues_word);
                    let is_word = class_of(&text.0[at..part_end]) == Class::Word;
                    emit(
                        if is_word {
                            Class::WordPart
                        } else {
                            Class::NamePart
                        },
                        at,
                        part_end,
                    )?;
                    at = part_end;
                    // A hyphen after the last part is no sign either.
                    if text.at(at) == b'-' && continues_word(text.char_at(at + 1)) {
                        emit(Class::Blank, at, at + 1)?;
                        at += 1;
                    }
                }
                continue;
            }
        };
        emit(class, at, end)?;
        at = end;
    }
    Ok(())
}

/// What begins at an offset, and its end.
enum Found {
    Single(Class, usize),
    Host(usize),
    Hyphenated(usize),
}

fn next(text: Text<'_>, at: usize, is_in_script: &mut bool) -> Found {
    let first = text.char_at(at);
    let (class, end) = match text.at(at) {
        b'<' => (Class::Tag, markup::tag(text, at, is_in_script)),
        _ if *is_in_script => (Class::Blank, None),
        _ if is_alphanumeric(first) => return word_or_number(text, at),
        b'-' | b'+' => match number(text, at + 1) {
            // A version has no sign.
            Some((_, true)) => (Class::Blank, Some(at + 1)),
            found => (Class::Number, found.map(|domain| domain.0)),
        },
        b'&' => (Class::Unindexed, markup::entity(text, at)),
        b'/' | b'.' | b'~' => (Class::File, addresses::path(text, at)),
        _ => (Class::Blank, None),
    };
    let is_blank =
        |c: char| c != '<' && (*is_in_script || !(is_alphanumeric(c) || "-+&/".contains(c)));
    match end {
        Some(end) => Found::Single(class, end),
        None => Found::Single(
            Class::Blank,
            text.skip_chars(at + first.len_utf8(), is_blank),
        ),
    }
}

/// Returns the end of a number, and whether it is a version such as 1.2.3.
fn number(text: Text<'_>, at: usize) -> Option<(usize, bool)> {
    let mut end = text.digits(at)?;
    let mut dots = 0;
    while let Some(further) = text
        .mark(end, ".")
        .and_then(|position| text.digits(position))
    {
        (end, dots) = (further, dots + 1);
    }
    Some(match dots {
        0 | 1 => (exponent(text, end).unwrap_or(end), false),
        _ => (end, true),
    })
}

fn word_or_number(text: Text<'_>, at: usize) -> Found {
    match addresses::address(text, at) {
        Some(Address::Host(end)) => return Found::Host(end),
        Some(Address::Mail(end)) => return Found::Single(Class::Mail, end),
        None => {}
    }
    if let Some((end, _)) = number(text, at).filter(|number| Some(number.0) != text.digits(at)) {
        return Found::Single(Class::Number, end);
    }
    let end = text.skip_chars(at, continues_word);
    let class = class_of(&text.0[at..end]);
    let is_ascii = text.0[at..end].is_ascii();
    let longer = match class {
        Class::Word if is_ascii && text.has(end, "://") => {
            return Found::Single(Class::Unindexed, end + 3);
        }
        Class::Word if !is_ascii => None,
        Class::Number if text.at(end) != b'/' => return Found::Single(class, end),
        _ => {
            let mail = addresses::mail(text, end).map(|end| (Class::Mail, end));
            mail.or_else(|| addresses::path_after_name(text, end).map(|end| (Class::File, end)))
        }
    };
    if let Some((class, end)) = longer {
        return Found::Single(class, end);
    }
    let mut last = end;
    while let Some(start) = text.mark(last, "-") {
        let further = text.skip_chars(start, continues_word);
        if !is_alphanumeric(text.char_at(start))
            || class_of(&text.0[start..further]) == Class::Number
        {
            break;
        }
        last = further;
    }
    if last > end {
        Found::Hyphenated(last)
    } else {
        Found::Single(class, end)
    }
}

/// The class of letters and digits. Without any letter, they are a number.
fn class_of(word: &str) -> Class {
    match word.bytes().filter(u8::is_ascii_digit).count() {
        digits if digits == word.len() => Class::Number,
        0 => Class::Word,
        _ => Class::Name,
    }
}
