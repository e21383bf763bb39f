//! Converts writing and locking statements to the queries that find their rows.
//!
//! An UPDATE or DELETE becomes a SELECT of the rows that it changes. A query
//! with FOR UPDATE also returns the keys of the rows to lock. New values are
//! computed in this process if they need nothing but the row, and otherwise by
//! the query.

use std::sync::Arc;

use pyql_base::error::{Error, Result};
use pyql_catalog::schema::Table;
use pyql_expression::evaluate::{is_evaluable, walk};
use pyql_expression::expression::{Expression, ExpressionKind};
use pyql_expression::query::{Body, Distinct, From, OutputColumn, Query, RelationId};
use pyql_expression::query_builder::{of_select, plain, whole_row};
use pyql_expression::visit;

use crate::barrier;
use crate::statement::{Delete, Returning, Update};

/// The query and other data with which an UPDATE or DELETE is evaluated.
#[derive(Clone, Debug)]
pub struct Evaluation {
    /// The query for the target's whole row, followed by `computed` and `others`.
    pub query: Arc<Query>,
    /// The positions of the columns whose new values the query returns, in that
    /// order.
    pub computed: Vec<usize>,
    /// The columns of other relations that RETURNING or the assignments
    /// evaluated in this process need.
    pub others: Vec<(RelationId, usize)>,
}

/// Returns the evaluation of an UPDATE.
pub fn of_update(update: &Update) -> Result<Evaluation> {
    let own =
        |expression: &Expression| is_evaluable(expression) && only(expression, update.relation);
    let by_query: Vec<&(usize, Expression)> = update
        .set
        .iter()
        .filter(|(_, expression)| !own(expression))
        .collect();
    let target = WriteTarget {
        table: &update.table,
        relation: update.relation,
        alias: &update.alias,
        visible: update.visible.as_ref(),
        others: &update.from,
        filter: update.filter.as_ref(),
        returning: update.returning.as_ref(),
    };
    let computed = by_query.iter().map(|(position, _)| *position).collect();
    let expressions = by_query
        .into_iter()
        .map(|(_, expression)| expression.clone())
        .collect();
    target.evaluation(update.with.clone(), computed, expressions)
}

/// Returns the evaluation of a DELETE.
pub fn of_delete(delete: &Delete) -> Result<Evaluation> {
    let target = WriteTarget {
        table: &delete.table,
        relation: delete.relation,
        alias: &delete.alias,
        visible: delete.visible.as_ref(),
        others: &delete.using,
        filter: delete.filter.as_ref(),
        returning: delete.returning.as_ref(),
    };
    target.evaluation(delete.with.clone(), Vec::new(), Vec::new())
}

struct WriteTarget<'a> {
    table: &'a Arc<Table>,
    relation: RelationId,
    alias: &'a str,
    visible: Option<&'a From>,
    others: &'a [From],
    filter: Option<&'a Expression>,
    returning: Option<&'a Returning>,
}

impl WriteTarget<'_> {
    fn evaluation(
        &self,
        with: Vec<pyql_expression::query::CommonTable>,
        computed: Vec<usize>,
        expressions: Vec<Expression>,
    ) -> Result<Evaluation> {
        let returned = self
            .returning
            .map_or(&[][..], |returning| &returning.expressions);
        let others = columns_of_others(self.others, returned);
        let mut projection = whole_row(self.table, self.relation);
        projection.extend(expressions);
        projection.extend(others.iter().map(|(column, _)| column.clone()));
        let mut from = vec![self.visible.cloned().unwrap_or_else(|| From::Table {
            relation: self.relation,
            table: self.table.clone(),
            alias: self.alias.to_owned(),
        })];
        from.extend(self.others.iter().cloned());
        let mut query = of_select(plain(projection, from, self.filter.cloned()));
        query.with = with;
        if self.visible.is_some() {
            barrier::pass_conditions(&mut query);
        }
        let others = others.into_iter().map(|(_, position)| position).collect();
        Ok(Evaluation {
            query: Arc::new(query),
            computed,
            others,
        })
    }
}

/// Returns the columns of other relations that the expressions refer to,
/// without duplicates.
pub fn columns_of_others(
    from: &[From],
    expressions: &[Expression],
) -> Vec<(Expression, (RelationId, usize))> {
    let relations = visit::relations_of(from);
    let mut found: Vec<(Expression, (RelationId, usize))> = Vec::new();
    for expression in expressions {
        visit::part_within(expression, &mut |part| {
            if let ExpressionKind::Column { relation, column } = &part.kind
                && relations.contains(relation)
                && !found
                    .iter()
                    .any(|(_, position)| *position == (*relation, *column))
            {
                found.push((part.clone(), (*relation, *column)));
            }
            false
        });
    }
    found
}

/// Whether all columns in an expression belong to one relation.
fn only(expression: &Expression, relation: RelationId) -> bool {
    walk::all(expression, &mut |part| match &part.kind {
        ExpressionKind::Column {
            relation: named, ..
        } => *named == relation,
        _ => true,
    })
}

/// A relation whose rows a query locks, and the positions of its key in the
/// result.
#[derive(Clone, Debug)]
pub struct LockedKey {
    /// The table whose rows are locked.
    pub table: Arc<Table>,
    /// The id by which expressions refer to the columns of the row.
    pub relation: RelationId,
    /// The position of the lock in [`Query::locks`].
    pub lock: usize,
    /// The result columns that hold the primary key.
    pub positions: Vec<usize>,
}

/// A query without its locking clauses, and the keys in its result that are to be locked.
pub type LockingQuery = (Arc<Query>, Vec<LockedKey>);

/// Extends a query with FOR UPDATE or a similar clause, so that it also returns
/// the keys of the rows that it locks.
pub fn of_locks(query: &Query) -> Result<LockingQuery> {
    let mut query = query.clone();
    let Body::Select(select) = &mut query.body else {
        return Err(Error::unsupported(
            "FOR UPDATE over a set operation or VALUES",
        ));
    };
    if select.grouped || select.distinct != Distinct::No {
        return Err(Error::unsupported(
            "FOR UPDATE with GROUP BY, DISTINCT or aggregates",
        ));
    }
    let sort_only = select.projection.split_off(query.columns.len());
    let width = query.columns.len();
    let mut keys = Vec::new();
    let mut added = Vec::new();
    for (number, lock) in query.locks.iter().enumerate() {
        for relation in &lock.relations {
            let Some(table) = select
                .from
                .iter()
                .find_map(|from| table_of(from, *relation))
            else {
                return Err(Error::unsupported("FOR UPDATE of a subquery or function"));
            };
            // Each partition may have another key.
            let positions = if table.includes_partitions() {
                (0..table.columns.len()).collect()
            } else {
                table.key_positions()
            };
            let first = width + added.len();
            let expressions = positions.iter().map(|position| {
                Expression::column(*relation, *position, table.columns[*position].ty.clone())
            });
            added.extend(expressions);
            let positions = (first..width + added.len()).collect();
            keys.push(LockedKey {
                table: table.clone(),
                relation: *relation,
                lock: number,
                positions,
            });
        }
    }
    for sort in &mut query.order_by {
        if let pyql_expression::query::SortBy::Column(position) = &mut sort.by
            && *position >= width
        {
            *position += added.len();
        }
    }
    for (position, expression) in added.iter().enumerate() {
        let name = format!("k{position}");
        query.columns.push(OutputColumn {
            name,
            ty: expression.ty.clone(),
            collation: Default::default(),
            origin: None,
            domain: None,
        });
    }
    select.projection.extend(added);
    select.projection.extend(sort_only);
    query.locks.clear();
    Ok((Arc::new(query), keys))
}

fn table_of(from: &From, wanted: RelationId) -> Option<&Arc<Table>> {
    match from {
        From::Table {
            relation, table, ..
        } => (*relation == wanted).then_some(table),
        From::Subquery {
            relation, query, ..
        } if *relation == wanted => barrier::table_behind(query),
        From::Join { left, right, .. } => {
            table_of(left, wanted).or_else(|| table_of(right, wanted))
        }
        _ => None,
    }
}
