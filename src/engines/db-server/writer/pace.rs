//! Keeps the rows that a writer loads within its memory.
//!
//! The log does not say how large the rows are that its writes replace, refer to or collide with. So
//! the writer limits the size of each answer. If an answer exceeds that limit, it rolls back, and
//! repeats the delivery with fewer changes and searches at a time.

use pyql_catalog::schema::Schema;
use pyql_engine::apply::ApplyBatch;
use pyql_engine::partial::Search;
use pyql_engine::{ErrorCode, StorageError};
use pyql_types::write::Outcome;

use super::{Announce, State, Writer};
use crate::connection::{TableSearch, table_of};
use crate::pages::batches;

/// The approximate maximum number of changes that are decided together.
const CHANGES_MAX: u64 = 20_000;

/// The size of the rows that one request may return, unless it searches for a single value.
const ANSWER_BYTES_MAX: usize = 16 << 20;

/// The factor by which the pace falls after an answer that was too large.
const SLOWDOWN: u64 = 8;

/// The number of changes that are decided together. It doubles with each delivery that succeeds.
pub(super) struct Pace(u64);

impl Default for Pace {
    fn default() -> Pace {
        Pace(CHANGES_MAX)
    }
}

impl Pace {
    pub(super) fn changes(&self) -> u64 {
        self.0
    }

    pub(super) fn answer_bytes_max(&self) -> usize {
        if self.0 == 1 {
            usize::MAX
        } else {
            ANSWER_BYTES_MAX
        }
    }

    /// The number of values that one request may search for.
    fn values(&self) -> usize {
        if self.0 == CHANGES_MAX {
            usize::MAX
        } else {
            self.0 as usize
        }
    }
}

impl Writer {
    /// Applies a delivery at the highest pace at which its rows fit into memory.
    pub(super) async fn apply_batch(
        &mut self,
        batch: &ApplyBatch<'_>,
        announce: Announce<'_>,
    ) -> Result<Vec<Outcome>, StorageError> {
        loop {
            let done = self.apply_at_pace(batch, announce).await;
            let is_large = |error: &StorageError| error.code() == Some(ErrorCode::LargeAnswer);
            if done.is_ok() {
                self.pace.0 = CHANGES_MAX.min(self.pace.0 * 2);
            }
            // At a pace of 1 no answer is too large, so this loop ends.
            if !done.as_ref().is_err_and(is_large) {
                return done;
            }
            self.pace.0 = self.pace.0.div_ceil(SLOWDOWN);
            tracing::debug!(
                changes = self.pace.0,
                "a delivery of large rows is repeated in smaller parts"
            );
            let state = std::mem::replace(&mut self.state, State::InDoubt);
            Box::pin(self.recover_position()).await?;
            self.expect_intact()?;
            self.state = state;
        }
    }

    /// Loads the results of all open searches, with only as many rows as can matter.
    pub(super) async fn load_missing(&mut self, schema: &Schema) -> Result<(), StorageError> {
        let searches = self.partial.take_searches();
        let values_max = self.pace.values();
        let mut request = Vec::new();
        let mut count = 0;
        for (search, values) in &searches {
            let (Search::Rows { table, .. } | Search::Entries { table, .. }) = search;
            let table = table_of(schema, *table)?;
            let limit = self.partial.search_limit(table.id)?;
            for values in values.chunks(values_max).flat_map(batches) {
                if count + values.len() > values_max {
                    self.load(&std::mem::take(&mut request)).await?;
                    count = 0;
                }
                count += values.len();
                request.push(TableSearch {
                    search,
                    table,
                    values,
                    limit,
                });
            }
        }
        self.load(&request).await
    }

    async fn load(&mut self, request: &[TableSearch<'_>]) -> Result<(), StorageError> {
        if request.is_empty() {
            return Ok(());
        }
        let found = self.search_or_assume(request).await?;
        let mut results = request.iter().zip(found);
        results.try_for_each(|(searched, rows)| self.partial.load(searched.search, rows))
    }
}
