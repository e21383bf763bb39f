//! Rewrites FROM and WHERE so that volatile functions run as often as in PostgreSQL, in whatever
//! order SQLite nests its loops:
//!
//! - A term that uses no column runs for each row of the join at which it is written.
//! - A term that uses one item runs once for a row of that item.
//! - A LATERAL item runs once for each row of the items that it uses, if the joins before it keep
//!   that row.
//! - A subquery computes its columns only for the rows that pass the outer terms on its other columns.
//!
//! Each rule moves a part of the join into a subquery. The rules apply again to what remains, and to
//! the subquery when it is rendered.

use pyql_expression::expression::{Expression, ExpressionKind};
use pyql_expression::query::{Body, Distinct, From, Query, RelationId, Select};
use pyql_expression::query_builder::{from_table, of_select, plain};
use pyql_expression::visit;
use pyql_optimizer::add_term;
use pyql_optimizer::join::{leaves, relation_of};
use pyql_optimizer::terms::{all_of, is_among, is_correlated, relations};
use pyql_parser::keywords::{JoinKind, SetOperator};

use super::layers::is_membership;
use super::loops::{InnerLoops, Loops, Positions};
use super::volatility::{
    is_join_filter, is_observable, is_observable_lateral, is_row_filter, item_calls,
};
use super::{Renderer, walk};

/// SQLite's maximum number of items in a join. Larger joins are not worth rewriting.
const ITEMS_MAX: usize = 64;

/// The maximum number of nodes of a term after it has moved into a subquery. Without a limit it could
/// double with each level of subqueries.
const PASSED_PARTS_MAX: usize = 10_000;

impl Renderer<'_> {
    /// Applies the first rule that the query does not satisfy yet.
    pub(super) fn place_calls(&mut self, query: &Query, select: &Select) -> Option<Query> {
        // SQLite does not allow a recursive term to read its CTE in a subquery.
        if !self.is_volatile || self.counted_recursion.is_some() || !has_volatile_source(select) {
            return None;
        }
        let mut loops = Loops::of(select);
        if pass_terms(&mut loops) {
            return Some(loops.into_query(query.clone()));
        }
        let inner = nested_join(&mut loops)
            .or_else(|| self.filtered_item(&mut loops, query))
            .or_else(|| self.lateral_source(&mut loops))
            .or_else(|| filtered_join(&mut loops, select))?;
        self.made += 1;
        Some(loops.around(inner, self.last_made(), query.clone()))
    }

    /// Separates the first volatile LATERAL item from the items that would multiply its calls, and then
    /// makes the items before it one loop.
    fn lateral_source(&mut self, loops: &mut Loops) -> Option<InnerLoops> {
        let own = loops.relations();
        let lateral = loops
            .items
            .iter()
            .position(|item| is_observable_lateral(&item.from, &own))?;
        let mut group = lateral_group(loops, lateral);
        let required = loops.with_required(Positions::from([lateral]));
        if let Some(has_match) = self.semi_join(loops, &required, &group, lateral) {
            loops.terms.push(has_match);
            group = required;
        }
        if group.len() == loops.items.len() {
            group.remove(&lateral);
            if group.len() == 1 && is_one_loop(&loops.items[0].from) {
                return None;
            }
        }
        Some(loops.take_group(&group))
    }

    /// A term that keeps the rows of the `required` tables that have a match in the other tables of
    /// the group. Unlike the join itself, it repeats no row. `None` if the group cannot be read twice.
    fn semi_join(
        &mut self,
        loops: &Loops,
        required: &Positions,
        group: &Positions,
        lateral: usize,
    ) -> Option<Expression> {
        let tables = group - &Positions::from([lateral]);
        let terms = loops
            .terms
            .iter()
            .filter(|term| loops.used_by(term).is_subset(&tables));
        let mut filter = all_of(terms.cloned());
        if group == required || relations(&filter).is_none() {
            return None;
        }
        let mut from = Vec::new();
        let mut keys = Vec::new();
        let mut copied_keys = Vec::new();
        for position in &tables {
            let item = &loops.items[*position];
            let (
                From::Table {
                    relation, table, ..
                },
                None,
            ) = (&item.from, &item.on)
            else {
                return None;
            };
            self.made += 1;
            let copy = self.last_made();
            visit::rename_relation(&mut filter, *relation, copy);
            from.push(from_table(table, copy));
            if required.contains(position) {
                for column in
                    Some(table.key_positions()).filter(|positions| !positions.is_empty())?
                {
                    let ty = &table.columns[column].ty;
                    keys.push(Expression::column(*relation, column, ty.clone()));
                    copied_keys.push(Expression::column(copy, column, ty.clone()));
                }
            }
        }
        is_among(keys, of_select(plain(copied_keys, from, Some(filter)))).filter(is_membership)
    }

    /// Notes which items of a join SQLite may scan more than once. A volatile subquery that is the
    /// first of two items becomes the outer loop instead, so that LIMIT can end it early.
    pub(super) fn note_rescans(&mut self, select: &Select) {
        if !self.is_volatile {
            return;
        }
        let mut items = leaves(&select.from);
        items.retain(|leaf| {
            relation_of(leaf).is_some_and(|relation| !self.side_by_side.contains_key(&relation))
        });
        if items.len() < 2 {
            return;
        }
        if let [
            From::Subquery {
                relation, query, ..
            },
            second,
        ] = items[..]
        {
            let is_dependent = walk::named_relations(second).contains(relation);
            let stays_first = match &select.from[0] {
                // SQLite may turn it into an inner join, and then swap the sides.
                From::Join {
                    kind: JoinKind::Left,
                    ..
                } => is_dependent || select.filter.is_none(),
                From::Join { kind, .. } => matches!(kind, JoinKind::Cross | JoinKind::Inner),
                _ => true,
            };
            if stays_first && needs_fence(query, true) {
                self.sorted.insert(*relation);
                items.remove(0);
            }
        }
        self.rescanned
            .extend(items.into_iter().filter_map(relation_of));
    }

    /// Notes that the items of a subquery may become inner loops of the join around it.
    pub(super) fn note_merged(&mut self, query: &Query) {
        match &query.body {
            Body::Select(select) => self
                .rescanned
                .extend(leaves(&select.from).into_iter().filter_map(relation_of)),
            Body::SetOperation { left, right, .. } => {
                self.note_merged(left);
                self.note_merged(right);
            }
            Body::Values(_) => {}
        }
    }

    /// Takes an item of a join that has a volatile term of its own.
    fn filtered_item(&mut self, loops: &mut Loops, query: &Query) -> Option<InnerLoops> {
        if loops.items.len() < 2 {
            return None;
        }
        for position in 0..loops.items.len() {
            let item = &loops.items[position].from;
            let is_own =
                |term| is_row_filter(term) && loops.used_by(term) == Positions::from([position]);
            if !loops.terms_for(position).iter().any(is_own)
                || !loops.positions_of(&walk::named_relations(item)).is_empty()
            {
                continue;
            }
            if query.limit.is_none() && !may_be_searched(loops, position) {
                return Some(loops.take_item(position, true));
            }
            // Filtering all rows first could call the function for a whole table where the query
            // needs one row. So SQLite still finds the rows, and the term remembers its results.
            if let From::Table {
                relation, table, ..
            } = item
                && !table.key_positions().is_empty()
                && !is_correlated(query)
            {
                self.filtered_once.insert(*relation);
                return Some(loops.take_item(position, false));
            }
        }
        None
    }
}

/// Whether a subquery in FROM must be kept apart from the query around it.
pub(super) fn needs_fence(query: &Query, is_rescanned: bool) -> bool {
    // A subquery that SQLite can merge is left to it, since the join may then search its indexes.
    let can_merge = query.limit.is_none()
        && query.offset.is_none()
        && query.order_by.is_empty()
        && match &query.body {
            Body::Select(select) => {
                !select.grouped && select.distinct == Distinct::No && !visit::has_window(query)
            }
            Body::SetOperation { operator, all, .. } => *all && *operator == SetOperator::Union,
            Body::Values(_) => false,
        };
    walk::columns_call(query, visit::is_volatile_call)
        || needs_own_loops(query)
        || is_rescanned && !can_merge && visit::any_within(query, &mut is_observable)
}

/// Whether a subquery would make other calls if SQLite merged its loops with those around it.
fn needs_own_loops(query: &Query) -> bool {
    match &query.body {
        Body::Select(select) if has_volatile_source(select) => {
            let loops = Loops::of(select);
            let own = loops.relations();
            let on = loops.items.iter().flat_map(|item| item.on.iter().flatten());
            on.chain(&loops.terms)
                .any(|term| is_join_filter(term, &own))
                || loops
                    .items
                    .iter()
                    .any(|item| is_observable_lateral(&item.from, &own))
        }
        Body::SetOperation { left, right, .. } => needs_own_loops(left) || needs_own_loops(right),
        Body::Select(_) | Body::Values(_) => false,
    }
}

fn has_volatile_source(select: &Select) -> bool {
    let is_volatile = select.filter.iter().any(visit::is_volatile)
        || select
            .from
            .iter()
            .any(|source| item_calls(source, visit::is_volatile_call));
    is_volatile && leaves(&select.from).len() <= ITEMS_MAX
}

/// Takes a volatile join that is one item among others, so that the rules can take it apart.
fn nested_join(loops: &mut Loops) -> Option<InnerLoops> {
    let position = loops.items.iter().position(|item| {
        matches!(&item.from, From::Join { kind, .. } if *kind != JoinKind::Full)
            && item_calls(&item.from, visit::is_volatile_call)
    })?;
    Some(loops.take_item(position, false))
}

/// Whether PostgreSQL may read only some rows of an item because of how it is joined: through an
/// index, or by a value that it derives from a term on the other side.
fn may_be_searched(loops: &Loops, position: usize) -> bool {
    let item = &loops.items[position].from;
    let is_indexed = |column| match item {
        From::Table { table, .. } => table.leads_index(column),
        From::Subquery { query, .. } => !matches!(query.body, Body::Values(_)),
        From::Function { .. } => false,
        From::Common { .. } | From::Join { .. } => true,
    };
    let mut restricted = Vec::new();
    for term in loops
        .terms
        .iter()
        .filter(|term| loops.used_by(term).len() == 1)
    {
        visit::columns(term, &mut |relation, column| {
            restricted.push((relation, column))
        });
    }
    let mut found = false;
    for term in loops.terms_for(position) {
        let used = loops.used_by(term);
        if used.len() > 1 && used.contains(&position) {
            visit::columns(term, &mut |relation, column| {
                found |= if relation_of(item) == Some(relation) {
                    is_indexed(column)
                } else {
                    restricted.contains(&(relation, column))
                };
            });
        }
    }
    found
}

/// A LATERAL item, the items that it uses, and the items that a term joins to these. An item that is
/// written after it counts only if a term selects some of that item's rows.
fn lateral_group(loops: &Loops, lateral: usize) -> Positions {
    let used = loops
        .terms
        .iter()
        .map(|term| loops.with_required(loops.used_by(term)));
    let used: Vec<_> = used
        .filter(|positions| !positions.contains(&lateral))
        .collect();
    let may_precede =
        |position: &usize| *position < lateral || used.contains(&Positions::from([*position]));
    let mut group = loops.with_required(Positions::from([lateral]));
    while let Some(joined) = used.iter().find(|positions| {
        !positions.is_disjoint(&group)
            && !positions.is_subset(&group)
            && positions.iter().all(may_precede)
    }) {
        group.extend(joined);
    }
    group
}

/// Takes all items if a term must run for each row of the join, but could not name a column of each
/// of SQLite's loops.
fn filtered_join(loops: &mut Loops, select: &Select) -> Option<InnerLoops> {
    let own = loops.relations();
    if !loops.terms.iter().any(|term| is_join_filter(term, &own)) {
        return None;
    }
    let has_hidden_loop = if loops.items.is_empty() {
        select
            .projection
            .iter()
            .any(|expression| walk::any(expression, &Expression::is_set_call))
    } else {
        !loops.items.iter().all(|item| is_one_loop(&item.from))
    };
    has_hidden_loop.then(|| loops.take_group(&(0..loops.items.len()).collect()))
}

/// Whether SQLite reads an item in a single loop, and does not merge it into the join.
fn is_one_loop(item: &From) -> bool {
    match item {
        From::Table { .. } | From::Function { .. } => true,
        From::Subquery { query, .. } => query.offset.is_some(),
        From::Common { .. } | From::Join { .. } => false,
    }
}

/// Moves terms into the volatile subqueries that they filter. Returns whether there were any.
fn pass_terms(loops: &mut Loops) -> bool {
    let mut has_moved = false;
    for position in 0..loops.items.len() {
        if !item_calls(&loops.items[position].from, visit::is_volatile_call) {
            continue;
        }
        let terms = loops.take_own_terms(position, |item, term| {
            matches!(item, From::Subquery { relation, query, .. }
                if relations(term).is_some() && accepts(query, *relation, term))
        });
        if let From::Subquery {
            relation, query, ..
        } = &mut loops.items[position].from
            && !terms.is_empty()
        {
            add_term(query, *relation, &all_of(terms));
            has_moved = true;
        }
    }
    has_moved
}

/// Whether a term on the columns of a subquery means the same in the WHERE of that subquery.
fn accepts(query: &Query, subquery: RelationId, term: &Expression) -> bool {
    let select = match &query.body {
        // This also keeps terms out of security barriers.
        _ if query.limit.is_some() || query.offset.is_some() => return false,
        Body::SetOperation {
            operator: SetOperator::Union,
            all: true,
            left,
            right,
        } => {
            return accepts(left, subquery, term) && accepts(right, subquery, term);
        }
        Body::SetOperation { .. } | Body::Values(_) => return false,
        Body::Select(select) => select,
    };
    let needs_all_rows = select.distinct != Distinct::No
        || select.grouped && select.group_by.is_empty()
        || visit::has_window(query);
    let room = PASSED_PARTS_MAX / visit::size(term);
    let is_late = |expression: &Expression| {
        walk::needs_engine(expression)
            || visit::is_volatile_call(expression)
            || expression.is_set_call()
    };
    !needs_all_rows
        && !walk::any(term, &|part| match part.kind {
            ExpressionKind::Column { relation, column } if relation == subquery => {
                let value = select.projection.get(column);
                value.is_none_or(|value| {
                    value.ty != part.ty || walk::any(value, &is_late) || visit::size(value) > room
                })
            }
            _ => false,
        })
}
