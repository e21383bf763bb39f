//! The prepared statements and cursors of the session.

use pyql_types::{Type, Value};

use crate::relation::SparseRows;
use crate::value::{list, oid};
use crate::{CatalogView, CursorView, PreparedView};

pub(crate) fn prepared_statements(view: &CatalogView) -> SparseRows {
    const COLUMNS: &[&str] = &[
        "name",
        "statement",
        "prepare_time",
        "parameter_types",
        "result_types",
        "from_sql",
        "generic_plans",
        "custom_plans",
    ];
    let row = |prepared: &PreparedView| {
        let types = prepared.parameters.iter().map(|ty| oid(ty.oid()));
        let results = prepared.results.iter().copied().map(oid);
        vec![
            Value::text(prepared.name.as_str()),
            Value::text(&*prepared.statement),
            Value::Timestamptz(prepared.prepared_at),
            list(Type::Regtype, types),
            if prepared.results.is_empty() {
                Value::Null
            } else {
                list(Type::Regtype, results)
            },
            Value::Bool(prepared.from_sql),
            Value::Int(0),
            Value::Int(0),
        ]
    };
    SparseRows::new(COLUMNS, view.session.prepared.iter().map(row).collect())
}

pub(crate) fn cursors(view: &CatalogView) -> SparseRows {
    const COLUMNS: &[&str] = &[
        "name",
        "statement",
        "is_holdable",
        "is_binary",
        "is_scrollable",
        "creation_time",
    ];
    let row = |cursor: &CursorView| {
        vec![
            Value::text(cursor.name.as_str()),
            Value::text(cursor.statement.as_str()),
            Value::Bool(cursor.is_holdable),
            Value::Bool(cursor.is_binary),
            Value::Bool(cursor.is_scrollable),
            Value::Timestamptz(cursor.declared_at),
        ]
    };
    SparseRows::new(COLUMNS, view.session.cursors.iter().map(row).collect())
}
