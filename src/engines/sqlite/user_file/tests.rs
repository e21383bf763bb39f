//! A user's file becomes a replica, is copied, and becomes an ordinary file again.

use std::path::PathBuf;

use pyql_catalog::change::SchemaChange;
use pyql_catalog::schema::Table;
use pyql_engine::apply::{ApplyBatch, ApplyEntry};
use pyql_engine::position::LogPosition;
use pyql_engine::transfer::CopyWriter;
use pyql_source::import::applied;
use pyql_types::id::{Index, Term};
use pyql_types::settings::{Io, Settings};
use pyql_types::{Row, Type, text};
use rusqlite::Connection;

use super::*;
use crate::transfer::CopyBuilder;
use crate::writer::Writer;
use crate::{testing, transfer};

const CLUSTER: ClusterId = ClusterId(uuid::Uuid::from_u128(9));

/// Tables and other objects of a user, some with the names of the replica's.
const OWN: &str = "
CREATE TABLE Customers (id INTEGER PRIMARY KEY, name TEXT);
CREATE TABLE notes (id INTEGER PRIMARY KEY, customer INTEGER REFERENCES Customers (id));
CREATE VIEW names AS SELECT name FROM customers;
CREATE VIEW broken AS SELECT * FROM missing;
CREATE VIEW orders AS SELECT 7 AS seven;
CREATE INDEX items ON customers (name);
CREATE TABLE _pyql_may_replace (id);
    CREATE TABLE _pyql_identity (id INTEGER PRIMARY KEY, uuid TEXT);
INSERT INTO customers VALUES (1, 'own');
INSERT INTO notes VALUES (1, 1);
INSERT INTO _pyql_identity VALUES (0, 'mine');";

/// The tables of the data cluster, with two rows each.
const TABLES: &str = "
CREATE TABLE customers (id int PRIMARY KEY, paid numeric, big numeric UNIQUE, day date DEFAULT '2020-02-29',
    at timestamptz DEFAULT now(), done bool DEFAULT true, span interval, doc jsonb, f float8);
CREATE TABLE orders (id serial PRIMARY KEY, customer int NOT NULL REFERENCES customers ON DELETE CASCADE);
CREATE INDEX sorted ON orders (customer DESC);
CREATE UNIQUE INDEX part ON orders (customer) WHERE id > 5;
CREATE TABLE items (x int, y time);";
const ROWS: [(&str, [&[&str]; 2]); 3] = [
    (
        "customers",
        [
            &[
                "1",
                "1.50",
                "12345678901234567890.5",
                "2024-01-31",
                "2024-01-31 10:00:00.5+02",
                "t",
                "1 day",
                "{\"a\": 1.0}",
                "NaN",
            ],
            &[
                "2",
                "-7",
                "0.1",
                "infinity",
                "-infinity",
                "f",
                "00:00:01",
                "5",
                "0.5",
            ],
        ],
    ),
    ("orders", [&["7", "1"], &["8", "2"]]),
    ("items", [&["1", "10:00", "1"], &["1", "10:00", "2"]]),
];

/// What other programs read from the file after the replica was removed.
const ORDINARY: [(&str, &str); 6] = [
    (
        "SELECT * FROM customers",
        "1|1.5|12345678901234567890.5|2024-01-31|2024-01-31 08:00:00.5+00:00|1|1 day|{\"a\": 1.0}|NaN\n\
         2|-7|0.1|infinity|-infinity|0|00:00:01|5|0.5",
    ),
    (
        "SELECT sum(paid), typeof(sum(paid)) FROM customers",
        "-5.5|real",
    ),
    ("SELECT * FROM items", "1|10:00:00\n1|10:00:00"),
    ("INSERT INTO orders (customer) VALUES (1) RETURNING id", "9"),
    ("SELECT name FROM _pyql_kept_Customers", "own"),
    (
        "SELECT count(*) FROM sqlite_schema WHERE name LIKE '\\_pyql\\_%' ESCAPE '\\'
      AND name NOT LIKE '%kept%' AND name <> '_pyql_identity'",
        "0",
    ),
];

struct File {
    directory: tempfile::TempDir,
    path: PathBuf,
}

impl File {
    fn new(sql: &str) -> File {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("own.db");
        Connection::open(&path).unwrap().execute_batch(sql).unwrap();
        File { directory, path }
    }

    /// Reads as another program does. Values are separated by `|`.
    fn read(&self, sql: &str) -> String {
        let connection = Connection::open(&self.path).unwrap();
        let mut statement = connection.prepare(sql).unwrap();
        let columns = statement.column_count();
        let rows = statement.query_map([], |row| {
            let values = (0..columns).map(|position| {
                Ok(match row.get_ref(position)? {
                    rusqlite::types::ValueRef::Null => "NULL".to_owned(),
                    rusqlite::types::ValueRef::Integer(number) => number.to_string(),
                    rusqlite::types::ValueRef::Real(number) => number.to_string(),
                    rusqlite::types::ValueRef::Text(text) => String::from_utf8_lossy(text).into(),
                    rusqlite::types::ValueRef::Blob(bytes) => format!("{bytes:?}"),
                })
            });
            Ok(values.collect::<rusqlite::Result<Vec<_>>>()?.join("|"))
        });
        let rows: rusqlite::Result<Vec<String>> = rows.unwrap().collect();
        rows.unwrap().join("\n")
    }

    /// Writes a copy of an embedded replica with [`TABLES`] and [`ROWS`].
    fn copy(&self) -> PathBuf {
        let path = self.directory.path().join("copy.db");
        pyql_engine::copy::discard(&path);
        let schema = TABLES
            .split_terminator(';')
            .fold(Arc::default(), |schema, sql| {
                applied(&schema, sql, pyql_planner::plan).unwrap()
            });
        let log_position = LogPosition {
            applied: Index(5),
            term: Term(1),
            checksum: 7,
            schema: schema.version,
        };
        let mut builder = CopyBuilder::create(&path, &log_position, &schema).unwrap();
        for (name, rows) in ROWS {
            let mut tables = schema.tables.values();
            let table = tables.find(|table| table.name == name).unwrap();
            let rows = rows.map(|fields| row(table, fields));
            builder.add(table, &rows).unwrap();
        }
        builder.finish().unwrap();
        path
    }
}

fn row(table: &Table, fields: &[&str]) -> Row {
    let settings = Settings::default();
    let io = Io {
        settings: &settings,
        transaction_time: 0,
    };
    let columns = table.columns.iter().zip(fields);
    let values = columns.map(|(column, field)| text::input(field, &column.ty, io).unwrap());
    values.collect()
}

#[test]
fn a_replica_leaves_ordinary_tables() {
    let file = File::new(OWN);
    load(&file.path, &file.copy(), CLUSTER, &|_| {}).unwrap();
    let others = ["broken", "names", "notes"].map(str::to_owned).to_vec();
    assert_eq!(describe(&file.path).unwrap(), (Some(CLUSTER), others));
    assert_eq!(file.read("SELECT * FROM names"), "own");
    assert_eq!(file.read("SELECT * FROM _pyql_kept_orders"), "7");
    assert_eq!(file.read("SELECT uuid FROM _pyql_identity"), "mine");
    // A second copy replaces the tables of the first, except one that is used.
    Connection::open(&file.path)
        .unwrap()
        .execute_batch("CREATE TABLE more (id INTEGER PRIMARY KEY, o REFERENCES orders (id))")
        .unwrap();
    load(&file.path, &file.copy(), CLUSTER, &|_| {}).unwrap();
    assert_eq!(file.read("SELECT count(*) FROM _pyql_kept_orders_2"), "2");
    let writer = Writer::open_user_file(&file.path, Index(0)).unwrap();
    assert_eq!(writer.log_position().applied, Index(5));
    writer.release(&Default::default()).unwrap();
    for (sql, expected) in ORDINARY {
        assert_eq!(file.read(sql), expected, "{sql}");
    }
    assert_eq!(describe(&file.path).unwrap().0, None);
    let found = crate::existing::read(&open(&file.path).unwrap(), "main").unwrap();
    let names: Vec<&str> = found
        .tables
        .iter()
        .map(|table| table.name.as_str())
        .collect();
    assert_eq!(names, ["customers", "items", "more", "notes", "orders"]);
}

/// A copy of a user's file has only the replica's tables.
#[test]
fn own_tables_are_not_copied() {
    let file = File::new(OWN);
    load(&file.path, &file.copy(), CLUSTER, &|_| {}).unwrap();
    let target = file.directory.path().join("target.db");
    let (log_position, _) = transfer::copy_out(&file.path, &target, &|_, _| {}).unwrap();
    assert_eq!((log_position.applied, log_position.checksum), (Index(5), 7));
    let copy = Connection::open(&target).unwrap();
    let tables = names(&copy, &["table"]).unwrap();
    let tables: Vec<&String> = tables
        .iter()
        .filter(|table| !table.starts_with(super::OWN))
        .collect();
    assert_eq!(tables, ["customers", "items", "orders"]);
}

#[test]
fn tables_make_room_for_those_of_entries() {
    let file =
        File::new("CREATE TABLE T (a); INSERT INTO t VALUES (5); CREATE VIEW v AS SELECT * FROM x");
    let mut writer = Writer::open_user_file(&file.path, Index(0)).unwrap();
    let table = testing::table_of(16384, "t", &[("id", Type::Int8)]);
    let changes = [SchemaChange::CreateTable(Table::clone(&table))];
    let batch = ApplyBatch {
        term: Term(1),
        after: Index(0),
        upto: Index(1),
        entries: vec![ApplyEntry {
            index: Index(1),
            content: testing::first_schema(&changes),
            skip: &[],
        }],
    };
    let refused = writer.apply(&batch, &mut |_| {}).unwrap_err().to_string();
    assert!(refused.contains("did not import or create"), "{refused}");
    assert_eq!(file.read("SELECT * FROM t"), "5");
    drop(writer);
    file.read("CREATE TABLE _pyql_may_replace (id)");
    let mut writer = Writer::open_user_file(&file.path, Index(0)).unwrap();
    writer.apply(&batch, &mut |_| {}).unwrap();
    assert_eq!(file.read("SELECT * FROM _pyql_kept_T"), "5");
    assert_eq!(file.read("SELECT count(*) FROM t"), "0");
}

/// Damage of the file ends with a copy, and the damaged file is kept.
#[test]
fn a_damaged_file_is_kept() {
    let file = File::new(OWN);
    load(&file.path, &file.copy(), CLUSTER, &|_| {}).unwrap();
    // This moves the write-ahead log into the file.
    file.read("SELECT count(*) FROM notes");
    let mut bytes = std::fs::read(&file.path).unwrap();
    let length = bytes.len();
    bytes[4096..length - 4096].fill(0xff);
    std::fs::write(&file.path, &bytes).unwrap();
    load(&file.path, &file.copy(), CLUSTER, &|_| {}).unwrap();
    assert_eq!(file.read("SELECT count(*) FROM items"), "2");
    assert!(beside(&file.path, ".damaged").exists());
}

#[test]
fn other_files_are_refused() {
    let file = File::new("PRAGMA encoding = 'UTF-16'; CREATE TABLE t (a)");
    let refused = describe(&file.path).unwrap_err().to_string();
    assert!(refused.contains("UTF-16"), "{refused}");
    let file = File::new("");
    let writer = Writer::open_user_file(&file.path, Index(0)).unwrap();
    writer.assign_cluster(CLUSTER).unwrap();
    writer.assign_cluster(CLUSTER).unwrap();
    assert!(
        writer
            .assign_cluster(ClusterId(uuid::Uuid::from_u128(8)))
            .is_err()
    );
}
