//! The rows of one table that a transaction has written, indexed for one query by the columns that
//! it searches. Without that a join of such rows would compare each with each.

use std::collections::HashMap;
use std::rc::Rc;

use pyql_base::error::Result;
use pyql_base::limits;
use pyql_types::overlay::KeyRange;
use pyql_types::{Row, Value};
use rusqlite::types::ValueRef;

use super::values;

/// The work units charged for each row that is indexed.
const ROW_UNITS: usize = 16;

/// The numbers of the rows by a hash of their searched values.
type RowIndex = HashMap<u64, Rc<Vec<usize>>>;

#[derive(Default)]
pub(super) struct WrittenRows {
    /// `None` until all are needed, or searches have visited as many rows.
    rows: Option<Rc<Vec<Row>>>,
    visited: usize,
    /// By the positions of their columns.
    indexes: HashMap<Vec<usize>, RowIndex>,
}

/// Some rows of a list, in its order.
#[derive(Default)]
pub(super) struct Selection {
    rows: Rc<Vec<Row>>,
    /// `None` for all.
    numbers: Option<Rc<Vec<usize>>>,
}

impl WrittenRows {
    /// Like [`WrittenRows::find`], but the rows always have their numbers in `all`.
    pub(super) fn find_among(
        &mut self,
        all: &[Row],
        equal: &[(usize, Value)],
    ) -> Result<Selection> {
        self.find(equal, 0, |_| Ok((0, all.to_vec())))
    }

    /// Returns at least the rows in which SQLite finds these values at these positions. `list`
    /// runs such a search on all `count` rows, and also returns how many rows it has visited.
    pub(super) fn find(
        &mut self,
        equal: &[(usize, Value)],
        count: usize,
        list: impl FnOnce(&[(usize, Value)]) -> Result<(usize, Vec<Row>)>,
    ) -> Result<Selection> {
        let columns: Vec<_> = equal.iter().map(|condition| condition.0).collect();
        let (wanted, key_of) = keys(equal);
        let rows = match &self.rows {
            Some(rows) => rows.clone(),
            None if !equal.is_empty() && self.visited < count => {
                let (visited, rows) = list(equal)?;
                self.visited += visited;
                return Ok(Selection::all(rows));
            }
            None => self.rows.insert(Rc::new(list(&[])?.1)).clone(),
        };
        if equal.is_empty() {
            return Ok(Selection {
                rows,
                numbers: None,
            });
        }
        if !self.indexes.contains_key(&columns) {
            let mut index = RowIndex::new();
            for (number, row) in rows.iter().enumerate() {
                limits::spend(ROW_UNITS)?;
                Rc::make_mut(index.entry(key_of(row)).or_default()).push(number);
            }
            self.indexes.insert(columns.clone(), index);
        }
        let numbers = self.indexes[&columns].get(&wanted);
        Ok(Selection {
            rows,
            numbers: Some(numbers.cloned().unwrap_or_default()),
        })
    }
}

impl Selection {
    pub(super) fn all(rows: Vec<Row>) -> Selection {
        Selection {
            rows: Rc::new(rows),
            numbers: None,
        }
    }

    /// Keeps the rows with an integer in `range` at a position, by which the list must be sorted.
    pub(super) fn within(mut self, position: usize, [least, most]: KeyRange) -> Selection {
        if self.numbers.is_none() {
            let is_below = |row: &Row, end| matches!(row[position], Value::Int(integer) if i128::from(integer) < end);
            let [start, end] = [least.into(), i128::from(most) + 1]
                .map(|end| self.rows.partition_point(|row| is_below(row, end)));
            self.numbers = Some(Rc::new((start..end).collect::<Vec<_>>()));
        }
        self
    }

    /// The selected row at a position, and its number in the list.
    pub(super) fn get(&self, position: usize) -> Option<(usize, &Row)> {
        let number = match &self.numbers {
            Some(numbers) => *numbers.get(position)?,
            None => position,
        };
        Some((number, self.rows.get(number)?))
    }
}

/// Returns a test that passes at least the rows in which SQLite finds these values.
pub(super) fn matcher(equal: &[(usize, Value)]) -> impl Fn(&Row) -> bool {
    let (wanted, key_of) = keys(equal);
    move |row| key_of(row) == wanted
}

/// The hash of the searched values, and a function that hashes the same columns of a row.
fn keys(equal: &[(usize, Value)]) -> (u64, impl Fn(&Row) -> u64) {
    let key_of = move |row: &Row| hash(equal.iter().filter_map(|equality| row.get(equality.0)));
    (hash(equal.iter().map(|equality| &equality.1)), key_of)
}

/// A hash that is the same for values whose stored forms SQLite finds equal without a collation.
fn hash<'v>(searched: impl Iterator<Item = &'v Value>) -> u64 {
    searched.fold(0, |seed, value| {
        let of_bytes = |bytes: &[u8]| xxhash_rust::xxh3::xxh3_64_with_seed(bytes, seed);
        match values::encode(value).as_stored() {
            ValueRef::Null => seed,
            ValueRef::Integer(number) => of_bytes(&number.to_le_bytes()),
            ValueRef::Real(number) if number.fract() == 0.0 => {
                of_bytes(&(number as i64).to_le_bytes())
            }
            ValueRef::Real(number) => of_bytes(&number.to_le_bytes()),
            ValueRef::Text(bytes) | ValueRef::Blob(bytes) => of_bytes(bytes),
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_search_finds_only_its_rows() {
        let row = |number: i32| {
            vec![
                Value::Int((number % 3).into()),
                Value::Float(f64::from(number / 4) / 2.0),
            ]
        };
        let mut written = WrittenRows::default();
        let mut find = |equal: &[_]| {
            let found = written
                .find(equal, 8, |equal| {
                    Ok((8, (0..8).map(row).filter(matcher(equal)).collect()))
                })
                .unwrap();
            (0..)
                .map_while(|position| Some(found.get(position)?.0))
                .collect::<Vec<_>>()
        };
        assert_eq!(find(&[(0, Value::Int(2))]).len(), 2);
        assert_eq!(find(&[]).len(), 8);
        assert_eq!(find(&[(0, Value::Int(1))]), [1, 4, 7]);
        assert_eq!(find(&[(1, Value::Float(-0.0)), (0, Value::Int(0))]), [0, 3]);
        assert!(find(&[(0, Value::Int(3))]).is_empty());
    }
}
