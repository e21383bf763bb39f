//! The state of a statement in an open transaction, and the basic operations of
//! its evaluation: claiming keys and querying replicas.

use std::sync::Arc;

use pyql_base::error::{Error, Result};
use pyql_base::limits::Limits;
use pyql_catalog::schema::{Schema, Table};
use pyql_endpoint::{Level, Overlay};
use pyql_expression::context::Context;
use pyql_expression::query::Query;
use pyql_leader::claim::{ClaimKey, Contended, Mode};
use pyql_leader::deferral::Pending;
use pyql_leader::refused::Refused;
use pyql_leader::transaction::{Claim, OpenTransaction, ReadState, WaitLimits};
use pyql_planner::constraints::Rules;
use pyql_types::id::{Index, TableId};
use pyql_types::{Row, Value, row_bytes};

use super::caller::Caller;
use super::fired::Fired;
use super::snapshot::StatementSnapshot;
use crate::read;
use crate::read::Question;

/// The maximum number of times that a statement is evaluated because data that
/// it had read was changed.
pub(super) const ATTEMPTS_MAX: usize = 100;

/// A statement that is evaluated in a transaction.
pub struct Evaluator<'a> {
    pub transaction: &'a mut OpenTransaction,
    pub schema: Arc<Schema>,
    pub context: Arc<Context>,
    pub parameters: Arc<[Value]>,
    pub wait_limits: WaitLimits,
    /// The tables that the statement names.
    pub tables: Vec<TableId>,
    /// Whether the statement contains a query that locks rows.
    pub locking: bool,
    /// The foreign keys to be checked when the statement ends.
    pub pending: Pending,
    /// The snapshot that all parts of the statement read, if they must read the
    /// same one.
    pub snapshot: Option<StatementSnapshot>,
    /// `None` unless the statement may call routines that need the session.
    pub caller: Option<&'a mut (dyn Caller + 'static)>,
    /// Whether it has called one.
    pub has_called: bool,
    /// Whether it is a query, so that only those routines write.
    pub only_reads: bool,
    /// The number of schema changes and the written rows when it began, if it calls a STABLE one.
    pub at_start: Option<(usize, Arc<Overlay>)>,
    pub fired: Fired,
}

/// The result of a writing statement.
#[derive(Debug, Default)]
pub struct Done {
    pub rows: u64,
    pub returning: Vec<Row>,
    /// The approximate size of the returned rows.
    returning_bytes: usize,
}

impl Done {
    pub fn new(rows: u64, returning: Vec<Row>) -> Done {
        Done {
            rows,
            returning,
            returning_bytes: 0,
        }
    }

    /// Adds a row to the result. Fails if the result exceeds the statement's
    /// memory limit.
    pub(super) fn keep(&mut self, row: Row, limits: &Limits) -> Result<()> {
        self.returning_bytes += row_bytes(&row);
        self.returning.push(row);
        limits.check_gathered(self.returning_bytes)
    }
}

/// The reason why the evaluation of a statement ended early.
pub(super) enum Interrupted {
    /// Data changed after it was read: the statement must be evaluated again.
    Stale,
    Refused(Refused),
}

impl From<Error> for Interrupted {
    fn from(error: Error) -> Interrupted {
        Interrupted::Refused(Refused::Error(error))
    }
}

impl From<Refused> for Interrupted {
    fn from(refused: Refused) -> Interrupted {
        Interrupted::Refused(refused)
    }
}

impl Interrupted {
    /// Converts the error for callers that hold claims on everything they read,
    /// where data cannot have changed.
    pub(crate) fn into_refused(self) -> Refused {
        match self {
            Interrupted::Refused(refused) => refused,
            Interrupted::Stale => Error::internal("a claimed key changed").into(),
        }
    }
}

pub(super) type Attempt<T> = Result<T, Interrupted>;

impl<'a> Evaluator<'a> {
    /// Creates an evaluator for a statement that has neither parameters nor a
    /// query.
    pub fn new(
        transaction: &'a mut OpenTransaction,
        schema: Arc<Schema>,
        context: Arc<Context>,
        wait_limits: WaitLimits,
    ) -> Evaluator<'a> {
        Evaluator {
            transaction,
            schema,
            context,
            parameters: Arc::from([]),
            wait_limits,
            tables: Vec::new(),
            locking: false,
            pending: Pending::default(),
            snapshot: None,
            caller: None,
            has_called: false,
            only_reads: false,
            at_start: None,
            fired: Fired::default(),
        }
    }
}

impl Evaluator<'_> {
    /// Claims a table: with `Intent` to write some rows, with `Update` for the
    /// whole table.
    pub async fn claim_table(&mut self, table: TableId, mode: Mode) -> Result<()> {
        self.claim_table_or(table, mode, Contended::Wait).await
    }

    /// Like [`Evaluator::claim_table`], with what to do if another transaction uses
    /// the table.
    pub async fn claim_table_or(
        &mut self,
        table: TableId,
        mode: Mode,
        contended: Contended,
    ) -> Result<()> {
        let key = ClaimKey::table(table);
        self.transaction
            .claim(key, mode, ReadState::Snapshot, contended, &self.wait_limits)
            .await
            .map(|_| ())
    }

    pub fn rules(&self, table: &Arc<Table>) -> Result<Arc<Rules>> {
        if table.includes_partitions() {
            return Err(Error::unsupported("this statement on a partitioned table"));
        }
        if let Some(temporary) = self.transaction.written.temporary_with(table.id) {
            return temporary.rules(&self.schema, table, &self.context);
        }
        self.transaction
            .cluster
            .rules(self.schema.stored(), table, &self.context)
    }

    /// Creates a question that reads the transaction's snapshot and the rows
    /// that it has written.
    pub async fn question(&mut self, query: Arc<Query>) -> Result<Question, Refused> {
        let snapshot = read::snapshot_of(self.transaction, &self.schema).await?;
        let schema = self.transaction.read_version(&self.schema, &self.tables)?;
        let (level, snapshot, overlay) = match &self.snapshot {
            Some(snapshot) => {
                let (level, held, overlay) = snapshot.view();
                (level, Some(held), Some(overlay))
            }
            None => {
                let index = snapshot.as_ref().map(|held| held.index);
                let stable = || self.transaction.cluster.replicas.unclaimed();
                let level = Level::Evaluate(index.unwrap_or_else(stable));
                (level, snapshot, self.transaction.overlay()?)
            }
        };
        Ok(Question {
            query,
            parameters: self.parameters.clone(),
            context: self.context.clone(),
            schema,
            level,
            replica: None,
            overlay,
            snapshot,
            cancel: self.wait_limits.cancel.clone(),
        })
    }

    pub(super) async fn rows_of(
        &mut self,
        query: Arc<Query>,
    ) -> Result<(Index, Vec<Row>), Refused> {
        let question = self.question(query).await?;
        self.read_all(question).await
    }

    pub(super) async fn claim_key(
        &mut self,
        table: TableId,
        key: ClaimKey,
        mode: Mode,
        read_state: ReadState,
    ) -> Attempt<()> {
        let transaction = &self.transaction;
        let claim = if transaction.whole.covers(table, mode) {
            transaction.check_stale(key, mode, read_state)?
        } else {
            let claim =
                transaction.claim(key, mode, read_state, Contended::Wait, &self.wait_limits);
            claim.await?
        };
        match claim {
            Claim::Stale => Err(Interrupted::Stale),
            Claim::Held | Claim::Skipped => Ok(()),
        }
    }

    /// Creates a question that reads the latest committed state, without the
    /// transaction's snapshot and without the rows that it has written.
    pub(super) fn question_now(&self, query: Arc<Query>, parameters: Arc<[Value]>) -> Question {
        Question {
            query,
            parameters,
            context: self.context.clone(),
            schema: self.transaction.stored_schema(&self.schema).version,
            level: Level::Evaluate(self.transaction.cluster.replicas.unclaimed()),
            replica: None,
            overlay: None,
            snapshot: None,
            cancel: self.wait_limits.cancel.clone(),
        }
    }

    /// Returns the rows of a query over the latest committed state and the rows
    /// that the transaction has written.
    pub(super) async fn rows_now(&mut self, query: Query) -> Result<Vec<Row>, Refused> {
        let mut question = self.question_now(Arc::new(query), Arc::from([]));
        question.overlay = self.transaction.written.overlay()?;
        Ok(self.read_all(question).await?.1)
    }
}
