//! EXPLAIN: describes how a plan would be executed.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use pyql_base::error::{Error, Result};
use pyql_endpoint::ReadLevel;
use pyql_expression::measured::MeasuredPlan;
use pyql_expression::query::Query;
use pyql_plan::statement::{Compound, Statement};
use pyql_plan::{Plan, evaluation};
use pyql_replication::cluster::DataCluster;
use pyql_replication::transaction::OpenTransaction;
use pyql_transaction::error::StatementError;
use pyql_types::id::Incarnation;

use super::read::{self, ClusterReadRequest};
use super::route::{Attempt, Route, Routing};
use super::run::{PlanCall, RunResult, query_request, query_rows, read_request};
use super::{Dispatch, point};

/// The result of EXPLAIN so far.
#[derive(Default)]
struct ExplainText {
    lines: Vec<String>,
    /// The first query that was described, and the lines of its plan.
    plan: Option<(Arc<Query>, Range<usize>)>,
}

impl ExplainText {
    fn add_plan(&mut self, query: Arc<Query>, plan: &str) {
        let start = self.lines.len();
        self.lines.extend(plan.lines().map(indented));
        self.plan.get_or_insert((query, start..self.lines.len()));
    }

    /// Returns a call like this one, whose run measures the plan.
    fn measuring<'a>(&self, call: &PlanCall<'a>) -> PlanCall<'a> {
        let mut context = call.context.over(&call.context.schema);
        context.calling.measured = self.plan.as_ref().map(|(query, _)| {
            Arc::new(MeasuredPlan {
                query: query.clone(),
                lines: Default::default(),
            })
        });
        PlanCall {
            context: Arc::new(context),
            ..call.clone()
        }
    }

    /// Replaces the plan by the one that a run has measured, if any.
    fn take_measured(&mut self, call: &PlanCall<'_>) {
        let measured = call.context.calling.measured.as_ref();
        let measured = measured.and_then(|measured| measured.lines.lock().take());
        if let Some(((_, place), lines)) = self.plan.take().zip(measured) {
            self.lines
                .splice(place, lines.iter().map(|line| indented(line)));
        }
    }
}

fn indented(line: &str) -> String {
    format!("  {line}")
}

impl Dispatch<'_> {
    /// Describes how a plan would be executed: as which kind of statement, on
    /// which replica, and with which query for the engine. ANALYZE also runs
    /// the statement and keeps its changes.
    pub(super) fn explain<'a>(
        &'a self,
        cluster: &'a Arc<DataCluster>,
        call: &'a PlanCall<'_>,
        plan: &'a Arc<Plan>,
        analyze: bool,
        mut transaction: Option<&'a mut OpenTransaction>,
    ) -> BoxFuture<'a, Result<RunResult, StatementError>> {
        Box::pin(async move {
            let inner = PlanCall {
                plan,
                ..call.clone()
            };
            let mut text = ExplainText::default();
            match &plan.statement {
                Statement::Query(_) if cluster.is_read_in_memory(plan) => {
                    text.lines.push("System relations, in memory".to_owned())
                }
                Statement::Query(query) if query.locks.is_empty() => {
                    text.lines.push("Read on one replica".to_owned());
                    let request =
                        query_request(cluster, &inner, query, transaction.as_deref_mut()).await?;
                    explain_read(cluster, &request, &mut text).await?;
                }
                Statement::Query(query) => {
                    text.lines.push("Evaluate and lock rows".to_owned());
                    explain_evaluation(cluster, &inner, plan.shared_query(query), &mut text)
                        .await?;
                }
                _ if plan.writes_only_temporary() => text
                    .lines
                    .push("Write to temporary tables, not logged".to_owned()),
                statement => explain_write(cluster, &inner, statement, &mut text).await?,
            }
            if analyze {
                self.analyze(cluster, &inner, transaction, &mut text)
                    .await?;
            }
            Ok(RunResult::Lines(text.lines))
        })
    }

    async fn analyze(
        &self,
        cluster: &Arc<DataCluster>,
        call: &PlanCall<'_>,
        transaction: Option<&mut OpenTransaction>,
        text: &mut ExplainText,
    ) -> Result<(), StatementError> {
        let call = &text.measuring(call);
        let began = cluster.runtime.now();
        let plan = call.plan;
        let ran = match &plan.statement {
            Statement::Query(query) if !plan.system && !plan.locking && !cluster.is_system() => {
                let (replica, rows) =
                    Box::pin(query_rows(cluster, call, query, transaction)).await?;
                let definition = cluster.definition()?;
                if definition
                    .replicas
                    .values()
                    .any(|replica| replica.location.is_remote())
                {
                    let how = if rows.is_fetched { "fetched" } else { "whole" };
                    text.lines
                        .push(format!("Answered by: replica {replica}, {how}"));
                }
                RunResult::Rows(rows.stream)
            }
            _ => Box::pin(self.run(cluster, call, transaction)).await?,
        };
        let rows = match ran {
            RunResult::Rows(stream) => read::count(stream).await? as u64,
            RunResult::Wrote { rows, .. } => rows,
            RunResult::Lines(_) => 0,
        };
        let took = cluster.runtime.now().since(began);
        text.take_measured(call);
        text.lines.push(format!("Rows: {rows}"));
        text.lines
            .push(format!("Execution Time: {}", milliseconds(took)));
        Ok(())
    }
}

/// Describes the query that finds the rows of a write.
async fn explain_evaluation(
    cluster: &DataCluster,
    call: &PlanCall<'_>,
    query: Arc<Query>,
    text: &mut ExplainText,
) -> Result<()> {
    let call = PlanCall {
        level: ReadLevel::Evaluate(cluster.replicas.evaluation_index()),
        replica: None,
        ..call.clone()
    };
    explain_read(cluster, &read_request(cluster, &call, query).await?, text).await
}

/// Describes the replica that would most likely answer, and the others that compete with it.
async fn explain_read(
    cluster: &DataCluster,
    request: &ClusterReadRequest,
    text: &mut ExplainText,
) -> Result<()> {
    let routing = Routing {
        is_drawn: false,
        ..request.routing(cluster)
    };
    let route = match &request.snapshot {
        Some(held) => Route::to_snapshot(held),
        None => routing.route()?,
    };
    let mut passed_over = Vec::new();
    for attempt in &route.attempts {
        let incarnation = attempt.incarnation.unwrap_or(Incarnation(0));
        let read = request.for_replica(cluster, incarnation, attempt.pushdown_only)?;
        let query = read.query.clone();
        let explained = attempt.handle.endpoint.explain(read).await;
        let cause = match &explained {
            Ok(explained) => explained.not_sent.clone(),
            Err(error) => Some(format!("a failure: {}", error.message())),
        };
        if attempt.pushdown_only
            && let Some(cause) = cause
        {
            passed_over.push(format!(
                "  Passed over: {}, because of {cause}",
                name(attempt)
            ));
            continue;
        }
        let explained = explained?;
        text.lines.push(format!("  Replica: {}", name(attempt)));
        if passed_over.is_empty() {
            text.lines
                .extend(route.reason.map(|reason| format!("  Reason: {reason}")));
        }
        text.lines.append(&mut passed_over);
        let competing = route.attempts.iter();
        let competing = competing.filter(|attempt| attempt.pushdown_only);
        text.lines.extend(competing.map(describe_candidate));
        if !attempt.is_own() {
            text.lines.push(match explained.not_sent {
                None => "  Sent: whole".to_owned(),
                Some(cause) => format!("  Sent: no, because of {cause}"),
            });
        }
        text.add_plan(query, &explained.text);
        return Ok(());
    }
    Err(Error::unavailable("no replica is in sync"))
}

fn describe_candidate(attempt: &Attempt) -> String {
    let reads = attempt.handle.reads.get();
    format!(
        "  Candidate: {}, weight {}, in flight {}, reads {}",
        name(attempt),
        attempt.weight,
        attempt.in_flight(),
        reads.whole + reads.fetched
    )
}

fn name(attempt: &Attempt) -> String {
    let handle = &attempt.handle;
    format!("{} ({})", handle.id, handle.endpoint.engine().name())
}

fn milliseconds(time: Duration) -> String {
    format!("{:.3} ms", time.as_secs_f64() * 1e3)
}

async fn explain_write(
    cluster: &Arc<DataCluster>,
    call: &PlanCall<'_>,
    statement: &Statement,
    text: &mut ExplainText,
) -> Result<()> {
    let caller = point::PointContext {
        cluster,
        schema: &call.schema,
        context: &call.context,
        parameters: &call.parameters,
        user: call.user.id,
    };
    let in_sync = cluster.definition()?.in_sync().count();
    if let Some(parts) = caller.describe(statement)? {
        text.lines.push(format!(
            "Point write, ordered by the log, applied by {in_sync} replicas"
        ));
        text.lines
            .extend(parts.iter().map(|line| format!("  Folded: {line}")));
        return Ok(());
    }
    if let Statement::Compound(compound) = statement {
        return explain_steps(cluster, call, compound, text).await;
    }
    let evaluation = match statement {
        Statement::Update(update) => Some(evaluation::of_update(update)?),
        Statement::Delete(delete) => Some(evaluation::of_delete(delete)?),
        Statement::Insert(_) | Statement::Truncate { .. } | Statement::Schema(_) => None,
        _ => return Err(Error::unsupported("EXPLAIN of this statement")),
    };
    text.lines.push(format!(
        "Evaluated once, logged as rows, applied by {in_sync} replicas"
    ));
    if let Some(evaluation) = evaluation {
        explain_evaluation(cluster, call, evaluation.query, text).await?;
    }
    Ok(())
}

async fn explain_steps(
    cluster: &Arc<DataCluster>,
    call: &PlanCall<'_>,
    compound: &Compound,
    text: &mut ExplainText,
) -> Result<()> {
    let in_sync = cluster.definition()?.in_sync().count();
    text.lines.push(format!(
        "Evaluated on one snapshot in {} steps, logged as rows, applied by {in_sync} replicas",
        compound.steps.len()
    ));
    for step in &compound.steps {
        let is_action = compound.merge.is_some();
        let (name, query) = match &step.plan.statement {
            Statement::Compound(merge) => {
                Box::pin(explain_steps(cluster, call, merge, text)).await?;
                continue;
            }
            Statement::Update(_) if is_action => ("Update", None),
            Statement::Delete(_) if is_action => ("Delete", None),
            Statement::Update(update) => ("Update", Some(evaluation::of_update(update)?.query)),
            Statement::Delete(delete) => ("Delete", Some(evaluation::of_delete(delete)?.query)),
            Statement::Query(query) => ("Query", Some(step.plan.shared_query(query))),
            _ => ("Insert", None),
        };
        text.lines.push(format!("{name} Step"));
        if let Some(query) = query {
            explain_evaluation(cluster, call, query, text).await?;
        }
    }
    Ok(())
}
