//! Samples a B-tree by reading a bounded number of its pages, however large it is.
//!
//! The tree is descended level by level, and of each level an even choice of pages is kept.

use rusqlite::Connection;
use rusqlite::types::Value as SqlValue;

use crate::page::{DEPTH_MAX, INDEX_INTERIOR, INDEX_LEAF, Page, TABLE_INTERIOR, TABLE_LEAF};

/// The estimated size of a table, and the keys of some rows in their order.
#[derive(Default)]
pub(crate) struct TreeSample {
    pub(crate) rows: f64,
    /// The rows of a WITHOUT ROWID table that have overflow pages.
    pub(crate) overflowing_rows: f64,
    /// Without the overflow pages of long rows.
    pub(crate) bytes: f64,
    pub(crate) keys: Vec<Vec<SqlValue>>,
}

/// Samples up to `count` rows, whose keys have `width` values. `None` if a page cannot be read.
pub(crate) fn sample(
    connection: &Connection,
    root: u32,
    width: usize,
    count: usize,
) -> Option<TreeSample> {
    let read = |number| Page::read(connection, number).ok();
    let usable_size = read(1)?.usable_size()?;
    let mut found = TreeSample::default();
    let mut level = vec![root];
    // The number of pages for which each one of this level stands.
    let mut weight = 1.0;
    for _ in 0..DEPTH_MAX {
        let mut children = Vec::new();
        let mut rows = Vec::new();
        for number in level {
            let page = read(number)?;
            let kind = page.kind()?;
            let cells = page.cells()?;
            found.bytes += weight * page.size() as f64;
            if kind != TABLE_INTERIOR {
                found.rows += weight * f64::from(cells);
            }
            if kind == INDEX_LEAF {
                let overflowing = (0..cells).filter(|cell| page.overflows(*cell, usable_size));
                found.overflowing_rows += weight * overflowing.count() as f64;
            }
            match kind {
                INDEX_LEAF | TABLE_LEAF => rows.extend((0..cells).map(|cell| (number, cell))),
                INDEX_INTERIOR | TABLE_INTERIOR => children.extend(page.children()?),
                _ => return None,
            }
        }
        if children.is_empty() {
            for (number, cell) in spread(&rows, if width > 0 { count } else { 0 }) {
                found
                    .keys
                    .extend(read(number)?.key(cell, width, usable_size));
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
        let [start, end] = [part, part + 1].map(|boundary| boundary * items.len() / count);
        let random = xxhash_rust::xxh3::xxh3_64_with_seed(&part.to_le_bytes(), items.len() as u64);
        items[start + random as usize % (end - start)]
    };
    (0..count).map(choose).collect()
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
            assert!((85..115).contains(&numbers.iter().filter(|number| **number > 15_000).count()));
            assert!((75..125).contains(&numbers.iter().filter(|number| *number % 4 == 0).count()));
        }
    }
}
