//! The lexemes in the texts of tsvector and tsquery.

use pyql_base::error::{Error, Result, SqlState};
use pyql_base::limits::spend;

use super::kind::Kind;
use crate::unicode::is_space;

/// The maximum length of a lexeme in bytes.
pub const WORD_BYTES_MAX: usize = 2046;

/// The maximum size of all lexemes of a value in bytes.
pub(super) const VALUE_BYTES_MAX: usize = (1 << 20) - 1;

/// The work that reading a lexeme counts as beside its bytes.
const WORD_UNITS: usize = 64;

/// The characters that end a lexeme in a query.
pub const OPERATORS: [char; 6] = ['!', '&', '|', '(', ')', '<'];

/// Reads the text of a tsvector or tsquery.
pub(super) struct LexemeReader<'a> {
    pub(super) whole: &'a str,
    pub(super) rest: &'a str,
    pub(super) kind: Kind,
}

impl LexemeReader<'_> {
    /// Skips blanks, and returns whether anything follows.
    pub(super) fn has_more(&mut self) -> bool {
        self.rest = self.rest.trim_start_matches(is_space);
        !self.rest.is_empty()
    }

    /// Reads the next character if it is wanted.
    pub(super) fn next_if(&mut self, is_wanted: impl Fn(char) -> bool) -> Option<char> {
        let next = self
            .rest
            .chars()
            .next()
            .filter(|character| is_wanted(*character))?;
        self.rest = &self.rest[next.len_utf8()..];
        Some(next)
    }

    pub(super) fn take(&mut self, mark: char) -> bool {
        self.next_if(|character| character == mark).is_some()
    }

    /// Reads digits, if there are any.
    pub(super) fn number(&mut self) -> Option<u32> {
        let digits = std::iter::from_fn(|| {
            self.next_if(|character| character.is_ascii_digit())?
                .to_digit(10)
        });
        digits.reduce(|all, digit| all.saturating_mul(10).saturating_add(digit))
    }

    /// Reads a lexeme, which may be in quotes.
    pub(super) fn word(&mut self) -> Result<String> {
        let is_quoted = self.take('\'');
        let is_query = self.kind == Kind::Tsquery;
        let mut word = String::new();
        loop {
            let ends = |character: char| {
                is_space(character)
                    || (character == ':' && (is_query || !word.is_empty()))
                    || (is_query && OPERATORS.contains(&character))
            };
            match self.next_if(|character| is_quoted || !ends(character)) {
                Some('\\') => match self.next_if(|_| true) {
                    Some(escaped) => word.push(escaped),
                    None => return Err(self.error("there is no escaped character")),
                },
                Some('\'') if is_quoted && !self.take('\'') => break,
                Some(other) => word.push(other),
                None if is_quoted => return Err(self.syntax_error()),
                None => break,
            }
        }
        spend(WORD_UNITS + word.len())?;
        if word.is_empty() {
            Err(self.syntax_error())
        } else {
            Ok(word)
        }
    }

    pub(super) fn syntax_error(&self) -> Error {
        self.error(&format!("syntax error in {}", self.kind.name()))
    }

    pub(super) fn error(&self, what: &str) -> Error {
        Error::new(
            SqlState::SYNTAX_ERROR,
            format!("{what}: \"{}\"", self.whole),
        )
    }
}

/// The number of a weight, from 0 for D to 3 for A.
pub fn weight(letter: char) -> Option<u8> {
    "DCBA"
        .find(letter.to_ascii_uppercase())
        .map(|position| position as u8)
}

/// The letter of a weight, from `D` for 0 to `A` for 3.
pub fn weight_letter(weight: u8) -> char {
    char::from(b'D' - (weight & 3))
}

/// Fails unless a value can have this lexeme.
pub(super) fn check(word: &str) -> Result<()> {
    match word.len() {
        0 => Err(Error::new(
            SqlState::ZERO_LENGTH_CHARACTER_STRING,
            "lexeme array may not contain empty strings",
        )),
        1..=WORD_BYTES_MAX => Ok(()),
        length => Err(Error::new(
            SqlState::PROGRAM_LIMIT_EXCEEDED,
            format!("word is too long ({length} bytes, max {WORD_BYTES_MAX} bytes)"),
        )),
    }
}

pub(super) fn write(word: &str, out: &mut String) {
    out.push('\'');
    for letter in word.chars() {
        out.extend(matches!(letter, '\'' | '\\').then_some(letter));
        out.push(letter);
    }
    out.push('\'');
}
