//! Describes one B-tree of an index as a table with the same records.
//!
//! Source: "Database File Format" of SQLite, sections 2.4 and 2.5.

use pyql_catalog::schema::{Index, IndexKey, Schema, Table};
use pyql_executor::layout::{
    Layout, create_index, create_side_table, index_name, key_index_name, rowid_column,
    side_table_name, storage_type,
};

/// The row of `sqlite_schema` that a finished tree gets.
#[derive(Clone)]
pub(super) struct Definition {
    pub(super) kind: &'static str,
    pub(super) name: String,
    pub(super) table: String,
    /// `None` for an index that the definition of its table implies.
    pub(super) sql: Option<String>,
}

/// The columns of a tree are named `c0`, `c1` and so on.
#[derive(Clone)]
pub(super) struct Tree {
    pub(super) definition: Definition,
    /// For each column, its position in the rows from which the tree is made. The row number of
    /// a heap follows the table's columns.
    pub(super) positions: Vec<usize>,
    types: Vec<&'static str>,
    /// The columns by which it is sorted, each with whether it descends.
    pub(super) key: Vec<(usize, bool)>,
    has_rowid: bool,
    /// The number of leading columns that must be unique unless one is NULL, or 0.
    pub(super) unique_columns: usize,
}

impl Tree {
    /// The tree of an index over columns. `None` if SQLite has none for this index.
    pub(super) fn of_index(table: &Table, layout: Layout, index: &Index) -> Option<Tree> {
        let sql = create_index(table, index)?;
        let parts = index.columns.iter().map(|part| match part.key {
            IndexKey::Column(id) => Some((table.position(id)?, part.descending)),
            IndexKey::Expression(..) => None,
        });
        let parts = parts.collect::<Option<Vec<_>>>()?;
        let is_unique = index.unique && index.predicate.is_none() && !index.nulls_not_distinct;
        let name = index_name(index.id);
        Some(Tree::over(
            table,
            layout,
            (name, Some(sql)),
            parts,
            is_unique,
        ))
    }

    fn over(
        table: &Table,
        layout: Layout,
        (name, sql): (String, Option<String>),
        mut parts: Vec<(usize, bool)>,
        is_unique: bool,
    ) -> Tree {
        let unique_columns = if is_unique { parts.len() } else { 0 };
        for at in row_address(table, layout) {
            if rowid_column(table).is_some() || parts.iter().all(|part| part.0 != at) {
                parts.push((at, false));
            }
        }
        Tree {
            definition: Definition {
                kind: "index",
                name,
                table: table.storage_name().into_owned(),
                sql,
            },
            positions: parts.iter().map(|part| part.0).collect(),
            types: parts.iter().map(|part| type_at(table, part.0)).collect(),
            key: parts.iter().map(|part| part.1).enumerate().collect(),
            has_rowid: false,
            unique_columns,
        }
    }

    /// The tree with the rows of a table, and for a heap the index on its key.
    pub(super) fn of_table(table: &Table, layout: Layout, schema: &Schema) -> Vec<Tree> {
        let name = table.storage_name().into_owned();
        let is_heap = layout == Layout::Heap;
        let positions = 0..table.columns.len() + usize::from(is_heap);
        let ascending = |key: Vec<usize>| key.into_iter().map(|at| (at, false)).collect::<Vec<_>>();
        let mut trees = vec![Tree {
            definition: Definition {
                kind: "table",
                sql: Some(layout.create_table(table, schema, &name, None)),
                table: name.clone(),
                name,
            },
            types: positions.clone().map(|at| type_at(table, at)).collect(),
            positions: positions.into_iter().collect(),
            key: ascending(row_address(table, layout)),
            has_rowid: is_heap || rowid_column(table).is_some(),
            unique_columns: 0,
        }];
        if is_heap {
            let name = key_index_name(table);
            let key = ascending(table.key_positions());
            trees.push(Tree::over(table, layout, (name, None), key, true));
        }
        trees
    }

    /// The tree of a side table. While it is built, two owners may have the same entry.
    pub(super) fn of_side_table(index: &Index) -> Tree {
        Tree {
            definition: Definition {
                kind: "table",
                name: side_table_name(index.id),
                table: side_table_name(index.id),
                sql: Some(create_side_table(index.id)),
            },
            positions: vec![0, 1],
            types: vec!["BLOB"; 2],
            key: vec![(0, false), (1, false)],
            has_rowid: false,
            unique_columns: 1,
        }
    }

    /// The part of CREATE TABLE after the name.
    pub(super) fn declaration(&self) -> String {
        let options = if self.has_rowid { "" } else { " WITHOUT ROWID" };
        let columns = self.columns();
        let order = self.order();
        format!("({columns}, PRIMARY KEY ({order})){options}")
    }

    /// The columns with their types.
    fn columns(&self) -> String {
        let columns = self.types.iter().enumerate();
        columns
            .map(|(at, ty)| format!("c{at} {ty}"))
            .collect::<Vec<_>>()
            .join(", ")
    }

    /// The terms of an ORDER BY that sorts as the tree does.
    fn order(&self) -> String {
        let term = |(at, descends): &(usize, bool)| {
            format!("c{at}{}", if *descends { " DESC" } else { "" })
        };
        self.key.iter().map(term).collect::<Vec<_>>().join(", ")
    }

    /// The statement that inserts so many records. With OR FAIL, SQLite does not prepare for undoing it.
    pub(super) fn insert_into(&self, name: &str, records: usize) -> String {
        let record = format!("({})", vec!["?"; self.types.len()].join(", "));
        let records = vec![record; records].join(", ");
        format!("INSERT OR FAIL INTO {name} VALUES {records}")
    }
}

/// The positions of the values by which a table is sorted, and by which its indexes refer to a row.
fn row_address(table: &Table, layout: Layout) -> Vec<usize> {
    match layout {
        Layout::Clustered => table.key_positions(),
        Layout::Heap => vec![table.columns.len()],
    }
}

fn type_at(table: &Table, position: usize) -> &'static str {
    let column = table.columns.get(position);
    column.map_or("INTEGER", |column| storage_type(&column.ty))
}
