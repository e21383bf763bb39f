//! The configurations and dictionaries of text search that users create.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use pyql_base::error::{Error, Result, SqlState, StatementNotice};
use pyql_binder::dotted;
use pyql_catalog::change::SchemaChange;
use pyql_catalog::named::{
    DictionaryDefinition, Mapping, NamedObject, ObjectDefinition, ObjectKind,
};
use pyql_catalog::stored_sql::ObjectRef;
use pyql_expression::function::search::configuration;
use pyql_expression::function::search::dictionary::{self, PARSER};
use pyql_parser::syntax::{MappingChange, Name, Path};
use pyql_types::id::ObjectId;
use pyql_types::packed::analyzer::Method;
use pyql_types::packed::configuration::Configuration;
use pyql_types::settings::Io;
use pyql_types::{Type, Value, text};

use crate::planner::DdlPlanner;

/// The maximum number of dictionaries for one type of tokens.
const DICTIONARIES_MAX: usize = 16;

impl DdlPlanner<'_> {
    pub(crate) fn copied_mapping(&self, model: &Path) -> Result<Mapping> {
        let oid = self.object_oid(ObjectKind::SearchConfiguration, model)?;
        Ok(configuration::mapping(oid, &self.schema))
    }

    pub(crate) fn change_mapping(
        &mut self,
        own: &NamedObject,
        tokens: &[Name],
        change: &MappingChange,
    ) -> Result<()> {
        let mut mapping: BTreeMap<_, _> = own.mapping().into_iter().flatten().cloned().collect();
        let numbers: Vec<u8> = tokens.iter().map(token_number).collect::<Result<_>>()?;
        let oid = |path: &Path| self.object_oid(ObjectKind::SearchDictionary, path);
        match change {
            MappingChange::Add(paths) | MappingChange::Set(paths) => {
                if paths.len() > DICTIONARIES_MAX {
                    let message =
                        format!("a token type has at most {DICTIONARIES_MAX} dictionaries");
                    return Err(Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message));
                }
                let oids: Vec<u32> = paths.iter().map(oid).collect::<Result<_>>()?;
                for number in numbers.into_iter().collect::<BTreeSet<_>>() {
                    if mapping.insert(number, oids.clone()).is_some()
                        && matches!(change, MappingChange::Add(_))
                    {
                        let message = "duplicate key value violates unique constraint \"pg_ts_config_map_index\"";
                        return Err(Error::new(SqlState::UNIQUE_VIOLATION, message));
                    }
                }
            }
            MappingChange::Replace { old, new } => {
                let old = oid(old)?;
                let new = oid(new)?;
                let chosen = mapping
                    .iter_mut()
                    .filter(|entry| numbers.is_empty() || numbers.contains(entry.0));
                chosen
                    .flat_map(|entry| entry.1)
                    .filter(|dictionary| **dictionary == old)
                    .for_each(|dictionary| *dictionary = new);
            }
            MappingChange::Drop { if_exists } => {
                let mut seen = BTreeSet::new();
                let missing = numbers
                    .iter()
                    .zip(tokens)
                    .filter(|pair| seen.insert(pair.0) && mapping.remove(pair.0).is_none());
                for (_, name) in missing {
                    let message =
                        format!("mapping for token type \"{}\" does not exist", name.text);
                    if !if_exists {
                        return Err(Error::new(SqlState::UNDEFINED_OBJECT, message));
                    }
                    self.notices.push(StatementNotice::skipped(message));
                }
            }
        }
        let definition = ObjectDefinition::SearchConfiguration(mapping.into_iter().collect());
        self.put_object(NamedObject {
            definition,
            ..own.clone()
        })?;
        self.rebuild_indexes_using(&[own.id])
    }

    pub(crate) fn change_dictionary(
        &mut self,
        own: &NamedObject,
        changes: &[(Name, Option<String>)],
    ) -> Result<()> {
        let ObjectDefinition::SearchDictionary(old) = &own.definition else {
            return Err(Error::internal(
                "options for an object that is no dictionary",
            ));
        };
        let mut options = old.options.clone();
        for (name, value) in changes {
            options.retain(|option| option.0 != name.text);
            options.extend(value.clone().map(|value| (name.text.clone(), value)));
        }
        let is_snowball = matches!(old.method, Method::Snowball { .. });
        let definition = ObjectDefinition::SearchDictionary(dictionary_of(is_snowball, options)?);
        self.put_object(NamedObject {
            definition,
            ..own.clone()
        })?;
        let users = self.configurations_using(own.id.0);
        self.rebuild_indexes_using(&users.iter().map(|user| user.id).collect::<Vec<_>>())
    }

    /// Replicas compute the entries of an index, and must agree on them whenever they do.
    fn rebuild_indexes_using(&mut self, configurations: &[ObjectId]) -> Result<()> {
        let before = Arc::clone(&self.schema);
        for table in before.tables.values() {
            for index in &table.indexes {
                let mut named = index.expressions().flat_map(|sql| sql.constants());
                if !named.any(
                    |object| matches!(object, ObjectRef::Named(id) if configurations.contains(&id)),
                ) {
                    continue;
                }
                if index.unique {
                    return Err(Error::unsupported(
                        "changing a text search configuration that a unique index uses",
                    ));
                }
                self.change(SchemaChange::DropIndex {
                    table: table.id,
                    index: index.id,
                })?;
                self.change(SchemaChange::AddIndex {
                    table: table.id,
                    index: index.clone(),
                })?;
            }
        }
        Ok(())
    }

    /// Drops the configurations that have a dictionary, and returns their descriptions.
    pub(crate) fn drop_dictionary_users(&mut self, dictionary: u32) -> Result<Vec<String>> {
        let users = self.configurations_using(dictionary);
        let dropped = users.iter().map(|user| self.describe_named(user)).collect();
        users
            .iter()
            .try_for_each(|configuration| self.forget_object(configuration.id))?;
        Ok(dropped)
    }

    fn configurations_using(&self, dictionary: u32) -> Vec<Arc<NamedObject>> {
        let all = self.schema.objects.values();
        all.filter(|object| object.dictionaries().any(|oid| oid == dictionary))
            .cloned()
            .collect()
    }
}

/// The mapping of a new configuration, which is empty.
pub(crate) fn mapping_for_parser(path: &Path) -> Result<Mapping> {
    let name = dotted(path);
    if name.strip_prefix("pg_catalog.").unwrap_or(&name) != PARSER.1 {
        let message = format!("text search parser \"{name}\" does not exist");
        return Err(Error::new(SqlState::UNDEFINED_OBJECT, message));
    }
    Ok(Mapping::new())
}

pub(crate) fn new_dictionary(options: &[(Name, String)]) -> Result<DictionaryDefinition> {
    let options = options
        .iter()
        .map(|option| (option.0.text.clone(), option.1.clone()));
    let (templates, options): (Vec<_>, Vec<_>) = options.partition(|option| option.0 == "template");
    match templates.last().map(|option| option.1.as_str()) {
        Some(name @ ("simple" | "snowball")) => dictionary_of(name == "snowball", options),
        Some(name @ ("ispell" | "synonym" | "thesaurus" | "unaccent")) => Err(Error::unsupported(
            format!("a dictionary with the template {name}"),
        )),
        Some(name) => {
            let message = format!("text search template \"{name}\" does not exist");
            Err(Error::new(SqlState::UNDEFINED_OBJECT, message))
        }
        None => Err(Error::new(
            SqlState::INVALID_OBJECT_DEFINITION,
            "text search template is required",
        )),
    }
}

fn dictionary_of(
    is_snowball: bool,
    options: Vec<(String, String)>,
) -> Result<DictionaryDefinition> {
    let invalid = |message: String| Error::new(SqlState::INVALID_PARAMETER_VALUE, message);
    let mut stop_words = Configuration::Simple;
    let mut language = None;
    let mut accepts = true;
    for (at, (name, value)) in options.iter().enumerate() {
        match (name.to_ascii_lowercase().as_str(), is_snowball) {
            _ if options[..at]
                .iter()
                .any(|option| option.0.eq_ignore_ascii_case(name)) =>
            {
                return Err(invalid(format!("multiple {name} parameters")));
            }
            ("stopwords", _) => {
                let found = dictionary::stop_words_named(value);
                stop_words = found
                    .ok_or_else(|| Error::unsupported(format!("the stop-word file {value}")))?;
            }
            ("language", true) => {
                let found = Configuration::all()
                    .skip(1)
                    .find(|configuration| configuration.name().eq_ignore_ascii_case(value));
                language = Some(
                    found.ok_or_else(|| Error::unsupported(format!("a stemmer for {value}")))?,
                );
            }
            ("accept", false) => {
                accepts = text::input(value, &Type::Bool, Io::stored())? == Value::Bool(true)
            }
            (_, true) => {
                return Err(invalid(format!(
                    "unrecognized Snowball parameter: \"{name}\""
                )));
            }
            (_, false) => {
                return Err(invalid(format!(
                    "unrecognized simple dictionary parameter: \"{name}\""
                )));
            }
        }
    }
    let method = match language {
        Some(language) => Method::Snowball {
            stop_words,
            language,
        },
        None if is_snowball => return Err(invalid("missing Language parameter".to_owned())),
        None => Method::Simple {
            stop_words,
            accepts,
        },
    };
    Ok(DictionaryDefinition { method, options })
}

fn token_number(name: &Name) -> Result<u8> {
    dictionary::token_number(&name.text).ok_or_else(|| {
        let message = format!("token type \"{}\" does not exist", name.text);
        Error::new(SqlState::INVALID_PARAMETER_VALUE, message)
    })
}
