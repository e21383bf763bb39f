//! Records the keys and ranges that a SERIALIZABLE transaction reads; see
//! [`pyql_transaction::read_set`].

use std::collections::HashSet;
use std::sync::Arc;

use pyql_base::error::Result;
use pyql_catalog::schema::Table;
use pyql_expression::expression::{Expression, ExpressionKind};
use pyql_expression::query::Query;
use pyql_expression::query_builder::{from_table, of_select, plain};
use pyql_plan::constraints::lookup::comparison;
use pyql_plan::{Plan, pushdown};
use pyql_transaction::error::StatementError;
use pyql_transaction::lock::LockKey;
use pyql_types::fetch::Condition;
use pyql_types::{Type, Value};

use super::executor::WriteExecutor;
use super::queries::CHILD;

/// The maximum number of ranges whose rows a COMMIT looks up, and of the rows in each.
const LOOKED_UP_RANGES_MAX: usize = 64;
const RANGE_ROWS_MAX: usize = 1000;

impl WriteExecutor<'_> {
    /// Records what a statement reads.
    pub(crate) fn note_reads(&mut self, plan: &Plan) {
        let Some(reads) = self.transaction.reads() else {
            return;
        };
        for scan in plan.scans() {
            // A statement that changes settings may compare with other values than these.
            let ranges = if plan.has_effects() {
                vec![Vec::new()]
            } else {
                pushdown::ranges(scan, &self.parameters, &self.context)
            };
            let partitions = plan.partitions.get(&scan.table.id).into_iter().flatten();
            let ids = partitions.chain([&scan.table.id]);
            for id in ids.filter(|id| !id.is_temporary()) {
                let Some(table) = self.schema.table(*id) else {
                    reads.add_table(*id);
                    continue;
                };
                for range in &ranges {
                    reads.add_range(table, in_table(range, &scan.table, table));
                }
            }
        }
    }

    /// Records that a row has had an effect on the statement.
    pub(super) fn note_row_read(&mut self, table: &Arc<Table>, key: &[Value]) {
        if let Some(reads) = self.transaction.reads()
            && !table.id.is_temporary()
        {
            reads.add_range(table, Condition::all_equal(&table.key_positions(), key));
        }
    }

    /// Looks up which rows the snapshot has in the ranges of secondary indexes, before a COMMIT.
    pub(crate) async fn find_range_members(&mut self) {
        let Some(mut reads) = self.transaction.reads().map(std::mem::take) else {
            return;
        };
        let ranges: Vec<_> = reads.indexed_ranges().take(LOOKED_UP_RANGES_MAX).collect();
        for (table, range) in ranges {
            // A range without known members only has more conflicts.
            range.members = self.members(table, &range.conditions).await.ok().flatten();
        }
        if let Some(own) = self.transaction.reads() {
            *own = reads;
        }
    }

    async fn members(
        &mut self,
        table: &Arc<Table>,
        conditions: &[Condition],
    ) -> Result<Option<HashSet<LockKey>>, StatementError> {
        self.tables = vec![table.id];
        let query = Arc::new(keys_where(table, conditions)?);
        let mut request = self.read_request(query).await?;
        // Other transactions can only conflict on committed rows, not on this transaction's rows.
        request.overlay = None;
        let (_, keys) = self.read_all(request).await?;
        let members = keys.iter().map(|key| LockKey::primary(table.id, key));
        Ok((keys.len() <= RANGE_ROWS_MAX).then(|| members.collect()))
    }
}

/// Converts conditions on a table to those on itself or one of its partitions.
fn in_table(conditions: &[Condition], named: &Table, table: &Table) -> Vec<Condition> {
    let convert = |condition: &Condition| {
        let name = &named.columns[condition.position].name;
        let (position, _) = table.visible().find(|(_, column)| column.name == *name)?;
        Some(Condition {
            position,
            ..condition.clone()
        })
    };
    conditions.iter().filter_map(convert).collect()
}

fn keys_where(table: &Arc<Table>, conditions: &[Condition]) -> Result<Query> {
    let column = |at: usize| Expression::column(CHILD, at, table.columns[at].ty.clone());
    let term = |condition: &Condition| {
        let ty = table.columns[condition.position].ty.without_modifier();
        let value = Expression::constant(condition.value.clone(), ty);
        comparison(
            condition.comparison.operator(),
            column(condition.position),
            value,
        )
    };
    let filter = Expression {
        kind: ExpressionKind::And(conditions.iter().map(term).collect::<Result<_>>()?),
        ty: Type::Bool,
    };
    let key: Vec<_> = table.key_positions().into_iter().map(column).collect();
    let mut query = of_select(plain(key, vec![from_table(table, CHILD)], Some(filter)));
    let limit = Value::Int(RANGE_ROWS_MAX as i64 + 1);
    query.limit = Some(Expression::constant(limit, Type::Int8));
    Ok(query)
}
