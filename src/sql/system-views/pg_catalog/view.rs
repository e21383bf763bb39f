//! Views and materialized views, and the rules as which PostgreSQL stores their queries.

use pyql_types::{Row, Value};

use crate::object::CatalogRelation;
use crate::relation::SparseRows;
use crate::value::{letter, oid};
use crate::{CatalogView, object};

pub(super) fn views(view: &CatalogView) -> SparseRows {
    let views = object::relations(view).filter(|relation| relation.kind == 'v');
    SparseRows::new(
        &["schemaname", "viewname", "viewowner", "definition"],
        views.map(|relation| listed(view, relation)).collect(),
    )
}

pub(crate) fn materialized(view: &CatalogView) -> SparseRows {
    const COLUMNS: &[&str] = &[
        "schemaname",
        "matviewname",
        "matviewowner",
        "definition",
        "hasindexes",
        "ispopulated",
    ];
    let rows = object::tables(view).filter_map(|relation| {
        let defined = view
            .schema
            .views
            .get(&relation.table.id)
            .filter(|definition| definition.is_materialized())?;
        let mut row = listed(view, relation);
        row.extend([!relation.table.indexes.is_empty(), defined.is_populated()].map(Value::Bool));
        Some(row)
    });
    SparseRows::new(COLUMNS, rows.collect())
}

fn listed(view: &CatalogView, relation: CatalogRelation<'_>) -> Row {
    vec![
        Value::text(relation.table.namespace.name()),
        Value::text(relation.table.name.as_str()),
        Value::text(view.role_name(relation.owner)),
        view.query_of(relation.table),
    ]
}

pub(super) fn rules(view: &CatalogView) -> SparseRows {
    const COLUMNS: &[&str] = &[
        "oid",
        "rulename",
        "ev_class",
        "ev_type",
        "ev_enabled",
        "is_instead",
        "ev_qual",
        "ev_action",
    ];
    /// The distance from the oid of a system view to the oid of its rule, as in PostgreSQL.
    const RULE_OFFSET: u32 = 3;
    let own = view.schema.views.values().map(|definition| {
        (
            definition.rule.0,
            definition.id.0,
            view.node_tree([&definition.query], None),
        )
    });
    let system =
        object::relations(view).filter(|relation| relation.is_system() && relation.kind == 'v');
    let system = system.map(|relation| {
        (
            relation.oid() + RULE_OFFSET,
            relation.oid(),
            Value::text("<>"),
        )
    });
    let rows = own.chain(system).map(|(rule, of, query)| {
        vec![
            oid(rule),
            Value::text("_RETURN"),
            oid(of),
            letter('1'),
            letter('O'),
            Value::Bool(true),
            Value::text("<>"),
            query,
        ]
    });
    SparseRows::new(COLUMNS, rows.collect())
}
