//! Finds rows by their keys, first among the rows that the transaction has
//! written, then on a replica.
//!
//! A key is locked before it is looked up in the latest state, so the result
//! stays valid until the transaction ends.

use std::sync::Arc;

use pyql_base::error::Error;
use pyql_catalog::schema::Table;
use pyql_expression::query::Query;
use pyql_plan::constraints::{Rules, UniqueKey};
use pyql_replication::transaction::ReadState;
use pyql_types::id::Index;
use pyql_types::{Row, Value};

use super::executor::{EvaluationResult, WriteExecutor};
use crate::read;

/// The number of a statement's lookups that may be pushed down. Each takes a round trip, so more of
/// them are faster on fetched rows.
const PUSHED_LOOKUPS_MAX: usize = 32;

impl WriteExecutor<'_> {
    /// Returns the row that currently has a unique key, and where it was read.
    pub(super) async fn find_unique(
        &mut self,
        rules: &Arc<Rules>,
        key: &UniqueKey,
    ) -> EvaluationResult<Option<(Row, ReadState)>> {
        if rules.unique(key).exclusion.is_some() {
            return Box::pin(self.find_excluding(rules, key, None)).await;
        }
        let table = &rules.table;
        self.load_for_lookups(&[table.id]).await?;
        let primary = key.is_primary().then_some(&*key.values);
        let write_set = self.transaction.write_set();
        if let Some(row) = write_set.row_with(table.id, key.lock, primary)? {
            return Ok(Some((row, ReadState::Fresh)));
        }
        let lookup = &rules.unique(key).lookup;
        let (index, committed) = self.committed(table, lookup, &key.values).await?;
        let first = committed.into_iter().next();
        Ok(first.map(|row| (row, ReadState::Read(index))))
    }

    /// The error for a unique or exclusion key that conflicts with the row `found`.
    pub(super) fn conflict(&self, rules: &Rules, key: &UniqueKey, found: &Row) -> Error {
        let error = rules.conflict(key, found, &self.context);
        self.transaction.duplicate(rules.table.id, key.lock, error)
    }

    /// Returns the latest committed rows without those that the transaction has
    /// overwritten, and the index at which they were read.
    pub(super) async fn committed(
        &mut self,
        table: &Arc<Table>,
        query: &Arc<Query>,
        values: &[Value],
    ) -> EvaluationResult<(Index, Vec<Row>)> {
        self.load_for_lookups(&[table.id]).await?;
        self.transaction.note_search(table.id);
        let cluster = &self.transaction.cluster;
        if self.transaction.write_set().is_truncated(table.id) {
            return Ok((cluster.replicas.stable(), Vec::new()));
        }
        let mut request = self.with_old_tables(self.read_request_now(query.clone(), values.into()));
        self.lookups += 1;
        request.is_guarded = self.lookups > PUSHED_LOOKUPS_MAX;
        let (index, rows) = read::read_all(cluster, &request).await?;
        let rules = self.rules(table)?;
        let mut current = Vec::with_capacity(rows.len());
        for row in rows {
            if !self
                .transaction
                .write_set()
                .has_written(table.id, &rules.key_of(&row))?
            {
                current.push(row);
            }
        }
        Ok((index, current))
    }
}
