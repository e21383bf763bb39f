//! The relation `information_schema.columns`.

use pyql_catalog::collation::Collation;
use pyql_catalog::schema::{Column, Identity, Namespace};
use pyql_expression::function::information_schema::{interval_type, limits_of};
use pyql_expression::function::names;
use pyql_types::ty::Shape;
use pyql_types::{Row, Type, Value};

use crate::relation::SparseRows;
use crate::value::yes_or_no;
use crate::{CatalogView, object};

const COLUMNS: &[&str] = &[
    "table_catalog",
    "table_schema",
    "table_name",
    "column_name",
    "ordinal_position",
    "column_default",
    "is_nullable",
    "data_type",
    "character_maximum_length",
    "character_octet_length",
    "numeric_precision",
    "numeric_precision_radix",
    "numeric_scale",
    "datetime_precision",
    "udt_catalog",
    "udt_schema",
    "udt_name",
    "dtd_identifier",
    "is_self_referencing",
    "is_identity",
    "identity_cycle",
    "is_generated",
    "is_updatable",
    "generation_expression",
    "identity_generation",
    "identity_start",
    "identity_increment",
    "identity_maximum",
    "identity_minimum",
    "domain_catalog",
    "domain_schema",
    "domain_name",
    "collation_catalog",
    "collation_schema",
    "collation_name",
    "interval_type",
];

pub(super) fn columns(view: &CatalogView) -> SparseRows {
    let mut rows = Vec::new();
    for relation in object::relations(view).filter(|relation| relation.kind != 'm') {
        let columns = relation.columns();
        for column in columns.filter(|column| view.is_accessible(relation.table, Some(column.id))) {
            let domain = column
                .domain
                .as_ref()
                .and_then(|domain| view.schema.user_type(domain));
            let ty = match column.declared().shape() {
                Some(Shape::Domain(over)) => over,
                _ => column.declared(),
            };
            let mut row = vec![
                view.catalog_name(),
                Value::text(relation.table.namespace.name()),
                Value::text(relation.table.name.as_str()),
                Value::text(column.name.as_str()),
                Value::Int(column.id.0.into()),
                match &column.default {
                    Some(default) => Value::text(view.deparse(default, relation.table)),
                    None => Value::Null,
                },
                yes_or_no(!column.not_null && !domain.is_some_and(|domain| domain.not_null)),
            ];
            row.extend(type_facts(ty));
            row.extend(type_path(view, ty));
            row.extend([
                Value::text(column.id.0.to_string()),
                yes_or_no(false),
                yes_or_no(column.identity.is_some()),
            ]);
            row.extend(identity(view, column));
            row.insert(
                21,
                Value::text(column.generated.as_ref().map_or("NEVER", |_| "ALWAYS")),
            );
            row.insert(
                22,
                yes_or_no(view.schema.is_writable(relation.table.id, Some(column.id))),
            );
            let generated = column
                .generated
                .as_ref()
                .map(|generated| view.deparse(generated, relation.table));
            row.insert(23, generated.map_or(Value::Null, Value::text));

            row.extend(
                domain
                    .into_iter()
                    .flat_map(|domain| type_path(view, &domain.ty())),
            );
            let collation = view.schema.column_collation(relation.table, column.id);
            let collation = collation.filter(|collation| *collation != Collation::Default);
            if let Some((namespace, name)) =
                collation.and_then(|collation| view.schema.collation_path(collation))
            {
                row.resize(COLUMNS.len() - 4, Value::Null);
                row.extend([
                    view.catalog_name(),
                    Value::text(namespace.name()),
                    Value::text(name),
                ]);
            }
            row.resize(COLUMNS.len() - 1, Value::Null);
            row.push(interval_type(ty));
            rows.push(row);
        }
    }
    SparseRows::new(COLUMNS, rows)
}

/// The cycle option, generation, start, increment, maximum and minimum of an
/// identity column.
fn identity(view: &CatalogView, column: &Column) -> Row {
    let none = || {
        vec![
            yes_or_no(false),
            Value::Null,
            Value::Null,
            Value::Null,
            Value::Null,
            Value::Null,
        ]
    };
    let Some(Identity { always, sequence }) = &column.identity else {
        return none();
    };
    let Some(sequence) = view.schema.sequences.get(sequence) else {
        return none();
    };
    let text = |number: i64| Value::text(number.to_string());
    vec![
        yes_or_no(sequence.cycle),
        Value::text(if *always { "ALWAYS" } else { "BY DEFAULT" }),
        text(sequence.start),
        text(sequence.increment),
        text(sequence.max),
        text(sequence.min),
    ]
}

/// The name of a type, followed by its character length and octets, numeric
/// precision, radix and scale, and datetime precision.
pub(super) fn type_facts(ty: &Type) -> Row {
    let name = match ty {
        Type::Array(_) | Type::Int2Vector | Type::OidVector => "ARRAY".to_owned(),
        _ if ty.is_defined() => "USER-DEFINED".to_owned(),
        _ => names::type_name(ty),
    };
    let mut row = vec![Value::text(name)];
    row.extend(limits_of(ty).map(|fact| fact.map_or(Value::Null, Value::Int)));
    row
}

/// The catalog, schema and name of a type.
pub(super) fn type_path(view: &CatalogView, ty: &Type) -> Row {
    let schema = view
        .schema
        .user_type(ty.element())
        .map(|user_type| user_type.namespace)
        .or_else(|| Some(view.schema.table_of_type(ty.oid())?.namespace))
        .unwrap_or(Namespace::PgCatalog);
    vec![
        view.catalog_name(),
        Value::text(schema.name()),
        Value::text(ty.catalog_name()),
    ]
}
