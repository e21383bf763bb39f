//! Turns a join with a UNION ALL into a UNION ALL of joins, each with its own order and indexes.

use std::collections::{BTreeMap, BTreeSet};

use pyql_expression::evaluate::is_known_early;
use pyql_expression::expression::{Expression, ExpressionKind};
use pyql_expression::query::{Body, Distinct, From, Query, RelationId, SortBy, SortKey};
use pyql_expression::query_builder::{of_select, plain};
use pyql_expression::visit;
use pyql_parser::keywords::SetOperator;
use pyql_types::{Type, Value};

use super::Attempt;
use crate::entries::set_operation;
use crate::join::{Join, relation_of};
use crate::native::aggregate_class;
use crate::planning::{has_part, sort_keys};
use crate::rewrite::subqueries::only_filters;
use crate::subquery_order::sorted_items;
use crate::terms::{mentioned, relations};
use crate::unions::{operands, select_of};
use crate::unplanned::joins::set_relation;

/// The maximum number of copies of a join.
const OPERANDS_MAX: usize = 32;

pub(super) fn rewrite(query: &mut Query, attempt: &mut Attempt<'_>) -> Option<Vec<RelationId>> {
    let select = select_of(query)?;
    let items = Join::of(select)?.items;
    // This item stays as it is, and so shows whether a copy has got a plan.
    let partner = items
        .iter()
        .find(|item| matches!(item.from, From::Table { .. } | From::Common { .. }))?
        .relation;
    let mut inner = items.iter().filter(|item| item.on.is_none());
    let (union, operands) =
        inner.find_map(|item| Some((item.relation, plain_operands(item.from)?)))?;
    let own: BTreeSet<_> = items.iter().map(|item| item.relation).collect();
    if !sorted_items(query).is_disjoint(&own) || !attempt.is_due() {
        return None;
    }
    let mut join = of_select(plain(
        Vec::new(),
        select.from.clone(),
        select.filter.clone(),
    ));
    if let Some((order, rows)) = first_rows(query, attempt) {
        join.order_by = order;
        join.limit = Some(Expression::constant(Value::Int(rows), Type::Int8));
    }
    let relation = attempt.new_relation();
    let columns = replace_from(query, &own, relation);
    join.columns = of_select(plain(columns.clone(), Vec::new(), None)).columns;
    if let Body::Select(select) = &mut join.body {
        select.projection = columns;
    }
    let mut partners = Vec::new();
    let copies = operands.iter().map(|operand| {
        let renamed: BTreeMap<_, _> = own
            .iter()
            .map(|relation| (*relation, attempt.new_relation()))
            .collect();
        partners.push(renamed[&partner]);
        copy_for(&join, (union, operand), &renamed)
    });
    let joined = copies.reduce(|left, right| set_operation(SetOperator::Union, left, right))?;
    if let Body::Select(select) = &mut query.body {
        // Unlike DISTINCT, grouping reads all rows first, and so lets each copy have hash tables.
        let are_columns = select.projection.iter().all(|expression| {
            matches!(expression.kind, ExpressionKind::Column { relation: of, .. } if of == relation)
                && aggregate_class(&expression.ty)
        });
        if select.distinct == Distinct::Rows
            && !select.grouped
            && are_columns
            && query.limit.is_none()
        {
            (select.distinct, select.grouped) = (Distinct::No, true);
            select.group_by = select.projection.clone();
        }
        select.from.push(From::Subquery {
            relation,
            query: Box::new(joined),
            alias: "joined".to_owned(),
            lateral: false,
        });
    }
    Some(partners)
}

/// The operands of a UNION ALL in FROM, if they only join and filter.
fn plain_operands(item: &From) -> Option<Vec<Query>> {
    let From::Subquery { query, .. } = item else {
        return None;
    };
    let all = operands(query);
    let is_plain = |operand: &&Query| {
        only_filters(operand).is_some_and(|select| {
            let mut columns = select.projection.iter().zip(&query.columns);
            columns.all(|(expression, column)| {
                expression.ty == column.ty
                    || expression.ty.same_base(&column.ty)
                        && !matches!(expression.ty, Type::Char(_))
            })
        })
    };
    ((2..=OPERANDS_MAX).contains(&all.len()) && all.iter().all(is_plain))
        .then(|| all.into_iter().cloned().collect())
}

/// The order and the number of the joined rows that decide the result, if some are enough.
fn first_rows(query: &Query, attempt: &Attempt<'_>) -> Option<(Vec<SortKey>, i64)> {
    let select =
        select_of(query).filter(|select| !select.grouped && select.distinct == Distinct::No)?;
    if has_part(query, |part| {
        part.is_window() || part.is_set_call() || visit::contains_aggregate(part)
    }) {
        return None;
    }
    let own = visit::relations_of(&select.from);
    let order = query
        .order_by
        .iter()
        .zip(sort_keys(query, select))
        .map(|(key, by)| {
            relations(by).filter(|used| used.is_subset(&own))?;
            Some(SortKey {
                by: SortBy::Expression(by.clone()),
                ..*key
            })
        });
    Some((
        order.collect::<Option<_>>()?,
        attempt.values.rows_needed(query)?,
    ))
}

/// Removes FROM and WHERE. Returns the columns of `items` that the rest of the query uses, which it
/// now expects from `relation`.
fn replace_from(
    query: &mut Query,
    items: &BTreeSet<RelationId>,
    relation: RelationId,
) -> Vec<Expression> {
    if let Body::Select(select) = &mut query.body {
        (select.from, select.filter) = (Vec::new(), None);
    }
    let mut columns: Vec<Expression> = Vec::new();
    // A CTE cannot use the items, but may have a copy of them with the same ids.
    let with = std::mem::take(&mut query.with);
    visit::each_expression_mut(query, &mut |part| {
        if matches!(&part.kind, ExpressionKind::Column { relation, .. } if items.contains(relation))
        {
            let known = columns.iter().position(|column| column == part);
            let column = known.unwrap_or(columns.len());
            columns.extend(known.is_none().then(|| part.clone()));
            part.kind = ExpressionKind::Column { relation, column };
        }
    });
    query.with = with;
    columns
}

/// The join with one operand in place of the union, and with new ids for its items.
fn copy_for(
    join: &Query,
    (union, operand): (RelationId, &Query),
    renamed: &BTreeMap<RelationId, RelationId>,
) -> Query {
    let mut copy = join.clone();
    let values = select_of(operand).map_or(&[][..], |select| &select.projection);
    // The operand can be merged into the join only without its constants, and with its own types.
    let mut adapt = |part: &mut Expression| {
        if let ExpressionKind::Column { relation, column } = part.kind
            && relation == union
        {
            let value = &values[column];
            part.ty = value.ty.clone();
            if is_known_early(value) {
                part.kind = value.kind.clone();
            }
        }
    };
    visit::own_expressions_mut(&mut copy, &mut |expression| {
        visit::each_part_mut(expression, &mut adapt)
    });
    copy.order_by
        .retain(|key| matches!(&key.by, SortBy::Expression(by) if !mentioned(by).is_empty()));
    visit::each_expression_mut(&mut copy, &mut |part| {
        if let ExpressionKind::Column { relation, .. } = &mut part.kind
            && let Some(new) = renamed.get(relation)
        {
            *relation = *new;
        }
    });
    let mut rename = |item: &mut From| {
        if let From::Subquery {
            relation, query, ..
        } = item
            && *relation == union
        {
            **query = operand.clone();
        }
        if let Some(relation) = relation_of(item) {
            set_relation(item, renamed[&relation]);
        }
    };
    if let Body::Select(select) = &mut copy.body {
        select
            .from
            .iter_mut()
            .for_each(|source| visit::each_item_mut(source, &mut rename));
    }
    copy
}
