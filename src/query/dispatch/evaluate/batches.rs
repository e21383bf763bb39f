//! Statements over more rows than fit in memory: they read one snapshot in
//! batches.
//!
//! The whole table is locked before its rows are read. While the rows are
//! processed, the statement only has to wait for keys of other tables.
//!
//! Not handled: an UPDATE that sets unique columns, and a DELETE whose
//! foreign-key actions may change the same table. Their rows are read all at
//! once. The rows of RETURNING are kept in memory until the statement ends.

use std::sync::Arc;

use pyql_base::error::SqlState;
use pyql_catalog::schema::Action;
use pyql_endpoint::RowStream;
use pyql_expression::query::Query;
use pyql_expression::visit::is_volatile_query;
use pyql_plan::constraints::{KeyPart, Rules};
use pyql_transaction::error::StatementError;
use pyql_types::Row;
use pyql_types::id::{Index, TableId};
use pyql_types::value::estimated_bytes;

use super::executor::WriteExecutor;
use super::found::RowBatches;
use super::writing::UpdateOrDelete;
use crate::read::{self, RowCollector};

impl WriteExecutor<'_> {
    /// Returns the rows of the query that determines what is written to a
    /// table. If there are many, and `in_batches` allows it, locks the whole
    /// table and reads them in batches.
    pub(super) async fn found(
        &mut self,
        table: TableId,
        query: &Arc<Query>,
        in_batches: bool,
    ) -> Result<RowBatches, StatementError> {
        if self.calls_in(query) {
            let (index, rows) = self.rows_of(query.clone()).await?;
            return Ok(RowBatches::at_once(index, rows));
        }
        if in_batches && is_volatile_query(query) {
            return Box::pin(self.found_in_one_run(table, query)).await;
        }
        if let Some((index, rows)) = self.rows_unless_large(query, in_batches).await? {
            return Ok(RowBatches::at_once(index, rows));
        }
        if !self.try_lock_whole_table(table).await? {
            // Waiting for a transaction that also writes to the table could end in
            // a deadlock, so the rows are collected if they fit.
            match self.rows_unless_large(query, false).await {
                Ok(Some((index, rows))) => return Ok(RowBatches::at_once(index, rows)),
                Err(StatementError::Error(error)) if error.state() != SqlState::OUT_OF_MEMORY => {
                    return Err(error.into());
                }
                Err(StatementError::Replan) => return Err(StatementError::Replan),
                Ok(None) | Err(_) => self.lock_whole_table(table).await?,
            }
        }
        let request = self.read_request(query.clone()).await?;
        let found = read::read(&self.transaction.cluster, &request).await?;
        Ok(RowBatches::in_batches(found))
    }

    /// Like [`WriteExecutor::found`], for a query whose functions must not be called again. If it
    /// turns out to be large, the table is locked and the same run continues.
    async fn found_in_one_run(
        &mut self,
        table: TableId,
        query: &Arc<Query>,
    ) -> Result<RowBatches, StatementError> {
        let limit = self.transaction.cluster.space.transaction_bytes;
        let request = self.read_request(query.clone()).await?;
        let mut found = read::read(&self.transaction.cluster, &request).await?;
        let RowStream::Flowing(batches) = &mut found.stream else {
            return Ok(RowBatches::in_batches(found));
        };
        let mut gathered = RowCollector::new(&request);
        let mut bytes = 0;
        while let Some(batch) = batches.recv().await {
            let batch = batch?;
            bytes += batch.iter().map(|row| estimated_bytes(row)).sum::<usize>();
            let is_full = gathered.add(batch).is_err();
            if is_full || bytes > limit && self.try_lock_whole_table(table).await? {
                self.lock_whole_table(table).await?;
                return Ok(RowBatches::in_batches(found).after(gathered.rows));
            }
        }
        Ok(RowBatches::at_once(found.index, gathered.rows))
    }

    /// Returns the rows of a query and the index at which they were read.
    /// Returns `None` if there are too many for memory and `in_batches` allows
    /// reading them in batches.
    async fn rows_unless_large(
        &mut self,
        query: &Arc<Query>,
        in_batches: bool,
    ) -> Result<Option<(Index, Vec<Row>)>, StatementError> {
        let limit = self.transaction.cluster.space.transaction_bytes;
        let request = self.read_request(query.clone()).await?;
        let found = read::read(&self.transaction.cluster, &request).await?;
        let mut batches = match found.stream {
            RowStream::Ready(rows) => return Ok(Some((found.index, rows))),
            RowStream::Flowing(batches) => batches,
        };
        let mut gathered = RowCollector::new(&request);
        let mut bytes = 0;
        while let Some(batch) = batches.recv().await {
            let batch = batch?;
            bytes += batch.iter().map(|row| estimated_bytes(row)).sum::<usize>();
            gathered.add(batch)?;
            if in_batches && bytes > limit {
                return Ok(None);
            }
        }
        Ok(Some((found.index, gathered.rows)))
    }

    /// Whether an UPDATE of these columns, or a DELETE, can process its rows in
    /// batches. This requires that the changes of the rows do not depend on
    /// each other and that foreign-key actions do not change the same table.
    pub(super) fn may_use_batches(&self, change: &UpdateOrDelete<'_>, rules: &Rules) -> bool {
        let Some(set) = change.set else {
            return rules.children.iter().all(|reference| {
                let child = reference.child.id;
                let is_leaf = self.schema.references_to(child).next().is_none();
                reference.key.on_delete == Action::NoAction || (child != rules.table.id && is_leaf)
            });
        };
        let sets = |position: &usize| set.iter().any(|(set, _)| set == position);
        rules.uniques.iter().all(|unique| {
            unique.predicate.is_none()
                && unique.parts.iter().all(|part| match part {
                    KeyPart::Column(position) => !sets(position),
                    KeyPart::Expression(..) => false,
                })
        })
    }
}
