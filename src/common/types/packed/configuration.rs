//! The built-in configurations of text search.

use pyql_base::error::{Error, Result, SqlState};
use pyql_macros::Msgpack;
use serde::{Deserialize, Serialize};

/// The other configurations that PostgreSQL 15 has.
const UNBUILT: &str =
    "armenian basque catalan hindi indonesian irish lithuanian nepali serbian yiddish";

/// The oid of the first language. In PostgreSQL those of languages depend on the installation.
const FIRST_LANGUAGE: u32 = 13_164;

/// How the words of a text become lexemes. All are converted to lower case. In a language they are
/// also stemmed, and its stop words are removed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, Msgpack)]
pub enum Configuration {
    /// No stemming and no stop words.
    Simple,
    /// Stems English words.
    English,
    /// Stems Arabic words.
    Arabic,
    /// Stems Danish words.
    Danish,
    /// Stems Dutch words.
    Dutch,
    /// Stems Finnish words.
    Finnish,
    /// Stems French words.
    French,
    /// Stems German words.
    German,
    /// Stems Greek words.
    Greek,
    /// Stems Hungarian words.
    Hungarian,
    /// Stems Italian words.
    Italian,
    /// Stems Norwegian words.
    Norwegian,
    /// Stems Portuguese words.
    Portuguese,
    /// Stems Romanian words.
    Romanian,
    /// Stems Russian words.
    Russian,
    /// Stems Spanish words.
    Spanish,
    /// Stems Swedish words.
    Swedish,
    /// Stems Tamil words.
    Tamil,
    /// Stems Turkish words.
    Turkish,
}

/// The configurations with their names, in the order of their declaration, which gives their oids.
const NAMED: [(Configuration, &str); 19] = [
    (Configuration::Simple, "simple"),
    (Configuration::English, "english"),
    (Configuration::Arabic, "arabic"),
    (Configuration::Danish, "danish"),
    (Configuration::Dutch, "dutch"),
    (Configuration::Finnish, "finnish"),
    (Configuration::French, "french"),
    (Configuration::German, "german"),
    (Configuration::Greek, "greek"),
    (Configuration::Hungarian, "hungarian"),
    (Configuration::Italian, "italian"),
    (Configuration::Norwegian, "norwegian"),
    (Configuration::Portuguese, "portuguese"),
    (Configuration::Romanian, "romanian"),
    (Configuration::Russian, "russian"),
    (Configuration::Spanish, "spanish"),
    (Configuration::Swedish, "swedish"),
    (Configuration::Tamil, "tamil"),
    (Configuration::Turkish, "turkish"),
];

impl Configuration {
    /// Every built-in configuration.
    pub fn all() -> impl Iterator<Item = Configuration> {
        NAMED.into_iter().map(|(configuration, _)| configuration)
    }

    /// The name in `pg_ts_config`, such as `english`.
    pub fn name(self) -> &'static str {
        NAMED[self as usize].1
    }

    /// The configuration's oid. That of a language's dictionary is the one before it.
    pub fn oid(self) -> u32 {
        match self {
            Configuration::Simple => 3748,
            language => FIRST_LANGUAGE + 2 * (language as u32 - 1),
        }
    }

    /// The language of the words that have only ASCII letters.
    pub fn for_ascii(self) -> Configuration {
        match self {
            Configuration::Russian => Configuration::English,
            other => other,
        }
    }

    /// Reads a name, which may be qualified, or an oid.
    pub fn parse(text: &str) -> Result<Configuration> {
        if let Ok(oid) = text.parse() {
            return Configuration::expect_oid(oid);
        }
        let identifier = |part: &str| match part.trim().strip_prefix('"') {
            Some(quoted) => quoted.trim_end_matches('"').to_owned(),
            None => part.trim().to_ascii_lowercase(),
        };
        let path = text
            .splitn(3, '.')
            .map(identifier)
            .collect::<Vec<_>>()
            .join(".");
        let name = path.strip_prefix("pg_catalog.").unwrap_or(&path);
        match Configuration::all().find(|configuration| configuration.name() == name) {
            Some(found) => Ok(found),
            None if UNBUILT.split(' ').any(|unbuilt| unbuilt == name) => Err(Error::unsupported(
                format!("the text search configuration {name}"),
            )),
            None => Err(missing(&path)),
        }
    }

    /// Finds a built-in configuration by its oid in `pg_ts_config`.
    pub fn with_oid(oid: i64) -> Option<Configuration> {
        Configuration::all().find(|configuration| i64::from(configuration.oid()) == oid)
    }

    pub(super) fn expect_oid(oid: i64) -> Result<Configuration> {
        Configuration::with_oid(oid).ok_or_else(|| missing(&oid.to_string()))
    }
}

fn missing(name: &str) -> Error {
    let message = format!("text search configuration \"{name}\" does not exist");
    Error::new(SqlState::UNDEFINED_OBJECT, message)
}
