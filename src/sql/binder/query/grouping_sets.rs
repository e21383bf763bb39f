//! GROUP BY with several grouping sets: GROUPING SETS, ROLLUP and CUBE.
//!
//! The query is rewritten to constructs that every engine supports. A
//! CTE has its FROM and WHERE. For each grouping set, a grouped SELECT over
//! this table returns the keys (NULL if they are not in the set), the
//! aggregates and the values of GROUPING. UNION ALL combines these, and the
//! select list, HAVING, window functions and ORDER BY are applied to the
//! result. If one set has all keys, as with ROLLUP and CUBE, the CTE is
//! already grouped by them where possible, so that the rows are read only once.

use std::collections::BTreeSet;

use pyql_base::error::{Error, Result, SqlState};
use pyql_expression::evaluate::walk;
use pyql_expression::expression::{Expression, ExpressionKind};
use pyql_expression::query::{
    Body, CommonTable, Distinct, From, OutputColumn, Query, RelationId, Select, SortBy, SortKey,
};
use pyql_expression::visit;
use pyql_parser::keywords::SetOperator;
use pyql_parser::syntax::{Expr, GroupBy, GroupItem, Location};
use pyql_types::{Type, Value};

use super::targets::Targets;
use crate::Binder;
use crate::call::partial_aggregate::split;

/// The maximum number of grouping sets in a query and of keys in a CUBE, as in
/// PostgreSQL.
const MAX_SETS: usize = 4096;
const MAX_CUBE: usize = 12;

/// The maximum number of arguments of GROUPING, which become the bits of an
/// int4.
const MAX_GROUPING: usize = 31;

/// The grouping keys and sets of a query.
pub(crate) struct Grouping {
    pub(crate) keys: Vec<Expression>,
    /// Each set has positions in `keys`. A plain GROUP BY is a single set.
    pub(crate) sets: Vec<Vec<usize>>,
}

impl Grouping {
    /// Returns the keys that all sets contain.
    pub(crate) fn common(&self) -> Vec<Expression> {
        let positions = 0..self.keys.len();
        let everywhere = positions.filter(|at| self.sets.iter().all(|set| set.contains(at)));
        everywhere.map(|at| self.keys[at].clone()).collect()
    }
}

impl Binder<'_> {
    /// Binds the keys and sets of a GROUP BY clause.
    pub(crate) fn grouping(
        &mut self,
        group_by: &GroupBy,
        targets: &mut Targets,
    ) -> Result<Grouping> {
        let mut keys = Vec::new();
        let mut sets = vec![Vec::new()];
        for item in &group_by.items {
            let further = self.item_sets(item, &mut keys, targets)?;
            if sets.len().saturating_mul(further.len()) > MAX_SETS {
                return Err(too_many_sets());
            }
            let crossed = sets.iter().flat_map(|set: &Vec<usize>| {
                further.iter().map(|more| [set.as_slice(), more].concat())
            });
            sets = crossed.collect();
        }
        for set in &mut sets {
            set.sort_unstable();
            set.dedup();
        }
        // PostgreSQL takes equal columns for different keys, of which a set may have only one.
        let is_repeated = |at: &usize| {
            let mut earlier = targets.grouped.range(..*at);
            earlier.any(|other| targets.expressions[*other] == targets.expressions[*at])
        };
        if sets.len() > 1 && targets.grouped.iter().any(is_repeated) {
            return Err(Error::unsupported(
                "grouping sets over two equal output columns",
            ));
        }
        if group_by.distinct {
            let mut seen = BTreeSet::new();
            sets.retain(|set| seen.insert(set.clone()));
        }
        Ok(Grouping { keys, sets })
    }

    fn item_sets(
        &mut self,
        item: &GroupItem,
        keys: &mut Vec<Expression>,
        targets: &mut Targets,
    ) -> Result<Vec<Vec<usize>>> {
        match item {
            GroupItem::Keys(list) => Ok(vec![self.group_keys(list, keys, targets)?]),
            GroupItem::Rollup(lists) => {
                let parts = self.key_lists(lists, keys, targets)?;
                let lengths = (0..=parts.len()).rev();
                Ok(lengths.map(|length| parts[..length].concat()).collect())
            }
            GroupItem::Cube(lists) => {
                if lists.len() > MAX_CUBE {
                    return Err(Error::new(
                        SqlState::TOO_MANY_COLUMNS,
                        format!("CUBE is limited to {MAX_CUBE} elements"),
                    ));
                }
                let parts = self.key_lists(lists, keys, targets)?;
                let chosen = |mask: usize| {
                    let parts = parts.iter().enumerate();
                    let parts = parts.filter(|(at, _)| mask >> at & 1 == 1);
                    parts.flat_map(|(_, part)| part.clone()).collect()
                };
                Ok((0..1 << parts.len()).rev().map(chosen).collect())
            }
            GroupItem::Sets(items) => {
                let mut sets = Vec::new();
                for item in items {
                    sets.extend(self.item_sets(item, keys, targets)?);
                    if sets.len() > MAX_SETS {
                        return Err(too_many_sets());
                    }
                }
                Ok(sets)
            }
        }
    }

    fn key_lists(
        &mut self,
        lists: &[Vec<Expr>],
        keys: &mut Vec<Expression>,
        targets: &mut Targets,
    ) -> Result<Vec<Vec<usize>>> {
        let lists = lists.iter();
        lists
            .map(|list| self.group_keys(list, keys, targets))
            .collect()
    }

    fn group_keys(
        &mut self,
        list: &[Expr],
        keys: &mut Vec<Expression>,
        targets: &mut Targets,
    ) -> Result<Vec<usize>> {
        let mut positions = Vec::with_capacity(list.len());
        for expr in list {
            let key = self.group_key(expr, targets)?;
            let known = keys.iter().position(|other| *other == key);
            positions.push(known.unwrap_or(keys.len()));
            if known.is_none() {
                keys.push(key);
            }
        }
        Ok(positions)
    }

    /// Binds GROUPING(…). Its arguments are checked when the keys are known.
    pub(crate) fn grouping_call(
        &mut self,
        list: &[Expr],
        location: Location,
    ) -> Result<Expression> {
        let clause = self.scopes.last().map(|scope| scope.clause);
        if let Some(what) = clause.and_then(|clause| clause.forbids_aggregates()) {
            return Err(self.error(
                SqlState::GROUPING_ERROR,
                location,
                format!("grouping operations are not allowed in {what}"),
            ));
        }
        if list.len() > MAX_GROUPING {
            return Err(self.error(
                SqlState::TOO_MANY_ARGUMENTS,
                location,
                "GROUPING must have fewer than 32 arguments",
            ));
        }
        // Columns in the arguments need not be grouping keys themselves.
        let before = match self.scopes.last_mut() {
            Some(scope) => std::mem::replace(&mut scope.in_aggregate, true),
            None => false,
        };
        let keys = self.expressions(list);
        if let Some(scope) = self.scopes.last_mut() {
            scope.in_aggregate = before;
            scope.aggregates = true;
        }
        Ok(Expression {
            kind: ExpressionKind::Grouping(keys?),
            ty: Type::Int4,
        })
    }

    /// Replaces GROUPING by 0 in a query with a single grouping set, since all
    /// its bits are 0.
    pub(crate) fn settle_grouping(
        &self,
        expression: &mut Expression,
        keys: &[Expression],
    ) -> Result<()> {
        if let ExpressionKind::Grouping(asked) = &expression.kind {
            if asked.iter().any(|key| !keys.contains(key)) {
                return Err(not_a_key());
            }
            *expression = Expression::constant(Value::Int(0), Type::Int4);
            return Ok(());
        }
        let mut outcome = Ok(());
        walk::each_child(expression, &mut |child| {
            if outcome.is_ok() {
                outcome = self.settle_grouping(child, keys);
            }
        });
        outcome
    }

    /// Rewrites a SELECT with several grouping sets to one without them and a
    /// CTE.
    pub(crate) fn spread(
        &mut self,
        select: Select,
        grouping: &Grouping,
        order_by: &mut [SortKey],
    ) -> Result<(Select, CommonTable)> {
        let scope = self.scopes.last();
        let own = scope.map(|scope| scope.relations.iter().copied().collect());
        let around = self.scopes.iter().flat_map(|scope| &scope.relations);
        let mut spread = GroupingRewrite {
            grouping,
            own: own.unwrap_or_default(),
            known: around.copied().collect(),
            top: self.relation(),
            subexpressions: Vec::new(),
        };
        let mut projection = select.projection;
        let mut having = select.having;
        let mut distinct = select.distinct;
        projection
            .iter_mut()
            .try_for_each(|e| spread.replace_with_group_columns(e, false))?;
        having
            .iter_mut()
            .try_for_each(|e| spread.replace_with_group_columns(e, false))?;
        if let Distinct::On(keys) = &mut distinct {
            keys.iter_mut()
                .try_for_each(|e| spread.replace_with_group_columns(e, false))?;
        }
        for key in order_by {
            if let SortBy::Expression(by) = &mut key.by {
                spread.replace_with_group_columns(by, false)?;
            }
        }
        let groups = spread.group_in_source();
        let keys = groups.as_ref().map_or(&[][..], |_| &grouping.keys);
        let columns = groups.unwrap_or_else(|| spread.source_columns());
        let common = CommonTable {
            id: self.common(),
            name: "source".to_owned(),
            query: source(select.from, select.filter, &columns, keys),
            recursive: false,
            materialized: Some(true),
        };
        let mut arms = Vec::with_capacity(grouping.sets.len());
        for set in &grouping.sets {
            let relation = self.relation();
            arms.push(spread.query_for_set(set, relation, &common, &columns)?);
        }
        let united = arms.into_iter().reduce(unite);
        let united = united.ok_or_else(|| Error::internal("no grouping set"))?;
        let select = Select {
            distinct,
            projection,
            from: vec![From::Subquery {
                relation: spread.top,
                query: Box::new(united),
                alias: "grouped".to_owned(),
                lateral: false,
            }],
            filter: having,
            group_by: Vec::new(),
            grouped: false,
            having: None,
        };
        Ok((select, common))
    }
}

/// The state while the parts of a query that are evaluated over its groups are
/// rewritten.
struct GroupingRewrite<'a> {
    grouping: &'a Grouping,
    /// The relations of the query's own FROM. `known` also has those of all
    /// outer queries.
    own: BTreeSet<RelationId>,
    known: BTreeSet<RelationId>,
    /// The relation that contains the groups.
    top: RelationId,
    /// The columns of `top`, as expressions over the query's FROM.
    subexpressions: Vec<Expression>,
}

impl GroupingRewrite<'_> {
    /// Replaces grouping keys, aggregates and similar parts by the columns of
    /// `top`.
    fn replace_with_group_columns(
        &mut self,
        expression: &mut Expression,
        in_subquery: bool,
    ) -> Result<()> {
        let is_key = self.grouping.keys.contains(expression);
        let is_extracted = match &expression.kind {
            _ if is_key => true,
            ExpressionKind::Aggregate(_) => !in_subquery || self.is_own_aggregate(expression),
            ExpressionKind::Grouping(asked) => {
                if asked.iter().any(|key| !self.grouping.keys.contains(key)) {
                    return Err(not_a_key());
                }
                true
            }
            ExpressionKind::Column { relation, .. } => self.own.contains(relation),
            _ => false,
        };
        if is_extracted {
            let position = self
                .subexpressions
                .iter()
                .position(|subexpression| subexpression == expression);
            let position = position.unwrap_or(self.subexpressions.len());
            let column = Expression::column(self.top, position, expression.ty.clone());
            let subexpression = std::mem::replace(expression, column);
            if position == self.subexpressions.len() {
                self.subexpressions.push(subexpression);
            }
            return Ok(());
        }
        let mut outcome = Ok(());
        walk::each_child(expression, &mut |child| {
            if outcome.is_ok() {
                outcome = self.replace_with_group_columns(child, in_subquery);
            }
        });
        if let Some(query) = visit::subquery_mut(expression) {
            visit::expressions_mut(query, &mut |part| {
                if outcome.is_ok() {
                    outcome = self.replace_with_group_columns(part, true);
                }
            });
        }
        outcome
    }

    /// Whether an aggregate within a subquery belongs to this query.
    fn is_own_aggregate(&self, expression: &Expression) -> bool {
        let mut own = false;
        let mut inner = false;
        visit::columns(expression, &mut |relation, _| {
            own |= self.own.contains(&relation);
            inner |= !self.known.contains(&relation);
        });
        own && !inner
    }

    /// Changes the aggregates so that they combine the groups of all keys. Returns the columns of
    /// these groups, or `None` if the rows themselves are needed.
    fn group_in_source(&mut self) -> Option<Vec<Expression>> {
        let Grouping { keys, sets } = self.grouping;
        let is_plain = |key: &Expression| {
            let mut columns = Vec::new();
            collect(key, &self.own, &mut columns);
            let has_subquery = visit::any(key, &mut |part| visit::subquery(part).is_some());
            !columns.is_empty() && !has_subquery && !visit::is_volatile(key)
        };
        let has_all_keys = |set: &Vec<usize>| set.len() == keys.len();
        if sets.len() < 2 || keys.is_empty() || !sets.iter().any(has_all_keys) {
            return None;
        }
        let mut columns = keys.iter().all(is_plain).then(|| keys.clone())?;
        let mut subexpressions = self.subexpressions.clone();
        for subexpression in &mut subexpressions {
            if keys.contains(subexpression)
                || matches!(subexpression.kind, ExpressionKind::Grouping(_))
            {
                continue;
            }
            let mut is_own = true;
            visit::columns(subexpression, &mut |relation, _| {
                is_own &= self.own.contains(&relation)
            });
            let split = split(subexpression)?;
            if !is_own {
                return None;
            }
            *subexpression = split.total;
            for partial in split.partial {
                if !columns.contains(&partial) {
                    columns.push(partial);
                }
            }
        }
        self.subexpressions = subexpressions;
        Some(columns)
    }

    /// Returns the columns of FROM to which the subexpressions and keys refer.
    fn source_columns(&self) -> Vec<Expression> {
        // Volatile keys are evaluated once for all sets.
        let keys = self.grouping.keys.iter();
        let mut columns: Vec<Expression> = keys
            .filter(|key| visit::is_volatile(key))
            .cloned()
            .collect();
        for subexpression in self.subexpressions.iter().chain(&self.grouping.keys) {
            collect(subexpression, &self.own, &mut columns);
        }
        if columns.is_empty() {
            columns.push(Expression::constant(Value::Int(1), Type::Int4));
        }
        columns
    }

    /// Builds the grouped query for one set.
    fn query_for_set(
        &self,
        set: &[usize],
        relation: RelationId,
        common: &CommonTable,
        columns: &[Expression],
    ) -> Result<Query> {
        let over = |expression: &Expression| {
            let mut changed = expression.clone();
            over_source(&mut changed, relation, columns);
            changed
        };
        let mut group_by: Vec<Expression> = Vec::new();
        for at in set {
            group_by.push(over(&self.grouping.keys[*at]));
        }
        let mut projection = Vec::with_capacity(self.subexpressions.len());
        for subexpression in &self.subexpressions {
            let key = self
                .grouping
                .keys
                .iter()
                .position(|key| key == subexpression);
            projection.push(match (&subexpression.kind, key) {
                (_, Some(at)) if !set.contains(&at) => {
                    Expression::constant(Value::Null, subexpression.ty.clone())
                }
                (ExpressionKind::Grouping(asked), _) => self.bits(asked, set),
                (ExpressionKind::Column { .. }, None) => {
                    // This column is determined by a primary key that is in
                    // every set.
                    group_by.push(over(subexpression));
                    over(subexpression)
                }
                _ => over(subexpression),
            });
        }
        let types = projection
            .iter()
            .map(|subexpression| subexpression.ty.clone());
        let columns = named(types);
        Ok(plain(
            Select {
                distinct: Distinct::No,
                projection,
                from: vec![From::Common {
                    relation,
                    common: common.id,
                    alias: common.name.clone(),
                }],
                filter: None,
                group_by,
                grouped: true,
                having: None,
            },
            columns,
        ))
    }

    /// Returns the value of GROUPING for a set: one bit for each argument,
    /// which is 1 if the set lacks this key. The last argument is the lowest
    /// bit.
    fn bits(&self, asked: &[Expression], set: &[usize]) -> Expression {
        let bits = asked.iter().fold(0_i64, |bits, asked| {
            let at = self.grouping.keys.iter().position(|key| key == asked);
            let has = at.is_some_and(|at| set.contains(&at));
            bits << 1 | i64::from(!has)
        });
        Expression::constant(Value::Int(bits), Type::Int4)
    }
}

fn collect(expression: &Expression, own: &BTreeSet<RelationId>, found: &mut Vec<Expression>) {
    if let ExpressionKind::Column { relation, .. } = &expression.kind
        && own.contains(relation)
        && !found.contains(expression)
    {
        found.push(expression.clone());
    }
    visit::children(expression, &mut |child| collect(child, own, found));
    if let Some(query) = visit::subquery(expression) {
        visit::expressions(query, &mut |part| collect(part, own, found));
    }
}

/// Replaces columns of FROM by those of the CTE.
fn over_source(expression: &mut Expression, relation: RelationId, columns: &[Expression]) {
    if let Some(at) = columns.iter().position(|column| column == expression) {
        *expression = Expression::column(relation, at, expression.ty.clone());
        return;
    }
    walk::each_child(expression, &mut |child| {
        over_source(child, relation, columns);
    });
    if let Some(query) = visit::subquery_mut(expression) {
        visit::expressions_mut(query, &mut |part| over_source(part, relation, columns));
    }
}

/// Builds the query of the CTE: FROM and WHERE, with the columns that
/// the groups need. With `keys` it is grouped.
fn source(
    from: Vec<From>,
    filter: Option<Expression>,
    columns: &[Expression],
    keys: &[Expression],
) -> Query {
    let types = columns.iter().map(|column| column.ty.clone());
    plain(
        Select {
            distinct: Distinct::No,
            projection: columns.to_vec(),
            from,
            filter,
            group_by: keys.to_vec(),
            grouped: !keys.is_empty(),
            having: None,
        },
        named(types),
    )
}

fn unite(left: Query, right: Query) -> Query {
    let columns = left.columns.clone();
    Query {
        columns,
        body: Body::SetOperation {
            operator: SetOperator::Union,
            all: true,
            left: Box::new(left),
            right: Box::new(right),
        },
        ..Query::nothing()
    }
}

fn plain(select: Select, columns: Vec<OutputColumn>) -> Query {
    Query {
        body: Body::Select(Box::new(select)),
        columns,
        ..Query::nothing()
    }
}

fn named(types: impl Iterator<Item = Type>) -> Vec<OutputColumn> {
    let column = |(at, ty)| OutputColumn {
        name: format!("column{}", at + 1),
        ty,
        collation: Default::default(),
        origin: None,
        domain: None,
    };
    types.enumerate().map(column).collect()
}

fn not_a_key() -> Error {
    Error::new(
        SqlState::GROUPING_ERROR,
        "arguments to GROUPING must be grouping expressions of the associated query level",
    )
}

fn too_many_sets() -> Error {
    Error::new(
        SqlState::STATEMENT_TOO_COMPLEX,
        format!("too many grouping sets present (maximum {MAX_SETS})"),
    )
}
