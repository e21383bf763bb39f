//! Measures tables and indexes by their pages, which SQLite lists in its table `dbstat`.
//!
//! SQLite's virtual tables are found in any schema. In `temp`, no table of a user can hide them.

use std::sync::Arc;

use pyql_base::error::{Error, Result, SqlState};
use pyql_base::limits;
use pyql_catalog::schema::{Schema, Table};
use pyql_expression::monitor::Stored;
use pyql_types::id::TableId;
use rusqlite::{Connection, OptionalExtension};

use super::connections::Connections;
use crate::layout::{index_name, key_index_name, side_table_name};
use crate::statistics::pages;

/// The number of pages that an estimate reads on each level of a B-tree.
const SAMPLED_PAGES: usize = 256;

/// The work units charged for each page.
const UNITS_PER_PAGE: usize = 2_000;

/// The query for the pages of a B-tree. The interior pages of a rowid table hold no payload.
const PAGES: &str =
    "SELECT pgsize, iif(pagetype = 'leaf' OR pagetype = 'internal' AND payload > 0, ncell, 0)
    FROM temp.dbstat('main') WHERE name = ?";

/// The approximate size of a table or an index.
#[derive(Clone, Copy, Debug, Default)]
pub struct SizeEstimate {
    /// The space that its pages take.
    pub bytes: u64,
    /// The number of rows or index entries.
    pub rows: u64,
}

/// The size of a database file.
pub struct FileSize {
    /// The size of all pages, including the free pages.
    pub bytes: u64,
    /// The size of the free pages.
    pub free_bytes: u64,
}

impl FileSize {
    /// Reads the page counts from the header of the file.
    pub fn of(connection: &Connection) -> rusqlite::Result<FileSize> {
        let sql = "SELECT page_count * page_size, freelist_count * page_size
            FROM temp.pragma_page_count, temp.pragma_freelist_count, temp.pragma_page_size";
        connection.prepare_cached(sql)?.query_row([], |row| {
            Ok(FileSize {
                bytes: row.get::<_, i64>(0)?.unsigned_abs(),
                free_bytes: row.get::<_, i64>(1)?.unsigned_abs(),
            })
        })
    }
}

/// Measures a table or index by reading all its pages. One that the file lacks has size zero.
pub fn measure(
    connections: &Arc<Connections>,
    schema: &Schema,
    stored: Stored,
) -> Result<SizeEstimate> {
    limits::scope::check()?;
    let borrowed = connections
        .borrow()
        .map_err(|_| failed("it cannot be opened"))?;
    borrowed
        .end_snapshot()
        .map_err(|_| failed("it cannot be read"))?;
    let connection = borrowed.connection();
    let mut size = SizeEstimate::default();
    match stored {
        Stored::Database(_) => size.bytes = FileSize::of(connection).map_err(failed)?.bytes,
        Stored::FreePages => size.bytes = FileSize::of(connection).map_err(failed)?.free_bytes,
        Stored::Index(id) => {
            add_pages(connection, &index_name(id), &mut size)?;
            add_pages(connection, &side_table_name(id), &mut size)?;
            add_pages(
                connection,
                &Table::storage_name_by_id(TableId(id.0)),
                &mut size,
            )?;
        }
        Stored::SampledTable(id) => {
            if let Some(table) = schema.table(id) {
                size = sample(connection, &table.storage_name())?;
            }
        }
        Stored::Table(id) => {
            if let Some(table) = schema.table(id) {
                // The key counts as a part of the table in both layouts.
                add_pages(connection, &key_index_name(table), &mut size)?;
                size.rows = 0;
                add_pages(connection, &table.storage_name(), &mut size)?;
            }
        }
    }
    Ok(size)
}

/// Estimates the size of a table from the pages between its root and its first row. `None` if the
/// file does not have it.
pub fn estimate_named(connection: &Connection, name: &str) -> Option<SizeEstimate> {
    let sql = "SELECT pagetype, ncell, pgsize FROM temp.dbstat('main') WHERE name = ?";
    let mut statement = connection.prepare_cached(sql).ok()?;
    let mut pages = statement.query([name]).ok()?;
    let mut leaves = 1_u32;
    loop {
        let page = pages.next().ok()??;
        let cells: u32 = page.get(1).ok()?;
        let bytes: u32 = page.get(2).ok()?;
        match page.get_ref(0).ok()?.as_str().ok()? {
            "internal" => leaves = leaves.saturating_mul(cells + 1),
            "leaf" => {
                let [rows, bytes] =
                    [cells, bytes].map(|count| u64::from(count) * u64::from(leaves));
                return Some(SizeEstimate { bytes, rows });
            }
            _ => {}
        }
    }
}

/// Estimates the share of a WITHOUT ROWID table's rows that have overflow pages, from a few pages.
pub fn overflowing_share(connection: &Connection, root: u32) -> Option<f64> {
    let tree = pages::sample(connection, root, 0, SAMPLED_PAGES / 8)?;
    Some(tree.overflowing_rows / tree.rows.max(1.0))
}

fn sample(connection: &Connection, name: &str) -> Result<SizeEstimate> {
    let sql = "SELECT rootpage FROM sqlite_schema WHERE type = 'table' AND name = ? COLLATE NOCASE";
    // All pages are read while this query is open, so that they come from one snapshot.
    let read =
        |row: &rusqlite::Row<'_>| Ok(pages::sample(connection, row.get(0)?, 0, SAMPLED_PAGES));
    let found = connection.query_row(sql, [name], read).optional();
    // The replica may not have applied the creation of the table yet.
    let Some(tree) = found.map_err(failed)? else {
        return Ok(SizeEstimate::default());
    };
    let tree = tree.ok_or_else(|| failed("a page cannot be read"))?;
    limits::spend(UNITS_PER_PAGE * SAMPLED_PAGES.min(tree.rows as usize))?;
    Ok(SizeEstimate {
        bytes: tree.bytes as u64,
        rows: tree.rows.round() as u64,
    })
}

fn add_pages(connection: &Connection, name: &str, size: &mut SizeEstimate) -> Result<()> {
    let mut statement = connection.prepare_cached(PAGES).map_err(failed)?;
    let mut pages = statement.query([name]).map_err(failed)?;
    while let Some(page) = pages.next().map_err(failed)? {
        limits::spend(UNITS_PER_PAGE)?;
        let number = |position| page.get::<_, i64>(position).map_err(failed);
        size.bytes += number(0)? as u64;
        size.rows += number(1)? as u64;
    }
    Ok(())
}

/// SQLite is interrupted when a statement is cancelled, or must start again on a dedicated thread.
/// That is no failure of the replica, so it is not logged.
fn failed(cause: impl std::fmt::Display) -> Error {
    if let Err(interruption) = limits::scope::check() {
        return interruption;
    }
    Error::of_engine(
        SqlState::CANNOT_CONNECT_NOW,
        "the size of a table or database cannot be read from its replica",
        cause,
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_table_has_size_zero() {
        let connection = Connection::open_in_memory().unwrap();
        assert_eq!(sample(&connection, "t").unwrap().bytes, 0);
    }

    #[test]
    fn interrupted_measurement_is_no_failure_of_the_replica() {
        let mut connection = Connection::open_in_memory().unwrap();
        connection.execute_batch("CREATE TABLE t (a)").unwrap();
        let stop = || limits::scope::check().is_err();
        connection.progress_handler(1, Some(stop)).unwrap();
        let _brief = limits::scope::enter_brief(1);
        let interruption = limits::spend(UNITS_PER_PAGE).unwrap_err();
        let error = sample(&connection, "t").unwrap_err();
        assert_eq!(error.message(), interruption.message());
    }
}
