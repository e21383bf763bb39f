//! Hands the plan of a query, a write or a schema change to the data cluster.

use std::sync::Arc;

use futures::future::BoxFuture;
use parking_lot::Mutex;
use pyql_base::error::{Error, Result, SqlState};
use pyql_catalog::schema::Schema;
use pyql_dispatch::{Call, RunResult};
use pyql_endpoint::Level;
use pyql_leader::refused::Refused;
use pyql_leader::transaction::OpenTransaction;
use pyql_planner::Plan;
use pyql_planner::statement::{SchemaStatement, Statement};
use pyql_types::Value;

use super::Session;
use super::parsed::Consistency;
use super::reply::{Reply, done, reply_of};

/// The maximum number of times that a statement is planned again because the
/// schema has changed.
pub(super) const REPLANS_MAX: usize = 10;

impl Session {
    pub(super) fn nothing(
        &mut self,
        plan: &Plan,
        tag: &'static str,
        notice: Option<&String>,
    ) -> Reply {
        self.record(
            plan,
            &[],
            &RunResult::Wrote {
                rows: 0,
                returning: None,
            },
        );
        if let Some(message) = notice {
            self.notice(message.clone());
        }
        done(tag)
    }

    /// Runs a plan on the data cluster. Plans it again if the schema has
    /// changed.
    pub(super) async fn run(
        &mut self,
        plan: &Arc<Plan>,
        parameters: Arc<[Value]>,
    ) -> Result<Reply> {
        let mut plan = plan.clone();
        for _ in 0..REPLANS_MAX {
            // The new plan may fire a trigger that the old one did not know.
            if plan.needs_session && !self.in_block() {
                return Box::pin(self.run_with_effects(&plan, parameters)).await;
            }
            // A cursor or a new plan has authors that the statement did not have.
            let callers = self.add_authors(&plan.authors);
            let ran = self.run_once(&plan, parameters.clone()).await;
            self.authors = callers;
            match ran {
                Ok(reply) => return Ok(reply),
                Err(Refused::Error(error)) => return Err(error),
                Err(Refused::Replan) if plan.text.is_empty() => {
                    return Err(Error::new(
                        SqlState::SERIALIZATION_FAILURE,
                        "the schema changed; repeat the request",
                    ));
                }
                Err(Refused::Replan) => {
                    plan = self.replan(&plan).await?;
                    // `IF EXISTS`, after another session has dropped the table.
                    if let Statement::Nothing { tag, notice } = &plan.statement {
                        return Ok(self.nothing(&plan, tag, notice.as_ref()));
                    }
                }
            }
        }
        Err(Error::unavailable("the schema changes too fast"))
    }

    pub(super) async fn run_once(
        &mut self,
        plan: &Arc<Plan>,
        parameters: Arc<[Value]>,
    ) -> Result<Reply, Refused> {
        let schema = self.schema()?;
        if plan.schema_version != schema.planning_version()
            && (!plan.is_system_query() || !schema.routines.is_empty() || !schema.rights.is_empty())
            || !plan.is_for(&self.actor)
        {
            return Err(Refused::Replan);
        }
        let Statement::Schema(SchemaStatement {
            emptied: Some(view),
            ..
        }) = &plan.statement
        else {
            return self.run_current(plan, parameters, schema).await;
        };
        let owner = self.actor.roles.owning(schema.owner_of(view.0));
        self.authors
            .extend(schema.authors_of(view.0, &self.actor.roles).iter());
        let plan = plan.clone();
        let refresh =
            async move |session: &mut Session| session.run_current(&plan, parameters, schema).await;
        Box::pin(self.run_restricted(owner, refresh)).await
    }

    /// Answers VACUUM and similar statements, which have nothing to do.
    pub(super) fn maintain(&self, tag: &'static str, needs_own_transaction: bool) -> Result<Reply> {
        // PostgreSQL allows some of the others in a pipeline, which is an implicit block here.
        let in_block = self.in_explicit_block() || tag == "VACUUM" && self.in_block();
        if needs_own_transaction && in_block {
            return Err(not_in_block(tag));
        }
        Ok(done(tag))
    }

    /// Runs a plan that was made for this schema.
    async fn run_current(
        &mut self,
        plan: &Arc<Plan>,
        parameters: Arc<[Value]>,
        schema: Arc<Schema>,
    ) -> Result<Reply, Refused> {
        if plan.concerns_followers {
            Box::pin(self.dispatch.gather_reads(self.cluster.id)).await;
        }
        if let Statement::Schema(it) = &plan.statement
            && it.is_concurrent
            && self.in_explicit_block()
        {
            return Err(not_in_block(&format!("{} CONCURRENTLY", it.tag)).into());
        }
        self.enter_transaction(&plan.statement, plan.locking || plan.needs_session)?;
        self.block.deferred.expect_none_for(&plan.statement)?;
        let restarts = matches!(
            plan.statement,
            Statement::Schema(_) | Statement::Truncate { .. }
        );
        let sequences = match self.block.sequences() {
            None if restarts => Some(Arc::default()),
            own => own,
        };
        let context = self.context_with(&schema, sequences.clone());
        let temporary = self.temporary.clone();
        let uncommitted = Mutex::new(None);
        let positioned = plan
            .uses_cursor
            .then(|| self.positioned(plan, &parameters))
            .transpose()?;
        let call = Call {
            plan: positioned.as_ref().unwrap_or(plan),
            parameters,
            context,
            schema,
            level: self.level().await?,
            replica: self.parsed.replica,
            isolation: self.block.isolation(&self.parsed),
            read_only: self.block.is_read_only(&self.parsed),
            wait_limits: self.wait_limits(),
            used_sequence: self.used_sequence.clone(),
            sequences,
            temporary: &temporary,
            relayed: self.relayed,
            uncommitted: self.resent.answers_ahead.then_some(&uncommitted),
            user: self.user.clone(),
            session: plan.system.then(|| Arc::new(self.objects())),
        };
        let ran = match self.block.transaction.take_if(|_| plan.needs_session) {
            Some(transaction) => self.run_calling(&call, transaction).await,
            None => {
                self.dispatch
                    .run(&self.cluster, &call, self.block.open_transaction())
                    .await
            }
        };
        let parameters = call.parameters;
        if let Statement::Schema(statement) = &plan.statement
            && !matches!(ran, Err(Refused::Replan))
        {
            for message in &statement.notices {
                self.notice(message.clone());
            }
        }
        let ran = ran?;
        if let Some(transaction) = uncommitted.lock().take() {
            self.begin_implicit();
            self.block.transaction = Some(*transaction);
        }
        self.record(plan, &parameters, &ran);
        self.seen = self.seen.max(self.cluster.replicas.stable());
        Ok(reply_of(plan, ran))
    }

    fn run_calling<'a>(
        &'a mut self,
        call: &'a Call<'_>,
        transaction: OpenTransaction,
    ) -> BoxFuture<'a, Result<RunResult, Refused>> {
        let mut transaction = Box::new(transaction);
        Box::pin(async move {
            let dispatch = self.dispatch.clone();
            let outer = self.statement_time.replace(call.context.statement_time);
            let ran = dispatch.run_calling(call, &mut transaction, self).await;
            self.statement_time = outer;
            self.block.transaction = Some(*transaction);
            ran
        })
    }

    /// Fails with 57P03 if the catalog of this node may be out of date, unless the session accepts
    /// stale reads.
    pub async fn confirm_catalog(&self) -> Result<()> {
        match self.parsed.consistency {
            Consistency::Any | Consistency::Session => Ok(()),
            Consistency::Strong | Consistency::Quorum => self.dispatch.group.confirm_lead().await,
        }
    }

    pub(super) async fn level(&self) -> Result<Level> {
        Ok(match self.parsed.consistency {
            Consistency::Any => Level::Any,
            Consistency::Session => Level::Session(self.seen),
            Consistency::Quorum => {
                // All in-sync replicas have applied what was acknowledged
                // before this check.
                Box::pin(self.dispatch.group.prove_leadership()).await?;
                Level::Quorum(self.cluster.replicas.unclaimed())
            }
            Consistency::Strong => Level::Strong,
        })
    }
}

fn not_in_block(statement: &str) -> Error {
    let message = format!("{statement} cannot run inside a transaction block");
    Error::new(SqlState::ACTIVE_SQL_TRANSACTION, message)
}
