//! Renders an aggregation so that several threads can share the scan of its largest table; see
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
use pyql_types::Type;

use super::aggregate::has_one_form;
use super::from::rows_call;
use super::joins::with_left_joins;
use super::{FunctionSource, Renderer, Schedule, alias, quoted, stored_name, walk};

/// The minimum number of rows for a parallel scan.
const ROWS_MIN: u64 = 10_000;

/// The divisor that limits the other tables relative to the divided one, since each thread reads
/// them in full.
const OTHER_TABLES_PART: u64 = 2;

/// A table that a parallel scan divides into ranges. Its key is SQLite's rowid.
pub(super) struct Divided {
    relation: RelationId,
    table: Arc<Table>,
    key: usize,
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
        let select = is_possible.then(|| with_left_joins(select))?;
        let (
            From::Table {
                relation, table, ..
            },
            filter,
        ) = self.scanned_item(&select)?
        else {
            return None;
        };
        let [key] = table.key_positions()[..] else {
            return None;
        };
        // SQLite would have to choose between such a condition and the ranges.
        let mut restricts_key = false;
        for term in filter {
            visit::columns(term, &mut |of, column| {
                restricts_key |= (of, column) == (*relation, key)
            });
        }
        let rows_of = |table: &Table| self.rows.get(&table.id).copied().unwrap_or(0);
        let rows = rows_of(table);
        let mut all_rows = 0;
        walk::each_table(query, &mut |it| all_rows += rows_of(it));
        let is_worth_it = rows >= ROWS_MIN && all_rows - rows <= rows / OTHER_TABLES_PART;
        let has_ranges =
            table.columns[key].ty.is_integer() && !self.overlaid.contains_key(&table.id);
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
        let key = quoted(&divided.table.columns[divided.key].storage_name());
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
