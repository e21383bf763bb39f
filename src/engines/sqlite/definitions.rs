//! Changes the definitions in a file without touching any rows.
//!
//! Sources: SQLite's documentation of ALTER TABLE, "Making Other Kinds Of Table Schema Changes",
//! and <https://sqlite.org/imposter.html>.

#![allow(unsafe_code, reason = "rusqlite lacks `sqlite3_test_control`")]

use rusqlite::config::DbConfig::{SQLITE_DBCONFIG_DEFENSIVE, SQLITE_DBCONFIG_WRITABLE_SCHEMA};
use rusqlite::ffi;

use crate::apply::ApplyConnection;

/// Lets `change` write to `sqlite_schema`, and makes all connections read that again.
pub(crate) fn edit(
    database: &ApplyConnection,
    change: impl FnOnce() -> rusqlite::Result<()>,
) -> rusqlite::Result<()> {
    let connection = database.connection();
    let version: i64 = connection.query_row("PRAGMA schema_version", [], |row| row.get(0))?;
    let was_defensive = connection.db_config(SQLITE_DBCONFIG_DEFENSIVE)?;
    let was_writable = connection.db_config(SQLITE_DBCONFIG_WRITABLE_SCHEMA)?;
    let edit = || {
        connection.set_db_config(SQLITE_DBCONFIG_DEFENSIVE, false)?;
        connection.set_db_config(SQLITE_DBCONFIG_WRITABLE_SCHEMA, true)?;
        change()?;
        // The version also makes this connection read them once more after a rollback.
        database.run(&format!(
            "PRAGMA schema_version = {}; PRAGMA writable_schema = RESET",
            version + 1
        ))
    };
    let edited = edit();
    connection.set_db_config(SQLITE_DBCONFIG_WRITABLE_SCHEMA, was_writable)?;
    connection.set_db_config(SQLITE_DBCONFIG_DEFENSIVE, was_defensive)?;
    edited
}

/// The first page of the table or index with this name.
pub(crate) fn root_page(database: &ApplyConnection, name: &str) -> rusqlite::Result<u32> {
    let sql = "SELECT rootpage FROM sqlite_schema WHERE name = ?";
    let root = database.first(sql, [name], |row| row.get(0))?;
    root.ok_or(rusqlite::Error::QueryReturnedNoRows)
}

/// Declares an imposter table, unless one has this name. It stands for the B-tree below the page
/// `root`, may have NULL in its key, and lasts until the connection reads the definitions again.
/// `columns` is what follows the name in CREATE TABLE.
pub(crate) fn declare_imposter(
    database: &ApplyConnection,
    name: &str,
    columns: &str,
    root: u32,
) -> rusqlite::Result<()> {
    let connection = database.connection();
    // Running a statement loads the current definitions, which must not happen in between.
    database.first("SELECT 1 FROM sqlite_schema", [], |_| Ok(()))?;
    if connection.prepare(&format!("SELECT 1 FROM {name}")).is_ok() {
        return Ok(());
    }
    let switch = |mode: std::ffi::c_int, root: u32| {
        // SAFETY: these are the documented arguments, and no other thread uses the connection.
        unsafe {
            let handle = connection.handle();
            let code = ffi::SQLITE_TESTCTRL_IMPOSTER;
            ffi::sqlite3_test_control(code, handle, c"main".as_ptr(), mode, root.cast_signed());
        }
    };
    switch(1, root);
    let declared = connection.execute_batch(&format!("CREATE TABLE {name} {columns}"));
    switch(0, 0);
    declared
}
