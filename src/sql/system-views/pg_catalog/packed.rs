//! The range types and the objects of text search.

use pyql_catalog::named::ObjectKind;
use pyql_catalog::schema::{CommentTarget, FIRST_USER_OID, Namespace};
use pyql_expression::deparse::identifier;
use pyql_expression::function::search::configuration;
use pyql_expression::function::search::dictionary::{Dictionary, PARSER, TEMPLATES};
use pyql_expression::function::{oids, registry};
use pyql_types::id::ObjectId;
use pyql_types::packed::configuration::Configuration;
use pyql_types::packed::{Kind, Subtype};
use pyql_types::{Row, Value};

use crate::object::SYSTEM_ROLE;
use crate::relation::SparseRows;
use crate::value::{built_in, function, oid, optional};
use crate::{CatalogView, pg_type};

pub(crate) fn ranges(view: &CatalogView) -> SparseRows {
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
    let own = view
        .schema
        .types
        .values()
        .map(|user_type| user_type.ty())
        .filter_map(|multirange| {
            let range = multirange
                .own_range()
                .filter(|range| **range != multirange)?;
            let bound = range.kind()?.subtype()?.ty();
            let on = CommentTarget::Type(ObjectId(range.oid()));
            let difference = view.schema.properties_of(on).subtype_diff;
            let difference = difference.and_then(|id| registry::by_sql_id(&id));
            let oids = [
                range.oid(),
                bound.oid(),
                multirange.oid(),
                pg_type::operator_class(&bound),
                0,
                difference.map_or(0, |function| oids::of(&function)),
            ];
            Some(oids.map(oid).to_vec())
        });
    SparseRows::new(
        COLUMNS,
        Subtype::ALL.into_iter().map(row).chain(own).collect(),
    )
}

/// The oid, the name and the namespace of each configuration.
fn all_configurations(view: &CatalogView) -> impl Iterator<Item = (u32, &str, Namespace)> {
    let own = view.schema.objects_of_kind(ObjectKind::SearchConfiguration);
    let built_in = Configuration::all().map(|configuration| {
        (
            configuration.oid(),
            configuration.name(),
            Namespace::PgCatalog,
        )
    });
    built_in.chain(own.map(|object| (object.id.0, object.name.as_str(), object.namespace)))
}

/// The first columns of a configuration or a dictionary.
fn named(view: &CatalogView, (id, name, namespace): (u32, &str, Namespace)) -> Row {
    let owner = if id < FIRST_USER_OID {
        SYSTEM_ROLE
    } else {
        view.owner_of(id)
    };
    vec![oid(id), Value::text(name), oid(namespace.oid()), oid(owner)]
}

pub(crate) fn configurations(view: &CatalogView) -> SparseRows {
    const COLUMNS: &[&str] = &["oid", "cfgname", "cfgnamespace", "cfgowner", "cfgparser"];
    let rows = all_configurations(view)
        .map(|configuration| [named(view, configuration), vec![oid(PARSER.0)]].concat());
    SparseRows::new(COLUMNS, rows.collect())
}

pub(crate) fn mappings(view: &CatalogView) -> SparseRows {
    let mut rows = Vec::new();
    for (id, ..) in all_configurations(view) {
        for (token, dictionaries) in configuration::mapping(id, &view.schema) {
            let row = |(number, dictionary)| {
                vec![
                    oid(id),
                    Value::Int(token.into()),
                    Value::Int(number),
                    oid(dictionary),
                ]
            };
            rows.extend((1..).zip(dictionaries).map(row));
        }
    }
    SparseRows::new(&["mapcfg", "maptokentype", "mapseqno", "mapdict"], rows)
}

pub(crate) fn dictionaries(view: &CatalogView) -> SparseRows {
    const COLUMNS: &[&str] = &[
        "oid",
        "dictname",
        "dictnamespace",
        "dictowner",
        "dicttemplate",
        "dictinitoption",
    ];
    let row = |dictionary: Dictionary| {
        let option = |(name, value): &(String, String)| {
            format!("{} = '{}'", identifier(name), value.replace('\'', "''"))
        };
        let options = dictionary
            .definition
            .options
            .iter()
            .map(option)
            .collect::<Vec<_>>()
            .join(", ");
        let rest = vec![
            oid(dictionary.template()),
            optional(Some(options.as_str()).filter(|options| !options.is_empty())),
        ];
        [
            named(
                view,
                (dictionary.oid, &dictionary.name, dictionary.namespace),
            ),
            rest,
        ]
        .concat()
    };
    SparseRows::new(COLUMNS, Dictionary::all(&view.schema).map(row).collect())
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
    let functions = steps.map(|step| function(&format!("prsd_{step}")));
    SparseRows::new(COLUMNS, vec![built_in(PARSER, functions)])
}
