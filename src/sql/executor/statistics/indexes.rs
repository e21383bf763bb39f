//! Reads from a file which B-trees a table has. A user's file may have others than the schema names,
//! and no file has those of an open transaction.

use std::sync::Arc;

use pyql_catalog::schema::{PrimaryKey, Table};
use pyql_optimizer::statistics::StoredIndex;
use rusqlite::{Connection, Row};

use crate::dialect::quoted;
use crate::layout::{Layout, ROW_NUMBER, index_name, key_index_name};
use crate::values::collation;

/// SQLite's number of the column that is the rowid.
const ROWID: i64 = -1;

pub(super) struct TableTrees {
    pub(super) primary: Arc<StoredIndex>,
    pub(super) secondary: Vec<Arc<StoredIndex>>,
    /// The SQL names of the values by which `primary` is sorted.
    pub(super) key: Vec<String>,
}

/// A row of `PRAGMA index_list`.
struct ListedIndex {
    name: String,
    is_unique: bool,
    is_primary_key: bool,
    is_partial: bool,
}

/// A row of `PRAGMA index_xinfo`.
struct IndexPart {
    number: i64,
    name: Option<String>,
    collation: String,
    is_key: bool,
}

pub(super) fn read(connection: &Connection, table: &Table) -> Option<TableTrees> {
    let (listed, is_heap) = list(connection, table)?;
    // The optimizer does not know their conditions, and its plans would forbid them.
    if listed.iter().any(|index| index.is_partial) {
        return None;
    }
    // A primary key without an index is the rowid.
    let rowid = if listed.iter().any(|index| index.is_primary_key) {
        None
    } else {
        table.key_positions().first().copied()
    };
    let key_name = match &table.key {
        PrimaryKey::Declared { name, .. } => name,
        _ => &table.name,
    };
    let mut trees = TableTrees {
        primary: Arc::new(StoredIndex {
            name: key_name.clone(),
            stored_name: None,
            columns: rowid.into_iter().collect(),
            unique_prefix: Some(1),
            is_heap,
        }),
        secondary: Vec::new(),
        key: rowid_name(table, is_heap)
            .map(str::to_owned)
            .into_iter()
            .collect(),
    };
    for index in listed {
        let parts = pragma(connection, "index_xinfo", &index.name, index_part)?;
        let has_rows = index.is_primary_key && parts.iter().all(|part| part.number != ROWID);
        let sorting = parts.iter().filter(|part| part.is_key || !has_rows);
        let columns = sorting.clone().map_while(|part| {
            if part.number == ROWID {
                rowid
            } else {
                searchable(table, part)
            }
        });
        let defined = table
            .indexes
            .iter()
            .find(|definition| index_name(definition.id) == index.name);
        let name = if index.is_primary_key {
            key_name
        } else {
            defined.map_or(&index.name, |definition| &definition.name)
        };
        let tree = Arc::new(StoredIndex {
            name: name.clone(),
            columns: columns.collect(),
            unique_prefix: index
                .is_unique
                .then(|| parts.iter().filter(|part| part.is_key).count()),
            stored_name: Some(index.name),
            is_heap: false,
        });
        if has_rows {
            trees.primary = tree;
            trees.key = sorting
                .filter_map(|part| part.name.as_deref().map(quoted))
                .collect();
        } else {
            trees.secondary.push(tree);
        }
    }
    Some(trees)
}

/// The indexes of a table, and whether it is a heap.
fn list(connection: &Connection, table: &Table) -> Option<(Vec<ListedIndex>, bool)> {
    let name = table.storage_name();
    let mut listed = pragma(connection, "index_list", &name, listed_index)?;
    let is_heap = Layout::stored(connection, table).ok()? == Layout::Heap;
    if is_heap {
        for index in listed.iter_mut() {
            index.is_primary_key = index.name == key_index_name(table);
        }
    }
    Some((listed, is_heap))
}

/// A name of the rowid that no column hides.
fn rowid_name(table: &Table, is_heap: bool) -> Option<&'static str> {
    let mut names = ["rowid", "_rowid_", "oid"].into_iter();
    let free = names.find(|name| position_of(table, name).is_none());
    is_heap.then_some(ROW_NUMBER).or(free)
}

fn listed_index(row: &Row<'_>) -> rusqlite::Result<ListedIndex> {
    Ok(ListedIndex {
        name: row.get(1)?,
        is_unique: row.get(2)?,
        is_primary_key: row.get::<_, String>(3)? == "pk",
        is_partial: row.get(4)?,
    })
}

fn index_part(row: &Row<'_>) -> rusqlite::Result<IndexPart> {
    Ok(IndexPart {
        number: row.get(1)?,
        name: row.get(2)?,
        collation: row.get(4)?,
        is_key: row.get(5)?,
    })
}

/// The position of a column that the index sorts as queries compare it.
fn searchable(table: &Table, part: &IndexPart) -> Option<usize> {
    let position = position_of(table, part.name.as_ref()?)?;
    let wanted = collation(&table.columns[position].ty).unwrap_or("BINARY");
    part.collation
        .eq_ignore_ascii_case(wanted)
        .then_some(position)
}

fn position_of(table: &Table, stored_name: &str) -> Option<usize> {
    table
        .columns
        .iter()
        .position(|column| column.storage_name().eq_ignore_ascii_case(stored_name))
}

fn pragma<T>(
    connection: &Connection,
    name: &str,
    of: &str,
    read: fn(&Row<'_>) -> rusqlite::Result<T>,
) -> Option<Vec<T>> {
    let mut rows = Vec::new();
    connection
        .pragma(None, name, of, |row| {
            read(row).map(|parsed| rows.push(parsed))
        })
        .ok()?;
    Some(rows)
}
