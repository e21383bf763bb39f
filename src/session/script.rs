//! Runs DO and CREATE SCHEMA, and is the host of scripts: their statements run like those of
//! the client, in its transaction.

use std::sync::Arc;

use futures::future::BoxFuture;
use pyql_base::error::{Error, Report, Result, SqlState};
use pyql_catalog::authors::Authors;
use pyql_endpoint::RowStream;
use pyql_expression::context::Context;
use pyql_expression::function::roles;
use pyql_parser::call_stack::Frame;
use pyql_parser::command::{FetchCount, TransactionStatement};
use pyql_parser::parse::literal;
use pyql_parser::script::{Body, Named};
use pyql_planner::interpreter::{Found, Host, Opening, rows_type};
use pyql_planner::{Plan, interpreter};
use pyql_types::name::quote;
use pyql_types::{Row, Type, Value, row_bytes};

use super::Session;
use super::block::Kind;
use super::cancel::check_cancel;
use super::reply::{Notice, Reply, Tag, done};

/// The levels of messages from the least severe one. `INFO` is always sent.
const LEVELS: [&str; 6] = ["DEBUG", "LOG", "NOTICE", "WARNING", "ERROR", "INFO"];

pub(super) struct InSession<'a>(pub(super) &'a mut Session);

impl Session {
    /// Runs DO, in the transaction block of [`Session::run_as_one`].
    pub(super) fn run_script<'a>(&'a mut self, body: &'a Body) -> BoxFuture<'a, Result<Reply>> {
        Box::pin(async move {
            self.check_depth()?;
            let outer = self.enter_script();
            let caller = self.frame.replace(Frame::new(None, self.frame.clone()));
            let ran = interpreter::run(body, &mut InSession(self)).await;
            self.frame = caller;
            self.leave_script(outer);
            ran.map(|()| done("DO"))
        })
    }

    /// Runs CREATE SCHEMA and the statements inside it, likewise.
    pub(super) fn create_schema<'a>(
        &'a mut self,
        name: Option<&'a str>,
        inside: &'a [String],
        owner: Option<&'a str>,
    ) -> BoxFuture<'a, Result<Reply>> {
        Box::pin(async move {
            let name = quote(name.unwrap_or(&self.actor.name));
            let outside = self.definer;
            // The statements inside run as the schema's owner, but this user has written them.
            let callers = self.add_authors(&Authors::from_iter([self.user.id]));
            let ran = self.fill_schema(&name, inside, owner).await;
            self.authors = callers;
            self.act_as(outside);
            ran.map(|()| done("CREATE SCHEMA"))
                .map_err(Error::without_position)
        })
    }

    /// Creates a schema, and runs statements as its owner while it is the first of the search path.
    async fn fill_schema(
        &mut self,
        quoted: &str,
        inside: &[String],
        owner: Option<&str>,
    ) -> Result<()> {
        let set = |path: &str| format!("SELECT set_config('search_path', {}, true)", literal(path));
        let before = self.variables.get("search_path")?;
        let authorization = owner.map(|it| format!(" AUTHORIZATION {}", quote(it)));
        let first = [
            format!(
                "CREATE SCHEMA {quoted}{}",
                authorization.unwrap_or_default()
            ),
            set(format!("{quoted}, {before}").trim_end_matches([',', ' '])),
        ];
        for sql in first.iter().chain(inside).chain([&set(&before)]) {
            let plan = self.plan(sql, &[])?;
            if !plan.parameters.is_empty() {
                return Err(Error::new(
                    SqlState::UNDEFINED_PARAMETER,
                    "there is no parameter $1",
                ));
            }
            InSession(self).run(&plan, Vec::new(), 0).await?;
            if let Some(owner) = owner {
                let owner = roles::specified(owner, &self.context(&self.schema()?))?;
                self.act_as(Some(owner));
            }
        }
        Ok(())
    }
}

impl InSession<'_> {
    async fn execute(
        &mut self,
        plan: &Arc<Plan>,
        parameters: Vec<Value>,
        kept: usize,
    ) -> Result<Found> {
        self.pause().await?;
        let reply = Box::pin(self.0.execute_plan(plan, parameters.into())).await?;
        self.found_in(reply, kept).await
    }

    async fn found_in(&self, reply: Reply, kept: usize) -> Result<Found> {
        let mut found = Found::default();
        let (rows, tag) = match reply {
            Reply::Rows { rows, tag } => (rows, tag),
            Reply::Done { tag } => (RowStream::Ready(Vec::new()), tag),
            _ => return Ok(found),
        };
        self.gather(rows, kept, &mut found).await?;
        if let Tag::Complete(tag) = tag {
            found.writes_rows = ["INSERT", "UPDATE", "DELETE", "MERGE"]
                .iter()
                .any(|it| tag.starts_with(it));
            found.count = tag
                .rsplit(' ')
                .next()
                .and_then(|it| it.parse().ok())
                .unwrap_or(found.count);
        }
        Ok(found)
    }

    /// Counts all rows, and keeps the first ones.
    async fn gather(&self, rows: RowStream, kept: usize, found: &mut Found) -> Result<()> {
        let mut bytes = 0;
        let mut add = |mut batch: Vec<Row>| {
            found.count += batch.len() as u64;
            batch.truncate(kept - found.rows.len());
            bytes += batch.iter().map(|row| row_bytes(row)).sum::<usize>();
            found.rows.extend(batch);
            self.0.limits.check_gathered(bytes)
        };
        match rows {
            RowStream::Ready(all) => add(all),
            RowStream::Flowing(mut batches) => {
                while let Some(batch) = batches.recv().await {
                    add(batch?)?;
                }
                Ok(())
            }
        }
    }
}

impl Host for InSession<'_> {
    fn context(&self) -> Result<Arc<Context>> {
        Ok(self.0.context(&self.0.schema()?))
    }

    fn plan(&mut self, sql: &str, variables: &Arc<[Named]>) -> Result<(Arc<Plan>, bool)> {
        self.0.plan_in_script(sql, variables)
    }

    fn plan_with(&mut self, sql: &str, types: &[Option<Type>]) -> Result<Arc<Plan>> {
        self.0.plan(sql, types)
    }

    fn run<'a>(
        &'a mut self,
        plan: &'a Arc<Plan>,
        parameters: Vec<Value>,
        kept: usize,
    ) -> BoxFuture<'a, Result<Found>> {
        Box::pin(self.execute(plan, parameters, kept))
    }

    fn savepoint(&mut self, statement: TransactionStatement) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move {
            let kind = std::mem::replace(&mut self.0.block.kind, Kind::Explicit);
            let ran = self.0.transaction(&statement).await;
            self.0.block.kind = kind;
            ran.map(drop)
        })
    }

    fn end_transaction(&mut self, commits: bool, and_chain: bool) -> BoxFuture<'_, Result<()>> {
        Box::pin(self.0.end_in_script(commits, and_chain))
    }

    fn open(&mut self, opening: Opening) -> BoxFuture<'_, Result<String>> {
        Box::pin(self.0.open_in_script(opening))
    }

    fn fetch<'a>(
        &'a mut self,
        cursor: &'a str,
        count: FetchCount,
        only_moves: bool,
    ) -> BoxFuture<'a, Result<Found>> {
        Box::pin(async move {
            let reply = self.0.fetch(cursor, count, only_moves).await?;
            let ty = self.0.cursor(cursor).and_then(|it| rows_type(it));
            Ok(Found {
                ty,
                ..self.found_in(reply, 1).await?
            })
        })
    }

    fn close(&mut self, cursor: &str, is_of_loop: bool) -> Result<()> {
        self.0.close_in_script(cursor, is_of_loop)
    }

    /// Lets other tasks run. Statements that never wait would keep cancel requests and the time
    /// limit from being noticed. A script also ends with the rights of its user.
    fn pause(&mut self) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move {
            tokio::task::yield_now().await;
            self.0.check_access()?;
            self.0.definition()?;
            check_cancel(&self.0.token())
        })
    }

    /// The notices are sent when the client's statement ends.
    fn notice(&mut self, severity: &'static str, report: Error) -> Result<()> {
        let rank = |level: &str| {
            LEVELS
                .iter()
                .position(|it| level.to_uppercase().starts_with(it))
        };
        let session = &mut *self.0;
        if rank(severity) >= rank(&session.least_message()) {
            let Report {
                message,
                detail,
                hint,
                ..
            } = report.report();
            let texts = detail.iter().chain(hint).chain([message]);
            session.notice_bytes += size_of::<Notice>() + texts.map(String::len).sum::<usize>();
            session.limits.check_gathered(session.notice_bytes)?;
            session.notices.push(Notice {
                detail: detail.clone(),
                hint: hint.clone(),
                ..Notice::new(severity, report.state(), message.clone())
            });
        }
        Ok(())
    }
}
