//! Defines the [readable table](super::readable) of a managed table, so that it never refuses a row.
//!
//! It shows NULL for a value that the engine's type cannot hold, such as NaN.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use pyql_catalog::EngineKind;
use pyql_catalog::schema::{Column, Namespace, Table};
use pyql_engine::hash::key_of;
use pyql_engine::ownership::ObjectName;
use pyql_types::encode::encoded_row_hash;
use pyql_types::id::ColumnId;
use pyql_types::name::{joined, quote};
use pyql_types::settings::Io;
use pyql_types::{Row, Type, Value, text};
use serde::{Deserialize, Serialize};

use super::store::{MYSQL_KEY, stored_key};
use crate::layout::{MYSQL_COLUMNS_MAX, StoredColumn, Syntax};
use crate::statement::Target;

/// The numbers of indexes, and of their columns, that all engines accept.
const INDEXES_MAX: usize = 60;
const INDEX_COLUMNS_MAX: usize = 8;

/// The column by which MySQL finds a row, since its types take some different keys as equal.
const MYSQL_ROW: &str = "_pyql_key";

/// What is remembered of a readable table.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct Definition {
    pub(super) name: ObjectName,
    /// The name in SQL.
    pub(super) table: String,
    pub(super) columns: Vec<DeclaredColumn>,
    /// The positions of the key's columns.
    pub(super) key: Vec<usize>,
}

#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct DeclaredColumn {
    /// `None` for the key that only MySQL has.
    id: Option<ColumnId>,
    pub(super) name: String,
    pub(super) ty: String,
}

pub(super) struct Readable {
    pub(super) definition: Definition,
    /// The columns of each index, by its name.
    pub(super) indexes: BTreeMap<String, String>,
    pub(super) target: Target,
    pub(super) table: Arc<Table>,
    /// The table with the names that it has in the database.
    pub(super) named: Table,
}

impl Readable {
    pub(super) fn of(syntax: &Syntax, table: &Arc<Table>) -> Readable {
        let engine = syntax.engine;
        let named = with_names(engine, table);
        let mut key = table.key_positions();
        let mut columns = Vec::new();
        let mut stored = Vec::new();
        for (at, column) in named.columns.iter().enumerate() {
            let (declared, ty) = if engine == EngineKind::Mysql {
                mysql_type(&column.ty)
            } else {
                sqlite_type(&column.ty, key.contains(&at))
            };
            columns.push(DeclaredColumn {
                id: Some(column.id),
                name: column.name.clone(),
                ty: declared,
            });
            stored.push(StoredColumn::plain(&column.name, ty));
        }
        let name = quote(&named.name);
        let indexes = indexes(engine, &named, &stored);
        if engine == EngineKind::Mysql {
            key = vec![stored.len()];
            // The default lets the owner insert rows after a release.
            columns.push(DeclaredColumn {
                id: None,
                name: MYSQL_ROW.to_owned(),
                ty: format!("{MYSQL_KEY} DEFAULT (uuid()) INVISIBLE"),
            });
            stored.push(StoredColumn::plain(MYSQL_ROW, Type::Bytea));
        }
        Readable {
            definition: Definition {
                name: ObjectName::relation(named.namespace, &named.name),
                table: name.clone(),
                columns,
                key: key.clone(),
            },
            indexes,
            target: Target {
                name,
                columns: stored.into(),
                key,
                defaulted: Vec::new(),
                is_fenced: true,
            },
            table: table.clone(),
            named,
        }
    }

    /// Converts rows of the data cluster.
    pub(super) fn rows(&self, syntax: &Syntax, rows: &[Row]) -> Vec<Row> {
        let shown = |((column, stored), value): ((&Column, &StoredColumn), &Value)| match value {
            Value::Null | Value::Int(_) | Value::Bytes(_) | Value::Text(_)
                if stored.ty == column.ty =>
            {
                value.clone()
            }
            Value::Null => Value::Null,
            _ if stored.ty == Type::Text => {
                Value::text(text::to_text(value, &column.ty, Io::stored()))
            }
            _ => (syntax.literal)(stored, value).map_or(Value::Null, |_| value.clone()),
        };
        let convert = |row: &Row| {
            let values = self
                .named
                .columns
                .iter()
                .zip(self.target.columns.iter())
                .zip(row)
                .map(shown);
            let key =
                (syntax.engine == EngineKind::Mysql).then(|| stored_key(&key_of(&self.table, row)));
            values.chain(key).collect::<Row>()
        };
        rows.iter().map(convert).collect()
    }
}

fn with_names(engine: EngineKind, table: &Table) -> Table {
    let mut named = table.clone();
    let is_valid = |name: &str| {
        // MySQL writes five bytes of a file's name for such a character.
        let bytes = name.chars().map(|character| {
            if character.is_ascii_alphanumeric() || character == '_' {
                1
            } else {
                5
            }
        });
        engine == EngineKind::Sqlite
            || bytes.sum::<usize>() <= 240
                && name.chars().count() <= 64
                && name.chars().all(|character| character.len_utf8() < 4)
                && !name.starts_with('#')
                && !name.ends_with(char::is_whitespace)
    };
    (named.namespace, named.name) = (Namespace::Public, table.storage_name().into_owned());
    if !is_valid(&named.name) {
        named.name = format!("_pyql_table_{}", table.id);
    }
    let reserved = [
        MYSQL_ROW,
        "db_row_id",
        "db_trx_id",
        "db_roll_ptr",
        "fts_doc_id",
    ];
    let mut taken = BTreeSet::from(reserved.map(str::to_owned));
    for column in &mut named.columns {
        if !is_valid(&column.name) || !taken.insert(column.name.to_lowercase()) {
            column.name = format!("_pyql_column_{}", column.id.0);
        }
    }
    if engine == EngineKind::Mysql {
        named.columns.truncate(MYSQL_COLUMNS_MAX);
    }
    named
}

fn indexes(engine: EngineKind, table: &Table, stored: &[StoredColumn]) -> BTreeMap<String, String> {
    let is_mysql = engine == EngineKind::Mysql;
    let whole = table
        .built_indexes()
        .filter(|index| index.predicate.is_none());
    let key = if is_mysql { table.primary_key() } else { None };
    let mut indexes = BTreeMap::new();
    for ids in key
        .into_iter()
        .chain(whole.filter_map(|index| index.plain_columns()))
        .take(INDEXES_MAX)
    {
        let mut seen = BTreeSet::new();
        let positions = ids
            .iter()
            .map_while(|id| table.position(*id))
            .filter(|position| seen.insert(*position));
        let parts = joined(
            positions
                .take(INDEX_COLUMNS_MAX)
                .map(|at| match stored[at].ty {
                    Type::Text | Type::Bytea if is_mysql => format!("{}(90)", stored[at].name),
                    _ => stored[at].name.clone(),
                }),
        );
        if !parts.is_empty() {
            let hash = encoded_row_hash(format!("{} {} {parts}", table.id, table.name).as_bytes()).0
                as u64;
            indexes.insert(format!("pyql_index_{hash:016x}"), parts);
        }
    }
    indexes
}

/// The declared type of a column, and the type of the values that are written to it.
fn mysql_type(ty: &Type) -> (String, Type) {
    let declared = match *ty {
        Type::Bool => "boolean",
        Type::Int2 | Type::Int4 => "int",
        Type::Int8 => "bigint",
        Type::Float4 | Type::Float8 => "double",
        Type::Numeric(Some((precision @ ..=65, scale @ 0..=30))) if scale <= precision as i16 => {
            return (format!("decimal({precision}, {scale})"), ty.clone());
        }
        Type::Date => "date",
        Type::Timestamp(_) | Type::Timestamptz(_) => "datetime(6)",
        Type::Bytea => "longblob",
        _ => return ("longtext COLLATE utf8mb4_bin".to_owned(), Type::Text),
    };
    (declared.to_owned(), ty.clone())
}

/// Like [`mysql_type`]. The values of a key stay exact.
fn sqlite_type(ty: &Type, is_in_key: bool) -> (String, Type) {
    let (declared, written) = match ty {
        Type::Bool => ("BOOLEAN", ty.clone()),
        Type::Int2 | Type::Int4 | Type::Int8 => ("INTEGER", ty.clone()),
        Type::Bytea => ("BLOB", ty.clone()),
        Type::Float4 | Type::Float8 if !is_in_key => ("REAL", ty.clone()),
        _ => ("TEXT", Type::Text),
    };
    (declared.to_owned(), written)
}
