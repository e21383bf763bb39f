//! Random PYQL requests, each with the SQL that must give the same rows.

use rand::rngs::StdRng;
use rand::seq::{IndexedRandom, SliceRandom};
use rand::{RngExt, SeedableRng};
use serde_json::{Value, json};
use tokio_postgres::Client;

use super::application::Api;
use crate::harness::query::run;

/// The columns that may be NULL. Requests write to `facts`, and SQL writes to its `twin`.
const COLUMNS: [&str; 3] = ["x", "y", "name"];
const DEFINITION: &str = "(a int, b int, x int, y int, name varchar(9), PRIMARY KEY (a, b))";

/// Panics unless each of these many requests has the result of its SQL.
pub(super) async fn compare_with_sql(api: &Api, client: &Client, rounds: usize) {
    for table in ["facts", "twin"] {
        run(client, &format!("CREATE TABLE {table} {DEFINITION}")).await;
    }
    let mut generator = Generator(StdRng::seed_from_u64(crate::seed()));
    for round in 0..rounds {
        if round % 3 == 0 {
            let (path, body, sql) = generator.write();
            let written = api.post(&format!("table/facts/{path}"), &body).await;
            let mut found = rows_of(&written);
            let mut expected = rows_by_sql(api, &format!("{sql} RETURNING *")).await;
            found.sort_by_key(Value::to_string);
            expected.sort_by_key(Value::to_string);
            assert_eq!(found, expected, "{path} {body}\n{sql}");
            assert_eq!(written["count"], found.len());
        } else {
            let (body, sql) = generator.select();
            let found = all_pages(api, body.clone()).await;
            assert_eq!(found, rows_by_sql(api, &sql).await, "{body}\n{sql}");
        }
    }
}

fn rows_of(answer: &Value) -> Vec<Value> {
    answer["data"].as_array().expect("it has rows").clone()
}

async fn rows_by_sql(api: &Api, sql: &str) -> Vec<Value> {
    rows_of(&api.post("sql", &json!({ "sql": sql })).await)
}

async fn all_pages(api: &Api, mut body: Value) -> Vec<Value> {
    let mut rows = Vec::new();
    loop {
        let page = api.post("table/facts/select", &body).await;
        rows.extend(rows_of(&page));
        if page["next"].is_null() {
            return rows;
        }
        assert_ne!(body["after"], page["next"], "{body}");
        body["after"] = page["next"].clone();
    }
}

struct Generator(StdRng);

impl Generator {
    fn pick(&mut self, words: &[&'static str]) -> &'static str {
        words.choose(&mut self.0).expect("there are words")
    }

    fn value(&mut self, column: &str) -> Value {
        match column {
            _ if self.0.random_ratio(1, 5) => Value::Null,
            "name" => json!(self.pick(&["ann", "bob", "cy", ""])),
            _ => json!(self.0.random_range(-1..3)),
        }
    }

    fn condition(&mut self, depth: usize) -> (Value, String) {
        if depth == 0 || self.0.random_ratio(1, 3) {
            let column = self.pick(&COLUMNS);
            let value = self.value(column);
            let operator = self.pick(&["=", "<>", "<", ">="]);
            if value.is_null() && operator != "<" {
                return (json!({ column: null }), format!("{column} IS NULL"));
            }
            let sql = format!("{column} {operator} {}", literal(&value));
            return (json!([column, operator, value]), sql);
        }
        let parts = (0..self.0.random_range(1..4)).map(|_| self.condition(depth - 1));
        let (items, texts): (Vec<_>, Vec<_>) = parts.unzip();
        let word = self.pick(&["or", "or", "and", "not"]);
        let sql = match word {
            "not" => format!("(NOT ({}))", texts.join(" AND ")),
            _ => format!("({})", texts.join(&format!(" {word} "))),
        };
        (json!([word, items]), sql)
    }

    /// Returns the end of the path, the body and the SQL of a write.
    fn write(&mut self) -> (String, Value, String) {
        let (condition, test) = self.condition(2);
        let column = self.pick(&COLUMNS);
        let value = self.value(column);
        match self.0.random_range(0..6) {
            0 => (
                "delete?returning=*".to_owned(),
                json!({"where": [condition, {"a": 1}]}),
                format!("DELETE FROM twin WHERE {test} AND a = 1"),
            ),
            1 => (
                "update?returning=*".to_owned(),
                json!({"set": {column: value}, "where": [condition]}),
                format!(
                    "UPDATE twin SET {column} = {} WHERE {test}",
                    literal(&value)
                ),
            ),
            _ => self.upsert(),
        }
    }

    fn upsert(&mut self) -> (String, Value, String) {
        let mut rows = Vec::new();
        let mut tuples = Vec::new();
        for a in 0..6 {
            let b = self.0.random_range(0..5);
            let [x, y, name] = COLUMNS.map(|column| self.value(column));
            let literals = [&x, &y, &name].map(literal).join(", ");
            tuples.push(format!("({a}, {b}, {literals})"));
            rows.push(json!({"a": a, "b": b, "x": x, "y": y, "name": name}));
        }
        let action = self.pick(&["update", "ignore"]);
        let clause = match action {
            "update" => "UPDATE SET x = excluded.x, y = excluded.y, name = excluded.name",
            _ => "NOTHING",
        };
        let tuples = tuples.join(", ");
        (
            format!("insert?on_conflict={action}&returning=*"),
            json!(rows),
            format!("INSERT INTO twin VALUES {tuples} ON CONFLICT (a, b) DO {clause}"),
        )
    }

    /// Returns a select in pages, and the SQL for all of its rows.
    fn select(&mut self) -> (Value, String) {
        let (condition, test) = self.condition(3);
        let mut columns = COLUMNS.to_vec();
        columns.shuffle(&mut self.0);
        columns.truncate(self.0.random_range(1..=3));
        let mut order = Vec::new();
        let mut sorted = Vec::new();
        for column in &columns {
            let direction = self.pick(&["asc", "desc"]);
            order.push(json!({ *column: direction }));
            sorted.push(format!("{column} {direction}"));
        }
        let sorted = sorted.join(", ");
        let limit = self.0.random_range(1..6);
        let mut body = json!({"where": [condition], "order": order, "limit": limit, "after": null});
        if self.0.random_bool(0.6) {
            body["select"] = json!(["b", "a"]);
            let sql = format!("SELECT a, b FROM twin WHERE {test} ORDER BY {sorted}, a, b");
            return (body, sql);
        }
        let function = self.pick(&["count", "sum", "avg", "min", "max"]);
        body["select"] = json!(columns);
        body["aggregate"] = json!({"n": ["count", "*"], "found": [function, "x"]});
        let groups = columns.join(", ");
        let sql = format!(
            "SELECT {groups}, count(*) AS n, {function}(x) AS found FROM twin WHERE {test} GROUP BY {groups} ORDER BY {sorted}"
        );
        (body, sql)
    }
}

fn literal(value: &Value) -> String {
    value.to_string().replace('"', "'")
}
