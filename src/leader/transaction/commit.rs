//! COMMIT: logs the changes of a transaction.

use pyql_base::error::{Error, Result, SqlState};
use pyql_catalog::change::{SchemaChange, SchemaStep};
use pyql_log::command::{PieceList, SchemaEntry};
use pyql_parser::command::Isolation;
use pyql_types::id::Index;
use pyql_types::write::Write;
use tokio_util::sync::CancellationToken;

use super::OpenTransaction;
use crate::claim::{ClaimKey, Held, Mode};
use crate::order::{Completed, Content, Order, ReadSet};
use crate::refused::Refused;
use crate::submit::submit;

impl OpenTransaction {
    /// Logs the changes and waits until every in-sync replica has applied them.
    /// The caller has already checked deferred constraints. `cancel` has an
    /// effect only until the transaction is proposed to the log.
    pub async fn commit(mut self, cancel: &CancellationToken) -> Result<Option<Index>> {
        let mut written = std::mem::take(&mut self.written);
        let bulk = match written.take_bulk() {
            Some(bulk) => Some(bulk.complete().await?),
            None => None,
        };
        let writes = written.into_writes();
        let logged = !writes.is_empty() || !self.changes.is_empty() || bulk.is_some();
        // A write that found no rows uses up its request id, since a repetition might find some.
        let receipt = self.receipt.take().filter(|it| {
            logged || it.signal.is_some() || it.client.is_some() && !it.results.is_empty()
        });
        if !logged && receipt.is_none() && !self.used_sequence && self.sequences.is_empty() {
            self.rollback();
            return Ok(None);
        }
        let read = if logged { self.read_set() } else { None };
        self.mark_reads(read.as_ref());
        let schema = match self.base.take().or(self.schema.take()) {
            Some(schema) => schema,
            None => self.cluster.definition()?.schema.clone(),
        };
        let id = self.cluster.ids.next();
        let tables_in_pieces = bulk.iter().flat_map(|it| &it.tables).copied().collect();
        let content = match (self.changes.is_empty(), bulk) {
            (true, None) => Content::Writes(writes),
            (true, Some(completed)) => Content::Pieced(completed),
            (false, bulk) => {
                let (mut steps, pieces) = self.take_steps(writes, bulk);
                let then = steps.split_off(1);
                let first = steps.pop().unwrap_or_default();
                let entry = Box::new(SchemaEntry {
                    cluster: self.cluster.id,
                    id,
                    before: schema.version,
                    changes: first.changes,
                    writes: first.writes,
                    then,
                    pieces,
                    counters: Vec::new(),
                    settled: None,
                    receipts: Vec::new(),
                });
                Content::Schema {
                    entry,
                    tables_in_pieces,
                }
            }
        };
        self.submitted = true;
        let order = Order {
            id,
            content,
            growth: self.growth,
            user: self.user,
            schema,
            read,
            counters: self.sequences.moved(),
            receipt,
        };
        let decided = submit(&self.cluster, Held::Of(self.owner), order, cancel).await;
        self.snapshot = None;
        let (index, _) = decided.map_err(Refused::into_error)?;
        Ok(Some(index))
    }

    /// Logs changes that the caller has put together under the claims of this transaction.
    pub async fn commit_order(mut self, order: Order, cancel: &CancellationToken) -> Result<()> {
        self.submitted = true;
        let decided = submit(&self.cluster, Held::Of(self.owner), order, cancel).await;
        decided.map(drop).map_err(Refused::into_error)
    }

    /// Takes the rows for PREPARE TRANSACTION; `None` if they are not all in memory. Fails with 0A000 if
    /// the claims alone would not ensure that they can be committed later.
    pub fn take_writes_to_prepare(&mut self) -> Result<Option<Vec<Write>>> {
        let refused = if !self.changes.is_empty() || !self.sequences.is_empty() {
            "has changed the schema or restarted a sequence"
        } else if self.isolation == Isolation::Serializable && !self.written.is_empty() {
            "is SERIALIZABLE"
        } else if self.written.bulk().is_some() {
            return Ok(None);
        } else {
            return Ok(Some(std::mem::take(&mut self.written).into_writes()));
        };
        Err(cannot_prepare(refused))
    }

    /// Returns the schema changes and rows in the order in which they were
    /// made. There is at least one step.
    fn take_steps(
        &mut self,
        writes: Vec<Write>,
        bulk: Option<Completed>,
    ) -> (Vec<SchemaStep>, Option<PieceList>) {
        // Groups of rows, each with the number of schema changes and of pieces
        // before it.
        let mut rows = Vec::new();
        for earlier in std::mem::take(&mut self.earlier) {
            rows.push((earlier.changes, 0, earlier.written.into_writes()));
        }
        let all = self.changes.len();
        let mut pieces = None;
        match bulk {
            None => rows.push((all, 0, writes)),
            Some(completed) => {
                let all = completed.pieced.pieces.len();
                let ends = completed.steps.iter().skip(1).map(|(_, before)| *before);
                for ((changes, from), to) in completed.steps.iter().zip(ends.chain([all])) {
                    rows.push((*changes, to - from, Vec::new()));
                }
                if let Some((_, _, last)) = rows.last_mut() {
                    *last = completed.last;
                }
                pieces = Some(completed.pieced);
            }
        }
        let mut changes = std::mem::take(&mut self.changes).into_iter();
        let mut steps: Vec<SchemaStep> = Vec::new();
        let mut taken = 0;
        for (until, pieces, writes) in rows {
            let next: Vec<SchemaChange> = changes.by_ref().take(until - taken).collect();
            taken += next.len();
            match steps.last_mut() {
                // No rows were written between the schema changes.
                Some(last) if last.pieces == 0 && last.writes.is_empty() => {
                    last.changes.extend(next);
                    (last.pieces, last.writes) = (pieces, writes);
                }
                _ => steps.push(SchemaStep {
                    changes: next,
                    pieces,
                    writes,
                }),
            }
        }
        (steps, pieces)
    }

    /// Lets concurrent transactions see which tables this one has read; see
    /// [`OpenTransaction::duplicate`].
    fn mark_reads(&self, read: Option<&ReadSet>) {
        let claims = &self.cluster.claims;
        for table in read.iter().flat_map(|read| &read.tables) {
            // These keys are only claimed in this mode, so that never fails.
            claims.try_claim(self.owner, ClaimKey::readers(*table), Mode::Point);
        }
    }

    /// Returns the tables that must not have changed since they were read, if
    /// the transaction is SERIALIZABLE.
    fn read_set(&self) -> Option<ReadSet> {
        let snapshot = self.snapshot_index()?;
        let serializable = self.isolation == Isolation::Serializable;
        serializable.then(|| ReadSet {
            snapshot,
            tables: self.tables_read.iter().copied().collect(),
        })
    }
}

/// 0A000, with a reason that continues "a transaction that".
pub fn cannot_prepare(reason: &str) -> Error {
    let message = format!("cannot PREPARE a transaction that {reason}");
    Error::new(SqlState::FEATURE_NOT_SUPPORTED, message)
}
