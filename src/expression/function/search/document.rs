//! Turns texts into lexemes, and documents into values of tsvector.

use pyql_base::error::Result;
use pyql_types::packed::configuration::Configuration;
use pyql_types::packed::tsvector::{POSITIONS_MAX, Position, Vector};
use pyql_types::{Value, unicode};

use super::scan::Class;
use super::{language, tokens};

/// Whether a token has a position in its document.
pub(super) fn is_counted(class: Class) -> bool {
    !matches!(class, Class::Tag | Class::Unindexed | Class::Blank)
}

/// The lexeme of a token that is counted; `None` for a stop word.
pub(super) fn lexeme(configuration: Configuration, class: Class, token: &str) -> Option<String> {
    let lower = unicode::lower(token);
    let is_word = matches!(
        class,
        Class::Word
            | Class::Whole {
                has_only_words: true
            }
    );
    if is_word {
        language::lexeme(configuration, lower)
    } else {
        Some(lower)
    }
}

/// Passes the lexeme for each position of a text to `take`.
pub(super) fn each_lexeme(
    configuration: Configuration,
    text: &str,
    mut take: impl FnMut(Option<String>) -> Result<()>,
) -> Result<()> {
    tokens::split(text, |class, token| {
        if is_counted(class) {
            take(lexeme(configuration, class, token))
        } else {
            Ok(())
        }
    })
}

/// A document that consists of several texts.
pub(super) struct Document {
    configuration: Configuration,
    vector: Vector,
    /// The last position.
    position: usize,
}

impl Document {
    pub(super) fn new(configuration: Configuration) -> Document {
        Document {
            configuration,
            vector: Vector::default(),
            position: 0,
        }
    }

    /// Appends a text, and returns whether it has lexemes.
    pub(super) fn add(&mut self, text: &str) -> Result<bool> {
        let mut has_lexemes = false;
        each_lexeme(self.configuration, text, |lexeme| {
            self.position += 1;
            has_lexemes |= lexeme.is_some();
            lexeme.map_or(Ok(()), |it| {
                self.vector.add(&it, [Position::new(self.position, 0)])
            })
        })?;
        Ok(has_lexemes)
    }

    /// Appends a text whose last word is not to form a phrase with the next one.
    pub(super) fn add_apart(&mut self, text: &str) -> Result<()> {
        let has_lexemes = self.add(text)?;
        self.position += usize::from(has_lexemes);
        Ok(())
    }

    pub(super) fn pack(self) -> Result<Value> {
        self.vector.pack_first(POSITIONS_MAX - 1)
    }
}
