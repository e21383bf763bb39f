//! How a table is stored on the server. It follows from the table's definition alone.
//!
//! Besides the native columns there are invisible ones:
//!
//! - `_pyql_exact` has the values that their columns cannot hold, and those of columns for which
//!   the server's rows have no room. It is nearly always NULL. If a native column may need
//!   it, an index of the same name shows at once whether any row uses it.
//! - `_pyql_order` is the primary key if the server could not index or sort the declared one;
//!   see [`ordered`](pyql_types::ordered).
//! - `_pyql_hash_N` stands for column N in indexes if equal values may have different texts,
//!   as 1.0 and 1.00 have.
//!
//! No constraint but the primary key is declared. pyql has checked every row, and each would make
//! the server rewrite tables.

use std::collections::HashMap;
use std::sync::Arc;

use pyql_catalog::schema::Table;
use pyql_source::layout as source;
use pyql_types::id::{ColumnId, TableId};
use pyql_types::name::{joined, quote};

use super::column_types::Native;
use super::names::{NameAllocator, table_name};

pub(super) const EXACT: &str = "_pyql_exact";
pub(super) const ORDER: &str = "_pyql_order";

/// The size of the values in a column of hashes.
pub(super) const HASH_BYTES: usize = 16;

/// InnoDB's limits: the bytes and columns of an index, and the indexes and columns of a table.
pub(super) const KEY_BYTES_MAX: usize = 3072;
const KEY_PARTS_MAX: usize = 16;
const INDEXES_MAX: usize = 63;
const COLUMNS_MAX: usize = 950;

/// The bytes that columns may take in a page, and that their declared lengths may add up to.
/// The rest of 8,126 and 65,535 is for headers and other columns.
const PAGE_BYTES_MAX: usize = 7600;
const DECLARED_BYTES_MAX: usize = 48_000;

/// The bytes that columns may take in MariaDB's definition of a table. The rest of 65,535 is for
/// its header, the primary key and the invisible columns.
const DEFINITION_BYTES_MAX: usize = 63_800;

/// The bytes that a column takes there besides its name. A column of hashes takes at most twice
/// as many with its name.
const DEFINITION_BYTES: usize = 18;

/// Two sizes in bytes: a column that can be longer than the first takes at most the second in the
/// page.
const LONG_BYTES: (usize, usize) = (255, 42);

/// The number of characters that are indexed of a column without a limit.
pub(super) const PREFIX_CHARACTERS: usize = 191;

/// The columns and indexes of a table on the server.
#[derive(Clone)]
pub(super) struct Layout {
    pub(super) name: String,
    pub(super) table: Arc<Table>,
    /// For each column of the table its native one, if there is room for it.
    pub(super) columns: Vec<Option<StoredColumn>>,
    /// The positions of the primary key's columns.
    pub(super) key: Vec<usize>,
    /// Whether [`ORDER`] is the primary key.
    pub(super) is_ordered: bool,
    pub(super) indexes: Vec<StoredIndex>,
}

#[derive(Clone, PartialEq)]
pub(super) struct StoredColumn {
    pub(super) id: ColumnId,
    pub(super) name: String,
    pub(super) native: Native,
    /// Whether the column has a column of hashes.
    pub(super) is_hashed: bool,
}

#[derive(Clone, PartialEq)]
pub(super) struct StoredIndex {
    /// The id of the index, of the table for its declared key, or 0 for the index of [`EXACT`].
    pub(super) id: u32,
    pub(super) name: String,
    /// The columns, each with the length of its prefix if it is not indexed as a whole.
    pub(super) parts: Vec<(ColumnId, Option<usize>)>,
}

/// The layouts of the tables that a connection has used since the schema last changed.
#[derive(Default)]
pub(super) struct Layouts {
    known: HashMap<TableId, Arc<Layout>>,
    /// The tables of a source; `None` in a mirror.
    adopted: Option<source::Layouts>,
}

/// The bytes that a column can take in a page.
fn in_page(native: Native) -> usize {
    let short = native.bytes().filter(|bytes| *bytes <= LONG_BYTES.0);
    short.unwrap_or(LONG_BYTES.1)
}

/// Whether the server accepts a table with columns of these types.
pub(super) fn has_room_for(columns: impl Iterator<Item = Native> + Clone) -> bool {
    let declared = columns.clone().filter_map(|native| native.bytes());
    declared.sum::<usize>() <= DECLARED_BYTES_MAX
        && columns.map(in_page).sum::<usize>() <= PAGE_BYTES_MAX
}

impl Layouts {
    pub(super) fn of_source(adopted: source::Layouts) -> Layouts {
        Layouts {
            known: HashMap::new(),
            adopted: Some(adopted),
        }
    }

    pub(super) fn is_source(&self) -> bool {
        self.adopted.is_some()
    }

    /// Whether the server has a table for this table of the data cluster.
    pub(super) fn has(&self, table: TableId) -> bool {
        self.adopted
            .as_ref()
            .is_none_or(|adopted| adopted.contains_key(&table))
    }

    pub(super) fn adopted_column(
        &self,
        table: TableId,
        position: usize,
    ) -> Option<&source::StoredColumn> {
        self.adopted.as_ref()?.get(&table)?.columns.get(position)
    }

    pub(super) fn of(&mut self, table: &Arc<Table>) -> Arc<Layout> {
        let known = self
            .known
            .get(&table.id)
            .filter(|layout| Arc::ptr_eq(&layout.table, table) || layout.table == *table);
        known.cloned().unwrap_or_else(|| {
            let layout = Arc::new(if self.is_source() {
                Layout::adopted(table)
            } else {
                Layout::of(table)
            });
            self.known.insert(table.id, layout.clone());
            layout
        })
    }
}

impl Layout {
    pub(super) fn of(table: &Arc<Table>) -> Layout {
        let key = table.key_positions();
        let key_bytes = native_key_bytes(table, &key);
        let mut layout = Layout {
            name: table_name(table),
            table: table.clone(),
            columns: Vec::new(),
            key,
            is_ordered: key_bytes.is_none(),
            indexes: Vec::new(),
        };
        let indexes = layout.wanted_indexes();
        layout.columns = layout.fit_columns(&indexes, key_bytes.unwrap_or(KEY_BYTES_MAX));
        layout.indexes = indexes
            .into_iter()
            .filter_map(|index| layout.fit_index(index))
            .collect();
        let mut columns = layout.columns.iter().zip(&table.columns);
        if columns.any(|(stored, column)| {
            stored
                .as_ref()
                .is_some_and(|stored| !stored.native.holds_all(&column.ty))
        }) && layout.indexes.len() < INDEXES_MAX
        {
            layout.indexes.push(StoredIndex {
                id: 0,
                name: EXACT.to_owned(),
                parts: Vec::new(),
            });
        }
        layout
    }

    /// An adopted table, as far as queries need it. It has no hidden or invisible columns.
    fn adopted(table: &Arc<Table>) -> Layout {
        let columns = table.columns.iter().map(|column| {
            (!column.hidden).then(|| StoredColumn {
                id: column.id,
                name: column.name.clone(),
                native: Native::of(&column.ty),
                is_hashed: false,
            })
        });
        Layout {
            name: table.name.clone(),
            columns: columns.collect(),
            is_ordered: false,
            ..Layout::of(table)
        }
    }

    /// The indexes over plain columns, without prefixes.
    fn wanted_indexes(&self) -> Vec<StoredIndex> {
        let declared = self.is_ordered.then(|| StoredIndex {
            id: self.table.id.0,
            name: "_pyql_primary".to_owned(),
            parts: self.key_ids().map(|id| (id, None)).collect(),
        });
        let mut names = NameAllocator::of_indexes();
        let others = self.table.built_indexes().filter_map(|index| {
            let parts = index.plain_columns()?.into_iter().map(|id| (id, None));
            Some(StoredIndex {
                id: index.id.0,
                parts: parts.collect(),
                name: names.take(&index.name, index.id.0),
            })
        });
        declared
            .into_iter()
            .chain(others)
            .take(INDEXES_MAX)
            .collect()
    }

    /// Gives room to the columns from first to last, so that a new one changes no other.
    fn fit_columns(&self, indexes: &[StoredIndex], key_bytes: usize) -> Vec<Option<StoredColumn>> {
        let mut names = NameAllocator::of_columns();
        let mut page = key_bytes;
        let mut declared = 0;
        let mut count = 0;
        let mut definition = 0;
        let columns = self
            .table
            .columns
            .iter()
            .enumerate()
            .map(|(position, column)| {
                let mut native = Native::of(&column.ty);
                let is_indexed = || {
                    indexes
                        .iter()
                        .flat_map(|index| &index.parts)
                        .any(|(id, _)| *id == column.id)
                };
                let is_hashed = !native.keeps_equality(&column.ty) && is_indexed();
                let name = if column.hidden {
                    column.name.clone()
                } else {
                    names.take(&column.name, column.id.0.into())
                };
                if self.is_ordered || !self.key.contains(&position) {
                    // In the last quarter of the page, texts take as little of it as they can.
                    let is_tight = page > PAGE_BYTES_MAX * 3 / 4 && in_page(native) > LONG_BYTES.1;
                    if native.is_text()
                        && (is_tight || declared + native.bytes().unwrap_or(0) > DECLARED_BYTES_MAX)
                    {
                        native = Native::Text;
                    }
                    declared += native.bytes().unwrap_or(0);
                    page += in_page(native) + HASH_BYTES * usize::from(is_hashed);
                    count += 1 + usize::from(is_hashed);
                    definition += name.len() + DEFINITION_BYTES * if is_hashed { 3 } else { 1 };
                    if page > PAGE_BYTES_MAX
                        || count > COLUMNS_MAX
                        || definition > DEFINITION_BYTES_MAX
                    {
                        return None;
                    }
                }
                Some(StoredColumn {
                    id: column.id,
                    name,
                    native,
                    is_hashed,
                })
            });
        columns.collect()
    }

    /// Shortens an index to what the server allows. `None` if nothing is left.
    fn fit_index(&self, index: StoredIndex) -> Option<StoredIndex> {
        let mut columns: Vec<&StoredColumn> = Vec::new();
        for column in index
            .parts
            .iter()
            .take(KEY_PARTS_MAX)
            .map_while(|(id, _)| self.column(*id))
        {
            if !columns.contains(&column) {
                columns.push(column);
            }
        }
        let share = KEY_BYTES_MAX.checked_div(columns.len())?;
        let parts = columns.iter().map(|column| {
            let is_whole =
                column.is_hashed || column.native.bytes().is_some_and(|bytes| bytes <= share);
            (
                column.id,
                (!is_whole).then(|| PREFIX_CHARACTERS.min(share / 4)),
            )
        });
        Some(StoredIndex {
            parts: parts.collect(),
            ..index
        })
    }

    pub(super) fn stored(&self) -> impl Iterator<Item = &StoredColumn> {
        self.columns.iter().flatten()
    }

    pub(super) fn column(&self, id: ColumnId) -> Option<&StoredColumn> {
        self.stored().find(|column| column.id == id)
    }

    /// Whether the column at a position is in the key or in an index.
    pub(super) fn is_indexed(&self, position: usize) -> bool {
        let mut parts = self.indexes.iter().flat_map(|index| &index.parts);
        self.key.contains(&position) || parts.any(|(id, _)| *id == self.table.columns[position].id)
    }

    pub(super) fn key_ids(&self) -> impl Iterator<Item = ColumnId> {
        self.key
            .iter()
            .map(|position| self.table.columns[*position].id)
    }

    /// The quoted columns of the server's primary key.
    pub(super) fn primary_key(&self) -> Vec<String> {
        if self.is_ordered {
            vec![ORDER.to_owned()]
        } else {
            self.key
                .iter()
                .flat_map(|position| &self.columns[*position])
                .map(|column| quote(&column.name))
                .collect()
        }
    }

    /// The part of CREATE TABLE in parentheses.
    pub(super) fn definition(&self) -> String {
        let mut parts: Vec<String> = self.stored().map(StoredColumn::definition).collect();
        let hashed = self.stored().filter(|column| column.is_hashed);
        parts.extend(
            hashed.map(|column| format!("{} BINARY({HASH_BYTES}) INVISIBLE", column.indexed())),
        );
        parts.push(format!("{EXACT} LONGBLOB INVISIBLE"));
        if self.is_ordered {
            parts.push(format!(
                "{ORDER} VARBINARY({KEY_BYTES_MAX}) NOT NULL DEFAULT '' INVISIBLE"
            ));
        }
        parts.push(format!("PRIMARY KEY ({})", joined(self.primary_key())));
        parts.extend(
            self.indexes
                .iter()
                .map(|index| self.index_definition(index)),
        );
        joined(parts)
    }

    pub(super) fn index_definition(&self, index: &StoredIndex) -> String {
        if index.name == EXACT {
            return format!("INDEX {EXACT} ({EXACT}(1))");
        }
        let parts = index.parts.iter().filter_map(|(id, prefix)| {
            let name = self.column(*id)?.indexed();
            Some(
                prefix
                    .map(|length| format!("{name}({length})"))
                    .unwrap_or(name),
            )
        });
        format!("INDEX {} ({})", quote(&index.name), joined(parts))
    }
}

impl StoredColumn {
    pub(super) fn definition(&self) -> String {
        format!("{} {}", quote(&self.name), self.native)
    }

    /// The quoted column by which equal values are found.
    pub(super) fn indexed(&self) -> String {
        if self.is_hashed {
            format!("_pyql_hash_{}", self.id.0)
        } else {
            quote(&self.name)
        }
    }
}

/// The size of the declared key; `None` if it cannot be the server's primary key.
fn native_key_bytes(table: &Table, key: &[usize]) -> Option<usize> {
    let sizes = key.iter().map(|position| {
        let ty = &table.columns[*position].ty;
        let native = Native::of(ty);
        if !native.keeps_order(ty) || native.approximates() {
            return None;
        }
        native.bytes()
    });
    sizes
        .sum::<Option<usize>>()
        .filter(|bytes| *bytes <= KEY_BYTES_MAX && key.len() <= KEY_PARTS_MAX)
}
