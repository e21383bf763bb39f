//! Runs routines that need the session, in the middle of the statement that calls them. That
//! statement lends its transaction back for each call. CALL runs a procedure directly.

use std::sync::Arc;

use futures::future::BoxFuture;
use pyql_base::error::{Error, Result};
use pyql_catalog::collation::Collation;
use pyql_catalog::routine::Language;
use pyql_dispatch::{CallerMark, DeferredMark, RoutineCaller};
use pyql_endpoint::RowStream;
use pyql_expression::function::large_object::Operation;
use pyql_expression::invocation::Invocation;
use pyql_plan::Plan;
use pyql_plan::statement::Statement;
use pyql_plpgsql::ScriptHost;
use pyql_replication::transaction::OpenTransaction;
use pyql_types::Value;

use super::Session;
use super::script::InSession;
use super::with_effects::apply_effects;
use crate::identity::{AuthorScope, OwnerScope};
use crate::reply::{Reply, Tag, done};
use crate::settings::SavedSettings;
use crate::settings::statements::set;
use crate::settings::variables::SessionVariables;
use crate::transaction::descriptors::Descriptors;

/// The state of everything that routines can change in the session, at the start of a statement.
struct StatementMark {
    effects: usize,
    notices: usize,
    cursors: u64,
    deferred: DeferredMark,
    lock_steps: usize,
    settings: SavedSettings,
    descriptors: Descriptors,
}

impl RoutineCaller for Session {
    fn call<'a>(
        &'a mut self,
        transaction: &'a mut OpenTransaction,
        invocation: &'a Invocation,
    ) -> BoxFuture<'a, Result<Vec<Value>>> {
        Box::pin(async move {
            let env = &mut self.env;
            env.calls.check_depth()?;
            let cluster = env.database.cluster().clone();
            let stand_in = OpenTransaction::new(cluster, transaction.isolation(), true);
            env.block
                .put_transaction(std::mem::replace(transaction, stand_in));
            let outer = env.calls.enter_function(invocation.firing.is_some());
            let ran = self.call_apart(invocation).await;
            self.env.calls.leave(outer);
            let lost = || Error::internal("a function has ended its transaction");
            *transaction = self.env.block.take_transaction().ok_or_else(lost)?;
            ran
        })
    }

    fn defer(&mut self, invocation: Invocation) -> Result<()> {
        let env = &mut self.env;
        env.identity.check_unrestricted("fire deferred trigger")?;
        let bytes = env
            .block
            .deferred
            .add(invocation, env.identity.authors().clone());
        env.control.limits().check_collected(bytes)
    }

    fn mark(&self) -> CallerMark {
        CallerMark(Box::new(StatementMark {
            effects: self.env.effects.savepoint(),
            notices: self.env.notices.mark(),
            cursors: self.cursors.mark(),
            deferred: self.env.block.deferred.mark(),
            lock_steps: self.env.calls.lock_mark(),
            settings: self.env.settings.save(),
            descriptors: self.env.block.descriptors.clone(),
        }))
    }

    fn rewind(&mut self, mark: &CallerMark, starts_again: bool) {
        let Some(mark) = mark.0.downcast_ref::<StatementMark>() else {
            return;
        };
        let env = &mut self.env;
        env.effects.roll_back(mark.effects);
        env.block.deferred.rewind(mark.deferred);
        env.block.descriptors = mark.descriptors.clone();
        self.cursors.rewind(mark.cursors);
        if env.settings.restore(&mut env.identity, &mark.settings) {
            env.effects.follow_settings(env.settings.shared());
        }
        if starts_again {
            env.notices.rewind(mark.notices);
            env.effects
                .undo(&env.calls.take_lock_steps(mark.lock_steps));
        }
    }
}

impl Session {
    /// Runs a statement that runs other statements, such as DO or CALL, and records only its tag.
    /// If a node resends it, the tag is the answer, unless the statement has also changed the
    /// session.
    pub(super) async fn run_as_one(
        &mut self,
        plan: &Arc<Plan>,
        parameters: Arc<[Value]>,
    ) -> Result<Reply> {
        let env = &mut self.env;
        let is_alone = env.begin_implicit();
        let variables = env.settings.variables().clone();
        let before = self.request.mark();
        let owns_block = is_alone || env.block.is_pipeline() && env.calls.is_empty();
        let outer = env.calls.enter_compound(owns_block);
        let reply = match &plan.statement {
            Statement::Session(statement) => self.utility(statement, &[], Arc::default()).await,
            _ => self.call_procedure(plan, parameters).await,
        };
        self.env.calls.leave(outer);
        if self.request.relayed().is_some() && !self.request.has_id() {
            let is_plain = *self.env.settings.variables() == variables
                && !self.failover().is_bound()
                && plan.parameters.is_empty();
            let tag = match &reply {
                Ok(Reply::Done {
                    tag: Tag::Complete(tag),
                }) if is_plain => Some(tag.as_str()),
                _ => None,
            };
            self.request.record_as_one(before, &plan.text, tag);
        }
        self.end_if_alone(is_alone, reply).await
    }

    /// Runs CALL, in the transaction block of [`Session::run_as_one`].
    async fn call_procedure(
        &mut self,
        plan: &Arc<Plan>,
        parameters: Arc<[Value]>,
    ) -> Result<Reply> {
        let plan = if plan.schema_version == self.env.schema()?.planning_version() {
            plan.clone()
        } else {
            self.planner().plan_again(plan)?
        };
        let Statement::Procedure(call) = &plan.statement else {
            return Err(Error::internal("CALL without a procedure"));
        };
        self.env.calls.check_depth()?;
        // The caller leaves this level together with its own.
        let now = self.env.now();
        let _ = self.env.calls.enter_timed(self.env.block.time(), now);
        let types = call
            .arguments
            .columns
            .iter()
            .map(|column| column.ty.clone());
        let mut values = Vec::new();
        if !call.arguments.columns.is_empty() {
            let mut host = InSession(self);
            let found = host.run(&call.arguments, parameters.to_vec(), 1).await?;
            values = found.rows.concat();
        }
        let invocation = Invocation {
            collation: Collation::Default,
            routine: call.routine.clone(),
            arguments: values.into_iter().zip(types).collect(),
            result: call.result.clone(),
            firing: None,
        };
        let options = &call.routine.options;
        if options.is_security_definer
            || !options.settings.is_empty()
            || call.routine.language != Language::PlPgSql
        {
            self.env.calls.forbid_commit();
        }
        let outer = self.env.calls.enter_script(self.env.block.time(), now);
        let ran = self.call_with_settings(&invocation).await;
        self.env.calls.leave(outer);
        let row = match (ran?.pop(), plan.columns.len()) {
            (_, 0) => return Ok(done("CALL")),
            (Some(Value::Record(fields)), 2..) => fields.to_vec(),
            (value, count) => vec![value.unwrap_or(Value::Null); count],
        };
        Ok(Reply::Rows {
            rows: RowStream::Ready(vec![row]),
            tag: Tag::Complete("CALL".to_owned()),
        })
    }

    /// Runs a routine isolated from the calling statement: its statements have their own effects,
    /// and are not in the idempotency record.
    async fn call_apart(&mut self, invocation: &Invocation) -> Result<Vec<Value>> {
        let (outer, due) = self.env.effects.suspend_statement();
        let before = self.request.mark();
        let ran = match apply_effects(&mut self.env, due).await {
            Ok(()) => match Operation::of(invocation) {
                Some(operation) => Box::pin(self.call_on_large_object(operation, invocation)).await,
                None => self.call_with_settings(invocation).await,
            },
            Err(error) => Err(error),
        };
        // Another leader could give the result again, but not what the session has got.
        let has_changed_session = self.request.relayed().is_some()
            && (self.failover().is_bound() || self.env.effects.has_locked());
        self.request.rewind(before, has_changed_session);
        let variables = self.env.settings.shared();
        self.env.effects.resume_statement(outer, variables);
        ran
    }

    /// Runs a routine with its authors, its owner if it is SECURITY DEFINER, and its SET clauses.
    async fn call_with_settings(&mut self, invocation: &Invocation) -> Result<Vec<Value>> {
        let authors = invocation.authors(&*self.env.schema()?, &self.env.identity.actor().roles);
        let mut outside = Vec::new();
        let ran = async {
            let mut authored = AuthorScope::enter(&mut *self, &authors);
            let env = &mut authored.env;
            for (name, values) in &invocation.routine.options.settings {
                let before = env.settings.variables().get(name).ok();
                set(
                    env,
                    name,
                    Some(&SessionVariables::joined(name, values)?),
                    true,
                )?;
                outside.push((name, before, env.settings.after_commit(name)));
            }
            let schema = env.schema()?;
            let parse = || env.calls.routine_cache().get(invocation, &schema);
            let parsed = env
                .control
                .limits()
                .run_on(invocation.routine.body_size(), parse)?;
            let owner = |object| env.identity.actor().roles.owning(schema.owner_of(object));
            let definer = invocation.definer().map(owner);
            let mut session = OwnerScope::enter(&mut *authored, definer);
            let caller = session.env.calls.push_frame(Some(invocation.routine.id));
            let ran = pyql_plpgsql::call(&parsed, invocation, &mut InSession(&mut session)).await;
            session.env.calls.pop_frame(caller);
            ran
        };
        let ran = ran.await;
        for (name, before, lasting_before) in outside {
            // A SET without LOCAL in the body outlasts the routine's own setting.
            let lasting = self.env.settings.after_commit(name);
            let value = if lasting == lasting_before {
                before
            } else {
                lasting
            };
            set(&mut self.env, name, value.as_deref(), true)?;
        }
        ran
    }
}
