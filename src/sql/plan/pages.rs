//! Recognizes queries that return a page: some of their rows, in an order that they leave open.
//!
//! Each replica chooses that order in its own way. So the pages of a result only fit together if
//! one replica returns them all.

use pyql_catalog::schema::{Index, Table};
use pyql_expression::collated;
use pyql_expression::expression::{Expression, ExpressionKind};
use pyql_expression::query::{Body, Distinct, From, Query, RelationId, Select, SortBy};
use pyql_expression::visit::{self, each_query};
use pyql_types::Value;
use pyql_types::encode::row_hash;

use crate::point::{equality, own_column};
use crate::pushdown::{add_terms, has_limit};

/// Returns a hash that all pages of a result share, on every node. `None` if every replica returns
/// the same rows for the query.
///
/// The hash covers the tables and the filters with their values. It leaves out LIMIT and OFFSET,
/// and the select list, in which a client may repeat the number of the page. If the query numbers its
/// rows itself, a filter selects the page, so only the tables count.
pub fn result_hash(query: &Query, parameters: &[Value]) -> Option<i64> {
    let is_numbered = numbers_rows(query);
    if !is_numbered && !has_page(query) {
        return None;
    }
    let mut parts = Vec::new();
    each_query(query, &mut |query| {
        let Body::Select(select) = &query.body else {
            return;
        };
        each_item(&select.from, &mut |item| {
            if let From::Table { table, .. } = item {
                parts.push(Value::Int(table.id.0.into()));
            }
        });
        if let Some(filter) = &select.filter
            && !is_numbered
        {
            visit::any(filter, &mut |part| {
                parts.extend(described(part, parameters));
                false
            });
        }
    });
    Some(row_hash(&parts).0 as i64)
}

/// Whether a query, or a query in it, has LIMIT or OFFSET without a provably total order.
pub(crate) fn has_page(query: &Query) -> bool {
    let mut found = false;
    each_query(query, &mut |query| {
        found |= has_limit(query) && !has_total_order(query);
    });
    found
}

/// Whether a query, or a query in it, calls a window function that numbers rows, with which ORMs also page.
fn numbers_rows(query: &Query) -> bool {
    visit::any_within(
        query,
        &mut |part| matches!(&part.kind, ExpressionKind::Window(window) if matches!(window.function.name, "row_number" | "ntile")),
    )
}

/// What a node of an expression adds to the hash. A parameter counts as its value.
fn described(part: &Expression, parameters: &[Value]) -> Option<Value> {
    match &part.kind {
        ExpressionKind::Constant(value) => Some(value.clone()),
        ExpressionKind::Parameter(number) => parameters.get(*number).cloned(),
        ExpressionKind::Column { column, .. } => Some(Value::Int(*column as i64)),
        ExpressionKind::Call { function, .. } => Some(Value::text(function.name)),
        _ => None,
    }
}

fn has_total_order(query: &Query) -> bool {
    let Body::Select(select) = &query.body else {
        return false;
    };
    let sorted = query.order_by.iter().filter_map(|key| match &key.by {
        SortBy::Column(position) => select.projection.get(*position),
        SortBy::Expression(expression) => Some(expression),
    });
    let sorted: Vec<_> = sorted.collect();
    let multiplies_rows = |value: &Expression| visit::any(value, &mut Expression::is_set_call);
    if select.projection.iter().any(multiplies_rows) {
        return false;
    }
    if select.grouped {
        return select.group_by.iter().all(|key| sorted.contains(&key));
    }
    if select.distinct == Distinct::Rows {
        return select.projection.iter().all(|key| sorted.contains(&key));
    }
    let mut is_total = true;
    each_item(&select.from, &mut |item| {
        is_total &= match item {
            From::Table {
                relation, table, ..
            } => has_key(table, &fixed_columns(select, &sorted, *relation)),
            _ => false,
        };
    });
    is_total
}

/// The columns of a relation in which rows that tie have equal values: those that are sorted, and
/// those that the filter compares with a value.
fn fixed_columns(select: &Select, sorted: &[&Expression], relation: RelationId) -> Vec<usize> {
    let mut terms = Vec::new();
    if let Some(filter) = &select.filter {
        add_terms(filter, &mut terms);
    }
    let compared = terms
        .iter()
        .filter_map(|term| Some(equality(term, relation)?.0));
    let sorted = sorted
        .iter()
        .filter_map(|key| own_column(collated::as_sort_key(key).unwrap_or(key), relation));
    sorted.chain(compared).collect()
}

/// Whether no two rows of a table have equal values in these columns.
fn has_key(table: &Table, positions: &[usize]) -> bool {
    let is_key = |index: &Index| {
        let is_covered = |id| {
            let position = table.position(id);
            position.is_some_and(|at| positions.contains(&at) && table.columns[at].not_null)
        };
        index.unique
            && index.predicate.is_none()
            && index
                .plain_columns()
                .is_some_and(|ids| ids.into_iter().all(is_covered))
    };
    table
        .key_positions()
        .iter()
        .all(|at| positions.contains(at))
        || table.indexes.iter().any(is_key)
}

/// Calls `visit` with the items of FROM, and in place of a join with the items that it joins.
fn each_item(items: &[From], visit: &mut dyn FnMut(&From)) {
    for item in items {
        match item {
            From::Join { left, right, .. } => {
                each_item(std::slice::from_ref(&**left), visit);
                each_item(std::slice::from_ref(&**right), visit);
            }
            _ => visit(item),
        }
    }
}
