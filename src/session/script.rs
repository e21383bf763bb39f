//! Runs DO: its statements one after another in one transaction, with a savepoint for each
//! block that handles errors.
//!
//! The variables are parameters of each statement, so a loop plans its statements once.

mod assign;
mod control;
mod raise;
mod statements;
mod variables;

use std::collections::HashMap;
use std::sync::Arc;

use futures::future::BoxFuture;

use super::Session;
use super::block::Kind;
use super::reply::{Reply, done};
use crate::error::{Error, Result, SqlState};
use crate::plan::Plan;
use crate::plan::parse::literal;
use crate::plan::script::{Block, Jump, Step};
use crate::plan::statement::TransactionStatement;
use crate::types::name::quote;
use crate::types::{Type, Value};
use variables::{Variable, Variables};

/// A DO statement while it runs.
struct Script<'a> {
    session: &'a mut Session,
    variables: Variables,
    /// At most one for each statement and expression in the script's text.
    plans: HashMap<Arc<str>, Arc<Plan>>,
    /// The number of rows of the last statement.
    row_count: u64,
    /// The error whose handler runs.
    handled: Option<Error>,
    /// The size of the notices, which are sent at the end.
    notice_bytes: usize,
}

/// How statements have ended: with the jump that is under way, if any.
type Flow = Result<Option<Jump>>;

impl Session {
    pub(super) fn run_script<'a>(&'a mut self, block: &'a Block) -> BoxFuture<'a, Result<Reply>> {
        Box::pin(async move {
            let is_alone = self.begin_if_alone();
            let mut script = Script::new(self);
            let ran = script.block(block).await.map_err(Error::without_position);
            self.end_if_alone(is_alone, ran.map(|_| done("DO"))).await
        })
    }

    /// Runs CREATE SCHEMA and the statements inside it.
    pub(super) fn create_schema<'a>(
        &'a mut self,
        name: Option<&'a str>,
        inside: &'a [String],
    ) -> BoxFuture<'a, Result<Reply>> {
        Box::pin(async move {
            let name = quote(name.unwrap_or(&self.user.name));
            let is_alone = self.begin_if_alone();
            let ran = Script::new(self)
                .fill_schema(&name, inside)
                .await
                .map_err(Error::without_position);
            self.end_if_alone(is_alone, ran.map(|()| done("CREATE SCHEMA")))
                .await
        })
    }
}

impl Script<'_> {
    fn new(session: &mut Session) -> Script<'_> {
        Script {
            session,
            variables: Variables::new(),
            plans: HashMap::new(),
            row_count: 0,
            handled: None,
            notice_bytes: 0,
        }
    }

    /// Creates a schema, and runs statements while it is the first of the search path.
    async fn fill_schema(&mut self, quoted: &str, inside: &[String]) -> Result<()> {
        let set = |path: &str| format!("SELECT set_config('search_path', {}, true)", literal(path));
        let before = self.session.variables.get("search_path")?;
        self.run_text(&format!("CREATE SCHEMA {quoted}")).await?;
        self.run_text(&set(
            format!("{quoted}, {before}").trim_end_matches([',', ' '])
        ))
        .await?;
        for sql in inside {
            self.run_text(sql).await?;
        }
        self.run_text(&set(&before)).await.map(drop)
    }

    async fn block(&mut self, block: &Block) -> Flow {
        let outer = self.variables.count();
        let ran = async {
            for declaration in &block.declarations {
                self.declare(declaration, block.label.as_deref()).await?;
            }
            self.with_handlers(block).await
        };
        let ran = ran.await;
        self.variables.keep(outer);
        Ok(ran?.filter(|it| !matches!(it, Jump::Exit(label @ Some(_)) if *label == block.label)))
    }

    async fn with_handlers(&mut self, block: &Block) -> Flow {
        if block.handlers.is_empty() {
            return self.steps(&block.steps).await;
        }
        self.savepoint(TransactionStatement::Savepoint).await?;
        let ran = self.steps(&block.steps).await;
        if ran.is_err() {
            self.savepoint(TransactionStatement::RollbackTo).await?;
        }
        self.savepoint(TransactionStatement::Release).await?;
        let Err(error) = ran else { return ran };
        let state = error.state();
        let handler = block.handlers.iter().find(|it| it.catches(state));
        let Some(handler) = handler.filter(|_| state != SqlState::QUERY_CANCELED) else {
            return Err(error);
        };
        if state == SqlState::FEATURE_NOT_SUPPORTED {
            // PostgreSQL might have run the statement, so this must not pass unseen.
            self.session.warning(state, error.message());
        }
        for (name, text) in [("sqlstate", state.as_str()), ("sqlerrm", error.message())] {
            self.variables
                .add(Variable::new(name, Type::Text, Value::text(text)));
        }
        let outer = self.handled.replace(error);
        let ran = self.steps(&handler.steps).await;
        self.handled = outer;
        ran
    }

    /// Runs a statement about a savepoint without a name, which clients cannot refer to.
    async fn savepoint(&mut self, statement: fn(String) -> TransactionStatement) -> Result<()> {
        let kind = std::mem::replace(&mut self.session.block.kind, Kind::Explicit);
        let ran = Box::pin(self.session.transaction(&statement(String::new()))).await;
        self.session.block.kind = kind;
        ran.map(drop)
    }

    fn steps<'a>(&'a mut self, steps: &'a [Step]) -> BoxFuture<'a, Flow> {
        Box::pin(async move {
            for step in steps {
                if let Some(jump) = self.step(step).await? {
                    return Ok(Some(jump));
                }
            }
            Ok(None)
        })
    }

    async fn step(&mut self, step: &Step) -> Flow {
        match step {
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
            Step::Run(source, destination) => self.statement(source, destination.as_ref()).await?,
            Step::Perform(query) => self.perform(query).await?,
            Step::Assign {
                target,
                subscripts,
                value,
            } => self.assign(target, subscripts, value).await?,
            Step::Raise(raise) => self.raise(raise).await?,
            Step::RaiseAgain => return Err(self.handled("RAISE without parameters")?.clone()),
            Step::Assert { condition, message } => {
                self.assert(condition, message.as_deref()).await?
            }
            Step::Diagnostics(items) => self.diagnostics(items)?,
        }
        Ok(None)
    }
}

fn null(message: &str) -> Error {
    Error::new(SqlState::NULL_VALUE_NOT_ALLOWED, message)
}
