//! Answers a resent request without applying it twice.
//!
//! A client resends a request under its `pyql.request_id`, and a node does so when it has lost the
//! leader. The transaction collects its results in an [`IdempotencyRecord`] for the log. If the
//! log already has that record, the writes are answered from it in order.

use std::collections::VecDeque;
use std::sync::Arc;

use pyql_base::error::{Error, Result, SqlState};
use pyql_dispatch::{RunResult, is_answerable_from_record, schema_change_result};
use pyql_parser::admin::AdminStatement;
use pyql_parser::command::SessionStatement;
use pyql_plan::Plan;
use pyql_plan::statement::Statement;
use pyql_replication::replica::TransactionEffect;
use pyql_replication::transaction::ReadState;
use pyql_transaction::error::{StatementError, cancelled};
use pyql_transaction::lock::{Contended, LockKey, Mode};
use pyql_types::Value;
use pyql_types::encode::encode_row;
use pyql_types::id::{Index, ObjectId, TableId};
use pyql_types::idempotency::{IdempotencyRecord, Relayed, WriteResult};
use pyql_types::signal::Signal;
use sha2::{Digest, Sha256};
use xxhash_rust::xxh3::xxh3_64;

use super::statements::{is_run_again, writes};
use crate::effects::SessionEffects;
use crate::environment::Environment;
use crate::reply::{Reply, done, reply_of};
use crate::settings::parsed::ParsedSettings;

/// Request ids are locked as keys of this constraint id of table 0, which also has the advisory
/// locks.
const REQUEST_IDS: ObjectId = ObjectId(2);

/// The request that a session is answering, and the results of an earlier attempt at it.
#[derive(Default)]
pub struct ClientRequest {
    /// The id of the request, if the client is connected to another node.
    relayed: Option<Relayed>,
    /// Whether an earlier leader may have received the request.
    is_resent: bool,
    /// Whether the session could not be restored, and serves only to answer a committed request.
    only_answers: bool,
    /// Whether the front end can send a provisional answer to the client's node before the commit.
    answers_ahead: bool,
    /// Whether advisory locks were logged since [`ClientRequest::take_logged_locks`].
    has_logged_locks: bool,
    recorded: RecordedResults,
}

/// The results that a transaction collects for its idempotency record, or takes from the record of
/// an earlier attempt.
#[derive(Default)]
struct RecordedResults {
    /// The hash of the client's request id.
    client: Option<u128>,
    has_written: bool,
    signal: Option<Signal>,
    /// The results of the current request of a relayed client, or all if there is a request id.
    results: Vec<WriteResult>,
    bytes: usize,
    lacks_results: bool,
    /// Whether the current request has a statement that the results do not answer.
    has_other_statements: bool,
    /// If the transaction was committed before: the results that were not returned again yet.
    earlier: Option<VecDeque<WriteResult>>,
    /// Whether the client's node has resent a committed request, without the client's knowledge.
    is_recalled: bool,
    /// Whether the resent request has changed the catalog, and no rows.
    is_of_catalog: bool,
    /// The number of rows of the COPY that is being answered again.
    copied: Option<u64>,
    /// Whether the client has cancelled the request while there was no leader.
    is_cancelled: bool,
}

/// A position among the recorded results.
#[derive(Clone, Copy)]
pub(crate) struct ResultsMark {
    count: usize,
    bytes: usize,
    lacks_results: bool,
}

/// The outcome of the earlier attempt at a resent request, according to the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EarlierAttempt {
    /// The request has committed, so it must not be applied again.
    Committed,
    /// The request has changed nothing.
    Nothing,
}

/// How a statement is answered in a request that may have been sent before.
pub(crate) enum RepeatAction {
    /// The statement runs as usual.
    Run,
    /// The statement has changed the catalog already, and gets this tag.
    Done(&'static str),
    /// The statement gets the tag of [`ClientRequest::recalled_tag`].
    RecalledTag,
    /// The statement is a COPY FROM whose rows are skipped; see [`ClientRequest::recall_copy`].
    RecalledCopy(Reply),
    /// The statement is a write. It runs unless [`ClientRequest::earlier_answer`] has its result.
    Write,
}

impl ClientRequest {
    /// Begins the next relayed request. `is_resent` says that an earlier leader may have received
    /// it.
    pub fn begin_relayed(&mut self, session: u64, request: u64, is_resent: bool) {
        self.relayed = Some(Relayed {
            session,
            request,
            is_first: true,
        });
        self.is_resent = is_resent;
        let recorded = &mut self.recorded;
        recorded.is_cancelled = false;
        recorded.has_other_statements = false;
        if recorded.client.is_none() {
            recorded.results.clear();
            recorded.bytes = 0;
            recorded.lacks_results = false;
        }
    }

    pub(crate) fn relayed(&self) -> Option<Relayed> {
        self.relayed
    }

    /// Replaces the id of the relayed request. A commit without one gets no idempotency record.
    pub(crate) fn replace_relayed(&mut self, relayed: Option<Relayed>) -> Option<Relayed> {
        std::mem::replace(&mut self.relayed, relayed)
    }

    /// Restricts the session to answering a request that the log shows to be committed.
    pub fn only_answer(&mut self) {
        self.only_answers = true;
    }

    pub(super) fn only_answers(&self) -> bool {
        self.only_answers
    }

    /// Enables provisional answers. The front end must then end the implicit block after each
    /// statement outside of a block, and check before each commit whether it has to send one.
    pub fn send_answers_ahead(&mut self) {
        self.answers_ahead = true;
    }

    pub(crate) fn answers_ahead(&self) -> bool {
        self.answers_ahead
    }

    /// Cancels the request that is sent again, unless it was committed.
    pub fn cancel_resent(&mut self) {
        self.recorded.is_cancelled = self.is_resent && !self.recorded.is_recalled;
    }

    /// Whether an earlier leader may have run the request.
    pub(crate) fn follows_failover(&self) -> bool {
        self.is_resent || self.only_answers
    }

    /// Whether statements must go through [`ClientRequest::repeat_action`].
    pub(crate) fn may_be_repeated(&self, settings: &ParsedSettings) -> bool {
        self.follows_failover() || settings.request_id.is_some() || self.has_id()
    }

    /// Whether the open transaction has written under a `pyql.request_id`.
    pub(crate) fn has_id(&self) -> bool {
        self.recorded.client.is_some()
    }

    /// Whether the client's node has sent a committed request again.
    pub(crate) fn is_recalled(&self) -> bool {
        self.recorded.is_recalled
    }

    /// Whether an earlier attempt has committed the open transaction.
    pub(crate) fn was_committed(&self) -> bool {
        self.recorded.earlier.is_some()
    }

    /// Whether a transaction has ended in the current request.
    pub(super) fn has_ended_transaction(&self) -> bool {
        self.relayed.is_some_and(|relayed| !relayed.is_first)
    }

    /// Records that a later idempotency record of this request may not be its only one.
    pub(crate) fn end_part(&mut self) {
        if let Some(relayed) = &mut self.relayed {
            relayed.is_first = false;
        }
    }

    /// Notes the next statement of the request. Returns whether it needs an implicit block, because
    /// it would otherwise commit without an idempotency record that answers the request.
    pub(crate) fn note_statement(&mut self, plan: &Plan) -> bool {
        let is_write = writes(plan);
        let is_recorded = match &plan.statement {
            Statement::Session(
                SessionStatement::Execute { .. } | SessionStatement::ExecuteWithin { .. },
            ) => {
                self.note_other_statement();
                return true;
            }
            Statement::Schema(_) | Statement::Copy(_) => is_write,
            _ if is_write => is_answerable_from_record(plan),
            statement => is_run_again(statement),
        };
        if !is_recorded {
            self.note_other_statement();
        }
        is_write && (!is_recorded || self.has_ended_transaction())
    }

    /// Records that the request has a part that cannot be answered from an idempotency record.
    pub fn note_other_statement(&mut self) {
        self.recorded.has_other_statements = true;
    }

    /// Whether a commit now might enter the log.
    pub(crate) fn has_changes(&self, env: &Environment) -> bool {
        env.block.has_written_rows()
            || env.block.changes_schema()
            || self.has_id()
            || env.effects.has_commit_action(|_| true)
    }

    /// Whether a provisional answer must reach the client's node before the block is committed.
    pub(crate) fn needs_answer_ahead(&self, env: &Environment) -> bool {
        let recorded = &self.recorded;
        if !self.answers_ahead || env.block.is_failed() || recorded.is_recalled {
            return false;
        }
        // Writes are planned again to be answered, and their tables may be gone by then.
        let may_not_plan = env.block.changes_schema()
            && recorded.results.iter().any(|result| result.tag.is_none());
        let lacks_answer = recorded.lacks_results || recorded.has_other_statements;
        (lacks_answer || may_not_plan || self.has_ended_transaction()) && self.has_changes(env)
    }

    /// Logs the advisory locks of a relayed session, so that it can move to another leader.
    pub(crate) async fn log_locks(&mut self, effects: &SessionEffects) {
        if let Some(relayed) = self.relayed {
            self.has_logged_locks |= effects.log_locks(relayed.session).await;
        }
    }

    /// Whether advisory locks were logged since the last call.
    pub(crate) fn take_logged_locks(&mut self) -> bool {
        std::mem::take(&mut self.has_logged_locks)
    }

    /// Notes the result of a statement for the idempotency record of the transaction block.
    pub(crate) fn record(
        &mut self,
        env: &Environment,
        plan: &Plan,
        parameters: &[Value],
        ran: &RunResult,
    ) {
        let is_write = writes(plan);
        let has_result = is_write || matches!(plan.statement, Statement::Nothing { .. });
        if !env.block.is_open() || !has_result {
            return;
        }
        let recorded = &mut self.recorded;
        let is_wanted = recorded.client.is_some() || self.relayed.is_some();
        recorded.has_written |= is_write && !plan.writes_only_temporary();
        let (rows, returning) = ran.write_result();
        let kept = || {
            let (mut result, bytes) = WriteResult::beside(recorded.bytes, Some(rows), returning)?;
            if is_answerable_from_record(plan) {
                result.statement = recorded.client.map(|_| fingerprint(plan, parameters));
            } else {
                let changed = schema_change_result(plan, rows);
                if env.database.has_temporary() {
                    return None;
                }
                result = changed?;
            }
            Some((result, bytes))
        };
        let result = (is_wanted && !recorded.lacks_results).then(kept).flatten();
        if is_write || is_wanted {
            recorded.add(result);
        }
    }

    pub(crate) fn begin_copy(&mut self) {
        self.recorded.has_written = true;
    }

    /// Notes the end of a COPY FROM. Its rows are not compared, so only a node may repeat it.
    pub(crate) fn record_copy(&mut self, rows: u64, has_temporary: bool) {
        let recorded = &mut self.recorded;
        let result = if recorded.client.is_none() && !has_temporary {
            WriteResult::beside(recorded.bytes, Some(rows), &[])
        } else {
            None
        };
        recorded.add(result.map(|(result, bytes)| (result.of_copy(), bytes)));
    }

    pub(crate) fn record_signal(&mut self, signal: Signal) {
        self.recorded.signal = Some(signal);
    }

    pub(crate) fn mark(&self) -> ResultsMark {
        ResultsMark {
            count: self.recorded.results.len(),
            bytes: self.recorded.bytes,
            lacks_results: self.recorded.lacks_results,
        }
    }

    /// Forgets the results since a mark. With `is_incomplete`, the rest cannot answer the request.
    pub(crate) fn rewind(&mut self, mark: ResultsMark, is_incomplete: bool) {
        self.recorded.results.truncate(mark.count);
        self.recorded.bytes = mark.bytes;
        self.recorded.lacks_results = mark.lacks_results || is_incomplete;
    }

    /// Replaces the results since a mark by the `tag` of the statement that has produced them all.
    /// Without a tag, the request cannot be answered again.
    pub(crate) fn record_as_one(&mut self, mark: ResultsMark, sql: &str, tag: Option<&str>) {
        let result = tag.and_then(|tag| {
            let (_, bytes) = WriteResult::beside(mark.bytes, None, &[])?;
            Some((WriteResult::of_schema_change(sql, tag), bytes))
        });
        self.rewind(mark, false);
        self.recorded.add(result);
    }

    /// Ends a transaction that commits, and returns its idempotency record if it needs one.
    pub(crate) fn take_record(&mut self) -> Option<Arc<IdempotencyRecord>> {
        let recorded = std::mem::take(&mut self.recorded);
        let relayed = self.relayed;
        self.end_part();
        if relayed.is_none() && recorded.client.is_none() && recorded.signal.is_none() {
            return None;
        }
        let results = if recorded.lacks_results {
            Vec::new()
        } else {
            recorded.results
        };
        Some(Arc::new(IdempotencyRecord {
            relayed,
            client: recorded.client,
            results,
            signal: recorded.signal,
            phase: None,
        }))
    }

    /// Ends a transaction without an idempotency record.
    pub(crate) fn end_transaction(&mut self) {
        self.recorded = RecordedResults::default();
        self.end_part();
    }

    /// Looks the request up in the log; see [`crate::Session::recall`].
    pub(crate) async fn recall(
        &mut self,
        env: &Environment,
        since: Index,
    ) -> Result<EarlierAttempt> {
        let cluster = env.database.cluster();
        let Some(own) = self.relayed else {
            return Ok(EarlierAttempt::Nothing);
        };
        let is_recent = |other: Relayed| other.request >= own.request;
        let found = cluster.log.record_of_session(own.session, since)?;
        let Some(logged) = found.filter(|last| last.record.relayed.is_some_and(is_recent)) else {
            return Ok(EarlierAttempt::Nothing);
        };
        if logged.record.relayed != Some(own) {
            return Err(unknown("with it the answers to several transactions"));
        }
        if logged.is_of_catalog() {
            if !env.services.admin().was_logged(own).await? {
                return Ok(EarlierAttempt::Nothing);
            }
            self.recorded.is_of_catalog = true;
        } else {
            let effect = cluster
                .replicas
                .outcomes()
                .effect_of(logged.index, logged.transaction);
            let rows = match effect.await? {
                TransactionEffect::Wrote(rows) => rows,
                TransactionEffect::Nothing => return Ok(EarlierAttempt::Nothing),
                TransactionEffect::Forgotten => {
                    return Err(unknown("the outcome of the request is no longer stored"));
                }
            };
            // With a request id, the results of an open transaction begin with those of earlier
            // requests.
            let are_own = !env.block.is_open() || logged.record.client.is_none();
            let results = if are_own {
                &logged.record.results[..]
            } else {
                &[]
            };
            let results = results.iter().map(|result| WriteResult {
                rows: result.rows.or(Some(rows)),
                ..result.clone()
            });
            self.recorded.earlier = Some(results.collect());
        }
        self.recorded.is_recalled = true;
        Ok(EarlierAttempt::Committed)
    }

    /// Abandons a resent request after an error, and returns the error for its client.
    pub(crate) fn abandon_recalled(&mut self) -> Error {
        if std::mem::take(&mut self.recorded).is_of_catalog {
            unknown_change()
        } else {
            Error::lost_answer()
        }
    }

    /// Returns a plan without effect for a schema change that the request has committed at an
    /// earlier leader. It has no schema version, so a prepared statement does not keep it.
    pub(crate) fn plan_if_committed(&self, sql: &str) -> Option<Arc<Plan>> {
        let mut earlier = self.recorded.earlier.iter().flatten();
        earlier.find_map(|result| result.tag_of(sql))?;
        Some(Arc::new(Plan {
            text: sql.into(),
            statement: Statement::Nothing {
                tag: "",
                notice: None,
            },
            ..Plan::empty()
        }))
    }

    /// Fails if a request id was set after the writes that it should name.
    pub(crate) fn check_id(&self, settings: &ParsedSettings) -> Result<()> {
        if self.recorded.has_written && !self.has_id() && settings.request_id.is_some() {
            return Err(late_request_id());
        }
        Ok(())
    }

    /// Decides how a statement is answered. Fails if it can neither run nor be answered again.
    pub(crate) fn repeat_action(&mut self, plan: &Plan) -> Result<RepeatAction> {
        use SessionStatement as S;
        let is_recalled = self.recorded.is_recalled;
        Ok(match &plan.statement {
            _ if self.only_answers && !is_recalled => return Err(Error::session_lost()),
            Statement::Admin(_) | Statement::Call(_) if self.is_resent => {
                return self.catalog_action(&plan.statement);
            }
            Statement::Transaction(_)
            | Statement::Empty
            | Statement::Session(S::Set { .. } | S::Reset { .. } | S::Channel(_)) => {
                RepeatAction::Run
            }
            _ if self.recorded.is_cancelled => return Err(cancelled()),
            _ if plan.writes_only_temporary()
                && !(plan.needs_session && writes(plan))
                && !is_recalled =>
            {
                RepeatAction::Run
            }
            Statement::Nothing { .. }
            | Statement::Procedure(_)
            | Statement::Session(S::Do(_) | S::CreateSchema(..))
                if is_recalled =>
            {
                RepeatAction::RecalledTag
            }
            Statement::Copy(copy) if is_recalled => {
                RepeatAction::RecalledCopy(Reply::CopyIn(copy.clone()))
            }
            _ if writes(plan) => RepeatAction::Write,
            // A query would see the later writes of its own transaction.
            _ if is_recalled => return Err(Error::lost_answer()),
            _ => RepeatAction::Run,
        })
    }

    /// Decides about a resent statement that changes users, data clusters or replicas.
    fn catalog_action(&mut self, statement: &Statement) -> Result<RepeatAction> {
        let recorded = &mut self.recorded;
        match statement {
            _ if !recorded.is_recalled && recorded.is_cancelled => Err(cancelled()),
            _ if !recorded.is_recalled => Ok(RepeatAction::Run),
            // Its idempotency record comes before its steps, each of which can be repeated.
            Statement::Admin(AdminStatement::DropOwned { .. }) if recorded.is_of_catalog => {
                *recorded = RecordedResults::default();
                Ok(RepeatAction::Run)
            }
            Statement::Admin(statement) if recorded.is_of_catalog => {
                self.end_transaction();
                Ok(RepeatAction::Done(statement.tag()))
            }
            _ => Err(unknown_change()),
        }
    }

    fn next_result(&mut self) -> Option<WriteResult> {
        self.recorded.earlier.as_mut()?.pop_front()
    }

    /// Returns the earlier leader's answer to a statement whose result is only a command tag.
    pub(crate) fn recalled_tag(&mut self, plan: &Plan) -> Result<Reply> {
        let result = self.next_result();
        let reply = result.and_then(|result| result.tag_of(&plan.text).map(done));
        reply.ok_or_else(Error::lost_answer)
    }

    /// Finds the number of rows of a recalled COPY FROM, for [`ClientRequest::take_copied`].
    pub(crate) fn recall_copy(&mut self) -> Result<()> {
        let copied = self.next_result().and_then(|result| result.copied());
        self.recorded.copied = Some(copied.ok_or_else(Error::lost_answer)?);
        Ok(())
    }

    /// Returns the number of rows if an earlier leader has committed the COPY that has just begun.
    /// The front end then skips the rows, and does not end the COPY.
    pub fn take_copied(&mut self) -> Option<u64> {
        self.recorded.copied.take()
    }

    /// Returns the answer that a write has got when its transaction was committed before, or `None`
    /// if it was not. Waits for other transactions with the same request id first.
    pub(crate) async fn earlier_answer(
        &mut self,
        env: &mut Environment,
        plan: &Plan,
        parameters: &[Value],
    ) -> Result<Option<Reply>> {
        let is_recalled = self.recorded.is_recalled;
        if !is_recalled {
            self.lock_id(env).await?;
        }
        if !self.was_committed() {
            return Ok(None);
        }
        let fits = |result: &WriteResult| {
            let mut rows = result.returning.iter();
            result.tag.is_none()
                && (is_recalled || result.statement == Some(fingerprint(plan, parameters)))
                && is_answerable_from_record(plan)
                && rows.all(|row| row.len() == plan.columns.len())
        };
        match self.next_result().filter(fits) {
            Some(result) => {
                // `lastval` would otherwise name the row of an earlier statement.
                env.database.discard_sequences();
                let wrote = RunResult::Wrote {
                    rows: result.rows.unwrap_or_default(),
                    returning: (!plan.columns.is_empty()).then_some(result.returning),
                };
                Ok(Some(reply_of(plan, &*env.schema()?, wrote)))
            }
            None if is_recalled => Err(Error::lost_answer()),
            None => Err(Error::new(
                SqlState::DUPLICATE_OBJECT,
                "a transaction with this request id was already committed",
            )
            .detail("It had other statements, its results were not kept, or a restore may have undone it.")
            .hint("Check whether its changes are there, before you send it with another request id.")),
        }
    }

    /// Waits for other transactions with the request id of this one, and looks for its idempotency
    /// record.
    async fn lock_id(&mut self, env: &mut Environment) -> Result<()> {
        let recorded = &mut self.recorded;
        let set = env.settings.parsed().request_id.as_ref().map(|id| {
            let hash = Sha256::new()
                .chain_update(env.identity.user().id.0)
                .chain_update(id)
                .finalize();
            u128::from_le_bytes(std::array::from_fn(|at| hash[at]))
        });
        let Some(key) = set.or(recorded.client) else {
            return Ok(());
        };
        if recorded
            .client
            .map_or(recorded.has_written, |own| own != key)
        {
            return Err(late_request_id());
        }
        recorded.client = Some(key);
        if recorded.earlier.is_some() {
            return Ok(());
        }
        env.enter_transaction();
        let lock = LockKey::of(TableId(0), REQUEST_IDS, &[Value::Uuid(key.to_le_bytes())]);
        let limits = env.wait_limits();
        if let Some(transaction) = env.block.transaction_mut() {
            // Again for each write, since a rollback to a savepoint may have released it.
            let mode = Mode::ForUpdate;
            transaction
                .lock(lock, mode, ReadState::Fresh, Contended::Wait, &limits)
                .await
                .map_err(|failure| StatementError::from(failure).into_error())?;
        }
        let cluster = env.database.cluster();
        let Some(logged) = cluster.log.record_of_client(key) else {
            return Ok(());
        };
        let effect = cluster
            .replicas
            .outcomes()
            .effect_of(logged.index, logged.transaction);
        if limits.wait(cluster, effect).await? != TransactionEffect::Nothing {
            let results = logged.record.results.iter();
            let writes = results.filter(|result| result.tag.is_none());
            recorded.earlier = Some(writes.cloned().collect());
        }
        Ok(())
    }
}

impl RecordedResults {
    /// Adds the result of a statement with its size. `None` stands for one that cannot be kept.
    fn add(&mut self, result: Option<(WriteResult, usize)>) {
        match result {
            Some((result, bytes)) => {
                self.results.push(result);
                self.bytes += bytes;
            }
            None => self.lacks_results = true,
        }
    }
}

/// Returns a hash by which a repeated statement is recognized.
fn fingerprint(plan: &Plan, parameters: &[Value]) -> u64 {
    let mut bytes = plan.text.as_bytes().to_vec();
    encode_row(parameters, &mut bytes);
    xxh3_64(&bytes)
}

fn unknown(why: &str) -> Error {
    let message = format!("the leader was lost, and {why}");
    Error::new(SqlState::OUTCOME_UNKNOWN, message)
}

fn unknown_change() -> Error {
    unknown("may have run the statement")
}

fn late_request_id() -> Error {
    Error::new(
        SqlState::ACTIVE_SQL_TRANSACTION,
        "pyql.request_id must be set before the first write of a transaction",
    )
}
