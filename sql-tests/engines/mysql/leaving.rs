//! A MariaDB leaves its data cluster, and is an ordinary database again.

use crate::harness::query::{answer, check, run};
use crate::harness::testbed::{Engine, Testbed};
use crate::rest::agent::{Agent, USER};

const TABLES: &str = r#"
CREATE TYPE size AS ENUM ('s', 'l');
CREATE TABLE shops (id bigserial PRIMARY KEY, name text NOT NULL UNIQUE, size size DEFAULT 'l',
    note text DEFAULT 'new', sign varchar(9) DEFAULT 'it''s\', open bool DEFAULT true, doc jsonb DEFAULT '{}',
    made timestamptz DEFAULT now(), day date DEFAULT current_date, key uuid DEFAULT gen_random_uuid(),
    CHECK (length(name) > 0 AND sign NOT IN ('x', 'y')), CONSTRAINT regular CHECK (name !~ '^z'));
CREATE TABLE items (code text PRIMARY KEY, shop int REFERENCES shops ON DELETE CASCADE ON UPDATE CASCADE CHECK (shop > 0),
    price numeric CHECK (price BETWEEN -1 AND 99), until date, ratio float8, tags int[], "A" int DEFAULT -1, " " bytea);
CREATE INDEX ON items (tags);
CREATE TABLE sales (item text REFERENCES items, n int);
CREATE TABLE accounts (id numeric(20) PRIMARY KEY, huge numeric UNIQUE);
INSERT INTO accounts VALUES (1, 1e40);
CREATE TABLE orders (id serial PRIMARY KEY CONSTRAINT pyql_range_id CHECK (id >= 0), account bigint REFERENCES accounts,
    huge numeric REFERENCES accounts (huge), size size CHECK (size <> 's'), paid bool CHECK (paid::int < 1), code varchar(9), weight real,
    seconds timestamp(0) DEFAULT date_trunc('second', now()), millis timestamp(3) DEFAULT date_trunc('milliseconds', now()),
    utc timestamp DEFAULT timezone('UTC', now()), clock time DEFAULT localtime);
CREATE UNIQUE INDEX ON orders (left(code, 2));
INSERT INTO orders (account, code, weight) VALUES (1, 'abc', 1.2345678);
COMMENT ON TABLE shops IS 'it''s'; COMMENT ON COLUMN shops.name IS 'legal';
INSERT INTO shops (name) VALUES ('a'), ('A'), ('gone'); DELETE FROM shops WHERE id = 3;
INSERT INTO items VALUES ('x', 1, 9.5, 'infinity', 'NaN', '{1}', 1, '\xff'), ('x ', 2, 10.25, '2024-02-29', 0.1, NULL, 2, NULL);
INSERT INTO sales VALUES ('x', -1), ('x', -1);
ALTER TABLE sales ADD CONSTRAINT later CHECK (n > 0) NOT VALID"#;

/// Foreign keys between integers and numerics, in the data cluster.
const MIXED_KEYS: [(&str, &str); 5] = [
    ("INSERT INTO orders (account) VALUES (1) RETURNING account", "1"),
    ("DELETE FROM orders WHERE code IS NULL RETURNING account", "1"),
    ("DELETE FROM accounts", "23503"),
    ("CREATE TABLE notes (n numeric REFERENCES orders)", "42804"),
    ("CREATE TABLE notes (n int REFERENCES accounts ON DELETE CASCADE); INSERT INTO accounts (id) VALUES (9.0);
        INSERT INTO notes VALUES (9); DELETE FROM accounts WHERE id = 9; SELECT count(*) FROM notes", "0"),
];

/// The native columns alone would give other answers.
const READS: &str = r#"
POST /table/items/select {"select": ["until", "ratio", " "], "where": [["price", "<", 10]]} => 200 {"data": [{"until": "infinity", "ratio": "NaN", " ": "/w=="}]}
POST /table/items/select {"select": ["items.code"], "join": "shops", "where": [["shops.size", ">", "s"], ["shops.name", "like", "A"]]} => 200 {"data": [{"items.code": "x "}]}
POST /table/sales {"n": 1} => 409 error"#;

const ALL_ROWS: &str =
    "SELECT * FROM shops ORDER BY id; SELECT * FROM sales; SELECT account, weight FROM orders;
    SELECT code, shop, round(price, 5), until, ratio, tags, \"A\" FROM items ORDER BY code";

/// The names of pyql's tables, columns and triggers, other than the tables that stay.
const TRACES: &str = "SELECT name FROM (
    SELECT concat(table_name, '.', column_name) AS name FROM information_schema.columns WHERE table_schema = database()
    ) AS c WHERE locate('_pyql_', name) AND name NOT RLIKE '^_pyql_(identity|kept)'; SHOW TRIGGERS";

/// Statements of a MySQL application, with their values or the beginning of their error.
const USES: [(&str, &str); 19] = [
    (TRACES, ""),
    ("INSERT INTO shops (name) VALUES ('b');
        SELECT id > 3, size + 0, note, sign, open, doc, made >= day, length(`key`) FROM shops WHERE name = 'b'", "1 2 new it's\\ 1 {} 1 36"),
    ("SELECT round(price, 2), until, ratio, hex(pyql_column_8) FROM items ORDER BY price", "9.50 infinity NaN FF 10.25 2024-02-29 0.1 NULL"),
    ("DELETE FROM shops WHERE id = 2; INSERT INTO items (code) VALUES ('y'); SELECT A FROM items ORDER BY A", "-1 1"),
    ("SELECT table_comment FROM information_schema.tables WHERE table_name = 'shops';
        SELECT column_comment FROM information_schema.columns WHERE table_name = 'shops' AND column_name = 'name'", "it's legal"),
    ("INSERT INTO items (code) VALUES ('x')", "ERROR 1062"),
    ("UPDATE shops SET name = 'a'", "ERROR 1062"),
    ("UPDATE shops SET name = NULL", "ERROR 1048"),
    ("INSERT INTO sales VALUES ('X', 1)", "ERROR 1452"),
    ("UPDATE shops SET sign = 'x'", "ERROR 4025|ERROR 3819"),
    ("UPDATE items SET price = 100", "ERROR 4025|ERROR 3819"),
    ("UPDATE items SET price = 0.123456789; SELECT DISTINCT price = 0.123456789 FROM items", "1"),
    ("SET time_zone = '+02:00', timestamp = 86400.5; INSERT INTO orders (size, paid, code) VALUES ('l', false, 'ax');
        SELECT time(seconds), time(millis), hour(utc), hour(clock) FROM orders WHERE code = 'ax'", "02:00:00 02:00:00.500 0 2"),
    ("INSERT INTO orders (code) VALUES ('abd')", "ERROR 1062"),
    ("UPDATE orders SET account = 2", "ERROR 1452"),
    ("UPDATE orders SET huge = 2", "ERROR 1452"),
    ("UPDATE orders SET size = 's'", "ERROR 4025|ERROR 3819"),
    ("UPDATE orders SET paid = true", "ERROR 4025|ERROR 3819"),
    ("UPDATE shops SET doc = '{'", "ERROR 4025|ERROR 3140"),
];

/// A release of two tables needs fewer statements that change something.
const STEPS_MAX: u32 = 100;

pub(crate) async fn leave_and_return() -> Result<Vec<String>, String> {
    let testbed = Testbed::with(Engine::Mysql).await;
    let mut wrong = Vec::new();
    let agent = testbed
        .join_new(Engine::Mysql, "company", "first", &[])
        .await?;
    let client = testbed.client("first").await;
    testbed.is_in_sync("first").await?;
    run(&client, TABLES).await;
    check(&client, &MIXED_KEYS, &mut wrong).await;
    let rows = answer(&client, ALL_ROWS).await;
    drop(agent);
    let reader = Agent::start(
        &testbed.mysql().url("company"),
        &testbed.directory.path().join("reader"),
        &USER,
    );
    wrong.extend(reader.check_all(READS).await);
    drop(reader);
    // It leaves, joins again, and becomes the source of another data cluster.
    for (cluster, flag) in [
        ("first", "--action=join"),
        ("first", "--replace"),
        ("second", "--action=init"),
    ] {
        let mut agent = testbed.join_as("company", cluster, &[flag]).await?;
        testbed.is_in_sync(cluster).await?;
        let client = testbed.client(cluster).await;
        check(&client, &[(ALL_ROWS, &rows)], &mut wrong).await;
        let endpoint = answer(
            &client,
            "SELECT endpoint FROM pyql.replicas WHERE engine = 'mysql'",
        )
        .await;
        run(&client, &format!("CALL pyql.remove('{endpoint}')")).await;
        assert!(!agent.log.text().contains("pyql_range_id"));
        if cluster == "first" {
            agent.says("the tables are ordinary ones").await?;
            for logged in [
                "check regular",
                "check later",
                "column until becomes LONGTEXT",
            ] {
                agent.says(logged).await?;
            }
        }
        wrong.extend(
            USES.iter()
                .filter_map(|(sql, expected)| differs(&testbed, "company", sql, expected)),
        );
    }
    wrong.extend(interrupted(&testbed).await?);
    wrong.extend(super::limits::are_hidden(&testbed).await);
    Ok(wrong)
}

/// Runs statements in the database, without committing them.
fn differs(testbed: &Testbed, database: &str, sql: &str, expected: &str) -> Option<String> {
    match testbed.mysql().rows(database, &format!("BEGIN; {sql}")) {
        Ok(rows) if rows.concat().join(" ") == expected => None,
        Err(error)
            if expected
                .split('|')
                .any(|answer| answer.starts_with("ERROR") && error.contains(answer)) =>
        {
            None
        }
        other => Some(format!("{sql}: {other:?}, not {expected}")),
    }
}

/// The server cuts `--release` off after one change, then after two, and so on.
async fn interrupted(testbed: &Testbed) -> Result<Vec<String>, String> {
    let server = testbed.mysql();
    let mut wrong = Vec::new();
    let agent = testbed.join_new(Engine::Mysql, "cut", "cut", &[]).await?;
    testbed.is_in_sync("cut").await?;
    let tables = "CREATE TABLE t (id serial PRIMARY KEY); CREATE TABLE u (t int REFERENCES t);
        INSERT INTO t VALUES (7); INSERT INTO u VALUES (7)";
    run(&testbed.client("cut").await, tables).await;
    drop(agent);
    for steps in 1..=STEPS_MAX {
        server.run("cut", &format!("CREATE USER u{steps}@'127.0.0.1' WITH MAX_UPDATES_PER_HOUR {steps}; GRANT ALL ON cut.* TO u{steps}@'127.0.0.1'"));
        let url = server.url("cut").replace("root", &format!("u{steps}"));
        let has_left = testbed
            .serve(&url, "cut", &["--release"])
            .says("is ready")
            .await
            .is_ok();
        wrong.extend(differs(testbed, "cut", "SELECT id, t FROM t, u", "7 7"));
        if has_left {
            break;
        }
        assert!(steps < STEPS_MAX, "the database leaves");
    }
    assert!(
        server.run("cut", TRACES).contains("_pyql_spare_"),
        "the last try was cut off, too"
    );
    testbed
        .serve(&server.url("cut"), "cut", &["--release"])
        .says("is ready")
        .await?;
    let uses = [
        ("SHOW TABLES; SHOW TRIGGERS", "_pyql_identity t u"),
        // A release without the log skips 1,000 numbers.
        ("INSERT INTO t VALUES (); SELECT max(id) FROM t", "1001"),
        ("DELETE FROM t", "ERROR 1451"),
    ];
    wrong.extend(
        uses.iter()
            .filter_map(|(sql, expected)| differs(testbed, "cut", sql, expected)),
    );
    Ok(wrong)
}
