//! Finds the rows of a copy that violate its keys.
//!
//! A source may hold such rows: SQLite does not enforce foreign keys by default, and `lower` depends
//! on the server's locale. They must not prevent a backup.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

use pyql_base::error::{Error, SqlState};
use pyql_catalog::schema::{ForeignKey, Index, PrimaryKey, Schema, Table};
use pyql_engine::StorageError;
use pyql_engine::unique::SideEntries;
use pyql_executor::collations;
use pyql_executor::layout::{all_names, has_side_table, names, side_table_name};
use pyql_executor::values::stored_row;
use pyql_types::id::{ColumnId, ObjectId, TableId};
use pyql_types::name::{joined, quote};
use pyql_types::settings::Io;
use pyql_types::{Row, Value, text};
use rusqlite::{Connection, ErrorCode, OpenFlags, params};

use crate::stored_schema;
use crate::transfer::TransferSource;

/// The maximum length of a value in the description of a row.
const SHOWN_BYTES_MAX: usize = 64;

/// The maximum number of columns in the description of a row.
const SHOWN_COLUMNS_MAX: usize = 8;

/// A constraint, and one of the rows that violate it.
pub struct Violation {
    /// The table that has the constraint and the row.
    pub table: TableId,
    /// The id of the foreign key, check or index.
    pub constraint: ObjectId,
    /// The row, as [`describe_row`] names it.
    pub row: String,
}

/// Names a row by its primary key, as in `(id)=(7)`, or else by its first values.
pub fn describe_row(table: &Table, row: &[Value]) -> String {
    let mut positions = match table.key {
        PrimaryKey::Declared { .. } => table.key_positions(),
        _ => table.visible().map(|(position, _)| position).collect(),
    };
    positions.truncate(SHOWN_COLUMNS_MAX);
    let shown = |position: &usize| match row.get(*position) {
        None | Some(Value::Null) => "null".to_owned(),
        Some(value) => {
            let mut shown = text::to_text(value, &table.columns[*position].ty, Io::stored());
            shown.truncate(shown.floor_char_boundary(SHOWN_BYTES_MAX));
            shown
        }
    };
    let name = |position: &usize| table.columns[*position].name.clone();
    format!(
        "({})=({})",
        joined(positions.iter().map(name)),
        joined(positions.iter().map(shown))
    )
}

impl TransferSource {
    /// Returns the foreign keys and unique indexes that rows violate.
    pub fn violations(&self) -> Result<Vec<Violation>, StorageError> {
        let mut found = shared_entries(&self.connection, &self.schema)?;
        let sql = "SELECT DISTINCT \"table\" FROM pragma_foreign_key_check";
        let mut statement = self.connection.prepare(sql)?;
        let children = statement.query_map([], |row| row.get(0))?;
        let children: BTreeSet<String> = children.collect::<Result<_, _>>()?;
        let tables = self.schema.tables.values();
        for table in tables.filter(|table| children.contains(&*table.storage_name())) {
            for key in table.valid_foreign_keys() {
                let orphan = self.orphan(table, key)?;
                found.extend(orphan.map(|row| Violation::new(table, key.id, &row)));
            }
        }
        Ok(found)
    }

    /// A row that lacks its parent.
    fn orphan(&self, table: &Table, key: &ForeignKey) -> Result<Option<Row>, StorageError> {
        let Some(parent) = self.schema.table(key.parent) else {
            return Ok(None);
        };
        let name = |table: &Table, column: &ColumnId| names(table, &[*column]);
        let pairs = key.columns.iter().zip(&key.parent_columns);
        let matches: Vec<_> = pairs
            .map(|(own, other)| format!("p.{} = c.{}", name(parent, other), name(table, own)))
            .collect();
        let condition = format!(
            "{} AND NOT EXISTS (SELECT 1 FROM {} AS p WHERE {})",
            not_null(table, &key.columns),
            quote(&parent.storage_name()),
            matches.join(" AND ")
        );
        first_row(&self.connection, table, &condition)
    }
}

impl Violation {
    /// Describes a row of `table` that violates one of its constraints.
    pub fn new(table: &Table, constraint: ObjectId, row: &[Value]) -> Violation {
        Violation {
            table: table.id,
            constraint,
            row: describe_row(table, row),
        }
    }
}

/// Fails unless the rows of a copy satisfy its unique indexes, as those of a SQLite replica must.
pub fn expect_unique(copy: &Path) -> Result<(), StorageError> {
    let connection = Connection::open_with_flags(copy, OpenFlags::SQLITE_OPEN_READ_WRITE)?;
    collations::register(&connection)?;
    let schema = stored_schema::load(&connection)?;
    let found = shared_entries(&connection, &schema)?;
    let described = found.first().and_then(|violation| {
        let table = schema.table(violation.table)?;
        let mut indexes = table.indexes.iter();
        let index = indexes.find(|index| index.id == violation.constraint)?;
        Some(format!(
            "row {} of table {} has the same key as another row in the unique index {}",
            violation.row,
            table.flat_name(),
            index.name
        ))
    });
    described.map_or(Ok(()), |reason| Err(StorageError::failed(reason)))
}

/// The unique indexes with a row whose entry belongs to another row.
fn shared_entries(
    connection: &Connection,
    schema: &Arc<Schema>,
) -> Result<Vec<Violation>, StorageError> {
    let mut found = Vec::new();
    for table in schema.tables.values() {
        for index in table.indexes.iter().filter(|index| has_side_table(index)) {
            let entries = SideEntries::new(index, table, schema).map_err(StorageError::of)?;
            let side = quote(&side_table_name(index.id));
            let sql = format!("SELECT 1 FROM {side} WHERE entry = ?1 AND owner <> ?2");
            let mut lookup = connection.prepare(&sql)?;
            let mut scan = connection.prepare(&select(table, "true"))?;
            let mut rows = scan.query([])?;
            while let Some(row) = rows.next()? {
                let row = stored_row(row, table).map_err(StorageError::of)?;
                if let Some((entry, owner)) = entries.of(&row).map_err(StorageError::of)?
                    && lookup.exists(params![entry, owner])?
                {
                    found.push(Violation::new(table, index.id, &row));
                    break;
                }
            }
        }
    }
    Ok(found)
}

/// A row whose values in the columns of an index are those of another row, if one can be found.
pub(crate) fn repeated_row(connection: &Connection, table: &Table, index: &Index) -> Option<Row> {
    let columns = index.plain_columns()?;
    let condition = format!(
        "{} GROUP BY {} HAVING count(*) > 1",
        not_null(table, &columns),
        names(table, &columns)
    );
    first_row(connection, table, &condition).ok()?
}

/// Adds the table and the row to the error for a violated constraint.
pub(crate) fn refusal(error: rusqlite::Error, table: &Table, row: Option<&Row>) -> StorageError {
    match row {
        Some(row) if error.sqlite_error_code() == Some(ErrorCode::ConstraintViolation) => {
            let row = describe_row(table, row);
            let name = table.flat_name();
            let message = format!("row {row} of table {name} is refused: {error}");
            StorageError::rejected(Error::new(
                SqlState::INTEGRITY_CONSTRAINT_VIOLATION,
                message,
            ))
        }
        _ => error.into(),
    }
}

fn not_null(table: &Table, columns: &[ColumnId]) -> String {
    let each = columns
        .iter()
        .map(|column| format!("c.{} IS NOT NULL", names(table, &[*column])));
    each.collect::<Vec<_>>().join(" AND ")
}

fn select(table: &Table, condition: &str) -> String {
    let name = quote(&table.storage_name());
    format!(
        "SELECT {} FROM {name} AS c WHERE {condition}",
        all_names(table)
    )
}

fn first_row(
    connection: &Connection,
    table: &Table,
    condition: &str,
) -> Result<Option<Row>, StorageError> {
    let mut statement = connection.prepare(&select(table, condition))?;
    let mut rows = statement.query([])?;
    let row = rows.next()?.map(|row| stored_row(row, table));
    row.transpose().map_err(StorageError::of)
}
