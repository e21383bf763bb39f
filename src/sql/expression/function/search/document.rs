//! Turns texts into lexemes, and documents into values of tsvector.

use std::borrow::Cow;

use pyql_base::error::Result;
use pyql_types::packed::analyzer::{Analyzer, Method};
use pyql_types::packed::tsvector::{POSITIONS_MAX, Position, Vector};
use pyql_types::{Value, unicode};

use super::scan::Class;
use super::{language, tokens};
use crate::function::unaccent::unaccent;

/// What dictionaries make of a token.
#[derive(PartialEq)]
pub(super) enum Outcome {
    /// The token has no position in its document.
    Unknown,
    StopWord,
    Lexeme(String),
}

impl Outcome {
    pub(super) fn lexeme(self) -> Option<String> {
        match self {
            Outcome::Lexeme(lexeme) => Some(lexeme),
            _ => None,
        }
    }
}

pub(super) fn lexize(configuration: Analyzer<'_>, class: Class, token: &str) -> Result<Outcome> {
    match (configuration, class) {
        (Analyzer::Own(methods), _) => apply(methods.for_token(class.number(token)), token),
        (_, Class::Tag | Class::Unindexed | Class::Blank) => Ok(Outcome::Unknown),
        (
            Analyzer::BuiltIn(language),
            Class::Word
            | Class::WordPart
            | Class::Whole {
                has_only_words: true,
            },
        ) => {
            let language = if token.is_ascii() {
                language.for_ascii()
            } else {
                language
            };
            apply(
                [Method::Snowball {
                    stop_words: language,
                    language,
                }],
                token,
            )
        }
        _ => Ok(Outcome::Lexeme(unicode::lower(token))),
    }
}

/// Tries dictionaries until one knows the token.
pub(super) fn apply(methods: impl IntoIterator<Item = Method>, token: &str) -> Result<Outcome> {
    let mut token = Cow::Borrowed(token);
    for method in methods {
        let (Method::Simple { stop_words, .. } | Method::Snowball { stop_words, .. }) = method
        else {
            token = unaccent(&token)?.into();
            continue;
        };
        let word = unicode::lower(&token);
        return Ok(match method {
            _ if word.is_empty() || language::is_stop_word(stop_words, &word) => Outcome::StopWord,
            Method::Snowball { language, .. } => Outcome::Lexeme(language::stem(language, word)),
            Method::Simple { accepts: true, .. } => Outcome::Lexeme(word),
            _ => continue,
        });
    }
    Ok(Outcome::Unknown)
}

/// Passes the lexeme for each position of a text to `take`.
pub(super) fn each_lexeme(
    configuration: Analyzer<'_>,
    text: &str,
    mut take: impl FnMut(Option<String>) -> Result<()>,
) -> Result<()> {
    tokens::split(text, |class, token| {
        match lexize(configuration, class, token)? {
            Outcome::Unknown => Ok(()),
            known => take(known.lexeme()),
        }
    })
}

/// A document that consists of several texts.
pub(super) struct Document<'a> {
    configuration: Analyzer<'a>,
    vector: Vector,
    /// The last position.
    position: usize,
}

impl<'a> Document<'a> {
    pub(super) fn new(configuration: Analyzer<'a>) -> Self {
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
            lexeme.map_or(Ok(()), |lexeme| {
                self.vector.add(&lexeme, [Position::new(self.position, 0)])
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
