//! Checks the expected results of unit tests against a real PostgreSQL.
//!
//! Unit tests compare types and functions with case files. The last column of a
//! case is the result of PostgreSQL 15, whose values existing data depends on.
//! This test builds the SQL for each case,
//! runs it on PostgreSQL, and compares the result with that column.

#[path = "../../src/common/types/cases/columns.rs"]
mod columns;

use pyql_fixtures::Postgres;
use tokio_postgres::{Client, NoTls, SimpleQueryMessage};

use columns::cases;

/// A case file in `src/common/types/cases`, and the function that builds a query from
/// its columns.
struct File {
    name: &'static str,
    text: &'static str,
    time_zone: &'static str,
    query: fn(&[String]) -> String,
}

macro_rules! types {
    ($name:literal) => {
        include_str!(concat!("../../src/common/types/cases/", $name, ".txt"))
    };
}

const FILES: [File; 6] = [
    File {
        name: "cast",
        text: types!("cast"),
        time_zone: "Europe/Berlin",
        query: |case| format!("SELECT {}::{}::{}", quote(&case[1]), case[0], case[2]),
    },
    File {
        name: "text",
        text: types!("text"),
        time_zone: "UTC",
        query: |case| {
            let value = quote(&case[2]);
            format!("{} SELECT {value}::{}", settings(&case[1]), case[0])
        },
    },
    File {
        name: "datetime",
        text: types!("datetime"),
        time_zone: "Europe/Berlin",
        query: date_or_time,
    },
    File {
        name: "binary",
        text: types!("binary"),
        time_zone: "UTC",
        query: |case| {
            let function = match case[0].as_str() {
                array if array.ends_with("[]") => "array_send".to_owned(),
                ty @ ("date" | "time" | "timestamp" | "timestamptz" | "interval" | "uuid"
                | "numeric" | "json" | "jsonb") => format!("{ty}_send"),
                ty => format!("{ty}send"),
            };
            // Without its schema, `char` would be the keyword for `character`.
            format!(
                "SELECT encode({function}({}::pg_catalog.{}), 'hex')",
                quote(&case[1]),
                case[0]
            )
        },
    },
    File {
        name: "json",
        text: types!("json"),
        time_zone: "UTC",
        query: |case| format!("SELECT {}::jsonb", quote(&case[0])),
    },
    File {
        name: "json_order",
        text: types!("json_order"),
        time_zone: "UTC",
        query: |case| {
            let a = quote(&case[0]);
            let b = quote(&case[1]);
            format!(
                "SELECT CASE WHEN a < b THEN '<' WHEN a = b THEN '=' ELSE '>' END
                     || CASE WHEN a @> b THEN 't' ELSE 'f' END
                 FROM (SELECT {a}::jsonb AS a, {b}::jsonb AS b) AS pair"
            )
        },
    },
];

macro_rules! functions {
    ($($name:literal)*) => {
        [$(($name, include_str!(concat!("../../src/sql/expression/function/cases/", $name, ".txt")))),*]
    };
}

/// The files with lines of the form `expression => answer`.
const FUNCTIONS: [(&str, &str); 9] = functions!(
    "aggregates" "arrays" "compare" "datetime" "formatting" "json" "math" "regex" "strings"
);

/// Runs every case on PostgreSQL, and returns the cases with a wrong expected
/// result.
pub(crate) async fn are_postgresql_s() -> Vec<String> {
    let postgres = Postgres::start();
    let client = connect(&postgres).await;
    let mut wrong = Vec::new();
    for file in FILES {
        let zone = format!("SET TimeZone = '{}'", file.time_zone);
        client.batch_execute(&zone).await.expect("a time zone");
        for mut case in cases(file.text) {
            let expected = case.pop().expect("an answer");
            let answer = ask(&client, &(file.query)(&case)).await;
            let answer = match answer {
                Ok(cells) => cells.concat(),
                Err(refused) if file.name == "json" => format!("{}|{}", refused.0, refused.1),
                Err(refused) => refused.0,
            };
            if answer != expected {
                wrong.push(format!("{}: {case:?}\n  PostgreSQL: {answer}", file.name));
            }
        }
    }
    client.batch_execute("RESET ALL").await.expect("a reset");
    client
        .batch_execute("SET TimeZone = 'UTC'")
        .await
        .expect("a time zone");
    for (name, text) in FUNCTIONS {
        for line in text.lines().filter(|line| !line.trim().is_empty()) {
            let (expression, expected) = line.rsplit_once(" => ").expect(line);
            let answer = match ask(&client, &function_query(expression)).await {
                Ok(cells) => cells.join("|").replace('\n', "|"),
                Err(refused) => format!("!{}", refused.0),
            };
            if answer != expected {
                wrong.push(format!("{name}: {line}\n  PostgreSQL: {answer}"));
            }
        }
    }
    wrong
}

async fn connect(postgres: &Postgres) -> Client {
    let target = format!(
        "host=127.0.0.1 port={} user=test dbname=postgres",
        postgres.port
    );
    let (client, connection) = tokio_postgres::connect(&target, NoTls)
        .await
        .expect("PostgreSQL answers");
    tokio::spawn(connection);
    client
}

/// Returns the values of all rows. An error has its SQLSTATE and message, and
/// its detail.
async fn ask(client: &Client, query: &str) -> Result<Vec<String>, (String, String)> {
    match client.simple_query(query).await {
        Ok(messages) => {
            let rows = messages.iter().filter_map(|message| match message {
                SimpleQueryMessage::Row(row) => Some(row),
                _ => None,
            });
            let cells = rows.flat_map(|row| (0..row.len()).map(|position| row.get(position)));
            Ok(cells
                .map(|cell| cell.unwrap_or("NULL").to_owned())
                .collect())
        }
        Err(error) => {
            let error = error.as_db_error().expect("the server answers");
            let detail = error.detail().unwrap_or_default().to_owned();
            Err((
                format!("{} {}", error.code().code(), error.message()),
                detail,
            ))
        }
    }
}

/// Returns the query for an expression. Functions with a special syntax in SQL
/// need their schema.
fn function_query(expression: &str) -> String {
    if expression.starts_with("select ") {
        return expression.to_owned();
    }
    let special = ["extract(", "position("];
    let schema = if special.iter().any(|name| expression.starts_with(name)) {
        "pg_catalog."
    } else {
        ""
    };
    format!("SELECT {schema}{expression}")
}

fn date_or_time(case: &[String]) -> String {
    let [operation, operand, ty, value] = case else {
        panic!("four columns: {case:?}");
    };
    let operand = quote(operand);
    let value = format!("{}::{ty}", quote(value));
    let expression = match operation.as_str() {
        "extract" => format!("pg_catalog.extract({operand}, {value})"),
        "part" => format!("date_part({operand}, {value})"),
        "trunc" => format!("date_trunc({operand}, {value})"),
        "plus" => format!("{value} + {operand}::interval"),
        "age" => format!("age({operand}::timestamp, {value})"),
        "minus" => format!("{operand}::timestamp - {value}"),
        "mul" => format!("{value} * {operand}::float8"),
        "div" => format!("{value} / {operand}::float8"),
        "zone" => format!("{value} AT TIME ZONE {operand}"),
        "bin" => {
            let (stride, origin) = operand.split_once('|').expect("a stride and an origin");
            format!("date_bin({stride}'::interval, {value}, '{origin}::timestamp)")
        }
        function => format!("{function}({value})"),
    };
    format!("SELECT {expression}")
}

/// Returns the statements for the settings that a case names.
fn settings(words: &str) -> String {
    let mut set = "SET DateStyle = 'ISO, MDY'; SET IntervalStyle = postgres; SET TimeZone = 'UTC';"
        .to_owned();
    for word in words.split_whitespace() {
        let (setting, value) = match word {
            "sql" | "postgres" | "german" | "dmy" | "ymd" => ("DateStyle", word),
            "verbose" => ("IntervalStyle", "postgres_verbose"),
            "standard" => ("IntervalStyle", "sql_standard"),
            "iso8601" => ("IntervalStyle", "iso_8601"),
            zone => ("TimeZone", zone),
        };
        set.push_str(&format!(" SET {setting} = {};", quote(value)));
    }
    set
}

fn quote(text: &str) -> String {
    format!("'{}'", text.replace('\'', "''"))
}
