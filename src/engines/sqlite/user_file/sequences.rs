//! Stores the positions of sequences in a user's file; see [`pyql_engine::sequences`].

use pyql_catalog::schema::{Schema, Sequence};
use pyql_catalog::{SequenceValue, SequenceValues};
use pyql_types::id::ObjectId;
use rusqlite::{Connection, params};

use crate::apply::ApplyConnection;

pub(crate) const CREATE: &str = "CREATE TABLE IF NOT EXISTS _pyql_sequences \
    (id INTEGER PRIMARY KEY, last_value INTEGER NOT NULL, is_called INTEGER NOT NULL)";

/// Stores the sequences that have moved, and forgets those that a new schema lacks.
pub(crate) fn store(
    database: &ApplyConnection,
    moved: &SequenceValues,
    new_schema: Option<&Schema>,
) -> rusqlite::Result<()> {
    if let Some(schema) = new_schema {
        let kept: String = schema
            .sequences
            .keys()
            .map(|id| format!(",{}", id.0))
            .collect();
        let sql = "DELETE FROM _pyql_sequences WHERE id NOT IN (SELECT value FROM json_each(?1))";
        database.execute(sql, [format!("[0{kept}]")])?;
    }
    for (id, value) in moved {
        let sql = "INSERT OR REPLACE INTO _pyql_sequences VALUES (?1, ?2, ?3)";
        database.execute(sql, params![id.0, value.last_value, value.is_called])?;
    }
    Ok(())
}

pub(super) fn load(connection: &Connection) -> rusqlite::Result<SequenceValues> {
    let mut statement = connection.prepare("SELECT * FROM _pyql_sequences")?;
    let rows = statement.query_map([], |row| {
        let value = SequenceValue {
            last_value: row.get(1)?,
            is_called: row.get(2)?,
        };
        Ok((ObjectId(row.get(0)?), value))
    })?;
    rows.collect()
}

/// Makes a table with AUTOINCREMENT continue after all numbers that its sequence has used.
pub(super) fn raise_counter(
    connection: &Connection,
    table: &str,
    sequence: &Sequence,
    value: SequenceValue,
) -> rusqlite::Result<()> {
    // SQLite only counts upwards.
    let highest = if sequence.increment > 0 {
        value.last_value.saturating_sub((!value.is_called).into())
    } else {
        sequence.start.max(value.last_value)
    };
    let raise = "UPDATE sqlite_sequence SET seq = max(seq, ?2) WHERE name = ?1";
    if connection.execute(raise, params![table, highest])? == 0 && highest > 0 {
        let add = "INSERT INTO sqlite_sequence VALUES (?1, ?2)";
        connection.execute(add, params![table, highest])?;
    }
    Ok(())
}
