//! Schemas, tables, views, sequences and privileges on them.

use pyql_catalog::schema::Namespace;
use pyql_types::{Type, Value};

use crate::relation::SparseRows;
use crate::value::yes_or_no;
use crate::{CatalogView, object};

pub(crate) fn catalog_name(view: &CatalogView) -> SparseRows {
    SparseRows::new(&["catalog_name"], vec![vec![view.catalog_name()]])
}

pub(crate) fn schemata(view: &CatalogView) -> SparseRows {
    let row = |(namespace, owner): (Namespace, u32)| {
        vec![
            view.catalog_name(),
            Value::text(namespace.name()),
            Value::text(view.role_name(owner)),
        ]
    };
    SparseRows::new(
        &["catalog_name", "schema_name", "schema_owner"],
        object::namespaces(view).map(row).collect(),
    )
}

pub(super) fn tables(view: &CatalogView) -> SparseRows {
    const COLUMNS: &[&str] = &[
        "table_catalog",
        "table_schema",
        "table_name",
        "table_type",
        "is_insertable_into",
        "is_typed",
    ];
    let row = |relation: object::CatalogRelation<'_>| {
        vec![
            view.catalog_name(),
            Value::text(relation.table.namespace.name()),
            Value::text(relation.table.name.as_str()),
            Value::text(if relation.table.id.is_temporary() {
                "LOCAL TEMPORARY"
            } else if relation.kind == 'v' {
                "VIEW"
            } else {
                "BASE TABLE"
            }),
            yes_or_no(view.schema.is_insertable(relation.table.id)),
            yes_or_no(false),
        ]
    };
    SparseRows::new(
        COLUMNS,
        object::relations(view)
            .filter(|relation| relation.kind != 'm' && view.is_accessible(relation.table, None))
            .map(row)
            .collect(),
    )
}

pub(super) fn sequences(view: &CatalogView) -> SparseRows {
    const COLUMNS: &[&str] = &[
        "sequence_catalog",
        "sequence_schema",
        "sequence_name",
        "data_type",
        "numeric_precision",
        "numeric_precision_radix",
        "numeric_scale",
        "start_value",
        "minimum_value",
        "maximum_value",
        "increment",
        "cycle_option",
    ];
    // The standard excludes the sequences of identity columns.
    let is_identity = |id| {
        let mut columns = object::tables(view).flat_map(|relation| &relation.table.columns);
        columns.any(|column| {
            column
                .identity
                .as_ref()
                .is_some_and(|identity| identity.sequence == id)
        })
    };
    let row = |sequence: &pyql_catalog::schema::Sequence| {
        let bits = match sequence.ty {
            Type::Int2 => 16,
            Type::Int4 => 32,
            _ => 64,
        };
        let text = |number: i64| Value::text(number.to_string());
        vec![
            view.catalog_name(),
            Value::text(sequence.namespace.name()),
            Value::text(sequence.name.as_str()),
            Value::text(sequence.ty.to_string()),
            Value::Int(bits),
            Value::Int(2),
            Value::Int(0),
            text(sequence.start),
            text(sequence.min),
            text(sequence.max),
            text(sequence.increment),
            yes_or_no(sequence.cycle),
        ]
    };
    let visible = object::sequences(&view.schema).filter(|sequence| !is_identity(sequence.id));
    SparseRows::new(COLUMNS, visible.map(row).collect())
}

pub(crate) fn character_sets(view: &CatalogView) -> SparseRows {
    const COLUMNS: &[&str] = &[
        "character_set_name",
        "character_repertoire",
        "form_of_use",
        "default_collate_catalog",
        "default_collate_schema",
        "default_collate_name",
    ];
    let row = vec![
        Value::text("UTF8"),
        Value::text("UCS"),
        Value::text("UTF8"),
        view.catalog_name(),
        Value::text("pg_catalog"),
        Value::text("C"),
    ];
    SparseRows::new(COLUMNS, vec![row])
}

pub(crate) fn collations(view: &CatalogView) -> SparseRows {
    const COLUMNS: &[&str] = &[
        "collation_catalog",
        "collation_schema",
        "collation_name",
        "pad_attribute",
    ];
    let row = |collation| {
        let (namespace, name) = view.schema.collation_path(collation)?;
        Some(vec![
            view.catalog_name(),
            Value::text(namespace.name()),
            Value::text(name),
            Value::text("NO PAD"),
        ])
    };
    SparseRows::new(
        COLUMNS,
        view.schema.all_collations().filter_map(row).collect(),
    )
}
