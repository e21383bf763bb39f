//! Domains and composite types.

use pyql_catalog::user_type::UserType;
use pyql_types::ty::Shape;
use pyql_types::{Type, Value};

use super::column::{type_facts, type_path};
use crate::relation::SparseRows;
use crate::value::{optional, yes_or_no};
use crate::{CatalogView, object};

/// The domains, each with the type over which it is defined.
fn all_domains(view: &CatalogView) -> impl Iterator<Item = (&UserType, &Type)> {
    view.schema
        .types
        .values()
        .filter_map(|user_type| match &user_type.defined.shape {
            Shape::Domain(over) => Some((&**user_type, over)),
            _ => None,
        })
}

pub(crate) fn domains(view: &CatalogView) -> SparseRows {
    const COLUMNS: &[&str] = &[
        "domain_catalog",
        "domain_schema",
        "domain_name",
        "udt_catalog",
        "udt_schema",
        "udt_name",
        "data_type",
        "character_maximum_length",
        "character_octet_length",
        "numeric_precision",
        "numeric_precision_radix",
        "numeric_scale",
        "datetime_precision",
        "domain_default",
        "dtd_identifier",
    ];
    let rows = all_domains(view).map(|(domain, over)| {
        let default = domain
            .default
            .as_ref()
            .map(|default| view.deparse(default, &domain.value_table()));
        let mut facts = type_facts(over);
        if matches!(over, Type::Array(_)) {
            facts[0] = Value::text(over.without_modifier().to_string());
        }
        [
            type_path(view, &domain.ty()),
            type_path(view, over),
            facts,
            vec![optional(default.as_deref()), Value::text("1")],
        ]
        .concat()
    });
    SparseRows::new(COLUMNS, rows.collect())
}

pub(crate) fn bases(view: &CatalogView) -> SparseRows {
    let rows = all_domains(view)
        .map(|(domain, over)| [type_path(view, over), type_path(view, &domain.ty())].concat());
    SparseRows::new(&[], rows.collect())
}

pub(super) fn constraints(view: &CatalogView) -> SparseRows {
    let mut rows = Vec::new();
    for (domain, _) in all_domains(view) {
        let path = type_path(view, &domain.ty());
        for check in &domain.checks {
            rows.push(
                [
                    &path[..2],
                    &[Value::text(&*check.name)],
                    &path,
                    &[yes_or_no(false), yes_or_no(false)],
                ]
                .concat(),
            );
        }
    }
    SparseRows::new(&[], rows)
}

pub(crate) fn column_usage(view: &CatalogView) -> SparseRows {
    let mut rows = Vec::new();
    for table in view.schema.visible_tables() {
        for column in table
            .columns
            .iter()
            .filter(|column| column.declared().is_domain())
        {
            let mut row = type_path(view, column.declared());
            row.extend(
                [
                    &*view.context.database,
                    table.namespace.name(),
                    &table.name,
                    &column.name,
                ]
                .map(Value::text),
            );
            rows.push(row);
        }
    }
    SparseRows::new(&[], rows)
}

pub(crate) fn composites(view: &CatalogView) -> SparseRows {
    const COLUMNS: &[&str] = &[
        "user_defined_type_catalog",
        "user_defined_type_schema",
        "user_defined_type_name",
        "user_defined_type_category",
        "is_instantiable",
    ];
    let types = view
        .schema
        .types
        .values()
        .map(|user_type| user_type.ty())
        .filter(Type::is_composite);
    let rows = types.map(|ty| {
        [
            type_path(view, &ty),
            vec![Value::text("STRUCTURED"), yes_or_no(true)],
        ]
        .concat()
    });
    SparseRows::new(COLUMNS, rows.collect())
}

pub(crate) fn attributes(view: &CatalogView) -> SparseRows {
    const COLUMNS: &[&str] = &[
        "udt_catalog",
        "udt_schema",
        "udt_name",
        "attribute_name",
        "ordinal_position",
        "is_nullable",
        "data_type",
        "character_maximum_length",
        "character_octet_length",
        "numeric_precision",
        "numeric_precision_radix",
        "numeric_scale",
        "datetime_precision",
        "attribute_udt_catalog",
        "attribute_udt_schema",
        "attribute_udt_name",
    ];
    let mut rows = Vec::new();
    for user in view.schema.types.values() {
        for (number, name, ty) in user.defined.attributes() {
            let not_null = view
                .schema
                .user_type(ty)
                .is_some_and(|user_type| user_type.not_null);
            let own = vec![
                Value::text(name),
                Value::Int(number.into()),
                yes_or_no(!not_null),
            ];
            rows.push(
                [
                    type_path(view, &user.ty()),
                    own,
                    type_facts(ty),
                    type_path(view, ty),
                ]
                .concat(),
            );
        }
    }
    SparseRows::new(COLUMNS, rows)
}

/// The types of the elements of columns, attributes and domains that are arrays.
pub(crate) fn elements(view: &CatalogView) -> SparseRows {
    const COLUMNS: &[&str] = &[
        "object_catalog",
        "object_schema",
        "object_name",
        "object_type",
        "collection_type_identifier",
        "dtd_identifier",
        "data_type",
        "udt_catalog",
        "udt_schema",
        "udt_name",
    ];
    let mut rows = Vec::new();
    let mut add = |path: &[Value], kind: &str, number: u16, ty: &Type| {
        if let Type::Array(element) = ty {
            let own = [kind.to_owned(), number.to_string(), format!("a{number}")].map(Value::text);
            rows.push(
                [
                    path,
                    &own,
                    &type_facts(element)[..1],
                    &type_path(view, element),
                ]
                .concat(),
            );
        }
    };
    for relation in object::relations(view).filter(|relation| relation.kind != 'm') {
        let path = [
            &*view.context.database,
            relation.table.namespace.name(),
            &relation.table.name,
        ]
        .map(Value::text);
        for column in relation.columns() {
            add(&path, "TABLE", column.id.0, column.declared());
        }
    }
    for (domain, over) in all_domains(view) {
        add(&type_path(view, &domain.ty()), "DOMAIN", 1, over);
    }
    for user in view.schema.types.values() {
        for (number, _, ty) in user.defined.attributes() {
            add(
                &type_path(view, &user.ty()),
                "USER-DEFINED TYPE",
                number,
                ty,
            );
        }
    }
    SparseRows::new(COLUMNS, rows)
}
