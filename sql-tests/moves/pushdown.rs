//! Queries that are pushed down to the adopted tables of a source.

use tokio_postgres::Client;

use super::{Kind, Move, STATE};
use crate::harness::proxy::Proxy;
use crate::harness::query::{answer, check, rows, run};
use crate::harness::sampling::rotate;
use crate::harness::tests;
use crate::harness::wait::eventually;

pub(super) const INIT: &[&str] = &["--action=init"];

/// The flags with which the tables below join.
fn flags(kind: Kind) -> Vec<&'static str> {
    let consent = (kind == Kind::Postgres).then_some("--accept=extension:seg");
    INIT.iter().copied().chain(consent).collect()
}

const POSTGRES: &str = "
    CREATE EXTENSION citext; CREATE EXTENSION seg;
    CREATE TYPE mood AS ENUM ('sad', 'happy'); CREATE DOMAIN amount AS numeric(8, 2);
    CREATE TABLE teams (code varchar(9) PRIMARY KEY, title text);
    CREATE TABLE people (id int PRIMARY KEY, mail varchar(40) UNIQUE, team varchar(9), age smallint,
        is_active bool, seen timestamp, paid amount, mood mood, nick citext UNIQUE, odd seg);
    CREATE INDEX happy ON people (id) WHERE mood = 'happy';";

const MYSQL: &str = "
    CREATE TABLE teams (code varchar(9) PRIMARY KEY, title text) COLLATE utf8mb4_bin;
    CREATE TABLE people (id int unsigned PRIMARY KEY, mail varchar(40) COLLATE latin1_bin UNIQUE, team varchar(9),
        age smallint unsigned, is_active bool, seen datetime, paid decimal(8, 2), mood enum('sad', 'happy'),
        nick varchar(9) COLLATE utf8mb4_general_ci, odd float) COLLATE utf8mb4_bin;
    SET sql_mode = '';
    INSERT INTO people (id, mail, seen) VALUES (9, concat('n', char(0)), '0000-00-00');";

const SQLITE: &str = "
    CREATE TABLE teams (code text PRIMARY KEY, title text);
    CREATE TABLE people (id integer PRIMARY KEY, mail text UNIQUE, team text, age integer, is_active boolean,
        seen datetime, paid decimal(8, 2), mood text, nick text COLLATE NOCASE, odd);
    INSERT INTO people (id, is_active, seen) VALUES (9, 't', '2024-01-02T09:00:00');";

const ROWS: &str = "
    CREATE TABLE notes (person int, body text);
    INSERT INTO notes VALUES (1, 'x'), (1, 'x'), (3, NULL);
    INSERT INTO teams VALUES ('a', 'Ants'), ('B', 'Bees'), ('c', NULL);
    INSERT INTO people VALUES
        (1, 'ann@x', 'a', 30, true, '2024-01-02 10:00:00', 10.50, 'happy', 'Ann', '1.5'),
        (2, 'Bob@x', 'B', 41, false, '2023-05-06 07:08:09', 9, 'sad', 'bob', '10.5'),
        (3, 'zoë@x', 'a', NULL, true, NULL, NULL, 'sad', 'Zoe', NULL),
        (4, NULL, 'a ', 30, NULL, '2024-01-02 10:00:00', -1, NULL, NULL, '2')";

/// Queries of the kinds that ORMs send. Every engine runs them whole.
const PUSHED: &[&str] = &[
    "SELECT * FROM people ORDER BY id",
    "SELECT * FROM people WHERE id = 2 LIMIT 21",
    "SELECT id FROM people WHERE mail = 'ann@x'",
    "SELECT id FROM people WHERE mail = 'ann@x '",
    "SELECT id FROM people WHERE mail IN ('bob@x', 'zoë@x', 'n␀') ORDER BY id",
    "SELECT mail FROM people ORDER BY mail LIMIT 3 OFFSET 1",
    "SELECT id FROM people WHERE mail LIKE 'b%' OR mail > 'y' ORDER BY id",
    "SELECT id FROM people WHERE is_active AND mood <> 'sad' OR seen IS NULL ORDER BY id",
    "SELECT id FROM people WHERE mood = 'happy'",
    "SELECT id FROM people WHERE seen < '2024-01-02 10:00' ORDER BY seen DESC, id",
    "SELECT id, paid * 2, upper(mail) FROM people WHERE paid > 9 OR age - 35 < 0 ORDER BY paid",
    "SELECT count(*), count(DISTINCT team), sum(age), min(mail), max(seen), max(paid) FROM people",
    "SELECT DISTINCT team FROM people ORDER BY team",
    "SELECT t.code, t.title, count(*) FROM teams t JOIN people p ON p.team = t.code \
     GROUP BY t.code HAVING count(*) > 0 ORDER BY t.code",
    "SELECT p.id, t.title FROM people p LEFT JOIN teams t ON t.code = p.team ORDER BY 1",
    "SELECT id FROM people WHERE id IN (SELECT person FROM notes) ORDER BY 1",
    "SELECT id FROM people p WHERE NOT EXISTS (SELECT 1 FROM teams WHERE code = p.team) ORDER BY 1",
    "SELECT count(*) FROM (SELECT id FROM people WHERE age = 30 ORDER BY id LIMIT 5) AS page",
    "SELECT * FROM notes ORDER BY person",
    "SELECT p.id, t.title FROM teams t RIGHT JOIN people p ON t.code = p.team AND t.title > 'B' ORDER BY 1",
    "SELECT team, paid FROM people UNION SELECT code, 9.00 FROM teams ORDER BY 1, 2",
    "SELECT team FROM people EXCEPT SELECT code FROM teams ORDER BY 1",
    "SELECT seen FROM people INTERSECT SELECT seen FROM people WHERE id > 1 ORDER BY 1",
    "SELECT DISTINCT ON (is_active) is_active, id FROM people ORDER BY is_active, seen DESC, id",
    "WITH p AS (SELECT * FROM people) SELECT a.id, b.id FROM p a, p b WHERE a.team = b.team ORDER BY 1, 2",
    "WITH RECURSIVE up (next, t) AS (SELECT id + 1, mail::text FROM people WHERE id = 1 UNION ALL \
     SELECT p.id + 1, up.t || p.mail FROM up, people p WHERE p.id = up.next) SELECT * FROM up ORDER BY 1",
    "SELECT rank() OVER (ORDER BY seen), lag(paid) OVER w, sum(paid) OVER w, avg(age) OVER (w ROWS 1 PRECEDING) \
     FROM people WINDOW w AS (ORDER BY id) ORDER BY id",
    "SELECT avg(age), sum(paid), bool_and(is_active), array_agg(DISTINCT team ORDER BY team DESC), \
     string_agg(mail, ',' ORDER BY seen, id) FILTER (WHERE id > 1) FROM people",
    "SELECT id FROM people WHERE paid > (SELECT avg(paid) FROM people) OR mail ILIKE 'ZOË%' ORDER BY id",
    "SELECT id, (SELECT title FROM teams WHERE code = team) FROM people ORDER BY id",
    "SELECT id FROM people WHERE id NOT IN (SELECT age FROM people)",
    "BEGIN; DELETE FROM teams WHERE code = 'c'; SELECT max(age) FROM people; ROLLBACK",
    "BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT max(age) FROM people; COMMIT",
];

/// Queries that have the same answer, whether they are pushed down or not.
const OTHERS: &[&str] = &[
    "SELECT id FROM people WHERE odd > '1.7' ORDER BY id",
    "SELECT id FROM people WHERE nick = 'ANN'",
    "SELECT id, nick FROM people WHERE nick LIKE '%O%' ORDER BY nick DESC",
    "SELECT id FROM people ORDER BY mood, id",
    "SELECT id FROM people WHERE age * 100000000 > 0 ORDER BY id",
    "BEGIN; UPDATE notes SET body = 'y' WHERE person = 3; SELECT count(*) FROM notes; ROLLBACK",
    "SELECT 1 / (id - 2) FROM people",
    "SELECT array_agg(1 / (id - 2)) FROM people",
    "SELECT CASE WHEN code = 'none' THEN (SELECT id FROM people) END FROM teams",
    "SELECT id FROM (SELECT id FROM people ORDER BY id DESC) AS sorted",
    "SELECT (SELECT id FROM people) FROM teams",
    "SELECT mail FROM people WHERE random() < 2 AND mail > 'a' ORDER BY mail DESC LIMIT 2",
    "BEGIN; DELETE FROM teams WHERE code = 'c'; SELECT count(*) FROM teams; ROLLBACK",
];

const WHOLE_READS: &str = "SELECT whole_reads FROM pyql.replicas JOIN pyql.source USING (endpoint)";

/// Connects with the source as the chosen replica.
pub(super) async fn on_source(moved: &Move) -> Client {
    let client = moved.client().await;
    let id = "SELECT id FROM pyql.replicas JOIN pyql.source USING (endpoint)";
    let id = answer(&client, id).await;
    run(&client, &format!("SET pyql.replica = {id}")).await;
    client
}

async fn answers_are_those_of_the_node(kind: Kind, tables: &str) -> Vec<String> {
    let mut moved = Move::new(kind, "shop", &format!("{tables}{ROWS}")).await;
    moved.join(&flags(kind)).await;
    let node = moved.client().await;
    let source = on_source(&moved).await;
    let mut wrong = Vec::new();
    for sql in PUSHED.iter().chain(OTHERS).copied() {
        let expected = answer(&node, sql).await;
        let before = answer(&node, WHOLE_READS).await;
        check(&source, &[(sql, &expected)], &mut wrong).await;
        if PUSHED.contains(&sql) && answer(&node, WHOLE_READS).await == before {
            let plan = answer(&source, &format!("EXPLAIN {sql}")).await;
            wrong.push(format!("{sql} is not pushed down: {plan}"));
        }
    }
    if kind == Kind::Postgres {
        wrong.extend(indexes_are_used(&moved, &source).await);
    }
    // A reader that has locked the table gives way to the schema change.
    run(
        &source,
        "BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT id, random() FROM people",
    )
    .await;
    check(
        &node,
        &[("ALTER TABLE people ADD extra int", ""), (STATE, "in_sync")],
        &mut wrong,
    )
    .await;
    check(
        &source,
        &[("ROLLBACK", ""), ("SELECT count(extra) FROM people", "0")],
        &mut wrong,
    )
    .await;
    wrong
}

async fn indexes_are_used(moved: &Move, source: &Client) -> Vec<String> {
    let mut wrong = Vec::new();
    let mut direct = moved.direct().await;
    direct.run("SET enable_seqscan = off").await;
    for (from, values, expected) in [
        ("people WHERE mail = 'a'", "('a')", "Index Cond"),
        ("people WHERE mail IN ('a', 'b')", "('{a,b}')", "Index Cond"),
        (
            "(SELECT id, mail FROM people) AS p WHERE mail = 'a'",
            "('a')",
            "Index Cond",
        ),
        ("people WHERE nick = 'a'", "('a')", "Index Cond"),
        ("people WHERE mood = 'happy'", "", " happy "),
    ] {
        let lines = rows(source, &format!("EXPLAIN SELECT id FROM {from}"))
            .await
            .concat();
        let sent = lines.iter().find(|line| line.starts_with("  SELECT "));
        let sent = sent.expect("the query is shown");
        let explain = format!("DEALLOCATE ALL; PREPARE q AS {sent}; EXPLAIN EXECUTE q {values}");
        let plan = direct.answer(&explain).await;
        if !plan.as_ref().is_ok_and(|plan| plan.contains(expected)) {
            wrong.push(format!("{from}: {lines:?} has the plan {plan:?}"));
        }
    }
    let not_approved = [
        ("SELECT id FROM people WHERE odd = '2'", "42501"),
        ("SELECT id FROM people ORDER BY odd", "42501"),
    ];
    check(source, &not_approved, &mut wrong).await;
    wrong
}

/// The text of a repeated query is no longer sent, unless a generic plan could miss an index.
async fn queries_are_prepared() {
    let moved = Move::new(Kind::Postgres, "shop", &format!("{POSTGRES}{ROWS}")).await;
    let network = Proxy::to(moved.bed.port()).await;
    let url = format!("postgres://app@127.0.0.1:{}/shop", network.port);
    let flags = flags(Kind::Postgres);
    let joined = moved.bed.join_at(&url, "shop", "shop", &flags).await;
    let _agent = joined.expect("it joins");
    let source = on_source(&moved).await;
    let sends_text = async |sql: &str, expected: &str| {
        *network.recorded.lock() = Some(Vec::new());
        assert_eq!(answer(&source, sql).await, expected, "{sql}");
        let bytes = network.recorded.lock().take().unwrap_or_default();
        String::from_utf8_lossy(&bytes).contains("pg_catalog.min(")
    };
    let of_team = |code: &str| format!("SELECT min(title) FROM teams WHERE code = {code}");
    eventually("the query is prepared", async || {
        !sends_text(&of_team("'a'"), "Ants").await
    })
    .await;
    sends_text(&of_team("'B'"), "Bees").await;
    for _ in 0..8 {
        assert!(sends_text("SELECT min(id) FROM people WHERE age = 41", "2").await);
    }
    // The same plan has another translation in another time zone.
    let early = "SELECT count(*) FROM people WHERE seen::timestamptz < '2024-01-02 09:00Z'";
    for (zone, expected) in [("UTC", "1"), ("Asia/Tokyo", "3"), ("UTC", "1")] {
        run(&source, &format!("SET timezone = '{zone}'")).await;
        assert_eq!(answer(&source, early).await, expected, "{zone}");
    }
}

/// Reads by key see the transaction's own rows, and no row is fetched for them.
async fn transactions_read_by_key(kind: Kind, tables: &str) -> Vec<String> {
    let mut moved = Move::new(kind, "shop", &format!("{tables}{ROWS}")).await;
    let flags = [flags(kind), vec!["--no-embedded"]].concat();
    moved.join(&flags).await;
    // MySQL's collation ignores trailing spaces, unlike citext.
    let nicks = if kind == Kind::Mysql { "1 2 3" } else { "1 2" };
    let steps = [
        ("SET temp_file_limit = '1kB'; BEGIN", ""),
        (
            "UPDATE people SET age = age + 1 WHERE id = 1; SAVEPOINT s",
            "",
        ),
        (
            "UPDATE people SET age = age + 1 WHERE id = 1 RETURNING age",
            "32",
        ),
        (
            "DELETE FROM people WHERE id = 3; SELECT id FROM people WHERE id = 3",
            "",
        ),
        (
            "SELECT age, mood, nick, odd FROM people WHERE id = 2",
            "41 sad bob 10.5",
        ),
        ("INSERT INTO people (id, mail) VALUES (5, 'Bob@x')", "23505"),
        ("ROLLBACK TO s; SELECT id FROM people WHERE id = 3", "3"),
        ("SELECT title FROM teams WHERE code = 'B'", "Bees"),
        ("COMMIT; SELECT age FROM people WHERE id = 1", "31"),
        ("SELECT id FROM people WHERE id = 4294967297", ""),
        (
            "SELECT id FROM people WHERE nick IN ('ANN', 'zoe ') OR nick = 'BOB' ORDER BY id",
            nicks,
        ),
        ("SELECT count(*) FROM people WHERE nick <> 'aNN'", "2"),
        ("SELECT 1", "1"),
        ("SELECT sum(reads - whole_reads) FROM pyql.replicas", "0"),
    ];
    let client = moved.client().await;
    let mut wrong = Vec::new();
    // This loads the schema into the row cache, which a query without tables needs.
    run(&client, "SELECT 1").await;
    if kind == Kind::Postgres {
        let inserted =
            "BEGIN; INSERT INTO notes VALUES (1, 'x'); SELECT count(*) FROM notes; ROLLBACK";
        check(&client, &[(inserted, "4")], &mut wrong).await;
    }
    check(&client, &steps, &mut wrong).await;
    wrong
}

fn script_for(kind: Kind) -> &'static str {
    match kind {
        Kind::Postgres => POSTGRES,
        Kind::Mysql => MYSQL,
        Kind::File => SQLITE,
    }
}

tests! {
    #![ignore = "run by ./test"]
    pushdown_to_a_source:
        rotate(Kind::ALL, async |kind| answers_are_those_of_the_node(kind, script_for(kind)).await),
    pushdown_prepares_repeated_queries: queries_are_prepared().await,
    transactions_read_a_source_by_key:
        rotate(Kind::SERVERS, async |kind| transactions_read_by_key(kind, script_for(kind)).await),
}
