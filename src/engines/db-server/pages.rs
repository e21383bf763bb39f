//! Divides the rows of tables into parts of limited size.

use std::sync::atomic::{AtomicIsize, Ordering};

use pyql_catalog::schema::Table;
use pyql_engine::StorageError;
use pyql_engine::hash::key_of;
use pyql_types::{Row, row_bytes};

/// The maximum number of rows that are read or written by one statement.
const PAGE_ROWS: usize = 4096;

/// The number of rows in the first page, whose size is not known.
pub const FIRST_ROWS: usize = 64;

/// Rows of about this size are read or written by one statement.
const PAGE_BYTES: usize = 8 << 20;

/// A cursor that reads a table page by page, in key order.
pub struct Pages {
    /// The key of the last row that was read.
    after: Option<Row>,
    limit: usize,
    /// Whether the last page had fewer rows than it could have.
    is_at_end: bool,
}

impl Pages {
    /// Starts after the row with this key, or with the first row.
    pub fn after(after: Option<Row>) -> Pages {
        Pages {
            after,
            limit: FIRST_ROWS,
            is_at_end: false,
        }
    }

    /// The key after which the next page begins, and its number of rows. `None` at the end.
    pub fn wanted(&self) -> Option<(Option<&Row>, usize)> {
        (!self.is_at_end).then_some((self.after.as_ref(), self.limit))
    }

    /// Advances the cursor past the rows of the page that was read.
    pub fn advance(&mut self, table: &Table, rows: &[Row]) {
        if let Some(last) = rows.last() {
            self.after = Some(key_of(table, last));
        }
        self.is_at_end = rows.len() < self.limit;
        self.limit = fitting(self.limit, rows);
    }
}

/// The bytes that the rows of an answer may still take. A driver drops the rows beyond them.
pub struct AnswerRoom(AtomicIsize);

impl AnswerRoom {
    /// Creates room for this number of bytes.
    pub fn of(bytes: usize) -> AnswerRoom {
        AnswerRoom(AtomicIsize::new(bytes.try_into().unwrap_or(isize::MAX)))
    }

    /// Creates room for any answer.
    pub fn unlimited() -> AnswerRoom {
        AnswerRoom::of(usize::MAX)
    }

    /// Counts a row of this size, and returns whether it may be kept.
    pub fn take(&self, bytes: usize) -> bool {
        self.0.fetch_sub(bytes as isize, Ordering::Relaxed) >= bytes as isize
    }

    /// Fails with [`StorageError::large_answer`] if a row had to be dropped.
    pub fn check(&self) -> Result<(), StorageError> {
        if self.0.load(Ordering::Relaxed) < 0 {
            return Err(StorageError::large_answer());
        }
        Ok(())
    }
}

/// The size of the next page, after one with this limit.
pub fn fitting(limit: usize, page: &[Row]) -> usize {
    let size = page.iter().map(|row| row_bytes(row)).sum::<usize>();
    let fitting = limit.saturating_mul(PAGE_BYTES) / size.max(1);
    fitting.clamp(1, PAGE_ROWS)
}

/// Divides rows into parts of limited size.
pub fn batches(rows: &[Row]) -> Vec<&[Row]> {
    let mut batches = Vec::new();
    let mut start = 0;
    let mut bytes = 0;
    for (position, row) in rows.iter().enumerate() {
        let size = row_bytes(row);
        if position - start >= PAGE_ROWS || (position > start && bytes + size > PAGE_BYTES) {
            batches.push(&rows[start..position]);
            (start, bytes) = (position, 0);
        }
        bytes += size;
    }
    batches.extend((start < rows.len()).then(|| &rows[start..]));
    batches
}

#[cfg(test)]
mod tests {
    use pyql_types::Value;

    use super::*;

    #[test]
    fn batches_have_all_rows_and_a_limited_size() {
        let row = |bytes: usize| vec![Value::text("x".repeat(bytes))];
        assert!(batches(&[]).is_empty());
        let small: Vec<Row> = (0..PAGE_ROWS * 2 + 1).map(|_| row(1)).collect();
        let lengths: Vec<usize> = batches(&small).iter().map(|batch| batch.len()).collect();
        assert_eq!(lengths, [PAGE_ROWS, PAGE_ROWS, 1]);
        let large = [row(PAGE_BYTES * 2), row(5), row(PAGE_BYTES), row(5)];
        let lengths: Vec<usize> = batches(&large).iter().map(|batch| batch.len()).collect();
        assert_eq!(lengths, [1, 1, 1, 1]);
    }
}
