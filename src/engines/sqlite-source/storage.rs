//! Finds the [`Storage`] of a table, which tells a restore what it can bring back exactly.
//!
//! pyql writes all values of a column in one form. So a column that is not mixed stays so until other
//! programs write to the file.

use pyql_catalog::original::Storage;
use pyql_source::layout::{Assignment, Layout, StoredColumn};
use pyql_types::Type;
use rusqlite::types::ValueRef;
use rusqlite::{Connection, Result};

use super::layouts::is_untyped;
use super::spelling::{is_spelled, is_written_alike};
use super::values::{REAL, decode, literal};

/// The number of values that one request compares, while schema changes wait. The columns beyond that
/// count as mixed.
const COMPARED_MAX: usize = 100_000;

const DECLARED: &str = "SELECT type FROM pragma_table_xinfo(?1, 'main') WHERE name = ?2";

/// A key is another name of the rowid unless it has an index.
const SEPARATE_ROWIDS: &str = "SELECT 1 FROM pragma_table_list(?1) WHERE NOT wr \
    AND EXISTS (SELECT 1 FROM pragma_table_info(?1) WHERE pk) \
    = EXISTS (SELECT 1 FROM pragma_index_list(?1) WHERE origin = 'pk')";

pub(super) struct StorageReader<'a> {
    connection: &'a Connection,
    compared: usize,
}

impl<'a> StorageReader<'a> {
    pub(super) fn new(connection: &'a Connection) -> StorageReader<'a> {
        StorageReader {
            connection,
            compared: 0,
        }
    }

    pub(super) fn read(&mut self, layout: &Layout) -> Result<Storage> {
        let connection = self.connection;
        let table = &layout.table;
        let mut storage = Storage {
            has_separate_rowids: connection.prepare(SEPARATE_ROWIDS)?.exists([&table.name])?,
            ..Storage::default()
        };
        for ((_, column), stored) in table.visible().zip(layout.columns.iter()) {
            let ty = &column.ty;
            let declared: String =
                connection.query_row(DECLARED, [&table.name, &column.name], |row| row.get(0))?;
            if is_spelled(ty) {
                let form = stored.form.clone();
                storage.forms.insert(column.name.clone(), form);
            }
            let may_be_mixed =
                is_spelled(ty) || *ty == Type::Uuid || is_untyped(&declared) && !ty.is_integer();
            let is_written = stored.assignment != Assignment::Never;
            if may_be_mixed && is_written && !self.is_uniform(layout, stored)? {
                storage.mixed_columns.push(column.name.clone());
            }
        }
        Ok(storage)
    }

    /// Whether all values of a column are known to be stored as pyql would write them.
    fn is_uniform(&mut self, layout: &Layout, column: &StoredColumn) -> Result<bool> {
        let name = &column.name;
        // Only the class of long values counts.
        let selected = if matches!(column.ty, Type::Bytea | Type::Text) {
            format!("CASE typeof({name}) WHEN 'blob' THEN x'' WHEN 'text' THEN '' ELSE {name} END")
        } else {
            name.clone()
        };
        let sql = format!("SELECT {selected} FROM {}", layout.name);
        let mut statement = self.connection.prepare(&sql)?;
        let mut rows = statement.raw_query();
        while let Some(row) = rows.next()? {
            self.compared += 1;
            if self.compared > COMPARED_MAX || !is_exact(row.get_ref(0)?, column) {
                return Ok(false);
            }
        }
        Ok(true)
    }
}

fn is_exact(stored: ValueRef<'_>, column: &StoredColumn) -> bool {
    match stored {
        ValueRef::Null => true,
        ValueRef::Real(_) => decode(stored, &column.ty, &column.form)
            .and_then(|value| literal(column, &value))
            .is_some_and(|sql| sql.starts_with(REAL)),
        _ => is_written_alike(stored, column),
    }
}
