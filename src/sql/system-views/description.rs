//! Reads the columns of PostgreSQL's system relations from text files.
//!
//! `columns/*.txt` lists the columns of PostgreSQL 17's catalogs in their order
//! and with their oids. Types that are not supported are replaced by similar
//! ones: `aclitem` and `pg_node_tree` by text, `xid` by int8.

use pyql_catalog::schema::Namespace;
use pyql_types::Type;

use super::pg_type;
use super::relation::{Relation, RowsFn, SparseRows, table};

/// Parses descriptions of relations: a line `name oid kind`, then indented
/// lines of `column type`, where `!` after the type means NOT NULL. Relations
/// without an entry in `sources` are empty.
pub(crate) fn described(
    text: &str,
    namespace: Namespace,
    sources: &[(&str, RowsFn)],
) -> Vec<Relation> {
    let mut headings: Vec<PartialRelation<'_>> = Vec::new();
    for line in text.lines() {
        if let Some(columns) = line.strip_prefix("  ") {
            let heading = headings.last_mut().expect("columns follow a name");
            let columns = columns.split(',').map(str::trim);
            heading
                .columns
                .extend(columns.filter(|text| !text.is_empty()).map(column));
            continue;
        }
        let words: Vec<&str> = line.split(' ').collect();
        let [name, oid, kind] = words.as_slice() else {
            unreachable!("the descriptions are constant: {line}")
        };
        headings.push(PartialRelation {
            name,
            oid: oid.parse().expect("an oid is a number"),
            kind: if *kind == "v" { 'v' } else { 'r' },
            columns: Vec::new(),
        });
    }
    let source = |name: &str| {
        let found = sources.iter().find(|(source, _)| *source == name);
        found.map_or((|_| SparseRows::NONE) as RowsFn, |(_, source)| *source)
    };
    let relation = |heading: PartialRelation<'_>| Relation {
        source: source(heading.name),
        kind: heading.kind,
        table: table(heading.oid, namespace, heading.name, heading.columns),
    };
    headings.into_iter().map(relation).collect()
}

/// A relation whose columns are still being read.
struct PartialRelation<'a> {
    name: &'a str,
    oid: u32,
    kind: char,
    columns: Vec<(&'a str, Type, bool)>,
}

fn column(text: &str) -> (&str, Type, bool) {
    let (name, ty) = text.split_once(' ').expect("a column has a type");
    let not_null = ty.ends_with('!');
    let ty = ty.trim_end_matches('!');
    let named = |name: &str| {
        let mut types = pg_type::plain();
        types.find(|ty| ty.catalog_name() == name)
    };
    let found = match ty.strip_suffix("[]") {
        Some(element) => named(element).map(|element| Type::Array(Box::new(element))),
        None => named(ty),
    };
    let found = found.unwrap_or_else(|| unreachable!("the descriptions are constant: {text}"));
    (name, found, not_null)
}
