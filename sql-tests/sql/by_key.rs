//! Statements that name a primary key: how often they ask a replica, and that they see the same rows
//! as a query would.

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio_postgres::Client;

use crate::harness::query::{answer, becomes, run};
use crate::harness::sandbox::Sandbox;
use crate::harness::{directory, seed, tests};

tests! {
    a_transaction_searches_each_row_once: searches_are_counted().await,
    kept_rows_last_as_long_as_their_locks: kept_rows_stay_current().await,
    a_waiting_statement_reads_the_new_row: waiters_read_again().await,
    random_statements_agree_with_and_without_a_key: both_ways_agree(seed()).await,
    triggers_find_written_rows_by_other_columns: written_rows_are_searched().await,
}

const TABLES: &str = "
CREATE TABLE stock (w int, id int, n int, code text UNIQUE, PRIMARY KEY (w, id));
CREATE TABLE lines (w int, item int, code text REFERENCES stock (code), FOREIGN KEY (w, item) REFERENCES stock);
INSERT INTO stock SELECT 1, g, 10, 'c' || g FROM generate_series(1, 9) g";

async fn start() -> (Sandbox, [Client; 2]) {
    let sandbox = Sandbox::start();
    let clients = [sandbox.client().await, sandbox.client().await];
    run(&clients[0], TABLES).await;
    (sandbox, clients)
}

async fn searches(sandbox: &Sandbox) -> u64 {
    let count = sandbox.metric("pyql_write_searches_total").await;
    count.expect("the metric exists")
}

async fn searches_are_counted() {
    let (sandbox, [client, _]) = start().await;
    for level in ["READ COMMITTED", "REPEATABLE READ", "SERIALIZABLE"] {
        run(&client, &format!("BEGIN ISOLATION LEVEL {level}")).await;
        for (expected, sql) in [
            (
                1,
                "SELECT n FROM stock WHERE w = 1 AND id = 1 LIMIT 1 FOR UPDATE",
            ),
            (0, "INSERT INTO lines VALUES (1, 1)"),
            (
                0,
                "UPDATE stock SET n = n - 1 WHERE id = 1 AND w = 1 AND n > 0",
            ),
            (
                0,
                "SELECT n + 1 FROM stock WHERE w = 1 AND id = 1 FOR SHARE",
            ),
            (2, "INSERT INTO lines VALUES (1, 2, 'c3')"),
            (0, "INSERT INTO lines VALUES (1, 2, 'c3')"),
            (1, "UPDATE stock SET n = 0 WHERE w = 1 AND id = 2"),
            (1, "INSERT INTO stock VALUES (2, 1) ON CONFLICT DO NOTHING"),
        ] {
            let before = searches(&sandbox).await;
            run(&client, sql).await;
            assert_eq!(
                searches(&sandbox).await - before,
                expected,
                "{level}: {sql}"
            );
        }
        run(&client, "ROLLBACK").await;
    }
}

/// Each line has a session, its statements, and their answer. `#` stands for the key's first part.
const KEPT_ROWS: &str = "\
0 | BEGIN; SAVEPOINT s; SELECT n FROM stock # = 1 FOR UPDATE; INSERT INTO lines VALUES (1, 2); ROLLBACK TO s | 10
1 | UPDATE stock SET n = 11 # = 1; DELETE FROM stock # = 2 |
0 | SELECT n FROM stock # = 1 FOR UPDATE | 11
0 | INSERT INTO lines VALUES (1, 2) | 23503
0 | ROLLBACK TO s; SELECT n FROM stock # = 3 FOR KEY SHARE; INSERT INTO lines VALUES (1, 3) | 10
1 | UPDATE stock SET n = 12 # = 3 |
0 | SELECT n FROM stock # = 3; UPDATE stock SET n = n + 1 # = 3 RETURNING n | 12 13
0 | INSERT INTO lines (code) VALUES ('c4'); DELETE FROM lines; UPDATE stock SET code = 'x' # = 4 |
0 | INSERT INTO lines (code) VALUES ('c4') | 23503
0 | ROLLBACK TO s; SELECT n FROM stock # = 5 FOR UPDATE; ALTER TABLE stock ADD m int DEFAULT 7 | 10
0 | INSERT INTO stock VALUES (1, 5) ON CONFLICT (w, id) DO UPDATE SET n = stock.m RETURNING n; ROLLBACK | 7
0 | BEGIN; SELECT n FROM stock # = 5 FOR UPDATE; TRUNCATE stock, lines; SELECT n FROM stock # = 5; ROLLBACK | 10
0 | BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT n FROM stock # = 5 FOR UPDATE | 10
1 | UPDATE stock SET n = 14 # = 6; INSERT INTO stock VALUES (1, 20, 1) |
0 | SELECT n FROM stock # = 6; UPDATE stock SET n = 0 # = 20 RETURNING n | 10
0 | UPDATE stock SET n = 0 # = 6 | 40001
0 | ROLLBACK; BEGIN ISOLATION LEVEL SERIALIZABLE; DELETE FROM stock # = 21; DELETE FROM stock # = 7 |
1 | INSERT INTO stock VALUES (1, 21, 1) |
0 | COMMIT | 40001
0 | CREATE TABLE parts (id int PRIMARY KEY, whole int REFERENCES parts ON DELETE CASCADE) |
0 | BEGIN; INSERT INTO parts SELECT g, g % 10 FROM generate_series(0, 399) g; DELETE FROM parts WHERE id = 1 |
0 | UPDATE parts SET whole = 5 - whole WHERE id IN (12, 13, 23); SAVEPOINT s; TRUNCATE parts; ROLLBACK TO s |
0 | DELETE FROM parts WHERE id = 2; UPDATE parts SET whole = 3 WHERE id = 14; DELETE FROM parts WHERE id = 3 |
0 | COMMIT; SELECT count(*) FROM parts | 279
0 | CREATE TABLE users (id int PRIMARY KEY, mail text); CREATE UNIQUE INDEX ON users (lower(mail)) WHERE id > 0 |
0 | INSERT INTO users VALUES (0, 'A'), (1, 'B'), (2, 'C'), (3, 'D') |
0 | BEGIN; UPDATE users SET mail = 'E' WHERE id = 2; DELETE FROM users WHERE id = 3 |
0 | INSERT INTO users SELECT g, chr(g) FROM generate_series(97, 101) g ON CONFLICT DO NOTHING RETURNING mail; COMMIT | a c d
0 | CREATE TABLE posts (id int PRIMARY KEY, tags int[]); CREATE INDEX ON posts USING gin (tags) |
0 | INSERT INTO posts SELECT g, ARRAY[g, -g] FROM generate_series(1, 900) g; SET enable_seqscan = off |
0 | DELETE FROM posts WHERE id > 300 |
0 | INSERT INTO posts VALUES (899, '{899}') |
0 | SELECT id FROM posts WHERE tags && '{-899, 900}'; SELECT id FROM posts WHERE tags @> '{899}'; RESET ALL | 899
1 | ALTER TABLE stock ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY |
1 | CREATE POLICY few ON stock USING (n > current_setting('app.least')::int) |
0 | BEGIN; SET app.least = 0; UPDATE stock SET n = 9 # = 8 RETURNING n; SET app.least = 10 | 9
0 | SELECT n FROM stock # = 8; DELETE FROM stock # = 8 RETURNING n |";

async fn kept_rows_stay_current() {
    let (_sandbox, clients) = start().await;
    for line in KEPT_ROWS.replace('#', "WHERE w = 1 AND id").lines() {
        let parts: Vec<_> = line.split('|').map(str::trim).collect();
        let client = &clients[usize::from(parts[0] == "1")];
        assert_eq!(answer(client, parts[1]).await, parts[2], "{line}");
    }
}

async fn waiters_read_again() {
    let (sandbox, [holder, waiter]) = start().await;
    let observer = sandbox.client().await;
    for (sql, expected, reads) in [
        ("SELECT n FROM stock # FOR UPDATE", "11", 1),
        ("UPDATE stock SET n = n * 2 # RETURNING n", "24", 1),
        ("SELECT n FROM stock # AND n = 12 FOR UPDATE", "", 2),
        ("DELETE FROM stock # AND n = 13 RETURNING n", "", 2),
    ] {
        let key = "WHERE w = 1 AND id = 1";
        run(&holder, &format!("BEGIN; UPDATE stock SET n = n + 1 {key}")).await;
        let before = searches(&sandbox).await;
        let sql = format!("BEGIN; {}; ROLLBACK", sql.replace('#', key));
        let (found, ()) = tokio::join!(answer(&waiter, &sql), async {
            becomes(
                &observer,
                "SELECT count(*) FROM pg_locks WHERE NOT granted",
                "1",
            )
            .await;
            run(&holder, "COMMIT").await;
        });
        assert_eq!(
            (&*found, searches(&sandbox).await - before),
            (expected, reads),
            "{sql}"
        );
    }
}

/// `@` is the table, `#` a condition on its key, `~` another condition, and `?` a small number.
const STATEMENTS: &str = "\
SELECT *, c || '.', length(c), 6 / n FROM @ WHERE # ~
SELECT c, n FROM @ WHERE # ~ ORDER BY n LIMIT ? FOR UPDATE
SELECT @ FROM @ WHERE # ~ FOR SHARE
SELECT count(*), max(n) FROM @ WHERE #
SELECT * FROM @ WHERE a^ = ? ORDER BY b LIMIT 2 FOR KEY SHARE
UPDATE @ SET n = ?, c = 'u?' WHERE # ~ RETURNING *
UPDATE @ SET a = ? WHERE # RETURNING *
UPDATE @ SET n = n + 1 WHERE a^ = ?
DELETE FROM @ WHERE # ~ RETURNING *
INSERT INTO @ VALUES (?, ?, ?, 'i') RETURNING *
INSERT INTO @ VALUES (?, ?) ON CONFLICT (b, a) DO UPDATE SET n = @.n + 1 RETURNING *
INSERT INTO @_parts VALUES (?, ?)";

const KEYS: &str = "\
a^ = ? AND b^ = ?
?.00 = b^ AND a^ = ?::int8
a^ = ? AND b^ = '?'
a^ = ? AND b^ = ?.0?
a^ = ?000000000 AND b^ = nullif(?, 1)";

const TERMS: &str = "\n\nAND n > ?\nAND 6 / n > 1 AND n <> 0\nAND c = 'i  '\nAND a^ = ?";

/// Adding 0 to the key columns, at each `^`, makes a statement run as a query.
async fn both_ways_agree(seed: u64) {
    let data = directory();
    let flags = ["--transaction-memory", "100000"].map(str::to_owned);
    let sandbox = Sandbox::with(data.path(), &flags);
    let clients = [sandbox.client().await, sandbox.client().await];
    let both = async |sql: &str| {
        let by_key = answer(&clients[0], &sql.replace('@', "keyed").replace('^', "")).await;
        let by_query = answer(
            &clients[1],
            &sql.replace('@', "queried").replace('^', " + 0"),
        )
        .await;
        assert_eq!(by_key, by_query, "seed {seed}: {sql}");
        by_key
    };
    let tables = "CREATE TABLE @ (a int2, b numeric(5, 1), n int, c char(3), PRIMARY KEY (b, a));
        CREATE TABLE @_parts (a int, b int, FOREIGN KEY (a, b) REFERENCES @ (a, b) ON DELETE CASCADE);
        INSERT INTO @ SELECT g / 3, g % 3, g % 4, 'i' FROM generate_series(0, 8) g";
    assert_eq!(both(tables).await, "");
    let random = &mut StdRng::seed_from_u64(seed);
    for round in 0..24 {
        let level = pick(random, "READ COMMITTED\nREPEATABLE READ\nSERIALIZABLE");
        both(&format!("BEGIN ISOLATION LEVEL {level}")).await;
        if round % 8 == 7 {
            let spills = "INSERT INTO @ SELECT 9, g FROM generate_series(9, 600) g; DELETE FROM @ WHERE a = 9";
            assert_eq!(both(spills).await, "");
        }
        for _ in 0..20 {
            let form = pick(random, STATEMENTS)
                .replace('#', pick(random, KEYS))
                .replace('~', pick(random, TERMS));
            let sql: String = form
                .chars()
                .map(|character| match character {
                    '?' => random.random_range('0'..='2'),
                    other => other,
                })
                .collect();
            both(&format!("SAVEPOINT s; {sql}")).await;
            if random.random_range(0..8) == 0 || !both("RELEASE s").await.is_empty() {
                both("ROLLBACK TO s").await;
            }
        }
        assert_eq!(both("COMMIT").await, "");
        both("TABLE @ ORDER BY a, b; TABLE @_parts ORDER BY a, b").await;
    }
}

fn pick<'a>(random: &mut StdRng, lines: &'a str) -> &'a str {
    let all: Vec<_> = lines.lines().collect();
    all[random.random_range(0..all.len())]
}

/// The written rows get indexes, first in memory and then in the scratch file.
async fn written_rows_are_searched() {
    let data = directory();
    let flags = ["--transaction-memory", "400000"].map(str::to_owned);
    let sandbox = Sandbox::with(data.path(), &flags);
    let client = sandbox.client().await;
    let tables = "CREATE TABLE lines (id int PRIMARY KEY, bill text, place int);
        CREATE FUNCTION number() RETURNS trigger LANGUAGE plpgsql AS
            'BEGIN SELECT count(*) + 1 INTO NEW.place FROM lines WHERE bill = NEW.bill; RETURN NEW; END';
        CREATE TRIGGER numbered BEFORE INSERT ON lines FOR EACH ROW EXECUTE FUNCTION number();
        CREATE TABLE ballast (body text)";
    run(&client, tables).await;
    for bytes in [1, 500_000] {
        let sql = format!(
            "BEGIN; INSERT INTO ballast VALUES (repeat('x', {bytes}));
            INSERT INTO lines SELECT g, 'b' || g % 100 FROM generate_series(1, 300) g;
            SELECT sum(place) FROM lines; SAVEPOINT s;
            UPDATE lines SET bill = 'b1' WHERE bill = 'b2'; DELETE FROM lines WHERE id = 101;
            SELECT id FROM lines WHERE bill = 'b1' ORDER BY 1; SELECT id FROM lines WHERE bill = 'b2';
            ROLLBACK TO s; SELECT id FROM lines WHERE bill = 'b1' ORDER BY 1; ROLLBACK"
        );
        assert_eq!(answer(&client, &sql).await, "600 1 2 102 201 202 1 101 201");
    }
}
