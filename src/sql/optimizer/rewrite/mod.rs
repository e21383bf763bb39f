//! Rewrites a query to an equivalent one. No rule needs statistics.

mod bounds;
pub(crate) mod disjunctions;
mod equalities;
pub(crate) mod extremes;
pub(crate) mod mixed_types;
pub(crate) mod outer_joins;
pub(crate) mod pushed_terms;
pub(crate) mod subqueries;

use pyql_expression::evaluate::walk::each_child;
use pyql_expression::expression::{Expression, ExpressionKind};
use pyql_expression::query::{Body, From, Query};
use pyql_expression::visit;
use pyql_types::{Type, Value};

use crate::terms::sides;
use crate::values::KnownValues;

/// Makes more join orders possible, at all depths.
pub(crate) fn structure(query: &mut Query) {
    subqueries::inline_common_tables(query);
    visit::subqueries_mut(query, &mut structure);
    subqueries::pull_up(query);
    if let Body::Select(select) = &mut query.body {
        outer_joins::reduce_outer_joins(&mut select.from, select.filter.as_ref());
    }
}

/// Gives WHERE and ON more terms by which indexes and hash tables can be searched, at all depths.
pub(crate) fn conditions(query: &mut Query, values: &mut KnownValues<'_>) {
    visit::subqueries_mut(query, &mut |subquery| conditions(subquery, values));
    let Body::Select(select) = &mut query.body else {
        return;
    };
    for item in &mut select.from {
        visit::each_item_mut(item, &mut |item| {
            if let From::Join { on: Some(on), .. } = item {
                condition(on, values);
            }
        });
    }
    select
        .filter
        .iter_mut()
        .for_each(|filter| condition(filter, values));
    equalities::add_implied(select, values);
}

/// Rewrites an expression for which NULL means the same as false.
pub(crate) fn condition(term: &mut Expression, values: &mut KnownValues<'_>) {
    if let Some(operand) = compared_with_true(term, values) {
        *term = operand.clone();
    }
    if let ExpressionKind::And(terms) = &mut term.kind {
        return terms.iter_mut().for_each(|term| condition(term, values));
    }
    if visit::part_within(term, &mut |part| {
        visit::is_volatile_call(part) || part.is_session_call()
    }) {
        return;
    }
    let rewritten = if let ExpressionKind::Or(arms) = &mut term.kind {
        *arms = std::mem::take(arms)
            .into_iter()
            .flat_map(disjunctions::arms)
            .collect();
        arms.iter_mut().for_each(|arm| condition(arm, values));
        disjunctions::rewrite(arms, values)
    } else {
        fold(term, values);
        bounds::rewrite(term, values)
    };
    if let Some(rewritten) = rewritten {
        *term = rewritten;
    }
}

/// The condition in `(a @@ b) = true`, which some ORMs write.
fn compared_with_true<'e>(
    term: &'e Expression,
    values: &KnownValues<'_>,
) -> Option<&'e Expression> {
    let [left, right] = sides(term)?;
    let is_true = values.get(right) == Some(&Value::Bool(true));
    (is_true && matches!(left.kind, ExpressionKind::Call { .. })).then_some(left)
}

/// Replaces the parts that are the same for all rows by their values.
fn fold(part: &mut Expression, values: &mut KnownValues<'_>) {
    // A parameter of type char has no trailing blanks, and a record is tested field by field.
    if values.get(part).is_some() || matches!(part.ty, Type::Char(_)) || part.ty.is_record() {
        return;
    }
    if let Some(value) = values.compute(part) {
        *part = values.add(value, part.ty.clone());
    } else if !matches!(
        part.kind,
        ExpressionKind::Case { .. } | ExpressionKind::Coalesce(_)
    ) {
        each_child(part, &mut |child| fold(child, values));
    }
}
