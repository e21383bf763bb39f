//! What operators see of a session: its state, and how long its statements take.

use std::sync::Arc;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;

use super::Session;
use super::reply::TransactionStatus;
use crate::dispatch::presence::Presence;
use crate::plan::Plan;
use crate::plan::statement::Statement;
use crate::runtime::Instant;

/// One of so many statements is timed, since clocks and shared counters would slow small reads
/// down. It is a prime number, so that each statement of a client's loop gets its turn.
const TIMED_EVERY: u32 = 31;

impl Session {
    /// Adds the session to `pg_stat_activity` under the process id that its
    /// client received.
    pub fn register_activity(&mut self, process: i32) {
        self.variables.fix("pyql.backend_pid", &process.to_string());
        self.shared_variables = OnceLock::new();
        self.effects.state.lock().process = process;
        let presence = Presence {
            user: Arc::from(self.user.name.as_str()),
            database: self.cluster.id.oid(),
            application: Mutex::new(self.application()),
            active: AtomicBool::new(false),
            in_transaction: AtomicBool::new(false),
            began: self.now().into(),
            owner: self.effects.owner.0,
        };
        self.present = Some(self.dispatch.presences().enter(process, presence));
    }

    pub(super) fn application(&self) -> String {
        self.variables.get("application_name").unwrap_or_default()
    }

    pub(super) fn show_activity(&self, active: bool) {
        if let Some(present) = &self.present {
            let in_transaction = self.status() != TransactionStatus::Idle;
            if let Some(time) = self.block.time() {
                present.presence.began.store(time, Ordering::Relaxed);
            }
            present.presence.active.store(active, Ordering::Relaxed);
            present
                .presence
                .in_transaction
                .store(in_transaction, Ordering::Release);
        }
    }

    /// Returns the time if the statement that begins is one of those that are timed.
    pub(super) fn begin_timing(&self) -> Option<Instant> {
        // The sessions of REST requests have only one statement each.
        let turn = self.statements.wrapping_add(self.effects.owner.0);
        turn.is_multiple_of(TIMED_EVERY.into())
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
