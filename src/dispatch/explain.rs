//! EXPLAIN: describes how a plan would be executed.

use std::sync::Arc;

use pyql_base::error::{Error, Result};
use pyql_expression::query::Query;
use pyql_leader::chosen::ChosenReplica;
use pyql_leader::cluster::DataCluster;
use pyql_leader::refused::Refused;
use pyql_leader::transaction::OpenTransaction;
use pyql_planner::statement::{Compound, Statement};
use pyql_planner::{Plan, evaluation};

use super::partitions::for_replicas;
use super::run::{PlanCall, RunResult};
use super::{Dispatch, point, read};

impl Dispatch {
    /// Describes how a plan would be executed: as which kind of statement, on
    /// which replica, and with which query for the engine. ANALYZE also runs
    /// the statement and keeps its changes.
    pub(super) async fn explain(
        &self,
        cluster: &Arc<DataCluster>,
        call: &PlanCall<'_>,
        plan: &Arc<Plan>,
        analyze: bool,
        transaction: Option<&mut OpenTransaction>,
    ) -> Result<RunResult, Refused> {
        let mut lines = Vec::new();
        match &plan.statement {
            Statement::Query(_) if cluster.is_read_in_memory(plan) => {
                lines.push("System relations, in memory".to_owned())
            }
            Statement::Query(query) => {
                lines.push(
                    if query.locks.is_empty() {
                        "Read on one replica"
                    } else {
                        "Evaluate and lock rows"
                    }
                    .to_owned(),
                );
                let chosen = call.replica.filter(|_| query.locks.is_empty());
                explain_read((cluster, chosen), call, query, &mut lines).await?;
            }
            _ if plan.writes_only_temporary() => {
                lines.push("Write to temporary tables, not logged".to_owned())
            }
            statement => explain_write(cluster, call, statement, &mut lines).await?,
        }
        if analyze {
            let inner = PlanCall {
                plan,
                ..call.clone()
            };
            let began = cluster.runtime.now();
            let rows = match Box::pin(self.run(cluster, &inner, transaction)).await? {
                RunResult::Rows(stream) => read::count(stream).await? as u64,
                RunResult::Wrote { rows, .. } => rows,
                RunResult::Lines(_) => 0,
            };
            let took = cluster.runtime.now().since(began);
            lines.push(format!("Rows: {rows}"));
            lines.push(format!(
                "Execution Time: {:.3} ms",
                took.as_secs_f64() * 1e3
            ));
        }
        Ok(RunResult::Lines(lines))
    }
}

async fn explain_read(
    (cluster, chosen): (&DataCluster, Option<ChosenReplica>),
    call: &PlanCall<'_>,
    query: &Query,
    lines: &mut Vec<String>,
) -> Result<()> {
    let candidates = read::candidates(cluster, chosen)?;
    let Some(member) = candidates.into_iter().next() else {
        return Err(Error::unavailable("no replica is in sync"));
    };
    lines.push(format!(
        "  Replica: {} ({})",
        member.id,
        member.endpoint.engine().name()
    ));
    let query = Arc::new(query.clone());
    let query = for_replicas(cluster, &query, &call.parameters, &call.context)?;
    let asked = format!("STUB {}", query.locks.len());
    lines.extend(asked.lines().map(|line| format!("  Engine: {line}")));
    Ok(())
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
        explain_read((cluster, None), call, &evaluation.query, lines).await?;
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
            explain_read((cluster, None), call, &query, lines).await?;
        }
    }
    Ok(())
}
