//! Renders an aggregation so that several threads can share the scan of its first table; see
//! `parallel_scan`.
//!
//! Only aggregations are shared whose result does not depend on the order of the rows. Sums of
//! floats would.

use std::sync::Arc;

use pyql_base::error::{Error, Result};
use pyql_catalog::schema::Table;
use pyql_expression::expression::{Expression, ExpressionKind};
use pyql_expression::function::Intrinsic;
use pyql_expression::query::{Body, From, Query, RelationId};
use pyql_expression::visit;
use pyql_optimizer::plan::Access;
use pyql_types::Type;

use super::aggregate::has_one_form;
use super::from::rows_call;
use super::{FunctionSource, Renderer, Schedule, alias, quoted, stored_name};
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

impl Renderer<'_> {
    /// The table that threads can divide among them, for a SELECT of keys and aggregates.
    pub(super) fn divided_table(&self, query: &Query) -> Option<Divided> {
        let Body::Select(select) = &query.body else {
            return None;
        };
        let is_possible = self.schedule == Schedule::First
            && select.from.iter().all(has_only_tables)
            && select.projection.iter().all(can_merge)
            && select.group_by.iter().all(can_merge)
            && !visit::depends_on_outside(query);
        let (plan, loops) = is_possible.then(|| self.plan_of(select))??;
        // SQLite may turn a LEFT JOIN into an inner one and run it first, but ranges are read only once.
        let keeps_order = loops
            .iter()
            .all(|it| it.item.on.is_none() || it.step.is_hashed);
        let first = loops.first().filter(|_| keeps_order)?;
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

    /// Renders `SELECT call from filter` for the ranges that a thread gets. The divided table is
    /// the first in `from`.
    pub(super) fn in_ranges(
        &mut self,
        divided: &Divided,
        call: &str,
        from: &str,
        filter: &str,
    ) -> Result<String> {
        let items = from.strip_prefix(" FROM ");
        let items = items.ok_or_else(|| Error::internal("a scan has no table"))?;
        let condition = filter.strip_prefix(" WHERE ").unwrap_or("1");
        let key = divided
            .key
            .map(|at| divided.table.columns[at].storage_name());
        let key = quoted(key.as_deref().unwrap_or(ROW_NUMBER));
        let table = stored_name(&divided.table);
        let ends = ["min", "max"].map(|end| format!("(SELECT {end}({key}) FROM {table})"));
        let ranges = rows_call(self.out.sources.len(), &ends, 2)?;
        let rows = alias(divided.relation);
        let sql = format!(
            "SELECT {call} FROM {ranges} AS ranges CROSS JOIN {items} \
             WHERE {rows}.{key} BETWEEN ranges.c0 AND ranges.c1 AND ({condition})"
        );
        self.source(FunctionSource::Ranges(sql.as_str().into()));
        Ok(sql)
    }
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
