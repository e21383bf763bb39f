//! Predicts the keys that a transaction will look up, so that one request can fetch many of them.
//!
//! Work that is done row by row knows its next rows: those of an INSERT, those for which triggers will
//! fire, or the parameters of pipelined statements. A [`Lookahead`] holds them. If a key that is
//! looked up occurs in the current row, the next rows probably have their keys in the same columns.
//! A key that occurs in no row may come from a sequence, and is predicted to count up.
//!
//! A wrong prediction only fetches rows that nobody reads. If two columns have the key, the first is
//! taken, and the first row in which they differ corrects that choice.

use std::collections::HashMap;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use pyql_types::id::{ObjectId, TableId};
use pyql_types::{Row, Value};

/// The maximum number of rows in a [`Lookahead`], and so of the keys in one prediction.
pub const LOOKAHEAD_ROWS: usize = 256;

/// A larger value is not expected to be a key, and is not kept.
const VALUE_BYTES_MAX: usize = 512;

/// The maximum number of predictions for one constraint from the same rows. It limits the waste
/// if they are all wrong.
const PREDICTIONS_MAX: usize = 8;

/// While a key keeps counting up, each prediction is this many times as long as the one before.
const RUN_GROWTH: usize = 8;

/// A table, and the unique or foreign key by which its rows are looked up.
pub type SearchId = (TableId, ObjectId);

/// The current row of a loop, and the rows that follow it.
#[derive(Default)]
pub struct Lookahead(Option<Arc<Window>>);

struct Window {
    rows: Vec<Row>,
    progress: Mutex<Progress>,
}

#[derive(Default)]
struct Progress {
    /// The position of the current row.
    position: usize,
    predictions: HashMap<SearchId, usize>,
}

impl Lookahead {
    /// Moves on to the next row. Returns `false` if the caller must [refill](Self::refill) the rows.
    pub fn advance(&mut self) -> bool {
        let Some(window) = &self.0 else {
            return false;
        };
        let mut progress = window.progress.lock();
        // The last row is refilled too, which tells whether more rows follow.
        let has_more = progress.position + 2 < window.rows.len();
        progress.position += usize::from(has_more);
        has_more
    }

    /// Starts again with the current row and those that follow it.
    pub fn refill(&mut self, rows: impl Iterator<Item = Row>) {
        let without_large = |mut row: Row| {
            let is_large = |value: &&mut Value| value.heap_bytes() > VALUE_BYTES_MAX;
            for value in row.iter_mut().filter(is_large) {
                *value = Value::Null;
            }
            row
        };
        let rows: Vec<Row> = rows.take(LOOKAHEAD_ROWS).map(without_large).collect();
        self.0 = (rows.len() > 1).then(|| {
            let progress = Mutex::default();
            Arc::new(Window { rows, progress })
        });
    }

    /// Whether no row is known to follow the current row.
    pub fn is_empty(&self) -> bool {
        self.0.is_none()
    }
}

impl Window {
    /// The current row, and at least one more.
    fn remaining(&self) -> &[Row] {
        &self.rows[self.progress.lock().position..]
    }

    /// Counts a prediction. Returns `false` if `limit` predictions were made before.
    fn take_turn(&self, search: SearchId, limit: usize) -> bool {
        let mut progress = self.progress.lock();
        let count = progress.predictions.entry(search).or_default();
        let is_allowed = *count < limit;
        *count += usize::from(is_allowed);
        is_allowed
    }

    /// The keys of the next rows, if a part of `key` is in a column whose values vary.
    fn next_keys(&self, key: &[Value]) -> Option<impl Iterator<Item = Row>> {
        let (current, next) = self.remaining().split_first()?;
        let column_of = |part: &Value| {
            let varies = |column: usize| next.iter().any(|row| row.get(column) != Some(part));
            (0..current.len()).find(|column| current[*column] == *part && varies(*column))
        };
        let columns: Vec<_> = key.iter().map(column_of).collect();
        if columns.iter().all(Option::is_none) {
            return None;
        }
        Some(next.iter().filter_map(move |row| {
            let part = |(column, same): (&Option<usize>, &Value)| match column {
                Some(column) => row.get(*column).cloned(),
                None => Some(same.clone()),
            };
            columns.iter().zip(key).map(part).collect()
        }))
    }
}

/// What a transaction knows about the keys that it will look up.
#[derive(Default)]
pub struct KeyPredictor {
    /// The rows of the running loops, the innermost last.
    windows: Vec<Weak<Window>>,
    /// For each search, the number in its last missing key, and how many more were predicted.
    runs: HashMap<SearchId, (i64, usize)>,
}

impl KeyPredictor {
    /// Predicts from the rows of a loop, until they are refilled or dropped.
    pub fn follow(&mut self, lookahead: &Lookahead) {
        self.windows.retain(|window| window.strong_count() > 0);
        if let Some(window) = lookahead.0.as_ref().map(Arc::downgrade)
            && !self.windows.iter().any(|known| known.ptr_eq(&window))
        {
            self.windows.push(window);
        }
    }

    /// Whether a loop has rows to come.
    pub fn expects_more(&self) -> bool {
        self.windows.iter().any(|window| window.strong_count() > 0)
    }

    /// Predicts the keys that follow `key` from the rows to come. Unless the key `is_missing` itself,
    /// the same rows give only one prediction.
    pub fn by_rows(&self, search: SearchId, key: &[Value], is_missing: bool) -> Vec<Row> {
        let limit = if is_missing { PREDICTIONS_MAX } else { 1 };
        for window in self.windows.iter().rev().filter_map(Weak::upgrade) {
            if let Some(keys) = window.next_keys(key)
                && window.take_turn(search, limit)
            {
                return keys.collect();
            }
        }
        Vec::new()
    }

    /// Predicts that the last part of a missing key counts up, if rows are to come or it has just done so.
    pub fn by_counting(&mut self, search: SearchId, key: &[Value]) -> Vec<Row> {
        let Some((&Value::Int(number), prefix)) = key.split_last() else {
            return Vec::new();
        };

        // Other sessions may have drawn some numbers in between.
        let mut length = match self.runs.get(&search) {
            Some(&(last, length))
                if number > last && number.abs_diff(last) <= (length + LOOKAHEAD_ROWS) as u64 =>
            {
                length.max(1) * RUN_GROWTH
            }
            _ => 0,
        };
        for window in self.windows.iter().filter_map(Weak::upgrade) {
            if window.take_turn(search, 1) {
                length = length.max(window.remaining().len() - 1);
            }
        }
        let length = length.min(LOOKAHEAD_ROWS - 1);
        self.runs.insert(search, (number, length));

        let numbers = (1..=length as i64).map_while(|step| number.checked_add(step));
        numbers
            .map(|next| [prefix, &[Value::Int(next)]].concat())
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SEARCH: SearchId = (TableId(1), ObjectId(0));

    fn rows<const WIDTH: usize>(numbers: &[[i64; WIDTH]]) -> Vec<Row> {
        let row = |row: &[i64; WIDTH]| row.map(Value::Int).to_vec();
        numbers.iter().map(row).collect()
    }

    #[test]
    fn keys_come_from_the_columns_that_have_the_current_key() {
        let mut lookahead = Lookahead::default();
        lookahead.refill(rows(&[[1, 1, 1], [1, 2, 5], [1, 3, 6], [1, 4, 7]]).into_iter());
        let mut predictor = KeyPredictor::default();
        predictor.follow(&lookahead);
        let predict = |key| predictor.by_rows(SEARCH, &rows(&[key])[0], true);
        assert_eq!(predict([9, 1]), rows(&[[9, 2], [9, 3], [9, 4]]));
        assert!(lookahead.advance());
        assert_eq!(predict([9, 5]), rows(&[[9, 6], [9, 7]]));
        assert!(predict([9, 9]).is_empty());

        let useful = (0..100).take_while(|_| !predict([9, 5]).is_empty());
        assert_eq!(useful.count(), PREDICTIONS_MAX - 2);
        drop(lookahead);
        assert!(!predictor.expects_more());
    }

    #[test]
    fn predictions_grow_while_a_key_counts_up() {
        let mut predictor = KeyPredictor::default();
        let mut length = |number| predictor.by_counting(SEARCH, &[Value::Int(number)]).len();
        let numbers = [1, 2, 11, 80, 340, 9000, 20, i64::MAX - 2, i64::MAX - 1];
        assert_eq!(numbers.map(&mut length), [0, 8, 64, 255, 255, 0, 0, 0, 1]);
    }
}
