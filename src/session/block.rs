//! Transaction blocks, explicit and implicit: their modes, savepoints and
//! failures.

use std::collections::VecDeque;
use std::sync::Arc;

use pyql_auth::audit::Entry;
use pyql_base::error::Error;
use pyql_catalog::Catalog;
use pyql_catalog::schema::Schema;
use pyql_dispatch::evaluate::DeferredMark;
use pyql_leader::deferral::Deferral;
use pyql_leader::sequence::OwnSequences;
use pyql_leader::transaction::OpenTransaction;
use pyql_log::command::Command;
use pyql_parser::command::{Isolation, TransactionModes};
use pyql_types::id::ObjectId;
use pyql_types::receipt::WriteResult;
use pyql_types::signal::Signal;

use super::deferred::DeferredCalls;
use super::parsed::ParsedSettings;
use super::reply::TransactionStatus;
use super::variables::SessionVariables;

/// The state of a session's transaction block.
#[derive(Default)]
pub(super) struct Block {
    pub(super) kind: Kind,
    pub(super) failed: bool,
    /// Whether it is implicit because of a pipeline, which does not keep scripts from committing.
    pub(super) is_pipeline: bool,
    pub(super) modes: TransactionModes,
    /// The value of `now()` in the transaction.
    pub(super) time: Option<i64>,
    pub(super) transaction: Option<OpenTransaction>,
    pub(super) deferral: Deferral,
    pub(super) deferred: DeferredCalls,
    /// Whether a query was run, after which the snapshot and the isolation
    /// level cannot change any more.
    pub(super) queried: bool,
    pub(super) savepoints: Vec<Savepoint>,
    pub(super) outside: Option<Outside>,
    /// Why the transaction was rolled back while the client was idle. It can no
    /// longer commit, even if the user gets access again.
    pub(super) revoked: Option<Error>,
    pub(super) recorded: Recorded,
    /// `None` unless the transaction has changed roles.
    pub(super) draft: Option<Draft>,
    /// Its audited statements. They are logged as rolled back when they are dropped.
    pub(super) audited: Vec<Entry>,
}

/// The catalog as a transaction sees it; see [`super::role_changes`].
pub(super) struct Draft {
    /// The logged catalog, and the last of the commands that were applied to it.
    pub(super) base: Arc<Catalog>,
    pub(super) last: Arc<Command>,
    pub(super) catalog: Arc<Catalog>,
}

/// What a transaction collects for its receipt, or takes from that of an earlier attempt.
#[derive(Default)]
pub(super) struct Recorded {
    /// The hash of the client's request id.
    pub(super) client: Option<u128>,
    pub(super) has_written: bool,
    pub(super) signal: Option<Signal>,
    /// Those of the current request of a relayed client, or all if there is a request id.
    pub(super) results: Vec<WriteResult>,
    pub(super) bytes: usize,
    pub(super) lacks_results: bool,
    /// Whether the current request has a statement that the results do not answer.
    pub(super) has_other_statements: bool,
    /// If it was committed before: the results that were not returned again yet.
    pub(super) earlier: Option<VecDeque<WriteResult>>,
    /// Whether the client's node has sent it again, so that the client does not know.
    pub(super) is_recalled: bool,
    /// Whether what it has sent again has changed the catalog, and no rows.
    pub(super) is_of_catalog: bool,
    /// The number of rows of the COPY that is being answered again.
    pub(super) copied: Option<u64>,
    /// Whether the client has cancelled the request while there was no leader.
    pub(super) is_cancelled: bool,
}

/// How far the results of [`Recorded`] have come.
#[derive(Clone, Copy)]
pub(super) struct ResultsMark {
    count: usize,
    pub(super) bytes: usize,
    lacks_results: bool,
}

impl Recorded {
    /// Adds the result of a statement with its size. `None` stands for one that cannot be kept.
    pub(super) fn add(&mut self, result: Option<(WriteResult, usize)>) {
        match result {
            Some((result, bytes)) => {
                self.results.push(result);
                self.bytes += bytes;
            }
            None => self.lacks_results = true,
        }
    }

    pub(super) fn mark(&self) -> ResultsMark {
        ResultsMark {
            count: self.results.len(),
            bytes: self.bytes,
            lacks_results: self.lacks_results,
        }
    }

    /// Forgets what was added since a mark.
    pub(super) fn rewind(&mut self, mark: ResultsMark) {
        self.results.truncate(mark.count);
        (self.bytes, self.lacks_results) = (mark.bytes, mark.lacks_results);
    }
}

/// What a session knows of requests that an earlier leader may have received.
#[derive(Default)]
pub(super) struct Resent {
    /// Whether the current request is one.
    pub(super) is_current: bool,
    /// Whether the session could not be restored, and serves only to answer a committed request.
    pub(super) only_answers: bool,
    /// Whether the log would have a receipt if they had changed users or data clusters.
    pub(super) covers_catalog: bool,
    /// Whether the front end can send an answer to the client's node before the commit.
    pub(super) answers_ahead: bool,
}

/// The state of the session to which ROLLBACK TO SAVEPOINT returns. The open
/// transaction, if there is one, has its own list of the same savepoints for
/// rows and claims.
pub(super) struct Savepoint {
    pub(super) name: String,
    /// The number of locks and notifications that the transaction had.
    pub(super) effects: usize,
    /// The number of its audited statements.
    pub(super) audited: usize,
    pub(super) variables: SessionVariables,
    pub(super) outside: Option<Outside>,
    pub(super) deferral: Deferral,
    pub(super) deferred: DeferredMark,
    /// The access mode of the transaction, which also returns when the savepoint is released.
    pub(super) read_only: Option<bool>,
}

/// The settings at the start of the block, and those to keep after a COMMIT,
/// which include SET but not SET LOCAL.
pub(super) type Outside = (SessionVariables, SessionVariables);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Kind {
    #[default]
    None,
    /// Several statements in one query message or pipeline.
    Implicit,
    Explicit,
}

impl Block {
    pub(super) fn is_failed(&self) -> bool {
        self.failed
    }

    /// Marks the block as failed. Immediately rolls back to the innermost
    /// savepoint and releases the claims taken since, so that other
    /// transactions do not have to wait for a failed one.
    pub(super) fn fail(&mut self) {
        if self.kind == Kind::None {
            return;
        }
        self.failed = true;
        if let Some(mut transaction) = self.transaction.take()
            && transaction.fail_to_savepoint()
        {
            self.transaction = Some(transaction);
        }
    }

    pub(super) fn status(&self) -> TransactionStatus {
        match (self.kind, self.failed) {
            (Kind::Explicit, true) => TransactionStatus::Failed,
            (Kind::Explicit, false) => TransactionStatus::InTransaction,
            _ => TransactionStatus::Idle,
        }
    }

    pub(super) fn is_open(&self) -> bool {
        self.kind != Kind::None
    }

    /// Returns the number of open savepoints.
    pub(super) fn depth(&self) -> usize {
        self.savepoints.len()
    }

    pub(super) fn time(&self) -> Option<i64> {
        self.time
    }

    /// Returns the schema with the changes of the open transaction, if it has
    /// made any.
    pub(super) fn schema(&self) -> Option<Arc<Schema>> {
        let transaction = self
            .transaction
            .as_ref()
            .filter(|open| !open.changes.is_empty())?;
        transaction.schema.clone()
    }

    pub(super) fn set_constraints(&mut self, keys: Option<&[ObjectId]>, deferred: bool) {
        self.deferral.set(keys, deferred);
        if let Some(transaction) = &mut self.transaction {
            if !deferred {
                self.deferral.note_checked(keys, transaction.deferred.len());
            }
            transaction.deferral = self.deferral.clone();
        }
    }

    /// Returns the sequences that the open transaction has created or
    /// restarted.
    pub(super) fn sequences(&self) -> Option<Arc<OwnSequences>> {
        self.transaction.as_ref().map(|open| open.sequences.clone())
    }

    pub(super) fn changes_schema(&self) -> bool {
        self.transaction
            .as_ref()
            .is_some_and(|open| !open.changes.is_empty())
    }

    pub(super) fn open_transaction(&mut self) -> Option<&mut OpenTransaction> {
        self.transaction.as_mut()
    }

    /// Fixes the transaction's modes, so that a later SET default_transaction_…
    /// does not change them.
    pub(super) fn fix_modes(&mut self, settings: &ParsedSettings) {
        self.modes.isolation = Some(self.isolation(settings));
        self.modes.read_only = Some(self.is_read_only(settings));
    }

    pub(super) fn isolation(&self, settings: &ParsedSettings) -> Isolation {
        self.modes.isolation.unwrap_or(settings.isolation)
    }

    pub(super) fn is_read_only(&self, settings: &ParsedSettings) -> bool {
        self.modes.read_only.unwrap_or(settings.read_only)
    }

    /// Whether a query sees the latest committed state and nothing else: the
    /// transaction has not written anything and has no snapshot.
    pub(super) fn reads_newest(&self) -> bool {
        match self.kind {
            Kind::None => true,
            Kind::Implicit | Kind::Explicit => {
                let newest = self.modes.isolation == Some(Isolation::ReadCommitted);
                newest && self.transaction.is_none() && !self.failed
            }
        }
    }

    /// Rolls the transaction back and resets the block.
    pub(super) fn abandon(&mut self) {
        drop(std::mem::take(self));
    }
}

impl Drop for Block {
    fn drop(&mut self) {
        if let Some(transaction) = self.transaction.take() {
            transaction.rollback();
        }
    }
}
