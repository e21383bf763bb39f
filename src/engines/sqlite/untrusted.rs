//! Extracts the rows from a replica's file that an agent has sent.
//!
//! Any owner of a data cluster may run such an agent, so the file may be forged. It never becomes
//! a replica of a node: its rows are read as values of the types that the catalog gives their
//! columns, and written to a new file. The precautions are those of
//! <https://sqlite.org/security.html>.
//!
//! Not handled: the rows may differ from those that clients wrote. That concerns only the data
//! cluster of the agent's owner.

use std::path::Path;
use std::sync::Arc;

use pyql_catalog::schema::Schema;
use pyql_engine::StorageError;
use pyql_engine::transfer::CopyBounds;
use pyql_executor::collations;
use pyql_types::id::Index;
use rusqlite::config::DbConfig;
use rusqlite::limits::Limit;
use rusqlite::{Connection, OpenFlags};

use super::position;
use super::transfer::{TransferSource, rebuild};

/// The maximum size of a stored row. Arrays are stored as hexadecimal text, so this is a multiple
/// of the largest row that a client can write.
const RECORD_BYTES_MAX: i32 = 64 << 20;

/// The maximum length of the definition of a table or index.
const DEFINITION_BYTES_MAX: i32 = 1 << 20;

/// SQLite takes a few steps to load a definition. It gets this many for each table and index of
/// the schema, and for [`OWN_TABLES_MAX`] more.
const STEPS_PER_DEFINITION: usize = 100;
const OWN_TABLES_MAX: usize = 100;

/// The query that finds schema objects which would compute rows or values while the file is read.
const COMPUTED: &str = "SELECT EXISTS (
    SELECT 1 FROM sqlite_schema WHERE type NOT IN ('table', 'index') OR coalesce(rootpage, 0) = 0)";
const GENERATED: &str = "SELECT EXISTS (
    SELECT 1 FROM sqlite_schema s, pragma_table_xinfo(s.name) c WHERE s.type = 'table' AND c.hidden)";

/// The query for the size of the largest record, apart from the stored schema, which is not read.
const LARGEST_RECORD: &str = "SELECT coalesce(max(mx_payload), 0) FROM temp.dbstat('main') WHERE name NOT IN ('_pyql_schema', '_pyql_schema_changes')";

/// Writes the contents of the file `received` to `target`, which must not exist. Fails unless it is
/// a sound file with the tables of `schema` after the entry `applied`, and stays within `bounds`.
pub fn rewrite(
    received: &Path,
    target: &Path,
    schema: &Arc<Schema>,
    applied: Index,
    bounds: CopyBounds,
) -> Result<(), StorageError> {
    let connection = open(received, schema)?;
    check_structure(&connection)?;
    let log_position = position::load(&connection)?;
    if log_position.applied != applied || log_position.schema != schema.version {
        return Err(StorageError::failed("it has another position"));
    }
    let source = TransferSource {
        losses: pyql_vfs::wal_index::losses(),
        connection,
        log_position,
        schema: schema.clone(),
    };
    rebuild(source, target, Some(bounds), &|_, _| {})
}

/// Opens the file so that nothing in it runs, and loads its definitions.
fn open(path: &Path, schema: &Schema) -> Result<Connection, StorageError> {
    let mut connection = Connection::open_with_flags(path, OpenFlags::SQLITE_OPEN_READ_WRITE)?;
    connection.set_db_config(DbConfig::SQLITE_DBCONFIG_DEFENSIVE, true)?;
    for off in [
        DbConfig::SQLITE_DBCONFIG_TRUSTED_SCHEMA,
        DbConfig::SQLITE_DBCONFIG_ENABLE_VIEW,
        DbConfig::SQLITE_DBCONFIG_ENABLE_TRIGGER,
        DbConfig::SQLITE_DBCONFIG_DQS_DML,
    ] {
        connection.set_db_config(off, false)?;
    }
    connection.set_limit(Limit::SQLITE_LIMIT_LENGTH, RECORD_BYTES_MAX)?;
    connection.set_limit(Limit::SQLITE_LIMIT_SQL_LENGTH, DEFINITION_BYTES_MAX)?;
    collations::register(&connection)?;
    let tables = schema.tables.values();
    let definitions: usize = tables.map(|table| 2 + 2 * table.indexes.len()).sum();
    let steps = (definitions + OWN_TABLES_MAX) * STEPS_PER_DEFINITION;
    connection.progress_handler(steps.try_into().unwrap_or(i32::MAX), Some(|| true))?;
    connection.execute_batch(
        "PRAGMA cell_size_check = ON; PRAGMA mmap_size = 0; PRAGMA query_only = ON; \
         PRAGMA ignore_check_constraints = ON; BEGIN; SELECT 1 FROM sqlite_schema LIMIT 0",
    )?;
    connection.progress_handler(0, None::<fn() -> bool>)?;
    Ok(connection)
}

/// Makes sure that reading the file takes time and memory in proportion to its size.
fn check_structure(connection: &Connection) -> Result<(), StorageError> {
    for sql in [COMPUTED, GENERATED] {
        if connection.query_row(sql, [], |row| row.get(0))? {
            return Err(StorageError::failed("it has more than tables and indexes"));
        }
    }
    // A page that several others point to would be read again and again.
    let verdict: String = connection.query_row("PRAGMA quick_check(1)", [], |row| row.get(0))?;
    if verdict != "ok" {
        return Err(StorageError::failed("it is damaged"));
    }
    let largest: i64 = connection.query_row(LARGEST_RECORD, [], |row| row.get(0))?;
    if largest > RECORD_BYTES_MAX.into() {
        return Err(StorageError::failed("it has too large a row"));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use pyql_catalog::change::SchemaChange;
    use pyql_catalog::schema::Table;
    use pyql_engine::transfer::CopyWriter;
    use pyql_types::{Type, Value};

    use super::*;
    use crate::testing;
    use crate::transfer::CopyBuilder;
    use pyql_engine::position::LogPosition;

    /// Rewrites a file with one row after `forgery` has run on it. Returns the new file's rows.
    fn rewritten(forgery: &str) -> Result<u64, StorageError> {
        let directory = tempfile::tempdir().unwrap();
        let received = directory.path().join("received");
        let target = directory.path().join("target");
        let table = testing::table_of(16384, "t", &[("id", Type::Int8), ("n", Type::Int8)]);
        let created = [SchemaChange::CreateTable(Table::clone(&table))];
        let schema = Arc::new(Schema::empty().apply(&created).unwrap());
        let log_position = LogPosition {
            applied: Index(7),
            schema: schema.version,
            ..LogPosition::default()
        };
        let mut builder = CopyBuilder::create(&received, &log_position, &schema).unwrap();
        builder.add(&table, &[vec![Value::Int(1), Value::Int(2)]])?;
        builder.finish()?;
        let forger = Connection::open(&received).unwrap();
        forger.execute_batch(forgery).unwrap();
        drop(forger);
        let bounds = CopyBounds {
            bytes_max: 1 << 20,
            limits: Default::default(),
        };
        rewrite(&received, &target, &schema, Index(7), bounds)?;
        let source = TransferSource::open(&target)?;
        assert_eq!(source.schema, schema);
        let others = "SELECT count(*) FROM sqlite_schema WHERE name = 'other'";
        let others: i64 = source.connection.query_row(others, [], |row| row.get(0))?;
        assert_eq!(others, 0);
        source.count(&schema)
    }

    #[test]
    fn only_the_rows_of_known_tables_are_taken() {
        for harmless in [
            "",
            "CREATE TABLE other (a)",
            "CREATE UNIQUE INDEX other ON t (n)",
            "UPDATE _pyql_schema SET content = x'c1'",
        ] {
            assert_eq!(rewritten(harmless).unwrap(), 1, "{harmless}");
        }
    }

    #[test]
    fn forged_files_are_refused() {
        let endless = "WITH RECURSIVE r(id, n) AS (SELECT 1, 1 UNION ALL SELECT id + 1, n FROM r) SELECT * FROM r";
        let many: String = (0..5000)
            .map(|n| format!("CREATE TABLE t{n} (a);"))
            .collect();
        for forgery in [
            &format!("DROP TABLE t; CREATE VIEW t AS {endless}"),
            "CREATE TRIGGER other AFTER INSERT ON t BEGIN SELECT 1; END",
            "DROP TABLE t; CREATE TABLE t (id INTEGER PRIMARY KEY, n AS (id + 1))",
            "DROP TABLE t; CREATE VIRTUAL TABLE t USING dbstat",
            "DROP TABLE t; CREATE TABLE t (id, n); INSERT INTO t VALUES (1, 'text')",
            "DROP TABLE t; CREATE TABLE t (id, n); INSERT INTO t VALUES (1, 1), (1, 2)",
            "DROP TABLE t",
            "INSERT INTO _pyql_outcomes VALUES (1, zeroblob(2000000))",
            "UPDATE _pyql_position SET applied = 8",
            "INSERT INTO _pyql_outcomes VALUES (1, zeroblob(70000000))",
            "CREATE TABLE other (a); PRAGMA writable_schema = ON;
             UPDATE sqlite_schema SET rootpage = 2 WHERE name = 'other'",
            &format!("BEGIN; {many} COMMIT"),
        ] {
            assert!(rewritten(forgery).is_err(), "{forgery:.80}");
        }
    }
}
