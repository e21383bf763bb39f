//! Rewrites a SELECT as an outer SELECT over a subquery, where SQLite would
//! evaluate the single SELECT differently from PostgreSQL:
//!
//! - A subquery uses an aggregate of the query around it. SQLite accepts this
//!   only in the subquery's select list.
//! - The select list has window functions together with set-returning functions,
//!   or compares a window function with each row of a subquery.
//! - A volatile expression is a key of GROUP BY, ORDER BY, DISTINCT or PARTITION
//!   BY. SQLite would evaluate it again wherever the query refers to it.
//! - A volatile column is selected with ORDER BY. PostgreSQL evaluates it after
//!   sorting, so that `nextval` numbers the rows in their order.
//! - A volatile column is selected with OFFSET. PostgreSQL evaluates it for the skipped rows too.
//! - FROM or WHERE has a volatile call; see `placement.rs`.
//! - A set-returning function is selected with DISTINCT ON and ORDER BY, and none is among their
//!   keys. PostgreSQL calls it for the rows that DISTINCT ON keeps.

use std::borrow::Cow;
use std::collections::BTreeSet;

use pyql_expression::evaluate::walk::each_child;
use pyql_expression::expression::{AddedBy, Expression, ExpressionKind};
use pyql_expression::query::{Body, Distinct, From, Query, RelationId, Select, SortBy};
use pyql_expression::query_builder::{of_select, plain};
use pyql_expression::visit;
use pyql_optimizer::native::comparison;
use pyql_types::{Type, Value};

use super::loops::no_offset;
use super::volatility::is_observable;
use super::{Renderer, walk};

/// The clauses that the inner SELECT evaluates. The outer one evaluates the rest.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum InnerClauses {
    /// FROM and WHERE.
    Source,
    /// FROM, WHERE, GROUP BY and aggregates.
    Groups,
    /// Everything except DISTINCT, ORDER BY and LIMIT.
    Windows,
}

impl Renderer<'_> {
    /// The query, rewritten until none of the cases above applies.
    pub(super) fn layered<'q>(&mut self, query: &'q Query) -> Cow<'q, Query> {
        let mut query = Cow::Borrowed(query);
        while let Some(split) = self.split(&query) {
            query = Cow::Owned(split);
        }
        query
    }

    fn split(&mut self, query: &Query) -> Option<Query> {
        if self.is_volatile && skips_calls(query) {
            return Some(self.before_offset(query));
        }
        let Body::Select(select) = &query.body else {
            return None;
        };
        if let Some(split) = self.with_listed_keys(query, select) {
            return Some(split);
        }
        if let Some(placed) = self.place_calls(query, select) {
            return Some(placed);
        }
        if expands_after_distinct(select, query) {
            return Some(self.after_distinct(query, select));
        }
        // Each case below needs one of these, and most queries have none.
        let may_split = |part: &Expression| {
            visit::is_volatile_call(part) || visit::subquery(part).is_some() || part.is_window()
        };
        let mut parts = parts_above(select, query).chain(&select.group_by);
        if !parts.any(|part| walk::any(part, &may_split)) {
            return None;
        }
        let above = || parts_above(select, query);
        let own = visit::relations_of(&select.from);
        if select.grouped && above().any(|part| aggregates_in_subquery(part, &own)) {
            return Some(self.split_at(query, select, InnerClauses::Groups, Vec::new()));
        }
        let has = |test: &dyn Fn(&Expression) -> bool| above().any(|part| walk::any(part, test));
        if has(&compares_window_with_query)
            || (has(&Expression::is_set_call) && has(&Expression::is_window))
        {
            return Some(self.split_at(query, select, InnerClauses::Windows, Vec::new()));
        }
        let mut keys = volatile(select.group_by.iter());
        keys.extend(sorted_arguments(select, query));
        if !keys.is_empty() {
            return Some(self.split_at(query, select, InnerClauses::Source, keys));
        }
        let waiting = waits_for_order(select, query);
        if waiting.contains(&true) {
            return Some(self.after_sorting(query, select, &waiting));
        }
        let keys = window_keys(select, query);
        if !keys.is_empty() {
            return Some(self.split_at(query, select, InnerClauses::Groups, keys));
        }
        let sorts = sort_keys(select, query).any(visit::is_volatile);
        sorts.then(|| {
            let whole = parts_above(select, query).cloned().collect();
            self.split_at(query, select, InnerClauses::Windows, whole)
        })
    }

    /// Moves the volatile set-returning functions of GROUP BY into the select list of a subquery. The
    /// binder has put them in FROM, where they would run only once.
    fn with_listed_keys(&mut self, query: &Query, select: &Select) -> Option<Query> {
        let From::Function {
            relation: keys,
            call,
            more,
            ..
        } = select.from.last()?
        else {
            return None;
        };
        if !keys.is_added_by(AddedBy::GroupKeys) {
            return None;
        }
        let calls: Vec<_> = std::iter::once(call).chain(more).collect();
        let mut split = self.split_at(query, select, InnerClauses::Source, Vec::new());
        if let Body::Select(upper) = &mut split.body
            && let [From::Subquery { query, .. }] = &mut upper.from[..]
            && let Body::Select(below) = &mut query.body
        {
            below.from.pop();
            for target in &mut below.projection {
                if let ExpressionKind::Column { relation, column } = target.kind
                    && relation == *keys
                {
                    *target = calls[column].clone();
                }
            }
        }
        Some(split)
    }

    /// Moves everything except LIMIT and OFFSET into a subquery.
    fn before_offset(&mut self, query: &Query) -> Query {
        self.made += 1;
        let relation = self.last_made();
        let mut below = query.clone();
        let with = std::mem::take(&mut below.with);
        let limit = below.limit.take();
        let offset = below.offset.replace(no_offset());
        let columns = query.columns.iter().enumerate();
        let columns =
            columns.map(|(at, column)| Expression::column(relation, at, column.ty.clone()));
        let upper = plain(columns.collect(), vec![subquery(relation, below)], None);
        Query {
            with,
            limit,
            offset,
            columns: query.columns.clone(),
            ..of_select(upper)
        }
    }

    /// Moves the groups and their aggregates into a subquery, whose relation is returned too.
    pub(super) fn split_groups(&mut self, query: &Query, select: &Select) -> (Query, RelationId) {
        let split = self.split_at(query, select, InnerClauses::Groups, Vec::new());
        (split, self.last_made())
    }

    pub(super) fn last_made(&self) -> RelationId {
        RelationId::added(AddedBy::Dialect, self.made)
    }

    /// Moves the clauses of `level` into a subquery. `whole` are expressions
    /// that the subquery returns as one column each.
    fn split_at(
        &mut self,
        query: &Query,
        select: &Select,
        level: InnerClauses,
        whole: Vec<Expression>,
    ) -> Query {
        let mut lower = self.lower(select, level, whole);
        let mut upper = select.clone();
        for target in &mut upper.projection {
            // The first volatile column that equals a key is that key. Additional
            // equal ones are evaluated separately.
            match (level, visit::is_volatile(target)) {
                (InnerClauses::Windows, true) if lower.whole.contains(target) => lower.push(target),
                (_, true) if lower.subexpressions.contains(target) => {}
                _ => lower.move_into_layer(target, None),
            }
        }
        if let Distinct::On(keys) = &mut upper.distinct {
            keys.iter_mut()
                .for_each(|key| lower.move_into_layer(key, None));
        }
        let mut order_by = query.order_by.clone();
        for key in &mut order_by {
            if let SortBy::Expression(by) = &mut key.by {
                lower.move_into_layer(by, None);
            }
        }
        let mut below = Select {
            distinct: Distinct::No,
            ..select.clone()
        };
        upper.filter = None;
        match level {
            InnerClauses::Source => {
                let groups = upper.group_by.iter_mut().chain(&mut upper.having);
                groups.for_each(|part| lower.move_into_layer(part, None));
                (below.group_by, below.grouped, below.having) = (Vec::new(), false, None);
            }
            InnerClauses::Groups | InnerClauses::Windows => {
                if level == InnerClauses::Groups {
                    upper.filter = upper.having.take();
                    upper
                        .filter
                        .iter_mut()
                        .for_each(|part| lower.move_into_layer(part, None));
                    below.having = None;
                }
                (upper.group_by, upper.grouped, upper.having) = (Vec::new(), false, None);
            }
        }
        below.projection = lower.columns();
        upper.from = vec![subquery(lower.relation, of_select(below))];
        Query {
            body: Body::Select(Box::new(upper)),
            order_by,
            ..query.clone()
        }
    }

    /// Moves the query into a subquery, except for the columns marked in
    /// `waiting`, which are evaluated over its sorted rows.
    fn after_sorting(&mut self, query: &Query, select: &Select, waiting: &[bool]) -> Query {
        let mut lower = self.lower(select, InnerClauses::Windows, Vec::new());
        let mut positions = Vec::with_capacity(waiting.len());
        let mut projection: Vec<Expression> = select.projection[..waiting.len()].to_vec();
        for (column, waits) in projection.iter_mut().zip(waiting) {
            positions.push((!waits).then_some(lower.subexpressions.len()));
            if !waits {
                lower.push(column);
            }
        }
        for (column, waits) in projection.iter_mut().zip(waiting) {
            if *waits {
                lower.move_into_layer(column, None);
            }
        }
        let mut below = of_select(Select {
            projection: lower.columns(),
            ..select.clone()
        });
        below.order_by.clone_from(&query.order_by);
        for key in &mut below.order_by {
            if let SortBy::Column(position) = key.by {
                key.by = match positions.get(position) {
                    Some(Some(position)) => SortBy::Column(*position),
                    _ => SortBy::Expression(select.projection[position].clone()),
                };
            }
        }
        let mut limit = query.limit.clone();
        let mut offset = query.offset.clone();
        // LIMIT counts the rows that set-returning functions return. Otherwise it shortens the sort.
        if !projection.iter().any(has_set_call) {
            (below.limit, below.offset) = (limit.take(), offset.take());
        }
        below.offset.get_or_insert_with(no_offset);
        let upper = plain(projection, vec![subquery(lower.relation, below)], None);
        Query {
            limit,
            offset,
            with: query.with.clone(),
            columns: query.columns.clone(),
            ..of_select(upper)
        }
    }

    /// Moves DISTINCT ON into a subquery, over whose rows the set-returning functions run.
    fn after_distinct(&mut self, query: &Query, select: &Select) -> Query {
        let mut lower = self.lower(select, InnerClauses::Windows, Vec::new());
        let mut projection = select.projection.clone();
        for column in &mut projection {
            if has_set_call(column) {
                lower.move_into_layer(column, None);
            } else {
                lower.push(column);
            }
        }
        let mut inner_order = query.order_by.clone();
        let mut outer_order = query.order_by.clone();
        for (inner, outer) in inner_order.iter_mut().zip(&mut outer_order) {
            let mut key = match &inner.by {
                SortBy::Column(position) => select.projection[*position].clone(),
                SortBy::Expression(by) => by.clone(),
            };
            let known = lower
                .subexpressions
                .iter()
                .position(|subexpression| *subexpression == key);
            let position = known.unwrap_or(lower.subexpressions.len());
            if known.is_none() {
                lower.push(&mut key);
            }
            inner.by = SortBy::Column(position);
            outer.by = SortBy::Expression(lower.column(position, &key.ty));
        }
        let mut below = of_select(Select {
            projection: lower.columns(),
            ..select.clone()
        });
        below.order_by = inner_order;
        let upper = plain(projection, vec![subquery(lower.relation, below)], None);
        Query {
            body: Body::Select(Box::new(upper)),
            order_by: outer_order,
            ..query.clone()
        }
    }

    fn lower(&mut self, select: &Select, level: InnerClauses, mut whole: Vec<Expression>) -> Lower {
        self.made += 1;
        if level > InnerClauses::Source {
            whole.extend(select.group_by.iter().cloned());
        }
        Lower {
            relation: self.last_made(),
            own: visit::relations_of(&select.from),
            level,
            whole,
            subexpressions: Vec::new(),
        }
    }
}

/// The columns of the inner SELECT, collected while the outer one is rewritten.
struct Lower {
    /// The relation that stands for the subquery in the outer SELECT.
    relation: RelationId,
    /// The relations of the original FROM.
    own: BTreeSet<RelationId>,
    level: InnerClauses,
    whole: Vec<Expression>,
    subexpressions: Vec<Expression>,
}

impl Lower {
    /// Replaces the parts that the inner SELECT evaluates by its columns.
    /// `inside` are the relations of the subqueries around the expression.
    fn move_into_layer(
        &mut self,
        expression: &mut Expression,
        inside: Option<&BTreeSet<RelationId>>,
    ) {
        let is_extracted = self.whole.contains(expression)
            || match &expression.kind {
                ExpressionKind::Column { relation, .. } => self.own.contains(relation),
                ExpressionKind::Aggregate(_) => {
                    self.level > InnerClauses::Source && belongs(expression, &self.own, inside)
                }
                ExpressionKind::Window(_) => {
                    self.level == InnerClauses::Windows && inside.is_none()
                }
                _ => false,
            };
        if is_extracted {
            return match self
                .subexpressions
                .iter()
                .position(|subexpression| subexpression == expression)
            {
                Some(position) => *expression = self.column(position, &expression.ty),
                None => self.push(expression),
            };
        }
        each_child(expression, &mut |child| self.move_into_layer(child, inside));
        if let Some(query) = visit::subquery_mut(expression) {
            let mut within = visit::relations_within(query);
            within.extend(inside.into_iter().flatten());
            visit::expressions_mut(query, &mut |part| self.move_into_layer(part, Some(&within)));
        }
    }

    fn push(&mut self, expression: &mut Expression) {
        let column = self.column(self.subexpressions.len(), &expression.ty);
        self.subexpressions
            .push(std::mem::replace(expression, column));
    }

    fn column(&self, position: usize, ty: &Type) -> Expression {
        Expression::column(self.relation, position, ty.clone())
    }

    fn columns(&self) -> Vec<Expression> {
        if self.subexpressions.is_empty() {
            vec![Expression::constant(Value::Int(1), Type::Int4)]
        } else {
            self.subexpressions.clone()
        }
    }
}

fn subquery(relation: RelationId, query: Query) -> From {
    From::Subquery {
        relation,
        query: Box::new(query),
        alias: String::new(),
        lateral: false,
    }
}

/// The expressions evaluated after FROM, WHERE and GROUP BY.
fn parts_above<'a>(select: &'a Select, query: &'a Query) -> impl Iterator<Item = &'a Expression> {
    let sorted = query.order_by.iter().filter_map(|key| match &key.by {
        SortBy::Expression(by) => Some(by),
        SortBy::Column(_) => None,
    });
    let parts = select.projection.iter().chain(&select.having);
    parts.chain(distinct_keys(select)).chain(sorted)
}

fn distinct_keys(select: &Select) -> &[Expression] {
    match &select.distinct {
        Distinct::No => &[],
        Distinct::Rows => &select.projection,
        Distinct::On(keys) => keys,
    }
}

/// The keys of ORDER BY and DISTINCT.
fn sort_keys<'a>(select: &'a Select, query: &'a Query) -> impl Iterator<Item = &'a Expression> {
    let sorted = query.order_by.iter().filter_map(move |key| match &key.by {
        SortBy::Expression(by) => Some(by),
        SortBy::Column(position) => select.projection.get(*position),
    });
    sorted.chain(distinct_keys(select))
}

/// Whether OFFSET may skip rows whose columns have side effects.
fn skips_calls(query: &Query) -> bool {
    let is_zero =
        |expression: &Expression| expression.kind == ExpressionKind::Constant(Value::Int(0));
    query.offset.as_ref().is_some_and(|offset| !is_zero(offset))
        && walk::columns_call(query, is_observable)
}

fn expands_after_distinct(select: &Select, query: &Query) -> bool {
    matches!(select.distinct, Distinct::On(_))
        && !query.order_by.is_empty()
        && select.projection.iter().any(has_set_call)
        && !sort_keys(select, query).any(has_set_call)
}

fn has_set_call(part: &Expression) -> bool {
    walk::any(part, &Expression::is_set_call)
}

fn volatile<'a>(keys: impl Iterator<Item = &'a Expression>) -> Vec<Expression> {
    keys.filter(|key| visit::is_volatile(key))
        .cloned()
        .collect()
}

/// Whether each column must be evaluated after sorting: it is volatile and not
/// itself a key of ORDER BY or DISTINCT.
fn waits_for_order(select: &Select, query: &Query) -> Vec<bool> {
    if query.order_by.is_empty() {
        return Vec::new();
    }
    let keys = distinct_keys(select);
    // Set-returning functions run side by side, so either all of them wait or none.
    let sets_wait = select
        .projection
        .iter()
        .any(|expression| has_set_call(expression) && is_volatile_after_grouping(expression))
        && !sort_keys(select, query).any(has_set_call);
    let columns = select.projection.iter().take(query.columns.len());
    let waits = |(position, column): (usize, &Expression)| {
        let is_sorted = |key: &pyql_expression::query::SortKey| key.by == SortBy::Column(position);
        let is_late = if has_set_call(column) {
            sets_wait
        } else {
            is_volatile_after_grouping(column)
        };
        is_late && !keys.contains(column) && !query.order_by.iter().any(is_sorted)
    };
    columns.enumerate().map(waits).collect()
}

/// Whether a column is volatile outside of aggregates and window functions, whose arguments are
/// always evaluated before sorting.
fn is_volatile_after_grouping(part: &Expression) -> bool {
    if matches!(
        part.kind,
        ExpressionKind::Aggregate(_) | ExpressionKind::Window(_)
    ) {
        return false;
    }
    let mut found = visit::is_volatile_call(part)
        || visit::subquery(part).is_some_and(visit::is_volatile_query);
    visit::children(part, &mut |child| {
        found = found || is_volatile_after_grouping(child)
    });
    found
}

/// The volatile arguments by which aggregates also sort their rows, as all ordered-set aggregates do.
fn sorted_arguments(select: &Select, query: &Query) -> Vec<Expression> {
    let mut found = Vec::new();
    if !select.grouped {
        return found;
    }
    for part in parts_above(select, query) {
        visit::any(part, &mut |part| {
            if let ExpressionKind::Aggregate(aggregate) = &part.kind {
                let keys = aggregate.order_by.iter().map(|(key, ..)| key);
                found.extend(volatile(
                    keys.filter(|key| aggregate.arguments.contains(*key)),
                ));
            }
            false
        });
    }
    found
}

/// The volatile PARTITION BY and ORDER BY keys of all windows.
fn window_keys(select: &Select, query: &Query) -> Vec<Expression> {
    let mut found = Vec::new();
    for part in parts_above(select, query) {
        visit::any(part, &mut |part| {
            if let ExpressionKind::Window(window) = &part.kind {
                let sorted = window.order_by.iter().map(|(key, ..)| key);
                found.extend(volatile(window.partition_by.iter().chain(sorted)));
            }
            false
        });
    }
    found
}

/// Whether a subquery in the expression uses an aggregate of the SELECT whose
/// relations are `own`, or such an aggregate is compared with each of its rows.
fn aggregates_in_subquery(part: &Expression, own: &BTreeSet<RelationId>) -> bool {
    visit::any(part, &mut |part| {
        let Some(query) = visit::subquery(part) else {
            return false;
        };
        if compares_each(part, &walk::is_aggregate) {
            return true;
        }
        let within = visit::relations_within(query);
        visit::any_within(query, &mut |inner| {
            walk::is_aggregate(inner) && belongs(inner, own, Some(&within))
        })
    })
}

fn compares_window_with_query(part: &Expression) -> bool {
    compares_each(part, &Expression::is_window)
}

/// Whether `part` is `operand op ANY/ALL (query)`, rendered as a query that
/// evaluates the operand for each row, and the operand has a part that passes `has`.
fn compares_each(part: &Expression, has: &dyn Fn(&Expression) -> bool) -> bool {
    let ExpressionKind::AnyQuery { operands, .. } = &part.kind else {
        return false;
    };
    !is_membership(part) && operands.iter().any(|operand| walk::any(operand, has))
}

/// Whether `part` can be rendered as IN or NOT IN: it is `= ANY` or `<> ALL`
/// over types that SQLite compares as PostgreSQL does.
pub(super) fn is_membership(part: &Expression) -> bool {
    let ExpressionKind::AnyQuery {
        operands,
        query,
        operators,
        all,
    } = &part.kind
    else {
        return false;
    };
    let wanted = if *all { "<>" } else { "=" };
    let mut sides = operators.iter().zip(operands).zip(&query.columns);
    operands.len() == query.columns.len()
        && sides.all(|((op, left), right)| comparison(*op, &left.ty, &right.ty) == Some(wanted))
}

/// Whether an aggregate belongs to the SELECT whose relations are `own`: it
/// refers to them and to no relation of a subquery in between.
fn belongs(
    aggregate: &Expression,
    own: &BTreeSet<RelationId>,
    inside: Option<&BTreeSet<RelationId>>,
) -> bool {
    let mut names_own = false;
    let mut names_others = false;
    let mut names_inner = false;
    visit::columns(aggregate, &mut |relation, _| {
        names_own |= own.contains(&relation);
        names_others |= !own.contains(&relation);
        names_inner |= inside.is_some_and(|inside| inside.contains(&relation));
    });
    match inside {
        // An aggregate without columns belongs to the query it is written in.
        None => names_own || !names_others,
        Some(_) => names_own && !names_inner,
    }
}
