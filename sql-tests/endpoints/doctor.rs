//! `pyql doctor` reports what a join does, and its statements mend what is refused.

use std::process::Command;

use super::{Engine, Testbed, answer, run};

const INIT: &str = "--action=init";

/// Parts of the report about `doctor/carried.sql`.
const NOTED: [&str; 14] = [
    "table Numbers (ID bigint, tiny smallint, medium integer, filled bigint, huge numeric(20,0), flag boolean, level smallint,",
    "\"tiny\" BETWEEN -128 AND 127",
    "column size of table texts is limited: the enum type texts_size",
    "column changed of table times is altered: ON UPDATE CURRENT_TIMESTAMP",
    "column zero of table times is altered: NULL takes the place",
    "index PRIMARY of table texts is altered: 'a' and 'A'",
    "index name of table texts is altered: it is named texts_name",
    "index words of table texts is ignored",
    "table keyless is altered: InnoDB",
    "table digits is altered: its partitions",
    "column made of table times is altered: its default is in each client's TimeZone",
    "table copies (file numeric(20,0))",
    "view few is ignored",
    "procedure idle is ignored",
];

/// A part of each refusal of `doctor/refused.sql`.
const REFUSED: [&str; 22] = [
    "index whole of table links: it has entries of more than 2704 bytes (1 row)",
    "column choice of table dated: it has values",
    "column day of table dated: it has dates",
    "constraint spelled of table children: rows differ",
    "constraint lost of table children: rows have no parent (1 row)",
    "constraint loose of table children: the columns",
    "constraint gone of table children: the table",
    "column day of table bad: it has dates",
    "column nul of table bad: it has the character NUL",
    "column choice of table bad: it has values",
    "column faces of table bad: it has values",
    "column hashed of table bad: its default",
    "column half of table bad: its expression",
    "column shout of table bad: its expression",
    "column is_new of table bad: a data cluster would compute",
    "of table bad: its condition",
    "constraint known of table bad: it is violated",
    "name a_name_with_sixty_four",
    "trigger audit of table bad",
    "column n of table grouped: AUTO_INCREMENT",
    "table merged: its engine",
    "table special: it",
];

/// Statements for the data cluster, and their answers.
const ANSWERS: [(&str, &str); 15] = [
    (
        "INSERT INTO files SELECT id FROM hashes RETURNING hash",
        "18446744073709551615",
    ),
    (
        "SELECT changed FROM bad UNION SELECT changed FROM children",
        "2020-01-01 00:00:00",
    ),
    (
        "SELECT * FROM \"Numbers\"",
        "1 -128 16777215 42 18446744073709551615 f 2 f 1023 18446744073709551615 2155 1.50 1.2345678 1.1 -192.00 -3",
    ),
    (
        "INSERT INTO \"Numbers\" (tiny) VALUES (3) RETURNING \"ID\", filled, flag, one, bits, total",
        "100 7 t t 5 4.50",
    ),
    (
        "SELECT obj_description('\"Numbers\"'::regclass), col_description('\"Numbers\"'::regclass, 12)",
        "it's numbers in €",
    ),
    (
        "SELECT latin, three, size, tags, doc, label FROM texts WHERE code = 'a'",
        "é€ ü  a\\b b,c {\"a\": 1} a é'",
    ),
    (
        "INSERT INTO texts (code) VALUES ('A') RETURNING said, lower(word), size, tags, fixed, raw, doc, length(token)",
        "it's \\ é😀 null small a,c \\x610000 \\xff00 [] 36",
    ),
    ("SELECT code FROM texts ORDER BY size", "A b a"),
    (
        "SELECT day, zero IS NULL, exact, changed, clock, span FROM times",
        "2024-02-29 t 9999-12-31 23:59:59.999999 2024-01-01 10:00:00+00 23:59:59.5 -838:59:59",
    ),
    (
        "INSERT INTO times (day, number) VALUES ('2024-01-01', 1) RETURNING zero IS NULL, changed <= now(), made <= now()",
        "t t t",
    ),
    (
        "SELECT length(spot), id, address FROM places",
        "25 123e4567-e89b-12d3-a456-426614174000 ::1",
    ),
    ("SELECT count(*), sum(n) FROM keyless", "10000 45000"),
    ("SELECT count(*) FROM merged", "10000"),
    (
        "SELECT day IS NULL, nul, faces, half, is_new FROM bad",
        "t éb 😀 2 1",
    ),
    ("SELECT max(spelled) FROM children", "abc"),
];

/// Changes that the data cluster refuses, and their SQLSTATEs.
const VIOLATIONS: [(&str, &str); 14] = [
    ("\"Numbers\" SET tiny = 129", "23514"),
    ("\"Numbers\" SET filled = -1 WHERE \"ID\" = 1", "23514"),
    ("\"Numbers\" SET bits = 1024", "23514"),
    ("\"Numbers\" SET born = 1900", "23514"),
    ("\"Numbers\" SET price = -1", "23514"),
    ("\"Numbers\" SET tiny = 6", "23514"),
    ("texts SET three = repeat('é', 128)", "23514"),
    ("texts SET word = 'longer'", "22001"),
    ("texts SET raw = 'longer'", "23514"),
    ("texts SET size = 'other'", "22P02"),
    ("texts SET tags = 'a,d'", "23514"),
    ("texts SET said = 'tschü!'", "23514"),
    ("texts SET latin = 'é€x' WHERE code = 'b'", "23505"),
    ("times SET numbers_id = 2", "23503"),
];

/// Runs the doctor, checks its exit code, and returns all that it has printed.
pub(super) fn doctor(url: &str, code: i32) -> String {
    let output = Command::new(crate::program())
        .args(["doctor", "--db", url])
        .output()
        .expect("pyql starts");
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert_eq!(output.status.code(), Some(code), "{text}");
    text
}

fn refusals(report: &str) -> Vec<&str> {
    let lines = report.lines().skip_while(|it| *it != "Refused:").skip(1);
    lines.map_while(|it| it.strip_prefix("  ")).collect()
}

fn statements(report: &str) -> Vec<&str> {
    refusals(report)
        .iter()
        .map(|it| it.split_once(" Run: ").expect(it).1)
        .collect()
}

fn assert_has(text: &str, parts: &[&str]) {
    let missing: Vec<_> = parts.iter().filter(|it| !text.contains(**it)).collect();
    assert!(missing.is_empty(), "{missing:#?} missing in {text}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn mysql_schemas_are_mended_and_imported() {
    let testbed = Testbed::with(Engine::Mysql).await;
    let server = testbed.mysql();
    let url = testbed.mysql().url("shop");
    server.create("shop", include_str!("doctor/carried.sql"));
    let tables = server.run("shop", "SHOW TABLES");
    assert_has(&doctor(&url, 0), &NOTED);
    assert_eq!(server.run("shop", "SHOW TABLES"), tables);

    server.run("shop", include_str!("doctor/refused.sql"));
    let report = doctor(&url, 1);
    assert_has(&report, &REFUSED);
    // Only MySQL fails without this mode.
    assert_has(&report, &["ALLOW_INVALID_DATES'; ALTER TABLE `dated`"]);
    assert_eq!(refusals(&report).len(), REFUSED.len(), "{report}");
    let said = testbed
        .join("shop", &[INIT])
        .await
        .err()
        .expect("it is refused");
    assert_has(&said, &refusals(&report));
    for sql in statements(&report) {
        server.run("shop", sql);
    }
    doctor(&url, 0);

    let mut agent = testbed.join("shop", &[INIT]).await.expect("it joins");
    agent
        .says(NOTED[3])
        .await
        .expect("the join reports the same");
    let client = testbed.client("shop").await;
    run(&client, "SET timezone = 'UTC'").await;
    for (sql, expected) in ANSWERS {
        assert_eq!(answer(&client, sql).await, expected, "{sql}");
    }
    for (change, state) in VIOLATIONS {
        let error = client
            .simple_query(&format!("UPDATE {change}"))
            .await
            .expect_err(change);
        assert_eq!(
            error.code().map(|it| it.code()),
            Some(state),
            "{change}: {error:?}"
        );
    }
    testbed
        .is_in_sync("shop")
        .await
        .expect("it becomes a replica");
    assert_eq!(
        server.run(
            "shop",
            "SELECT count(*) FROM _pyql_kept_texts; SELECT count(*) FROM few"
        ),
        "2 3"
    );
    assert_has(&doctor(&url, 0), &["In its data cluster already"]);

    no_write_is_lost(&testbed).await;
    requirements_are_mended(&testbed);
}

/// A program writes until its table is moved. Its child table is imported by a later join.
async fn no_write_is_lost(testbed: &Testbed) {
    let tables = "CREATE TABLE visits (id int AUTO_INCREMENT PRIMARY KEY);
        CREATE TABLE later (id int, FOREIGN KEY (id) REFERENCES visits (id));
        INSERT INTO visits VALUES (1); INSERT INTO later VALUES (1);
        DELIMITER //
        CREATE PROCEDURE visit() LOOP INSERT INTO visits VALUES (NULL); DO sleep(0.001); END LOOP//";
    let server = testbed.mysql();
    server.create("busy", tables);
    let mut writer = server
        .client("mariadb")
        .args(["busy", "-e", "CALL visit"])
        .spawn()
        .expect("the client starts");
    let agent = testbed
        .join("busy", &[INIT, "--tables", "visits"])
        .await
        .expect("it joins");
    assert!(!writer.wait().expect("it ends").success());
    let written = server.run("busy", "SELECT count(*) FROM _pyql_kept_visits");
    let client = testbed.client("busy").await;
    assert_eq!(
        answer(&client, "SELECT count(*) FROM visits").await,
        written
    );
    testbed
        .is_in_sync("busy")
        .await
        .expect("it becomes a replica");
    drop(agent);
    let _agent = testbed
        .join("busy", &[INIT, "--tables", "later"])
        .await
        .expect("another table is imported");
    let parent = "SELECT confrelid::regclass, id FROM pg_constraint, later WHERE contype = 'f'";
    assert_eq!(answer(&client, parent).await, "visits 1");
    assert_eq!(
        testbed.differences("busy", &["visits", "later"]).await,
        [""; 0]
    );
}

fn requirements_are_mended(testbed: &Testbed) {
    let server = testbed.mysql();
    let weak = "CREATE USER weak@localhost IDENTIFIED BY 'sesame'; GRANT SELECT ON plain.* TO weak@localhost;
        SET GLOBAL max_allowed_packet = 1048576; SET GLOBAL read_only = ON";
    server.create("plain", weak);
    let url = server.url("plain").replace("root", "weak:sesame");
    let report = doctor(&url, 1);
    assert_has(&report, &["max_allowed_packet", "read-only"]);
    server.run("plain", &statements(&report).concat());
    let report = doctor(&url, 1);
    assert_has(
        &report,
        &["GRANT INSERT, UPDATE, DELETE, CREATE, DROP, ALTER, INDEX, LOCK TABLES ON"],
    );
    server.run("plain", &statements(&report).concat());
    assert_has(&doctor(&url, 0), &["may not create triggers"]);
    assert!(!(report + &doctor(&url.replace("sesame", "sesame2"), 1)).contains("sesame"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn postgresql_and_sqlite_are_mended() {
    let testbed = Testbed::start().await;
    let tables = "CREATE UNLOGGED TABLE \"T\" (a int, p polygon); CREATE VIEW v AS SELECT a FROM \"T\";
        CREATE TABLE u (a int PRIMARY KEY, EXCLUDE (a WITH =)); CREATE TABLE heir () INHERITS (u);
        CREATE SCHEMA o; CREATE TABLE o.child (a int REFERENCES u); CREATE PUBLICATION p FOR TABLE ONLY u;
        ALTER TABLE \"T\" FORCE ROW LEVEL SECURITY, ADD CHECK (a > 0) NOT VALID;
        CREATE TRIGGER g BEFORE UPDATE ON u FOR EACH ROW EXECUTE FUNCTION suppress_redundant_updates_trigger();
        CREATE RULE r AS ON DELETE TO u DO INSTEAD NOTHING";
    let database = testbed.create("old", tables).await;
    let url = Engine::Postgres.url(testbed.port(), "old");
    run(&database, &statements(&doctor(&url, 1)).concat()).await;
    assert_has(&doctor(&url, 0), &["table T (a integer, p text)"]);

    let path = testbed.directory.path().join("file.db");
    let url = format!("sqlite:{}", path.display());
    doctor(&url, 1);
    assert!(!path.exists());
    let file = rusqlite::Connection::open(&path).expect("a file can be made");
    let change = |sql: &str| file.execute_batch(sql).expect(sql);
    change(
        "CREATE TABLE t (a INT PRIMARY KEY CHECK (abs(a) < 9), b TEXT AS ('no. ' || (a / 2)), c TEXT AS (hex(a)), d INT REFERENCES t);
        CREATE TABLE timers (interval INT CHECK (interval > 0));
        CREATE UNIQUE INDEX i ON t (a) WHERE a > 0; CREATE TRIGGER g AFTER INSERT ON t BEGIN SELECT 1; END",
    );
    change(&statements(&doctor(&url, 1)).concat());
    change("PRAGMA foreign_keys = OFF; INSERT INTO t VALUES (5, 'x')");
    assert_has(
        &doctor(&url, 1),
        &["one of its values is \"x\"", "rows have no parent"],
    );
    change("UPDATE t SET d = 5");
    drop(file);
    doctor(&url, 0);
    let _agent = testbed
        .join_at(&url, "file", "file", &[INIT])
        .await
        .expect("it joins");
    let client = testbed.client("file").await;
    run(&client, "INSERT INTO t (a) VALUES (7)").await;
    assert_eq!(
        answer(&client, "SELECT b FROM t ORDER BY a").await,
        "no. 2 no. 3"
    );
}
