//! Compiles the SQLite source of `libsqlite3-sys` with pyql's options.

use std::path::Path;

/// The options that `libsqlite3-sys` sets too. Users' own files can need the extensions.
const USUAL_OPTIONS: [&str; 18] = [
    "HAVE_ISNAN",
    "HAVE_LOCALTIME_R",
    "HAVE_USLEEP",
    "SQLITE_CORE",
    "SQLITE_DEFAULT_FOREIGN_KEYS",
    "SQLITE_ENABLE_API_ARMOR",
    "SQLITE_ENABLE_COLUMN_METADATA",
    "SQLITE_ENABLE_DBSTAT_VTAB",
    "SQLITE_ENABLE_FTS3",
    "SQLITE_ENABLE_FTS3_PARENTHESIS",
    "SQLITE_ENABLE_FTS5",
    "SQLITE_ENABLE_JSON1",
    "SQLITE_ENABLE_LOAD_EXTENSION",
    "SQLITE_ENABLE_RTREE",
    "SQLITE_ENABLE_STAT4",
    "SQLITE_SOUNDEX",
    "SQLITE_THREADSAFE",
    "SQLITE_USE_URI",
];

fn main() {
    let directory = std::env::var("DEP_SQLITE3_INCLUDE").expect("libsqlite3-sys is bundled");
    let source = Path::new(&directory).join("sqlite3.c");
    println!("cargo::rerun-if-changed={}", source.display());

    let mut build = cc::Build::new();
    for option in USUAL_OPTIONS {
        build.define(option, "1");
    }
    build
        // Faster than fsync, and still syncs the size of a file that has grown.
        .define("HAVE_FDATASYNC", "1")
        // The optimizer samples pages, and a copy verifies them.
        .define("SQLITE_ENABLE_DBPAGE_VTAB", "1")
        // Each value in a statement is a parameter.
        .define("SQLITE_MAX_VARIABLE_NUMBER", "250000")
        // The linker then has all of SQLite's symbols before it reaches `libsqlite3-sys`.
        .link_lib_modifier("+whole-archive")
        .warnings(false)
        .file(source)
        .compile("pyql_sqlite3");
}
