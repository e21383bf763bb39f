//! Security barriers, which keep a statement's conditions from seeing rows that a policy or a view
//! hides.
//!
//! A condition could leak such a row through an error or a function. The visible rows therefore
//! come from a subquery with `OFFSET 0`, which engines neither flatten nor push conditions into.
//! So that indexes can still be used, leakproof conditions are copied into the barrier, and a
//! query that has only such conditions loses its barriers.

use std::collections::BTreeSet;
use std::sync::Arc;

use pyql_catalog::schema::Table;
use pyql_expression::evaluate::walk;
use pyql_expression::expression::{Expression, ExpressionKind};
use pyql_expression::function::FunctionRef;
use pyql_expression::query::{Body, Distinct, From, OutputColumn, Query, RelationId, Select};
use pyql_expression::{coerce, visit};
use pyql_parser::keywords::JoinKind;
use pyql_types::{Type, Value};

/// Returns a barrier for the rows of an item that satisfy the conditions. `row` has all
/// columns of the item.
pub fn around(
    (item, row): (From, Vec<Expression>),
    conditions: Vec<Expression>,
    relation: RelationId,
    alias: &str,
) -> From {
    let column = |(at, expression): (usize, &Expression)| OutputColumn {
        name: format!("c{at}"),
        ty: expression.ty.clone(),
        collation: Default::default(),
        origin: None,
        domain: None,
    };
    let mut query = Query {
        columns: row.iter().enumerate().map(column).collect(),
        body: Body::Select(Box::new(Select {
            distinct: Distinct::No,
            projection: row,
            from: vec![item],
            filter: None,
            group_by: Vec::new(),
            grouped: false,
            having: None,
        })),
        offset: Some(Expression::constant(Value::Int(0), Type::Int8)),
        ..Query::nothing()
    };
    conditions
        .into_iter()
        .for_each(|condition| add(&mut query, condition));
    From::Subquery {
        relation,
        query: Box::new(query),
        alias: alias.to_owned(),
        lateral: false,
    }
}

/// Makes a query that computes its columns a barrier into which no condition is copied, since
/// that would compute them for hidden rows. Returns `false` if it returns stored columns only.
pub fn seal_computed(query: &mut Query) -> bool {
    fn is_stored(item: &From) -> bool {
        match item {
            From::Join { left, right, .. } => is_stored(left) && is_stored(right),
            other => matches!(other, From::Table { .. }),
        }
    }
    let is_column =
        |expression: &Expression| matches!(expression.kind, ExpressionKind::Column { .. });
    if let Body::Select(select) = &query.body
        && select.from.iter().all(is_stored)
        && select.projection.iter().all(is_column)
    {
        return false;
    }
    for (clause, value) in [
        (&mut query.limit, Value::Null),
        (&mut query.offset, Value::Int(0)),
    ] {
        clause.get_or_insert(Expression::constant(value, Type::Int8));
    }
    true
}

/// Adds a condition to the WHERE clause of a query.
pub fn add(query: &mut Query, condition: Expression) {
    let Body::Select(select) = &mut query.body else {
        return;
    };
    let mut all = match select.filter.take() {
        Some(Expression {
            kind: ExpressionKind::And(all),
            ..
        }) => all,
        other => other.into_iter().collect::<Vec<_>>(),
    };
    all.push(condition);
    select.filter = Some(Expression {
        kind: ExpressionKind::And(all),
        ty: Type::Bool,
    });
}

/// The item inside a query that has the form of a barrier, and its relation.
pub fn inside(query: &Query) -> Option<(&From, RelationId)> {
    let (Body::Select(select), Some(offset), None) = (&query.body, &query.offset, &query.limit)
    else {
        return None;
    };
    let [item @ (From::Table { relation, .. } | From::Subquery { relation, .. })] =
        &select.from[..]
    else {
        return None;
    };
    let is_own = |(column, expression): (usize, &Expression)| {
        let relation = *relation;
        expression.kind == ExpressionKind::Column { relation, column }
    };
    let is_plain = offset.kind == ExpressionKind::Constant(Value::Int(0))
        && !select.grouped
        && select.distinct == Distinct::No
        && select.projection.iter().enumerate().all(is_own);
    is_plain.then_some((item, *relation))
}

/// The table whose rows a barrier returns.
pub fn table_behind(query: &Query) -> Option<&Arc<Table>> {
    match &query.body {
        Body::Select(select) => match select.from.first()? {
            From::Table { table, .. } => Some(table),
            _ => None,
        },
        _ => None,
    }
}

/// Returns an expression that refers to another relation with the same columns.
pub fn moved(expression: &Expression, from: RelationId, to: RelationId) -> Expression {
    let mut rename = |part: &mut Expression| match &mut part.kind {
        ExpressionKind::Column { relation, .. } if *relation == from => *relation = to,
        _ => {}
    };
    let mut moved = expression.clone();
    visit::each_part_mut(&mut moved, &mut |part| {
        rename(part);
        if let Some(query) = visit::subquery_mut(part) {
            visit::each_expression_mut(query, &mut rename);
        }
    });
    moved
}

/// Pushes the leakproof conditions into the barriers of a query, at any depth.
pub fn pass_conditions(query: &mut Query) {
    if let Body::Select(select) = &mut query.body {
        let own = visit::relations_of(&select.from);
        let filter = select.filter.as_ref();
        let terms: Vec<_> = filter.into_iter().flat_map(terms).collect();
        for item in &mut select.from {
            pass_into(item, &terms, &own);
        }
    }
    visit::subqueries_mut(query, &mut pass_conditions);
}

/// Pushes the terms into the barriers of a FROM item. `own` are the relations of its FROM.
fn pass_into(item: &mut From, given: &[&Expression], own: &BTreeSet<RelationId>) {
    match item {
        From::Subquery {
            relation, query, ..
        } => {
            let Some((_, inner)) = inside(query) else {
                return;
            };
            for term in given {
                let mut named = BTreeSet::new();
                visit::columns(term, &mut |relation, _| {
                    named.extend(own.get(&relation).copied())
                });
                if named == BTreeSet::from([*relation]) {
                    add(query, moved(term, *relation, inner));
                }
            }
        }
        From::Join {
            kind,
            left,
            right,
            on,
        } => {
            let on: Vec<_> = on.iter().flat_map(terms).collect();
            let both = [given, &on].concat();
            let (of_left, of_right): (&[_], &[_]) = match kind {
                JoinKind::Cross | JoinKind::Inner => (&both, &both),
                JoinKind::Left => (given, &on),
                JoinKind::Right => (&on, given),
                JoinKind::Full => (&[], &[]),
            };
            pass_into(left, of_left, own);
            pass_into(right, of_right, own);
        }
        From::Table { .. } | From::Common { .. } | From::Function { .. } => {}
    }
}

/// The operands of AND that are leakproof and have no subquery.
fn terms(condition: &Expression) -> Vec<&Expression> {
    match &condition.kind {
        ExpressionKind::And(all) => all.iter().flat_map(terms).collect(),
        _ => cannot_leak(condition)
            .then_some(condition)
            .into_iter()
            .collect(),
    }
}

/// Whether an expression is leakproof and has no subquery, so that it may see hidden rows.
pub fn cannot_leak(expression: &Expression) -> bool {
    is_leakproof(expression, &|_| false)
}

/// Removes the barriers around the given relations if the statement's query is leakproof. Nested
/// barriers stay.
pub fn remove_needless(query: &mut Query, barriers: &[RelationId]) {
    fn remove(query: &mut Query, barriers: &[RelationId]) {
        if is_among(query, barriers) {
            query.offset = None;
        } else {
            visit::subqueries_mut(query, &mut |subquery| remove(subquery, barriers))
        }
    }
    if has_leakproof_filter(query, barriers) {
        remove(query, barriers);
    }
}

fn is_among(query: &Query, barriers: &[RelationId]) -> bool {
    inside(query).is_some_and(|inner| barriers.contains(&inner.1))
}

/// Whether all that a query evaluates before it has found its rows is leakproof.
fn has_leakproof_filter(query: &Query, barriers: &[RelationId]) -> bool {
    let Body::Select(select) = &query.body else {
        return is_leakproof_query(query, barriers);
    };
    let mut is_fine = has_leakproof_source(query, select, barriers);
    visit::own_expressions(query, &mut |expression| {
        is_fine &= walk::all(expression, &mut |part| {
            !part.is_set_call()
                && visit::subquery(part)
                    .is_none_or(|subquery| is_leakproof_query(subquery, barriers))
        });
    });
    is_fine
}

/// Whether every part of a query is leakproof, wherever an engine moves it.
fn is_leakproof_query(query: &Query, barriers: &[RelationId]) -> bool {
    if is_among(query, barriers) {
        return true;
    }
    let is_count = |expression: &Expression| {
        matches!(expression.kind, ExpressionKind::Constant(Value::Int(0..)))
    };
    let inner = |subquery: &Query| is_leakproof_query(subquery, barriers);
    let mut is_fine = query.limit.iter().chain(&query.offset).all(is_count);
    visit::own_expressions(query, &mut |expression| {
        is_fine &= is_leakproof(expression, &inner)
    });
    is_fine
        && match &query.body {
            Body::Select(select) => has_leakproof_source(query, select, barriers),
            Body::Values(_) => query.with.is_empty(),
            Body::SetOperation { .. } => false,
        }
}

/// Whether the WITH, FROM, WHERE and HAVING of a query are leakproof.
fn has_leakproof_source(query: &Query, select: &Select, barriers: &[RelationId]) -> bool {
    let inner = |subquery: &Query| is_leakproof_query(subquery, barriers);
    let mut conditions = select.filter.iter().chain(&select.having);
    conditions.all(|condition| is_leakproof(condition, &inner))
        && query.with.iter().all(|common| inner(&common.query))
        && select
            .from
            .iter()
            .all(|source| is_leakproof_item(source, &inner))
}

fn is_leakproof_item(item: &From, inner: &dyn Fn(&Query) -> bool) -> bool {
    match item {
        From::Table { .. } | From::Common { .. } => true,
        From::Function { .. } => false,
        From::Subquery { query, lateral, .. } => !lateral && inner(query),
        From::Join {
            left, right, on, ..
        } => {
            on.iter().all(|condition| is_leakproof(condition, inner))
                && is_leakproof_item(left, inner)
                && is_leakproof_item(right, inner)
        }
    }
}

/// Whether an expression can neither fail nor have a side effect. `inner` decides for subqueries.
fn is_leakproof(expression: &Expression, inner: &dyn Fn(&Query) -> bool) -> bool {
    use ExpressionKind as E;
    walk::all(expression, &mut |part| match &part.kind {
        E::Constant(_) | E::Parameter(_) | E::Column { .. } => true,
        E::And(_) | E::Or(_) | E::Not(_) | E::IsNull { .. } | E::IsTruth { .. } => true,
        E::Cast { operand, .. } => {
            let from = &operand.ty;
            let to = &part.ty;
            from.is_integer() && to.is_integer() && from.length() <= to.length()
                || to.modifier() < 0 && is_plain(from) && coerce::is_relabel(from, to)
        }
        E::Call { .. } => part
            .as_binary_call()
            .is_some_and(|(operator, left, right)| compares(&operator, &left.ty, &right.ty)),
        E::InList {
            operand,
            list,
            equal,
            ..
        } => list
            .iter()
            .all(|element| compares(equal, &operand.ty, &element.ty)),
        E::AnyArray {
            operand,
            array,
            operator,
            ..
        } => compares(operator, &operand.ty, array.ty.element()),
        E::Exists { query, .. } => inner(query),
        E::AnyQuery {
            operands,
            query,
            operators,
            ..
        } => {
            let mut pairs = operands.iter().zip(&query.columns).zip(operators);
            inner(query)
                && pairs.all(|((left, right), operator)| compares(operator, &left.ty, &right.ty))
        }
        _ => false,
    })
}

/// Whether an operator is a comparison that cannot fail for these types.
fn compares(operator: &FunctionRef, left: &Type, right: &Type) -> bool {
    let is_alike = left.same_base(right)
        || left.is_integer() && right.is_integer()
        || left.is_string() && right.is_string();
    matches!(
        operator.operator,
        Some("=" | "<>" | "<" | "<=" | ">" | ">=")
    ) && is_alike
        && is_plain(left)
}

fn is_plain(ty: &Type) -> bool {
    use Type::{Bool, Bytea, Date, Float4, Float8, Numeric, Timestamp, Timestamptz, Uuid};
    ty.is_integer()
        || ty.is_string()
        || matches!(ty, Bool | Bytea | Date | Float4 | Float8 | Uuid)
        || matches!(ty, Numeric(_) | Timestamp(_) | Timestamptz(_))
}
