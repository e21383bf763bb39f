//! Runs statements and creates the responses to writes.

use std::sync::Arc;
use std::time::Duration;

use pyql_base::error::{Error, Result};
use pyql_catalog::group::Format;
use pyql_json::{Spellings, StoredJson, Translation};
use pyql_plan::Plan;
use pyql_plan::statement::Statement;
use pyql_session::{Reply, Session};
use pyql_types::Value;
use serde_json::{Map, Value as Json, json};

use super::body::Body;
use super::error::Failure;
use super::plans::PlanCache;
use super::request::RestCaller;
use super::{Http, request_id};

/// The timeout of a statement.
pub(super) const STATEMENT_MAX: Duration = Duration::from_secs(60);

/// A running statement with the session of its request.
pub(super) struct RunningStatement {
    pub(super) session: Session,
    pub(super) plan: Arc<Plan>,
    pub(super) reply: Reply,
}

/// Plans and starts a statement in the session of a request.
pub(super) async fn start(
    http: &Http,
    caller: &RestCaller,
    mut session: Session,
    statement: Translation,
) -> Result<RunningStatement> {
    let planned = plan(http, &mut session, &statement);
    execute(
        session,
        caller,
        &statement.sql,
        planned.map(|plan| (plan, statement.parameters)),
    )
    .await
}

/// Opens the session of a request on the data cluster with this name.
pub(super) async fn open(http: &Http, caller: &RestCaller, cluster: &str) -> Result<Session> {
    let mut startup = vec![("application_name".to_owned(), "rest".to_owned())];
    startup.extend(
        caller
            .request_id
            .clone()
            .map(|id| ("pyql.request_id".to_owned(), id)),
    );
    if let Some(endpoint) = caller.endpoint {
        startup.push(("pyql.replica".to_owned(), endpoint.to_string()));
    }
    let user = caller.user.clone();
    let mut session = Session::open(http.services.clone(), user, cluster, &startup)?;
    if let Some(key) = &caller.key {
        session.limit_to(key.clone());
    }
    session.limit_statement_timeout(STATEMENT_MAX);
    if let Some(attempt) = caller.attempt {
        session
            .request()
            .begin_relayed(attempt.key, 0, attempt.lost.is_some());
        if attempt.lost.is_some() {
            session.recall(attempt.since).await?;
        }
    }
    Ok(session)
}

/// Starts a planned statement with the values of its parameters, or reports why there is none.
pub(super) async fn execute(
    mut session: Session,
    caller: &RestCaller,
    sql: &str,
    planned: Result<(Arc<Plan>, Vec<Value>)>,
) -> Result<RunningStatement> {
    let (plan, reply) = execute_in(&mut session, caller, sql, planned).await?;
    Ok(RunningStatement {
        session,
        plan,
        reply,
    })
}

/// Like [`execute`], in a session that may run more statements.
pub(super) async fn execute_in(
    session: &mut Session,
    caller: &RestCaller,
    sql: &str,
    planned: Result<(Arc<Plan>, Vec<Value>)>,
) -> Result<(Arc<Plan>, Reply)> {
    let id = request_id::current();
    if caller.place.is_follower() {
        // What is left to the leader is logged and counted only there.
        session.activity().hold_counts();
        caller
            .place
            .check(session, &planned.as_ref().map_err(Error::clone)?.0)?;
    }
    session.activity().log_statement(sql, id.as_deref());
    let running = async {
        let (plan, values) =
            planned.map_err(|error| session.explain_by_failover(&error).unwrap_or(error))?;
        session.activity().begin_trace(&plan, id.as_deref());
        let reply = match session.read_now(&plan, &values) {
            Some(reply) => reply,
            None => session.execute(&plan, values).await?,
        };
        Ok::<_, Error>((plan, reply))
    };
    let ran = running.await;
    caller
        .place
        .end_attempt(session, ran.as_ref().err(), id.as_deref());
    ran
}

/// Returns the cached plan of a statement if it is still valid, and otherwise
/// plans it.
pub(super) fn plan(
    http: &Http,
    session: &mut Session,
    statement: &Translation,
) -> Result<Arc<Plan>> {
    let cluster = session.database().definition()?.id;
    let Some(key) = PlanCache::key(cluster, session, statement) else {
        return session.plan(&statement.sql, &statement.types);
    };
    if let Some(plan) = http.node.plans.get(&key)
        && session.env().is_current(&plan)
    {
        return Ok(plan);
    }
    let plan = session.plan(&statement.sql, &statement.types)?;
    if !matches!(plan.statement, Statement::Schema(_)) {
        http.node.plans.keep(key, plan.clone());
    }
    Ok(plan)
}

/// Returns the way in which the writes of a session keep the bytes of stored JSON.
pub(super) fn stored_json(session: &Session) -> Result<StoredJson> {
    let env = session.env();
    // A replica on a node of 0.6.0 could not evaluate the comparison.
    if env.catalog().common_format() < Format::V0_7 {
        return Ok(StoredJson::Read(Spellings::default()));
    }
    Ok(StoredJson::Compared(env.schema()?, env.actor().clone()))
}

/// Runs a statement that returns no rows. `translate` gets the session in which it will run.
pub(super) async fn run(
    http: &Http,
    caller: &RestCaller,
    cluster: &str,
    translate: impl FnOnce(&Session) -> Result<Translation>,
) -> Result<()> {
    let session = open(http, caller, cluster).await?;
    let statement = translate(&session)?;
    let running = start(http, caller, session, statement).await?;
    running.session.close().await;
    Ok(())
}

/// A write to a table, with the names from its path.
pub(super) struct TableWrite<'a> {
    pub(super) http: &'a Http,
    pub(super) caller: &'a RestCaller,
    /// The data cluster's name in the path.
    pub(super) name: &'a str,
    pub(super) table: &'a str,
    pub(super) body: &'a Body,
}

impl TableWrite<'_> {
    /// Runs the statement. The body that it returns reports success for each in-sync
    /// endpoint, because a write is acknowledged once all of them have applied
    /// it.
    pub(super) async fn run(
        &self,
        translate: impl FnOnce(&Session) -> Result<Translation>,
        done: &str,
    ) -> Result<Json, Failure> {
        let result = run(self.http, self.caller, self.name, translate).await;
        let endpoints = endpoints(self.http);
        match result {
            Ok(()) => Ok(acknowledged(&endpoints, done)),
            Err(error) => {
                let body = self.body.echo();
                Err(Failure::write(&error, &endpoints, self.table, &body))
            }
        }
    }
}

/// Returns the body `{"consistency": true, "message": {"<endpoint>": …}}`.
/// `consistency` is always true, because all replicas apply writes in the same
/// order.
pub(super) fn acknowledged(endpoints: &[String], done: &str) -> Json {
    let content = json!({"message": {"message": done, "status": 200}, "status": 200});
    let message: Map<String, Json> = endpoints
        .iter()
        .map(|endpoint| {
            let entry = json!({"content": content, "status": 200});
            (endpoint.clone(), entry)
        })
        .collect();
    json!({"consistency": true, "message": message})
}

/// Returns the endpoints of the request's data cluster that are currently in sync.
fn endpoints(http: &Http) -> Vec<String> {
    http.services
        .group
        .log
        .cluster()
        .map_or_else(Vec::new, |cluster| {
            let replicas = cluster.in_sync();
            replicas
                .map(|replica| replica.endpoint.to_string())
                .collect()
        })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_entry_for_each_endpoint() {
        assert_eq!(
            acknowledged(&["a".to_owned()], "items added").to_string(),
            "{\"consistency\":true,\"message\":{\"a\":{\"content\":{\"message\":\
             {\"message\":\"items added\",\"status\":200},\"status\":200},\"status\":200}}}"
        );
    }
}
