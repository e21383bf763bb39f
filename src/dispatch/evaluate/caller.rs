//! What a statement needs from its session to call routines.

use futures::future::BoxFuture;

use crate::error::Result;
use crate::leader::transaction::OpenTransaction;
use crate::plan::invocation::Invocation;
use crate::types::Value;

/// A session that can run routines.
pub trait Caller: Send + Sync {
    /// Runs a routine in the statement's transaction. Returns one value, or those of a set.
    fn call<'a>(
        &'a mut self,
        transaction: &'a mut OpenTransaction,
        invocation: &'a Invocation,
    ) -> BoxFuture<'a, Result<Vec<Value>>>;

    /// Keeps the call of a constraint trigger for the end of the transaction.
    fn defer(&mut self, invocation: Invocation) -> Result<()>;

    fn mark(&self) -> CallerMark;

    /// Forgets the notices, notifications, cursors and deferred calls since a mark, because the statement starts again.
    fn rewind(&mut self, mark: CallerMark);
}

/// How many of each a session has had.
#[derive(Clone, Copy)]
pub struct CallerMark {
    pub effects: usize,
    pub notices: usize,
    pub cursors: u64,
    pub deferred: DeferredMark,
}

/// How many calls of triggers a transaction has deferred, and how many of them it has made.
pub type DeferredMark = (usize, usize);
