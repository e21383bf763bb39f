//! Merges views, CTEs and subqueries in FROM into the query around them, so that all their tables
//! are ordered together.

use pyql_expression::expression::{Expression, ExpressionKind};
use pyql_expression::query::{Body, CommonTableId, Distinct, From, Query, RelationId, Select};
use pyql_expression::visit;
use pyql_parser::keywords::JoinKind;

use crate::join::{Join, JoinItem, relation_of};
use crate::terms::{prepend, relations};

/// The maximum number of CTEs in a WITH that is inlined, and of items in a merged FROM.
const ITEMS_MAX: usize = 32;

/// The maximum number of expression nodes that merging one subquery may copy.
const COPIED_PARTS_MAX: usize = 256;

/// Moves each CTE that is used once to its place in FROM, and marks those used more often as
/// materialized.
pub(super) fn inline_common_tables(query: &mut Query) {
    if query.with.len() > ITEMS_MAX {
        return;
    }
    for position in (0..query.with.len()).rev() {
        let mut common = query.with.remove(position);
        let uses = count_uses(query, common.id);
        if uses > 1 {
            common.materialized.get_or_insert(true);
        }
        if uses == 1
            && common.materialized != Some(true)
            && let Some(item) = find_use(query, common.id)
            && let From::Common {
                relation, alias, ..
            } = item.clone()
        {
            *item = From::Subquery {
                relation,
                query: Box::new(common.query),
                alias,
                lateral: false,
            };
        } else {
            query.with.insert(position, common);
        }
    }
}

fn count_uses(query: &mut Query, id: CommonTableId) -> usize {
    let mut uses = 0;
    if let Body::Select(select) = &mut query.body {
        for item in &mut select.from {
            visit::each_item_mut(item, &mut |source| uses += usize::from(is_use(source, id)));
        }
    }
    visit::subqueries_mut(query, &mut |subquery| uses += count_uses(subquery, id));
    uses
}

fn is_use(item: &From, id: CommonTableId) -> bool {
    matches!(item, From::Common { common, .. } if *common == id)
}

/// Finds a use of a CTE in a part of the query that runs once.
fn find_use(query: &mut Query, id: CommonTableId) -> Option<&mut From> {
    fn in_item(item: &mut From, id: CommonTableId) -> Option<&mut From> {
        if is_use(item, id) {
            return Some(item);
        }
        match item {
            From::Join { left, right, .. } => in_item(left, id).or_else(|| in_item(right, id)),
            From::Subquery {
                query,
                lateral: false,
                ..
            } => find_use(query, id),
            _ => None,
        }
    }
    let found = match &mut query.body {
        Body::Select(select) => select
            .from
            .iter_mut()
            .find_map(|source| in_item(source, id)),
        Body::SetOperation { left, right, .. } => {
            find_use(left, id).or_else(|| find_use(right, id))
        }
        Body::Values(_) => None,
    };
    let mut stored = query
        .with
        .iter_mut()
        .filter(|common| common.materialized == Some(true));
    found.or_else(|| stored.find_map(|common| find_use(&mut common.query, id)))
}

/// Replaces the subqueries in FROM that only join and filter by their items.
pub(super) fn pull_up(query: &mut Query) {
    while let Some((relation, inner)) = next_to_merge(query)
        && let Body::Select(select) = &mut query.body
    {
        let Select {
            from,
            mut filter,
            projection,
            ..
        } = inner;
        let mut joined = from.into_iter().reduce(|left, right| From::Join {
            kind: JoinKind::Cross,
            left: Box::new(left),
            right: Box::new(right),
            on: None,
        });
        for item in &mut select.from {
            visit::each_item_mut(item, &mut |item| {
                if let From::Join {
                    kind: JoinKind::Left,
                    right: nullable,
                    on,
                    ..
                }
                | From::Join {
                    kind: JoinKind::Right,
                    left: nullable,
                    on,
                    ..
                } = item
                    && relation_of(nullable) == Some(relation)
                {
                    prepend(filter.take().into_iter().collect::<Vec<_>>(), on);
                }
            });
            visit::each_item_mut(item, &mut |item| {
                if relation_of(item) == Some(relation)
                    && let Some(joined) = joined.take()
                {
                    *item = joined;
                }
            });
        }
        // Its conditions come first, since they may keep its columns from failing.
        prepend(filter.into_iter().collect::<Vec<_>>(), &mut select.filter);
        visit::each_expression_mut(query, &mut |part| {
            if let Some(position) = column_of(part, relation) {
                part.kind = projection[position].kind.clone();
            }
        });
    }
}

fn next_to_merge(query: &Query) -> Option<(RelationId, Select)> {
    let Body::Select(select) = &query.body else {
        return None;
    };
    let items = Join::of(select)?.items;
    items.iter().find_map(|item| {
        let From::Subquery { query: inner, .. } = item.from else {
            return None;
        };
        let inner = only_filters(inner)?;
        let added = Join::of(inner)?.items;
        let room = if item.on.is_some() {
            1
        } else {
            ITEMS_MAX.saturating_sub(items.len())
        };
        let is_new = |new: &JoinItem<'_>| items.iter().all(|item| item.relation != new.relation);
        let fits = (1..=room).contains(&added.len()) && added.iter().all(is_new);
        (fits && can_substitute(query, item, inner)).then(|| (item.relation, inner.clone()))
    })
}

/// The SELECT of a query that returns one row for each that passes its WHERE. OFFSET also marks a
/// security barrier.
pub fn only_filters(query: &Query) -> Option<&Select> {
    let Body::Select(select) = &query.body else {
        return None;
    };
    let mut needs_other_rows = |part: &Expression| part.is_set_call() || part.is_window();
    let is_plain = query.with.is_empty()
        && query.order_by.is_empty()
        && query.limit.is_none()
        && query.offset.is_none()
        && !select.grouped
        && select.distinct == Distinct::No
        && !select
            .projection
            .iter()
            .any(|expression| visit::any(expression, &mut needs_other_rows));
    is_plain.then_some(select)
}

/// Whether the query means the same with the expressions of `inner` in place of the item's columns.
fn can_substitute(query: &Query, item: &JoinItem<'_>, inner: &Select) -> bool {
    let own = visit::relations_of(&inner.from);
    let value_of = |part: &Expression| Some(&inner.projection[column_of(part, item.relation)?]);
    let is_computed = |value: &Expression| !matches!(value.kind, ExpressionKind::Column { .. });
    let mut copied = 0;
    let has_obstacle = visit::any_within(query, &mut |part| {
        if let Some(nested) = visit::subquery(part) {
            return visit::any_within(nested, &mut |part| value_of(part).is_some_and(is_computed));
        }
        value_of(part).is_some_and(|value| {
            copied += visit::size(value) - 1;
            // An aggregate belongs to the query whose columns it uses.
            relations(value).is_none_or(|used| used.is_empty() || !used.is_subset(&own))
                || value.ty != part.ty
                || is_computed(value) && item.on.is_some()
        })
    });
    !has_obstacle && copied <= COPIED_PARTS_MAX
}

fn column_of(part: &Expression, wanted: RelationId) -> Option<usize> {
    match part.kind {
        ExpressionKind::Column { relation, column } if relation == wanted => Some(column),
        _ => None,
    }
}
