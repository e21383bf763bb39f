//! Samples a B-tree by reading a bounded number of its pages, however large it is.
//!
//! The tree is descended level by level, and of each level an even choice of pages is kept. Source
//! of the layout: "Database File Format" of SQLite, sections 1.6 and 2.1.

use rusqlite::Connection;
use rusqlite::types::Value as SqlValue;

/// SQLite's own limit for the depth of a B-tree.
const DEPTH_MAX: usize = 20;

/// The first byte of each kind of page. A table without a rowid has those of an index.
const INDEX_INTERIOR: u8 = 2;
const TABLE_INTERIOR: u8 = 5;
const INDEX_LEAF: u8 = 10;
const TABLE_LEAF: u8 = 13;

/// The estimated size of a table, and the keys of some rows in their order.
#[derive(Default)]
pub(super) struct TreeSample {
    pub(super) rows: f64,
    /// Without the overflow pages of long rows.
    pub(super) bytes: f64,
    pub(super) keys: Vec<Vec<SqlValue>>,
}

/// Samples up to `count` rows, whose keys have `width` values. `None` if a page cannot be read.
pub(super) fn sample(
    connection: &Connection,
    root: u32,
    width: usize,
    count: usize,
) -> Option<TreeSample> {
    let sql = "SELECT data FROM sqlite_dbpage WHERE pgno = ?";
    let mut statement = connection.prepare_cached(sql).ok()?;
    let mut read = |number: u32| {
        statement
            .query_row([number], |row| row.get(0).map(Page))
            .ok()
    };
    let mut found = TreeSample::default();
    let mut level = vec![root];
    // The number of pages for which each one of this level stands.
    let mut weight = 1.0;
    for _ in 0..DEPTH_MAX {
        let mut children = Vec::new();
        let mut rows = Vec::new();
        for number in level {
            let page = read(number)?;
            let (kind, cells) = (page.kind()?, page.cells()?);
            found.bytes += weight * page.0.len() as f64;
            if kind != TABLE_INTERIOR {
                found.rows += weight * f64::from(cells);
            }
            match kind {
                INDEX_LEAF | TABLE_LEAF => rows.extend((0..cells).map(|cell| (number, cell))),
                INDEX_INTERIOR | TABLE_INTERIOR => children.extend(page.children()?),
                _ => return None,
            }
        }
        if children.is_empty() {
            for (number, cell) in spread(&rows, if width > 0 { count } else { 0 }) {
                found.keys.extend(read(number)?.key(cell, width));
            }
            return Some(found);
        }
        level = spread(&children, count);
        weight *= children.len() as f64 / level.len() as f64;
    }
    None
}

/// Chooses one item from each of `count` equal parts. Its place in the part varies, or else values
/// that repeat at intervals would be chosen always or never.
fn spread<T: Copy>(items: &[T], count: usize) -> Vec<T> {
    let count = count.min(items.len());
    let choose = |part: usize| {
        let [start, end] = [part, part + 1].map(|it| it * items.len() / count);
        let random = xxhash_rust::xxh3::xxh3_64_with_seed(&part.to_le_bytes(), items.len() as u64);
        items[start + random as usize % (end - start)]
    };
    (0..count).map(choose).collect()
}

struct Page(Vec<u8>);

impl Page {
    fn bytes<const N: usize>(&self, offset: usize) -> Option<[u8; N]> {
        self.0.get(offset..)?.first_chunk().copied()
    }

    fn kind(&self) -> Option<u8> {
        self.0.first().copied()
    }

    fn cells(&self) -> Option<u16> {
        self.bytes(3).map(u16::from_be_bytes)
    }

    /// The offset of a cell, from the list after a header of this length.
    fn offset(&self, header: usize, cell: u16) -> Option<usize> {
        Some(u16::from_be_bytes(self.bytes(header + 2 * usize::from(cell))?).into())
    }

    fn children(&self) -> Option<Vec<u32>> {
        // The header has the rightmost one.
        let offsets = (0..self.cells()?)
            .map(|it| self.offset(12, it))
            .chain([Some(8)]);
        offsets
            .map(|it| self.bytes(it?).map(u32::from_be_bytes))
            .collect()
    }

    /// The key in a cell of a leaf; `None` if it continues on an overflow page.
    fn key(&self, cell: u16, width: usize) -> Option<Vec<SqlValue>> {
        let mut rest = self.0.get(self.offset(8, cell)?..)?;
        let length = varint(&mut rest)? as usize;
        if self.kind()? == TABLE_LEAF {
            return Some(vec![SqlValue::Integer(varint(&mut rest)? as i64)]);
        }
        let size = self.0.len();
        let [least, most] = [32, 64].map(|part| (size - 12) * part / 255 - 23);
        let spilled = least + length.saturating_sub(least) % (size - 4);
        let local = [length, spilled, least]
            .into_iter()
            .find(|it| *it <= most)?;
        let record = rest.get(..local)?;
        let mut header = record;
        let mut body = record.get(varint(&mut header)? as usize..)?;
        (0..width)
            .map(|_| field(varint(&mut header)?, &mut body))
            .collect()
    }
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
            SqlValue::Integer(bytes.iter().fold(sign, |all, it| all << 8 | i64::from(*it)))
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
    fn samples_are_spread_over_tables_with_any_key() {
        for (definition, width, search) in [
            ("(a INTEGER PRIMARY KEY, b, c, n, long)", 1, "a = ?"),
            (
                "(a, b, c, n, long, PRIMARY KEY (b, a, c)) WITHOUT ROWID",
                3,
                "(b, a, c) = (?, ?, ?)",
            ),
        ] {
            let connection = Connection::open_in_memory().unwrap();
            let fill = format!(
                "PRAGMA page_size = 1024; CREATE TABLE t {definition};
                 WITH RECURSIVE s(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM s WHERE n < 20000)
                 INSERT INTO t SELECT n * n * n - 5000000000, 'k' || n, n / 3.0, n, zeroblob(n % 17 * 15) FROM s"
            );
            connection.execute_batch(&fill).unwrap();
            let found = sample(&connection, 2, width, 400).unwrap();
            assert!((19_000.0..21_000.0).contains(&found.rows), "{}", found.rows);
            let sql = format!("SELECT n FROM t WHERE {search}");
            let number = |key| {
                connection
                    .query_row(&sql, rusqlite::params_from_iter(key), |row| row.get(0))
                    .unwrap()
            };
            let numbers: Vec<i64> = found.keys.iter().map(number).collect();
            assert_eq!(numbers.len(), 400);
            assert!((85..115).contains(&numbers.iter().filter(|it| **it > 15_000).count()));
            assert!((75..125).contains(&numbers.iter().filter(|it| *it % 4 == 0).count()));
        }
    }

    #[test]
    fn damaged_pages_cause_no_panic() {
        for seed in 0..2000_u64 {
            let byte =
                |at: u64| xxhash_rust::xxh3::xxh3_64_with_seed(&at.to_le_bytes(), seed) as u8;
            let mut page = Page((0..512).map(byte).collect());
            page.0[8] %= 2;
            let _ = (page.children(), page.key(0, 3));
        }
    }
}
