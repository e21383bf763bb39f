//! Finds queries that need only the first rows of a table in an order: those with ORDER BY and
//! LIMIT, and those whose only aggregates are `min` and `max`.
//!
//! The first sort keys must be columns of one table, also through joins, views and barriers. Each
//! row that is sorted must come from one row of this table, and not depend on its other rows.
//!
//! Not handled: DISTINCT, GROUP BY, windows, CTEs and partitioned tables between the limit and the
//! table, queries that refer to an outer one, and joins with LIMIT but without ORDER BY.

use std::sync::Arc;

use pyql_catalog::schema::Table;
use pyql_expression::expression::{Expression, ExpressionKind};
use pyql_expression::function::Intrinsic;
use pyql_expression::query::{Body, Distinct, From, Query, RelationId, Select, SortBy, SortKey};
use pyql_expression::query_builder::{of_select, plain};
use pyql_expression::visit;
use pyql_parser::keywords::JoinKind;
use pyql_types::fetch::{Condition, FirstRows, Nulls, SortColumn};
use pyql_types::id::TableId;
use pyql_types::{Type, Value};

use super::table_use::is_ordered_alike;
use crate::pages::has_page;
use crate::point::{is_fixed, own_column};

/// The maximum number of sort columns that are pushed down. Each takes up to three searches.
const SORT_COLUMNS_MAX: usize = 3;

/// The first rows of a table in an order. Filters that cannot be pushed down, joins and a
/// transaction's own writes decide how many are needed, so `first.count` is only an estimate.
///
/// Some of the table's rows are enough for the query if `probe` finds a boundary among them, and
/// they include all rows [up to](FirstRows::up_to) this boundary.
#[derive(Clone, Debug)]
pub struct LimitedScan {
    /// The table that is read.
    pub table: TableId,
    /// The order and the number of the rows that are needed.
    pub first: FirstRows,
    /// The query for the sort columns of the last row within the limit. It has the FROM and WHERE
    /// of the limited query with their barriers, and no side effects.
    pub probe: Arc<Query>,
}

/// The limit of a query on one occurrence of a table.
pub(super) struct Limit<'a> {
    table: &'a Arc<Table>,
    /// One for each order, without conditions.
    scans: Vec<LimitedScan>,
}

struct Key<'a> {
    expression: &'a Expression,
    descending: bool,
    nulls_first: bool,
}

impl<'a> Limit<'a> {
    /// `select` is the body of `query`.
    pub(super) fn of(
        query: &'a Query,
        select: &'a Select,
        evaluate: &dyn Fn(&Expression) -> Option<Value>,
    ) -> Option<Limit<'a>> {
        let takes_any_rows = query.order_by.is_empty() && query.offset.is_none();
        let any_order = if takes_any_rows {
            key_columns(select)
        } else {
            Vec::new()
        };
        let (orders, count) = if select.grouped {
            (extremes(query, select)?, 1)
        } else {
            let count = row_count(query, evaluate)?;
            let mut keys = sort_keys(query, select)?;
            keys.extend(any_order.iter().map(|expression| Key {
                expression,
                descending: false,
                nulls_first: false,
            }));
            (vec![keys], count)
        };
        let (table, _) = stored(select, orders.first()?.first()?.expression)?;
        let scans = orders.iter().map(|keys| {
            let columns = keys.iter().take(SORT_COLUMNS_MAX);
            let order: Vec<_> = columns.map_while(|key| key.column(select, table)).collect();
            let keys = Some(&keys[..order.len()]).filter(|keys| !keys.is_empty())?;
            Some(LimitedScan {
                table: table.id,
                probe: Arc::new(probe(query, select, keys, count)?),
                first: FirstRows {
                    conditions: Vec::new(),
                    order,
                    count,
                },
            })
        });
        let scans = scans.collect::<Option<_>>()?;
        Some(Limit { table, scans })
    }

    /// Whether this is the FROM item that is limited, and not another one for the same table.
    pub(super) fn applies_to(&self, table: &Arc<Table>) -> bool {
        std::ptr::eq(self.table, table)
    }

    /// The scans, if all needed rows of the table satisfy these conditions.
    pub(super) fn scans(&self, conditions: &[Condition]) -> Vec<LimitedScan> {
        let mut scans = self.scans.clone();
        for scan in &mut scans {
            scan.first.conditions = conditions.to_vec();
        }
        scans
    }
}

impl Key<'_> {
    /// The key as a column of the FROM item `table`, if all databases can sort by it.
    fn column(&self, select: &Select, table: &Arc<Table>) -> Option<SortColumn> {
        let (of, position) = stored(select, self.expression)?;
        let column = of.columns.get(position)?;
        let nulls = match (column.not_null, self.nulls_first) {
            (true, _) => Nulls::Absent,
            (false, true) => Nulls::First,
            (false, false) => Nulls::Last,
        };
        (std::ptr::eq(of, table) && is_ordered_alike(&column.ty)).then_some(SortColumn {
            position,
            descending: self.descending,
            nulls,
        })
    }
}

/// The sum of LIMIT and OFFSET, but at least 1.
fn row_count(query: &Query, evaluate: &dyn Fn(&Expression) -> Option<Value>) -> Option<u64> {
    let count = |clause: &Expression| match is_fixed(clause).then(|| evaluate(clause))?? {
        Value::Int(count @ 0..) => Some(count),
        _ => None,
    };
    let limit = count(query.limit.as_ref()?)?;
    let offset = query.offset.as_ref().map_or(Some(0), count)?;
    Some(limit.checked_add(offset)?.max(1).unsigned_abs())
}

/// Sorts the pages of a table or view by its key, unless they have an order. On fetched rows, the
/// first page would otherwise depend on which other rows happen to be cached.
pub fn with_key_order(query: &Arc<Query>) -> Arc<Query> {
    if !has_page(query) || visit::is_volatile_query(query) {
        return query.clone();
    }
    let mut ordered = Query::clone(query);
    add_key_order(&mut ordered);
    // The plans of a query are kept by its address.
    if ordered == **query {
        query.clone()
    } else {
        Arc::new(ordered)
    }
}

fn add_key_order(query: &mut Query) {
    if let Body::Select(select) = &query.body
        && has_limit(query)
        && query.order_by.is_empty()
        && !select.grouped
        && sort_keys(query, select).is_some()
        && !visit::depends_on_outside(query)
    {
        let keys = key_columns(select).into_iter().map(|column| SortKey {
            by: SortBy::Expression(column),
            descending: false,
            nulls_first: false,
        });
        query.order_by = keys.collect();
    }
    visit::subqueries_mut(query, &mut add_key_order);
}

/// The first columns of the primary key, if the query reads one table or view.
fn key_columns(select: &Select) -> Vec<Expression> {
    let (relation, types): (_, Vec<&Type>) = match &select.from[..] {
        [
            From::Table {
                relation, table, ..
            },
        ] => (
            relation,
            table.columns.iter().map(|column| &column.ty).collect(),
        ),
        [
            From::Subquery {
                relation, query, ..
            },
        ] if reads_one_table(query) => (
            relation,
            query.columns.iter().map(|column| &column.ty).collect(),
        ),
        _ => return Vec::new(),
    };
    let key_part = |number| {
        let columns = types.iter().enumerate();
        let mut columns = columns.map(|(at, ty)| Expression::column(*relation, at, (*ty).clone()));
        columns.find(|column| {
            stored(select, column)
                .is_some_and(|(table, at)| table.key_positions().get(number) == Some(&at))
        })
    };
    (0..SORT_COLUMNS_MAX).map_while(key_part).collect()
}

/// Whether a query returns rows of one table, in no order on which an outer LIMIT could rely.
fn reads_one_table(query: &Query) -> bool {
    query.order_by.is_empty()
        && matches!(&query.body, Body::Select(select) if matches!(select.from[..], [From::Table { .. }]))
}

/// The keys of ORDER BY, if the query sorts exactly the rows of its FROM and WHERE.
fn sort_keys<'a>(query: &'a Query, select: &'a Select) -> Option<Vec<Key<'a>>> {
    let mut is_plain = select.distinct == Distinct::No;
    visit::own_expressions(query, &mut |expression| {
        is_plain &= !visit::any(expression, &mut |part| {
            part.is_set_call() || part.is_window()
        });
    });
    let keys = query.order_by.iter().map(|key| Key {
        expression: match &key.by {
            SortBy::Column(position) => &select.projection[*position],
            SortBy::Expression(expression) => expression,
        },
        descending: key.descending,
        nulls_first: key.nulls_first,
    });
    is_plain.then(|| keys.collect())
}

/// For each aggregate the order in which its result comes first, if all are `min` or `max` of
/// all rows.
fn extremes<'a>(query: &Query, select: &'a Select) -> Option<Vec<Vec<Key<'a>>>> {
    if !select.group_by.is_empty() || !query.order_by.is_empty() || select.distinct != Distinct::No
    {
        return None;
    }
    let mut orders = Vec::new();
    let mut parts: Vec<&Expression> = select.projection.iter().chain(&select.having).collect();
    while let Some(part) = parts.pop() {
        // A subquery may contain aggregates of this query.
        if visit::subquery(part).is_some_and(visit::depends_on_outside) {
            return None;
        }
        let ExpressionKind::Aggregate(aggregate) = &part.kind else {
            visit::children(part, &mut |child| parts.push(child));
            continue;
        };
        let descending = aggregate.function.is(Intrinsic::Max);
        let is_extreme = descending || aggregate.function.is(Intrinsic::Min);
        let ([expression], None, true) = (&aggregate.arguments[..], &aggregate.filter, is_extreme)
        else {
            return None;
        };
        orders.push(vec![Key {
            expression,
            descending,
            nulls_first: false,
        }]);
    }
    Some(orders)
}

/// The FROM item and the position of the stored column that an expression returns. Limits and
/// windows on the way to it are left to [`probe`], which refuses them.
fn stored<'a>(select: &'a Select, expression: &Expression) -> Option<(&'a Arc<Table>, usize)> {
    let mut relation = None;
    visit::columns(expression, &mut |of, _| relation = Some(of));
    let relation = relation?;
    let position = own_column(expression, relation)?;
    match select
        .from
        .iter()
        .find_map(|source| preserved(source, relation))?
    {
        From::Table { table, .. } => Some((table, position)),
        From::Subquery { query, .. } => match &query.body {
            Body::Select(inner) if !inner.grouped && inner.distinct == Distinct::No => {
                stored(inner, inner.projection.get(position)?)
            }
            _ => None,
        },
        _ => None,
    }
}

/// Finds the item of a relation, unless an outer join may replace its row by NULLs.
fn preserved(item: &From, wanted: RelationId) -> Option<&From> {
    match item {
        From::Table { relation, .. } | From::Subquery { relation, .. } => {
            (*relation == wanted).then_some(item)
        }
        From::Join {
            kind, left, right, ..
        } => match kind {
            JoinKind::Cross | JoinKind::Inner => {
                preserved(left, wanted).or_else(|| preserved(right, wanted))
            }
            JoinKind::Left => preserved(left, wanted),
            JoinKind::Right => preserved(right, wanted),
            JoinKind::Full => None,
        },
        From::Common { .. } | From::Function { .. } => None,
    }
}

/// Selects the keys of the row with the number `count`. `None` if that cannot run alone, or may
/// find other rows than the query itself.
fn probe(query: &Query, select: &Select, keys: &[Key<'_>], count: u64) -> Option<Query> {
    let projection = keys.iter().map(|key| key.expression.clone()).collect();
    let mut probe = of_select(plain(
        projection,
        select.from.clone(),
        select.filter.clone(),
    ));
    probe.with = query.with.clone();
    let mut varies = |part: &Expression| {
        visit::is_volatile_call(part) || part.is_session_call() || part.is_window()
    };
    if visit::depends_on_outside(&probe)
        || visit::any_within(&probe, &mut varies)
        || chooses_rows(&mut probe)
    {
        return None;
    }
    let order = keys.iter().enumerate().map(|(position, key)| SortKey {
        by: SortBy::Column(position),
        descending: key.descending,
        nulls_first: key.nulls_first,
    });
    let number = |integer| Some(Expression::constant(Value::Int(integer), Type::Int8));
    probe.order_by = order.collect();
    probe.limit = number(1);
    probe.offset = number(i64::try_from(count - 1).ok()?);
    Some(probe)
}

/// Whether a query or one in it keeps only some of its rows, which may be others at each run.
fn chooses_rows(query: &mut Query) -> bool {
    let mut found = has_limit(query)
        || matches!(&query.body, Body::Select(select) if matches!(select.distinct, Distinct::On(_)));
    visit::subqueries_mut(query, &mut |inner| found |= chooses_rows(inner));
    found
}

/// Whether LIMIT or OFFSET may remove rows. Barriers have `OFFSET 0` and `LIMIT NULL`.
pub fn has_limit(query: &Query) -> bool {
    let is_other = |clause: &Option<Expression>, value| {
        let neutral = ExpressionKind::Constant(value);
        clause.as_ref().is_some_and(|clause| clause.kind != neutral)
    };
    is_other(&query.limit, Value::Null) || is_other(&query.offset, Value::Int(0))
}
