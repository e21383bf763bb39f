//! PREPARE and Parse share their names, and the arguments of EXECUTE are part of its statement.

use pyql_fixtures::Postgres;

use crate::harness::conversation::Conversation;
use crate::harness::group::Group;
use crate::harness::wait::eventually;
use crate::harness::wire::Login;
use Request::{Bind, Close, Parse, Query};

#[derive(Debug)]
enum Request {
    Query(&'static str),
    Parse(&'static str, &'static str),
    Bind(&'static str, &'static [&'static str]),
    Close(&'static str),
}

const SCHEMA: &str = "CREATE TABLE notes (n int, at timestamptz);
    CREATE FUNCTION noted(v int) RETURNS int LANGUAGE plpgsql
        AS 'BEGIN INSERT INTO notes VALUES (v, now()); RETURN v; END';
    CREATE FUNCTION began() RETURNS timestamptz LANGUAGE plpgsql AS 'BEGIN PERFORM 1 FROM notes; RETURN now(); END';
    CREATE PROCEDURE timed(a timestamptz, b timestamptz, OUT same bool) LANGUAGE plpgsql
        AS 'BEGIN same := a = now() AND b = statement_timestamp(); END';
    CREATE DOMAIN tenths AS numeric(3, 1);
    CREATE DOMAIN positive AS int CHECK (VALUE > 0)";

const LISTED: &str =
    "SELECT name, from_sql, parameter_types FROM pg_prepared_statements ORDER BY name";

/// Requests and their answers.
const NAMES: &[(Request, &str)] = &[
    (Parse("p", "SELECT $1::int + 1;"), ""),
    (
        Parse("literal", "SELECT count(*) FROM notes WHERE n = 7"),
        "",
    ),
    (Query("EXECUTE p(1)"), "2"),
    (Query("EXECUTE literal"), "0"),
    (Query("EXECUTE p"), "42601"),
    (
        Query("CREATE TABLE made AS EXECUTE p(2) WITH DATA; TABLE made; DROP TABLE made"),
        "3",
    ),
    (Query("PREPARE p AS SELECT 1"), "42P05"),
    (Query("PREPARE q (int) AS SELECT $1 * 2"), ""),
    (Parse("q", "SELECT 1"), "42P05"),
    (Bind("q", &["4"]), "8"),
    (Query(LISTED), "literal f {} p f {integer} q t {integer}"),
    (Close("q"), ""),
    (Query("EXECUTE q(1)"), "26000"),
    (Bind("q", &["4"]), "26000"),
    (Bind("p", &["4"]), "5"),
    (Query("DO 'BEGIN DEALLOCATE p; END'"), ""),
    (Bind("p", &["4"]), "26000"),
    (Parse("p", "SELECT 'again'"), ""),
    (Bind("p", &[]), "again"),
    (Query("DEALLOCATE p; PREPARE p AS SELECT 'third'"), ""),
    (Bind("p", &[]), "third"),
    (Parse("shown", "SHOW work_mem"), ""),
    (
        Query("EXPLAIN EXECUTE shown"),
        "Utility statements have no plan structure",
    ),
    (Query("DEALLOCATE ALL"), ""),
    (Bind("literal", &[]), "26000"),
    (Query(LISTED), ""),
];

const ARGUMENTS: &[(Request, &str)] = &[
    (Query("PREPARE a (timestamptz) AS SELECT now() = $1"), ""),
    (
        Query("PREPARE s (timestamptz) AS SELECT statement_timestamp() = $1"),
        "",
    ),
    (Query("PREPARE b (timestamptz) AS SELECT began() = $1"), ""),
    (
        Query("PREPARE w (timestamptz) AS INSERT INTO notes SELECT 0, $1 WHERE now() = $1"),
        "",
    ),
    (Query("PREPARE d (positive) AS SELECT 6 / ($1 - 1)"), ""),
    (
        Query("PREPARE c (text) AS SELECT current_setting('my.mark', true) = $1"),
        "",
    ),
    (Query("EXECUTE a (now())"), "t"),
    (Query("EXECUTE a ('now')"), "t"),
    (Query("EXECUTE a (began())"), "t"),
    (Query("EXECUTE b (now())"), "t"),
    (Query("EXECUTE s (statement_timestamp())"), "t"),
    (
        Query("BEGIN; EXECUTE a (now()); EXECUTE s (statement_timestamp()); END"),
        "t t",
    ),
    (Query("CREATE TABLE made AS EXECUTE a (now())"), ""),
    (Query("TABLE made; DROP TABLE made"), "t"),
    (Query("EXECUTE w (now())"), ""),
    (
        Query("DO 'BEGIN EXECUTE ''EXPLAIN ANALYZE EXECUTE w (now())''; END'"),
        "",
    ),
    (Query("EXECUTE d (noted(3))"), "3"),
    (Query("EXECUTE d (noted(1))"), "22012"),
    (Query("EXECUTE d (noted(-1))"), "23514"),
    (
        Query("WITH gone AS (DELETE FROM notes RETURNING n) SELECT n FROM gone ORDER BY n"),
        "0 0 3",
    ),
    (Query("EXECUTE c (set_config('my.mark', 'x', true))"), "t"),
    (Query("EXECUTE c ('x')"), "f"),
    (
        Query(
            "PREPARE m (numeric(3, 1), time(0), varchar(2)[], char, tenths)
                AS SELECT $1, $2, $3, $4, $5",
        ),
        "",
    ),
    (
        Query("EXECUTE m (1.25, '10:00:00.6', '{abc}', 'abc', 1.25)"),
        "1.25 10:00:00.6 {abc} abc 1.3",
    ),
    (Query("EXECUTE d ((SELECT 1))"), "0A000"),
    (Query("EXECUTE d (count(*))"), "42803"),
    (Query("EXECUTE d ($1)"), "42P02"),
    (Query("CALL timed(now(), statement_timestamp(), NULL)"), "t"),
    (
        Query("BEGIN; CALL timed(now(), statement_timestamp(), NULL); END"),
        "t",
    ),
    (Query("DISCARD ALL"), ""),
];

/// A statement that would see the write of its argument, one that runs itself, and one that only
/// the front end can run.
const REFUSED: &[(Request, &str)] = &[
    (
        Parse("counts", "SELECT count(*) FROM notes WHERE n = $1"),
        "",
    ),
    (Query("EXECUTE counts (noted(5))"), "0A000"),
    (Query("EXECUTE counts (5)"), "0"),
    (Parse("itself", "EXECUTE itself"), ""),
    (Query("EXECUTE itself"), "0A000"),
    (Parse("begins", "BEGIN"), ""),
    (Query("EXECUTE begins"), "0A000"),
];

async fn differences(client: &mut Conversation, script: &[(Request, &str)]) -> Vec<String> {
    let mut wrong = Vec::new();
    for (request, expected) in script {
        let answer = match request {
            Query(sql) => client.query(sql).await,
            Parse(name, sql) => client.parse(name, sql).await,
            Bind(name, values) => {
                let values: Vec<_> = values
                    .iter()
                    .map(|value| Some((*value).to_owned()))
                    .collect();
                client.bind(name, &values).await
            }
            Close(name) => client.close(name).await,
        };
        if answer.text() != *expected {
            wrong.push(format!("{request:?}: {}, not {expected}", answer.text()));
        }
    }
    wrong
}

pub(super) async fn act_as_in_postgresql() -> Vec<String> {
    let postgres = Postgres::reference();
    let mut group = Group::start(3).await;
    let mut wrong = Vec::new();
    for (server, port, login, schema) in [
        ("PostgreSQL", postgres.port, Login::postgres(), SCHEMA),
        ("leader", group.nodes[0].pg, Login::demo(), SCHEMA),
        ("follower", group.nodes[1].pg, Login::demo(), ""),
    ] {
        let mut client = Conversation::open(port, &login).await;
        assert_eq!(client.query(schema).await.text(), "");
        for script in [NAMES, ARGUMENTS] {
            let found = differences(&mut client, script).await;
            wrong.extend(
                found
                    .iter()
                    .map(|difference| format!("{server}: {difference}")),
            );
        }
    }

    // EXECUTE finds a driver's statement after a failover too.
    let mut client = Conversation::open(group.nodes[1].pg, &Login::demo()).await;
    wrong.extend(differences(&mut client, REFUSED).await);
    wrong.extend(differences(&mut client, &NAMES[..3]).await);
    group.nodes[0].kill();
    eventually("another node leads", async || {
        client.query("DELETE FROM notes").await.error.is_none()
    })
    .await;
    wrong.extend(differences(&mut client, &NAMES[2..7]).await);
    wrong
}
