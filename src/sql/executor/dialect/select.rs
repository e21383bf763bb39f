//! Renders queries with SELECT, VALUES, WITH, ORDER BY and LIMIT.

use pyql_base::error::{Error, Result, SqlState};
use pyql_expression::evaluate::is_immutable;
use pyql_expression::expression::{Expression, ExpressionKind};
use pyql_expression::query::{Body, CommonTable, Distinct, From, Query, Select, SortBy, SortKey};
use pyql_expression::visit;
use pyql_optimizer::terms::all_of;
use pyql_optimizer::terms::mentioned;
use pyql_optimizer::{is_plain_full_join, reads_first};
use pyql_parser::keywords::{JoinKind, SetOperator};
use pyql_types::{Type, Value};

use super::conditions::by_cost;
use super::expression::UNPADDED;
use super::from::names;
use super::loops::no_offset;
use super::recursion::is_correlated;
use super::volatility::limited_common;
use super::{ColumnNaming, Renderer, Schedule, walk};
use crate::layout::storage_type;
use crate::values::collation;

/// The maximum number of CTEs in one WITH. SQLite compares each with
/// all those before it, and cannot be interrupted while it does.
const MAX_COMMON_TABLES: usize = 10_000;

impl Renderer<'_> {
    /// Renders a complete query, which can be used as a statement or in
    /// parentheses.
    pub(super) fn query(&mut self, query: &Query) -> Result<String> {
        self.check_size(query)?;
        let query = &*self.layered(query);
        let with = self.with(query)?;
        let body = match &query.body {
            Body::Select(select) => match &select.distinct {
                Distinct::On(keys) => self.distinct_on(query, select, keys)?,
                Distinct::Rows => self.ordered_select(query, select, true)?,
                Distinct::No => self.ordered_select(query, select, false)?,
            },
            Body::Values(rows) => {
                let values = self.values(rows, false)?;
                values + &self.order_by(&query.order_by, query, None)?
            }
            Body::SetOperation { .. } => self.at(self.schedule_of(query), |renderer| {
                renderer.set_query(query)
            })?,
        };
        if query.limit.iter().chain(&query.offset).any(is_correlated) {
            return Ok(with + &self.counted_rows(query, &body)?);
        }
        let limit = self.limit(query)?;
        Ok(format!("{with}{body}{limit}"))
    }

    /// Applies a LIMIT or OFFSET that uses columns of an outer query, which SQLite does not
    /// allow, by numbering the rows of `body`.
    fn counted_rows(&mut self, query: &Query, body: &str) -> Result<String> {
        if self.endless.is_read_by(query) {
            return Err(Error::unsupported(
                "ending a recursive query by a LIMIT that depends on an outer query",
            ));
        }
        let limit = match &query.limit {
            Some(limit) => self.row_count(limit, "pyql_limit")?,
            None => "-1".to_owned(),
        };
        let offset = match &query.offset {
            Some(offset) => self.row_count(offset, "pyql_offset")?,
            None => "0".to_owned(),
        };
        let columns = names(query.columns.len().max(1));
        // OFFSET keeps SQLite from merging a subquery, which would evaluate the bounds for each
        // row and lose the order.
        Ok(format!(
            "SELECT {columns} FROM (SELECT {limit} AS taken, {offset} AS skipped LIMIT 1 OFFSET 0) \
             CROSS JOIN (SELECT {columns}, row_number() OVER () AS n FROM ({body} LIMIT -1 OFFSET 0)) \
             WHERE n > skipped AND (taken < 0 OR n - skipped <= taken) ORDER BY n"
        ))
    }

    fn with(&mut self, outer: &Query) -> Result<String> {
        let tables = &outer.with;
        if tables.len() > MAX_COMMON_TABLES {
            let message = format!("more than {MAX_COMMON_TABLES} common tables in one WITH");
            return Err(Error::new(SqlState::STATEMENT_TOO_COMPLEX, message));
        }
        let is_recursive = tables.iter().any(|common| common.recursive);
        let mut sql = String::new();
        for common in tables {
            sql.push_str(match (sql.is_empty(), is_recursive) {
                (true, true) => "WITH RECURSIVE ",
                (true, false) => "WITH ",
                (false, _) => ", ",
            });
            let volatile = visit::is_volatile_query(&common.query);
            let is_lazy = volatile && self.is_ended_by_limit(common, outer);
            let materialized = match common.materialized {
                _ if is_lazy || self.is_on_demand(common, outer) => "NOT MATERIALIZED ",
                // It must be evaluated only once, however often it is used.
                _ if volatile => "MATERIALIZED ",
                Some(true) => "MATERIALIZED ",
                Some(false) => "NOT MATERIALIZED ",
                None if self.common_uses.get(&common.id).is_some_and(|n| *n > 1) => "MATERIALIZED ",
                None => "",
            };
            let schedule = if materialized == "MATERIALIZED "
                && self.schedule == Schedule::First
                && (self.out.holds_rows || reads_first(outer, common.id))
            {
                Schedule::First
            } else {
                Schedule::Later
            };
            let columns: Vec<String> = (0..common.query.columns.len().max(1))
                .map(|position| format!("c{position}"))
                .collect();
            let query = self.at(schedule, |renderer| {
                if common.recursive && walk::names_common(&common.query, common.id) {
                    return renderer.recursive(common);
                }
                let mut query = renderer.with_inner_groups(&common.query);
                if is_lazy {
                    query.to_mut().offset.get_or_insert_with(no_offset);
                }
                renderer.query(&query)
            })?;
            let id = common.id.0;
            let columns = columns.join(", ");
            sql.push_str(&format!("w{id}({columns}) AS {materialized}({query})"));
        }
        if !sql.is_empty() {
            sql.push(' ');
        }
        Ok(sql)
    }

    /// Whether the only reader of a CTE is `outer`, and has a LIMIT. PostgreSQL then computes only the
    /// rows that are read.
    fn is_ended_by_limit(&self, table: &CommonTable, outer: &Query) -> bool {
        self.common_uses.get(&table.id) == Some(&1) && limited_common(outer) == Some(table.id)
    }

    /// Renders a recursive CTE. SQLite requires that its two parts are
    /// direct operands of UNION.
    fn recursive(&mut self, common: &CommonTable) -> Result<String> {
        let query = &common.query;
        let bare = query.with.is_empty() && query.limit.is_none() && query.order_by.is_empty();
        match &query.body {
            Body::SetOperation {
                operator: SetOperator::Union,
                all,
                left,
                right,
            } if bare && !walk::names_common(left, common.id) && is_bare_select(right) => {
                let word = if *all { "UNION ALL" } else { "UNION" };
                let left = self.operand(left)?;
                self.counted_recursion = Some(common.id);
                let right = self.operand(right)?;
                // SQLite evaluates the LIMIT whenever the recursion starts. It limits nothing.
                Ok(format!(
                    "{left} {word} {right} LIMIT pyql_start_recursion({})",
                    common.id.0
                ))
            }
            _ => Err(Error::unsupported("a recursive query of this form")),
        }
    }

    fn ordered_select(&mut self, query: &Query, select: &Select, distinct: bool) -> Result<String> {
        let select = &*self.without_set_calls(select)?;
        let core = self.select(query, select, distinct, distinct)?;
        Ok(core + &self.order_by(&query.order_by, query, Some(select))?)
    }

    /// Renders SELECT up to HAVING. `collated` adds COLLATE clauses to the
    /// columns, for operations that compare whole rows.
    pub(super) fn select(
        &mut self,
        query: &Query,
        select: &Select,
        distinct: bool,
        collated: bool,
    ) -> Result<String> {
        let recursion = self.counted_recursion.take();
        let select = &*self.without_set_calls(select)?;
        let (from, mut filter) = match self.nearest_rows(query, select)? {
            Some(rendered) => rendered,
            None => self.source_rows(select)?,
        };
        if distinct && self.is_volatile {
            self.keep_volatile_items(select, &mut filter)?;
        }
        let mut columns = Vec::new();
        for (position, column) in select
            .projection
            .iter()
            .take(query.columns.len())
            .enumerate()
        {
            let render = |renderer: &mut Self| {
                if collated {
                    renderer.collated(column)
                } else {
                    renderer.expression(column)
                }
            };
            // As in PostgreSQL, a stable function fails only if a row passes WHERE.
            let is_guarded = select.filter.is_some()
                && walk::is_fixed(column)
                && !walk::is_cast_value(column)
                && !is_immutable(column);
            let mut sql = if is_guarded {
                self.lazily(render)?
            } else {
                render(self)?
            };
            if !self.untyped.is_empty()
                && !self.untyped.is_disjoint(&mentioned(column))
                && storage_type(&column.ty) == "INTEGER"
            {
                sql = format!("CAST({sql} AS INTEGER)");
            }
            if position == 0 && has_implicit_group(select) {
                sql = format!("CASE WHEN count(*) >= 0 THEN {sql} END");
            }
            if let (0, Some(id)) = (position, recursion) {
                sql = format!("CASE WHEN pyql_count_recursion({}) THEN {sql} END", id.0);
            }
            columns.push(format!("{sql} AS c{position}"));
        }
        if columns.is_empty() {
            let nothing = if has_implicit_group(select) {
                "nullif(count(*), count(*)) AS c0"
            } else {
                "NULL AS c0"
            };
            columns.push(nothing.to_owned());
        }
        let groups = self.groups(select)?;
        let distinct = if distinct { "DISTINCT " } else { "" };
        let columns = columns.join(", ");
        Ok(format!("SELECT {distinct}{columns}{from}{filter}{groups}"))
    }

    pub(super) fn source_rows(&mut self, select: &Select) -> Result<(String, String)> {
        let is_join = matches!(select.from[..], [_, _, ..] | [From::Join { .. }]);
        if let Some(rendered) =
            self.at(Schedule::Later, |renderer| renderer.endless_join(select))?
        {
            return Ok(rendered);
        }
        self.out.has_joins |= is_join;
        if let Some((plan, loops)) = self.plan_of(select) {
            return self.planned_join(plan, &loops);
        }
        let select = &*self.with_one_condition(select);
        self.note_rescans(select);
        if let [item] = &select.from[..]
            && let Some(join) = self.hashed_full_join(item, is_plain_full_join(select))?
        {
            return Ok((format!(" FROM {join}"), self.filter(select)?));
        }
        let schedule = if is_join {
            Schedule::Later
        } else {
            Schedule::First
        };
        let from = self.at(schedule, |renderer| renderer.items(&select.from))?;
        Ok((from, self.filter(select)?))
    }

    fn filter(&mut self, select: &Select) -> Result<String> {
        let from: Vec<_> = select.from.iter().collect();
        Ok(match &select.filter {
            Some(filter) => format!(" WHERE {}", self.condition_over(filter, &from)?),
            None => String::new(),
        })
    }

    /// Renders GROUP BY and HAVING.
    pub(super) fn groups(&mut self, select: &Select) -> Result<String> {
        let mut sql = String::new();
        let mut keys = Vec::new();
        for key in &select.group_by {
            // SQLite would treat a bare number as the position of a column.
            if !walk::is_fixed(key) {
                let sql = self.collated(key)?;
                keys.push(unfolded(sql, key));
            }
        }
        if !select.group_by.is_empty() {
            if keys.is_empty() {
                keys.push("(SELECT 1)".to_owned());
            }
            sql = format!(" GROUP BY {}", keys.join(", "));
        }
        if let Some(having) = &select.having {
            let having = all_of(by_cost(having).into_iter().cloned());
            sql.push_str(&format!(" HAVING {}", self.expression(&having)?));
        }
        Ok(sql)
    }

    /// Renders DISTINCT ON, which returns the first row of each group in the
    /// order of ORDER BY.
    fn distinct_on(
        &mut self,
        query: &Query,
        select: &Select,
        keys: &[Expression],
    ) -> Result<String> {
        let written = &select.projection;
        let select = &*self.without_set_calls(select)?;
        // A key with a set-returning function stands for the rows of the equal column.
        let keys = keys.iter().map(|key| {
            let position = written.iter().position(|column| column == key);
            position.map_or(key, |position| &select.projection[position])
        });
        let (from, filter) = self.source_rows(select)?;
        let mut columns = Vec::new();
        for (position, column) in select.projection.iter().enumerate() {
            columns.push(format!("{} AS c{position}", self.expression(column)?));
        }
        let mut partition = Vec::new();
        for key in keys.filter(|key| !walk::is_fixed(key)) {
            partition.push(self.collated(key)?);
        }
        let mut inner = Vec::new();
        let mut outer = Vec::new();
        for (position, key) in query.order_by.iter().enumerate() {
            let expression = sort_expression(key, Some(select))?;
            let direction = direction(key.descending, key.nulls_first);
            inner.push(self.collated(expression)? + direction);
            columns.push(format!("{} AS s{position}", self.expression(expression)?));
            outer.push(with_collation(format!("s{position}"), &expression.ty) + direction);
        }
        let mut window = String::new();
        if !partition.is_empty() {
            window = format!("PARTITION BY {}", partition.join(", "));
        }
        if !inner.is_empty() {
            window = format!("{window} ORDER BY {}", inner.join(", "));
        }
        let groups = self.groups(select)?;
        if select.projection.is_empty() {
            columns.push("NULL AS c0".to_owned());
        }
        let output_columns = names(query.columns.len().max(1));
        let columns = columns.join(", ");
        let mut sql = format!(
            "SELECT {output_columns} FROM (SELECT {columns}, row_number() OVER ({window}) AS n\
             {from}{filter}{groups}) WHERE n = 1"
        );
        if !outer.is_empty() {
            sql.push_str(&format!(" ORDER BY {}", outer.join(", ")));
        }
        Ok(sql)
    }

    /// Renders VALUES with the usual names of the columns.
    pub(super) fn values(&mut self, rows: &[Vec<Expression>], collated: bool) -> Result<String> {
        let mut lines = Vec::new();
        for row in rows {
            let mut cells = Vec::with_capacity(row.len());
            for cell in row {
                // SQLite would name the result column after a plain column reference, which
                // is also what is left of some casts.
                let plus = if walk::is_fixed(cell) { "" } else { "+" };
                cells.push(format!("{plus}{}", self.expression(cell)?));
            }
            lines.push(format!("({})", cells.join(", ")));
        }
        let first = rows.first().map(Vec::as_slice).unwrap_or_default();
        let columns: Vec<String> = first
            .iter()
            .enumerate()
            .map(|(position, cell)| {
                let name = format!("column{}", position + 1);
                let sql = if collated {
                    with_collation(name, &cell.ty)
                } else {
                    name
                };
                format!("{sql} AS c{position}")
            })
            .collect();
        let columns = columns.join(", ");
        let lines = lines.join(", ");
        Ok(format!("SELECT {columns} FROM (VALUES {lines})"))
    }

    /// Renders ORDER BY, with positions for the columns of the query.
    pub(super) fn order_by(
        &mut self,
        keys: &[SortKey],
        query: &Query,
        select: Option<&Select>,
    ) -> Result<String> {
        let mut items = Vec::new();
        for key in keys {
            match &key.by {
                SortBy::Column(position) if *position < query.columns.len() => {
                    let own = select.and_then(|select| select.projection.get(*position));
                    let ty = &query.columns[*position].ty;
                    let item = with_collation((position + 1).to_string(), ty);
                    items.push(item + self.nulls(key, own, select));
                }
                _ => {
                    let expression = sort_expression(key, select)?;
                    if !walk::is_fixed(expression) {
                        let nulls = self.nulls(key, Some(expression), select);
                        let sql = self.collated(expression)?;
                        items.push(unfolded(sql, expression) + nulls);
                    }
                }
            }
        }
        Ok(if items.is_empty() {
            String::new()
        } else {
            format!(" ORDER BY {}", items.join(", "))
        })
    }

    /// The direction and the position of NULLs. The position is omitted for a
    /// column that is never NULL, so that SQLite can use an index for the
    /// order.
    fn nulls(
        &self,
        key: &SortKey,
        expression: Option<&Expression>,
        select: Option<&Select>,
    ) -> &'static str {
        let inner_only = select.is_some_and(|select| !select.from.iter().any(has_outer_join));
        let never_null = match expression.map(|e| &e.kind) {
            Some(ExpressionKind::Column { relation, column }) if inner_only => {
                match self.relations.get(relation) {
                    Some(ColumnNaming::Table(table)) => {
                        table.columns.get(*column).is_some_and(|c| c.not_null)
                    }
                    _ => false,
                }
            }
            _ => false,
        };
        match (never_null, key.descending) {
            (true, true) => " DESC",
            (true, false) => "",
            (false, descending) => direction(descending, key.nulls_first),
        }
    }

    pub(super) fn limit(&mut self, query: &Query) -> Result<String> {
        let limit = match &query.limit {
            Some(limit) => Some(self.row_count(limit, "pyql_limit")?),
            None => None,
        };
        let offset = match &query.offset {
            Some(offset) => Some(self.row_count(offset, "pyql_offset")?),
            None => None,
        };
        Ok(match (limit, offset) {
            (None, None) => String::new(),
            (Some(limit), None) => format!(" LIMIT {limit}"),
            (limit, Some(offset)) => {
                let limit = limit.unwrap_or_else(|| "-1".to_owned());
                format!(" LIMIT {limit} OFFSET {offset}")
            }
        })
    }

    fn row_count(&mut self, count: &Expression, check: &str) -> Result<String> {
        match &count.kind {
            ExpressionKind::Constant(Value::Int(n)) if *n >= 0 => Ok(n.to_string()),
            _ => Ok(format!("{check}({})", self.expression(count)?)),
        }
    }
}

/// Prevents SQLite from simplifying `x AND false` to 0 while it parses the
/// query: it would treat a bare 0 as the position of a column.
pub(super) fn unfolded(sql: String, key: &Expression) -> String {
    match key.kind {
        ExpressionKind::And(_) => format!("ifnull({sql}, NULL)"),
        _ => sql,
    }
}

/// The expression by which a key of ORDER BY sorts.
pub(super) fn sort_expression<'a>(
    key: &'a SortKey,
    select: Option<&'a Select>,
) -> Result<&'a Expression> {
    match &key.by {
        SortBy::Expression(expression) => Ok(expression),
        SortBy::Column(position) => select
            .and_then(|select| select.projection.get(*position))
            .ok_or_else(|| Error::internal("ORDER BY names a column that is not there")),
    }
}

/// ASC or DESC, and the position of NULLs if it is not SQLite's default.
pub(super) fn direction(descending: bool, nulls_first: bool) -> &'static str {
    match (descending, nulls_first) {
        (false, true) => "",
        (false, false) => " NULLS LAST",
        (true, true) => " DESC NULLS FIRST",
        (true, false) => " DESC",
    }
}

pub(super) fn with_collation(sql: String, ty: &Type) -> String {
    match collation(ty) {
        Some(collation) => format!("{sql} COLLATE {collation}"),
        None if *ty == Type::Char(None) => format!("{sql} COLLATE {UNPADDED}"),
        None => sql,
    }
}

/// Whether the query is a SELECT or VALUES without other clauses, so that it
/// can be an operand of a set operation.
pub(super) fn is_bare_select(query: &Query) -> bool {
    let bare = query.with.is_empty()
        && query.order_by.is_empty()
        && query.limit.is_none()
        && query.offset.is_none();
    match &query.body {
        Body::Select(select) => bare && !matches!(select.distinct, Distinct::On(_)),
        Body::Values(_) => bare,
        Body::SetOperation { .. } => false,
    }
}

/// Whether the SELECT groups all rows into one, but its select list has no
/// aggregate. SQLite groups rows only if it finds GROUP BY or such an
/// aggregate.
fn has_implicit_group(select: &Select) -> bool {
    let mut columns = select.projection.iter();
    select.grouped
        && select.group_by.is_empty()
        && !columns.any(|e| walk::any(e, &walk::is_aggregate))
}

fn has_outer_join(item: &From) -> bool {
    match item {
        From::Join {
            kind, left, right, ..
        } => {
            !matches!(kind, JoinKind::Cross | JoinKind::Inner)
                || has_outer_join(left)
                || has_outer_join(right)
        }
        _ => false,
    }
}
