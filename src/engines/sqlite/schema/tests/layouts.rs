//! The cost of each layout in pages, and the conversion between layouts.

#![allow(unsafe_code, reason = "rusqlite lacks `sqlite3_db_status`")]

use pyql_engine::transfer::CopyReader;
use pyql_executor::layout::Layout;
use rusqlite::{Connection, ffi};

use super::large::{add, indexes_of_every_kind};
use super::*;
use crate::testing::table_of;
use crate::transfer::{self, TransferSource};

const ROWS: u64 = 2000;

/// Keys in no order.
fn key(number: u64, bytes: usize) -> String {
    format!("{:0bytes$x}", number.wrapping_mul(0x9e37_79b9_7f4a_7c15))
}

impl File {
    /// A file with the table `t(k text PRIMARY KEY, v)`.
    fn keyed_by_text(ty: Type) -> File {
        let mut file = File::new();
        file.change([TABLE, OTHER].map(SchemaChange::DropTable).into());
        let table = table_of(TABLE.0, "t", &[("k", Type::Text), ("v", ty)]);
        file.change(vec![SchemaChange::CreateTable(Table::clone(&table))]);
        file
    }

    fn fill(&mut self, numbers: std::ops::Range<u64>, [key_bytes, bytes]: [usize; 2]) {
        let row = |n| {
            vec![
                Value::text(key(n, key_bytes)),
                Value::text("x".repeat(bytes)),
            ]
        };
        let rows = numbers.map(row).collect();
        assert_eq!(self.write(Write::Insert { table: TABLE, rows }), "ok");
    }

    fn layout(&self) -> Layout {
        Layout::stored(
            &Connection::open(self.writer.path()).unwrap(),
            &self.table(),
        )
        .unwrap()
    }

    fn convert(&mut self) {
        let target = self.directory.path().join("converted");
        self.writer =
            Writer::open_converted(self.writer.path(), &target, &|_, _| {}, || true).unwrap();
    }

    /// The most pages that a lookup by key reads with an empty cache.
    fn pages_per_lookup(&self, key_bytes: usize) -> i32 {
        let pages = (0..ROWS).step_by(97).map(|number| {
            let connection = Connection::open(self.writer.path()).unwrap();
            let mut select = connection.prepare("SELECT v FROM t WHERE k = ?").unwrap();
            let before = page_reads(&connection);
            assert!(select.exists([key(number, key_bytes)]).unwrap());
            page_reads(&connection) - before
        });
        pages.max().unwrap()
    }
}

fn page_reads(connection: &Connection) -> i32 {
    let status = ffi::SQLITE_DBSTATUS_CACHE_MISS;
    let mut count = 0;
    // SAFETY: the connection is open, and both integers outlive the call.
    unsafe { ffi::sqlite3_db_status(connection.handle(), status, &mut count, &mut 0, 0) };
    count
}

#[test]
fn page_reads_and_file_sizes_have_no_cliff() {
    for (key_bytes, bytes, pages_max, factor_max) in [
        (36, 250, 4, 1.35),
        (36, 500, 4, 1.25),
        (36, 1050, 5, 1.35),
        (36, 2100, 5, 2.0),
        (36, 5000, 5, 1.1),
        (500, 500, 6, 1.7),
    ] {
        let mut file = File::keyed_by_text(Type::Text);
        file.fill(0..ROWS, [key_bytes, bytes]);
        let pages = file.pages_per_lookup(key_bytes);
        let size = TransferSource::open(file.writer.path())
            .unwrap()
            .bytes()
            .unwrap();
        let factor = size as f64 / (ROWS as usize * (key_bytes + bytes)) as f64;
        assert!(
            pages <= pages_max && factor <= factor_max,
            "{key_bytes}+{bytes}: {pages}, {factor}"
        );
    }
}

#[test]
fn a_table_that_becomes_wide_gets_a_heap_at_once_or_when_its_rows_overflow() {
    for (rows, layout) in [(10, Layout::Heap), (ROWS, Layout::Clustered)] {
        let mut file = File::keyed_by_text(Type::Varchar(Some(150)));
        file.fill(0..rows, [36, 150]);
        assert_eq!(file.layout(), Layout::Clustered);
        let table = file.table();
        file.change(vec![
            SchemaChange::widening(&table, table.columns[1].id, &Type::Text).unwrap(),
        ]);
        assert_eq!(file.layout(), layout);
        assert!(!file.writer.needs_conversion().unwrap());
        file.fill(rows..2 * ROWS, [36, 1100]);
        if layout == Layout::Clustered {
            assert!(file.pages_per_lookup(36) > 10 && file.writer.needs_conversion().unwrap());
            file.convert();
        }
        assert!(file.pages_per_lookup(36) <= 5 && !file.writer.needs_conversion().unwrap());
        file.settle();
    }
}

#[test]
fn hashes_and_exported_rows_are_the_same_in_both_formats() {
    let mut file = File::large_in(FileFormat::Portable, &[2, 1], 200);
    file.change(indexes_of_every_kind().iter().map(add).collect::<Vec<_>>());
    let table = file.table();
    let contents = |path: &std::path::Path| {
        let rows = TransferSource::open(path).unwrap().rows(&table, None);
        (hash::whole(path, TABLE), rows.unwrap())
    };
    let before = contents(file.writer.path());
    assert!(file.layout() == Layout::Clustered && file.writer.needs_conversion().unwrap());
    file.convert();
    assert!(file.layout() == Layout::Heap && contents(file.writer.path()) == before);
    assert_eq!(file.insert(row(0, "", "1.0")), "ok");
    file.settle();

    let users = file.directory.path().join("users");
    transfer::copy_out(file.writer.path(), &users, &|_, _| {}).unwrap();
    assert!(contents(&users) == contents(file.writer.path()));
    file.writer = Writer::open_user_file(&users, Index(0)).unwrap();
    assert!(file.layout() == Layout::Clustered && !file.writer.needs_conversion().unwrap());
}

#[test]
fn a_crash_during_the_exchange_of_files_loses_no_rows() {
    for new_name in ["r.db.incoming", "r.db"] {
        let mut file = File::large_in(FileFormat::Portable, &[2, 1], 200);
        file.convert();
        file.writer.close_whole().unwrap();
        let path = |name| file.directory.path().join(name);
        std::fs::rename(path("converted"), path(new_name)).unwrap();
        std::fs::write(path("r.db.replacing"), "").unwrap();
        file.writer = Writer::open(&path("r.db"), Index(0)).unwrap();
        assert_eq!(file.query("SELECT count(_pyql_rowid) FROM t"), ["200"]);
    }
}

#[test]
fn differing_rows_are_found_in_any_order() {
    let key = |id: i64| vec![Value::text(format!("{id:060}")), Value::Int(id)];
    let changed = |id: i64| row(id, &format!("{id:060}"), "-1");
    for format in [FileFormat::Portable, FileFormat::Current] {
        let mut own = File::large_in(format, &[2, 1], 33);
        let agreed = File::large_in(FileFormat::Current, &[2, 1], 30);
        for key in [1, 7, 8, 20].map(key) {
            assert_eq!(own.write(Write::Delete { table: TABLE, key }), "ok");
        }
        assert_eq!(own.insert(changed(20)), "ok");
        assert_eq!(own.insert(super::large::numbered_row(7)), "ok");
        let [own, agreed] = [&own, &agreed].map(|replica| replica.writer.path());
        let found = crate::difference::find(own, agreed, &Default::default(), 0).unwrap();
        let sides: Vec<_> = found
            .rows
            .iter()
            .map(|row| [row.held.is_some(), row.agreed.is_some()])
            .collect();
        let count = |wanted: [bool; 2]| sides.iter().filter(|side| **side == wanted).count();
        assert_eq!(
            [[true, false], [false, true], [true, true]].map(count),
            [3, 2, 1]
        );
    }
}
