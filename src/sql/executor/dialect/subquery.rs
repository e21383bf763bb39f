//! Renders subqueries in expressions: scalar subqueries, EXISTS, ARRAY, ANY and
//! ALL.

use std::collections::BTreeSet;

use pyql_base::error::{Error, Result, SqlState};
use pyql_expression::expression::{Expression, ExpressionKind};
use pyql_expression::function::{FunctionRef, Parameter, registry};
use pyql_expression::query::{Body, Distinct, Query, RelationId};
use pyql_expression::visit;
use pyql_optimizer::terms::mentioned;
use pyql_types::{Array, Type, Value};

use super::compute::call;
use super::expression::{UNPADDED, not};
use super::layers::is_membership;
use super::{
    AggregateCall, AggregateKind, BoundParameter, ColumnNaming, Renderer, Schedule, alias, walk,
};

/// The maximum number of outer columns by which the results of a subquery are remembered.
const KEY_COLUMNS_MAX: usize = 16;

/// The maximum number of subqueries in expressions that are inside each other.
const DEPTH_MAX: usize = 100;

/// The depth from which a subquery is moved into FROM. SQLite adds up the heights of all enclosing
/// expressions, each with its subqueries, and allows 1,000. A subquery in FROM has no height.
const FLAT_FROM_DEPTH: usize = 10;

impl Renderer<'_> {
    pub(super) fn subquery(&mut self, expression: &Expression) -> Result<String> {
        if self.subquery_depth >= DEPTH_MAX {
            let message = format!("subqueries in expressions can nest at most {DEPTH_MAX} deep");
            return Err(Error::new(SqlState::STATEMENT_TOO_COMPLEX, message));
        }
        self.subquery_depth += 1;
        let sql = self.scheduled_subquery(expression);
        self.subquery_depth -= 1;
        sql
    }

    /// Hides the height of the query in an expression from SQLite, if it is nested deeply.
    fn flat(&self, inner: String) -> String {
        if self.subquery_depth >= FLAT_FROM_DEPTH {
            format!("SELECT * FROM ({inner})")
        } else {
            inner
        }
    }

    fn scheduled_subquery(&mut self, expression: &Expression) -> Result<String> {
        if let ExpressionKind::Exists { query, negated } = &expression.kind
            && let Body::Select(select) = &query.body
            && let Some((plan, loops)) = self
                .plan_of(select)
                .filter(|planned| planned.0.is_semi_join())
        {
            let (from, filter) = self.at(Schedule::Later, |renderer| {
                renderer.planned_join(plan, &loops)
            })?;
            // SQLite could turn an EXISTS into a loop of the outer query.
            let inner = self.flat(format!("SELECT 1{from}{filter}"));
            return Ok(format!("(({inner}) IS{} 1)", not(*negated)));
        }
        let schedule =
            visit::subquery(expression).map_or(Schedule::Later, |query| self.schedule_of(query));
        let sql = self.at(schedule, |renderer| renderer.subquery_here(expression))?;
        let has_operands = matches!(expression.kind, ExpressionKind::AnyQuery { .. });
        if !has_operands
            && visit::subquery(expression).is_some_and(|query| self.must_run_once(query))
        {
            return Ok(self.fenced(&format!("SELECT {sql}"), "MATERIALIZED ", 1));
        }
        Ok(sql)
    }

    /// Whether a subquery must become a materialized CTE. SQLite copies an expression into each part of
    /// a union, as for partitions or written rows, and only a CTE is shared by the copies.
    fn must_run_once(&self, query: &Query) -> bool {
        self.is_volatile && visit::is_volatile_query(query) && !visit::depends_on_outside(query)
    }

    fn subquery_here(&mut self, expression: &Expression) -> Result<String> {
        use ExpressionKind as K;
        match &expression.kind {
            K::AnyQuery {
                operands,
                query,
                all,
                ..
            } if is_membership(expression) => self.membership(operands, query, *all),
            K::AnyQuery {
                operands,
                query,
                operators,
                all,
            } => self.any_query(operands, query, operators, *all),
            K::Exists { query, negated } => self.exists(query, *negated),
            K::Scalar(query) => self.scalar(query),
            K::ArrayQuery(query) => self.array_query(query, &expression.ty),
            _ => Err(Error::internal("an expression is taken for a subquery")),
        }
    }

    fn exists(&mut self, query: &Query, negated: bool) -> Result<String> {
        let Some(membership) = self.memberships.of(query) else {
            return self.search(query, negated);
        };
        let plans = self.plans.take();
        let found = self.membership(membership.operands, membership.rows, false)?;
        self.plans = plans;
        // Outside a condition, SQLite reads all rows to tell whether a missing row value is false or NULL.
        let found = if membership.operands.len() > 1 {
            format!("CASE WHEN {found} THEN 1 END")
        } else {
            found
        };
        let scan = format!("({found} IS{} 1)", not(negated));
        let Some(search) = membership.search else {
            return Ok(scan);
        };
        let search = self.search(search, negated)?;
        Ok(format!(
            "(CASE WHEN pyql_should_scan() THEN {scan} ELSE {search} END)"
        ))
    }

    pub(super) fn inner_query(&mut self, query: &Query) -> Result<String> {
        let query = self.with_inner_groups(query);
        self.query(&query)
    }

    fn search(&mut self, query: &Query, negated: bool) -> Result<String> {
        let inner = self.query(without_values(query).as_ref().unwrap_or(query))?;
        let word = if negated { "NOT EXISTS" } else { "EXISTS" };
        Ok(format!("({word} ({}))", self.flat(inner)))
    }

    /// Renders a scalar subquery. Several rows are an error, as in PostgreSQL; SQLite would use
    /// the first.
    fn scalar(&mut self, query: &Query) -> Result<String> {
        let inner = self.inner_query(query)?;
        let sql = if has_at_most_one_row(query) {
            format!("({})", self.flat(inner))
        } else {
            format!("(SELECT pyql_single(c0) FROM ({inner}))")
        };
        self.remembered(query, sql)
    }

    /// Lets a correlated subquery of an optimized query run [once for equal values](crate::memo),
    /// unless it only looks up a row.
    fn remembered(&mut self, query: &Query, sql: String) -> Result<String> {
        let is_lookup = matches!(&query.body, Body::Select(select) if !select.grouped && self.plan_of(select).is_some());
        let Some(columns) = (self.plans.is_some() && !is_lookup)
            .then(|| outer_columns(query))
            .flatten()
        else {
            return Ok(sql);
        };
        self.remembered_by(columns, &sql)
    }

    /// Renders an expression that is evaluated once for equal values of these columns.
    pub(super) fn remembered_by(
        &mut self,
        columns: impl IntoIterator<Item = (RelationId, usize)>,
        sql: &str,
    ) -> Result<String> {
        self.made += 1;
        let mut key = self.made.to_string();
        for (relation, position) in columns {
            key += &format!(", {}", self.column(relation, position)?);
        }
        Ok(format!(
            "(CASE WHEN pyql_recall({key}) THEN pyql_recalled() ELSE pyql_remember({sql}, {key}) END)"
        ))
    }

    fn array_query(&mut self, query: &Query, ty: &Type) -> Result<String> {
        let inner = self.query(query)?;
        let argument = query.columns.first().map(|c| c.ty.clone());
        let element = ty.element().clone();
        // Arrays become the rows of an array with one more dimension.
        let stacking = registry::named("array_agg").find(|function| {
            argument
                .as_ref()
                .is_some_and(|argument| argument.same_base(ty))
                && function.arguments == [Parameter::AnyArray]
        });
        let number = self.out.aggregates.len();
        self.out.aggregates.push(AggregateCall {
            kind: stacking.map_or(AggregateKind::Array, AggregateKind::Aggregate),
            arguments: argument.into_iter().collect(),
            result: ty.clone(),
            distinct: false,
            order: Vec::new(),
        });
        let gathered = call("pyql_aggregate_rows", number, &["c0".to_owned()]);
        let empty = Array::one_dimensional(element, Vec::new());
        let empty = self.bind(BoundParameter::Constant(Value::Array(empty.into())));
        Ok(format!(
            "coalesce((SELECT {gathered} FROM ({inner})), {empty})"
        ))
    }

    /// Renders IN and NOT IN.
    fn membership(&mut self, operands: &[Expression], query: &Query, all: bool) -> Result<String> {
        let mut sides = Vec::new();
        for (operand, column) in operands.iter().zip(&query.columns) {
            sides.push(match column.ty {
                Type::Char(None) => format!("{} COLLATE {UNPADDED}", self.expression(operand)?),
                _ => self.collated(operand)?,
            });
        }
        let sides = match sides.as_slice() {
            [one] => one.clone(),
            many => format!("({})", many.join(", ")),
        };
        let mut inner = self.inner_query(query)?;
        if self.must_run_once(query) {
            let rows = self.fenced(&inner, "MATERIALIZED ", query.columns.len());
            inner = format!("SELECT * FROM {rows}");
        }
        // SQLite copies `(a, b) IN (query)` to use an index, and compiles both. If
        // they nest, this doubles the work with each level. It does not copy the
        // operand of a unary plus.
        let plus = if operands.len() > 1 && compares_rows(query) {
            "+"
        } else {
            ""
        };
        let inner = self.flat(inner);
        Ok(format!("({plus}({sides}{} IN ({inner})))", not(all)))
    }

    fn any_query(
        &mut self,
        operands: &[Expression],
        query: &Query,
        operators: &[FunctionRef],
        all: bool,
    ) -> Result<String> {
        let ([operand], [operator], [column]) = (operands, operators, query.columns.as_slice())
        else {
            return Err(Error::unsupported(
                "this comparison of a row with a subquery",
            ));
        };
        self.compared_with_each(operand, *operator, query, &column.ty, all)
    }

    /// Compares the operand with each row. ANY is true if some comparison is
    /// true, ALL is false if some comparison is false. Otherwise, the result is
    /// NULL if some comparison is NULL.
    fn compared_with_each(
        &mut self,
        operand: &Expression,
        operator: FunctionRef,
        query: &Query,
        ty: &Type,
        all: bool,
    ) -> Result<String> {
        let inner = self.query(query)?;
        self.made += 1;
        let relation = self.last_made();
        self.relations.insert(relation, ColumnNaming::Derived);
        let condition = Expression {
            kind: ExpressionKind::Call {
                function: operator,
                arguments: vec![operand.clone(), Expression::column(relation, 0, ty.clone())],
            },
            ty: Type::Bool,
        };
        // The aggregates below must all use the same value of `b`.
        let is_volatile = visit::is_volatile(&condition);
        let fence = if is_volatile {
            " LIMIT -1 OFFSET 0"
        } else {
            ""
        };
        let condition = self.expression(&condition)?;
        // If the query does not refer to the row around it, SQLite runs it only
        // once.
        let rows = alias(relation);
        let with = format!("WITH {rows}(c0) AS MATERIALIZED ({inner})");
        // This form ends at the first row that decides. It has each part twice, so it must not nest.
        let mut is_subquery = |expression: &Expression| visit::subquery(expression).is_some();
        if !is_volatile
            && !visit::depends_on_outside(query)
            && !visit::any(operand, &mut is_subquery)
            && !visit::any_within(query, &mut is_subquery)
        {
            let decided = u8::from(!all);
            let otherwise = u8::from(all);
            let some = format!("EXISTS (SELECT 1 FROM {rows} WHERE ({condition}) IS");
            return Ok(format!(
                "({with} SELECT CASE WHEN {some} {decided}) THEN {decided} WHEN {some} NULL) THEN NULL ELSE {otherwise} END)"
            ));
        }
        let each = format!("{with} SELECT {condition} AS b FROM {rows}{fence}");
        let (decided, otherwise) = if all {
            ("min(b) = 0", 1)
        } else {
            ("max(b) = 1", 0)
        };
        let value = 1 - otherwise;
        Ok(format!(
            "(SELECT CASE WHEN {decided} THEN {value} WHEN count(*) > count(b) THEN NULL \
             ELSE {otherwise} END FROM ({each}))"
        ))
    }
}

/// Returns the query of an EXISTS with NULL in place of its computed columns, if it has any and
/// they cannot affect whether it has rows. PostgreSQL does not evaluate them, so they never fail.
fn without_values(query: &Query) -> Option<Query> {
    let Body::Select(select) = &query.body else {
        return None;
    };
    let is_computed = |expression: &Expression| {
        !matches!(
            expression.kind,
            ExpressionKind::Column { .. } | ExpressionKind::Constant(_)
        )
    };
    let columns = &select.projection;
    if select.grouped
        || query.offset.is_some()
        || !columns.iter().any(is_computed)
        || columns
            .iter()
            .any(|column| visit::any(column, &mut Expression::is_set_call))
    {
        return None;
    }
    let mut query = query.clone();
    query.order_by.clear();
    if let Body::Select(select) = &mut query.body {
        select.distinct = Distinct::No;
        for column in &mut select.projection {
            column.kind = ExpressionKind::Constant(Value::Null);
        }
    }
    Some(query)
}

/// The columns of outer queries that a subquery uses, if it has a few and they decide its result.
fn outer_columns(query: &Query) -> Option<BTreeSet<(RelationId, usize)>> {
    let own = visit::relations_within(query);
    let mut columns = BTreeSet::new();
    let has_outer_aggregate = visit::any_within(query, &mut |part| {
        if let ExpressionKind::Column { relation, column } = part.kind {
            columns.extend((!own.contains(&relation)).then_some((relation, column)));
        }
        walk::is_aggregate(part) && !mentioned(part).is_subset(&own)
    });
    let decide = !has_outer_aggregate && visit::outer_commons(query).is_empty();
    (decide && (1..=KEY_COLUMNS_MAX).contains(&columns.len())).then_some(columns)
}

/// Whether a query contains `(a, b) IN (query)`.
fn compares_rows(query: &Query) -> bool {
    let mut found = false;
    visit::expressions(query, &mut |part| found = found || has_row_membership(part));
    found
}

fn has_row_membership(expression: &Expression) -> bool {
    if let ExpressionKind::AnyQuery { operands, .. } = &expression.kind
        && operands.len() > 1
    {
        return true;
    }
    let mut found = visit::subquery(expression).is_some_and(compares_rows);
    visit::children(expression, &mut |child| {
        found = found || has_row_membership(child);
    });
    found
}

fn has_at_most_one_row(query: &Query) -> bool {
    let limited = match query.limit.as_ref().map(|limit| &limit.kind) {
        Some(ExpressionKind::Constant(Value::Int(n))) => *n <= 1,
        _ => false,
    };
    let single = match &query.body {
        Body::Select(select) => {
            let set_call = |e: &Expression| walk::any(e, &Expression::is_set_call);
            let grand_total = select.grouped && select.group_by.is_empty();
            let no_rows_read = select.from.is_empty() && !select.grouped;
            (grand_total || no_rows_read) && !select.projection.iter().any(set_call)
        }
        Body::Values(rows) => rows.len() <= 1,
        Body::SetOperation { .. } => false,
    };
    limited || single
}
