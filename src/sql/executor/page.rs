//! Reads the pages of a B-tree.
//!
//! Source of the layout: "Database File Format" of SQLite, sections 1.6 and 2.1.

use rusqlite::Connection;
use rusqlite::types::Value as SqlValue;

/// SQLite's own limit for the depth of a B-tree.
pub const DEPTH_MAX: usize = 20;

/// The first byte of each kind of page. A table without a rowid has those of an index.
pub(crate) const INDEX_INTERIOR: u8 = 2;
pub(crate) const TABLE_INTERIOR: u8 = 5;
pub(crate) const INDEX_LEAF: u8 = 10;
pub(crate) const TABLE_LEAF: u8 = 13;

/// The bytes of one B-tree page of a SQLite file.
pub struct Page(Vec<u8>);

impl Page {
    /// Reads a page as the connection's transaction sees it.
    pub fn read(connection: &Connection, number: u32) -> rusqlite::Result<Page> {
        let sql = "SELECT data FROM sqlite_dbpage WHERE pgno = ?";
        let mut statement = connection.prepare_cached(sql)?;
        statement.query_row([number], |row| row.get(0).map(Page))
    }

    /// Whether the page has child pages, and so is not a leaf.
    pub fn is_interior(&self) -> bool {
        matches!(self.kind(), Some(INDEX_INTERIOR | TABLE_INTERIOR))
    }

    /// Whether the page belongs to a table with a rowid.
    pub fn has_rowids(&self) -> bool {
        matches!(self.kind(), Some(TABLE_INTERIOR | TABLE_LEAF))
    }

    /// The size of each page without its checksum, if this is the first page of a file.
    pub(crate) fn usable_size(&self) -> Option<usize> {
        self.0.len().checked_sub((*self.0.get(20)?).into())
    }

    /// Whether a cell in a leaf of an index continues on an overflow page.
    pub(crate) fn overflows(&self, cell: u16, usable_size: usize) -> bool {
        let length = || varint(&mut self.0.get(self.offset(8, cell)?..)?);
        length().is_some_and(|length| length as usize > local_bytes(usable_size)[1])
    }

    pub(crate) fn size(&self) -> usize {
        self.0.len()
    }

    fn bytes<const N: usize>(&self, offset: usize) -> Option<[u8; N]> {
        self.0.get(offset..)?.first_chunk().copied()
    }

    pub(crate) fn kind(&self) -> Option<u8> {
        self.0.first().copied()
    }

    pub(crate) fn cells(&self) -> Option<u16> {
        self.bytes(3).map(u16::from_be_bytes)
    }

    /// The offset of a cell, from the list after a header of this length.
    fn offset(&self, header: usize, cell: u16) -> Option<usize> {
        Some(u16::from_be_bytes(self.bytes(header + 2 * usize::from(cell))?).into())
    }

    /// The pages below an interior one, in their order.
    pub fn children(&self) -> Option<Vec<u32>> {
        // The header has the rightmost one.
        let offsets = (0..self.cells()?)
            .map(|cell| self.offset(12, cell))
            .chain([Some(8)]);
        offsets
            .map(|offset| self.bytes(offset?).map(u32::from_be_bytes))
            .collect()
    }

    /// The key in a cell of a leaf; `None` if it continues on an overflow page.
    pub(crate) fn key(&self, cell: u16, width: usize, usable_size: usize) -> Option<Vec<SqlValue>> {
        let mut rest = self.0.get(self.offset(8, cell)?..)?;
        let length = varint(&mut rest)? as usize;
        if self.kind()? == TABLE_LEAF {
            return Some(vec![SqlValue::Integer(varint(&mut rest)? as i64)]);
        }
        let [least, most] = local_bytes(usable_size);
        let spilled = least + length.saturating_sub(least) % (usable_size - 4);
        let local = [length, spilled, least]
            .into_iter()
            .find(|size| *size <= most)?;
        let record = rest.get(..local)?;
        let mut header = record;
        let mut body = record.get(varint(&mut header)? as usize..)?;
        (0..width)
            .map(|_| field(varint(&mut header)?, &mut body))
            .collect()
    }
}

/// The least and the greatest part of a record that stays on a page of an index.
fn local_bytes(usable_size: usize) -> [usize; 2] {
    [32, 64].map(|part| (usable_size - 12) * part / 255 - 23)
}

fn varint(bytes: &mut &[u8]) -> Option<u64> {
    let mut number = 0;
    for _ in 0..8 {
        let byte = *bytes.split_off_first()?;
        number = number << 7 | u64::from(byte & 0x7f);
        if byte < 0x80 {
            return Some(number);
        }
    }
    Some(number << 8 | u64::from(*bytes.split_off_first()?))
}

/// Takes the value of a serial type from the body of a record.
fn field(serial: u64, body: &mut &[u8]) -> Option<SqlValue> {
    let length = match serial {
        1..=4 => serial,
        5 => 6,
        6 | 7 => 8,
        8 | 9 => return Some(SqlValue::Integer(serial as i64 - 8)),
        _ => serial.checked_sub(12)? / 2,
    };
    let bytes = body.split_off(..length as usize)?;
    Some(match serial {
        ..=6 => {
            let sign = -i64::from(bytes[0] >> 7);
            SqlValue::Integer(
                bytes
                    .iter()
                    .fold(sign, |all, byte| all << 8 | i64::from(*byte)),
            )
        }
        7 => SqlValue::Real(f64::from_be_bytes(*bytes.first_chunk()?)),
        _ if serial.is_multiple_of(2) => SqlValue::Blob(bytes.to_vec()),
        _ => SqlValue::Text(String::from_utf8(bytes.to_vec()).ok()?),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn damaged_pages_cause_no_panic() {
        for seed in 0..2000_u64 {
            let byte =
                |at: u64| xxhash_rust::xxh3::xxh3_64_with_seed(&at.to_le_bytes(), seed) as u8;
            let mut page = Page((0..512).map(byte).collect());
            page.0[8] %= 2;
            let _ = (page.children(), page.key(0, 3, 512), page.overflows(0, 512));
        }
    }
}
