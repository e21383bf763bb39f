//! The list of all tables of definitions, from which the registry is built.

use super::definition::Definition;
use super::{
    Function, acl, aggregate, array, bits, comment, compare, conversion, datetime, decimal,
    definitions, degrees, description, digest, float, integer, json, json_build, like, notation,
    ordered, privilege, records, regex, rows, sequence, statistics, string, system, template,
    window,
};

/// The tables of definitions, one per topic.
const TOPICS: &[&[&[Definition]]] = &[
    bits::TABLES,
    comment::TABLES,
    super::collation::TABLES,
    degrees::TABLES,
    description::TABLES,
    super::view::TABLES,
    notation::TABLES,
    super::normalize::TABLES,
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
    super::row_address::TABLES,
    &[super::statistics_object::TABLE, super::large_object::TABLE],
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
    ("ltree", super::ltree::TABLE),
    ("ltree", super::compare::LTREE),
    ("vector", super::vector::VECTOR),
    ("vector", super::vector::HALFVEC),
    ("vector", super::vector::BITS),
    ("vector", super::compare::VECTOR),
    ("vector", super::compare::HALFVEC),
];

/// The tables of the [recent](Function::is_recent) functions.
const RECENT: &[&[Definition]] = &[
    super::definitions::DEFAULTS,
    super::effects::SNAPSHOTS,
    super::hashtext::INTEGERS,
    super::information_schema::TABLE,
    super::input::TABLE,
    super::same_json::TABLE,
    json_build::STRICT_AGGREGATES,
    privilege::PARAMETERS,
    super::reduce::TABLE,
    super::sql_json::TABLE,
    super::uuids::BUILT_IN,
    super::server::TABLE,
    super::row_address::HANDLES,
];

/// Returns all functions. Their order determines the oids of those that PostgreSQL does not have.
pub(super) fn functions() -> Vec<Function> {
    let definitions = TOPICS.iter().copied().flatten().copied().flatten();
    let mut all: Vec<Function> = definitions
        .copied()
        .flat_map(Definition::functions)
        .collect();
    for (name, table) in EXTENSIONS {
        let functions = table.iter().copied().flat_map(Definition::functions);
        all.extend(functions.map(|function| Function {
            extension: Some(name),
            ..function
        }));
    }
    let recent = RECENT.iter().copied().flatten().copied();
    all.extend(
        recent
            .flat_map(Definition::functions)
            .map(|function| Function {
                is_recent: true,
                ..function
            }),
    );
    all
}
