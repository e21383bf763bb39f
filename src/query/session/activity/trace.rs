//! Logging and tracing of slow and failed statements.
//!
//! Neither includes the values of a statement, or the message of an error that the client has
//! caused, since that may quote values.

use std::sync::Arc;
use std::time::Duration;

use pyql_base::error::{Error, SqlState};
use pyql_base::runtime::Instant;
use pyql_parser::command::SessionStatement;
use pyql_parser::parse::without_constants;
use pyql_plan::Plan;
use pyql_plan::statement::Statement;
use pyql_types::idempotency::Relayed;
use tracing::field::Empty;
use tracing::{Level, Span};
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// The target of the messages about statements, for `RUST_LOG`.
const STATEMENTS: &str = "pyql::statement";

/// The target of the spans that are exported as traces.
pub const SPANS: &str = "pyql::span";

/// The approximate maximum length of a logged statement.
const LOGGED_BYTES_MAX: usize = 4096;

/// The session and client that have sent a statement.
pub(super) struct StatementOrigin {
    pub(super) request_id: String,
    pub(super) user: String,
    pub(super) database: Arc<str>,
    /// The process id that was sent to the client. REST clients have none.
    pub(super) pid: Option<i32>,
}

/// A running statement. It ends when this is dropped, which also happens if the client has gone.
pub(super) struct Trace {
    pub(super) origin: StatementOrigin,
    plan: Arc<Plan>,
    began: Instant,
    /// The duration from which the statement is logged as slow.
    pub(super) slow: Option<Duration>,
    pub(super) rows: Option<u64>,
    pub(super) failure: Option<SqlState>,
    span: Span,
}

impl Trace {
    /// Whether a trace would be logged or exported. This check costs only a few comparisons.
    pub(super) fn is_wanted(slow: Option<Duration>) -> bool {
        slow.is_some()
            || tracing::event_enabled!(target: STATEMENTS, Level::INFO)
            || tracing::span_enabled!(target: SPANS, Level::DEBUG)
    }

    pub(super) fn begin(origin: StatementOrigin, plan: Arc<Plan>, slow: Option<Duration>) -> Trace {
        let span = tracing::debug_span!(
            target: SPANS,
            "statement",
            otel.status_code = Empty,
            db.system.name = "pyql",
            db.namespace = &*origin.database,
            db.query.text = Empty,
            db.response.returned_rows = Empty,
            db.response.status_code = Empty,
            user.name = origin.user,
            pyql.request_id = origin.request_id,
        );
        Trace {
            origin,
            plan,
            began: Instant::current(),
            slow,
            rows: None,
            failure: None,
            span,
        }
    }

    pub(super) fn text(&self) -> String {
        match &self.plan.statement {
            Statement::Admin(statement) => statement.tag().to_owned(),
            // Its value needs no quotes.
            Statement::Session(SessionStatement::Set { name, .. }) => {
                without_constants(&format!("SET {name}"), LOGGED_BYTES_MAX)
            }
            _ => without_constants(&self.plan.text, LOGGED_BYTES_MAX),
        }
    }
}

impl Drop for Trace {
    fn drop(&mut self) {
        let time = Instant::current().since(self.began);
        let code = self.failure.as_ref().map(SqlState::as_str);
        if !self.span.is_disabled() {
            self.span
                .record("db.query.text", self.text())
                .record(
                    "db.response.returned_rows",
                    self.rows.map(|rows| rows as i64),
                )
                .record("db.response.status_code", code)
                .record("otel.status_code", code.map(|_| "error"));
        }
        if self.slow.is_some_and(|slow| time >= slow) {
            tracing::warn!(
                target: STATEMENTS,
                request_id = self.origin.request_id,
                duration_ms = time.as_micros() as f64 / 1000.0,
                user = self.origin.user,
                database = &*self.origin.database,
                pid = self.origin.pid,
                rows = self.rows,
                code,
                statement = self.text(),
                "slow statement"
            );
        }
    }
}

impl StatementOrigin {
    /// Logs that a statement has failed. `trace` is missing if it was not planned or is not traced.
    pub(super) fn log_failure(&self, error: &Error, trace: Option<&Trace>) {
        // The level of a message must be a constant.
        macro_rules! log {
            ($level:expr, $error:expr) => {
                tracing::event!(
                    target: STATEMENTS,
                    $level,
                    request_id = self.request_id,
                    user = self.user,
                    database = &*self.database,
                    pid = self.pid,
                    code = error.state().as_str(),
                    error = $error,
                    statement = trace.map(Trace::text),
                    "statement failed"
                )
            };
        }
        if error.state() == SqlState::INTERNAL_ERROR && !error.report().is_raised {
            log!(Level::WARN, error.message())
        } else {
            log!(Level::INFO, Empty)
        }
    }
}

/// Returns the id of a request of a PostgreSQL client. A relayed request has the same id at each
/// leader, since the next leader must repeat the responses that the client has received.
pub(super) fn request_id(relayed: Option<Relayed>, random: impl FnOnce() -> u64) -> String {
    let hash =
        |relayed: Relayed| xxh3_64_with_seed(&relayed.session.to_le_bytes(), relayed.request);
    format!("{:016x}", relayed.map_or_else(random, hash))
}
