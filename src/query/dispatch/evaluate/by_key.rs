//! Answers the query of a SELECT, UPDATE or DELETE from one row, if it names the primary key.
//!
//! The methods return `None` if the query has to run after all.

use std::sync::Arc;

use pyql_base::error::Result;
use pyql_catalog::native::NativeMode;
use pyql_endpoint::Overlay;
use pyql_plan::key_access::{KeyAccess, OneRow};
use pyql_replication::transaction::{LockOutcome, ReadState};
use pyql_transaction::error::StatementError;
use pyql_transaction::lock::{Contended, LockKey, Mode};
use pyql_transaction::state::KeptRow;
use pyql_types::Row;
use pyql_types::id::Index;

use super::executor::WriteExecutor;
use super::search::Lookup;
use crate::read;

/// The row that one run of a statement asks for.
struct WantedRow<'a> {
    access: &'a KeyAccess,
    query: &'a OneRow,
    key: Row,
    lock: LockKey,
}

impl<'a> WriteExecutor<'a> {
    /// Answers a plain SELECT of a row that the transaction has written, locked or prefetched.
    pub(crate) async fn select_known_row(&mut self) -> Result<Option<Vec<Row>>> {
        let Some(wanted) = self.wanted_row() else {
            return Ok(None);
        };
        let mut known = self.known_row(wanted.access.table.id, wanted.lock, &wanted.key)?;
        if known.is_none() && self.may_select_prefetched() {
            let table = &wanted.access.table;
            let rules = self.rules(self.schema.table(table.id).unwrap_or(table))?;
            self.prefetch_one(|| Lookup::unique(&rules, 0, &wanted.key))
                .await;
            known = self.prefetched(wanted.lock).map(|(_, mut rows)| rows.pop());
        }
        Ok(known.and_then(|row| self.result_for(&wanted, row.as_ref())))
    }

    /// Whether a query is one of many, and is to see the latest rows.
    fn may_select_prefetched(&self) -> bool {
        let transaction = &*self.transaction;
        let replicas = &transaction.cluster.replicas;
        // A client must not see the writes of an earlier leader before all replicas have them.
        self.prefetches
            && transaction.prefetched().is_some()
            && !transaction.isolation().keeps_snapshot()
            && replicas.evaluation_index() <= replicas.stable()
    }

    /// Answers the query of an UPDATE or DELETE, which then locks the row in at least this mode.
    pub(super) async fn find_by_key(
        &mut self,
        mode: Mode,
    ) -> Result<Option<(Index, Vec<Row>)>, StatementError> {
        let Some(wanted) = self.wanted_row() else {
            return Ok(None);
        };
        let (index, row) = self.row_to_lock(&wanted, mode, Contended::Wait).await?;
        Ok(self
            .result_for(&wanted, row.as_ref())
            .map(|rows| (index, rows)))
    }

    /// Answers a SELECT with a locking clause, and keeps its row. The table must be locked.
    pub(super) async fn lock_by_key(
        &mut self,
        (mode, contended): (Mode, Contended),
    ) -> Result<Option<Vec<Row>>, StatementError> {
        let Some(wanted) = self.wanted_row() else {
            return Ok(None);
        };
        let cluster = &self.transaction.cluster;
        let _watch = cluster.locks.watch_from(cluster.replicas.stable());
        // The second round reads the row under its lock, and tests the whole condition again.
        for _ in 0..2 {
            let (index, row) = self.row_to_lock(&wanted, mode, contended).await?;
            let result = self.result_for(&wanted, row.as_ref());
            let row = match row {
                Some(row) if result.as_ref().is_some_and(|rows| !rows.is_empty()) => row,
                _ => return Ok(result),
            };
            let lock = self.transaction.lock(
                wanted.lock,
                mode,
                ReadState::Read(index),
                contended,
                &self.wait_limits,
            );
            match lock.await? {
                LockOutcome::Held => {}
                LockOutcome::Stale => continue,
                LockOutcome::Skipped => return Ok(Some(Vec::new())),
            }
            let write_set = self.transaction.write_set();
            if mode != Mode::KeyShare
                && !write_set.has_written(wanted.access.table.id, &wanted.key)?
            {
                self.keep(wanted.lock, KeptRow::Whole(row));
            }
            return Ok(result);
        }
        Ok(None)
    }

    /// The transaction's rows, unless the statement's query cannot see any of them.
    pub(crate) fn visible_overlay(&mut self) -> Result<Option<Arc<Overlay>>> {
        if let Some(access) = self.key_access() {
            let table = access.table.id;
            let write_set = self.transaction.write_set();
            let parts = access.key(&self.parameters, &self.context);
            let is_visible = match parts.iter().cloned().collect::<Option<Row>>() {
                Some(key) => write_set.has_written(table, &key)?,
                None => write_set.may_have_key(table, &parts),
            };
            if !is_visible {
                return Ok(None);
            }
        }
        self.transaction.overlay()
    }

    /// `None` unless the statement sees the current write set, on top of tables that the replicas have.
    fn key_access(&self) -> Option<&'a KeyAccess> {
        let is_current = self.snapshot.is_none()
            && self.transaction.rows().frozen().is_none()
            && self.transaction.draft().changes().is_empty();
        if !is_current {
            return None;
        }
        self.plan?.key_access()
    }

    fn wanted_row(&self) -> Option<WantedRow<'a>> {
        let access = self.key_access()?;
        let query = access.one_row.as_ref()?;
        self.schema.table(access.table.id)?;
        // EXPLAIN ANALYZE measures the query, and in native mode the server computes its expressions.
        if self.context.calling.measured.is_some()
            || matches!(self.schema.native, NativeMode::On(_)) && !query.is_portable()
            || !query.is_within_limit(&self.parameters, &self.context)
        {
            return None;
        }
        let parts = access.key(&self.parameters, &self.context);
        let key: Row = parts.into_iter().collect::<Option<_>>()?;
        Some(WantedRow {
            access,
            query,
            lock: LockKey::primary(access.table.id, &key),
            key,
        })
    }

    fn result_for(&self, wanted: &WantedRow<'_>, row: Option<&Row>) -> Option<Vec<Row>> {
        wanted
            .query
            .result(row, &self.parameters, &self.context)
            .ok()
    }

    /// Returns the row that the statement sees, and a log entry after which it may have changed.
    async fn row_to_lock(
        &mut self,
        wanted: &WantedRow<'_>,
        mode: Mode,
        contended: Contended,
    ) -> Result<(Index, Option<Row>), StatementError> {
        let table = &wanted.access.table;
        if let Some(row) = self.known_row(table.id, wanted.lock, &wanted.key)? {
            return Ok((self.transaction.cluster.replicas.evaluation_index(), row));
        }

        let rules = self.rules(self.schema.table(table.id).unwrap_or(table))?;
        let lookup = &rules.uniques[0].lookup;

        // The statement must see the row of its snapshot, not the latest.
        if self.transaction.isolation().keeps_snapshot() {
            let mut request = Box::pin(self.read_request(lookup.clone())).await?;
            request.parameters = wanted.key[..].into();
            let (index, mut rows) =
                Box::pin(read::read_all(&self.transaction.cluster, &request)).await?;
            return Ok((index, rows.pop()));
        }

        // A row that is sure to match, and about to change, is not worth reading before the wait.
        let locks = &self.transaction.cluster.locks;
        let owner = self.transaction.owner();
        let waits = contended == Contended::Wait
            && wanted.query.filter.is_empty()
            && locks.is_being_updated(owner, wanted.lock);
        let mark = waits.then(|| locks.mark(owner));
        if waits {
            // A row that has come with an earlier lock may be outdated.
            let schema = self.schema.stored().version;
            locks.take_passed(owner, wanted.lock, schema);
            self.transaction
                .lock(
                    wanted.lock,
                    mode,
                    ReadState::Fresh,
                    contended,
                    &self.wait_limits,
                )
                .await?;
            if let Some(row) = locks.take_passed(owner, wanted.lock, schema) {
                let index = self.transaction.cluster.replicas.evaluation_index();
                return Ok((index, Some(row)));
            }
        }

        // If the row has been deleted meanwhile, the statement must not keep the lock on its key.
        self.prefetch_one(|| Lookup::unique(&rules, 0, &wanted.key))
            .await;
        let (index, mut rows) = self.stored(Some(wanted.lock), lookup, &wanted.key).await?;
        if let Some(mark) = mark
            && rows.is_empty()
        {
            self.transaction.cluster.locks.release_after(owner, mark);
        }
        Ok((index, rows.pop()))
    }
}
