//! Prepares a query with [barriers](pyql_plan::barrier) for the optimizer of another database.
//!
//! No expression of the user may see a hidden row, because its error could show the row. A subquery
//! with OFFSET ensures that, but also keeps joins and ORDER BY from the table's indexes. So the
//! barriers of the outermost SELECT are merged into it where two rules give the same protection:
//!
//! - The conditions on the table that may leak become `CASE WHEN policy THEN conditions ELSE false END`.
//! - A policy with a subquery is put into a CASE too. It then filters the scan of its table, and
//!   does not become a join that comes after other joins or after a sort.
//!
//! The other barriers stay, and hide the statistics of their columns.
//!
//! MySQL reads a row that a unique key selects while it plans the query, before it tests the policy.
//! It then evaluates subqueries and the conditions of other tables with that row's values. So for
//! MySQL a barrier also stays beside a subquery, and in a join with a condition that may leak.

use std::collections::BTreeSet;

use pyql_catalog::EngineKind;
use pyql_endpoint::pushdown::codec;
use pyql_expression::context::Context;
use pyql_expression::expression::{Expression, ExpressionKind as Kind};
use pyql_expression::query::{Body, Distinct, From, Query, RelationId, Select};
use pyql_expression::visit;
use pyql_parser::keywords::JoinKind;
use pyql_plan::barrier::{self, cannot_leak};
use pyql_plan::pushdown::has_limit;
use pyql_types::{Type, Value};

use super::terms::{
    all_of, drop_unused, fold_operands, has_subquery, named_relations, terms_of, truth,
    used_columns,
};

/// Rewrites a query into one with the same rows. Only PostgreSQL may get it if it still
/// [has a barrier](has_barrier).
pub(crate) fn prepare(
    query: &mut Query,
    parameters: &[Value],
    context: &Context,
    engine: EngineKind,
) {
    // A comparison with a value cannot leak, so it may use an index.
    codec::fold_session_values(query, parameters, context);
    fold_operands(query, parameters, context, true);
    barrier::pass_conditions(query);

    let sorts_safely = sorts_safely(query);
    let is_mysql = engine == EngineKind::Mysql;
    let mut stays = false;
    if is_mysql && has_barrier(query) {
        visit::own_expressions(query, &mut |own| stays |= has_subquery(own));
    }
    if !stays && let Body::Select(select) = &mut query.body {
        merge(select, sorts_safely, is_mysql);
    }
    close_subqueries(query, sorts_safely);
}

/// Whether a query has a subquery that may be a barrier.
pub(crate) fn has_barrier(query: &Query) -> bool {
    let mut found = false;
    visit::each_query(query, &mut |inner| {
        found |= inner.offset.is_some() && !std::ptr::eq(inner, query);
    });
    found
}

/// Whether no key by which a query sorts or groups can leak. A database may compute these keys
/// before it has joined all tables.
fn sorts_safely(query: &Query) -> bool {
    let Body::Select(select) = &query.body else {
        return false;
    };
    let mut sorts = |part: &Expression| match &part.kind {
        Kind::Aggregate(aggregate) => aggregate.distinct || !aggregate.order_by.is_empty(),
        _ => part.is_window(),
    };
    select.distinct == Distinct::No
        && query.sort_expressions().all(cannot_leak)
        && select.group_by.iter().all(cannot_leak)
        && !visit::any_within(query, &mut sorts)
}

/// Replaces the subqueries in FROM that only filter a table by this table, where that is safe.
fn merge(select: &mut Select, sorts_safely: bool, is_mysql: bool) {
    if !select.from.iter().all(has_only_stored_columns) {
        return;
    }
    let own = visit::relations_of(&select.from);
    let terms = terms_of(select.filter.as_ref());
    let mut merger = Merger {
        exposed: BTreeSet::new(),
        tested: BTreeSet::new(),
        may_join: sorts_safely && matches!(select.from[..], [From::Subquery { .. }]),
        guards: Vec::new(),
    };
    // A database may move HAVING into WHERE, even a term whose aggregates it has simplified away. Only
    // their arguments are certain to be computed later.
    let mut others = terms_of(select.having.as_ref());
    for term in &mut others {
        visit::each_part_mut(term, &mut |part| {
            if matches!(part.kind, Kind::Aggregate(_)) {
                part.kind = Kind::Constant(Value::Null);
            }
        });
    }
    for item in &mut select.from {
        visit::each_item_mut(item, &mut |item| {
            if let From::Join { on, .. } = item {
                others.extend(terms_of(on.as_ref()));
            }
        });
    }
    for term in others.iter().filter(|term| !cannot_leak(term)) {
        merger.exposed.extend(named_relations(term));
    }
    for term in terms.iter().filter(|term| !cannot_leak(term)) {
        let named = &named_relations(term) & &own;
        match named.len() {
            1 => merger.tested.extend(named),
            _ => merger.exposed.extend(named),
        }
    }
    if is_mysql && own.len() > 1 && !others.iter().chain(&terms).all(cannot_leak) {
        merger.exposed.extend(&own);
    }

    let mut merged = Vec::new();
    for item in &mut select.from {
        merger.item(item, &mut merged, false);
    }
    // A relation's terms share one guard, which may be as large as all the other terms.
    let mut guarded = vec![Vec::new(); merger.guards.len()];
    for term in terms {
        let named = named_relations(&term);
        match merger
            .guards
            .iter()
            .position(|guard| named.contains(&guard.0))
        {
            Some(at) if !cannot_leak(&term) => guarded[at].push(term),
            _ => add_once(&mut merged, term),
        }
    }
    for ((_, policy), terms) in merger.guards.into_iter().zip(guarded) {
        merged.extend(all_of(terms).map(|all| only_if(policy, all)));
    }
    select.filter = all_of(merged);
}

struct Merger {
    /// The relations that keep their barriers, since a condition that may leak cannot be guarded.
    exposed: BTreeSet<RelationId>,
    /// The relations with a term in WHERE that may leak, and names no other relation.
    tested: BTreeSet<RelationId>,
    /// Whether the subquery of a policy may become a join.
    may_join: bool,
    /// The condition of each barrier that was merged.
    guards: Vec<(RelationId, Expression)>,
}

impl Merger {
    /// Adds the conditions of the merged subqueries to `terms`. `is_nullable` tells whether an outer
    /// join may replace the item's row by NULLs.
    fn item(&mut self, item: &mut From, terms: &mut Vec<Expression>, is_nullable: bool) {
        match item {
            From::Join {
                kind: JoinKind::Cross | JoinKind::Inner,
                left,
                right,
                ..
            } => {
                self.item(left, terms, is_nullable);
                self.item(right, terms, is_nullable);
            }
            From::Join {
                kind: JoinKind::Left,
                left,
                right,
                on,
            } => {
                self.item(left, terms, is_nullable);
                let mut own = terms_of(on.as_ref());
                self.item(right, &mut own, true);
                *on = all_of(own);
            }
            From::Subquery {
                relation, query, ..
            } => {
                let is_exposed = self.exposed.contains(relation)
                    || is_nullable && self.tested.contains(relation);
                let is_barrier = query.offset.is_some();
                if !(is_barrier && is_exposed)
                    && let Some((table, policy)) = unwrapped(query, *relation)
                {
                    let may_join = self.may_join;
                    for term in &policy {
                        let term = term.clone();
                        add_once(terms, if may_join { term } else { in_scan(term) });
                    }
                    if is_barrier && let Some(guard) = all_of(policy) {
                        self.guards.push((*relation, guard));
                    }
                    *item = table;
                }
            }
            _ => {}
        }
    }
}

/// Whether all columns of an item are stored ones. A comparison with a computed column may leak.
fn has_only_stored_columns(item: &From) -> bool {
    match item {
        From::Table { .. } => true,
        From::Join { left, right, .. } => {
            has_only_stored_columns(left) && has_only_stored_columns(right)
        }
        From::Subquery { query, lateral, .. } => {
            let is_table = |source| matches!(source, &From::Table { .. });
            !lateral && filtered_item(query).is_some_and(|(source, ..)| is_table(source))
        }
        From::Common { .. } | From::Function { .. } => false,
    }
}

/// The item, its relation and the condition of a query that has the form of a barrier, with or
/// without its OFFSET.
fn filtered_item(query: &Query) -> Option<(&From, RelationId, Option<&Expression>)> {
    let Body::Select(select) = &query.body else {
        return None;
    };
    let [item @ (From::Table { relation, .. } | From::Subquery { relation, .. })] =
        &select.from[..]
    else {
        return None;
    };
    let relation = *relation;
    let mut columns = select.projection.iter().enumerate();
    let is_plain = query.with.is_empty()
        && query.order_by.is_empty()
        && query.locks.is_empty()
        && !has_limit(query)
        && !select.grouped
        && select.distinct == Distinct::No
        && columns.all(|(column, value)| value.kind == Kind::Column { relation, column });
    is_plain.then_some((item, relation, select.filter.as_ref()))
}

/// The table of a barrier and the terms of its condition, both for the relation `outer`.
fn unwrapped(query: &Query, outer: RelationId) -> Option<(From, Vec<Expression>)> {
    let (From::Table { table, alias, .. }, inner, filter) = filtered_item(query)? else {
        return None;
    };
    let mut terms = Vec::new();
    for term in terms_of(filter) {
        add_once(&mut terms, barrier::moved(&term, inner, outer));
    }
    let table = From::Table {
        relation: outer,
        table: table.clone(),
        alias: alias.clone(),
    };
    Some((table, terms))
}

/// Protects the subqueries that were not merged, at any depth.
fn close_subqueries(query: &mut Query, sorts_safely: bool) {
    visit::subqueries_mut(query, &mut |inner| {
        let filtered = filtered_item(inner).map(|(item, ..)| item);
        let may_be_policy = filtered.is_some();
        // A view may hide rows by a join, before which a sort key could be computed.
        if !sorts_safely && matches!(filtered, Some(From::Subquery { .. })) {
            inner.offset = Some(Expression::constant(Value::Int(0), Type::Int8));
        }
        close_subqueries(inner, sorts_safely);
        if let Body::Select(select) = &mut inner.body
            && may_be_policy
        {
            let may_join = sorts_safely || inner.offset.is_some();
            let mut terms = Vec::new();
            for term in terms_of(select.filter.as_ref()) {
                add_once(&mut terms, if may_join { term } else { in_scan(term) });
            }
            select.filter = all_of(terms);
        }
    });
    let used = used_columns(query);
    let Body::Select(select) = &mut query.body else {
        return;
    };
    for item in &mut select.from {
        visit::each_item_mut(item, &mut |item| {
            if let From::Subquery {
                relation, query, ..
            } = item
            {
                drop_unused(query, |at| used.contains(&(*relation, at)));
                hide_statistics(query);
            }
        });
    }
}

/// PostgreSQL tries a condition on the most common values of a column, also through OFFSET. It has
/// no such values for an expression.
fn hide_statistics(query: &mut Query) {
    let (Body::Select(select), Some(_)) = (&mut query.body, &query.offset) else {
        return;
    };
    if select.distinct != Distinct::No {
        return;
    }
    for item in select.projection.iter_mut().take(query.columns.len()) {
        if matches!(item.kind, Kind::Column { .. }) {
            item.kind = Kind::Coalesce(vec![item.clone()]);
        }
    }
}

/// Keeps a term with a subquery from becoming a join.
fn in_scan(term: Expression) -> Expression {
    if has_subquery(&term) {
        only_if(term, truth(true))
    } else {
        term
    }
}

/// A term that is evaluated only for the rows that satisfy a condition, and is false for the others.
fn only_if(condition: Expression, term: Expression) -> Expression {
    Expression {
        kind: Kind::Case {
            operand: None,
            branches: vec![(condition, term)],
            otherwise: Some(Box::new(truth(false))),
        },
        ty: Type::Bool,
    }
}

/// A barrier has copies of the terms around it, which would make a planner expect too few rows.
fn add_once(terms: &mut Vec<Expression>, term: Expression) {
    if !terms.contains(&term) {
        terms.push(term);
    }
}
