//! What operators see of a session: its state, and how long its statements take.

use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;
use pyql_base::error::{Error, SqlState};
use pyql_base::runtime::Instant;
use pyql_catalog::extension::STATEMENTS;
use pyql_dispatch::presence::Presence;
use pyql_expression::monitor::Interrupt;
use pyql_leader::statistics::Event;
use pyql_parser::command::SessionStatement;
use pyql_planner::Plan;
use pyql_planner::statement::Statement;
use pyql_system::work::{Activity, Client};
use pyql_types::id::NodeId;

use super::Session;
use super::block::Kind;
use super::trace::{self, Origin, Trace};

/// So many bytes of a statement are shown, as with PostgreSQL's `track_activity_query_size`.
const SHOWN_BYTES_MAX: usize = 1024;

/// One of so many statements is timed, since clocks and shared counters would slow small reads
/// down. It is a prime number, so that each statement of a client's loop gets its turn.
const TIMED_EVERY: u32 = 31;

impl Session {
    /// Adds the session to `pg_stat_activity` under the process id that its
    /// client received. Other sessions may then call `interrupt`.
    pub fn register_activity(
        &mut self,
        process: i32,
        (client, reader): (Client, Option<NodeId>),
        interrupt: impl Fn(Interrupt) + Send + Sync + 'static,
    ) {
        self.count(Event::Session);
        self.variables.fix("pyql.backend_pid", &process.to_string());
        self.shared_variables = OnceLock::new();
        self.effects.state.lock().process = process;
        let presence = Presence {
            user: Arc::from(self.user.name.as_str()),
            database: self.cluster.id.oid(),
            application: Mutex::new(self.application()),
            client,
            reader,
            activity: Mutex::new(Activity {
                connected_at: self.now(),
                ..Activity::default()
            }),
            interrupt: Box::new(interrupt),
            owner: self.effects.owner.0,
        };
        self.present = Some(self.dispatch.presences().enter(process, presence));
    }

    pub fn client(&self) -> Client {
        let present = self.present.as_ref();
        present.map(|it| it.presence.client).unwrap_or_default()
    }

    pub(super) fn application(&self) -> String {
        self.variables.get("application_name").unwrap_or_default()
    }

    /// Shows that the session runs a statement with this text, until [`Session::show_idle`].
    pub fn show_statement(&mut self, sql: &str, plan: &Arc<Plan>) {
        let text = without_secrets(plan).unwrap_or(sql);
        self.update_activity(|activity, now| {
            activity.statement.clear();
            activity.statement += &text[..text.floor_char_boundary(SHOWN_BYTES_MAX)];
            activity.whole = (activity.statement != sql).then(|| Arc::from(sql));
            (activity.statement_at, activity.is_active) = (Some(now), true);
        });
        let is_counted = self.present.is_some() && self.counts_statements(plan);
        self.counting.running = is_counted.then(|| (plan.clone(), self.dispatch.runtime().now()));
        self.begin_trace(plan, None);
    }

    /// Notes for the log and for traces that a statement begins. It lasts until
    /// [`Session::end_trace`], [`Session::log_failure`] or the end of the session.
    pub fn begin_trace(&mut self, plan: &Arc<Plan>, request_id: Option<&str>) {
        let slow = self.parsed.slow_statement;
        if Trace::is_wanted(slow) {
            let trace = Trace::begin(self.origin(request_id), plan.clone(), slow);
            self.counting.trace = Some(Box::new(trace));
        }
    }

    /// Notes that the statement has ended, or pauses, after it has returned or written `rows`.
    pub fn end_trace(&mut self, rows: impl FnOnce() -> u64) {
        if let Some(mut trace) = self.counting.trace.take() {
            trace.rows = Some(rows());
        }
    }

    /// Logs the error of a statement, and returns the id of its request in the log.
    pub fn log_failure(&mut self, error: &Error, request_id: Option<&str>) -> String {
        let Some(mut trace) = self.counting.trace.take() else {
            let origin = self.origin(request_id);
            origin.log_failure(error, None);
            return origin.request_id;
        };
        trace.failure = Some(error.state());
        trace.origin.log_failure(error, Some(&trace));
        trace.origin.request_id.clone()
    }

    pub(super) fn origin(&self, request_id: Option<&str>) -> Origin {
        let own = || trace::request_id(self.relayed, || self.dispatch.runtime().random_u64());
        let present = self.present.as_ref();
        Origin {
            request_id: request_id.map_or_else(own, str::to_owned),
            user: self.user.name.clone(),
            database: self.database.clone(),
            pid: present.map(|_| self.effects.state.lock().process),
        }
    }

    pub fn show_idle(&mut self) {
        (self.counting.running, self.counting.trace) = (None, None);
        self.update_activity(|activity, _| (activity.is_active, activity.whole) = (false, None));
    }

    /// Notes in a session for reads that the leader gets the client's next statement.
    pub fn hide_statement(&mut self) {
        self.counting.running = None;
        if let Some(mut trace) = self.counting.trace.take() {
            trace.slow = None;
        }
        if let Some(present) = &self.present {
            let mut activity = present.presence.activity.lock();
            (activity.statement_at, activity.is_active) = (None, false);
        }
    }

    fn update_activity(&self, change: impl FnOnce(&mut Activity, i64)) {
        let Some(present) = &self.present else { return };
        let now = self.now();
        let mut activity = present.presence.activity.lock();
        let began = self
            .block
            .time()
            .filter(|_| self.block.kind == Kind::Explicit);
        (activity.changed_at, activity.block) = (now, began.map(|it| (it, self.block.failed)));
        change(&mut activity, now);
    }

    fn counts_statements(&mut self, plan: &Plan) -> bool {
        match self.counting.is_wanted {
            Some((version, is_wanted)) if version == plan.schema_version => is_wanted,
            _ => {
                let is_wanted = self
                    .schema()
                    .is_ok_and(|it| it.extensions.contains_key(STATEMENTS));
                self.counting.is_wanted = Some((plan.schema_version, is_wanted));
                is_wanted
            }
        }
    }

    /// Counts the statement of [`Session::show_statement`], which has returned or written `rows`.
    pub fn count_statement(&mut self, rows: impl Fn() -> u64) {
        self.end_trace(&rows);
        if let Some((plan, began)) = self.counting.running.take() {
            let text = without_secrets(&plan).unwrap_or(&plan.text);
            let time = self.dispatch.runtime().now().since(began);
            let statements = &self.cluster.statistics.statements;
            statements.count(self.user.id.oid(), text, time, rows());
        }
    }

    pub(super) fn count(&self, event: Event) {
        self.cluster.statistics.count(self.effects.owner, event);
    }

    /// Counts the end of a transaction block.
    pub(super) fn count_end(&mut self, is_committed: bool) {
        self.counting.has_ended = true;
        self.count(if is_committed {
            Event::Commit
        } else {
            Event::Rollback
        });
    }

    /// Counts the end of a statement, which may have been a transaction of its own.
    pub(super) fn count_outcome(&mut self, error: Option<&Error>) {
        if error.is_some_and(|it| it.state() == SqlState::DEADLOCK_DETECTED) {
            self.count(Event::Deadlock);
        }
        if !self.in_block() && !self.counting.has_ended {
            self.count_end(error.is_none());
        }
    }

    /// Returns the time if the statement that begins is one of those that are timed. Those
    /// in the database `pyql` are not, so that watching the system does not show as load.
    pub(super) fn begin_timing(&self) -> Option<Instant> {
        // The sessions of REST requests have only one statement each.
        let turn = self.statements.wrapping_add(self.effects.owner.0);
        (turn.is_multiple_of(TIMED_EVERY.into()) && !self.cluster.is_system())
            .then(|| self.dispatch.runtime().now())
    }

    pub(super) fn end_timing(&mut self, plan: &Plan, began: Option<Instant>) {
        self.statements += 1;
        let Some(began) = began else { return };
        let timing = match plan.statement {
            Statement::Query(_) => &self.dispatch.metrics().queries,
            _ => &self.dispatch.metrics().other_statements,
        };
        timing.record_times(self.dispatch.runtime().now().since(began), TIMED_EVERY);
    }
}

/// What is shown instead of a statement that may have a password or a token.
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
        .any(|it| it.eq_ignore_ascii_case(WORD))
}
