//! The parser and the dictionaries of text search.

use Token::{AsciiWord, Other, Skipped, Word};
use pyql_base::error::{Error, Result, SqlState};
use pyql_catalog::named::{DictionaryDefinition, Mapping, ObjectDefinition, ObjectKind};
use pyql_catalog::schema::{Namespace, Schema};
use pyql_types::id::ObjectId;
use pyql_types::packed::analyzer::Method;
use pyql_types::packed::configuration::Configuration;
use pyql_types::{Array, Row, Type, Value};

use super::document::{self, Outcome};
use super::language;
use crate::context::Context;
use crate::function::definition::{Definition, rows, scalar};
use crate::function::quote::quote_identifier;
use crate::function::unaccent::{self, unaccent};
use crate::function::{Call, named_object, names};

#[rustfmt::skip]
pub(in crate::function) const TABLES: &[&[Definition]] = &[&[
    rows!("ts_token_type", fn(raw<oid>) -> (tokid: int4, alias: text, description: text), token_types),
    rows!("ts_token_type", fn(raw<text>) -> (tokid: int4, alias: text, description: text), token_types),
    scalar!("ts_lexize", fn(Call, regdictionary, text) -> [text], lexize).stable(),
    scalar!("pg_ts_dict_is_visible", fn(Call, oid) -> bool, |call, oid| {
        Ok(Dictionary::with_oid(oid, &call.context.schema).map(|dictionary| dictionary.is_visible(call.context)))
    }).stable(),
    scalar!("pg_ts_config_is_visible", fn(Call, oid) -> bool, |call, oid| {
        let own = named_object::is_visible_with(ObjectKind::SearchConfiguration, oid, call.context);
        Ok(own.or(Configuration::with_oid(oid).map(|_| true)))
    }).stable(),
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

/// The extension and the name of the dictionary that removes accents.
pub const UNACCENT: &str = "unaccent";
/// The oid of the dictionary of the extension `unaccent`.
pub const UNACCENT_OID: u32 = unaccent::DICTIONARY;
const SIMPLE_OID: u32 = 3765;

/// A row of `pg_ts_dict`.
pub struct Dictionary {
    /// The oid in `pg_ts_dict`.
    pub oid: u32,
    /// The SQL schema that contains the object.
    pub namespace: Namespace,
    /// The name, such as `english_stem`.
    pub name: String,
    /// The dictionary's method and options.
    pub definition: DictionaryDefinition,
}

impl Dictionary {
    /// The built-in dictionaries, that of the extension, and those of users.
    pub fn all(schema: &Schema) -> impl Iterator<Item = Dictionary> {
        let unaccent = schema.extensions.get(UNACCENT).map(|extension| Dictionary {
            oid: UNACCENT_OID,
            namespace: extension.namespace,
            name: UNACCENT.to_owned(),
            definition: DictionaryDefinition {
                method: Method::Unaccent,
                options: vec![("rules".to_owned(), UNACCENT.to_owned())],
            },
        });
        let own = schema
            .objects
            .values()
            .filter_map(|object| match &object.definition {
                ObjectDefinition::SearchDictionary(definition) => Some(Dictionary {
                    oid: object.id.0,
                    namespace: object.namespace,
                    name: object.name.clone(),
                    definition: definition.clone(),
                }),
                _ => None,
            });
        Configuration::all()
            .map(Dictionary::of)
            .chain(unaccent)
            .chain(own)
    }

    fn of(language: Configuration) -> Dictionary {
        let name = language.name();
        let is_simple = language == Configuration::Simple;
        let options = [
            ("language", !is_simple),
            ("stopwords", language::has_stop_words(language)),
        ];
        let options = options.into_iter().filter(|option| option.1);
        Dictionary {
            oid: oid_of(language),
            namespace: Namespace::PgCatalog,
            name: if is_simple {
                name.to_owned()
            } else {
                format!("{name}_stem")
            },
            definition: DictionaryDefinition {
                method: method_of(language),
                options: options
                    .map(|option| (option.0.to_owned(), name.to_owned()))
                    .collect(),
            },
        }
    }

    /// Finds a dictionary in the first of these namespaces that has one with the name.
    pub fn find(name: &str, searched: &[Namespace], schema: &Schema) -> Option<Dictionary> {
        let named = Dictionary::all(schema).filter(|dictionary| dictionary.name == name);
        let ranked = named.filter_map(|dictionary| {
            Some((
                searched
                    .iter()
                    .position(|own| *own == dictionary.namespace)?,
                dictionary,
            ))
        });
        ranked.min_by_key(|entry| entry.0).map(|entry| entry.1)
    }

    /// Finds a built-in or user-defined dictionary by oid.
    pub fn with_oid(oid: i64, schema: &Schema) -> Option<Dictionary> {
        Dictionary::all(schema).find(|dictionary| i64::from(dictionary.oid) == oid)
    }

    pub(super) fn method_of(oid: u32, schema: &Schema) -> Option<Method> {
        match schema
            .objects
            .get(&ObjectId(oid))
            .map(|object| &object.definition)
        {
            Some(ObjectDefinition::SearchDictionary(dictionary)) => Some(dictionary.method),
            _ if oid == UNACCENT_OID => Some(Method::Unaccent),
            _ => Configuration::all()
                .find(|configuration| oid_of(*configuration) == oid)
                .map(method_of),
        }
    }

    /// The oid of the dictionary that a regdictionary literal names.
    pub(crate) fn oid_named(text: &str, context: &Context) -> Result<u32> {
        if let Ok(oid) = text.trim().parse() {
            return Ok(oid);
        }
        let (searched, name) = named_object::locate(text, &context.schema, context)?;
        match Dictionary::find(&name, &searched, &context.schema) {
            Some(found) => Ok(found.oid),
            None => Err(missing("dictionary", &names::split_name(text)?.join("."))),
        }
    }

    /// The quoted name, with its schema if the search path would not find it.
    pub fn display_name(&self, context: &Context) -> String {
        if self.is_visible(context) {
            quote_identifier(&self.name)
        } else {
            names::full_name(self.namespace, &self.name)
        }
    }

    fn is_visible(&self, context: &Context) -> bool {
        let found = Dictionary::find(&self.name, &names::searched(context), &context.schema);
        found.is_some_and(|dictionary| dictionary.oid == self.oid)
    }

    /// The oid of its template.
    pub fn template(&self) -> u32 {
        match self.definition.method {
            Method::Simple { .. } => TEMPLATES[0].0,
            Method::Snowball { .. } => TEMPLATES[1].0,
            Method::Unaccent => UNACCENT_OID + 1,
        }
    }

    pub(super) fn mapping(configuration: Configuration) -> Mapping {
        let dictionaries = (1..).zip(TOKENS).filter_map(|(number, token)| {
            let language = match token.2 {
                Skipped => return None,
                Word => configuration,
                AsciiWord => configuration.for_ascii(),
                Other => Configuration::Simple,
            };
            Some((number, vec![oid_of(language)]))
        });
        dictionaries.collect()
    }
}

fn oid_of(language: Configuration) -> u32 {
    match language {
        Configuration::Simple => SIMPLE_OID,
        _ => language.oid() - 1,
    }
}

fn method_of(language: Configuration) -> Method {
    let stop_words = language;
    match language {
        Configuration::Simple => Method::Simple {
            stop_words,
            accepts: true,
        },
        _ => Method::Snowball {
            stop_words,
            language,
        },
    }
}

/// The number of the type of tokens with a name.
pub fn token_number(name: &str) -> Option<u8> {
    (1..)
        .zip(TOKENS)
        .find(|entry| entry.1.0 == name)
        .map(|entry| entry.0)
}

/// The inverse of [`token_number`].
pub fn token_name(number: u8) -> Option<&'static str> {
    TOKENS
        .get(usize::from(number).checked_sub(1)?)
        .map(|token| token.0)
}

/// The language whose stop words a name stands for.
pub fn stop_words_named(name: &str) -> Option<Configuration> {
    Configuration::all().find(|configuration| {
        configuration.name() == name && language::has_stop_words(*configuration)
    })
}

fn lexize(call: &Call<'_>, oid: i64, token: &str) -> Result<Value> {
    let Some(dictionary) = Dictionary::with_oid(oid, &call.context.schema) else {
        return Err(missing("dictionary", &oid.to_string()));
    };
    let outcome = match dictionary.definition.method {
        Method::Unaccent => match unaccent(token)? {
            same if same == token => Outcome::Unknown,
            changed => Outcome::Lexeme(changed),
        },
        method => document::apply([method], token)?,
    };
    if outcome == Outcome::Unknown {
        return Ok(Value::Null);
    }
    let lexemes: Vec<_> = outcome.lexeme().map(Value::text).into_iter().collect();
    Ok(Value::Array(
        Array::one_dimensional(Type::Text, lexemes).into(),
    ))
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
