//! Tests of views, of restoring earlier states and of the key order.

use pyql_catalog::schema::{Column, Namespace, PrimaryKey};
use pyql_types::Type;
use pyql_types::id::{ColumnId, ObjectId};

use super::*;

const T: TableId = TableId(7);

/// t(k numeric, n int, primary key (k))
fn table() -> Arc<Table> {
    let column = |id, name: &str, ty| Column::new(ColumnId(id), name, ty);
    Arc::new(Table {
        id: T,
        namespace: Namespace::Public,
        name: "t".to_owned(),
        next_column: 3,
        columns: vec![
            column(1, "k", Type::Numeric(None)),
            column(2, "n", Type::Int4),
        ],
        key: PrimaryKey::Declared {
            id: ObjectId(9),
            name: "t_pkey".to_owned(),
            columns: vec![ColumnId(1)],
            include: Vec::new(),
        },
        indexes: Vec::new(),
        foreign_keys: Vec::new(),
        checks: Vec::new(),
        is_stored_by_id: false,
    })
}

fn key(k: &str) -> Vec<Value> {
    vec![Value::Numeric(k.parse().unwrap())]
}

fn row(k: &str, n: i64) -> Row {
    vec![key(k)[0].clone(), Value::Int(n)]
}

fn seen(view: &Arc<dyn SpilledRows>) -> Vec<i64> {
    let mut numbers = Vec::new();
    let mut after: Option<Row> = None;
    loop {
        let rows = view.rows(T, &[], None, after.as_ref()).unwrap();
        let Some(last) = rows.last() else {
            return numbers;
        };
        after = Some(last.clone());
        numbers.extend(rows.iter().map(|row| match row[1] {
            Value::Int(n) => n,
            _ => panic!("an integer"),
        }));
    }
}

#[test]
fn views_are_stable_and_rollback_undoes_writes() {
    let directory = tempfile::tempdir().unwrap();
    let mut scratch = Scratch::create(directory.path(), "one").unwrap();
    scratch.add_table(&table(), &[vec![1]]).unwrap();
    assert!(scratch.add(T, &row("1", 10), 1).unwrap());
    assert!(!scratch.add(T, &row("1.0", 11), 2).unwrap(), "1 is 1.0");
    assert!(scratch.add(T, &row("2", 20), 2).unwrap());
    let early = scratch.view(2).unwrap();
    scratch
        .put(T, &key("1"), Some(&row("1", 12)), 3, true)
        .unwrap();
    scratch.put(T, &key("2"), None, 4, true).unwrap();
    scratch.put(T, &key("3"), None, 5, false).unwrap();
    let late = scratch.view(5).unwrap();
    assert_eq!(seen(&early), [10, 20]);
    assert_eq!(seen(&late), [12]);
    assert!(late.holds(T, &key("3.00")).unwrap());
    assert!(!early.holds(T, &key("3")).unwrap());
    assert!(early.holds(T, &key("2")).unwrap());
    assert_eq!(
        late.rows(T, &[(1, Value::Int(12))], None, None)
            .unwrap()
            .len(),
        1
    );
    assert_eq!(
        late.rows(T, &[(1, Value::Int(10))], None, None)
            .unwrap()
            .len(),
        0
    );
    scratch.empty(T, 6).unwrap();
    scratch.add(T, &row("4", 40), 7).unwrap();
    assert_eq!(seen(&scratch.view(7).unwrap()), [40]);
    assert_eq!(seen(&late), [12]);
    scratch.return_to(6, 0, |_| true).unwrap();
    assert_eq!(scratch.count_rows(T).unwrap(), 0);
    scratch.return_to(3, 0, |_| true).unwrap();
    assert_eq!(seen(&scratch.view(3).unwrap()), [12, 20]);
    let again = scratch.get(T, &key("1")).unwrap();
    assert_eq!(again.map(|version| version.number), Some(3));
    scratch.return_to(0, 0, |_| true).unwrap();
    assert_eq!(scratch.get(T, &key("1")).unwrap(), None);
    drop((early, late));
    drop(scratch);
    assert_eq!(std::fs::read_dir(directory.path()).unwrap().count(), 0);
}

#[test]
fn a_long_view_comes_in_the_order_of_its_keys() {
    let directory = tempfile::tempdir().unwrap();
    std::fs::write(directory.path().join("old.scratch-wal"), "x").unwrap();
    Scratch::clear(directory.path());
    let mut scratch = Scratch::create(directory.path(), "one").unwrap();
    scratch.add_table(&table(), &[]).unwrap();
    for n in 0..1000_u64 {
        let k = (n * 7 % 1000) as i64;
        let added = scratch.add(T, &row(&k.to_string(), k), n + 1).unwrap();
        assert!(added);
    }
    let view = scratch.view(1000).unwrap();
    for n in 0..1000_u64 {
        let k = n.to_string();
        let number = 1001 + n;
        scratch
            .put(T, &key(&k), Some(&row(&k, 5000)), number, true)
            .unwrap();
        if n == 500 {
            scratch.commit().unwrap();
        }
    }
    assert_eq!(seen(&view), (0..1000).collect::<Vec<i64>>());
    let after = scratch.view(1500).unwrap();
    assert_eq!(seen(&after).iter().filter(|n| **n == 5000).count(), 500);
    assert_eq!(std::fs::read_dir(directory.path()).unwrap().count(), 1);
}

#[test]
fn appended_rows_are_like_others() {
    let directory = tempfile::tempdir().unwrap();
    let mut table = Table::clone(&table());
    table.columns[0].ty = Type::Int8;
    let table = Arc::new(table);
    let row = |n: i64| vec![Value::Int(n); 2];
    let filled = |name: &str| {
        let mut scratch = Scratch::create(directory.path(), name).unwrap();
        scratch.add_table(&table, &[]).unwrap();
        assert!((1..=9000).all(|n| scratch.add(T, &row(n), n as u64).unwrap()));
        assert!(scratch.appended.lock()[&T].stored_bytes > 0);
        scratch
    };
    assert_eq!(filled("count").count_rows(T).unwrap(), 9000);
    assert_eq!(
        filled("get")
            .get(T, &[Value::Int(7)])
            .unwrap()
            .unwrap()
            .number,
        7
    );
    assert_eq!(
        seen(&filled("view").view(8000).unwrap()),
        (1..=8000).collect::<Vec<_>>()
    );
    let view = filled("range").view(9000).unwrap();
    let page = |after| view.rows(T, &[], Some([7, 9]), after).unwrap();
    assert_eq!(page(None), [7, 8, 9].map(row));
    assert_eq!(page(Some(&row(8))), [row(9)]);
    for duplicate in [1, 9000] {
        assert!(!filled("twice").add(T, &row(duplicate), 9001).unwrap());
    }
    for mark in [0, 5000, 8999, 9000] {
        let mut scratch = filled("undo");
        scratch.return_to(mark, 0, |_| true).unwrap();
        assert_eq!(scratch.add(T, &row(9000), mark + 1).unwrap(), mark < 9000);
        assert_eq!(scratch.count_rows(T).unwrap(), (mark + 1).min(9000));
    }
}

#[test]
fn unordered_keys_stay_appended_until_an_equal_key_comes() {
    let directory = tempfile::tempdir().unwrap();
    let mut scratch = Scratch::create(directory.path(), "one").unwrap();
    scratch.add_table(&table(), &[]).unwrap();
    for n in 1..=1000 {
        let k = (n * 7 % 1000).to_string();
        assert_eq!(scratch.get(T, &key(&k)).unwrap(), None);
        assert!(scratch.add(T, &row(&k, 0), n).unwrap());
    }
    assert!(scratch.appended.lock().contains_key(&T));
    assert!(!scratch.add(T, &row("7.00", 0), 1001).unwrap());
    assert_eq!(scratch.count_rows(T).unwrap(), 1000);
}

#[test]
fn repeated_searches_and_rollbacks_get_indexes() {
    let directory = tempfile::tempdir().unwrap();
    let mut scratch = Scratch::create(directory.path(), "one").unwrap();
    scratch.add_table(&table(), &[]).unwrap();
    for n in 1..=40 {
        let added = row(&n.to_string(), n);
        assert!(scratch.add(T, &added, n as u64).unwrap());
        scratch
            .put(T, &added[..1], None, n as u64 + 1, true)
            .unwrap();
        scratch.return_to(n as u64, 0, |_| true).unwrap();
        let view = scratch.view(n as u64).unwrap();
        assert_eq!(
            view.rows(T, &[(1, Value::Int(n))], None, None).unwrap(),
            [added]
        );
    }
    let sql = "SELECT count(*) FROM sqlite_schema WHERE sql LIKE 'CREATE INDEX%' AND tbl_name <> 'blocks'";
    let indexes: i64 = scratch
        .file
        .lock()
        .unwrap()
        .query_row(sql, [], |row| row.get(0))
        .unwrap();
    assert_eq!(indexes, 4);
}

#[test]
fn nothing_is_read_after_a_full_disk_has_lost_rows() {
    let directory = tempfile::tempdir().unwrap();
    let mut scratch = Scratch::create(directory.path(), "one").unwrap();
    scratch.add_table(&table(), &[]).unwrap();
    scratch.commit().unwrap();
    scratch
        .file
        .lock()
        .unwrap()
        .execute_batch("PRAGMA max_page_count = 1")
        .unwrap();
    assert!((1..9000_u64).any(|n| {
        scratch
            .put(T, &key(&n.to_string()), None, n, false)
            .is_err()
    }));
    assert!(!matches!(scratch.get(T, &key("1")), Ok(None)));
}
