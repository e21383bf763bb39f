//! Decides whether the routine calls of a query can be collected in one round; see
//! [`pyql_expression::replay`].

use pyql_expression::evaluate::walk;
use pyql_expression::expression::{Expression, ExpressionKind};
use pyql_expression::query::{Body, Distinct, From, Query, SortBy};
use pyql_expression::replay::Collecting;
use pyql_expression::visit;

pub(super) fn collecting(query: &Query) -> Collecting {
    if is_recursive(&mut query.clone()) {
        // With NULL for a result, it might never end.
        Collecting::Nothing
    } else if is_independent(query) {
        Collecting::All
    } else {
        Collecting::Harmless
    }
}

fn is_recursive(query: &mut Query) -> bool {
    let mut found = query.with.iter().any(|common| common.recursive);
    visit::subqueries_mut(query, &mut |inner| found |= is_recursive(inner));
    found
}

/// Whether no call depends on the result of another: all are in the select list of the query or of
/// its only subquery.
fn is_independent(query: &Query) -> bool {
    let Body::Select(select) = &query.body else {
        return false;
    };
    let has_call =
        |expression: &Expression| visit::any(expression, &mut Expression::is_session_call);
    let sorts_by_result = query
        .order_by
        .iter()
        .any(|key| matches!(key.by, SortBy::Column(at) if has_call(&select.projection[at])));
    let has_sets = count(query, |expression| {
        expression.is_set_call() && has_call(expression)
    }) > 0;
    if select.distinct != Distinct::No || query.limit.is_some() && (sorts_by_result || has_sets) {
        return false;
    }
    let calls_any = |expression: &Expression| expression.called_routine().is_some();
    match &select.from[..] {
        [From::Subquery { query: inner, .. }] if count(inner, Expression::is_session_call) > 0 => {
            select.filter.is_none()
                && query.limit.is_none()
                && count(query, calls_any) == count(inner, calls_any)
                && is_independent(inner)
        }
        _ => {
            select.projection.iter().map(independent).sum::<usize>()
                == count(query, Expression::is_session_call)
        }
    }
}

fn count(query: &Query, is_counted: impl Fn(&Expression) -> bool) -> usize {
    let mut all = 0;
    visit::any_within(query, &mut |part| {
        all += usize::from(is_counted(part));
        false
    });
    all
}

/// The number of calls in an expression whose results determine neither the arguments of a routine
/// nor whether it is called.
fn independent(part: &Expression) -> usize {
    match &part.kind {
        _ if part.is_session_call() => 1,
        ExpressionKind::Call { function, .. } if function.calls_routine() => 0,
        ExpressionKind::Call { .. } | ExpressionKind::Cast { .. } => {
            walk::children(part).into_iter().map(independent).sum()
        }
        ExpressionKind::Aggregate(aggregate) => aggregate.arguments.iter().map(independent).sum(),
        ExpressionKind::Case {
            branches,
            otherwise,
            ..
        } => branches
            .iter()
            .map(|branch| &branch.1)
            .chain(otherwise.as_deref())
            .map(independent)
            .sum(),
        _ => 0,
    }
}
