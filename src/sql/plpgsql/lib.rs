//! Runs PL/pgSQL: the statements of DO or of a routine one after another, with a savepoint for
//! each block that handles errors. Routines in SQL run in the same way.
//!
//! The variables are parameters of each statement, so its plan is kept. Expressions are computed
//! here; all other statements are run by a [`ScriptHost`].

mod alone;
mod assign;
mod call;
mod check;
mod control;
mod cursor;
mod host;
mod parsed;
mod raise;
mod statements;
mod variables;

use std::sync::Arc;

use futures::future::BoxFuture;
use pyql_base::error::{Error, Result, SqlState};
use pyql_base::limits::{Reservation, scope};
use pyql_catalog::collation::Collation;
use pyql_expression::context::Context;
use pyql_parser::call_stack::StackEntry;
use pyql_parser::command::TransactionStatement;
use pyql_parser::parse::validate_script;
use pyql_parser::script::{Block, Body, Jump, Step};
use pyql_types::{Type, Value};

use parsed::ScriptPlans;
use variables::{Variable, Variables};

pub use alone::RoutineCache;
pub use call::call;
pub use check::{BodyCheck, check};
pub use host::{CursorRequest, ScriptHost, StatementRows, rows_type};
pub use parsed::ParsedRoutine;

/// The work units after which a script without loops yields and checks for cancellation.
const WORK_PER_PAUSE: usize = 4096;

/// The memory of variables is counted in steps of this size, so that small ones cost nothing.
const COUNTED_BYTES: usize = 4096;

/// The state of a running script.
struct Script<'a> {
    host: &'a mut dyn ScriptHost,
    /// The evaluation context, renewed after each statement of the host and in each loop
    /// iteration.
    context: Arc<Context>,
    variables: Variables,
    /// See [`Invocation::collation`](pyql_expression::invocation::Invocation::collation).
    collation: Collation,
    /// The memory of the variables.
    reservation: Reservation,
    /// The number of variables that its statements have seen since the last pause.
    work: usize,
    plans: &'a ScriptPlans,
    /// The number of rows of the last statement.
    row_count: u64,
    /// The error whose handler runs.
    handled: Option<Error>,
    /// The call stack at that error.
    handled_stack: Vec<StackEntry>,
    output: RoutineOutput,
}

/// What a routine returns.
struct RoutineOutput {
    ty: Type,
    is_set: bool,
    /// The slots of the variables of its OUT parameters.
    variables: Vec<usize>,
    values: Vec<Value>,
    bytes: usize,
    /// Whether the routine's statements may write.
    is_volatile: bool,
}

/// The result of running statements: an error, or the jump in progress, if any.
type Flow = Result<Option<Jump>>;

/// Runs the body of DO.
pub async fn run(body: &Body, host: &mut dyn ScriptHost) -> Result<()> {
    let plans = ScriptPlans::default();
    let mut script = Script::new(host, &plans, body)?;
    let context = &script.context;
    let forbids_shadowing = context.has_extra_error("shadowed_variables");
    context
        .limits
        .run(|| validate_script(&body.block, &[], forbids_shadowing))?;
    script
        .block(&body.block)
        .await
        .map(drop)
        .map_err(Error::without_position)
}

impl<'a> Script<'a> {
    fn new(
        host: &'a mut dyn ScriptHost,
        plans: &'a ScriptPlans,
        body: &Body,
    ) -> Result<Script<'a>> {
        let context = host.context()?;
        Ok(Script {
            reservation: Reservation::new(&context.limits),
            work: 0,
            context,
            host,
            variables: Variables::new(body.conflict),
            collation: Collation::Default,
            plans,
            row_count: 0,
            handled: None,
            handled_stack: Vec::new(),
            output: RoutineOutput {
                ty: Type::Void,
                is_set: false,
                variables: Vec::new(),
                values: Vec::new(),
                bytes: 0,
                is_volatile: true,
            },
        })
    }

    /// Fails if the variables of this script, or of all running scripts, take too much memory.
    fn count_memory(&mut self) -> Result<()> {
        let bytes = self.variables.bytes();
        self.context.limits.check_collected(bytes)?;
        self.reservation.resize(bytes - bytes % COUNTED_BYTES)
    }

    async fn pause_if_due(&mut self) -> Result<()> {
        if self.work >= WORK_PER_PAUSE {
            self.work = 0;
            self.host.pause().await?;
        }
        Ok(())
    }

    async fn block(&mut self, block: &Block) -> Flow {
        let outer = self.variables.count();
        let ran = async {
            for declaration in &block.declarations {
                self.pause_if_due().await?;
                self.declare(declaration, block.label.as_deref()).await?;
            }
            self.with_handlers(block).await
        };
        let ran = ran.await;
        self.variables.keep(outer);
        Ok(ran?
            .filter(|jump| !matches!(jump, Jump::Exit(label @ Some(_)) if *label == block.label)))
    }

    async fn with_handlers(&mut self, block: &Block) -> Flow {
        if block.handlers.is_empty() {
            return self.steps(&block.steps).await;
        }
        self.savepoint(TransactionStatement::Savepoint).await?;
        let ran = self.steps(&block.steps).await;
        // No handler keeps work going that has reached a limit.
        scope::check()?;
        if ran.is_err() {
            self.savepoint(TransactionStatement::RollbackTo).await?;
        }
        self.savepoint(TransactionStatement::Release).await?;
        let Err(error) = ran else { return ran };
        let state = error.state();
        let handler = block.handlers.iter().find(|handler| handler.catches(state));
        let handler = match handler {
            Some(handler) if state != SqlState::QUERY_CANCELED => handler,
            _ => return Err(error),
        };
        if state == SqlState::FEATURE_NOT_SUPPORTED {
            // PostgreSQL might have run the statement, so this must not pass unseen.
            self.host
                .notice("WARNING", Error::new(state, error.message()))?;
        }
        for (name, text) in [("sqlstate", state.as_str()), ("sqlerrm", error.message())] {
            self.variables
                .add(Variable::new(name, Type::Text, Value::text(text)));
        }
        let outer = self.handled.replace(error);
        let stack = self.stack();
        let outer_stack = std::mem::replace(&mut self.handled_stack, stack);
        let ran = self.steps(&handler.steps).await;
        self.handled = outer;
        self.handled_stack = outer_stack;
        ran
    }

    /// Runs a statement about a savepoint without a name, which clients cannot refer to.
    async fn savepoint(&mut self, statement: fn(String) -> TransactionStatement) -> Result<()> {
        self.host.savepoint(statement(String::new())).await?;
        self.context = self.host.context()?;
        Ok(())
    }

    fn steps<'s>(&'s mut self, steps: &'s [Step]) -> BoxFuture<'s, Flow> {
        Box::pin(async move {
            for step in steps {
                if let (Step::At(position), Some(frame)) = (step, &self.context.calling.frame) {
                    frame.reach(position);
                    continue;
                }
                self.pause_if_due().await?;
                if let Some(jump) = self.step(step).await? {
                    return Ok(Some(jump));
                }
            }
            Ok(None)
        })
    }

    async fn step(&mut self, step: &Step) -> Flow {
        match step {
            Step::At(_) => {}
            Step::Block(block) => return self.block(block).await,
            Step::Choose {
                operand,
                branches,
                otherwise,
            } => {
                let chosen = self
                    .choose(operand.as_deref(), branches)
                    .await?
                    .or(otherwise.as_deref());
                let none = || {
                    Error::new(SqlState::CASE_NOT_FOUND, "case not found")
                        .hint("CASE statement is missing ELSE part.")
                };
                return self.steps(chosen.ok_or_else(none)?).await;
            }
            Step::Loop { label, kind, steps } => {
                return self.repeat(label.as_deref(), kind, steps).await;
            }
            Step::Jump(jump, None) => return Ok(Some(jump.clone())),
            Step::Jump(jump, Some(condition)) => {
                return Ok(self.holds(condition).await?.then(|| jump.clone()));
            }
            Step::Return(value) => {
                if let Some(value) = value {
                    self.return_next(Some(value)).await?;
                }
                return Ok(Some(Jump::Return));
            }
            Step::ReturnNext(value) => self.return_next(value.as_deref()).await?,
            Step::ReturnRows(source) => self.return_rows(source).await?,
            Step::Run(source, destination) => self.statement(source, destination.as_ref()).await?,
            Step::Perform(query) => self.perform(query).await?,
            Step::Assign {
                target,
                subscripts,
                field,
                value,
            } => {
                self.assign(target, (subscripts, field.as_deref()), value)
                    .await?
            }
            Step::Raise(raise) => self.raise(raise).await?,
            Step::RaiseAgain => return Err(self.handled("RAISE without parameters")?.clone()),
            Step::Assert { condition, message } => {
                self.assert(condition, message.as_deref()).await?
            }
            Step::Diagnostics(items) => self.diagnostics(items)?,
            Step::Cursor(cursor, action) => Box::pin(self.use_cursor(cursor, action)).await?,
            Step::EndTransaction { commits, and_chain } => {
                self.host.end_transaction(*commits, *and_chain).await?;
                self.context = self.host.context()?;
            }
        }
        Ok(None)
    }
}

fn null(message: &str) -> Error {
    Error::new(SqlState::NULL_VALUE_NOT_ALLOWED, message)
}
