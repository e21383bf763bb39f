//! The characters of a text that is split into tokens, and the classes of tokens.

use pyql_types::unicode::{is_alphanumeric, is_mark};

/// The type of a token.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Class {
    /// Letters only.
    Word,
    /// Letters and digits.
    Name,
    /// The same two, as parts of a word with hyphens.
    WordPart,
    NamePart,
    Mail,
    Host,
    UrlPath,
    File,
    Number,
    /// Words with hyphens or a URL. The tokens for its parts follow.
    Whole {
        has_only_words: bool,
    },
    Tag,
    /// An entity such as `&amp;`, or a protocol such as `http://`.
    Unindexed,
    Blank,
}

impl Class {
    /// The number of the token's type, as `ts_token_type` lists it.
    pub(super) fn number(self, token: &str) -> u8 {
        let by_letters = |ascii, other| if token.is_ascii() { ascii } else { other };
        match self {
            Class::Word => by_letters(1, 2),
            Class::Name => 3,
            Class::Mail => 4,
            Class::Whole { .. } if token.contains('/') => 5,
            Class::Host => 6,
            Class::Number if token.contains(['e', 'E']) => 7,
            Class::Number if token.matches('.').count() > 1 => 8,
            Class::NamePart => 9,
            Class::WordPart => by_letters(11, 10),
            Class::Blank => 12,
            Class::Tag => 13,
            Class::Unindexed if !token.starts_with('&') => 14,
            Class::Whole {
                has_only_words: false,
            } => 15,
            Class::Whole { .. } => by_letters(16, 17),
            Class::UrlPath => 18,
            Class::File => 19,
            Class::Number if token.contains('.') => 20,
            Class::Number if token.starts_with(['-', '+']) => 21,
            Class::Number => 22,
            Class::Unindexed => 23,
        }
    }
}

/// A text in which the end looks like a zero byte.
#[derive(Clone, Copy)]
pub(super) struct Text<'a>(pub(super) &'a str);

impl Text<'_> {
    pub(super) fn at(self, offset: usize) -> u8 {
        self.0.as_bytes().get(offset).copied().unwrap_or(0)
    }

    /// The character that begins at an offset.
    pub(super) fn char_at(self, offset: usize) -> char {
        let first = self.0.get(offset..).and_then(|rest| rest.chars().next());
        first.unwrap_or_default()
    }

    /// The end of the characters that pass a test.
    pub(super) fn skip_chars(self, from: usize, test: impl Fn(char) -> bool) -> usize {
        let rest = self.0.get(from..).unwrap_or_default();
        let count = rest.find(|c| !test(c)).unwrap_or(rest.len());
        // The next token fails if the statement must end.
        let _ = pyql_base::limits::spend(count + 1);
        from + count
    }

    pub(super) fn has(self, offset: usize, start: &str) -> bool {
        self.0
            .as_bytes()
            .get(offset..)
            .is_some_and(|rest| rest.starts_with(start.as_bytes()))
    }

    /// The end of the bytes that pass a test.
    pub(super) fn skip(self, from: usize, test: impl Fn(u8) -> bool) -> usize {
        let rest = self.0.as_bytes().get(from..).unwrap_or_default();
        let count = rest.iter().take_while(|byte| test(**byte)).count();
        // The next token fails if the statement must end.
        let _ = pyql_base::limits::spend(count + 1);
        from + count
    }

    /// Like [`Text::skip`], if there is at least one such byte.
    pub(super) fn some(self, from: usize, test: impl Fn(u8) -> bool) -> Option<usize> {
        Some(self.skip(from, test)).filter(|end| *end > from)
    }

    pub(super) fn digits(self, from: usize) -> Option<usize> {
        self.some(from, |byte| byte.is_ascii_digit())
    }

    /// The offset after a mark, if one of these is here.
    pub(super) fn mark(self, offset: usize, marks: &str) -> Option<usize> {
        marks
            .as_bytes()
            .contains(&self.at(offset))
            .then_some(offset + 1)
    }
}

/// Whether a character can be in a word. A mark cannot be its first one.
pub(super) fn continues_word(c: char) -> bool {
    is_alphanumeric(c) || is_mark(c)
}
