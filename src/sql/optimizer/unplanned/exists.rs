//! Rewrites a correlated EXISTS with equality conditions to IN.
//!
//! SQLite would read the table of `EXISTS (SELECT 1 FROM b WHERE b.x = a.y)` once
//! for each row of `a`, unless it has an index over `x`. Without one, the test
//! becomes `a.y IN (SELECT x FROM b)`, which SQLite reads once and keeps sorted.
//!
//! With an index, each additional condition needs the rows themselves. Then the query has both
//! forms, and changes to IN once it has searched so much that a scan is cheaper.

use std::collections::BTreeSet;

use pyql_expression::expression::{Expression, ExpressionKind};
use pyql_expression::query::{Body, Distinct, From, Query, RelationId, Select};
use pyql_expression::query_builder::{of_select, plain};
use pyql_expression::visit;
use pyql_types::{Type, Value};

use crate::join::stored_column;
use crate::terms::{conjuncts, relations, sides};

/// An IN test that is equivalent to an EXISTS.
pub struct Membership {
    /// The values of the outer query.
    pub operands: Vec<Expression>,
    /// The uncorrelated query among whose rows they are searched.
    pub query: Query,
    /// Whether SQLite can also find the rows by an index.
    pub has_index: bool,
}

/// The SELECT of an EXISTS, if only its FROM and WHERE decide whether it has rows.
pub(crate) fn tested_select(query: &Query) -> Option<&Select> {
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
            .any(|it| visit::any(it, &mut Expression::is_set_call));
    is_plain.then_some(select)
}

/// Returns `None` if there is no such test, or if an index makes the EXISTS itself fast.
pub fn as_membership(query: &Query) -> Option<Membership> {
    let select = tested_select(query)?;
    let own = visit::relations_of(&select.from);
    let from_alone = of_select(plain(Vec::new(), select.from.clone(), None));
    if visit::depends_on_outside(&from_alone) {
        return None;
    }
    let mut outer = Vec::new();
    let mut inner = Vec::new();
    let mut rest = Vec::new();
    for condition in select.filter.iter().flat_map(conjuncts) {
        let used = relations(condition)?;
        if used.is_subset(&own) {
            rest.push(condition.clone());
            continue;
        }
        let (there, here) = correlated(condition, &own)?;
        outer.push(there.clone());
        inner.push(here.clone());
    }
    let has_index = inner.iter().any(|it| is_indexed(it, &select.from));
    let is_one_table = matches!(select.from[..], [From::Table { .. }]);
    let may_scan = is_one_table
        && outer.len() + rest.len() > 1
        && !visit::any_within(query, &mut |it| {
            it.is_session_call() || visit::subquery(it).is_some()
        });
    if outer.is_empty() || has_index && !may_scan {
        return None;
    }
    let filter = (!rest.is_empty()).then_some(Expression {
        kind: ExpressionKind::And(rest),
        ty: Type::Bool,
    });
    Some(Membership {
        operands: outer,
        query: of_select(plain(inner, select.from.clone(), filter)),
        has_index,
    })
}

/// Returns the query of an EXISTS with NULL in place of its computed columns, if it has any and
/// they cannot affect whether it has rows. PostgreSQL does not evaluate them, so they never fail.
pub fn without_values(query: &Query) -> Option<Query> {
    let Body::Select(select) = &query.body else {
        return None;
    };
    let is_computed = |it: &Expression| {
        !matches!(
            it.kind,
            ExpressionKind::Column { .. } | ExpressionKind::Constant(_)
        )
    };
    let columns = &select.projection;
    if select.grouped
        || query.offset.is_some()
        || !columns.iter().any(is_computed)
        || columns
            .iter()
            .any(|it| visit::any(it, &mut Expression::is_set_call))
    {
        return None;
    }
    let mut query = query.clone();
    query.order_by.clear();
    if let Body::Select(select) = &mut query.body {
        select.distinct = Distinct::No;
        for column in &mut select.projection {
            column.kind = ExpressionKind::Constant(Value::Null);
        }
    }
    Some(query)
}

/// The sides of an equality that correlates the subquery with its outer query.
fn correlated<'e>(
    condition: &'e Expression,
    own: &BTreeSet<RelationId>,
) -> Option<(&'e Expression, &'e Expression)> {
    let [left, right] = sides(condition)?;
    let first = relations(left)?;
    let second = relations(right)?;
    let inside = |used: &BTreeSet<RelationId>| !used.is_empty() && used.is_subset(own);
    match (inside(&first), inside(&second)) {
        (true, false) if second.is_disjoint(own) => Some((right, left)),
        (false, true) if first.is_disjoint(own) => Some((left, right)),
        _ => None,
    }
}

/// Whether SQLite can look up rows by this expression.
fn is_indexed(side: &Expression, from: &[From]) -> bool {
    stored_column(side, from).is_some_and(|(table, column)| table.leads_index(column))
}
