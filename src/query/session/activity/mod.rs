//! Reports the state of a session and the durations of its statements, for monitoring.

pub(crate) mod audit;
pub(crate) mod trace;

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use pyql_base::error::{Error, SqlState};
use pyql_base::runtime::Instant;
use pyql_catalog::extension::STATEMENTS;
use pyql_expression::monitor::Interrupt;
use pyql_manager::monitoring::{Registration, SessionEntry};
use pyql_parser::command::SessionStatement;
use pyql_plan::Plan;
use pyql_plan::statement::Statement;
use pyql_replication::statistics::StatisticsEvent;
use pyql_system_views::work::{Activity, ClientInfo};
use pyql_types::id::{NodeId, SchemaVersion};

use crate::environment::Environment;
use crate::failover::request::ClientRequest;
use crate::planning::prepared::PreparedStatements;
use trace::{StatementOrigin, Trace};

/// The maximum length of a shown statement, as with PostgreSQL's `track_activity_query_size`.
const SHOWN_BYTES_MAX: usize = 1024;

/// One in this many statements is timed, since clocks and shared counters would slow small reads
/// down. It is a prime number, so that every statement in a client's loop is sampled.
const TIMED_EVERY: u32 = 31;

/// The state for reporting and counting a session's statements and transactions.
#[derive(Default)]
pub(crate) struct SessionActivity {
    /// Lists the session in `pg_stat_activity` until it is dropped.
    registration: Option<Registration>,
    /// The number of statements that the session has run.
    statements: u64,
    /// Whether `pg_stat_statements` is installed, cached for one schema version.
    has_extension: Option<(SchemaVersion, bool)>,
    /// The running statement and its start time, if `pg_stat_statements` counts it.
    counted: Option<(Arc<Plan>, Instant)>,
    /// The running statement, if it may be logged or traced.
    trace: Option<Box<Trace>>,
    /// Whether the end of a transaction was counted during the current statement.
    has_counted_end: bool,
    /// Whether counts go to `held`, because the leader may still get the follower's request.
    holds_counts: bool,
    held: Vec<Count>,
}

/// An addition to the statistics of the data cluster.
enum Count {
    Event(StatisticsEvent),
    /// A statement with its duration and its number of rows.
    Statement(Arc<Plan>, Duration, u64),
}

impl Count {
    fn add(self, env: &Environment) {
        let statistics = &env.database.cluster().statistics;
        match self {
            Count::Event(event) => statistics.count(env.effects.owner(), event),
            Count::Statement(plan, time, rows) => {
                let text = without_secrets(&plan).unwrap_or(&plan.text);
                let user = env.identity.user().id.oid();
                statistics.statements.count(user, text, time, rows);
            }
        }
    }
}

impl SessionActivity {
    /// Records the start of a client's statement, and returns the time if the statement is
    /// sampled. Statements in the database `pyql` never are, so that monitoring does not show as
    /// load.
    pub(crate) fn begin_statement(&mut self, env: &Environment) -> Option<Instant> {
        self.has_counted_end = false;
        // The sessions of REST requests have only one statement each.
        let turn = self.statements.wrapping_add(env.effects.owner().0);
        (turn.is_multiple_of(TIMED_EVERY.into()) && !env.database.cluster().is_system())
            .then(|| env.services.runtime().now())
    }

    /// Counts the end of a statement, which may have been a transaction of its own.
    pub(crate) fn end_statement(
        &mut self,
        env: &Environment,
        plan: &Plan,
        began: Option<Instant>,
        error: Option<&Error>,
    ) {
        if error.is_some_and(|error| error.state() == SqlState::DEADLOCK_DETECTED) {
            self.count(env, Count::Event(StatisticsEvent::Deadlock));
        }
        if !env.block.is_open() && !self.has_counted_end {
            self.count_end(env, error.is_none());
        }
        self.statements += 1;
        let Some(began) = began else { return };
        let timing = match plan.statement {
            Statement::Query(_) => &env.services.metrics().queries,
            _ => &env.services.metrics().other_statements,
        };
        timing.record_times(env.services.runtime().now().since(began), TIMED_EVERY);
    }

    /// Counts the end of a transaction.
    pub(crate) fn count_end(&mut self, env: &Environment, is_committed: bool) {
        self.has_counted_end = true;
        let event = if is_committed {
            StatisticsEvent::Commit
        } else {
            StatisticsEvent::Rollback
        };
        self.count(env, Count::Event(event));
    }

    fn count(&mut self, env: &Environment, count: Count) {
        if self.holds_counts {
            self.held.push(count);
        } else {
            count.add(env);
        }
    }

    /// Whether `pg_stat_statements` is installed in the schema of a plan.
    fn counts_statements(&mut self, env: &Environment, plan: &Plan) -> bool {
        match self.has_extension {
            Some((version, has_it)) if version == plan.schema_version => has_it,
            _ => {
                let schema = env.schema();
                let has_it = schema.is_ok_and(|schema| schema.extensions.contains_key(STATEMENTS));
                self.has_extension = Some((plan.schema_version, has_it));
                has_it
            }
        }
    }
}

/// Lets a front end report what its session is doing, to `pg_stat_activity`, the log and traces.
pub struct ActivityReporter<'a> {
    pub(crate) activity: &'a mut SessionActivity,
    pub(crate) env: &'a mut Environment,
    pub(crate) prepared: &'a PreparedStatements,
    pub(crate) request: &'a ClientRequest,
}

impl ActivityReporter<'_> {
    /// Adds the session to `pg_stat_activity` under the process id that its
    /// client received. Other sessions may then call `interrupt`.
    pub fn register(
        &mut self,
        process: i32,
        (client, reader): (ClientInfo, Option<NodeId>),
        interrupt: impl Fn(Interrupt) + Send + Sync + 'static,
    ) {
        let env = &mut *self.env;
        Count::Event(StatisticsEvent::Session).add(env);
        env.settings.fix("pyql.backend_pid", &process.to_string());
        env.effects.set_process(process);
        env.identity.set_client(client);
        let entry = SessionEntry {
            elsewhere: None,
            user: Arc::from(env.identity.user().name.as_str()),
            database: env.database.cluster().id.oid(),
            application: Mutex::new(env.settings.application_name()),
            client,
            reader,
            activity: Mutex::new(Activity {
                connected_at: env.now(),
                ..Activity::default()
            }),
            interrupt: Box::new(interrupt),
            owner: env.effects.owner().0,
        };
        let registration = env.services.registry().enter(process, entry);
        env.settings.publish_to(registration.entry.clone());
        self.activity.registration = Some(registration);
    }

    /// Returns the client that was passed to [`ActivityReporter::register`].
    pub fn client(&self) -> ClientInfo {
        self.env.identity.client()
    }

    /// Logs a statement of the client before it runs, if `log_statement` asks for that. As in
    /// PostgreSQL, a text with a syntax error is not logged.
    pub fn log_statement(&self, sql: &str, request_id: Option<&str>) {
        let Some(shown) = audit::logged_text(self.env, self.prepared, sql) else {
            return;
        };
        let origin = self.origin(request_id);
        tracing::info!(
            target: audit::LOGGED_STATEMENTS,
            request_id,
            user = origin.user,
            database = &*origin.database,
            pid = origin.pid,
            statement = shown,
            "statement"
        );
    }

    /// Shows that the session runs a statement with this text, until
    /// [`ActivityReporter::show_idle`].
    pub fn show_statement(&mut self, sql: &str, plan: &Arc<Plan>) {
        let text = without_secrets(plan).unwrap_or(sql);
        self.update(|activity, now| {
            activity.statement.clear();
            activity.statement += &text[..text.floor_char_boundary(SHOWN_BYTES_MAX)];
            activity.whole = (activity.statement != sql).then(|| Arc::from(sql));
            activity.statement_at = Some(now);
            activity.is_active = true;
        });
        let own = &mut *self.activity;
        let is_counted = own.registration.is_some() && own.counts_statements(self.env, plan);
        own.counted = is_counted.then(|| (plan.clone(), self.env.services.runtime().now()));
        self.begin_trace(plan, None);
    }

    /// Notes for the log and for traces that a statement begins. It lasts until
    /// [`ActivityReporter::end_trace`], [`ActivityReporter::log_failure`] or the end of the
    /// session.
    pub fn begin_trace(&mut self, plan: &Arc<Plan>, request_id: Option<&str>) {
        let slow = self.env.settings.parsed().slow_statement;
        if Trace::is_wanted(slow) {
            let trace = Trace::begin(self.origin(request_id), plan.clone(), slow);
            self.activity.trace = Some(Box::new(trace));
        }
    }

    /// Records that the statement has ended or is suspended, after it has returned or written
    /// `rows`.
    pub fn end_trace(&mut self, rows: impl FnOnce() -> u64) {
        if let Some(mut trace) = self.activity.trace.take() {
            trace.rows = Some(rows());
        }
    }

    /// Logs the error of a statement, and returns the id of its request in the log.
    pub fn log_failure(&mut self, error: &Error, request_id: Option<&str>) -> String {
        let Some(mut trace) = self.activity.trace.take() else {
            let origin = self.origin(request_id);
            origin.log_failure(error, None);
            return origin.request_id;
        };
        trace.failure = Some(error.state());
        trace.origin.log_failure(error, Some(&trace));
        trace.origin.request_id.clone()
    }

    /// Counts the statement of [`ActivityReporter::show_statement`], which has returned or written
    /// `rows`.
    pub fn count_statement(&mut self, rows: impl Fn() -> u64) {
        self.end_trace(&rows);
        if let Some((plan, began)) = self.activity.counted.take() {
            let time = self.env.services.runtime().now().since(began);
            self.activity
                .count(self.env, Count::Statement(plan, time, rows()));
        }
    }

    /// Holds back the statistics of a request that a follower tries to answer, until
    /// [`ActivityReporter::release_counts`] or [`ActivityReporter::hide_statement`].
    pub fn hold_counts(&mut self) {
        self.activity.holds_counts = true;
    }

    /// Adds the statistics that were held back.
    pub fn release_counts(&mut self) {
        self.activity.holds_counts = false;
        for count in self.activity.held.drain(..) {
            count.add(self.env);
        }
    }

    /// Shows in `pg_stat_activity` that no statement runs any more.
    pub fn show_idle(&mut self) {
        self.activity.counted = None;
        self.activity.trace = None;
        self.update(|activity, _| {
            activity.is_active = false;
            activity.whole = None;
        });
    }

    /// Clears the statement and the held statistics of a follower's read session, because the
    /// leader runs the client's next statement.
    pub fn hide_statement(&mut self) {
        self.activity.holds_counts = false;
        self.activity.held.clear();
        self.activity.counted = None;
        if let Some(mut trace) = self.activity.trace.take() {
            trace.slow = None;
        }
        if let Some(registration) = &self.activity.registration {
            let mut activity = registration.entry.activity.lock();
            activity.statement_at = None;
            activity.is_active = false;
            activity.block = None;
        }
    }

    /// Changes the session's entry in `pg_stat_activity`. `change` gets the current time.
    fn update(&self, change: impl FnOnce(&mut Activity, i64)) {
        let Some(registration) = &self.activity.registration else {
            return;
        };
        let now = self.env.now();
        let block = &self.env.block;
        let began = if block.is_explicit() {
            block.time()
        } else {
            None
        };
        let mut activity = registration.entry.activity.lock();
        activity.changed_at = now;
        activity.block = began.map(|began| (began, block.is_failed()));
        change(&mut activity, now);
    }

    fn origin(&self, request_id: Option<&str>) -> StatementOrigin {
        let env = &*self.env;
        let own = || {
            trace::request_id(self.request.relayed(), || {
                env.services.runtime().random_u64()
            })
        };
        let registration = self.activity.registration.as_ref();
        StatementOrigin {
            request_id: request_id.map_or_else(own, str::to_owned),
            user: env.identity.user().name.clone(),
            database: env.database.name().clone(),
            pid: registration.map(|_| env.effects.process()),
        }
    }
}

/// Returns what is shown instead of a statement that may have a password or a token.
fn without_secrets(plan: &Plan) -> Option<&str> {
    match &plan.statement {
        Statement::Admin(statement) => Some(statement.tag()),
        Statement::Call(_) => Some("CALL"),
        Statement::Session(SessionStatement::Do(_)) if has_password(&plan.text) => Some("DO"),
        _ => None,
    }
}

fn has_password(text: &str) -> bool {
    const WORD: &[u8] = b"password";
    text.as_bytes()
        .windows(WORD.len())
        .any(|window| window.eq_ignore_ascii_case(WORD))
}
