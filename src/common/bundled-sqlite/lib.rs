//! SQLite, compiled with the options that pyql needs. They are in `build.rs`.
//!
//! `libsqlite3-sys` takes options only from the environment, and `cargo install --git` does not read
//! a repository's `.cargo/config.toml`. So this crate compiles the same source again, and the linker
//! takes this copy for all calls of rusqlite. If it took both, the build would fail with duplicate
//! symbols.

// The dependency puts this crate before `libsqlite3-sys` on the linker's command line.
use libsqlite3_sys as _;

#[cfg(test)]
mod tests {
    use rusqlite::Connection;
    use rusqlite::limits::Limit;

    #[test]
    fn rusqlite_calls_the_sqlite_with_our_options() {
        let connection = Connection::open_in_memory().unwrap();
        connection.execute_batch("CREATE TABLE t (a)").unwrap();
        let count_pages = "SELECT count(data) FROM sqlite_dbpage";
        let pages = connection.query_row(count_pages, [], |row| row.get::<_, i64>(0));
        assert_eq!(pages, Ok(2));
        let values = connection.limit(Limit::SQLITE_LIMIT_VARIABLE_NUMBER);
        assert_eq!(values, Ok(250_000));
    }
}
