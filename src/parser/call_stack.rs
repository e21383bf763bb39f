//! The routines in PL/pgSQL that are running, for PG_CONTEXT and PG_EXCEPTION_CONTEXT.

use std::sync::Arc;

use parking_lot::Mutex;
use pyql_types::id::ObjectId;

/// A call of a routine, or a DO block.
pub struct Frame {
    /// `None` in DO.
    routine: Option<ObjectId>,
    caller: Option<Arc<Frame>>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// `None` before the first statement, and in a routine in SQL.
    position: Option<Arc<Position>>,
    /// The calls from the current statement that an error has ended, the innermost first.
    failed: Vec<Entry>,
}

/// Where a statement is in its script.
#[derive(Debug, PartialEq)]
pub struct Position {
    pub line: usize,
    /// Such as `assignment` or `RETURN`.
    pub kind: &'static str,
    /// The text of a statement of SQL or of PERFORM.
    pub sql: Option<String>,
}

/// A routine, or DO, with the statement that it runs.
pub type Entry = (Option<ObjectId>, Arc<Position>);

impl Frame {
    pub fn new(routine: Option<ObjectId>, caller: Option<Arc<Frame>>) -> Arc<Frame> {
        Arc::new(Frame {
            routine,
            caller,
            state: Mutex::default(),
        })
    }

    /// Notes that a statement begins.
    pub fn reach(&self, position: &Arc<Position>) {
        let mut state = self.state.lock();
        state.position = Some(position.clone());
        state.failed.clear();
    }

    /// Notes that an error ends the call, so that a handler of a caller can tell where it began.
    pub fn fail(&self) {
        if let Some(caller) = &self.caller {
            let mut failed = self.state.lock().failed.clone();
            failed.extend(self.entry());
            caller.state.lock().failed = failed;
        }
    }

    /// The calls that have just failed, this one and its callers, the innermost first.
    pub fn stack(&self) -> Vec<Entry> {
        let mut entries = self.state.lock().failed.clone();
        let frames = std::iter::successors(Some(self), |it| it.caller.as_deref());
        entries.extend(frames.filter_map(Frame::entry));
        entries
    }

    fn entry(&self) -> Option<Entry> {
        let position = self.state.lock().position.clone()?;
        Some((self.routine, position))
    }
}
