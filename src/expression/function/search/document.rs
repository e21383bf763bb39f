//! Turns texts into lexemes, and documents into values of tsvector.

use std::collections::HashSet;
use std::sync::LazyLock;

use pyql_base::error::Result;
use pyql_types::packed::configuration::Configuration;
use pyql_types::packed::tsvector::{POSITIONS_MAX, Position, Vector};
use pyql_types::{Value, unicode};
use rust_stemmers::{Algorithm, Stemmer};

use super::scan::Class;
use super::tokens;

/// Longer words are not reduced to a stem.
const STEMMED_BYTES_MAX: usize = 1000;

/// The English words that are too frequent to be searched for.
static STOP_WORDS: LazyLock<HashSet<&str>> = LazyLock::new(|| {
    "a about above after again against all am an and any are as at be because been before being \
     below between both but by can did do does doing don down during each few for from further had \
     has have having he her here hers herself him himself his how i if in into is it its itself \
     just me more most my myself no nor not now of off on once only or other our ours ourselves out \
     over own s same she should so some such t than that the their theirs them themselves then \
     there these they this those through to too under until up very was we were what when where \
     which while who whom why will with you your yours yourself yourselves"
        .split(' ')
        .collect()
});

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
    match configuration {
        Configuration::English if is_word && lower.len() <= STEMMED_BYTES_MAX => {
            let stem = || {
                Stemmer::create(Algorithm::English)
                    .stem(&lower)
                    .into_owned()
            };
            (!STOP_WORDS.contains(lower.as_str())).then(stem)
        }
        _ => Some(lower),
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
