//! The range types and the configurations of text search.

use super::super::CatalogView;
use super::super::object::SYSTEM_ROLE;
use super::super::pg_type;
use super::super::relation::Rows;
use super::super::value::oid;
use crate::catalog::schema::Namespace;
use crate::plan::function::oids;
use crate::types::Value;
use crate::types::packed::configuration::Configuration;
use crate::types::packed::{Kind, Subtype};

/// The oid of the only parser of text search.
const DEFAULT_PARSER: u32 = 3722;

pub(crate) fn ranges(_: &CatalogView) -> Rows {
    const COLUMNS: &[&str] = &[
        "rngtypid",
        "rngsubtype",
        "rngmultitypid",
        "rngsubopc",
        "rngcanonical",
        "rngsubdiff",
    ];
    let row = |subtype: Subtype| {
        let (range, bound) = (Kind::Range(subtype), subtype.ty());
        let function = |purpose| oids::named(&format!("{}_{purpose}", range.name())).pop();
        vec![
            oid(range.oid()),
            oid(bound.oid()),
            oid(Kind::Multirange(subtype).oid()),
            oid(pg_type::operator_class(&bound)),
            oid(function("canonical").unwrap_or(0)),
            oid(function("subdiff").unwrap_or(0)),
        ]
    };
    Rows::new(COLUMNS, Subtype::ALL.map(row).to_vec())
}

pub(crate) fn configurations(_: &CatalogView) -> Rows {
    const COLUMNS: &[&str] = &["oid", "cfgname", "cfgnamespace", "cfgowner", "cfgparser"];
    let row = |configuration: Configuration| {
        vec![
            oid(configuration.oid()),
            Value::text(configuration.name()),
            oid(Namespace::PgCatalog.oid()),
            oid(SYSTEM_ROLE),
            oid(DEFAULT_PARSER),
        ]
    };
    Rows::new(COLUMNS, Configuration::ALL.map(row).to_vec())
}
