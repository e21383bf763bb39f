//! Runs routines that need the session, in the middle of the statement that calls them. That
//! statement lends its transaction back for each call. CALL runs a procedure directly.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use futures::future::BoxFuture;
use pyql_base::error::{Error, Result};
use pyql_catalog::routine::Language;
use pyql_dispatch::evaluate::{Caller, CallerMark, DeferredMark};
use pyql_endpoint::RowStream;
use pyql_expression::invocation::{Firing, Invocation, too_deep};
use pyql_leader::transaction::OpenTransaction;
use pyql_parser::call_stack::Frame;
use pyql_planner::interpreter::Host;
use pyql_planner::statement::Statement;
use pyql_planner::{Plan, interpreter};
use pyql_types::Value;

use super::Session;
use super::block::Outside;
use super::cancel::check_cancel;
use super::reply::{Reply, Tag, done};
use super::script::InSession;
use super::variables::SessionVariables;

/// The maximum number of such routines that run inside each other.
const DEPTH_MAX: u32 = 64;

/// What a session had when a statement began. The numbers are lengths of its lists.
struct Mark {
    effects: usize,
    notices: usize,
    cursors: u64,
    deferred: DeferredMark,
    lock_steps: usize,
    settings: SavedSettings,
}

/// The settings of a session, and those that it will have after its transaction.
pub(super) struct SavedSettings(Arc<SessionVariables>, Option<Outside>);

impl Caller for Session {
    fn call<'a>(
        &'a mut self,
        transaction: &'a mut OpenTransaction,
        invocation: &'a Invocation,
    ) -> BoxFuture<'a, Result<Vec<Value>>> {
        Box::pin(async move {
            self.check_depth()?;
            let stand_in = OpenTransaction::new(self.cluster.clone(), transaction.isolation, true);
            self.block.transaction = Some(std::mem::replace(transaction, stand_in));
            let is_trigger = u32::from(invocation.firing.is_some());
            self.call_depth += 1;
            self.trigger_depth += is_trigger;
            let may_commit = std::mem::take(&mut self.may_commit);
            let ran = self.call_apart(invocation).await;
            self.may_commit = may_commit;
            self.call_depth -= 1;
            self.trigger_depth -= is_trigger;
            let lost = || Error::internal("a function has ended its transaction");
            *transaction = self.block.transaction.take().ok_or_else(lost)?;
            ran
        })
    }

    fn defer(&mut self, invocation: Invocation) -> Result<()> {
        self.check_unrestricted("fire deferred trigger")?;
        self.limits
            .check_gathered(self.block.deferred.add(invocation))
    }

    fn mark(&self) -> CallerMark {
        CallerMark(Box::new(Mark {
            effects: self.effects.savepoint(),
            notices: self.notices.len(),
            cursors: self.cursors_opened,
            deferred: self.block.deferred.mark(),
            lock_steps: self.lock_steps.len(),
            settings: self.save_settings(),
        }))
    }

    fn rewind(&mut self, mark: &CallerMark, starts_again: bool) {
        let Some(mark) = mark.0.downcast_ref::<Mark>() else {
            return;
        };
        self.effects.roll_back(mark.effects);
        self.block.deferred.rewind(mark.deferred);
        self.cursors.retain(|_, it| it.number < mark.cursors);
        self.return_to_settings(&mark.settings);
        if starts_again {
            self.notices.truncate(mark.notices);
            let kept = mark.lock_steps.min(self.lock_steps.len());
            self.effects.undo(&self.lock_steps.split_off(kept));
        }
    }
}

impl Session {
    pub(super) fn save_settings(&self) -> SavedSettings {
        SavedSettings(self.shared_variables(), self.block.outside.clone())
    }

    /// Returns to saved settings in the middle of a statement.
    pub(super) fn return_to_settings(&mut self, SavedSettings(variables, outside): &SavedSettings) {
        self.block.outside.clone_from(outside);
        if self.variables != **variables {
            self.variables = SessionVariables::clone(variables);
            self.settings_changed();
            let statement = std::mem::take(&mut self.effects.state.lock().statement);
            self.effects
                .resume_statement(statement, self.shared_variables());
        }
    }

    pub(super) fn check_depth(&self) -> Result<()> {
        if self.call_depth < DEPTH_MAX {
            Ok(())
        } else {
            Err(too_deep())
        }
    }

    /// Runs CALL, in the transaction block of [`Session::run_as_one`].
    pub(super) async fn call_procedure(
        &mut self,
        plan: &Arc<Plan>,
        parameters: Arc<[Value]>,
    ) -> Result<Reply> {
        let plan = if plan.schema_version == self.schema()?.planning_version() {
            plan.clone()
        } else {
            self.plan_again(plan)?
        };
        let Statement::Procedure(call) = &plan.statement else {
            return Err(Error::internal("CALL without a procedure"));
        };
        self.check_depth()?;
        let types = call.arguments.columns.iter().map(|it| it.ty.clone());
        let mut values = Vec::new();
        if !call.arguments.columns.is_empty() {
            let mut host = InSession(self);
            values = host
                .run(&call.arguments, parameters.to_vec(), 1)
                .await?
                .rows
                .concat();
        }
        let invocation = Invocation {
            routine: call.routine.clone(),
            arguments: values.into_iter().zip(types).collect(),
            result: call.result.clone(),
            firing: None,
        };
        let options = &call.routine.options;
        self.may_commit &= !options.is_security_definer
            && options.settings.is_empty()
            && call.routine.language == Language::PlPgSql;
        let outer = self.enter_script();
        let ran = self.call_with_settings(&invocation).await;
        self.leave_script(outer);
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

    /// Calls the deferred triggers: all, or those that SET CONSTRAINTS has made immediate.
    pub(super) async fn call_deferred(&mut self, all: bool) -> Result<()> {
        let mut next = 0;
        let deferral = (!all).then(|| self.block.deferral.clone());
        while let Some((at, invocation)) = self.block.deferred.take(next, deferral.as_ref()) {
            next = at + 1;
            let schema = self.schema()?;
            let firing = invocation.firing.as_ref();
            let exists = |it: &Firing| {
                schema
                    .triggers_of(it.table.id)
                    .iter()
                    .any(|own| own.id == it.trigger.id)
            };
            if firing.is_some_and(exists) {
                check_cancel(&self.token())?;
                self.enter_transaction(&Statement::Empty, false)?;
                let transaction = self.block.transaction.take().map(Box::new);
                let mut transaction =
                    transaction.ok_or_else(|| Error::internal("no transaction is open"))?;
                let called = Caller::call(self, &mut transaction, &invocation).await;
                transaction.used_sequence |= self.used_sequence.swap(false, Ordering::Relaxed);
                self.block.transaction = Some(*transaction);
                called?;
            }
        }
        Ok(())
    }

    /// Begins DO or CALL. Returns the value for [`Session::leave_script`].
    pub(super) fn enter_script(&mut self) -> Option<i64> {
        self.call_depth += 1;
        let outer = self.statement_time;
        let began = self.block.time().filter(|_| self.may_commit);
        self.statement_time = outer.or(began).or(Some(self.now()));
        outer
    }

    pub(super) fn leave_script(&mut self, statement_time: Option<i64>) {
        self.call_depth -= 1;
        self.statement_time = statement_time;
    }

    /// Keeps the statements of a routine apart from the one that calls it: they have effects of
    /// their own, and are not in the receipt.
    async fn call_apart(&mut self, invocation: &Invocation) -> Result<Vec<Value>> {
        let (outer, due) = self.effects.suspend_statement();
        let before = self.block.recorded.mark();
        let ran = match self.apply_effects(due).await {
            Ok(()) => self.call_with_settings(invocation).await,
            Err(error) => Err(error),
        };
        // Another leader could give the result again, but not what the session has got.
        let has_changed_session =
            self.relayed.is_some() && (self.is_bound() || self.effects.has_locked());
        self.block.recorded.rewind(before);
        self.block.recorded.lacks_results |= has_changed_session;
        self.effects
            .resume_statement(outer, self.shared_variables());
        ran
    }

    async fn call_with_settings(&mut self, invocation: &Invocation) -> Result<Vec<Value>> {
        let authors = invocation.authors(&*self.schema()?, &self.actor.roles);
        let callers = self.add_authors(&authors);
        let mut outside = Vec::new();
        let ran = async {
            for (name, values) in &invocation.routine.options.settings {
                let before = self.variables.get(name).ok();
                self.set(name, Some(&SessionVariables::joined(name, values)?), true)?;
                outside.push((name, before, self.lasting_setting(name)));
            }
            let program = self.limits.run_on(invocation.routine.body.len(), || {
                self.programs.get(invocation)
            })?;
            let schema = self.schema()?;
            let owner = |object| self.actor.roles.owning(schema.owner_of(object));
            let definer = invocation.definer().map(owner);
            let caller = self.act_as(definer.or(self.definer));
            let frame = Frame::new(Some(invocation.routine.id), self.frame.clone());
            let calling_frame = self.frame.replace(frame);
            let ran = interpreter::call(&program, invocation, &mut InSession(self)).await;
            self.frame = calling_frame;
            self.act_as(caller);
            ran
        };
        let ran = ran.await;
        self.authors = callers;
        for (name, before, lasting_before) in outside {
            // A SET without LOCAL in the body outlasts the routine's own setting.
            let lasting = self.lasting_setting(name);
            let value = if lasting == lasting_before {
                before
            } else {
                lasting
            };
            self.set(name, value.as_deref(), true)?;
        }
        ran
    }

    /// The value that a setting will have if the transaction commits.
    fn lasting_setting(&self, name: &str) -> Option<String> {
        self.block.outside.as_ref()?.1.get(name).ok()
    }
}
