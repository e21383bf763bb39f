//! The hash table of a join: rows as SQLite stores them, by their keys.

use std::collections::HashMap;

use foldhash::fast::RandomState;
use pyql_base::error::Result;
use pyql_types::Type;
use rusqlite::types::ValueRef;

use super::values;

/// The index of a row. The memory limit of a hash table keeps it within 32 bits.
pub(super) type RowNumber = u32;

/// The end of a list of rows.
const END: RowNumber = RowNumber::MAX;

#[derive(Default)]
pub(super) struct JoinTable {
    key_types: Vec<Type>,
    width: usize,
    /// The first and the last row with each key, for keys of one integer and for all others.
    by_integer: HashMap<i64, [RowNumber; 2], RandomState>,
    by_bytes: HashMap<Box<[u8]>, [RowNumber; 2], RandomState>,
    /// For each row the next one with the same key.
    next: Vec<RowNumber>,
    cells: Vec<Cell>,
    /// The contents of all texts and blobs.
    bytes: Vec<u8>,
}

#[derive(Clone, Copy)]
enum Cell {
    Null,
    Integer(i64),
    Real(f64),
    /// A length, and a position in [`JoinTable::bytes`].
    Text(u32, usize),
    Blob(u32, usize),
}

enum JoinKey<'a> {
    Integer(i64),
    Bytes(&'a [u8]),
}

impl JoinTable {
    pub(crate) fn new(key_types: Vec<Type>, width: usize) -> JoinTable {
        JoinTable {
            key_types,
            width,
            ..JoinTable::default()
        }
    }

    /// Adds a row, whose values follow those of its key. `buffer` is scratch space for the key.
    pub(crate) fn add<'v>(
        &mut self,
        mut values: impl Iterator<Item = ValueRef<'v>>,
        buffer: &mut Vec<u8>,
    ) -> Result<()> {
        let row = self.next.len() as RowNumber;
        let ends = match self.key(&mut values, buffer)? {
            // A FULL JOIN returns such a row, although no key finds it.
            None => &mut [row; 2],
            Some(JoinKey::Integer(key)) => self.by_integer.entry(key).or_insert([row; 2]),
            Some(JoinKey::Bytes(key)) => self.by_bytes.entry(key.into()).or_insert([row; 2]),
        };
        if let Some(next) = self
            .next
            .get_mut(std::mem::replace(&mut ends[1], row) as usize)
        {
            *next = row;
        }
        self.next.push(END);
        for value in values {
            let start = self.bytes.len();
            if let ValueRef::Text(bytes) | ValueRef::Blob(bytes) = value {
                self.bytes.extend_from_slice(bytes);
            }
            self.cells.push(match value {
                ValueRef::Null => Cell::Null,
                ValueRef::Integer(number) => Cell::Integer(number),
                ValueRef::Real(number) => Cell::Real(number),
                ValueRef::Text(bytes) => Cell::Text(bytes.len() as u32, start),
                ValueRef::Blob(bytes) => Cell::Blob(bytes.len() as u32, start),
            });
        }
        Ok(())
    }

    /// The first row with this key.
    pub(crate) fn find<'v>(
        &self,
        mut key: impl Iterator<Item = ValueRef<'v>>,
        buffer: &mut Vec<u8>,
    ) -> Result<Option<RowNumber>> {
        let ends = self.key(&mut key, buffer)?.and_then(|key| match key {
            JoinKey::Integer(key) => self.by_integer.get(&key),
            JoinKey::Bytes(key) => self.by_bytes.get(key),
        });
        Ok(ends.map(|[first, _]| *first))
    }

    /// The row with this number, if there are so many.
    pub(super) fn row(&self, number: RowNumber) -> Option<RowNumber> {
        self.next.get(number as usize).map(|_| number)
    }

    /// The next row with the same key.
    pub(super) fn after(&self, row: RowNumber) -> Option<RowNumber> {
        self.next
            .get(row as usize)
            .copied()
            .filter(|next| *next != END)
    }

    pub(crate) fn value(&self, row: RowNumber, column: usize) -> ValueRef<'_> {
        if column >= self.width {
            return ValueRef::Null;
        }
        let cell = self.cells.get(row as usize * self.width + column);
        let bytes = |length: u32, start: usize| &self.bytes[start..][..length as usize];
        match cell.copied() {
            None | Some(Cell::Null) => ValueRef::Null,
            Some(Cell::Integer(number)) => ValueRef::Integer(number),
            Some(Cell::Real(number)) => ValueRef::Real(number),
            Some(Cell::Text(length, start)) => ValueRef::Text(bytes(length, start)),
            Some(Cell::Blob(length, start)) => ValueRef::Blob(bytes(length, start)),
        }
    }

    /// Takes the values of a key. `None` if one is NULL, which equals nothing.
    fn key<'v, 'b>(
        &self,
        values: &mut impl Iterator<Item = ValueRef<'v>>,
        buffer: &'b mut Vec<u8>,
    ) -> Result<Option<JoinKey<'b>>> {
        buffer.clear();
        let mut has_null = false;
        for (ty, value) in self.key_types.iter().zip(values) {
            match value {
                ValueRef::Null => has_null = true,
                ValueRef::Integer(key) if self.key_types.len() == 1 && ty.is_integer() => {
                    return Ok(Some(JoinKey::Integer(key)));
                }
                _ => values::put_key(value, ty, buffer)?,
            }
        }
        Ok((!has_null).then_some(JoinKey::Bytes(buffer)))
    }
}
