//! Tests that change bytes anywhere in a file and expect that the hash detects
//! it.

use pyql_catalog::change::SchemaChange;
use pyql_catalog::index_method::IndexMethod;
use pyql_catalog::schema::{Index as TableIndex, IndexColumn, IndexKey, Table};
use pyql_catalog::stored_sql::StoredSql;
use pyql_engine::StorageError;
use pyql_engine::apply::{ApplyBatch, ApplyEntry};
use pyql_engine::hash::{HashSum, TableChunk};
use pyql_types::id::{ColumnId, Index, ObjectId, TableId, Term};
use pyql_types::write::{Transaction, Write};
use pyql_types::{Type, Value};

use super::{HashConnection, outcomes};
use crate::testing;
use crate::testing::numbered;
use crate::writer::Writer;

const TABLE: TableId = TableId(16384);
const ROWS: i64 = 500;

fn table() -> Table {
    let columns = [("id", Type::Int8), ("word", Type::Text), ("n", Type::Int4)];
    let mut table = Table::clone(&testing::table_of(TABLE.0, "t", &columns));
    let column = |id| IndexColumn {
        key: IndexKey::Column(ColumnId(id)),
        descending: id == 3,
        nulls_first: false,
    };
    table.indexes.push(TableIndex {
        id: ObjectId(20000),
        name: "t_word".to_owned(),
        columns: vec![column(2), column(3)],
        unique: false,
        constraint: false,
        nulls_not_distinct: false,
        predicate: None,
        options: Default::default(),
    });
    // SQLite cannot express this index, so it has a side table.
    table.indexes.push(TableIndex {
        id: ObjectId(20001),
        name: "t_word_key".to_owned(),
        columns: vec![column(2)],
        unique: true,
        constraint: false,
        nulls_not_distinct: false,
        predicate: Some(StoredSql::verbatim("n IS NOT NULL")),
        options: Default::default(),
    });
    // These have entry tables.
    for (id, sql, ty, method) in [
        (20002, "upper(word)", Type::Text, IndexMethod::Btree),
        (
            20003,
            "ARRAY[10 / n]",
            Type::Array(Box::new(Type::Int4)),
            IndexMethod::Gin,
        ),
    ] {
        let mut index = table.indexes[0].clone();
        index.id = ObjectId(id);
        index.name = format!("t_{id}");
        index.columns = vec![IndexColumn {
            key: IndexKey::Expression(StoredSql::verbatim(sql), ty),
            ..column(2)
        }];
        index.options.method = method;
        table.indexes.push(index);
    }
    table
}

/// Creates a file with rows, some of them with NULLs. All data are in the main
/// file, not in the log.
fn make(path: &std::path::Path) {
    // A portable file has no checksums that would find the damage first.
    let old = "PRAGMA page_size = 1024; PRAGMA journal_mode = WAL";
    rusqlite::Connection::open(path)
        .unwrap()
        .execute_batch(old)
        .unwrap();
    let mut writer = Writer::open(path, Index(0)).unwrap();
    let changes = [SchemaChange::CreateTable(table())];
    let row = |n: i64| {
        let number = if n % 7 == 0 {
            Value::Null
        } else {
            Value::Int(n % 5)
        };
        vec![Value::Int(n), Value::text(format!("word-{n:04}-")), number]
    };
    let writes = vec![Write::Insert {
        table: TABLE,
        rows: (0..ROWS).map(row).collect(),
    }];
    let transactions = [Transaction {
        id: numbered(2),
        writes,
    }];
    let schema = testing::first_schema(&changes);
    let rows = testing::batch(&transactions);
    let entry = |index, content| ApplyEntry {
        index: Index(index),
        content,
        skip: &[],
    };
    let batch = ApplyBatch {
        term: Term(1),
        after: Index(0),
        upto: Index(2),
        entries: vec![entry(1, schema), entry(2, rows)],
    };
    let outcomes = writer.apply(&batch, &mut |_| {}).unwrap();
    assert!(outcomes.iter().all(|outcome| outcome.result.is_ok()));
    drop(writer);
    let file = rusqlite::Connection::open(path).unwrap();
    let moved = file.query_row("PRAGMA wal_checkpoint(TRUNCATE)", [], |_| Ok(()));
    moved.unwrap();
}

#[test]
fn a_byte_changed_in_a_row_or_in_an_index_is_seen() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("r.db");
    make(&path);
    let chunk = TableChunk {
        table: TABLE,
        after: None,
        limit: 10_000,
    };
    let sum = || {
        let pinned = HashConnection::open(&path).and_then(|waiting| waiting.pin())?;
        pinned.sum(&chunk)
    };
    let right = sum().unwrap().unwrap();
    assert_eq!((right.rows, &right.last), (ROWS as u64, &None));
    let bytes = std::fs::read(&path).unwrap();
    let wanted = b"word-0123-";
    let offsets: Vec<usize> = (0..bytes.len() - wanted.len())
        .filter(|at| bytes[*at..].starts_with(wanted))
        .collect();
    assert_eq!(offsets.len(), 4, "in the table, its indexes and side table");
    let mut seen = Vec::new();
    for at in offsets {
        let mut damaged = bytes.clone();
        damaged[at + 2] = b'X';
        std::fs::write(&path, damaged).unwrap();
        pyql_vfs::checksum::seal_file(&path).unwrap();
        seen.push(match sum() {
            Err(StorageError::Unreadable(_)) => "unreadable",
            Ok(Some(other)) if other != right => "another sum",
            other => panic!("not seen: {other:?}"),
        });
    }
    // An index without an entry for one of the rows is detected in all cases.
    assert_eq!(seen, ["unreadable"; 4]);
    std::fs::write(&path, &bytes).unwrap();
    assert_eq!(sum().unwrap().unwrap(), right);
}

/// Tests index entries without rows, missing entries and changed outcomes.
#[test]
fn damaged_metadata_is_detected() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("r.db");
    make(&path);
    let bytes = std::fs::read(&path).unwrap();
    let rows = || {
        let chunk = TableChunk {
            table: TABLE,
            after: None,
            limit: 10_000,
        };
        let pinned = HashConnection::open(&path).and_then(HashConnection::pin)?;
        pinned.sum(&chunk).map(|sum| sum.unwrap())
    };
    let told = || {
        let pinned = HashConnection::open(&path).and_then(HashConnection::pin)?;
        outcomes::sum(&pinned, Index(2), None, 100)
    };
    let right: [HashSum; 2] = [rows().unwrap(), told().unwrap()];
    assert_eq!((right[1].rows, &right[1].last), (2, &None));
    let index = "sqlite_schema WHERE name = '_pyql_index_20000'";
    let cases = [
        (
            vec![
                format!("PRAGMA writable_schema = ON; CREATE TABLE kept AS SELECT * FROM {index}; DELETE FROM {index}"),
                "DELETE FROM t WHERE id = 7; PRAGMA writable_schema = ON; \
                 INSERT INTO sqlite_schema SELECT * FROM kept; DELETE FROM sqlite_schema WHERE name = 'kept'"
                    .to_owned(),
            ],
            "unreadable",
        ),
        (vec!["DELETE FROM _pyql_unique_20001 WHERE entry = (SELECT min(entry) FROM _pyql_unique_20001)".to_owned()], "unreadable"),
        (vec!["INSERT INTO _pyql_unique_20001 VALUES (x'00', x'00')".to_owned()], "another sum"),
        (vec!["UPDATE _pyql_table_20002 SET _pyql_column_1 = 'x' WHERE rowid = 8".to_owned()], "unreadable"),
        (vec!["DELETE FROM _pyql_table_20003 WHERE _pyql_column_65 = 8".to_owned()], "unreadable"),
        (vec!["DELETE FROM _pyql_table_20003 WHERE _pyql_column_0 = x''".to_owned()], "unreadable"),
        (vec!["DELETE FROM _pyql_outcomes WHERE log_index = 2".to_owned()], "other outcomes"),
        (vec!["UPDATE _pyql_outcomes SET outcomes = x'c0'".to_owned()], "outcomes unreadable"),
    ];
    for (scripts, expected) in cases {
        for script in &scripts {
            let file = rusqlite::Connection::open(&path).unwrap();
            file.execute_batch(script).unwrap();
            let moved = file.query_row("PRAGMA wal_checkpoint(TRUNCATE)", [], |_| Ok(()));
            moved.unwrap();
        }
        let seen = match (rows(), told()) {
            (Err(StorageError::Unreadable(_)), _) => "unreadable",
            (Ok(sum), _) if sum != right[0] => "another sum",
            (_, Err(StorageError::Unreadable(_))) => "outcomes unreadable",
            (_, Ok(sum)) if sum != right[1] => "other outcomes",
            other => panic!("not seen: {scripts:?}: {other:?}"),
        };
        assert_eq!(seen, expected, "{scripts:?}");
        std::fs::write(&path, &bytes).unwrap();
        for other in ["db-wal", "db-shm"] {
            let _ = std::fs::remove_file(path.with_extension(other));
        }
    }
}
