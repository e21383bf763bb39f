//! Records the rows of a table that change while one of its indexes is [built](crate::build).
//!
//! A row log is a table in the replica's file, so it follows commits and rollbacks. It has the
//! columns of the indexed table, the row number in a heap, and whether the row was added or removed.

use std::collections::BTreeMap;
use std::sync::Arc;

use pyql_catalog::schema::Table;
use pyql_executor::layout::{Layout, ROW_NUMBER, key_columns, names};
use pyql_executor::values;
use pyql_types::id::{ColumnId, TableId};
use pyql_types::name::quote;
use pyql_types::{Row, Value};
use rusqlite::{Connection, params_from_iter};

/// The values that a new index needs of each row.
pub(crate) struct Projection {
    /// The table as it will be when the index is added. The stored one may lack columns.
    pub(crate) table: Arc<Table>,
    /// The needed columns, each with the value that it has while the stored table lacks it.
    pub(crate) needed: BTreeMap<ColumnId, Value>,
    /// The layout of the stored table.
    pub(crate) layout: Layout,
}

impl Projection {
    /// Converts a row of `stored`. The columns that are not needed are NULL.
    pub(crate) fn of(&self, stored: &Table, row: &[Value]) -> Row {
        let value = |id| {
            let fill = self.needed.get(&id)?;
            Some(stored.position(id).map_or(fill, |at| &row[at]).clone())
        };
        let columns = self.table.columns.iter();
        columns
            .map(|column| value(column.id).unwrap_or(Value::Null))
            .collect()
    }

    /// The number of a row that is in `stored`; 0 unless that is a heap.
    fn number_of(
        &self,
        connection: &Connection,
        stored: &Table,
        row: &Row,
    ) -> rusqlite::Result<i64> {
        if self.layout == Layout::Clustered {
            return Ok(0);
        }
        let key = stored.key_positions();
        let sql = format!(
            "SELECT {ROW_NUMBER} FROM {} WHERE ({}) = ({})",
            quote(&stored.storage_name()),
            names(stored, &key_columns(stored)),
            vec!["?"; key.len()].join(", ")
        );
        let key = params_from_iter(key.iter().map(|at| values::encode(&row[*at])));
        connection
            .prepare_cached(&sql)?
            .query_row(key, |row| row.get(0))
    }

    /// The part of CREATE TABLE after the name of a row log.
    pub(crate) fn log_columns(&self) -> String {
        let columns = (0..self.table.columns.len()).map(|at| format!("c{at}, "));
        format!(
            "({}number, is_added)",
            columns.into_iter().collect::<String>()
        )
    }
}

/// The row logs to which the writer appends.
#[derive(Default)]
pub(crate) struct RowLogs(Vec<RowLog>);

struct RowLog {
    name: String,
    insert: String,
    projection: Arc<Projection>,
}

impl RowLogs {
    /// Begins to append to the existing table with this name.
    pub(crate) fn begin(&mut self, name: &str, projection: &Arc<Projection>) {
        let placeholders = "?, ".repeat(projection.table.columns.len());
        self.0.push(RowLog {
            name: name.to_owned(),
            insert: format!("INSERT INTO {name} VALUES ({placeholders}?, ?)"),
            projection: projection.clone(),
        });
    }

    /// Ends the logs of a table whose rows change by other means than single writes.
    pub(crate) fn end(&mut self, table: TableId) {
        self.0.retain(|log| log.projection.table.id != table);
    }

    /// Ends the logs that expect another value in a column that is being added.
    pub(crate) fn end_unless_filled(&mut self, table: TableId, column: ColumnId, fill: &Value) {
        self.0.retain(|log| {
            let expected = log.projection.needed.get(&column);
            log.projection.table.id != table || expected.is_none_or(|expected| expected == fill)
        });
    }

    pub(crate) fn end_named(&mut self, name: &str) {
        self.0.retain(|log| log.name != name);
    }

    pub(crate) fn has(&self, table: TableId) -> bool {
        self.0.iter().any(|log| log.projection.table.id == table)
    }

    /// Whether the log with this name has all changes since it began.
    pub(crate) fn is_complete(&self, name: &str) -> bool {
        self.0.iter().any(|log| log.name == name)
    }

    /// Records the old and the new version of a row. The last of them must be in `stored`.
    pub(crate) fn append(
        &self,
        connection: &Connection,
        stored: &Table,
        versions: [Option<&Row>; 2],
    ) -> rusqlite::Result<()> {
        let logs = self.0.iter();
        for log in logs.filter(|log| log.projection.table.id == stored.id) {
            let [old, new] = versions.map(|row| Some(log.projection.of(stored, row?)));
            if old == new {
                continue;
            }
            let Some(current) = versions[1].or(versions[0]) else {
                continue;
            };
            let number = log.projection.number_of(connection, stored, current)?;
            let mut insert = connection.prepare_cached(&log.insert)?;
            for (row, is_added) in [(old, false), (new, true)] {
                if let Some(mut row) = row {
                    row.extend([Value::Int(number), Value::Bool(is_added)]);
                    insert.execute(params_from_iter(row.iter().map(values::encode)))?;
                }
            }
        }
        Ok(())
    }
}
