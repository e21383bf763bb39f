//! The translated views and triggers of MySQL and SQLite give the source's results, or are refused
//! by name.

mod random;

use tokio_postgres::Client;
use tokio_postgres::types::Type;

use super::direct::Direct;
use super::{FOLLOW, Kind, Move, failure, refused};
use crate::harness::query::{answer, run};
use crate::harness::sampling::rotate;
use crate::harness::{seed, tests};

const INIT: &[&str] = &["--action", "init", "--accept=source-rules,different-views"];

/// The lines of a section of the engine's cases, after those for both engines.
fn section(kind: Kind, name: &str) -> Vec<&'static str> {
    let own = match kind {
        Kind::File => include_str!("sqlite.txt"),
        _ => include_str!("mysql.txt"),
    };
    let heading = format!("[{name}]");
    let mut lines = Vec::new();
    for text in [include_str!("both.txt"), own] {
        let rest = text.lines().skip_while(|line| *line != heading).skip(1);
        lines.extend(
            rest.take_while(|line| !line.is_empty())
                .filter(|line| !line.starts_with('#')),
        );
    }
    lines
}

/// Creates a source with the table `t`.
async fn source(kind: Kind) -> (Move, Direct) {
    let script = [section(kind, "table"), section(kind, "rows")]
        .concat()
        .join("\n");
    let moved = Move::new(kind, "dialect", &script).await;
    let direct = moved.direct().await;
    (moved, direct)
}

/// The line of the doctor's report that refuses an object.
fn refusal<'a>(report: &'a str, object: &str) -> Option<&'a str> {
    let start = format!("{object} is not carried");
    report.lines().find(|line| line.contains(&start))
}

/// Describes how pyql's answer differs. Only floats may be printed in another way.
async fn difference(kind: Kind, client: &Client, sql: &str, expected: &str) -> Option<String> {
    let found = answer(client, sql).await;
    if found == expected {
        return None;
    }
    // MySQL, unlike MariaDB, does not give all results of a CASE the same number of digits.
    let has_loose_decimals = kind == Kind::File || std::env::var_os("MYSQL_BIN").is_some();
    let is_float = |ty: &Type| *ty == Type::FLOAT8 || has_loose_decimals && *ty == Type::NUMERIC;
    let has_floats = client.prepare(sql).await.is_ok_and(|statement| {
        statement
            .columns()
            .iter()
            .any(|column| is_float(column.type_()))
    });
    let is_near = |(one, other): (&str, &str)| match (one.parse::<f64>(), other.parse::<f64>()) {
        (Ok(one), Ok(other)) => (one - other).abs() <= 1e-13 * one.abs().max(1.0),
        _ => one == other,
    };
    let ours = found.split(' ');
    let theirs = expected.split(' ');
    if has_floats && ours.clone().count() == theirs.clone().count() && ours.zip(theirs).all(is_near)
    {
        return None;
    }
    let error = failure(client, sql).await.err().unwrap_or_default();
    Some(format!("\n  source: {expected}\n  pyql:   {found} {error}"))
}

async fn views(kind: Kind) -> Vec<String> {
    let (mut moved, mut direct) = source(kind).await;
    let values = section(kind, "values")
        .into_iter()
        .map(|value| format!("SELECT id, {value} FROM t"));
    let queries: Vec<_> = section(kind, "queries")
        .into_iter()
        .map(str::to_owned)
        .chain(values)
        .collect();
    for (number, query) in queries.iter().enumerate() {
        direct
            .run(&format!("CREATE VIEW v{number} AS {query}"))
            .await;
    }
    let refusals: Vec<_> = section(kind, "refused views")
        .into_iter()
        .filter_map(|line| line.split_once(" => "))
        .collect();
    for (number, (query, _)) in refusals.iter().enumerate() {
        direct
            .run(&format!("CREATE VIEW r{number} AS {query}"))
            .await;
    }
    let report = moved.doctor().expect("no table is refused");
    let mut wrong = Vec::new();
    for (number, (query, reason)) in refusals.iter().enumerate() {
        let line = refusal(&report, &format!("view r{number}"));
        if !line.is_some_and(|line| line.contains(reason)) {
            wrong.push(format!("{query} is not refused for {reason}: {line:?}"));
        }
    }
    moved.join(INIT).await;
    let client = moved.client().await;
    for (number, query) in queries.iter().enumerate() {
        let sql = format!("SELECT * FROM v{number} ORDER BY 1");
        let fault = match refusal(&report, &format!("view v{number}")) {
            Some(line) => Some(line.to_owned()),
            None => difference(kind, &client, &sql, &direct.run(&sql).await).await,
        };
        wrong.extend(fault.map(|fault| format!("{query}: {fault}")));
    }
    let verified = moved.step(&["verify"]).unwrap_or_else(|said| said);
    if !verified.contains(&format!("{} views are equal", queries.len())) {
        wrong.push(verified);
    }
    wrong
}

async fn triggers(kind: Kind) -> Vec<String> {
    let (mut moved, mut direct) = source(kind).await;
    for statement in section(kind, "triggers") {
        direct.run(statement).await;
    }
    let mut cases = Vec::new();
    for (write, query) in section(kind, "writes")
        .into_iter()
        .filter_map(|line| line.split_once(" => "))
    {
        direct.run(&format!("BEGIN; {write}")).await;
        cases.push((write, query, direct.run(query).await));
        direct.run("ROLLBACK").await;
    }
    let report = moved.doctor().expect("no table is refused");
    let expected = section(kind, "report");
    let mut wrong: Vec<_> = expected
        .iter()
        .filter(|text| !report.contains(**text))
        .map(|text| format!("not reported: {text}"))
        .collect();
    let is_unexpected = |line: &&str| {
        line.contains("trigger")
            && line.contains("not carried")
            && !expected.iter().any(|text| line.contains(text))
    };
    wrong.extend(report.lines().filter(is_unexpected).map(str::to_owned));
    moved.join(INIT).await;
    let client = moved.client().await;
    for (write, query, expected) in cases {
        let fault = match failure(&client, &format!("BEGIN; {write}")).await {
            Ok(_) => difference(kind, &client, query, &expected).await,
            Err(error) => Some(error),
        };
        wrong.extend(fault.map(|fault| format!("{write}: {fault}")));
        run(&client, "ROLLBACK").await;
    }
    let raised = failure(&client, "UPDATE t SET i = 1000 WHERE id = 1").await;
    if !raised
        .as_ref()
        .is_err_and(|error| error.contains("it's too much"))
    {
        wrong.push(format!("no error was raised: {raised:?}"));
    }
    wrong
}

/// Trailing spaces count in an imported column with a binary collation, and do not in the source.
async fn differing_view() -> Vec<String> {
    let script = "CREATE TABLE t (id int PRIMARY KEY, s varchar(5) COLLATE utf8mb4_bin); INSERT INTO t VALUES (1, 'a'), (2, 'a ');
        CREATE VIEW broken AS SELECT (SELECT id FROM t) AS id; CREATE VIEW clock AS SELECT now() AS time;
        CREATE VIEW padded AS SELECT id FROM t WHERE s = 'a'; CREATE VIEW same AS SELECT id FROM t";
    let mut moved = Move::new(Kind::Mysql, "padded", script).await;
    moved.join(FOLLOW).await;
    let client = moved.client().await;
    refused(moved.step(&["verify"]), "(2) is only in the source");
    let results = "SELECT table_name, is_equal FROM pyql.verification ORDER BY 1";
    assert_eq!(answer(&client, results).await, "padded f same t t t");
    refused(
        failure(&client, "CALL pyql.cutover()").await,
        "than in the source: padded",
    );
    refused(
        moved.step(&["cutover", "--accept=source-rules"]),
        "--accept different-views",
    );
    let said = moved
        .step(&["cutover", "--accept=different-views"])
        .expect("the owner accepts it");
    let notices = [
        "than in the source: padded",
        "view broken was not compared",
        "view clock was not compared",
    ];
    assert!(notices.iter().all(|notice| said.contains(notice)), "{said}");
    Vec::new()
}

tests! {
    #![ignore = "run by ./test"]
    views_keep_their_meaning: rotate(Kind::MYSQL_AND_FILE, views),
    triggers_keep_their_meaning: rotate(Kind::MYSQL_AND_FILE, triggers),
    verify_finds_a_view_that_differs: differing_view().await,
    random_expressions_keep_their_meaning:
        rotate(Kind::MYSQL_AND_FILE, async |kind| self::random::expressions(kind, 0).await),
}

tests! {
    #![ignore = "run by ./test all"]
    fresh_expressions_of_mysql_keep_their_meaning_nightly: self::random::rounds(Kind::Mysql, seed()).await,
    fresh_expressions_of_sqlite_keep_their_meaning_nightly: self::random::rounds(Kind::File, seed()).await,
}
