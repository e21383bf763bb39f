//! Finds the subqueries that run before their SELECT returns a row. Only these may have hash tables,
//! unless the result is held back.

use pyql_expression::expression::{Expression, ExpressionKind};
use pyql_expression::query::{Body, CommonTableId, From, Query, RelationId, Select};
use pyql_expression::visit;
use pyql_parser::keywords::JoinKind;

use crate::join::{is_independent, leaves, relation_of};
use crate::merging::is_limited;
use crate::planning::sort_keys;
use crate::terms::{conjuncts, is_correlated, mentioned};

/// The uncorrelated subqueries in the expressions of a SELECT that run before its first row or never.
/// EXISTS is left out, since it needs only one row. A set operation whose rows are aggregated
/// or sorted counts too.
pub(crate) fn subqueries<'q>(outer: &Query, select: &'q Select) -> Vec<&'q Query> {
    let clauses = select.filter.iter().chain(&select.having);
    let mut found = Vec::new();
    if select.from.is_empty() || select.grouped && select.group_by.is_empty() {
        let parts = clauses.chain(&select.projection);
        parts.for_each(|part| collect(part, &|_| true, &mut found));
    } else {
        let terms = clauses.flat_map(conjuncts);
        terms.for_each(|term| collect(term, &evaluates_all_operands, &mut found));
    }
    // With a LIMIT, SQLite merges operands that have none, and reads only their first rows.
    let is_sorted = |relation, query| {
        (outer.limit.is_none() || is_limited(query))
            && sort_keys(outer, select).any(|key| mentioned(key).contains(&relation))
    };
    if let [
        From::Subquery {
            relation, query, ..
        },
    ] = &select.from[..]
        && (select.grouped || is_sorted(*relation, query))
        && matches!(query.body, Body::SetOperation { .. })
    {
        found.push(query);
    }
    found
}

/// Whether a part is an EXISTS that each row of a SELECT has to pass, or to fail.
pub(crate) fn is_tested_first(select: &Select, part: &Expression) -> bool {
    let mut terms = select.filter.iter().flat_map(conjuncts);
    matches!(part.kind, ExpressionKind::Exists { .. })
        && terms.any(|term| match &term.kind {
            ExpressionKind::Not(operand) => **operand == *part,
            _ => term == part,
        })
}

fn collect<'q>(
    part: &'q Expression,
    enters: &dyn Fn(&Expression) -> bool,
    found: &mut Vec<&'q Query>,
) {
    match visit::subquery(part) {
        Some(_) if matches!(part.kind, ExpressionKind::Exists { .. }) => {}
        Some(query) => found.extend((!is_correlated(query)).then_some(query)),
        None if enters(part) => visit::children(part, &mut |child| collect(child, enters, found)),
        None => {}
    }
}

fn evaluates_all_operands(part: &Expression) -> bool {
    match &part.kind {
        ExpressionKind::Call { .. } | ExpressionKind::Cast { .. } => true,
        ExpressionKind::Not(operand) => visit::subquery(operand).is_some(),
        _ => false,
    }
}

/// What identifies a query in its copies: the first relation of its first SELECT.
pub(crate) fn first_relation(query: &Query) -> Option<RelationId> {
    match &query.body {
        Body::Select(select) => relation_of(leaves(&select.from).first()?),
        Body::SetOperation { left, .. } => first_relation(left),
        Body::Values(_) => None,
    }
}

/// Whether a query reads a CTE before it returns its first row.
pub fn reads_first(query: &Query, id: CommonTableId) -> bool {
    match &query.body {
        Body::Select(select) => leaves(&select.from).into_iter().any(|item| match item {
            From::Common { common, .. } => *common == id,
            From::Subquery { query, lateral, .. } => !lateral && reads_first(query, id),
            _ => false,
        }),
        Body::SetOperation { left, .. } => reads_first(left, id),
        Body::Values(_) => false,
    }
}

/// Whether a SELECT is nothing but a FULL JOIN of two items, which are both stored first.
pub fn is_plain_full_join(select: &Select) -> bool {
    select.filter.is_none()
        && matches!(&select.from[..], [From::Join { kind: JoinKind::Full, left, right, .. }]
            if is_independent(left) && is_independent(right))
}
