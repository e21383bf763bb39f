//! Queries: WITH, set operations, VALUES, ORDER BY and LIMIT.

use pyql_base::error::{Error, Result, SqlState};
use pyql_expression::coerce::{self, Strength};
use pyql_expression::expression::Expression;
use pyql_expression::query::{
    Body, CommonTable, CommonTableId, Distinct, From, OutputColumn, Query as Bound, RelationId,
    Select as BoundSelect, SortBy, SortKey,
};
use pyql_parser::keywords::{JoinKind, SetOperator};
use pyql_parser::syntax::{CommonBody, Expr, Location, Name, Node, Query, QueryBody, With};
use pyql_types::Type;

use super::lock::lock_name;
use super::targets::Targets;
use crate::Binder;
use crate::names::output;
use crate::names::scope::{Clause, CommonEntry, ReferenceResult, Scope};

impl Binder<'_> {
    /// Binds a query. With `resolve_unknowns`, untyped literals in its select
    /// list become text.
    pub fn query(&mut self, query: &Query, resolve_unknowns: bool) -> Result<Bound> {
        self.nested(|binder| {
            let outside = binder.commons.len();
            let with = binder.with(query.with.as_ref());
            let bound = with.and_then(|with| {
                let mut bound = binder.query_body(query, resolve_unknowns)?;
                binder.collate_result(&mut bound, &query.order_by)?;
                if query.with_ties {
                    bound = binder.with_ties(bound, query)?;
                }
                // CTEs that nothing refers to are removed, since
                // PostgreSQL does not run them either.
                let entries = &binder.commons[outside..];
                let named = with
                    .into_iter()
                    .zip(entries)
                    .filter(|(_, entry)| entry.references > 0);
                bound.with.splice(0..0, named.map(|(common, _)| common));
                Ok(bound)
            });
            binder.commons.truncate(outside);
            bound
        })
    }

    fn query_body(&mut self, query: &Query, resolve_unknowns: bool) -> Result<Bound> {
        match &query.body {
            QueryBody::Select(select) => self.select(select, query, resolve_unknowns),
            QueryBody::Values(rows) => {
                let rows = self.expanded_rows(rows)?;
                self.scopes.push(Scope::default());
                let bound = self.values(&rows, query, resolve_unknowns);
                self.scopes.pop();
                bound
            }
            QueryBody::SetOperation {
                operator,
                all,
                left,
                right,
            } => {
                let written = (left.as_ref(), right.as_ref());
                let left = self.query(left, false)?;
                let right = self.query(right, false)?;
                self.combine(*operator, *all, (left, right), written, query)
            }
        }
    }

    /// Binds the CTEs of a WITH. They stay visible until the caller
    /// removes them.
    pub(crate) fn with(&mut self, with: Option<&With>) -> Result<Vec<CommonTable>> {
        let Some(with) = with else {
            return Ok(Vec::new());
        };
        let mut bound: Vec<CommonTable> = Vec::with_capacity(with.tables.len());
        self.check_common_names(with)?;
        for common in &with.tables {
            let CommonBody::Query(query) = &common.body else {
                return Err(self.error(
                    SqlState::FEATURE_NOT_SUPPORTED,
                    common.name.location,
                    "WITH clause containing a data-modifying statement must be at the top level",
                ));
            };
            bound.push(self.common_table(common, query, with.recursive)?);
        }
        Ok(bound)
    }

    /// Binds a CTE and makes it visible.
    pub(crate) fn common_table(
        &mut self,
        common: &pyql_parser::syntax::CommonTable,
        query: &Query,
        recursive: bool,
    ) -> Result<CommonTable> {
        let id = self.common();
        let (mut query, recursive) = match &query.body {
            QueryBody::SetOperation {
                operator: SetOperator::Union,
                ..
            } if recursive => self.recursive_query(query, common, id)?,
            _ => (self.query(query, true)?, false),
        };
        if !recursive {
            self.refuse_tracking(common)?;
        }
        self.rename(&mut query.columns, &common.columns, &common.name)?;
        self.commons.push(CommonEntry {
            name: common.name.text.clone(),
            id,
            columns: query.columns.to_vec(),
            tracked: Vec::new(),
            references: 0,
            gives: ReferenceResult::Rows,
        });
        Ok(CommonTable {
            id,
            name: common.name.text.clone(),
            query,
            recursive,
            materialized: common.materialized,
        })
    }

    pub(crate) fn rename(
        &self,
        columns: &mut [OutputColumn],
        names: &[Name],
        with: &Name,
    ) -> Result<()> {
        if names.len() > columns.len() {
            return Err(self.error(
                SqlState::INVALID_COLUMN_REFERENCE,
                with.location,
                format!(
                    "WITH query \"{}\" has {} columns available but {} columns specified",
                    with.text,
                    columns.len(),
                    names.len()
                ),
            ));
        }
        for (column, name) in columns.iter_mut().zip(names) {
            column.name.clone_from(&name.text);
        }
        Ok(())
    }

    /// Binds `first UNION \[ALL\] next`, where `next` may refer to the
    /// CTE itself.
    fn recursive_query(
        &mut self,
        query: &Query,
        common: &pyql_parser::syntax::CommonTable,
        id: pyql_expression::query::CommonTableId,
    ) -> Result<(Bound, bool)> {
        let QueryBody::SetOperation {
            operator,
            all,
            left,
            right,
        } = &query.body
        else {
            return Err(Error::internal("a recursive query that is no union"));
        };
        let outside = self.commons.len();
        let with = self.with(query.with.as_ref())?;
        let syntax = (left.as_ref(), right.as_ref());
        let left = self.query(left, true)?;
        let name = &common.name;
        let mut seen = left.columns.to_vec();
        self.rename(&mut seen, &common.columns, name)?;
        let tracking = self.tracking(common, &seen)?;
        let entry = self.commons.len();
        self.commons.push(CommonEntry {
            name: name.text.clone(),
            id,
            columns: seen,
            tracked: tracking.columns(),
            references: 0,
            gives: ReferenceResult::Rows,
        });
        let right = self.query(right, false)?;
        let references = self.commons[entry].references;
        self.commons.truncate(outside);
        if references > 1 {
            return Err(self.error(
                SqlState::INVALID_RECURSION,
                name.location,
                format!(
                    "recursive reference to query \"{}\" must not appear more than once",
                    name.text
                ),
            ));
        }
        if references > 0 {
            if may_lack(&right, id) {
                let message = format!(
                    "recursive reference to query \"{}\" must not appear within an outer join",
                    name.text
                );
                return Err(Error::new(SqlState::INVALID_RECURSION, message));
            }
            let locations = output::column_locations(syntax.0, left.columns.len());
            self.check_recursion(&left, &right, name, &locations)?;
            if !query.order_by.is_empty() || query.limit.is_some() || query.offset.is_some() {
                return self.unsupported(
                    "ORDER BY, LIMIT or OFFSET in a recursive query",
                    query.location,
                );
            }
        }
        let mut bound = self.combine(*operator, *all, (left, right), syntax, query)?;
        if references > 0 {
            self.check_recursive_collations(&bound)?;
            self.track(&mut bound, &tracking, id)?;
        } else {
            self.collate_result(&mut bound, &query.order_by)?;
            if query.with_ties {
                bound = self.with_ties(bound, query)?;
            }
        }
        bound.with.splice(0..0, with);
        Ok((bound, references > 0))
    }

    /// Fails unless the recursive term has the same column types as the
    /// non-recursive term.
    fn check_recursion(
        &self,
        left: &Bound,
        right: &Bound,
        name: &Name,
        locations: &[Location],
    ) -> Result<()> {
        for (at, (first, next)) in left.columns.iter().zip(&right.columns).enumerate() {
            if next.ty == Type::Unknown {
                continue;
            }
            let types = [first.ty.clone(), next.ty.clone()];
            let overall = coerce::common_type(&types, "UNION")?;
            let loses_modifier = first.ty.modifier() != -1 && first.ty != next.ty;
            if !overall.same_base(&first.ty) || loses_modifier {
                return Err(self
                    .error(
                        SqlState::DATATYPE_MISMATCH,
                        locations[at],
                        format!(
                            "recursive query \"{}\" column {} has type {} in non-recursive term but type {overall} overall",
                            name.text,
                            at + 1,
                            first.ty
                        ),
                    )
                    .hint("Cast the output of the non-recursive term to the correct type."));
            }
        }
        Ok(())
    }

    /// Builds a set operation with the ORDER BY and other clauses of its query.
    fn combine(
        &mut self,
        operator: SetOperator,
        all: bool,
        (mut left, mut right): (Bound, Bound),
        (left_syntax, right_syntax): (&Query, &Query),
        query: &Query,
    ) -> Result<Bound> {
        let name = operator_name(operator);
        let left_locations = output::column_locations(left_syntax, left.columns.len());
        let right_locations = output::column_locations(right_syntax, right.columns.len());
        if left.columns.len() != right.columns.len() {
            return Err(self.error(
                SqlState::SYNTAX_ERROR,
                right_locations.first().copied().unwrap_or(query.location),
                format!("each {name} query must have the same number of columns"),
            ));
        }
        let mut types = Vec::with_capacity(left.columns.len());
        let pairs = left.columns.iter().zip(&right.columns);
        for ((left, right), location) in pairs.zip(&right_locations) {
            let pair = [left.ty.clone(), right.ty.clone()];
            let ty = coerce::common_type(&pair, name)
                .map_err(|error| error.with_position(self.position(*location)))?;
            if !all || operator != SetOperator::Union {
                self.groupable(&ty, *location)?;
            }
            types.push(ty);
        }
        self.coerce_columns(&mut left, &types, Strength::Implicit, &left_locations)?;
        self.coerce_columns(&mut right, &types, Strength::Implicit, &right_locations)?;
        pad_columns(&mut left, &types);
        pad_columns(&mut right, &types);
        let mut columns = left.columns.clone();
        for (column, other) in columns.iter_mut().zip(&right.columns) {
            column.collation =
                self.united(column, other, !all || operator != SetOperator::Union)?;
            column.origin = None;
            column
                .domain
                .take_if(|domain| other.domain.as_ref() != Some(domain));
        }
        self.scopes.push(Scope::default());
        let order_by = self.order_by_columns(&query.order_by, &columns);
        let limits = self.limits(query);
        self.scopes.pop();
        let (limit, offset) = limits?;
        if let Some(lock) = query.locks.first() {
            return Err(Error::new(
                SqlState::FEATURE_NOT_SUPPORTED,
                format!(
                    "{} is not allowed with UNION/INTERSECT/EXCEPT",
                    lock_name(lock.strength)
                ),
            ));
        }
        Ok(Bound {
            with: Vec::new(),
            body: Body::SetOperation {
                operator,
                all,
                left: Box::new(left),
                right: Box::new(right),
            },
            order_by: order_by?,
            limit,
            offset,
            columns,
            locks: Vec::new(),
        })
    }

    /// Binds ORDER BY of a set operation or VALUES, which can refer only to
    /// output columns.
    fn order_by_columns(
        &mut self,
        items: &[pyql_parser::syntax::SortItem],
        columns: &[OutputColumn],
    ) -> Result<Vec<SortKey>> {
        let targets = Targets {
            expressions: columns
                .iter()
                .enumerate()
                .map(|(at, column)| Expression::column(RelationId(u32::MAX), at, column.ty.clone()))
                .collect(),
            columns: columns.to_vec(),
            locations: vec![Location(0); columns.len()],
            ..Targets::default()
        };
        let mut keys = Vec::with_capacity(items.len());
        for item in items {
            let Some(at) = self.output_position(&item.by, &targets)? else {
                if let Node::Column(path) = &item.by.node
                    && let [name] = path.as_slice()
                {
                    return Err(self
                        .error(
                            SqlState::UNDEFINED_COLUMN,
                            name.location,
                            format!("column \"{}\" does not exist", name.text),
                        )
                        .missing(&name.text));
                }
                return Err(self
                    .error(
                        SqlState::FEATURE_NOT_SUPPORTED,
                        output::start(&item.by),
                        "invalid UNION/INTERSECT/EXCEPT ORDER BY clause",
                    )
                    .detail("Only result column names can be used, not expressions or functions.")
                    .hint(
                        "Add the expression/function to every SELECT, or move the UNION into a FROM clause.",
                    ));
            };
            self.sortable_by(&targets.expressions[at], item)?;
            keys.push(SortKey {
                by: SortBy::Column(at),
                descending: item.descending,
                nulls_first: item.nulls_first.unwrap_or(item.descending),
            });
        }
        Ok(keys)
    }

    fn values(
        &mut self,
        rows: &[Vec<Expr>],
        query: &Query,
        resolve_unknowns: bool,
    ) -> Result<Bound> {
        self.enter_clause(Clause::Values);
        let width = rows.first().map_or(0, Vec::len);
        if width == 0 {
            return self.unsupported("VALUES without columns", query.location);
        }
        let mut bound: Vec<Vec<Expression>> = Vec::with_capacity(rows.len());
        for row in rows {
            if row.len() != width {
                let location = row.first().map_or(query.location, |expr| expr.location);
                return Err(self.error(
                    SqlState::SYNTAX_ERROR,
                    location,
                    "VALUES lists must all be the same length",
                ));
            }
            bound.push(self.expressions(row)?);
        }
        let mut columns = Vec::with_capacity(width);
        for at in 0..width {
            let types: Vec<Type> = bound.iter().map(|row| row[at].ty.clone()).collect();
            let unknown = types.iter().all(|ty| *ty == Type::Unknown);
            let ty = if unknown && !resolve_unknowns {
                Type::Unknown
            } else {
                coerce::common_type(&types, "VALUES").map_err(|error| {
                    let location = rows.first().map_or(query.location, |row| row[at].location);
                    error.with_position(self.position(location))
                })?
            };
            for (row, exprs) in bound.iter_mut().zip(rows) {
                let value = row[at].clone();
                row[at] = self.coerce(value, &ty, Strength::Implicit, exprs[at].location)?;
                if *ty.element() == Type::Char(None) {
                    row[at] = coerce::padded(row[at].clone());
                }
            }
            columns.push(OutputColumn {
                name: format!("column{}", at + 1),
                ty,
                collation: self.common_derivation(bound.iter().map(|row| &row[at]))?,
                origin: None,
                domain: self.common_domain(bound.iter().map(|row| &row[at])),
            });
        }
        bound
            .iter_mut()
            .flatten()
            .for_each(|value| self.collations.settle(value));
        let order_by = self.order_by_columns(&query.order_by, &columns)?;
        let (limit, offset) = self.limits(query)?;
        if let Some(lock) = query.locks.first() {
            return Err(Error::new(
                SqlState::FEATURE_NOT_SUPPORTED,
                format!("{} cannot be applied to VALUES", lock_name(lock.strength)),
            ));
        }
        Ok(Bound {
            with: Vec::new(),
            body: Body::Values(bound),
            order_by,
            limit,
            offset,
            columns,
            locks: Vec::new(),
        })
    }

    /// Converts the columns of a query to these types.
    pub(crate) fn coerce_columns(
        &mut self,
        query: &mut Bound,
        types: &[Type],
        strength: Strength,
        locations: &[Location],
    ) -> Result<()> {
        let same = query
            .columns
            .iter()
            .zip(types)
            .all(|(column, ty)| column.ty == *ty);
        if same {
            return Ok(());
        }
        let sorted_here = query
            .order_by
            .iter()
            .any(|key| matches!(key.by, SortBy::Column(_)));
        match &mut query.body {
            Body::Select(select) if matches!(select.distinct, Distinct::On(_)) && sorted_here => {
                return self.wrap(query, types, strength, locations);
            }
            Body::Select(select) => {
                // The sort keys must keep their original values.
                let before = select.projection.clone();
                let targets = select.projection.iter_mut().zip(types);
                for ((target, ty), location) in targets.zip(locations) {
                    let location = *location;
                    *target = self.coerce(target.clone(), ty, strength, location)?;
                }
                if select.distinct == Distinct::No {
                    for key in &mut query.order_by {
                        if let SortBy::Column(at) = key.by
                            && before[at] != select.projection[at]
                            && before[at].ty != Type::Unknown
                        {
                            key.by = SortBy::Expression(before[at].clone());
                        }
                    }
                }
            }
            Body::Values(rows) => {
                for row in rows {
                    for ((value, ty), location) in row.iter_mut().zip(types).zip(locations) {
                        *value = self.coerce(value.clone(), ty, strength, *location)?;
                    }
                }
            }
            Body::SetOperation { left, right, .. } => {
                self.coerce_columns(left, types, strength, locations)?;
                self.coerce_columns(right, types, strength, locations)?;
            }
        }
        for (column, ty) in query.columns.iter_mut().zip(types) {
            if column.ty != *ty {
                column.ty = ty.clone();
                (column.origin, column.domain) = (None, None);
            }
        }
        Ok(())
    }

    /// Converts the result of a query by an outer query:
    /// `SELECT cast(a), … FROM (query)`.
    pub(crate) fn wrap(
        &mut self,
        query: &mut Bound,
        types: &[Type],
        strength: Strength,
        locations: &[Location],
    ) -> Result<()> {
        let relation = self.relation();
        let inner = query.columns.clone();
        let mut projection = Vec::with_capacity(inner.len());
        for (at, ((column, ty), location)) in inner.iter().zip(types).zip(locations).enumerate() {
            let value = Expression::column(relation, at, column.ty.clone());
            projection.push(self.coerce(value, ty, strength, *location)?);
        }
        let columns = inner
            .iter()
            .zip(types)
            .map(|(column, ty)| OutputColumn {
                name: column.name.clone(),
                ty: ty.clone(),
                collation: column.collation.clone(),
                origin: None,
                domain: None,
            })
            .collect();
        let with = std::mem::take(&mut query.with);
        let outer = Bound {
            with,
            body: Body::Values(Vec::new()),
            order_by: Vec::new(),
            limit: None,
            offset: None,
            columns,
            locks: Vec::new(),
        };
        let inner = std::mem::replace(query, outer);
        query.body = Body::Select(Box::new(BoundSelect {
            distinct: Distinct::No,
            projection,
            from: vec![From::Subquery {
                relation,
                query: Box::new(inner),
                alias: "source".to_owned(),
                lateral: false,
            }],
            filter: None,
            group_by: Vec::new(),
            grouped: false,
            having: None,
        }));
        Ok(())
    }
}

/// Pads `char(n)` values with blanks in columns that will be plain bpchar.
fn pad_columns(query: &mut Bound, types: &[Type]) {
    let is_plain = |at: usize| types.get(at).map(Type::element) == Some(&Type::Char(None));
    let pad = |row: &mut Vec<Expression>| {
        for (_, value) in row.iter_mut().enumerate().filter(|(at, _)| is_plain(*at)) {
            *value = coerce::padded(value.clone());
        }
    };
    match &mut query.body {
        Body::Select(select) => pad(&mut select.projection),
        Body::Values(rows) => rows.iter_mut().for_each(pad),
        Body::SetOperation { left, right, .. } => {
            pad_columns(left, types);
            pad_columns(right, types);
        }
    }
}

fn operator_name(operator: SetOperator) -> &'static str {
    match operator {
        SetOperator::Union => "UNION",
        SetOperator::Intersect => "INTERSECT",
        SetOperator::Except => "EXCEPT",
    }
}

/// Whether an outer join in FROM may return rows without one of this
/// CTE.
fn may_lack(query: &Bound, id: CommonTableId) -> bool {
    let Body::Select(select) = &query.body else {
        return false;
    };
    select.from.iter().any(|item| lacks(item, id, false))
}

fn lacks(item: &From, id: CommonTableId, nullable: bool) -> bool {
    match item {
        From::Common { common, .. } => nullable && *common == id,
        From::Subquery { query, .. } => {
            let Body::Select(select) = &query.body else {
                return false;
            };
            select.from.iter().any(|item| lacks(item, id, nullable))
        }
        From::Join {
            kind, left, right, ..
        } => {
            let left_nullable = matches!(kind, JoinKind::Right | JoinKind::Full);
            let right_nullable = matches!(kind, JoinKind::Left | JoinKind::Full);
            lacks(left, id, nullable || left_nullable)
                || lacks(right, id, nullable || right_nullable)
        }
        _ => false,
    }
}
