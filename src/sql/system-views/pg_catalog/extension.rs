//! Extensions and their members.

use pyql_catalog::extension::{AVAILABLE, Available, OWN_EXTENSION};
use pyql_catalog::index_method::OperatorClass;
use pyql_catalog::named::ObjectKind;
use pyql_catalog::routine::Language;
use pyql_expression::function::search::dictionary::{UNACCENT, UNACCENT_OID};
use pyql_expression::function::{oids, registry};
use pyql_types::{Row, Value};

use super::catalog_oid::{
    EXTENSION, FUNCTION, LANGUAGE, OPERATOR, OPERATOR_CLASS, OPERATOR_FAMILY,
};
use crate::CatalogView;
use crate::object::SYSTEM_ROLE;
use crate::relation::SparseRows;
use crate::value::{oid, optional};

pub(super) fn extensions(view: &CatalogView) -> SparseRows {
    const COLUMNS: &[&str] = &[
        "oid",
        "extname",
        "extowner",
        "extnamespace",
        "extrelocatable",
        "extversion",
    ];
    // Only pg_dump needs the own extension, and it has an empty search path. Other programs would
    // write it into schemas that PostgreSQL cannot load.
    let is_dump = view
        .context
        .settings
        .search_path
        .iter()
        .all(String::is_empty);
    let shown = view
        .schema
        .all_extensions()
        .filter(|extension| is_dump || extension.1.id.0 != OWN_EXTENSION);
    let rows = shown.map(|(name, extension)| {
        let is_created = view.schema.extensions.contains_key(name);
        vec![
            oid(extension.id.0),
            Value::text(name),
            oid(if is_created {
                view.owner()
            } else {
                SYSTEM_ROLE
            }),
            oid(extension.namespace.oid()),
            Value::Bool(is_created),
            Value::text(extension.version(name)),
        ]
    });
    SparseRows::new(COLUMNS, rows.collect())
}

pub(super) fn available(view: &CatalogView) -> SparseRows {
    const COLUMNS: &[&str] = &["name", "default_version", "comment", "installed_version"];
    let row = |extension: &Available| {
        let mut row = described(extension);
        row.push(optional(
            is_installed(view, extension).then_some(extension.version),
        ));
        row
    };
    let created = view.schema.extensions.iter();
    let of_server = created.filter(|own| Available::named(own.0).is_none());
    let of_server = of_server.map(|(name, own)| {
        let version = Value::text(own.version(name));
        let comment = optional(own.comment.as_deref());
        vec![
            Value::text(name.as_str()),
            version.clone(),
            comment,
            version,
        ]
    });
    SparseRows::new(
        COLUMNS,
        AVAILABLE.iter().map(row).chain(of_server).collect(),
    )
}

pub(super) fn versions(view: &CatalogView) -> SparseRows {
    const COLUMNS: &[&str] = &[
        "name",
        "version",
        "comment",
        "installed",
        "superuser",
        "trusted",
        "relocatable",
        "schema",
    ];
    let row = |extension: &Available| {
        let mut row = described(extension);
        let fixed = extension.permanent();
        row.extend([is_installed(view, extension), true, true, fixed.is_none()].map(Value::Bool));
        row.push(optional(
            fixed.as_ref().map(|installed| installed.namespace.name()),
        ));
        row
    };
    SparseRows::new(COLUMNS, AVAILABLE.iter().map(row).collect())
}

fn described(extension: &Available) -> Row {
    [extension.name, extension.version, extension.comment]
        .map(Value::text)
        .into()
}

fn is_installed(view: &CatalogView, extension: &Available) -> bool {
    extension.permanent().is_some() || view.schema.extensions.contains_key(extension.name)
}

/// The rows of `pg_description` for extensions.
pub(super) fn descriptions(view: &CatalogView) -> impl Iterator<Item = Row> {
    view.schema.all_extensions().filter_map(|(_, extension)| {
        let text = Value::text(extension.comment?);
        Some(vec![
            oid(extension.id.0),
            oid(EXTENSION),
            Value::Int(0),
            text,
        ])
    })
}

/// The members of an extension, each as the oid of its catalog and its own. pg_dump leaves
/// them to CREATE EXTENSION.
pub(super) fn members(name: &str) -> Vec<(u32, u32)> {
    let classes = OperatorClass::all().filter(|class| class.extension == Some(name));
    let mut members: Vec<_> = classes
        .flat_map(|class| [(OPERATOR_CLASS, class.oid), (OPERATOR_FAMILY, class.family)])
        .collect();
    if name == Language::PlPgSql.name() {
        let functions = super::support::PLPGSQL_FUNCTIONS
            .into_iter()
            .flat_map(oids::named);
        members.extend(functions.map(|function| (FUNCTION, function)));
        members.push((LANGUAGE, Language::PlPgSql.oid()));
    }
    if name == UNACCENT {
        members.push((ObjectKind::SearchDictionary.catalog().1, UNACCENT_OID));
    }
    for function in
        registry::all().filter(|function| function.extension == Some(name) && function.is_listed())
    {
        members.push((FUNCTION, oids::of(&function)));
        members.extend(
            function
                .operator
                .map(|_| (OPERATOR, oids::operator(&function))),
        );
    }
    members
}
