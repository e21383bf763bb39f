//! The registry of all functions, by name, by operator and by `sql_id`.

use std::collections::HashMap;
use std::sync::LazyLock;

use super::definition::Definition;
use super::{
    Function, FunctionRef, acl, aggregate, array, bits, comment, compare, conversion, datetime,
    decimal, definitions, degrees, description, digest, float, integer, json, json_build, like,
    notation, ordered, privilege, records, regex, rows, sequence, statistics, string, system,
    template, window,
};

/// The tables of definitions, one per topic.
const TOPICS: &[&[&[Definition]]] = &[
    bits::TABLES,
    comment::TABLES,
    degrees::TABLES,
    description::TABLES,
    super::view::TABLES,
    notation::TABLES,
    compare::TABLES,
    integer::TABLES,
    float::TABLES,
    decimal::TABLES,
    string::TABLES,
    digest::TABLES,
    like::TABLES,
    regex::functions::TABLES,
    array::TABLES,
    super::enums::TABLES,
    super::parts::TABLES,
    json::TABLES,
    json_build::TABLES,
    records::TABLES,
    rows::TABLES,
    sequence::TABLES,
    super::effects::TABLES,
    super::hashtext::TABLES,
    super::monitor::TABLES,
    super::partition::TABLES,
    super::partition_hash::TABLES,
    system::TABLES,
    acl::TABLES,
    privilege::TABLES,
    definitions::TABLES,
    datetime::TABLES,
    super::timetz::TABLES,
    super::search::functions::TABLES,
    super::search::dictionary::TABLES,
    super::network::TABLES,
    super::range::TABLES,
    super::bit_string::TABLES,
    super::money::TABLES,
    super::point::TABLES,
    super::xml::TABLES,
    &[
        template::date_write::FUNCTIONS,
        template::date_read::FUNCTIONS,
        template::number::FUNCTIONS,
        template::number_read::FUNCTIONS,
        template::printf::FUNCTIONS,
    ],
    conversion::TABLES,
    aggregate::TABLES,
    statistics::TABLES,
    ordered::TABLES,
    window::TABLES,
    super::routine_text::TABLES,
    super::user_aggregate::TABLES,
    super::sample::TABLES,
    super::encoding::TABLES,
    super::variadic::TABLES,
    super::jsonpath::TABLES,
];

/// The tables of the extensions, with their names.
const EXTENSIONS: &[(&str, &[Definition])] = &[
    ("citext", super::citext::TABLE),
    ("citext", super::compare::CITEXT),
    ("citext", super::aggregate::CITEXT),
    ("hstore", super::hstore::TABLE),
    ("pg_stat_statements", super::monitor::STATEMENTS),
    ("pg_trgm", super::trigram::TABLE),
    ("pgcrypto", super::crypto::TABLE),
    ("pgcrypto", super::crypt::TABLE),
    ("unaccent", super::unaccent::TABLE),
    ("uuid-ossp", super::uuids::TABLE),
];

static REGISTRY: LazyLock<Registry> = LazyLock::new(Registry::new);

struct Registry {
    functions: Vec<Function>,
    by_name: HashMap<&'static str, Vec<usize>>,
    by_operator: HashMap<&'static str, Vec<usize>>,
    by_sql_id: HashMap<String, usize>,
}

/// Returns all functions, operators and aggregates.
pub fn all() -> impl Iterator<Item = FunctionRef> {
    let registry: &'static Registry = &REGISTRY;
    registry.functions.iter().map(FunctionRef)
}

/// Returns the functions with this name.
pub fn named(name: &str) -> impl Iterator<Item = FunctionRef> {
    pick(REGISTRY.by_name.get(name))
}

/// Returns the functions that an operator can stand for, including prefix
/// operators.
pub fn operators(symbol: &str) -> impl Iterator<Item = FunctionRef> {
    pick(REGISTRY.by_operator.get(symbol))
}

/// Whether a function is the variadic form of an operator's function, which takes an array. The
/// catalogs list only the latter, since to PostgreSQL both are one function.
pub fn spreads_operator(function: &Function) -> bool {
    function.variadic && named(function.name).any(|other| other.operator.is_some())
}

pub fn by_sql_id(sql_id: &str) -> Option<FunctionRef> {
    pick(REGISTRY.by_sql_id.get(sql_id).map(std::slice::from_ref)).next()
}

fn pick<'a>(
    places: Option<&'a (impl AsRef<[usize]> + ?Sized + 'a)>,
) -> impl Iterator<Item = FunctionRef> + 'a {
    let registry: &'static Registry = &REGISTRY;
    let places = places.map(AsRef::as_ref).unwrap_or_default();
    places
        .iter()
        .filter_map(|place| registry.functions.get(*place))
        .map(FunctionRef)
}

impl Registry {
    fn new() -> Registry {
        let definitions = TOPICS
            .iter()
            .flat_map(|topic| topic.iter().copied())
            .flatten();
        let mut registry = Registry {
            functions: definitions
                .copied()
                .flat_map(Definition::functions)
                .collect(),
            by_name: HashMap::new(),
            by_operator: HashMap::new(),
            by_sql_id: HashMap::new(),
        };
        for (name, table) in EXTENSIONS {
            let functions = table.iter().copied().flat_map(Definition::functions);
            registry
                .functions
                .extend(functions.map(|function| Function {
                    extension: Some(name),
                    ..function
                }));
        }
        for (place, function) in registry.functions.iter().enumerate() {
            registry
                .by_name
                .entry(function.name)
                .or_default()
                .push(place);
            if let Some(symbol) = function.operator {
                registry.by_operator.entry(symbol).or_default().push(place);
            }
            registry.by_sql_id.insert(function.sql_id.clone(), place);
        }
        registry
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_are_unique() {
        assert_eq!(
            REGISTRY.by_sql_id.len(),
            REGISTRY.functions.len(),
            "{:?}",
            {
                let mut ids: Vec<_> = all().map(|f| f.sql_id.clone()).collect();
                ids.sort();
                ids.windows(2)
                    .filter(|pair| pair[0] == pair[1])
                    .map(|pair| pair[0].clone())
                    .collect::<Vec<_>>()
            }
        );
        assert!(by_sql_id("int4pl_int4_int4").is_some());
    }
}
