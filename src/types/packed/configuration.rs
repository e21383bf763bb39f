//! The configurations of text search, which are the values of `regconfig`.

use pyql_base::error::{Error, Result, SqlState};
use serde::{Deserialize, Serialize};

/// The other configurations that PostgreSQL 15 has.
const UNBUILT: &str = "arabic armenian basque catalan danish dutch finnish french german greek \
    hindi hungarian indonesian irish italian lithuanian nepali norwegian portuguese romanian \
    russian serbian spanish swedish tamil turkish yiddish";

/// How the words of a text become lexemes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Configuration {
    /// Words are converted to lower case.
    Simple,
    /// Words are converted to lower case and stemmed, and stop words are removed.
    English,
}

impl Configuration {
    pub const ALL: [Configuration; 2] = [Configuration::Simple, Configuration::English];

    pub fn name(self) -> &'static str {
        match self {
            Configuration::Simple => "simple",
            Configuration::English => "english",
        }
    }

    /// The configuration's oid. In PostgreSQL, that of `english` depends on the installation.
    pub fn oid(self) -> u32 {
        match self {
            Configuration::Simple => 3748,
            Configuration::English => 13_164,
        }
    }

    /// Reads a name, which may be qualified, or an oid.
    pub fn parse(text: &str) -> Result<Configuration> {
        if let Ok(oid) = text.parse() {
            return Configuration::with_oid(oid);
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
        match Configuration::ALL.into_iter().find(|it| it.name() == name) {
            Some(found) => Ok(found),
            None if UNBUILT.split(' ').any(|it| it == name) => Err(Error::unsupported(format!(
                "the text search configuration {name}"
            ))),
            None => Err(missing(&path)),
        }
    }

    pub(super) fn with_oid(oid: i64) -> Result<Configuration> {
        let mut all = Configuration::ALL.into_iter();
        all.find(|it| i64::from(it.oid()) == oid)
            .ok_or_else(|| missing(&oid.to_string()))
    }
}

fn missing(name: &str) -> Error {
    let message = format!("text search configuration \"{name}\" does not exist");
    Error::new(SqlState::UNDEFINED_OBJECT, message)
}
