//! Tables that other programs have created.

use std::path::Path;

use pyql_introspection::translate::Dialect;
use pyql_source::import::{Examination, examine};

use super::*;

fn examined(sql: &str) -> Examination {
    let connection = Connection::open(Path::new(":memory:")).unwrap();
    connection.execute_batch(sql).unwrap();
    examine(
        &read(&connection, "main").unwrap(),
        Dialect::Sqlite,
        pyql_planner::plan,
    )
}

#[test]
fn tables_are_defined_for_a_data_cluster() {
    let found = examined(
        "CREATE TABLE positions (id INTEGER PRIMARY KEY, name VARCHAR(20) NOT NULL UNIQUE COLLATE NOCASE);
         CREATE TABLE Stocks (order_num INTEGER PRIMARY KEY AUTOINCREMENT, qty INT DEFAULT 5,
            price REAL, ok BOOLEAN NOT NULL DEFAULT 0 CHECK (ok IN (0, 1)), made DATETIME,
            position_id INT REFERENCES Positions (ID) ON DELETE CASCADE, CHECK (qty > 0));
         CREATE INDEX by_qty ON Stocks (qty DESC, price);
         CREATE TABLE two (a TEXT, b NUMERIC(10, 2), PRIMARY KEY (b, a)) WITHOUT ROWID;
         CREATE TABLE _pyql_identity (id INT);",
    );
    let report = found.definitions.forecast();
    assert!(
        report.refusals.is_empty() && report.set_aside.is_empty(),
        "{report:?}"
    );
    let described = |table: &pyql_catalog::schema::Table| {
        let types: Vec<_> = table
            .visible()
            .map(|(_, column)| column.ty.to_string())
            .collect();
        format!(
            "{} ({}) {} {}",
            table.name,
            types.join(", "),
            table.indexes.len(),
            table.foreign_keys.len()
        )
    };
    let expected = [
        "Stocks (bigint, bigint, double precision, boolean, timestamp without time zone, bigint) 1 1",
        "positions (bigint, citext) 1 0",
        "two (text, numeric) 0 0",
    ];
    assert_eq!(
        found
            .schema
            .tables
            .values()
            .map(|table| described(table))
            .collect::<Vec<_>>(),
        expected
    );
}

#[test]
fn report_names_untranslated_definitions() {
    let cases = [
        ("CREATE TABLE t (a TEXT DEFAULT (hex('A')))", "hex('A')"),
        (
            "CREATE TABLE t (a INT UNIQUE ON CONFLICT REPLACE)",
            "ON CONFLICT REPLACE",
        ),
        ("CREATE TABLE t (a TEXT CHECK (a GLOB 'b*'))", "GLOB 'b*'"),
        ("CREATE TABLE t (a INT REFERENCES missing (b))", "missing"),
    ];
    for (sql, expected) in cases {
        let report = examined(sql).definitions.forecast();
        assert!(
            format!("{report:?}").contains(expected),
            "{sql}: {report:?}"
        );
    }
}
