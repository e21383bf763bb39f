//! Runs each kind of plan.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use futures::future::BoxFuture;
use parking_lot::Mutex;
use pyql_base::error::{Error, Result, SqlState};
use pyql_catalog::User;
use pyql_catalog::schema::Schema;
use pyql_catalog::{EngineKind, Replica};
use pyql_endpoint::{QueryRows, ReadLevel, RowStream};
use pyql_executor::layout::has_side_table;
use pyql_expression::context::Context;
use pyql_expression::query::Query;
use pyql_parser::command::Isolation;
use pyql_plan::Plan;
use pyql_plan::statement::{InsertSource, Statement};
use pyql_replication::cluster::DataCluster;
use pyql_replication::replica_choice::ChosenReplica;
use pyql_replication::transaction::{OpenTransaction, WaitLimits};
use pyql_replication::{originals, source_definitions};
use pyql_system_views::SessionObjects;
use pyql_transaction::error::StatementError;
use pyql_transaction::sequence::OwnSequences;
use pyql_transaction::temporary::Temporary;
use pyql_types::id::{Index, ReplicaId};
use pyql_types::idempotency::{IdempotencyRecord, Relayed, WriteResult};
use pyql_types::overlay::Overlay;
use pyql_types::{Row, Value};
use tokio_util::sync::CancellationToken;

use super::evaluate::{RoutineCaller, WriteExecutor, WriteOutput, WriteStatement};
use super::read::{self, ClusterReadRequest};
use super::{Dispatch, damage, point};
use crate::snapshots;

/// An INSERT that returns more values is expected not to fit into an idempotency record.
const RETURNED_VALUES_MAX: usize = 1000;

/// A plan to be run, with the state of its session.
#[derive(Clone)]
pub struct PlanCall<'a> {
    /// The statement, with its names and types resolved.
    pub plan: &'a Arc<Plan>,
    /// The values of `$1`, `$2` and so on.
    pub parameters: Arc<[Value]>,
    /// The settings, role, times and limits with which expressions are evaluated.
    pub context: Arc<Context>,
    /// The schema that the plan was made for.
    pub schema: Arc<Schema>,
    /// How recent a replica must be to answer a read.
    pub level: ReadLevel,
    /// The replica that the session has chosen for its reads.
    pub replica: Option<ChosenReplica>,
    /// The isolation level of the transaction that an autocommit statement opens.
    pub isolation: Isolation,
    /// Whether the rows are for a cursor, which must not continue on a later snapshot.
    pub is_for_cursor: bool,
    /// Whether that transaction may write only temporary tables.
    pub read_only: bool,
    /// Ends waits for locks, on a timeout or when the client cancels.
    pub wait_limits: WaitLimits,
    /// Set when the statement changes a sequence, and reset when the change is
    /// logged.
    pub used_sequence: Arc<AtomicBool>,
    /// The sequences that the session's open transaction has created or
    /// restarted.
    pub sequences: Option<Arc<OwnSequences>>,
    /// The temporary tables and sequences of the session.
    pub temporary: &'a Arc<Temporary>,
    /// The user on whose behalf the statement runs.
    pub user: Arc<User>,
    /// The id of the request, if another node has relayed it.
    pub relayed: Option<Relayed>,
    /// Receives the transaction of an autocommit statement whose result does not fit into an
    /// idempotency record. The session then commits it.
    pub uncommitted: Option<&'a Mutex<Option<Box<OpenTransaction>>>>,
    /// What system relations show about the session, if the plan reads any.
    pub session: Option<Arc<SessionObjects>>,
}

/// The result of running a plan.
pub enum RunResult {
    /// The result of a query. A large result is still being read from its replica.
    Rows(RowStream),
    /// The number of rows written, and the rows of RETURNING.
    Wrote {
        /// The number of rows that were inserted, updated or deleted.
        rows: u64,
        /// `None` if the statement has no RETURNING clause.
        returning: Option<Vec<Row>>,
    },
    /// Lines of text, as in the result of EXPLAIN.
    Lines(Vec<String>),
}

impl RunResult {
    /// Returns the number of rows that a write has changed, and the rows of its RETURNING clause.
    pub fn write_result(&self) -> (u64, &[Row]) {
        match self {
            RunResult::Wrote { rows, returning } => {
                (*rows, returning.as_deref().unwrap_or_default())
            }
            RunResult::Rows(RowStream::Ready(rows)) => (rows.len() as u64, rows),
            RunResult::Rows(_) | RunResult::Lines(_) => (0, &[]),
        }
    }
}

/// Whether a resent write can be answered from its idempotency record alone.
pub fn is_answerable_from_record(plan: &Plan) -> bool {
    let writes_rows = matches!(
        plan.statement,
        Statement::Insert(_)
            | Statement::Update(_)
            | Statement::Delete(_)
            | Statement::Compound(_)
            | Statement::Truncate { .. }
    );
    let calls_writer = plan.calls_writer && matches!(plan.statement, Statement::Query(_));
    (writes_rows || calls_writer) && !plan.uses_temporary() && !plan.has_effects()
}

/// Returns the result of a schema change for the idempotency record. `None` for other statements,
/// and for schema changes that have other effects on their session.
pub fn schema_change_result(plan: &Plan, rows: u64) -> Option<WriteResult> {
    let tag = match &plan.statement {
        Statement::Schema(schema) => schema.tag_with(rows),
        Statement::Nothing { tag, .. } => (*tag).to_owned(),
        _ => return None,
    };
    let is_plain = plan.parameters.is_empty() && !plan.text.is_empty() && !plan.has_effects();
    is_plain.then(|| WriteResult::of_schema_change(&plan.text, &tag))
}

impl Dispatch<'_> {
    /// Runs a plan, in the session's open transaction if there is one.
    pub async fn run(
        &self,
        cluster: &Arc<DataCluster>,
        call: &PlanCall<'_>,
        transaction: Option<&mut OpenTransaction>,
    ) -> Result<RunResult, StatementError> {
        self.node.refresh_replicas(cluster);
        // Replicas have no system views. A plan that combines them with tables gets their rows as
        // constants.
        if !call.plan.system || call.plan.is_system_query() {
            return self.run_plan(cluster, call, transaction).await;
        }
        let view = self.view(cluster, call)?;
        let plan = Arc::new(self.inlined(&view, call.plan)?);
        let call = PlanCall {
            plan: &plan,
            context: super::relations::private_context(call),
            ..call.clone()
        };
        self.run_plan(cluster, &call, transaction).await
    }

    /// Runs a plan that may call routines which need the session.
    pub async fn run_calling(
        &self,
        call: &PlanCall<'_>,
        transaction: &mut OpenTransaction,
        caller: &mut (dyn RoutineCaller + 'static),
    ) -> Result<RunResult, StatementError> {
        let cluster = transaction.cluster.clone();
        let plan = if call.plan.system {
            Arc::new(self.inlined(&self.view(&cluster, call)?, call.plan)?)
        } else {
            call.plan.clone()
        };
        let call = PlanCall {
            plan: &plan,
            context: super::relations::private_context(call),
            ..call.clone()
        };
        if let Statement::Explain { .. } = plan.statement {
            return Err(
                Error::unsupported("EXPLAIN ANALYZE with a function that runs statements").into(),
            );
        }
        // Only the executor can undo what routines have done to the session.
        let written = write(&call, transaction, Some(caller)).await;
        written.map_err(|error| damage::retry_if_avoidable(&cluster, true, error))
    }

    async fn run_plan(
        &self,
        cluster: &Arc<DataCluster>,
        call: &PlanCall<'_>,
        transaction: Option<&mut OpenTransaction>,
    ) -> Result<RunResult, StatementError> {
        match &call.plan.statement {
            Statement::Query(query) if cluster.is_read_in_memory(call.plan) => {
                self.system_query(cluster, call, query)
            }
            Statement::Query(query) if !call.plan.locking => {
                run_query(cluster, call, query, transaction).await
            }
            Statement::Explain { plan, analyze, .. } => {
                self.explain(cluster, call, plan, *analyze, transaction)
                    .await
            }
            Statement::Schema(_) if cluster.is_system() => Err(Error::unsupported(
                "a table, index or sequence in the database of the system itself",
            )
            .into()),
            Statement::Query(_)
            | Statement::Insert(_)
            | Statement::Update(_)
            | Statement::Delete(_)
            | Statement::Compound(_)
            | Statement::Truncate { .. }
            | Statement::Schema(_) => match transaction {
                Some(transaction) => {
                    let written = write(call, transaction, None).await;
                    written.map_err(|error| damage::retry_in(transaction, error))
                }
                None => autocommit(cluster, call)
                    .await
                    .map_err(|error| damage::retry_if_avoidable(cluster, false, error)),
            },
            _ => Err(Error::internal("the session runs this statement itself").into()),
        }
    }
}

fn run_query<'a>(
    cluster: &'a Arc<DataCluster>,
    call: &'a PlanCall<'_>,
    query: &'a Query,
    mut transaction: Option<&'a mut OpenTransaction>,
) -> BoxFuture<'a, Result<RunResult, StatementError>> {
    Box::pin(async move {
        if let Some(transaction) = transaction.as_deref_mut()
            && call.replica.is_none()
            && transaction.holds_locks()
        {
            snapshots::snapshot_of(transaction, &call.schema, &call.wait_limits.cancel).await?;
            let mut executor = executor(call, transaction);
            if let Some(rows) = executor.select_known_row().await? {
                executor.note_reads(call.plan);
                // The locks of a deposed leader no longer keep the row from changing.
                cluster.replicas.confirm_lead().await?;
                return Ok(RunResult::Rows(RowStream::Ready(rows)));
            }
        }
        let (_, rows) = query_rows(cluster, call, query, transaction).await?;
        let may_draw = matches!(rows.stream, RowStream::Flowing(_))
            && pyql_expression::visit::is_volatile_query(query);
        Ok(RunResult::Rows(if may_draw {
            crate::drawn::logged(cluster, rows.stream, call.used_sequence.clone())
        } else {
            rows.stream
        }))
    })
}

/// Runs a query that locks no rows, and returns the replica that has answered.
pub(super) async fn query_rows(
    cluster: &Arc<DataCluster>,
    call: &PlanCall<'_>,
    query: &Query,
    mut transaction: Option<&mut OpenTransaction>,
) -> Result<(ReplicaId, QueryRows), StatementError> {
    if let Some(transaction) = transaction.as_deref_mut()
        && transaction.isolation() == Isolation::Serializable
    {
        executor(call, transaction).note_reads(call.plan);
    }
    let request = query_request(cluster, call, query, transaction).await?;
    let found = read::read_from_any(cluster, &request).await;
    let keeps_snapshot = request.snapshot.is_some();
    let (replica, mut rows) =
        found.map_err(|error| damage::retry_if_avoidable(cluster, keeps_snapshot, error))?;
    if !call.is_for_cursor {
        rows.stream = damage::resumable(cluster, request, rows.stream);
    }
    Ok((replica, rows))
}

/// The request for a query that locks no rows, which also reads what its transaction has changed.
pub(super) async fn query_request(
    cluster: &Arc<DataCluster>,
    call: &PlanCall<'_>,
    query: &Query,
    transaction: Option<&mut OpenTransaction>,
) -> Result<ClusterReadRequest, StatementError> {
    let shared = call.plan.shared_query(query);
    // Without a transaction, only temporary tables have rows that the replicas lack.
    let Some(transaction) = transaction else {
        let mut request = read_request(cluster, call, shared).await?;
        if call.plan.uses_temporary() {
            let temporary = call.temporary.snapshot();
            request.overlay = Some(Arc::new(Overlay {
                temporary,
                ..Overlay::default()
            }));
        }
        return Ok(request);
    };
    if !transaction.draft().conversions().is_empty() {
        let mut executor = executor(call, transaction);
        Box::pin(executor.load_for_queries(&call.plan.tables)).await?;
    }
    let snapshot =
        snapshots::snapshot_of(transaction, &call.schema, &call.wait_limits.cancel).await?;
    let mut request = read_request(cluster, call, shared).await?;
    request.schema = transaction.read_version(&call.schema, &call.plan.tables)?;
    request.overlay = executor(call, transaction).visible_overlay()?;
    request.snapshot = snapshot;
    request.holds_locks = transaction.holds_locks();
    if !transaction.draft().conversions().is_empty() {
        request = executor(call, transaction).with_old_tables(request);
    }
    Ok(request)
}

/// Logs changes of sequences that were made without a write, so that their
/// values are not used again.
pub fn log_sequence_values(cluster: &Arc<DataCluster>) -> BoxFuture<'_, Result<()>> {
    Box::pin(async move {
        let mut transaction =
            OpenTransaction::new(cluster.clone(), Isolation::ReadCommitted, false);
        transaction.log_sequences_at_commit();
        let never = CancellationToken::new();
        transaction.commit(&never).await.map(|_| ())
    })
}

/// Runs a writing statement outside a transaction block, as a point write
/// or as a transaction with one statement.
async fn autocommit(
    cluster: &Arc<DataCluster>,
    call: &PlanCall<'_>,
) -> Result<RunResult, StatementError> {
    let caller = point::PointContext {
        cluster,
        schema: &call.schema,
        context: &call.context,
        parameters: &call.parameters,
        user: call.user.id,
    };
    // A point write is logged without being evaluated here. So it must need no check by the leader,
    // and its result must fit the record from which a retry is answered.
    if !call.read_only
        && !needs_leader_checks(cluster, call)
        && !call.plan.uses_temporary()
        && (call.uncommitted.is_none() || !returns_many_values(call.plan))
        && let Some(point) = caller.recognise(&call.plan.statement)?
        && (call.uncommitted.is_none() || point.fits_idempotency_record())
    {
        let used_sequence = call.used_sequence.load(Ordering::Relaxed);
        let done = point::run(
            &caller,
            point,
            used_sequence,
            call.relayed,
            &call.wait_limits,
        )
        .await;
        // Without a result, the write has had no effect, and runs as a transaction instead.
        if let Some(done) = done? {
            call.used_sequence.store(false, Ordering::Relaxed);
            return Ok(wrote(call, done.rows, done.returning));
        }
    }
    write_and_commit(cluster, call).await
}

/// Whether the replicas cannot decide a write: a source refuses it, or a unique index needs a side table,
/// which sources and PostgreSQL mirrors lack.
fn needs_leader_checks(cluster: &DataCluster, call: &PlanCall<'_>) -> bool {
    let schema = &call.schema;
    let tables = call.plan.tables.iter().filter_map(|id| schema.table(*id));
    let has_postgres = || {
        let is_postgres = |replica: &Replica| replica.location.engine() == EngineKind::Postgres;
        let definition = cluster.definition();
        definition.is_ok_and(|definition| definition.replicas.values().any(is_postgres))
    };
    schema.source.is_some() && schema.is_closed()
        || tables.flat_map(|table| &table.indexes).any(has_side_table)
            && (schema.source.is_some() || has_postgres())
}

fn write_and_commit<'a>(
    cluster: &'a Arc<DataCluster>,
    call: &'a PlanCall<'_>,
) -> BoxFuture<'a, Result<RunResult, StatementError>> {
    Box::pin(async move {
        let mut transaction = OpenTransaction::new(cluster.clone(), call.isolation, call.read_only);
        transaction.run_as(call.user.id);
        transaction.attach_temporary(call.temporary);
        if let Some(own) = &call.sequences {
            transaction.adopt_sequences(own.clone());
        }

        let ran = match write(call, &mut transaction, None).await {
            Ok(ran) => ran,
            Err(refused) => {
                transaction.rollback();
                if matches!(&refused, StatementError::Error(error) if error.state().as_str().starts_with("23"))
                {
                    // A constraint violation reveals rows, so it must be as consistent as a read.
                    cluster.replicas.confirm_evaluation().await?;
                }
                return Err(refused);
            }
        };

        // The client's node sends the request again after a failover. The record lets the next
        // leader answer it without running it twice.
        if let Some(relayed) = call.relayed {
            let (rows, returning) = ran.write_result();
            let mut record = IdempotencyRecord::of_statement(relayed, Some(rows), returning);
            if !is_answerable_from_record(call.plan) {
                record.results = schema_change_result(call.plan, rows).into_iter().collect();
            }
            // After a failover the record could not answer a retry. So the session sends the result
            // to the client's node first, and commits then.
            if let Some(slot) = call.uncommitted
                && record.results.is_empty()
            {
                *slot.lock() = Some(Box::new(transaction));
                return Ok(ran);
            }
            transaction.set_idempotency_record(Some(Arc::new(record)));
        }

        let committed = commit(transaction, &call.context, &call.schema, &call.wait_limits);
        // Sequence values are logged with an entry. Without an entry the session must log them.
        if committed.await?.is_some() {
            call.used_sequence.store(false, Ordering::Relaxed);
        }
        Ok(ran)
    })
}

/// Runs a writing statement in an open transaction.
fn write<'a>(
    call: &'a PlanCall<'_>,
    transaction: &'a mut OpenTransaction,
    caller: Option<&'a mut (dyn RoutineCaller + 'static)>,
) -> BoxFuture<'a, Result<RunResult, StatementError>> {
    Box::pin(async move {
        // Temporary tables may be written in a read-only transaction.
        if transaction.is_read_only() && !call.plan.writes_only_temporary() {
            let message = format!(
                "cannot execute {} in a read-only transaction",
                verb(&call.plan.statement)
            );
            return Err(Error::new(SqlState::READ_ONLY_SQL_TRANSACTION, message).into());
        }

        let only_reads = matches!(call.plan.statement, Statement::Query(_)) && !call.plan.locking;
        if !call.plan.writes_only_temporary() && !only_reads {
            // During a move the source may have the writes, and the data cluster only serves reads.
            call.schema.check_open()?;
        }

        // The reads of a write are validated too: by the sequencer under SERIALIZABLE, and by a
        // confirmation if nothing is logged.
        transaction.note_evaluation(&call.plan.tables);
        let mut executor = executor(call, transaction);
        executor.caller = caller;
        executor.note_reads(call.plan);
        executor.load_for_lookups(&call.plan.tables).await?;

        // A STABLE routine must not see the rows that this statement writes.
        if call.plan.needs_session && call.plan.needs_frozen_rows() {
            Box::pin(executor.freeze()).await?;
        }

        let done = match &call.plan.statement {
            Statement::Query(query) => {
                let query = call.plan.shared_query(query);
                let rows = if call.plan.needs_session {
                    Box::pin(executor.query_with_calls(query)).await?
                } else {
                    executor.rows_locked(query).await?
                };
                // No log entry proves that this node still leads, and a deposed leader's rows may
                // be stale.
                Box::pin(executor.transaction.cluster.replicas.confirm_lead()).await?;
                return Ok(RunResult::Rows(RowStream::Ready(rows)));
            }
            Statement::Insert(_)
            | Statement::Update(_)
            | Statement::Delete(_)
            | Statement::Compound(_) => executor.run(&WriteStatement::of(call.plan)?).await?,
            Statement::Truncate {
                tables,
                restart_identity,
            } => {
                executor
                    .truncate_statement(tables, *restart_identity)
                    .await?;
                WriteOutput::default()
            }
            Statement::Schema(statement) => {
                // Changes of temporary objects do not lock the schema, so the statement may
                // have to be planned again after it has made some.
                let undo_point = executor.transaction.undo_point();
                let rows = executor.change_schema(statement).await;
                let rows = rows.inspect_err(|_| executor.transaction.return_to(&undo_point))?;
                WriteOutput::new(rows, Vec::new())
            }
            _ => return Err(Error::internal("no writing statement").into()),
        };

        // A SELECT with writes in its WITH clause answers like a query.
        if let Statement::Compound(compound) = &call.plan.statement
            && compound.is_query()
        {
            return Ok(RunResult::Rows(RowStream::Ready(done.returning)));
        }
        Ok(wrote(call, done.rows, done.returning))
    })
}

/// Runs the deferred constraint checks and ON COMMIT actions of a transaction.
pub async fn complete(
    transaction: &mut OpenTransaction,
    context: &Arc<Context>,
    schema: &Arc<Schema>,
    wait_limits: &WaitLimits,
) -> Result<(), StatementError> {
    let has_temporary = transaction
        .write_set()
        .temporary
        .as_ref()
        .is_some_and(|temporary| temporary.is_used());
    if has_temporary || !transaction.constraints().checks().is_empty() {
        let schema = transaction.with_temporary(schema.clone());
        let context = context.clone();
        let mut executor = WriteExecutor::new(transaction, schema, context, wait_limits.clone());
        executor.check_deferred(None).await?;
        executor.act_on_commit().await?;
    }
    Ok(())
}

/// Checks deferred constraints and commits the transaction. Returns the
/// index of its log entry, if it wrote anything.
pub async fn commit(
    mut transaction: OpenTransaction,
    context: &Arc<Context>,
    schema: &Arc<Schema>,
    wait_limits: &WaitLimits,
) -> Result<Option<Index>, StatementError> {
    complete(&mut transaction, context, schema, wait_limits).await?;

    if transaction.isolation() == Isolation::Serializable
        && transaction.draft().changes().is_empty()
        && transaction.has_written_rows()
    {
        let schema = schema.clone();
        let context = context.clone();
        let mut executor =
            WriteExecutor::new(&mut transaction, schema, context, wait_limits.clone());
        // Knowing the rows in each range that was read avoids false serialization failures.
        Box::pin(executor.find_range_members()).await;
    }

    let temporary = transaction.take_temporary();
    let sequence_values = transaction.sequences().take_temporary();
    let unconfirmed = transaction
        .has_unconfirmed_reads()
        .then(|| transaction.cluster.replicas.clone());
    let is_migration = !transaction.draft().changes().is_empty();
    let migrated = is_migration.then(|| {
        let state = transaction.cluster.definition();
        let had_originals = state.is_ok_and(|state| !state.schema.originals.is_empty());
        (transaction.cluster.clone(), had_originals)
    });
    transaction.set_lock_timeout(wait_limits.lock_timeout);
    let index = transaction.commit(&wait_limits.cancel).await?;
    if let Some((cluster, had_originals)) = migrated {
        if had_originals {
            Box::pin(originals::save(&cluster, originals::BRIEF_WAIT)).await;
        }
        Box::pin(source_definitions::save(&cluster)).await;
    }

    // A transaction that logs nothing, such as `UPDATE 0`, has still told its client about rows.
    if let Some(replicas) = unconfirmed
        && index.is_none()
    {
        Box::pin(replicas.confirm_evaluation()).await?;
    }

    // Temporary tables change last, so that a failed commit leaves them as they were.
    if let Some(temporary) = temporary {
        temporary.commit(&sequence_values);
    }
    Ok(index)
}

/// Whether the RETURNING rows of an INSERT are likely too large for an idempotency record. This is
/// checked before a point write allocates sequence values that it would then waste.
fn returns_many_values(plan: &Plan) -> bool {
    let Statement::Insert(insert) = &plan.statement else {
        return false;
    };
    matches!(&insert.source, InsertSource::Values(rows) if rows.len() * plan.columns.len() > RETURNED_VALUES_MAX)
}

fn executor<'a>(call: &'a PlanCall<'_>, transaction: &'a mut OpenTransaction) -> WriteExecutor<'a> {
    let schema = call.schema.clone();
    let context = call.context.clone();
    WriteExecutor {
        parameters: call.parameters.clone(),
        plan: Some(call.plan),
        tables: call.plan.tables.clone(),
        locking: call.plan.locking,
        // The queries of a schema change may have been bound apart from its plan.
        is_guarded: call.plan.is_guarded || matches!(call.plan.statement, Statement::Schema(_)),
        ..WriteExecutor::new(transaction, schema, context, call.wait_limits.clone())
    }
}

pub(super) async fn read_request(
    cluster: &DataCluster,
    call: &PlanCall<'_>,
    query: Arc<Query>,
) -> Result<ClusterReadRequest> {
    Ok(ClusterReadRequest {
        query,
        parameters: call.parameters.clone(),
        context: call.context.clone(),
        schema: call.schema.version,
        level: read::level_on(cluster, call.replica, call.level).await?,
        replica: call.replica,
        overlay: None,
        snapshot: None,
        is_guarded: call.plan.is_guarded,
        may_leave: !call.plan.has_system_rows,
        holds_locks: false,
        cancel: call.wait_limits.cancel.clone(),
        lock_timeout: call.wait_limits.lock_timeout,
    })
}

fn wrote(call: &PlanCall<'_>, rows: u64, returning: Vec<Row>) -> RunResult {
    let returns = !call.plan.columns.is_empty();
    RunResult::Wrote {
        rows,
        returning: returns.then_some(returning),
    }
}

/// Returns the name of a statement for error messages.
fn verb(statement: &Statement) -> &'static str {
    match statement {
        Statement::Query(_) => "SELECT FOR UPDATE",
        Statement::Insert(_) => "INSERT",
        Statement::Update(_) => "UPDATE",
        Statement::Delete(_) => "DELETE",
        Statement::Compound(compound) if compound.is_merge() => "MERGE",
        Statement::Compound(compound) => match compound.main() {
            Statement::Query(_) => "SELECT",
            main => verb(main),
        },
        Statement::Truncate { .. } => "TRUNCATE TABLE",
        Statement::Schema(schema) => schema.tag,
        _ => "COPY FROM",
    }
}
