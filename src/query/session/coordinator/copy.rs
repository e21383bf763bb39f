//! COPY FROM STDIN.

use std::sync::Arc;

use futures::future::BoxFuture;
use pyql_base::error::{Error, Result, SqlState};
use pyql_copy::InputRow;
use pyql_dispatch::{CopyState, WriteExecutor};
use pyql_plan::statement::CopyFrom;
use pyql_transaction::lock::Mode;

use super::Session;
use crate::identity::AuthorScope;
use crate::reply::Reply;

impl Session {
    pub(super) fn begin_copy(&mut self, copy: &Arc<CopyFrom>) -> Result<Reply> {
        let table = &copy.table;
        let env = &mut self.env;
        env.control.begin_copy();
        env.begin_implicit();
        env.enter_transaction();
        if env.is_read_only() && !table.id.is_temporary() {
            let message = "cannot execute COPY FROM in a read-only transaction";
            return Err(Error::new(SqlState::READ_ONLY_SQL_TRANSACTION, message));
        }
        self.request.begin_copy();
        let schema = env.schema()?;
        if !table.id.is_temporary() {
            schema.check_open()?;
        }
        let roles = &env.identity.actor().roles;
        let mut authors = env.identity.authors().clone();
        let partitions = schema.partition_tree(table.id).into_iter();
        for written in partitions.chain([table.id]) {
            authors.extend(schema.authors_of(written.0, roles).iter());
        }
        self.copying = Some(CopyState::new(copy.clone(), authors));
        Ok(Reply::CopyIn(copy.clone()))
    }

    /// Inserts rows of a COPY FROM STDIN. Take the notices after each call.
    pub fn copy_rows(&mut self, rows: Vec<InputRow>) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move {
            let mut copying = self.copying.take().ok_or_else(no_copy)?;
            let control = &self.env.control;
            control.limits().set_deadline(control.copy_deadline());
            let inserted = async {
                self.env.check_access()?;
                let mut session = AuthorScope::enter(&mut *self, &copying.authors);
                if copying.plan.table.includes_partitions() {
                    // Waits for a transaction that changes the partitions, so that rows are routed by
                    // the new ones.
                    let id = copying.plan.table.id;
                    let lock = async |executor: &mut WriteExecutor<'_>| {
                        Ok(executor.lock_table(id, Mode::Intent).await?)
                    };
                    session.with_executor(lock).await?;
                }
                let insert = async |executor: &mut WriteExecutor<'_>| {
                    executor.copy_rows(&mut copying, rows).await
                };
                session.with_executor(insert).await
            };
            let inserted = inserted.await;
            self.env.control.limits().set_deadline(None);
            self.end_prefetching();
            for notice in copying.notices.drain(..) {
                self.env.notice(notice);
            }
            self.copying = Some(copying);
            inserted.inspect_err(|_| self.env.fail())
        })
    }

    /// Ends a COPY FROM STDIN and returns the number of rows. `failed` is the
    /// reason in the client's CopyFail message. Outside a transaction block,
    /// [`Session::sync`] commits the rows.
    pub fn copy_end(&mut self, failed: Option<String>) -> BoxFuture<'_, Result<u64>> {
        Box::pin(async move {
            let mut copying = self.copying.take().ok_or_else(no_copy)?;
            let ended = async {
                if let Some(reason) = failed {
                    let message = format!("COPY from stdin failed: {reason}");
                    return Err(Error::new(SqlState::QUERY_CANCELED, message));
                }
                if self.env.block.is_failed() {
                    let message = "the COPY has failed";
                    return Err(Error::new(SqlState::IN_FAILED_SQL_TRANSACTION, message));
                }
                self.env.check_access()?;
                if let Some(summary) = copying.skip_summary() {
                    self.env.notice(summary);
                }
                let mut session = AuthorScope::enter(&mut *self, &copying.authors);
                let end =
                    async |executor: &mut WriteExecutor<'_>| executor.copy_end(&mut copying).await;
                session.with_executor(end).await
            };
            ended.await.inspect_err(|_| self.env.fail())?;
            self.end_prefetching();
            let has_temporary = self.env.database.has_temporary();
            self.request.record_copy(copying.rows, has_temporary);
            Ok(copying.rows)
        })
    }
}

fn no_copy() -> Error {
    Error::new(SqlState::PROTOCOL_VIOLATION, "no COPY is in progress")
}
