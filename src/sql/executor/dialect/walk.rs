//! Examines which parts expressions and queries contain.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use pyql_catalog::schema::Table;
use pyql_expression::evaluate::walk::children;
use pyql_expression::expression::{Expression, ExpressionKind};
use pyql_expression::query::{Body, CommonTableId, Distinct, From, Query, RelationId, SortBy};
use pyql_expression::visit::{is_volatile_call, part_within};
use pyql_optimizer::native::{comparison, native_cast};
use pyql_types::id::TableId;

/// Whether the condition is true for this expression or any expression in it.
/// The contents of subqueries are not examined.
pub(super) fn any(expression: &Expression, holds: &dyn Fn(&Expression) -> bool) -> bool {
    holds(expression) || children(expression).into_iter().any(|e| any(e, holds))
}

/// Whether the value is the same for all rows of a query: the expression
/// contains no columns, subqueries, aggregates, volatile functions or
/// set-returning functions.
pub(super) fn is_fixed(expression: &Expression) -> bool {
    use ExpressionKind as K;
    !any(expression, &|e| match &e.kind {
        K::Column { .. } => true,
        _ => needs_engine(e) || is_volatile_call(e) || e.is_set_call(),
    })
}

/// Whether the expression is a parameter or a constant, with or without casts.
pub(super) fn is_cast_value(expression: &Expression) -> bool {
    match &expression.kind {
        ExpressionKind::Parameter(_) | ExpressionKind::Constant(_) => true,
        ExpressionKind::Cast { operand, .. } => is_cast_value(operand),
        _ => false,
    }
}

/// Whether only SQLite can evaluate the expression, because it depends on several rows or on a
/// subquery.
pub(super) fn needs_engine(expression: &Expression) -> bool {
    use ExpressionKind as K;
    matches!(
        expression.kind,
        K::Aggregate(_)
            | K::Window(_)
            | K::AnyQuery { .. }
            | K::Exists { .. }
            | K::Scalar(_)
            | K::ArrayQuery(_)
    )
}

pub(super) fn is_aggregate(part: &Expression) -> bool {
    matches!(part.kind, ExpressionKind::Aggregate(_))
}

/// Whether the select list of a query has such a call.
pub(super) fn columns_call(query: &Query, is_call: fn(&Expression) -> bool) -> bool {
    let has_call = |column| part_within(column, &mut { is_call });
    match &query.body {
        Body::Select(select) => select.projection.iter().any(has_call),
        Body::Values(rows) => rows.iter().flatten().any(has_call),
        Body::SetOperation { left, right, .. } => {
            columns_call(left, is_call) || columns_call(right, is_call)
        }
    }
}

/// Visits every expression and every item of FROM in a query, at all depths.
struct Visit<'a> {
    expression: &'a mut dyn FnMut(&Expression),
    from: &'a mut dyn FnMut(&From),
}

impl Visit<'_> {
    fn query(&mut self, query: &Query) {
        for common in &query.with {
            self.query(&common.query);
        }
        match &query.body {
            Body::Select(select) => {
                select.from.iter().for_each(|item| self.from(item));
                let lists = [&select.projection, &select.group_by];
                lists.into_iter().flatten().for_each(|e| self.enter(e));
                if let Distinct::On(keys) = &select.distinct {
                    keys.iter().for_each(|e| self.enter(e));
                }
                let conditions = select.filter.iter().chain(&select.having);
                conditions.for_each(|e| self.enter(e));
            }
            Body::Values(rows) => rows.iter().flatten().for_each(|e| self.enter(e)),
            Body::SetOperation { left, right, .. } => {
                self.query(left);
                self.query(right);
            }
        }
        for key in &query.order_by {
            if let SortBy::Expression(expression) = &key.by {
                self.enter(expression);
            }
        }
        let bounds = query.limit.iter().chain(&query.offset);
        bounds.for_each(|e| self.enter(e));
    }

    fn from(&mut self, item: &From) {
        (self.from)(item);
        match item {
            From::Table { .. } | From::Common { .. } => {}
            From::Subquery { query, .. } => self.query(query),
            From::Function { call, more, .. } => {
                self.enter(call);
                more.iter().for_each(|call| self.enter(call));
            }
            From::Join {
                left, right, on, ..
            } => {
                self.from(left);
                self.from(right);
                on.iter().for_each(|e| self.enter(e));
            }
        }
    }

    fn enter(&mut self, expression: &Expression) {
        use ExpressionKind as K;
        (self.expression)(expression);
        match &expression.kind {
            K::AnyQuery { query, .. }
            | K::Exists { query, .. }
            | K::Scalar(query)
            | K::ArrayQuery(query) => self.query(query),
            _ => {}
        }
        for child in children(expression) {
            self.enter(child);
        }
    }
}

pub(super) fn tables(query: &Query) -> Vec<TableId> {
    let mut found = BTreeSet::new();
    each_table(query, &mut |table| {
        found.insert(table.id);
    });
    found.into_iter().collect()
}

pub(super) fn each_table(query: &Query, visit: &mut dyn FnMut(&Arc<Table>)) {
    Visit {
        expression: &mut |_| {},
        from: &mut |item| {
            if let From::Table { table, .. } = item {
                visit(table);
            }
        },
    }
    .query(query);
}

/// The relations whose columns an item of FROM uses.
pub(super) fn named_relations(item: &From) -> BTreeSet<RelationId> {
    let mut found = BTreeSet::new();
    Visit {
        expression: &mut |expression| {
            if let ExpressionKind::Column { relation, .. } = &expression.kind {
                found.insert(*relation);
            }
        },
        from: &mut |_| {},
    }
    .from(item);
    found
}

/// Adds the relations that an item of FROM defines.
pub(super) fn made_relations(item: &From, found: &mut BTreeSet<RelationId>) {
    match item {
        From::Table { relation, .. }
        | From::Common { relation, .. }
        | From::Subquery { relation, .. }
        | From::Function { relation, .. } => {
            found.insert(*relation);
        }
        From::Join { left, right, .. } => {
            made_relations(left, found);
            made_relations(right, found);
        }
    }
}

/// Counts how often a query refers to each CTE.
pub(super) fn common_uses(query: &Query) -> HashMap<CommonTableId, usize> {
    let mut uses = HashMap::new();
    Visit {
        expression: &mut |_| {},
        from: &mut |item| {
            if let From::Common { common, .. } = item {
                *uses.entry(*common).or_insert(0) += 1;
            }
        },
    }
    .query(query);
    uses
}

/// Whether the query refers to a CTE.
pub(super) fn names_common(query: &Query, id: CommonTableId) -> bool {
    let mut found = false;
    Visit {
        expression: &mut |_| {},
        from: &mut |item| found |= matches!(item, From::Common { common, .. } if *common == id),
    }
    .query(query);
    found
}

/// Whether the evaluation for some row may end with an error. Subqueries are
/// not examined.
pub(super) fn may_fail(expression: &Expression) -> bool {
    !is_fixed(expression)
        && any(expression, &|part| match &part.kind {
            ExpressionKind::Call {
                function,
                arguments,
            } => match arguments.as_slice() {
                [left, right] => comparison(*function, &left.ty, &right.ty).is_none(),
                _ => true,
            },
            ExpressionKind::Checked { .. } => true,
            ExpressionKind::Cast { operand, .. } => native_cast(&operand.ty, &part.ty).is_none(),
            _ => false,
        })
}
