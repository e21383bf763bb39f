//! Conditions that the server evaluates select the rows that our own comparisons
//! select.

use pyql_db_server::snapshot::IdleReader;
use pyql_expression::evaluate;
use pyql_expression::function::resolve;
use pyql_plan::pushdown::is_ordered_alike;
use pyql_sqlite::fetch;
use pyql_types::fetch::{Among, Comparison, Condition, NthValue, RowFilter, RowRequest};

use super::*;

/// Values of each type whose order is the same in all databases. They are compared with
/// each other.
const VALUES: [(&str, &[&str]); 14] = [
    ("bool", &["f", "t"]),
    ("int2", &["-32768", "-1", "0", "32767"]),
    ("int4", &["-2147483648", "-7", "0", "2147483647"]),
    (
        "int8",
        &["-9223372036854775808", "-2147483649", "0", "5000000000"],
    ),
    (
        "float4",
        &[
            "-Infinity",
            "-1.5",
            "-0",
            "0",
            "1e-40",
            "3e38",
            "Infinity",
            "NaN",
        ],
    ),
    (
        "float8",
        &[
            "-Infinity",
            "-1.5",
            "-0",
            "0",
            "5e-324",
            "1e300",
            "Infinity",
            "NaN",
        ],
    ),
    (
        "numeric",
        &[
            "-1e40", "-1.50", "-1.5", "0", "0.000", "1e-30", "9.99", "10", "NaN",
        ],
    ),
    (
        "date",
        &[
            "-infinity",
            "4713-01-01 BC",
            "1999-12-31",
            "2000-01-01",
            "infinity",
        ],
    ),
    ("time", &["00:00", "11:59:59.999999", "12:00", "24:00"]),
    (
        "timestamp",
        &[
            "-infinity",
            "0044-03-15 BC",
            "2000-01-01 00:00:00.000001",
            "infinity",
        ],
    ),
    (
        "timestamptz",
        &[
            "-infinity",
            "1999-12-31 23:59+00",
            "2000-01-01 00:00+01",
            "infinity",
        ],
    ),
    (
        "uuid",
        &[
            "00000000-0000-0000-0000-000000000001",
            "7fffffff-0000-0000-0000-000000000000",
            "80000000-0000-0000-0000-000000000000",
        ],
    ),
    (
        "bytea",
        &["\\x", "\\x00", "\\x7f", "\\x80", "\\x8000", "\\xff"],
    ),
    (
        "text",
        &["", " ", "B", "a", "a\t", "a ", "a'", "é", "\u{ffff}", "😀"],
    ),
];

const COMPARISONS: [Comparison; 5] = [
    Comparison::Equal,
    Comparison::Less,
    Comparison::LessOrEqual,
    Comparison::Greater,
    Comparison::GreaterOrEqual,
];

/// Returns replicas with a table for each type.
async fn with_values<R: TestServer>() -> ReplicaPair<R> {
    let tables = VALUES.iter().map(|(ty, _)| {
        format!("CREATE TABLE of_{ty} (id int PRIMARY KEY, it {ty}); CREATE INDEX ON of_{ty} (it);")
    });
    let mut pair = ReplicaPair::<R>::new(&tables.collect::<String>()).await;
    let mut writes = Vec::new();
    for (ty, values) in VALUES {
        let table = pair.table(&format!("of_{ty}"));
        let all = values.iter().chain(&["\\N"]).zip(1..);
        writes.extend(all.map(|(value, id)| insert(&table, &[&format!("{id}"), value])));
    }
    let transaction = pair.transaction(writes);
    assert!(pair.apply(&[transaction]).await[0].result.is_ok());
    pair
}

/// A filter selects the same rows in the server as in an embedded replica.
pub async fn conditions_select_the_same_rows_everywhere<R: TestServer>() {
    let pair = with_values::<R>().await;
    let context = constant_context(pair.embedded.schema());
    let waiting = IdleReader::connect(&pair.config, &Runtime::real()).await;
    let mut snapshot = waiting.unwrap().pin().await.unwrap();
    let mut embedded = fetch::FileSnapshot::open(pair.embedded.path()).unwrap();
    for (ty, values) in VALUES {
        let table = pair.table(&format!("of_{ty}"));
        let rows = pair.rows(&table);
        let column = table.columns[1].ty.clone();
        assert!(is_ordered_alike(&column), "{ty}");
        // Integers are compared with those of all sizes.
        let (values, of) = if column.is_integer() {
            (VALUES[3].1, Type::Int8)
        } else {
            (values, column.clone())
        };
        for (comparison, text) in COMPARISONS
            .iter()
            .flat_map(|comparison| values.iter().map(move |v| (*comparison, v)))
        {
            let condition = Condition {
                position: 1,
                comparison,
                value: value(text, &of),
            };
            let types = [column.clone(), of.clone()];
            let operator = resolve::operator(comparison.operator(), &types).unwrap();
            let holds = |row: &&Row| {
                let operands = [row[1].clone(), condition.value.clone()];
                let holds = evaluate::call(
                    operator.function.0,
                    &operands,
                    &types,
                    &Type::Bool,
                    &context,
                );
                let holds = holds.unwrap() == Value::Bool(true);
                assert_eq!(holds, condition.holds(row), "{condition:?} {row:?}");
                holds
            };
            let expected: Vec<Value> = rows
                .iter()
                .filter(holds)
                .map(|row| row[0].clone())
                .collect();
            let mut wanted = vec![RowRequest {
                table: table.id,
                rows: RowFilter::Where(vec![condition.clone()]),
                or_all: false,
            }];
            let of_file = embedded.find(&mut wanted.clone()).unwrap();
            let of_server = snapshot.find(&mut wanted).await.unwrap();
            assert!(wanted.is_empty());
            for found in [of_file, of_server] {
                let ids = found[0].rows.iter().map(|row| row[0].clone());
                let mut ids: Vec<Value> = ids.collect();
                ids.sort_by(pyql_types::compare::compare);
                assert_eq!(ids, expected, "{ty} {condition:?}");
            }
        }
    }
}

/// Searches for NULL and for the n-th value of a column find the expected rows.
pub async fn nulls_and_nth_values_are_found<R: TestServer>() {
    let pair = with_values::<R>().await;
    let waiting = IdleReader::connect(&pair.config, &Runtime::real()).await;
    let mut snapshot = waiting.unwrap().pin().await.unwrap();
    let mut embedded = fetch::FileSnapshot::open(pair.embedded.path()).unwrap();
    for (ty, values) in VALUES {
        let table = pair.table(&format!("of_{ty}"));
        let mut wanted = vec![RowRequest {
            table: table.id,
            rows: RowFilter::Where(vec![Condition::same(1, Value::Null)]),
            or_all: false,
        }];
        let null = [vec![Value::Int(values.len() as i64 + 1), Value::Null]];
        assert_eq!(embedded.find(&mut wanted.clone()).unwrap()[0].rows, null);
        assert_eq!(snapshot.find(&mut wanted).await.unwrap()[0].rows, null);
        // A server may return values near the others.
        if !["bool", "int4", "time", "uuid", "bytea", "text"].contains(&ty) {
            continue;
        }
        let at = |position: usize| Some(value(values[position], &table.columns[1].ty));
        let [up, down] = [false, true].map(|descending| Among::Values { descending });
        for (among, offset, expected) in [
            (up, 0, at(1)),
            (down, 0, at(values.len() - 1)),
            (down, values.len() - 2, at(1)),
            (up, values.len() - 1, None),
            (Among::Nulls, 0, Some(Value::Null)),
            (Among::Nulls, 1, None),
        ] {
            let without_first = Condition {
                position: 0,
                comparison: Comparison::GreaterOrEqual,
                value: Value::Int(2),
            };
            let search = NthValue {
                conditions: vec![without_first],
                position: 1,
                among,
                offset: offset as u64,
            };
            let of_file = embedded.nth_value(table.id, &search).unwrap();
            let of_server = snapshot.nth_value(table.id, &search).await.unwrap();
            assert_eq!([&of_file, &of_server], [&expected; 2], "{ty} {search:?}");
        }
    }
}

/// More rows than are looked up by a list of values, and than are returned at once.
pub async fn many_rows_are_read_in_parts<R: TestServer>() {
    let mut pair = ReplicaPair::<R>::new(
        "CREATE TABLE t (id int PRIMARY KEY, kind int, text text); CREATE INDEX ON t (kind)",
    )
    .await;
    let table = pair.table("t");
    let text = "x".repeat(2000);
    let rows = (0..9000).map(|id| {
        let kind = if id < 20 { id } else { 7 };
        row(&table, &[&id.to_string(), &kind.to_string(), &text])
    });
    let write = Write::Insert {
        table: table.id,
        rows: rows.collect(),
    };
    let transaction = pair.transaction(vec![write]);
    assert!(pair.apply(&[transaction]).await[0].result.is_ok());
    let waiting = IdleReader::connect(&pair.config, &Runtime::real()).await;
    let mut snapshot = waiting.unwrap().pin().await.unwrap();
    let wanted = vec![RowRequest {
        table: table.id,
        rows: RowFilter::With {
            positions: vec![1],
            values: vec![vec![Value::Int(3)], vec![Value::Int(7)]],
        },
        or_all: false,
    }];
    let mut embedded = fetch::FileSnapshot::open(pair.embedded.path()).unwrap();
    assert!(!embedded.is_small(table.id).unwrap());
    for of_file in [true, false] {
        let mut wanted = wanted.clone();
        let mut ids = BTreeSet::new();
        let mut calls = 0;
        while !wanted.is_empty() {
            let found = if of_file {
                embedded.find(&mut wanted).unwrap()
            } else {
                snapshot.find(&mut wanted).await.unwrap()
            };
            for found in found {
                ids.extend(found.rows.iter().map(|row| format!("{:?}", row[0])));
            }
            calls += 1;
        }
        assert_eq!(ids.len(), 1 + 1 + 8980);
        assert!(calls > 1);
    }
}
