//! Changes of tables that are too large to be read or written while others wait.

use std::collections::BTreeSet;
use std::sync::Arc;

use pyql_base::runtime::Runtime;
use pyql_engine::index_build::{BuildId, BuildRequest, BuildState, PlannedChange};

use super::*;

const ROWS: i64 = 4000;

/// The keys with which `t` is stored by rowid, WITHOUT ROWID and as a heap.
pub(super) const LAYOUTS: [(FileFormat, &[u16]); 3] = [
    (FileFormat::Current, &[1]),
    (FileFormat::Portable, &[2, 1]),
    (FileFormat::Current, &[2, 1]),
];

pub(super) fn numbered_row(id: i64) -> Vec<Value> {
    let mut row = row(id, &format!("{id:060}"), &format!("{}.5", id % 97));
    if id % 10 == 0 {
        row[2] = Value::Null;
    }
    row
}

impl File {
    /// A file whose table `t` is large, and has these key columns.
    fn large(key: &[u16], rows: i64) -> File {
        File::large_in(FileFormat::Current, key, rows)
    }

    pub(super) fn large_in(format: FileFormat, key: &[u16], rows: i64) -> File {
        let mut file = File::of_format(format);
        let SchemaChange::CreateTable(mut table) = create(TABLE, "t") else {
            unreachable!()
        };
        // With any other key than `id`, this makes the table wide.
        table.columns[2].ty = Type::Numeric(Some((1000, 1)));
        if let PrimaryKey::Declared { columns, .. } = &mut table.key {
            *columns = key.iter().copied().map(ColumnId).collect::<Vec<_>>();
        }
        file.change(vec![SchemaChange::DropTable(TABLE)]);
        file.change(vec![SchemaChange::CreateTable(table)]);
        let rows: Vec<_> = (1..=rows).map(numbered_row).collect();
        assert_eq!(file.write(Write::Insert { table: TABLE, rows }), "ok");
        file
    }

    pub(super) fn table(&self) -> Arc<Table> {
        self.writer.schema().table(TABLE).unwrap().clone()
    }

    /// Plans the last of some changes.
    fn plan(&self, changes: &[SchemaChange]) -> PlannedChange {
        let table_after = |changes| {
            let schema = self.writer.schema().apply(changes).unwrap();
            schema.table(TABLE).unwrap().clone()
        };
        let (change, earlier) = changes.split_last().unwrap();
        PlannedChange {
            schema: self.writer.schema().version,
            table: table_after(earlier),
            fills: Vec::new(),
            change: change.clone(),
            changed_table: table_after(changes),
        }
    }

    /// Builds an index, and calls `between` between the steps. Returns whether it is valid.
    fn build(&mut self, planned: &Arc<PlannedChange>, mut between: impl FnMut(&mut File)) -> bool {
        let id = BuildId(planned.schema.0);
        let request = BuildRequest::Continue(id, planned.clone());
        loop {
            match self
                .writer
                .build_ahead(&request, None, &Runtime::real())
                .unwrap()
            {
                BuildState::Ready { is_valid, .. } => return is_valid,
                BuildState::Declined => panic!("it is declined"),
                _ => between(self),
            }
            if !self.writer.upkeep().unwrap() {
                std::thread::sleep(std::time::Duration::from_millis(5));
            }
        }
    }

    /// Replaces the row with a number by another one.
    fn replace(&mut self, old: i64, new: Vec<Value>) {
        let key = self.table().key_positions().into_iter();
        let key: Vec<_> = key.map(|at| numbered_row(old)[at].clone()).collect();
        assert_eq!(self.write(Write::Delete { table: TABLE, key }), "ok");
        assert_eq!(self.insert(new), "ok");
    }

    pub(super) fn root_of(&self, name: &str) -> Vec<String> {
        self.query(&format!(
            "SELECT rootpage FROM sqlite_schema WHERE name = '{name}'"
        ))
    }

    /// Sweeps all loose trees and checks every page, row and index. Returns the number of steps.
    pub(super) fn settle(&mut self) -> usize {
        let mut steps = 0;
        while self.writer.upkeep().unwrap() {
            steps += 1;
        }
        assert!(!self.writer.needs_upkeep());
        assert_eq!(self.query("PRAGMA integrity_check"), ["ok"]);
        let loose = "SELECT name FROM sqlite_schema WHERE name GLOB '_pyql_loose*'";
        assert_eq!(self.query(loose), [""; 0]);
        if self.writer.schema().table(TABLE).is_some() {
            hash::whole(self.writer.path(), TABLE);
        }
        steps
    }
}

pub(super) fn add(index: &TableIndex) -> SchemaChange {
    SchemaChange::AddIndex {
        table: TABLE,
        index: index.clone(),
    }
}

pub(super) fn indexes_of_every_kind() -> Vec<TableIndex> {
    let column = |id| IndexKey::Column(ColumnId(id));
    let computed = |sql, ty| IndexKey::Expression(StoredSql::verbatim(sql), ty);
    let mut descending = index(201, column(3));
    descending.columns[0].descending = true;
    descending.columns.extend(index(0, column(1)).columns);
    descending.unique = false;
    let mut partial = index(203, column(2));
    partial.predicate = Some(StoredSql::verbatim("amount > 50"));
    let digits = Type::Array(Box::new(Type::Text));
    let mut inverted = index(205, computed("string_to_array(id::text, NULL)", digits));
    (inverted.unique, inverted.options.method) = (false, IndexMethod::Gin);
    let reversed = index(204, computed("reverse(name)", Type::Text));
    vec![
        descending,
        index(202, column(2)),
        partial,
        reversed,
        inverted,
    ]
}

#[test]
fn an_index_that_is_built_under_writes_equals_one_that_is_built_at_once() {
    for (format, key) in LAYOUTS {
        let mut file = File::large_in(format, key, ROWS);
        // A slow build takes more writes than there are rows, which then replace the new rows.
        let mut next = 1..;
        let mut write = |file: &mut File| {
            let old = next.next().unwrap();
            file.replace(old, numbered_row(old + ROWS));
        };
        for index in indexes_of_every_kind() {
            assert!(file.build(&Arc::new(file.plan(&[add(&index)])), &mut write));
            write(&mut file);
            let roots = file.query("SELECT rootpage FROM sqlite_schema");
            file.change(vec![add(&index)]);
            let own = format!("FROM sqlite_schema WHERE name GLOB '_pyql_*_{}'", index.id);
            let own_roots = file.query(&format!("SELECT rootpage {own}"));
            assert!(!own_roots.is_empty() && own_roots.iter().all(|root| roots.contains(root)));
            file.settle();
            let contents = |file: &File| {
                let tables = file.query(&format!("SELECT name {own} AND type = 'table'"));
                let rows = tables
                    .iter()
                    .map(|table| file.query(&format!("SELECT * FROM {table}")));
                let definitions = file.query(&format!("SELECT type, sql {own} ORDER BY name"));
                (definitions, rows.into_iter().collect::<BTreeSet<_>>())
            };
            let built = contents(&file);
            file.change(vec![SchemaChange::DropIndex {
                table: TABLE,
                index: index.id,
            }]);
            file.change(vec![add(&index)]);
            assert!(built == contents(&file), "{index:?}");
        }
        file.settle();
    }
}

#[test]
fn a_build_counts_duplicates_as_they_come_and_go() {
    for index in indexes_of_every_kind()
        .into_iter()
        .filter(|index| index.unique)
    {
        let mut file = File::large(&[1], ROWS);
        let twin = |id| row(id, &format!("{:060}", 61), "70");
        assert_eq!(file.insert(twin(-1)), "ok");
        let planned = Arc::new(file.plan(&[add(&index)]));
        assert!(!file.build(&planned, |_| {}));
        assert_eq!(file.insert(twin(-2)), "ok");
        assert_eq!(file.delete(61), "ok");
        assert!(!file.build(&planned, |_| {}));
        assert_eq!(file.delete(-1), "ok");
        assert!(file.build(&planned, |_| {}));
        assert_eq!(file.insert(twin(-3)), "ok");
        assert!(file.try_change(&[add(&index)]).is_err());
        file.settle();
    }
}

#[test]
fn a_build_is_used_only_for_the_rows_that_it_was_made_from() {
    let added = |fill| SchemaChange::AddColumn {
        table: TABLE,
        column: column(4, "added", Type::Int4),
        fill: Value::Int(fill),
    };
    let mut index = index(201, IndexKey::Column(ColumnId(4)));
    index.unique = false;
    for (fill, is_truncated) in [(7, false), (8, false), (7, true)] {
        let mut file = File::large(&[1], ROWS);
        let planned = PlannedChange {
            fills: vec![(ColumnId(4), Value::Int(7))],
            ..file.plan(&[added(7), add(&index)])
        };
        file.build(&Arc::new(planned), |_| {});
        file.replace(1, numbered_row(-1));
        if is_truncated {
            let tables = vec![TABLE];
            assert_eq!(file.write(Write::Truncate { tables }), "ok");
        }
        let roots = file.query("SELECT rootpage FROM sqlite_schema");
        file.change(vec![added(fill), add(&index)]);
        let is_adopted = roots.contains(&file.root_of("_pyql_index_201")[0]);
        assert_eq!(is_adopted, fill == 7 && !is_truncated);
        file.settle();
    }
}

#[test]
fn the_pages_of_a_truncated_or_dropped_table_are_freed_later_and_after_a_restart() {
    for (format, key) in LAYOUTS {
        let mut file = File::large_in(format, key, 40_000);
        file.change(vec![add(&indexes_of_every_kind()[1])]);
        let free_pages = |file: &File| {
            file.query("PRAGMA freelist_count")[0]
                .parse::<u32>()
                .unwrap()
        };
        let truncate = Write::Truncate {
            tables: vec![TABLE],
        };
        // A transaction that is refused leaves the rows.
        let insert = Write::Insert {
            table: TABLE,
            rows: vec![numbered_row(1); 2],
        };
        assert_ne!(file.write_all(vec![truncate.clone(), insert]), "ok");
        assert_eq!(file.query("SELECT count(*) FROM t"), ["40000"]);
        if key.len() == 1 {
            assert_eq!(file.write(truncate), "ok");
            assert_eq!(file.insert(numbered_row(1)), "ok");
            assert_eq!(file.query("SELECT count(*) FROM t"), ["1"]);
        } else {
            file.change(vec![SchemaChange::DropTable(TABLE)]);
        }
        assert!(free_pages(&file) < 25);
        assert!(file.writer.upkeep().unwrap());
        file.writer = Writer::open(&file.directory.path().join("r.db"), Index(0)).unwrap();
        assert!(file.settle() > 1);
        assert!(free_pages(&file) > 1250);
    }
}

#[test]
fn constraints_columns_and_wider_types_leave_the_rows_where_they_are() {
    for (format, key) in LAYOUTS {
        let mut file = File::large_in(format, key, ROWS);
        let root = file.root_of("t");
        let table = TABLE;
        let added = ColumnId(4);
        let add_column = |id, name, fill| SchemaChange::AddColumn {
            table,
            column: column(id, name, Type::Varchar(Some(5))),
            fill: Value::text(fill),
        };
        file.change(vec![add_column(4, "added", "it's")]);
        file.change(vec![
            SchemaChange::DropColumn {
                table,
                column: ColumnId(3),
            },
            SchemaChange::SetNotNull {
                table,
                column: added,
                not_null: true,
            },
            SchemaChange::widening(&file.table(), added, &Type::Text).unwrap(),
            add_column(5, "amount", "new"),
        ]);
        assert_eq!(file.root_of("t"), root);
        let texts = ["a", "longer than five", "b"].map(Value::text);
        assert_eq!(file.insert([&[Value::Int(0)], &texts[..]].concat()), "ok");
        let rows = file.query("SELECT id, added, amount FROM t WHERE id < 2 ORDER BY id");
        assert_eq!(rows, ["0|longer than five|b", "1|it's|new"]);
        file.settle();
    }
}

#[test]
fn a_table_that_is_built_anew_equals_one_that_is_converted_at_once() {
    let converted = SchemaChange::SetType {
        table: TABLE,
        column: ColumnId(3),
        ty: Type::Numeric(Some((999, 1))),
        using: "amount + id".to_owned(),
    };
    for (key, is_written) in [(&[1][..], false), (&[1], true), (&[2, 1], false)] {
        let [mut built, mut plain] = [0, 1].map(|_| File::large(key, ROWS));
        let indexes: Vec<_> = indexes_of_every_kind().iter().map(add).collect();
        built.change(indexes.clone());
        plain.change(indexes);
        built.build(
            &Arc::new(built.plan(std::slice::from_ref(&converted))),
            |_| {},
        );
        let roots = built.query("SELECT rootpage FROM sqlite_schema");
        for file in [&mut built, &mut plain] {
            assert!(!is_written || file.delete(1) == "ok");
            file.change(vec![converted.clone()]);
            file.settle();
        }
        assert_eq!(roots.contains(&built.root_of("t")[0]), !is_written);
        for sql in [
            "SELECT * FROM t",
            "SELECT * FROM _pyql_unique_203",
            "SELECT * FROM _pyql_table_205",
            "SELECT name FROM sqlite_schema ORDER BY 1",
        ] {
            assert!(built.query(sql) == plain.query(sql), "{sql}");
        }
    }
}

#[test]
fn a_large_delete_leaves_its_inverted_entries_to_the_upkeep() {
    let mut file = File::large(&[1], 400);
    file.change(vec![add(&indexes_of_every_kind()[4])]);
    let count = format!(
        "SELECT count(*) FROM {}",
        Table::storage_name_by_id(TableId(205))
    );
    let changes: Vec<_> = (1..=400)
        .map(|id| pyql_types::write::RowChange {
            key: vec![Value::Int(id)],
            before: Some(pyql_types::encode::row_hash(&numbered_row(id))),
            after: None,
        })
        .collect();
    assert_eq!(
        file.write(Write::Rows {
            table: TABLE,
            changes
        }),
        "ok"
    );
    assert_ne!(file.query(&count), ["0"]);
    // This row has the entries that a tombstone lists.
    assert_eq!(file.insert(numbered_row(321)), "ok");
    // The tombstones outlast a restart.
    file.writer = Writer::open(file.writer.path(), Index(0)).unwrap();
    assert!(file.settle() > 1);
    assert_eq!(file.query(&count), ["3"]);
    let key = vec![Value::Int(321)];
    assert_eq!(file.write(Write::Delete { table: TABLE, key }), "ok");
    assert_eq!(file.query(&count), ["0"]);
}
