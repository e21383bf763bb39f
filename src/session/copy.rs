//! COPY FROM STDIN: the functions that front ends call.

use std::sync::Arc;

use pyql_base::error::{Error, Result, SqlState};
use pyql_dispatch::evaluate::Evaluator;
use pyql_dispatch::evaluate::copy::Copying;
use pyql_leader::claim::Mode;
use pyql_leader::deferral::Pending;
use pyql_leader::refused::Refused;
use pyql_planner::statement::{Copy, CopyDirection, Statement};
use pyql_types::Row;

use super::Session;
use super::reply::Reply;

impl Session {
    pub(super) fn begin_copy(&mut self, copy: &Copy) -> Result<Reply> {
        let CopyDirection::In {
            table,
            columns,
            defaults,
        } = &copy.direction
        else {
            return Err(Error::internal("COPY TO is a query"));
        };
        self.copy_deadline = None;
        self.begin_implicit();
        self.enter_transaction(&Statement::Copy(copy.clone()), false)?;
        if self.block.is_read_only(&self.parsed) && !table.id.is_temporary() {
            let message = "cannot execute COPY FROM in a read-only transaction";
            return Err(Error::new(SqlState::READ_ONLY_SQL_TRANSACTION, message));
        }
        self.block.recorded.has_written = true;
        let schema = self.schema()?;
        let mut authors = self.authors.clone();
        for written in schema
            .partition_tree(table.id)
            .into_iter()
            .chain([table.id])
        {
            authors.extend(schema.authors_of(written.0, &self.actor.roles).iter());
        }
        self.copying = Some(Copying {
            authors,
            table: table.clone(),
            columns: columns.clone(),
            defaults: defaults.clone(),
            empty: Default::default(),
            filter: copy.filter.clone(),
            rows: 0,
            pending: Pending::default(),
            fired: Default::default(),
        });
        Ok(Reply::CopyIn(Arc::new(copy.clone())))
    }

    /// Returns the number of rows if an earlier leader has committed the COPY that has just begun.
    /// The front end then skips the rows, and does not call [`Session::copy_end`].
    pub fn take_copied(&mut self) -> Option<u64> {
        self.block.recorded.copied.take()
    }

    /// Reads rows of a COPY FROM STDIN on a thread of their own, within its limits.
    pub fn read_copied<T: Send>(&self, read: impl FnOnce() -> Result<T> + Send) -> Result<T> {
        self.limits.set_deadline(self.copy_deadline);
        let read = self.limits.run_long(read);
        self.limits.set_deadline(None);
        read
    }

    /// Inserts rows of a COPY FROM STDIN. Each has the values of the COPY's
    /// columns in order.
    pub async fn copy_rows(&mut self, rows: Vec<Row>) -> Result<()> {
        let mut copying = self.copying.take().ok_or_else(no_copy)?;
        let taken = match self.check_access() {
            Ok(()) => {
                self.limits.set_deadline(self.copy_deadline);
                let claimed = self.claim_partitioned(&copying).await;
                let callers = self.add_authors(&copying.authors);
                let take = async |evaluator: &mut Evaluator<'_>| {
                    evaluator.copy_rows(&mut copying, rows).await
                };
                let taken = match claimed {
                    Ok(()) => self.with_evaluator(take).await,
                    failed => failed,
                };
                self.authors = callers;
                self.limits.set_deadline(None);
                taken
            }
            Err(error) => Err(error),
        };
        self.copying = Some(copying);
        if taken.is_err() {
            self.fail();
        }
        taken
    }

    /// Waits for a transaction that changes the partitions, so that rows are routed by the new ones.
    async fn claim_partitioned(&mut self, copying: &Copying) -> Result<()> {
        if !copying.table.includes_partitions() {
            return Ok(());
        }
        let id = copying.table.id;
        let claim = async |evaluator: &mut Evaluator<'_>| {
            Ok(evaluator.claim_table(id, Mode::Intent).await?)
        };
        self.with_evaluator(claim).await
    }

    /// Ends a COPY FROM STDIN and returns the number of rows. `failed` is the
    /// reason in the client's CopyFail message. Outside a transaction block,
    /// [`Session::sync`] commits the rows.
    pub async fn copy_end(&mut self, failed: Option<String>) -> Result<u64> {
        let mut copying = self.copying.take().ok_or_else(no_copy)?;
        if let Some(reason) = failed {
            self.fail();
            let message = format!("COPY from stdin failed: {reason}");
            return Err(Error::new(SqlState::QUERY_CANCELED, message));
        }
        let ended = if self.block.is_failed() {
            Err(Error::new(
                SqlState::IN_FAILED_SQL_TRANSACTION,
                "the COPY has failed",
            ))
        } else {
            self.check_access().inspect_err(|_| self.block.fail())?;
            let callers = self.add_authors(&copying.authors);
            let end = async |evaluator: &mut Evaluator<'_>| evaluator.copy_end(&mut copying).await;
            let ended = self.with_evaluator(end).await;
            self.authors = callers;
            ended
        };
        if let Err(error) = ended {
            self.fail();
            return Err(error);
        }
        self.record_copy(copying.rows);
        Ok(copying.rows)
    }

    /// Runs a function with an evaluator for the block's open transaction.
    pub(super) async fn with_evaluator<T>(
        &mut self,
        act: impl AsyncFnOnce(&mut Evaluator<'_>) -> Result<T, Refused>,
    ) -> Result<T> {
        let schema = self.schema()?;
        let context = self.context(&schema);
        let wait_limits = self.wait_limits();
        let Some(mut transaction) = self.block.transaction.take() else {
            return Err(Error::internal("no transaction is open"));
        };
        let has_routines = !schema.routines.is_empty();
        let mut evaluator = Evaluator::new(&mut transaction, schema, context, wait_limits);
        evaluator.caller = has_routines.then_some(&mut *self);
        let done = act(&mut evaluator).await;
        drop(evaluator);
        self.block.transaction = Some(transaction);
        done.map_err(|it| self.discreet(it.into_error()))
    }
}

fn no_copy() -> Error {
    Error::new(SqlState::PROTOCOL_VIOLATION, "no COPY is in progress")
}
