//! The simple query protocol: a text with one or more statements, whose results
//! are sent in text format.
//!
//! Several statements in one text share an implicit transaction. The last
//! CommandComplete is sent only after that transaction is committed.

use std::sync::Arc;

use pgwire::messages::response::EmptyQueryResponse;
use pyql_base::error::{Error, SqlState};
use pyql_plan::Plan;
use pyql_session::{Reply, Tag};
use pyql_types::Value;

use super::connection::Connection;
use super::describe::put_columns;
use super::encode::{Format, Formats};
use super::error::Stop;
use super::frame::put;
use super::message::{check_quotes, lone_string, with_utf8};
use super::prepared::refuse_if_failed;
use super::row_source::RowSource;
use super::rows::put_tag;

/// The maximum number of plans for one statement. A migration that a source refuses changes the
/// schema twice.
const PLANS_MAX: usize = 10;

/// The message that ends the result of a statement.
enum ResultEnd {
    Tag(Tag, u64),
    Empty,
}

impl ResultEnd {
    fn put(&self, out: &mut Vec<u8>) {
        match self {
            ResultEnd::Tag(tag, rows) => put_tag(out, tag, *rows),
            ResultEnd::Empty => put(out, &EmptyQueryResponse::new()),
        }
    }
}

impl Connection {
    /// Handles Query.
    pub(super) async fn query(&mut self, body: &[u8]) -> Result<(), Stop> {
        // As in PostgreSQL, a simple query removes the unnamed statement and
        // portal.
        self.statements.remove("");
        self.portals.remove("");
        let done = self.statements_of(body).await;
        self.end_request(done).await
    }

    /// Reports a failure, and ends the answer to a request that needs no Sync.
    pub(super) async fn end_request(&mut self, done: Result<(), Stop>) -> Result<(), Stop> {
        if let Err(stop) = done {
            let Stop::Statement(error) = stop else {
                return Err(stop);
            };
            self.fail(&error);
            // This rolls back the implicit transaction. The client already has
            // the error.
            let _ = self.end_implicit().await;
        }
        if self.session.status() == pyql_session::TransactionStatus::Idle {
            self.portals.clear();
        }
        self.ready().await
    }

    pub(super) async fn statements_of(&mut self, body: &[u8]) -> Result<(), Stop> {
        let body = with_utf8(body, 1, self.encoding())?;
        let sql = lone_string(&body)?;
        check_quotes(sql, self.encoding())?;
        if is_single(sql) {
            self.is_last_of_query = Some(true);
            let end = self.statement(sql).await?;
            return self.end_query(&end).await;
        }
        let statements = self.session.planner().split(sql)?;
        let count = statements.len();
        if count == 0 {
            put(&mut self.wire.out, &EmptyQueryResponse::new());
            return Ok(());
        }
        let mut from = 0;
        for (position, text) in statements.iter().enumerate() {
            let start = from + sql[from..].find(text.as_str()).unwrap_or(0);
            from = (start + text.len()).min(sql.len());
            let last = position + 1 == count;
            self.is_last_of_query = Some(last);
            if count > 1 {
                self.begin_implicit();
            }
            let end = match self.statement(text).await {
                Err(Stop::Statement(error)) => {
                    return Err(error.shift_position(&sql[..start]).into());
                }
                end => end?,
            };
            if last {
                self.end_query(&end).await?
            } else {
                self.put_end(&end)
            }
        }
        Ok(())
    }

    /// Commits the implicit transaction, and then ends the result of the last statement.
    async fn end_query(&mut self, end: &ResultEnd) -> Result<(), Stop> {
        if self.session.block().is_implicit() && self.session.failover().needs_answer_ahead() {
            Box::pin(self.send_ahead(|out| end.put(out), Some(0))).await?;
        }
        self.end_implicit().await?;
        self.put_end(end);
        Ok(())
    }

    fn put_end(&mut self, end: &ResultEnd) {
        match end {
            ResultEnd::Tag(tag, rows) => self.put_tag(tag, *rows),
            ResultEnd::Empty => end.put(&mut self.wire.out),
        }
    }

    /// Runs a statement. If a migration changes its columns while it waits, it is planned again,
    /// since the client has not been told the old columns.
    async fn statement(&mut self, sql: &str) -> Result<ResultEnd, Stop> {
        self.session.activity().log_statement(sql, None);
        let mut plans = 1;
        loop {
            let (plan, literals) = self.plan_statement(sql).await?;
            let described = self.described(&plan)?;
            let formats = if self.session.cursors().fetches_binary(&plan) {
                Formats::All(Format::Binary)
            } else {
                Formats::TEXT
            };
            formats.check_columns(&described.columns)?;
            match self.run_plan(&plan, literals).await {
                Err(Stop::Statement(error))
                    if plans < PLANS_MAX && self.session.is_overtaken(&plan, &error) =>
                {
                    plans += 1;
                }
                reply => return self.simple_reply(&described, &formats, reply?).await,
            }
        }
    }

    async fn plan_statement(&mut self, sql: &str) -> Result<(Arc<Plan>, Vec<Value>), Stop> {
        if let Some(attempt) = &mut self.attempt {
            attempt.is_read = false;
        }
        let planned = self.plan_literals(sql);
        if planned.is_err() {
            // The error may come from an outdated schema.
            self.session.env().confirm_catalog().await?;
        }
        let (plan, literals) = planned?;
        self.session.activity().show_statement(sql, &plan);
        refuse_if_failed(&self.session, &plan)?;
        if plan.parameters.len() != literals.len() {
            // In a simple query, parameters cannot have values.
            let message = "there is no parameter $1";
            return Err(Error::new(SqlState::UNDEFINED_PARAMETER, message).into());
        }
        Ok((plan, literals))
    }

    async fn simple_reply(
        &mut self,
        plan: &Arc<Plan>,
        formats: &Formats,
        reply: Reply,
    ) -> Result<ResultEnd, Stop> {
        match reply {
            Reply::Rows { rows, .. } if let Some(options) = &plan.copy_to => {
                let rows = Box::pin(self.copy_out(options, &plan.columns, rows)).await?;
                Ok(ResultEnd::Tag(Tag::Counted("COPY"), rows))
            }
            Reply::Rows { rows, tag } => {
                let encoding = self.encoding();
                put_columns(&mut self.wire.out, &plan.columns, formats, encoding)?;
                let mut source = RowSource::from(rows);
                let sent = self.send_rows(&mut source, plan, formats, None).await?;
                Ok(ResultEnd::Tag(tag, sent.rows))
            }
            Reply::Done { tag } => Ok(ResultEnd::Tag(tag, 0)),
            Reply::CopyIn(copy) => {
                let rows = Box::pin(self.copy_in(copy)).await?;
                Ok(ResultEnd::Tag(Tag::Counted("COPY"), rows))
            }
            Reply::Empty => Ok(ResultEnd::Empty),
        }
    }
}

/// Whether the text has at most one statement. This is a quick check without
/// parsing, so that cached plans need no parser. It can be false for a single
/// statement.
fn is_single(sql: &str) -> bool {
    let sql = sql.trim_ascii_end();
    let sql = sql.strip_suffix(';').unwrap_or(sql);
    !sql.contains(';')
}
