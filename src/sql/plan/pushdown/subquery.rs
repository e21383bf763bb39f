//! Passes a query's comparisons on to the subqueries and views in its FROM.
//!
//! Only comparisons of columns with values are passed on, and tests for a prefix, which become
//! such. They cannot fail for a row, so they reveal nothing about the rows that a barrier
//! hides.

use pyql_expression::expression::{Expression, ExpressionKind};
use pyql_expression::query::{Body, Distinct, Query, RelationId};
use pyql_expression::visit;

use super::limit::has_limit;
use super::prefix::prefix_test;
use crate::point::{comparison, is_fixed, own_column};

/// Rewrites terms on the result of the subquery `relation` as terms of its own WHERE.
pub(crate) fn passed_terms(
    query: &Query,
    relation: RelationId,
    terms: &[&Expression],
) -> Vec<Expression> {
    let Body::Select(select) = &query.body else {
        return Vec::new();
    };
    let mut is_plain = !select.grouped && select.distinct == Distinct::No && !has_limit(query);
    visit::own_expressions(query, &mut |expression| {
        is_plain &= !visit::contains_window(expression)
    });
    if !is_plain {
        return Vec::new();
    }
    let is_column =
        |expression: &Expression| matches!(expression.kind, ExpressionKind::Column { .. });
    let passed = terms.iter().filter_map(|term| {
        let inner = select.projection.get(compared_column(term, relation)?);
        let inner = inner.filter(|inner| is_column(inner))?;
        let mut passed = (*term).clone();
        visit::each_part_mut(&mut passed, &mut |part| {
            if is_column(part) {
                *part = inner.clone();
            }
        });
        Some(passed)
    });
    passed.collect()
}

/// The only column in a term that compares it with values.
fn compared_column(term: &Expression, relation: RelationId) -> Option<usize> {
    match &term.kind {
        ExpressionKind::InList {
            operand,
            list,
            equal,
            ..
        } if equal.operator == Some("=") && list.iter().all(is_fixed) => {
            own_column(operand, relation)
        }
        ExpressionKind::AnyArray {
            operand,
            array,
            operator,
            ..
        } if operator.operator == Some("=") && is_fixed(array) => own_column(operand, relation),
        _ => comparison(term, relation)
            .map(|(position, ..)| position)
            .or_else(|| Some(prefix_test(term, relation)?.0)),
    }
}
