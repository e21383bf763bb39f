//! Runs DO: its statements one after another in one transaction, with a savepoint for each
//! block that handles errors.

use std::sync::Arc;

use futures::future::BoxFuture;

use super::Session;
use super::block::Kind;
use super::cancel::check_cancel;
use super::reply::{Notice, Reply, Tag, done};
use crate::dispatch::read::count;
use crate::endpoint::RowStream;
use crate::error::{Error, Result, SqlState};
use crate::plan::Plan;
use crate::plan::parse::literal;
use crate::plan::script::{Block, Part, Raise, Step, Text, condition};
use crate::plan::statement::{SessionStatement, Statement, TransactionStatement};
use crate::types::Value;
use crate::types::name::quote;

/// The levels of messages from the least severe one. `info` is always sent.
const LEVELS: [&str; 6] = ["DEBUG", "LOG", "NOTICE", "WARNING", "ERROR", "INFO"];

/// A DO statement while it runs.
struct Script<'a> {
    session: &'a mut Session,
    /// Whether the last PERFORM or write has met a row.
    found: bool,
    /// The error whose handler runs.
    handled: Option<Error>,
    has_returned: bool,
}

impl Session {
    pub(super) fn run_script<'a>(&'a mut self, block: &'a Block) -> BoxFuture<'a, Result<Reply>> {
        Box::pin(async move {
            let is_alone = self.begin_if_alone();
            let mut script = Script::new(self);
            let ran = script.block(block).await.map_err(Error::without_position);
            self.end_if_alone(is_alone, ran.map(|()| done("DO"))).await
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
            found: false,
            handled: None,
            has_returned: false,
        }
    }

    /// Creates a schema, and runs statements while it is the first of the search path.
    async fn fill_schema(&mut self, quoted: &str, inside: &[String]) -> Result<()> {
        let set = |path: &str| format!("SELECT set_config('search_path', {}, true)", literal(path));
        let before = self.session.variables.get("search_path")?;
        self.count(&format!("CREATE SCHEMA {quoted}")).await?;
        self.count(&set(
            format!("{quoted}, {before}").trim_end_matches([',', ' '])
        ))
        .await?;
        for sql in inside {
            self.count(sql).await?;
        }
        self.count(&set(&before)).await.map(drop)
    }

    async fn block(&mut self, block: &Block) -> Result<()> {
        if block.handlers.is_empty() {
            return self.steps(&block.steps).await;
        }
        self.savepoint(TransactionStatement::Savepoint).await?;
        let ran = self.steps(&block.steps).await;
        if ran.is_err() {
            self.savepoint(TransactionStatement::RollbackTo).await?;
        }
        self.savepoint(TransactionStatement::Release).await?;
        let Err(error) = ran else { return Ok(()) };
        let state = error.state();
        let handler = block.handlers.iter().find(|it| it.catches(state));
        let Some(handler) = handler.filter(|_| state != SqlState::QUERY_CANCELED) else {
            return Err(error);
        };
        if state == SqlState::FEATURE_NOT_SUPPORTED {
            // PostgreSQL might have run the statement, so this must not pass unseen.
            self.session.warning(state, error.message());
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

    fn steps<'a>(&'a mut self, steps: &'a [Step]) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            for step in steps {
                if !self.has_returned {
                    self.step(step).await?;
                }
            }
            Ok(())
        })
    }

    async fn step(&mut self, step: &Step) -> Result<()> {
        match step {
            Step::Block(block) => self.block(block).await?,
            Step::Sql(sql) => self.statement(sql).await?,
            Step::Perform(text) => self.found = self.count(&self.query(text)).await? > 0,
            Step::Execute(text) => {
                let sql = self.printed(text).await?;
                let sql = sql.ok_or_else(|| null("query string argument of EXECUTE is null"))?;
                for statement in self.session.split(&sql)? {
                    self.count(&statement).await?;
                }
            }
            Step::If {
                branches,
                otherwise,
            } => {
                for (condition, steps) in branches {
                    let sql = format!("SELECT ({})::bool", self.query(condition));
                    if self.value(&sql).await? == Value::Bool(true) {
                        return self.steps(steps).await;
                    }
                }
                self.steps(otherwise).await?;
            }
            Step::Raise(raise) => self.raise(raise).await?,
            Step::RaiseAgain => {
                let state = SqlState::STACKED_DIAGNOSTICS_ACCESSED_WITHOUT_ACTIVE_HANDLER;
                let message =
                    "RAISE without parameters cannot be used outside an exception handler";
                return Err(self
                    .handled
                    .clone()
                    .unwrap_or_else(|| Error::new(state, message)));
            }
            Step::Return => self.has_returned = true,
        }
        Ok(())
    }

    async fn statement(&mut self, sql: &str) -> Result<()> {
        let plan = self.plan(sql)?;
        if !plan.columns.is_empty() {
            let error = Error::new(
                SqlState::SYNTAX_ERROR,
                "query has no destination for result data",
            );
            return Err(
                error.hint("If you want to discard the results of a SELECT, use PERFORM instead.")
            );
        }
        if let Reply::Done {
            tag: Tag::Complete(tag),
        } = self.run(&plan).await?
            && ["INSERT", "UPDATE", "DELETE"]
                .iter()
                .any(|it| tag.starts_with(it))
        {
            self.found = !tag.ends_with(" 0");
        }
        Ok(())
    }

    async fn raise(&mut self, raise: &Raise) -> Result<()> {
        let mut message = raise.format.first().cloned();
        for (argument, after) in raise.arguments.iter().zip(raise.format.iter().skip(1)) {
            let value = self.printed(argument).await?;
            message
                .get_or_insert_default()
                .extend([value.as_deref().unwrap_or("<NULL>"), after]);
        }
        let mut state = raise.state.unwrap_or(match raise.level {
            "exception" => SqlState::RAISE_EXCEPTION,
            "warning" => SqlState::WARNING,
            _ => SqlState::SUCCESS,
        });
        let mut fields = Vec::new();
        for (name, text) in &raise.options {
            let value = self.printed(text).await?;
            let value = value.ok_or_else(|| null("RAISE statement option cannot be null"))?;
            match *name {
                "message" => message = Some(value),
                "errcode" => {
                    state = condition(&value)?;
                    message.get_or_insert(value);
                }
                _ => fields.push((*name, value)),
            }
        }
        let message = message.unwrap_or_else(|| state.to_string());
        let rank = |level: &str| {
            LEVELS
                .iter()
                .position(|it| level.to_uppercase().starts_with(it))
        };
        let Some(level) = rank(raise.level) else {
            return Err(fields
                .into_iter()
                .fold(Error::new(state, message), with_field));
        };
        if Some(level) >= rank(&self.session.least_message()) {
            self.session.notices.push(Notice {
                severity: LEVELS[level],
                state,
                message,
            });
        }
        Ok(())
    }

    /// The query that computes an expression.
    fn query(&self, text: &Text) -> String {
        let part = |part: &Part| match (part, &self.handled) {
            (Part::Sql(sql), _) => sql.clone(),
            (Part::Found, _) => self.found.to_string(),
            (Part::ErrorState, Some(error)) => literal(error.state().as_str()),
            (Part::ErrorMessage, Some(error)) => literal(error.message()),
            (Part::ErrorState, None) => "sqlstate".to_owned(),
            (Part::ErrorMessage, None) => "sqlerrm".to_owned(),
        };
        format!("SELECT {}", text.iter().map(part).collect::<String>())
    }

    /// The value of an expression as a client would see it; `None` for NULL.
    async fn printed(&mut self, text: &Text) -> Result<Option<String>> {
        let query = self.query(text);
        let sql = format!("SELECT concat(v) FROM (SELECT ({query})) t (v) WHERE num_nulls(v) = 0");
        Ok(match self.value(&sql).await? {
            Value::Text(text) => Some(text.to_string()),
            _ => None,
        })
    }

    async fn value(&mut self, sql: &str) -> Result<Value> {
        let plan = self.plan(sql)?;
        let reply = self.run(&plan).await?;
        Ok(match self.session.completed(reply).await? {
            Reply::Rows {
                rows: RowStream::Ready(rows),
                ..
            } => rows.into_iter().flatten().next().unwrap_or(Value::Null),
            _ => Value::Null,
        })
    }

    /// Runs a statement and counts the rows that it returns.
    async fn count(&mut self, sql: &str) -> Result<usize> {
        let plan = self.plan(sql)?;
        match self.run(&plan).await? {
            Reply::Rows { rows, .. } => count(rows).await,
            _ => Ok(0),
        }
    }

    fn plan(&mut self, sql: &str) -> Result<Arc<Plan>> {
        use TransactionStatement::{Constraints, Lock};
        let plan = self.session.plan(sql, &[])?;
        let refused = match &plan.statement {
            _ if !plan.parameters.is_empty() => {
                return Err(Error::new(
                    SqlState::UNDEFINED_PARAMETER,
                    "there is no parameter $1",
                ));
            }
            Statement::Transaction(Constraints { .. } | Lock { .. }) => return Ok(plan),
            Statement::Transaction(_) => "transaction control",
            Statement::Copy(_) => "COPY",
            Statement::Session(SessionStatement::Do(_)) => "another DO",
            _ => return Ok(plan),
        };
        Err(Error::unsupported(format!("{refused} in DO")))
    }

    async fn run(&mut self, plan: &Arc<Plan>) -> Result<Reply> {
        // Statements that never wait would keep the time limit from being noticed.
        tokio::task::yield_now().await;
        check_cancel(&self.session.token())?;
        Box::pin(self.session.execute_plan(plan, Arc::default())).await
    }
}

fn with_field(error: Error, (name, value): (&str, String)) -> Error {
    match name {
        "detail" => error.detail(value),
        "hint" => error.hint(value),
        "column" => error.column(value),
        "constraint" => error.constraint(value),
        "table" => error.table(value),
        _ => error.schema(&value),
    }
}

fn null(message: &str) -> Error {
    Error::new(SqlState::NULL_VALUE_NOT_ALLOWED, message)
}
