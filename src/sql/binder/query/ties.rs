//! FETCH … WITH TIES. The query becomes a subquery without a limit. Of its rows, those are kept
//! whose `rank()` is at most the offset plus the count.

use pyql_base::error::{Error, Result, SqlState};
use pyql_expression::expression::{Expression, ExpressionKind, Window};
use pyql_expression::function::resolve;
use pyql_expression::query::{Body, Distinct, Query, SortBy, SortKey};
use pyql_expression::query_builder::{of_select, plain};
use pyql_expression::visit;
use pyql_parser::keywords::LockWait;
use pyql_parser::syntax::{self, Location, Node};
use pyql_types::{Type, Value};

use crate::Binder;
use crate::expression::node::boolean;
use crate::write::update::source;

impl Binder<'_> {
    pub(crate) fn with_ties(&mut self, query: Query, written: &syntax::Query) -> Result<Query> {
        check_ties(&query, written)?;
        self.unnoted(|binder| binder.ranked(query, written.location))
    }

    fn ranked(&mut self, mut query: Query, location: Location) -> Result<Query> {
        let count = query.limit.take();
        let offset = query.offset.take();
        let count = count.ok_or_else(|| Error::internal("WITH TIES without a count"))?;
        let mut columns = query.columns.clone();
        let order_by = return_keys(&mut query);
        let untyped = self.take_untyped(&mut query, location)?;
        let inner = self.relation();
        let outer = self.relation();
        let all = |relation, query: &Query| -> Vec<Expression> {
            let columns = query.columns.iter().enumerate();
            columns
                .map(|(at, column)| Expression::column(relation, at, column.ty.clone()))
                .collect()
        };
        let mut projection = all(inner, &query);
        let rank = Expression::column(outer, projection.len(), Type::Int8);
        let mut result = all(outer, &query);
        projection.push(rank_by(&order_by, &projection)?);
        self.note_fields(inner, &query);
        let ranked = of_select(plain(projection, vec![source(inner, query, false)], None));
        self.note_fields(outer, &ranked);
        let (filter, limit) = self.rank_bounds(rank, &count, offset.as_ref(), location)?;
        let order_by = order_by.into_iter().map(|key| match key.by {
            SortBy::Column(at) => SortKey {
                by: SortBy::Expression(result[at].clone()),
                ..key
            },
            SortBy::Expression(_) => key,
        });
        let order_by = order_by.collect();
        result.truncate(columns.len());
        for (at, value) in untyped {
            result[at] = value;
        }
        for (column, value) in columns.iter_mut().zip(&result) {
            column.ty = value.ty.clone();
        }
        Ok(Query {
            order_by,
            limit: Some(limit),
            offset,
            columns,
            ..of_select(plain(
                result,
                vec![source(outer, ranked, false)],
                Some(filter),
            ))
        })
    }

    /// Takes the literals and parameters out of a select list whose types the statement around
    /// it will determine. Those of VALUES become text.
    fn take_untyped(
        &mut self,
        query: &mut Query,
        location: Location,
    ) -> Result<Vec<(usize, Expression)>> {
        let mut untyped = Vec::new();
        for (at, column) in query.columns.iter_mut().enumerate() {
            if column.ty != Type::Unknown {
                continue;
            }
            column.ty = Type::Text;
            match &mut query.body {
                Body::Select(select) => {
                    let null = Expression::constant(Value::Null, Type::Text);
                    untyped.push((at, std::mem::replace(&mut select.projection[at], null)));
                }
                Body::Values(rows) => {
                    for row in rows {
                        row[at] = self.resolve_unknown(row[at].clone(), location)?;
                    }
                }
                Body::SetOperation { .. } => {}
            }
        }
        Ok(untyped)
    }

    /// Returns the condition on the rank, and a LIMIT that deals with counts below one.
    fn rank_bounds(
        &mut self,
        mut rank: Expression,
        count: &Expression,
        offset: Option<&Expression>,
        location: Location,
    ) -> Result<(Expression, Expression)> {
        let zero = Expression::constant(Value::Int(0), Type::Int8);
        if let Some(offset) = offset {
            let offset = Expression {
                kind: ExpressionKind::Extreme {
                    greatest: true,
                    arguments: vec![self.copy_of(offset)?, zero.clone()],
                },
                ty: Type::Int8,
            };
            rank = self.apply("-", rank, offset, location)?;
        }
        let compared = self.copy_of(count)?;
        let tested = self.copy_of(count)?;
        let filter = boolean(ExpressionKind::IsTruth {
            operand: Box::new(self.apply("<=", rank, compared, location)?),
            value: Some(false),
            negated: true,
        });
        let limit = Expression {
            kind: ExpressionKind::Case {
                operand: None,
                branches: vec![(self.apply("<=", tested, zero, location)?, count.clone())],
                otherwise: None,
            },
            ty: Type::Int8,
        };
        Ok((filter, limit))
    }
}

fn check_ties(query: &Query, written: &syntax::Query) -> Result<()> {
    let refused = |message| Err(Error::new(SqlState::SYNTAX_ERROR, message));
    if query.order_by.is_empty() {
        return refused("WITH TIES cannot be specified without ORDER BY clause");
    }
    if query
        .locks
        .iter()
        .any(|lock| lock.wait == LockWait::SkipLocked)
    {
        return refused("SKIP LOCKED and WITH TIES options cannot be used together");
    }
    if written
        .limit
        .as_ref()
        .is_some_and(|limit| limit.node == Node::Null)
    {
        let message = "row count cannot be null in FETCH FIRST ... WITH TIES clause";
        return Err(Error::new(SqlState::INVALID_ROW_COUNT_IN_LIMIT, message));
    }
    if !query.locks.is_empty() {
        return Err(Error::unsupported("WITH TIES in a query that locks rows"));
    }
    if query
        .limit
        .iter()
        .chain(&query.offset)
        .any(visit::is_volatile)
    {
        Err(Error::unsupported(
            "WITH TIES with a volatile count or offset",
        ))
    } else {
        Ok(())
    }
}

/// Makes the keys of ORDER BY columns of the result, and returns them. The query stays sorted
/// only for DISTINCT ON.
fn return_keys(query: &mut Query) -> Vec<SortKey> {
    if let Body::Select(select) = &mut query.body {
        for key in &mut query.order_by {
            if let SortBy::Expression(by) = &key.by {
                select.projection.push(by.clone());
                key.by = SortBy::Column(select.projection.len() - 1);
            }
        }
        let added = select.projection[query.columns.len()..].to_vec();
        let added = of_select(plain(added, Vec::new(), None)).columns;
        query.columns.extend(added);
        if matches!(select.distinct, Distinct::On(_)) {
            return query.order_by.clone();
        }
    }
    std::mem::take(&mut query.order_by)
}

fn rank_by(keys: &[SortKey], columns: &[Expression]) -> Result<Expression> {
    let key = |key: &SortKey| match &key.by {
        SortBy::Column(at) => (columns[*at].clone(), key.descending, key.nulls_first),
        SortBy::Expression(by) => (by.clone(), key.descending, key.nulls_first),
    };
    Ok(Expression {
        kind: ExpressionKind::Window(Box::new(Window {
            function: resolve::function("rank", &[])?.function,
            arguments: Vec::new(),
            filter: None,
            partition_by: Vec::new(),
            order_by: keys.iter().map(key).collect(),
            frame: None,
        })),
        ty: Type::Int8,
    })
}
