//! Compares the server's answers with those of pyql's executor. The queries are generated from the
//! tables of [`exact`](super::exact), over the edge values of each type.

mod functions;

use std::sync::Arc;

use futures::TryStreamExt;
use pyql_base::runtime::Runtime;
use pyql_binder::constant_context;
use pyql_conformance::{ReplicaPair, row};
use pyql_db_server::connection::{QueryConnection, Server as _};
use pyql_db_server::query::{PushdownQuery, QueryCall, QueryFailure};
use pyql_executor::dialect::{Overlaid, render};
use pyql_executor::execution::Execution;
use pyql_executor::query::{collect, prepare_connection};
use pyql_expression::function::{Intrinsic, registry};
use pyql_plan::statement::Statement;
use pyql_types::write::Write;
use pyql_types::{Row, Type};

use super::exact::{Class, EQUATED, Name, OPERATIONS, ORDERED, Operation};
use super::tests::bind;
use crate::testing::{Server, session};

const NULL: &str = "\\N";

/// Types of a class, each with values that the server can hold.
#[rustfmt::skip]
fn samples(class: Class) -> &'static [(&'static str, &'static [&'static str])] {
    const TIMESTAMPS: &[&str] = &["0001-01-01", "2024-02-29", "2024-02-29 00:00:00.000001",
        "2024-02-29 12:00:00.5", "9999-12-31 23:59:59.999999"];
    match class {
        Class::Bool => &[("bool", &["f", "t"])],
        Class::Integer => &[
            ("int2", &["-32768", "-1", "0", "7", "32767"]),
            ("int4", &["-2147483648", "-1", "0", "2", "2147483647"]),
            ("int8", &["-9223372036854775808", "-7", "0", "32768", "9223372036854775807"]),
        ],
        Class::Float => &[
            ("float4", &["-3.4028235e38", "0", "1e-45", "0.1"]),
            ("float8", &["-1.7976931348623157e308", "0", "5e-324", "0.1", "1e308"]),
        ],
        Class::Decimal => &[
            ("numeric(5,2)", &["-999.99", "-0.01", "0", "1.5", "999.99"]),
            ("numeric(20,10)", &["-9999999999.9999999999", "0", "0.0000000001", "1.5", "1.501"]),
        ],
        Class::Date => &[("date", &["0001-01-01", "2024-02-29", "9999-12-31"])],
        Class::Time => &[
            ("time", &["00:00", "12:00:00.5", "23:59:59.999999", "24:00"]),
            ("time(0)", &["12:00", "12:00:01"]),
        ],
        Class::Timestamp => &[
            ("timestamp", TIMESTAMPS),
            ("timestamp(0)", &["2024-02-29 12:00", "2024-02-29 12:00:01"]),
        ],
        Class::Timestamptz => &[("timestamptz", TIMESTAMPS)],
        Class::Uuid => &[("uuid", &["00000000-0000-0000-0000-000000000000",
            "9fffffff-0000-1000-8000-000000000000", "a0000000-0000-1000-8000-000000000000"])],
        Class::Text => &[
            ("text", &["", "a", "a ", "a\t", "A", "á", "abcd", "a%", "a!", "a\\_", "_", "\u{1f600}"]),
            ("varchar(3)", &["", "a", "a ", "abc", "a\\%", "\u{ffff}"]),
            ("char(3)", &["", "a", "a\t", "abc"]),
        ],
        Class::Bytes => &[("bytea", &["\\x", "\\x00", "\\x0000", "\\x20", "\\x61", "\\x6100", "\\xff"])],
        Class::Enum => &[("mood", &["sad", "ok", "OK"])],
        Class::Citext | Class::Key => &[],
        Class::Other => &[
            ("numeric", &["1.0", "1.00", "NaN"]),
            ("interval", &["1 mon", "-30 days"]),
            ("jsonb", &["null", "{\"a\": [1]}"]),
            ("int[]", &["{}", "{1,NULL}"]),
            ("oid", &["4294967295"]),
        ],
    }
}

/// A table with the values of one type and NULL in `v`, and again in `w`, which has an index.
struct Sample {
    table: String,
    class: Class,
    ty: &'static str,
    values: Vec<&'static str>,
}

impl Sample {
    fn all() -> Vec<Sample> {
        let classes = EQUATED.iter().map(|entry| entry.0).chain([Class::Other]);
        let mut all = Vec::new();
        for class in classes {
            for &(ty, values) in samples(class) {
                all.push(Sample {
                    table: format!("t{}", all.len()),
                    class,
                    ty,
                    values: [values, &[NULL]].concat(),
                });
            }
        }
        all
    }

    fn literals(&self) -> Vec<String> {
        let literal = |value: &&str| match *value {
            NULL => format!("NULL::{}", self.ty),
            value => format!("'{value}'::{}", self.ty),
        };
        self.values.iter().map(literal).collect()
    }
}

struct Comparison {
    pair: ReplicaPair<Server>,
    embedded: rusqlite::Connection,
    /// A connection with an open snapshot, unless the last query has failed.
    reader: Option<Box<dyn QueryConnection>>,
    wrong: Vec<String>,
}

impl Comparison {
    async fn new(definitions: &str) -> Comparison {
        let pair = ReplicaPair::<Server>::new(definitions).await;
        let embedded = rusqlite::Connection::open(pair.embedded.path()).unwrap();
        prepare_connection(&embedded).unwrap();
        Comparison {
            pair,
            embedded,
            reader: None,
            wrong: Vec::new(),
        }
    }

    async fn of_samples(samples: &[Sample]) -> Comparison {
        let mut sql = "CREATE TYPE mood AS ENUM ('sad', 'ok', 'OK');".to_owned();
        for Sample { table, ty, .. } in samples {
            sql += &format!(
                "CREATE TABLE {table} (id int PRIMARY KEY, v {ty}, w {ty}, UNIQUE (w, id));"
            );
        }
        let mut both = Comparison::new(&sql).await;
        for sample in samples {
            let twice = sample.values.iter().chain(sample.values.first());
            let rows = twice
                .enumerate()
                .map(|(id, value)| format!("{id}|{value}|{value}"));
            both.insert(&sample.table, rows).await;
        }
        both
    }

    async fn insert(&mut self, table: &str, rows: impl IntoIterator<Item = String>) {
        let table = self.pair.table(table);
        let read = |line: String| row(&table, &line.split('|').collect::<Vec<_>>());
        let write = Write::Insert {
            table: table.id,
            rows: rows.into_iter().map(read).collect(),
        };
        let transactions = [self.pair.transaction(vec![write])];
        assert!(self.pair.apply(&transactions).await[0].result.is_ok());
        self.reader = None;
    }

    /// The executor's rows; `None` for an error.
    fn expected(&self, sql: &str) -> Option<Vec<Row>> {
        let context = Arc::new(constant_context(self.pair.embedded.schema()));
        let Statement::Query(query) = bind(sql, &context) else {
            panic!("no query: {sql}");
        };
        let execution = Execution {
            rendered: Arc::new(render(&query, &Overlaid::new()).unwrap()),
            parameters: Arc::from([]),
            context,
            overlay: None,
        };
        collect(&self.embedded, &Arc::new(execution)).ok()
    }

    async fn translate(
        &mut self,
        sql: &str,
    ) -> Result<(Box<dyn QueryConnection>, PushdownQuery), QueryFailure> {
        let mut reader = match self.reader.take() {
            Some(reader) => reader,
            None => {
                let mut reader = self.pair.config.reading(&Runtime::real()).await.unwrap();
                reader.open_snapshot().await.unwrap();
                reader
            }
        };
        let schema = self.pair.embedded.schema();
        let context = constant_context(schema);
        let Statement::Query(query) = bind(sql, &context) else {
            panic!("no query: {sql}");
        };
        let call = QueryCall {
            pending: &[],
            query: &query,
            parameters: &[],
            schema,
            context: &context,
        };
        let whole = reader.pushdown().translate(call).await?;
        Ok((reader, whole))
    }

    async fn found(&mut self, sql: &str) -> Result<Vec<Row>, QueryFailure> {
        let (mut reader, whole) = self.translate(sql).await?;
        let rows = reader.pushdown().run(&whole).await?.try_concat().await?;
        self.reader = Some(reader);
        Ok(rows)
    }

    /// Notes a difference between the answers. Returns the reason if the server gave none.
    async fn compare(&mut self, sql: &str) -> Option<String> {
        let found = match self.found(sql).await {
            Ok(rows) => Some(rows),
            Err(QueryFailure::Statement(_)) => None,
            Err(QueryFailure::Untranslatable(reason)) => return Some(reason.0),
            Err(QueryFailure::Database(error)) => panic!("{sql}: {error}"),
        };
        let [expected, found] = [self.expected(sql), found].map(|rows| {
            let mut lines: Vec<String> = rows?.iter().map(|row| format!("{row:?}")).collect();
            if !sql.contains("ORDER BY") {
                lines.sort();
            }
            Some(lines)
        });
        if expected != found {
            let difference = format!("{sql}\n  expected {expected:?}\n  found {found:?}");
            self.wrong.push(difference);
        }
        None
    }

    async fn is_sent(&mut self, sql: &str) {
        // MySQL rounds times, and warns if the last one of the year 9999 then overflows.
        let is_of_rounding = |reason: &String| {
            reason.contains("different precisions")
                || reason.contains("warning") && sql.contains("9999-12-31 23:59:59.999999")
        };
        if let Some(reason) = self
            .compare(sql)
            .await
            .filter(|refusal| !is_of_rounding(refusal))
        {
            self.wrong.push(format!("{sql}\n  not sent: {reason}"));
        }
    }

    async fn is_refused(&mut self, sql: &str, reason: &str) {
        let found = self.compare(sql).await;
        if !found
            .as_ref()
            .is_some_and(|refusal| refusal.starts_with(reason))
        {
            self.wrong.push(format!("{sql}\n  refused for {found:?}"));
        }
    }

    /// Applies an operation to all combinations of the operands' values. In a subquery it is the
    /// server that computes it.
    async fn check(&mut self, operation: &Operation, operands: &[&Sample]) {
        let aliases = || operands.iter().zip(["a", "b"]);
        let listed = |part: fn(&Sample, &str) -> String| {
            let parts: Vec<String> = aliases()
                .map(|(sample, alias)| part(sample, alias))
                .collect();
            parts.join(", ")
        };
        let from = listed(|sample, alias| format!("{} {alias}", sample.table));
        let ids = listed(|_, alias| format!("{alias}.id AS {alias}_id"));
        let is_like = matches!(operation.name, Name::Like { .. });
        for written in spellings(operation, operands.len()) {
            let call = |left: &str, right: &str| written.replace("{0}", left).replace("{1}", right);
            let all = format!(
                "SELECT * FROM (SELECT {ids}, {} FROM {from}",
                call("a.v", "b.v")
            );
            if matches!(operation.name, Name::Aggregate(_)) {
                self.check_aggregate(&written, operands[0]).await;
            } else if operation.can_fail && self.compare(&format!("{all}) s")).await.is_some() {
                self.check_each_row(&all, operands).await;
            } else if !is_like {
                self.is_sent(&format!("{all}) s")).await;
            }
            let is_comparison = matches!(operation.name, Name::Operator(operator) if operator.starts_with(['<', '=', '>']));
            if let [left, right] = operands
                && (is_like || is_comparison)
                && !(is_like && left.ty.starts_with("char"))
            {
                for literal in right.literals() {
                    let filter = call("w", &literal);
                    self.is_sent(&format!("SELECT id FROM {} WHERE {filter}", left.table))
                        .await;
                }
            }
        }
    }

    /// Where the executor fails the server must fail too. It may also fail elsewhere, but not
    /// everywhere.
    async fn check_each_row(&mut self, select: &str, operands: &[&Sample]) {
        let mut filters = vec!["true".to_owned()];
        for (sample, alias) in operands.iter().zip(["a", "b"]) {
            let with_id = |filter: &String| -> Vec<String> {
                let ids = 0..sample.values.len() - 1;
                ids.map(|id| format!("{filter} AND {alias}.id = {id}"))
                    .collect()
            };
            filters = filters.iter().flat_map(with_id).collect();
        }
        let mut is_answered = false;
        for filter in filters {
            let reason = self.compare(&format!("{select} WHERE {filter}) s")).await;
            is_answered |= reason.is_none();
        }
        assert!(is_answered, "{select}");
    }

    async fn check_aggregate(&mut self, written: &str, Sample { table, ty, .. }: &Sample) {
        // The extremes of `char(n)` have a type whose padding is part of the value.
        if ty.starts_with("char") {
            return;
        }
        for argument in ["v", "w", "DISTINCT v"] {
            let call = written.replace("{0}", argument);
            for rest in [
                format!("FROM {table}"),
                format!("FROM {table} WHERE id < 0"),
                format!("FILTER (WHERE id > 1) FROM {table} GROUP BY id % 2"),
            ] {
                self.is_sent(&format!("SELECT {call} {rest}")).await;
            }
        }
    }

    fn finish(self) {
        let shown = self.wrong[..self.wrong.len().min(40)].join("\n");
        assert!(
            shown.is_empty(),
            "{} differences:\n{shown}",
            self.wrong.len()
        );
    }
}

/// The ways to write an operation in pyql, with `{0}` and `{1}` for its operands.
fn spellings(operation: &Operation, operands: usize) -> Vec<String> {
    let mut all: Vec<String> = match operation.name {
        Name::Operator(symbol) if operands == 1 => vec![format!("{symbol} {{0}}")],
        Name::Operator(symbol) => vec![format!("{{0}} {symbol} {{1}}")],
        Name::Like { negated: false } => vec!["{0} LIKE {1}".to_owned()],
        Name::Like { negated: true } => vec!["{0} NOT LIKE {1}".to_owned()],
        Name::Function(intrinsic) | Name::Aggregate(intrinsic) => {
            // Of several names for one function, the shortest has all overloads.
            let functions = registry::all().filter(|function| function.is(intrinsic));
            let name = functions
                .map(|function| function.name)
                .min_by_key(|name| name.len());
            vec![format!("{}({{0}})", name.unwrap())]
        }
        Name::Cast(Class::Integer) if !operation.can_fail => vec!["{0}::int4".to_owned()],
        Name::Cast(class) => {
            let types = samples(class)
                .iter()
                .filter_map(|sample| sample.0.split('(').next());
            types.map(|ty| format!("{{0}}::{ty}")).collect()
        }
    };
    all.dedup();
    all
}

#[tokio::test]
#[ignore = "run by ./test"]
async fn operations_give_the_same_results() {
    let samples = Sample::all();
    let mut both = Comparison::of_samples(&samples).await;
    let pairs = samples
        .iter()
        .flat_map(|one| samples.iter().map(move |other| vec![one, other]));
    let combinations: Vec<Vec<&Sample>> = samples
        .iter()
        .map(|sample| vec![sample])
        .chain(pairs)
        .collect();
    for operation in OPERATIONS {
        for operands in &combinations {
            let classes: Vec<Class> = operands.iter().map(|operand| operand.class).collect();
            if operation.takes(&classes) && !pads_varchar(operands) {
                both.check(operation, operands).await;
            }
        }
    }
    both.finish();
}

/// Whether `char(n)` meets `varchar`, which is then cast to ignore its trailing blanks.
fn pads_varchar(operands: &[&Sample]) -> bool {
    let has = |ty: &str| operands.iter().any(|operand| operand.ty.starts_with(ty));
    has("char") && has("varchar")
}

#[tokio::test]
#[ignore = "run by ./test"]
async fn types_are_sorted_grouped_and_joined_alike() {
    let samples = Sample::all();
    let mut both = Comparison::of_samples(&samples).await;
    for one in &samples {
        let a = &one.table;
        let mut queries = vec![
            format!("SELECT * FROM {a}"),
            format!("SELECT count(v), count(*) FROM {a} WHERE w IS NOT NULL OR id > 0"),
        ];
        if one.class != Class::Other {
            queries.extend([
                format!("SELECT DISTINCT v FROM {a}"),
                format!("SELECT count(DISTINCT v) FROM {a}"),
                format!("SELECT v, count(*) FROM {a} GROUP BY v"),
                format!("SELECT w, count(*) FROM {a} GROUP BY w HAVING w IS NOT NULL"),
            ]);
        }
        queries.push(format!(
            "SELECT array_agg(v::text ORDER BY id DESC) FROM {a}"
        ));
        queries.push(format!("SELECT v FROM {a} UNION ALL SELECT w FROM {a}"));
        if ORDERED.contains(&one.class) || one.class == Class::Enum {
            // `char(n)` would become the type whose padding is part of the value.
            let v = if one.ty.starts_with("char") {
                "v::text"
            } else {
                "v"
            };
            queries.push(format!(
                "SELECT id, rank() OVER (ORDER BY v DESC), count(*) OVER (PARTITION BY v), \
                 lead({v}, 2) OVER (ORDER BY id), first_value({v}) OVER (ORDER BY id ROWS 1 PRECEDING) FROM {a} ORDER BY id"
            ));
            queries.push(format!(
                "SELECT v FROM {a} INTERSECT SELECT w FROM {a} WHERE id > 1"
            ));
            for order in ["", "DESC", "NULLS FIRST", "DESC NULLS LAST"] {
                for (column, limit) in [("v", ""), ("v", "LIMIT 4"), ("w", "LIMIT 4 OFFSET 1")] {
                    queries.push(format!(
                        "SELECT * FROM {a} ORDER BY {column} {order}, id {limit}"
                    ));
                }
            }
        }
        if matches!(one.class, Class::Integer | Class::Decimal) {
            queries.push(format!(
                "SELECT avg(v), avg(DISTINCT v) FROM {a} GROUP BY id % 3"
            ));
        }
        let is_comparable =
            |sample: &&Sample| sample.class == one.class && sample.class != Class::Other;
        for other in samples.iter().filter(is_comparable) {
            if !pads_varchar(&[one, other]) {
                queries.extend(joins(one, other));
            }
        }
        for sql in queries {
            both.is_sent(&sql).await;
        }
    }
    both.finish();
}

/// Queries that compare the values of two tables for equality.
fn joins(one: &Sample, other: &Sample) -> Vec<String> {
    let a = &one.table;
    let b = &other.table;
    let mut queries = vec![
        format!("SELECT a.id, b.id FROM {a} a JOIN {b} b ON a.v = b.w"),
        format!("SELECT a.id, b.id FROM {a} a LEFT JOIN {b} b ON a.v = b.w AND b.id > 0"),
        format!("SELECT a.id, b.id FROM {a} a RIGHT JOIN {b} b ON a.w = b.v"),
        format!("SELECT id FROM {a} a WHERE EXISTS (SELECT FROM {b} b WHERE b.w = a.v)"),
        format!("SELECT id FROM {a} a WHERE NOT EXISTS (SELECT FROM {b} b WHERE b.w = a.v)"),
        format!("SELECT id FROM {a} WHERE v IN (SELECT v FROM {b})"),
    ];
    // Values that the column cannot hold are searched in its index.
    for literal in other.literals() {
        let join = format!("SELECT a.id, b.id FROM {a} a JOIN {b} b ON a.w = b.w");
        queries.push(format!("{join} WHERE b.w = {literal}"));
        let has_extremes = Operation::find(Name::Aggregate(Intrinsic::Max), &[one.class]);
        if has_extremes.is_some() && !one.ty.starts_with("char") {
            queries.push(format!("SELECT max(w) FROM {a} WHERE w < {literal}"));
            queries.push(format!("SELECT min(w) FROM {a} WHERE w >= {literal}"));
        }
    }
    if one.class != Class::Text {
        let is_not_null = format!("SELECT v FROM {b} WHERE v IS NOT NULL");
        queries.push(format!("SELECT id FROM {a} WHERE v NOT IN ({is_not_null})"));
    }
    // A list of `char(n)` has the type whose padding is part of the value.
    if !one.ty.starts_with("char") && !other.ty.starts_with("char") {
        let literals = other.literals();
        for step in [1, 2] {
            let list: Vec<&str> = literals
                .iter()
                .step_by(step)
                .map(|literal| &**literal)
                .collect();
            let list = list.join(", ");
            queries.extend([
                format!("SELECT id FROM {a} WHERE w IN ({list})"),
                format!("SELECT id FROM {a} WHERE w NOT IN ({list})"),
                format!("SELECT id FROM {a} WHERE NOT (w IN ({list}))"),
            ]);
        }
        queries.push(format!(
            "SELECT a.id, b.id FROM {a} a, {b} b WHERE a.v IS DISTINCT FROM b.v"
        ));
    }
    queries
}

async fn shop() -> Comparison {
    let mut both = Comparison::new(
        "CREATE TABLE customers (name text PRIMARY KEY, id int NOT NULL UNIQUE, vip bool);
         CREATE TABLE orders (id int PRIMARY KEY, customer int, at timestamptz,
             price numeric(8,2), note text, UNIQUE (customer, id), UNIQUE (at, id))",
    )
    .await;
    let customers = ["ann|1|t", "Bob|2|f", "ann |3|\\N", "eve|9|t"];
    both.insert("customers", customers.map(String::from)).await;
    let order = |id: i32| match id % 500 {
        0 => format!("{id}|\\N|\\N|\\N|\\N"),
        rest => format!(
            "{id}|{}|2024-01-{}|{rest}.25|n{}",
            id % 4,
            1 + id % 28,
            id % 7
        ),
    };
    both.insert("orders", (0..2500).map(order)).await;
    both
}

#[tokio::test]
#[ignore = "run by ./test"]
async fn clauses_give_the_same_results() {
    let mut both = shop().await;
    for sql in [
        "SELECT id, upper(note), price / 3, at + interval '1 day' FROM orders",
        "SELECT FROM customers",
        "SELECT 1 FROM orders HAVING count(*) > 1",
        "SELECT 1 / (id - 2000) FROM orders",
        "SELECT id FROM orders WHERE id % 2 = 0",
        "SELECT id FROM orders ORDER BY at DESC, id DESC LIMIT 8",
        "SELECT id FROM orders WHERE customer = 1 ORDER BY at, id OFFSET 620",
        "SELECT id FROM orders WHERE at >= date '2024-01-28' AND at < now() + interval '30 years'",
        "SELECT id FROM orders WHERE id = ANY ('{1,NULL,3}'::int[]) OR id = ANY ('{}'::int[])",
        "SELECT name FROM customers ORDER BY name DESC LIMIT 3",
        "SELECT name FROM customers WHERE vip IS NOT TRUE AND nullif(id, 2) IS NOT NULL",
        "SELECT DISTINCT customer, note FROM orders ORDER BY note DESC, customer LIMIT 5",
        "SELECT customer + 1, count(*) FROM orders GROUP BY customer + 1 HAVING customer + 1 > 2",
        "SELECT c.name, c.id, coalesce(sum(o.price * (1 - o.price)), 0), round(avg(o.id), 2)
         FROM customers c LEFT JOIN orders o ON o.customer = c.id
         GROUP BY c.name HAVING c.id > 1 ORDER BY sum(o.price) DESC, c.id",
        "SELECT sum(CASE customer WHEN 1 THEN 1 WHEN 2 THEN id END), max(coalesce(note, 'z')) FROM orders",
        "SELECT name, (SELECT max(at) FROM orders WHERE customer = c.id) FROM customers c",
        "SELECT name FROM customers c WHERE EXISTS (SELECT 1 FROM orders WHERE customer = c.id LIMIT 1)",
        "SELECT name, n FROM customers LEFT JOIN
         (SELECT customer, count(*) AS n FROM orders GROUP BY customer) s ON customer = id",
        "SELECT sum(CASE WHEN id < 0 THEN price ELSE 0 END), sum(coalesce(price, 0) * 2) FROM orders",
        "SELECT id, n FROM (SELECT id, CASE WHEN id > 2 THEN 1.50 ELSE 0 END AS n FROM customers UNION ALL SELECT 0, 2.5) s",
        "SELECT id, id IN (SELECT customer FROM orders) FROM customers",
        "SELECT id FROM customers WHERE id NOT IN (SELECT customer FROM orders)",
        "SELECT id FROM customers WHERE id NOT IN (SELECT customer FROM orders WHERE id % 500 > 0)",
        "SELECT name FROM customers WHERE id IN (SELECT customer FROM orders ORDER BY id DESC LIMIT 2)",
        "SELECT customer, note FROM orders UNION SELECT id, name FROM customers",
        "SELECT customer FROM orders INTERSECT SELECT nullif(id, 9) FROM customers",
        "SELECT customer FROM orders EXCEPT SELECT id FROM customers ORDER BY 1 DESC",
        "(SELECT id FROM orders ORDER BY id LIMIT 2) UNION ALL (SELECT id FROM customers ORDER BY name LIMIT 1) ORDER BY 1",
        "SELECT DISTINCT ON (customer) customer, id FROM orders ORDER BY customer, at DESC, id",
        "SELECT DISTINCT count(*) FROM orders GROUP BY note",
        "SELECT DISTINCT rank() OVER (ORDER BY customer DESC) FROM orders ORDER BY 1",
        "WITH s AS (SELECT customer, avg(price) AS mean FROM orders GROUP BY 1) SELECT * FROM s WHERE mean >= (SELECT min(mean) FROM s)",
        "WITH RECURSIVE n (i, t) AS (SELECT 1::int8, 'a' UNION ALL SELECT i * 1000, t || name FROM n, customers WHERE id = 1 AND i < 1e15) SELECT * FROM n",
        "SELECT id, count(*) OVER () FROM orders ORDER BY at DESC, id LIMIT 8",
        "SELECT customer, sum(count(*)) OVER (ORDER BY customer), lag(max(at)) OVER (ORDER BY customer) FROM orders GROUP BY 1 ORDER BY 1",
        "SELECT customer, array_agg(DISTINCT note ORDER BY note DESC), string_agg(note, '-' ORDER BY at, id) FILTER (WHERE id < 50) FROM orders GROUP BY 1 ORDER BY 1",
        "SELECT array_agg(1), stddev(price), mode() WITHIN GROUP (ORDER BY at) FROM orders WHERE id < 9 HAVING count(*) > 0",
        "SELECT id FROM customers WHERE id IN (SELECT max(customer) OVER (ORDER BY id) FROM orders WHERE id < 3)",
        "SELECT price / rank() OVER (ORDER BY at) FROM orders WHERE id < 9 OR id = 500 ORDER BY 1 LIMIT 4",
        "SELECT id, row_number() OVER (PARTITION BY customer ORDER BY id DESC) FROM orders WHERE customer >= 0 LIMIT 3",
        "SELECT count(*), count(*) OVER () FROM orders",
        "SELECT sum(price) OVER (ORDER BY id) FROM orders WHERE id = 1 UNION ALL SELECT 1.5",
        "SELECT json_agg(name) FROM customers WHERE id < 0",
        "SELECT EXISTS (SELECT 1 FROM orders WHERE id = 5), (SELECT count(*) FROM customers) + 1",
    ] {
        both.is_sent(sql).await;
    }
    // MySQL would answer these wrongly, so they are sent only to MariaDB.
    for sql in [
        "SELECT name, one FROM customers LEFT JOIN (SELECT customer, 1 AS one FROM orders) s
         ON customer = id WHERE one IS NULL",
        "SELECT count(*) FROM customers c LEFT JOIN orders o
         ON o.id = c.id AND o.customer IN (SELECT id FROM customers WHERE name = 'none')
         WHERE coalesce(o.id, NULL, o.customer) <> 77",
    ] {
        both.compare(sql).await;
    }
    both.finish();
}

#[tokio::test]
#[ignore = "run by ./test"]
async fn inexact_answers_are_not_given() {
    let mut both = shop().await;
    for (sql, reason) in [
        ("SELECT id FROM orders WHERE id * 1000000 > 0", "error 1690"),
        (
            "SELECT id FROM orders WHERE price / customer > 1",
            "error 1690",
        ),
        (
            "SELECT array_agg(a.note) FROM orders a, orders b WHERE b.id < 200",
            "a large group",
        ),
        (
            "WITH RECURSIVE n (i) AS (SELECT id FROM customers UNION ALL SELECT i + 1 FROM n WHERE i < 2000) SELECT count(*) FROM n",
            "",
        ),
        (
            "SELECT * FROM (SELECT id FROM orders ORDER BY at) s",
            "ORDER BY without LIMIT",
        ),
        (
            "SELECT min(id) OVER (ROWS BETWEEN 1 FOLLOWING AND 2 FOLLOWING) FROM orders WHERE id = 1",
            "a frame",
        ),
        (
            "SELECT (SELECT id FROM orders) FROM customers",
            "error 1242",
        ),
        (
            "SELECT * FROM (SELECT greatest(price, 0) FROM orders) s",
            "numbers whose scale",
        ),
        (
            "SELECT id FROM customers c WHERE id NOT IN (SELECT customer FROM orders WHERE id > c.id)",
            "IN or NOT IN",
        ),
    ] {
        both.is_refused(sql, reason).await;
    }
    let long = "x".repeat(9000);
    let rows = [
        format!("-1|1|infinity|1|{long}b"),
        format!("-2|1|\\N|1|{long}a"),
    ];
    both.insert("orders", rows).await;
    both.is_refused("SELECT max(at) FROM orders", "a table with values")
        .await;
    both.is_refused("SELECT id FROM orders ORDER BY note", "error 1690")
        .await;
    both.is_sent("SELECT min(note), max(note) FROM orders")
        .await;
    let delete = Write::Truncate {
        tables: vec![both.pair.table("orders").id],
    };
    let transactions = [both.pair.transaction(vec![delete])];
    both.pair.apply(&transactions).await;
    both.reader = None;
    both.is_sent("SELECT max(at) FROM orders").await;
    both.finish();
}

/// A query that would run for hours.
const ENDLESS: &str = "SELECT count(*) FROM orders a WHERE (SELECT count(*) FROM orders b \
    WHERE (SELECT count(*) FROM orders c WHERE c.id + b.id > a.id) > 0) > 0";

#[tokio::test]
#[ignore = "run by ./test"]
async fn cancellation_and_schema_changes_end_running_queries() {
    let mut both = shop().await;
    let mut other = session(&both.pair.config).await;
    let running = "SELECT count(*) FROM information_schema.processlist \
        WHERE db = database() AND info LIKE 'SELECT COUNT(*) AS c0%'";
    let mut wait_for = async |count: u32| {
        while other.value(running).await.unwrap() != Some(count) {
            tokio::time::sleep(std::time::Duration::from_millis(10)).await;
        }
    };
    for step in 0..3 {
        let (mut reader, whole) = both.translate(ENDLESS).await.unwrap();
        assert_eq!(whole.columns, [Type::Int8]);
        let cancellation = reader.pushdown().cancellation();
        let mut query =
            Box::pin(async move { reader.pushdown().run(&whole).await?.try_concat().await });
        tokio::select! {
            ended = &mut query => panic!("{ended:?}"),
            () = wait_for(1) => {}
        }
        // In the last step the connection is dropped, which the server does not notice.
        let query = (step < 2).then_some(query);
        if step == 0 {
            cancellation.cancel().await;
        } else {
            let sql = format!("ALTER TABLE orders ADD c{step} int");
            both.pair.define(&sql).await;
        }
        if let Some(query) = query {
            assert!(matches!(query.await, Err(QueryFailure::Database(_))));
        }
        wait_for(0).await;
    }
}
