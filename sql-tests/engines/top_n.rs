//! Queries with ORDER BY and LIMIT, `min` and `max` on fetched rows.
//!
//! A function in a row policy or a barrier view keeps each query from being sent whole, and `temp_file_limit`
//! fails it if a table is copied. A data cluster with an embedded replica gives the answers.

use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use tokio_postgres::Client;

use crate::harness::query::{answer, becomes, check, run, values};
use crate::harness::testbed::{Engine, Testbed};

/// Each table is larger than [`LIMIT`]. Some values do not fit into MySQL's columns.
const TABLES: &str = "
CREATE TABLE events (id int PRIMARY KEY, at timestamp, kind int NOT NULL, name text, score float8,
    price numeric(8, 2), rare int, owner int, filler text);
CREATE INDEX ON events (at);
CREATE INDEX ON events (name DESC NULLS LAST);
CREATE INDEX ON events (kind, score);
INSERT INTO events SELECT i,
    CASE WHEN i % 50 = 0 THEN NULL WHEN i % 4001 = 0 THEN 'infinity' WHEN i % 4003 = 0 THEN '-infinity'
        ELSE timestamp '2020-01-01' + i * 7919 % 5000 * interval '1 minute' END,
    i % 5,
    CASE WHEN i % 401 > 0 THEN (ARRAY['n', 'N', 'é', 'n '])[i % 4 + 1] || i * 31 % 9973 END,
    CASE WHEN i % 2003 = 0 THEN float8 'NaN' WHEN i % 997 > 0 THEN i * 17 % 1009 / 4.0 END,
    CASE WHEN i % 3001 = 0 THEN numeric 'NaN' ELSE i * 37 % 2003 / 100.0 END,
    CASE WHEN i % 501 = 0 THEN i END, i * 131 % 9500, repeat('x', 300)
FROM generate_series(1, 20000) AS i;
CREATE TABLE owners (id int PRIMARY KEY, name text, filler text);
INSERT INTO owners SELECT i, 'o' || i, repeat('x', 300) FROM generate_series(1, 9000) AS i;
CREATE FUNCTION twice(x int) RETURNS int IMMUTABLE LANGUAGE plpgsql AS 'BEGIN RETURN 2 * x; END';
CREATE VIEW owned WITH (security_barrier) AS
    SELECT e.id, e.at, o.name FROM events e JOIN owners o ON o.id = e.owner WHERE twice(e.id) > 0;
CREATE VIEW orphans WITH (security_barrier) AS
    SELECT e.id FROM events e LEFT JOIN owners o ON o.id = e.owner WHERE o.id IS NULL AND twice(e.id) > 0;
CREATE VIEW named WITH (security_barrier) AS SELECT id, name FROM owners WHERE twice(id) > 0;
CREATE FUNCTION owner_name(x int) RETURNS text LANGUAGE plpgsql
    AS 'BEGIN RETURN (SELECT name FROM named WHERE id = x); END';
CREATE FUNCTION depth(x int) RETURNS int LANGUAGE plpgsql
    AS 'BEGIN RETURN coalesce((SELECT depth(id - 1) + 1 FROM named WHERE id = x), 0); END';
ALTER TABLE events ENABLE ROW LEVEL SECURITY;
CREATE POLICY most ON events USING (twice(id) % 7 <> 0) WITH CHECK (true);
GRANT ALL ON events, owned, orphans, named TO reader;";

const LIMIT: &str = "SET temp_file_limit = '2MB'";

/// Statements that need few rows.
const NARROW: &[&str] = &[
    "SELECT twice(id) FROM events ORDER BY at DESC, id LIMIT 10",
    "SELECT at FROM events ORDER BY at DESC NULLS LAST LIMIT 10",
    "SELECT at FROM events ORDER BY at LIMIT 5 OFFSET 100",
    "SELECT id FROM events ORDER BY kind DESC, id LIMIT 3",
    "SELECT id FROM events WHERE twice(id) % 50 = 2 ORDER BY id DESC LIMIT 10",
    // It divides by zero for the rows that the policy hides.
    "SELECT id FROM events WHERE 7 / (id % 7) > 0 ORDER BY id LIMIT 20",
    "SELECT min(at), max(at), min(name), max(name), max(score) FROM events",
    "SELECT min(score), max(score) FROM events WHERE kind = 3",
    "SELECT min(rare), max(rare), max(price) FROM events",
    "SELECT count(*), sum(id) FROM events WHERE name LIKE 'n 12%'",
    "SELECT count(*), sum(id) FROM events WHERE name > 'N99' AND name <= 'n 1'",
    "SELECT id, name FROM owned ORDER BY at DESC NULLS LAST, id LIMIT 10",
    "SELECT id FROM orphans ORDER BY id LIMIT 3",
    "SELECT name FROM owned WHERE id IN (5, 6) ORDER BY 1",
    "SELECT count(*) FROM (SELECT FROM events WHERE id % 3 = 0 LIMIT 70) AS some_rows",
    "SELECT sum(kind) FROM events WHERE id = 1 OR id = 12",
    "WITH e AS (TABLE events) SELECT kind FROM e WHERE id = 13",
    "SELECT depth(25)",
    "SELECT owner_name(owner) FROM events WHERE id = 5",
    "WITH gone AS (DELETE FROM events WHERE id = 8 RETURNING kind) SELECT * FROM gone",
    "BEGIN",
    "DELETE FROM events WHERE id > 19700",
    "SELECT id FROM events ORDER BY id DESC LIMIT 3",
    "INSERT INTO events (id, kind) VALUES (30001, 0)",
    "SELECT id FROM events ORDER BY id DESC LIMIT 3",
    "ROLLBACK",
    "SELECT max(id) FROM events",
    "DELETE FROM events WHERE id > 19000",
    "SELECT max(id) FROM events",
];

const COLUMNS: [&str; 5] = ["at", "kind", "name", "score", "price"];
const DIRECTIONS: [&str; 4] = ["", "DESC", "NULLS FIRST", "DESC NULLS LAST"];
const FILTERS: [&str; 6] = [
    "true",
    "id % 3 = 1",
    "kind = 2",
    "at < '2020-01-03'",
    "name LIKE 'n%'",
    "score > 100 AND twice(id) % 3 > 0",
];
const CHANGES: [&str; 3] = [
    "DELETE FROM events",
    "UPDATE events SET at = NULL, name = NULL, score = -score, price = id % 100",
    "UPDATE events SET at = '2020-01-02', name = 'z' || id, kind = 4 - kind, price = NULL",
];

/// The number of random queries.
const QUERIES: usize = 40;

/// Clients of two data clusters with the same rows.
struct Twins {
    fetched: Client,
    embedded: Client,
    wrong: Vec<String>,
}

/// `None` stands for a SQLite file.
pub(crate) async fn first_rows_are_fetched(engine: Option<Engine>, seed: u64) -> Vec<String> {
    let testbed = Testbed::start().await;
    let admin = testbed.client("pyql").await;
    run(&admin, "CREATE USER reader").await;
    run(&admin, "CREATE DATABASE fetched").await;
    run(&admin, "CREATE DATABASE embedded").await;
    let mut twins = Twins {
        fetched: testbed.client("fetched").await,
        embedded: testbed.client("embedded").await,
        wrong: Vec::new(),
    };
    let own = answer(&twins.fetched, "SELECT id FROM pyql.replicas").await;
    let name = "fetched";
    let flags = ["--no-embedded"];
    let joined = if let Some(engine) = engine {
        testbed.join_new(engine, name, name, &flags).await
    } else {
        testbed.create_file(name, "");
        let url = format!("sqlite:{}", testbed.file(name).display());
        testbed.join_at(&url, name, name, &flags).await
    };
    let _agent = joined.expect("it can join");
    let others = format!("SELECT id > {own}, state FROM pyql.replicas");
    becomes(&twins.fetched, &others, "t in_sync").await;
    tokio::join!(run(&twins.fetched, TABLES), run(&twins.embedded, TABLES));

    run(&twins.fetched, LIMIT).await;
    twins.compare("SET ROLE reader").await;
    let copies = [("SELECT count(*) FROM events", "53400")];
    check(&twins.fetched, &copies, &mut twins.wrong).await;
    for sql in NARROW {
        twins.compare(sql).await;
    }
    let mut random = StdRng::seed_from_u64(seed);
    for _ in 0..QUERIES {
        twins.query_and_change(&mut random).await;
    }

    let mut others = Twins {
        fetched: testbed.client("fetched").await,
        embedded: testbed.client("embedded").await,
        wrong: Vec::new(),
    };
    twins.keep_snapshots(&mut others, engine).await;
    twins.wrong.append(&mut others.wrong);

    // Too few rows qualify, so the range grows to the whole table.
    let unlimited = "RESET ROLE; RESET temp_file_limit; SET ROLE reader";
    run(&twins.fetched, unlimited).await;
    let rare = "SELECT id FROM events WHERE id % 6000 = 1 ORDER BY id DESC LIMIT 10";
    twins.compare(rare).await;
    let fails = "SELECT id FROM named WHERE 1 / (id - id) = 0 ORDER BY id LIMIT 1";
    check(&twins.fetched, &[(fails, "22012")], &mut twins.wrong).await;
    twins.wrong
}

impl Twins {
    /// Runs a statement that must succeed, and returns its values.
    async fn compare(&mut self, sql: &str) -> Vec<String> {
        let expected = self.embedded.simple_query(sql).await;
        let expected = expected.unwrap_or_else(|error| panic!("{sql}: {error:?}"));
        let expected = values(expected).concat();
        check(
            &self.fetched,
            &[(sql, &expected.join(" "))],
            &mut self.wrong,
        )
        .await;
        expected
    }

    /// Transactions see their snapshots of tables that are too large to be copied, while `others`
    /// change them.
    async fn keep_snapshots(&mut self, others: &mut Twins, engine: Option<Engine>) {
        let begin = "BEGIN ISOLATION LEVEL REPEATABLE READ; SET LOCAL ROLE NONE";
        let whole = "SELECT count(*), max(name) FROM owners";
        for round in 1..4 {
            self.compare(begin).await;
            self.compare(whole).await;
            let change = format!(
                "UPDATE owners SET name = 'z{round}' WHERE id IN (1, 50, 5{round}); \
                DELETE FROM owners WHERE id = 2 + {round}"
            );
            for query in [
                "SELECT name FROM named WHERE id = 50",
                "SELECT id, name FROM named ORDER BY id LIMIT 60",
                "SELECT count(*) FROM events",
            ] {
                others.compare(&change).await;
                self.compare(query).await;
            }
            // MySQL cannot share a snapshot between connections.
            if !matches!(engine, Some(Engine::Mysql)) {
                self.compare(whole).await;
            }
            let errors = [
                (
                    "SAVEPOINT a; SELECT 1 / (id - 9) FROM owners WHERE id < 10",
                    "22012",
                ),
                (
                    "ROLLBACK TO a; UPDATE owners SET name = '' WHERE id = 1",
                    "40001",
                ),
                ("ROLLBACK TO a", ""),
            ];
            check(&self.fetched, &errors, &mut self.wrong).await;
            self.compare("UPDATE owners SET name = name || '!' WHERE id = 20")
                .await;
            self.compare("SELECT name FROM owners WHERE id < 99 ORDER BY id; COMMIT")
                .await;
        }
        // A server gives the snapshot up for a change of its tables.
        let few = "SELECT count(*) FROM owners WHERE id BETWEEN 4001 AND 4009";
        run(
            &self.fetched,
            &format!("{begin}; SELECT 1 FROM owners LIMIT 1"),
        )
        .await;
        others.compare("ALTER TABLE events DROP rare").await;
        let expected = if engine.is_some() { "40001" } else { "9" };
        check(
            &self.fetched,
            &[(few, expected), ("ROLLBACK; RESET ROLE", ""), (few, "9")],
            &mut self.wrong,
        )
        .await;
    }

    /// Runs a random query before and after a change of the rows that it returns.
    async fn query_and_change(&mut self, random: &mut StdRng) {
        let count = random.random_range(0..3);
        let mut columns: Vec<&str> = COLUMNS.sample(random, count).copied().collect();
        columns.push("id");
        let mut choose = |all: &[&'static str]| *all.choose(random).expect("there are some");
        let keys = columns
            .iter()
            .map(|column| format!("{column} {}", choose(&DIRECTIONS)));
        let order = keys.collect::<Vec<_>>().join(", ");
        let filter = choose(&FILTERS);
        let change = choose(&CHANGES);
        let end = choose(&["COMMIT", "ROLLBACK"]);
        let limit = random.random_range(1..12);
        let offset = random.random_range(0..4);
        let query = format!(
            "SELECT id FROM events WHERE {filter} ORDER BY {order} LIMIT {limit} OFFSET {offset}"
        );
        let before = self.compare(&query).await;
        self.compare("BEGIN").await;
        self.compare(&format!("{change} WHERE id IN ({})", before.join(", ")))
            .await;
        let changed = self.compare(&query).await;
        self.compare(end).await;
        // The answer is known, which saves the embedded replica a sort of the whole table.
        let after = if end == "COMMIT" { changed } else { before };
        check(
            &self.fetched,
            &[(&query, &after.join(" "))],
            &mut self.wrong,
        )
        .await;
    }
}
