//! Runs the STABLE routines in a WHERE before their query, if they depend on no row. An external replica
//! can then search for their results, as with the policy `org IN (SELECT my_orgs())`.

use std::sync::Arc;

use pyql_base::error::SqlState;
use pyql_executor::dialect::tables;
use pyql_expression::collated::as_call;
use pyql_expression::evaluate::{evaluate, is_evaluable, walk};
use pyql_expression::expression::{Expression, ExpressionKind as Kind};
use pyql_expression::query::{Body, Query};
use pyql_expression::query_builder::{of_select, plain};
use pyql_expression::replay::Repetition;
use pyql_expression::visit;
use pyql_plan::changed_settings::with_volatile_reads;
use pyql_plan::locking_subquery::constant_rows;
use pyql_plan::pushdown::VALUES_MAX;
use pyql_transaction::error::StatementError;
use pyql_types::Row;

use super::executor::WriteExecutor;
use crate::read::ClusterReadRequest;

/// The maximum number of different operands of one query that are computed first.
const OPERANDS_MAX: usize = 8;

impl WriteExecutor<'_> {
    /// Replaces such calls in a request by their results. Returns whether there were any.
    pub(super) async fn make_early_calls(
        &mut self,
        request: &mut ClusterReadRequest,
    ) -> Result<bool, StatementError> {
        let cluster = &self.transaction.cluster;
        let own = cluster
            .replicas
            .readers()
            .least_busy(&*cluster.definition()?);
        if own.is_some()
            || tables(&request.query).is_empty()
            || with_volatile_reads(&request.query, &self.context.schema).is_some()
        {
            return Ok(false);
        }
        let mut query = Query::clone(&request.query);
        let mut wanted = Vec::new();
        each_operand(&mut query, &mut |operand| {
            if wanted.len() < OPERANDS_MAX
                && let Some(early) = early_query(operand)
                && !wanted.contains(&early)
            {
                wanted.push(early);
            }
        });
        let mut results = Vec::new();
        for early in wanted {
            match self.early_rows(&early, request).await {
                Ok(rows) if rows.len() <= VALUES_MAX => results.push((early, rows)),
                Ok(_) => {}
                // The query decides whether the error occurs. An endless recursion is not tried again.
                Err(StatementError::Error(error)) if !ENDING.contains(&error.state()) => {}
                Err(error) => return Err(error),
            }
        }
        each_operand(&mut query, &mut |operand| {
            let early = early_query(operand);
            if let Some((_, rows)) = results
                .iter()
                .find(|known| Some(&known.0) == early.as_ref())
            {
                replace(operand, rows);
            }
        });
        if !results.is_empty() {
            request.query = Arc::new(query);
        }
        Ok(!results.is_empty())
    }

    async fn early_rows(
        &mut self,
        early: &Query,
        request: &ClusterReadRequest,
    ) -> Result<Vec<Row>, StatementError> {
        if let Some([value]) = early.without_clauses()
            && is_evaluable(value)
        {
            let parameters = &*request.parameters;
            let computed = self.computed(|context, _| evaluate(value, parameters, context));
            return Ok(vec![vec![computed.await?]]);
        }
        let request = ClusterReadRequest {
            query: Arc::new(early.clone()),
            ..request.clone()
        };
        Ok(Box::pin(self.read_in_rounds(request)).await?.1)
    }
}

/// The errors that end the statement even if it might not have needed the call.
const ENDING: [SqlState; 2] = [SqlState::QUERY_CANCELED, SqlState::STATEMENT_TOO_COMPLEX];

/// Calls `visit` with the terms of each WHERE and with their operands, but not inside a CASE.
fn each_operand(query: &mut Query, visit: &mut dyn FnMut(&mut Expression)) {
    fn within(part: &mut Expression, visit: &mut dyn FnMut(&mut Expression)) {
        let is_early = early_query(part).is_some();
        visit(part);
        if !is_early && !matches!(part.kind, Kind::Case { .. } | Kind::Coalesce(_)) {
            walk::each_child(part, &mut |child| within(child, visit));
        }
    }
    if let Body::Select(select) = &mut query.body
        && !select.from.is_empty()
        && let Some(filter) = &mut select.filter
    {
        within(filter, visit);
    }
    visit::queries_beside_mut(query, &mut |inner| each_operand(inner, visit));
    visit::own_expressions_mut(query, &mut |part| in_subqueries(part, visit));
}

/// Calls [`each_operand`] for the subqueries of an expression. Those in a CASE may never run.
fn in_subqueries(part: &mut Expression, visit: &mut dyn FnMut(&mut Expression)) {
    if let Some(inner) = visit::subquery_mut(part) {
        each_operand(inner, visit);
    }
    if !matches!(part.kind, Kind::Case { .. } | Kind::Coalesce(_)) {
        walk::each_child(part, &mut |child| in_subqueries(child, visit));
    }
}

/// The query for an operand or for the list of IN, if it reads no table and calls routines whose
/// results are the same for all rows.
fn early_query(operand: &Expression) -> Option<Query> {
    let query = match &operand.kind {
        Kind::AnyQuery { query, .. } if walk::names_column(operand) => Query::clone(query),
        _ if walk::names_outside(operand) => return None,
        _ => of_select(plain(vec![operand.clone()], Vec::new(), None)),
    };
    // The key of a collation is valid only where it was made.
    let mut must_wait = |part: &Expression| match &part.kind {
        Kind::Call { function, .. } if part.is_session_call() => {
            function.repetition() != Some(Repetition::Same)
        }
        _ => visit::is_volatile_call(part) || as_call(part).is_some(),
    };
    let is_early = visit::any_within(&query, &mut Expression::is_session_call)
        && tables(&query).is_empty()
        && !visit::depends_on_outside(&query)
        && !visit::any_within(&query, &mut must_wait);
    is_early.then_some(query)
}

/// Replaces what [`early_query`] has taken from an operand by its result.
fn replace(operand: &mut Expression, rows: &[Row]) {
    let names_column = walk::names_column(operand);
    match (&mut operand.kind, rows) {
        (Kind::AnyQuery { query, .. }, _) if names_column => {
            **query = constant_rows(rows.to_vec(), query.columns.clone());
        }
        (kind, [row]) if row.len() == 1 => *kind = Kind::Constant(row[0].clone()),
        _ => {}
    }
}
