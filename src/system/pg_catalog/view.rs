//! Views and materialized views, and the rules as which PostgreSQL stores their queries.

use pyql_types::{Row, Value};

use crate::object::Shown;
use crate::relation::Rows;
use crate::value::{letter, oid};
use crate::{CatalogView, object};

pub(super) fn views(view: &CatalogView) -> Rows {
    let views = object::relations(view).filter(|shown| shown.kind == 'v');
    Rows::new(
        &["schemaname", "viewname", "viewowner", "definition"],
        views.map(|shown| listed(view, shown)).collect(),
    )
}

pub(crate) fn materialized(view: &CatalogView) -> Rows {
    const COLUMNS: &[&str] = &[
        "schemaname",
        "matviewname",
        "matviewowner",
        "definition",
        "hasindexes",
        "ispopulated",
    ];
    let rows = object::tables(view).filter_map(|shown| {
        let defined = view
            .schema
            .views
            .get(&shown.table.id)
            .filter(|it| it.is_materialized())?;
        let mut row = listed(view, shown);
        row.extend([!shown.table.indexes.is_empty(), defined.is_populated()].map(Value::Bool));
        Some(row)
    });
    Rows::new(COLUMNS, rows.collect())
}

fn listed(view: &CatalogView, shown: Shown<'_>) -> Row {
    vec![
        Value::text(shown.table.namespace.name()),
        Value::text(shown.table.name.as_str()),
        Value::text(view.role_name(shown.owner)),
        view.query_of(shown.table),
    ]
}

pub(super) fn rules(view: &CatalogView) -> Rows {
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
    /// The oid of the rule of a system view comes so far after the view's, as in PostgreSQL.
    const RULE_OFFSET: u32 = 3;
    let own = view
        .schema
        .views
        .values()
        .map(|it| (it.rule.0, it.id.0, view.node_tree([&it.query], None)));
    let system = object::relations(view).filter(|it| it.is_system() && it.kind == 'v');
    let system = system.map(|it| (it.oid() + RULE_OFFSET, it.oid(), Value::text("<>")));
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
    Rows::new(COLUMNS, rows.collect())
}
