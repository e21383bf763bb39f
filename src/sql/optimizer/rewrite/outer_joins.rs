//! Turns an outer join into an inner one if a later condition rejects the rows that it fills with
//! NULLs. Source: Galindo-Legaria and Rosenthal, "Outerjoin Simplification and Reordering for Query
//! Optimization" (1997).

use std::collections::BTreeSet;

use pyql_expression::expression::{Expression, ExpressionKind};
use pyql_expression::query::{From, RelationId};
use pyql_parser::keywords::JoinKind;

use crate::join::{leaves, relation_of};
use crate::terms::nulled_by;

type Relations = BTreeSet<RelationId>;

/// Reduces the joins in the FROM of a SELECT with this WHERE clause.
pub fn reduce_outer_joins(from: &mut [From], filter: Option<&Expression>) {
    let required = filter.map(required_by).unwrap_or_default();
    from.iter_mut()
        .for_each(|source| reduce_item(source, &required));
}

/// `required` are the relations of which each result has a real row.
fn reduce_item(item: &mut From, required: &Relations) {
    let From::Join {
        kind,
        left,
        right,
        on,
    } = item
    else {
        return;
    };
    let is_required = |side: &From| {
        leaves([side])
            .into_iter()
            .filter_map(relation_of)
            .any(|relation| required.contains(&relation))
    };
    *kind = match (*kind, is_required(left), is_required(right)) {
        (JoinKind::Left, _, true) | (JoinKind::Right, true, _) | (JoinKind::Full, true, true) => {
            JoinKind::Inner
        }
        (JoinKind::Full, true, false) => JoinKind::Left,
        (JoinKind::Full, false, true) => JoinKind::Right,
        (kind, ..) => kind,
    };
    let mut required = required.clone();
    if *kind == JoinKind::Inner {
        required.extend(on.iter().flat_map(required_by));
    }
    reduce_item(left, &required);
    reduce_item(right, &required);
}

/// The relations for whose row of NULLs a condition is never true.
fn required_by(condition: &Expression) -> Relations {
    match &condition.kind {
        ExpressionKind::And(terms) => terms.iter().flat_map(required_by).collect(),
        ExpressionKind::Or(arms) => arms
            .iter()
            .map(required_by)
            .reduce(|a, b| &a & &b)
            .unwrap_or_default(),
        ExpressionKind::IsNull {
            operand,
            negated: true,
        }
        | ExpressionKind::IsTruth {
            operand,
            value: Some(_),
            negated: false,
        } => nulled_by(operand),
        ExpressionKind::AnyArray {
            operand,
            operator,
            all: false,
            ..
        } if operator.strict => nulled_by(operand),
        ExpressionKind::AnyQuery {
            operands,
            operators,
            all: false,
            ..
        } if operators
            .iter()
            .all(|function| function.operator == Some("=")) =>
        {
            operands.iter().flat_map(nulled_by).collect()
        }
        _ => nulled_by(condition),
    }
}
