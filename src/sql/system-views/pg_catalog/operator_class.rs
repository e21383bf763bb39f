//! Operator classes and families, with the operators and functions of B-trees and hashes.

use std::collections::BTreeMap;

use pyql_catalog::index_method::{IndexMethod, OperatorClass};
use pyql_catalog::schema::Namespace;
use pyql_expression::function::built_in;
use pyql_types::{Row, Type, Value};

use crate::CatalogView;
use crate::object::SYSTEM_ROLE;
use crate::relation::SparseRows;
use crate::value::{letter, oid};

/// One operator of a family per line: oid, family, left type, right type, strategy, operator,
/// method.
const OPERATORS: &str = include_str!("../columns/amop.txt");

/// One comparison function of a B-tree family per line: oid, family, left type, right type,
/// support function number, function.
const FUNCTIONS: &str = include_str!("../columns/amproc.txt");

/// The strategy of `=` in B-trees.
const EQUAL: u32 = 3;

/// The classes of the access methods and of the created extensions, with their schemas.
fn present(view: &CatalogView) -> impl Iterator<Item = (&'static OperatorClass, Namespace)> {
    OperatorClass::all()
        .filter_map(|class| Some((class, view.schema.namespace_of(class.extension)?)))
}

pub(crate) fn classes(view: &CatalogView) -> SparseRows {
    const COLUMNS: &[&str] = &[
        "oid",
        "opcmethod",
        "opcname",
        "opcnamespace",
        "opcowner",
        "opcfamily",
        "opcintype",
        "opcdefault",
        "opckeytype",
    ];
    let rows = present(view).map(|(class, namespace)| {
        let defined = view.schema.find_type(&[namespace], class.input);
        vec![
            oid(class.oid),
            oid(class.method.oid()),
            Value::text(class.name),
            oid(namespace.oid()),
            oid(SYSTEM_ROLE),
            oid(class.family),
            oid(defined.map_or_else(|| built_in::type_oid(class.input), |ty| ty.oid())),
            Value::Bool(class.is_default),
            oid(class.key_type),
        ]
    });
    SparseRows::new(COLUMNS, rows.collect())
}

pub(crate) fn families(view: &CatalogView) -> SparseRows {
    const COLUMNS: &[&str] = &["oid", "opfmethod", "opfname", "opfnamespace", "opfowner"];
    let families: BTreeMap<_, _> = present(view).map(|entry| (entry.0.family, entry)).collect();
    let rows = families.into_values().map(|(class, namespace)| {
        vec![
            oid(class.family),
            oid(class.method.oid()),
            Value::text(class.family_name),
            oid(namespace.oid()),
            oid(SYSTEM_ROLE),
        ]
    });
    SparseRows::new(COLUMNS, rows.collect())
}

pub(crate) fn operators(_: &CatalogView) -> SparseRows {
    const COLUMNS: &[&str] = &[
        "oid",
        "amopfamily",
        "amoplefttype",
        "amoprighttype",
        "amopstrategy",
        "amopopr",
        "amopmethod",
        "amoppurpose",
    ];
    let row = |line| numbers(line).map(oid).chain([letter('s')]).collect();
    SparseRows::new(COLUMNS, OPERATORS.lines().map(row).collect())
}

pub(crate) fn functions(_: &CatalogView) -> SparseRows {
    const COLUMNS: &[&str] = &[
        "oid",
        "amprocfamily",
        "amproclefttype",
        "amprocrighttype",
        "amprocnum",
        "amproc",
    ];
    let row = |line| numbers(line).map(oid).collect::<Row>();
    SparseRows::new(COLUMNS, FUNCTIONS.lines().map(row).collect())
}

fn numbers(line: &str) -> impl Iterator<Item = u32> {
    line.split(' ')
        .map(|number| number.parse().expect("the lists are constant"))
}

/// The oids of the operators `=` of B-trees by their operand types.
pub(super) struct Equalities(BTreeMap<(u32, u32), u32>);

impl Equalities {
    pub(super) fn new() -> Equalities {
        let read = |line| match numbers(line).collect::<Vec<_>>()[..] {
            [_, _, left, right, EQUAL, operator, _] => Some(((left, right), operator)),
            _ => None,
        };
        // The first of a pair of types is that of the default class.
        Equalities(OPERATORS.lines().rev().filter_map(read).collect())
    }

    /// The operator by which a foreign key compares values of two types; 0 if none is listed.
    pub(super) fn between(&self, left: &Type, right: &Type) -> u32 {
        let [left, right] = [left, right].map(|ty| {
            let class = IndexMethod::Btree.default_class(ty);
            class.map_or(0, |class| built_in::type_oid(class.input))
        });
        let found = self.0.get(&(left, right)).or(self.0.get(&(left, left)));
        found.copied().unwrap_or(0)
    }
}
