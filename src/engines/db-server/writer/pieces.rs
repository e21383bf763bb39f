//! Applies a transaction with chunks, or the rows of a schema change, in pieces of limited size.
//!
//! Each piece is decided on the rows that the pieces before it have left in the open transaction. So
//! the memory does not grow with the transaction, which still commits as a whole.

use std::collections::BTreeSet;
use std::sync::Arc;

use pyql_engine::StorageError;
use pyql_engine::apply::{ApplyContent, ApplyEntry, DdlBatch, StepRows};
use pyql_engine::partial::Piece;
use pyql_types::chunk::changes;
use pyql_types::id::TableId;
use pyql_types::write::{Failure, Outcome, Write};

use super::published::has_rows;
use super::{OpenDelivery, Writer, expect_version};

/// A piece gets no more chunks once their writes take this many bytes of memory.
const PIECE_BYTES: usize = 4 << 20;

/// The maximum number of chunks in a piece. A chunk does not show the size of the rows that it
/// replaces, but the leader limits that.
const PIECE_CHUNKS_MAX: usize = 8;

/// What the log decides for some writes.
type Decision = Result<StepRows, Failure>;

/// Whether an entry is a transaction with chunks.
pub(super) fn is_large(entry: &ApplyEntry<'_>) -> bool {
    matches!(
        entry.content,
        ApplyContent::Transactions {
            chunks: Some(_),
            ..
        }
    )
}

/// Takes the next piece off some writes, or all of them without `changes_max`. Only the last has
/// `rest.writes`.
fn take_piece<'a>(
    rest: &mut DdlBatch<'a>,
    checks_keys: bool,
    changes_max: Option<u64>,
) -> Result<Piece<'a>, StorageError> {
    let mut chunks = Vec::new();
    let mut bytes = 0;
    let mut count = 0;
    while changes_max
        .is_none_or(|max| chunks.len() < PIECE_CHUNKS_MAX && bytes < PIECE_BYTES && count < max)
        && let Some((position, reader)) = rest.positions.next().zip(rest.chunks)
    {
        let writes = reader.read(position).map_err(StorageError::failed)?;
        bytes += writes.iter().map(Write::memory_bytes).sum::<usize>();
        count += changes(&writes);
        chunks.push(writes);
    }
    let is_last = rest.positions.is_empty();
    Ok(Piece {
        chunks,
        writes: if is_last { rest.writes } else { &[] },
        checks_keys,
    })
}

impl Writer {
    /// Applies an entry that [is large](is_large), and is alone in the open transaction.
    pub(super) async fn large_transaction(
        &mut self,
        entry: &ApplyEntry<'_>,
        run: &mut OpenDelivery,
    ) -> Result<(), StorageError> {
        let ApplyContent::Transactions {
            schema,
            transactions: [only],
            chunks,
        } = entry.content
        else {
            return Err(StorageError::failed("chunks of several transactions"));
        };
        expect_version(schema, &run.schema)?;
        if entry.skip.contains(&only.id) {
            return Ok(());
        }

        let all = DdlBatch {
            changes: &[],
            writes: &only.writes,
            chunks,
            positions: 0..chunks.map_or(0, |chunks| chunks.count()),
        };
        let mut decision = self.pieces(all, true, StepRows::default(), run).await?;
        let tables = run.touched.keys();
        run.changed
            .extend(tables.map(|table| (*table, entry.index)));
        while decision.is_ok() {
            match self.partial.check_keys()? {
                None => self.load_missing(&run.schema).await?,
                Some(Ok(())) => break,
                Some(Err(failure)) => decision = Err(failure),
            }
        }
        if decision.is_err() {
            self.begin_again(entry, run).await?;
        }
        let outcome = Outcome {
            id: only.id,
            result: decision.map(StepRows::applied),
        };
        run.outcomes.insert(entry.index, vec![outcome]);
        Ok(())
    }

    /// Writes the rows of a step of a schema entry. They were checked before the entry was logged,
    /// so a refusal means that this replica differs from the others.
    pub(super) async fn rows_of_step(
        &mut self,
        step: DdlBatch<'_>,
        written: StepRows,
        run: &mut OpenDelivery,
    ) -> Result<StepRows, StorageError> {
        let decision = self.pieces(step, false, written, run).await?;
        decision.map_err(|failure| StorageError::failed(failure.message))
    }

    /// Decides and writes one piece after the other, until one is refused.
    async fn pieces(
        &mut self,
        mut rest: DdlBatch<'_>,
        is_transaction: bool,
        mut written: StepRows,
        run: &mut OpenDelivery,
    ) -> Result<Decision, StorageError> {
        let takes_all = self.session.needs_all_rows().await?;
        let changes_max = (!takes_all).then(|| self.pace.changes());
        let is_in_order =
            is_transaction && self.session.may_refuse() && rest.writes.iter().all(has_rows);
        loop {
            let piece = take_piece(&mut rest, is_transaction, changes_max)?;
            self.session.begin_piece(&piece).await?;
            let mut tables: BTreeSet<TableId> = BTreeSet::new();
            for writes in piece.parts() {
                self.session.note_writes(&run.schema, writes);
                tables.extend(writes.iter().flat_map(Write::tables));
            }

            written = loop {
                match self.partial.decide_piece(&piece, &written)? {
                    None => self.load_missing(&run.schema).await?,
                    Some(Ok(written)) => break written,
                    Some(Err(failure)) => return Ok(Err(failure)),
                }
            };

            if is_in_order && tables.iter().any(|table| run.schema.is_published(*table)) {
                for writes in piece.parts() {
                    self.write_published(writes, run).await?;
                }
                tables.retain(|table| !run.schema.is_published(*table));
            }
            drop(piece);
            self.write_changes(tables, run).await?;
            if rest.positions.is_empty() {
                return Ok(Ok(written));
            }
        }
    }

    /// Replaces the open transaction, which has pieces of a refused one, by an empty transaction.
    async fn begin_again(
        &mut self,
        entry: &ApplyEntry<'_>,
        run: &mut OpenDelivery,
    ) -> Result<(), StorageError> {
        let found = self.session.recover().await?;
        if found.is_none_or(|(position, _)| position != self.log_position) {
            return Err(StorageError::tampered("the position in the database moved"));
        }
        self.partial = (self.new_partial)(Arc::clone(&self.schema))?;
        run.touched.clear();
        self.lock_waits.forget_setting();
        self.limit_lock_waits(std::slice::from_ref(entry)).await?;
        self.session.begin(self.log_position.applied).await
    }
}
