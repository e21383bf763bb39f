//! Renders an aggregation or a search for the nearest vectors so that several threads can share the
//! scan of its first table; see `parallel_scan`.
//!
//! Only aggregations are shared whose result does not depend on the order of the rows. Sums of
//! floats would.

use std::sync::Arc;

use pyql_base::error::{Error, Result};
use pyql_catalog::schema::Table;
use pyql_expression::expression::{Expression, ExpressionKind};
use pyql_expression::function::Intrinsic;
use pyql_expression::query::{Body, Distinct, From, Query, RelationId, Select};
use pyql_expression::visit;
use pyql_optimizer::plan::Access;
use pyql_types::Type;

use super::aggregate::has_one_form;
use super::from::rows_call;
use super::select::{direction, sort_expression, unfolded};
use super::{FunctionSource, HashGrouping, Renderer, Schedule, alias, quoted, stored_name, walk};
use crate::layout::ROW_NUMBER;

/// The least cost that is shared, in about nanoseconds.
const SHARED_COST_MIN: f64 = 500_000.0;

/// A table that a parallel scan divides into ranges.
pub(super) struct Divided {
    relation: RelationId,
    table: Arc<Table>,
    /// The integer column with which its order begins; `None` for the row number of a heap.
    key: Option<usize>,
}

impl Divided {
    fn key_name(&self) -> String {
        let key = self.key.map(|at| self.table.columns[at].storage_name());
        quoted(key.as_deref().unwrap_or(ROW_NUMBER))
    }
}

impl Renderer<'_> {
    /// The table that threads can divide among them, for a SELECT of keys and aggregates.
    pub(super) fn divided_table(&self, query: &Query) -> Option<Divided> {
        let Body::Select(select) = &query.body else {
            return None;
        };
        let mut columns = select.projection.iter().chain(&select.group_by);
        columns
            .all(can_merge)
            .then(|| self.scanned_table(query, select))?
    }

    /// The first table of a SELECT, if its scan is worth dividing.
    fn scanned_table(&self, query: &Query, select: &Select) -> Option<Divided> {
        let is_possible = self.schedule == Schedule::First
            && select.from.iter().all(has_only_tables)
            && !visit::depends_on_outside(query);
        let (plan, loops) = is_possible.then(|| self.plan_of(select))??;
        // SQLite may turn a LEFT JOIN into an inner one and run it first, but ranges are read only once.
        let keeps_order = loops
            .iter()
            .all(|join_loop| join_loop.item.on.is_none() || join_loop.step.is_hashed);
        if !keeps_order {
            return None;
        }
        let first = loops.first()?;
        let (
            From::Table {
                relation, table, ..
            },
            Access::Scan(tree),
        ) = (first.item.from, &first.step.access)
        else {
            return None;
        };
        let key = tree.columns.first().copied();
        // SQLite would have to choose between such a condition and the ranges.
        let mut restricts_key = false;
        for term in &first.own {
            visit::columns(term, &mut |of, column| {
                restricts_key |= (of, Some(column)) == (*relation, key)
            });
        }
        // Each thread builds its own hash tables.
        let total = plan.steps.last()?.joined;
        let is_worth_it =
            plan.presorted == 0 && total.cost - total.startup >= SHARED_COST_MIN.max(total.startup);
        // The ranges lie between the stored keys, and written rows may have others.
        let has_ranges = key.map_or(tree.is_heap, |at| table.columns[at].ty.is_integer())
            && !self.overlaid.contains_key(&table.id);
        (is_worth_it && has_ranges && !restricts_key).then(|| Divided {
            relation: *relation,
            table: table.clone(),
            key,
        })
    }

    /// Renders FROM and WHERE for `ORDER BY distance LIMIT n`. Each thread finds the keys of its `n`
    /// nearest rows, and the query then reads only these rows. `None` for any other query.
    pub(super) fn nearest_rows(
        &mut self,
        query: &Query,
        select: &Select,
    ) -> Result<Option<(String, String)>> {
        // FROM is rendered twice, but a hash table can be read only once.
        let is_possible = !self.is_volatile
            && is_nearest_search(query, select)
            && self
                .plan_of(select)
                .is_some_and(|planned| planned.0.steps.iter().all(|step| !step.is_hashed));
        let divided = is_possible
            .then(|| self.scanned_table(query, select))
            .flatten();
        let Some(divided) =
            divided.filter(|scan| scan.key.is_none() || scan.table.key_positions().len() == 1)
        else {
            return Ok(None);
        };
        let (from, filter) = self.at(Schedule::Shared, |renderer| renderer.source_rows(select))?;
        let key = format!("{}.{}", alias(divided.relation), divided.key_name());
        let mut order = Vec::new();
        for sort in &query.order_by {
            let by = sort_expression(sort, Some(select))?;
            order.push(
                unfolded(self.collated(by)?, by) + direction(sort.descending, sort.nulls_first),
            );
        }
        let order = order.join(", ");
        let limit = self.limit(query)?;
        let number = self.source(FunctionSource::Groups(HashGrouping {
            keys: 1,
            carried: vec![Type::Int8],
            aggregates: Vec::new(),
        }));
        let grouped = self.in_ranges(&divided, &from, &filter, |rows| {
            format!("SELECT pyql_group({number}, k) FROM (SELECT {key} AS k {rows} ORDER BY {order}{limit})")
        })?;
        let keys = rows_call(number, &[format!("({grouped})")], 1)?;
        let condition = filter.strip_prefix(" WHERE ").unwrap_or("1");
        Ok(Some((
            from,
            format!(" WHERE {key} IN (SELECT c0 FROM {keys}) AND ({condition})"),
        )))
    }

    /// Renders the statement of each thread. `select` completes it from FROM and WHERE for the
    /// thread's ranges. The divided table is the first in `from`.
    pub(super) fn in_ranges(
        &mut self,
        divided: &Divided,
        from: &str,
        filter: &str,
        select: impl FnOnce(String) -> String,
    ) -> Result<String> {
        let items = from.strip_prefix(" FROM ");
        let items = items.ok_or_else(|| Error::internal("a scan has no table"))?;
        let condition = filter.strip_prefix(" WHERE ").unwrap_or("1");
        let key = divided.key_name();
        let table = stored_name(&divided.table);
        let ends = ["min", "max"].map(|end| format!("(SELECT {end}({key}) FROM {table})"));
        let ranges = rows_call(self.out.sources.len(), &ends, 2)?;
        let rows = alias(divided.relation);
        let sql = select(format!(
            "FROM {ranges} AS ranges CROSS JOIN {items} \
             WHERE {rows}.{key} BETWEEN ranges.c0 AND ranges.c1 AND ({condition})"
        ));
        self.source(FunctionSource::Ranges(sql.as_str().into()));
        Ok(sql)
    }
}

/// Whether a query returns the first rows of FROM by a distance, and has no subqueries.
fn is_nearest_search(query: &Query, select: &Select) -> bool {
    let is_distance = |part: &Expression| {
        part.as_binary_call()
            .is_some_and(|call| matches!(call.0.intrinsic, Some(Intrinsic::Distance(_))))
    };
    let sorted = || {
        query
            .order_by
            .iter()
            .flat_map(|key| sort_expression(key, Some(select)))
    };
    if !query.limit.as_ref().is_some_and(walk::is_fixed)
        || !sorted().any(|key| walk::any(key, &is_distance))
    {
        return false;
    }
    let mut is_plain = !select.grouped && select.distinct == Distinct::No && query.offset.is_none();
    visit::own_expressions(query, &mut |expression| {
        is_plain &= !walk::any(expression, &walk::needs_engine)
    });
    is_plain && !sorted().any(walk::is_fixed)
}

fn has_only_tables(item: &From) -> bool {
    match item {
        From::Table { .. } => true,
        From::Join { left, right, .. } => has_only_tables(left) && has_only_tables(right),
        _ => false,
    }
}

/// Whether a key or an aggregate is the same however the rows are divided.
fn can_merge(column: &Expression) -> bool {
    let is_exact = has_one_form(&column.ty) && !matches!(column.ty, Type::Float4 | Type::Float8);
    let ExpressionKind::Aggregate(aggregate) = &column.kind else {
        return is_exact;
    };
    let is_mergeable = match aggregate.function.intrinsic {
        Some(Intrinsic::Count | Intrinsic::BoolAnd | Intrinsic::BoolOr) => true,
        Some(Intrinsic::Sum | Intrinsic::Avg) => matches!(column.ty, Type::Int8 | Type::Numeric(_)),
        Some(Intrinsic::Min | Intrinsic::Max) => aggregate.arguments.iter().all(can_merge),
        _ => false,
    };
    is_mergeable && !aggregate.distinct && aggregate.order_by.is_empty()
}
