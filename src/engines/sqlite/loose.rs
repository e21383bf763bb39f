//! Loose trees: B-trees in the file of an embedded replica that belong to no table or index.
//!
//! SQLite reads all pages of a tree to free them. TRUNCATE and DROP therefore exchange a large tree
//! for an empty one, and the writer [sweeps](sweep) the old one between deliveries. An index that
//! is being [built](crate::build) also consists of loose trees.
//!
//! Each is declared as a table, so that it is found after a restart and in a copy. Its contents
//! need not match that declaration, and `PRAGMA integrity_check` may complain about it.

use pyql_catalog::schema::Table;
use pyql_engine::StorageError;
use pyql_executor::layout::{index_name, key_index_name, side_table_name};
use pyql_executor::page::{DEPTH_MAX, Page};
use pyql_types::id::{ObjectId, TableId};
use rusqlite::params;

use crate::apply::ApplyConnection;
use crate::definitions;

/// The names of loose trees are this and a number.
pub(crate) const PREFIX: &str = "_pyql_loose_";

/// The number of pages from which work on a whole table is kept out of the way of writes.
const LARGE_PAGES: u32 = 64;

/// The number of pages that one sweep frees, in a few milliseconds.
const SWEPT_PAGES: usize = 512;

/// Whether a table of an embedded replica is large. This reads a bounded number of its pages.
pub(crate) fn is_large(database: &ApplyConnection, table: &Table) -> rusqlite::Result<bool> {
    let sql = "SELECT 1 FROM temp.dbstat('main') WHERE name = ? LIMIT 1 OFFSET ?";
    let values = params![table.storage_name(), LARGE_PAGES];
    Ok(database.is_embedded() && database.first(sql, values, |_| Ok(()))?.is_some())
}

/// Creates an empty loose tree, and returns its name. `columns` follows that in CREATE TABLE.
pub(crate) fn create(database: &ApplyConnection, columns: &str) -> rusqlite::Result<String> {
    let sql = "SELECT coalesce(max(CAST(substr(name, length(?1) + 1) AS INTEGER)), 0) \
               FROM sqlite_schema WHERE instr(name, ?1) = 1";
    let last: Option<i64> = database.first(sql, [PREFIX], |row| row.get(0))?;
    let name = format!("{PREFIX}{}", last.unwrap_or(0) + 1);
    database.run(&format!("CREATE TABLE {name} {columns}"))?;
    database.has_garbage.set(true);
    Ok(name)
}

/// Empties a table and its indexes, if it is large.
pub(crate) fn empty_table(database: &ApplyConnection, table: &Table) -> rusqlite::Result<()> {
    if is_large(database, table)? {
        let indexes = table
            .indexes
            .iter()
            .flat_map(|index| names_of_index(index.id));
        let own = [table.storage_name().into_owned(), key_index_name(table)];
        empty(database, indexes.chain(own))?;
    }
    Ok(())
}

/// Empties an index that is about to be dropped, if its table is large.
pub(crate) fn empty_index(
    database: &ApplyConnection,
    table: &Table,
    index: ObjectId,
) -> rusqlite::Result<()> {
    if is_large(database, table)? {
        empty(database, names_of_index(index).into_iter())?;
    }
    Ok(())
}

/// The names under which the parts of an index may be stored.
fn names_of_index(id: ObjectId) -> [String; 3] {
    let entry_table = Table::storage_name_by_id(TableId(id.0));
    [index_name(id), side_table_name(id), entry_table]
}

/// Exchanges the trees with these names for empty ones. Names that the file lacks are ignored.
fn empty(database: &ApplyConnection, names: impl Iterator<Item = String>) -> rusqlite::Result<()> {
    let mut pairs = Vec::new();
    for name in names {
        let full = match definitions::root_page(database, &name) {
            Err(rusqlite::Error::QueryReturnedNoRows) => continue,
            found => found?,
        };
        let loose = if Page::read(database.connection(), full)?.has_rowids() {
            create(database, "(c)")?
        } else {
            create(database, "(c PRIMARY KEY) WITHOUT ROWID")?
        };
        pairs.push([name, loose]);
    }
    exchange(database, &pairs)
}

/// Exchanges the contents of the trees with these names.
pub(crate) fn exchange(database: &ApplyConnection, pairs: &[[String; 2]]) -> rusqlite::Result<()> {
    let mut roots = Vec::new();
    for [one, other] in pairs {
        roots.push((one, definitions::root_page(database, other)?));
        roots.push((other, definitions::root_page(database, one)?));
    }
    definitions::edit(database, || {
        let sql = "UPDATE sqlite_schema SET rootpage = ?2 WHERE name = ?1";
        let mut updates = roots.iter();
        updates.try_for_each(|(name, root)| database.execute(sql, params![name, root]).map(drop))
    })
}

/// The name of a loose tree that is not in use, if there is one.
pub(crate) fn find_garbage(
    database: &ApplyConnection,
    is_used: impl Fn(&str) -> bool,
) -> rusqlite::Result<Option<String>> {
    let sql = "SELECT name FROM sqlite_schema WHERE instr(name, ?) = 1";
    let mut statement = database.prepare(sql)?;
    let mut names = statement.query_map([PREFIX], |row| row.get::<_, String>(0))?;
    let unused = names.find(|name| !name.as_ref().is_ok_and(|name| is_used(name)));
    unused.transpose()
}

/// Frees some pages of a loose tree, and drops it when few are left.
pub(crate) fn sweep(database: &ApplyConnection, name: &str) -> Result<(), StorageError> {
    let root = definitions::root_page(database, name)?;
    let mut pages_left = SWEPT_PAGES;
    if clear(database, root, DEPTH_MAX, &mut pages_left)? {
        database.run(&format!("DROP TABLE {name}"))?;
        // This forgets the imposter tables.
        definitions::edit(database, || Ok(()))?;
    }
    Ok(())
}

/// Turns a page into a leaf, after doing so with its children from the first to the last. Returns
/// `false` if that would free more than `pages_left`.
///
/// The pages below any page are a B-tree, and SQLite keeps the root of a tree that it empties. So
/// no page ever points to a free one.
fn clear(
    database: &ApplyConnection,
    number: u32,
    depth_left: usize,
    pages_left: &mut usize,
) -> Result<bool, StorageError> {
    let page = Page::read(database.connection(), number)?;
    if !page.is_interior() {
        return Ok(true);
    }
    let children = match page.children() {
        Some(children) if depth_left > 0 => children,
        _ => return Err(StorageError::failed("a loose tree is damaged")),
    };
    if let Some(last) = children.last()
        && Page::read(database.connection(), *last)?.is_interior()
    {
        for child in &children {
            if !clear(database, *child, depth_left - 1, pages_left)? {
                return Ok(false);
            }
        }
    }
    if *pages_left == 0 {
        return Ok(false);
    }
    *pages_left = pages_left.saturating_sub(children.len());
    let imposter = format!("_pyql_page_{number}");
    definitions::declare_imposter(database, &imposter, "(c)", number)?;
    database.run(&format!("DELETE FROM {imposter}"))?;
    Ok(true)
}
