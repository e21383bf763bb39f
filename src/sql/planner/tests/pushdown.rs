//! The searches that are derived from queries.

use std::sync::Arc;

use pyql_catalog::schema::Schema;
use pyql_expression::binding::Binding;
use pyql_expression::query::{Body, From};
use pyql_parser::parse::parse;
use pyql_plan::pushdown::required_rows;
use pyql_plan::statement::Statement;
use pyql_types::fetch::{Condition, Nulls, RowFilter};
use pyql_types::{Row, Value};

use super::context;
use crate::plan;

const TABLES: &str = "
    CREATE TABLE t (id int PRIMARY KEY, name text UNIQUE, kind int, x int);
    CREATE INDEX ON t (kind, x);
    CREATE TABLE u (a int, b int, PRIMARY KEY (a, b));";

/// The searches of a query: the columns and the values, or `all`.
fn searches(schema: &mut Arc<Schema>, sql: &str) -> String {
    let context = context();
    let system = Arc::new(Schema::empty());
    let mut described = Vec::new();
    for parsed in parse(sql).unwrap() {
        let binding = Binding {
            schema,
            system: &system,
            context: &context,
        };
        let statement = plan(&parsed, &binding, &[]).unwrap().statement;
        match statement {
            Statement::Schema(change) => {
                *schema = Arc::new(schema.apply(&change.changes).unwrap());
            }
            Statement::Query(query) => {
                let needed = required_rows(&query, &[], &context);
                let name = |id| &schema.table(id).unwrap().name;
                for (id, found) in needed.rows {
                    let found: Vec<String> = found.iter().map(describe).collect();
                    described.push(format!("{} {}", name(id), found.join(" ")));
                }
                for scan in needed.limited {
                    let rows = describe(&RowFilter::First(scan.first));
                    described.push(format!("{} {rows}", name(scan.table)));
                }
                for joined in needed.joined {
                    let Body::Select(keys) = &joined.keys.body else {
                        panic!("{:?}", joined.keys);
                    };
                    let From::Table { alias, .. } = &keys.from[0] else {
                        panic!("{:?}", keys.from);
                    };
                    let of = name(joined.table);
                    let position = joined.position;
                    described.push(format!("{of} [{position}] from {alias}"));
                }
            }
            other => panic!("{other:?}"),
        }
    }
    described.join(", ")
}

fn describe(rows: &RowFilter) -> String {
    let text = |value: &Value| match value {
        Value::Int(number) => number.to_string(),
        Value::Text(text) => text.to_string(),
        other => format!("{other:?}"),
    };
    let condition = |condition: &Condition| {
        let operator = condition.comparison.operator();
        format!(
            "[{}]{operator}{}",
            condition.position,
            text(&condition.value)
        )
    };
    let (positions, values) = match rows {
        RowFilter::All { .. } => return "all".to_owned(),
        RowFilter::With { positions, values } | RowFilter::Collated { positions, values } => {
            (positions, values)
        }
        RowFilter::First(first) => {
            let order = first.order.iter().map(|key| {
                let direction = if key.descending { "-" } else { "+" };
                let nulls = match key.nulls {
                    Nulls::Absent => "",
                    Nulls::First => "f",
                    Nulls::Last => "l",
                };
                format!("{direction}{}{nulls}", key.position)
            });
            let order: String = order.collect();
            return format!(
                "{} of {} by {order}",
                first.count,
                describe(&first.unlimited())
            );
        }
        RowFilter::Where(conditions) => {
            let conditions: Vec<String> = conditions.iter().map(condition).collect();
            return conditions.join("&");
        }
    };
    let row = |row: &Row| row.iter().map(text).collect::<Vec<_>>().join("+");
    let values: Vec<String> = values.iter().map(row).collect();
    format!("{positions:?}={}", values.join("|"))
}

/// Queries, and the rows that are fetched for them.
const SEARCHES: &[(&str, &str)] = &[
    ("SELECT * FROM t", "t all"),
    ("SELECT * FROM t WHERE id = 5 AND x > 1", "t [0]=5"),
    ("SELECT * FROM t WHERE name = 'a' AND kind = 2", "t [1]=a"),
    ("SELECT * FROM t WHERE kind = 2", "t [2]=2"),
    ("SELECT * FROM t WHERE kind = 2 AND x = 3", "t [2, 3]=2+3"),
    ("SELECT * FROM t WHERE x = 3", "t [3]=3"),
    ("SELECT * FROM t WHERE x > 3 AND 7 >= x", "t [3]>3&[3]<=7"),
    (
        "SELECT * FROM t WHERE id BETWEEN 2 AND 5",
        "t [0]>=2&[0]<=5",
    ),
    (
        "SELECT * FROM t WHERE x > 3 AND name > 'a'",
        "t [3]>3&[1]>a",
    ),
    ("SELECT * FROM t WHERE name > 'a'", "t [1]>a"),
    (
        "SELECT * FROM t WHERE name LIKE 'ab_c%'",
        "t [1]>=ab&[1]<ac",
    ),
    ("SELECT * FROM t WHERE name LIKE 'a\\%'", "t [1]>=a&[1]<b"),
    (
        "SELECT * FROM t WHERE starts_with(name, 'a%')",
        "t [1]>=a%&[1]<a&",
    ),
    (
        "SELECT * FROM (SELECT name FROM t) s WHERE name LIKE 'a%'",
        "t [1]>=a&[1]<b",
    ),
    ("SELECT * FROM t WHERE name LIKE '%a'", "t all"),
    ("SELECT * FROM t WHERE name ILIKE 'a%'", "t all"),
    ("SELECT * FROM t WHERE name NOT LIKE 'a%'", "t all"),
    (
        "SELECT * FROM t, u WHERE a = 1 AND id = b AND name > 'a'",
        "u [0]=1, t [0] from u",
    ),
    ("SELECT * FROM t WHERE x > 3 OR x < 1", "t all"),
    ("SELECT * FROM t WHERE x > id", "t all"),
    ("SELECT * FROM t WHERE x > 1.5", "t all"),
    ("SELECT * FROM t WHERE x > NULL::int", "t all"),
    ("SELECT * FROM t WHERE id IN (1, 2, NULL)", "t [0]=1|2"),
    ("SELECT * FROM t WHERE id = NULL::int", "t [0]="),
    ("SELECT * FROM t WHERE id = 1 OR kind = 2", "t all"),
    ("SELECT * FROM t WHERE id = 1 OR id = 2", "t [0]=1|2"),
    (
        "WITH w AS (TABLE t) SELECT * FROM w WHERE id = 5",
        "t [0]=5",
    ),
    (
        "WITH w AS (TABLE t) SELECT (SELECT sum(x) FROM w) FROM w WHERE id = 5",
        "t all",
    ),
    ("SELECT * FROM t WHERE id <> 1", "t all"),
    ("SELECT * FROM t WHERE id NOT IN (1)", "t all"),
    ("SELECT * FROM u WHERE b = 2 AND a = 1", "u [0, 1]=1+2"),
    ("SELECT * FROM u WHERE b = 2", "u [1]=2"),
    // The terms of another table say nothing, except in its own place.
    (
        "SELECT * FROM t JOIN u ON a = id WHERE id = 1",
        "t [0]=1, u [0] from t",
    ),
    ("SELECT * FROM t JOIN u ON a = id", "t all, u all"),
    (
        "SELECT * FROM t, u WHERE b = id AND x = 1",
        "t [3]=1, u all",
    ),
    (
        "SELECT * FROM t LEFT JOIN u ON a = x AND b < 5 WHERE id = 1",
        "t [0]=1, u [1]<5",
    ),
    (
        "SELECT * FROM t LEFT JOIN u ON a = x WHERE id = 1",
        "t [0]=1, u [0] from t",
    ),
    (
        "SELECT * FROM t RIGHT JOIN u ON a = x WHERE id = 1",
        "t all, u all",
    ),
    (
        "SELECT * FROM t, u, t AS s WHERE t.id = 1 AND a = t.x AND s.id = b",
        "t [0]=1, u [0] from t, t [0] from u",
    ),
    (
        "SELECT * FROM t JOIN u ON a = 4 AND id = 3",
        "t [0]=3, u [0]=4",
    ),
    // Rows that an ON excludes are still returned by an outer join.
    (
        "SELECT * FROM t LEFT JOIN u ON a = 4 AND id = 3",
        "t all, u [0]=4",
    ),
    (
        "SELECT * FROM t LEFT JOIN u ON a = id WHERE a = 4",
        "t all, u all",
    ),
    (
        "SELECT * FROM t RIGHT JOIN u ON id = 3 WHERE a = 4",
        "t [0]=3, u [0]=4",
    ),
    (
        "SELECT * FROM t FULL JOIN u ON a = id WHERE id = 3",
        "t all, u all",
    ),
    // Comparisons are passed on to subqueries that return their rows one by one.
    (
        "SELECT * FROM (SELECT x, id FROM t OFFSET 0) s WHERE id IN (1, 2)",
        "t [0]=1|2",
    ),
    (
        "SELECT * FROM (SELECT x FROM (SELECT * FROM t) r) s WHERE x > 1",
        "t [3]>1",
    ),
    (
        "SELECT * FROM (SELECT -x AS x FROM t) s WHERE x > 1",
        "t all",
    ),
    (
        "SELECT * FROM (SELECT x FROM t LIMIT 5) s WHERE x > 1",
        "t 5 of all by +0",
    ),
    (
        "SELECT * FROM (SELECT DISTINCT ON (kind) x FROM t) s WHERE x > 1",
        "t all",
    ),
    (
        "SELECT * FROM (SELECT x, count(*) OVER () FROM t) s WHERE x > 1",
        "t all",
    ),
    // Each place where a table is named needs its own rows.
    (
        "SELECT * FROM t WHERE id = 1 AND EXISTS (SELECT FROM t AS s WHERE s.id = 2)",
        "t [0]=1 [0]=2",
    ),
    (
        "SELECT (SELECT count(*) FROM t) FROM t WHERE id = 1",
        "t all",
    ),
    (
        "WITH w AS (SELECT * FROM t WHERE id = 1) SELECT * FROM w UNION SELECT * FROM t WHERE id = 2",
        "t [0]=1 [0]=2",
    ),
];

/// Queries with limits. `-3f` is the column 3, descending and with NULLs first.
const LIMITS: &[(&str, &str)] = &[
    (
        "SELECT name FROM t ORDER BY x DESC LIMIT 10",
        "t 10 of all by -3f",
    ),
    (
        "SELECT * FROM t ORDER BY name, id DESC LIMIT 2 OFFSET 3",
        "t 5 of all by +1l-0",
    ),
    (
        "SELECT * FROM t ORDER BY x, kind + 1, id LIMIT 0",
        "t 1 of all by +3l",
    ),
    (
        "SELECT random() FROM t WHERE x % 2 = 0 ORDER BY id LIMIT 1",
        "t 1 of all by +0",
    ),
    (
        "SELECT * FROM t WHERE kind = 2 ORDER BY x LIMIT 1",
        "t 1 of [2]=2 by +3l",
    ),
    (
        "SELECT * FROM t WHERE id > 1 AND kind IN (2) ORDER BY x LIMIT 1",
        "t 1 of [2]=2&[0]>1 by +3l",
    ),
    (
        "SELECT min(x), max(id) + 1 FROM t",
        "t 1 of all by -0, t 1 of all by +3l",
    ),
    (
        "SELECT * FROM t WHERE id = (SELECT max(a) FROM u)",
        "t all, u 1 of all by -0",
    ),
    (
        "SELECT * FROM (SELECT x FROM t WHERE id > 1 OFFSET 0) s ORDER BY x LIMIT 1",
        "t 1 of [0]>1 by +3l",
    ),
    (
        "SELECT * FROM t LEFT JOIN u ON a = x ORDER BY id, b LIMIT 1",
        "t 1 of all by +0, u [0] from t",
    ),
    (
        "SELECT * FROM t, t AS s ORDER BY s.id, t.x LIMIT 1",
        "t all, t 1 of all by +0",
    ),
    // Other searches find few rows.
    (
        "SELECT * FROM t WHERE name = 'a' ORDER BY x LIMIT 1",
        "t [1]=a",
    ),
    (
        "SELECT * FROM t WHERE kind IN (1, 2) ORDER BY x LIMIT 1",
        "t [2]=1|2",
    ),
    (
        "SELECT * FROM t JOIN u ON a = id WHERE id = 1 ORDER BY b LIMIT 1",
        "t [0]=1, u [0] from t",
    ),
    (
        "SELECT * FROM u LEFT JOIN t ON a = x ORDER BY id LIMIT 1",
        "t all, u all",
    ),
    (
        "SELECT (SELECT max(a) FROM u WHERE b = x) FROM t",
        "t all, u all",
    ),
];

/// Queries whose result may depend on any row of `t`.
const UNLIMITED: &[&str] = &[
    "SELECT * FROM t ORDER BY x",
    "SELECT * FROM t LIMIT 1 OFFSET 1",
    "SELECT * FROM (SELECT * FROM t ORDER BY x) s LIMIT 1",
    "SELECT * FROM t ORDER BY x LIMIT NULL",
    "SELECT * FROM t ORDER BY -x LIMIT 1",
    "SELECT * FROM t ORDER BY x::text LIMIT 1",
    "SELECT * FROM t WHERE random() < 0.5 ORDER BY x LIMIT 1",
    "SELECT DISTINCT x FROM t ORDER BY x LIMIT 2",
    "SELECT x FROM t GROUP BY x ORDER BY x LIMIT 2",
    "SELECT count(*) OVER () FROM t ORDER BY x LIMIT 1",
    "SELECT generate_series(1, kind) FROM t ORDER BY x LIMIT 1",
    "SELECT * FROM (SELECT x, count(*) OVER () FROM t) s ORDER BY x LIMIT 1",
    "SELECT * FROM (SELECT x FROM t OFFSET 5) s ORDER BY x LIMIT 1",
    "SELECT * FROM (SELECT DISTINCT x FROM t) s ORDER BY x LIMIT 2",
    "SELECT max(x), count(*) FROM t",
    "SELECT max(x) FILTER (WHERE kind = 1) FROM t",
    "SELECT max(x), min(-x) FROM t",
    "SELECT max(x) FROM t HAVING sum(x) > 0",
    "SELECT max(x) FROM t GROUP BY kind",
];

#[test]
fn too_few_rows_are_never_enough() {
    let mut schema = Arc::new(Schema::empty());
    searches(&mut schema, TABLES);
    for (sql, expected) in SEARCHES.iter().chain(LIMITS) {
        assert_eq!(searches(&mut schema, sql), *expected, "{sql}");
    }
    for sql in UNLIMITED {
        assert_eq!(searches(&mut schema, sql), "t all", "{sql}");
    }
}
