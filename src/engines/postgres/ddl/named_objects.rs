//! The statements that create a data cluster's collations, statistics objects, and dictionaries and
//! configurations of text search in the server.

use pyql_catalog::collation::{Collation, Definition};
use pyql_catalog::named::{DictionaryDefinition, Mapping, NamedObject, ObjectDefinition};
use pyql_catalog::schema::Schema;
use pyql_expression::context::Context;
use pyql_expression::function::search::dictionary::{Dictionary, TEMPLATES, token_name};
use pyql_expression::function::statistics_object;
use pyql_expression::function::string::quote_literal;
use pyql_types::name::{joined, quote};

/// The kind and the name of an object, as ALTER and DROP take them.
pub(crate) fn designation(object: &NamedObject) -> String {
    let kind = object.kind().tags()[0].trim_start_matches("CREATE ");
    format!("{kind} {}", object.namespace.qualify(&object.name))
}

pub(crate) fn create(object: &NamedObject, context: &Context) -> Vec<String> {
    let create = |options: &str| format!("CREATE {} ({options})", designation(object));
    let oid = object.id.0.into();
    match &object.definition {
        ObjectDefinition::Collation(definition) => vec![create(&collation_options(definition))],
        ObjectDefinition::Statistics(_) => statistics_object::statement(oid, context)
            .into_iter()
            .collect(),
        ObjectDefinition::SearchDictionary(definition) => {
            let template =
                Dictionary::with_oid(oid, &context.schema).map(|dictionary| dictionary.template());
            let template = TEMPLATES.iter().find(|entry| Some(entry.0) == template);
            let template = format!(
                "template = {}",
                template.map_or("unaccent", |entry| entry.1)
            );
            vec![create(&joined(
                [template].into_iter().chain(options(definition)),
            ))]
        }
        ObjectDefinition::SearchConfiguration(mapping) => {
            let mut statements = vec![create("parser = pg_catalog.default")];
            statements.extend(add_mapping(object, mapping, &context.schema));
            statements
        }
    }
}

/// The statements that give an object another definition.
pub(crate) fn redefine(old: &NamedObject, new: &NamedObject, schema: &Schema) -> Vec<String> {
    let alter = |change: String| format!("ALTER {} {change}", designation(new));
    match (&old.definition, &new.definition) {
        (old, new) if old == new => Vec::new(),
        (ObjectDefinition::SearchDictionary(had), ObjectDefinition::SearchDictionary(has)) => {
            // An option without a value is removed.
            let removed = had.options.iter().map(|option| quote(&option.0));
            vec![alter(format!("({})", joined(removed.chain(options(has)))))]
        }
        (
            ObjectDefinition::SearchConfiguration(had),
            ObjectDefinition::SearchConfiguration(has),
        ) => {
            let tokens = had.iter().filter_map(|mapping| token_name(mapping.0));
            let dropped =
                tokens.map(|token| alter(format!("DROP MAPPING IF EXISTS FOR {}", quote(token))));
            dropped.chain(add_mapping(new, has, schema)).collect()
        }
        (_, ObjectDefinition::Statistics(has)) => {
            vec![alter(format!("SET STATISTICS {}", has.target))]
        }
        _ => Vec::new(),
    }
}

pub(crate) fn collation_options(definition: &Definition) -> String {
    let literal = |name: &Option<String>| quote_literal(name.as_deref().unwrap_or("C"));
    match &definition.icu_locale {
        Some(_) => format!(
            "provider = icu, locale = {}, deterministic = {}",
            literal(&definition.icu_locale),
            definition.is_deterministic()
        ),
        None => format!(
            "lc_collate = {}, lc_ctype = {}",
            literal(&definition.collate),
            literal(&definition.ctype)
        ),
    }
}

/// The COLLATE clause for a declared collation, after a blank.
pub(crate) fn collate_clause(collation: Option<Collation>, schema: &Schema) -> String {
    let path = collation.and_then(|collation| schema.collation_path(collation));
    path.map_or_else(String::new, |(namespace, name)| {
        format!(" COLLATE {}.{}", quote(namespace.name()), quote(name))
    })
}

fn options(definition: &DictionaryDefinition) -> impl Iterator<Item = String> {
    let options = definition.options.iter();
    options.map(|(name, value)| format!("{} = {}", quote(name), quote_literal(value)))
}

fn add_mapping(object: &NamedObject, mapping: &Mapping, schema: &Schema) -> Vec<String> {
    let name = |oid: &u32| {
        let found = Dictionary::with_oid((*oid).into(), schema)?;
        Some(format!(
            "{}.{}",
            quote(found.namespace.name()),
            quote(&found.name)
        ))
    };
    let add = |(token, dictionaries): &(u8, Vec<u32>)| {
        Some(format!(
            "ALTER {} ADD MAPPING FOR {} WITH {}",
            designation(object),
            quote(token_name(*token)?),
            joined(dictionaries.iter().filter_map(name))
        ))
    };
    mapping.iter().filter_map(add).collect()
}
