//! Puts the rows of small tables that no replica has into the query, so that it can be pushed down.
//!
//! These are temporary tables, and the rows that one part of a statement returns to another, as in
//! `WITH gone AS (DELETE … RETURNING id) SELECT … FROM gone JOIN …`.

use pyql_base::error::Result;
use pyql_catalog::schema::Table;
use pyql_endpoint::Overlay;
use pyql_executor::dialect::tables;
use pyql_expression::query::{Body, From, OutputColumn, Query};
use pyql_expression::visit;
use pyql_plan::locking_subquery::constant_rows;
use pyql_types::Row;
use pyql_types::overlay::RowSearch;

/// The maximum number of values that one query gets.
const VALUES_MAX: usize = 4096;

/// Replaces the small local tables by VALUES. `None` unless the query reads both local tables and
/// others.
pub(crate) fn as_values(query: &Query, overlay: &Overlay) -> Option<Query> {
    if overlay.memory_tables.is_empty() && overlay.temporary.is_none() {
        return None;
    }
    let all = tables(query);
    let local = all
        .iter()
        .filter(|table| table.is_temporary() || overlay.memory_tables.contains_key(*table));
    (1..all.len()).contains(&local.count()).then(|| {
        let mut query = query.clone();
        let mut room = VALUES_MAX;
        replace_in_query(&mut query, overlay, &mut room);
        query
    })
}

fn replace_in_query(query: &mut Query, overlay: &Overlay, room: &mut usize) {
    visit::subqueries_mut(query, &mut |inner| replace_in_query(inner, overlay, room));
    if let Body::Select(select) = &mut query.body {
        for item in &mut select.from {
            replace_in_item(item, overlay, room);
        }
    }
}

fn replace_in_item(item: &mut From, overlay: &Overlay, room: &mut usize) {
    match item {
        From::Join { left, right, .. } => {
            replace_in_item(left, overlay, room);
            replace_in_item(right, overlay, room);
        }
        From::Table {
            relation,
            table,
            alias,
        } => {
            if let Some(values) = values_of(table, overlay, room) {
                *item = From::Subquery {
                    relation: *relation,
                    query: Box::new(values),
                    alias: alias.clone(),
                    lateral: false,
                };
            }
        }
        From::Common { .. } | From::Subquery { .. } | From::Function { .. } => {}
    }
}

fn values_of(table: &Table, overlay: &Overlay, room: &mut usize) -> Option<Query> {
    let width = table.columns.len();
    // One row more than fits tells that the table is too large.
    let count = *room / width.max(1) + 1;
    let rows: Vec<Row> = if table.id.is_temporary() {
        let found = overlay
            .temporary
            .as_ref()?
            .rows(table.id, RowSearch::default());
        found.ok()?.take(count).collect::<Result<_>>().ok()?
    } else {
        let rows = overlay.memory_tables.get(&table.id)?;
        rows.iter().take(count).cloned().collect()
    };
    *room = room.checked_sub(rows.len() * width.max(1))?;
    let columns = table.columns.iter().map(|column| OutputColumn {
        name: column.name.clone(),
        ty: column.ty.clone(),
        collation: Default::default(),
        origin: None,
        domain: None,
    });
    let fits = rows.iter().all(|row| row.len() == width);
    fits.then(|| constant_rows(rows, columns.collect()))
}
