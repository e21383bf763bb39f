//! The calls that a process is working on. The leader asks for those that take long: to
//! show their progress, and to notice that a call or its answer was lost.

use std::collections::HashMap;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;

use super::Copied;
use super::message::{Answer, CallId};

#[derive(Default)]
pub struct Running(Mutex<HashMap<CallId, Weak<Copied>>>);

impl Running {
    /// Returns the counters for a call. It runs until they are dropped.
    pub fn begin(&self, call: Option<CallId>) -> Arc<Copied> {
        let told = Arc::default();
        if let Some(call) = call {
            let mut calls = self.0.lock();
            calls.retain(|_, told| told.strong_count() > 0);
            calls.insert(call, Arc::downgrade(&told));
        }
        told
    }

    /// The progress of a call, or [`Answer::Done`] if it does not run.
    pub fn progress(&self, call: CallId) -> Answer {
        let told = self.0.lock().get(&call).and_then(Weak::upgrade);
        let counted = told.map(|told| told.get());
        counted.map_or(Answer::Done, |(rows, of_rows)| {
            Answer::Progress(rows, of_rows)
        })
    }
}
