//! Generates the SQL that creates the tables and indexes of a schema in a
//! SQLite file.
//!
//! Tables and columns have their [storage names](Table::storage_name).
//! A primary key of one integer column is
//! the rowid; for any other key, see [`Layout`]. Foreign keys are
//! deferred and have no actions: the log contains the rows that the actions
//! change, and SQLite only counts violations. CHECK constraints are not
//! declared, because the planner evaluates them. Neither are foreign keys that
//! are NOT VALID, which the leader checks: rows without a parent would make
//! SQLite's count wrong.
//!
//! Unique indexes that SQLite cannot express exactly (with expressions, a
//! condition or NULLS NOT DISTINCT) are enforced by a side table with the
//! canonical encoding of each entry; see `apply::side`. Indexes over expressions,
//! partial and inverted ones are [tables of their own](pyql_expression::entry_table).

use std::collections::BTreeSet;
use std::fmt::Write as _;

use pyql_base::error::{Error, Result};
use pyql_catalog::schema::{Column, ForeignKey, Index, IndexKey, PrimaryKey, Schema, Table};
use pyql_types::Type;
use pyql_types::id::{ColumnId, ObjectId, TableId};
use pyql_types::name::quote;
use rusqlite::Connection;

/// The rowid column of a [heap](Layout::Heap). Its values differ between replicas, so they must
/// never reach a hash, a backup or a client.
pub const ROW_NUMBER: &str = "_pyql_rowid";

/// The longest record that fits in a WITHOUT ROWID table with pages of 4 KiB. Each comparison with a
/// longer record reads an overflow page, which is mostly empty.
const INLINE_BYTES_MAX: usize = 1000;

/// The assumed length of a key column of any length. A longer key overflows in either layout.
const KEY_BYTES: usize = 256;

/// How a file stores the rows of a table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Layout {
    /// In the order of the primary key: by rowid if the key is one integer, or else WITHOUT ROWID.
    Clustered,
    /// In the order of insertion, by [`ROW_NUMBER`], with [an index](key_index_name) on the key.
    Heap,
}

impl Layout {
    /// The layout in which a search by key reads no overflow pages of other rows.
    pub fn best_for(table: &Table) -> Layout {
        let key = key_columns(table);
        if key.is_empty() || key.len() == table.columns.len() || rowid_column(table).is_some() {
            return Layout::Clustered;
        }
        let widths = table.columns.iter().map(|column| {
            let is_key = key.contains(&column.id);
            let most = if is_key { KEY_BYTES } else { INLINE_BYTES_MAX };
            // The header of a record has up to two bytes for each value.
            2 + stored_bytes_max(&column.ty).min(most)
        });
        if widths.sum::<usize>() <= INLINE_BYTES_MAX {
            Layout::Clustered
        } else {
            Layout::Heap
        }
    }

    /// The layout that a table has in a file, as of the connection's last statement.
    pub fn stored(connection: &Connection, table: &Table) -> rusqlite::Result<Layout> {
        if connection.column_exists(None, &*table.storage_name(), ROW_NUMBER)? {
            Ok(Layout::Heap)
        } else {
            Ok(Layout::Clustered)
        }
    }

    /// Like [`create_table`], in this layout.
    pub fn create_table(
        self,
        table: &Table,
        schema: &Schema,
        name: &str,
        filled: Option<&Table>,
    ) -> String {
        let columns = table.columns.iter();
        let mut columns: Vec<_> = columns
            .map(|column| column_definition(table, column, filled))
            .collect();
        columns.extend((self == Layout::Heap).then(row_number_definition));
        create_table_with(table, schema, name, &columns)
    }
}

/// The greatest length of a stored value. A numeric without a precision is assumed to be short.
fn stored_bytes_max(ty: &Type) -> usize {
    match ty {
        Type::Varchar(Some(length)) | Type::Char(Some(length)) => 4 * *length as usize,
        Type::Numeric(Some((digits, scale))) => {
            3 + usize::from(*digits) + usize::from(scale.unsigned_abs())
        }
        Type::Uuid | Type::Numeric(None) | Type::InternalChar => 36,
        Type::Name | Type::Interval(_) => 80,
        ty if ty.is_enum() => 80,
        ty if matches!(storage_type(ty), "INTEGER" | "REAL") => 8,
        _ => usize::MAX,
    }
}

/// The definition of the column that makes a table a heap.
pub fn row_number_definition() -> String {
    format!("{ROW_NUMBER} INTEGER PRIMARY KEY")
}

/// The name that SQLite gives to the index on the key of a heap.
pub fn key_index_name(table: &Table) -> String {
    format!("sqlite_autoindex_{}_1", table.storage_name())
}

/// The declared type of a column, which determines affinity and collation
/// (`docs/reference/storage.md`).
pub fn storage_type(ty: &Type) -> &'static str {
    match ty {
        Type::Float4 | Type::Float8 => "REAL",
        Type::Numeric(_) => "TEXT COLLATE pyql_numeric",
        Type::Interval(_) => "TEXT COLLATE pyql_interval",
        Type::Jsonb => "TEXT COLLATE pyql_jsonb",
        Type::Bytea => "BLOB",
        Type::Packed(kind, _) if kind.is_blob() => "BLOB",
        ty if ty.is_ascii_citext() => "TEXT COLLATE NOCASE",
        ty if ty.is_citext() => "TEXT COLLATE pyql_citext",
        ty if matches!(ty, Type::Array(_)) || ty.kind().is_some() || ty.is_composite() => {
            "TEXT COLLATE pyql_value"
        }
        ty if ty.is_integer() || *ty == Type::Oid || ty.is_reg() => "INTEGER",
        Type::Bool
        | Type::Date
        | Type::Time(_)
        | Type::Timetz(_)
        | Type::Timestamp(_)
        | Type::Timestamptz(_) => "INTEGER",
        _ => "TEXT",
    }
}

/// Refuses schemas, before they are logged, that a file cannot store correctly:
/// names that SQLite reserves for itself, and foreign keys between types that are stored
/// differently. Only the `changed` tables are checked.
pub fn check_storable(schema: &Schema, changed: impl Iterator<Item = TableId>) -> Result<()> {
    for table in changed
        .into_iter()
        .collect::<BTreeSet<_>>()
        .iter()
        .flat_map(|id| schema.table(*id))
    {
        let folded = table.folded_name();
        let is_reserved = folded.starts_with("sqlite_") || folded.starts_with("_pyql_");
        if is_reserved && !schema.is_internal(table.id.0) {
            return Err(Error::unsupported(format!("the table name {}", table.name)));
        }
        check_key_types(table)?;
        let own = table.foreign_keys.iter().map(|key| (table, key));
        for (child, key) in own.chain(schema.children_of(table.id)) {
            check_foreign_types(child, key, schema)?;
        }
    }
    Ok(())
}

/// Refuses keys that a PostgreSQL replica, which stores defined types as text, could not sort
/// or look up.
fn check_key_types(table: &Table) -> Result<()> {
    let key = key_columns(table);
    for column in &table.columns {
        let ty = &column.ty;
        let element = column.ty.element();
        if !element.is_defined() || ty.is_enum() || ty.is_of_extension() {
            continue;
        }
        let mut uniques = table
            .indexes
            .iter()
            .filter(|index| index.unique)
            .flat_map(|index| &index.columns);
        let is_unique = uniques.any(|part| part.key == IndexKey::Column(column.id));
        if key.contains(&column.id) || (is_unique && !element.is_enum()) {
            return Err(Error::unsupported(format!(
                "a key over a column of type {ty}"
            )));
        }
    }
    Ok(())
}

fn check_foreign_types(table: &Table, key: &ForeignKey, schema: &Schema) -> Result<()> {
    let Some(parent) = schema.table(key.parent) else {
        return Ok(());
    };
    for (own, referred) in key.columns.iter().zip(&key.parent_columns) {
        let (Some(own), Some(referred)) = (table.column(*own), parent.column(*referred)) else {
            continue;
        };
        // The collation decides what is equal, so it does not matter which end is citext.
        let is_collated = key.is_collated && own.collation.is_some_and(|own| !own.is_basic());
        let own = &own.ty;
        let referred = &referred.ty;
        let exact = |ty: &Type| ty.is_integer() || matches!(ty, Type::Numeric(_));
        let float = |ty: &Type| matches!(ty, Type::Float4 | Type::Float8);
        let text = |ty: &Type| ty.is_string() && *ty != Type::Name || is_collated && ty.is_citext();
        let alike = own.same_base(referred)
            || (text(own) && text(referred))
            || (exact(own) && exact(referred))
            || (float(own) && float(referred));
        if !alike {
            let what = format!("a foreign key from {own} to {referred}");
            return Err(Error::unsupported(what));
        }
    }
    Ok(())
}

/// The CREATE TABLE statement for a clustered `table` under the name `name`. `filled` is
/// the table from which rows will be copied: columns that it lacks are filled
/// later and must allow NULL until then.
pub fn create_table(table: &Table, schema: &Schema, name: &str, filled: Option<&Table>) -> String {
    Layout::Clustered.create_table(table, schema, name, filled)
}

/// The definition of a column in [`create_table`].
pub fn column_definition(table: &Table, column: &Column, filled: Option<&Table>) -> String {
    let is_required = column.not_null && is_filled(filled, column);
    let constraint = if rowid_column(table) == Some(column.id) {
        " PRIMARY KEY"
    } else if is_required || key_columns(table).contains(&column.id) {
        " NOT NULL"
    } else {
        ""
    };
    let name = quote(&column.storage_name());
    format!("{name} {}{constraint}", storage_type(&column.ty))
}

/// Like [`create_table`], with these definitions of columns.
pub fn create_table_with(table: &Table, schema: &Schema, name: &str, columns: &[String]) -> String {
    let key = key_columns(table);
    let is_heap = columns.contains(&row_number_definition());
    let has_rowid = is_heap || key.is_empty() || rowid_column(table).is_some();
    let mut text = format!("CREATE TABLE {} ({}", quote(name), columns.join(", "));
    if is_heap {
        let _ = write!(text, ", UNIQUE ({})", names(table, &key));
    } else if !has_rowid {
        let _ = write!(text, ", PRIMARY KEY ({})", names(table, &key));
    }
    for foreign in table.valid_foreign_keys() {
        text.push_str(&foreign_key(table, foreign, schema));
    }
    text.push(')');
    if !has_rowid {
        text.push_str(" WITHOUT ROWID");
    }
    text
}

fn is_filled(filled: Option<&Table>, column: &Column) -> bool {
    filled.is_none_or(|rows| rows.column(column.id).is_some())
}

fn foreign_key(table: &Table, key: &ForeignKey, schema: &Schema) -> String {
    let parent = match schema.table(key.parent) {
        Some(parent) => parent,
        None => table,
    };
    format!(
        ", FOREIGN KEY ({}) REFERENCES {} ({}) DEFERRABLE INITIALLY DEFERRED",
        names(table, &key.columns),
        quote(&parent.storage_name()),
        names(parent, &key.parent_columns),
    )
}

/// The CREATE INDEX statement. `None` unless the index is a [plain tree](Index::is_plain_tree).
pub fn create_index(table: &Table, index: &Index) -> Option<String> {
    if !index.is_plain_tree() {
        return None;
    }
    let mut columns = Vec::new();
    for part in &index.columns {
        let IndexKey::Column(id) = &part.key else {
            return None;
        };
        let direction = if part.descending { " DESC" } else { "" };
        columns.push(format!(
            "{}{direction}",
            quote(&table.column(*id)?.storage_name())
        ));
    }
    // A partial index that has all rows must not be unique. Neither must that of a deferrable
    // constraint.
    let unique = index.unique && index.predicate.is_none() && !index.options.deferrable;
    Some(format!(
        "CREATE {}INDEX {} ON {} ({})",
        if unique { "UNIQUE " } else { "" },
        quote(&index_name(index.id)),
        quote(&table.storage_name()),
        columns.join(", "),
    ))
}

/// The name of an index in the SQLite file. It does not change when the index is renamed.
pub fn index_name(id: ObjectId) -> String {
    format!("_pyql_index_{id}")
}

/// Whether the index is enforced by a side table.
pub fn has_side_table(index: &Index) -> bool {
    let plain = |key: &IndexKey| matches!(key, IndexKey::Column(_));
    index.unique
        && !index.options.deferrable
        && (index.predicate.is_some()
            || index.nulls_not_distinct
            || !index.columns.iter().all(|part| plain(&part.key)))
}

/// The name of the side table that holds the keys of a unique index.
pub fn side_table_name(id: ObjectId) -> String {
    format!("_pyql_unique_{id}")
}

/// The CREATE TABLE statement of a side table. Its column `entry` is the encoded index entry, and
/// `owner` the key of the row.
pub fn create_side_table(id: ObjectId) -> String {
    format!(
        "CREATE TABLE {} (entry BLOB PRIMARY KEY, owner BLOB NOT NULL) WITHOUT ROWID",
        quote(&side_table_name(id))
    )
}

/// The columns of the declared or hidden primary key; empty if the table has neither.
pub fn key_columns(table: &Table) -> Vec<ColumnId> {
    match &table.key {
        PrimaryKey::Declared { columns, .. } => columns.clone(),
        PrimaryKey::Hidden { column, .. } => vec![*column],
        PrimaryKey::None => Vec::new(),
    }
}

/// The column that is SQLite's rowid, if there is one.
pub fn rowid_column(table: &Table) -> Option<ColumnId> {
    match key_columns(table).as_slice() {
        [id] if table.column(*id).is_some_and(is_integer) => Some(*id),
        _ => None,
    }
}

fn is_integer(column: &Column) -> bool {
    column.ty.is_integer()
}

/// Quoted column names, separated by commas.
pub fn names(table: &Table, columns: &[ColumnId]) -> String {
    let names: Vec<String> = columns
        .iter()
        .filter_map(|id| table.column(*id))
        .map(|column| quote(&column.storage_name()))
        .collect();
    names.join(", ")
}

/// The quoted storage names of all columns, separated by commas.
pub fn all_names(table: &Table) -> String {
    let names: Vec<String> = table
        .columns
        .iter()
        .map(|column| quote(&column.storage_name()))
        .collect();
    names.join(", ")
}
