//! Asks SQLite whether the objects of a file work, by preparing statements. That changes nothing.

use std::collections::BTreeMap;

use pyql_types::name::{joined, quote};
use rusqlite::config::DbConfig;
use rusqlite::{Connection, Params, Result};

/// The description of each object, with SQLite's error if the object does not work.
pub(super) type Outcomes = BTreeMap<String, Option<String>>;

/// Runs a query for one column of texts.
pub(super) fn texts(
    connection: &Connection,
    sql: &str,
    parameters: impl Params,
) -> Result<Vec<String>> {
    let mut statement = connection.prepare(sql)?;
    let rows = statement.query_map(parameters, |row| row.get(0))?;
    rows.collect()
}

/// The names of a table's columns that are not generated.
pub(super) fn written_columns(connection: &Connection, table: &str) -> Result<Vec<String>> {
    texts(
        connection,
        "SELECT name FROM pragma_table_info(?1, 'main')",
        [table],
    )
}

/// The statements that use all indexes, checks and triggers of a table, each with its verb.
pub(super) fn writes(connection: &Connection, table: &str) -> Result<[(&'static str, String); 3]> {
    let columns = written_columns(connection, table)?;
    let names = joined(columns.iter().map(|name| quote(name)));
    let marks = vec!["?"; columns.len()].join(", ");
    let table = quote(table);
    Ok([
        (
            "INSERT",
            format!("INSERT INTO {table} ({names}) VALUES ({marks})"),
        ),
        (
            "UPDATE",
            format!("UPDATE {table} SET ({names}) = ({marks})"),
        ),
        ("DELETE", format!("DELETE FROM {table} WHERE ?")),
    ])
}

/// Tries the views, the virtual tables and the owner's triggers.
pub(super) fn dependents(connection: &Connection) -> Result<Outcomes> {
    let message = |outcome: Result<()>| outcome.err().map(|error| error.to_string());
    let mut outcomes = Outcomes::new();
    let sql = "SELECT name FROM pragma_table_list WHERE schema = 'main' AND type = ?1";
    // A full-text index looks for the table with its content only when it reads a row.
    for (kind, noun, rows) in [("view", "view", 0), ("virtual", "virtual table", 1)] {
        for name in texts(connection, sql, [kind])? {
            let prepared =
                connection.prepare(&format!("SELECT * FROM {} LIMIT {rows}", quote(&name)));
            let outcome = prepared.and_then(|mut query| query.exists([]).map(drop));
            outcomes.insert(format!("{noun} {name}"), message(outcome));
        }
    }

    let sql = "SELECT DISTINCT tbl_name FROM sqlite_schema WHERE type = 'trigger' AND instr(name, '_pyql_') <> 1";
    let tables = texts(connection, sql, [])?;
    connection.set_db_config(DbConfig::SQLITE_DBCONFIG_ENABLE_TRIGGER, true)?;
    for table in tables {
        // A view without readable columns has its error above.
        for (verb, sql) in writes(connection, &table).into_iter().flatten() {
            let outcome = connection.prepare(&sql).map(drop);
            outcomes.insert(format!("a trigger for {verb} on {table}"), message(outcome));
        }
    }
    connection.set_db_config(DbConfig::SQLITE_DBCONFIG_ENABLE_TRIGGER, false)?;
    Ok(outcomes)
}

/// Finds a view or trigger that only works because SQLite reads an unknown name in double quotes as a text.
pub(super) fn reader_of_quoted_text(connection: &Connection) -> Result<Option<String>> {
    let lenient = dependents(connection)?;
    let before = connection.db_config(DbConfig::SQLITE_DBCONFIG_DQS_DML)?;
    connection.set_db_config(DbConfig::SQLITE_DBCONFIG_DQS_DML, false)?;
    let strict = dependents(connection);
    connection.set_db_config(DbConfig::SQLITE_DBCONFIG_DQS_DML, before)?;
    let found = strict?
        .into_iter()
        .find(|(object, error)| error.is_some() && lenient.get(object) == Some(&None));
    Ok(found.map(|(object, _)| object))
}
