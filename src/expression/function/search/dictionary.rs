//! The parser and the dictionaries of text search, as the catalogs show them.

use Token::{AsciiWord, Other, Skipped, Word};
use pyql_base::error::{Error, Result, SqlState};
use pyql_types::packed::configuration::Configuration;
use pyql_types::{Row, Value};

use super::super::definition::{Definition, rows};
use super::super::names;
use super::language;

pub(in crate::function) const TABLES: &[&[Definition]] = &[&[
    rows!("ts_token_type", fn(raw<oid>) -> (tokid: int4, alias: text, description: text), token_types),
    rows!("ts_token_type", fn(raw<text>) -> (tokid: int4, alias: text, description: text), token_types),
]];

/// The oid and the name of the only parser.
pub const PARSER: (u32, &str) = (3722, "default");

/// The dictionary that handles a type of token.
#[derive(Clone, Copy)]
enum Token {
    /// The dictionary of the language.
    Word,
    /// That of the language for words in ASCII.
    AsciiWord,
    /// The simple dictionary.
    Other,
    Skipped,
}

/// The types of tokens in the order of their numbers, which begin with 1.
const TOKENS: [(&str, &str, Token); 23] = [
    ("asciiword", "Word, all ASCII", AsciiWord),
    ("word", "Word, all letters", Word),
    ("numword", "Word, letters and digits", Other),
    ("email", "Email address", Other),
    ("url", "URL", Other),
    ("host", "Host", Other),
    ("sfloat", "Scientific notation", Other),
    ("version", "Version number", Other),
    (
        "hword_numpart",
        "Hyphenated word part, letters and digits",
        Other,
    ),
    ("hword_part", "Hyphenated word part, all letters", Word),
    (
        "hword_asciipart",
        "Hyphenated word part, all ASCII",
        AsciiWord,
    ),
    ("blank", "Space symbols", Skipped),
    ("tag", "XML tag", Skipped),
    ("protocol", "Protocol head", Skipped),
    ("numhword", "Hyphenated word, letters and digits", Other),
    ("asciihword", "Hyphenated word, all ASCII", AsciiWord),
    ("hword", "Hyphenated word, all letters", Word),
    ("url_path", "URL path", Other),
    ("file", "File or path name", Other),
    ("float", "Decimal notation", Other),
    ("int", "Signed integer", Other),
    ("uint", "Unsigned integer", Other),
    ("entity", "XML entity", Skipped),
];

/// The oids and names of the templates of dictionaries.
pub const TEMPLATES: [(u32, &str); 2] = [(3727, "simple"), (13_162, "snowball")];

/// The dictionary for the words of a configuration.
pub struct Dictionary {
    pub oid: u32,
    pub name: String,
    pub options: Option<String>,
    /// The oid of its template.
    pub template: u32,
}

impl Dictionary {
    pub fn all() -> impl Iterator<Item = Dictionary> {
        Configuration::all().map(Dictionary::of)
    }

    fn of(configuration: Configuration) -> Dictionary {
        let name = configuration.name();
        if configuration == Configuration::Simple {
            return Dictionary {
                oid: 3765,
                name: name.to_owned(),
                options: None,
                template: TEMPLATES[0].0,
            };
        }
        let stop_words =
            language::has_stop_words(configuration).then(|| format!(", stopwords = '{name}'"));
        Dictionary {
            oid: configuration.oid() - 1,
            name: format!("{name}_stem"),
            options: Some(format!(
                "language = '{name}'{}",
                stop_words.unwrap_or_default()
            )),
            template: TEMPLATES[1].0,
        }
    }

    /// The oid of the dictionary that a regdictionary literal names.
    pub fn oid_named(text: &str) -> Result<u32> {
        if let Ok(oid) = text.trim().parse() {
            return Ok(oid);
        }
        let name = built_in_name(text)?;
        let found = Dictionary::all().find(|it| it.name == name);
        found
            .map(|it| it.oid)
            .ok_or_else(|| missing("dictionary", &name))
    }

    pub fn name_of(oid: i64) -> Option<String> {
        let found = Dictionary::all().find(|it| i64::from(it.oid) == oid);
        found.map(|it| it.name)
    }

    /// The number of each type of tokens that a configuration keeps, with its dictionary.
    pub fn mapping(configuration: Configuration) -> impl Iterator<Item = (i64, Dictionary)> {
        (1..)
            .zip(TOKENS)
            .filter_map(move |(number, it)| match it.2 {
                Skipped => None,
                Word => Some((number, Dictionary::of(configuration))),
                AsciiWord => Some((number, Dictionary::of(configuration.for_ascii()))),
                Other => Some((number, Dictionary::of(Configuration::Simple))),
            })
    }
}

fn token_types(value: &Value) -> Result<Vec<Row>> {
    let name = match value {
        Value::Text(text) => built_in_name(text)?,
        Value::Int(oid) if *oid != i64::from(PARSER.0) => oid.to_string(),
        _ => PARSER.1.to_owned(),
    };
    if name != PARSER.1 {
        return Err(missing("parser", &name));
    }
    let row = |(number, (alias, description, _)): (i64, (&str, &str, Token))| {
        vec![
            Value::Int(number),
            Value::text(alias),
            Value::text(description),
        ]
    };
    Ok((1..).zip(TOKENS).map(row).collect())
}

/// A name without quotes and without the schema `pg_catalog`.
fn built_in_name(text: &str) -> Result<String> {
    let path = names::split_name(text)?.join(".");
    Ok(path.strip_prefix("pg_catalog.").unwrap_or(&path).to_owned())
}

fn missing(kind: &str, name: &str) -> Error {
    let message = format!("text search {kind} \"{name}\" does not exist");
    Error::new(SqlState::UNDEFINED_OBJECT, message)
}
