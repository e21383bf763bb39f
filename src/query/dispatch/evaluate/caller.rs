//! What a statement needs from its session to call routines.

use std::any::Any;

use futures::future::BoxFuture;
use pyql_base::error::Result;
use pyql_expression::invocation::Invocation;
use pyql_replication::transaction::OpenTransaction;
use pyql_types::Value;

/// A session that can run routines.
pub trait RoutineCaller: Send + Sync {
    /// Runs a routine in the statement's transaction. Returns one value, or those of a set.
    fn call<'a>(
        &'a mut self,
        transaction: &'a mut OpenTransaction,
        invocation: &'a Invocation,
    ) -> BoxFuture<'a, Result<Vec<Value>>>;

    /// Defers the call of a constraint trigger to the end of the transaction.
    fn defer(&mut self, invocation: Invocation) -> Result<()>;

    /// Records the state of the session, for [`RoutineCaller::rewind`].
    fn mark(&self) -> CallerMark;

    /// Undoes what routines have done to the session since a mark. If the statement has failed
    /// and does not start again, their notices and advisory locks stay.
    fn rewind(&mut self, mark: &CallerMark, starts_again: bool);
}

/// An opaque position in the session's state, to which [`RoutineCaller::rewind`] returns.
pub struct CallerMark(pub Box<dyn Any + Send + Sync>);

/// The number of trigger calls that a transaction has deferred, and how many of them have run.
pub type DeferredMark = (usize, usize);
