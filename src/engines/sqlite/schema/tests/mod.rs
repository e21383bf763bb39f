//! Tests of schema changes in files that contain rows.

mod large;
mod layouts;
mod loads;

use pyql_catalog::change::SchemaChange;
use pyql_catalog::index_method::IndexMethod;
use pyql_catalog::schema::{
    Action, Check, Column, ForeignKey, Index as TableIndex, IndexColumn, IndexKey, Namespace,
    PrimaryKey, Sequence, Table,
};
use pyql_catalog::stored_sql::StoredSql;
use pyql_engine::StorageError;
use pyql_engine::apply::{ApplyBatch, ApplyContent, ApplyEntry};
use pyql_types::encode::row_hash;
use pyql_types::id::{
    Boot, ColumnId, Index, NodeId, ObjectId, SchemaVersion, TableId, Term, TransactionId,
};
use pyql_types::write::{Assigned, Assignment, Outcome, RowChange, Transaction, Write};
use pyql_types::{Type, Value};

use crate::format::FileFormat;
use crate::hash;
use crate::writer::Writer;

const TABLE: TableId = TableId(100);
const OTHER: TableId = TableId(101);

fn column(id: u16, name: &str, ty: Type) -> Column {
    Column::new(ColumnId(id), name, ty)
}

/// `t(id int8 primary key, name text, amount numeric)`.
fn create(id: TableId, name: &str) -> SchemaChange {
    SchemaChange::CreateTable(Table {
        id,
        namespace: Namespace::Public,
        name: name.to_owned(),
        columns: vec![
            column(1, "id", Type::Int8),
            column(2, "name", Type::Text),
            column(3, "amount", Type::NUMERIC),
        ],
        next_column: 4,
        key: PrimaryKey::Declared {
            id: ObjectId(id.0 + 50),
            name: format!("{name}_pkey"),
            columns: vec![ColumnId(1)],
            include: Vec::new(),
        },
        indexes: Vec::new(),
        foreign_keys: Vec::new(),
        checks: Vec::new(),
        is_stored_by_id: false,
    })
}

fn index(id: u32, key: IndexKey) -> TableIndex {
    TableIndex {
        id: ObjectId(id),
        name: format!("index_{id}"),
        columns: vec![IndexColumn {
            key,
            descending: false,
            nulls_first: false,
        }],
        unique: true,
        constraint: false,
        nulls_not_distinct: false,
        predicate: None,
        options: Default::default(),
    }
}

/// From the key of `o` to that of `t`.
fn foreign_key() -> ForeignKey {
    ForeignKey {
        id: ObjectId(400),
        name: "o_id_fkey".to_owned(),
        not_valid: false,
        columns: vec![ColumnId(1)],
        parent: TABLE,
        parent_columns: vec![ColumnId(1)],
        on_delete: Action::NoAction,
        on_update: Action::NoAction,
        match_full: false,
        to_partitions: false,
        is_collated: false,
        delete_columns: Vec::new(),
        deferrable: false,
        initially_deferred: false,
    }
}

fn row(id: i64, name: &str, amount: &str) -> Vec<Value> {
    let amount = amount.parse().map(Value::Numeric);
    vec![Value::Int(id), Value::text(name), amount.unwrap()]
}

struct File {
    writer: Writer,
    number: u64,
    directory: tempfile::TempDir,
}

impl File {
    fn new() -> File {
        File::of_format(FileFormat::Current)
    }

    fn of_format(format: FileFormat) -> File {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("r.db");
        let mut file = File {
            writer: Writer::open_as(&path, Index(0), format).unwrap(),
            number: 0,
            directory,
        };
        file.change(vec![create(TABLE, "t"), create(OTHER, "o")]);
        file
    }

    /// Among many tables, those with few rows are changed without ALTER TABLE.
    fn among_few_and_many() -> [File; 2] {
        let mut file = File::new();
        let more = (1000..1040).map(|id| create(TableId(id), &format!("more_{id}")));
        file.change(more.collect());
        [File::new(), file]
    }

    fn deliver(&mut self, content: ApplyContent<'_>) -> Result<Vec<Outcome>, StorageError> {
        let applied = self.writer.log_position().applied.0;
        let entry = ApplyEntry {
            index: Index(applied + 1),
            content,
            skip: &[],
        };
        let batch = ApplyBatch {
            term: Term(1),
            after: Index(applied),
            upto: Index(applied + 1),
            entries: vec![entry],
        };
        self.writer.apply(&batch, &mut |_| {})
    }

    fn id(&mut self) -> TransactionId {
        self.number += 1;
        TransactionId {
            node: NodeId(1),
            boot: Boot(1),
            number: self.number,
        }
    }

    fn try_change(&mut self, changes: &[SchemaChange]) -> Result<Vec<Outcome>, StorageError> {
        let id = self.id();
        let before = self.writer.log_position().schema;
        self.deliver(ApplyContent::Schema {
            id,
            before,
            changes,
            writes: &[],
            then: &[],
            reverted: false,
            chunks: None,
        })
    }

    fn change(&mut self, changes: Vec<SchemaChange>) {
        self.try_change(&changes).unwrap();
    }

    /// Returns `ok`, or the SQLSTATE, constraint and detail of the error.
    fn write(&mut self, write: Write) -> String {
        self.write_all(vec![write])
    }

    fn write_all(&mut self, writes: Vec<Write>) -> String {
        let transactions = [Transaction {
            id: self.id(),
            writes,
        }];
        let schema = self.writer.log_position().schema;
        let outcomes = self.deliver(ApplyContent::Transactions {
            schema,
            transactions: &transactions,
            chunks: None,
        });
        match &outcomes.unwrap()[0].result {
            Ok(_) => "ok".to_owned(),
            Err(failure) => format!(
                "{} {} {}",
                failure.sql_state(),
                failure.constraint.as_deref().unwrap_or("-"),
                failure.detail.as_deref().unwrap_or("-")
            ),
        }
    }

    fn insert(&mut self, row: Vec<Value>) -> String {
        self.write(Write::Insert {
            table: TABLE,
            rows: vec![row],
        })
    }

    fn delete(&mut self, key: i64) -> String {
        self.write(Write::Delete {
            table: TABLE,
            key: vec![Value::Int(key)],
        })
    }

    fn set(&mut self, key: i64, column: u16, value: Assigned) -> String {
        self.write(Write::Update {
            table: TABLE,
            key: vec![Value::Int(key)],
            set: vec![Assignment { column, value }],
        })
    }

    /// The rows of the first table, without its dropped columns.
    fn live_rows(&self) -> Vec<String> {
        let table = self.writer.schema().table(TABLE).unwrap();
        let columns = pyql_executor::layout::all_names(table);
        let name = &table.name;
        self.query(&format!("SELECT {columns} FROM \"{name}\" ORDER BY id"))
    }

    /// The rows of a query, with their columns separated by `|`.
    fn query(&self, sql: &str) -> Vec<String> {
        let connection = rusqlite::Connection::open(self.writer.path()).unwrap();
        pyql_executor::collations::register(&connection).unwrap();
        let mut statement = connection.prepare(sql).unwrap();
        let count = statement.column_count();
        let rows = statement.query_map([], |row| {
            let mut parts = Vec::new();
            for position in 0..count {
                use rusqlite::types::ValueRef;
                parts.push(match row.get_ref(position)? {
                    ValueRef::Null => "null".to_owned(),
                    ValueRef::Integer(i) => i.to_string(),
                    ValueRef::Real(f) => f.to_string(),
                    ValueRef::Text(t) => String::from_utf8(t.to_vec()).unwrap(),
                    ValueRef::Blob(b) => format!("{b:?}"),
                });
            }
            Ok(parts.join("|"))
        });
        rows.unwrap().map(|row| row.unwrap()).collect()
    }
}

#[test]
fn columns_can_be_added_altered_and_dropped() {
    for mut file in File::among_few_and_many() {
        assert_eq!(file.insert(row(1, "one", "1.50")), "ok");
        assert_eq!(file.insert(row(2, "it's", "2")), "ok");
        let add = |id, name: &str, ty, fill| SchemaChange::AddColumn {
            table: TABLE,
            column: Column {
                not_null: true,
                ..column(id, name, ty)
            },
            fill,
        };
        file.change(vec![
            add(4, "note", Type::Text, Value::text("a'b")),
            add(5, "ratio", Type::Float8, Value::Float(-0.5)),
            SchemaChange::RenameColumn {
                table: TABLE,
                column: ColumnId(2),
                name: "Title".to_owned(),
            },
        ]);
        assert_eq!(
            file.query("SELECT \"Title\", note, ratio FROM t ORDER BY id"),
            ["one|a'b|-0.5", "it's|a'b|-0.5"]
        );
        file.change(vec![
            SchemaChange::SetType {
                table: TABLE,
                column: ColumnId(3),
                ty: Type::Int4,
                using: "(amount * 2)::integer".to_owned(),
            },
            SchemaChange::DropColumn {
                table: TABLE,
                column: ColumnId(4),
            },
            SchemaChange::RenameTable {
                table: TABLE,
                name: "Items".to_owned(),
            },
            SchemaChange::SetNotNull {
                table: TABLE,
                column: ColumnId(3),
                not_null: true,
            },
        ]);
        assert_eq!(file.live_rows(), ["1|one|3|-0.5", "2|it's|4|-0.5"]);
        let mut short = vec![Value::Int(3), Value::text("x"), Value::Null];
        short.push(Value::Float(0.0));
        assert_eq!(
            file.insert(short),
            "23502 - Failing row contains (3, x, null, 0)."
        );
        file.change(vec![SchemaChange::DropTable(TABLE)]);
        assert_eq!(
            file.query("SELECT count(*) FROM sqlite_schema WHERE name = 'Items'"),
            ["0"]
        );
    }
}

#[test]
fn only_small_tables_are_written_again_for_a_new_column() {
    let [_, mut file] = File::among_few_and_many();
    let name = IndexKey::Column(ColumnId(2));
    file.change(vec![SchemaChange::AddIndex {
        table: TABLE,
        index: index(200, name),
    }]);
    assert_eq!(file.insert(row(1, "one", "1")), "ok");
    let rows = (0..100).map(|id| row(id, "other", "1")).collect();
    assert_eq!(file.write(Write::Insert { table: OTHER, rows }), "ok");
    for table in [TABLE, OTHER] {
        file.change(vec![SchemaChange::AddColumn {
            table,
            column: column(4, "added", Type::Int4),
            fill: Value::Int(7),
        }]);
    }
    let altered = "SELECT name FROM sqlite_schema WHERE sql LIKE '%DEFAULT (7)%'";
    assert_eq!(file.query(altered), ["o"]);
    let sums = "SELECT (SELECT sum(added) FROM t), (SELECT sum(added) FROM o)";
    assert_eq!(file.query(sums), ["7|700"]);
    let duplicate = [row(2, "one", "1"), vec![Value::Null]].concat();
    assert!(file.insert(duplicate).starts_with("23505 index_200"));
}

#[test]
fn columns_may_have_the_names_of_the_rowid() {
    for mut file in File::among_few_and_many() {
        let rows = (0..5).map(|id| row(id, "a", "1")).collect::<Vec<_>>();
        for table in [TABLE, OTHER] {
            let rows = rows.clone();
            assert_eq!(file.write(Write::Insert { table, rows }), "ok");
        }
        let rename = |column, name: &str| SchemaChange::RenameColumn {
            table: TABLE,
            column: ColumnId(column),
            name: name.to_owned(),
        };
        let key = foreign_key();
        file.change(vec![SchemaChange::AddForeignKey { table: OTHER, key }]);
        file.change(vec![rename(1, "OID"), rename(2, "_rowid_")]);
        file.change(vec![SchemaChange::AddColumn {
            table: TABLE,
            column: column(4, "rowid", Type::Int4),
            fill: Value::Int(7),
        }]);
        let sums = "SELECT sum(oid), max(_rowid_), sum(rowid) FROM t";
        assert_eq!(file.query(sums), ["10|a|35"]);
        assert!(file.delete(1).starts_with("23503"));
        file.change(vec![rename(1, "id")]);
        assert!(file.delete(1).starts_with("23503"));
    }
}

/// The same changes as for ALTER TABLE … ADD COLUMN … GENERATED, together with
/// a constraint.
#[test]
fn a_new_column_is_filled_after_the_table_was_built_anew() {
    for mut file in File::among_few_and_many() {
        assert_eq!(file.insert(row(1, "one", "1")), "ok");
        let changes = [
            SchemaChange::AddColumn {
                table: TABLE,
                column: Column {
                    not_null: true,
                    ..column(4, "number", Type::Int4)
                },
                fill: Value::Null,
            },
            SchemaChange::SetNotNull {
                table: TABLE,
                column: ColumnId(2),
                not_null: true,
            },
        ];
        let with = |number| [row(1, "one", "1"), vec![number]].concat();
        let writes = [Write::Rows {
            table: TABLE,
            changes: vec![RowChange {
                key: vec![Value::Int(1)],
                before: Some(row_hash(&with(Value::Null))),
                after: Some(with(Value::Int(7))),
            }],
        }];
        let id = file.id();
        let before = file.writer.log_position().schema;
        let filled = file.deliver(ApplyContent::Schema {
            id,
            before,
            changes: &changes,
            writes: &writes,
            then: &[],
            reverted: false,
            chunks: None,
        });
        assert!(filled.unwrap()[0].result.is_ok());
        assert_eq!(file.query("SELECT id, number FROM t"), ["1|7"]);
    }
}

#[test]
fn keys_may_be_hidden_and_declared() {
    for mut file in File::among_few_and_many() {
        for (id, name) in [(5, "b"), (3, "a"), (9, "c")] {
            assert_eq!(file.insert(row(id, name, "1")), "ok");
        }
        let hidden = Column {
            not_null: true,
            hidden: true,
            ..column(4, "_pyql_key", Type::Int8)
        };
        file.change(vec![SchemaChange::DropPrimaryKey {
            table: TABLE,
            hidden,
            sequence: Sequence {
                namespace: Default::default(),
                id: ObjectId(300),
                name: "t__pyql_key_seq".to_owned(),
                ty: Type::Int8,
                start: 1,
                increment: 1,
                min: 1,
                max: i64::MAX,
                cycle: false,
                owner: None,
                hidden: true,
            },
        }]);
        assert_eq!(
            file.query("SELECT id, _pyql_key FROM t ORDER BY _pyql_key"),
            ["3|1", "5|2", "9|3"]
        );
        file.change(vec![SchemaChange::AddPrimaryKey {
            table: TABLE,
            id: ObjectId(301),
            name: "t_key".to_owned(),
            columns: vec![ColumnId(2), ColumnId(1)],
            include: Vec::new(),
        }]);
        assert_eq!(file.live_rows(), ["3|a|1", "5|b|1", "9|c|1"]);
        assert_eq!(
            file.insert(row(3, "a", "7")),
            "23505 t_key Key (name, id)=(a, 3) already exists."
        );
    }
}

#[test]
fn unique_indexes_of_every_kind_refuse_duplicates() {
    for mut file in File::among_few_and_many() {
        assert_eq!(file.insert(row(1, "Ann", "1")), "ok");
        assert_eq!(file.insert(row(2, "Bob", "-1")), "ok");
        let partial = TableIndex {
            predicate: Some(StoredSql::verbatim("amount > 0")),
            ..index(202, IndexKey::Column(ColumnId(3)))
        };
        let nulls = TableIndex {
            nulls_not_distinct: true,
            ..index(203, IndexKey::Column(ColumnId(2)))
        };
        let lower = IndexKey::Expression(StoredSql::verbatim("lower(name)"), Type::Text);
        let add = |index| SchemaChange::AddIndex {
            table: TABLE,
            index,
        };
        file.change(vec![add(index(201, lower)), add(partial), add(nulls)]);
        assert_eq!(
            file.insert(row(3, "ANN", "5")),
            "23505 index_201 Key (lower(name))=(ann) already exists."
        );
        assert_eq!(
            file.insert(row(3, "Cid", "1.00")),
            "23505 index_202 Key (amount)=(1.00) already exists."
        );
        assert_eq!(file.insert(row(3, "Cid", "-1")), "ok");
        let nameless = |id, amount: &str| {
            let mut row = row(id, "", amount);
            row[1] = Value::Null;
            row
        };
        assert_eq!(file.insert(nameless(4, "4")), "ok");
        assert_eq!(
            file.insert(nameless(5, "5")),
            "23505 index_203 Key (name)=(null) already exists."
        );
        // The entry in the side table changes and is deleted with its row.
        let one = || Assigned::Constant(Value::Numeric("1".parse().unwrap()));
        assert_eq!(
            file.set(2, 2, one()),
            "23505 index_202 Key (amount)=(1) already exists."
        );
        assert_eq!(file.delete(1), "ok");
        assert_eq!(file.set(2, 2, one()), "ok");
        assert_eq!(file.insert(row(1, "aNN", "8")), "ok");
        let entries = "SELECT (SELECT count(*) FROM _pyql_unique_201), \
                   (SELECT count(*) FROM _pyql_unique_202)";
        assert_eq!(file.query(entries), ["3|3"]);
        file.change(vec![SchemaChange::DropIndex {
            table: TABLE,
            index: ObjectId(201),
        }]);
        assert_eq!(file.insert(row(7, "ann", "9")), "ok");
    }
}

#[test]
fn entries_follow_their_rows_and_leave_nothing_behind() {
    for mut file in File::among_few_and_many() {
        assert_eq!(file.insert(row(1, "ab", "1")), "ok");
        let add = |id, sql, ty, method| {
            let mut index = index(id, IndexKey::Expression(StoredSql::verbatim(sql), ty));
            index.unique = false;
            index.options.method = method;
            SchemaChange::AddIndex {
                table: TABLE,
                index,
            }
        };
        let letters = "string_to_array(repeat(name, amount::int), NULL)";
        file.change(vec![
            add(201, "6 / amount::int", Type::Int4, IndexMethod::Btree),
            add(
                202,
                letters,
                Type::Array(Box::new(Type::Text)),
                IndexMethod::Gin,
            ),
        ]);
        let entries = |file: &File| {
            file.query(
                "SELECT (SELECT group_concat(ifnull(_pyql_column_1, 'marker')) FROM _pyql_table_201), \
                 (SELECT count(*) FROM _pyql_table_202), (SELECT count(*) FROM _pyql_table_202 WHERE _pyql_column_0 = x'')",
            )
        };
        assert_eq!(entries(&file), ["6|2|0"]);
        // Neither an error nor too much work changes the outcome.
        assert_eq!(file.insert(row(2, "c", "0")), "ok");
        assert_eq!(file.insert(row(3, "d", "900000000")), "ok");
        assert_eq!(entries(&file), ["6,marker,0|4|1"]);
        let amount = |text: &str| Assigned::Constant(Value::Numeric(text.parse().unwrap()));
        assert_eq!(file.set(3, 2, amount("3")), "ok");
        assert_eq!(file.set(1, 1, Assigned::Constant(Value::text("bcd"))), "ok");
        assert_eq!(file.delete(2), "ok");
        assert_eq!(entries(&file), ["6,2|4|0"]);
        file.change(vec![SchemaChange::DropIndex {
            table: TABLE,
            index: ObjectId(201),
        }]);
        file.change(vec![SchemaChange::DropTable(TABLE)]);
        assert_eq!(
            file.query("SELECT count(*) FROM sqlite_schema WHERE name GLOB '_pyql_*_20[12]'"),
            ["0"]
        );
    }
}

#[test]
fn foreign_keys_can_be_added_and_dropped() {
    for mut file in File::among_few_and_many() {
        assert_eq!(file.insert(row(1, "one", "1")), "ok");
        file.change(vec![SchemaChange::AddForeignKey {
            table: OTHER,
            key: foreign_key(),
        }]);
        let other = |id| Write::Insert {
            table: OTHER,
            rows: vec![row(id, "x", "0")],
        };
        assert_eq!(
            file.write(other(2)),
            "23503 o_id_fkey Key (id)=(2) is not present in table \"t\"."
        );
        assert_eq!(file.write(other(1)), "ok");
        let referenced = "23503 o_id_fkey Key (id)=(1) is still referenced from table \"o\".";
        assert_eq!(file.delete(1), referenced);
        // When the parent table is created again, references from its children
        // remain.
        file.change(vec![SchemaChange::SetNotNull {
            table: TABLE,
            column: ColumnId(2),
            not_null: true,
        }]);
        assert_eq!(file.delete(1), referenced);
        file.change(vec![
            SchemaChange::RenameTable {
                table: TABLE,
                name: "parents".to_owned(),
            },
            SchemaChange::RenameColumn {
                table: TABLE,
                column: ColumnId(1),
                name: "key".to_owned(),
            },
        ]);
        assert_eq!(file.delete(1), referenced.replace("(id)", "(key)"));
        assert_eq!(
            file.write(other(2)),
            "23503 o_id_fkey Key (id)=(2) is not present in table \"parents\"."
        );
        file.change(vec![SchemaChange::DropConstraint {
            table: OTHER,
            constraint: ObjectId(400),
        }]);
        assert_eq!(file.delete(1), "ok");
    }
}

#[test]
fn checks_and_assignments_are_evaluated() {
    let mut file = File::new();
    assert_eq!(file.insert(row(1, "one", "1")), "ok");
    file.change(vec![SchemaChange::AddCheck {
        table: TABLE,
        check: Check {
            id: ObjectId(401),
            name: "t_amount_check".to_owned(),
            not_valid: false,
            expression: StoredSql::verbatim("amount < 10"),
        },
    }]);
    assert_eq!(
        file.insert(row(2, "two", "10")),
        "23514 t_amount_check Failing row contains (2, two, 10)."
    );
    let times = |parameter: &str| Assigned::Expression {
        text: "amount * $1::numeric".into(),
        parameters: vec![Value::Numeric(parameter.parse().unwrap())],
    };
    assert_eq!(file.set(1, 2, times("2.5")), "ok");
    assert_eq!(file.query("SELECT amount FROM t"), ["2.5"]);
    assert_eq!(
        file.set(1, 2, times("5")),
        "23514 t_amount_check Failing row contains (1, one, 12.5)."
    );
    let divided = Assigned::Expression {
        text: "amount / 0".into(),
        parameters: Vec::new(),
    };
    assert_eq!(file.set(1, 2, divided), "22012 - -");
    file.change(vec![SchemaChange::DropConstraint {
        table: TABLE,
        constraint: ObjectId(401),
    }]);
    assert_eq!(file.insert(row(2, "two", "10")), "ok");
}

#[test]
fn a_change_that_fails_leaves_everything_as_it_was() {
    let mut file = File::new();
    for id in [1, 2] {
        assert_eq!(file.insert(row(id, "same", "1")), "ok");
    }
    let log_position = file.writer.log_position();
    let schema = file.writer.schema().clone();
    let failed = file.try_change(&[
        SchemaChange::SetNotNull {
            table: TABLE,
            column: ColumnId(2),
            not_null: true,
        },
        SchemaChange::AddIndex {
            table: TABLE,
            index: index(500, IndexKey::Column(ColumnId(2))),
        },
    ]);
    assert!(matches!(failed, Err(StorageError::Transaction { .. })));
    assert_eq!(file.writer.log_position(), log_position);
    assert_eq!(file.writer.schema(), &schema);
    assert_eq!(file.insert(row(3, "more", "1")), "ok");
    let wrong_id = file.id();
    let wrong = file.deliver(ApplyContent::Schema {
        id: wrong_id,
        before: SchemaVersion(77),
        changes: &[],
        writes: &[],
        then: &[],
        reverted: false,
        chunks: None,
    });
    assert!(wrong.is_err());
    let sum = hash::whole(file.writer.path(), TABLE);
    assert_eq!(sum.rows, 3);
    assert!(file.directory.path().exists());
}
