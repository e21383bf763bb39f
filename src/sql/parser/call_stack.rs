//! The routines in PL/pgSQL that are running, for PG_CONTEXT and PG_EXCEPTION_CONTEXT.

use std::sync::Arc;

use parking_lot::Mutex;
use pyql_types::id::ObjectId;

/// A call of a routine, or a DO block.
pub struct Frame {
    /// The routine; `None` in DO.
    routine: Option<ObjectId>,
    caller: Option<Arc<Frame>>,
    state: Mutex<FrameProgress>,
}

#[derive(Default)]
struct FrameProgress {
    /// The current statement; `None` before the first one, and in a routine in SQL.
    position: Option<Arc<Position>>,
    /// The calls from the current statement that an error has ended, the innermost first.
    failed: Vec<StackEntry>,
}

/// Where a statement is in its script.
#[derive(Debug, PartialEq)]
pub struct Position {
    /// The line in the body, from 1.
    pub line: usize,
    /// The kind of statement, such as `assignment` or `RETURN`.
    pub kind: &'static str,
    /// The text of a statement of SQL or of PERFORM.
    pub sql: Option<String>,
}

/// A routine, or DO, with the statement that it runs.
pub type StackEntry = (Option<ObjectId>, Arc<Position>);

impl Frame {
    /// Starts a frame on top of `caller`. `routine` is `None` for a `DO` block.
    pub fn new(routine: Option<ObjectId>, caller: Option<Arc<Frame>>) -> Arc<Frame> {
        Arc::new(Frame {
            routine,
            caller,
            state: Mutex::default(),
        })
    }

    /// Records the start of a statement.
    pub fn reach(&self, position: &Arc<Position>) {
        let mut state = self.state.lock();
        state.position = Some(position.clone());
        state.failed.clear();
    }

    /// Records that an error ends the call, so that a caller's handler can report its origin.
    pub fn fail(&self) {
        if let Some(caller) = &self.caller {
            let mut failed = self.state.lock().failed.clone();
            failed.extend(self.entry());
            caller.state.lock().failed = failed;
        }
    }

    /// The calls that have just failed, this one and its callers, the innermost first.
    pub fn stack(&self) -> Vec<StackEntry> {
        let mut entries = self.state.lock().failed.clone();
        let frames = std::iter::successors(Some(self), |frame| frame.caller.as_deref());
        entries.extend(frames.filter_map(Frame::entry));
        entries
    }

    fn entry(&self) -> Option<StackEntry> {
        let position = self.state.lock().position.clone()?;
        Some((self.routine, position))
    }
}
