//! What the query of a SELECT, UPDATE or DELETE says about the primary keys of its rows.
//!
//! With a complete key, a transaction can get the row without running the query. A part of the key
//! can still show that none of the transaction's own rows matter.

use std::sync::Arc;

use pyql_base::error::Result;
use pyql_catalog::schema::Table;
use pyql_expression::context::Context;
use pyql_expression::evaluate::{RowScope, evaluate, evaluate_all, holds, is_evaluable, walk};
use pyql_expression::expression::{Expression, ExpressionKind};
use pyql_expression::query::{Body, Distinct, From, Query, RelationId, SortBy};
use pyql_expression::visit;
use pyql_types::{Row, Type, Value, cast, compare};

use crate::point;
use crate::pushdown::may_search;

/// A query that reads one stored table once, and fixes columns of its primary key.
#[derive(Clone, Debug)]
pub struct KeyAccess {
    /// The table that is read.
    pub table: Arc<Table>,
    /// For each column of the key, its position in the table and the value that it must have.
    parts: Vec<(usize, Option<Expression>)>,
    /// `None` unless the key is complete, and the result can be computed from its row.
    pub one_row: Option<OneRow>,
}

/// What a query does with the only row that it can find.
#[derive(Clone, Debug)]
pub struct OneRow {
    relation: RelationId,
    /// The terms of WHERE other than those for the key.
    pub filter: Vec<Expression>,
    projection: Vec<Expression>,
    limit: Option<Expression>,
    /// Set if the row is read by a subquery.
    outer: Option<OuterSelect>,
}

/// A SELECT without FROM around one subquery, as for the condition `IF EXISTS (…)` of a trigger.
#[derive(Clone, Debug)]
struct OuterSelect {
    /// The subquery's value is the only column of the relation [`SUBQUERY`].
    projection: Vec<Expression>,
    /// For EXISTS, its value if there is a row. `None` for a scalar subquery.
    if_found: Option<bool>,
}

const SUBQUERY: RelationId = RelationId(u32::MAX);

impl KeyAccess {
    /// Returns `None` for any other query, and if its calls could tell how it is run.
    pub fn of(query: &Query) -> Option<KeyAccess> {
        let Some((outer, subquery)) = OuterSelect::of(query) else {
            return KeyAccess::of_table(query);
        };
        let mut access = KeyAccess::of_table(&subquery)?;
        access.one_row.as_mut()?.outer = Some(outer);
        Some(access)
    }

    fn of_table(query: &Query) -> Option<KeyAccess> {
        let Body::Select(select) = &query.body else {
            return None;
        };
        let [
            From::Table {
                relation, table, ..
            },
        ] = &select.from[..]
        else {
            return None;
        };
        if !query.with.is_empty()
            || table.id.is_temporary()
            || table.includes_partitions()
            || visit::any_within(query, &mut needs_query)
        {
            return None;
        }
        let mut filter = conjuncts(select.filter.as_ref()?);
        let parts: Vec<_> = table
            .key_positions()
            .into_iter()
            .map(|position| {
                let found = filter.iter().enumerate().find_map(|(at, term)| {
                    let (column, value) = point::equality(term, *relation)?;
                    (column == position && may_search(table, column, &value.ty))
                        .then(|| (at, value.clone()))
                });
                let (at, value) = found.unzip();
                if let Some(at) = at {
                    filter.remove(at);
                }
                (position, value)
            })
            .collect();
        let is_one_row = parts.iter().all(|part| part.1.is_some())
            && !select.grouped
            && select.distinct == Distinct::No
            && query.offset.is_none()
            && select.projection.iter().all(is_evaluable)
            && query.order_by.iter().all(|key| match &key.by {
                SortBy::Column(_) => true,
                SortBy::Expression(by) => is_column(by),
            });
        let one_row = is_one_row.then(|| OneRow {
            relation: *relation,
            filter: filter.into_iter().cloned().collect(),
            projection: select
                .projection
                .iter()
                .take(query.columns.len())
                .cloned()
                .collect(),
            limit: query.limit.clone(),
            outer: None,
        });
        let is_restricted = parts.iter().any(|part| part.1.is_some());
        is_restricted.then(|| KeyAccess {
            table: table.clone(),
            parts,
            one_row,
        })
    }

    /// The value of each column of the key. It is `None` if the query leaves it open, or compares it
    /// with something that fails or that the column cannot store.
    pub fn key(&self, parameters: &[Value], context: &Context) -> Vec<Option<Value>> {
        let value = |(position, part): &(usize, Option<Expression>)| {
            let part = part.as_ref()?;
            let ty = &self.table.columns[*position].ty;
            let value = evaluate(part, parameters, context)
                .ok()
                .filter(|value| !value.is_null())?;
            let fits = part.ty == *ty
                || cast::cast(&value, &part.ty, ty, false, context.io())
                    .is_ok_and(|converted| compare::is_equal(&converted, &value));
            fits.then_some(value)
        };
        self.parts.iter().map(value).collect()
    }
}

impl OuterSelect {
    fn of(query: &Query) -> Option<(OuterSelect, Query)> {
        let Body::Select(select) = &query.body else {
            return None;
        };
        let has_clauses = !select.from.is_empty()
            || select.filter.is_some()
            || select.grouped
            || !query.with.is_empty()
            || !query.order_by.is_empty()
            || query.limit.is_some()
            || query.offset.is_some();
        if has_clauses {
            return None;
        }
        let mut projection = select.projection.clone();
        let mut found = Vec::new();
        for item in &mut projection {
            visit::each_part_mut(item, &mut |part| {
                found.push(match &part.kind {
                    ExpressionKind::Exists { query, negated } => {
                        (Query::clone(query), Some(!negated))
                    }
                    ExpressionKind::Scalar(query) => (Query::clone(query), None),
                    _ => return,
                });
                *part = Expression::column(SUBQUERY, 0, part.ty.clone());
            });
        }
        let [(subquery, if_found)] = <[_; 1]>::try_from(found).ok()?;
        let is_simple = |item| is_evaluable(item) && !visit::any(item, &mut needs_query);
        (subquery.locks.is_empty() && projection.iter().all(is_simple)).then(|| {
            let outer = OuterSelect {
                projection: projection.clone(),
                if_found,
            };
            (outer, subquery)
        })
    }

    fn result(&self, found: Option<&Row>, parameters: &[Value], context: &Context) -> Result<Row> {
        let value = match (self.if_found, found) {
            (Some(if_found), _) => Value::Bool(if_found == found.is_some()),
            (None, row) => row
                .and_then(|row| row.first().cloned())
                .unwrap_or(Value::Null),
        };
        let scope = RowScope {
            relation: SUBQUERY,
            row: &[value],
            parameters,
        };
        evaluate_all(&self.projection, &scope, context)
    }
}

impl OneRow {
    /// Whether the result depends on no collation or function that a server may define in its own way.
    pub fn is_portable(&self) -> bool {
        let outer = self.outer.iter().flat_map(|outer| &outer.projection);
        let mut all = self.filter.iter().chain(&self.projection).chain(outer);
        all.all(|expression| walk::all(expression, &mut is_portable))
    }

    /// Whether LIMIT is sure to let the row pass.
    pub fn is_within_limit(&self, parameters: &[Value], context: &Context) -> bool {
        self.limit
            .iter()
            .all(|limit| matches!(evaluate(limit, parameters, context), Ok(Value::Int(1..))))
    }

    /// The query's result for the row with the key. An error may be due to the order of the terms, so
    /// only the query itself can report it.
    pub fn result(
        &self,
        row: Option<&Row>,
        parameters: &[Value],
        context: &Context,
    ) -> Result<Vec<Row>> {
        let found = row.map(|row| self.projected(row, parameters, context));
        let found = found.transpose()?.flatten();
        Ok(match &self.outer {
            Some(outer) => vec![outer.result(found.as_ref(), parameters, context)?],
            None => found.into_iter().collect(),
        })
    }

    fn projected(&self, row: &Row, parameters: &[Value], context: &Context) -> Result<Option<Row>> {
        let scope = RowScope {
            relation: self.relation,
            row,
            parameters,
        };
        for term in &self.filter {
            if !holds(term, &scope, context)? {
                return Ok(None);
            }
        }
        evaluate_all(&self.projection, &scope, context).map(Some)
    }
}

fn conjuncts(condition: &Expression) -> Vec<&Expression> {
    match &condition.kind {
        ExpressionKind::And(all) => all.iter().flat_map(conjuncts).collect(),
        _ => vec![condition],
    }
}

fn is_column(part: &Expression) -> bool {
    matches!(part.kind, ExpressionKind::Column { .. })
}

/// Whether a part, without its operands, means the same in pyql and in every PostgreSQL server.
fn is_portable(part: &Expression) -> bool {
    use ExpressionKind as Kind;
    let is_number = |ty: &Type| ty.is_integer() || matches!(ty, Type::Numeric(_));
    let is_text = |ty: &Type| matches!(ty, Type::Text | Type::Varchar(_));
    let is_ordered = |ty: &Type| {
        is_number(ty)
            || matches!(
                ty,
                Type::Bool | Type::Uuid | Type::Date | Type::Timestamp(_) | Type::Timestamptz(_)
            )
    };
    match &part.kind {
        Kind::Column { .. } | Kind::Constant(_) | Kind::Parameter(_) | Kind::Coalesce(_) => true,
        Kind::And(_) | Kind::Or(_) | Kind::Not(_) | Kind::IsNull { .. } | Kind::IsTruth { .. } => {
            true
        }
        Kind::Cast { operand, .. } => {
            is_number(&operand.ty) && is_number(&part.ty)
                || is_text(&operand.ty) && is_text(&part.ty)
        }
        Kind::Call {
            function,
            arguments,
        } => {
            let mut types = arguments.iter().map(|argument| &argument.ty);
            match function.operator {
                Some("+" | "-" | "*") => types.all(is_number),
                Some("<" | "<=" | ">" | ">=") => types.all(is_ordered),
                Some("=" | "<>") => types.all(|ty| is_ordered(ty) || is_text(ty)),
                _ => false,
            }
        }
        _ => false,
    }
}

/// Whether a part may read other rows, or must not be evaluated twice.
fn needs_query(part: &Expression) -> bool {
    match &part.kind {
        ExpressionKind::Checked { .. } => true,
        ExpressionKind::Call { function, .. } => {
            function.calls_routine()
                || function.has_effects
                || part.is_session_call()
                || visit::is_volatile_call(part)
        }
        _ => visit::subquery(part).is_some(),
    }
}
