//! Traverses queries, and expressions with the queries in them.

use std::collections::BTreeSet;

use super::evaluate::walk;
use super::expression::{Expression, ExpressionKind};
use super::function::Volatility;
use super::query::{Body, CommonTableId, Distinct, From, Query, RelationId, Select, SortBy};

/// Calls `visit` with each direct part of an expression, without entering its
/// subquery.
pub fn children<'a>(expression: &'a Expression, visit: &mut dyn FnMut(&'a Expression)) {
    walk::children(expression).into_iter().for_each(visit);
}

/// Returns the query if the expression is a subquery.
pub fn subquery(expression: &Expression) -> Option<&Query> {
    match &expression.kind {
        ExpressionKind::Exists { query, .. }
        | ExpressionKind::Scalar(query)
        | ExpressionKind::ArrayQuery(query)
        | ExpressionKind::AnyQuery { query, .. } => Some(query),
        _ => None,
    }
}

/// Returns the query for modification if the expression is a subquery.
pub fn subquery_mut(expression: &mut Expression) -> Option<&mut Query> {
    match &mut expression.kind {
        ExpressionKind::Exists { query, .. }
        | ExpressionKind::Scalar(query)
        | ExpressionKind::ArrayQuery(query)
        | ExpressionKind::AnyQuery { query, .. } => Some(query),
        _ => None,
    }
}

/// Calls `visit` with each column reference in an expression, including those
/// in subqueries.
pub fn columns(expression: &Expression, visit: &mut dyn FnMut(RelationId, usize)) {
    if let ExpressionKind::Column { relation, column } = expression.kind {
        visit(relation, column);
    }
    children(expression, &mut |child| columns(child, visit));
    if let Some(query) = subquery(expression) {
        expressions(query, &mut |part| columns(part, visit));
    }
}

/// Returns the number of nodes of an expression, including those in subqueries.
pub fn size(expression: &Expression) -> usize {
    let mut count = 1;
    children(expression, &mut |child| count += size(child));
    if let Some(query) = subquery(expression) {
        expressions(query, &mut |part| count += size(part));
    }
    count
}

/// Whether `test` is true for any part of an expression, without its
/// subqueries.
pub fn any(expression: &Expression, test: &mut dyn FnMut(&Expression) -> bool) -> bool {
    if test(expression) {
        return true;
    }
    let mut found = false;
    children(expression, &mut |child| found = found || any(child, test));
    found
}

/// Whether an expression calls a window function outside its subqueries.
pub fn contains_window(expression: &Expression) -> bool {
    any(expression, &mut Expression::is_window)
}

/// Whether a query calls a window function outside its subqueries.
pub fn has_window(query: &Query) -> bool {
    let mut found = false;
    own_expressions(query, &mut |expression| {
        found = found || contains_window(expression)
    });
    found
}

/// Calls `visit` with the outermost expressions of a query and of its
/// subqueries in WITH and FROM.
pub fn expressions<'a>(query: &'a Query, visit: &mut dyn FnMut(&'a Expression)) {
    own_expressions(query, visit);
    queries_beside(query, &mut |inner| expressions(inner, visit));
}

/// Calls `visit` with the outermost expressions of this query only.
pub fn own_expressions<'a>(query: &'a Query, visit: &mut dyn FnMut(&'a Expression)) {
    match &query.body {
        Body::Select(select) => select_expressions(select, visit),
        Body::Values(rows) => rows.iter().flatten().for_each(&mut *visit),
        Body::SetOperation { .. } => {}
    }
    for key in &query.order_by {
        if let SortBy::Expression(by) = &key.by {
            visit(by);
        }
    }
    query.limit.iter().for_each(&mut *visit);
    query.offset.iter().for_each(visit);
}

fn select_expressions<'a>(select: &'a Select, visit: &mut dyn FnMut(&'a Expression)) {
    if let Distinct::On(keys) = &select.distinct {
        keys.iter().for_each(&mut *visit);
    }
    select.projection.iter().for_each(&mut *visit);
    for item in &select.from {
        expressions_of_from(item, visit);
    }
    select.filter.iter().for_each(&mut *visit);
    select.group_by.iter().for_each(&mut *visit);
    select.having.iter().for_each(visit);
}

/// Calls `visit` with the queries in WITH and FROM and the operands of a set
/// operation.
pub fn queries_beside<'a>(query: &'a Query, visit: &mut dyn FnMut(&'a Query)) {
    for common in &query.with {
        visit(&common.query);
    }
    match &query.body {
        Body::Select(select) => {
            for item in &select.from {
                queries_of_from(item, visit);
            }
        }
        Body::SetOperation { left, right, .. } => {
            visit(left);
            visit(right);
        }
        Body::Values(_) => {}
    }
}

/// Calls `visit` with a query and with all queries in it, at any depth.
pub fn each_query<'a>(query: &'a Query, visit: &mut dyn FnMut(&'a Query)) {
    fn inside<'a>(part: &'a Expression, visit: &mut dyn FnMut(&'a Query)) {
        if let Some(query) = subquery(part) {
            each_query(query, visit);
        }
        children(part, &mut |child| inside(child, visit));
    }
    visit(query);
    queries_beside(query, &mut |inner| each_query(inner, visit));
    own_expressions(query, &mut |part| inside(part, visit));
}

fn queries_of_from<'a>(from: &'a From, visit: &mut dyn FnMut(&'a Query)) {
    match from {
        From::Subquery { query, .. } => visit(query),
        From::Join { left, right, .. } => {
            queries_of_from(left, visit);
            queries_of_from(right, visit);
        }
        From::Table { .. } | From::Common { .. } | From::Function { .. } => {}
    }
}

/// Calls `visit` with the outermost expressions of a FROM item and of the
/// subqueries in it.
pub fn from_expressions<'a>(from: &'a From, visit: &mut dyn FnMut(&'a Expression)) {
    expressions_of_from(from, visit);
    queries_of_from(from, &mut |inner| expressions(inner, visit));
}

fn expressions_of_from<'a>(from: &'a From, visit: &mut dyn FnMut(&'a Expression)) {
    match from {
        From::Table { .. } | From::Common { .. } | From::Subquery { .. } => {}
        From::Function { call, more, .. } => {
            visit(call);
            more.iter().for_each(visit);
        }
        From::Join {
            left, right, on, ..
        } => {
            expressions_of_from(left, visit);
            expressions_of_from(right, visit);
            on.iter().for_each(visit);
        }
    }
}

/// Like [`expressions`], but allows modification.
pub fn expressions_mut(query: &mut Query, visit: &mut dyn FnMut(&mut Expression)) {
    own_expressions_mut(query, visit);
    queries_beside_mut(query, &mut |inner| expressions_mut(inner, visit));
}

/// Calls `visit` with each query directly inside this one: in WITH, in FROM, in
/// its expressions, and the operands of a set operation.
pub fn subqueries_mut(query: &mut Query, visit: &mut dyn FnMut(&mut Query)) {
    queries_beside_mut(query, visit);
    own_expressions_mut(query, &mut |part| inside_mut(part, visit));
}

/// Calls `visit` with an item and with all that are joined in it.
pub fn each_item_mut(item: &mut From, visit: &mut dyn FnMut(&mut From)) {
    if let From::Join { left, right, .. } = item {
        each_item_mut(left, visit);
        each_item_mut(right, visit);
    }
    visit(item);
}

/// Calls `visit` with the queries in WITH and FROM and the operands of a set
/// operation.
pub fn queries_beside_mut(query: &mut Query, visit: &mut dyn FnMut(&mut Query)) {
    for common in &mut query.with {
        visit(&mut common.query);
    }
    match &mut query.body {
        Body::Select(select) => {
            for item in &mut select.from {
                queries_of_from_mut(item, visit);
            }
        }
        Body::SetOperation { left, right, .. } => {
            visit(left);
            visit(right);
        }
        Body::Values(_) => {}
    }
}

/// Calls `visit` with every expression in a query, including all parts of
/// expressions and all nested queries.
pub fn each_expression_mut(query: &mut Query, visit: &mut dyn FnMut(&mut Expression)) {
    own_expressions_mut(query, &mut |part| each_part_mut(part, visit));
    subqueries_mut(query, &mut |inner| each_expression_mut(inner, visit));
}

/// Calls `visit` with an expression and all its parts, without entering subqueries.
pub fn each_part_mut(expression: &mut Expression, visit: &mut dyn FnMut(&mut Expression)) {
    visit(expression);
    walk::each_child(expression, &mut |child| each_part_mut(child, visit));
}

/// Makes the columns of one relation in an expression those of another, without entering subqueries.
pub fn rename_relation(expression: &mut Expression, from: RelationId, to: RelationId) {
    each_part_mut(expression, &mut |part| match &mut part.kind {
        ExpressionKind::Column { relation, .. } if *relation == from => *relation = to,
        _ => {}
    });
}

/// Calls `visit` with the outermost expressions of this query only.
pub fn own_expressions_mut(query: &mut Query, visit: &mut dyn FnMut(&mut Expression)) {
    match &mut query.body {
        Body::Select(select) => {
            if let Distinct::On(keys) = &mut select.distinct {
                keys.iter_mut().for_each(&mut *visit);
            }
            select.projection.iter_mut().for_each(&mut *visit);
            for item in &mut select.from {
                expressions_of_from_mut(item, visit);
            }
            let parts = select.filter.iter_mut().chain(&mut select.group_by);
            parts.chain(&mut select.having).for_each(&mut *visit);
        }
        Body::Values(rows) => rows.iter_mut().flatten().for_each(&mut *visit),
        Body::SetOperation { .. } => {}
    }
    for key in &mut query.order_by {
        if let SortBy::Expression(by) = &mut key.by {
            visit(by);
        }
    }
    let limits = query.limit.iter_mut().chain(&mut query.offset);
    limits.for_each(visit);
}

fn expressions_of_from_mut(from: &mut From, visit: &mut dyn FnMut(&mut Expression)) {
    match from {
        From::Table { .. } | From::Common { .. } | From::Subquery { .. } => {}
        From::Function { call, more, .. } => {
            visit(call);
            more.iter_mut().for_each(visit);
        }
        From::Join {
            left, right, on, ..
        } => {
            expressions_of_from_mut(left, visit);
            expressions_of_from_mut(right, visit);
            on.iter_mut().for_each(visit);
        }
    }
}

fn queries_of_from_mut(from: &mut From, visit: &mut dyn FnMut(&mut Query)) {
    match from {
        From::Subquery { query, .. } => visit(query),
        From::Join { left, right, .. } => {
            queries_of_from_mut(left, visit);
            queries_of_from_mut(right, visit);
        }
        From::Table { .. } | From::Common { .. } | From::Function { .. } => {}
    }
}

fn inside_mut(expression: &mut Expression, visit: &mut dyn FnMut(&mut Query)) {
    walk::each_child(expression, &mut |child| inside_mut(child, visit));
    if let Some(query) = subquery_mut(expression) {
        visit(query);
    }
}

/// Whether `test` is true for any expression in the query, at any depth.
pub fn any_within(query: &Query, test: &mut dyn FnMut(&Expression) -> bool) -> bool {
    let mut found = false;
    expressions(query, &mut |part| {
        found = found || part_within(part, test);
    });
    found
}

/// Whether `test` is true for the expression or any part of it, including
/// subqueries.
pub fn part_within(expression: &Expression, test: &mut dyn FnMut(&Expression) -> bool) -> bool {
    let mut found = test(expression);
    children(expression, &mut |child| {
        found = found || part_within(child, test);
    });
    found || subquery(expression).is_some_and(|query| any_within(query, test))
}

/// Whether the expression calls an aggregate outside of its subqueries.
pub fn contains_aggregate(expression: &Expression) -> bool {
    any(expression, &mut |part| {
        matches!(part.kind, ExpressionKind::Aggregate(_))
    })
}

/// Whether the expression or a subquery in it calls a volatile function.
pub fn is_volatile(expression: &Expression) -> bool {
    part_within(expression, &mut is_volatile_call)
}

/// Whether any part of the query calls a volatile function.
pub fn is_volatile_query(query: &Query) -> bool {
    any_within(query, &mut is_volatile_call)
}

/// Whether this node calls a volatile function. Its operands are not examined.
pub fn is_volatile_call(part: &Expression) -> bool {
    match &part.kind {
        ExpressionKind::Call { function, .. } => function.volatility == Volatility::Volatile,
        _ => false,
    }
}

/// Whether the query, or one in its WITH or FROM, has a recursive CTE.
pub fn has_recursion(query: &Query) -> bool {
    let mut found = query.with.iter().any(|common| common.recursive);
    queries_beside(query, &mut |inner| found = found || has_recursion(inner));
    found
}

/// Returns the relations that FROM items define.
pub fn relations_of(from: &[From]) -> BTreeSet<RelationId> {
    let mut names = RelationUsage::default();
    from.iter().for_each(|item| names.from(item));
    names.own
}

/// Returns the relations that a query and all queries in it define.
pub fn relations_within(query: &Query) -> BTreeSet<RelationId> {
    let mut names = RelationUsage::default();
    names.query(query);
    names.own
}

/// Whether the query refers to a column or CTE of an outer query.
pub fn depends_on_outside(query: &Query) -> bool {
    let mut names = RelationUsage::default();
    names.query(query);
    !names.used.is_subset(&names.own) || !names.used_commons.is_subset(&names.own_commons)
}

/// The CTEs of outer queries that a query refers to.
pub fn outer_commons(query: &Query) -> BTreeSet<CommonTableId> {
    let mut names = RelationUsage::default();
    names.query(query);
    &names.used_commons - &names.own_commons
}

/// The relations and CTEs that are defined and used in a query.
#[derive(Default)]
struct RelationUsage {
    own: BTreeSet<RelationId>,
    used: BTreeSet<RelationId>,
    own_commons: BTreeSet<CommonTableId>,
    used_commons: BTreeSet<CommonTableId>,
}

impl RelationUsage {
    fn query(&mut self, query: &Query) {
        for common in &query.with {
            self.own_commons.insert(common.id);
            self.query(&common.query);
        }
        match &query.body {
            Body::Select(select) => select.from.iter().for_each(|item| self.from(item)),
            Body::SetOperation { left, right, .. } => {
                self.query(left);
                self.query(right);
            }
            Body::Values(_) => {}
        }
        own_expressions(query, &mut |part| self.expression(part));
    }

    fn from(&mut self, from: &From) {
        match from {
            From::Table { relation, .. } | From::Function { relation, .. } => {
                self.own.insert(*relation);
            }
            From::Common {
                relation, common, ..
            } => {
                self.own.insert(*relation);
                self.used_commons.insert(*common);
            }
            From::Subquery {
                relation, query, ..
            } => {
                self.own.insert(*relation);
                self.query(query);
            }
            From::Join { left, right, .. } => {
                self.from(left);
                self.from(right);
            }
        }
    }

    fn expression(&mut self, expression: &Expression) {
        if let ExpressionKind::Column { relation, .. } = expression.kind {
            self.used.insert(relation);
        }
        children(expression, &mut |child| self.expression(child));
        if let Some(query) = subquery(expression) {
            self.query(query);
        }
    }
}
