//! The routines and DO blocks that are running in a session.

use std::sync::Arc;

use pyql_base::error::Result;
use pyql_base::limits::Limits;
use pyql_catalog::authors::Authors;
use pyql_expression::context::Calling;
use pyql_expression::invocation::too_deep;
use pyql_parser::call_stack::Frame;
use pyql_plpgsql::RoutineCache;
use pyql_types::id::ObjectId;

use crate::effects::LockStep;

/// The maximum number of routines that need the session and run inside each other.
const DEPTH_MAX: u32 = 64;

/// The state of the routine interpreter between the statements of routines.
#[derive(Default)]
pub(crate) struct CallStack {
    routine_cache: Arc<RoutineCache>,
    nesting: Nesting,
    /// The innermost routine or DO block that is running.
    frame: Option<Arc<Frame>>,
    /// The advisory lock operations of routines during the client's statement.
    lock_steps: Vec<LockStep>,
    /// Whether a script has committed changes in the client's last statement.
    has_committed_part: bool,
}

/// The part of the call stack's state that a call replaces. Pass it to [`CallStack::leave`]
/// afterwards.
#[derive(Clone, Copy, Default)]
#[must_use]
pub(crate) struct Nesting {
    depth: u32,
    /// How many of the running routines were called by triggers.
    trigger_depth: u32,
    /// Whether the running script may end the transaction.
    may_commit: bool,
    /// When the client's statement began, while it may call routines.
    statement_time: Option<i64>,
}

impl CallStack {
    /// Returns the cache of parsed routines.
    pub(crate) fn routine_cache(&self) -> &RoutineCache {
        &self.routine_cache
    }

    /// Returns the state that expressions need to call routines. `now` reads the clock.
    pub(crate) fn calling(
        &self,
        authors: Authors,
        is_replica: bool,
        now: impl FnOnce() -> i64,
    ) -> Calling {
        Calling {
            measured: None,
            text_order: Default::default(),
            server: Default::default(),
            routines: Some(self.routine_cache.clone()),
            replay: None,
            has_own_path: false,
            is_replica,
            trigger_depth: self.nesting.trigger_depth,
            step_time: self.nesting.statement_time.map(|_| now()),
            authors,
            frame: self.frame.clone(),
        }
    }

    pub(crate) fn statement_time(&self) -> Option<i64> {
        self.nesting.statement_time
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.nesting.depth == 0
    }

    pub(crate) fn may_commit(&self) -> bool {
        self.nesting.may_commit
    }

    /// Fails with 54001 if routine calls are nested too deeply.
    pub(crate) fn check_depth(&self) -> Result<()> {
        if self.nesting.depth < DEPTH_MAX {
            Ok(())
        } else {
            Err(too_deep())
        }
    }

    /// Begins a statement that calls functions, all of which get its `statement_timestamp()`.
    pub(crate) fn enter_statement(&mut self, time: i64) -> Nesting {
        let outer = self.nesting;
        self.nesting.statement_time = Some(time);
        outer
    }

    /// Begins a statement that runs other statements, such as DO. With `owns_block`, these may
    /// commit.
    pub(crate) fn enter_compound(&mut self, owns_block: bool) -> Nesting {
        let outer = self.nesting;
        self.nesting.may_commit |= owns_block;
        outer
    }

    /// Forbids COMMIT for the rest of the innermost compound statement.
    pub(crate) fn forbid_commit(&mut self) {
        self.nesting.may_commit = false;
    }

    /// Begins a function in the middle of a statement.
    pub(crate) fn enter_function(&mut self, is_trigger: bool) -> Nesting {
        let outer = self.nesting;
        self.nesting.depth += 1;
        self.nesting.trigger_depth += u32::from(is_trigger);
        self.nesting.may_commit = false;
        outer
    }

    /// Begins EXECUTE, DO or CALL, whose arguments and statements share one `statement_timestamp()`.
    /// A script that owns its transaction takes that transaction's start time.
    pub(crate) fn enter_timed(&mut self, transaction_time: Option<i64>, now: i64) -> Nesting {
        let began = if self.nesting.may_commit {
            transaction_time
        } else {
            None
        };
        self.enter_statement(self.nesting.statement_time.or(began).unwrap_or(now))
    }

    /// Begins the body of DO or CALL; see [`CallStack::enter_timed`].
    pub(crate) fn enter_script(&mut self, transaction_time: Option<i64>, now: i64) -> Nesting {
        let outer = self.enter_timed(transaction_time, now);
        self.nesting.depth += 1;
        outer
    }

    pub(crate) fn leave(&mut self, outer: Nesting) {
        self.nesting = outer;
    }

    /// Adds a routine, or a DO block, to the context of errors. Returns the caller's frame for
    /// [`CallStack::pop_frame`].
    #[must_use]
    pub(crate) fn push_frame(&mut self, routine: Option<ObjectId>) -> Option<Arc<Frame>> {
        self.frame.replace(Frame::new(routine, self.frame.clone()))
    }

    pub(crate) fn pop_frame(&mut self, caller: Option<Arc<Frame>>) {
        self.frame = caller;
    }

    /// Records a function's advisory lock operation, since the calling statement may be restarted.
    pub(crate) fn note_lock_step(&mut self, step: LockStep, limits: &Limits) -> Result<()> {
        if self.is_empty() || self.nesting.may_commit {
            return Ok(());
        }
        self.lock_steps.push(step);
        limits.check_collected(size_of_val(&*self.lock_steps))
    }

    /// Returns the position for [`CallStack::take_lock_steps`].
    pub(crate) fn lock_mark(&self) -> usize {
        self.lock_steps.len()
    }

    pub(crate) fn take_lock_steps(&mut self, mark: usize) -> Vec<LockStep> {
        self.lock_steps.split_off(mark.min(self.lock_steps.len()))
    }

    pub(crate) fn note_commit(&mut self) {
        self.has_committed_part = true;
    }

    /// Whether a script has committed changes in the client's last statement.
    pub(crate) fn has_committed_part(&self) -> bool {
        self.has_committed_part
    }

    pub(crate) fn begin_client_statement(&mut self) {
        self.has_committed_part = false;
    }

    pub(crate) fn end_client_statement(&mut self) {
        self.lock_steps = Vec::new();
    }
}
