//! Translates the tables that a statement computes: subqueries in FROM, WITH, UNION ALL and VALUES.

use std::collections::BTreeSet;

use pyql_expression::expression::{Expression, ExpressionKind as Kind};
use pyql_expression::function::Intrinsic;
use pyql_expression::query::{Body, CommonTable, From, Query, RelationId, Select};
use pyql_expression::visit;
use pyql_parser::keywords::SetOperator;
use pyql_types::{Type, Value};
use sqlparser::ast::{self, helpers::attached_token::AttachedToken};

use crate::walk::{Level, at_own_level, inner};
use crate::{Clauses, Dialect, Result, refuse, tree};

/// The maximum number of operands of UNION ALL, and of rows in VALUES. SQLite accepts 500.
const OPERANDS_MAX: usize = 256;

#[derive(Clone)]
pub(crate) struct Derived<T> {
    pub(crate) source: Source,
    pub(crate) columns: Vec<T>,
    /// Whether it has ORDER BY without LIMIT, which engines drop although a query may rely on it.
    pub(crate) has_lost_order: bool,
    /// Whether it has ORDER BY with LIMIT or OFFSET, so that the engine returns its rows in that order.
    pub(crate) is_sorted: bool,
}

#[derive(Clone)]
pub(crate) enum Source {
    Named(String),
    Query(Box<ast::Query>),
}

/// The SELECTs of a union, or a single one, each with its columns.
type Operands<T> = Vec<(Clauses, Vec<T>)>;

/// Translates a subquery in FROM.
pub(crate) fn subquery<D: Dialect>(dialect: &mut D, query: &Query) -> Result<Derived<D::Term>> {
    let outer = outer_relations(query);
    let level = &dialect.walk().level;
    if !outer.is_empty() && (!D::CORRELATES_FROM || !outer.is_disjoint(&level.relations)) {
        return refuse("a subquery in FROM that uses outer columns");
    }
    let ignores_order = level.ignores_order;
    let mut all = Vec::new();
    add_operands(dialect, query, ignores_order, &mut all)?;
    combine(dialect, all, true)
}

/// Translates `unnest` of an array that is the same for all rows.
pub(crate) fn function<D: Dialect>(dialect: &mut D, item: &From) -> Result<Derived<D::Term>> {
    if let From::Function {
        call,
        more,
        ordinality,
        ..
    } = item
        && let Kind::Call {
            function,
            arguments,
        } = &call.kind
        && (function.is(Intrinsic::Unnest) && more.is_empty() && !call.is_spread())
        && let [array] = &arguments[..]
        && let Some(Value::Array(array)) = dialect.fixed(array)
    {
        let mut all = Vec::new();
        for (value, number) in array.values.iter().zip(1..) {
            let mut row = vec![Expression::constant(value.clone(), call.ty.clone())];
            row.extend(ordinality.then(|| Expression::constant(Value::Int(number), Type::Int8)));
            add_row(dialect, &row, &mut all)?;
        }
        return combine(dialect, all, true);
    }
    refuse("a function in FROM")
}

/// Adds the common tables of a query to those of the statement.
pub(crate) fn define_commons<D: Dialect>(dialect: &mut D, query: &Query) -> Result<()> {
    for common in &query.with {
        // An expression is translated once for each clause that has it.
        if dialect.walk().commons.contains_key(&common.id) {
            continue;
        }
        if !outer_relations(&common.query).is_empty() {
            return refuse("WITH that uses outer columns");
        }
        let mut table = if common.recursive {
            recursive(dialect, common)?
        } else {
            let mut all = Vec::new();
            add_operands(dialect, &common.query, false, &mut all)?;
            combine(dialect, all, true)?
        };
        let walk = dialect.walk();
        if let Source::Query(query) = std::mem::replace(&mut table.source, named(common)) {
            walk.with.push(ast::Cte {
                alias: tree::alias(name(common), false),
                query,
                from: None,
                materialized: None,
                closing_paren_token: AttachedToken::empty(),
            });
        }
        walk.commons.insert(common.id, table);
    }
    Ok(())
}

/// A name that no user's table has.
fn name(common: &CommonTable) -> String {
    format!("_pyql_with{}", common.id.0)
}

fn named(common: &CommonTable) -> Source {
    Source::Named(name(common))
}

fn recursive<D: Dialect>(dialect: &mut D, common: &CommonTable) -> Result<Derived<D::Term>> {
    let query = &common.query;
    let Body::SetOperation {
        all, left, right, ..
    } = &query.body
    else {
        return refuse("WITH RECURSIVE of this form");
    };
    // SQLite runs the step for one row at a time. Only integers are told apart as in pyql.
    let mut is_row_by_row =
        matches!(&right.body, Body::Select(select) if !select.grouped) && !visit::has_window(right);
    visit::queries_beside(right, &mut |inner| {
        is_row_by_row &= !visit::outer_commons(inner).contains(&common.id);
    });
    if !is_row_by_row || !(*all || query.columns.iter().all(|column| column.ty.is_integer())) {
        return refuse("WITH RECURSIVE of this form");
    }
    define_commons(dialect, query)?;
    dialect.walk().has_recursion = true;
    let mut operands = Vec::new();
    for side in [left, right] {
        let known = operands.len();
        add_operands(dialect, side, false, &mut operands)?;
        for (_, columns) in &mut operands[known..] {
            for column in columns {
                *column = dialect.widen(column.clone())?;
            }
        }
        let start = Derived {
            source: named(common),
            ..combine(dialect, operands.clone(), true)?
        };
        dialect.walk().commons.insert(common.id, start);
    }
    combine(dialect, operands, *all)
}

fn add_operands<D: Dialect>(
    dialect: &mut D,
    query: &Query,
    ignores_order: bool,
    all: &mut Operands<D::Term>,
) -> Result<()> {
    match &query.body {
        Body::Select(_) => {
            let level = Level {
                ignores_order,
                ..Level::default()
            };
            let column = |dialect: &mut D, value: &Expression, select: &Select| {
                dialect.derived_column(value, Some(select))
            };
            push(inner(dialect, query, level, column)?, all)
        }
        Body::Values(rows) => {
            define_commons(dialect, query)?;
            rows.iter().try_for_each(|row| add_row(dialect, row, all))
        }
        Body::SetOperation {
            operator: SetOperator::Union,
            all: true,
            left,
            right,
        } => {
            define_commons(dialect, query)?;
            at_own_level(dialect, |dialect| {
                add_operands(dialect, left, ignores_order, all)?;
                add_operands(dialect, right, ignores_order, all)
            })
        }
        Body::SetOperation { .. } => refuse("INTERSECT ALL or EXCEPT ALL"),
    }
}

fn add_row<D: Dialect>(
    dialect: &mut D,
    row: &[Expression],
    all: &mut Operands<D::Term>,
) -> Result<()> {
    let columns = at_own_level(dialect, |dialect| {
        let columns = row.iter().map(|value| dialect.derived_column(value, None));
        columns.collect()
    })?;
    push((Clauses::default(), columns), all)
}

fn push<T>(operand: (Clauses, Vec<T>), all: &mut Operands<T>) -> Result<()> {
    if all.len() == OPERANDS_MAX {
        return refuse("a long union or list of rows");
    }
    all.push(operand);
    Ok(())
}

/// Makes one query of operands. If there are several, none has ORDER BY or LIMIT.
fn combine<D: Dialect>(
    dialect: &mut D,
    mut operands: Operands<D::Term>,
    keeps_duplicates: bool,
) -> Result<Derived<D::Term>> {
    if let [(clauses, columns)] = &mut operands[..] {
        let has_lost_order =
            !clauses.is_limited() && !std::mem::take(&mut clauses.order).is_empty();
        return Ok(Derived {
            source: Source::Query(clauses.query(dialect, select_list::<D>(columns))),
            columns: std::mem::take(columns),
            has_lost_order,
            is_sorted: !clauses.order.is_empty(),
        });
    }
    let width = operands.first().map_or(0, |(_, columns)| columns.len());
    if operands.iter().any(|(_, columns)| columns.len() != width) {
        return refuse("a union of this form");
    }
    let mut united = Vec::with_capacity(width);
    for at in 0..width {
        let terms = operands.iter().map(|(_, columns)| columns[at].clone());
        let mut terms: Vec<_> = terms.collect();
        united.push(dialect.unite(&mut terms)?);
        for ((_, columns), term) in operands.iter_mut().zip(terms) {
            columns[at] = term;
        }
    }
    let selects = operands
        .iter()
        .map(|(clauses, columns)| clauses.select(select_list::<D>(columns)));
    match union(selects.collect(), keeps_duplicates) {
        Some(body) => Ok(Derived {
            source: Source::Query(Clauses::default().sorted(dialect, body)),
            columns: united,
            has_lost_order: false,
            is_sorted: false,
        }),
        None => refuse("an empty list of rows"),
    }
}

/// The tree is printed without parentheses, so it may be balanced, which saves stack.
fn union(mut operands: Vec<ast::SetExpr>, all: bool) -> Option<ast::SetExpr> {
    if operands.len() < 2 {
        return operands.pop();
    }
    let right = union(operands.split_off(operands.len() / 2), all)?;
    Some(tree::union(union(operands, all)?, right, all))
}

fn select_list<D: Dialect>(columns: &[D::Term]) -> Vec<ast::SelectItem> {
    let mut list = Vec::with_capacity(columns.len());
    for (at, column) in columns.iter().enumerate() {
        let (sql, companion) = D::selected(column);
        list.push(tree::item(sql, format!("c{at}")));
        list.extend(companion.map(|sql| tree::item(sql, format!("s{at}"))));
    }
    list
}

/// The relations of other queries whose columns a query uses.
fn outer_relations(query: &Query) -> BTreeSet<RelationId> {
    let mut used = BTreeSet::new();
    visit::expressions(query, &mut |part| {
        visit::columns(part, &mut |relation, _| {
            used.insert(relation);
        })
    });
    &used - &visit::relations_within(query)
}
