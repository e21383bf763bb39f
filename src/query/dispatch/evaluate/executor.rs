//! The state of a statement in an open transaction, and the basic operations of
//! its evaluation: locking keys and querying replicas.

use std::sync::Arc;

use pyql_base::error::{Error, Result};
use pyql_base::limits::Limits;
use pyql_catalog::schema::{Schema, Table};
use pyql_endpoint::{Overlay, ReadLevel};
use pyql_expression::context::Context;
use pyql_expression::query::Query;
use pyql_plan::Plan;
use pyql_plan::constraints::Rules;
use pyql_replication::transaction::{LockOutcome, OpenTransaction, ReadState, WaitLimits};
use pyql_transaction::deferral::PendingChecks;
use pyql_transaction::error::StatementError;
use pyql_transaction::lock::{Contended, LockKey, Mode};
use pyql_types::id::{Index, TableId};
use pyql_types::{Row, Value, row_bytes};

use super::caller::RoutineCaller;
use super::fired::AfterTriggerQueue;
use super::snapshot::StatementSnapshot;
use crate::read::ClusterReadRequest;
use crate::snapshots;

/// The maximum number of times that a statement is evaluated because data that
/// it had read was changed.
pub(super) const ATTEMPTS_MAX: usize = 100;

/// Runs one writing or locking statement in an open transaction, on the leader.
pub struct WriteExecutor<'a> {
    /// Holds the locks and collects the written rows.
    pub transaction: &'a mut OpenTransaction,
    /// The schema as the statement sees it, with the transaction's own changes.
    pub schema: Arc<Schema>,
    pub(crate) context: Arc<Context>,
    pub(crate) parameters: Arc<[Value]>,
    /// Ends waits for locks, on a timeout or when the client cancels.
    pub wait_limits: WaitLimits,
    /// The statement's plan, if it has one.
    pub(crate) plan: Option<&'a Plan>,
    /// The tables that the statement names.
    pub(crate) tables: Vec<TableId>,
    /// Whether the statement contains a query that locks rows.
    pub(crate) locking: bool,
    /// See [`pyql_plan::Plan::is_guarded`]. It is set unless a plan says otherwise.
    pub(crate) is_guarded: bool,
    /// The number of keys that the statement has looked up on replicas.
    pub(crate) lookups: usize,
    /// Whether lookups take round trips, and are therefore fetched in sets.
    pub(crate) prefetches: bool,
    /// The random UUIDs that were drawn for the row that is being inserted.
    pub(crate) new_uuids: Vec<Value>,
    /// The foreign keys to be checked when the statement ends.
    pub(crate) pending: PendingChecks,
    /// The snapshot that all parts of the statement read, if they must read the
    /// same one.
    pub(crate) snapshot: Option<StatementSnapshot>,
    /// `None` unless the statement may call routines that need the session.
    pub caller: Option<&'a mut (dyn RoutineCaller + 'static)>,
    /// Whether the statement has called a routine in the session.
    pub(crate) has_called: bool,
    /// Whether the statement is a query, so that only the routines that it calls can write.
    pub(crate) only_reads: bool,
    /// The number of schema changes and the write set at the start of the statement, if it calls a
    /// STABLE routine.
    pub(crate) at_start: Option<(usize, Arc<Overlay>)>,
    pub(crate) fired: AfterTriggerQueue,
}

/// The result of a writing statement.
#[derive(Debug, Default)]
pub(crate) struct WriteOutput {
    pub rows: u64,
    pub returning: Vec<Row>,
    /// The approximate size of the returned rows.
    returning_bytes: usize,
}

impl WriteOutput {
    pub(crate) fn new(rows: u64, returning: Vec<Row>) -> WriteOutput {
        WriteOutput {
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
        limits.check_collected(self.returning_bytes)
    }
}

/// The reason why the evaluation of a statement ended early.
pub(super) enum Interrupted {
    /// Data changed after it was read: the statement must be evaluated again.
    Stale,
    Refused(StatementError),
}

impl From<Error> for Interrupted {
    fn from(error: Error) -> Interrupted {
        Interrupted::Refused(StatementError::Error(error))
    }
}

impl From<StatementError> for Interrupted {
    fn from(refused: StatementError) -> Interrupted {
        Interrupted::Refused(refused)
    }
}

impl Interrupted {
    /// Changes the error for the client, if there is one.
    pub(super) fn map_error(self, change: impl FnOnce(Error) -> Error) -> Interrupted {
        match self {
            Interrupted::Refused(StatementError::Error(error)) => change(error).into(),
            other => other,
        }
    }

    /// Converts the error for callers that hold locks on everything they read,
    /// where data cannot have changed.
    pub(crate) fn into_refused(self) -> StatementError {
        match self {
            Interrupted::Refused(refused) => refused,
            Interrupted::Stale => Error::internal("a locked key changed").into(),
        }
    }
}

pub(super) type EvaluationResult<T> = Result<T, Interrupted>;

impl<'a> WriteExecutor<'a> {
    /// Creates an executor for a statement that has neither parameters nor a
    /// query.
    pub fn new(
        transaction: &'a mut OpenTransaction,
        schema: Arc<Schema>,
        context: Arc<Context>,
        wait_limits: WaitLimits,
    ) -> WriteExecutor<'a> {
        // While the data cluster follows a source, rows change without locks.
        let prefetches =
            transaction.cluster.replicas.readers().looks_up_externally() && !schema.is_closed();
        WriteExecutor {
            prefetches,
            transaction,
            schema,
            context,
            parameters: Arc::from([]),
            wait_limits,
            plan: None,
            tables: Vec::new(),
            locking: false,
            is_guarded: true,
            lookups: 0,
            new_uuids: Vec::new(),
            pending: PendingChecks::default(),
            snapshot: None,
            caller: None,
            has_called: false,
            only_reads: false,
            at_start: None,
            fired: AfterTriggerQueue::default(),
        }
    }
}

impl WriteExecutor<'_> {
    /// Locks a table: with `Intent` to write some rows, with `Update` for the
    /// whole table.
    pub async fn lock_table(&mut self, table: TableId, mode: Mode) -> Result<()> {
        self.lock_table_or(table, mode, Contended::Wait).await
    }

    /// Like [`WriteExecutor::lock_table`], but `contended` says what to do if another transaction
    /// holds a conflicting lock.
    pub(crate) async fn lock_table_or(
        &mut self,
        table: TableId,
        mode: Mode,
        contended: Contended,
    ) -> Result<()> {
        let key = LockKey::table(table);
        self.transaction
            .lock(key, mode, ReadState::Snapshot, contended, &self.wait_limits)
            .await
            .map(|_| ())
    }

    /// Returns the constraints of a table. Fails with 0A000 if it includes partitions.
    pub fn rules(&self, table: &Arc<Table>) -> Result<Arc<Rules>> {
        if table.includes_partitions() {
            return Err(Error::unsupported("this statement on a partitioned table"));
        }
        if let Some(temporary) = self.transaction.write_set().temporary_with(table.id) {
            return temporary.rules(&self.schema, table, &self.context);
        }
        self.transaction
            .cluster
            .rules(self.schema.stored(), table, &self.context)
    }

    /// Creates a read request that reads the transaction's snapshot and the rows
    /// that it has written.
    pub(crate) async fn read_request(
        &mut self,
        query: Arc<Query>,
    ) -> Result<ClusterReadRequest, StatementError> {
        let snapshot =
            snapshots::snapshot_of(self.transaction, &self.schema, &self.wait_limits.cancel)
                .await?;
        let schema = self.transaction.read_version(&self.schema, &self.tables)?;
        let (level, snapshot, overlay) = match &self.snapshot {
            Some(snapshot) => {
                let (level, held, overlay) = snapshot.view();
                (level, Some(held), Some(overlay))
            }
            None => {
                self.load_tables_of(&query).await?;
                let index = snapshot.as_ref().map(|held| held.index);
                let stable = || self.transaction.cluster.replicas.evaluation_index();
                let level = ReadLevel::Evaluate(index.unwrap_or_else(stable));
                (level, snapshot, self.visible_overlay()?)
            }
        };
        Ok(self.with_old_tables(ClusterReadRequest {
            query,
            parameters: self.parameters.clone(),
            context: self.context.clone(),
            schema,
            level,
            replica: None,
            overlay,
            snapshot,
            is_guarded: self.is_guarded,
            may_leave: self.plan.is_some_and(|plan| !plan.has_system_rows),
            cancel: self.wait_limits.cancel.clone(),
            lock_timeout: self.wait_limits.lock_timeout,
            holds_locks: self.transaction.holds_locks(),
        }))
    }

    pub(super) async fn rows_of(
        &mut self,
        query: Arc<Query>,
    ) -> Result<(Index, Vec<Row>), StatementError> {
        let request = self.read_request(query).await?;
        self.read_all(request).await
    }

    pub(super) async fn lock_key(
        &mut self,
        table: TableId,
        key: LockKey,
        mode: Mode,
        read_state: ReadState,
    ) -> EvaluationResult<()> {
        let transaction = &self.transaction;
        let lock = if transaction.locks().covers(table, mode) {
            // The table lock makes a key lock needless, but the row may have changed before it.
            transaction.check_stale(key, mode, read_state)?
        } else {
            let lock = transaction.lock(key, mode, read_state, Contended::Wait, &self.wait_limits);
            lock.await?
        };
        match lock {
            LockOutcome::Stale => Err(Interrupted::Stale),
            LockOutcome::Held | LockOutcome::Skipped => Ok(()),
        }
    }

    /// Creates a read request that reads the latest committed state, without the
    /// transaction's snapshot and without the rows that it has written.
    pub(super) fn read_request_now(
        &self,
        query: Arc<Query>,
        parameters: Arc<[Value]>,
    ) -> ClusterReadRequest {
        ClusterReadRequest {
            query,
            parameters,
            context: self.context.clone(),
            schema: self.transaction.stored_schema(&self.schema).version,
            level: ReadLevel::Evaluate(self.transaction.cluster.replicas.evaluation_index()),
            replica: None,
            overlay: None,
            snapshot: None,
            // These queries are not the plan's, so the caller must allow a pushdown.
            is_guarded: true,
            may_leave: false,
            cancel: self.wait_limits.cancel.clone(),
            lock_timeout: self.wait_limits.lock_timeout,
            holds_locks: self.transaction.holds_locks(),
        }
    }

    /// Returns the rows of a query over the latest committed state and the rows
    /// that the transaction has written.
    pub(super) async fn rows_now(&mut self, query: Query) -> Result<Vec<Row>, StatementError> {
        let mut request = self.read_request_with_written(Arc::new(query)).await?;
        // Checks see all rows, and may need a table that is too large to be fetched.
        request.is_guarded = false;
        Ok(self.read_all(request).await?.1)
    }

    /// Like [`WriteExecutor::read_request_now`], with the rows that the transaction has written.
    pub(super) async fn read_request_with_written(
        &mut self,
        query: Arc<Query>,
    ) -> Result<ClusterReadRequest, StatementError> {
        self.load_tables_of(&query).await?;
        let mut request = self.read_request_now(query, Arc::from([]));
        request.overlay = self.transaction.write_set_mut().overlay()?;
        Ok(self.with_old_tables(request))
    }
}
