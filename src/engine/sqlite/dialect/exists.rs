//! EXISTS over equalities with the query around it.
//!
//! SQLite would read the table of `EXISTS (SELECT 1 FROM b WHERE b.x = a.y)` once
//! for each row of `a`, unless it has an index over `x`. Without one, the test
//! becomes `a.y IN (SELECT x FROM b)`, which SQLite reads once and keeps sorted.

use std::collections::BTreeSet;

use super::joins::{conjuncts, relations, sides};
use super::walk;
use crate::catalog::schema::{IndexKey, Table};
use crate::plan::evaluation::{of_select, plain};
use crate::plan::expression::{Expression, ExpressionKind};
use crate::plan::query::{Body, From, Query, RelationId, Select};
use crate::plan::visit;
use crate::types::{Type, Value};

/// The operands and the query of an IN that is true exactly if the rows exist.
pub(super) fn as_membership(query: &Query) -> Option<(Vec<Expression>, Query)> {
    let Body::Select(select) = &query.body else {
        return None;
    };
    let has_rows =
        |limit: &Expression| matches!(limit.kind, ExpressionKind::Constant(Value::Int(1..)));
    let is_plain = !select.grouped
        && query.with.is_empty()
        && query.offset.is_none()
        && query.limit.as_ref().is_none_or(has_rows)
        && !select
            .projection
            .iter()
            .any(|it| walk::any(it, &Expression::is_set_call));
    let own = visit::relations_of(&select.from);
    let from_alone = of_select(plain(Vec::new(), select.from.clone(), None));
    if !is_plain || visit::depends_on_outside(&from_alone) {
        return None;
    }
    let (mut outer, mut inner, mut rest) = (Vec::new(), Vec::new(), Vec::new());
    for condition in select.filter.iter().flat_map(conjuncts) {
        let used = relations(condition)?;
        if used.is_subset(&own) {
            rest.push(condition.clone());
            continue;
        }
        let (there, here) = correlated(condition, &own)?;
        if has_index(here, select) {
            return None;
        }
        outer.push(there.clone());
        inner.push(here.clone());
    }
    if outer.is_empty() {
        return None;
    }
    let filter = (!rest.is_empty()).then_some(Expression {
        kind: ExpressionKind::And(rest),
        ty: Type::Bool,
    });
    Some((outer, of_select(plain(inner, select.from.clone(), filter))))
}

/// The sides of an equality between the query around and this one.
fn correlated<'e>(
    condition: &'e Expression,
    own: &BTreeSet<RelationId>,
) -> Option<(&'e Expression, &'e Expression)> {
    let [left, right] = sides(condition)?;
    let (first, second) = (relations(left)?, relations(right)?);
    let inside = |used: &BTreeSet<RelationId>| !used.is_empty() && used.is_subset(own);
    match (inside(&first), inside(&second)) {
        (true, false) if second.is_disjoint(own) => Some((right, left)),
        (false, true) if first.is_disjoint(own) => Some((left, right)),
        _ => None,
    }
}

/// Whether SQLite can look up rows by this expression.
fn has_index(side: &Expression, select: &Select) -> bool {
    let ExpressionKind::Column { relation, column } = side.kind else {
        return false;
    };
    select
        .from
        .iter()
        .any(|item| in_item(item, relation, column))
}

fn in_item(item: &From, wanted: RelationId, column: usize) -> bool {
    match item {
        From::Table {
            relation, table, ..
        } => *relation == wanted && leads_index(table, column),
        From::Join { left, right, .. } => {
            in_item(left, wanted, column) || in_item(right, wanted, column)
        }
        _ => false,
    }
}

fn leads_index(table: &Table, column: usize) -> bool {
    let id = table.columns.get(column).map(|column| column.id);
    let leads = |key: &IndexKey| matches!(key, IndexKey::Column(first) if Some(*first) == id);
    let mut indexes = table.built_indexes();
    table.key_positions().first() == Some(&column)
        || indexes.any(|index| index.columns.first().is_some_and(|it| leads(&it.key)))
}
