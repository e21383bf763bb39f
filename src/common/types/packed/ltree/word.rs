//! Labels, and the words that match them in patterns.

use std::borrow::Cow;
use std::fmt;

use pyql_base::error::{Error, Result, SqlState};
use pyql_base::limits::spend;

use crate::packed::Kind;
use crate::unicode;

/// The maximum number of characters in a label.
const LABEL_CHARACTERS_MAX: usize = 1000;

/// A label with modifiers.
pub(super) struct Word<'a> {
    text: &'a str,
    /// `%`: each part between underscores must match some part of the label.
    is_by_parts: bool,
    /// `@`.
    ignores_case: bool,
    /// `*`.
    is_prefix: bool,
}

impl<'a> Word<'a> {
    /// The only label that matches, unless there are modifiers.
    pub(super) fn exact(&self) -> Option<&'a str> {
        (!(self.is_by_parts || self.ignores_case || self.is_prefix)).then_some(self.text)
    }

    pub(super) fn matches(&self, label: &str) -> Result<bool> {
        spend(self.text.len() + label.len())?;
        let [own, label] = [self.text, label].map(|text| {
            if self.ignores_case {
                Cow::Owned(unicode::lower(text))
            } else {
                Cow::Borrowed(text)
            }
        });
        let fits =
            |own: &str, label: &str| label == own || self.is_prefix && label.starts_with(own);
        if !self.is_by_parts {
            return Ok(fits(&own, &label));
        }
        spend(own.len() * label.len())?;
        let mut parts = own.split('_').filter(|part| !part.is_empty());
        Ok(parts.all(|part| label.split('_').any(|label_part| fits(part, label_part))))
    }
}

impl fmt::Display for Word<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.text)?;
        let marks = [
            (self.is_by_parts, "%"),
            (self.ignores_case, "@"),
            (self.is_prefix, "*"),
        ];
        marks
            .iter()
            .filter(|mark| mark.0)
            .try_for_each(|mark| f.write_str(mark.1))
    }
}

/// Reads the text of a path or a pattern from left to right.
pub(super) struct Reader<'a> {
    text: &'a str,
    pub(super) rest: &'a str,
    kind: Kind,
}

impl<'a> Reader<'a> {
    pub(super) fn new(text: &'a str, kind: Kind) -> Reader<'a> {
        Reader {
            text,
            rest: text,
            kind,
        }
    }

    /// Reads the whole text as items between dots.
    pub(super) fn dotted<T>(mut self, item: fn(&mut Self) -> Result<T>) -> Result<Vec<T>> {
        let mut all = vec![item(&mut self)?];
        while !self.rest.is_empty() {
            self.expect('.')?;
            all.push(item(&mut self)?);
        }
        Ok(all)
    }

    pub(super) fn take(&mut self, mark: char) -> bool {
        let rest = self.rest.strip_prefix(mark);
        self.rest = rest.unwrap_or(self.rest);
        rest.is_some()
    }

    pub(super) fn expect(&mut self, mark: char) -> Result<()> {
        if self.take(mark) {
            Ok(())
        } else {
            Err(self.unexpected())
        }
    }

    pub(super) fn take_while(&mut self, test: fn(char) -> bool) -> &'a str {
        let end = self.rest.find(|character: char| !test(character));
        let (taken, rest) = self.rest.split_at(end.unwrap_or(self.rest.len()));
        self.rest = rest;
        taken
    }

    pub(super) fn label(&mut self) -> Result<&'a str> {
        let label = self.take_while(is_in_label);
        spend(label.len())?;
        match label.chars().count() {
            0 => Err(self.unexpected()),
            1..=LABEL_CHARACTERS_MAX => Ok(label),
            length => {
                let detail = format!(
                    "Label length is {length}, must be at most {LABEL_CHARACTERS_MAX}, at character {}.",
                    self.position()
                );
                Err(Error::new(SqlState::NAME_TOO_LONG, "label string is too long").detail(detail))
            }
        }
    }

    pub(super) fn word(&mut self) -> Result<Word<'a>> {
        let text = self.label()?;
        let marks = self.take_while(|character| matches!(character, '%' | '@' | '*'));
        Ok(Word {
            text,
            is_by_parts: marks.contains('%'),
            ignores_case: marks.contains('@'),
            is_prefix: marks.contains('*'),
        })
    }

    pub(super) fn unexpected(&self) -> Error {
        let message = format!("{} syntax error", self.kind.name());
        if self.rest.is_empty() {
            Error::new(SqlState::SYNTAX_ERROR, message).detail("Unexpected end of input.")
        } else {
            let message = format!("{message} at character {}", self.position());
            Error::new(SqlState::SYNTAX_ERROR, message)
        }
    }

    /// The number of the next character, from 1.
    fn position(&self) -> usize {
        self.text.chars().count() - self.rest.chars().count() + 1
    }
}

pub(super) fn is_in_label(character: char) -> bool {
    unicode::is_alphanumeric(character) || matches!(character, '_' | '-')
}
