//! RETURNING, and other queries over rows that a statement has written.

use std::sync::Arc;

use pyql_base::error::{Error, Result};
use pyql_catalog::schema::Table;
use pyql_expression::evaluate::{RowScope, evaluate, evaluate_all};
use pyql_expression::query::RelationId;
use pyql_plan::constraints::violation;
use pyql_plan::statement::{CheckedRow, MemoryQuery, Returning, ViewCheck};
use pyql_transaction::error::StatementError;
use pyql_types::{Row, Value};

use super::executor::{EvaluationResult, WriteExecutor, WriteOutput};
use super::scope::WriteScope;
use crate::read::ClusterReadRequest;

impl WriteExecutor<'_> {
    pub(super) async fn return_row(
        &mut self,
        returning: Option<&Returning>,
        relation: RelationId,
        row: &Row,
        others: &[((RelationId, usize), Value)],
        done: &mut WriteOutput,
    ) -> Result<()> {
        let Some(returning) = returning else {
            return Ok(());
        };
        if returning.query.is_some() {
            // If RETURNING has subqueries, it is computed for all rows at the
            // end.
            let others = others.iter().map(|(_, value)| value);
            let row = row.iter().chain(others).cloned().collect();
            return done.keep(row, &self.context.limits);
        }
        let relations = [(relation, row.as_slice())];
        let values = self.computed(|context, parameters| {
            let scope = WriteScope {
                relations: &relations,
                others,
                parameters,
            };
            evaluate_all(&returning.expressions, &scope, context)
        });
        done.keep(values.await?, &self.context.limits)
    }

    /// Applies the view and policy checks of the given kind to a row.
    pub(super) async fn check_row(
        &mut self,
        (checks, kind): (&[ViewCheck], CheckedRow),
        target: (RelationId, &Table),
        row: &Row,
    ) -> EvaluationResult<()> {
        for check in checks.iter().filter(|check| check.row == kind) {
            self.check_view(check, target, row).await?;
        }
        Ok(())
    }

    /// Fails if a row violates the condition of a view or of policies.
    pub(super) async fn check_view(
        &mut self,
        check: &ViewCheck,
        (relation, table): (RelationId, &Table),
        row: &Row,
    ) -> EvaluationResult<()> {
        let holds = match &check.query {
            Some(query) => {
                let rows = self.rows_of_memory_query(query, vec![vec![row.clone()]]);
                Box::pin(rows).await?.concat().pop()
            }
            None => {
                let scope = RowScope {
                    relation,
                    row,
                    parameters: &[],
                };
                Some(
                    self.computed(|context, _| evaluate(&check.condition, &scope, context))
                        .await?,
                )
            }
        };
        match holds {
            Some(Value::Bool(true)) => Ok(()),
            _ if check.row == CheckedRow::ConflictingInView => {
                Err(violation::hidden_by_view(&check.name).into())
            }
            _ if check.row == CheckedRow::OfView => {
                Err(violation::check_option(table, &check.name, row, self.context.io()).into())
            }
            _ => Err(violation::policy(table, &check.name, check.row).into()),
        }
    }

    /// Runs a query over rows in memory. `rows` has a list for each table in
    /// `memory`.
    pub(super) async fn rows_of_memory_query(
        &mut self,
        memory: &MemoryQuery,
        rows: Vec<Vec<Row>>,
    ) -> Result<Vec<Row>, StatementError> {
        let query = self.inline_locking_subqueries(memory.query.clone()).await?;
        let request = self.read_request(query).await?;
        let mut overlay = request.overlay.clone().unwrap_or_default();
        let with_rows = Arc::make_mut(&mut overlay);
        for (table, rows) in memory.tables.iter().zip(rows) {
            with_rows.memory_tables.insert(*table, Arc::new(rows));
        }
        let request = ClusterReadRequest {
            overlay: Some(overlay),
            ..request
        };
        Ok(self.read_all(request).await?.1)
    }

    /// Computes RETURNING for all rows if it has subqueries.
    pub(super) async fn finish_returning(
        &mut self,
        returning: Option<&Returning>,
        done: &mut WriteOutput,
    ) -> EvaluationResult<()> {
        if let Some(given) = returning.and_then(|returning| returning.query.as_ref()) {
            let rows = std::mem::take(&mut done.returning);
            let expected = rows.len();
            done.returning = self.rows_of_memory_query(given, vec![rows]).await?;
            if done.returning.len() != expected {
                return Err(Error::internal("RETURNING gave another number of rows").into());
            }
        }
        Ok(())
    }
}
