//! Turns `SELECT min(a), max(a) FROM t` into a subquery for each aggregate, since SQLite takes only a
//! single one from an index.

use std::collections::BTreeSet;

use pyql_expression::expression::{AddedBy, Expression, ExpressionKind};
use pyql_expression::query::{Body, From, Query, RelationId};
use pyql_expression::query_builder::{from_table, of_select, plain};
use pyql_expression::visit;

use crate::planning::{extremes, has_part};
use crate::terms::{as_column, conjuncts, mentioned, sides};

/// The maximum number of subqueries that one SELECT becomes.
const EXTREMES_MAX: usize = 16;

/// Rewrites a query at all depths. `added` counts the new relations.
pub(crate) fn separate(query: &mut Query, added: &mut u32) {
    visit::subqueries_mut(query, &mut |subquery| separate(subquery, added));
    if has_indexes(query) != Some(true) {
        return;
    }
    let Body::Select(select) = &mut query.body else {
        return;
    };
    let Some(From::Table {
        relation, table, ..
    }) = select.from.pop()
    else {
        return;
    };
    let filter = std::mem::replace(&mut select.filter, select.having.take());
    select.grouped = false;
    let mut replace = |part: &mut Expression| {
        if !matches!(part.kind, ExpressionKind::Aggregate(_)) {
            return;
        }
        *added += 1;
        let own = RelationId::added(AddedBy::Extremes, *added);
        let mut single = plain(
            vec![part.clone()],
            vec![from_table(&table, own)],
            filter.clone(),
        );
        single.grouped = true;
        let mut single = of_select(single);
        visit::own_expressions_mut(&mut single, &mut |expression| {
            visit::rename_relation(expression, relation, own)
        });
        part.kind = ExpressionKind::Scalar(Box::new(single));
    };
    visit::own_expressions_mut(query, &mut |expression| {
        visit::each_part_mut(expression, &mut replace)
    });
}

/// Whether a query has only several extremes of one table, each at an end of a range of an index.
fn has_indexes(query: &Query) -> Option<bool> {
    let Body::Select(select) = &query.body else {
        return None;
    };
    let [
        From::Table {
            relation, table, ..
        },
    ] = &select.from[..]
    else {
        return None;
    };
    if !select.group_by.is_empty() || has_part(query, |part| visit::subquery(part).is_some()) {
        return None;
    }
    let position = |expression: &Expression| {
        as_column(expression)
            .filter(|column| column.0 == *relation)
            .map(|column| column.1)
    };
    let mut fixed = BTreeSet::new();
    let mut tested = BTreeSet::new();
    for term in select.filter.iter().flat_map(conjuncts) {
        let arms = sides(term)
            .into_iter()
            .flat_map(|[left, right]| [[left, right], [right, left]]);
        let known = arms.filter(|[_, value]| !mentioned(value).contains(relation));
        fixed.extend(known.filter_map(|[column, _]| position(column)));
        visit::columns(term, &mut |of, at| {
            tested.extend((of == *relation).then_some(at))
        });
    }
    let is_at_an_end = |at: usize| {
        tested.difference(&fixed).all(|column| *column == at)
            && table.has_index_on(at, |column| fixed.contains(&column))
    };
    let all = extremes(query).filter(|extremes| (2..=EXTREMES_MAX).contains(&extremes.len()))?;
    Some(
        all.iter()
            .all(|extreme| position(extreme.1).is_some_and(is_at_an_end)),
    )
}
