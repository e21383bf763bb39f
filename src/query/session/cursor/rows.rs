//! The rows of a cursor and its position.
//!
//! Positions are the same as in PostgreSQL: 0 before the first row, n on the
//! n-th row, and one more than the number of rows at the end.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use pyql_base::error::{Error, Result, SqlState};
use pyql_base::limits::{Limits, Reservation};
use pyql_endpoint::RowStream;
use pyql_parser::command::FetchCount;
use pyql_types::{Row, Value};
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use crate::control::check_cancel;

/// The maximum size of the rows that the cursors of a session keep: enough for
/// results that people scroll through, and small enough for many sessions at
/// once.
pub(super) const HELD_BYTES_MAX: usize = 64 * 1024 * 1024;

/// The maximum size of the rows that a cursor without SCROLL keeps for moving
/// backward.
pub(super) const RECENT_BYTES_MAX: usize = 1024 * 1024;

/// The memory accounting for the rows that all cursors of a session keep.
#[derive(Clone, Default)]
pub(super) struct CursorMemory {
    bytes: Arc<AtomicUsize>,
    limits: Arc<Limits>,
}

impl CursorMemory {
    pub(super) fn new(limits: &Arc<Limits>) -> CursorMemory {
        CursorMemory {
            bytes: Arc::default(),
            limits: limits.clone(),
        }
    }
}

/// Which of the fetched rows a cursor keeps.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RowRetention {
    Nothing,
    /// All rows until they exceed [`RECENT_BYTES_MAX`], and then none.
    Recent,
    All,
}

/// The rows of a cursor that are in memory, and the stream of the others.
pub(super) struct CursorRows {
    /// The rows from number `dropped + 1` on.
    buffered: VecDeque<Row>,
    dropped: u64,
    more: Option<RowStream>,
    position: u64,
    /// The number of columns that the client gets. Hidden ones may follow.
    width: usize,
    /// The hidden columns of the last row that was dropped when it was fetched.
    last_hidden: Row,
    keep: RowRetention,
    bytes: usize,
    reservation: Reservation,
    budget: CursorMemory,
}

/// The number of rows that the cursor moved over, and the rows to return.
type CursorMove = (u64, Vec<Row>);

impl CursorRows {
    pub(super) fn new(
        rows: RowStream,
        width: usize,
        keep: RowRetention,
        budget: CursorMemory,
    ) -> CursorRows {
        CursorRows {
            buffered: VecDeque::new(),
            dropped: 0,
            more: Some(rows),
            position: 0,
            width,
            last_hidden: Row::new(),
            keep,
            bytes: 0,
            reservation: Reservation::new(&budget.limits),
            budget,
        }
    }

    /// The hidden columns of the current row, if the cursor is on a row.
    pub(super) fn hidden(&self) -> Option<&[Value]> {
        match self.position.checked_sub(self.dropped + 1) {
            Some(offset) => self.buffered.get(offset as usize)?.get(self.width..),
            None => (self.position > 0).then_some(&self.last_hidden),
        }
    }

    /// Moves by `count` rows, backward if it is negative. 0 returns the current
    /// row again.
    pub(super) async fn step(
        &mut self,
        count: i64,
        take: bool,
        token: &CancellationToken,
    ) -> Result<CursorMove> {
        match count {
            0 => self.current(take),
            1.. => self.forward(count.unsigned_abs(), take, token).await,
            _ => self.backward(count.unsigned_abs(), take),
        }
    }

    /// Moves to the row with this number. Negative numbers count from the end,
    /// and 0 is the position before the first row.
    pub(super) async fn absolute(
        &mut self,
        row_number: i64,
        take: bool,
        token: &CancellationToken,
    ) -> Result<CursorMove> {
        let distance = row_number.unsigned_abs();
        if row_number < 0 {
            self.forward(u64::MAX, false, token).await?;
            self.backward(distance - 1, false)?;
            return self.backward(1, take);
        }
        if distance <= self.position {
            self.must_scroll()?;
            self.position = distance.saturating_sub(1);
        } else {
            let between = distance - self.position - 1;
            self.forward(between, false, token).await?;
        }
        match distance {
            0 => Ok((0, Vec::new())),
            _ => self.forward(1, take, token).await,
        }
    }

    /// Moves by `by` rows and returns only the last of them.
    pub(super) async fn relative(
        &mut self,
        by: i64,
        take: bool,
        token: &CancellationToken,
    ) -> Result<CursorMove> {
        let distance = by.unsigned_abs();
        match by {
            0 => self.current(take),
            1.. => {
                self.forward(distance - 1, false, token).await?;
                self.forward(1, take, token).await
            }
            _ => {
                self.backward(distance - 1, false)?;
                self.backward(1, take)
            }
        }
    }

    /// Returns all remaining rows. If there are many and none have to be kept,
    /// returns the first ones and the stream of the others.
    pub(super) async fn take_all(
        &mut self,
        token: &CancellationToken,
    ) -> Result<(Vec<Row>, Option<mpsc::Receiver<Result<Vec<Row>>>>)> {
        let mut taken = Vec::new();
        let mut bytes = 0;
        while let Some(row) = self.next(token).await? {
            bytes += row_bytes(&row);
            taken.push(row);
            if self.keep != RowRetention::Nothing || bytes < RECENT_BYTES_MAX {
                continue;
            }
            if let Some(RowStream::Flowing(_)) = &self.more {
                taken.extend(self.buffered.drain(..));
                self.account(0)?;
                // The caller gets the stream, so the cursor is at the end.
                self.dropped = self.position;
                self.position += 1;
                if let Some(RowStream::Flowing(rest)) = self.more.take() {
                    return Ok((taken, Some(rest)));
                }
            }
        }
        Ok((taken, None))
    }

    /// How many rows a move may need after those that were read so far.
    pub(super) fn missing_for(&self, count: FetchCount) -> u64 {
        self.distance(count).saturating_sub(self.unfetched())
    }

    /// The number of rows in memory after the current row.
    pub(super) fn unfetched(&self) -> u64 {
        (self.dropped + self.buffered.len() as u64).saturating_sub(self.position)
    }

    /// Drops rows of a forward-only cursor, until `count` rows in memory have failed the test.
    pub(super) fn skip(&mut self, count: u64, test: impl Fn(&Row) -> Result<bool>) -> Result<()> {
        let mut kept = 0;
        let mut tested = 0;
        while (kept as u64) < count && tested < self.buffered.len() {
            if !test(&self.buffered[tested])? {
                self.buffered.swap(kept, tested);
                kept += 1;
            }
            tested += 1;
        }
        let bytes: usize = self
            .buffered
            .drain(kept..tested)
            .map(|row| row_bytes(&row))
            .sum();
        self.account(self.bytes.saturating_sub(bytes))
    }

    /// How many rows a move may go forward.
    pub(super) fn distance(&self, count: FetchCount) -> u64 {
        let last = match count {
            FetchCount::Rows(by) | FetchCount::Relative(by) => {
                self.position.saturating_add_signed(by)
            }
            // A negative number counts from the end.
            FetchCount::Absolute(number) => u64::try_from(number).unwrap_or(u64::MAX),
        };
        last.saturating_sub(self.position)
    }

    /// Returns up to `count` more rows, or fewer if they are large.
    pub(super) async fn take_batch(
        &mut self,
        count: u64,
        token: &CancellationToken,
    ) -> Result<Vec<Row>> {
        let mut taken = Vec::new();
        let mut bytes = 0;
        while (taken.len() as u64) < count
            && bytes < RECENT_BYTES_MAX
            && let Some(row) = self.next(token).await?
        {
            bytes += row_bytes(&row);
            taken.push(row);
        }
        Ok(taken)
    }

    /// Reads all remaining rows into memory without changing the position.
    pub(super) async fn take_in(&mut self, token: &CancellationToken) -> Result<()> {
        if self.keep == RowRetention::Recent {
            self.keep = RowRetention::All;
        }
        while self.more.is_some() {
            self.pull(token).await?;
        }
        Ok(())
    }

    async fn forward(
        &mut self,
        count: u64,
        take: bool,
        token: &CancellationToken,
    ) -> Result<CursorMove> {
        let mut taken = Vec::new();
        let mut passed = 0;
        let mut bytes = 0;
        while passed < count {
            let Some(row) = self.next(token).await? else {
                break;
            };
            passed += 1;
            if take {
                bytes += row_bytes(&row);
                check_size(bytes)?;
                taken.push(row);
            }
        }
        Ok((passed, taken))
    }

    fn backward(&mut self, count: u64, take: bool) -> Result<CursorMove> {
        if count == 0 {
            return Ok((0, Vec::new()));
        }
        self.must_scroll()?;
        let passed = count.min(self.position.saturating_sub(1));
        let first = self.position.saturating_sub(1);
        let taken = if take {
            (0..passed)
                .filter_map(|back| self.buffered.get((first - back - 1) as usize).cloned())
                .collect()
        } else {
            Vec::new()
        };
        self.position = if passed == count {
            self.position - passed
        } else {
            0
        };
        Ok((passed, taken))
    }

    /// Returns the current row if the cursor is on a row.
    fn current(&mut self, take: bool) -> Result<CursorMove> {
        if take && self.position > 0 {
            self.must_scroll()?;
        }
        let on_row =
            self.position > 0 && self.position <= self.dropped + self.buffered.len() as u64;
        if !on_row || !take {
            return Ok((u64::from(on_row), Vec::new()));
        }
        let offset = (self.position - self.dropped - 1) as usize;
        Ok((1, self.buffered.get(offset).cloned().into_iter().collect()))
    }

    /// Moves to the next row and returns it, or moves to the end.
    async fn next(&mut self, token: &CancellationToken) -> Result<Option<Row>> {
        loop {
            let offset = (self.position - self.dropped) as usize;
            if offset < self.buffered.len() {
                self.position += 1;
                if self.keep != RowRetention::Nothing {
                    return Ok(self.buffered.get(offset).cloned());
                }
                let row = self.buffered.pop_front();
                self.dropped += 1;
                let hidden = row.iter().flatten().skip(self.width).cloned();
                self.last_hidden.splice(.., hidden);
                self.account(self.bytes - row.as_deref().map_or(0, row_bytes).min(self.bytes))?;
                return Ok(row);
            }
            if offset > self.buffered.len() {
                return Ok(None);
            }
            if self.more.is_none() {
                self.position += 1;
                return Ok(None);
            }
            self.pull(token).await?;
        }
    }

    /// Reads the next batch of rows into memory.
    async fn pull(&mut self, token: &CancellationToken) -> Result<()> {
        check_cancel(token)?;
        let batch = match &mut self.more {
            None => return Ok(()),
            Some(RowStream::Ready(rows)) => {
                let rows = std::mem::take(rows);
                self.more = None;
                rows
            }
            Some(RowStream::Flowing(batches)) => match batches.recv().await {
                Some(batch) => batch?,
                None => {
                    self.more = None;
                    return Ok(());
                }
            },
        };
        self.append(batch)
    }

    /// Adds rows after those in memory.
    pub(super) fn append(&mut self, batch: Vec<Row>) -> Result<()> {
        let bytes = batch.iter().map(|row| row_bytes(row)).sum::<usize>();
        self.buffered.extend(batch);
        let accounted = self.account(self.bytes + bytes);
        if self.keep == RowRetention::Recent && self.bytes > RECENT_BYTES_MAX {
            self.forget()?;
        }
        accounted?;
        check_size(self.budget.bytes.load(Ordering::Relaxed))
    }

    /// Drops the fetched rows, so that the cursor can no longer move backward.
    fn forget(&mut self) -> Result<()> {
        self.keep = RowRetention::Nothing;
        let passed = ((self.position - self.dropped) as usize).min(self.buffered.len());
        let bytes: usize = self
            .buffered
            .drain(..passed)
            .map(|row| row_bytes(&row))
            .sum();
        self.dropped += passed as u64;
        self.account(self.bytes - bytes.min(self.bytes))
    }

    fn must_scroll(&self) -> Result<()> {
        if self.keep != RowRetention::Nothing || self.position == 0 {
            return Ok(());
        }
        Err(Error::new(
            SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE,
            "cursor can only scan forward",
        )
        .hint("Declare it with SCROLL option to enable backward scan."))
    }

    /// Counts the kept rows. Fails with 53200 if they have grown beyond a limit.
    fn account(&mut self, bytes: usize) -> Result<()> {
        self.budget.bytes.fetch_add(bytes, Ordering::Relaxed);
        self.budget.bytes.fetch_sub(self.bytes, Ordering::Relaxed);
        self.bytes = bytes;
        self.reservation.resize(bytes)
    }
}

impl Drop for CursorRows {
    fn drop(&mut self) {
        // Counting less never fails.
        let _ = self.account(0);
    }
}

fn check_size(bytes: usize) -> Result<()> {
    if bytes <= HELD_BYTES_MAX {
        Ok(())
    } else {
        Err(Error::new(
            SqlState::PROGRAM_LIMIT_EXCEEDED,
            format!("cursors of a session hold at most {HELD_BYTES_MAX} bytes of rows"),
        ))
    }
}

/// Returns the approximate size of a row in memory.
fn row_bytes(row: &[Value]) -> usize {
    let behind = row.iter().map(value_bytes).sum::<usize>();
    std::mem::size_of::<Row>() + std::mem::size_of_val(row) + behind
}

fn value_bytes(value: &Value) -> usize {
    match value {
        Value::Text(text) | Value::Json(text) | Value::Jsonb(text) => text.len(),
        Value::Enum(text) | Value::Citext(text) | Value::AsciiCitext(text) => text.len(),
        Value::Bytes(bytes) => bytes.len(),
        Value::Numeric(_) => 32,
        Value::Array(array) => row_bytes(&array.values),
        Value::Record(values) | Value::Packed(_, values) => row_bytes(values),
        _ => 0,
    }
}

#[cfg(test)]
mod tests {
    use pyql_parser::command::FetchCount;

    use super::*;

    fn cursor(count: i64, keep: RowRetention) -> CursorRows {
        let rows = (1..=count).map(|n| vec![Value::Int(n)]).collect();
        CursorRows::new(RowStream::Ready(rows), 1, keep, CursorMemory::default())
    }

    fn shown((passed, rows): CursorMove) -> String {
        let numbers = rows.iter().map(|row| match row.as_slice() {
            [Value::Int(number)] => number.to_string(),
            other => format!("{other:?}"),
        });
        format!("{passed}:{}", numbers.collect::<Vec<_>>().join(","))
    }

    /// The expected values are the results of PostgreSQL 15 for a cursor over
    /// five rows.
    #[tokio::test]
    async fn scrolling() {
        use FetchCount as F;
        let token = CancellationToken::new();
        let walks: &[&[(F, &str)]] = &[
            &[
                (F::Rows(0), "0:"),
                (F::Rows(2), "2:1,2"),
                (F::Rows(0), "1:2"),
                (F::Rows(-1), "1:1"),
                (F::Rows(-1), "0:"),
                (F::Rows(1), "1:1"),
                (F::ALL, "4:2,3,4,5"),
                (F::Rows(0), "0:"),
                (F::Rows(1), "0:"),
                (F::Rows(-2), "2:5,4"),
                (F::BACKWARD_ALL, "3:3,2,1"),
                (F::Rows(1), "1:1"),
            ],
            &[
                (F::Absolute(3), "1:3"),
                (F::Absolute(1), "1:1"),
                (F::Absolute(-1), "1:5"),
                (F::Absolute(-5), "1:1"),
                (F::Absolute(-6), "0:"),
                (F::Rows(1), "1:1"),
                (F::Absolute(9), "0:"),
                (F::Rows(-1), "1:5"),
                (F::Absolute(0), "0:"),
                (F::Rows(1), "1:1"),
                (F::Absolute(5), "1:5"),
                (F::Rows(1), "0:"),
                (F::Absolute(5), "1:5"),
            ],
            &[
                (F::Relative(2), "1:2"),
                (F::Relative(0), "1:2"),
                (F::Relative(-1), "1:1"),
                (F::Relative(-1), "0:"),
                (F::Relative(6), "0:"),
                (F::Relative(-1), "1:5"),
                (F::Relative(i64::MAX), "0:"),
                (F::Relative(i64::MIN), "0:"),
                (F::Rows(i64::MIN), "0:"),
            ],
        ];
        for walk in walks {
            for keep in [RowRetention::All, RowRetention::Recent] {
                let mut rows = cursor(5, keep);
                for (step, expected) in *walk {
                    let passed = match *step {
                        F::Rows(count) => rows.step(count, true, &token).await,
                        F::Absolute(row_number) => rows.absolute(row_number, true, &token).await,
                        F::Relative(by) => rows.relative(by, true, &token).await,
                    };
                    assert_eq!(shown(passed.unwrap()), *expected, "{step:?} of {walk:?}");
                }
            }
        }
    }

    #[tokio::test]
    async fn forward_only() {
        let token = CancellationToken::new();
        let mut rows = cursor(5, RowRetention::Nothing);
        assert_eq!(shown(rows.step(-1, true, &token).await.unwrap()), "0:");
        assert_eq!(shown(rows.absolute(2, true, &token).await.unwrap()), "1:2");
        assert_eq!(shown(rows.step(0, false, &token).await.unwrap()), "1:");
        for (wrong, row_number) in [(-1, 1), (0, 2)] {
            let states = [
                rows.step(wrong, true, &token).await.unwrap_err().state(),
                rows.absolute(row_number, true, &token)
                    .await
                    .unwrap_err()
                    .state(),
            ];
            assert_eq!(states, [SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE; 2]);
        }
        assert_eq!(shown(rows.step(9, true, &token).await.unwrap()), "3:3,4,5");
        assert_eq!(rows.budget.bytes.load(Ordering::Relaxed), 0);
    }

    #[tokio::test]
    async fn held_rows_are_bounded() {
        let token = CancellationToken::new();
        let (sender, receiver) = mpsc::channel(1);
        let budget = CursorMemory::default();
        let mut rows = CursorRows::new(
            RowStream::Flowing(receiver),
            1,
            RowRetention::All,
            budget.clone(),
        );
        let text: Arc<str> = "x".repeat(RECENT_BYTES_MAX).into();
        let sending = async {
            while sender
                .send(Ok(vec![vec![Value::Text(text.clone())]]))
                .await
                .is_ok()
            {}
        };
        let failed = tokio::select! {
            failed = rows.take_in(&token) => failed.unwrap_err(),
            () = sending => panic!("nothing bounded it"),
        };
        assert_eq!(failed.state(), SqlState::PROGRAM_LIMIT_EXCEEDED);
        drop(rows);
        assert_eq!(budget.bytes.load(Ordering::Relaxed), 0);
    }
}
