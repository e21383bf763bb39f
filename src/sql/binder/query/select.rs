//! SELECT: its select list, conditions, groups and order.

use pyql_base::error::{Result, SqlState};
use pyql_expression::expression::{Expression, ExpressionKind};
use pyql_expression::query::{
    Body, CommonTable, Distinct, Query as Bound, Select as BoundSelect, SortBy, SortKey,
};
use pyql_expression::visit;
use pyql_optimizer::reduce_outer_joins;
use pyql_parser::syntax::{self, Expr, Location, Node, Query, Select, SelectItem, SortItem};
use pyql_types::Type;

use super::grouping_sets::Grouping;
use super::repetition::repeats;
use super::targets::Targets;
use crate::Binder;
use crate::call::set_returning::{sort_by_rows, yields_rows};
use crate::collation::ordering::collate_groups;
use crate::names::output;
use crate::names::scope::{Clause, Scope};

/// The maximum number of columns in a select list, as in PostgreSQL.
const MAX_COLUMNS: usize = 1664;

impl Binder<'_> {
    /// Binds a SELECT and the other clauses of its query in a new scope.
    pub(crate) fn select(
        &mut self,
        select: &Select,
        query: &Query,
        resolve_unknowns: bool,
    ) -> Result<Bound> {
        self.scopes.push(Scope {
            markable: true,
            ..Scope::default()
        });
        let bound = self.select_here(select, query, resolve_unknowns);
        self.scopes.pop();
        bound
    }

    fn select_here(
        &mut self,
        select: &Select,
        query: &Query,
        resolve_unknowns: bool,
    ) -> Result<Bound> {
        self.declare_windows(select)?;
        let mut from = self.bind_from(&select.from)?;
        self.enter_clause(Clause::Targets);
        let mut targets = self.targets(&select.targets)?;
        let filter = self.filter(select.filter.as_ref())?;
        self.enter_clause(Clause::Having);
        let having = match &select.having {
            Some(having) => Some(self.condition(having, "HAVING")?),
            None => None,
        };
        self.enter_clause(Clause::OrderBy);
        let mut order_by = self.order_by(&query.order_by, &mut targets)?;
        self.enter_clause(Clause::GroupBy);
        let mut grouping = self.grouping(&select.group_by, &mut targets)?;
        self.enter_clause(Clause::DistinctOn);
        let distinct = self.distinct(
            &select.distinct,
            &mut targets,
            &mut order_by,
            &query.order_by,
        )?;
        if resolve_unknowns {
            self.resolve_targets(&mut targets)?;
        }
        let (limit, offset) = self.limits(query)?;
        let grouped = !select.group_by.items.is_empty()
            || having.is_some()
            || self.scopes.last().is_some_and(|scope| scope.aggregates);
        let summary = summarising_clause(select, grouped, &targets);
        self.check_set_calls(targets.expressions.iter().chain(&grouping.keys), &order_by)?;
        if !query.locks.is_empty() {
            // The nullable side of an outer join can be locked if a condition rejects its NULLs.
            reduce_outer_joins(&mut from, filter.as_ref());
        }
        let locks = self.locks(query, &mut from, summary)?;
        from.iter_mut().for_each(|item| self.mark_rows(item));
        let mut body = BoundSelect {
            distinct,
            projection: targets.expressions,
            from,
            filter,
            group_by: grouping.keys.clone(),
            grouped,
            having,
        };
        let sorted = (&mut order_by[..], &query.order_by[..]);
        let collators = self.collate_select(&mut body, sorted, &mut grouping, !locks.is_empty())?;
        let mut with = Vec::new();
        if grouped {
            self.group_by_rows(&mut body, &mut grouping, &mut order_by)?;
            self.check_grouping(&body, &order_by, &grouping)?;
            collate_groups(&mut body, &collators);
            (body, with) = self.settle_groups(body, &grouping, &mut order_by)?;
        }
        sort_by_rows(&mut body, &mut order_by);
        Ok(Bound {
            with,
            body: Body::Select(Box::new(body)),
            order_by,
            limit,
            offset,
            columns: targets.columns,
            locks,
        })
    }

    fn declare_windows(&mut self, select: &Select) -> Result<()> {
        let mut defined = std::collections::BTreeSet::new();
        if let Some((name, _)) = select
            .windows
            .iter()
            .find(|(name, _)| !defined.insert(&name.text))
        {
            let message = format!("window \"{}\" is already defined", name.text);
            return Err(self.error(SqlState::WINDOWING_ERROR, name.location, message));
        }
        if let Some(scope) = self.scopes.last_mut() {
            let named = select.windows.iter();
            scope.windows = named
                .map(|(name, spec)| (name.text.clone(), spec.clone()))
                .collect();
        }
        Ok(())
    }

    /// Rewrites the parts of a grouped query that engines do not support:
    /// several grouping sets, GROUPING, and set-returning functions over
    /// groups. Also returns the CTEs that this needs.
    fn settle_groups(
        &mut self,
        mut select: BoundSelect,
        grouping: &Grouping,
        order_by: &mut [SortKey],
    ) -> Result<(BoundSelect, Vec<CommonTable>)> {
        if grouping.sets.len() == 1 && !yields_rows(&select, order_by) {
            self.settle_groupings(&mut select, order_by)?;
            return Ok((select, Vec::new()));
        }
        let (spread, common) = self.spread(select, grouping, order_by)?;
        Ok((spread, vec![common]))
    }

    fn settle_groupings(&self, select: &mut BoundSelect, order_by: &mut [SortKey]) -> Result<()> {
        let keys = &select.group_by;
        let sorted = order_by.iter_mut().filter_map(|key| match &mut key.by {
            SortBy::Expression(by) => Some(by),
            SortBy::Column(_) => None,
        });
        let parts = select.projection.iter_mut().chain(&mut select.having);
        parts
            .chain(sorted)
            .try_for_each(|part| self.settle_grouping(part, keys))
    }

    pub(crate) fn filter(&mut self, filter: Option<&Expr>) -> Result<Option<Expression>> {
        self.enter_clause(Clause::Where);
        filter
            .map(|filter| self.condition(filter, "WHERE"))
            .transpose()
    }

    /// Binds a select list or RETURNING list and expands `*`.
    pub(crate) fn targets(&mut self, list: &[SelectItem]) -> Result<Targets> {
        let mut targets = Targets::default();
        for target in list {
            let location = output::start(&target.expr);
            if let Node::Star(path) = &target.expr.node {
                for column in self.star(path, location)? {
                    targets.push(
                        column.expression,
                        column.name,
                        (column.origin, column.domain),
                        location,
                    );
                }
                continue;
            }
            if let Node::Field {
                operand,
                field: None,
            } = &target.expr.node
            {
                for (name, expression) in self.all_fields(operand)? {
                    targets.push(expression, name, (None, None), location);
                }
                continue;
            }
            let expression = self.expression(&target.expr)?;
            let name = match (&target.alias, &expression.kind, &target.expr.node) {
                (Some(alias), ..) => alias.text.clone(),
                // The column may come from `*`, so its name is known only after
                // binding.
                (None, ExpressionKind::Scalar(query), Node::Scalar(_)) => query
                    .columns
                    .first()
                    .map_or_else(String::new, |column| column.name.clone()),
                _ => output::name_of(&target.expr),
            };
            let source = (self.origin(&expression), self.domain_of(&expression));
            targets.push(expression, name, source, location);
        }
        for (column, value) in targets.columns.iter_mut().zip(&targets.expressions) {
            column.collation = self.derivation(value)?;
        }
        if targets.expressions.len() > MAX_COLUMNS {
            return Err(pyql_base::error::Error::new(
                SqlState::TOO_MANY_COLUMNS,
                format!("target lists can have at most {MAX_COLUMNS} entries"),
            ));
        }
        Ok(targets)
    }

    /// Returns the stored column if the expression is a plain reference to it.
    fn origin(&self, expression: &Expression) -> Option<(u32, u16)> {
        self.visible_column(expression)?.origin
    }

    /// Returns the column of FROM if the expression is a plain reference to it.
    pub(crate) fn visible_column(
        &self,
        expression: &Expression,
    ) -> Option<&crate::names::scope::ItemColumn> {
        let ExpressionKind::Column { .. } = expression.kind else {
            return None;
        };
        let items = self.scopes.iter().rev().flat_map(|scope| &scope.items);
        let mut columns = items.flat_map(|item| &item.columns);
        columns.find(|column| column.expression == *expression)
    }

    /// Converts literals and parameters that are still of unknown type to text.
    pub(crate) fn resolve_targets(&mut self, targets: &mut Targets) -> Result<()> {
        for (at, location) in targets.locations.clone().into_iter().enumerate() {
            if targets.expressions[at].ty == Type::Unknown {
                let unknown = targets.expressions[at].clone();
                let resolved = self.resolve_unknown(unknown, location)?;
                targets.columns[at].ty = resolved.ty.clone();
                targets.expressions[at] = resolved;
            }
        }
        Ok(())
    }

    /// Binds a key of GROUP BY. A name refers to a column of FROM if there is
    /// one, otherwise to an output column. A number is the position of an
    /// output column.
    pub(crate) fn group_key(&mut self, expr: &Expr, targets: &mut Targets) -> Result<Expression> {
        let output = match &expr.node {
            Node::Column(path) if path.len() == 1 && self.find_bare(&path[0])?.is_none() => {
                self.output_named(&path[0].text, targets, "GROUP BY", expr.location)?
            }
            Node::Integer(digits) => {
                Some(self.output_numbered(digits, targets, "GROUP BY", expr.location)?)
            }
            _ => None,
        };
        let key = match output {
            Some(at) => {
                targets.grouped.insert(at);
                self.resolve_one(targets, at)?;
                self.copy_of(&targets.expressions[at])?
            }
            None => {
                self.reject_constant(expr, "GROUP BY")?;
                let key = self.expression(expr)?;
                self.resolve_unknown(key, expr.location)?
            }
        };
        self.groupable(&key.ty, expr.location)?;
        let location = output.map_or(expr.location, |at| targets.locations[at]);
        let refused = |state: SqlState, what: &str| {
            self.error(
                state,
                location,
                format!("{what} are not allowed in GROUP BY"),
            )
        };
        if visit::contains_aggregate(&key) {
            return Err(refused(SqlState::GROUPING_ERROR, "aggregate functions"));
        }
        if visit::contains_window(&key) {
            return Err(refused(SqlState::WINDOWING_ERROR, "window functions"));
        }
        Ok(key)
    }

    fn resolve_one(&mut self, targets: &mut Targets, at: usize) -> Result<()> {
        let location = targets.locations[at];
        let resolved = self.resolve_unknown(targets.expressions[at].clone(), location)?;
        targets.columns[at].ty = resolved.ty.clone();
        targets.expressions[at] = resolved;
        Ok(())
    }

    /// Finds the output column with this name. Fails if the name is ambiguous.
    fn output_named(
        &self,
        name: &str,
        targets: &Targets,
        clause: &str,
        location: Location,
    ) -> Result<Option<usize>> {
        let mut found: Option<usize> = None;
        for (at, column) in targets.columns.iter().enumerate() {
            if column.name != name {
                continue;
            }
            match found {
                Some(first) if targets.expressions[first] != targets.expressions[at] => {
                    return Err(self.error(
                        SqlState::AMBIGUOUS_COLUMN,
                        location,
                        format!("{clause} \"{name}\" is ambiguous"),
                    ));
                }
                Some(_) => {}
                None => found = Some(at),
            }
        }
        Ok(found)
    }

    fn output_numbered(
        &self,
        digits: &str,
        targets: &Targets,
        clause: &str,
        location: Location,
    ) -> Result<usize> {
        if digits.parse::<i32>().is_err() {
            // The number is too large for an integer literal, so PostgreSQL
            // treats it as a non-integer constant.
            return Err(self.error(
                SqlState::SYNTAX_ERROR,
                location,
                format!("non-integer constant in {clause}"),
            ));
        }
        let number = digits.parse::<usize>().ok();
        match number.filter(|number| (1..=targets.columns.len()).contains(number)) {
            Some(number) => Ok(number - 1),
            None => Err(self.error(
                SqlState::INVALID_COLUMN_REFERENCE,
                location,
                format!("{clause} position {digits} is not in select list"),
            )),
        }
    }

    fn reject_constant(&self, expr: &Expr, clause: &str) -> Result<()> {
        if matches!(
            expr.node,
            Node::String(_) | Node::Decimal(_) | Node::Bool(_) | Node::Null
        ) {
            return Err(self.error(
                SqlState::SYNTAX_ERROR,
                expr.location,
                format!("non-integer constant in {clause}"),
            ));
        }
        Ok(())
    }

    /// Binds ORDER BY of a SELECT. Names and numbers refer to output columns
    /// first.
    fn order_by(&mut self, items: &[SortItem], targets: &mut Targets) -> Result<Vec<SortKey>> {
        let mut keys = Vec::with_capacity(items.len());
        for item in items {
            let by = match self.output_position(&item.by, targets)? {
                Some(at) => {
                    self.resolve_one(targets, at)?;
                    self.sortable_by(&targets.expressions[at], item)?;
                    SortBy::Column(at)
                }
                None => {
                    self.reject_constant(&item.by, "ORDER BY")?;
                    let key = self.expression(&item.by)?;
                    let key = self.resolve_unknown(key, item.by.location)?;
                    self.sortable_by(&key, item)?;
                    match targets.expressions.iter().position(|target| *target == key) {
                        Some(at) => SortBy::Column(at),
                        None => SortBy::Expression(key),
                    }
                }
            };
            keys.push(SortKey {
                by,
                descending: item.descending,
                nulls_first: item.nulls_first.unwrap_or(item.descending),
            });
        }
        Ok(keys)
    }

    /// Finds the output column to which a name or number in ORDER BY refers.
    pub(crate) fn output_position(&self, by: &Expr, targets: &Targets) -> Result<Option<usize>> {
        match &by.node {
            Node::Column(path) if path.len() == 1 => {
                self.output_named(&path[0].text, targets, "ORDER BY", by.location)
            }
            Node::Integer(digits) => self
                .output_numbered(digits, targets, "ORDER BY", by.location)
                .map(Some),
            _ => Ok(None),
        }
    }

    fn distinct(
        &mut self,
        distinct: &syntax::Distinct,
        targets: &mut Targets,
        order_by: &mut [SortKey],
        sorted: &[SortItem],
    ) -> Result<Distinct> {
        if !matches!(distinct, syntax::Distinct::No) {
            for key in order_by.iter_mut() {
                if let SortBy::Expression(by) = &key.by
                    && let Some(at) = targets.expressions.iter().position(|own| repeats(own, by))
                {
                    key.by = SortBy::Column(at);
                }
            }
        }
        match distinct {
            syntax::Distinct::No => Ok(Distinct::No),
            syntax::Distinct::Rows => {
                for (column, location) in targets.columns.iter().zip(&targets.locations) {
                    self.groupable(&column.ty, *location)?;
                }
                let outside = order_by
                    .iter()
                    .position(|key| matches!(key.by, SortBy::Expression(_)));
                if let Some(at) = outside {
                    return Err(self.error(
                        SqlState::INVALID_COLUMN_REFERENCE,
                        sorted
                            .get(at)
                            .map_or(Location(0), |item| output::start(&item.by)),
                        "for SELECT DISTINCT, ORDER BY expressions must appear in select list",
                    ));
                }
                Ok(Distinct::Rows)
            }
            syntax::Distinct::On(list) => self.distinct_on(list, targets, order_by),
        }
    }

    fn distinct_on(
        &mut self,
        list: &[Expr],
        targets: &mut Targets,
        order_by: &[SortKey],
    ) -> Result<Distinct> {
        let mut keys = Vec::with_capacity(list.len());
        for expr in list {
            let key = match self.output_position(expr, targets)? {
                Some(at) => {
                    self.resolve_one(targets, at)?;
                    self.copy_of(&targets.expressions[at])?
                }
                None => {
                    self.reject_constant(expr, "DISTINCT ON")?;
                    let key = self.expression(expr)?;
                    let key = self.resolve_unknown(key, expr.location)?;
                    let mut sorted = order_by.iter().map(|sort| match &sort.by {
                        SortBy::Column(at) => &targets.expressions[*at],
                        SortBy::Expression(by) => by,
                    });
                    match sorted.find(|by| repeats(by, &key)) {
                        Some(by) if *by != key => self.copy_of(by)?,
                        _ => key,
                    }
                }
            };
            self.groupable(&key.ty, expr.location)?;
            if !keys.contains(&key) {
                keys.push(key);
            }
        }
        let sorted = |key: &SortKey| match &key.by {
            SortBy::Column(at) => keys.contains(&targets.expressions[*at]),
            SortBy::Expression(by) => keys.contains(by),
        };
        let leading = order_by.iter().take_while(|key| sorted(key)).count();
        if leading < keys.len() && leading < order_by.len() {
            return Err(self.error(
                SqlState::INVALID_COLUMN_REFERENCE,
                list.first().map_or(Location(0), |expr| expr.location),
                "SELECT DISTINCT ON expressions must match initial ORDER BY expressions",
            ));
        }
        Ok(Distinct::On(keys))
    }

    pub(crate) fn limits(
        &mut self,
        query: &Query,
    ) -> Result<(Option<Expression>, Option<Expression>)> {
        let before = self.enter_clause(Clause::Limit);
        let limit = self.limit(query.limit.as_ref(), "LIMIT");
        let offset = self.limit(query.offset.as_ref(), "OFFSET");
        self.enter_clause(before);
        Ok((limit?, offset?))
    }

    fn limit(&mut self, expr: Option<&Expr>, what: &str) -> Result<Option<Expression>> {
        let Some(expr) = expr else {
            return Ok(None);
        };
        let value = self.whole_number(expr, what)?;
        let mut has_column = false;
        pyql_expression::visit::columns(&value, &mut |relation, _| {
            let scope = self.scopes.last();
            has_column |= scope.is_some_and(|scope| scope.relations.contains(&relation));
        });
        if has_column {
            return Err(self.error(
                SqlState::INVALID_COLUMN_REFERENCE,
                expr.location,
                format!("argument of {what} must not contain variables"),
            ));
        }
        Ok(Some(value))
    }
}

/// Returns the clause because of which the rows of a SELECT cannot be locked.
fn summarising_clause(select: &Select, grouped: bool, targets: &Targets) -> Option<&'static str> {
    if !matches!(select.distinct, syntax::Distinct::No) {
        Some("DISTINCT clause")
    } else if !select.group_by.items.is_empty() {
        Some("GROUP BY clause")
    } else if select.having.is_some() {
        Some("HAVING clause")
    } else if grouped {
        Some("aggregate functions")
    } else {
        let mut expressions = targets.expressions.iter();
        expressions
            .any(visit::contains_window)
            .then_some("window functions")
    }
}
