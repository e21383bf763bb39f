//! Rewrites a plan into the few forms that the walk knows.
//!
//! An engine's DISTINCT, UNION, INTERSECT and EXCEPT compare the values as they are stored. GROUP BY
//! can compare keys and return the values, so it replaces them all.

mod keys;
mod windows;

use pyql_expression::expression::{AddedBy, Aggregate, Expression, ExpressionKind as Kind, Window};
use pyql_expression::function::resolve::{self, Resolved};
use pyql_expression::query::{
    Body, Distinct, From, OutputColumn, Query, RelationId, Select, SortBy,
};
use pyql_expression::query_builder::plain;
use pyql_expression::{collated, visit};
use pyql_parser::keywords::SetOperator;
use pyql_types::{Type, Value};

use crate::walk::DEPTH_MAX;
use crate::{Result, refuse};

/// The maximum number of queries and subqueries after the rewriting.
const QUERIES_MAX: usize = 10_000;

/// Returns a query with the same result, in which no SELECT has DISTINCT. Its only set operations are
/// those of recursive queries, INTERSECT ALL, EXCEPT ALL and UNION ALL. These and VALUES occur only
/// in FROM and WITH, and neither they nor their operands have ORDER BY or LIMIT. A SELECT with
/// window functions has one window and no groups, and only lists their results.
pub fn simplify(query: &Query) -> Result<Query> {
    let mut query = query.clone();
    let mut rewriter = Rewriter::default();
    rewriter.make_select(&mut query);
    windows::keep_order(&mut query);
    rewriter.query(&mut query);
    if rewriter.has_failed {
        return refuse("a query of this form");
    }
    Ok(query)
}

#[derive(Default)]
struct Rewriter {
    added_relations: u32,
    /// The number of queries around the current one.
    depth: usize,
    /// The number of queries so far, with those that the rewriting has added or copied.
    visited: usize,
    /// Whether a part could not be rewritten.
    has_failed: bool,
}

impl Rewriter {
    fn query(&mut self, query: &mut Query) {
        self.visited += 1;
        self.has_failed |= self.depth == DEPTH_MAX || self.visited > QUERIES_MAX;
        if self.has_failed {
            return;
        }
        self.has_failed |= self.replace_set_operation(query).is_none();
        if has_outer_clauses(query) {
            self.make_select(query);
        }
        self.has_failed |= self.replace_distinct(query).is_none();
        self.has_failed |= self.separate_windows(query).is_none();
        if let Body::Select(select) = &mut query.body {
            keys::drop_dependent_keys(&mut select.group_by, &select.from);
        }
        visit::own_expressions_mut(query, &mut |expression| {
            visit::each_part_mut(expression, &mut |part| self.prepare_subquery(part))
        });
        self.depth += 1;
        self.parts(query);
        self.depth -= 1;
    }

    /// Rewrites the queries directly inside this one.
    fn parts(&mut self, query: &mut Query) {
        let mut with = std::mem::take(&mut query.with);
        for common in &mut with {
            if common.recursive {
                self.parts(&mut common.query);
            } else {
                self.query(&mut common.query);
            }
        }
        if let Body::SetOperation { left, right, .. } = &mut query.body {
            for operand in [left, right] {
                if has_outer_clauses(operand) || visit::has_window(operand) {
                    self.enclose(operand);
                }
            }
        }
        visit::subqueries_mut(query, &mut |inner| self.query(inner));
        query.with = with;
    }

    fn prepare_subquery(&mut self, expression: &mut Expression) {
        let is_membership = matches!(expression.kind, Kind::AnyQuery { .. });
        if let Some(query) = visit::subquery_mut(expression) {
            // MySQL has no LIMIT directly after IN, and MariaDB would filter the rows of a window.
            let is_limited = query.limit.is_some() || query.offset.is_some();
            if is_membership && is_limited || visit::has_window(query) {
                self.enclose(query);
            }
            self.make_select(query);
        }
    }

    /// The relation that [`Rewriter::enclose`] will add next.
    fn next_relation(&self) -> RelationId {
        RelationId::added(AddedBy::Dialect, self.added_relations)
    }

    /// Replaces a query by `SELECT * FROM (query)`.
    fn enclose(&mut self, query: &mut Query) {
        let relation = self.next_relation();
        self.added_relations += 1;
        let mut inner = std::mem::replace(query, Query::nothing());
        let columns = inner.columns.iter().enumerate();
        let columns =
            columns.map(|(at, column)| Expression::column(relation, at, column.ty.clone()));
        let projection = columns.collect();
        query.with = std::mem::take(&mut inner.with);
        query.columns.clone_from(&inner.columns);
        let from = From::Subquery {
            relation,
            query: Box::new(inner),
            alias: String::new(),
            lateral: false,
        };
        query.body = Body::Select(Box::new(plain(projection, vec![from], None)));
    }

    /// Like [`Rewriter::enclose`], but ORDER BY, LIMIT and OFFSET move to the new query.
    fn lift<'q>(&mut self, query: &'q mut Query) -> Option<&'q mut Select> {
        let order_by = std::mem::take(&mut query.order_by);
        let limit = query.limit.take();
        let offset = query.offset.take();
        self.enclose(query);
        (query.order_by, query.limit, query.offset) = (order_by, limit, offset);
        select_mut(query)
    }

    fn make_select(&mut self, query: &mut Query) {
        self.has_failed |= self.replace_set_operation(query).is_none();
        if !matches!(query.body, Body::Select(_)) {
            self.lift(query);
        }
    }

    /// Groups the rows of UNION ALL. For INTERSECT and EXCEPT, one more column marks the right side.
    fn replace_set_operation(&mut self, query: &mut Query) -> Option<()> {
        let Body::SetOperation {
            operator,
            all: all @ false,
            left,
            right,
        } = &mut query.body
        else {
            return Some(());
        };
        *all = true;
        let operator = std::mem::replace(operator, SetOperator::Union);
        let width = query.columns.len();
        if operator == SetOperator::Union {
            self.lift(query)?.distinct = Distinct::Rows;
            return Some(());
        }
        for (side, mark) in [(left, 0), (right, 1)] {
            self.enclose(side);
            select_mut(side)?.projection.push(integer(mark));
            side.columns.push(output_column(&integer(mark)));
        }
        query.columns.push(output_column(&integer(0)));
        let select = self.lift(query)?;
        let mark = select.projection.pop()?;
        let on_right = aggregate("sum", vec![mark])?;
        select.having = Some(if operator == SetOperator::Except {
            operation(on_right, "=", integer(0))?
        } else {
            let both = vec![
                operation(on_right.clone(), ">", integer(0))?,
                operation(on_right, "<", aggregate("count", Vec::new())?)?,
            ];
            Expression {
                kind: Kind::And(both),
                ty: Type::Bool,
            }
        });
        group(select, select.projection.clone());
        query.columns.truncate(width);
        Some(())
    }

    fn replace_distinct(&mut self, query: &mut Query) -> Option<()> {
        let has_window = visit::has_window(query);
        let Body::Select(select) = &mut query.body else {
            return Some(());
        };
        let shown = select.projection.get(..query.columns.len())?;
        let (mut keys, is_any_row) = match std::mem::replace(&mut select.distinct, Distinct::No) {
            Distinct::No => return Some(()),
            Distinct::Rows => (shown.to_vec(), true),
            Distinct::On(keys) => {
                let is_key = |value| keys.iter().any(|key| key == value || is_key_of(key, value));
                let is_any_row = query.order_by.is_empty() && shown.iter().all(is_key);
                (keys, is_any_row)
            }
        };
        // GROUP BY would repeat a subquery, and so double the query at each level.
        let has_subquery = |key| visit::any(key, &mut |part| visit::subquery(part).is_some());
        if has_window || is_any_row && (select.grouped || keys.iter().any(has_subquery)) {
            keys = self.lift_with(query, keys)?;
        }
        if is_any_row {
            group(select_mut(query)?, keys);
            return Some(());
        }
        let Body::Select(select) = &query.body else {
            return None;
        };
        let order_by = query.order_by.iter().map(|key| {
            let by = match &key.by {
                SortBy::Expression(by) => by,
                SortBy::Column(position) => select.projection.get(*position)?,
            };
            Some((by.clone(), key.descending, key.nulls_first))
        });
        let mut order_by: Vec<_> = order_by.collect::<Option<_>>()?;
        // The keys order nothing within a group. If no other is left, the order of the input decides.
        order_by.retain(|(by, ..)| !keys.iter().any(|key| key == by || is_key_of(by, key)));
        let Resolved {
            function, result, ..
        } = resolve::function("row_number", &[]).ok()?;
        let window = Window {
            function,
            arguments: Vec::new(),
            filter: None,
            partition_by: keys,
            order_by,
            frame: None,
        };
        let number = Expression {
            kind: Kind::Window(Box::new(window)),
            ty: result,
        };
        let number = self.lift_with(query, vec![number])?.pop()?;
        select_mut(query)?.filter = Some(operation(number, "=", integer(1))?);
        Some(())
    }

    /// Lifts a SELECT, which also computes the sort keys and some more values. Returns the columns
    /// that have these values.
    fn lift_with(&mut self, query: &mut Query, more: Vec<Expression>) -> Option<Vec<Expression>> {
        let Body::Select(select) = &mut query.body else {
            return None;
        };
        let list = &mut select.projection;
        let mut position_of = |value: Expression| {
            let known = list.iter().position(|listed| *listed == value);
            known.unwrap_or_else(|| {
                list.push(value);
                list.len() - 1
            })
        };
        for key in &mut query.order_by {
            if let SortBy::Expression(by) = &key.by {
                key.by = SortBy::Column(position_of(by.clone()));
            }
        }
        let positions: Vec<usize> = more.into_iter().map(position_of).collect();
        let all = list.iter().map(output_column).collect();
        let shown = std::mem::replace(&mut query.columns, all);
        let outer = &self.lift(query)?.projection;
        let columns = positions.iter().map(|at| outer[*at].clone()).collect();
        query.columns = shown;
        Some(columns)
    }
}

fn has_outer_clauses(query: &Query) -> bool {
    !query.order_by.is_empty() || query.limit.is_some() || query.offset.is_some()
}

fn select_mut(query: &mut Query) -> Option<&mut Select> {
    match &mut query.body {
        Body::Select(select) => Some(select),
        _ => None,
    }
}

/// Groups by keys. Without any it groups by a constant, since all rows would otherwise form a group
/// even if there are none.
fn group(select: &mut Select, mut keys: Vec<Expression>) {
    if keys.is_empty() {
        keys.push(integer(0));
    }
    select.group_by = keys;
    select.grouped = true;
}

/// Whether this is the key by which a collation compares the value.
fn is_key_of(key: &Expression, value: &Expression) -> bool {
    collated::as_key(key).is_some_and(|text| {
        text == value || matches!(&text.kind, Kind::Cast { operand, .. } if **operand == *value)
    })
}

fn integer(number: i64) -> Expression {
    Expression::constant(Value::Int(number), Type::Int4)
}

fn output_column(value: &Expression) -> OutputColumn {
    OutputColumn {
        name: String::new(),
        ty: value.ty.clone(),
        origin: None,
        domain: None,
        collation: Default::default(),
    }
}

fn operation(left: Expression, symbol: &str, right: Expression) -> Option<Expression> {
    let types = [left.ty.clone(), right.ty.clone()];
    let resolved = resolve::operator(symbol, &types).ok()?;
    let kind = Kind::Call {
        function: resolved.function,
        arguments: vec![left, right],
    };
    Some(Expression {
        kind,
        ty: resolved.result,
    })
}

fn aggregate(name: &str, arguments: Vec<Expression>) -> Option<Expression> {
    let types: Vec<Type> = arguments.iter().map(|value| value.ty.clone()).collect();
    let resolved = resolve::function(name, &types).ok()?;
    let call = Aggregate {
        function: resolved.function,
        arguments,
        direct: 0,
        distinct: false,
        filter: None,
        order_by: Vec::new(),
    };
    Some(Expression {
        kind: Kind::Aggregate(Box::new(call)),
        ty: resolved.result,
    })
}
