//! The characters of a text that is split into tokens, and the classes of tokens.

use pyql_types::unicode::{is_alphanumeric, is_mark};

/// The type of a token.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Class {
    /// Letters only.
    Word,
    /// Letters and digits, an address or a path.
    Name,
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
            .is_some_and(|it| it.starts_with(start.as_bytes()))
    }

    /// The end of the bytes that pass a test.
    pub(super) fn skip(self, from: usize, test: impl Fn(u8) -> bool) -> usize {
        let rest = self.0.as_bytes().get(from..).unwrap_or_default();
        let count = rest.iter().take_while(|it| test(**it)).count();
        // The next token fails if the statement must end.
        let _ = pyql_base::limits::spend(count + 1);
        from + count
    }

    /// Like [`Text::skip`], if there is at least one such byte.
    pub(super) fn some(self, from: usize, test: impl Fn(u8) -> bool) -> Option<usize> {
        Some(self.skip(from, test)).filter(|end| *end > from)
    }

    pub(super) fn digits(self, from: usize) -> Option<usize> {
        self.some(from, |it| it.is_ascii_digit())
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
