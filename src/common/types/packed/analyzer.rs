//! The values of `regconfig`. That of a user's configuration carries its dictionaries, so that text
//! search needs no schema wherever it runs.
//!
//! Its parts are the oid, the name as the session prints it, and four bytes for each dictionary of
//! each type of tokens. A built-in configuration has only the oid.

use pyql_macros::Msgpack;
use serde::{Deserialize, Serialize};

use super::configuration::Configuration;
use super::kind::Kind;
use crate::Value;

/// What a dictionary does with a token.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize, Msgpack)]
pub enum Method {
    /// Removes accents, and passes the token on to the next dictionary.
    Unaccent,
    /// Removes the stop words of a language. Passes other tokens on, unless it `accepts` them.
    Simple {
        /// The language whose stop words are removed.
        stop_words: Configuration,
        /// Whether other tokens become lexemes: the option `ACCEPT`.
        accepts: bool,
    },
    /// Removes the stop words of one language, and stems in another.
    Snowball {
        /// The language whose stop words are removed.
        stop_words: Configuration,
        /// The language of the stemmer.
        language: Configuration,
    },
}

/// A configuration of text search, ready for use.
#[derive(Clone, Copy)]
pub enum Analyzer<'a> {
    /// A configuration of `pg_catalog`, such as `english`.
    BuiltIn(Configuration),
    /// A user-defined configuration, with its dictionaries.
    Own(Methods<'a>),
}

/// The dictionaries of a user's configuration.
#[derive(Clone, Copy)]
pub struct Methods<'a>(&'a [[u8; 4]]);

impl<'a> Analyzer<'a> {
    /// Unpacks a `regconfig` value.
    pub fn of(value: &'a Value) -> Analyzer<'a> {
        match Configuration::with_oid(value.integer_at(0)) {
            Some(built_in) => Analyzer::BuiltIn(built_in),
            None => Analyzer::Own(Methods(value.bytes_at(2).as_chunks().0)),
        }
    }
}

impl Methods<'_> {
    /// The dictionaries for a type of tokens, in the order in which they are tried.
    pub fn for_token(self, token: u8) -> impl Iterator<Item = Method> {
        let numbered = |number: u8| Configuration::all().nth(number.into());
        self.0
            .iter()
            .filter(move |mapping| mapping[0] == token)
            .filter_map(move |&[_, tag, stop_words, last]| {
                let stop_words = numbered(stop_words)?;
                Some(match tag {
                    0 => Method::Unaccent,
                    1 => Method::Simple {
                        stop_words,
                        accepts: last != 0,
                    },
                    _ => Method::Snowball {
                        stop_words,
                        language: numbered(last)?,
                    },
                })
            })
    }
}

impl Configuration {
    /// Converts to a `regconfig` value.
    pub fn pack(self) -> Value {
        Value::Packed(Kind::Regconfig, [Value::Int(self.oid().into())].into())
    }
}

/// The value for a user's configuration, from the number of a type of tokens for each dictionary.
pub fn pack(oid: u32, name: &str, methods: impl Iterator<Item = (u8, Method)>) -> Value {
    let bytes = methods.flat_map(|(token, method)| match method {
        Method::Unaccent => [token, 0, 0, 0],
        Method::Simple {
            stop_words,
            accepts,
        } => [token, 1, stop_words as u8, accepts.into()],
        Method::Snowball {
            stop_words,
            language,
        } => [token, 2, stop_words as u8, language as u8],
    });
    let parts = [
        Value::Int(oid.into()),
        Value::text(name),
        Value::Bytes(bytes.into_iter().collect::<Vec<_>>().into()),
    ];
    Value::Packed(Kind::Regconfig, parts.into())
}

/// The oid of the configuration in a `regconfig` value.
pub fn oid(value: &Value) -> u32 {
    u32::try_from(value.integer_at(0)).unwrap_or_default()
}

/// The oid, if the value stands for a user's configuration.
pub fn own_oid(value: &Value) -> Option<u32> {
    (value.kind() == Some(Kind::Regconfig) && value.parts().len() > 1).then(|| oid(value))
}

pub(super) fn name(value: &Value) -> &str {
    match (Analyzer::of(value), value.parts().get(1)) {
        (Analyzer::BuiltIn(built_in), _) => built_in.name(),
        (_, Some(Value::Text(name))) => name,
        _ => "-",
    }
}
