//! Answers a request that is sent again without applying it again.
//!
//! A client sends one again under its `pyql.request_id`. A node does so when it has lost the
//! leader. The transaction of either has a receipt in the log; if there is one already, the
//! writes are answered from it in their order.

use std::collections::VecDeque;
use std::sync::Arc;

use pyql_base::error::{Error, Result, SqlState};
use pyql_dispatch::{RunResult, is_answerable_again};
use pyql_leader::claim::{ClaimKey, Contended, Mode};
use pyql_leader::refused::{Refused, cancelled};
use pyql_leader::replica::Effect;
use pyql_leader::transaction::ReadState;
use pyql_parser::admin::AdminStatement;
use pyql_parser::command::SessionStatement;
use pyql_planner::Plan;
use pyql_planner::statement::Statement;
use pyql_types::Value;
use pyql_types::id::{Index, ObjectId, TableId};
use pyql_types::receipt::{Relayed, WriteResult};
use sha2::{Digest, Sha256};

use super::Session;
use super::block::Kind;
use super::receipt::{fingerprint, writes};
use super::reply::{Reply, done, reply_of};

/// Request ids are claimed as keys of this index of the table 0, beside advisory locks.
const REQUEST_IDS: ObjectId = ObjectId(2);

/// What the log knows of a request that is sent again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Recalled {
    Committed,
    /// It has changed nothing.
    Nothing,
    /// It has changed no rows or tables. Older versions do not tell more.
    NoRows,
}

impl Session {
    /// Names the next request of a client of another node. `is_resent`: an earlier leader may
    /// have received it.
    pub fn begin_relayed(&mut self, session: u64, request: u64, is_resent: bool) {
        self.relayed = Some(Relayed {
            session,
            request,
            is_first: true,
        });
        self.resent.is_current = is_resent;
        let recorded = &mut self.block.recorded;
        (recorded.is_cancelled, recorded.has_other_statements) = (false, false);
        if recorded.client.is_none() {
            recorded.results.clear();
            (recorded.bytes, recorded.lacks_results) = (0, false);
        }
    }

    /// Lets the session run nothing but the request that [`Session::recall`] finds committed.
    pub fn only_answer(&mut self) {
        self.resent.only_answers = true;
    }

    /// Prepares for the request of [`Session::begin_relayed`], which was first sent after the
    /// entry `since`. That attempt must no longer be able to enter the log. Fails with 08007 if the
    /// request cannot be answered.
    pub async fn recall(&mut self, since: Index) -> Result<Recalled> {
        let log = &self.cluster.log;
        self.resent.covers_catalog = log.has_catalog_receipts_after(since);
        let nothing = if self.resent.covers_catalog {
            Recalled::Nothing
        } else {
            Recalled::NoRows
        };
        let Some(own) = self.relayed else {
            return Ok(nothing);
        };
        let is_recent = |it: Relayed| it.request >= own.request;
        let found = log.session_receipt(own.session, since)?;
        let Some(logged) = found.filter(|it| it.receipt.relayed.is_some_and(is_recent)) else {
            return Ok(nothing);
        };
        if logged.receipt.relayed != Some(own) {
            return Err(unknown("with it the answers to several transactions"));
        }
        if logged.is_of_catalog() {
            self.dispatch.clusters.spread_catalog().await;
            self.block.recorded.is_of_catalog = true;
        } else {
            let effect = self
                .cluster
                .replicas
                .effect_of(logged.index, logged.transaction);
            let rows = match effect.await? {
                Effect::Wrote(rows) => rows,
                Effect::Nothing => return Ok(nothing),
                Effect::Forgotten => {
                    return Err(unknown("the outcome of the request is no longer stored"));
                }
            };
            // With a request id, the results of an open transaction begin with those of earlier requests.
            let are_own = self.block.kind == Kind::None || logged.receipt.client.is_none();
            let results = logged.receipt.results.iter().filter(|_| are_own);
            let results = results.map(|it| WriteResult {
                rows: it.rows.or(Some(rows)),
                ..it.clone()
            });
            self.block.recorded.earlier = Some(results.collect());
        }
        self.block.recorded.is_recalled = true;
        self.block.revoked = None;
        Ok(Recalled::Committed)
    }

    /// Returns a plan without effect for a schema change that the request has committed at an
    /// earlier leader. It has no schema version, so a prepared statement does not keep it.
    pub(super) fn plan_if_committed(&self, sql: &str) -> Option<Arc<Plan>> {
        let mut earlier = self.block.recorded.earlier.iter().flatten();
        earlier.find_map(|it| it.tag_of(sql))?;
        Some(Arc::new(Plan {
            text: sql.into(),
            statement: Statement::Nothing {
                tag: "",
                notice: None,
            },
            ..Plan::empty()
        }))
    }

    /// Returns the error for the client if the real cause of this one is the change of the leader.
    pub fn explain_by_failover(&mut self, error: &Error) -> Option<Error> {
        if self.block.recorded.is_recalled {
            let is_of_catalog = std::mem::take(&mut self.block.recorded).is_of_catalog;
            return Some(if is_of_catalog {
                unknown_change()
            } else {
                Error::lost_answer()
            });
        }
        // Savepoints and portals were lost with their transaction.
        let is_missing = matches!(
            error.state(),
            SqlState::INVALID_SAVEPOINT_SPECIFICATION | SqlState::INVALID_CURSOR_NAME
        );
        self.block.revoked.clone().filter(|_| is_missing)
    }

    /// Cancels the request that is sent again, unless it was committed.
    pub fn cancel_resent(&mut self) {
        self.block.recorded.is_cancelled =
            self.resent.is_current && !self.block.recorded.is_recalled;
    }

    /// Fails if a request id was set after the writes that it should name.
    pub(super) fn check_request_id(&self) -> Result<()> {
        let recorded = &self.block.recorded;
        if recorded.has_written && recorded.client.is_none() && self.parsed.request_id.is_some() {
            Err(late_request_id())
        } else {
            Ok(())
        }
    }

    /// Runs a statement of a request that may have been sent before.
    pub(super) async fn execute_once(
        &mut self,
        plan: &Arc<Plan>,
        parameters: Arc<[Value]>,
    ) -> Result<Reply> {
        match &plan.statement {
            _ if self.resent.only_answers && !self.block.recorded.is_recalled => {
                return Err(Error::session_lost());
            }
            Statement::Admin(_) | Statement::Call(_) if self.resent.is_current => {
                return self.change_catalog_once(plan, parameters).await;
            }
            Statement::Transaction(_)
            | Statement::Empty
            | Statement::Session(
                SessionStatement::Set { .. }
                | SessionStatement::Reset { .. }
                | SessionStatement::Channel(_),
            ) => {}
            _ if self.block.recorded.is_cancelled => return Err(cancelled()),
            _ if plan.writes_only_temporary()
                && !(plan.needs_session && writes(plan))
                && !self.block.recorded.is_recalled => {}
            Statement::Nothing { .. }
            | Statement::Procedure(_)
            | Statement::Session(SessionStatement::Do(_) | SessionStatement::CreateSchema(..))
                if self.block.recorded.is_recalled =>
            {
                let is_alone = self.begin_if_alone();
                let reply = self
                    .next_result()
                    .and_then(|it| it.tag_of(&plan.text).map(done));
                return self
                    .end_if_alone(is_alone, reply.ok_or_else(Error::lost_answer))
                    .await;
            }
            Statement::Copy(copy) if copy.is_in() && self.block.recorded.is_recalled => {
                self.begin_implicit();
                let copied = self.next_result().and_then(|it| it.copied());
                self.block.recorded.copied = Some(copied.ok_or_else(Error::lost_answer)?);
                return Ok(Reply::CopyIn(Arc::new(copy.clone())));
            }
            _ if writes(plan) => {
                let is_alone = self.begin_if_alone();
                let reply = self.write_once(plan, parameters).await;
                let is_complete = !matches!(reply, Ok(Reply::CopyIn(_)));
                return self.end_if_alone(is_alone && is_complete, reply).await;
            }
            // A query would see the later writes of its own transaction.
            _ if self.block.recorded.is_recalled => return Err(Error::lost_answer()),
            _ => {}
        }
        self.execute_any(plan, parameters).await
    }

    fn next_result(&mut self) -> Option<WriteResult> {
        self.block
            .recorded
            .earlier
            .as_mut()
            .and_then(VecDeque::pop_front)
    }

    /// Runs a statement about users, data clusters or replicas, unless an earlier leader has.
    async fn change_catalog_once(
        &mut self,
        plan: &Arc<Plan>,
        parameters: Arc<[Value]>,
    ) -> Result<Reply> {
        let recorded = &mut self.block.recorded;
        match &plan.statement {
            _ if !self.resent.covers_catalog => return Err(unknown_change()),
            _ if !recorded.is_recalled && recorded.is_cancelled => return Err(cancelled()),
            _ if !recorded.is_recalled => {}
            // Its receipt comes before its steps, each of which can be repeated.
            Statement::Admin(AdminStatement::DropOwned { .. }) if recorded.is_of_catalog => {
                *recorded = Default::default();
            }
            Statement::Admin(statement) if recorded.is_of_catalog => {
                *recorded = Default::default();
                self.end_part_of_request();
                return Ok(done(statement.tag()));
            }
            _ => return Err(unknown_change()),
        }
        self.execute_any(plan, parameters).await
    }

    async fn write_once(&mut self, plan: &Arc<Plan>, parameters: Arc<[Value]>) -> Result<Reply> {
        if !self.block.recorded.is_recalled {
            self.claim_request_id().await?;
        }
        let recorded = &mut self.block.recorded;
        let Some(earlier) = &mut recorded.earlier else {
            return self.execute_any(plan, parameters).await;
        };
        let is_same = |it: &WriteResult| {
            it.tag.is_none()
                && (recorded.is_recalled || it.statement == Some(fingerprint(plan, &parameters)))
        };
        match earlier.pop_front().filter(is_same).filter(|it| {
            is_answerable_again(plan)
                && it
                    .returning
                    .iter()
                    .all(|row| row.len() == plan.columns.len())
        }) {
            Some(WriteResult {
                rows, returning, ..
            }) => {
                // `lastval` would otherwise name the row of an earlier statement.
                self.drawn.clear();
                let returning = (!plan.columns.is_empty()).then_some(returning);
                Ok(reply_of(
                    plan,
                    RunResult::Wrote {
                        rows: rows.unwrap_or_default(),
                        returning,
                    },
                ))
            }
            None if recorded.is_recalled => Err(Error::lost_answer()),
            None => Err(Error::new(
                SqlState::DUPLICATE_OBJECT,
                "a transaction with this request id was already committed",
            )
            .detail("It had other statements, or its results were not kept.")
            .hint("Give each transaction a request id of its own.")),
        }
    }

    /// Waits for other transactions with the request id of this one, and looks for its receipt.
    async fn claim_request_id(&mut self) -> Result<()> {
        let recorded = &mut self.block.recorded;
        let set = self.parsed.request_id.as_ref().map(|id| {
            let hash = Sha256::new()
                .chain_update(self.user.id.0)
                .chain_update(id)
                .finalize();
            u128::from_le_bytes(std::array::from_fn(|at| hash[at]))
        });
        let Some(key) = set.or(recorded.client) else {
            return Ok(());
        };
        if recorded.client.map_or(recorded.has_written, |it| it != key) {
            return Err(late_request_id());
        }
        recorded.client = Some(key);
        if recorded.earlier.is_some() {
            return Ok(());
        }
        self.enter_transaction(&Statement::Empty, false)?;
        let claim = ClaimKey::of(TableId(0), REQUEST_IDS, &[Value::Uuid(key.to_le_bytes())]);
        let limits = self.wait_limits();
        if let Some(transaction) = self.block.open_transaction() {
            // Again for each write, since a rollback to a savepoint may have released it.
            transaction
                .claim(
                    claim,
                    Mode::ForUpdate,
                    ReadState::Fresh,
                    Contended::Wait,
                    &limits,
                )
                .await
                .map_err(|it| Refused::from(it).into_error())?;
        }
        let Some(logged) = self.cluster.log.client_receipt(self.cluster.id, key) else {
            return Ok(());
        };
        let effect = self
            .cluster
            .replicas
            .effect_of(logged.index, logged.transaction);
        if limits.wait(&self.cluster, effect).await? != Effect::Nothing {
            let writes = logged.receipt.results.iter().filter(|it| it.tag.is_none());
            self.block.recorded.earlier = Some(writes.cloned().collect());
        }
        Ok(())
    }
}

fn unknown(why: &str) -> Error {
    Error::new(
        SqlState::OUTCOME_UNKNOWN,
        format!("the leader was lost, and {why}"),
    )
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
