//! The range types and the objects of text search.

use pyql_expression::function::search::dictionary::{Dictionary, PARSER, TEMPLATES};
use pyql_types::Value;
use pyql_types::packed::configuration::Configuration;
use pyql_types::packed::{Kind, Subtype};

use crate::object::SYSTEM_ROLE;
use crate::relation::SparseRows;
use crate::value::{built_in, function, oid, optional};
use crate::{CatalogView, pg_type};

pub(crate) fn ranges(_: &CatalogView) -> SparseRows {
    const COLUMNS: &[&str] = &[
        "rngtypid",
        "rngsubtype",
        "rngmultitypid",
        "rngsubopc",
        "rngcanonical",
        "rngsubdiff",
    ];
    let row = |subtype: Subtype| {
        let range = Kind::Range(subtype);
        let bound = subtype.ty();
        let named = |purpose| function(&format!("{}_{purpose}", range.name()));
        vec![
            oid(range.oid()),
            oid(bound.oid()),
            oid(Kind::Multirange(subtype).oid()),
            oid(pg_type::operator_class(&bound)),
            named("canonical"),
            named("subdiff"),
        ]
    };
    SparseRows::new(COLUMNS, Subtype::ALL.map(row).to_vec())
}

pub(crate) fn configurations(_: &CatalogView) -> SparseRows {
    const COLUMNS: &[&str] = &["oid", "cfgname", "cfgnamespace", "cfgowner", "cfgparser"];
    let row = |configuration: Configuration| {
        let rest = [oid(SYSTEM_ROLE), oid(PARSER.0)];
        built_in((configuration.oid(), configuration.name()), rest)
    };
    SparseRows::new(COLUMNS, Configuration::all().map(row).collect())
}

pub(crate) fn mappings(_: &CatalogView) -> SparseRows {
    let rows = Configuration::all().flat_map(|configuration| {
        Dictionary::mapping(configuration).map(move |(token, it)| {
            vec![
                oid(configuration.oid()),
                Value::Int(token),
                Value::Int(1),
                oid(it.oid),
            ]
        })
    });
    SparseRows::new(
        &["mapcfg", "maptokentype", "mapseqno", "mapdict"],
        rows.collect(),
    )
}

pub(crate) fn dictionaries(_: &CatalogView) -> SparseRows {
    const COLUMNS: &[&str] = &[
        "oid",
        "dictname",
        "dictnamespace",
        "dictowner",
        "dicttemplate",
        "dictinitoption",
    ];
    let row = |it: Dictionary| {
        built_in(
            (it.oid, &it.name),
            [
                oid(SYSTEM_ROLE),
                oid(it.template),
                optional(it.options.as_deref()),
            ],
        )
    };
    SparseRows::new(COLUMNS, Dictionary::all().map(row).collect())
}

pub(crate) fn templates(_: &CatalogView) -> SparseRows {
    const COLUMNS: &[&str] = &["oid", "tmplname", "tmplnamespace", "tmplinit", "tmpllexize"];
    let row = |template: (u32, &str)| {
        let named = |step| function(&format!("d{}_{step}", template.1));
        built_in(template, ["init", "lexize"].map(named))
    };
    SparseRows::new(COLUMNS, TEMPLATES.map(row).to_vec())
}

pub(crate) fn parsers(_: &CatalogView) -> SparseRows {
    const COLUMNS: &[&str] = &[
        "oid",
        "prsname",
        "prsnamespace",
        "prsstart",
        "prstoken",
        "prsend",
        "prsheadline",
        "prslextype",
    ];
    let steps = ["start", "nexttoken", "end", "headline", "lextype"];
    let functions = steps.map(|it| function(&format!("prsd_{it}")));
    SparseRows::new(COLUMNS, vec![built_in(PARSER, functions)])
}
