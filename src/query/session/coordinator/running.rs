//! Hands the plan of a query, a write or a schema change to the data cluster.

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use pyql_base::error::{Error, Result, SqlState, StatementNotice};
use pyql_catalog::schema::Schema;
use pyql_dispatch::{Dispatch, PlanCall, RunResult};
use pyql_plan::Plan;
use pyql_plan::statement::{SchemaStatement, Statement};
use pyql_replication::schema_turn::SchemaTurn;
use pyql_replication::transaction::OpenTransaction;
use pyql_replication::transaction::WaitLimits;
use pyql_system_views::SessionObjects;
use pyql_system_views::System;
use pyql_transaction::error::StatementError;
use pyql_types::Value;
use pyql_types::id::TableId;

use super::Session;
use super::node::SessionNode;
use super::with_effects::apply_effects;
use crate::environment::Environment;
use crate::identity::{AuthorScope, OwnerScope};
use crate::reply::{Reply, done, reply_of};
use crate::settings::statements::shown_mode;

/// The maximum number of times that a statement is planned again because the
/// schema has changed.
const REPLANS_MAX: usize = 10;

/// The pause before a statement is planned again. This node may not have applied the schema change
/// yet that the replica has.
const REPLAN_DELAY: Duration = Duration::from_millis(1);

impl Session {
    /// Answers a statement that has nothing to do, such as DROP … IF EXISTS of a missing object.
    pub(super) fn nothing(
        &mut self,
        plan: &Plan,
        tag: &'static str,
        notice: Option<&StatementNotice>,
    ) -> Reply {
        let ran = RunResult::Wrote {
            rows: 0,
            returning: None,
        };
        self.request.record(&self.env, plan, &[], &ran);
        if let Some(message) = notice {
            self.env.notice(message.clone());
        }
        done(tag)
    }

    /// Runs a plan on the data cluster. Plans it again if the schema has changed.
    pub(super) async fn run(
        &mut self,
        plan: &Arc<Plan>,
        parameters: Arc<[Value]>,
    ) -> Result<Reply> {
        let _turn = match &plan.statement {
            Statement::Schema(statement) if !statement.is_temporary() => {
                Box::pin(self.schema_turn()).await?
            }
            _ => None,
        };

        // The schema may change between planning and the log, which the client should not notice.
        let mut plan = plan.clone();
        for _ in 0..REPLANS_MAX {
            // The new plan may fire a trigger that the old one did not know.
            if plan.needs_session && !self.env.block.is_open() {
                return Box::pin(self.run_with_effects(&plan, parameters)).await;
            }
            // A cursor or a new plan has authors that the statement did not have.
            let ran = AuthorScope::enter(self, &plan.authors)
                .run_once(&plan, parameters.clone())
                .await;
            match ran {
                Ok(reply) => return Ok(reply),
                Err(StatementError::Error(error)) => return Err(error),
                // A plan without a text cannot be planned again, but this one does not depend on
                // the schema.
                Err(StatementError::Replan) if plan.text.is_empty() && is_schema_free(&plan) => {
                    self.env.services.runtime().sleep(REPLAN_DELAY).await;
                    Arc::make_mut(&mut plan).schema_version = self.env.schema()?.planning_version();
                    continue;
                }
                Err(StatementError::Replan) if plan.text.is_empty() => {
                    let message = "the schema changed; repeat the request";
                    return Err(Error::new(SqlState::SERIALIZATION_FAILURE, message));
                }
                Err(StatementError::Replan) => {}
            }

            self.env.services.runtime().sleep(REPLAN_DELAY).await;
            plan = self.planner().plan_again(&plan)?;
            // `IF EXISTS`, after another session has dropped the table.
            if let Statement::Nothing { tag, notice } = &plan.statement {
                return Ok(self.nothing(&plan, tag, notice.as_ref()));
            }
        }
        Err(Error::unavailable("the schema changes too fast"))
    }

    async fn schema_turn(&mut self) -> Result<Option<SchemaTurn>> {
        let transaction = self
            .env
            .block
            .transaction()
            .map(|transaction| transaction.owner());
        let cluster = self.env.database.cluster().clone();
        let limits = self.env.wait_limits();
        SchemaTurn::take(&cluster, transaction, &limits).await
    }

    /// Runs the statement that `make` returns for the current schema.
    pub(crate) async fn change_schema(
        &mut self,
        make: impl Fn(&Environment, &Arc<Schema>) -> Result<SchemaStatement>,
    ) -> Result<()> {
        let _turn = self.schema_turn().await?;
        for _ in 0..REPLANS_MAX {
            let schema = self.env.schema()?;
            let plan = Arc::new(Plan {
                statement: Statement::Schema(make(&self.env, &schema)?),
                schema_version: schema.planning_version(),
                ..Plan::empty()
            });
            match self.run_once(&plan, Arc::default()).await {
                Err(StatementError::Replan) => {}
                ran => return ran.map(drop).map_err(StatementError::into_error),
            }
        }
        Err(Error::unavailable("the schema changes too fast"))
    }

    /// Runs a plan, unless it was made for another schema or role.
    async fn run_once(
        &mut self,
        plan: &Arc<Plan>,
        parameters: Arc<[Value]>,
    ) -> Result<Reply, StatementError> {
        let schema = self.env.schema()?;
        if plan.schema_version != schema.planning_version()
            && (!plan.is_system_query()
                || !schema.routines.is_empty()
                || !schema.privileges.is_empty())
            || !plan.is_for(self.env.identity.actor())
        {
            return Err(StatementError::Replan);
        }
        match &plan.statement {
            Statement::Schema(SchemaStatement {
                emptied: Some(view),
                ..
            }) => Box::pin(self.refresh_view(*view, plan, parameters, schema)).await,
            Statement::Schema(SchemaStatement {
                on_conflict: Some(fallback),
                ..
            }) => Box::pin(self.run_with_fallback(plan, fallback, schema)).await,
            _ => self.run_current(plan, parameters, schema).await,
        }
    }

    /// Runs a schema statement, or its [`SchemaStatement::on_conflict`].
    async fn run_with_fallback(
        &mut self,
        plan: &Arc<Plan>,
        fallback: &SchemaStatement,
        schema: Arc<Schema>,
    ) -> Result<Reply, StatementError> {
        const CONFLICTS: [SqlState; 2] =
            [SqlState::UNIQUE_VIOLATION, SqlState::EXCLUSION_VIOLATION];
        match self.run_current(plan, Arc::default(), schema.clone()).await {
            Err(StatementError::Error(error)) if CONFLICTS.contains(&error.state()) => {}
            ran => return ran,
        }
        let plan = Arc::new(Plan {
            statement: Statement::Schema(fallback.clone()),
            ..Plan::clone(plan)
        });
        self.run_current(&plan, Arc::default(), schema).await
    }

    /// Runs REFRESH MATERIALIZED VIEW as restricted work of the view's owner. The settings are as
    /// before when it ends.
    async fn refresh_view(
        &mut self,
        view: TableId,
        plan: &Arc<Plan>,
        parameters: Arc<[Value]>,
        schema: Arc<Schema>,
    ) -> Result<Reply, StatementError> {
        let roles = &self.env.identity.actor().roles;
        let owner = roles.owning(schema.owner_of(view.0));
        let authors = schema.authors_of(view.0, roles);
        let settings = self.env.settings.save();
        let (ran, statement) = {
            let mut authored = AuthorScope::enter(self, &authors);
            let mut session = OwnerScope::restricted(&mut *authored, owner);
            let mut ran = session.run_current(plan, parameters, schema).await;
            let (statement, due) = session.env.effects.suspend_statement();
            if ran.is_ok()
                && let Err(error) = apply_effects(&mut session.env, due).await
            {
                ran = Err(error.into());
            }
            (ran, statement)
        };
        let env = &mut self.env;
        env.settings.restore(&mut env.identity, &settings);
        env.effects
            .resume_statement(statement, env.settings.shared());
        ran
    }

    /// Runs a plan that was made for this schema.
    async fn run_current(
        &mut self,
        plan: &Arc<Plan>,
        parameters: Arc<[Value]>,
        schema: Arc<Schema>,
    ) -> Result<Reply, StatementError> {
        if plan.concerns_followers || shows_server_figures(plan) {
            Box::pin(collect_statistics(&mut self.env, plan)).await?;
        }

        enter_block(&mut self.env, plan)?;

        // A sequence that the statement creates or restarts stays the transaction's own until it
        // commits.
        let restarts = matches!(
            plan.statement,
            Statement::Schema(_) | Statement::Truncate { .. }
        );
        let sequences = self.env.block.sequences();
        let sequences = sequences.or_else(|| restarts.then(Arc::default));
        let context = self.env.context_with(&schema, sequences.clone());
        let temporary = self.env.database.temporary().clone();
        let uncommitted = Mutex::new(None);

        // WHERE CURRENT OF depends on where the cursor is now, and a `ctid` on the transaction, so
        // they cannot be a part of the cached plan.
        let positioned = plan
            .uses_cursor
            .then(|| {
                self.cursors
                    .positioned(&self.env, plan, &parameters, &context)
            })
            .transpose()?;
        let call = PlanCall {
            plan: positioned.as_ref().unwrap_or(plan),
            parameters,
            context,
            schema,
            level: self.env.level().await?,
            replica: self.env.settings.parsed().replica,
            isolation: self.env.block.isolation(self.env.settings.parsed()),
            is_for_cursor: self.cursors.is_opening,
            read_only: self.env.is_read_only(),
            wait_limits: self.env.wait_limits(),
            used_sequence: self.env.database.used_sequence().clone(),
            sequences,
            temporary: &temporary,
            relayed: self.request.relayed(),
            uncommitted: self.request.answers_ahead().then_some(&uncommitted),
            user: self.user().clone(),
            session: plan.system.then(|| Arc::new(self.objects())),
        };

        // Routines that run statements need the session, and share the transaction of their caller.
        let ran = if plan.needs_session && self.env.block.transaction().is_some() {
            self.run_calling(&call).await
        } else {
            let env = &mut self.env;
            Dispatch::new(&SessionNode(&env.services))
                .run(env.database.cluster(), &call, env.block.transaction_mut())
                .await
        };

        // The notices also precede an error, but a statement that is planned again would send them
        // twice.
        let parameters = call.parameters;
        if let Statement::Schema(statement) = &plan.statement
            && !matches!(ran, Err(StatementError::Replan))
        {
            for message in &statement.notices {
                self.env.notice(message.clone());
            }
        }
        let ran = ran?;

        // The result did not fit into an idempotency record, so the session commits after it has
        // sent it.
        if let Some(transaction) = uncommitted.lock().take() {
            self.env.begin_implicit();
            self.env.block.put_transaction(*transaction);
        }

        // A resent request must get the same result, and later reads of the session must see this
        // write.
        self.request.record(&self.env, plan, &parameters, &ran);
        self.env.database.see_stable();
        Ok(reply_of(plan, &call.schema, ran))
    }

    /// Runs a statement that calls routines. These run in the statement's transaction.
    fn run_calling<'a>(
        &'a mut self,
        call: &'a PlanCall<'_>,
    ) -> BoxFuture<'a, Result<RunResult, StatementError>> {
        Box::pin(async move {
            let mut transaction = borrow_transaction(&mut self.env)?;
            let services = self.env.services.clone();
            let outer = self.env.calls.enter_statement(call.context.statement_time);
            let ran = Dispatch::new(&SessionNode(&services))
                .run_calling(call, &mut transaction, self)
                .await;
            self.env.calls.leave(outer);
            self.env.block.put_transaction(*transaction);
            ran
        })
    }

    /// Returns what a query over system relations can show about the session.
    fn objects(&self) -> SessionObjects {
        let mut settings = self.env.settings.variables().described();
        for setting in &mut settings {
            if let Some(mode) = shown_mode(&self.env, setting.name) {
                setting.value = mode;
            }
        }
        SessionObjects {
            settings,
            prepared: self.prepared.views(),
            cursors: self.cursors.views(),
        }
    }
}

/// Whether a plan is valid for every schema and role, like that for the calls of a FETCH.
fn is_schema_free(plan: &Plan) -> bool {
    matches!(plan.statement, Statement::Query(_))
        && plan.tables.is_empty()
        && !plan.system
        && plan.actor.is_none()
}

/// Checks that a plan may run in the open block and on the chosen replica, if there are any. Opens
/// the transaction if the plan needs it.
fn enter_block(env: &mut Environment, plan: &Plan) -> Result<()> {
    if let Statement::Schema(statement) = &plan.statement
        && statement.is_concurrent
        && env.block.is_explicit()
    {
        return Err(match statement.tag {
            tag @ "CLUSTER" => not_in_block(tag),
            tag => not_in_block(&format!("{tag} CONCURRENTLY")),
        });
    }
    let of_transaction = env
        .block
        .transaction()
        .and_then(|transaction| transaction.chosen_replica());
    for chosen in env
        .settings
        .parsed()
        .replica
        .into_iter()
        .chain(of_transaction)
    {
        chosen.check_right(
            (
                &*env.database.cluster().entry()?,
                &*env.database.cluster().definition()?,
            ),
            env.identity.user(),
        )?;
    }
    env.block.note_query();
    let only_reads =
        matches!(plan.statement, Statement::Query(_)) && !plan.locking && !plan.needs_session;
    // Each such read has a snapshot of its own, and leaves nothing behind.
    if !only_reads || env.block.isolation(env.settings.parsed()).keeps_snapshot() {
        env.open_transaction();
    }
    env.block.deferred.expect_none_for(&plan.statement)
}

/// Takes the transaction out of the block, for work that also needs the session. The caller puts
/// it back. It is boxed to keep the futures of nested calls small.
pub(super) fn borrow_transaction(env: &mut Environment) -> Result<Box<OpenTransaction>> {
    let transaction = env.block.take_transaction().map(Box::new);
    transaction.ok_or_else(|| Error::internal("no transaction is open"))
}

pub(super) fn not_in_block(statement: &str) -> Error {
    let message = format!("{statement} cannot run inside a transaction block");
    Error::new(SqlState::ACTIVE_SQL_TRANSACTION, message)
}

/// Asks the followers and the servers for the statistics that a statement shows or resets.
async fn collect_statistics(env: &mut Environment, plan: &Plan) -> Result<()> {
    if plan.concerns_followers {
        env.services.gather().await;
    }
    if !shows_server_figures(plan) {
        return Ok(());
    }
    let cluster = env.database.cluster().clone();
    let read = cluster
        .statistics
        .servers
        .read_statistics(&cluster.replicas);
    let limits = WaitLimits {
        lock_timeout: None,
        ..env.wait_limits()
    };
    limits.wait(&cluster, read.map(Ok)).await
}

fn shows_server_figures(plan: &Plan) -> bool {
    plan.shows_server_figures
        || plan.system
            && matches!(&plan.statement, Statement::Query(query) if System::shows_server_figures(query))
}
