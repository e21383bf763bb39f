//! Finds rows by their keys, first among the rows that the transaction has
//! written, then among the rows that it has locked, then on a replica.
//!
//! A key is locked before it is looked up in the latest state, so the result
//! stays valid until the transaction ends.

use std::sync::Arc;

use pyql_base::error::{Error, Result};
use pyql_catalog::schema::Table;
use pyql_expression::query::Query;
use pyql_plan::constraints::lookup::needs_server_index;
use pyql_plan::constraints::{Rules, UniqueKey};
use pyql_replication::transaction::ReadState;
use pyql_transaction::error::{StatementError, cancelled};
use pyql_transaction::lock::LockKey;
use pyql_transaction::state::KeptRow;
use pyql_types::id::{Index, TableId};
use pyql_types::{Row, Value};

use super::executor::{EvaluationResult, WriteExecutor};
use super::search::Lookup;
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
        if let Some(found) = self.find_by_entry(rules, key)? {
            return Ok(found);
        }
        self.prefetch_one(|| Lookup::unique(rules, key.position, &key.values))
            .await;
        let primary = key.is_primary().then_some(&*key.values);
        self.get(
            &rules.table,
            key.lock,
            primary,
            (&rules.unique(key).lookup, key.parameters()),
        )
        .await
    }

    /// Like [`Self::find_unique`], for a key with expressions, whose usual lookup must be optimized on
    /// another thread each time. Returns `None` if that lookup is needed after all.
    fn find_by_entry(
        &mut self,
        rules: &Rules,
        key: &UniqueKey,
    ) -> Result<Option<Option<(Row, ReadState)>>> {
        let Some(query) = &rules.unique(key).entry_lookup else {
            return Ok(None);
        };
        let table = rules.table.id;
        let transaction = &mut *self.transaction;
        if !transaction.draft().changes().is_empty()
            || self.wait_limits.cancel.is_cancelled()
            || transaction
                .write_set()
                .row_with(table, key.lock, None)?
                .is_some()
        {
            return Ok(None);
        }
        let schema = transaction.stored_schema(&self.schema).version;
        let found = read::look_up_now(
            &transaction.cluster,
            schema,
            query,
            &key.values,
            &self.context,
        );
        let Some((index, rows)) = found else {
            return Ok(None);
        };
        transaction.note_search(table);
        for row in rows {
            if !transaction
                .write_set()
                .has_written(table, &rules.key_of(&row))?
                && key.is_among(&rules.unique_keys(&row)?)
            {
                return Ok(Some(Some((row, ReadState::Read(index)))));
            }
        }
        Ok(Some(None))
    }

    /// Returns the row that currently has the unique key `lock`, and where it was read. `primary`
    /// has the values if it is the primary key.
    pub(super) async fn get(
        &mut self,
        table: &Arc<Table>,
        lock: LockKey,
        primary: Option<&[Value]>,
        (lookup, values): (&Arc<Query>, &[Value]),
    ) -> EvaluationResult<Option<(Row, ReadState)>> {
        self.load_for_lookups(&[table.id]).await?;
        let known = match primary {
            Some(key) => self.known_row(table.id, lock, key)?,
            None => self
                .transaction
                .write_set()
                .row_with(table.id, lock, None)?
                .map(Some),
        };
        if let Some(row) = known {
            return Ok(row.map(|row| (row, ReadState::Fresh)));
        }
        if self.has_new_uuid(values) {
            return Ok(None);
        }
        // A foreign key may have other types than the key, which the write set then has not recognized.
        let has_own_types = |key: &[Value]| {
            let mut parts = key.iter().zip(table.key_positions());
            parts.all(|(value, at)| value.has_form_of(&table.columns[at].ty))
        };
        let (index, mut rows) = if primary.is_some_and(has_own_types) {
            self.transaction.note_search(table.id);
            self.stored(Some(lock), lookup, values).await?
        } else {
            self.committed(table, Some(lock), lookup, values).await?
        };
        Ok(rows.pop().map(|row| (row, ReadState::Read(index))))
    }

    /// Returns `Some` if the transaction knows which row has a primary key, without asking a replica.
    /// No other transaction can change that.
    pub(super) fn known_row(
        &self,
        table: TableId,
        lock: LockKey,
        key: &[Value],
    ) -> Result<Option<Option<Row>>> {
        let written = self.transaction.write_set().get(table, key)?;
        Ok(written.or_else(|| match self.kept(lock)? {
            KeptRow::Whole(row) => Some(Some(row.clone())),
            KeptRow::Exists(_) => None,
        }))
    }

    pub(super) fn kept(&self, lock: LockKey) -> Option<&KeptRow> {
        self.transaction
            .locks()
            .kept
            .get(self.schema.stored().version, lock)
    }

    /// Keeps a committed row that has not changed since the transaction locked it.
    pub(super) fn keep(&mut self, lock: LockKey, row: KeptRow) {
        let kept = &mut self.transaction.locks_mut().kept;
        kept.keep(
            self.schema.stored().version,
            lock,
            row,
            &self.context.limits,
        );
    }

    /// Runs a lookup on the latest committed rows, and returns a log entry that they include. `name` is
    /// the [name](Lookup::name) under which they may have been prefetched.
    pub(super) async fn stored(
        &mut self,
        name: Option<LockKey>,
        query: &Arc<Query>,
        values: &[Value],
    ) -> Result<(Index, Vec<Row>), StatementError> {
        if self.wait_limits.cancel.is_cancelled() {
            return Err(cancelled().into());
        }
        if self.prefetches
            && let Some(found) = name.and_then(|name| self.prefetched(name))
        {
            return Ok(found);
        }
        let cluster = &self.transaction.cluster;
        let schema = self.transaction.stored_schema(&self.schema).version;
        if self.transaction.draft().conversions().is_empty()
            && let Some(found) = read::look_up_now(cluster, schema, query, values, &self.context)
        {
            return Ok(found);
        }
        let mut request = self.with_old_tables(self.read_request_now(query.clone(), values.into()));
        self.lookups += 1;
        request.is_guarded = self.lookups > PUSHED_LOOKUPS_MAX && !needs_server_index(query);
        Box::pin(read::read_all(cluster, &request)).await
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
        name: Option<LockKey>,
        query: &Arc<Query>,
        values: &[Value],
    ) -> EvaluationResult<(Index, Vec<Row>)> {
        self.load_for_lookups(&[table.id]).await?;
        self.transaction.note_search(table.id);
        let cluster = &self.transaction.cluster;
        if self.transaction.write_set().is_truncated(table.id) {
            return Ok((cluster.replicas.stable(), Vec::new()));
        }
        let (index, rows) = self.stored(name, query, values).await?;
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
