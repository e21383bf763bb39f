//! Access methods, operator families, collations, extensions, languages,
//! tablespaces and casts.

use super::super::CatalogView;
use super::super::object::SYSTEM_ROLE;
use super::super::pg_type;
use super::super::relation::Rows;
use super::super::value::{letter, oid, optional};
use crate::catalog::index_method::IndexMethod;
use crate::catalog::properties::Collation;
use crate::catalog::routine::Language;
use crate::catalog::schema::Namespace;
use crate::plan::coerce::{self, Strength};
use crate::plan::function::names::TABLESPACES;
use crate::types::{Row, Value};

const BTREE: u32 = 403;

/// PostgreSQL's names of the access methods. How rows are stored depends on the
/// replica.
pub(crate) fn access_methods(_: &CatalogView) -> Rows {
    let methods = IndexMethod::ALL.into_iter().zip(330..);
    let methods = methods.map(|(it, handler)| (it.oid(), it.name(), handler, 'i'));
    let rows = [(2, "heap", 3, 't')].into_iter().chain(methods);
    let row = |(number, name, handler, kind): (u32, &str, u32, char)| {
        vec![oid(number), Value::text(name), oid(handler), letter(kind)]
    };
    Rows::new(
        &["oid", "amname", "amhandler", "amtype"],
        rows.map(row).collect(),
    )
}

/// The operators of the B-tree families, one per line as in PostgreSQL: oid,
/// family, left type, right type, strategy, operator.
const FAMILY_OPERATORS: &str = include_str!("../columns/amop.txt");

pub(crate) fn family_operators(_: &CatalogView) -> Rows {
    const COLUMNS: &[&str] = &[
        "oid",
        "amopfamily",
        "amoplefttype",
        "amoprighttype",
        "amopstrategy",
        "amopopr",
        "amoppurpose",
        "amopmethod",
    ];
    let row = |line: &str| {
        let row = numbers(line);
        row.into_iter().chain([letter('s'), oid(BTREE)]).collect()
    };
    Rows::new(COLUMNS, FAMILY_OPERATORS.lines().map(row).collect())
}

/// The comparison functions of the B-tree families, one per line: oid, family,
/// left type, right type, support function number, function.
const FAMILY_FUNCTIONS: &str = include_str!("../columns/amproc.txt");

pub(crate) fn family_functions(_: &CatalogView) -> Rows {
    const COLUMNS: &[&str] = &[
        "oid",
        "amprocfamily",
        "amproclefttype",
        "amprocrighttype",
        "amprocnum",
        "amproc",
    ];
    Rows::new(COLUMNS, FAMILY_FUNCTIONS.lines().map(numbers).collect())
}

fn numbers(line: &str) -> Row {
    let numbers = line.split(' ').map(str::parse);
    numbers
        .map(|number| Value::Int(number.expect("the lists are constant")))
        .collect()
}

/// The collations that COLLATE accepts. All of them order by bytes.
pub(crate) fn collations(_: &CatalogView) -> Rows {
    const COLUMNS: &[&str] = &[
        "oid",
        "collname",
        "collnamespace",
        "collowner",
        "collprovider",
        "collisdeterministic",
        "collencoding",
        "collcollate",
        "collctype",
    ];
    let row = |collation: Collation| {
        let name = collation.name();
        let (provider, locale) = match collation {
            Collation::Default => ('d', None),
            Collation::Posix => ('c', Some(name)),
            Collation::C | Collation::UcsBasic => ('c', Some("C")),
        };
        vec![
            oid(collation.oid()),
            Value::text(name),
            oid(Namespace::PgCatalog.oid()),
            oid(SYSTEM_ROLE),
            letter(provider),
            Value::Bool(true),
            Value::Int(if name == "ucs_basic" { 6 } else { -1 }),
            optional(locale),
            optional(locale),
        ]
    };
    Rows::new(COLUMNS, Collation::ALL.map(row).to_vec())
}

/// Only `internal`, since all functions are built in.
pub(crate) fn languages(_: &CatalogView) -> Rows {
    let row = |number, name: &str| {
        let flags = [name == "plpgsql", name != "internal"].map(Value::Bool);
        [oid(number), Value::text(name), oid(SYSTEM_ROLE)]
            .into_iter()
            .chain(flags)
            .collect()
    };
    let mut rows = vec![row(super::function::INTERNAL, "internal")];
    rows.extend([Language::Sql, Language::PlPgSql].map(|it| row(it.oid(), it.name())));
    Rows::new(
        &["oid", "lanname", "lanowner", "lanispl", "lanpltrusted"],
        rows,
    )
}

pub(crate) fn tablespaces(_: &CatalogView) -> Rows {
    let row = |(number, name): (u32, &str)| vec![oid(number), Value::text(name), oid(SYSTEM_ROLE)];
    Rows::new(
        &["oid", "spcname", "spcowner"],
        TABLESPACES.map(row).to_vec(),
    )
}

/// The casts that do not convert through text. Their functions have no oids.
pub(crate) fn casts(_: &CatalogView) -> Rows {
    /// The first oid of a cast, below the oids of functions that PostgreSQL
    /// does not have.
    const FIRST: u32 = 14_000;
    let types: Vec<_> = pg_type::plain().collect();
    let mut rows = Vec::new();
    for from in &types {
        for to in types.iter().filter(|to| !to.same_base(from)) {
            let Some(strength) = coerce::in_catalog(from, to) else {
                continue;
            };
            let context = match strength {
                Strength::Implicit => 'i',
                Strength::Assignment => 'a',
                Strength::Explicit => 'e',
            };
            let method = if coerce::is_relabel(from, to) {
                'b'
            } else {
                'f'
            };
            rows.push(vec![
                oid(FIRST + rows.len() as u32),
                oid(from.oid()),
                oid(to.oid()),
                letter(context),
                letter(method),
            ]);
        }
    }
    Rows::new(
        &[
            "oid",
            "castsource",
            "casttarget",
            "castcontext",
            "castmethod",
        ],
        rows,
    )
}
