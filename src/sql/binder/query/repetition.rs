//! Recognises an expression that a statement has twice, as in DISTINCT ON and in ORDER BY.

use std::collections::BTreeSet;

use pyql_expression::expression::{Expression, ExpressionKind};
use pyql_expression::query::{Body, From, Query, RelationId};
use pyql_expression::visit;

/// Whether two expressions are equal, apart from the ids of the relations in their subqueries.
pub(super) fn repeats(one: &Expression, other: &Expression) -> bool {
    let has_subquery =
        |own: &Expression| visit::any(own, &mut |part| visit::subquery(part).is_some());
    one == other || has_subquery(one) && has_subquery(other) && renumbered(one) == renumbered(other)
}

fn renumbered(expression: &Expression) -> Expression {
    let mut copy = expression.clone();
    visit::each_part_mut(&mut copy, &mut |part| {
        if let Some(query) = visit::subquery_mut(part) {
            let own = visit::relations_within(query);
            renumber(query, &own);
        }
    });
    copy
}

/// Numbers these relations in their order, downwards from the highest id.
fn renumber(query: &mut Query, own: &BTreeSet<RelationId>) {
    let rename = |relation: &mut RelationId| {
        if let Some(position) = own.iter().position(|known| *known == *relation) {
            *relation = RelationId(u32::MAX - position as u32);
        }
    };
    visit::own_expressions_mut(query, &mut |expression| {
        visit::each_part_mut(expression, &mut |part| {
            if let ExpressionKind::Column { relation, .. } = &mut part.kind {
                rename(relation);
            }
        });
    });
    if let Body::Select(select) = &mut query.body {
        for item in &mut select.from {
            visit::each_item_mut(item, &mut |item| match item {
                From::Table { relation, .. }
                | From::Common { relation, .. }
                | From::Subquery { relation, .. }
                | From::Function { relation, .. } => rename(relation),
                From::Join { .. } => {}
            });
        }
    }
    visit::subqueries_mut(query, &mut |inner| renumber(inner, own));
}
