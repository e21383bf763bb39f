//! Runs routines that need no session, in the middle of an expression and on its thread.

use std::cell::Cell;
use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use futures::FutureExt;
use futures::future::{BoxFuture, ready};
use parking_lot::Mutex;
use pyql_base::error::{Error, Result};
use pyql_base::limits::spend;
use pyql_catalog::schema::Schema;
use pyql_expression::binding::Binding;
use pyql_expression::context::{Context, Routines};
use pyql_expression::invocation::{Invocation, too_deep};
use pyql_parser::call_stack::Frame;
use pyql_parser::command::{FetchCount, TransactionStatement};
use pyql_parser::parse::{self, Parsed};
use pyql_parser::script::VisibleVariable;
use pyql_plan::Plan;
use pyql_types::id::{ObjectId, TableId};
use pyql_types::{Type, Value};

use crate::call::call;
use crate::host::{CursorRequest, ScriptHost, StatementRows};
use crate::parsed::ParsedRoutine;

/// The maximum number of parsed routines that a session keeps.
const ROUTINES_MAX: usize = 256;

/// The stack space that nested routine calls may use.
const STACK_BYTES_MAX: usize = 16 << 20;

/// The work units charged for a call or a loop iteration.
const STEP_UNITS: usize = 64;

thread_local! {
    /// The position on the stack of the outermost call.
    static OUTERMOST: Cell<Option<usize>> = const { Cell::new(None) };
}

/// The parsed routines that a session has called. A trigger function has separate plans for each
/// table.
#[derive(Default)]
pub struct RoutineCache(Mutex<HashMap<RoutineKey, Arc<ParsedRoutine>>>);

type RoutineKey = (ObjectId, Option<TableId>);

pub(super) struct Alone(pub(super) Arc<Context>);

impl RoutineCache {
    /// Returns the parsed routine for a call, and parses it if the cache has no current version.
    pub fn get(&self, invocation: &Invocation, schema: &Arc<Schema>) -> Result<Arc<ParsedRoutine>> {
        let routine = &invocation.routine;
        let key = (
            routine.id,
            invocation.firing.as_ref().map(|firing| firing.table.id),
        );
        let mut cache = self.0.lock();
        if let Some(known) = cache
            .get(&key)
            .filter(|parsed| parsed.is_for(routine, schema))
        {
            return Ok(known.clone());
        }
        if cache.len() >= ROUTINES_MAX {
            cache.clear();
        }
        let parsed = Arc::new(ParsedRoutine::of(routine, schema)?);
        cache.insert(key, parsed.clone());
        Ok(parsed)
    }
}

impl Routines for RoutineCache {
    fn run(&self, invocation: &Invocation, outer: &Context) -> Result<Value> {
        step(outer)?;
        let parsed = self.get(invocation, &outer.schema)?;
        let mut context = outer.over(&outer.schema);
        context.calling.trigger_depth += u32::from(invocation.firing.is_some());
        let caller = context.calling.frame.take();
        context.calling.frame = Some(Frame::new(Some(invocation.routine.id), caller));
        let authors = invocation.authors(&outer.schema, &outer.actor.roles);
        context.calling.authors.extend(authors.iter());
        if let Some(object) = invocation.definer() {
            context.actor = outer.actor.owner_of(&outer.schema, object);
        }
        for (name, values) in &invocation.routine.options.settings {
            if name == "search_path" {
                context.calling.has_own_path = true;
                Arc::make_mut(&mut context.settings)
                    .search_path
                    .clone_from(values);
            }
        }
        let here = std::ptr::from_ref(&parsed).addr();
        let outermost = OUTERMOST.get();
        if outermost.is_some_and(|outermost| outermost.abs_diff(here) > STACK_BYTES_MAX) {
            return Err(too_deep());
        }
        OUTERMOST.set(outermost.or(Some(here)));
        let ran = call(&parsed, invocation, &mut Alone(Arc::new(context))).now_or_never();
        OUTERMOST.set(outermost);
        let values =
            ran.ok_or_else(|| Error::internal("a routine without a session has waited"))??;
        Ok(values.into_iter().next().unwrap_or(Value::Null))
    }
}

impl Alone {
    fn plan_by(
        &self,
        sql: &str,
        bind: impl Fn(&Parsed, &Binding<'_>) -> Result<Plan>,
    ) -> Result<Arc<Plan>> {
        let context = &*self.0;
        let binding = Binding {
            schema: &context.schema,
            system: &context.system,
            context,
        };
        let parsed = parse::parse(sql)?.pop().ok_or_else(needs_session)?;
        bind(&parsed, &binding).map(Arc::new)
    }
}

impl ScriptHost for Alone {
    fn context(&self) -> Result<Arc<Context>> {
        Ok(self.0.clone())
    }

    fn plan(&mut self, sql: &str, variables: &Arc<[VisibleVariable]>) -> Result<(Arc<Plan>, bool)> {
        let plan = self.plan_by(sql, |parsed, binding| {
            pyql_planner::plan_in_script(parsed, binding, variables)
        })?;
        Ok((plan, !self.0.clock_read.swap(false, Ordering::Relaxed)))
    }

    fn plan_with(&mut self, sql: &str, types: &[Option<Type>]) -> Result<Arc<Plan>> {
        self.plan_by(sql, |parsed, binding| {
            pyql_planner::plan(parsed, binding, types)
        })
    }

    fn run<'a>(
        &'a mut self,
        _: &'a Arc<Plan>,
        _: Vec<Value>,
        _: usize,
    ) -> BoxFuture<'a, Result<StatementRows>> {
        Box::pin(ready(Err(needs_session())))
    }

    fn savepoint(&mut self, _: TransactionStatement) -> BoxFuture<'_, Result<()>> {
        Box::pin(ready(Ok(())))
    }

    fn pause(&mut self) -> BoxFuture<'_, Result<()>> {
        Box::pin(ready(step(&self.0)))
    }

    fn end_transaction(&mut self, _: bool, _: bool) -> BoxFuture<'_, Result<()>> {
        Box::pin(ready(Err(needs_session())))
    }

    fn open(&mut self, _: CursorRequest) -> BoxFuture<'_, Result<String>> {
        Box::pin(ready(Err(needs_session())))
    }

    fn fetch<'a>(
        &'a mut self,
        _: &'a str,
        _: FetchCount,
        _: bool,
    ) -> BoxFuture<'a, Result<StatementRows>> {
        Box::pin(ready(Err(needs_session())))
    }

    fn close(&mut self, _: &str, _: bool) -> Result<()> {
        Err(needs_session())
    }

    fn notice(&mut self, _: &'static str, report: Error) -> Result<()> {
        Err(report)
    }
}

fn step(context: &Context) -> Result<()> {
    spend(STEP_UNITS)?;
    context
        .calling
        .replay
        .as_ref()
        .map_or(Ok(()), |replay| replay.step())
}

fn needs_session() -> Error {
    Error::unsupported("this statement in a function at this place")
}
