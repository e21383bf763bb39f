//! Exclusion constraints; see `pyql_plan::constraints::exclusion`.

use std::sync::Arc;

use pyql_base::error::Error;
use pyql_expression::expression::{Expression, ExpressionKind};
use pyql_expression::query_builder::{from_table, plain};
use pyql_expression::visit;
use pyql_plan::constraints::lookup::LOOKUP;
use pyql_plan::constraints::{Rules, UniqueKey, same_values, violation};
use pyql_replication::transaction::ReadState;
use pyql_transaction::deferral::UniqueCheck;
use pyql_transaction::error::StatementError;
use pyql_types::id::{ObjectId, TableId};
use pyql_types::{Row, Type, Value};

use super::executor::{EvaluationResult, WriteExecutor};
use super::queries::PARENT;

impl WriteExecutor<'_> {
    /// Returns a row that conflicts with a key, unless it has the primary key `own`.
    pub(super) async fn find_excluding(
        &mut self,
        rules: &Arc<Rules>,
        key: &UniqueKey,
        own: Option<&[Value]>,
    ) -> EvaluationResult<Option<(Row, ReadState)>> {
        let table = &rules.table;
        let unique = rules.unique(key);
        let exclusion = unique.exclusion.as_ref();
        let exclusion = exclusion.ok_or_else(|| Error::internal("no exclusion constraint"))?;
        let is_other =
            |row: &Row| own.is_none_or(|own_key| !same_values(&rules.key_of(row), own_key));
        self.load_for_lookups(&[table.id]).await?;
        for row in self.transaction.write_set().rows_with(table.id, key.lock)? {
            if exclusion.conflicts(&key.values, &row, &self.context)? && is_other(&row) {
                return Ok(Some((row, ReadState::Fresh)));
            }
        }
        let (index, committed) = self
            .committed(table, None, &unique.lookup, &key.values)
            .await?;
        let found = committed.into_iter().find(is_other);
        Ok(found.map(|row| (row, ReadState::Read(index))))
    }

    /// Runs a postponed exclusion check. Returns a conflicting row if the checked row still has
    /// its key.
    pub(super) async fn find_excluding_later(
        &mut self,
        UniqueCheck { rules, key }: &UniqueCheck,
    ) -> EvaluationResult<Option<Row>> {
        for row in self
            .transaction
            .write_set()
            .rows_with(rules.table.id, key.lock)?
        {
            if key.is_among(&rules.unique_keys(&row)?) {
                let own = rules.key_of(&row);
                return Ok(self
                    .find_excluding(rules, key, Some(&own))
                    .await?
                    .map(|found| found.0));
            }
        }
        Ok(None)
    }

    /// Searches the existing rows for two that conflict, by joining the table with itself.
    pub(super) async fn check_exclusion(
        &mut self,
        table: TableId,
        id: ObjectId,
    ) -> Result<(), StatementError> {
        let table = self.table(table).await?;
        let rules = self.rules(&table)?;
        let unique = rules.uniques.iter().find(|unique| unique.object == id);
        let Some((unique, exclusion)) =
            unique.and_then(|unique| Some((unique, unique.exclusion.as_ref()?)))
        else {
            return Ok(());
        };

        // The condition compares a row with parameters, which here stand for the second row of the
        // join.
        let others: Vec<_> = exclusion.parts.iter().map(of_other_row).collect();
        let mut conflict = exclusion.conflict.clone();
        visit::each_part_mut(&mut conflict, &mut |part| {
            if let ExpressionKind::Parameter(at) = part.kind {
                *part = others[at].clone();
            }
        });

        // Every row would conflict with itself, so the two must differ in their primary key.
        let differs = rules.key.iter().map(|at| {
            let own = Expression::column(LOOKUP, *at, table.columns[*at].ty.clone());
            boolean(ExpressionKind::IsDistinct {
                right: Box::new(of_other_row(&own)),
                left: Box::new(own),
                negated: false,
            })
        });

        // A partial constraint concerns the second row only if that satisfies its condition too.
        let mut terms: Vec<_> = exclusion.condition.iter().map(of_other_row).collect();
        match conflict.kind {
            ExpressionKind::And(all) => terms.extend(all),
            _ => terms.push(conflict),
        }
        terms.push(boolean(ExpressionKind::Or(differs.collect())));
        let from = vec![from_table(&table, LOOKUP), from_table(&table, PARENT)];
        let shown = exclusion.parts.iter().cloned().chain(others).collect();
        let select = plain(shown, from, Some(boolean(ExpressionKind::And(terms))));

        let Some(row) = self.first_now(select).await? else {
            return Ok(());
        };
        let (one, other) = row.split_at(exclusion.parts.len());
        let keys = [one, other].map(|key| rules.key_text(unique, key, &self.context));
        Err(violation::not_exclusive(&table, &unique.name, &keys).into())
    }
}

/// Rewrites an expression to refer to the second row of the self-join.
fn of_other_row(expression: &Expression) -> Expression {
    let mut other = expression.clone();
    visit::each_part_mut(&mut other, &mut |part| {
        if let ExpressionKind::Column { relation, .. } = &mut part.kind {
            *relation = PARENT;
        }
    });
    other
}

fn boolean(kind: ExpressionKind) -> Expression {
    Expression {
        kind,
        ty: Type::Bool,
    }
}
