//! EXPLAIN: describes how a plan would be executed.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use pyql_base::error::{Error, Result};
use pyql_endpoint::ReadLevel;
use pyql_expression::query::Query;
use pyql_leader::cluster::DataCluster;
use pyql_leader::refused::Refused;
use pyql_leader::transaction::OpenTransaction;
use pyql_planner::statement::{Compound, Statement};
use pyql_planner::{Plan, evaluation};
use pyql_types::id::Incarnation;

use super::read::{self, ClusterReadRequest};
use super::route::{Attempt, Route, Routing};
use super::run::{PlanCall, RunResult, query_rows, read_request};
use super::{Dispatch, point};
use crate::snapshots;

impl Dispatch {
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
    ) -> BoxFuture<'a, Result<RunResult, Refused>> {
        Box::pin(async move {
            let inner = PlanCall {
                plan,
                ..call.clone()
            };
            let mut lines = Vec::new();
            match &plan.statement {
                Statement::Query(_) if cluster.is_read_in_memory(plan) => {
                    lines.push("System relations, in memory".to_owned())
                }
                Statement::Query(query) if query.locks.is_empty() => {
                    lines.push("Read on one replica".to_owned());
                    let mut request =
                        read_request(cluster, &inner, plan.shared_query(query)).await?;
                    if let Some(transaction) = transaction.as_deref_mut() {
                        request.overlay = transaction.overlay()?;
                        request.snapshot =
                            snapshots::snapshot_of(transaction, &call.schema).await?;
                        request.schema = transaction.read_version(&call.schema, &plan.tables)?;
                    }
                    if plan.uses_temporary() {
                        request.overlay.get_or_insert_default();
                    }
                    explain_read(cluster, &request, &mut lines).await?;
                }
                Statement::Query(query) => {
                    lines.push("Evaluate and lock rows".to_owned());
                    explain_evaluation(cluster, &inner, plan.shared_query(query), &mut lines)
                        .await?;
                }
                _ if plan.writes_only_temporary() => {
                    lines.push("Write to temporary tables, not logged".to_owned())
                }
                statement => explain_write(cluster, &inner, statement, &mut lines).await?,
            }
            if analyze {
                self.analyze(cluster, &inner, transaction, &mut lines)
                    .await?;
            }
            Ok(RunResult::Lines(lines))
        })
    }

    async fn analyze(
        &self,
        cluster: &Arc<DataCluster>,
        call: &PlanCall<'_>,
        transaction: Option<&mut OpenTransaction>,
        lines: &mut Vec<String>,
    ) -> Result<(), Refused> {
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
                    .any(|it| it.location.is_remote())
                {
                    let how = if rows.is_fetched { "fetched" } else { "whole" };
                    lines.push(format!("Answered by: replica {replica}, {how}"));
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
        lines.push(format!("Rows: {rows}"));
        lines.push(format!("Execution Time: {}", milliseconds(took)));
        Ok(())
    }
}

/// Describes the query that finds the rows of a write.
async fn explain_evaluation(
    cluster: &DataCluster,
    call: &PlanCall<'_>,
    query: Arc<Query>,
    lines: &mut Vec<String>,
) -> Result<()> {
    let call = PlanCall {
        level: ReadLevel::Evaluate(cluster.replicas.evaluation_index()),
        replica: None,
        ..call.clone()
    };
    explain_read(cluster, &read_request(cluster, &call, query).await?, lines).await
}

/// Describes the replica that would most likely answer, and the others that compete with it.
async fn explain_read(
    cluster: &DataCluster,
    request: &ClusterReadRequest,
    lines: &mut Vec<String>,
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
        let read = request.for_replica(cluster, incarnation, false)?;
        let explained = attempt.member.endpoint.explain(read).await;
        let cause = match &explained {
            Ok(explained) => explained.not_sent.clone(),
            Err(error) => Some(format!("a failure: {}", error.message())),
        };
        if let Some(cause) = cause.filter(|_| attempt.only_whole) {
            passed_over.push(format!(
                "  Passed over: {}, because of {cause}",
                name(attempt)
            ));
            continue;
        }
        let explained = explained?;
        lines.push(format!("  Replica: {}", name(attempt)));
        if passed_over.is_empty() {
            lines.extend(route.reason.map(|reason| format!("  Reason: {reason}")));
        }
        lines.append(&mut passed_over);
        let competing = route.attempts.iter();
        let competing = competing.filter(|it| it.only_whole || it.expected.is_some());
        lines.extend(competing.map(describe_candidate));
        if !attempt.is_own() {
            lines.push(match explained.not_sent {
                None => "  Sent: whole".to_owned(),
                Some(cause) => format!("  Sent: no, because of {cause}"),
            });
        }
        lines.extend(explained.text.lines().map(|line| format!("  {line}")));
        return Ok(());
    }
    Err(Error::unavailable("no replica is in sync"))
}

fn describe_candidate(attempt: &Attempt) -> String {
    let time = attempt.expected.map_or("unknown".to_owned(), milliseconds);
    let reads = attempt.member.reads.get();
    format!(
        "  Candidate: {}, weight {}, time {time}, in flight {}, reads {}",
        name(attempt),
        attempt.weight,
        attempt.in_flight(),
        reads.whole + reads.fetched
    )
}

fn name(attempt: &Attempt) -> String {
    let member = &attempt.member;
    format!("{} ({})", member.id, member.endpoint.engine().name())
}

fn milliseconds(time: Duration) -> String {
    format!("{:.3} ms", time.as_secs_f64() * 1e3)
}

async fn explain_write(
    cluster: &Arc<DataCluster>,
    call: &PlanCall<'_>,
    statement: &Statement,
    lines: &mut Vec<String>,
) -> Result<()> {
    let caller = point::PointContext {
        cluster,
        schema: &call.schema,
        context: &call.context,
        parameters: &call.parameters,
        user: call.user.id,
    };
    let in_sync = cluster.definition()?.in_sync().count();
    if let Some(point) = caller.recognise(statement)? {
        lines.push(format!(
            "Point write, ordered by the log, applied by {in_sync} replicas"
        ));
        lines.extend(
            point
                .describe()
                .into_iter()
                .map(|line| format!("  Folded: {line}")),
        );
        return Ok(());
    }
    if let Statement::Compound(compound) = statement {
        return explain_steps(cluster, call, compound, lines).await;
    }
    let evaluation = match statement {
        Statement::Update(update) => Some(evaluation::of_update(update)?),
        Statement::Delete(delete) => Some(evaluation::of_delete(delete)?),
        Statement::Insert(_) | Statement::Truncate { .. } | Statement::Schema(_) => None,
        _ => return Err(Error::unsupported("EXPLAIN of this statement")),
    };
    lines.push(format!(
        "Evaluated once, logged as rows, applied by {in_sync} replicas"
    ));
    if let Some(evaluation) = evaluation {
        explain_evaluation(cluster, call, evaluation.query, lines).await?;
    }
    Ok(())
}

async fn explain_steps(
    cluster: &Arc<DataCluster>,
    call: &PlanCall<'_>,
    compound: &Compound,
    lines: &mut Vec<String>,
) -> Result<()> {
    let in_sync = cluster.definition()?.in_sync().count();
    lines.push(format!(
        "Evaluated on one snapshot in {} steps, logged as rows, applied by {in_sync} replicas",
        compound.steps.len()
    ));
    for step in &compound.steps {
        let is_action = compound.merge.is_some();
        let (name, query) = match &step.plan.statement {
            Statement::Compound(merge) => {
                Box::pin(explain_steps(cluster, call, merge, lines)).await?;
                continue;
            }
            Statement::Update(_) if is_action => ("Update", None),
            Statement::Delete(_) if is_action => ("Delete", None),
            Statement::Update(update) => ("Update", Some(evaluation::of_update(update)?.query)),
            Statement::Delete(delete) => ("Delete", Some(evaluation::of_delete(delete)?.query)),
            Statement::Query(query) => ("Query", Some(step.plan.shared_query(query))),
            _ => ("Insert", None),
        };
        lines.push(format!("{name} Step"));
        if let Some(query) = query {
            explain_evaluation(cluster, call, query, lines).await?;
        }
    }
    Ok(())
}
