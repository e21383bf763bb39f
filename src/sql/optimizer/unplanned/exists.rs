//! Rewrites a correlated EXISTS with equality conditions to IN.
//!
//! SQLite would read the table of `EXISTS (SELECT 1 FROM b WHERE b.x = a.y)` once
//! for each row of `a`, unless it has an index over `x`. Without one, the test
//! becomes `a.y IN (SELECT x FROM b)`, which SQLite reads once and keeps sorted.
//!
//! With an index, each additional condition needs the rows themselves. Then a query without a plan
//! has both forms, and changes to IN once it has searched so much that a scan is cheaper.

use std::collections::BTreeSet;

use pyql_expression::expression::{Expression, ExpressionKind};
use pyql_expression::query::{Body, From, Query, RelationId, Select};
use pyql_expression::query_builder::{of_select, plain};
use pyql_expression::visit;
use pyql_parser::keywords::SetOperator;
use pyql_types::{Type, Value};

use crate::early::first_relation;
use crate::entries::set_operation;
use crate::join::stored_column;
use crate::terms::{conjuncts, is_among, relations, sides};
use crate::unions::select_of;

/// An IN test that is equivalent to an EXISTS.
pub(super) struct InTest {
    operands: Vec<Expression>,
    pub(super) rows: Query,
    /// Whether SQLite can also find the rows by an index.
    pub(super) has_index: bool,
}

/// The rewritten EXISTS of a query, by the first relation of their rows.
///
/// Each has the query `SELECT WHERE operands IN (rows)`, or the UNION ALL of the written query and
/// that. It so remains a correlated subquery, on which the order of conditions depends.
#[derive(Default)]
pub struct Memberships(BTreeSet<RelationId>);

/// The parts of a rewritten EXISTS.
pub struct Membership<'q> {
    /// The values of the outer query.
    pub operands: &'q [Expression],
    /// The uncorrelated query among whose rows they are searched. Its plans must not be followed.
    pub rows: &'q Query,
    /// The written query, if it has an index and is therefore tried first.
    pub search: Option<&'q Query>,
}

impl Memberships {
    pub(super) fn replace(&mut self, query: &mut Query, test: InTest) {
        if let Some(relation) = first_relation(&test.rows)
            && let Some(filter) = is_among(test.operands, test.rows)
        {
            self.0.insert(relation);
            let nulls = query
                .columns
                .iter()
                .map(|column| Expression::constant(Value::Null, column.ty.clone()));
            let scan = of_select(plain(nulls.collect(), Vec::new(), Some(filter)));
            *query = if test.has_index {
                set_operation(SetOperator::Union, query.clone(), scan)
            } else {
                scan
            };
        }
    }

    /// Takes the query of an EXISTS apart, if it was rewritten.
    pub fn of<'q>(&self, query: &'q Query) -> Option<Membership<'q>> {
        let (search, scan) = match &query.body {
            Body::SetOperation { left, right, .. } => (Some(&**left), &**right),
            _ => (None, query),
        };
        let ExpressionKind::AnyQuery {
            operands,
            query: rows,
            ..
        } = &select_of(scan)?.filter.as_ref()?.kind
        else {
            return None;
        };
        self.0
            .contains(&first_relation(rows)?)
            .then_some(Membership {
                operands,
                rows,
                search,
            })
    }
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
            .any(|expression| visit::any(expression, &mut Expression::is_set_call));
    is_plain.then_some(select)
}

/// Returns `None` if there is no such test, or if an index makes the EXISTS itself fast.
pub(super) fn as_in_test(query: &Query) -> Option<InTest> {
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
    let has_index = inner.iter().any(|term| is_indexed(term, &select.from));
    let is_one_table = matches!(select.from[..], [From::Table { .. }]);
    let may_scan = is_one_table
        && outer.len() + rest.len() > 1
        && !visit::any_within(query, &mut |part| {
            part.is_session_call() || visit::subquery(part).is_some()
        });
    if outer.is_empty() || has_index && !may_scan {
        return None;
    }
    let filter = (!rest.is_empty()).then_some(Expression {
        kind: ExpressionKind::And(rest),
        ty: Type::Bool,
    });
    Some(InTest {
        operands: outer,
        rows: of_select(plain(inner, select.from.clone(), filter)),
        has_index,
    })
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
