//! Joins over computed values.
//!
//! For a join, SQLite uses an index or makes one, but only over columns as they are
//! stored. If both sides of `lower(a.x) = lower(b.y)` are computed, or if one is a
//! column of a function in FROM, it would compare each row with each. Therefore one
//! of the two items becomes a subquery that SQLite stores, with the computed value
//! as a column. The same holds for a subquery that compares a computed value with one of
//! the query around it.
//!
//! An outer join fills such a column with NULL instead of computing it. So a value moves below an
//! outer join only if it is NULL for a row of NULLs, which `coalesce(b.y, 0)` is not.
//!
//! SQLite also makes no index on a table for a correlated subquery, but would scan it each time. In an
//! optimized query such a table becomes a subquery too, and so does a joined one in a scratch file.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use pyql_expression::expression::{AddedBy, Expression, ExpressionKind};
use pyql_expression::query::{Body, Distinct, From, Query, RelationId, Select};
use pyql_expression::query_builder::{of_select, plain};
use pyql_expression::visit;
use pyql_parser::keywords::JoinKind;
use pyql_types::id::TableId;
use pyql_types::{Type, Value};

use super::JoinRewrite;
use crate::join::{all_terms, null_extended, relation_of, stored_column};
use crate::subquery_order::first_item;
use crate::terms::{as_column, conjuncts, nulled_by, relations, sides};

/// The tables for which the transaction has written rows.
pub type Overlaid = BTreeMap<TableId, OverlaidTable>;

/// How the overlay holds a table's uncommitted rows, as far as the rendered SQL depends on it.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub struct OverlaidTable {
    /// Whether the overlay has all rows of the table.
    pub is_whole: bool,
    /// Whether they are in a scratch file, which finds them only by their key.
    pub is_spilled: bool,
}

/// A column of an item of FROM.
#[derive(Clone)]
pub(super) struct FromColumn {
    ty: Type,
    /// Whether SQLite can make an index over it.
    stored: bool,
}

/// A FROM item that is not a join.
struct JoinLeaf {
    relation: RelationId,
    columns: Vec<FromColumn>,
    /// Whether the item can become a subquery.
    movable: bool,
    /// Whether the item is a function call.
    called: bool,
    /// Whether WHERE sees its rows before any outer join adds NULLs.
    inner: bool,
}

/// A FROM item that becomes a materialized subquery.
struct MaterializedItem {
    relation: RelationId,
    /// The computed values that become columns, after the columns of the item.
    keys: Vec<Expression>,
}

impl JoinRewrite<'_> {
    /// Rewrites a SELECT so that its joins on computed values use materialized subqueries.
    pub(super) fn with_stored_items<'s>(&mut self, select: &'s Select) -> Cow<'s, Select> {
        if !is_join(select) && !is_correlated(select) {
            return Cow::Borrowed(select);
        }
        let select = with_left_joins(select);
        let mut leaves = Vec::new();
        for item in &select.from {
            self.leaves(item, true, &mut leaves);
        }
        let outermost = if is_join(&select) {
            self.sorted_first(&select.from)
        } else {
            None
        };
        // The outermost loop is never searched, so the other side of its equalities must be.
        if let Some(leaf) = leaves
            .first_mut()
            .filter(|leaf| Some(leaf.relation) == outermost)
        {
            leaf.movable = false;
            leaf.columns
                .iter_mut()
                .for_each(|column| column.stored = false);
        }
        let equalities = equalities(&select);
        if self.setting.plans.is_some() {
            ignore_preserved_columns(&equalities, &mut leaves);
        }
        let slow: Vec<&Expression> = equalities
            .iter()
            .copied()
            .filter(|equality| choose(equality, &leaves, &BTreeSet::new()).is_some())
            .filter(|equality| {
                let mut others = equalities.iter();
                calls_function(equality, &leaves)
                    || !others.any(|other| helps(other, equality, &leaves))
            })
            .collect();
        let scanned = self
            .setting
            .plans
            .is_some()
            .then(|| scanned_each_time(&select, &equalities, &leaves))
            .flatten();
        let mut scanned: BTreeSet<_> = scanned.into_iter().collect();
        scanned.extend(self.searched_spilled(&select, &equalities, &leaves));
        if slow.is_empty() && scanned.is_empty() {
            return select;
        }
        let mut changed = select.clone().into_owned();
        let mut stored: Vec<_> = scanned
            .into_iter()
            .map(|relation| MaterializedItem {
                relation,
                keys: Vec::new(),
            })
            .collect();
        each_condition(&mut changed, &mut |condition, extended| {
            if slow.contains(&&*condition) {
                use_column(condition, &leaves, extended, &mut stored);
            }
        });
        let filters = guarding_terms(&mut changed.from, &select);
        for item in &mut changed.from {
            self.store(item, &leaves, &stored, &filters);
        }
        Cow::Owned(changed)
    }

    /// The first item of a join, if it must be read in its order in the outermost loop.
    fn sorted_first(&self, from: &[From]) -> Option<RelationId> {
        first_item(from).filter(|relation| self.marks.sorted.contains(relation))
    }

    /// Wraps the sorted first item of a join in a subquery of its own, since SQLite drops the ORDER BY
    /// of a subquery that is joined directly.
    pub(super) fn keep_order(&mut self, select: &mut Select) {
        // The executor joins the set-returning functions of the select list.
        let has_set_call = |expression| visit::any(expression, &mut Expression::is_set_call);
        let is_joined = is_join(select) || select.projection.iter().any(has_set_call);
        if !is_joined {
            return;
        }
        let Some(relation) = self.sorted_first(&select.from) else {
            return;
        };
        let mut leaves = Vec::new();
        self.leaves(&select.from[0], true, &mut leaves);
        let filters: Vec<_> = select.filter.iter().flat_map(conjuncts).cloned().collect();
        let stored = [MaterializedItem {
            relation,
            keys: Vec::new(),
        }];
        self.store(&mut select.from[0], &leaves, &stored, &filters);
    }

    /// The tables whose rows are all in a scratch file, and which are joined but not by their key.
    fn searched_spilled(
        &self,
        select: &Select,
        equalities: &[&Expression],
        leaves: &[JoinLeaf],
    ) -> BTreeSet<RelationId> {
        let mut joined = BTreeSet::new();
        let mut by_key = BTreeSet::new();
        for [side, other] in both_ways(equalities) {
            if let Some((table, position)) = stored_column(side, &select.from)
                && self
                    .setting
                    .overlaid
                    .get(&table.id)
                    .is_some_and(|overlay| overlay.is_whole && overlay.is_spilled)
                && let Some((_, leaf)) = leaf_of(side, leaves).filter(|entry| entry.1.movable)
                && let Some(used) = relations(other).filter(|used| !used.contains(&leaf.relation))
            {
                if table.key_positions().first() == Some(&position) {
                    by_key.insert(leaf.relation);
                } else if !used.is_empty() {
                    joined.insert(leaf.relation);
                }
            }
        }
        &joined - &by_key
    }

    fn leaves(&self, item: &From, inner: bool, leaves: &mut Vec<JoinLeaf>) {
        let (relation, columns, movable) = match item {
            From::Join {
                kind, left, right, ..
            } => {
                let keeps_left = !matches!(kind, JoinKind::Right | JoinKind::Full);
                let keeps_right = !matches!(kind, JoinKind::Left | JoinKind::Full);
                self.leaves(left, inner && keeps_left, leaves);
                self.leaves(right, inner && keeps_right, leaves);
                return;
            }
            From::Table {
                relation, table, ..
            } => {
                let columns = table.columns.iter().map(|column| FromColumn {
                    ty: column.ty.clone(),
                    stored: true,
                });
                // A part of a table is known by its relation, which must therefore stay.
                (
                    *relation,
                    columns.collect(),
                    !self.setting.parts.contains_key(relation),
                )
            }
            From::Common {
                relation, common, ..
            } => match self.common_columns.get(common) {
                Some(columns) => (*relation, columns.clone(), true),
                None => return,
            },
            From::Subquery {
                relation,
                query,
                lateral,
                ..
            } => (*relation, columns_of(query, false), !lateral),
            From::Function {
                relation, columns, ..
            } => {
                let computed = columns.iter().map(|column| FromColumn {
                    ty: column.ty.clone(),
                    stored: false,
                });
                let movable = !relation.is_added_by(AddedBy::GroupKeys)
                    && !visit::depends_on_outside(&alone(item));
                (*relation, computed.collect(), movable)
            }
        };
        leaves.push(JoinLeaf {
            called: matches!(item, From::Function { .. }),
            relation,
            columns,
            movable,
            inner,
        });
    }

    /// Replaces the items of `stored` by subqueries with the same relation.
    fn store(
        &mut self,
        item: &mut From,
        leaves: &[JoinLeaf],
        stored: &[MaterializedItem],
        filters: &[Expression],
    ) {
        if let From::Join { left, right, .. } = item {
            self.store(left, leaves, stored, filters);
            self.store(right, leaves, stored, filters);
            return;
        }
        let Some(relation) = relation_of(item) else {
            return;
        };
        let is_this = |other: &RelationId| *other == relation;
        let Some(wanted) = stored
            .iter()
            .find(|stored_item| is_this(&stored_item.relation))
        else {
            return;
        };
        let Some(leaf) = leaves.iter().find(|leaf| is_this(&leaf.relation)) else {
            return;
        };
        let next = RelationId::added(AddedBy::StoredItems, self.inner_ids.len() as u32);
        let inside = *self.inner_ids.entry(relation).or_insert(next);
        let moved = |expression: &Expression| {
            let mut moved = expression.clone();
            visit::rename_relation(&mut moved, relation, inside);
            moved
        };
        let columns = leaf.columns.iter().enumerate();
        let columns = columns
            .map(|(position, column)| Expression::column(inside, position, column.ty.clone()));
        let projection = columns.chain(wanted.keys.iter().map(moved)).collect();
        let own = filters
            .iter()
            .filter(|filter| leaf.inner && relations(filter) == Some(BTreeSet::from([relation])));
        let own: Vec<Expression> = own.map(moved).collect();
        let filter = (!own.is_empty()).then_some(Expression {
            kind: ExpressionKind::And(own),
            ty: Type::Bool,
        });
        if !wanted.keys.is_empty()
            || matches!(item, From::Table { table, .. } if self.setting.overlaid.contains_key(&table.id))
        {
            self.marks.untyped.insert(inside);
        }
        let mut from = item.clone();
        set_relation(&mut from, inside);
        let query = Query {
            // SQLite never merges a query with OFFSET into the query around it.
            offset: Some(Expression::constant(Value::Int(0), Type::Int8)),
            ..of_select(plain(projection, vec![from], filter))
        };
        *item = From::Subquery {
            relation,
            query: Box::new(query),
            alias: String::new(),
            lateral: false,
        };
    }
}

/// The terms of the inner joins in `items`, and those of the WHERE of `select`.
fn guarding_terms(items: &mut [From], select: &Select) -> Vec<Expression> {
    // A term in ON may guard a computed key too.
    let mut filters = Vec::new();
    for item in items {
        visit::each_item_mut(item, &mut |item| {
            if let From::Join {
                kind: JoinKind::Inner,
                on: Some(on),
                ..
            } = item
            {
                filters.extend(conjuncts(on).into_iter().cloned());
            }
        });
    }
    filters.extend(select.filter.iter().flat_map(conjuncts).cloned());
    filters
}

pub(super) fn is_join(select: &Select) -> bool {
    matches!(select.from[..], [_, _, ..] | [From::Join { .. }])
}

/// The sides of each equality, in both orders.
fn both_ways<'e>(equalities: &[&'e Expression]) -> Vec<[&'e Expression; 2]> {
    let pairs = equalities.iter().filter_map(|equality| sides(equality));
    pairs.flat_map(|[a, b]| [[a, b], [b, a]]).collect()
}

/// In `a LEFT JOIN b ON a.x = f(b.y)` an index over `a.x` is useless, since `a` is read first. Marks
/// such columns as computed, so that `b` is stored with its key, unless one of its columns is searched.
fn ignore_preserved_columns(equalities: &[&Expression], leaves: &mut [JoinLeaf]) {
    let pairs = both_ways(equalities);
    let stored = pairs.iter().filter(|[side, _]| is_stored(side, leaves));
    let searched: BTreeSet<_> = stored
        .filter_map(|[side, _]| Some(leaf_of(side, leaves)?.0))
        .collect();
    for [side, other] in pairs {
        if let ExpressionKind::Column { column, .. } = side.kind
            && let Some((first, _)) = leaf_of(side, leaves)
            && leaf_of(other, leaves).is_some_and(|(at, leaf)| {
                at > first && !leaf.inner && !searched.contains(&at) && as_column(other).is_none()
            })
            && let Some(column) = leaves[first].columns.get_mut(column)
        {
            column.stored = false;
        }
    }
}

/// Whether WHERE compares a column of an outer query.
fn is_correlated(select: &Select) -> bool {
    let own = visit::relations_of(&select.from);
    let conditions = select.filter.iter().flat_map(conjuncts);
    let mut equalities = conditions.filter_map(sides);
    let is_outer = |side| relations(side).is_some_and(|used| !used.is_subset(&own));
    equalities.any(|sides| sides.into_iter().any(is_outer))
}

/// A table with a column that a correlated SELECT equates with a value of an outer query, unless an
/// index serves one of these equalities.
fn scanned_each_time(
    select: &Select,
    equalities: &[&Expression],
    leaves: &[JoinLeaf],
) -> Option<RelationId> {
    let own = visit::relations_of(&select.from);
    let pairs = both_ways(equalities);
    let is_outer =
        |side| relations(side).is_some_and(|used| !used.is_empty() && used.is_disjoint(&own));
    let mut scanned = None;
    for [side, _] in pairs.iter().filter(|pair| is_outer(pair[1])) {
        let (_, leaf) = leaf_of(side, leaves)?;
        let (table, position) = stored_column(side, &select.from)?;
        let is_equated = |wanted: usize| {
            pairs.iter().any(|pair| matches!(pair[0].kind, ExpressionKind::Column { relation, column } if (relation, column) == (leaf.relation, wanted)))
        };
        if table.has_index_on(position, is_equated) {
            return None;
        }
        scanned = scanned.or((leaf.movable && leaf.inner).then_some(leaf.relation));
    }
    scanned
}

/// The SELECT with LEFT instead of RIGHT JOIN. SQLite makes no index for the right
/// side of a RIGHT or FULL JOIN.
fn with_left_joins(select: &Select) -> Cow<'_, Select> {
    fn has_right(item: &From) -> bool {
        match item {
            From::Join {
                kind, left, right, ..
            } => *kind == JoinKind::Right || has_right(left) || has_right(right),
            _ => false,
        }
    }
    fn turn(item: &mut From) {
        if let From::Join {
            kind, left, right, ..
        } = item
        {
            turn(left);
            turn(right);
            if *kind == JoinKind::Right {
                *kind = JoinKind::Left;
                std::mem::swap(left, right);
            }
        }
    }
    if !select.from.iter().any(has_right) {
        return Cow::Borrowed(select);
    }
    let mut turned = select.clone();
    turned.from.iter_mut().for_each(turn);
    Cow::Owned(turned)
}

/// The columns of a subquery. Unless it is materialized, SQLite may merge it into
/// the query around it, which then has the expressions instead of the columns.
pub(super) fn columns_of(query: &Query, materialized: bool) -> Vec<FromColumn> {
    let merged = match &query.body {
        Body::Select(select)
            if !materialized
                && select.distinct == Distinct::No
                && !select.grouped
                && query.limit.is_none()
                && query.offset.is_none() =>
        {
            Some(&select.projection)
        }
        _ => None,
    };
    let columns = query.columns.iter().enumerate();
    let column = |(position, column): (usize, &pyql_expression::query::OutputColumn)| {
        let stored = merged.is_none_or(|columns| {
            let kind = columns.get(position).map(|expression| &expression.kind);
            matches!(kind, Some(ExpressionKind::Column { .. }))
        });
        FromColumn {
            ty: column.ty.clone(),
            stored,
        }
    };
    columns.map(column).collect()
}

/// The equalities in WHERE and ON that SQLite evaluates natively.
fn equalities(select: &Select) -> Vec<&Expression> {
    let mut found = all_terms(select);
    found.retain(|condition| sides(condition).is_some());
    found
}

/// Gets a term, and the relations that outer joins may have filled with NULLs before it is tested.
type TermVisitor<'v> = &'v mut dyn FnMut(&mut Expression, &BTreeSet<RelationId>);

/// Calls `visit` with the parts of WHERE and ON that must all be true.
fn each_condition(select: &mut Select, visit: TermVisitor<'_>) {
    fn parts(condition: &mut Expression, extended: &BTreeSet<RelationId>, visit: TermVisitor<'_>) {
        match &mut condition.kind {
            ExpressionKind::And(items) => items
                .iter_mut()
                .for_each(|item| parts(item, extended, visit)),
            _ => visit(condition, extended),
        }
    }
    for item in &mut select.from {
        visit::each_item_mut(item, &mut |item| {
            if let From::Join {
                left,
                right,
                on: Some(on),
                ..
            } = item
            {
                parts(on, &null_extended([&**left, &**right]), visit);
            }
        });
    }
    if let Some(filter) = &mut select.filter {
        parts(filter, &null_extended(&select.from), visit);
    }
}

fn leaf_of<'l>(side: &Expression, leaves: &'l [JoinLeaf]) -> Option<(usize, &'l JoinLeaf)> {
    let used = relations(side)?;
    let mut own = leaves.iter().enumerate();
    let found = own.find(|(_, leaf)| used.contains(&leaf.relation))?;
    (used.len() == 1).then_some(found)
}

/// Whether SQLite can look up rows by this side of an equality.
fn is_stored(side: &Expression, leaves: &[JoinLeaf]) -> bool {
    let ExpressionKind::Column { relation, column } = side.kind else {
        return false;
    };
    let leaf = leaves.iter().find(|leaf| leaf.relation == relation);
    leaf.is_some_and(|leaf| {
        leaf.columns
            .get(column)
            .is_some_and(|leaf_column| leaf_column.stored)
    })
}

/// Chooses the side of a slow equality whose item is to be stored: 0 or 1. An outer
/// join needs its right one, so the last item is chosen. `extended` are the relations of which
/// the condition may see a row of NULLs.
fn choose(
    condition: &Expression,
    leaves: &[JoinLeaf],
    extended: &BTreeSet<RelationId>,
) -> Option<usize> {
    let [left, right] = sides(condition)?;
    let position = |side| {
        let (position, leaf) = leaf_of(side, leaves)?;
        let keeps_value =
            !extended.contains(&leaf.relation) || nulled_by(side).contains(&leaf.relation);
        (leaf.movable && keeps_value).then_some(position)
    };
    let is_slow = |side| !is_stored(side, leaves);
    match (is_slow(left), is_slow(right)) {
        (true, true) => {}
        (true, false) if is_call(left, leaves) => return position(left).map(|_| 0),
        (false, true) if is_call(right, leaves) => return position(right).map(|_| 1),
        _ => return None,
    }
    let joined = |side: &Expression| {
        let used = relations(side)?;
        let is_own = leaves.iter().any(|leaf| used.contains(&leaf.relation));
        // The query around runs this one for each of its rows.
        let is_outer = !used.is_empty() && leaves.len() == 1;
        (is_own || is_outer).then_some(used)
    };
    if !joined(left)?.is_disjoint(&joined(right)?) {
        return None;
    }

    match (position(left), position(right)) {
        (None, None) => None,
        (left, right) => Some(usize::from(right > left)),
    }
}

/// Whether a side is a column of a function in FROM. SQLite would call that for each row
/// of the other item.
fn is_call(side: &Expression, leaves: &[JoinLeaf]) -> bool {
    leaf_of(side, leaves).is_some_and(|(_, leaf)| leaf.called && leaf.movable)
}

fn calls_function(condition: &Expression, leaves: &[JoinLeaf]) -> bool {
    let sides = sides(condition);
    sides.is_some_and(|sides| sides.into_iter().any(|side| is_call(side, leaves)))
}

/// Whether SQLite can use the equality `other` to join the items of the slow one.
fn helps(other: &Expression, slow: &Expression, leaves: &[JoinLeaf]) -> bool {
    let (Some(others), Some(sides)) = (sides(other), sides(slow)) else {
        return false;
    };
    let (Some(left), Some(right)) = (relations(sides[0]), relations(sides[1])) else {
        return false;
    };
    let (Some(first), Some(second)) = (relations(others[0]), relations(others[1])) else {
        return false;
    };
    let joins = |a: &BTreeSet<RelationId>, b: &BTreeSet<RelationId>| {
        !first.is_empty() && !second.is_empty() && first.is_subset(a) && second.is_subset(b)
    };
    others.iter().any(|side| is_stored(side, leaves))
        && (joins(&left, &right) || joins(&right, &left))
}

/// Replaces the chosen side by a column of the item that is to be stored.
fn use_column(
    condition: &mut Expression,
    leaves: &[JoinLeaf],
    extended: &BTreeSet<RelationId>,
    stored: &mut Vec<MaterializedItem>,
) {
    let Some(chosen) = choose(condition, leaves, extended) else {
        return;
    };
    let ExpressionKind::Call { arguments, .. } = &mut condition.kind else {
        return;
    };
    let side = &mut arguments[chosen];
    let Some((_, leaf)) = leaf_of(side, leaves) else {
        return;
    };
    let position = stored
        .iter()
        .position(|stored_item| stored_item.relation == leaf.relation);
    let position = position.unwrap_or_else(|| {
        stored.push(MaterializedItem {
            relation: leaf.relation,
            keys: Vec::new(),
        });
        stored.len() - 1
    });
    if matches!(side.kind, ExpressionKind::Column { .. }) {
        return;
    }
    let keys = &mut stored[position].keys;
    let known = keys.iter().position(|key| *key == *side);
    let key = known.unwrap_or_else(|| {
        keys.push(side.clone());
        keys.len() - 1
    });
    *side = Expression::column(leaf.relation, leaf.columns.len() + key, side.ty.clone());
}

/// Builds a query that selects from this item only.
fn alone(item: &From) -> Query {
    of_select(plain(Vec::new(), vec![item.clone()], None))
}

pub(crate) fn set_relation(item: &mut From, to: RelationId) {
    match item {
        From::Table { relation, .. }
        | From::Common { relation, .. }
        | From::Subquery { relation, .. }
        | From::Function { relation, .. } => *relation = to,
        From::Join { .. } => {}
    }
}
