//! The rows that a statement's query finds, read all at once or in batches.

use std::collections::HashSet;

use pyql_base::error::Result;
use pyql_endpoint::{QueryRows, RowStream};
use pyql_expression::query::{Body, From, Query};
use pyql_plan::constraints::Rules;
use pyql_types::id::Index;
use pyql_types::value::estimated_bytes;
use pyql_types::{Row, encode};

/// The number of rows in a batch. The last batch may be smaller.
const BATCH_ROWS: usize = 1000;

/// The size in bytes from which on a batch gets no more rows, so that a
/// batch of large values does not need much memory.
pub(super) const BATCH_BYTES: usize = 4 << 20;

/// The rows that a statement's query finds, read all at once or in batches.
pub(super) struct RowBatches {
    /// The log index at which the rows were read.
    pub index: Index,
    ready: Vec<Row>,
    /// The rows that were not received yet, if the rows are read in batches.
    stream: Option<RowStream>,
}

impl RowBatches {
    /// Wraps rows that have all been received.
    pub(super) fn at_once(index: Index, rows: Vec<Row>) -> RowBatches {
        RowBatches {
            index,
            ready: rows,
            stream: None,
        }
    }

    /// Wraps the result of a query that is to be read in batches.
    pub(super) fn in_batches(rows: QueryRows) -> RowBatches {
        RowBatches {
            index: rows.index,
            ready: Vec::new(),
            stream: Some(rows.stream),
        }
    }

    /// Puts the rows that were already taken from the stream before its remaining ones.
    pub(super) fn after(self, ready: Vec<Row>) -> RowBatches {
        RowBatches { ready, ..self }
    }

    /// Whether the rows are too many for the memory of a transaction.
    pub(super) fn is_large(&self) -> bool {
        matches!(self.stream, Some(RowStream::Flowing(_)))
    }

    /// Returns the next batch. It is empty at the end.
    pub(super) async fn next(&mut self) -> Result<Vec<Row>> {
        let Some(stream) = &mut self.stream else {
            return Ok(std::mem::take(&mut self.ready));
        };
        let size = |rows: &[Row]| rows.iter().map(|row| estimated_bytes(row)).sum::<usize>();
        let mut bytes = size(&self.ready);
        let mut ended = false;
        while self.ready.len() < BATCH_ROWS && bytes < BATCH_BYTES && !ended {
            match stream {
                RowStream::Ready(rows) => {
                    self.ready.append(rows);
                    ended = true;
                }
                RowStream::Flowing(batches) => match batches.recv().await {
                    Some(batch) => {
                        let batch = batch?;
                        bytes += size(&batch);
                        self.ready.extend(batch);
                    }
                    None => ended = true,
                },
            }
        }
        let rest = self.ready.split_off(self.ready.len().min(BATCH_ROWS));
        Ok(std::mem::replace(&mut self.ready, rest))
    }
}

/// The keys of the target rows that a statement has matched so far, for skipping duplicates.
pub(super) enum MatchedKeys {
    /// Duplicates are impossible: a query of the target table alone returns
    /// each row once.
    Never,
    Keys(HashSet<u128>),
}

impl MatchedKeys {
    pub(super) fn of(query: &Query) -> MatchedKeys {
        match &query.body {
            Body::Select(select) if matches!(&select.from[..], [From::Table { .. }]) => {
                MatchedKeys::Never
            }
            _ => MatchedKeys::Keys(HashSet::new()),
        }
    }

    /// Keeps the first match of each row of the target table. Splits each
    /// result into the row and the extra values that the query returned for
    /// it.
    pub(super) fn first(&mut self, rules: &Rules, rows: Vec<Row>) -> Vec<(Row, Row)> {
        let width = rules.table.columns.len();
        let mut found = Vec::with_capacity(rows.len());
        for mut row in rows {
            let rest = row.split_off(width);
            if self.is_first(rules, &row) {
                found.push((row, rest));
            }
        }
        found
    }

    /// Whether this is the first match of a row. Rows of different partitions may have equal keys.
    pub(super) fn is_first(&mut self, rules: &Rules, row: &Row) -> bool {
        match self {
            MatchedKeys::Never => true,
            MatchedKeys::Keys(keys) => {
                keys.insert(encode::row_hash(&rules.key_of(row)).0 ^ u128::from(rules.table.id.0))
            }
        }
    }
}
